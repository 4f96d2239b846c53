"""What a member still knows of the changes that it no longer keeps: which keys they had, and when.

This lets any member tell that a watch has missed nothing, however old its revision is and wherever it has waited before.
The last keys are known exactly. Older ones are merged into ranges, so memory is bounded, and a key between two changed ones may
count as changed. A changed key never counts as unchanged.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from itertools import pairwise
from typing import Final, NamedTuple

# Keys are known exactly in so many batches of this size: about 70,000 short keys in 8 MiB.
BATCHES: Final = 16
BATCH_BYTES: Final = 512 << 10
_ENTRY_BYTES: Final = 100
RANGES: Final = 1_024
_PREFIXES: Final = 1_024


class KeyRevisions:
    """The last revision at which each of some keys has changed. They are sorted only when somebody asks."""

    def __init__(self, revisions: dict[str, int]) -> None:
        self.revisions = revisions
        """The revision of each key. Keys may be added, but not removed."""
        self._sorted: list[str] = []

    def has_change(self, prefix: str, after: int) -> bool:
        """Whether a key with this prefix has changed after this revision."""
        if len(self._sorted) != len(self.revisions):
            self._sorted = sorted(self.revisions)
        for at in range(bisect_left(self._sorted, prefix), len(self._sorted)):
            key = self._sorted[at]
            if not key.startswith(prefix):
                break
            if self.revisions[key] > after:
                return True
        return False


class _Range(NamedTuple):
    """Keys from `first` to `last` may have changed, but none after `revision`."""

    first: str
    last: str
    revision: int


class ForgottenChanges:
    """The keys of the changes that a `State` has dropped.

    Args:
        unknown_until: any key may have changed up to this revision.
    """

    def __init__(self, unknown_until: int) -> None:
        self.unknown_until = unknown_until
        self._batches = deque([KeyRevisions({})])
        self._batch_bytes = 0
        self._ranges: list[_Range] = []
        """The ranges of keys that may have changed, in order and without overlap."""
        self._prefixes: dict[str, int] = {}

    def add(self, key: str, revision: int) -> None:
        """Note a change. Those of one key must come in their order."""
        revisions = self._batches[-1].revisions
        if key not in revisions:
            self._batch_bytes += len(key) + _ENTRY_BYTES
        revisions[key] = revision
        if self._batch_bytes >= BATCH_BYTES:
            self._batches.append(KeyRevisions({}))
            self._batch_bytes = 0
            if len(self._batches) > BATCHES:
                self._ranges = _merged(self._ranges, self._batches.popleft())

    def add_prefix(self, prefix: str, revision: int) -> None:
        """Note that unknown keys with this prefix have changed."""
        if len(self._prefixes) < _PREFIXES:
            self._prefixes[prefix] = revision
        else:
            self.unknown_until = revision

    def may_have_change(self, prefix: str, after: int) -> bool:
        """Whether a key with this prefix may have a forgotten change after this revision. Only False is certain."""
        if after < self.unknown_until:
            return True
        for other, revision in self._prefixes.items():
            if revision > after and (other.startswith(prefix) or prefix.startswith(other)):
                return True
        for at in range(bisect_left(self._ranges, prefix, key=lambda key_range: key_range.last), len(self._ranges)):
            if self._ranges[at].first[: len(prefix)] > prefix:
                break
            if self._ranges[at].revision > after:
                return True
        return any(batch.has_change(prefix, after) for batch in self._batches)


def _merged(ranges: list[_Range], batch: KeyRevisions) -> list[_Range]:
    """At most `RANGES` ranges that cover both. The gaps between the least similar keys stay open: they part the prefixes."""
    apart: list[tuple[str, str, int]] = []
    for first, last, revision in sorted([*ranges, *((key, key, revision) for key, revision in batch.revisions.items())]):
        if apart and first <= apart[-1][1]:
            before = apart.pop()
            apart.append((before[0], max(before[1], last), max(before[2], revision)))
        else:
            apart.append((first, last, revision))
    similarity = [_common_bits(before[1], behind[0]) for before, behind in pairwise(apart)]
    open_gaps = sorted(range(len(similarity)), key=similarity.__getitem__)[: RANGES - 1]
    starts = [0, *(gap + 1 for gap in sorted(open_gaps)), len(apart)]
    revisions = [revision for _, _, revision in apart]
    return [_Range(apart[start][0], apart[end - 1][1], max(revisions[start:end])) for start, end in pairwise(starts)]


def _common_bits(one: str, other: str) -> int:
    """The length of the common start of two keys. A loop over the characters would be slow for long keys."""
    left = one.encode()
    right = other.encode()
    size = min(len(left), len(right))
    differing_bits = int.from_bytes(left[:size]) ^ int.from_bytes(right[:size])
    return 8 * size - differing_bits.bit_length()
