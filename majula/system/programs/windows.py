"""Other processes on Windows."""

from __future__ import annotations

import sys

assert sys.platform == "win32"

import _winapi
import errno
import msvcrt
import os
import signal
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final, NoReturn

from majula.system import files
from majula.system.clock import lasts
from majula.system.files.windows import open_handle

HAS_SIGNALS: Final[bool] = False
OWN_GROUP: Final[dict[str, Any]] = {"creationflags": subprocess.CREATE_NEW_PROCESS_GROUP}
KILL: Final[int] = signal.SIGTERM

_SYNCHRONIZE = 0x100000
_TERMINATE = 0x1
_APPEND = 0x4
_READ_ATTRIBUTES = 0x80
_SHARE_READING = 0x1
_OPEN_ALWAYS = 4
_ACCESS_DENIED = 5
_SHARING_VIOLATION = 32
_NO_SUCH_PROCESS = 87
_ENDED_BY_CONSOLE: Final = 0xC000013A  # STATUS_CONTROL_C_EXIT
_SLICE_MS: Final = 100  # a wait for a handle does not hear Ctrl-C

_turns: Final[set[int]] = set()
"""The handles of `exclusive_lock`."""


def child_command(module: str, arguments: Sequence[str]) -> list[str]:
    """The command for a process that stops when this one ends.

    It gets SIGINT. A job object would kill it without a drain, and with it a node that it has started in the background.
    """
    safe = ["-P"] if module.startswith("majula.") else []
    return [sys.executable, *safe, "-m", "majula.system.programs.child", str(os.getpid()), module, *arguments]


def stop_after(parent: int) -> None:
    """Wait for the end of the parent, then ask this process to stop."""
    with suppress(OSError):  # it has ended already
        _winapi.WaitForSingleObject(_winapi.OpenProcess(_SYNCHRONIZE, False, parent), _winapi.INFINITE)
    signal.raise_signal(signal.SIGINT)


