"""Which transfer writes where. That is kept in memory, so no lock outlives its owner. Any thread may use it.

A note in the data directory says where a transfer may have left partial files, so that they are removed even if its node never
comes back.
"""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from majula.errors import Conflict, MajulaError, Overloaded
from majula.storage import read_file, write_file
from majula.transfer.folders import Tree
from majula.transfer.partial import hidden_names, remove
from majula.transfer.protocol import Progress
from majula.transfer.settings import JOURNAL, PARTIAL, Names, shown

_FORMER_S: Final = 5.0  # for the thread of a former attempt to end


class Target(Struct, frozen=True):
    """A file or folder below a root."""

    root: str
    names: Names
    is_folder: bool

    @property
    def path(self) -> bytes:
        """It ends with a slash, so that it is a prefix of exactly the paths below it."""
        return os.path.join(os.fsencode(self.root), *self.names, b"")


class Targets:
    """The targets of all transfers to this node. An owner is `NODE.ID`, by the node that was asked.

    Attributes:
        admitting: hold it from `promised_bytes` until the transfer is agreed on.
    """

    def __init__(self, notes: Path) -> None:
        self._notes = notes
        self._claims: dict[str, tuple[Target, Progress]] = {}
        self._changed = threading.Condition()
        self.admitting = threading.Lock()

    @contextlib.contextmanager
    def claim(self, owner: str, target: Target, progress: Progress) -> Iterator[None]:
        """Own a target for the time of the block.

        Raises:
            Conflict: another transfer writes it, or a folder around it, or a file in it.
            Overloaded: a former attempt of this one has not ended.
        """
        with self._changed:
            if not self._changed.wait_for(lambda: owner not in self._claims, _FORMER_S):
                raise Overloaded("the disk does not answer")
            if any(
                other.path.startswith(target.path) or target.path.startswith(other.path) for other, _ in self._claims.values()
            ):
                raise Conflict(f"another transfer is writing {shown(target.names)}")
            self._claims[owner] = (target, progress)
        try:
            yield
        finally:
            with self._changed:
                del self._claims[owner]
                self._changed.notify_all()

    def promised_bytes(self, root: str) -> int:
        """What running transfers will still write below a root."""
        with self._changed:
            return sum(progress.total_bytes - progress.bytes for target, progress in self._claims.values() if target.root == root)

    @contextlib.contextmanager
    def noted(self, owner: str, target: Target) -> Iterator[None]:
        """If the block fails, the note stays, with that time."""
        note = self._notes / owner
        write_file(note, msgspec.msgpack.encode(target))
        try:
            yield
        except BaseException:
            note.touch()
            raise
        note.unlink()

    def discard(self, owner: str) -> None:
        """Remove the partial files of a transfer. Raises as `claim`, and OSError."""
        note = self._notes / owner
        with self._changed:
            self._changed.wait_for(lambda: owner not in self._claims, _FORMER_S)  # it may be about to write the note
        with contextlib.suppress(msgspec.DecodeError, FileNotFoundError, NotADirectoryError):  # there is nothing to remove
            target = msgspec.msgpack.decode(read_file(note), type=Target)
            with self.claim(owner, target, Progress()), contextlib.closing(Tree(target.root)) as tree:
                if not target.is_folder:
                    remove(tree.folder(target.names[:-1]), *hidden_names(target.names[-1]))
                for names, _ in tree.walk(target.names) if target.is_folder else ():
                    if names[-1].endswith((PARTIAL, JOURNAL)):
                        remove(tree.folder(names[:-1]), names[-1])
        note.unlink(missing_ok=True)

    def discard_abandoned(self, age_s: float) -> None:
        """Likewise for all whose last attempt is older than this."""
        for note in self._notes.glob("*"):
            with contextlib.suppress(MajulaError, OSError):  # it is in use; the next call tries again
                if note.name not in self._claims and note.stat().st_mtime + age_s < time.time():
                    self.discard(note.name)
