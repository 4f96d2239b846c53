"""Other processes on Linux and macOS."""

from __future__ import annotations

import sys

assert sys.platform != "win32"

import fcntl
import os
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final, NoReturn

from majula.system.terminal import held_shutdown_signals

HAS_SIGNALS: Final[bool] = True
"""Whether SIGTERM lets another process tidy up, and there are process groups."""

KILL: Final[int] = signal.SIGKILL
"""The signal with which `os.kill` ends a process at once."""

OWN_GROUP: Final[dict[str, Any]] = {"start_new_session": True}
"""The arguments of `Popen` for a process that Ctrl-C does not reach, and that `signal_group` can end."""

held_locks: Final[set[int]] = set()
"""The descriptors of `exclusive_lock`."""


def start_detached(command: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
    """Start a process that outlives this one and its terminal. options: the arguments of `Popen`."""
    return subprocess.Popen(command, start_new_session=True, **options)  # noqa: S603 - no shell


def open_log(path: Path) -> int:
    """A descriptor that appends, also in a child and after the file was emptied. A new file is private."""
    return os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)


def hand_over(module: str, arguments: Sequence[str]) -> NoReturn:
    """Replace this process by `python -m MODULE ARGUMENTS`. That releases an `exclusive_lock`."""
    command = [sys.executable, "-P", "-m", module, *arguments]  # -P: a folder `majula` here is not the package
    sys.stdout.flush()
    with held_shutdown_signals():
        os.execv(command[0], command)  # noqa: S606 - no shell, and our own interpreter


@contextmanager
def exclusive_lock(folder: Path) -> Iterator[None]:
    """Hold the lock of this folder, which `run_detached` passes on. It writes nothing to a full or stalled disk.

    Raises:
        BlockingIOError: another process has it.
    """
    lock = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        held_locks.add(lock)
        yield
    finally:
        held_locks.discard(lock)
        os.close(lock)


def signal_group(pid: int, number: int) -> None:
    """Send a signal to a process that leads a session, and to those that it has started. Raises OSError if none gets it."""
    os.killpg(pid, number)


def inner_groups(pid: int) -> set[int]:
    """The other process groups in the session of a running process: `timeout` makes one. It reads all processes, so it blocks."""
    import psutil  # noqa: PLC0415 - few commands need it

    groups = set()
    for other in psutil.pids():
        with suppress(OSError):  # it has ended
            if os.getsid(other) == pid:
                groups.add(os.getpgid(other))
    return groups - {pid}
