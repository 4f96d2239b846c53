"""The two targets of `forward`: a stream of JetStream, and a store of the mesh. `forward.Target` explains their methods."""

from __future__ import annotations

import asyncio
import re
import secrets
from collections.abc import Sequence
from math import inf
from typing import Final

import msgspec

from majula.actors.io.nats import NatsConnection
from majula.actors.store.handover import Handover
from majula.actors.store.jetstream_api import StreamApi
from majula.errors import (
    CallerError,
    DeadlineExceeded,
    DiskFull,
    InvalidRequest,
    LimitReached,
    MajulaError,
    NoProvider,
    NoRoute,
    NotFound,
    TooLarge,
)
from majula.store import records
from majula.store.engine import Delivery, Record
from majula.store.operations import LATEST_TIME, NewMessage, function_of
from majula.store.schedules import SHARED_KEY

_PAUSE_S: Final = 0.5
_IDLE_S: Final = 60.0

_LOOK_S: Final = 1.0  # between two looks at the node's own tables, which send nothing
_IDLE_LOOK_S: Final = 5.0
_RESTART_S: Final = 10.0  # a store that restarts, or a queue that is read, takes messages again within this time
_ANSWER_S: Final = 30.0
_SLOWEST_BYTES_PER_S: Final = 2_000  # a quarter of a line of 64 kbit/s
_MAX_WAIT_S: Final = 3_600.0  # of a call, and of a pause
# A refused message is repeated after at most a minute, or later if it would cost more than this rate.
_MAX_SMALL_PAUSE_S: Final = 60.0
_REFUSED_BYTES_PER_S: Final = 100
_TOO_DEEP: Final = re.compile("recursion depth|serializing an object")  # the words of a RecursionError, in Python and in msgspec

_random = secrets.SystemRandom()


class StreamTarget:
    """A stream of JetStream. A node that offers it creates it, never this one."""

    def __init__(self, stream: str, connection: NatsConnection) -> None:
        self._connection = connection
        self._api = StreamApi(connection, stream)
        self.idle_s = _IDLE_S

    @property
    def problem(self) -> str:
        return self._connection.problem

    async def check(self) -> None:
        """The connection reports its own failures."""

    async def ready(self) -> None:
        await self._connection.connected()
        await self._api.require_one_stream()

    async def send(self, file_id: str, batch: Sequence[Delivery]) -> Sequence[MajulaError | None]:
        return await asyncio.gather(*(self._publish(file_id, delivery) for delivery in batch))

    async def _publish(self, file_id: str, delivery: Delivery) -> MajulaError | None:
        try:
            await self._api.append([_record_of(file_id, delivery)])
        except MajulaError as error:
            return error
        return None

    def pause_s(self, error: MajulaError) -> float:
        return _PAUSE_S

    def failure_timeout_s(self, error: MajulaError) -> float:
        return 0.0


