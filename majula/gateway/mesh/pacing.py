"""Spreads the publications that were held up between nodes over a few seconds.

The publications of two minutes cross a link in a moment. Delivered as fast, they would overflow the queue of a subscriber that
easily keeps up with their usual rate. The pace does not depend on any subscriber, so that a slow one delays no other.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from math import inf
from typing import Final, Generic, TypeVar

from majula.errors import ProtocolError
from majula.wire.frames import count_run, find_frames

S = TypeVar("S")
"""The type of the senders."""

BURST_BYTES: Final = 1 << 20
"""So many bytes may be delivered at once. That is a quarter of a subscriber's queue."""
BYTES_PER_S: Final = 2 << 20
"""The pace. It is eight times the highest rate at which a sender can keep the publications of two minutes."""
# The time between two deliveries from a backlog.
_STEP_S: Final = 0.02
# The memory of a waiting body beside its bytes.
_ENTRY_BYTES: Final = 128
# A subscriber's queue holds 4 MiB or 65,536 messages, so a smaller message takes as much of it as one of this size.
_MIN_MESSAGE_BYTES: Final = 64


class Pacer(Generic[S]):
    """A token bucket for the bodies of FORWARDs that are in order, and wait for their delivery.

    Attributes:
        backlogs: each sender's bodies with their weights. The senders are served round-robin.
        bytes: the weight of all waiting bodies.
        due_at: when to call `take_due`.
    """

    def __init__(self) -> None:
        self.backlogs: dict[S, deque[tuple[bytes, int]]] = {}
        self.bytes = 0
        self.due_at = inf
        self._credit_bytes = 0.0
        self._credited_at = -inf

    def add(self, sender: S, body: bytes) -> None:
        """Put a body at the end of its sender's backlog."""
        weight = _weigh(body)
        backlog = self.backlogs.setdefault(sender, deque())
        backlog.append((body, weight))
        self.bytes += weight

    def credit(self, body: bytes) -> None:
        """Speed up by the size of a new publication. Otherwise, the backlog of a fast sender would never end."""
        self._credit_bytes += _weigh(body)

    def take_due(self, limit_bytes: int, now: float) -> Iterator[tuple[S, bytes]]:
        """Yield the bodies that the pace allows now, and further ones while more than `limit_bytes` wait."""
        earned_bytes = (now - self._credited_at) * BYTES_PER_S
        self._credit_bytes = min(self._credit_bytes + earned_bytes, BURST_BYTES)
        self._credited_at = now

        while self.backlogs and (self._credit_bytes > 0 or self.bytes > limit_bytes):
            sender = next(iter(self.backlogs))
            backlog = self.backlogs.pop(sender)
            body, weight = backlog.popleft()
            if backlog:
                self.backlogs[sender] = backlog  # The sender goes behind all others.
            self.bytes -= weight
            # The debt is bounded. Otherwise a long pause would follow a huge message, or the bodies that were beyond the limit.
            self._credit_bytes = max(self._credit_bytes - weight, -BURST_BYTES)
            yield sender, body

        self.due_at = inf
        if self.backlogs:
            self.due_at = now + _STEP_S

    def take_all(self, sender: S) -> list[bytes]:
        """Remove and return the whole backlog of a sender, whatever the pace allows."""
        backlog = self.backlogs.pop(sender, deque())
        self.bytes -= sum(weight for _, weight in backlog)
        return [body for body, _ in backlog]


def _weigh(body: bytes) -> int:
    """Return for how many bytes a body counts against the pace and the limit."""
    try:
        # Only a PUBLISH has a body. A MARK or an AFTER has no run that could be counted.
        messages = sum(count_run(body, begin, end) for _, begin, end in find_frames(body, 0, len(body)) if begin < end)
    except ProtocolError:
        messages = 0  # The body is invalid, and is refused when it is delivered.
    return max(len(body), messages * _MIN_MESSAGE_BYTES) + _ENTRY_BYTES
