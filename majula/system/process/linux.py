"""Figures and memory of a process on Linux. Without psutil: every node needs them, and its import takes 0.9 MB and 20 ms."""

from __future__ import annotations

import ctypes
import fcntl
import mmap
import os
import select
import signal
import socket
import stat
import sys
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from majula.system import linux

assert sys.platform == "linux"

_M_ARENA_MAX: Final = -8  # malloc.h
_M_TRIM_THRESHOLD: Final = -1  # malloc.h
_M_MMAP_THRESHOLD: Final = -3
# A gateway reads chunks of up to 256 KB and messages of up to 1 MiB; below this size both come from the heap, which is reused.
_MMAP_BYTES: Final = 4 << 20
# Free memory at the end of the heap that the process keeps.
_KEPT_BYTES: Final = 16 << 20
# Before version 2.35, glibc refuses a higher threshold.
_MAX_OLD_MMAP_BYTES: Final = 32 << 20

# Fields 22, 50 and 51 of /proc/PID/stat (proc(5)), as indexes of `_stat`. psutil does not offer the last two.
_START_TIME: Final = 19
_ENVIRONMENT_START: Final = 47
_ENVIRONMENT_END: Final = 48

_libc = ctypes.CDLL(None)


class LogDescriptor:
    """Writes whole lines, without blocking, to a descriptor that this process shares with others.

    The descriptor may be a terminal, a file, a pipe or (under systemd) a socket. Other processes share its flags, so this class
    cannot make it non-blocking. It opens a pipe or terminal again, non-blocking; it sends to a socket with MSG_DONTWAIT. If it
    may not open a pipe (of another user), it polls before each write, and may then still block if another process writes at the
    same moment. A file blocks while its disk does. The runner replaces standard error in these two cases.

    Args:
        descriptor: it must stay open.
    """

    def __init__(self, descriptor: int) -> None:
        self._given = descriptor
        self._pid = 0
        self._descriptor = -1
        self._socket: socket.socket | None = None
        self._poll: select.poll | None = None

    def may_wait(self) -> bool:
        """Whether `write` can block."""
        self._open()
        return self._socket is None and self._descriptor == self._given

    def write(self, line: bytes) -> bool:
        """Write a line. False: the descriptor is full or closed. Lines of at most 4,096 bytes are written atomically."""
        self._open()
        try:
            if self._socket is not None:
                return self._socket.send(line, socket.MSG_DONTWAIT | socket.MSG_NOSIGNAL) > 0
            if self._poll is not None:
                ready = self._poll.poll(0)
                # Not with POLLERR, which a closed pipe reports: writing to it would raise.
                if not ready or ready[0][1] != select.POLLOUT:
                    return False
            return os.write(self._descriptor, line) > 0
        except OSError:
            return False

    def _open(self) -> None:
        if self._pid == os.getpid():  # a forked child closes descriptors that it does not know
            return
        self._pid = os.getpid()
        self._descriptor = self._given
        self._socket = None
        self._poll = None
        try:
            mode = os.fstat(self._given).st_mode
            if stat.S_ISSOCK(mode):
                self._socket = socket.socket(fileno=os.dup(self._given))
            elif stat.S_ISFIFO(mode) or stat.S_ISCHR(mode):
                flags = os.O_WRONLY | os.O_NONBLOCK | os.O_NOCTTY | os.O_CLOEXEC
                self._descriptor = os.open(f"/proc/self/fd/{self._given}", flags)
        except OSError:
            self._poll = select.poll()
            self._poll.register(self._given, select.POLLOUT)

    def close(self) -> None:
        """Close what this object has opened; the given descriptor stays open."""
        if self._socket is not None:
            self._socket.close()
        elif self._descriptor >= 0 and self._descriptor != self._given:
            os.close(self._descriptor)
        self._descriptor = -1
        self._socket = None
        self._pid = 0


def trim_memory() -> None:
    """Give freed memory back to the system."""
    if trim := getattr(_libc, "malloc_trim", None):  # glibc
        trim(0)


def keep_freed_memory(message_bytes: int = 0) -> bool:
    """Keep freed memory for the next allocations: 16 MiB, or eight messages of this size. Return False without glibc.

    By default glibc gives a freed chunk of 256 KB back to the kernel at once, and the next one costs a page fault for each 4 KiB
    of it: 14 faults for each message of 64 KiB that a gateway moves, 40 us of system time instead of 12.
    """
    mallopt = getattr(_libc, "mallopt", None)
    if mallopt is None:
        return False
    # As JSON, or in a buffer that has grown, a message takes more than its own size.
    mmap_bytes = max(_MMAP_BYTES, 2 * message_bytes)
    if not mallopt(_M_MMAP_THRESHOLD, mmap_bytes) and not mallopt(_M_MMAP_THRESHOLD, min(mmap_bytes, _MAX_OLD_MMAP_BYTES)):
        return False
    return bool(mallopt(_M_TRIM_THRESHOLD, max(_KEPT_BYTES, 8 * message_bytes)))


def share_heap() -> None:
    """Let all threads allocate from one heap. By default glibc gives each its own, which stays as large as it once was."""
    if mallopt := getattr(_libc, "mallopt", None):
        mallopt(_M_ARENA_MAX, 1)


