"""Fork a child process, watch it, and find out why it ended. Only on Linux.

An actor forks its children from within its running loop. The child never returns to the code that forked: it runs its own main
function and ends by `os._exit`. So the parent's loop, its `finally` blocks and atexit functions do not run in the child.
"""

from __future__ import annotations

import asyncio
import logging
import os
import select
import signal
import sys
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final, NoReturn

from majula.actorsystem.activity import count_imports
from majula.actorsystem.process import STOPPED, EndedBadly, describe
from majula.system import linux

_log = logging.getLogger(__name__)

_REASON_BYTES: Final = 2048
_CRASHED: Final = 1

# CPython rounds a chunk up to a power of two, so some 400 more frames fit into it. Unused pages take no memory.
_LARGE_FRAME_SLOTS: Final = 8192

_kept_loops: list[object] = []
"""The parent's loops. They must not be garbage-collected in the child: that would close the number of their epoll descriptor,
which the child may use for another file."""

_plain_descriptors: set[int] = set()
"""Descriptors of this module that no object closes, so that a forked child can close them."""


class _Tree:
    """All processes below one main process. They share a process group, and each watches the main process."""

    main_descriptor = -1
    group = 0


_tree = _Tree()


class ChildProcess:
    """A forked process. Its descriptor (`fileno()`) becomes readable when it ends; then call `reap()`."""

    def __init__(self, pid: int, reason_fd: int) -> None:
        self.pid = pid
        self._pidfd = linux.pidfd_open(pid)
        self._reason_fd = reason_fd
        _plain_descriptors.update((self._pidfd, reason_fd))
        self._reason: str | None = None

    def fileno(self) -> int:
        return self._pidfd

    def is_alive(self) -> bool:
        """Whether the process has not ended."""
        if self._reason is not None:
            return False
        poll = select.poll()
        poll.register(self._pidfd, select.POLLIN)
        return not poll.poll(0)

    def join(self, timeout_s: float | None = None) -> None:
        """Wait for the end of the process."""
        if self._reason is None:
            poll = select.poll()
            poll.register(self._pidfd, select.POLLIN)
            poll.poll(None if timeout_s is None else timeout_s * 1000)

    def send_signal(self, number: int) -> None:
        """Send a signal, unless the process has ended. It cannot reach another process with the same pid."""
        if self._reason is None:
            try:
                linux.pidfd_send_signal(self._pidfd, number)
            except ProcessLookupError:
                return

    def reap(self) -> str:
        """Wait for the end of the process, and return the reason: its own report, or else its exit status."""
        if self._reason is not None:
            return self._reason
        self.join()  # a loop that watches the descriptor makes it non-blocking, and `waitid` with it
        try:
            found = os.waitid(linux.P_PIDFD, self._pidfd, os.WEXITED)
        except ChildProcessError:
            found = None  # it was reaped elsewhere
        said = b""
        with suppress(BlockingIOError):  # no report, and a grandchild still has the pipe
            said = os.read(self._reason_fd, _REASON_BYTES)
        os.close(self._reason_fd)
        os.close(self._pidfd)
        _plain_descriptors.difference_update((self._pidfd, self._reason_fd))
        if said:
            reason = said.decode("utf-8", "replace")
        elif found is None:
            reason = "ended, status unknown"
        elif found.si_code in (os.CLD_KILLED, os.CLD_DUMPED):
            reason = f"killed by {signal.Signals(found.si_status).name}"
        elif found.si_status == 0:
            reason = STOPPED
        else:
            reason = f"exit status {found.si_status}"
        self._reason = reason
        return reason


def fork_child(main: Callable[[], None], *, keep: Iterable[int] = (), dies_with_parent: bool = True) -> ChildProcess:
    """Fork a process that runs `main`. Its exit status is 0, or 1 with a reason if `main` raises.

    Args:
        keep: descriptors that the child uses. It drops all others, so that a connection to its dead parent fails.
        dies_with_parent: the kernel kills the child when the calling thread ends.
    Raises:
        OSError: no more processes.
    """
    count_imports()  # before the fork, so that both processes share the counters
    parent_pid = os.getpid()
    read_fd, write_fd = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
    # Block signals until the child has removed the parent's handlers, which would act on the parent's loop.
    blocked = signal.pthread_sigmask(signal.SIG_SETMASK, signal.valid_signals())
    try:
        pid = os.fork()
    except OSError:
        os.close(read_fd)
        os.close(write_fd)
        signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
        raise
    if pid == 0:
        kept = {*keep, write_fd, _tree.main_descriptor}
        _run_child(main, kept, write_fd, parent_pid if dies_with_parent else None)
    os.close(write_fd)
    signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
    return ChildProcess(pid, read_fd)


