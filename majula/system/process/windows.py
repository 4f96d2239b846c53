"""Signals and limits of this process on Windows. See `posix` for what each function is for."""

from __future__ import annotations

import _winapi
import ctypes
import mmap
import signal
import sys
from collections.abc import Callable
from contextlib import ExitStack
from ctypes.wintypes import BOOL, DWORD, HANDLE
from typing import Final

assert sys.platform == "win32"

O_NONBLOCK: Final[int] = 0
STOP_SIGNALS: Final[tuple[signal.Signals, ...]] = (signal.SIGINT, signal.SIGBREAK)
RELOAD_SIGNALS: Final[tuple[signal.Signals, ...]] = ()

_EXTENDED_LIMITS = 9
_KILL_ON_CLOSE = 0x2000


class _JobLimits(ctypes.Structure):
    """The structure JOBOBJECT_EXTENDED_LIMIT_INFORMATION."""

    _fields_ = (
        ("times", ctypes.c_int64 * 2),
        ("flags", DWORD),
        ("working_set", ctypes.c_size_t * 2),
        ("processes", DWORD),
        ("affinity", ctypes.c_size_t),
        ("classes", DWORD * 2),
        ("io_counters", ctypes.c_uint64 * 6),
        ("memory", ctypes.c_size_t * 4),
    )


def join_job_of_parent(parent: int) -> None:
    """Enter a job whose only handle belongs to that process, and which kills its members when the handle closes.

    Raises:
        OSError: Windows refuses.
    """
    from majula.system.files.windows_acl import declared, kernel32, last_error  # noqa: PLC0415 - clients do not need it

    create = declared(kernel32.CreateJobObjectW, HANDLE, ctypes.c_void_p, ctypes.c_void_p)
    limit = declared(kernel32.SetInformationJobObject, BOOL, HANDLE, ctypes.c_int, ctypes.c_void_p, DWORD)
    enter = declared(kernel32.AssignProcessToJobObject, BOOL, HANDLE, HANDLE)
    own = _winapi.GetCurrentProcess()
    limits = _JobLimits(flags=_KILL_ON_CLOSE)
    with ExitStack() as handles:
        holder = _winapi.OpenProcess(_winapi.PROCESS_DUP_HANDLE, False, parent)
        handles.callback(_winapi.CloseHandle, holder)
        if not (job := create(None, None)):
            raise last_error()
        handles.callback(_winapi.CloseHandle, job)
        _winapi.DuplicateHandle(own, job, holder, 0, False, _winapi.DUPLICATE_SAME_ACCESS)
        if not limit(job, _EXTENDED_LIMITS, ctypes.byref(limits), ctypes.sizeof(limits)) or not enter(job, own):
            raise last_error()


def catch_interrupt(handler: Callable[[int, object], None], stack_descriptor: int) -> None:
    """Do nothing: see `interrupt`."""


def interrupt(pid: int) -> bool:
    """Return False: Windows has no signal that ends a blocking call of one process."""
    return False


def read_stack(descriptor: int) -> str:
    """Return no stack: see `interrupt`."""
    return ""


def untouched_memory(size: int) -> mmap.mmap:
    return mmap.mmap(-1, size)


def raise_descriptor_limit(wanted: int) -> int:
    # Sockets have no such limit.
    return wanted


def has_terminal() -> bool:
    """Return False: no signal needs to be told apart."""
    return False
