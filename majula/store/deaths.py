"""The workers of a consumer that have fallen silent before their first success, as the lives of a program in a crash loop do.

The store learns of a death only when a lease ends. By then, the program runs again under another name.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections import defaultdict
from operator import attrgetter
from typing import Final, NamedTuple

_MAX_DEATHS: Final = 256  # enough to span the ten seconds of a warning, also at 25 restarts a second
_time_of: Final = attrgetter("at")


class Death(NamedTuple):
    at: float
    """The time of the worker's last fetch or verdict."""
    label: str
    job: int
    """The sequence of one job that it held."""


class Deaths:
    """The latest deaths, in the order of their times."""

    def __init__(self) -> None:
        self._deaths: list[Death] = []

    def add(self, death: Death) -> None:
        insort(self._deaths, death, key=_time_of)
        del self._deaths[:-_MAX_DEATHS]

    def clear(self) -> None:
        self._deaths.clear()

    def between(self, start: float, end: float) -> list[Death]:
        """Return the deaths after `start` and before `end`."""
        first = bisect_right(self._deaths, start, key=_time_of)
        return self._deaths[first : bisect_left(self._deaths, end, key=_time_of)]

    def by_label(self) -> dict[str, list[Death]]:
        """Return the deaths of each program. One that has no lasting client id has a new label in each life."""
        grouped: defaultdict[str, list[Death]] = defaultdict(list)
        for death in self._deaths:
            grouped[death.label].append(death)
        return grouped
