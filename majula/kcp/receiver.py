"""The receiving half of a conversation: it orders segments, and says which to acknowledge."""

from __future__ import annotations

from collections import deque
from typing import Final

from majula.kcp.segments import BODY_BYTES, FIRST_WINDOW, MASK, WINDOW, distance

# Behind a gap each segment needs an acknowledgement of its own. If that were lost, the segment would be sent again, so the next
# two datagrams repeat it.
_REPEATS: Final = 2


class Receiver:
    """The receiving direction of a conversation. expected: number of the first segment that is missing."""

    __slots__ = ("_early", "_newest", "_owed", "_ready", "_received_bytes", "_repeated", "expected", "window")

    def __init__(self, first: int) -> None:
        self.expected = first
        self.window = FIRST_WINDOW
        self._received_bytes = 0
        self._ready: list[bytes] = []
        self._early: dict[int, bytes] = {}
        self._owed: dict[int, int] = {}  # number -> time stamp
        self._newest: tuple[int, int] | None = None
        self._repeated: deque[dict[int, int]] = deque(maxlen=_REPEATS)

    def push(self, wire_number: int, stamp: int, body: bytes) -> bool:
        """Take a segment. False: it is outside the window."""
        if wire_number == self.expected & MASK and not self._early:  # the usual case
            self._newest = (self.expected, stamp)
            self._ready.append(body)
            self.expected += 1
            return True
        ahead = distance(wire_number, self.expected)
        if not -WINDOW <= ahead < self.window:
            return False
        number = self.expected + ahead
        if ahead < 0:
            # A duplicate is answered, as the acknowledgement may be lost. It must not hide that the original has just arrived.
            if self._newest is None and not self._owed:
                self._newest = (number, stamp)
            return True
        self._owed.setdefault(number, stamp)
        self._early.setdefault(number, body)
        while self.expected in self._early:
            self._ready.append(self._early.pop(self.expected))
            self.expected += 1
        return True

    def take(self) -> bytes:
        """The bytes that have arrived in order since the last call."""
        data = b"".join(self._ready)
        self._ready.clear()
        # The window grows with what was received, so a stranger cannot fill a large one before a handshake refuses it.
        self._received_bytes += len(data)
        self.window = min(WINDOW, FIRST_WINDOW + 4 * self._received_bytes // BODY_BYTES)
        return data

    def take_acknowledgements(self) -> list[tuple[int, int]]:
        """The segment numbers to acknowledge, with their time stamps.

        `expected` covers the segments that came in order, so only the newest of them is named, for its round trip. All others
        are named: by the time stamp of one that fills a gap, the sender tells loss from reordering.
        """
        if self._newest is None and not self._owed:
            return []
        found = {number: stamp for batch in self._repeated for number, stamp in batch.items() if number > self.expected}
        found |= self._owed
        if self._newest is not None:
            found.setdefault(*self._newest)
        self._repeated.append(self._owed)
        self._newest = None
        self._owed = {}
        return list(found.items())

    @property
    def held_bytes(self) -> int:
        """What waits behind a gap."""
        return sum(map(len, self._early.values()))
