"""The command of `elect join` and `raft lock`: its start, and how long it may take to end.

    the duty is lost, or the checks fail    one second, as another holder may be at work
    a signal while the duty is held         the stop timeout; a second at most once the duty is lost
    a second signal                         no time

Its parent process, `majula.system.programs.job`, sends the signals.
"""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from math import inf
from pathlib import Path

import click

from majula.api.cli.user_command import GRACE_S, script_hint
from majula.api.sdk.election import Duty
from majula.errors import InvalidRequest
from majula.system import programs

TOKEN_VARIABLE = "MAJULA_DUTY_TOKEN"  # noqa: S105 - a name

_PARENT = Path(programs.__file__).with_name("job.py")
_SAME_SIGNAL_S = 0.05  # `timeout` and a closing terminal signal a process twice: itself, and its group


class Job:
    """A command that runs once in each duty.

    Args:
        is_mixed: whether only the command gets SIGTERM. Its descendants are then killed when it has ended.
    """

    def __init__(self, command: Sequence[str], stop_timeout_s: float, *, is_mixed: bool = False) -> None:
        self._command = command
        self._is_mixed = is_mixed
        self._stop_timeout_s = stop_timeout_s
        self._signalled_at = inf
        self._parent: socket.socket | None = None  # while the command runs
        self._kill_at = inf
        self.outcome = "has not run"
        """How far the last run has come, in words."""
        self.has_ended = False
        """Whether it has ended by itself, and was not cut off."""

    def on_signal(self) -> None:
        """A signal has come, which cancels `run`."""
        now = time.monotonic()
        self._signalled_at = min(self._signalled_at, now)
        if now > self._signalled_at + _SAME_SIGNAL_S:
            self._end_within(0.0)

    async def run(self, duty: Duty) -> int:
        """Run the command; return its exit code as a shell does. Its descendants outlive neither this call nor this process.

        Raises:
            InvalidRequest: it cannot be started.
        """
        ours, theirs = socket.socketpair()
        self._parent = ours
        self._kill_at = inf
        self.has_ended = False
        # Shielded, because asyncio kills a process whose start is cancelled, and that one could not end its command then.
        running = asyncio.create_task(_run_parent(theirs, self._command, duty.token, is_mixed=self._is_mixed))
        try:
            code = await asyncio.shield(running)
        except asyncio.CancelledError:
            await self._stop(ours, running, duty)
            raise
        else:
            if problem := self._take_report(ours, code):
                raise InvalidRequest(f"{self._command[0]!r} cannot be started: {problem}")
            return code if code >= 0 else 128 - code
        finally:
            self._parent = None
            ours.close()

    async def _stop(self, parent: socket.socket, running: asyncio.Task[int], duty: Duty) -> None:
        is_planned = self._signalled_at < inf and duty.is_valid
        self._end_within(self._stop_timeout_s if is_planned else GRACE_S)
        watching = asyncio.create_task(self._hurry_at_loss(duty))
        while not running.done():
            with suppress(asyncio.CancelledError):  # a signal during the stop
                await asyncio.wait([running])
        watching.cancel()
        self._take_report(parent, running.result(), is_planned=is_planned)

    async def _hurry_at_loss(self, duty: Duty) -> None:
        await duty.lost()
        self._end_within(GRACE_S)

    def _end_within(self, limit_s: float) -> None:
        """Let the parent end the command, and kill it after this time, unless an earlier time applies."""
        kill_at = time.monotonic() + limit_s
        if self._parent is not None and kill_at < self._kill_at:
            self._kill_at = kill_at
            with suppress(ConnectionError):  # it has just ended
                self._parent.send(b"%f\n" % limit_s)

    def _take_report(self, parent: socket.socket, code: int, *, is_planned: bool = False) -> str:
        """Note what the parent process has told before it ended with `code`. Returns why the command has not run, or nothing."""
        told = ""
        with suppress(ConnectionError):  # it has ended without a word, and has not read ours
            told = parent.recv(1_024).decode()  # the other end is closed, so this does not wait
        pid, *events = told.split(" ")
        if pid == "failed":
            return os.strerror(int(events[0])) + script_hint(int(events[0]))
        if not pid and code == -programs.KILL:  # The parent may have been killed between the command's start and its first word.
            self.outcome = "may have run"
            return ""
        if not pid:
            return "its parent process has ended"
        if code < 0:
            with suppress(OSError):  # the parent was killed, and the command may have been too
                programs.signal_group(int(pid), programs.KILL)
        if is_planned and "killed" in events:
            with suppress(OSError):  # the terminal may be closed
                click.echo("warning: the command was killed before it had finished its stop; see --stop-timeout", err=True)
        self.has_ended = "ended" in events and code >= 0
        if self.has_ended:
            self.outcome = f"has ended with exit code {code}"
        elif is_planned and events and events[-1].isdecimal() and int(events[-1]) not in (0, 128 + signal.SIGTERM):
            self.outcome = f"was cut off, and has failed with exit code {events[-1]}"  # perhaps it could not save
        else:
            self.outcome = "was cut off"
        return ""


async def _run_parent(theirs: socket.socket, command: Sequence[str], token: str, *, is_mixed: bool) -> int:
    options = ["--mixed"] if is_mixed else []
    with theirs:
        words = (sys.executable, "-P", str(_PARENT), *options, str(theirs.fileno()), *command)
        parent = await asyncio.create_subprocess_exec(
            *words, env=os.environ | {TOKEN_VARIABLE: token}, start_new_session=True, pass_fds=[theirs.fileno()]
        )
    return await parent.wait()
