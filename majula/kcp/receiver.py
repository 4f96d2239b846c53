"""The receiving half of a conversation: it orders segments, and says which to acknowledge."""

from __future__ import annotations

from collections import deque
from typing import Final

from majula.kcp.segments import BODY_BYTES, FIRST_WINDOW, HALF, MASK, WINDOW

# Behind a gap each segment needs an acknowledgement of its own. If that were lost, the segment would be sent again, so the next
# two datagrams repeat it.
_REPEATS: Final = 2


class Receiver:
    """expected: number of the first segment that is missing."""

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
        """Take a segment. False: it is beyond the window."""
        number = self.expected
        ahead = (wire_number - number) & MASK
        if not ahead:
            self._ready.append(body)
            self.expected += 1
            while self._early and (following := self._early.pop(self.expected, None)) is not None:
                self._ready.append(following)
                self.expected += 1
        elif ahead >= HALF:
            number += ahead - MASK - 1  # repeated: its acknowledgement may be lost
        elif ahead < self.window:
            number += ahead
            self._early.setdefault(number, body)
            self._owed[number] = stamp
        else:
            return False
        self._newest = (number, stamp)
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
        """Numbers with their time stamps. `expected` covers those before it; the newest is named for its round trip."""
        newest, self._newest = self._newest, None
        if newest is None:
            return []
        owed, self._owed = self._owed, {}
        found = [
            pair for batch in (*self._repeated, owed) for pair in batch.items() if pair[0] > self.expected and pair != newest
        ]
        self._repeated.append(owed)
        return [*found, newest]

    @property
    def held_bytes(self) -> int:
        """What waits behind a gap."""
        return sum(map(len, self._early.values()))
