"""The events that wait to be published on `$SYS`, and the losses of which subscribers have yet to be told."""

from __future__ import annotations

from collections import Counter, deque
from typing import Final

from majula.messages.telemetry import EventBatch

# An event of presence has some 230 bytes. So the 10,000 clients of a full gateway can leave and return three times.
MAX_QUEUED_BYTES: Final = 16 << 20
# A gateway publishes a batch in one turn of its loop.
MAX_BATCH_EVENTS: Final = 128


class EventQueue:
    """A bounded queue that drops its oldest events.

    The gap is therefore always at the front. A subscriber that is told of it gets no event from before the gap afterwards.

    Attributes:
        lost: the number of events that were dropped, or whose publication was not confirmed.
    """

    def __init__(self, *, limit_bytes: int = MAX_QUEUED_BYTES) -> None:
        self.lost = 0
        self._limit_bytes = limit_bytes
        self._events: deque[tuple[str, bytes]] = deque()
        self._bytes = 0
        self._gaps: Counter[str] = Counter()

    @property
    def has_batch(self) -> bool:
        """Whether `take` has events or gaps to return."""
        return bool(self._events or self._gaps)

    def put(self, topic: str, payload: bytes) -> None:
        """Add an event, and drop older ones to make room."""
        self._events.append((topic, payload))
        self._bytes += len(payload)
        while self._bytes > self._limit_bytes:
            oldest_topic, _ = self._pop()
            self.count_lost(oldest_topic, 1)

    def count_lost(self, topic: str, count: int) -> None:
        """Note events that will not be published."""
        self.lost += count
        self._gaps[topic] += count

    def suspect_gap(self, topic: str) -> None:
        """Note that an unknown number of events may be lost. Subscribers are told of at least one."""
        self._gaps.setdefault(topic, 1)

    def take(self) -> EventBatch:
        """Remove and return all gaps, and the oldest events."""
        gaps = dict(self._gaps)
        self._gaps.clear()
        count = min(len(self._events), MAX_BATCH_EVENTS)
        return EventBatch(gaps, tuple(self._pop() for _ in range(count)))

    def unconfirmed(self, batch: EventBatch) -> None:
        """Note that a batch may not have been published. Its events count as lost, because none may be delivered twice."""
        self._gaps.update(batch.gaps)
        for topic, _ in batch.events:
            self.count_lost(topic, 1)

    def _pop(self) -> tuple[str, bytes]:
        topic, payload = self._events.popleft()
        self._bytes -= len(payload)
        return topic, payload
