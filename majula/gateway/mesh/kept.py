"""Keeps the FORWARDs that a gateway has lately sent to other nodes, or holds for absent ones. `resending` copies them from here.

Nothing is acknowledged while a path works. So a frame is dropped when it is too old, or when the memory limit is reached.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Container, Iterator, Mapping
from heapq import merge
from itertools import takewhile
from math import ceil, inf
from operator import attrgetter
from typing import Final, NamedTuple

from majula.gateway.mesh.peers import RemoteGateway, common_nodes
from majula.system.memory import budget

MAX_KEPT_BYTES: Final = max(budget(32 << 20), 16 << 20)
"""On every machine, a link holds 4 to 12 MiB for a stalled neighbour. The limit covers that, and the shares of other targets."""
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
        # The bytes that were added in this period and in the one before. Those frames are the recent ones.
        self.period_bytes = 0
        self.previous_period_bytes = 0


class KeptFrames:
    """The kept frames of one gateway. Publications stay for `catch_up_s` beyond being recent, and other frames do not.

    Args:
        reachable: the nodes that can be reached. The caller keeps it up to date.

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

    # --- adding and finding frames

    def add(self, target: Target, sequence: int, forward: bytes) -> None:
        """Keep a FORWARD. Its number is higher than those before it for this target."""
        history = self._histories.get(target)
        if history is None:
            history = _History()
            self._histories[target] = history
            if self.age_at == inf:
                self.age_at = 0.0  # Senders do not read the clock, so the timer begins the first period.

        history.frames[sequence] = forward
        size = len(forward) + _ENTRY_BYTES
        history.bytes += size
        history.period_bytes += size
        self.bytes += size
        if self.bytes > MAX_KEPT_BYTES:
            self._evict()

    def discard(self, remote: RemoteGateway, sequence: int) -> None:
        """Drop one FORWARD for a gateway, if it is still kept."""
        history = self._histories.get(remote)
        if history is not None and sequence in history.frames:
            self._remove(history, sequence)

    def discard_all(self, remote: RemoteGateway) -> None:
        """Drop all FORWARDs for a gateway."""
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
            for node in common_nodes(destinations, nodes):
                last_sequence = next(reversed(history.frames))
                newest[node] = max(newest[node], last_sequence)
        return newest

    def publications_after(self, received: Mapping[str, int]) -> Iterator[LackedFrame]:
        """Return the publications that nodes lack, in order. `received` has the last number that each node has got."""
        by_target = []
        for destinations, history in self._publications():
            received_here = {node: received[node] for node in common_nodes(destinations, received)}
            if received_here:
                by_target.append(_frames_after(history, received_here))
        return merge(*by_target, key=attrgetter("sequence"))

    # --- the limits of age and memory

    def age(self, catch_up_s: float, now: float) -> None:
        """End a period, and drop the frames that are too old."""
        # If the process was stopped, the timer comes several periods late.
        missed_periods = 0
        if self.age_at:
            missed_periods = int((now - self.age_at) // KEPT_S)

        for target, history in self._histories.items():
            kept_periods = 1
            if isinstance(target, tuple):
                kept_periods += ceil(catch_up_s / KEPT_S)
            # That many periods empty the history, so a stop of a month takes no more work.
            for _ in range(1 + min(missed_periods, kept_periods)):
                self._end_period(history, kept_periods)
        self._drop_empty()

        self.age_at = inf
        if self._histories:
            self.age_at = now + KEPT_S

    def _end_period(self, history: _History, kept_periods: int) -> None:
        history.period_ends.append(next(reversed(history.frames), 0))
        history.previous_period_bytes = history.period_bytes
        history.period_bytes = 0

        # Several periods expire at once if `catch_up_s` was lowered.
        last_expired = 0
        while len(history.period_ends) > kept_periods:
            last_expired = history.period_ends.popleft()
        expired = list(takewhile(lambda sequence: sequence <= last_expired, history.frames))
        for sequence in expired:
            self._remove(history, sequence)

    def _evict(self) -> None:
        """Drop the oldest frames of the targets that have the most, so that a flood to one node costs the others nothing.

        Reachable nodes need their recent frames for the next move, so these get up to 14/16 of the limit. The frames for outages
        share what is left, up to 15/16 of the limit. The rest stays free, so that the next frame causes no further eviction.
        """
        needed = {history: self._needed_bytes(target, history) for target, history in self._histories.items()}
        first_shares = _fair_shares(needed, MAX_KEPT_BYTES * 14 // 16)
        # Older frames are of no use to a target that loses recent ones.
        wanted = {history: history.bytes - size for history, size in needed.items() if first_shares[history] == size}
        spare_bytes = MAX_KEPT_BYTES * 15 // 16 - sum(first_shares.values())
        second_shares = self._share_spare_bytes(wanted, spare_bytes)

        for history, first_share in first_shares.items():
            limit_bytes = first_share + second_shares.get(history, 0)
            oldest_first = iter(list(history.frames))
            while history.bytes > limit_bytes:
                self._remove(history, next(oldest_first))
        self._drop_empty()

    def _share_spare_bytes(self, wanted: Mapping[_History, int], spare_bytes: int) -> dict[_History, int]:
        """Divide the memory for outages among the histories."""
        # Lagging nodes have a claim to half of it, because the older frames of all other nodes have most likely arrived.
        lagging = self.lagging_nodes()
        lacked = [history for destinations, history in self._publications() if common_nodes(destinations, lagging)]
        claims = _fair_shares({history: wanted.get(history, 0) for history in lacked}, spare_bytes // 2)

        unmet = {history: size - claims.get(history, 0) for history, size in wanted.items()}
        shares = _fair_shares(unmet, spare_bytes - sum(claims.values()))
        return {history: share + claims.get(history, 0) for history, share in shares.items()}

    def _needed_bytes(self, target: Target, history: _History) -> int:
        """Return the bytes that a target needs for the next move of its path."""
        if isinstance(target, tuple) and not any(node in self._reachable for node in target):
            return 0
        # The counts of the periods include frames that have been dropped since.
        return min(history.bytes, history.period_bytes + history.previous_period_bytes)

    def _publications(self) -> Iterator[tuple[tuple[str, ...], _History]]:
        return ((target, history) for target, history in self._histories.items() if isinstance(target, tuple))

    def _remove(self, history: _History, sequence: int) -> None:
        size = len(history.frames.pop(sequence)) + _ENTRY_BYTES
        history.bytes -= size
        self.bytes -= size

    def _drop_empty(self) -> None:
        self._histories = {target: history for target, history in self._histories.items() if history.frames}


def _fair_shares(wanted: Mapping[_History, int], available_bytes: int) -> dict[_History, int]:
    """Divide the bytes equally. If a history wants less than its part, the others share the difference."""
    shares: dict[_History, int] = {}
    for history in sorted(wanted, key=wanted.__getitem__):
        equal_part = available_bytes // (len(wanted) - len(shares))
        shares[history] = min(wanted[history], equal_part)
        available_bytes -= shares[history]
    return shares


def _frames_after(history: _History, received: Mapping[str, int]) -> Iterator[LackedFrame]:
    """Return the frames of one history that any of these nodes lacks, the oldest first."""
    # The search begins at the newest frame, so that a short gap in a long history is cheap.
    lowest = min(received.values())
    lacked = list(takewhile(lowest.__lt__, reversed(history.frames)))
    for sequence in reversed(lacked):
        destinations = tuple(node for node, last in received.items() if sequence > last)
        yield LackedFrame(sequence, destinations, history.frames[sequence])
