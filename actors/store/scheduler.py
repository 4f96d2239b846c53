"""Add the jobs of a queue's schedules. `majula.store.schedules` has the rules."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from majula import findings
from majula.actors.store.sqlite import SqliteEngine
from majula.errors import LimitReached, MajulaError
from majula.findings import Finding
from majula.operations import rfc3339
from majula.store import records, schedules
from majula.store.engine import Record
from majula.store.operations import NewMessage, ScheduleLine
from majula.store.schedules import ScheduleState
from majula.store.settings import Schedule

if TYPE_CHECKING:
    from majula.store.cron import Cron

_LOOK_S: Final = 1.0  # no timer of the loop notices a step of the wall clock, or a suspend


def _read_crons(entries: tuple[Schedule, ...]) -> list[tuple[Schedule, Cron]]:
    from majula.store.cron import Cron  # noqa: PLC0415  # only a store with schedules loads the library

    return [(entry, Cron(entry.cron, entry.timezone)) for entry in entries]


class Scheduler:
    """The schedules of one store. The owner awaits `load`, and spawns `run`.

    Their states are only in the store's file, so a failed commit or a replaced file needs no care here.

    Args:
        queue: the site and the name of the store. Schedules with `shared` share their jobs with those of the same queue.
    """

    def __init__(self, engine: SqliteEngine, *, node: str, record_bytes: int, queue: str = "") -> None:
        self._engine = engine
        self._node = node
        self._record_bytes = record_bytes
        self._queue = queue
        self._schedules: list[tuple[Schedule, Cron]] = []
        self._next_due: dict[str, int] = {}
        self._refusals: dict[str, MajulaError] = {}  # by schedule, while its job waits
        self._looking = asyncio.Lock()
        self.added = 0
        """Jobs that were added since the start."""

    async def load(self, entries: tuple[Schedule, ...]) -> None:
        """Read the expressions and the time zones, which the configuration has checked."""
        self._schedules = await asyncio.to_thread(_read_crons, entries)

    async def run(self) -> None:
        """Add the jobs until cancelled."""
        while True:
            await self.look()
            await asyncio.sleep(_LOOK_S - time.time() % _LOOK_S)

    async def look(self) -> None:
        """Add the jobs that are due now."""
        async with self._looking:
            try:
                states = await self._engine.schedule_states()
            except MajulaError:  # the store has a finding
                self._next_due.clear()
                return
            for schedule, cron in self._schedules:
                await self._advance(schedule, cron, states.get(schedule.name))

    async def _advance(self, schedule: Schedule, cron: Cron, former: ScheduleState | None) -> None:
        now = int(time.time())
        if now < schedules.CLOCK_IS_SET:
            self._next_due.clear()
            return
        state, due = schedules.advance(former, cron, now)
        try:
            jobs = [] if due is None else [self._job(schedule, cron, due)]
            if state != former:
                await self._engine.advance_schedule(schedule.name, state, jobs)
        except MajulaError as error:
            self._refusals[schedule.name] = error
            self._next_due[schedule.name] = due or schedules.next_due(state, cron)
        else:
            self.added += len(jobs)
            self._refusals.pop(schedule.name, None)
            self._next_due[schedule.name] = schedules.next_due(state, cron)

    def _job(self, schedule: Schedule, cron: Cron, due: int) -> Record:
        due_text = cron.as_text(due)
        headers = {schedules.SCHEDULE: schedule.name, schedules.DUE: due_text}
        key = schedules.shared_key(self._queue, schedule.name, due) if schedule.shared else ""
        message = NewMessage(schedule.topic, schedule.payload, headers=headers, id=f"{schedule.name}@{due_text}", repeat_key=key)
        return records.record_of(message, self._record_bytes, self._node)

    def lines(self) -> tuple[ScheduleLine, ...]:
        """The schedules with their next times, as of the last `look`."""
        lines = []
        for schedule, cron in self._schedules:
            due = self._next_due.get(schedule.name, schedules.NEVER)
            next_time = "" if due == schedules.NEVER else cron.as_text(due)
            lines.append(ScheduleLine(schedule.name, schedule.cron, schedule.timezone, schedule.topic, next_time))
        return tuple(lines)

    def findings(self) -> Iterator[Finding]:
        """Why jobs that are due are not added, unless the engine says so itself."""
        if (wall := time.time()) < schedules.CLOCK_IS_SET:
            text = f"its schedules wait until the clock is set: it shows {rfc3339(wall)}"
            yield findings.STORE_FAILING(text, subject="the clock")
        elif self._refusals and not self._engine.problem:
            name, error = next(iter(self._refusals.items()))
            finding = findings.QUEUE_FULL if isinstance(error, LimitReached) else findings.STORE_FAILING
            yield finding(f"the job of the schedule {name} waits: {error.message}", subject="its schedules")
