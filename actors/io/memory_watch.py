"""Measures the memory of the node for a role with many connections, gives memory back, and lets the role shed.

The rules are in `majula.shedding`. The pause between two looks follows the room that is left, so an idle node on a large machine
looks once a second, and no code on the path of a message has to count.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterable
from math import inf
from typing import Final

from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.heap import HEAP
from majula.rates import EventThrottle, next_tick
from majula.shedding import SHORT, WATCHING, Holding, Shedding
from majula.system.memory import container_bytes, mark_bytes
from majula.system.node_memory import NodeMemory
from majula.system.process import trim_memory

# A process gets new pages from the kernel no faster than this. The next look comes before it could reach this share of the mark.
_GROWTH_BYTES_PER_S: Final = 2 << 30
_LATEST_SHARE: Final = 1.2
_SHORTEST_PAUSE_S: Final = 0.02
_PAUSE_FACTOR: Final = 4
_SLOW_PAUSE_S: Final = 0.1

# A census takes 3 ms for each process. Far from the mark it is not worth that, so only the container's limit is read each time.
_CENSUS_S: Final = 30.0
_CENSUS_SHARE: Final = 0.25
_FEW_PROCESSES: Final = 2
_RARE_CENSUS_S: Final = 600.0
_CENSUS_SOON_S: Final = 1.0

# Fewer connections leave too little behind for a collection.
_ENDED_CONNECTIONS: Final = 32


class MemoryWatch:
    """The watch of one actor.

    Args:
        holdings: returns what the actor's connections hold.
        connections: returns how many it has.
    """

    def __init__(
        self, actor: MajulaActor, shedding: Shedding, *, holdings: Callable[[], Iterable[Holding]], connections: Callable[[], int]
    ) -> None:
        self._actor = actor
        self._shedding = shedding
        self._holdings = holdings
        self._connections = connections
        self._throttle = EventThrottle()

        # `start` takes the first census.
        self._memory: NodeMemory
        self._timer: asyncio.TimerHandle | None = None
        self._container_bytes = 0
        self._processes = 0
        self._limit_bytes = 0
        self._census_at = inf
        self._needed_census_at = -inf  # from then on it is not left out

        self._other_bytes = 0
        self._others_at = -inf  # when the other processes are measured next
        self._last_connections = 0
        self._max_connections = 0  # since the last collection

    async def start(self, limit_bytes: int) -> None:
        """Begin to watch. `limit_bytes` is the key `limits.memory_bytes`."""
        self._limit_bytes = limit_bytes
        await self._take_census()
        self._shedding.measure = self._measure
        self._on_timer()

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def apply_limit(self, limit_bytes: int) -> None:
        """Follow a changed `limits.memory_bytes`."""
        self._limit_bytes = limit_bytes
        self._shedding.mark_bytes = mark_bytes(limit_bytes, self._container_bytes, processes=self._processes)

    def roles_changed(self) -> None:
        """Look for new processes soon."""
        self._census_at = min(self._census_at, self._actor.loop.time() + _CENSUS_SOON_S)
        self._needed_census_at = -inf

    async def _take_census(self) -> None:
        now = self._actor.loop.time()
        if now >= self._needed_census_at or self._processes <= _FEW_PROCESSES or self._shedding.is_above(_CENSUS_SHARE):
            self._needed_census_at = now + _RARE_CENSUS_S
            self._memory = await asyncio.to_thread(NodeMemory)
            self._processes = self._memory.processes
        self._container_bytes = await asyncio.to_thread(container_bytes)
        self.apply_limit(self._limit_bytes)
        self._others_at = -inf

    def _measure(self, share: float) -> None:
        """Measure this process anew. From this share on, freed memory is given back first, so that nothing is shed for it."""
        shedding = self._shedding
        shedding.used_bytes = self._memory.own_bytes() + self._other_bytes
        if shedding.is_above(share):
            trim_memory()
            shedding.used_bytes = self._memory.own_bytes() + self._other_bytes

    def _on_timer(self) -> None:
        loop = self._actor.loop
        began_at = time.perf_counter()
        try:
            self._look(loop.time())
        except Exception as error:
            # The loop would only log the exception, but it must end the actor.
            self._actor.crash(error)
            return
        now = loop.time()
        # Thousands of connections make a look slow. It must leave the loop most of its time.
        pause_s = max(self._pause_s(), min(_PAUSE_FACTOR * (time.perf_counter() - began_at), _SLOW_PAUSE_S))
        self._timer = loop.call_at(now + pause_s if pause_s < 1.0 else next_tick(now), self._on_timer)

    def _pause_s(self) -> float:
        shedding = self._shedding
        if not shedding.mark_bytes:
            return _CENSUS_S
        room_bytes = shedding.mark_bytes * _LATEST_SHARE - shedding.used_bytes
        return max(_SHORTEST_PAUSE_S, room_bytes / _GROWTH_BYTES_PER_S)

    def _look(self, now: float) -> None:
        shedding = self._shedding
        if now >= self._census_at:
            self._census_at = now + _CENSUS_S
            self._actor.spawn(self._take_census(), name="memory.census")
        if now >= self._others_at or shedding.is_above(WATCHING):
            shedding.socket_bytes = self._memory.socket_bytes()
            self._other_bytes = self._memory.other_bytes() + shedding.socket_bytes
            self._others_at = now + max(1.0, self._pause_s())
        self.collect_after_ends(now)
        self._measure(SHORT)

        freed_bytes = shedding.shed(self._holdings() if shedding.is_above(WATCHING) else (), now)
        if freed_bytes and (occurrences := self._throttle.occurred("shed", now)):
            figures = {"used_bytes": shedding.used_bytes, "mark_bytes": shedding.mark_bytes, "freed_bytes": freed_bytes}
            self._actor.event("memory.shed", **figures, repeated=occurrences - 1)
            self._actor.findings_changed()

    def collect_after_ends(self, now: float) -> None:
        """Collect what ended connections have left in cycles.

        A collection takes longer the more connections there are. So it waits until half of them have gone and no more are going,
        unless memory is short. A crowd that arrives or stays causes none.
        """
        connections = self._connections()
        are_leaving = connections < self._last_connections
        self._last_connections = connections
        self._max_connections = max(self._max_connections, connections)
        ended = self._max_connections - connections
        is_peak_over = ended >= connections and not are_leaving
        if ended >= _ENDED_CONNECTIONS and (is_peak_over or self._shedding.is_above(SHORT)) and HEAP.try_collect(now):
            self._max_connections = connections
