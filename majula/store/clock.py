"""The time of the requests to an SQLite store. `Totals` says how the store's own clock relates to the wall clock."""

from __future__ import annotations

from math import inf
from typing import Final

from majula.store.file import Totals

# The wall clock has been set if it has moved by so much against the store's.
_STEP_S: Final = 1.0
# A wall clock that is behind at the start, and is not set within this time, is taken to be right.
_DOUBT_S: Final = 3_600.0


class StoreClock:
    """The time of one open file. It stands still during a transaction."""

    def __init__(self, totals: Totals) -> None:
        self._totals = totals
        self._started_at = inf
        self.now = totals.clock
        """The time by the store's clock."""
        self.offset_s = totals.offset_s
        """How far the wall clock is ahead of `now`."""

    def set(self, now: float, wall: float) -> bool:
        """Set the time by the store's clock and by the wall clock. Return whether the totals must be saved for it."""
        totals = self._totals
        offset_s = wall - now
        is_running = self._started_at < inf
        was_set = is_running and abs(offset_s - self.offset_s) > _STEP_S
        self._started_at = min(self._started_at, now)
        self.now = now
        self.offset_s = offset_s

        is_doubt_over = was_set or now > self._started_at + _DOUBT_S
        if is_doubt_over and totals.highest_offset_s > offset_s + _STEP_S:
            totals.highest_offset_s = offset_s
            return True
        return abs(offset_s - totals.offset_s) > _STEP_S
