"""The four functions of a store on any engine, with dead letters."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from majula.errors import MajulaError
from majula.store import records
from majula.store.engine import Delivery, Engine, Record
from majula.store.health import APPENDS, StoreHealth
from majula.store.operations import (
    DEAD,
    AppendAnswer,
    AppendRequest,
    FetchAnswer,
    FetchRequest,
    ForgetRequest,
    NewMessage,
    SettleRequest,
)
from majula.store.settings import StoreSettings

_BURY_AGAIN_S: Final = 5.0


class StoreFunctions:
    """Each method raises only MajulaError.

    Args:
        message_bytes: the limit of a payload.
        bury: appends a message to the store of dead letters.
    Attributes:
        health: knows the outcome of each append and fetch.
        problem: why the last dead letter was not stored; empty: it was.
    """

    def __init__(
        self, settings: StoreSettings, engine: Engine, *, message_bytes: int, bury: Callable[[NewMessage], Awaitable[object]]
    ) -> None:
        self._settings, self._engine, self._bury = settings, engine, bury
        self._message_bytes = message_bytes
        self.record_bytes = records.record_bytes(settings.name, message_bytes)
        self.health = StoreHealth(settings)
        self.problem = ""
        self.appended = self.delivered = self.redelivered = self.dead_letters = 0

    async def append(self, request: AppendRequest) -> AppendAnswer:
        """Nothing is stored if one message is invalid."""
        sequences = await self.store([records.record_of(message, self.record_bytes) for message in request.messages])
        self.appended += len(sequences)
        return AppendAnswer(sequences)

    async def store(self, batch: Sequence[Record]) -> list[int]:
        """See `Engine.append`."""
        with self._watched(APPENDS, batch):
            return await self._engine.append(batch)

    @contextmanager
    def _watched(self, consumer: str, batch: Sequence[Record] = ()) -> Iterator[None]:
        try:
            yield
        except MajulaError as error:
            size_bytes = sum(len(record.data) + len(record.topic) for record in batch)
            self.health.failed(consumer, error, asyncio.get_running_loop().time(), size_bytes=size_bytes)
            raise
        self.health.succeeded(consumer)

    async def fetch(self, request: FetchRequest) -> FetchAnswer:
        """A message beyond its attempts becomes a dead letter when it would be delivered again."""
        loop, attempts = asyncio.get_running_loop(), self._settings.attempts
        deadline = loop.time() + request.wait_s
        limit, limit_bytes = records.fetch_limits(request.limit, self._message_bytes)
        while True:
            wait_s = max(0.0, deadline - loop.time())
            with self._watched(request.consumer):
                found = await self._engine.fetch(
                    request.consumer, limit=limit, limit_bytes=limit_bytes, wait_s=wait_s, start=request.start
                )
            alive = [one for one in found if not attempts or one.attempt <= attempts]
            if len(alive) < len(found):
                await self._give_up(request.consumer, [one for one in found if one.attempt > attempts])
            if alive or not found or (self.problem and not wait_s):
                self.delivered += len(alive)
                self.redelivered += sum(one.attempt > 1 for one in alive)
                return FetchAnswer([records.fetched(one) for one in alive], self._settings.ack_s)

    async def _give_up(self, consumer: str, deliveries: list[Delivery]) -> None:
        """A message is done only when its dead letter is confirmed. Until then it stays here, and no worker gets it."""

        async def bury(delivery: Delivery) -> str:
            try:
                await self._bury(records.dead_letter(consumer, delivery))
            except MajulaError as error:
                return f"dead letters wait, because {self._settings.name}{DEAD} does not take them: {error.message}"
            return ""

        problems = await asyncio.gather(*map(bury, deliveries))
        self.problem = max(problems)
        buried = [one.receipt for one, problem in zip(deliveries, problems, strict=True) if not problem]
        kept = [one.receipt for one, problem in zip(deliveries, problems, strict=True) if problem]
        self.dead_letters += len(buried)
        if buried:
            await self._engine.settle(consumer, buried, "done", 0.0)
        if kept:
            await self._engine.settle(consumer, kept, "retry", _BURY_AGAIN_S)

    async def settle(self, request: SettleRequest) -> None:
        await self._engine.settle(request.consumer, request.receipts, request.how, request.delay_s)

    async def forget(self, request: ForgetRequest) -> None:
        await self._engine.forget(request.consumer)
        self.health.succeeded(request.consumer)
