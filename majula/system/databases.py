"""The SQLite files that this process has open, so that no other role ends its locks on them. All functions block."""

from __future__ import annotations

import os
import threading
from contextlib import suppress
from pathlib import Path
from weakref import WeakValueDictionary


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
    """A database file.

    databases: how many `OpenDatabase` have it. descriptors: those given to `close_file`; they are closed with the last database.
    """

    def __init__(self) -> None:
        self.databases = 0
        self.descriptors: list[int] = []


_open_files: WeakValueDictionary[tuple[int, int], _OpenFile] = WeakValueDictionary()  # by device and inode
_open_files_lock = threading.Lock()


def is_open_database(found: os.stat_result) -> bool:
    """Whether this is a file of an `OpenDatabase`."""
    return (found.st_dev, found.st_ino) in _open_files


def close_file(descriptor: int) -> None:
    """Close a descriptor. One of an `OpenDatabase` stays open as long as that."""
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
