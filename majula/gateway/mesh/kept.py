"""The FORWARDs that a gateway has lately sent to other nodes, or holds for absent ones. `resending` takes its copies from here.

Nothing is acknowledged while a path works, so frames leave only by their age, or to make room.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Container, Iterator, Mapping
from heapq import merge
from itertools import takewhile
from math import ceil, inf
from operator import attrgetter
from typing import Final, NamedTuple

from majula.gateway.mesh.peers import RemoteGateway, among
from majula.system.memory import budget

MAX_KEPT_BYTES: Final = max(budget(32 << 20), 16 << 20)
"""A link takes 4 to 12 MiB for a stalled neighbour, on every machine. The other targets have their shares too."""
KEPT_S: Final = 20.0
"""A frame is *recent* for this time, and at most twice as long. A link that has been silent for longer has usually ended."""
# The memory of a kept frame beside its bytes.
_ENTRY_BYTES: Final = 128

Target = RemoteGateway | tuple[str, ...]
"""The gateway of a unicast, or the sorted destinations of publications. These stay the same when their route changes."""


class LackedFrame(NamedTuple):
    """A FORWARD with publications, and the nodes that lack it."""

    sequence: int
    destinations: tuple[str, ...]
    forward: bytes


class _History:
    """The FORWARDs for one target."""

    __slots__ = ("bytes", "frames", "period_bytes", "period_ends", "previous_period_bytes")

    def __init__(self) -> None:
        self.frames: dict[int, bytes] = {}  # by their numbers, the oldest first
        self.bytes = 0
        # Frames have no timestamps. They age by periods of `KEPT_S`, and this is the newest number at the end of each.
        self.period_ends: deque[int] = deque()
        self.period_bytes = 0
        self.previous_period_bytes = 0


class KeptFrames:
    """The kept frames of one gateway. Publications stay for `catch_up_s` beyond being recent, and other frames do not.

    Args:
        reachable: the nodes that can be reached, as they change.

    Attributes:
        age_at: when to call `age`.
        lagging_nodes: returns the nodes that are known or likely to lack publications.
    """

    def __init__(self, reachable: Container[str]) -> None:
        self.bytes = 0
        self.age_at = inf
        self.lagging_nodes: Callable[[], Collection[str]] = tuple
        self._reachable = reachable
        self._histories: dict[Target, _History] = {}

    def add(self, target: Target, sequence: int, forward: bytes) -> None:
        """Keep a FORWARD. Its number is higher than those before it for this target."""
        history = self._histories.get(target)
        if history is None:
            history = self._histories[target] = _History()
            if self.age_at == inf:
                self.age_at = 0.0  # Senders do not read the clock, so the timer begins the first period.
        history.frames[sequence] = forward
        size = len(forward) + _ENTRY_BYTES
        history.bytes += size
        history.period_bytes += size
        self.bytes += size
        if self.bytes > MAX_KEPT_BYTES:
            self._make_room()

    def discard(self, remote: RemoteGateway, sequence: int) -> None:
        history = self._histories.get(remote)
        if history is not None and sequence in history.frames:
            self._remove(history, sequence)

    def discard_all(self, remote: RemoteGateway) -> None:
        history = self._histories.pop(remote, None)
        if history is not None:
            self.bytes -= history.bytes

    def unicasts(self, remote: RemoteGateway) -> Mapping[int, bytes]:
        """Return the FORWARDs for one gateway by their numbers, the oldest first."""
        history = self._histories.get(remote)
        if history is None:
            return {}
        return history.frames

    def last_publications(self, nodes: Collection[str]) -> dict[str, int]:
        """Return the number of the newest publication to each of these nodes, or 0 if none is kept."""
        newest = dict.fromkeys(nodes, 0)
        for destinations, history in self._publications():
            for node in among(destinations, nodes):
                newest[node] = max(newest[node], next(reversed(history.frames)))
        return newest

    def publications_after(self, received: Mapping[str, int]) -> Iterator[LackedFrame]:
        """Return the publications that nodes lack, in order. `received` has the last number that each node has got."""
        by_target = []
        for destinations, history in self._publications():
            received_here = {node: received[node] for node in among(destinations, received)}
            if received_here:
                by_target.append(_frames_after(history, received_here))
        return merge(*by_target, key=attrgetter("sequence"))

    def age(self, catch_up_s: float, now: float) -> None:
        """End a period, and drop the frames that have had their time."""
        # If the process was stopped, the timer comes several periods late.
        missed_periods = 0
        if self.age_at:
            missed_periods = int((now - self.age_at) // KEPT_S)
        for target, history in self._histories.items():
            periods = 1
            if isinstance(target, tuple):
                periods += ceil(catch_up_s / KEPT_S)
            for _ in range(1 + min(missed_periods, periods)):
                self._end_period(history, periods)
        self._drop_empty()
        self.age_at = inf
        if self._histories:
            self.age_at = now + KEPT_S

    def _end_period(self, history: _History, periods: int) -> None:
        history.period_ends.append(next(reversed(history.frames), 0))
        history.previous_period_bytes = history.period_bytes
        history.period_bytes = 0
        expired = 0
        while len(history.period_ends) > periods:
            expired = history.period_ends.popleft()
        for sequence in list(takewhile(lambda sequence: sequence <= expired, history.frames)):
            self._remove(history, sequence)

    def _make_room(self) -> None:
        """Drop the oldest frames of the targets that have the most, so that a flood to one node costs the others nothing.

        Reachable nodes need their recent frames for the next move, so these come first. The frames for outages share what is
        left, which is at least a sixteenth. Lagging nodes have a claim to half of that, because the older frames of all
        other nodes have most likely arrived.
        """
        needed = {history: self._needed_bytes(target, history) for target, history in self._histories.items()}
        first_shares = _fair_shares(needed, MAX_KEPT_BYTES * 14 // 16)
        # Older frames are of no use to a target that loses recent ones.
        spare = {history: history.bytes - size for history, size in needed.items() if first_shares[history] == size}
        second_shares = self._share_spare_room(spare, MAX_KEPT_BYTES * 15 // 16 - sum(first_shares.values()))

        for history, first_share in first_shares.items():
            limit_bytes = first_share + second_shares.get(history, 0)
            oldest = iter(list(history.frames))
            while history.bytes > limit_bytes:
                self._remove(history, next(oldest))
        self._drop_empty()

    def _share_spare_room(self, wanted: Mapping[_History, int], room_bytes: int) -> dict[_History, int]:
        lagging = self.lagging_nodes()
        lacked = [history for destinations, history in self._publications() if among(destinations, lagging)]
        claims = _fair_shares({history: wanted.get(history, 0) for history in lacked}, room_bytes // 2)
        unmet = {history: size - claims.get(history, 0) for history, size in wanted.items()}
        shares = _fair_shares(unmet, room_bytes - sum(claims.values()))
        return {history: share + claims.get(history, 0) for history, share in shares.items()}

    def _needed_bytes(self, target: Target, history: _History) -> int:
        if isinstance(target, tuple) and not any(node in self._reachable for node in target):
            return 0
        return min(history.bytes, history.period_bytes + history.previous_period_bytes)

    def _publications(self) -> Iterator[tuple[tuple[str, ...], _History]]:
        return ((target, history) for target, history in self._histories.items() if isinstance(target, tuple))

    def _remove(self, history: _History, sequence: int) -> None:
        size = len(history.frames.pop(sequence)) + _ENTRY_BYTES
        history.bytes -= size
        self.bytes -= size

    def _drop_empty(self) -> None:
        self._histories = {target: history for target, history in self._histories.items() if history.frames}


def _fair_shares(wanted: Mapping[_History, int], room_bytes: int) -> dict[_History, int]:
    """Divide the room equally. What one history does not want goes to the others."""
    shares: dict[_History, int] = {}
    for history in sorted(wanted, key=wanted.__getitem__):
        shares[history] = min(wanted[history], room_bytes // (len(wanted) - len(shares)))
        room_bytes -= shares[history]
    return shares


def _frames_after(history: _History, received: Mapping[str, int]) -> Iterator[LackedFrame]:
    # The search begins at the newest frame, so that a short gap in a long history is cheap.
    lowest = min(received.values())
    lacked = list(takewhile(lowest.__lt__, reversed(history.frames)))
    for sequence in reversed(lacked):
        destinations = tuple(node for node, last in received.items() if sequence > last)
        yield LackedFrame(sequence, destinations, history.frames[sequence])
