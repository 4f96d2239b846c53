"""Whether the state of a member may answer `local` reads, and how old it is."""

from __future__ import annotations

from math import inf

# Shown as the age of a state that has not been current since its member started.
_MAX_AGE_S = 1e6


class Freshness:
    """The age of a member's state.

    A member that hears its leader may still lack most keys. Its state is as old as the last commit that it has reached.

    Args:
        has_copy: its file held a state of the group when it was opened.
    """

    def __init__(self, *, has_copy: bool) -> None:
        self.has_copy = has_copy
        self._current_at = -inf
        self._awaited = 0
        self._awaited_since = -inf

    def committed(self, index: int, now: float) -> None:
        """The leader has committed this entry. Under steady writes a member never has the newest, so one is awaited at a time."""
        if not self._awaited:
            self._awaited = index
            self._awaited_since = now

    def applied(self, index: int) -> None:
        """The state has reached this entry."""
        if 0 < self._awaited <= index:
            self.has_copy = True
            self._current_at = self._awaited_since
            self._awaited = 0

    def age_s(self, now: float) -> float:
        return min(now - self._current_at, _MAX_AGE_S)
