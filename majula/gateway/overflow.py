"""Results and calls that wait beside an outbox. They take no room from its publications, and none of them is lost for its age.

Each of three lanes keeps its order. A frame leaves after those that were in the outbox before it; later ones may overtake it.
`overflow_budget` bounds the overflows of all outboxes together.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from operator import itemgetter
from typing import Final

BULK_BYTES = 128 << 10
"""A longer frame takes the bulk lane of a link."""

LARGE_CALL_BYTES = 4 << 10
"""A call of this size may wait in an overflow. A shorter one without room is refused: its queue holds a thousand such calls."""

SMALL_RESULTS: Final = 0
LARGE_RESULTS: Final = 1
CALLS: Final = 2

# What a frame takes in a lane beside its bytes.
_ENTRY_BYTES = 256

Entry = tuple[int, bytes, int]
"""How many frames had been put into the outbox before it, the frame, and the number of its call."""


class Overflow:
    """The lanes beside one outbox.

    Args:
        on_removed: gets the bytes of frames that have left. It must not use the outbox.
    """

    __slots__ = ("_lanes", "_last_key", "_on_removed", "lane_bytes", "moved_at")

    def __init__(self, on_removed: Callable[[int], None], now: float) -> None:
        self.lane_bytes = [0, 0, 0]
        """The bytes that wait in each lane."""
        self.moved_at = now
        """When a frame was last taken, or the first one came."""
        self._lanes: tuple[OrderedDict[int, Entry], ...] = (OrderedDict(), OrderedDict(), OrderedDict())
        self._last_key = 0
        self._on_removed = on_removed

    def __len__(self) -> int:
        return sum(map(len, self._lanes))

    @property
    def result_bytes(self) -> int:
        return self.lane_bytes[SMALL_RESULTS] + self.lane_bytes[LARGE_RESULTS]

    def put(self, lane: int, entry: Entry) -> int:
        """Add a frame. Returns the bytes that it takes."""
        self._last_key += 1
        self._lanes[lane][entry[2] if lane == CALLS else self._last_key] = entry  # a caller may repeat its numbers, we do not
        size = len(entry[1]) + _ENTRY_BYTES
        self.lane_bytes[lane] += size
        return size

    def withdraw_call(self, number: int) -> bool:
        """Remove a call. False: it does not wait here."""
        entry = self._lanes[CALLS].pop(number, None)
        if entry is not None:
            self._removed(CALLS, entry)
        return entry is not None

    def drop_result(self) -> int:
        """Remove the newest result, a large one if there is any. Returns the number of its call."""
        lane = LARGE_RESULTS if self._lanes[LARGE_RESULTS] else SMALL_RESULTS
        _, entry = self._lanes[lane].popitem()
        self._removed(lane, entry)
        return entry[2]

    def merge(self, frames: list[bytes], taken: int, limit_bytes: int, may_leave: Callable[[int], bool]) -> list[bytes]:
        """The frames that were just taken from the outbox, with about `limit_bytes` of each lane at their places among them.

        Args:
            taken: frames ever taken from the outbox, these included.
            may_leave: returns whether a frame of this size may leave now.
        """
        due: list[Entry] = []
        for lane, entries in enumerate(self._lanes):
            size = 0
            while entries and size < limit_bytes:
                position, frame, _ = next(iter(entries.values()))
                if position > taken or not may_leave(len(frame)):
                    break
                due.append(entries.popitem(last=False)[1])
                self._removed(lane, due[-1])
                size += len(frame)
        due.sort(key=itemgetter(0))
        merged: list[bytes] = []
        first = taken - len(frames)
        at = 0
        for position, frame, _ in due:
            if position - first > at:
                merged += frames[at : position - first]
                at = position - first
            merged.append(frame)
        return merged + frames[at:]

    def _removed(self, lane: int, entry: Entry) -> None:
        size = len(entry[1]) + _ENTRY_BYTES
        self.lane_bytes[lane] -= size
        self._on_removed(size)
