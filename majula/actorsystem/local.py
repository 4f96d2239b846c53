"""Deliver messages and batches between actors of one process, with the same bounds as an outbox."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Mapping
from typing import Final, Protocol

from majula.actorsystem.outbox import DATA_HIGH_BYTES
from majula.messages.base import Address, Message

_ITEMS_LIMIT: Final = 100_000
"""The limit of the queue. It counts items, because messages are not encoded here and have no size."""
_REFUSED_LIMIT: Final = 1024


class Mailbox(Protocol):
    """Receives everything for one actor. These methods must not raise."""

    def receive(self, message: Message, sender: Address) -> None: ...

    def receive_frames(self, frames: bytes, sender: Address) -> None: ...

    def returned(self, message: Message, target: Address) -> None:
        """A message of this actor was not delivered."""

    def writable(self, target: Address) -> None:
        """An outbox that was full for this actor accepts messages again."""


class LocalDelivery:
    """Delivers within the process, in the order of sending and after the step that has sent. No actor gets a delivery while one
    of its own methods runs.

    Args:
        name: the name of the process.
        mailboxes: the mailboxes of its actors, by local id; the live dict of the endpoint.
        is_stopped: returns whether delivery has ended.
        items_limit: maximum number of waiting messages and batches.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        name: str,
        mailboxes: Mapping[int, Mailbox],
        is_stopped: Callable[[], bool],
        *,
        items_limit: int = _ITEMS_LIMIT,
    ) -> None:
        self.batches_lost = 0
        self._loop = loop
        self._name = name
        self._mailboxes = mailboxes
        self._is_stopped = is_stopped
        self._items_limit = items_limit
        self.items: deque[tuple[int, int, Message | bytes]] = deque()
        """What waits for `deliver`, with target and source."""
        self._batch_bytes = 0
        self._scheduled = False
        self._is_delivering = False
        self._refused: set[tuple[int, int]] = set()  # source, target

    def address(self, local: int) -> Address:
        """The address of an actor in this process."""
        return f"{self._name}#{local}" if local else self._name

    def send(self, target: int, source: int, item: Message | bytes, is_gathering: bool = False) -> bool:
        """Queue a message or batch. False: there is no such target, or the queue is full.

        Args:
            is_gathering: the caller calls `deliver` after this step. Otherwise a later turn of the loop does.
        """
        if target not in self._mailboxes:
            return False
        size = len(item) if isinstance(item, bytes) else 0
        if len(self.items) >= self._items_limit or (size and self._batch_bytes >= DATA_HIGH_BYTES):
            if len(self._refused) < _REFUSED_LIMIT:
                self._refused.add((source, target))
            return False
        self._batch_bytes += size
        self.items.append((target, source, item))
        if not is_gathering:
            self._schedule()
        return True

    def _schedule(self) -> None:
        if not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._deliver_scheduled)

    def _deliver_scheduled(self) -> None:
        self._scheduled = False
        self.deliver()

    def deliver(self, running: int | None = None) -> None:
        """Deliver what waits. What is sent meanwhile follows in a later turn of the loop.

        Args:
            running: the actor from whose method this is called. The first item for it waits for a later turn, with all behind it.
        """
        if self._is_delivering:
            return  # called by a receiver: the delivery under way goes on when that returns
        self._is_delivering = True
        try:
            self._deliver_waiting(running)
        finally:
            self._is_delivering = False
        if self._is_stopped():
            return
        if self._refused and self._batch_bytes <= DATA_HIGH_BYTES // 2 and len(self.items) <= self._items_limit // 2:
            refused = self._refused
            self._refused = set()
            for source, target in refused:
                if source in self._mailboxes:
                    self._loop.call_soon(self._mailboxes[source].writable, self.address(target))
        if self.items:
            self._schedule()

    def _deliver_waiting(self, running: int | None) -> None:
        # Only what was there at the beginning: two actors that answer each other must not hold the loop.
        for _ in range(len(self.items)):
            target, source, item = self.items[0]
            mailbox = self._mailboxes.get(target)
            if self._is_stopped() or running == (source if mailbox is None else target):
                return
            self.items.popleft()
            if isinstance(item, bytes):
                self._batch_bytes -= len(item)
                if mailbox is None:
                    self.batches_lost += 1
                else:
                    mailbox.receive_frames(item, self.address(source))
            elif mailbox is not None:
                mailbox.receive(item, self.address(source))
            elif source in self._mailboxes:
                self._mailboxes[source].returned(item, self.address(target))
