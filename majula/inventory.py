"""What a node has had on disk, so that it can tell a file that has vanished from one that never existed. All functions block.

The folder `inventory` of the data directory has one entry for each store, each Raft group whose only voter the node is, and each
file of `KEPT`. Each entry is a file of its own, so processes need no lock. It is made after its subject is on disk: a crash
between the two leaves that unprotected until its next use, and never shows a loss.

An entry is empty, unless the node has gone on without a file of `KEPT`. Then it has the word `lost`, and the CRC-32 of what the
node has written in that place since. Any other content there has come from a backup, and ends the loss when the node reads it.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple
from zlib import crc32

from majula.storage import make_file, read_file, sync_directory, write_file, write_synced
from majula.system import files

FOLDER: Final = "inventory"

_REISSUED: Final = ("identity/node.crt", "identity/authority.crt", "identity/removed.json")
"""The files that the mesh gives a node again, so any file in their place ends their loss."""

KEPT: Final = (
    "identity.key",
    "node_id",
    "identity/known.json",
    "authority/authority.key",
    "authority/register.json",
    "auth/tokens.json",
    "proxies.json",
    *_REISSUED,
)
"""The stored files on which keys, rights or confirmed changes depend. The node never deletes one."""

_STORE = "store-"
_GROUP = "raft-"
_LOST: Final = b"lost"
_MAX_MARKS: Final = 100


class Entry:
    """One entry, whether it exists or not."""

    def __init__(self, data_dir: Path, name: str) -> None:
        self.path = data_dir / FOLDER / name

    def exists(self) -> bool:
        """Whether the node has had the subject. An inventory that cannot be read stops nothing, and shows no loss."""
        try:
            return self.path.exists()
        except OSError:
            return False

    def add(self) -> None:
        """Record that the subject is on disk."""
        if not self.exists():
            self._write(b"")

    def remove(self) -> None:
        """Remove the entry. Raises OSError if the entry stays."""
        if self.exists():
            files.remove(self.path)
            sync_directory(self.path.parent)

    def _write(self, content: bytes) -> None:
        with suppress(OSError):  # a disk that is full or read-only stops nothing, and the next use tries again
            write_file(self.path, content)


def store_entry(data_dir: Path, store: str) -> Entry:
    """The entry of a store on SQLite."""
    return Entry(data_dir, _STORE + store)


def group_entry(data_dir: Path, group: str) -> Entry:
    """The entry of a Raft group, wherever its `dbpath` is."""
    return Entry(data_dir, _GROUP + group)


def forget_removed(data_dir: Path, *, stores: Collection[str], groups: Collection[str]) -> None:
    """Remove the entries of all other stores and groups: the owner has removed them, and may delete their files."""
    configured = {_STORE + store for store in stores} | {_GROUP + group for group in groups}
    with suppress(OSError):  # the next start tries again
        for path in list((data_dir / FOLDER).iterdir()):
            if path.name.startswith((_STORE, _GROUP)) and path.name not in configured:
                Entry(data_dir, path.name).remove()


class FileEntry(Entry):
    """The entry of a file of `KEPT`. `majula.datadir` tells it of each read and write."""

    def __init__(self, data_dir: Path, name: str) -> None:
        super().__init__(data_dir, name.replace("/", "-"))
        self._name = name
        self._file = data_dir / name
        self.rescued = data_dir / f"{name}.lost"
        """Where the last good copy stays while the file is lost."""

    def note_missing(self, copy: bytes) -> None:
        """A reader has found the entry but no file, and goes on without its content.

        Args:
            copy: the file's last good copy, which the next write replaces; empty: it is gone too.
        """
        if self._name in _REISSUED or self._marks():
            return
        with suppress(OSError):  # as in `_write`
            if copy and files.owner_of(self.path) == files.user_id():
                make_file(self.rescued, copy)
        self._append(_LOST)

    def note_read(self, data: bytes) -> None:
        """A reader has taken these stored bytes."""
        marks = self._marks()
        if marks and _mark_of(data) not in marks:
            self._write(b"")
            with suppress(OSError):  # it only takes room
                files.remove(self.rescued)
        self.add()

    def note_writing(self, data: bytes) -> None:
        """The node is about to store these bytes. The present ones stay noted, as the write may fail."""
        marks = self._marks()
        if len(marks) >= _MAX_MARKS:
            present = {_mark_of(read_file(self._file))}.intersection(marks)
            self._write(b" ".join([_LOST, *present]))
        if marks:
            self._append(_mark_of(data))

    def loss(self) -> Loss | None:
        """The file's loss; None: the node has the file, or has never had it. Raises OSError if it cannot be read."""
        if not self.exists():
            return None
        if not self._file.exists():
            return Loss(self._name, is_back=False)
        if not self._marks():
            return None
        stored = _mark_of(read_file(self._file))  # first: a writer notes its bytes before it stores them
        return Loss(self._name, is_back=stored not in self._marks())

    def accept(self) -> bool:
        """End the loss, and return whether there was one. A file that the node has begun anew stays protected. Raises OSError."""
        if self.loss() is None:
            return False
        files.remove(self.rescued)
        if self._file.exists():
            write_file(self.path, b"")
        else:
            self.remove()
        return True

    def _write(self, content: bytes) -> None:
        """Write the entry only as its owner: a command of root must not take the inventory away from the node's user."""
        with suppress(OSError):
            if files.owner_of(self.path if self.exists() else self._file) == files.user_id():
                super()._write(content)

    def _append(self, mark: bytes) -> None:
        """Add a mark to the entry. Several processes may make the node's key at once, and any of them may win."""
        with suppress(OSError):  # as in `_write`
            write_synced(self.path, b" " + mark, os.O_APPEND)

    def _marks(self) -> list[bytes]:
        try:
            return read_file(self.path).split()
        except OSError:
            return []


class Loss(NamedTuple):
    """A file that has vanished."""

    name: str
    """One of `KEPT`."""
    is_back: bool
    """Somebody has put it back, but the node has not read it yet."""


def file_entry(path: Path) -> FileEntry | None:
    """The entry of the stored file at this path; None: it is not one of `KEPT`."""
    for name in KEPT:
        if path.match(name):
            return FileEntry(path.parents[name.count("/")], name)
    return None


def find_losses(data_dir: Path) -> Iterator[Loss]:
    """The files of `KEPT` whose loss is neither repaired nor accepted. Changes nothing."""
    for name in KEPT:
        with suppress(OSError):  # whoever needs the file says why it cannot be read
            if loss := FileEntry(data_dir, name).loss():
                yield loss


def _mark_of(data: bytes) -> bytes:
    return b"%08x" % crc32(data)
