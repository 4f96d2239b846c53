"""Publications that have overtaken older ones on a new path, and wait for them.

A sender numbers its FORWARDs to all nodes together, so a gap in the numbers means nothing. But each path keeps its order, and
MOVED names the last number before a new one (`resending`). So frames above that number wait until it has come.

A node on the way may move the path before the sender knows. Its frames then have passed another number of links, and wait for the
MOVED that follows.
"""

from __future__ import annotations

from typing import Final

MOVED_S: Final = 0.5
"""How long frames of an unannounced path wait for their MOVED."""
MISSING_S: Final = 5.0
"""How long frames wait while none of the missing ones comes: more than a round trip behind a full queue."""
_MOVES: Final = 256
_ENTRY_BYTES: Final = 128  # the memory of a waiting frame beside its bytes


class Reordering:
    """The waiting publications of one sender.

    Attributes:
        until: when to give the missing ones up.
    """

    def __init__(self, now: float) -> None:
        self.until = now + MOVED_S
        self.bytes = 0
        self._lasts: set[int] = set()  # the last numbers on former paths that have not come
        self._bodies: dict[int, bytes] = {}

    @property
    def is_done(self) -> bool:
        return not self._lasts and not self._bodies

    def moved(self, last: int, now: float) -> None:
        """The sender's path has moved after this number, and it will send the missing frames again."""
        if not self._lasts:
            self._take(last)  # nobody knows what these have overtaken, but their copies come in order
        if len(self._lasts) < _MOVES:
            self._lasts.add(last)
        self.until = now + MISSING_S

    def must_wait(self, sequence: int, *, is_other_path: bool) -> bool:
        """Whether a frame may have overtaken one that is missing."""
        return sequence > min(self._lasts) if self._lasts else is_other_path

    def put(self, sequence: int, body: bytes) -> None:
        if sequence not in self._bodies:
            self._bodies[sequence] = body
            self.bytes += len(body) + _ENTRY_BYTES

    def take_ready(self, delivered: int, now: float) -> list[tuple[int, bytes]]:
        """The frames that may follow the one with this number, in order."""
        ready: list[tuple[int, bytes]] = []
        if self._lasts:
            self.until = now + MISSING_S
        while self._lasts and delivered >= min(self._lasts):
            self._lasts.remove(min(self._lasts))
            ready += self._take(min(self._lasts)) if self._lasts else self.take_all()
            if ready:
                delivered = max(delivered, ready[-1][0])
        return ready

    def take_all(self) -> list[tuple[int, bytes]]:
        """Stop waiting, and return all frames in order."""
        self._lasts.clear()
        return self._take(max(self._bodies, default=0))

    def _take(self, last: int) -> list[tuple[int, bytes]]:
        taken = [(sequence, self._bodies.pop(sequence)) for sequence in sorted(self._bodies) if sequence <= last]
        self.bytes -= sum(len(body) + _ENTRY_BYTES for _, body in taken)
        return taken
