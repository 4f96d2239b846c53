"""Signals and limits of this process on Linux and macOS."""

from __future__ import annotations

import faulthandler
import mmap
import os
import resource
import signal
import sys
from collections.abc import Callable
from typing import Final

assert sys.platform != "win32"

O_NONBLOCK: Final[int] = os.O_NONBLOCK
STOP_SIGNALS: Final[tuple[signal.Signals, ...]] = (signal.SIGTERM, signal.SIGINT)
RELOAD_SIGNALS: Final[tuple[signal.Signals, ...]] = (signal.SIGHUP,)

# Programs and libraries use SIGUSR1, SIGUSR2, SIGALRM and the first real-time signals. macOS has no real-time signals.
if sys.platform == "linux":
    INTERRUPT_SIGNAL: Final[int] = signal.SIGRTMIN + 12
else:
    INTERRUPT_SIGNAL: Final[int] = signal.SIGUSR2

_STACK_BYTES: Final = 1 << 16  # a full pipe
_OPEN_MAX: Final = 10_240  # macOS may refuse more, although its hard limit is infinite (setrlimit(2))


def catch_interrupt(handler: Callable[[int, object], None], stack_descriptor: int) -> None:
    """Let `interrupt` call a signal handler in this process. Its forks and programs inherit none of this.

    Args:
        stack_descriptor: it first gets the stack, as `faulthandler` writes it; also in C code, which delays the handler.
    """

    def restore() -> None:
        if signal.getsignal(INTERRUPT_SIGNAL) is handler:
            faulthandler.unregister(INTERRUPT_SIGNAL)
            signal.signal(INTERRUPT_SIGNAL, signal.SIG_DFL)

    os.set_inheritable(stack_descriptor, False)
    signal.signal(INTERRUPT_SIGNAL, handler)
    faulthandler.register(INTERRUPT_SIGNAL, stack_descriptor, all_threads=False, chain=True)
    signal.siginterrupt(INTERRUPT_SIGNAL, True)  # `faulthandler` would let a blocking call go on
    os.register_at_fork(after_in_child=restore)


def interrupt(pid: int) -> bool:
    """Interrupt a process that has called `catch_interrupt`. False: that is not possible."""
    try:
        os.kill(pid, INTERRUPT_SIGNAL)
    except OSError:
        return False
    return True


def read_stack(descriptor: int) -> str:
    """The stack that an interrupted process has written to this pipe; empty: it has written none. Never waits."""
    os.set_blocking(descriptor, False)
    try:
        return os.read(descriptor, _STACK_BYTES).decode("ascii", "replace")
    except BlockingIOError:
        return ""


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
