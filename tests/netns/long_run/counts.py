"""After equal rounds of work, no process holds more than after the round before.

`census` counts the entries of each table, the objects of each class, descriptors, threads, and the memory in use. A count leaks
if it never falls, and rises in three rounds of four. So one that steps once, or that goes up and down, does not.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from fnmatch import fnmatchcase
from itertools import pairwise

from tests.netns.long_run.census import BLOCKS, HEAP_BYTES

Census = dict[str, Counter[str]]
"""By the name of a process, its counts."""

LEAST_ROUNDS, MAX_ROUNDS = 4, 12
"""After a first one, which fills the histories. A log that is compacted now and then rises for some rounds, and then falls."""

_NOISE = {BLOCKS: 100, HEAP_BYTES: 16 << 10}
"""What a round may add; it has about 4,000 uses of features. To all other counts it may add nothing."""

_BOUNDED = (
    "log.ChangeLog._removed",  # 4,096 tombstones; a round adds a few
    "log.ChangeLog._keys",  # twice the entries and tombstones of its table, and 64
    "log.ChangeLog._versions",
)
"""Tables that a round adds to and that no run can fill, each with its bound."""


@dataclass(frozen=True)
class Leak:
    process: str
    name: str
    counts: tuple[int, ...]

    def __str__(self) -> str:
        return f"{self.process} grows from round to round: {' -> '.join(map(str, self.counts))} {self.name}"


def leaks(censuses: list[Census]) -> list[Leak]:
    """censuses: before the first round and after each. They have the same processes."""
    rising = []
    for process, last in censuses[-1].items():
        for name in last:
            counts = tuple(census[process][name] for census in censuses)
            steps = [later - earlier for earlier, later in pairwise(counts)]
            rises = [step for step in steps if step > _NOISE.get(name, 0)]
            if rises and min(steps) >= 0 and len(rises) >= 0.75 * len(steps):
                rising.append(Leak(process, name, counts))
    return [leak for leak in rising if not any(fnmatchcase(leak.name, pattern) for pattern in _BOUNDED)]


def is_decided(censuses: list[Census]) -> bool:
    """Whether no further round is needed."""
    rounds = len(censuses) - 1
    return rounds >= MAX_ROUNDS or (rounds >= LEAST_ROUNDS and not leaks(censuses))
