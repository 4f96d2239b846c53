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
"""This much passes at once. It is a quarter of a subscriber's queue."""
BYTES_PER_S: Final = 2 << 20
"""Eight times the highest rate of which a sender can keep two minutes."""
_STEP_S: Final = 0.02
# The memory of a waiting body beside its bytes.
_ENTRY_BYTES: Final = 128
# A subscriber's queue holds 4 MiB or 65,536 messages, so a smaller message takes as much of it as one of this size.
_MIN_MESSAGE_BYTES: Final = 64


class Pacer(Generic[S]):
    """The bodies of FORWARDs that are in order, and wait for their delivery.

    Attributes:
        backlogs: the bodies and their weights by their senders, which are served round-robin.
        due_at: when to call `take_due`.
    """

    def __init__(self) -> None:
        self.backlogs: dict[S, deque[tuple[bytes, int]]] = {}
        self.bytes = 0
        self.due_at = inf
        self._credit_bytes = 0.0
        self._credited_at = -inf

    def add(self, sender: S, body: bytes) -> None:
        size = _weigh(body)
        self.backlogs.setdefault(sender, deque()).append((body, size))
        self.bytes += size

    def credit(self, body: bytes) -> None:
        """Speed up by the size of a new publication. Otherwise, the backlog of a fast sender would never end."""
        self._credit_bytes += _weigh(body)

    def take_due(self, limit_bytes: int, now: float) -> Iterator[tuple[S, bytes]]:
        """Return the bodies whose time has come, and more as long as over `limit_bytes` wait."""
        self._credit_bytes = min(self._credit_bytes + (now - self._credited_at) * BYTES_PER_S, BURST_BYTES)
        self._credited_at = now
        while self.backlogs and (self._credit_bytes > 0 or self.bytes > limit_bytes):
            sender = next(iter(self.backlogs))
            backlog = self.backlogs.pop(sender)
            body, size = backlog.popleft()
            if backlog:
                self.backlogs[sender] = backlog
            self.bytes -= size
            # The debt is bounded, so that no long pause follows a huge message, or what was beyond the limit.
            self._credit_bytes = max(self._credit_bytes - size, -BURST_BYTES)
            yield sender, body

        self.due_at = inf
        if self.backlogs:
            self.due_at = now + _STEP_S

    def take_all(self, sender: S) -> list[bytes]:
        backlog = self.backlogs.pop(sender, deque())
        self.bytes -= sum(size for _, size in backlog)
        return [body for body, _ in backlog]


def _weigh(body: bytes) -> int:
    """Return the bytes for which a body counts."""
    try:
        messages = sum(count_run(body, begin, end) for _, begin, end in find_frames(body, 0, len(body)) if begin < end)
    except ProtocolError:
        messages = 0  # Its delivery will refuse it.
    return max(len(body), messages * _MIN_MESSAGE_BYTES) + _ENTRY_BYTES
