"""Signals and limits of this process on Windows. See `posix` for what each function is for."""

from __future__ import annotations

import mmap
import signal
import sys
from typing import Final

assert sys.platform == "win32"

O_NONBLOCK: Final[int] = 0
STOP_SIGNALS: Final[tuple[signal.Signals, ...]] = (signal.SIGINT, signal.SIGBREAK)
RELOAD_SIGNALS: Final[tuple[signal.Signals, ...]] = ()


def untouched_memory(size: int) -> mmap.mmap:
    return mmap.mmap(-1, size)


def raise_descriptor_limit(wanted: int) -> int:
    """Sockets have no such limit."""
    return wanted


def has_terminal() -> bool:
    """False: no signal needs to be told apart."""
    return False
