"""How long the disk of a member takes, and when that is too long for a leader."""

from __future__ import annotations

from collections import deque
from typing import Final

# So many slow writes in a row are a slow disk. A single one may be a checkpoint.
_IN_A_ROW: Final = 3
# A disk crawls if its writes take this share of the election timeout: 250 ms by default, twenty times those of a spinning disk.
_CRAWLING: Final = 0.25

FASTER: Final = 4
"""A leader steps down only for members whose disks are so many times faster than its own."""


class Syncs:
    """The last synced writes of one member.

    Args:
        election_s: a write that takes longer has stalled.
    """

    def __init__(self, election_s: float) -> None:
        self._election_s = election_s
        self._took_s = deque([0.0] * _IN_A_ROW, maxlen=_IN_A_ROW)
        self._began_at: float | None = None

    def began(self, now: float) -> None:
        self._began_at = now

    def ended(self, now: float) -> None:
        self._took_s.append(self._waiting_s(now))
        self._began_at = None

    @property
    def shortest_s(self) -> float:
        """The shortest duration among the last writes."""
        return min(self._took_s)

    def longest_s(self, now: float) -> float:
        """The longest duration among the last writes and the one under way."""
        return max(self._waiting_s(now), *self._took_s)

    def is_stalled(self, now: float) -> bool:
        return self._waiting_s(now) > self._election_s

    def slow_s(self, now: float) -> float:
        """How long writes take if the disk has stalled or crawls; 0: it does neither."""
        if self.is_stalled(now):
            return self._waiting_s(now)
        return self.shortest_s if self.shortest_s > _CRAWLING * self._election_s else 0.0

    def _waiting_s(self, now: float) -> float:
        return 0.0 if self._began_at is None else now - self._began_at
