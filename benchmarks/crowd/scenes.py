"""What happens to a crowd, and what is measured meanwhile. This process publishes and probes; the crowd has its own."""

from __future__ import annotations

import asyncio
import contextlib
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, Self

import msgspec

import majula
from benchmarks import machine, node
from benchmarks.crowd.counts import LOG, MARK, ROOM, Count, are_in, are_served, owed_to_newcomer, tally
from benchmarks.crowd.servers import FAR, NEAR, Pair
from benchmarks.crowd.table import Outcome
from benchmarks.peers.meter import Meter
from benchmarks.peers.variants import text_of
from benchmarks.scope import Scope, StartFailed

BURST_MESSAGES = 600
BROADCASTS = 40
TOPICS = 1_000
PERSONAL_MESSAGES = 50
IDLE_S = 40.0  # two rounds of pings

_MESSAGES_PER_CALL = 200
_SHARED = "prices.all"
_TICK_S = 1 / 20
_CALM_S = 5.0  # the work that follows an arrival is no part of being idle
_REST_S = 2.0
_LINGER_S = 0.3  # a surplus message, or the log's line about a killed role, comes after the end of a scene
_POLL_S = 0.05
_PLAYER_S = 120.0
_PROBE_PAUSE_S = 0.1
_PROBE_TIMEOUT_S = 10.0


