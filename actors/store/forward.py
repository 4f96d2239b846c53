"""`forward`: move the messages of a store on SQLite to a stream of JetStream, whenever that can be reached.

A message is settled here only after JetStream has confirmed it. Its id there is made of the file's id, its sequence and its
mark, so a repetition within two minutes stores nothing twice. The stream is created by a node that offers it, never here.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

import msgspec

from majula.actors.io.nats import NatsConnection
from majula.actors.store.jetstream_api import StreamApi
from majula.actors.store.sqlite import SqliteEngine
from majula.errors import MajulaError, TooLarge
from majula.store.engine import Delivery, Record
from majula.store.records import as_seen_by
from majula.store.settings import FORWARDER, StoreSettings

_BATCH: Final = 100
# The line of such a site is often slow, and answers and pings wait behind a batch. So batches grow only while they are quick.
_FIRST_BYTES, _MOST_BYTES = 8 << 10, 256 << 10
_QUICK_S: Final = 0.5
_WAIT_S: Final = 60.0
_PAUSE_S: Final = 0.5


def next_batch_bytes(confirmed_bytes: int, took_s: float) -> int:
    """The size of the next batch: what the line has carried in `_QUICK_S`, but at most twice the last batch and a first one."""
    return min(_FIRST_BYTES + int(confirmed_bytes * min(2.0, _QUICK_S / max(took_s, 1e-3))), _MOST_BYTES)


class Forwarder:
    """The consumer `forward` of one store. The owner spawns `run`.

    Args:
        bury: stores a message as a dead letter of a consumer, or raises MajulaError.
    """

    def __init__(
        self,
        settings: StoreSettings,
        source: SqliteEngine,
        connection: NatsConnection,
        bury: Callable[[str, Delivery], Awaitable[None]],
    ) -> None:
        self._settings, self._source, self._connection, self._bury = settings, source, connection, bury
        self._target = StreamApi(connection, settings.forward)
        self._failure = ""
        self._batch_bytes = _FIRST_BYTES

    @property
    def problem(self) -> str:
        """Why messages do not leave; empty: they do."""
        reason = self._connection.problem or self._failure
        return reason and f"cannot forward to {self._settings.forward}: {reason}"

    async def run(self) -> None:
        """Forward until cancelled."""
        while True:
            try:
                await self._source.reclaim(FORWARDER)  # what was fetched before a crash comes before newer messages
                while True:
                    await self._forward_batch()
            except MajulaError as error:
                self._failure = error.message
            await asyncio.sleep(_PAUSE_S)

    async def _forward_batch(self) -> None:
        limit_bytes = self._batch_bytes
        clock = asyncio.get_running_loop().time
        wait_s = 0.0 if self._failure else _WAIT_S  # a failure ends when nothing waits
        purges = self._source.purges
        waiting = await self._source.fetch(FORWARDER, limit=_BATCH, limit_bytes=limit_bytes, wait_s=wait_s, start="first")
        if not waiting:
            self._failure = ""
        file_id = await self._source.file_id()
        while waiting:
            await self._connection.connected()
            await self._target.require_one_stream()
            if self._source.purges != purges:
                await self._source.reclaim(FORWARDER)  # what is left of the batch
                return
            began_at = clock()
            failures = await asyncio.gather(*(self._hand_over(file_id, delivery) for delivery in waiting))
            sent_bytes = sum(len(delivery.record.data) for delivery in waiting)
            self._batch_bytes = next_batch_bytes(0 if any(failures) else sent_bytes, clock() - began_at)
            outcomes = list(zip(waiting, failures, strict=True))
            await self._source.settle(FORWARDER, [delivery.receipt for delivery, failure in outcomes if not failure], "done", 0.0)
            waiting = [delivery for delivery, failure in outcomes if failure]
            self._failure = next(filter(None, failures), "")
            if waiting:
                await asyncio.sleep(_PAUSE_S)

    async def _hand_over(self, file_id: str, delivery: Delivery) -> str:
        """Why the message is not safe elsewhere yet; empty: it is."""
        record = as_seen_by(FORWARDER, delivery.record) if self._settings.kind == "log" else delivery.record
        if record is None:  # it was forwarded before another consumer gave it up
            return ""
        id = f"{file_id}.{delivery.sequence}" + (f".{record.mark:x}" if record.mark else "")  # without one: as 0.2 has sent it
        try:
            await self._target.append([Record(record.topic, record.encoding, record.data, record.headers, id)])
        except TooLarge as refusal:  # it would hold up all later messages for ever
            try:
                await self._bury(FORWARDER, msgspec.structs.replace(delivery, cause_of_death=refusal.message))
            except MajulaError as error:
                return f"message {delivery.sequence}: {refusal.message}, and it cannot become a dead letter: {error.message}"
        except MajulaError as error:
            return error.message
        return ""
