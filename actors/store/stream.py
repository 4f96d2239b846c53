"""The stream of a store in JetStream, and its consumers: they are created if they are missing, checked, and measured.

A stream is never changed or deleted. One that is not the one that the node knew, or has gone back, is a loss.
"""

from __future__ import annotations

import asyncio
import os
import time
from datetime import datetime
from pathlib import Path
from typing import Any, Final

from majula.actors.io.nats import NatsConnection
from majula.actors.store.jetstream_api import Refusal, StreamApi
from majula.actors.store.stream_memory import StreamMemory
from majula.errors import Conflict, LimitReached, MajulaError, Unavailable
from majula.store import streams
from majula.store.engine import Contents
from majula.store.operations import MOST_CONSUMERS, ConsumerLine, Start
from majula.store.settings import StoreSettings
from majula.store.unread import UnreadCount

_CHECK_S: Final = 2.0
_RETRY_S: Final = 0.25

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


class Stream:
    """It is watched from its creation until `close`. path: the file of its `memory`."""

    def __init__(self, settings: StoreSettings, connection: NatsConnection, api: StreamApi, path: Path) -> None:
        self.memory = StreamMemory(path)
        self._settings = settings
        self._name = settings.name
        self._connection = connection
        self._api = api
        self._problem = f"the stream {self._name} is not open yet"
        self._is_open = False
        self._unread = UnreadCount(settings)
        self._purges = 0
        self._stored_at: dict[int, float] = {}  # of the oldest message of each consumer, by sequence
        self._watching = asyncio.create_task(self._watch(), name=f"stream {self._name}")

    @property
    def problem(self) -> str:
        cause = self._connection.problem or self._connection.refusal or self._problem  # the later ones follow from the earlier
        return "; ".join(filter(None, (cause, self.memory.problem)))

    async def contents(self) -> Contents:
        self.require_open()
        purges = self._purges
        stream = await self._api.ask("STREAM.INFO")
        state, consumers = stream["state"], await self._consumers()
        if purges == self._purges:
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

    def purged(self) -> None:
        """Call it as soon as a purge or deletion by this node is answered: those messages do not count as `unread_deleted`."""
        self._purges += 1
        self._unread.purged()

    async def close(self) -> None:
        self._watching.cancel()
        await asyncio.wait([self._watching])
        await self.memory.save()

    # --- the stream

    def require_open(self) -> None:
        if not self._is_open:
            raise Unavailable(self.problem)

    async def _watch(self) -> None:
        """Keep `problem` true, also while no request comes. A new cluster may refuse streams for a minute."""
        await self.memory.load()
        while True:
            try:
                await self._connection.connected()
                await self._check_stream()
            except MajulaError as error:
                self._problem = error.message
            await asyncio.sleep(_CHECK_S if self._is_open else _RETRY_S)

    async def _check_stream(self) -> None:
        reached = self.memory.last_sequence
        stream = await self.find("STREAM.INFO") or await self._create_stream()
        if stream.get("cluster", {}).get("replicas") and stream["state"]["last_seq"] < reached:
            await asyncio.sleep(_CHECK_S)  # a new leader may not have applied its log yet
            stream = await self._api.ask("STREAM.INFO")
        has_leader = "cluster" not in stream or bool(stream["cluster"].get("leader"))
        await self.memory.compare(stream, reached if has_leader else 0)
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

    async def find(self, verb: str, consumer: str = "", request: dict[str, Any] | None = None) -> dict[str, Any] | None:
        """The answer to a request; None: the stream, consumer or message that it names does not exist."""
        try:
            return await self._api.ask(verb, consumer, request)
        except Refusal as refusal:
            if refusal.number in (_NO_STREAM, _NO_CONSUMER, _NO_MESSAGE):
                return None
            raise

    async def _time_of(self, sequence: int) -> float:
        found = await self.find("STREAM.MSG.GET", request={"seq": sequence})
        return time.time() if found is None else _seconds(found["message"]["time"])

    # --- consumers

    async def consumer(self, consumer: str, start: Start) -> dict[str, Any]:
        """The answer to `CONSUMER.INFO`. The consumer is created if it is new. Raises as `Engine.fetch`."""
        wanted = streams.consumer_config(self._settings, consumer, start)
        found = await self.find("CONSUMER.INFO", consumer)
        if found is not None:
            config = found["config"]
            if config.get("deliver_subject") or config["ack_policy"] != "explicit":
                raise Conflict(f"the consumer {consumer} of the stream {self._name} is of another type; use another name")
            if config["ack_wait"] == wanted["ack_wait"]:
                return found
            wanted = {**config, "ack_wait": wanted["ack_wait"]}  # workers are told the configured `ack_s`
        try:
            created = await self._api.ask("CONSUMER.DURABLE.CREATE", consumer, {"stream_name": self._name, "config": wanted})
        except Refusal as refusal:
            if found is None and (found := await self.find("CONSUMER.INFO", consumer)) is not None:
                return found  # another worker was first
            if refusal.number in _SECOND_CONSUMER:
                names = ", ".join(one["name"] for one in await self._consumers())
                raise Conflict(f"the queue {self._name} has the consumer {names}; use that name, or forget it") from None
            if refusal.number == _TOO_MANY_CONSUMERS:
                message = f"{refusal.message}; forget a consumer, or raise `max_consumers` of the stream or the account"
                raise LimitReached(message, limit="consumers", most=MOST_CONSUMERS) from None
            raise
        self._unread.created(created)
        return created

    async def _consumers(self) -> list[dict[str, Any]]:
        found: list[dict[str, Any]] = []
        while True:
            page = await self._api.ask("CONSUMER.LIST", request={"offset": len(found)})
            if page.get("missing"):
                raise Unavailable(f"consumers of the stream {self._name} have no leader: {', '.join(page['missing'])}")
            found += page["consumers"] or []
            if not page["consumers"] or len(found) >= page["total"]:
                return sorted(found, key=lambda one: one["name"])


def _backlog(consumer: dict[str, Any]) -> int:
    return int(consumer["num_pending"] + consumer["num_ack_pending"])


def _oldest_sequence(consumer: dict[str, Any], first: int) -> int:
    finished = consumer["ack_floor" if consumer["num_ack_pending"] else "delivered"]["stream_seq"]
    return max(int(finished) + 1, first)


def _seconds(timestamp: str) -> float:
    return datetime.fromisoformat(timestamp).timestamp()


def _age_s(stored_at: float) -> float:
    return max(time.time() - stored_at, 0.0)  # by the clocks of two machines
