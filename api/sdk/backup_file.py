"""The file that the backup of a store or of a Raft group is written to.

async with backup_file(name) as file:
    await file.write(part)
    await file.verify(function)
    await file.commit()
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

from majula.api import folders
from majula.api.local_sockets import LOCK
from majula.api.sdk.pool import Pool
from majula.errors import InvalidRequest
from majula.system import files
from majula.system.files.atomic import NewFile
from majula.wire.backup import START

GROUP_FILE: Final = "raft.sqlite3"
"""The database of a Raft member, in its `dbpath`. A client does not import `raft.store`, which needs SQLite."""

_PEM_START: Final = b"-----BEGIN "
# The backup of a Raft group, that of a store, and an archive without and with compression.
_BACKUP_STARTS: Final = (START, b"SQLite format 3\0", b"format\0", b"\x1f\x8b")


class BackupFile:
    """A `NewFile` for an event loop. One thread keeps the order, so it is discarded after its last write also if cancelled."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._thread = Pool("majula-backup", threads=1)
        self._new: NewFile | None = None

    async def open(self) -> None:
        def open_new() -> None:
            _check_target(self._name)
            self._new = NewFile(self._name, files.create_secret)
            self._new.open()

        await asyncio.wrap_future(self._thread.submit(open_new))

    async def write(self, data: bytes) -> None:
        await self._in_thread(lambda new: new.out.write(data))

    async def verify[T](self, read: Callable[[Path], T]) -> T:
        """End the writing, and return what `read` makes of the file on the disk."""
        await self._in_thread(NewFile.close)
        return await self._in_thread(lambda new: read(new.path))

    async def commit(self) -> None:
        await self._in_thread(lambda new: new.commit(in_any_folder=True))

    async def discard(self) -> None:
        def discard_new() -> None:
            if self._new is not None:
                self._new.discard()

        discarded = asyncio.wrap_future(self._thread.submit(discard_new))
        self._thread.shutdown(wait=False)
        await asyncio.shield(discarded)

    async def _in_thread[T](self, step: Callable[[NewFile], T]) -> T:
        assert self._new is not None
        return await asyncio.wrap_future(self._thread.submit(step, self._new))


@asynccontextmanager
async def backup_file(name: str) -> AsyncIterator[BackupFile]:
    """A private file that replaces `name` when it is committed, and is deleted otherwise.

    Raises:
        InvalidRequest: the file cannot be written, or is one of a node.
    """
    file = BackupFile(name)
    try:
        await file.open()
        yield file
    except OSError as error:
        raise InvalidRequest(f"{name} cannot be written: {error.strerror}") from None
    finally:
        await file.discard()


def _check_target(name: str) -> None:
    if name == "-" or (os.path.exists(name or ".") and not os.path.isfile(name)):  # renaming would replace a device or a pipe
        raise InvalidRequest(f"{name} is not a regular file; give the name of one")
    if reason := why_of_a_node(Path(name)):
        raise InvalidRequest(f"{name} {reason}; give another file")


def why_of_a_node(path: Path) -> str:
    """Why a backup at this path could harm a node; empty: it could not.

    A client does not know the configurations of this machine's nodes, so it goes by what lies on the disk.
    """
    target = Path(os.path.realpath(path))
    if os.path.exists(f"{str(target).removesuffix('-wal')}-wal"):  # an open database always has this log beside it
        return "belongs to a database that is in use"
    start = _start_of(target)
    is_free = not os.path.lexists(target) or start.startswith(_BACKUP_STARTS)
    # A file or folder of a node may itself be a link to another disk, so the places of the links count too.
    for place in (target, Path(os.path.realpath(path.parent), path.name), Path(os.path.abspath(path))):
        if os.path.lexists(place.parent / GROUP_FILE):
            return f"would lie among the files of a Raft member in {place.parent}"
        for folder in place.parents:
            is_of_node = os.path.exists(folder / LOCK) or _is_same(folder, folders.node_file().parent)
            if is_of_node and (not is_free or _is_same(place.parent, folder / "stores")):
                return f"would lie among a node's own files in {folder}"
    if _is_same(target, target.parent / folders.FILE_NAME):
        return "is the configuration of a node"
    return "has a key or a certificate" if start.startswith(_PEM_START) else ""


def _is_same(one: Path, other: Path) -> bool:
    return os.path.exists(one) and os.path.exists(other) and one.samefile(other)


def _start_of(path: Path) -> bytes:
    """The first bytes of a file; empty: it does not exist, or cannot be read."""
    try:
        with path.open("rb") as file:
            return file.read(max(map(len, _BACKUP_STARTS)))
    except OSError:
        return b""