def children_of(pid: int) -> list[int]:
    """The children of a process, oldest first. psutil would take 0.9 MB, and read every process of the machine."""
    try:
        return [int(word) for word in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
    except OSError:
        return []  # it has ended; its descriptor reports that


def found_tree(main_pid: int) -> None:
    """Make this process the leader of a process group for all its descendants, which ends when `main_pid` ends.

    Raises:
        EndedBadly: the main process has ended already.
    """
    os.setsid()
    _tree.group = os.getpid()
    _tree.main_descriptor = linux.pidfd_open(main_pid)
    if os.getppid() != main_pid:
        raise EndedBadly("the main process is gone")


def watch_main(loop: asyncio.AbstractEventLoop) -> None:
    """Kill the whole tree as soon as its main process ends.

    The kernel kills each process after its parent (`fork_child`), but level by level, which takes time on a busy machine. The
    first process that notices the end kills all, including those that are stopped or busy.
    """
    if _tree.main_descriptor >= 0:
        loop.add_reader(_tree.main_descriptor, _end_tree)


def _end_tree() -> None:
    if os.getpgrp() == _tree.group:
        os.killpg(_tree.group, signal.SIGKILL)
    os._exit(_CRASHED)


def _run_child(main: Callable[[], None], keep: set[int], reason_fd: int, parent_pid: int | None) -> NoReturn:
    status = _CRASHED
    try:
        if parent_pid is not None:
            linux.signal_at_end_of_parent(signal.SIGKILL)
            if os.getppid() != parent_pid:  # it ended before the line above
                os._exit(_CRASHED)
        _forget_parent(keep)
        _run_in_large_chunk(main)
        status = 0
    except SystemExit as error:
        # An actor cannot choose its exit status. The argument of `sys.exit` becomes the reason.
        status = 0 if error.code in (None, 0) else _CRASHED
        if status:
            _report(reason_fd, f"SystemExit: {error.code}")
    except EndedBadly as error:
        _report(reason_fd, str(error))
    except BaseException as error:
        _report(reason_fd, describe(error))
        _log.exception("process %d ends", os.getpid())
    finally:
        try:
            sys.stdout.flush()
            sys.stderr.flush()
        except OSError:
            status = status or 0  # the output is closed; keep the status
        os._exit(status)


def _run_in_large_chunk(main: Callable[[], None]) -> None:
    """Call `main` from a frame so large that CPython allocates one chunk for it and all frames above it.

    CPython keeps frames in chunks of 16 KiB. A call that crosses the end of one maps the next, and its return unmaps it. A child
    inherits the frames of its ancestors, so that end may lie within its busiest path, which then pays for each message.
    """
    main()


_run_in_large_chunk.__code__ = _run_in_large_chunk.__code__.replace(co_stacksize=_LARGE_FRAME_SLOTS)


def _report(reason_fd: int, reason: str) -> None:
    os.write(reason_fd, reason.encode()[:_REASON_BYTES])


def _forget_parent(keep: set[int]) -> None:
    loop = asyncio._get_running_loop()
    _kept_loops.append(loop)
    asyncio._set_running_loop(None)
    asyncio.set_event_loop(None)
    signal.set_wakeup_fd(-1)
    for number in signal.valid_signals():
        if signal.getsignal(number) not in (signal.SIG_DFL, signal.SIG_IGN, None):
            signal.signal(number, signal.SIG_DFL)
    # The main process handles signals from the terminal, and drains the tree.
    for number in (signal.SIGINT, signal.SIGHUP, signal.SIGQUIT):
        signal.signal(number, signal.SIG_IGN)
    signal.signal(signal.SIGPIPE, signal.SIG_IGN)
    for descriptor in _plain_descriptors:
        os.close(descriptor)
    _plain_descriptors.clear()
    drop_descriptors(keep)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    threading.current_thread().name = "MainThread"


def drop_descriptors(keep: set[int]) -> None:
    """Replace every inherited descriptor but 0, 1, 2 and `keep` by /dev/null.

    Closing them would be wrong: objects of the parent (sockets, loops) still exist in this process's memory. If one closed its
    number later, it could close a file that this process has opened since.
    """
    null = os.open(os.devnull, os.O_RDWR | os.O_CLOEXEC)
    with os.scandir("/proc/self/fd") as entries:
        inherited = [int(entry.name) for entry in entries]
    for number in inherited:
        if number > 2 and number != null and number not in keep:
            try:
                os.dup2(null, number, inheritable=False)
            except OSError:
                continue  # the descriptor of the directory itself, closed by now
    os.close(null)
