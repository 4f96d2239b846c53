"""Does the size of a log slow the reading of one topic? `python -m benchmarks store --only history`.

Two logs of one node get topics in turn, until each topic has 50 messages. The first request for a history starts a log's index,
and single appends go on while it is built. Then the logs are read in turns, and no room twice: by its topic, or by a pattern.
"""

from __future__ import annotations

import asyncio
import json
import random
import statistics
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

import aiohttp
import msgspec

import majula
from benchmarks import machine, node, report, targets
from benchmarks.jetstream import append_all
from benchmarks.scope import Scope
from benchmarks.turn import Part, Slices
from majula.store import operations  # `before` loads this module with releases that lack the names used here

_SIZES = (10_000, 1_000_000)
_TOPIC_MESSAGES = 50
_PAYLOAD = bytes(128)
_FILL = 250
_APPENDS_BEFORE = 200
_APPEND_PAUSE_S = 0.01
_POLL_S = 0.05
_TIMEOUT_S = 600.0
# A followed log gets one block of the index in all, because a step costs more the fuller its block is.
_FOLLOWED_SLICES = 16
_SLICE_APPENDS = 4_096
_BATCH_MESSAGES = 256  # the limit of one append
_FOLLOWED_ROOMS = 2_000


class LogFigures(msgspec.Struct):
    """The figures of one log.

    Attributes:
        history_ms, follow_ms: medians, for all messages of one topic. pattern_ms: for a history of them by a pattern.
        index_s: how long the index took. append_ms: the slowest append meanwhile. append_before_ms: the slowest before.
    """

    messages: int
    history_ms: float = 0.0
    pattern_ms: float = 0.0
    follow_ms: float = 0.0
    index_s: float = 0.0
    append_ms: float = 0.0
    append_before_ms: float = 0.0


def measure(pinned_cores: frozenset[int] | None, sizes: tuple[int, int] = _SIZES) -> list[LogFigures]:
    """The figures of the small log and of the large one. sizes: their messages, in multiples of 250."""
    stores = [{"name": f"log{size}", "kind": "log"} for size in sizes]
    with Scope(pinned_cores=pinned_cores) as scope:
        started = node.start(scope, more=f"stores: {json.dumps(stores)}\n")
        return majula.run(_measure(started, sizes))


def render(logs: Sequence[LogFigures]) -> str:
    """The figures, and their targets."""
    head = ["log", "history ms", "by a pattern, ms", "follow ms", "indexing s", "slowest append meanwhile, ms", "before, ms"]
    rows = []
    for log in logs:
        figures = (log.history_ms, log.pattern_ms, log.follow_ms, log.index_s, log.append_ms, log.append_before_ms)
        rows.append([f"{log.messages:,}", *map(report.number, figures)])
    small, large = logs
    verdicts = [
        targets.STORE_HISTORY_TIME.row(large.history_ms / small.history_ms),
        targets.STORE_PATTERN_TIME.row(large.pattern_ms / small.pattern_ms),
        targets.STORE_FOLLOW_TIME.row(large.follow_ms / small.follow_ms),
    ]
    title = f"the {_TOPIC_MESSAGES} messages of one topic"
    return "\n".join([report.table(title, head, rows), report.table("targets", targets.HEAD, verdicts)])


def appends_to_followed_log(started: node.Node, part: str) -> Slices:
    """Yield the node's CPU time for an append, for `before`. The part `followed_many` appends in batches."""
    pids = [started.process.pid, *machine.descendants(started.process.pid)]
    for _ in range(_FOLLOWED_SLICES):
        yield [Part(part, {"node CPU us": majula.run(_append_beside_follower_us(started.unix, part, pids))})]


