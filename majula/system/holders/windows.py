"""On Windows the holder locks one more byte of the lock file, whose position names its pid. See `macos` for the functions."""

from __future__ import annotations

import sys

assert sys.platform == "win32"

import ctypes
import msvcrt
import os
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from ctypes import byref, c_void_p
from ctypes.wintypes import BOOL, DWORD, HANDLE
from pathlib import Path
from typing import Final

from majula.system.files.windows_acl import declared, kernel32, last_error

_FIRST_BYTE: Final = 1 << 61  # far beyond the text, which a lock would keep others from reading
_LOCK_AT_ONCE, _LOCK_EXCLUSIVE = 0x1, 0x2
_LOCK_VIOLATION: Final = 33

_lock_file = declared(kernel32.LockFileEx, BOOL, HANDLE, DWORD, DWORD, DWORD, DWORD, c_void_p)
_unlock_file = declared(kernel32.UnlockFileEx, BOOL, HANDLE, DWORD, DWORD, DWORD, c_void_p)


class _Overlapped(ctypes.Structure):
    _fields_ = (("status", c_void_p), ("count", c_void_p), ("position", ctypes.c_uint64), ("event", HANDLE))


def vouching(lock: Path, descriptor: int) -> AbstractContextManager[None]:
    return _locked(descriptor, os.getpid(), _LOCK_EXCLUSIVE)


def is_vouched_for(lock: Path, descriptor: int, pid: int) -> bool:
    try:
        with _locked(descriptor, pid, _LOCK_AT_ONCE):  # shared, so that two who ask do not see each other
            return False
    except OSError as error:
        return error.winerror == _LOCK_VIOLATION


@contextmanager
def _locked(descriptor: int, pid: int, flags: int) -> Iterator[None]:
    handle = msvcrt.get_osfhandle(descriptor)
    if not _lock_file(handle, flags, 0, 1, 0, byref(_Overlapped(position=_FIRST_BYTE + pid))):
        raise last_error()
    try:
        yield
    finally:
        _unlock_file(handle, 0, 1, 0, byref(_Overlapped(position=_FIRST_BYTE + pid)))
