"""One direction of a stream at its receiver: order, duplicates, and how much the other end may send."""

from __future__ import annotations

from majula.errors import ProtocolError
from majula.stream.limits import FIRST_WINDOW_BYTES


class Inbound:
    """The receiver's side of one direction.

    Args:
        window: how many bytes may be received and not read.
    """

    __slots__ = ("_credit", "due_read", "due_received", "has_gap", "is_ended", "limit", "path_bytes", "read", "received")

    def __init__(self, window: int) -> None:
        self.received = self.read = 0
        """Bytes that have arrived, and those that the program has taken. An END counts as one more byte that has arrived."""
        self.limit = window
        """How far the other end was ever allowed to send."""
        self._credit = window  # how far it may send now
        self.is_ended = self.has_gap = False
        self.path_bytes = 0
        """The bytes that move in one round trip, as the last DATA has said."""
        self.due_received = self.due_read = _step(window)
        """When `received` or `read` gets so far, the sender should learn it at once: it would soon stand still."""

    @property
    def unread(self) -> int:
        """Bytes that the program has not taken yet."""
        unread = self.received - self.read
        if self.is_ended:
            unread -= 1  # `received` counts the end of the stream like a byte.
        return unread

    def receive(self, offset: int, size: int) -> int:
        """DATA with these bytes has come. Returns where the new ones begin; -1: there are none, or some before them are missing.

        Raises:
            ProtocolError: the sender may not send these.
        """
        if not size:
            self.has_gap = self.has_gap or offset > self.received
            return -1
        end = offset + size
        if end > self.limit:
            raise ProtocolError("more bytes came than the receiver had room for")
        if self.is_ended:
            if end >= self.received:
                raise ProtocolError("bytes came after the end of the stream")
            return -1
        if offset > self.received:
            self.has_gap = True
            return -1
        return self.received - offset if end > self.received else -1

    def end(self, offset: int) -> bool:
        """An END has come. Returns whether it is new, and nothing before it is missing.

        Raises:
            ProtocolError: it contradicts what came before.
        """
        if self.is_ended:
            if offset != self.received - 1:
                raise ProtocolError("the stream has two ends")
            return False
        if not self.received <= offset <= self.limit:
            raise ProtocolError("the end of the stream is at a wrong place")
        if offset > self.received:
            self.has_gap = True
            return False
        self.received += 1
        self.is_ended = True
        return True

    def withdraw_credit(self) -> None:
        """Bytes were dropped for lack of room. The next ACK asks the sender to wait until the program has read."""
        self._credit = self.received
        self.has_gap = True

    def news(self, window: int) -> tuple[int, int, bool]:
        """The fields of an ACK: received, limit, has_gap. window: how many bytes may be received and not read, from now on."""
        self._credit = max(self._credit, self.read + window)
        self.limit = max(self.limit, self._credit)
        step = _step(window)
        self.due_received = self.received + step
        self.due_read = self._credit - window + step
        has_gap = self.has_gap
        self.has_gap = False
        return self.received, self._credit, has_gap


def _step(window: int) -> int:
    return min(window, FIRST_WINDOW_BYTES) // 8
