"""Former rows, so that all pages of a scan are of one revision while writes go on.

Only the member that answers a scan keeps them. A key that changes often costs one row for each scan, not one for each change.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from typing import Final

from sortedcontainers import SortedList

from majula.raft.rows import Row, size_of

IDLE_S: Final = 60.0
"""A scan may pause for this time between two pages."""
KEPT_BYTES: Final = 64 << 20
"""The most bytes of replaced rows that are kept for scans. Beyond this, the oldest scans fail."""

_REVISIONS: Final = 4_096
# What a kept row takes in memory beside its key and value, roughly.
_OVERHEAD_BYTES: Final = 300


class OpenScans:
    """The revisions that scans read, and their rows that the state has replaced since.

    Attributes:
        newest: the latest of these revisions; 0: no scan is open.
        keys: the keys of the kept rows.
    """

    def __init__(self) -> None:
        self.newest = 0
        self.keys: SortedList[str] = SortedList()
        self._used_at: OrderedDict[int, float] = OrderedDict()  # by revision, the oldest first
        self._rows: dict[str, list[tuple[Row, int]]] = {}  # each with the revision that replaced it
        self._order: deque[str] = deque()
        self._size_bytes = 0

    def __contains__(self, revision: int) -> bool:
        return revision in self._used_at

    def hold(self, revision: int, now: float) -> None:
        """A scan will want another page. revision: the present one, or one that is held."""
        self._used_at[revision] = now
        self.newest = max(self.newest, revision)
        if len(self._used_at) > _REVISIONS:
            self._close_oldest()

    def keep(self, row: Row, until: int) -> None:
        """The entry `until` replaces or deletes a row that is not newer than `newest`."""
        if row.key not in self._rows:
            self._rows[row.key] = []
            self.keys.add(row.key)
        self._rows[row.key].append((row, until))
        self._order.append(row.key)
        self._size_bytes += size_of(row) + _OVERHEAD_BYTES
        while self._size_bytes > KEPT_BYTES:
            self._close_oldest()

    def get(self, key: str, at: int) -> Row | None:
        """The kept row that a key had at a revision."""
        return next((row for row, until in self._rows.get(key, ()) if row.revision <= at < until), None)

    def expire(self, now: float) -> None:
        """Forget the scans that have ended or were given up."""
        while self._used_at and now > next(iter(self._used_at.values())) + IDLE_S:
            self._close_oldest()

    def _close_oldest(self) -> None:
        self._used_at.popitem(last=False)
        if not self._used_at:
            self.newest = self._size_bytes = 0
            self.keys.clear()
            self._rows.clear()
            self._order.clear()
            return
        oldest = next(iter(self._used_at))
        while self._order:
            rows = self._rows[self._order[0]]
            row, until = rows[0]
            if until > oldest:
                break
            del rows[0], self._order[0]
            self._size_bytes -= size_of(row) + _OVERHEAD_BYTES
            if not rows:
                del self._rows[row.key]
                self.keys.remove(row.key)
