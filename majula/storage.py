"""Writing files: whole or not at all, and on disk when it is done. All functions block."""

from __future__ import annotations

import errno
import os
from pathlib import Path

from majula.errors import DiskFull, MajulaError, Unavailable
from majula.system import FULL_DISK_ERRORS, files

UNCHANGED = "; nothing was changed"


DISK_FAULTS = (*FULL_DISK_ERRORS, errno.EROFS, errno.EIO)
"""Errors of a disk that is full or failing. Unlike a wrong path or owner, they may end without a change of the node."""


def failed_write[Error: MajulaError](kind: type[Error], reason: str, **detail: object) -> Error:
    """An error that gives the reason, and says that nothing was changed.

    The detail has the reason alone, so that `reason_of` finds it in another process too.
    """
    return kind(reason + UNCHANGED, write_failure=reason, **detail)


def reason_of(failure: MajulaError) -> str:
    """The text of a failed write whose change holds all the same."""
    return str(failure.detail.get("write_failure", failure.message))


def not_stored(error: OSError) -> DiskFull | Unavailable:
    """What a client is told whose change could not be written."""
    if error.errno in FULL_DISK_ERRORS:
        return failed_write(DiskFull, "the disk of the data directory is full", retry_after_s=60.0)
    return failed_write(Unavailable, f"the change cannot be stored: {error.strerror}")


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
    if path.name in names:
        return ""
    wanted = files.comparable(path.name)
    return next((name for name in names if files.comparable(name) == wanted), "")
