"""Linux calls that not every Python, or not every kernel, offers.

Python has a call only if the headers that it was built with had it. The builds of conda-forge, and older ones of uv, use old
headers on purpose. There the calls go through the C library. All raise OSError, as those of `os` do.

Only the layouts with several processes may rely on a pidfd. All other code uses `ProcessHandle` and `watch_child`.
"""

from __future__ import annotations

import ctypes
import errno
import os
import select
import signal
import sys
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

from majula.system.clock import lasts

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

# Fields 3 and 20 of /proc/PID/stat (proc(5)), counted from the first one after the name.
_STATE = 0
_THREADS = 17
_POLL_S: Final = 0.02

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


class ProcessHandle:
    """Another process, whose pid may be given to a stranger after its end. Raises ProcessLookupError if it is gone.

    Without a pidfd it holds /proc/PID open, which stays with the process too. Each signal then directly follows a look at that.
    """

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._has_pidfd = not kernel_problem()
        try:
            self._descriptor = pidfd_open(pid) if self._has_pidfd else os.open(f"/proc/{pid}", os.O_RDONLY | os.O_DIRECTORY)
        except FileNotFoundError:
            os.kill(pid, 0)  # it raises PermissionError if /proc only hides the process of another user
            raise _error(errno.ESRCH) from None

    def close(self) -> None:
        os.close(self._descriptor)

    def send_signal(self, number: int) -> None:
        if self._has_pidfd:
            pidfd_send_signal(self._descriptor, number)
        elif self._is_running():
            os.kill(self._pid, number)
        else:
            raise _error(errno.ESRCH)

    def wait(self, timeout_s: float) -> bool:
        """Wait for its end, but not for its parent to reap it. Returns whether it has ended."""
        if self._has_pidfd:
            return bool(select.select([self._descriptor], [], [], timeout_s)[0])
        return not lasts(self._is_running, timeout_s, pause_s=_POLL_S)

    def borrow(self, descriptor: int) -> int | None:
        """A copy of one of its descriptors, as by `pidfd_getfd`."""
        if not self._has_pidfd:
            raise _error(errno.ENOSYS)
        return pidfd_getfd(self._descriptor, descriptor)

    def _is_running(self) -> bool:
        try:
            with open(os.open("stat", os.O_RDONLY, dir_fd=self._descriptor), "rb") as file:
                fields = file.read().rpartition(b") ")[2].split()
        except FileNotFoundError, ProcessLookupError:
            return False
        return fields[_STATE] not in (b"Z", b"X") or int(fields[_THREADS]) > 1  # the state is that of the main thread


def watch_child(pid: int) -> int:
    """A descriptor that becomes readable when a child of this process ends. The caller reaps the child after that."""
    if not kernel_problem():
        return pidfd_open(pid)
    reading, writing = os.pipe()

    def wait() -> None:
        with suppress(ChildProcessError):
            os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
        os.close(writing)

    threading.Thread(target=wait, name="watch_child", daemon=True).start()
    return reading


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
    with suppress(OSError):  # a kernel may be built without the call, and a container may forbid it
        if hasattr(os, "memfd_create"):
            return os.memfd_create(name, _MFD_CLOEXEC)
        if hasattr(_libc, "memfd_create"):  # since glibc 2.27
            return _checked(_libc.memfd_create(name.encode(), _MFD_CLOEXEC))
    return os.open("/dev/shm", os.O_TMPFILE | os.O_RDWR, 0o600)  # noqa: S108  # the file has no name


def kernel_problem() -> str:
    """Why a node with several processes cannot run on this kernel, in one sentence; empty: it can.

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
            f"a node with several processes needs Linux {OLDEST_KERNEL} or newer, and this kernel ({os.uname().release})"
            f" refuses the pidfd calls ({error.strerror}); upgrade it, or allow them in the container's seccomp profile"
        )
    return ""


def _syscall(*arguments: int) -> int:
    return _checked(_libc.syscall(*map(ctypes.c_long, arguments)))


def _checked(result: int) -> int:
    if result < 0:
        raise _error(ctypes.get_errno())
    return result


def _error(number: int) -> OSError:
    return OSError(number, os.strerror(number))


def tcp_sockets(pids: list[int]) -> list[tuple[int, int]]:
    """The local port and the unacknowledged bytes of each TCP socket of these processes. It blocks, and raises OSError."""
    held = {str(entry.readlink()) for pid in pids for entry in Path(f"/proc/{pid}/fd").iterdir()}
    found = []
    for table in filter(Path.exists, (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))):
        for line in table.read_text("ascii").splitlines()[1:]:
            fields = line.split()
            address = fields[1]
            queues = fields[4]
            inode = fields[9]
            if f"socket:[{inode}]" in held:
                found.append((int(address.partition(":")[2], 16), int(queues.partition(":")[0], 16)))
    return found
