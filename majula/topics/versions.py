"""Versions of retained values.

A message with `retain` reaches a subscriber's gateway twice: live, and through the table `retained`. Either may come first, and
the live one may be lost. So the publisher's gateway chooses the value's place (`retained_order`), and both carry it. A version is
that place as a text, which sorts as the places do.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from math import inf

from majula.wire.headers import NAME_BYTES

# Microseconds by which the sequence of another node may be ahead of our clock: ten years, more than any clock is wrong. Every
# node continues from the highest sequence that it has accepted. So a sequence at the end of the range would win for ever.
_AHEAD_US = 10 * 365 * 86_400 * 1_000_000
# No clock is earlier than this date in 2027. A node whose clock begins at 1970 must not refuse all records of others.
_LEAST_US = 1_800_000_000_000_000

_VERSION = re.compile(rf"([0-9a-f]{{16}})\..{{1,{NAME_BYTES}}}")


def version_of(sequence: int, node: str) -> str:
    """The version of the value that has this place."""
    return f"{sequence:016x}.{node}"


def sequence_limit(wall_us: int) -> int:
    """The highest sequence that is accepted from another node at this time."""
    return max(wall_us, _LEAST_US) + _AHEAD_US


class VersionClock:
    """A gateway's hybrid logical clock: the time in microseconds, but always beyond every sequence that it has seen.

    Args:
        wall_clock: seconds since 1970.
    """

    def __init__(self, node: str, wall_clock: Callable[[], float]) -> None:
        self.node = node
        self._wall_clock = wall_clock
        self._sequence = 0
        self._informed_after: float = inf

    def next_sequence(self) -> int:
        """The sequence for a new value."""
        self._sequence = max(self._sequence + 1, self._wall_us())
        return self._sequence

    def observe(self, sequence: int) -> None:
        """Later values get a higher sequence than this."""
        self._sequence = max(self._sequence, sequence)

    def accept(self, version: str) -> bool:
        """Observe the version of a live value. False: it is missing, malformed or impossible."""
        parsed = _VERSION.fullmatch(version)
        if parsed is None:
            return False
        sequence = int(parsed[1], 16)
        if sequence > self._sequence and sequence > sequence_limit(self._wall_us()):
            return False
        self.observe(sequence)
        return True

    def table_arrived(self) -> None:
        """The clock has observed all values of its node."""
        self._informed_after = min(self._informed_after, self._sequence)

    def was_informed(self, sequence: int) -> bool:
        """Whether this sequence was chosen after `table_arrived`."""
        return sequence > self._informed_after

    def _wall_us(self) -> int:
        return int(self._wall_clock() * 1_000_000)
