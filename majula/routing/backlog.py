"""Spreads a burst of messages from the links over several turns of the router's event loop.

A router that has just started gets the logs of all other nodes at once, and checks the signature of each part. On a slow or busy
machine that takes seconds. In one turn it would miss its supervisor's pings, and so would each router that replaces it.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from majula.messages.base import Message, Role, encode

# An announcement has about 100 bytes or more, so a turn checks some hundred signatures at most.
TURN_BYTES: Final = 8 * 1024
# The full windows of eight neighbours.
LIMIT_BYTES: Final = 4 << 20


class Backlog:
    """Keeps the order of the messages, and loses none. Beyond its limit the oldest are due at once, which slows the links."""

    def __init__(self) -> None:
        self._waiting: deque[tuple[Role, Message, int]] = deque()  # each with its link and its size
        self._waiting_bytes = 0
        self._turn_bytes = 0  # handed out since `next_turn`

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, link: Role, message: Message) -> list[tuple[Role, Message]]:
        """Queue a link's message, and return the messages to handle now. Usually that is this one."""
        size = len(encode(message))
        self._waiting.append((link, message, size))
        self._waiting_bytes += size
        return self._take_due()

    def next_turn(self) -> list[tuple[Role, Message]]:
        """The loop has served its other events. Returns the messages to handle now."""
        self._turn_bytes = 0
        return self._take_due()

    def link_ended(self, link: Role) -> None:
        """Drop its messages: they speak of connections that have ended with it."""
        self._waiting = deque((role, message, size) for role, message, size in self._waiting if role != link)
        self._waiting_bytes = sum(size for _, _, size in self._waiting)

    def _take_due(self) -> list[tuple[Role, Message]]:
        due = []
        while self._waiting and (self._turn_bytes < TURN_BYTES or self._waiting_bytes > LIMIT_BYTES):
            link, message, size = self._waiting.popleft()
            self._waiting_bytes -= size
            self._turn_bytes += size
            due.append((link, message))
        return due
