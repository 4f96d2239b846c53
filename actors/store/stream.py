"""The stream of a store in JetStream, and its consumers: they are created if they are missing, checked, and measured.

A stream is never changed or deleted. One that is not the one that the node knew, or has gone back, is a loss.
An idle store asks the servers seldom, because the line to them may be paid by the byte.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Mapping, Sequence
from datetime import datetime
from math import inf
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from majula.actors.io.nats import NatsConnection
from majula.actors.store.jetstream_api import KnownConsumer, Refusal, StreamApi
from majula.actors.store.stream_memory import StreamMemory
from majula.errors import Conflict, LimitReached, MajulaError, Unavailable
from majula.store import streams
from majula.store.engine import Contents, Work
from majula.store.operations import ConsumerLine, Start
from majula.store.settings import StoreSettings
from majula.store.unread import UnreadCount

_LOOK_S: Final = 1.0
_CHECK_S: Final = 2.0
_RETRY_S: Final = 0.25
_BUSY_S: Final = 5.0  # after the last change
_NAMED_CONSUMERS: Final = 3

# An idle store and its dead letters may cost 30 MB a day, which is 170 bytes a second for each. Pings take 12, a probe has about
# 270 bytes, a check up to 1,400, and a look at the consumers that and 900 for each.
_IDLE_PROBE_S: Final = 5.0  # with the waits for its answer and for the check's, a silent stream is named within 10 s
_IDLE_CHECK_S: Final = 20.0
_IDLE_CONSUMER_S: Final = 120.0
_IDLE_WORKER_S: Final = 30.0
_BETWEEN_PULLS_S: Final = 0.1

# JetStream's `err_code`s.
_NO_CONSUMER: Final = 10014
_TOO_MANY_CONSUMERS: Final = 10026
_NO_MESSAGE: Final = 10037
_NAME_IN_USE: Final = 10058
_NO_STREAM: Final = 10059
_NO_CLUSTER: Final = 10074
_SECOND_CONSUMER: Final = (10099, 10100)
_NO_ROOM: Final = (10002, 10023, 10047, 10122)  # in the account, the cluster, the storage; for one stream
_LOWERED_LIMITS: Final = {10121: "max_ack_pending", 10125: "max_batch"}

_ESSENTIAL: Final = ("subjects", "retention")
"""A stream that differs in one of these is another thing than the store, and is not used."""


class Stream:
    """The JetStream stream of one store. It is watched from its creation until `close`. path: the file of its `memory`."""

    def __init__(self, settings: StoreSettings, connection: NatsConnection, api: StreamApi, path: Path) -> None:
        self.memory = StreamMemory(path)
        self._settings = settings
        self._name = settings.name
        self._connection = connection
        self._api = api
        self._clock = api.clock
        self._problem = f"the stream {self._name} is not open yet"
        self._is_open = False
        self._is_elsewhere = False  # a stream with its name was heard in another domain
        self._looking = asyncio.Lock()
        self._checked_client: object = None
        self._checked_at = self._changed_at = self._measured_at = -inf
        self._state: object = None
        self._contents: Contents | None = None
        self._unread = UnreadCount(settings)
        self._purges = 0
        self._stored_at: dict[int, float] = {}  # of the oldest message of each consumer, by sequence
        self._watching = asyncio.create_task(self._watch(), name=f"stream {self._name}")

    @property
    def problem(self) -> str:
        probe = self._api.probe
        refusal = "" if probe.is_last_refusal else self._connection.refusal
        twin = probe.twin and streams.twin_problem(self._name, probe.twin)
        cause = self._connection.problem or refusal or twin or self._problem  # the later ones follow from the earlier
        consumers = [known.problem for known in self._api.consumers.values() if known.problem]
        return "; ".join(filter(None, (cause, self.memory.problem, *consumers[:_NAMED_CONSUMERS])))

    async def contents(self) -> Contents:
        """What the servers say now."""
        try:
            measured = await self._measure()
        except MajulaError:
            self._contents = None
            raise
        if self._contents is not None and _progress(self._contents.consumers) != _progress(measured.consumers):
            self._changed_at = self._clock()
        self._contents = measured
        self._measured_at = self._clock()
        return measured

    async def _measure(self) -> Contents:
        self.require_open()
        purges = self._purges
        began_at = self._clock()
        stream = await self._api.ask("STREAM.INFO")
        state = stream["state"]
        consumers = await self._consumers()
        self._note_state(stream)
        self._review(consumers, began_at)
        if purges == self._purges:  # else messages that were purged meanwhile would count as lost
            self._unread.look(stream, consumers, self._clock())
        ages_s = await self._backlog_ages_s(state, consumers)
        return Contents(
            messages=state["messages"],
            bytes=state["bytes"],
            last_sequence=state["last_seq"],
            oldest_s=_age_s(_seconds(state["first_ts"])) if state["messages"] else 0.0,
            consumers=tuple(_consumer_line(consumer, ages_s.get(consumer["name"], 0.0)) for consumer in consumers),
            unread_deleted=self._unread.total,
            unread_deleted_ago_s=self._clock() - self._unread.last_at,
            work=streams.work_of(state, consumers) if self._settings.kind == "queue" else Work(),
        )

    async def _backlog_ages_s(self, state: dict[str, Any], consumers: list[dict[str, Any]]) -> dict[str, float]:
        """For each consumer with a backlog, the age of its oldest message. The servers are asked only for times not yet known."""
        first = state["first_seq"]
        oldest = {consumer["name"]: _oldest_sequence(consumer, first) for consumer in consumers if _backlog(consumer)}
        known = {**self._stored_at, first: _seconds(state["first_ts"])} if state["messages"] else {}
        stored_at = {}
        for sequence in set(oldest.values()):
            stored_at[sequence] = known.get(sequence) or await self._time_of(sequence)
        self._stored_at = stored_at
        return {name: _age_s(stored_at[sequence]) for name, sequence in oldest.items()}

    async def recent_contents(self) -> Contents:
        """The contents, for a caller that asks each second.

        While the store is idle, they are the last figures with their present ages.
        """
        if self._contents is None or self.is_busy() or not self._is_open or not self._connection.is_connected:
            return await self.contents()
        passed_s = self._clock() - self._measured_at
        contents = _aged(self._contents, passed_s)
        consumers = contents.consumers
        is_expiring = 0 < self._settings.max_age_s < contents.oldest_s
        is_stalled = any(consumer.backlog > consumer.unsettled >= consumer.most_unsettled for consumer in consumers)
        is_refused = any(known.problem for known in self._api.consumers.values())
        is_outdated = bool(consumers) and passed_s > len(consumers) * _IDLE_CONSUMER_S
        if is_expiring or is_stalled or is_refused or is_outdated:
            return await self.contents()
        return contents

    def purged(self) -> None:
        """Note a purge or deletion by this node as soon as it is answered: those messages do not count as `unread_deleted`."""
        self._purges += 1
        self._unread.purged()

    async def close(self) -> None:
        self._watching.cancel()
        await asyncio.wait([self._watching])
        await self.memory.close()

    # --- the stream

    def require_open(self) -> None:
        if not self._is_open:
            raise Unavailable(self.problem)
        self._api.require_no_twin()

    async def _watch(self) -> None:
        """Keep `problem` true, also while no request comes. A new cluster may refuse streams for a minute."""
        await self.memory.load()
        pause_s = _RETRY_S
        while True:
            await self._connection.connected()
            await self.look()
            await asyncio.sleep(_LOOK_S if self._is_open else pause_s)
            pause_s = _RETRY_S if self._is_open else min(pause_s * 1.25, _CHECK_S)

    async def look(self) -> None:
        """Ask the servers what is due. It runs each second by itself."""
        async with self._looking:
            try:
                if await self._needs_check():
                    self._checked_client = self._connection.client()
                    self._checked_at = self._clock()
                    await self._check_stream()
                    self._api.probe.is_forbidden()  # notes a refused probe before another refusal takes its place
            except MajulaError as error:
                self._problem = error.message
                self._checked_client = None
                self._contents = None

    async def _needs_check(self) -> bool:
        """Whether to ask the servers about the stream.

        While the store is idle, the answer to a probe shows that its stream is there, for a quarter of the bytes.
        """
        probe = self._api.probe
        unchecked_s = self._clock() - self._checked_at
        is_unknown = not self._is_open or self._checked_client is not self._connection.client()
        if is_unknown or self.is_busy() or probe.twin:
            await self._api.look_for_twin()
            return is_unknown or unchecked_s >= _CHECK_S
        if probe.is_forbidden():
            return unchecked_s >= _IDLE_PROBE_S
        if self._clock() >= probe.sent_at + _IDLE_PROBE_S and await self._api.listeners(_LOOK_S) != [self._name]:
            return True
        return unchecked_s >= _IDLE_CHECK_S

    def is_busy(self) -> bool:
        """Whether the store is in use, or has just changed."""
        has_leases = self._contents is not None and any(consumer.unsettled for consumer in self._contents.consumers)
        used_s = max(self._settings.ack_s, _BUSY_S) if has_leases else _BUSY_S
        return self._clock() < max(self._api.used_at + used_s, self._changed_at + _BUSY_S)

    def _note_state(self, stream: Mapping[str, Any]) -> None:
        """Notice what other nodes and clients do."""
        figures = [stream["state"].get(key) for key in ("messages", "first_seq", "last_seq", "consumer_count")]
        state = (streams.identity_of(stream), figures)
        if state != self._state:
            self._state = state
            self._changed_at = self._clock()

    async def _check_stream(self) -> None:
        reached = self.memory.last_sequence
        stream = await self.find("STREAM.INFO") or await self._create_stream()
        self._is_elsewhere = False
        if stream.get("cluster", {}).get("replicas") and stream["state"]["last_seq"] < reached:
            await asyncio.sleep(_CHECK_S)  # a new leader may not have applied its log yet
            stream = await self._api.ask("STREAM.INFO")
        self._note_state(stream)
        has_leader = "cluster" not in stream or bool(stream["cluster"].get("leader"))
        await self.memory.compare(stream, reached if has_leader else 0)
        differences = streams.differences(self._settings, stream["config"])
        self._is_open = not any(key in differences for key in _ESSENTIAL)
        if differences:
            sentences = "; ".join(differences.values())
            self._problem = f"the stream {self._name} differs from the configuration: {sentences}. Change one of them"
        elif not has_leader:
            raise Unavailable(f"the stream {self._name} has no leader; start a majority of its servers")
        else:
            self._problem = ""

    async def _create_stream(self) -> dict[str, Any]:
        if self._is_open or not self._problem:
            self._problem = f"the stream {self._name} is not open yet: it is being created"
        self._is_open = False
        listeners = await self._api.listeners()
        if listeners and (existing := await self.find("STREAM.INFO")):  # another node was first
            return existing
        self._is_elsewhere |= self._name in listeners  # it stays there while the link to it is down
        subjects = streams.subject_of(self._name, ">")
        if self._is_elsewhere:
            raise Unavailable(
                f"the stream {self._name} exists beyond a leaf node, and a second one would double and lose messages. "
                "Give the two sides different JetStream domains, and set `nats.domain` to that of the stream"
            )
        if listeners:
            raise Unavailable(f"{subjects} overlaps the subjects of the stream {listeners[0]}, in this or another `nats.domain`")
        if self._api.probe.is_forbidden():
            raise Unavailable(f"the NATS server forbids the publish of {subjects}: check the permissions of this site's user")
        return await self._create(streams.stream_config(self._settings) | {"description": streams.description(os.urandom(8))})

    async def _create(self, config: dict[str, Any]) -> dict[str, Any]:
        """Where the limit of an account or server is lower than a setting, that is left out, and the limit applies."""
        try:
            return await self._api.ask("STREAM.CREATE", request=config)
        except Refusal as refusal:
            if refusal.number == _TOO_MANY_CONSUMERS and "max_consumers" in config:
                return await self._create(_without(config, "max_consumers"))
            if "duplicates window" in refusal.description and "duplicate_window" in config:  # it has no number of its own
                return await self._create(_without(config, "duplicate_window"))
            if refusal.number == _NO_CLUSTER:
                raise Unavailable(f"the NATS server is no cluster; give the store {self._name} `replicas: 1`") from None
            if refusal.number == _NAME_IN_USE:  # another node was first
                return await self._api.ask("STREAM.INFO")
            if refusal.number in _NO_ROOM:
                advice = f"lower `max_bytes` of the store ({self._settings.max_bytes}), or raise the account's or servers' limit"
                raise Unavailable(f"{refusal.message}; {advice}") from None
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
        answer = await self.find("STREAM.MSG.GET", request={"seq": sequence})
        return time.time() if answer is None else _seconds(answer["message"]["time"])

    # --- consumers

    async def consumer(self, consumer: str, start: Start) -> dict[str, Any]:
        """The answer to `CONSUMER.INFO`. The consumer is created if it is new. Raises as `Engine.fetch`.

        Between the pulls of a worker that waits in vain, the answer may be `_IDLE_WORKER_S` old.
        """
        known = self._api.consumers.get(consumer)
        now = self._clock()
        if known and now < known.waited_at + _BETWEEN_PULLS_S and now < known.asked_at + _IDLE_WORKER_S:
            return known.info
        wanted = streams.consumer_config(self._settings, consumer, start)
        info = await self.find("CONSUMER.INFO", consumer) or await self._create_consumer(wanted, is_new=True)
        if info["config"].get("ack_wait") != wanted["ack_wait"] and not self._problem_of(info):
            # Workers are told the configured `ack_s`.
            info = await self._create_consumer(info["config"] | {"ack_wait": wanted["ack_wait"]}, is_new=False)
        known = self._api.consumers[consumer] = KnownConsumer(info, self._clock(), self._problem_of(info))
        if known.problem:
            raise Conflict(known.problem)
        return info

    async def _create_consumer(self, config: dict[str, Any], *, is_new: bool) -> dict[str, Any]:
        consumer = config.get("durable_name") or config["name"]
        try:
            created = await self._api.ask("CONSUMER.DURABLE.CREATE", consumer, {"stream_name": self._name, "config": config})
        except Refusal as refusal:
            if is_new and (existing := await self.find("CONSUMER.INFO", consumer)) is not None:
                return existing  # another worker was first
            if (key := _LOWERED_LIMITS.get(refusal.number)) and key in config:
                return await self._create_consumer(_without(config, key), is_new=is_new)
            if refusal.number in _SECOND_CONSUMER:
                names = ", ".join(other["name"] for other in await self._consumers())
                raise Conflict(f"the queue {self._name} has the consumer {names}; use that name, or forget it") from None
            if refusal.number == _TOO_MANY_CONSUMERS:
                message = f"{refusal.message}; forget a consumer, or raise `max_consumers` of the stream or the account"
                maximum = (await self._api.ask("STREAM.INFO"))["state"]["consumer_count"]
                raise LimitReached(message, limit="consumers", most=maximum) from None
            raise
        self._unread.created(created)
        return created

    def _problem_of(self, consumer: Mapping[str, Any]) -> str:
        faults = "; ".join(streams.consumer_faults(self._settings, consumer))
        return faults and f"the consumer {consumer['name']} of the stream {self._name} is not used: {faults}. Change or forget it"

    def _review(self, consumers: list[dict[str, Any]], asked_at: float) -> None:
        """Notice edits and deletions of the consumers from which this node fetches. Those of other clients are their affair."""
        listed = {info["name"]: info for info in consumers}
        for name, known in list(self._api.consumers.items()):
            if known.asked_at > asked_at:
                continue
            if name in listed:
                known.info = listed[name]
                known.problem = self._problem_of(known.info)
            else:
                del self._api.consumers[name]

    async def _consumers(self) -> list[dict[str, Any]]:
        consumers: list[dict[str, Any]] = []
        while True:
            page = await self._api.ask("CONSUMER.LIST", request={"offset": len(consumers)})
            if page.get("missing"):
                raise Unavailable(f"consumers of the stream {self._name} have no leader: {', '.join(page['missing'])}")
            consumers += page["consumers"] or []
            if not page["consumers"] or len(consumers) >= page["total"]:
                return sorted(consumers, key=lambda consumer: consumer["name"])


def _without(config: Mapping[str, Any], key: str) -> dict[str, Any]:
    return {name: value for name, value in config.items() if name != key}


def _progress(consumers: Sequence[ConsumerLine]) -> list[tuple[str, int, int]]:
    return [(consumer.name, consumer.backlog, consumer.unsettled) for consumer in consumers]


def _aged(contents: Contents, passed_s: float) -> Contents:
    return replace(
        contents,
        oldest_s=contents.oldest_s + passed_s if contents.messages else 0.0,
        consumers=tuple(_aged_consumer(consumer, passed_s) for consumer in contents.consumers),
        unread_deleted_ago_s=contents.unread_deleted_ago_s + passed_s,
    )


def _aged_consumer(consumer: ConsumerLine, passed_s: float) -> ConsumerLine:
    if not consumer.backlog:
        return consumer
    return replace(consumer, oldest_s=consumer.oldest_s + passed_s)


def _consumer_line(consumer: dict[str, Any], oldest_s: float) -> ConsumerLine:
    unsettled = consumer["num_ack_pending"]
    return ConsumerLine(consumer["name"], _backlog(consumer), unsettled, oldest_s, streams.most_unsettled(consumer))


def _backlog(consumer: dict[str, Any]) -> int:
    return int(consumer["num_pending"] + consumer["num_ack_pending"])


def _oldest_sequence(consumer: dict[str, Any], first: int) -> int:
    finished = consumer["ack_floor" if consumer["num_ack_pending"] else "delivered"]["stream_seq"]
    return max(int(finished) + 1, first)


def _seconds(timestamp: str) -> float:
    return datetime.fromisoformat(timestamp).timestamp()


def _age_s(stored_at: float) -> float:
    return max(time.time() - stored_at, 0.0)  # by the clocks of two machines
