"""Signals and limits of this process on Linux and macOS."""

from __future__ import annotations

import mmap
import os
import resource
import signal
import sys
from typing import Final

assert sys.platform != "win32"

O_NONBLOCK: Final[int] = os.O_NONBLOCK
STOP_SIGNALS: Final[tuple[signal.Signals, ...]] = (signal.SIGTERM, signal.SIGINT)
RELOAD_SIGNALS: Final[tuple[signal.Signals, ...]] = (signal.SIGHUP,)

_OPEN_MAX: Final = 10_240  # macOS may refuse more, although its hard limit is infinite (setrlimit(2))


def untouched_memory(size: int) -> mmap.mmap:
    """A buffer whose pages take memory only when they are written. `bytearray` writes zeros to all of them."""
    return mmap.mmap(-1, size, mmap.MAP_PRIVATE)


def raise_descriptor_limit(wanted: int) -> int:
    """Raise the soft limit of open descriptors to `wanted`, or to the hard limit if that is lower. Children inherit it.

    Returns:
        the limit that applies now.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY or soft >= wanted:
        return wanted if soft == resource.RLIM_INFINITY else soft
    allowed = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
    while allowed > max(soft, _OPEN_MAX):
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (allowed, hard))
        except ValueError:
            allowed = max(allowed * 7 // 8, soft, _OPEN_MAX)
        else:
            return allowed
    resource.setrlimit(resource.RLIMIT_NOFILE, (allowed, hard))
    return allowed


def has_terminal() -> bool:
    """Whether this process has a controlling terminal that is still open.

    The kernel sends SIGHUP when the terminal closes, and operators send it for a reload; this tells the two apart.
    """
    try:
        os.close(os.open("/dev/tty", os.O_RDWR | os.O_NOCTTY | os.O_CLOEXEC))
    except OSError:
        return False
    return True
