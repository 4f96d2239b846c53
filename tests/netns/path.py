"""One direction of an impaired wire: what happens to each packet, and when. No clock, no socket: `offer`, then `due`.

A packet first waits its turn at the wire's rate (a queue with an end: what does not fit is lost), then travels. Random numbers
come from a seed, four a packet whatever happens to it, so that one setting does not change what another does to later packets.
"""

from __future__ import annotations

import heapq
from random import Random

import msgspec


class Impairment(msgspec.Struct, frozen=True, kw_only=True):
    """What a direction does to packets. The default does nothing.

    Attributes:
        delay_ms: on the way.
        jitter_ms: up to so much more, evenly drawn; packets keep their order.
        loss, duplicate, reorder: shares of packets, 0 to 1. A duplicate follows at once. A reordered packet takes
            `reorder_ms` longer, and is overtaken meanwhile.
        rate_bit_s: 0 is no limit. queue_bytes: what may wait for its turn at that rate.
    """

    delay_ms: float = 0.0
    jitter_ms: float = 0.0
    loss: float = 0.0
    duplicate: float = 0.0
    reorder: float = 0.0
    reorder_ms: float = 5.0
    rate_bit_s: float = 0.0
    queue_bytes: int = 256 * 1024


class Counts(msgspec.Struct, kw_only=True):
    """Packets so far: offered, lost by chance, lost for want of room, duplicated, reordered, delivered (duplicates included)."""

    offered: int = 0
    lost: int = 0
    overflowed: int = 0
    duplicated: int = 0
    reordered: int = 0
    delivered: int = 0


_TRAVELLING = 100_000
"""Packets on the way at most; more are lost as for want of room, so that no setting makes the device eat memory."""


class Path:
    """See the module. `seed` may be any text."""

    def __init__(self, seed: str) -> None:
        self.impairment = Impairment()
        self.counts = Counts()
        self._random = Random(seed)
        self._travelling: list[tuple[float, int, bytes]] = []
        self._free_at = self._last_due_at = 0.0

    def offer(self, packet: bytes, now: float) -> None:
        """A packet enters at `now` (seconds)."""
        it, counts, draw = self.impairment, self.counts, self._random.random
        is_lost, is_doubled, is_late = draw() < it.loss, draw() < it.duplicate, draw() < it.reorder
        jitter_s = draw() * it.jitter_ms / 1e3
        counts.offered += 1
        if is_lost:
            counts.lost += 1
            return
        begin = max(now, self._free_at)
        took_s = len(packet) * 8 / it.rate_bit_s if it.rate_bit_s else 0.0
        waiting_bytes = (begin - now) * it.rate_bit_s / 8
        if waiting_bytes + len(packet) > it.queue_bytes or len(self._travelling) >= _TRAVELLING:
            counts.overflowed += 1
            return
        self._free_at = begin + took_s
        due_at = self._free_at + it.delay_ms / 1e3 + jitter_s
        if is_late:
            counts.reordered += 1
            due_at += it.reorder_ms / 1e3
        else:
            due_at = self._last_due_at = max(due_at, self._last_due_at)
        if is_doubled:
            counts.duplicated += 1
        for _ in range(2 if is_doubled else 1):
            heapq.heappush(self._travelling, (due_at, counts.offered, packet))

    def due(self, now: float) -> list[bytes]:
        """The packets that arrive by `now`, in order."""
        arrived: list[bytes] = []
        while self._travelling and self._travelling[0][0] <= now:
            arrived.append(heapq.heappop(self._travelling)[2])
        self.counts.delivered += len(arrived)
        return arrived

    def next_deadline(self) -> float:
        """When the next packet arrives; infinity: none is on the way."""
        return self._travelling[0][0] if self._travelling else float("inf")

    def impair(self, impairment: Impairment) -> None:
        """From the next packet on; what is on the way arrives as it was to."""
        self.impairment = impairment
        self._free_at = self._last_due_at = 0.0
