"""Other processes on Linux."""

from __future__ import annotations

import sys

assert sys.platform == "linux"

import os
import signal
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

# Python must not run between fork and exec of a process with threads. So a small program of its own asks the kernel for SIGTERM
# when the parent's thread ends, and then becomes the wanted process.
_CHILD: Final = """
import ctypes, os, signal, sys
ctypes.CDLL(None).prctl(1, signal.SIGTERM, 0, 0, 0)  # PR_SET_PDEATHSIG
if os.getppid() == int(sys.argv[1]):
    os.execv(sys.argv[2], sys.argv[2:])
"""


def child_command(module: str, arguments: Sequence[str]) -> list[str]:
    """The command for `python -m MODULE ARGUMENTS` as a process that gets SIGTERM when this process ends."""
    safe = ["-P"] if module.startswith("majula.") else []  # a folder `majula` in the working directory is not the package
    return [sys.executable, "-I", "-S", "-c", _CHILD, str(os.getpid()), sys.executable, *safe, "-m", module, *arguments]


def run_detached(work: Callable[[], bytes]) -> bytes:
    """Do the work in a process without terminal, parent or output, and wait for its result; empty: the process was killed.

    The other systems pickle `work`.
    """
    reading, writing = os.pipe()
    if (child := os.fork()) == 0:
        try:
            os.close(reading)
            os.setsid()
            if os.fork() == 0:
                nowhere = os.open(os.devnull, os.O_RDWR)
                for stream in (0, 1, 2):
                    os.dup2(nowhere, stream)
                os.write(writing, work())
        finally:
            os._exit(0)  # never into the caller's stack
    os.close(writing)
    with open(reading, "rb") as result:
        os.waitpid(child, 0)
        return result.read()


def stop_program(
    pid: int, *, is_meant: Callable[[], bool], ask: Callable[[], bool], kill_after_s: float | None, timeout_s: float
) -> bool:
    """Let a process tidy up and end. Returns whether it has ended within `timeout_s`.

    Args:
        is_meant: whether the pid still belongs to that program. Here a handle sees to that.
        ask: where there are no signals, it asks the program to stop and returns whether that has answered.
        kill_after_s: kill it if it takes longer, before `timeout_s` begins. With None, it is never killed.
    """
    from majula.system import linux  # noqa: PLC0415 - most commands need no ctypes

    with suppress(ProcessLookupError), closing(linux.ProcessHandle(pid)) as process:
        process.send_signal(signal.SIGTERM)
        if kill_after_s is None:
            process.send_signal(signal.SIGCONT)  # after Ctrl-Z, nothing else would end it
        elif not process.wait(kill_after_s):
            process.send_signal(signal.SIGKILL)
        return process.wait(timeout_s)
    return True


def is_run_by_init(pid: int) -> bool:
    """Whether a process is a container's command, or that of a service manager, which may not start it again."""
    try:
        parent = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()[1]
        return int(parent) <= 1 and os.readlink(f"/proc/{pid}/fd/1") != os.devnull  # a node in the background has no output
    except OSError:
        return False


def claim_name(name: str) -> int | None:
    """A descriptor that keeps all other processes from claiming this name, and leaves no file; None: the system has none.

    Raises:
        OSError: it is claimed already.
    """
    import socket  # noqa: PLC0415 - only tests need it

    with socket.socket(socket.AF_UNIX) as claim:
        claim.bind(f"\0{name}")
        return claim.detach()
