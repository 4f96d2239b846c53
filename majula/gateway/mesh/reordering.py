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

MOVED_TIMEOUT_S: Final = 1.0
"""How long frames behind a gap wait for a MOVED."""
COPY_TIMEOUT_S: Final = 20.0
"""How long frames wait for the next copy. It is so long because the new path may stall too."""
MAX_NAMED_NODES: Final = 16
"""An AFTER names at most so many nodes. Each of them gets all of it, so its cost grows with the square of their number."""
_ENTRY_BYTES: Final = 128  # the memory of a waiting frame beside its bytes


class Numbering:
    """Numbers a sender's FORWARDs with publications, so that few of them need an AFTER.

    Attributes:
        count: how many FORWARDs have been numbered. No number is higher than this.
    """

    def __init__(self) -> None:
        self.count = 0
        self._last: dict[str, int] = {}  # the number of the last FORWARD to each node

    def take(self, destinations: tuple[str, ...]) -> tuple[int, After | None]:
        """Return the number of the next FORWARD to these nodes, and its AFTER if it needs one."""
        self.count += 1
        last = self._last
        predecessor = last.get(destinations[0], 0)
        # The first clause saves the generator in the usual case.
        is_common = len(destinations) == 1 or all(last.get(node) == predecessor for node in destinations)

        if predecessor and is_common:
            sequence = predecessor + 1
            after = None
        else:
            # No node has got so high a number, not even a node whose last number is forgotten.
            sequence = self.count
            after = self._after(destinations)

        for node in destinations:
            last[node] = sequence
        return sequence, after

    def forget(self, node: str) -> None:
        """Let the next FORWARD to a node have no predecessor. Call it when the earlier ones will not be retransmitted."""
        self._last.pop(node, None)

    def _after(self, destinations: tuple[str, ...]) -> After:
        """Return an AFTER with the predecessors of these nodes, which names at most `MAX_NAMED_NODES` of them."""
        predecessors = {node: self._last.get(node, 0) for node in destinations}
        others = min(predecessors.values())
        if len(predecessors) > MAX_NAMED_NODES:
            usual, nodes_with_usual = Counter(predecessors.values()).most_common(1)[0]
            if len(predecessors) - nodes_with_usual <= MAX_NAMED_NODES:
                others = usual
            else:
                # The nodes that are left out get the lowest predecessor. That can hide a gap, but it makes no node wait in vain.
                predecessors = dict(nlargest(MAX_NAMED_NODES, predecessors.items(), key=itemgetter(1)))

        named = {node: predecessor for node, predecessor in predecessors.items() if predecessor != others}
        return After(others, named)


def read_predecessor(node: str, sequence: int, body: bytes) -> int:
    """Return the number of the FORWARD that must come to `node` before this one.

    Raises:
        ProtocolError: the body is malformed.
    """
    spans = find_frames(body, 0, len(body))
    if not spans or body[TYPE_AT] != AFTER_TYPE:
        return sequence - 1
    _, header_end, _ = spans[0]
    after = decode_after(body[PREFIX_BYTES:header_end])
    return after.nodes.get(node, after.others)


class Reordering:
    """The waiting publications of one sender.

    Args:
        delivered: the number of its last delivered FORWARD.

    Attributes:
        until: when to stop waiting for the missing FORWARDs.
        bytes: the memory that the waiting FORWARDs take.
        extended_s: how long the wait has been extended since the last progress, while the path worked.
    """

    def __init__(self, delivered: int, now: float) -> None:
        self.until = now + MOVED_TIMEOUT_S
        self.extended_s = 0.0
        self.bytes = 0
        self._delivered = delivered
        self._last = 0  # the number up to which copies are awaited
        self._waiting: list[tuple[int, int, bytes]] = []  # a heap of number, predecessor and body

    @property
    def is_done(self) -> bool:
        """Whether all announced copies have come, and no frame waits."""
        return self._delivered >= self._last and not self._waiting

    def moved(self, last: int, now: float) -> None:
        """Wait for the copies up to the number `last`, after which the sender's path has moved."""
        self._last = max(self._last, last)  # A MOVED can be overtaken by a later one.
        self.until = now + COPY_TIMEOUT_S

    def receive(self, sequence: int, predecessor: int, body: bytes, now: float, *, is_copy: bool) -> list[tuple[int, bytes]]:
        """Add a frame, and return the numbers and bodies of those to deliver now, in order.

        A number occurs twice if both the original and its copy have waited.
        """
        if sequence > self._last and not is_copy:
            # A frame from after the move follows all copies. Its AFTER names few nodes, and may have left this one out.
            predecessor = max(predecessor, self._last)
        heappush(self._waiting, (sequence, predecessor, body))
        self.bytes += len(body) + _ENTRY_BYTES

        ready = []
        if predecessor <= self._delivered:
            ready = self._take(sequence)

        # Only progress extends the wait. New publications keep coming even if no copy ever does.
        if ready or is_copy:
            self.extended_s = 0.0
            more_copies_follow = max(sequence, self._delivered) < self._last
            if more_copies_follow:
                self.until = now + COPY_TIMEOUT_S
            else:
                self.until = now + MOVED_TIMEOUT_S
        return ready

    def take_all(self) -> list[tuple[int, bytes]]:
        """Stop waiting, and return all frames in order."""
        return self._take(inf)

    def _take(self, last: float) -> list[tuple[int, bytes]]:
        """Return the frames up to this number, and those that follow them without a gap."""
        taken = []
        while self._waiting:
            sequence, predecessor, body = self._waiting[0]
            is_behind_gap = predecessor > self._delivered
            if sequence > last and is_behind_gap:
                break
            heappop(self._waiting)
            self.bytes -= len(body) + _ENTRY_BYTES
            self._delivered = sequence
            taken.append((sequence, body))
        return taken