def start_detached(command: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
    """Start a process that outlives this one.

    It gets a console without a window. Without any console, each Python that it starts would open a window.
    """
    flags = subprocess.CREATE_NO_WINDOW | subprocess.CREATE_NEW_PROCESS_GROUP
    try:
        # OpenSSH ends all processes in the job of a login.
        return subprocess.Popen(command, creationflags=flags | subprocess.CREATE_BREAKAWAY_FROM_JOB, **options)  # noqa: S603
    except PermissionError:  # the job lets no process leave
        return subprocess.Popen(command, creationflags=flags, **options)  # noqa: S603 - no shell


def open_log(path: Path) -> int:
    """Open a log for appending, also by children.

    O_APPEND is known only to the process that has opened a file. But a handle without other rights can only append.
    """
    descriptor = files.open_private(path, os.O_WRONLY | os.O_CREAT)
    process = _winapi.GetCurrentProcess()
    try:
        rights = _APPEND | _READ_ATTRIBUTES | _SYNCHRONIZE
        handle = _winapi.DuplicateHandle(process, msvcrt.get_osfhandle(descriptor), process, rights, False)
    finally:
        os.close(descriptor)
    return msvcrt.open_osfhandle(handle, os.O_APPEND | os.O_NOINHERIT)


def hand_over(module: str, arguments: Sequence[str]) -> NoReturn:
    """Run a module in place of this program.

    There is no exec. So this process waits for a child, which hears Ctrl-C itself, and ends with its exit code.
    """
    sys.stdout.flush()
    while _turns:
        _winapi.CloseHandle(_turns.pop())
    for number in (signal.SIGINT, signal.SIGBREAK):
        signal.signal(number, lambda *_: None)
    code = subprocess.call(child_command(module, arguments))  # noqa: S603 - no shell, and our own interpreter
    sys.exit(128 + signal.SIGINT if code == _ENDED_BY_CONSOLE else code)


@contextmanager
def exclusive_lock(folder: Path) -> Iterator[None]:
    """Hold the lock of a folder, by an empty file that only one can open for writing.

    Unlike a lock, that passes to a child with the handle.
    """
    try:
        handle = open_handle(folder / "turn", _winapi.GENERIC_WRITE, shared=_SHARE_READING, creation=_OPEN_ALWAYS)
    except OSError as error:
        if error.winerror == _SHARING_VIOLATION:
            raise BlockingIOError(errno.EAGAIN, "Another process holds the lock") from error
        raise OSError(error.errno, error.strerror, str(folder)) from error
    _turns.add(handle)
    try:
        yield
    finally:
        if handle in _turns:
            _turns.remove(handle)
            _winapi.CloseHandle(handle)


def run_detached(work: Callable[[], bytes]) -> bytes:
    from majula.system.programs import worker  # noqa: PLC0415 - most commands need no pickle

    return worker.delegate(work, _start_with_turns)


def _start_with_turns(command: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
    """Start a detached process with copies of the locks, which it cannot pass on.

    An inherited handle could reach the node, and refuse every later command.
    """
    process = start_detached(command, **options)
    target = _winapi.OpenProcess(_winapi.PROCESS_DUP_HANDLE, False, process.pid)
    try:
        for handle in _turns:
            _winapi.DuplicateHandle(_winapi.GetCurrentProcess(), handle, target, 0, False, _winapi.DUPLICATE_SAME_ACCESS)
    finally:
        _winapi.CloseHandle(target)
    return process


def stop_program(
    pid: int, *, is_meant: Callable[[], bool], ask: Callable[[], bool], kill_after_s: float | None, timeout_s: float
) -> bool:
    """Let a process tidy up and end. A program that does not answer is killed at once."""
    try:
        process = _winapi.OpenProcess(_SYNCHRONIZE | _TERMINATE, False, pid)
    except OSError as error:
        if error.winerror == _NO_SUCH_PROCESS:
            return True
        if error.winerror == _ACCESS_DENIED and ask():  # it runs elevated in another session, as after a login by SSH
            return not lasts(is_meant, (kill_after_s or 0) + timeout_s)
        raise
    try:
        if not is_meant():  # from here on the handle keeps the pid from being used again
            return True
        if not ask() or (kill_after_s is not None and not _ends_within(process, kill_after_s)):
            return _kill_with_children(pid, process, timeout_s)
        return _ends_within(process, timeout_s)
    finally:
        _winapi.CloseHandle(process)


def _kill_with_children(pid: int, process: int, timeout_s: float) -> bool:
    """Kill a process and its children.

    A child that hangs would not notice the end of its watchdog. Not this process, nor those that it runs below.
    """
    import psutil  # noqa: PLC0415 - few commands need it

    children: list[psutil.Process] = []
    with suppress(psutil.Error):  # it has just ended
        own = psutil.Process()
        spared = {own, *own.parents()}
        children = [child for child in psutil.Process(pid).children(recursive=True) if child not in spared]
    with suppress(PermissionError):  # likewise
        _winapi.TerminateProcess(process, 1)
    for child in children:
        with suppress(psutil.NoSuchProcess):
            child.kill()
    return _ends_within(process, timeout_s) and not psutil.wait_procs(children, timeout_s)[1]


def _ends_within(process: int, seconds: float) -> bool:
    slices = range(1 + int(seconds * 1_000 / _SLICE_MS))
    return any(_winapi.WaitForSingleObject(process, _SLICE_MS) == _winapi.WAIT_OBJECT_0 for _ in slices)


def signal_group(pid: int, number: int) -> None:
    """Kill a process and those that it has started, whatever the signal.

    The process must not have been waited for, or its pid may be another's by now.
    """
    import psutil  # noqa: PLC0415 - few commands need it

    with suppress(psutil.Error):  # it has ended
        leader = psutil.Process(pid)
        for member in (leader, *leader.children(recursive=True)):
            with suppress(psutil.Error):
                member.kill()


def inner_groups(pid: int) -> set[int]:
    """None: `signal_group` reaches all descendants."""
    return set()


def is_run_by_init(pid: int) -> bool:
    return False


def claim_name(name: str) -> int | None:
    return None
