"""Store the newest revisions of the configuration, each in a file of its own.

A revision is a line of JSON (`Entry`, with a checksum), followed by the text of the configuration file, byte for byte. Writing is
atomic, so a crash leaves no damaged revision.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Literal

import msgspec

from majula.config.files import write_error
from majula.datadir import copy_of, load_file, store_file
from majula.errors import ConfigError
from majula.system import files

KEPT = 50
"""Number of stored revisions: 50 of at most 128 KiB take 6 MiB, and usually 100 KiB."""

Source = Literal["file", "api", "rollback"]
_FILE = re.compile(r"([0-9]{8})\.revision")


class Entry(msgspec.Struct, frozen=True):
    """The origin of a revision."""

    revision: Annotated[int, msgspec.Meta(ge=0, lt=99_999_999)]
    at: Annotated[float, msgspec.Meta(ge=0, le=2e11)]  # dates end with the year 9999
    """When the revision was made, in seconds since 1970."""
    who: str
    """The caller; empty: somebody edited the file."""
    source: Source


class RevisionStore:
    """The revisions in `directory`. The files may contain secrets, so their mode is 0600, and that of the directory 0700.

    Args:
        keep: the maximum number; `put` removes older ones.
    """

    def __init__(self, directory: Path, *, keep: int = KEPT) -> None:
        self._directory = directory
        self._keep = keep

    def numbers(self) -> list[int]:
        """The numbers of all revisions, ascending."""
        try:
            names = [path.name for path in self._directory.iterdir()]
        except OSError:
            return []
        return sorted(int(found[1]) for found in map(_FILE.fullmatch, names) if found is not None)

    def put(self, entry: Entry, text: bytes) -> None:
        """Store a revision, and remove the oldest ones above the limit.

        Raises:
            DiskFull, Conflict: it cannot be written; nothing has changed.
        """
        path = self._path(entry.revision)
        try:
            store_file(path, msgspec.json.encode(entry) + b"\n" + text)
        except OSError as error:
            raise write_error(path, error) from error
        for number in self.numbers()[: -self._keep]:
            self.drop(number)

    def drop(self, number: int) -> None:
        """Remove a revision. If that fails, it stays."""
        with suppress(OSError):
            files.remove(self._path(number))
            files.remove(copy_of(self._path(number)))

    def read(self, number: int) -> tuple[Entry, bytes] | None:
        """One revision; None: it does not exist or cannot be read.

        Raises:
            ConfigError: it is damaged. The message names the file and the next step.
        """
        try:
            return load_file(self._path(number), decode_revision, or_copy=False)
        except OSError:
            return None

    def newest_first(self) -> Iterator[tuple[Entry, bytes]]:
        """All readable revisions, the newest first. Of a damaged file, its copy."""
        for number in reversed(self.numbers()):
            try:
                found = load_file(self._path(number), decode_revision)
            except OSError, ConfigError:
                continue
            if found is not None:
                yield found

    def _path(self, number: int) -> Path:
        return self._directory / f"{number:08d}.revision"


def decode_revision(data: bytes) -> tuple[Entry, bytes]:
    """The origin and the text in a file. Raises ValueError."""
    head, _, text = data.partition(b"\n")
    return msgspec.json.decode(head, type=Entry), text
