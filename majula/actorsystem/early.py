"""Batches that reach an actor before the registry lists their sender.

Batches and the registry travel by different connections, so the first batches of a new actor can overtake its entry.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Container
from typing import Final, NamedTuple

from majula.messages.base import Address

# The registry reaches all actors of a node within milliseconds. A batch that waits longer is from an actor that has ended.
EARLY_S: Final = 2.0
EARLY_BATCHES: Final = 64
EARLY_BYTES: Final = 4 << 20


class _Batch(NamedTuple):
    frames: bytes
    sender: Address
    expires_at: float


class EarlyBatches:
    """A bounded queue of batches whose senders the registry does not list yet.

    Attributes:
        dropped: The number of batches that a limit has pushed out, or whose sender was not listed in time.
    """

    def __init__(self) -> None:
        self.dropped = 0
        self._waiting: deque[_Batch] = deque()
        self._bytes = 0

    def keep(self, frames: bytes, sender: Address, now: float) -> None:
        """Keep a batch. Above a limit, the oldest batches are dropped."""
        self._append(_Batch(frames, sender, now + EARLY_S))
        # The newest batch always stays, because one large message may exceed the limit of bytes by itself.
        while len(self._waiting) > 1 and self._is_overfull():
            oldest = self._waiting.popleft()
            self._bytes -= len(oldest.frames)
            self.dropped += 1

    def take(self, listed: Container[Address], now: float) -> list[tuple[bytes, Address]]:
        """Remove the batches of the listed senders, and return them in the order of their arrival."""
        waiting = list(self._waiting)
        self._waiting.clear()
        self._bytes = 0

        deliverable: list[tuple[bytes, Address]] = []
        for batch in waiting:
            if batch.expires_at <= now:
                self.dropped += 1
            elif batch.sender in listed:
                deliverable.append((batch.frames, batch.sender))
            else:
                self._append(batch)
        return deliverable

    def _append(self, batch: _Batch) -> None:
        self._waiting.append(batch)
        self._bytes += len(batch.frames)

    def _is_overfull(self) -> bool:
        return len(self._waiting) > EARLY_BATCHES or self._bytes > EARLY_BYTES
