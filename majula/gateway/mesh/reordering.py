"""Publications that may have overtaken older ones on a new path, and wait for them.

A sender numbers its FORWARDs to all nodes together, so a gap in the numbers means nothing. But MOVED names the last number before
the new path, and the copies that follow it have no gap (`resending`). So all other frames wait until the copies have reached it.

A node on the way may move the path before the sender knows. Its frames then have passed another number of links, or its link
makes it seem so. They wait for the MOVED that follows.
"""

from __future__ import annotations

from heapq import heappop, heappush
from math import inf
from typing import Final

MOVED_S: Final = 0.5
"""How long frames of an unannounced path wait for their MOVED."""
MISSING_S: Final = 20.0
"""How long frames wait for the next copy: the new path may stall too."""
_ENTRY_BYTES: Final = 128  # the memory of a waiting frame beside its bytes


class Reordering:
    """The waiting publications of one sender.

    Attributes:
        until: when to give the missing ones up.
    """

    def __init__(self, now: float) -> None:
        self.until = now + MOVED_S
        self.bytes = 0
        self._last = 0  # the number up to which copies are awaited
        self._waiting: list[tuple[int, bytes]] = []  # a heap

    @property
    def is_done(self) -> bool:
        return not self._last and not self._waiting

    def moved(self, last: int, now: float) -> None:
        """The sender's path has moved after this number."""
        self._last = max(self._last, last)
        self.until = now + MISSING_S

    def receive(self, sequence: int, body: bytes, now: float, *, is_copy: bool, is_other_path: bool) -> list[tuple[int, bytes]]:
        """Take a frame. Returns those to deliver now, in order; a number may occur twice."""
        heappush(self._waiting, (sequence, body))
        self.bytes += len(body) + _ENTRY_BYTES
        if not self._last:
            return [] if is_other_path and not is_copy else self._take(sequence)
        if not is_copy:
            return []
        self.until = now + MISSING_S
        return self._take(sequence) if sequence < self._last else self.take_all()

    def take_all(self) -> list[tuple[int, bytes]]:
        """Stop waiting, and return all frames in order."""
        self._last = 0
        return self._take(inf)

    def _take(self, last: float) -> list[tuple[int, bytes]]:
        taken = []
        while self._waiting and self._waiting[0][0] <= last:
            taken.append(heappop(self._waiting))
        self.bytes -= sum(len(body) + _ENTRY_BYTES for _, body in taken)
        return taken
