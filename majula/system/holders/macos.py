"""On macOS the holder locks the folder too, once its pid is in the lock file."""

from __future__ import annotations

import sys

assert sys.platform != "win32"

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def vouching(lock: Path, descriptor: int) -> Iterator[None]:
    """Vouch for the pid in a lock file that this process holds."""
    with _opened(lock.parent) as folder:
        fcntl.flock(folder, fcntl.LOCK_EX)  # waits for `is_vouched_for` of others
        yield


def is_vouched_for(lock: Path, descriptor: int, pid: int) -> bool:
    """Whether the process that has written its pid into the open lock file still holds it."""
    with _opened(lock.parent) as folder:
        return _is_locked(folder) and _is_locked(descriptor)  # any program that can read the folder can lock it


def _is_locked(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    fcntl.flock(descriptor, fcntl.LOCK_UN)
    return False


@contextmanager
def _opened(folder: Path) -> Iterator[int]:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield descriptor
    finally:
        os.close(descriptor)
