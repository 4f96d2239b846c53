"""How much the streams of one role may have under way to a node.

That is what the path holds (its rate times its shortest round trip), and a *moment* more: what it carries in a quarter of a
second. The moment waits in a link, so the path is never idle, and the rate can grow. It is short on a slow path, where a new
stream would otherwise wait for seconds. A path that is not measured, or was idle, begins with 64 KiB.

What waits for all nodes behind one next hop is bounded too, because links drop what exceeds their queues.
"""

from __future__ import annotations

from math import inf
from typing import Final

from majula.rates import FadingSum
from majula.stream.limits import TURN_BYTES
from majula.wire.mesh import BULK

RATE_S: Final = 0.25
"""The time over which rates are measured, roughly."""
_MOMENT_BYTES: Final = 2 << 20
"""The longest moment. It keeps a path on loopback busy while processes wait for a processor."""
_TURNS: Final = 8  # in a moment: 8 KiB each on a slow path, 256 KiB on a fast one
SHORT_BYTES: Final = TURN_BYTES // _TURNS
"""The shortest turn."""
_CURRENT_S: Final = 0.005  # a rate hardly fades in this time


class Hop:
    """The next hop on the way to some nodes. waiting_bytes: under way to them, beyond what their paths hold."""

    __slots__ = ("is_congested", "waiting_bytes")

    def __init__(self) -> None:
        self.waiting_bytes = 0
        self.is_congested = False


class Flight:
    """The bytes that are under way to one node, on one path."""

    __slots__ = ("_hop", "_moment_until", "_path_bytes", "_recent", "_shortest_s", "_waiting_bytes", "turn_bytes", "under_way")

    def __init__(self, hop: Hop) -> None:
        self._hop = hop
        self.under_way = self._path_bytes = self._waiting_bytes = 0
        self._recent = FadingSum(RATE_S)
        self._shortest_s = inf
        self.turn_bytes = SHORT_BYTES
        """An eighth of the last moment that was computed."""
        self._moment_until = -inf

    def count(self, more_bytes: int) -> None:
        """Add to the bytes under way; a negative number subtracts."""
        self.under_way += more_bytes
        waiting_bytes = self.under_way - self._path_bytes if self.under_way > self._path_bytes else 0
        self._hop.waiting_bytes += waiting_bytes - self._waiting_bytes
        self._waiting_bytes = waiting_bytes

    def try_add(self, size: int, hop_bytes: int, now: float) -> bool:
        """`count` a short write, if half of the room stays free in either lane. False: it must wait for a `turn`."""
        moment_bytes = _TURNS * self.turn_bytes if now < self._moment_until else self.moment_bytes(now)
        hop = self._hop
        if hop.is_congested or 2 * (self._waiting_bytes + size) > moment_bytes or 4 * (hop.waiting_bytes + size) > hop_bytes:
            return False
        self.count(size)
        return True

    def round_trip(self, seconds: float) -> None:
        """Bytes were acknowledged so long after they were sent."""
        self._shortest_s = min(self._shortest_s, seconds)

    def delivered(self, count: int, now: float) -> None:
        """Note that `count` bytes were acknowledged."""
        self._recent.add(count, now)

    def in_round_trip(self, recent_bytes: float, least_s: float = 0.0) -> int:
        """What moves in one round trip, or in `least_s` if that is longer, if `recent_bytes` move in `RATE_S`."""
        return 0 if self._shortest_s == inf else int(recent_bytes * max(self._shortest_s, least_s) / RATE_S)

    def moment_bytes(self, now: float) -> int:
        """What the path carries in a moment, or in a round trip if that is longer."""
        recent_bytes = self._recent.add(0, now)
        self._path_bytes = self.in_round_trip(recent_bytes)
        moment_bytes = min(max(TURN_BYTES, int(recent_bytes), self._path_bytes), _MOMENT_BYTES)
        self.turn_bytes = moment_bytes // _TURNS
        self._moment_until = now + _CURRENT_S
        return moment_bytes

    def turn(self, lane: int, hop_bytes: int, now: float) -> tuple[int, bool]:
        """How much the next stream may send, and whether half of the room is taken, so that others wait for its ACK too.

        The bulk lane leaves a quarter of the room to the interactive one.
        """
        moment_bytes = self.moment_bytes(now)
        self.count(0)
        if lane != BULK:
            limit_bytes = moment_bytes + moment_bytes // 3
        elif self._hop.is_congested:
            return 0, True
        else:
            limit_bytes = moment_bytes
            hop_bytes = hop_bytes - hop_bytes // 4
        room = min(limit_bytes - self._waiting_bytes, hop_bytes - self._hop.waiting_bytes)
        turn_bytes = min(moment_bytes, hop_bytes) // _TURNS
        has_room = room >= turn_bytes or self.under_way < self._path_bytes
        return turn_bytes if has_room else 0, 2 * room < limit_bytes