async def _append_beside_follower_us(address: str, part: str, pids: list[int]) -> float:
    def topic() -> str:
        return _topic_of(random.randrange(_FOLLOWED_ROOMS))

    async with majula.connect(address) as client:
        log = client.store("bench")
        async with log.follow("end") as follower:
            before_s = machine.cpu_s(pids)
            if part == "followed":
                await append_all(lambda _: log.append(topic(), _PAYLOAD), range(_SLICE_APPENDS))
            else:
                for _ in range(_SLICE_APPENDS // _BATCH_MESSAGES):
                    await log.append_many(majula.NewMessage(topic(), _PAYLOAD) for _ in range(_BATCH_MESSAGES))
            await log.append("end", _PAYLOAD)
            await follower.receive(timeout_s=_TIMEOUT_S)
            return (machine.cpu_s(pids) - before_s) / _SLICE_APPENDS * 1e6


def _topic_of(room: int) -> str:
    return f"room.{room}.text"


class _Log:
    """One of the logs. Its topics are rooms, which are numbered from 0."""

    def __init__(self, client: majula.Client, size: int) -> None:
        self.name = f"log{size}"
        self.figures = LogFigures(size)
        self._client = client
        self._store = client.store(self.name)
        self._size = size
        self._rooms = size // _TOPIC_MESSAGES
        # The wait for the index reads the first room and the last. Neighbours share pages of the file, hence the shuffle.
        self.unread_rooms = list(range(1, self._rooms - 1))
        random.shuffle(self.unread_rooms)

    def sequences(self, room: int) -> list[int]:
        return list(range(room + 1, self._size + 1, self._rooms))

    async def fill(self) -> None:
        for first in range(0, self._size, _FILL):
            await self._store.append_many(
                majula.NewMessage(_topic_of(at % self._rooms), _PAYLOAD, id=f"{at:09}") for at in range(first, first + _FILL)
            )

    async def index(self) -> None:
        self.figures.append_before_ms = max([await self._append_ms() for _ in range(_APPENDS_BEFORE)])
        async with asyncio.TaskGroup() as tasks:
            indexing = tasks.create_task(self._until_indexed())
            while not indexing.done():
                self.figures.append_ms = max(self.figures.append_ms, await self._append_ms())
        # Each read scans the newest messages while they are too few to index. Their number must not decide the ratio.
        await self._store.append_many([majula.NewMessage("other", _PAYLOAD)] * _BATCH_MESSAGES)
        await self.history(0)

    async def history(self, room: int, *, by_pattern: bool = False) -> tuple[list[int], float]:
        """The sequence numbers that one request gives, and its seconds."""
        topic = f"room.{room}.>" if by_pattern else _topic_of(room)
        began = time.perf_counter()
        answer = await self._client.ask(operations.HISTORY, operations.HistoryRequest(self.name, topic, limit=_TOPIC_MESSAGES))
        spent_s = time.perf_counter() - began
        return [message.sequence for message in answer.messages], spent_s

    async def follow(self, room: int, socket: aiohttp.ClientWebSocketResponse) -> tuple[list[int], float]:
        """The sequence numbers that a follow with `last` begins with, and the seconds until the last one."""
        key = {"name": self.name, "topic": _topic_of(room)}
        sequences: list[int] = []
        began = time.perf_counter()
        await socket.send_json(
            {"method": "REQUEST", "operation": "stores.follow", "args": {**key, "last": _TOPIC_MESSAGES}, "id": 1}
        )
        while len(sequences) < _TOPIC_MESSAGES:
            package = await _receive(socket, "FOLLOWED")
            sequences += [message["sequence"] for message in package["args"]["messages"]]
        spent_s = time.perf_counter() - began
        await socket.send_json({"method": "REQUEST", "operation": "stores.unfollow", "args": key, "id": 2})
        await _receive(socket, "ACK")
        return sequences, spent_s

    async def _until_indexed(self) -> None:
        began = time.perf_counter()
        for room in (0, self._rooms - 1):  # they have the oldest message and the newest
            while True:
                sequences, _ = await self.history(room)
                if len(sequences) == _TOPIC_MESSAGES:
                    break
                await asyncio.sleep(_POLL_S)
        self.figures.index_s = time.perf_counter() - began

    async def _append_ms(self) -> float:
        began = time.perf_counter()
        await self._store.append("other", _PAYLOAD)
        spent_s = time.perf_counter() - began
        await asyncio.sleep(_APPEND_PAUSE_S)
        return spent_s * 1e3


async def _measure(started: node.Node, sizes: tuple[int, int]) -> list[LogFigures]:
    async with asyncio.timeout(_TIMEOUT_S), majula.connect(started.unix) as client, aiohttp.ClientSession() as http:
        logs = [_Log(client, size) for size in sizes]
        for log in logs:
            await log.fill()
            await log.index()
        small, large = (log.figures for log in logs)
        reads = len(logs[0].unread_rooms) // 3
        small.history_ms, large.history_ms = await _medians_ms(logs, _Log.history, reads)
        small.pattern_ms, large.pattern_ms = await _medians_ms(logs, partial(_Log.history, by_pattern=True), reads)
        async with http.ws_connect(f"{started.websocket}/majula/ws", protocols=["majula.v1.json"]) as socket:
            await socket.send_json({"method": "REGISTER_CLIENT", "id": "client"})
            await _receive(socket, "ACK")
            small.follow_ms, large.follow_ms = await _medians_ms(logs, partial(_Log.follow, socket=socket), reads)
        return [small, large]


async def _medians_ms(
    logs: list[_Log], read: Callable[[_Log, int], Awaitable[tuple[list[int], float]]], reads: int
) -> list[float]:
    times_s: dict[_Log, list[float]] = {log: [] for log in logs}
    for log in logs * reads:
        room = log.unread_rooms.pop()
        sequences, spent_s = await read(log, room)
        assert sequences == log.sequences(room), f"{log.name} gave {sequences} for room {room}"
        times_s[log].append(spent_s)
    return [statistics.median(times_s[log]) * 1e3 for log in logs]


async def _receive(socket: aiohttp.ClientWebSocketResponse, method: str) -> Any:
    """The next package with this method."""
    while True:
        package = await socket.receive_json(loads=msgspec.json.decode)
        assert package["method"] != "ERROR", package
        if package["method"] == method:
            return package
