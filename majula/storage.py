"""Writing files: whole or not at all, and on disk when it is done; and which databases are open. All functions block."""

from __future__ import annotations

import errno
import os
import threading
from contextlib import suppress
from pathlib import Path
from weakref import WeakValueDictionary

from majula.errors import DiskFull, Unavailable
from majula.system import files

UNCHANGED = "; nothing was changed"

_FULL = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)

DISK_FAULTS = (*_FULL, errno.EROFS, errno.EIO)
"""Errors of a disk that is full or failing. Unlike a wrong path or owner, they may end without a change of the node."""


def not_stored(error: OSError) -> DiskFull | Unavailable:
    """What a client is told whose change could not be written."""
    if error.errno in _FULL:
        return DiskFull(f"the disk of the data directory is full{UNCHANGED}", retry_after_s=60.0)
    return Unavailable(f"the change cannot be stored: {error.strerror}{UNCHANGED}")


def read_file(path: Path) -> bytes:
    """The content of a file; empty if there is no file.

    Raises:
        OSError: it cannot be read.
    """
    try:
        return files.read_bytes(path)
    except FileNotFoundError:
        return b""


def write_file(path: Path, data: bytes) -> None:
    """Replace a file atomically; the new one is on disk when this returns. Mode 0600; a missing folder is made with mode 0700.

    Raises:
        OSError: the file could not be written; the old one is unchanged.
    """
    temporary = write_beside(path, data)
    try:
        files.replace(temporary, path)
    finally:
        files.remove(temporary)
    sync_directory(path.parent)


def make_file(path: Path, data: bytes) -> bool:
    """Write a file as `write_file` does, unless there is one: then return False and leave it unchanged, whoever made it.

    Raises:
        OSError: the file could not be written.
    """
    temporary = write_beside(path, data)
    try:
        files.rename_new(temporary, path)
    except FileExistsError:
        return False
    finally:
        files.remove(temporary)
    sync_directory(path.parent)
    return True


def write_synced(path: Path, data: bytes, flags: int) -> None:
    """Write to a file and sync it. flags: `os.O_TRUNC`, `os.O_APPEND` or `os.O_EXCL`. A symbolic link is not followed.

    Raises:
        OSError: the file could not be written; part of the data may be in it.
    """
    descriptor = files.open_private(path, os.O_WRONLY | os.O_CREAT | flags)
    try:
        view = memoryview(data)
        while view:
            view = view[os.write(descriptor, view) :]
        files.sync(descriptor)
    finally:
        os.close(descriptor)


def sync_directory(path: Path) -> None:
    """Sync a folder, so that a new or renamed file is still in it after a power cut."""
    files.sync_folder(path)


def write_beside(path: Path, data: bytes) -> Path:
    """Write a new file in the same folder, to be renamed to `path`."""
    files.make_private_folder(path.parent)
    # Several processes may write the same file at once.
    temporary = path.with_name(f".{path.name}.{os.getpid()}.{os.urandom(4).hex()}")
    try:
        write_synced(temporary, data, os.O_EXCL)
    except OSError:
        files.remove(temporary)
        raise
    return temporary


def other_case_of(path: Path) -> str:
    """The name of a file that `path` would open, although the case of its letters differs; empty: there is none."""
    try:
        names = os.listdir(path.parent) if path.exists() else []
    except OSError:  # whoever opens the path says why it cannot
        return ""
    return (
        "" if path.name in names else next((name for name in names if files.comparable(name) == files.comparable(path.name)), "")
    )


class OpenDatabase:
    """Records that this process has an SQLite file open. Make it before the connection, and close it after.

    When a process closes any descriptor of a file, it loses all its POSIX locks on that file, and another process may then write
    to it too. Roles may share a process, so they ask `is_open_database` before they open a file that a user has named, and close
    it by `close_file`. Raises OSError if there is no such file.
    """

    def __init__(self, path: Path) -> None:
        self._files: list[_OpenFile] = []
        self._path = path
        self._add(path)

    def add_log(self) -> None:
        """Record SQLite's write-ahead log too, if there is one by now."""
        with suppress(FileNotFoundError):
            self._add(Path(f"{os.path.realpath(self._path)}-wal"))

    def _add(self, path: Path) -> None:
        found = path.stat()
        if found.st_ino:  # some disks of Windows have no numbers
            with _open_files_lock:
                file = _open_files.setdefault((found.st_dev, found.st_ino), _OpenFile())
                file.databases += 1
            self._files.append(file)

    def close(self) -> None:
        while self._files:
            file = self._files.pop()
            with _open_files_lock:
                file.databases -= 1
                while file.descriptors and not file.databases:
                    os.close(file.descriptors.pop())


class _OpenFile:
    """databases: how many `OpenDatabase` have it. descriptors: of `close_file`; they are closed with the last of these."""

    def __init__(self) -> None:
        self.databases = 0
        self.descriptors: list[int] = []


_open_files: WeakValueDictionary[tuple[int, int], _OpenFile] = WeakValueDictionary()  # by device and inode
_open_files_lock = threading.Lock()


def is_open_database(found: os.stat_result) -> bool:
    """Whether this is a file of an `OpenDatabase`."""
    return (found.st_dev, found.st_ino) in _open_files


def close_file(descriptor: int) -> None:
    """As `os.close`, but a descriptor of an `OpenDatabase` stays open as long as that."""
    try:
        found = os.fstat(descriptor)
    except OSError:  # such as a stale file of NFS
        os.close(descriptor)
        return
    with _open_files_lock:
        if (file := _open_files.get((found.st_dev, found.st_ino))) is not None and file.databases:
            file.descriptors.append(descriptor)
            return
    os.close(descriptor)
