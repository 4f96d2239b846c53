"""What `elect join` and `raft lock` do: stand by, keep a command on duty, and stand by again.

A candidate that stands by again is last in line, and nobody takes a duty from its holder. So a sick candidate gets its next turn
only after all others have had theirs.
"""

from __future__ import annotations

import asyncio
import select
import signal
import sys
import time
from collections.abc import Coroutine
from contextlib import AsyncExitStack, suppress
from typing import Any, NoReturn

import click

from majula import system
from majula.api.cli.command_runner import Runner
from majula.api.cli.duty_check import CheckSettings, until_unhealthy
from majula.api.cli.duty_job import Job
from majula.api.cli.exits import FAILED, OK, Stopped, unfinished
from majula.api.cli.output import print_json, printable
from majula.api.cli.requests import Ending, NodeOptions, connect, run_stoppable
from majula.api.cli.user_command import find_command
from majula.api.sdk.client import Client
from majula.api.sdk.election import Duty
from majula.election.operations import is_lock
from majula.errors import Conflict, InvalidRequest
from majula.system import programs

_FIRST_PAUSE_S = 1.0
_MAX_PAUSE_S = 30.0  # if all candidates are sick for one cause, the service returns this long after it at the latest
_STABLE_S = 60.0


def stand_by(
    options: NodeOptions,
    group: str,
    command: tuple[str, ...],
    *,
    stop_timeout_s: float,
    kill_mode: str,
    restart: bool = False,
    check: CheckSettings | None = None,
    **settings: Any,
) -> NoReturn:
    """Do what `elect join` describes, and exit. settings: the arguments of `Client.election`."""
    if (command or check) and not programs.HAS_SIGNALS:
        raise InvalidRequest(f"a command needs Linux or macOS, and this is {system.NAME}: let the program hold the duty itself")
    if command:
        find_command(command[0])
    job = Job(command, stop_timeout_s, is_mixed=kill_mode == "mixed") if command else None
    candidacy = _Candidacy(options, group, job, check, restart=restart, settings=settings)

    code = None
    with unfinished(job is not None):
        try:
            code = run_stoppable(candidacy.run(), on_signal=job.on_signal if job else None)
        except Stopped as stopped:
            # Standing by is the work of a candidate. But a lock and a bounded wait have failed if they end before the duty.
            needs_duty = is_lock(group, settings["backed_by"]) or settings["wait_s"] is not None
            if job or stopped.number != signal.SIGTERM or (needs_duty and not candidacy.had_duty):
                raise
            code = OK
        finally:
            if job and (code is None or not job.has_ended):
                with suppress(OSError):  # the terminal may be closed
                    click.echo(f"the command {job.outcome}", err=True)
    sys.exit(FAILED if code is None else code)


def next_pause_s(last_pause_s: float, *, worked_s: float) -> float:
    """The pause after a duty. It doubles, unless the service has worked for long.

    Args:
        last_pause_s: the pause before that duty; 0: it was the first.
    """
    if worked_s >= _STABLE_S:
        return _FIRST_PAUSE_S
    return min(max(2 * last_pause_s, _FIRST_PAUSE_S), _MAX_PAUSE_S)


class _Candidacy:
    """The duties of this process, one after the other."""

    def __init__(
        self,
        options: NodeOptions,
        group: str,
        job: Job | None,
        check: CheckSettings | None,
        *,
        restart: bool,
        settings: dict[str, Any],
    ) -> None:
        self._options = options
        self._group = group
        self._job = job
        self._check = check
        self._restarts = restart or (check is not None and job is None)
        self._settings = settings
        self._check_runner: Runner
        self._duty_at = 0.0
        self.had_duty = False

    async def run(self) -> int | None:
        """Returns the command's exit code; None: it has not ended within a duty."""
        ending = Ending()
        async with AsyncExitStack() as stack:
            client = await stack.enter_async_context(connect(self._options, on_state=ending.on_state))
            if self._check is not None:
                self._check_runner = Runner(("sh", "-c", self._check.command), self._check.timeout_s, output=None)
                await stack.enter_async_context(self._check_runner.guarded())
            return await _first(self._restart_forever(client) if self._restarts else self._take_part(client), ending.wait())

    async def _take_part(self, client: Client) -> int | None:
        while True:
            code = await self._serve_once(client)
            if self._job is not None:
                return code

    async def _restart_forever(self, client: Client) -> NoReturn:
        pause_s = 0.0
        start_s = self._check.start_timeout_s if self._check else 0.0
        while True:
            worked_s = 0.0
            try:
                code = await self._serve_once(client)
            except Conflict as error:  # if the node has missed its leaving, its former candidate stays for the timeout
                if not self.had_duty:
                    raise
                self._report("refused", reason=error.message)
            else:
                worked_s = time.monotonic() - self._duty_at - start_s
                if code is not None:
                    self._report("ended", reason=f"exit code {code}")
            pause_s = next_pause_s(pause_s, worked_s=worked_s)
            self._report("pausing", duration=f"{pause_s:g}s")
            await asyncio.sleep(pause_s)

    async def _serve_once(self, client: Client) -> int | None:
        """Stand by, and serve one duty. Returns as `run`."""
        self._report("waiting")
        async with client.election(self._group, **self._settings) as duty:
            self.had_duty = True
            self._duty_at = time.monotonic()
            self._report("on_duty", token=duty.token)
            works: list[Coroutine[Any, Any, object]] = [self._job.run(duty)] if self._job else []
            if self._check is not None:
                works.append(until_unhealthy(self._check, duty, run=self._check_runner.run, on_failure=self._report_failure))
            code = await _first(*works, duty.lost())
            # `is_valid` reads the clock: after a pause of this process, the job's end may be seen before the loss.
            if not duty.is_valid:
                await self._report_loss(duty)
            elif isinstance(code, int):
                return code
            else:
                self._report("unhealthy")
            return None

    async def _report_loss(self, duty: Duty) -> None:
        self._report("lost", reason=await duty.lost())
        if self._job is not None and self._job.has_ended:
            self._job.outcome += ", but perhaps after its duty"

    def _report_failure(self, failures: int, reason: str) -> None:
        assert self._check is not None
        # The command may have filled the stream. A write would then stop this process, while the command runs on past its duty.
        stream = sys.stdout if self._options.as_json else sys.stderr
        if self._job is None or select.select([], [stream], [], 0)[1]:
            self._report("check_failed", reason=f"{failures} of {self._check.failures}: {reason}")

    def _report(self, state: str, **fields: str) -> None:
        if self._options.as_json:
            print_json({"group": self._group, "state": state, **fields}, is_line=True)
        else:
            click.echo(printable("  ".join([state, *fields.values()])), err=self._job is not None)


async def _first[T](*works: Coroutine[Any, Any, T]) -> T:
    """The result of the one that ends first. The others are cancelled, and have ended when this returns."""
    tasks = [asyncio.create_task(work) for work in works]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    return min(done, key=tasks.index).result()
