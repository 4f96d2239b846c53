"""The engine `nats`: a store is a stream of JetStream, and a consumer is a durable pull consumer.

Messages and progress are in the servers, so any number of nodes may offer one store. The engine creates a missing stream,
and never changes or deletes one. A stream that is not the one it knew, or has gone back, is its `loss`.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from majula.actors.io.nats import NatsConnection
from majula.actors.store.jetstream_api import NoResponders, Refusal, StreamApi
from majula.actors.store.stream_memory import StreamMemory
from majula.errors import Conflict, InvalidRequest, LimitReached, MajulaError, Overloaded, Unavailable
from majula.store import streams
from majula.store.engine import Contents, Delivery, Record
from majula.store.operations import MOST_CONSUMERS, ConsumerLine, How, Start
from majula.store.settings import StoreSettings
from majula.store.unread import UnreadCount

if TYPE_CHECKING:
    from nats.aio.msg import Msg

_CHECK_S: Final = 2.0
_RETRY_S: Final = 0.25
_SHORTEST_PULL_S: Final = 0.25  # a pull that expires before a busy server has looked at it is empty although messages wait
_LONGEST_PULL_S: Final = 3.0  # a pull is lost with its leader, and nothing tells its sender

# JetStream's `err_code`s.
_NO_CONSUMER: Final = 10014
_TOO_MANY_CONSUMERS: Final = 10026
_NO_MESSAGE: Final = 10037
_NAME_IN_USE: Final = 10058
_NO_STREAM: Final = 10059
_NO_CLUSTER: Final = 10074
_SECOND_CONSUMER: Final = (10099, 10100)

_ESSENTIAL: Final = ("subjects", "retention")
"""A stream that differs in one of these is another thing than the store, and is not used."""


class JetStreamEngine:
    """See `Engine`. The connection belongs to the caller. path: the file of its `StreamMemory`."""

    def __init__(self, settings: StoreSettings, connection: NatsConnection, path: Path) -> None:
        self._memory = StreamMemory(path)
        self._settings = settings
        self._name = settings.name
        self._connection = connection
        self._api = StreamApi(connection, settings.name)
        self._receipt = streams.receipt_pattern(settings.name)
        self._problem = f"the stream {self._name} is not open yet"
        self._is_open = False
        self._flowing: set[str] = set()  # consumers whose last pull had messages, so they exist
        self._large = streams.LargeMessages()
        self._unread = UnreadCount(settings)
        self._stored_at: dict[int, float] = {}  # of the oldest message of each consumer, by sequence
        self._watching = asyncio.create_task(self._watch(), name=f"stream {self._name}")

    @property
    def problem(self) -> str:
        cause = self._connection.problem or self._connection.refusal or self._problem  # the later ones follow from the earlier
        return "; ".join(filter(None, (cause, self._memory.problem)))

    @property
    def loss(self) -> str:
        return self._memory.loss

    async def accept_loss(self) -> str:
        return await self._memory.accept()

    async def append(self, records: Sequence[Record]) -> list[int]:
        self._require_open()
        sequences = await self._api.append(records)
        self._memory.last_sequence = max(self._memory.last_sequence, *sequences)
        return sequences

    async def fetch(self, consumer: str, *, limit: int, limit_bytes: int, wait_s: float, start: Start) -> list[Delivery]:
        deadline = time.monotonic() + wait_s
        while True:
            self._require_open()
            is_assumed = consumer in self._flowing
            pull_s = _SHORTEST_PULL_S  # a pull for a consumer that was forgotten elsewhere gets no answer
            if not is_assumed:
                await self._ensure_consumer(consumer, start)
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
        self._require_open()
        if not receipts:
            return
        retry = b'-NAK {"delay":%d}' % streams.nanoseconds(delay_s) if delay_s else b"-NAK"
        try:
            await self._api.acknowledge(receipts, {"done": b"+ACK", "working": b"+WPI", "retry": retry}[how])
        except NoResponders:
            if await self._find("CONSUMER.INFO", consumer) is not None:  # a forgotten consumer has nothing to settle
                raise
        if how == "done":
            self._large.finish(consumer, sequences)

    async def forget(self, consumer: str) -> None:
        self._require_open()
        self._flowing.discard(consumer)
        self._large.clear(consumer)
        await self._find("CONSUMER.DELETE", consumer)

    async def contents(self) -> Contents:
        self._require_open()
        stream = await self._api.ask("STREAM.INFO")
        state, consumers = stream["state"], await self._consumers()
        self._unread.look(stream, consumers, time.monotonic())
        oldest = {one["name"]: _oldest_sequence(one, state["first_seq"]) for one in consumers if _backlog(one)}
        known = {**self._stored_at, state["first_seq"]: _seconds(state["first_ts"])} if state["messages"] else {}
        stored_at = {sequence: known.get(sequence) or await self._time_of(sequence) for sequence in set(oldest.values())}
        self._stored_at = stored_at
        ages = {name: _age_s(stored_at[sequence]) for name, sequence in oldest.items()}
        lines = [
            ConsumerLine(one["name"], _backlog(one), one["num_ack_pending"], ages.get(one["name"], 0.0)) for one in consumers
        ]
        oldest_s = _age_s(known[state["first_seq"]]) if state["messages"] else 0.0
        unread = self._unread.total, time.monotonic() - self._unread.last_at
        return Contents(state["messages"], state["bytes"], state["last_seq"], oldest_s, tuple(lines), *unread)

    async def close(self) -> None:
        self._watching.cancel()
        await asyncio.wait([self._watching])
        await self._memory.save()

    # --- the stream

    def _require_open(self) -> None:
        if not self._is_open:
            raise Unavailable(self.problem)

    async def _watch(self) -> None:
        """Keep `problem` true, also while no request comes. A new cluster may refuse streams for a minute."""
        await self._memory.load()
        while True:
            try:
                await self._connection.connected()
                await self._check_stream()
            except MajulaError as error:
                self._problem = error.message
            await asyncio.sleep(_CHECK_S if self._is_open else _RETRY_S)

    async def _check_stream(self) -> None:
        reached = self._memory.last_sequence
        stream = await self._find("STREAM.INFO") or await self._create_stream()
        if stream.get("cluster", {}).get("replicas") and stream["state"]["last_seq"] < reached:
            await asyncio.sleep(_CHECK_S)  # a new leader may not have applied its log yet
            stream = await self._api.ask("STREAM.INFO")
        has_leader = "cluster" not in stream or bool(stream["cluster"].get("leader"))
        await self._memory.compare(stream, reached if has_leader else 0)
        differences = streams.differences(self._settings, stream["config"])
        self._is_open = not any(key in differences for key in _ESSENTIAL)
        if differences:
            found = "; ".join(differences.values())
            self._problem = f"the stream {self._name} differs from the configuration: {found}. Change one of them"
        elif not has_leader:
            self._problem = f"the stream {self._name} has no leader; start a majority of its servers"
        else:
            self._problem = ""

    async def _create_stream(self) -> dict[str, Any]:
        self._is_open = False
        self._problem = f"the stream {self._name} is not open yet: it is being created"
        config = streams.stream_config(self._settings) | {"description": streams.description(os.urandom(8))}
        try:
            return await self._api.ask("STREAM.CREATE", request=config)
        except Refusal as refusal:
            if refusal.number == _NO_CLUSTER:
                raise Unavailable(f"the NATS server is no cluster; give the store {self._name} `replicas: 1`") from None
            if refusal.number == _NAME_IN_USE:  # another node was first
                return await self._api.ask("STREAM.INFO")
            raise

    async def _find(self, verb: str, consumer: str = "", request: dict[str, Any] | None = None) -> dict[str, Any] | None:
        """The answer to a request; None: the stream, consumer or message that it names does not exist."""
        try:
            return await self._api.ask(verb, consumer, request)
        except Refusal as refusal:
            if refusal.number in (_NO_STREAM, _NO_CONSUMER, _NO_MESSAGE):
                return None
            raise

    async def _time_of(self, sequence: int) -> float:
        found = await self._find("STREAM.MSG.GET", request={"seq": sequence})
        return time.time() if found is None else _seconds(found["message"]["time"])

    # --- consumers

    async def _ensure_consumer(self, consumer: str, start: Start) -> None:
        wanted = streams.consumer_config(self._settings, consumer, start)
        found = await self._find("CONSUMER.INFO", consumer)
        if found is None or not found["num_ack_pending"]:
            self._large.clear(consumer)
        if found is not None:
            config = found["config"]
            if config.get("deliver_subject") or config["ack_policy"] != "explicit":
                raise Conflict(f"the consumer {consumer} of the stream {self._name} is of another type; use another name")
            if config["ack_wait"] == wanted["ack_wait"]:
                return
            wanted = {**config, "ack_wait": wanted["ack_wait"]}  # workers are told the configured `ack_s`
        try:
            created = await self._api.ask("CONSUMER.DURABLE.CREATE", consumer, {"stream_name": self._name, "config": wanted})
        except Refusal as refusal:
            if found is None and await self._find("CONSUMER.INFO", consumer) is not None:
                return  # another worker was first
            if refusal.number in _SECOND_CONSUMER:
                names = ", ".join(one["name"] for one in await self._consumers())
                raise Conflict(f"the queue {self._name} has the consumer {names}; use that name, or forget it") from None
            if refusal.number == _TOO_MANY_CONSUMERS:
                message = f"{refusal.message}; forget a consumer, or raise `max_consumers` of the stream or the account"
                raise LimitReached(message, limit="consumers", most=MOST_CONSUMERS) from None
            raise
        self._unread.created(created)

    async def _consumers(self) -> list[dict[str, Any]]:
        found: list[dict[str, Any]] = []
        while True:
            page = await self._api.ask("CONSUMER.LIST", request={"offset": len(found)})
            if page.get("missing"):
                raise Unavailable(f"consumers of the stream {self._name} have no leader: {', '.join(page['missing'])}")
            found += page["consumers"] or []
            if not page["consumers"] or len(found) >= page["total"]:
                return sorted(found, key=lambda one: one["name"])

    def _delivery_of(self, message: Msg) -> Delivery:
        match = self._receipt.fullmatch(message.reply)
        if match is None:
            raise Unavailable(f"the stream {self._name} delivered a message with the unknown receipt {message.reply[:256]!r}")
        record = streams.record_of(self._name, message.subject, message.headers or {}, message.data)
        return Delivery(int(match["sequence"]), int(match["attempt"]), message.reply, record)


def _size(message: Msg) -> int:
    """At least what the server counts against the bytes of a pull."""
    headers = sum(len(name) + len(value.encode()) + 4 for name, value in (message.headers or {}).items())
    return len(message.data) + len(message.subject.encode()) + len(message.reply) + headers + 64


def _backlog(consumer: dict[str, Any]) -> int:
    return int(consumer["num_pending"] + consumer["num_ack_pending"])


def _oldest_sequence(consumer: dict[str, Any], first: int) -> int:
    finished = consumer["ack_floor" if consumer["num_ack_pending"] else "delivered"]["stream_seq"]
    return max(int(finished) + 1, first)


def _seconds(timestamp: str) -> float:
    return datetime.fromisoformat(timestamp).timestamp()


def _age_s(stored_at: float) -> float:
    return max(time.time() - stored_at, 0.0)  # by the clocks of two machines
