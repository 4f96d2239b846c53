"""The retained values that a gateway has taken, and that the topic manager has not settled yet.

They go to the topic manager in batches, which it settles in order. A few batches are under way at a time, so a lone value leaves
at once, and the values of a burst share their messages and confirmations. A new topic manager gets the open batches again.

A value that waits is replaced by its publisher's next one for the topic. So a publisher takes space once for each topic.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Hashable, Iterator

from msgspec import Struct

from majula.messages.tables import NewValue, Retain
from majula.topics.retained import ENTRY_BYTES, RETAINED_BYTES

# The topic manager works about 5 ms on a full batch.
_BATCH_ENTRIES = 1_000
_BATCH_BYTES = 1 << 20
# These keep the topic manager busy, and its outbox far below the limit of 16 MiB.
_WINDOW_BATCHES = 4


class Unsettled[Publisher](Struct, gc=False):
    """A value, or a ping that waits behind the values of its publisher."""

    publisher: Publisher
    request: int
    """The number that the answer repeats. It is 0 for a value that needs no answer."""
    value: NewValue | None = None
    """None stands for a ping."""

    @property
    def size_bytes(self) -> int:
        if self.value is None:
            return ENTRY_BYTES
        return ENTRY_BYTES + len(self.value.frame)


class Retaining[Publisher: Hashable]:
    """The unsettled values of one gateway, oldest first.

    Args:
        limit_bytes: the size limit of all entries together. By default, more would not fit into the node either.
    """

    def __init__(self, *, limit_bytes: int = RETAINED_BYTES) -> None:
        self.size_bytes = 0
        self.counts: Counter[Publisher] = Counter()
        """The number of entries of each publisher that has any."""
        self._limit_bytes = limit_bytes
        self._waiting: deque[Unsettled[Publisher]] = deque()
        self._last_waiting: dict[str, Unsettled[Publisher]] = {}  # by topic
        self._batches: dict[int, list[Unsettled[Publisher]]] = {}  # by their ascending numbers
        self._last_number = 0
        self._sent_number = 0  # the highest that the present topic manager has got

    def add(self, entry: Unsettled[Publisher]) -> bool:
        """Take an entry. Return False if the limit is reached. A lone entry is taken whatever its size."""
        size_bytes = entry.size_bytes
        if self.counts and self.size_bytes + size_bytes > self._limit_bytes:
            return False
        self.size_bytes += size_bytes

        if entry.value is not None:
            last = self._last_waiting.get(entry.value.topic)
            # An answer confirms its own value, and all earlier ones of the publisher. So such an entry keeps its place.
            if last is not None and last.publisher == entry.publisher and not last.request and not entry.request:
                self.size_bytes -= last.size_bytes
                last.value = entry.value
                return True
            self._last_waiting[entry.value.topic] = entry

        self._waiting.append(entry)
        self.counts[entry.publisher] += 1
        return True

    def to_send(self) -> Iterator[Retain]:
        """Yield the messages for the topic manager. Stop at the first that cannot be sent; it will be yielded again."""
        while self._waiting and len(self._batches) < _WINDOW_BATCHES:
            self._last_number += 1
            self._batches[self._last_number] = self._take_batch()
        for number, batch in list(self._batches.items()):
            if number > self._sent_number:
                yield Retain(number, [entry.value for entry in batch if entry.value is not None])
                self._sent_number = number

    def settle(self, number: int) -> list[Unsettled[Publisher]]:
        """Remove and return the batch that the topic manager has answered. The list is empty if the number is unknown."""
        batch = self._batches.pop(number, [])
        for entry in batch:
            self.size_bytes -= entry.size_bytes
            self.counts[entry.publisher] -= 1
            if not self.counts[entry.publisher]:
                self.counts.pop(entry.publisher)
        return batch

    def restart(self) -> None:
        """Note that there is a new topic manager, which needs all open batches."""
        self._sent_number = 0

    def __iter__(self) -> Iterator[Unsettled[Publisher]]:
        for batch in self._batches.values():
            yield from batch
        yield from self._waiting

    def __len__(self) -> int:
        return len(self._waiting) + sum(map(len, self._batches.values()))

    def _take_batch(self) -> list[Unsettled[Publisher]]:
        batch: list[Unsettled[Publisher]] = []
        size_bytes = 0
        while self._waiting and len(batch) < _BATCH_ENTRIES and size_bytes < _BATCH_BYTES:
            entry = self._waiting.popleft()
            if entry.value is not None:
                self._last_waiting.pop(entry.value.topic, None)
            batch.append(entry)
            size_bytes += entry.size_bytes
        return batch
