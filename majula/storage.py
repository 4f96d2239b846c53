"""Writing files: whole or not at all, and on disk when it is done. All functions block."""

from __future__ import annotations

import errno
import os
from contextlib import suppress
from pathlib import Path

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
        return path.read_bytes()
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
        with suppress(FileNotFoundError):
            temporary.unlink()
    sync_directory(path.parent)


def make_file(path: Path, data: bytes) -> bool:
    """Write a file as `write_file` does, unless there is one: then return False and leave it unchanged, whoever made it.

    Raises:
        OSError: the file could not be written.
    """
    temporary = write_beside(path, data)
    try:
        _put_new(temporary, path)
    except FileExistsError:
        return False
    finally:
        temporary.unlink(missing_ok=True)
    sync_directory(path.parent)
    return True


def _put_new(temporary: Path, path: Path) -> None:
    """Give a file the name `path`. Raises FileExistsError where a rename would replace another file."""
    try:
        os.link(temporary, path)
    except FileExistsError:
        raise
    except OSError:  # FAT, exFAT and many shared folders have no hard links, and each says so by another code
        _rename_locked(temporary, path)


def _rename_locked(temporary: Path, path: Path) -> None:
    guard = path.with_name(f".{path.name}.lock")  # not the folder: a running node has a shared lock on that
    lock = files.open_private(guard, os.O_RDWR | os.O_CREAT)
    try:
        files.lock(lock, waits=True)
        is_taken = os.path.lexists(path)
        if not is_taken:
            temporary.rename(path)
        guard.unlink(missing_ok=True)  # now everybody finds the file, whichever guard they lock
    finally:
        os.close(lock)
    if is_taken:
        raise FileExistsError(path)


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
        temporary.unlink(missing_ok=True)
        raise
    return temporary
