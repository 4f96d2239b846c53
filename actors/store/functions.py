"""The four functions of a store on any engine, with dead letters."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager, suppress
from typing import Final
from weakref import WeakValueDictionary

import msgspec

from majula.actors.store.sqlite import SqliteEngine
from majula.errors import InvalidRequest, MajulaError, NoProvider, TooLarge
from majula.store import records
from majula.store.engine import BURY_AGAIN_S, Delivery, Engine, Record
from majula.store.health import APPENDS, StoreHealth
from majula.store.operations import (
    DEAD,
    ERROR_CHARACTERS,
    AppendAnswer,
    AppendRequest,
    DeleteAnswer,
    FetchAnswer,
    FetchedMessage,
    FetchRequest,
    ForgetRequest,
    NewMessage,
    SettleRequest,
)
from majula.store.settings import StoreSettings
from majula.store.worker_ids import UNKNOWN, WorkerId

_SMALLEST_PART_BYTES: Final = 256
_EARLY_CALLS: Final = 256


class StoreFunctions:
    """The functions that clients call on a store. Each method raises only MajulaError.

    Args:
        message_bytes: the limit of a payload.
        bury: appends a message to the store of dead letters.
    """

    def __init__(
        self, settings: StoreSettings, engine: Engine, *, message_bytes: int, bury: Callable[[NewMessage], Awaitable[object]]
    ) -> None:
        self._settings = settings
        self._engine = engine
        self._bury = bury
        self._message_bytes = message_bytes
        self.record_bytes = records.record_bytes(settings.name, message_bytes)
        self.health = StoreHealth(settings)
        """The health of the store, by the outcome of each append and fetch."""
        self.problem = ""
        """Why the last dead letter was not stored; empty: it was."""
        self._fetching: dict[str, asyncio.Event] = {}  # by worker
        self._called_early: dict[str, None] = {}  # workers whose call may have overtaken their fetch
        self._endings: WeakValueDictionary[int, asyncio.Lock] = WeakValueDictionary()
        """By sequence: a job is either deleted or buried, so the two exclude each other."""
        self._has_deleted = False
        self.appended = self.delivered = self.redelivered = self.dead_letters = 0

    async def append(self, request: AppendRequest, source_node: str | None = "") -> AppendAnswer:
        """Append messages. Nothing is stored if one message is invalid.

        Args:
            source_node: the proven node of the caller. None: the caller is a store of this node, and names that of each message.
        """
        for message in request.messages:
            if message.delay_s:
                self._settings.check_delay(message.delay_s)
        batch = [
            records.record_of(message, self.record_bytes, message.source_node if source_node is None else source_node)
            for message in request.messages
        ]
        sequences = await self.store(batch)
        self.appended += len(sequences)
        return AppendAnswer(sequences)

    async def store(self, batch: Sequence[Record]) -> list[int]:
        """Append records by `Engine.append`, and note the outcome in `health`."""
        try:
            sequences = await self._engine.append(batch)
        except MajulaError as error:
            size_bytes = sum(len(record.data) + len(record.topic) for record in batch)
            self.health.failed(APPENDS, error, asyncio.get_running_loop().time(), size_bytes=size_bytes)
            raise
        self.health.succeeded(APPENDS)
        return sequences

    async def fetch(self, request: FetchRequest, worker: WorkerId = UNKNOWN) -> FetchAnswer:
        if request.peek:
            return FetchAnswer(await self._peek(request), self._settings.ack_s)
        if request.only is not None:
            raise InvalidRequest("`only` needs `peek`: a worker cannot choose its jobs")
        if not request.consumer:
            raise InvalidRequest("a fetch needs `consumer`, or `peek`")
        loop = asyncio.get_running_loop()
        began_at = loop.time()
        deadline = began_at + request.wait_s
        limit, limit_bytes = records.fetch_limits(request.limit, self._message_bytes)
        with self._callable(request.worker) as calls:
            while True:
                wait_s = max(0.0, deadline - loop.time())
                try:
                    deliveries = await self._engine.fetch(
                        request.consumer,
                        limit=limit,
                        limit_bytes=limit_bytes,
                        wait_s=wait_s,
                        start=request.start,
                        worker=worker,
                        worker_calls=calls,
                    )
                except MajulaError as error:
                    self.health.failed(request.consumer, error, loop.time())
                    raise
                self.health.succeeded(request.consumer)
                messages = await self._sort_out(request.consumer, deliveries, json_text=request.json_text)
                are_all_sorted_out = bool(deliveries) and not messages  # then the next ones may be for the worker
                is_stuck = bool(self.problem) and not wait_s
                is_called = calls is not None and calls.is_set()
                if not are_all_sorted_out or is_stuck or is_called:
                    self.health.attendance.fetched(messages, began_at, loop.time())
                    self.delivered += len(messages)
                    self.redelivered += sum(1 for message in messages if message.attempt > 1)
                    return FetchAnswer(messages, self._settings.ack_s)

    def end_fetch(self, worker: str) -> None:
        """Let the open fetch of this worker return with what it has; if there is no such fetch, its next one."""
        if calls := self._fetching.get(worker):
            calls.set()
            return
        self._called_early[worker] = None
        if len(self._called_early) > _EARLY_CALLS:
            del self._called_early[next(iter(self._called_early))]

    @contextmanager
    def _callable(self, worker: str) -> Iterator[asyncio.Event | None]:
        """The event that a `settle` of this worker sets."""
        if not worker:
            yield None
            return
        calls = self._fetching[worker] = asyncio.Event()
        if worker in self._called_early:
            del self._called_early[worker]
            calls.set()
        try:
            yield calls
        finally:
            if self._fetching.get(worker) is calls:
                del self._fetching[worker]

    async def _sort_out(self, consumer: str, deliveries: list[Delivery], *, json_text: bool) -> list[FetchedMessage]:
        """The messages for the worker. One that is beyond the size of the answer comes again after `ack_s`, uncounted."""
        alive: list[Delivery] = []
        dead: list[Delivery] = []
        foreign: list[str] = []  # receipts of messages that are for another consumer
        for delivery in deliveries:
            record = records.as_seen_by(consumer, delivery.record) if self._settings.kind == "log" else delivery.record
            if record is None:
                foreign.append(delivery.receipt)
            elif delivery.cause_of_death:
                dead.append(delivery)
            else:
                alive.append(delivery if record is delivery.record else msgspec.structs.replace(delivery, record=record))
        messages = records.answer_of(alive, self._message_bytes, self._settings.attempts, json_text=json_text)
        if alive and not messages:
            cause = f"no worker can get it: it has more than the {self._message_bytes} bytes of `limits.message_bytes`"
            dead.append(msgspec.structs.replace(alive[0], attempt=0, cause_of_death=cause))
        if foreign:
            await self._engine.settle(consumer, foreign, "drop", 0.0)
        if dead:
            await self._give_up(consumer, dead)
        return messages

    async def _peek(self, request: FetchRequest) -> list[FetchedMessage]:
        if request.start == "new":
            return []
        limit, limit_bytes = records.fetch_limits(request.limit, self._message_bytes)
        start = 1 if request.start == "first" else request.start
        if request.only is None:
            deliveries = await self._engine.peek(start, limit=limit, limit_bytes=limit_bytes)
        elif self._settings.kind == "queue" and isinstance(self._engine, SqliteEngine):
            deliveries = await self._engine.find(request.only, start, limit=limit, limit_bytes=limit_bytes)
        else:
            what = "a log" if self._settings.kind == "log" else "on JetStream"
            raise InvalidRequest(
                f"the store {self._settings.name} is {what}: only a queue on SQLite knows its {request.only} jobs"
            )
        messages = records.answer_of(deliveries, self._message_bytes, json_text=request.json_text)
        if deliveries and not messages:  # the first one is too large for an answer
            return [records.omitted(deliveries[0])]
        return messages

    async def settle(self, request: SettleRequest) -> None:
        if request.how == "give_up" and self._settings.name.endswith(DEAD):
            raise InvalidRequest(f"the messages of {self._settings.name} are dead letters already")
        if request.worker:
            self.end_fetch(request.worker)
        error = request.error[:ERROR_CHARACTERS]
        dead = await self._engine.settle(request.consumer, request.receipts, request.how, request.delay_s, error)
        self.health.attendance.settled(request, asyncio.get_running_loop().time())
        if dead:
            await self._give_up(request.consumer, dead)

    async def delete_job(self, sequence: int, id: str | None) -> DeleteAnswer:
        """Delete a job by `Engine.delete_job`. If its dead letter is on its way, that comes first."""
        self._has_deleted = True
        async with self._endings.setdefault(sequence, asyncio.Lock()):
            return await self._engine.delete_job(sequence, id)

    def expect_erasure(self) -> None:
        """Let each burial from now on check that its message is still there."""
        self._has_deleted = True

    async def _is_deleted(self, sequence: int) -> bool:
        if not self._has_deleted:  # so other stores need not ask their engine
            return False
        return sequence not in [job.sequence for job in await self._engine.peek(sequence, limit=1, limit_bytes=0)]

    async def _give_up(self, consumer: str, deliveries: list[Delivery]) -> None:
        async with AsyncExitStack() as held:
            for sequence in sorted({delivery.sequence for delivery in deliveries}):  # in one order, against a deadlock
                await held.enter_async_context(self._endings.setdefault(sequence, asyncio.Lock()))
            await self._move_to_dead_letters(consumer, deliveries)

    async def _move_to_dead_letters(self, consumer: str, deliveries: list[Delivery]) -> None:
        """A message is done only when its dead letter is confirmed. Until then it stays here, and no worker gets it."""

        async def problem_of(delivery: Delivery) -> str:
            try:
                await self.bury(consumer, delivery)
            except MajulaError as error:
                letters = self._settings.name + DEAD
                if isinstance(error, NoProvider) and not self._settings.attempts:
                    return f"dead letters wait, because `attempts: 0` makes no {letters}: run `majula store create {letters}`"
                return f"dead letters wait, because {letters} does not take them: {error.message}"
            return ""

        problems = await asyncio.gather(*map(problem_of, deliveries))
        self.problem = max(problems)
        buried = [delivery.receipt for delivery, problem in zip(deliveries, problems, strict=True) if not problem]
        kept = [delivery.receipt for delivery, problem in zip(deliveries, problems, strict=True) if problem]
        if buried:
            await self._engine.settle(consumer, buried, "drop", 0.0)
        if kept:
            await self._engine.settle(consumer, kept, "retry", BURY_AGAIN_S)

    async def bury(self, consumer: str, delivery: Delivery) -> None:
        """Store the dead letter of a message, unless the message has been deleted.

        A letter that is refused for its size or form goes with a shorter error, or else in parts.
        """
        if await self._is_deleted(delivery.sequence):
            return
        for is_short in (False, True):
            with suppress(TooLarge, InvalidRequest):
                await self._bury(records.dead_letter(consumer, delivery, is_short=is_short))
                break
        else:
            await self._bury_in_parts(consumer, delivery, self._message_bytes // 2)
        self.dead_letters += 1

    async def _bury_in_parts(self, consumer: str, delivery: Delivery, part_bytes: int) -> None:
        try:
            for part in records.dead_parts(consumer, delivery, part_bytes):
                await self._bury(part)
        except TooLarge:  # for the servers of NATS; the first part is the largest
            if part_bytes <= _SMALLEST_PART_BYTES:
                raise
            await self._bury_in_parts(consumer, delivery, part_bytes // 2)

    async def forget(self, request: ForgetRequest) -> None:
        await self._engine.forget(request.consumer)
        self.health.succeeded(request.consumer)