class MeshTarget:
    """A store of the mesh. A batch is one call of its `append`, and nothing else goes to its node.

    Args:
        has_links: this node may be linked with others.
    """

    problem = ""

    def __init__(self, store: str, handover: Handover, *, has_links: bool) -> None:
        self._store = store
        self._handover = handover
        self._has_links = has_links
        self.idle_s = _IDLE_LOOK_S
        self._node = ""  # that has offered the store last
        self._limit_bytes = inf  # of a batch of several messages, after the target has refused a larger one
        self._failures = 0
        self._timeouts = 0
        self._failed_bytes = 0  # of the attempt that has just failed; 0: it has sent nothing

    async def check(self) -> None:
        self._failed_bytes = 0
        client = self._handover.client
        if offers := await client.services(function=function_of(self._store, "append")):
            self._node = offers[0].node
            return
        self._limit_bytes = inf  # it may come back with another
        reachable = {client.node_id, *(route.destination for route in await client.routes())}
        if self._node and self._node not in reachable:
            raise NoRoute(f"no path leads to its node {self._node}")
        if not self._node and self._has_links and len(reachable) == 1:
            raise NoRoute("this node is linked with no other")
        raise NoProvider(
            f"no linked node offers it: run `majula store create {self._store}` at one, without --local; "
            "or see whether `majula deny` here lists its `register`"
        )

    async def ready(self) -> None:
        await self.check()

    async def send(self, file_id: str, batch: Sequence[Delivery]) -> Sequence[MajulaError | None]:
        # After a failure, one message finds out whether the next attempt is worth a whole batch.
        messages = [_message_of(file_id, delivery) for delivery in (batch[:1] if self._failures else batch)]
        while True:
            count, size_bytes = _fitting(messages, self._limit_bytes)
            try:
                await self._handover.append(self._store, messages[:count], self._timeout_s(size_bytes))
            except MajulaError as error:
                if isinstance(error, TooLarge) and count > 1:
                    self._limit_bytes = size_bytes // 2
                    continue
                self._failures += 1
                if isinstance(error, DeadlineExceeded):
                    self._timeouts += 1
                self._failed_bytes = size_bytes
                if count == 1 and isinstance(error, InvalidRequest) and _TOO_DEEP.search(error.message):
                    return [TooLarge(f"its payload is nested too deeply: {error.message}")]
                return [error] * count
            self._failures = self._timeouts = self._failed_bytes = 0
            return [None] * count

    def _timeout_s(self, size_bytes: int) -> float:
        """It doubles with each timeout, so that a message passes a line of any speed in the end. A broken link ends it early."""
        return min((_ANSWER_S + size_bytes // _SLOWEST_BYTES_PER_S) * 2.0 ** min(self._timeouts, 8), _MAX_WAIT_S)

    def pause_s(self, error: MajulaError) -> float:
        if not self._failed_bytes or "is_away" in error.detail:
            return _LOOK_S
        max_pause_s = min(max(_MAX_SMALL_PAUSE_S, self._failed_bytes / _REFUSED_BYTES_PER_S), _MAX_WAIT_S)
        # A part is random, so that the devices of a fleet do not return together.
        return min(_PAUSE_S * 2.0 ** min(self._failures - 1, 16), max_pause_s) * _random.uniform(0.75, 1.0)

    def failure_timeout_s(self, error: MajulaError) -> float:
        if isinstance(error, NoRoute) or not isinstance(error, CallerError | DiskFull):
            return inf
        return _RESTART_S if isinstance(error, NotFound | LimitReached) else 0.0


def _record_of(file_id: str, delivery: Delivery) -> Record:
    """A message for a stream. Its id is new, unless it is the job of a shared schedule, which all replicas send alike."""
    record = delivery.record
    if record.repeat_key.startswith(SHARED_KEY):
        return Record(record.topic, record.encoding, record.data, record.headers, record.id, repeat_key=record.repeat_key)
    id = f"{file_id}.{delivery.sequence}" + (f".{record.mark:x}" if record.mark else "")  # without one: as 0.2 has sent it
    return Record(record.topic, record.encoding, record.data, record.headers, id)


def _message_of(file_id: str, delivery: Delivery) -> NewMessage:
    """The mark is random for each commit. So ids differ also after a restore, and in a file that was copied or made anew."""
    record = delivery.record
    id = f"{record.mark:x}.{delivery.sequence}" if record.mark else f"{file_id}.{delivery.sequence}"
    at = min(max(record.source_stored_at or delivery.stored_at, 1.0), LATEST_TIME)  # 0 would mean that it was not forwarded
    return msgspec.structs.replace(records.moved(record, record.headers, id), at=at)


def _fitting(messages: Sequence[NewMessage], limit_bytes: float) -> tuple[int, int]:
    """The number and the bytes of the first messages that fit the limit together. The first one counts in any case."""
    total_bytes = 0
    for count, message in enumerate(messages):
        size_bytes = len(msgspec.msgpack.encode(message))
        if count and total_bytes + size_bytes > limit_bytes:
            return count, total_bytes
        total_bytes += size_bytes
    return len(messages), total_bytes
