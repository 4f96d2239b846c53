"""The engine `nats`: a store is a stream of JetStream, and a consumer is a durable pull consumer.

Messages and progress are in the servers, so any number of nodes may offer one store.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from majula.actors.io.nats import NatsConnection
from majula.actors.store.jetstream_api import NoResponders, StreamApi
from majula.actors.store.stream import Stream
from majula.errors import InvalidRequest, Overloaded, Unavailable
from majula.store import nats_messages, streams
from majula.store.engine import Contents, Delivery, Record
from majula.store.operations import How, Start
from majula.store.settings import StoreSettings

if TYPE_CHECKING:
    from nats.aio.msg import Msg

_SHORTEST_PULL_S: Final = 0.25  # a pull that expires before a busy server has looked at it is empty although messages wait
_LONGEST_PULL_S: Final = 3.0  # a pull is lost with its leader, and nothing tells its sender


class JetStreamEngine:
    """See `Engine`. The connection belongs to the caller. path: the file of its `StreamMemory`."""

    def __init__(self, settings: StoreSettings, connection: NatsConnection, path: Path) -> None:
        self._settings = settings
        self._name = settings.name
        self._api = StreamApi(connection, settings.name)
        self._stream = Stream(settings, connection, self._api, path)
        self._receipt = streams.receipt_pattern(settings.name)
        self._flowing: set[str] = set()  # consumers whose last pull had messages, so they exist
        self._large = nats_messages.LargeMessages()

    @property
    def problem(self) -> str:
        return self._stream.problem

    @property
    def loss(self) -> str:
        return self._stream.memory.loss

    async def accept_loss(self) -> str:
        return await self._stream.memory.accept()

    async def append(self, records: Sequence[Record]) -> list[int]:
        self._stream.require_open()
        sequences = await self._api.append(records)
        self._stream.memory.last_sequence = max(self._stream.memory.last_sequence, *sequences)
        return sequences

    async def fetch(self, consumer: str, *, limit: int, limit_bytes: int, wait_s: float, start: Start) -> list[Delivery]:
        deadline = time.monotonic() + wait_s
        while True:
            self._stream.require_open()
            is_assumed = consumer in self._flowing
            pull_s = _SHORTEST_PULL_S  # a pull for a consumer that was forgotten elsewhere gets no answer
            if not is_assumed:
                if not (await self._stream.consumer(consumer, start))["num_ack_pending"]:
                    self._large.clear(consumer)
                pull_s = min(max(deadline - time.monotonic(), pull_s), _LONGEST_PULL_S)
            batch = self._large.batch(consumer, limit, limit_bytes)
            messages, status = await self._api.pull(consumer, batch=batch, max_bytes=limit_bytes, wait_s=pull_s)
            if not messages and "MaxBytes" in status:
                messages, status = await self._api.pull(consumer, batch=1, max_bytes=limit_bytes, wait_s=_SHORTEST_PULL_S)
            if messages:
                self._flowing.add(consumer)
                deliveries = [self._delivery_of(message) for message in messages]
                for delivery, message in zip(deliveries, messages, strict=True):
                    self._large.note(consumer, delivery.sequence, _size(message), limit_bytes)
                return deliveries
            self._flowing.discard(consumer)
            if "Exceeded" in status:
                raise Overloaded(f"JetStream refuses a fetch of the consumer {consumer} of the store {self._name}: {status}")
            has_time = time.monotonic() < deadline
            if status.startswith("408"):
                if not has_time:
                    return []
                if "Pending" in status:  # other workers take what there is; a pull for one message waits in line
                    limit = 1
            elif not is_assumed and (status or not has_time):  # a cluster drops pulls while a consumer gets its leader
                raise Unavailable(f"the consumer {consumer} of the stream {self._name} does not deliver: {status or 'no answer'}")

    async def settle(self, consumer: str, receipts: Sequence[str], how: How, delay_s: float) -> None:
        sequences = []
        for receipt in receipts:
            # A receipt is a subject. Unchecked, it would let a caller publish anywhere as this node's NATS user.
            match = self._receipt.fullmatch(receipt)
            if match is None or match["consumer"] != consumer:
                raise InvalidRequest(f"a receipt is not one of the store {self._name} and the consumer {consumer}")
            sequences.append(int(match["sequence"]))
        self._stream.require_open()
        if not receipts:
            return
        retry = b'-NAK {"delay":%d}' % streams.nanoseconds(delay_s) if delay_s else b"-NAK"
        try:
            await self._api.acknowledge(receipts, {"done": b"+ACK", "working": b"+WPI", "retry": retry}[how])
        except NoResponders:
            if await self._stream.find("CONSUMER.INFO", consumer) is not None:  # a forgotten consumer has nothing to settle
                raise
        if how == "done":
            self._large.finish(consumer, sequences)

    async def forget(self, consumer: str) -> None:
        self._stream.require_open()
        self._flowing.discard(consumer)
        self._large.clear(consumer)
        await self._stream.find("CONSUMER.DELETE", consumer)

    async def contents(self) -> Contents:
        return await self._stream.contents()

    async def close(self) -> None:
        await self._stream.close()

    def _delivery_of(self, message: Msg) -> Delivery:
        match = self._receipt.fullmatch(message.reply)
        if match is None:
            raise Unavailable(f"the stream {self._name} delivered a message with the unknown receipt {message.reply[:256]!r}")
        record = nats_messages.record_of(self._name, message.subject, message.headers or {}, message.data)
        return Delivery(int(match["sequence"]), int(match["attempt"]), message.reply, record)


def _size(message: Msg) -> int:
    """At least what the server counts against the bytes of a pull."""
    headers = sum(len(name) + len(value.encode()) + 4 for name, value in (message.headers or {}).items())
    return len(message.data) + len(message.subject.encode()) + len(message.reply) + headers + 64
