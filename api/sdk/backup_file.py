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
from typing import Final, TypeVar

from majula.api import folders
from majula.api.local_sockets import LOCK
from majula.api.sdk.pool import Pool
from majula.errors import InvalidRequest
from majula.system import files
from majula.system.files.atomic import NewFile

T = TypeVar("T")

GROUP_FILE: Final = "raft.sqlite3"
"""The database of a Raft member, in its `dbpath`."""

_PEM_START: Final = b"-----BEGIN "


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

    async def verify(self, read: Callable[[Path], T]) -> T:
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

    async def _in_thread(self, step: Callable[[NewFile], T]) -> T:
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
    if reason := _why_of_a_node(Path(name)):
        raise InvalidRequest(f"{name} {reason}; give another file")


def _why_of_a_node(path: Path) -> str:
    """A client does not know the configurations of this machine's nodes, so it goes by what lies on the disk."""
    target = Path(os.path.realpath(path))
    if os.path.exists(f"{str(target).removesuffix('-wal')}-wal"):  # an open database always has this log beside it
        return "belongs to a database that is in use"
    # A file or folder of a node may itself be a link to another disk, so the places of the links count too.
    for place in (target, Path(os.path.realpath(path.parent), path.name), Path(os.path.abspath(path))):
        if os.path.lexists(place.parent / GROUP_FILE):
            return f"would lie among the files of a Raft member in {place.parent}"
        for folder in place.parents:
            if os.path.exists(folder / LOCK) or _is_same(folder, folders.node_file().parent):
                return f"would lie among a node's own files in {folder}"
    if target.is_file():
        if _is_same(target, target.with_name(folders.FILE_NAME)):
            return "is the configuration of a node"
        if os.access(target, os.R_OK) and _start_of(target) == _PEM_START:
            return "has a key or a certificate"
    return ""


def _is_same(one: Path, other: Path) -> bool:
    return os.path.exists(one) and os.path.exists(other) and one.samefile(other)


def _start_of(path: Path) -> bytes:
    with path.open("rb") as file:
        return file.read(len(_PEM_START))
