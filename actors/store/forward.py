"""`forward`: move the messages of a store on SQLite to another store, one batch at a time, whenever that can be reached.

A message is settled here only after the target has confirmed it. Each attempt begins at the oldest message that is not confirmed,
so one that arrives late finds all messages before it stored, and the order of first deliveries holds. A message has the same id
in each attempt, so a repetition within two minutes stores nothing twice. The two targets are in `forward_targets`.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from math import inf
from typing import Final, Protocol

from msgspec.structs import replace

from majula.actors.store.sqlite import SqliteEngine
from majula.errors import MajulaError, TooLarge
from majula.store.engine import Delivery
from majula.store.records import as_seen_by
from majula.store.settings import FORWARDER, StoreSettings
from majula.system import clock

OUTAGE_S: Final = 300.0
"""How long nothing may pass before that is a finding, whatever the cause."""

_BATCH: Final = 100
# The line of such a site is often slow, and answers and pings wait behind a batch. So batches grow only while they are quick.
_FIRST_BYTES = 8 << 10
_MAX_BYTES = 256 << 10
_QUICK_S: Final = 0.5


def next_batch_bytes(confirmed_bytes: int, took_s: float) -> int:
    """The size of the next batch: what the line has carried in `_QUICK_S`, but at most twice the last batch and a first one."""
    return min(_FIRST_BYTES + int(confirmed_bytes * min(2.0, _QUICK_S / max(took_s, 1e-3))), _MAX_BYTES)


class Target(Protocol):
    """The store to which messages move. Its methods raise only MajulaError."""

    @property
    def problem(self) -> str:
        """Why the target cannot be reached, if it knows that by itself."""

    @property
    def idle_s(self) -> float:
        """The time between two calls of `check` while no message waits."""

    async def check(self) -> None:
        """Raise why a message could not pass now. It sends nothing to the target."""

    async def ready(self) -> None:
        """Return when a batch may be sent."""

    async def send(self, file_id: str, batch: Sequence[Delivery]) -> Sequence[MajulaError | None]:
        """Send the first messages of a batch, and return the error of each; None: it is confirmed. TooLarge is final."""

    def pause_s(self, error: MajulaError) -> float:
        """The time from this failure to the next attempt."""

    def failure_timeout_s(self, error: MajulaError) -> float:
        """How long such a failure may last before it is a finding; inf: it is an outage."""


class Forwarder:
    """The consumer `forward` of one store. The owner spawns `run`.

    Args:
        bury: stores a message as a dead letter of a consumer, or raises MajulaError.
    """

    def __init__(
        self, settings: StoreSettings, source: SqliteEngine, target: Target, bury: Callable[[str, Delivery], Awaitable[None]]
    ) -> None:
        self._settings = settings
        self._source = source
        self._target = target
        self._bury = bury
        self._now = asyncio.get_running_loop().time
        self._batch_bytes = _FIRST_BYTES
        self._failure: MajulaError | None = None
        self._failing_since = inf  # with the same timeout
        self._stuck_since = inf

    @property
    def problem(self) -> str:
        """Why messages do not leave; empty: they do, or their outage is short."""
        reason = self._target.problem or self._lasting_failure()
        return reason and f"cannot forward to {self._settings.forward}: {reason}"

    def _lasting_failure(self) -> str:
        failure = self._failure
        if failure is not None and self._now() >= self._failing_since + self._target.failure_timeout_s(failure):
            return failure.message
        if self._now() >= self._stuck_since + OUTAGE_S:
            cause = "the last batch is not confirmed yet" if failure is None else failure.message
            return f"nothing has passed for over {OUTAGE_S / 60:g} minutes: {cause}"
        return ""

    async def run(self) -> None:
        """Forward until cancelled."""
        while True:
            try:
                await self._source.reclaim(FORWARDER)  # what was fetched before a crash comes before newer messages
                while True:
                    await self._forward_batch()
            except MajulaError as error:
                await self._pause_after(error)

    async def _forward_batch(self) -> None:
        wait_s = self._target.idle_s if self._failure is None else 0.0  # a failure may end when nothing waits
        deletions = self._source.deletions
        waiting = await self._source.fetch(FORWARDER, limit=_BATCH, limit_bytes=self._batch_bytes, wait_s=wait_s, start="first")
        if not waiting:
            await self._target.check()
            self._succeeded()
            return
        wall_offset_s = time.time() - clock.now()
        file_id = await self._source.file_id()
        waiting = await self._without_foreign(waiting)
        while waiting:
            self._stuck_since = min(self._stuck_since, self._now())
            try:
                await self._target.ready()
            except MajulaError as error:
                await self._pause_after(error)
                if self._source.deletions == deletions:
                    continue
            if self._source.deletions != deletions:
                await self._source.reclaim(FORWARDER)  # what is left of the batch
                return
            step_s = time.time() - clock.now() - wall_offset_s  # a device may set its clock only when its line is back
            await self._attempt(file_id, waiting, step_s)

    async def _without_foreign(self, deliveries: list[Delivery]) -> list[Delivery]:
        """Settle the messages of a log that were forwarded before another consumer gave them up, and return the others."""
        if self._settings.kind != "log":
            return deliveries
        seen = [(delivery, as_seen_by(FORWARDER, delivery.record)) for delivery in deliveries]
        await self._settle([delivery for delivery, record in seen if record is None])
        return [replace(delivery, record=record) for delivery, record in seen if record is not None]

    async def _attempt(self, file_id: str, waiting: list[Delivery], step_s: float) -> None:
        """Send some of the waiting messages, and remove from the list those that are safe elsewhere."""
        began_at = self._now()
        errors = await self._target.send(file_id, [replace(one, stored_at=one.stored_at + step_s) for one in waiting])
        sent = waiting[: len(errors)]
        sent_bytes = 0 if any(errors) else sum(len(delivery.record.data) for delivery in sent)
        self._batch_bytes = next_batch_bytes(sent_bytes, self._now() - began_at)
        failures = [await self._failure_of(delivery, error) for delivery, error in zip(sent, errors, strict=True)]
        outcomes = list(zip(sent, failures, strict=True))
        await self._settle([delivery for delivery, failure in outcomes if failure is None])
        waiting[: len(sent)] = [delivery for delivery, failure in outcomes if failure is not None]
        if failure := next(filter(None, failures), None):
            await self._pause_after(failure)
        else:
            self._succeeded()

    async def _failure_of(self, delivery: Delivery, error: MajulaError | None) -> MajulaError | None:
        """Why the message is not safe elsewhere. One that is too large would hold up all others, so it becomes a dead letter."""
        if not isinstance(error, TooLarge):
            return error
        try:
            await self._bury(FORWARDER, replace(delivery, cause_of_death=error.message))
        except MajulaError as refusal:
            cause = f"it cannot become a dead letter: {refusal.message}"
            return TooLarge(f"message {delivery.sequence}: {error.message}, and {cause}")
        return None

    async def _settle(self, deliveries: list[Delivery]) -> None:
        if deliveries:
            await self._source.settle(FORWARDER, [delivery.receipt for delivery in deliveries], "done", 0.0)

    def _succeeded(self) -> None:
        self._failure = None
        self._stuck_since = inf

    async def _pause_after(self, error: MajulaError) -> None:
        if self._failure is None or self._target.failure_timeout_s(error) != self._target.failure_timeout_s(self._failure):
            self._failing_since = self._now()
        self._failure = error
        self._stuck_since = min(self._stuck_since, self._now())
        await asyncio.sleep(self._target.pause_s(error))
