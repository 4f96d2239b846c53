"""How much one lane may have under way to a gateway of another node.

Links do not wait for each other or for a gateway: they return what has no room. So a gateway sends results and large arguments
only as fast as the other one takes them. It follows each MiB by a PING whose number is the count of the bytes, and the other
gateway answers by PONG. The first PING follows the first frame, so that a path which stalls later is not taken for an older
node. A node of an earlier version never answers, and has no window.
"""

from __future__ import annotations

from math import inf

# Less than a link accepts: 16 MiB for a neighbour, 8 MiB for a gateway.
WINDOW_BYTES = 4 << 20
_PING_BYTES = 1 << 20
# Without a window: in case that all PINGs before were lost.
_PROBE_BYTES = 16 << 20
# A PING may be lost, so it is repeated. If none was ever answered by then, the other gateway does not know them.
_ANSWER_S = 1.0


class Window:
    """The window of one lane to one gateway."""

    __slots__ = ("_confirmed", "_has_answered", "_is_used", "_pinged", "_pinged_at", "sent")

    def __init__(self) -> None:
        self.sent = 0
        """Bytes ever sent."""
        self._confirmed = self._pinged = 0
        self._pinged_at = inf
        self._has_answered = False
        self._is_used = True

    def has_room(self, waiting_bytes: int = 0) -> bool:
        """Whether another frame of any size may follow the sent bytes and these."""
        return self.sent + waiting_bytes - self._confirmed < WINDOW_BYTES or not self._is_used

    def take_ping(self, now: float) -> bool:
        """Whether a PING with the count `sent` is to be sent now."""
        if self._pinged_at < inf and self.sent - self._pinged < (_PING_BYTES if self._is_used else _PROBE_BYTES):
            if self.has_room() or now < self._pinged_at + _ANSWER_S:
                return False
            if not self._has_answered:
                self._is_used = False
                return False
        self._pinged, self._pinged_at = self.sent, now
        return True

    def confirm(self, count: int) -> None:
        """A PONG has come."""
        self._has_answered = self._is_used = True
        self._confirmed = max(self._confirmed, min(count, self.sent))
