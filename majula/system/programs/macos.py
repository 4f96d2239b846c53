"""Other processes on macOS."""

from __future__ import annotations

import sys

assert sys.platform != "win32"

import os
import signal
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from majula.system.clock import lasts
from majula.system.programs import posix

_POLL_S: Final = 0.02
_PARENT_POLL_S: Final = 0.2


def child_command(module: str, arguments: Sequence[str]) -> list[str]:
    safe = ["-P"] if module.startswith("majula.") else []
    return [sys.executable, *safe, "-m", "majula.system.programs.child", str(os.getpid()), module, *arguments]


def stop_after(parent: int) -> None:
    """Wait for the end of the parent, then ask this process to stop. A thread of `child` runs this."""
    signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())  # they must wake the main thread
    while os.getppid() == parent:
        time.sleep(_PARENT_POLL_S)
    os.kill(os.getpid(), signal.SIGTERM)


def run_detached(work: Callable[[], bytes]) -> bytes:
    """Do the work in a detached process, without fork: the system's libraries for names and proxies crash in a forked process."""
    from majula.system.programs import worker  # noqa: PLC0415 - most commands need no pickle

    return worker.delegate(work, partial(posix.start_detached, pass_fds=tuple(posix.held_locks)))


def stop_program(
    pid: int, *, is_meant: Callable[[], bool], ask: Callable[[], bool], kill_after_s: float | None, timeout_s: float
) -> bool:
    """Let a process tidy up and end. No handle keeps a pid from being used again, so `is_meant` tells the end."""
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGTERM)
        if kill_after_s is None:
            os.kill(pid, signal.SIGCONT)  # after Ctrl-Z, nothing else would end it
        elif lasts(is_meant, kill_after_s, pause_s=_POLL_S):
            os.kill(pid, signal.SIGKILL)
    return not lasts(is_meant, timeout_s, pause_s=_POLL_S)


def is_run_by_init(pid: int) -> bool:
    """Return False: launchd is the parent of every node in the background too."""
    return False


def claim_name(name: str) -> int | None:
    return None
