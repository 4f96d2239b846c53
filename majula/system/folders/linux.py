"""Files below a folder on Linux."""

from __future__ import annotations

import sys

assert sys.platform == "linux"

import errno
import os
import time
from functools import cache
from typing import Any, Final

from majula.system.folders.posix import probe_umask

ROOT_ALIASES: Final[tuple[str, ...]] = ()
"""Folders below which the system shows the paths of `/` once more."""

# ext4, XFS, Btrfs, F2FS (linux/magic.h). On others, such as FUSE, `syncfs` may do less than `fsync`.
_TRUSTED: Final = frozenset({0xEF53, 0x58465342, 0x9123683E, 0xF2F52010})
_REPORTS_ERRORS: Final = (5, 8)  # the `syncfs` of an older Linux hides failed writes
_STATFS_LONGS: Final = 32
_LEAST: Final = 16
_SLOW_S: Final = 1.0


def spelling(name: bytes) -> bytes:
    """A key that is equal for names that the usual disks of this system take for one."""
    return name


def open_root(path: str) -> int:
    """Open a folder by a path, which may lead through links. The descriptor only serves the functions of this package."""
    return os.open(path, os.O_PATH | os.O_DIRECTORY)


def open_folder(parent: int, name: bytes) -> int:
    """Open a folder within another, for the same use as `open_root`. A link or a file raises ENOTDIR or ELOOP."""
    return os.open(name, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)


def open_for_mode(folder: int, name: bytes) -> int:
    """Open a file for `set_mode` and `status_of_open`."""
    return os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=folder)


def set_mode(descriptor: int, mode: int) -> None:
    """Set the mode of exactly what was opened. `fchmod` refuses a descriptor of O_PATH, and by name a link could be followed."""
    os.chmod(f"/proc/self/fd/{descriptor}", mode)


def read_umask() -> int:
    """The umask of this process. `os.umask` would change it for a moment, also for other threads."""
    with open("/proc/self/status", "rb") as status:
        for line in status:
            if line.startswith(b"Umask:"):
                return int(line.split()[1], 8)
    try:
        return probe_umask()  # the line is there since Linux 4.7
    except OSError:  # no temporary folder can be made
        return 0o077


def is_hole(file: int, offset: int, end: int) -> bool:
    """Whether these bytes are known to be zeros."""
    try:
        return os.lseek(file, offset, os.SEEK_DATA) >= end
    except OSError as error:
        return error.errno == errno.ENXIO  # no data follows; after another error, the block is read


def release_cache(file: int, offset: int, size: int) -> None:
    """Begin to write the new pages, and free the written ones. size: 0: up to the end."""
    os.posix_fadvise(file, offset, size, os.POSIX_FADV_DONTNEED)


def start_sync(file: int) -> None:
    """Begin to write a file, so that the syncs of several files wait only once."""
    release_cache(file, 0, 0)


def sync_data(file: int) -> None:
    """Put the bytes and the size of a file on the disk."""
    os.fdatasync(file)


def sync_folder(folder: int) -> None:
    """Put the names in a folder on the disk."""
    readable = os.open(".", os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=folder)
    try:
        os.fsync(readable)
    finally:
        os.close(readable)


class BulkSync:
    """Syncs many files at once.

    One `syncfs` costs about as much as a few `fsync`. But it also waits for what other programs have written, so a transfer stops
    using it once it was slow.
    """

    def __init__(self) -> None:
        release = os.uname().release.partition("-")[0].split(".")[:2]
        self._is_useful = tuple(int(part) for part in release if part.isdigit()) >= _REPORTS_ERRORS

    def sync(self, folder: int, count: int) -> bool:
        """Sync the file system of a folder for so many files. False: the caller must sync each."""
        if count < _LEAST or not self._is_useful:
            return False
        import ctypes  # noqa: PLC0415 - clients do not need it

        found = (ctypes.c_ulong * _STATFS_LONGS)()
        if _libc().fstatfs(folder, found) or found[0] not in _TRUSTED:
            return False
        began_at = time.monotonic()
        readable = os.open(".", os.O_DIRECTORY, dir_fd=folder)
        try:
            if _libc().syncfs(readable):
                raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        finally:
            os.close(readable)
        self._is_useful = time.monotonic() - began_at < _SLOW_S
        return True


@cache
def _libc() -> Any:
    import ctypes  # noqa: PLC0415

    return ctypes.CDLL(None, use_errno=True)
