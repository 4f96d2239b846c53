"""Keeps publications in order when newer ones overtake older ones on a new path.

Gateways, links and the nodes on the way learn of a path at different moments, so the frames themselves tell what is missing. Each
FORWARD has a *predecessor* at each of its destinations: the number before its own, or the one that an AFTER in its body names.
A frame whose predecessor has not come waits for the sender's MOVED, and then for the copies (`resending`).
"""

from __future__ import annotations

from collections import Counter
from heapq import heappop, heappush, nlargest
from math import inf
from operator import itemgetter
from typing import Final

from majula.wire.frames import PREFIX_BYTES, TYPE_AT, find_frames
from majula.wire.mesh import AFTER_TYPE, After, decode_after

MOVED_S: Final = 1.0
"""How long frames behind a gap wait for a MOVED."""
MISSING_S: Final = 20.0
"""How long frames wait for the next copy: the new path may stall too."""
NAMED_NODES: Final = 16
"""The most nodes in an AFTER. Each destination gets all of it, so its cost would grow with the square of their number."""
_ENTRY_BYTES: Final = 128  # the memory of a waiting frame beside its bytes


class Numbering:
    """Numbers a sender's FORWARDs with publications, so that few of them need an AFTER.

    Attributes:
        count: the FORWARDs so far. No number is higher.
    """

    def __init__(self) -> None:
        self.count = 0
        self._last: dict[str, int] = {}  # by destination

    def take(self, destinations: tuple[str, ...]) -> tuple[int, After | None]:
        """Return the number of the next FORWARD to these nodes, and its AFTER if it needs one."""
        self.count += 1
        last = self._last
        predecessor = last.get(destinations[0], 0)
        is_common = len(destinations) == 1 or all(last.get(node) == predecessor for node in destinations)
        if predecessor and is_common:
            sequence = predecessor + 1
            after = None
        else:
            # No node has had so high a number.
            sequence = self.count
            after = self._after(destinations)
        for node in destinations:
            last[node] = sequence
        return sequence, after

    def forget(self, node: str) -> None:
        """Earlier FORWARDs are not sent to this node again, so the next one must not wait for them."""
        self._last.pop(node, None)

    def _after(self, destinations: tuple[str, ...]) -> After:
        numbers = {node: self._last.get(node, 0) for node in destinations}
        others = min(numbers.values())
        if len(numbers) > NAMED_NODES:
            usual, nodes = Counter(numbers.values()).most_common(1)[0]
            if len(numbers) - nodes <= NAMED_NODES:
                others = usual
            else:
                # Too low a predecessor only hides a gap, but too high a one would make a node wait.
                numbers = dict(nlargest(NAMED_NODES, numbers.items(), key=itemgetter(1)))
        return After(others, {node: number for node, number in numbers.items() if number != others})


def read_predecessor(node: str, sequence: int, body: bytes) -> int:
    """Return the number of the FORWARD that must come to `node` before this one.

    Raises:
        ProtocolError: the body is malformed.
    """
    spans = find_frames(body, 0, len(body))
    if not spans or body[TYPE_AT] != AFTER_TYPE:
        return sequence - 1
    after = decode_after(body[PREFIX_BYTES : spans[0][1]])
    return after.nodes.get(node, after.others)


class Reordering:
    """The waiting publications of one sender.

    Args:
        delivered: the number of its last delivered FORWARD.

    Attributes:
        until: when to give the missing ones up.
        extended_s: how long the wait has been extended since the last progress, while the path worked.
    """

    def __init__(self, delivered: int, now: float) -> None:
        self.until = now + MOVED_S
        self.extended_s = 0.0
        self.bytes = 0
        self._delivered = delivered
        self._last = 0  # the number up to which copies are awaited
        self._waiting: list[tuple[int, int, bytes]] = []  # a heap of number, predecessor and body

    @property
    def is_done(self) -> bool:
        return self._delivered >= self._last and not self._waiting

    def moved(self, last: int, now: float) -> None:
        """The sender's path has moved after this number."""
        self._last = max(self._last, last)
        self.until = now + MISSING_S

    def receive(self, sequence: int, predecessor: int, body: bytes, now: float, *, is_copy: bool) -> list[tuple[int, bytes]]:
        """Take a frame. Returns those to deliver now, in order; a number may occur twice."""
        if sequence > self._last and not is_copy:
            predecessor = max(predecessor, self._last)  # An AFTER names few nodes, and may have left this one out.
        heappush(self._waiting, (sequence, predecessor, body))
        self.bytes += len(body) + _ENTRY_BYTES
        ready = []
        if predecessor <= self._delivered:
            ready = self._take(sequence)

        # Only progress extends the wait. New publications keep coming even if no copy ever does.
        if ready or is_copy:
            self.extended_s = 0.0
            if max(sequence, self._delivered) < self._last:
                self.until = now + MISSING_S  # More copies follow.
            else:
                self.until = now + MOVED_S
        return ready

    def take_all(self) -> list[tuple[int, bytes]]:
        """Stop waiting, and return all frames in order."""
        return self._take(inf)

    def _take(self, last: float) -> list[tuple[int, bytes]]:
        """Return the frames up to this number, and those that follow them without a gap."""
        taken = []
        while self._waiting:
            sequence, predecessor, body = self._waiting[0]
            if sequence > last and predecessor > self._delivered:
                break
            heappop(self._waiting)
            self.bytes -= len(body) + _ENTRY_BYTES
            self._delivered = sequence
            taken.append((sequence, body))
        return taken