def resident_bytes(pid: int = 0) -> int:
    """Resident memory (RSS) of a process, or of this one; 0: it has ended. It takes 10 us, so an event loop may call it."""
    try:
        with open(f"/proc/{pid or 'self'}/statm", "rb") as file:
            return int(file.read().split()[1]) * mmap.PAGESIZE
    except OSError, IndexError:
        return 0


def anonymous_bytes(pid: int = 0) -> int:
    """Like `resident_bytes`, but without the pages of files, which the kernel can drop."""
    try:
        with open(f"/proc/{pid or 'self'}/statm", "rb", buffering=0) as file:
            _, resident, of_files, *_ = file.read(256).split()
    except OSError, ValueError:
        return 0
    return (int(resident) - int(of_files)) * mmap.PAGESIZE


def cpu_seconds(pid: int) -> float | None:
    """Processor time of all threads of a process; None: it has ended. It takes a tenth of the time of reading /proc."""
    clock = ctypes.c_int()
    if _libc.clock_getcpuclockid(pid, ctypes.byref(clock)):
        return None
    try:
        return time.clock_gettime(clock.value)
    except OSError:
        return None


def age_s() -> float:
    """Seconds since this process began, including the start of the interpreter. Accurate to one clock tick (10 ms)."""
    began_at = int(_stat()[_START_TIME]) / os.sysconf("SC_CLK_TCK")
    return max(0.0, time.clock_gettime(time.CLOCK_BOOTTIME) - began_at)


def wipe_variables(names: Collection[str]) -> None:
    """Overwrite these variables in the environment that the process began with.

    Unsetting a variable leaves its text there. /proc/PID/environ shows it, and forked children copy it.
    """
    wanted = set(map(os.fsencode, names))
    fields = _stat()
    start = int(fields[_ENVIRONMENT_START])
    end = int(fields[_ENVIRONMENT_END])
    if not start:
        return
    at = start
    for entry in ctypes.string_at(start, end - start).split(b"\0"):
        if entry.partition(b"=")[0] in wanted:
            ctypes.memset(at, 0, len(entry))
        at += len(entry) + 1


def end_with_parent(parent: int) -> None:
    """Let the kernel kill this process when its parent ends, also while it is stopped or hangs. parent: its pid."""
    linux.signal_at_end_of_parent(signal.SIGKILL)


def isolate_child(lifeline: int, parent: int) -> None:
    """Keep the signals of the terminal and of the parent's group from this process, and let it end with its parent.

    The kernel kills its whole group, also while it holds the interpreter's lock. `end_with_parent` would leave the others.

    Args:
        lifeline: the reading end of a pipe that the parent holds open, and never writes to. It must stay open.
        parent: its pid.
    """
    os.setsid()
    fcntl.fcntl(lifeline, fcntl.F_SETOWN, -os.getpid())
    fcntl.fcntl(lifeline, fcntl.F_SETSIG, signal.SIGKILL)
    fcntl.fcntl(lifeline, fcntl.F_SETFL, os.O_ASYNC | os.O_NONBLOCK)
    with suppress(BlockingIOError):
        os.read(lifeline, 1)
        os.killpg(0, signal.SIGKILL)  # the parent has ended already


def reap_others(kept: int) -> None:
    """Collect the children that have ended, until `kept` is one of them. Never waits."""
    with suppress(ChildProcessError):
        while (ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)) and ended.si_pid != kept:
            os.waitpid(ended.si_pid, 0)


def fork_below_init() -> None:
    """Return in a child of this process, which stays behind as the init of its container. Call it before any thread starts.

    The init reaps orphans, passes the stop signals on, and exits with the child's code as a shell reports it. It is a process of
    its own, so it cannot take an exit code for which the program waits.
    """
    awaited = {signal.SIGCHLD, signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM}
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # If it was ignored, the kernel would discard the child's exit code.
    former_mask = signal.pthread_sigmask(signal.SIG_BLOCK, awaited)
    child = os.fork()
    if child == 0:
        os.setsid()  # Else Ctrl-C would arrive twice, and a second signal cuts jobs off.
        signal.pthread_sigmask(signal.SIG_SETMASK, former_mask)
        return
    while True:
        number = signal.sigwait(awaited)
        if number != signal.SIGCHLD:
            os.kill(child, number)
            continue
        reap_others(kept=child)
        ended, status = os.waitpid(child, os.WNOHANG)
        if ended:
            code = os.waitstatus_to_exitcode(status)
            os._exit(code if code >= 0 else 128 - code)


def become(command: Sequence[str], given: bytes, kept: Collection[int]) -> None:
    """Replace this process by a smaller program. It keeps the pid and the descriptors `kept`, and reads `given` as its input."""
    with open(linux.memfd_create("input"), "wb") as file:
        file.write(given)
        file.seek(0)
        os.dup2(file.fileno(), 0)
    for descriptor in kept:
        os.set_inheritable(descriptor, True)
    os.execv(command[0], list(command))  # noqa: S606 - no shell


def _stat() -> list[str]:
    """The fields of /proc/self/stat from the third one on; the second, the name, may contain spaces."""
    return Path("/proc/self/stat").read_text().rpartition(") ")[2].split()
