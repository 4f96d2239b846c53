"""On Windows the holder locks one more byte of the lock file, whose position names its pid. See `macos` for the functions."""

from __future__ import annotations

import sys

assert sys.platform == "win32"

import msvcrt
import os
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from ctypes import byref, c_void_p
from ctypes.wintypes import BOOL, DWORD, HANDLE
from pathlib import Path
from typing import Final

from majula.system.files.windows import LOCK_AT_ONCE, LOCK_EXCLUSIVE, LOCK_VIOLATION, Overlapped, lock_file
from majula.system.files.windows_acl import declared, kernel32, last_error

_FIRST_BYTE: Final = 1 << 61  # far beyond the text, which a lock would keep others from reading

_unlock_file = declared(kernel32.UnlockFileEx, BOOL, HANDLE, DWORD, DWORD, DWORD, c_void_p)


def vouching(lock: Path, descriptor: int) -> AbstractContextManager[None]:
    return _locked(descriptor, os.getpid(), LOCK_EXCLUSIVE)


def is_vouched_for(lock: Path, descriptor: int, pid: int) -> bool:
    try:
        with _locked(descriptor, pid, LOCK_AT_ONCE):  # shared, so that two who ask do not see each other
            return False
    except OSError as error:
        return error.winerror == LOCK_VIOLATION


@contextmanager
def _locked(descriptor: int, pid: int, flags: int) -> Iterator[None]:
    handle = msvcrt.get_osfhandle(descriptor)
    if not lock_file(handle, flags, 0, 1, 0, byref(Overlapped(position=_FIRST_BYTE + pid))):
        raise last_error()
    try:
        yield
    finally:
        _unlock_file(handle, 0, 1, 0, byref(Overlapped(position=_FIRST_BYTE + pid)))