class HealthProbe:
    """Asks a health check again and again, each time on a new connection.

    Attributes:
        times_s: how long each request took. failures: requests that were not answered with 200.
    """

    def __init__(self, port: int, path: str) -> None:
        self.times_s: list[float] = []
        self.failures = 0
        self._port = port
        self._path = path

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Ask from a thread, which a busy publisher does not hold up. The last request is awaited."""
        stop = threading.Event()
        asking = asyncio.get_running_loop().run_in_executor(None, self._ask_until, stop)
        try:
            yield
        finally:
            stop.set()
            await asking

    def _ask_until(self, stop: threading.Event) -> None:
        while True:
            began_at = time.monotonic()
            if not node.is_ready(self._port, path=self._path, timeout_s=_PROBE_TIMEOUT_S):
                self.failures += 1
            self.times_s.append(time.monotonic() - began_at)
            if stop.wait(_PROBE_PAUSE_S):
                return


class Crowd:
    """The process of the clients. They connect at the first `read`.

    Attributes:
        counts: the last ones read.
    """

    def __init__(self, scope: Scope, pair: Pair, clients: int) -> None:
        self.counts = [Count() for _ in range(clients)]
        self._player = scope.worker(pair.player(clients), name="crowd")
        self._lock = threading.Lock()  # the thread of a cancelled `read` still takes its line
        self.pid = self._player.pid
        self.log = scope.log("crowd")

    async def read(self) -> None:
        self.counts = msgspec.json.decode(await asyncio.to_thread(self._ask), type=list[Count])

    def _ask(self) -> bytes:
        with self._lock:
            return self._player.next_line(_PLAYER_S)


class Scene:
    """One measurement. `play` takes one of the other public methods; a new crowd begins with `join` or `arrival`."""

    def __init__(self, pair: Pair, crowd: Crowd) -> None:
        self._pair = pair
        self._crowd = crowd
        self._earlier = crowd.counts
        self._clients = len(crowd.counts)
        self._owed = [0] * self._clients
        self._ticks_at: list[float] = []  # when the broadcasts of `arrival` were published
        self._probe = HealthProbe(pair.health_port, pair.health_path)
        self._kb_each: float | None = None
        self._idle_percent: float | None = None
        self._start_clocks()

    async def play(self, script: Callable[[Self], Awaitable[None]], timeout_s: float) -> Outcome:
        """A scene that fails or outlasts `timeout_s` has an outcome too, which says how far it got."""
        failure = ""
        try:
            async with asyncio.timeout(timeout_s):
                await script(self)
        except* (majula.MajulaError, ConnectionError, StartFailed) as errors:
            failure = repr(errors.exceptions[0])
        except* TimeoutError:
            failure = f"not finished within {timeout_s:g} s"
            if complaints := text_of(self._crowd.log).splitlines():
                failure += f" (the crowd's last error: {complaints[-1]})"
        reading = self._meter.read()
        far_cpu_s = self._far_meter.read().server_s
        await asyncio.sleep(_LINGER_S)
        counts = await self._read()
        shed = 0
        try:
            shed = await self._pair.count_shed()
        except majula.MajulaError as error:
            failure = failure or f"the metrics could not be read: {error}"
        active_s = max(max(count.subscribed_at, count.received_at) for count in counts) - self._began_at
        return Outcome(
            tally=tally(counts, self._owed_to(counts)),
            duration_s=reading.wall_s if failure or active_s <= 0 else active_s,
            # The clock of a process ends with it.
            cpu_s=reading.server_s if set(self._pids) <= set(self._pair.pids()) else None,
            far_cpu_s=far_cpu_s,
            crowd_cpu_s=reading.partner_s,
            others_cores=max(0.0, reading.others_cores - far_cpu_s / reading.wall_s),
            deaths=self._pair.new_deaths(),
            shed=shed,
            health_s=max(self._probe.times_s, default=None),
            health_failures=self._probe.failures,
            kb_each=self._kb_each,
            idle_percent=self._idle_percent,
            failure=failure,
        )

    async def join(self) -> None:
        await self._pair.until_linked()
        empty_mb = machine.pss_mb(self._pair.pids())
        await self._read()
        self._start_clocks()
        async with self._probe.running():
            await self._until(are_in)
            await self._pair.until_linked()
        self._kb_each = 1_000 * (machine.pss_mb(self._pair.pids()) - empty_mb) / self._clients

    async def idle(self, empty: Pair) -> None:
        """Compare with a pair without clients, in the same seconds. Nothing is probed, because that would cost CPU."""
        await empty.until_linked()
        await asyncio.sleep(_CALM_S)
        self._start_clocks()
        empty_meter = Meter(empty.pids(), [])
        await asyncio.sleep(IDLE_S)
        reading = self._meter.read()
        self._idle_percent = 100 * (reading.server_s - empty_meter.read().server_s) / reading.wall_s

    async def broadcast(self) -> None:
        """Each message waits until all have the one before, so that no server can write two at once. Nothing is probed."""
        async with self._pair.connect(NEAR) as client:
            self._start_clocks()
            for number in range(BROADCASTS):
                self._owed = [number + 1] * self._clients
                await self._deliver(client, [_SHARED])

    async def burst(self) -> None:
        self._owed = [BURST_MESSAGES] * self._clients
        await self._burst(NEAR, [_SHARED] * BURST_MESSAGES)

    async def far(self) -> None:
        self._owed = [BURST_MESSAGES] * self._clients
        await self._burst(FAR, [_SHARED] * BURST_MESSAGES)

    async def topics(self) -> None:
        self._owed = [TOPICS] * self._clients
        await self._burst(NEAR, [f"prices.p{number}" for number in range(TOPICS)])

    async def personal(self) -> None:
        users = min(TOPICS, self._clients)
        self._owed[:users] = [PERSONAL_MESSAGES] * users
        await self._burst(NEAR, _personal_topics(users) * PERSONAL_MESSAGES)

    async def restart(self) -> None:
        """After its return, each client gets a message by each of its subscriptions."""
        self._restart_server()
        async with self._probe.running():
            await self._until(self._have_returned)
            async with self._pair.connect(NEAR) as client:
                self._owed = [2] * self._clients
                await self._deliver(client, [_SHARED, *_personal_topics(self._clients)])
            await self._pair.until_linked()

    async def arrival(self) -> None:
        """The broadcasts go on until all are in, and one more follows."""
        await self._pair.until_linked()
        async with self._pair.connect(NEAR) as client, asyncio.TaskGroup() as tasks:
            await self._read()
            self._start_clocks()
            async with self._probe.running():
                arriving = tasks.create_task(self._until(are_in))
                while not arriving.done():
                    number = len(self._ticks_at)
                    await asyncio.sleep(self._began_at + number * _TICK_S - time.monotonic())
                    self._ticks_at.append(time.monotonic())
                    await self._publish(client, _SHARED, number)
                await self._until(self._are_served)

    def _restart_server(self) -> None:
        # The restart itself costs each client one connection.
        self._earlier = [msgspec.structs.replace(count, cut_off=count.cut_off + 1) for count in self._earlier]
        self._pair.restart()  # not in a thread: the processes of a scope end with the thread that has started them

    async def _burst(self, server: int, topics: Sequence[str]) -> None:
        async with self._pair.connect(server) as client:
            self._start_clocks()
            async with self._probe.running():
                await self._deliver(client, topics)

    async def _deliver(self, client: Any, topics: Sequence[str]) -> None:
        for number, topic in enumerate(topics):
            await self._publish(client, topic, number)
        await self._until(self._are_served)

    async def _publish(self, client: Any, topic: str, number: int) -> None:
        await client.publish(topic, self._pair.payload(_price(number)))

    async def _until(self, is_true: Callable[[Sequence[Count]], bool]) -> None:
        while True:
            await asyncio.sleep(_POLL_S)
            if is_true(await self._read()):
                return

    async def _read(self) -> list[Count]:
        """The counts since the scene began."""
        await self._crowd.read()
        return [count.since(earlier) for count, earlier in zip(self._crowd.counts, self._earlier, strict=True)]

    def _have_returned(self, counts: Sequence[Count]) -> bool:
        return all(count.subscribed_at > self._began_at for count in counts)

    def _are_served(self, counts: Sequence[Count]) -> bool:
        return are_served(counts, self._owed_to(counts))

    def _owed_to(self, counts: Sequence[Count]) -> list[int]:
        return [owed_to_newcomer(count, self._ticks_at) for count in counts] if self._ticks_at else self._owed

    def _start_clocks(self) -> None:
        self._pids = self._pair.pids()
        self._meter = Meter(self._pids, [self._crowd.pid])
        self._far_meter = Meter(self._pair.far_pids(), [])
        self._began_at = time.monotonic()


class FollowScene(Scene):
    """One step of the scene `follow`. All messages come from the log's node. Steps whose CPU is compared are not probed."""

    async def rest(self) -> None:
        await asyncio.sleep(_REST_S)

    async def publish_singly(self) -> None:
        async with self._pair.connect(FAR) as client:
            await self._send_singly(client.publish)

    async def append_singly(self) -> None:
        async with self._pair.connect(FAR) as client:
            await self._send_singly(client.store(LOG).append)

    async def publish_burst(self) -> None:
        async with self._measured_burst() as (client, prices):
            for price in prices:
                await client.publish(ROOM, price)

    async def append_burst(self) -> None:
        async with self._measured_burst() as (client, prices), asyncio.TaskGroup() as tasks:
            for price in prices:
                tasks.create_task(client.store(LOG).append(ROOM, price))

    async def append_many(self) -> None:
        async with self._measured_burst() as (client, prices), asyncio.TaskGroup() as tasks:
            messages = [majula.NewMessage(ROOM, price) for price in prices]
            for first in range(0, len(messages), _MESSAGES_PER_CALL):
                tasks.create_task(client.store(LOG).append_many(messages[first : first + _MESSAGES_PER_CALL]))

    async def restart(self) -> None:
        """Each follower is owed every confirmed message. A thread appends them, because the restart blocks this loop."""
        stop = threading.Event()
        appending = asyncio.get_running_loop().run_in_executor(None, asyncio.run, self._append_until(stop))
        try:
            await self._until(lambda counts: all(count.received for count in counts))
            self._restart_server()
            async with self._probe.running():
                await self._until(self._have_returned)
                confirmed = self._owed
                await self._until(lambda counts: are_served(counts, confirmed))
        finally:
            stop.set()
            await appending
        await self._until(self._are_served)

    async def _append_until(self, stop: threading.Event) -> None:
        async with self._pair.connect(FAR) as client:
            confirmed = 0
            while not stop.is_set():
                await asyncio.sleep(self._began_at + confirmed * _TICK_S - time.monotonic())
                await client.store(LOG).append(ROOM, _price(confirmed))
                confirmed += 1
                self._owed = [confirmed] * self._clients

    async def _send_singly(self, send: Callable[[str, object], Awaitable[object]]) -> None:
        self._start_clocks()
        for number in range(BROADCASTS):
            self._owed = [number + 1] * self._clients
            await send(ROOM, _price(number))
            await self._until(self._are_served)

    @contextlib.asynccontextmanager
    async def _measured_burst(self) -> AsyncIterator[tuple[Any, list[object]]]:
        """Yield a client and the payloads to send, and then wait until all followers have them."""
        self._owed = [BURST_MESSAGES] * self._clients
        async with self._pair.connect(FAR) as client:
            self._start_clocks()
            yield client, [_price(number) for number in range(BURST_MESSAGES)]
            await self._until(self._are_served)


def _price(number: int) -> object:
    """About 85 bytes of JSON. The time makes each message new to the server's caches."""
    return {"mark": f"{MARK}{number}", "price": 101.5 + number, "name": "a bolt", "tags": ["a", "b"], "at": time.time()}


def _personal_topics(users: int) -> list[str]:
    return [f"user.u{user}.news" for user in range(users)]
