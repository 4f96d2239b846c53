"""Limits the bytes that one lane may have in flight to a gateway of another node.

Links apply no backpressure to each other, and wait only briefly for a gateway. They return the frames that their queues cannot
take. So a gateway sends results and large arguments only as fast as the other gateway acknowledges them. After each MiB it sends
a PING whose number is the count of the bytes so far, and the other gateway acknowledges them with a PONG.

A node of an earlier version never answers, so its window is not enforced. The first PING follows the first frame. Otherwise a
path that stalls later could be mistaken for such a node.
"""

from __future__ import annotations

from math import inf

# This is less than a link accepts, which is 16 MiB for a neighbour and 8 MiB for a gateway.
WINDOW_BYTES = 4 << 20
_PING_BYTES = 1 << 20
# A window that is not enforced still sends a PING after so many bytes, because all earlier ones may have been lost.
_PROBE_BYTES = 16 << 20
# A full window repeats its PING after this time. If it has never got a PONG, the other gateway does not know windows.
_PONG_TIMEOUT_S = 1.0


class Window:
    """The window of one lane to one gateway.

    Attributes:
        sent: the bytes that were ever sent. The sender adds to it.
    """

    __slots__ = ("_acknowledged", "_has_answered", "_is_enforced", "_pinged", "_pinged_at", "sent")

    def __init__(self) -> None:
        self.sent = 0
        self._acknowledged = 0
        self._pinged = 0  # the count in the last PING
        self._pinged_at = inf
        self._has_answered = False
        self._is_enforced = True

    def accepts(self, waiting_bytes: int = 0) -> bool:
        """Return whether another frame, of any size, may follow the sent bytes and these waiting ones."""
        return self.sent + waiting_bytes - self._acknowledged < WINDOW_BYTES or not self._is_enforced

    def take_ping(self, now: float) -> bool:
        """Return whether the caller must send a PING with the count `sent` now."""
        interval_bytes = _PING_BYTES if self._is_enforced else _PROBE_BYTES
        is_due = self._pinged_at == inf or self.sent - self._pinged >= interval_bytes
        if not is_due:
            # Only a full window repeats its PING. It sends no more bytes, so a lost PING or PONG would block it for ever.
            if self.accepts() or now < self._pinged_at + _PONG_TIMEOUT_S:
                return False
            if not self._has_answered:
                self._is_enforced = False
                return False

        self._pinged = self.sent
        self._pinged_at = now
        return True

    def acknowledge(self, count: int) -> None:
        """Take a PONG that acknowledges this many bytes."""
        self._has_answered = True
        self._is_enforced = True
        # PONGs may overtake each other, and another node must not widen the window by a count that was never sent.
        self._acknowledged = max(self._acknowledged, min(count, self.sent))
