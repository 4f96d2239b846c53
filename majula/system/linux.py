"""Linux calls that not every Python offers.

Python has a call only if the headers that it was built with had it. The builds of conda-forge, and older ones of uv, use old
headers on purpose. There the calls go through the C library. All raise OSError, as those of `os` do.
"""

from __future__ import annotations

import ctypes
import errno
import os
import signal
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

assert sys.platform == "linux"

OLDEST_KERNEL: Final = "5.4"
"""The first kernel whose `waitid` takes a pidfd."""

P_PIDFD: Final = 3  # linux/wait.h
_MFD_CLOEXEC: Final = 1  # linux/memfd.h
_PR_SET_PDEATHSIG: Final = 1  # linux/prctl.h
_PR_SET_CHILD_SUBREAPER: Final = 36

# glibc has functions for these only since 2.36. The numbers are those of every architecture but Alpha and MIPS.
_SYS_PIDFD_SEND_SIGNAL: Final = 424
_SYS_PIDFD_OPEN: Final = 434
_SYS_PIDFD_GETFD: Final = 438

_libc = ctypes.CDLL(None, use_errno=True)
_prctl = _libc.prctl  # looked up here, because it is called between fork and exec


def pidfd_open(pid: int) -> int:
    """A descriptor that becomes readable when the process ends."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    return _syscall(_SYS_PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, number: int) -> None:
    """Send a signal to the process of a descriptor from `pidfd_open`."""
    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(pidfd, number)
    else:
        _syscall(_SYS_PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)


def pidfd_getfd(pidfd: int, descriptor: int) -> int | None:
    """A copy of a descriptor of another process; None: it is closed. It needs Linux 5.6, and the right to trace that process."""
    try:
        return _syscall(_SYS_PIDFD_GETFD, pidfd, descriptor, 0)
    except OSError as error:
        if error.errno == errno.EBADF:
            return None
        raise


def disconnect(descriptor: int) -> None:
    """Reset a TCP connection for all processes that have it, by connect(2) to AF_UNSPEC."""
    unspecified = bytes(16)
    _checked(_libc.connect(descriptor, unspecified, len(unspecified)))


def signal_at_end_of_parent(number: int) -> None:
    """Let the kernel send this process a signal when the thread that has started it ends."""
    _prctl(_PR_SET_PDEATHSIG, number, 0, 0, 0)


def adopt_orphans() -> None:
    """Make this process the parent of orphaned descendants, so that it can reap them. Not every process 1 (of a container)
    does."""
    _prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def memfd_create(name: str) -> int:
    """The descriptor of a new file in memory, which no directory lists."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name, _MFD_CLOEXEC)
    if hasattr(_libc, "memfd_create"):  # since glibc 2.27
        return _checked(_libc.memfd_create(name.encode(), _MFD_CLOEXEC))
    return os.open("/dev/shm", os.O_TMPFILE | os.O_RDWR, 0o600)  # noqa: S108  # the file has no name


def kernel_problem() -> str:
    """Why a node cannot run on this kernel, in one sentence; empty: it can.

    It tries the calls: distributions add them to older kernels, and containers forbid them on newer ones.
    """
    try:
        pidfd = pidfd_open(os.getpid())
        try:
            pidfd_send_signal(pidfd, 0)
            with suppress(ChildProcessError):  # the kernel has understood: no process is its own child
                os.waitid(P_PIDFD, pidfd, os.WEXITED | os.WNOHANG)
        finally:
            os.close(pidfd)
    except OSError as error:
        return (
            f"a node needs Linux {OLDEST_KERNEL} or newer, and this kernel ({os.uname().release}) refuses the pidfd calls"
            f" ({error.strerror}); upgrade it, or allow them in the container's seccomp profile"
        )
    return ""


def _syscall(*arguments: int) -> int:
    return _checked(_libc.syscall(*map(ctypes.c_long, arguments)))


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result


def tcp_sockets(pids: list[int]) -> list[tuple[int, int]]:
    """The local port and the unacknowledged bytes of each TCP socket of these processes. It blocks, and raises OSError."""
    held = {str(entry.readlink()) for pid in pids for entry in Path(f"/proc/{pid}/fd").iterdir()}
    found = []
    for table in filter(Path.exists, (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))):
        for line in table.read_text("ascii").splitlines()[1:]:
            fields = line.split()
            address, queues, inode = fields[1], fields[4], fields[9]
            if f"socket:[{inode}]" in held:
                found.append((int(address.partition(":")[2], 16), int(queues.partition(":")[0], 16)))
    return found
