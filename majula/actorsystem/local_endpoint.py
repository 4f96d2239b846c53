"""What the actors of one process share. In a node of one process that is all; `endpoint` adds connections to other processes."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Sequence

from majula.actorsystem.address import split
from majula.actorsystem.inspector import Tap, size_of
from majula.actorsystem.local import LocalDelivery, Mailbox
from majula.messages.base import Address, Message, decode, encode


class LocalEndpoint:
    """The mailboxes of this process, and the way between them.

    Args:
        run_dir: the node's run directory. name: the name of the process; addresses begin with it.
    Attributes:
        local_ids: the ids for further mailboxes, unless a host's creator numbers them.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, run_dir: str, name: str) -> None:
        self.loop = loop
        self.run_dir = run_dir
        self.name = name
        self.mailboxes: dict[int, Mailbox] = {}
        self.local_ids = itertools.count(1)
        self.stopped = False
        """Set when the actor of this process has ended. Then the endpoint delivers no more."""
        self.batches_lost = 0
        self.taps: dict[int, tuple[Tap, ...]] = {}
        """Active taps on messages that an actor sends, by its local id. Usually empty."""
        self.local = LocalDelivery(loop, name, self.mailboxes, lambda: self.stopped)
        self._is_gathering = False

    def send_message(self, target: Address, source: int, message: Message) -> bool:
        """Queue a message. False: not queued. Then `returned` follows, unless the queue was full and the message is droppable."""
        if self.taps:
            self._tap(source, target, type(message).__name__, size_of(message))
        # A copy, as between processes: the sender may go on changing what the message refers to.
        if self.local.send(self._local_id(target), source, decode(encode(message)), self._is_gathering):
            return True
        if not message.droppable or self.is_gone(target):
            self.loop.call_soon(self._give_back, source, message, target)
        return False

    def send_frames(self, target: Address, source: int, payload: bytes | Sequence[bytes | memoryview]) -> bool:
        """Queue an opaque batch. False: not queued, because the target is gone or its queue is full."""
        batch = payload if isinstance(payload, bytes) else b"".join(payload)
        if self.taps:
            self._tap(source, target, "batch of frames", len(batch))
        return self.local.send(self._local_id(target), source, batch, self._is_gathering)

    def hand_over(self, target: Address, source: int, payload: bytes | Sequence[bytes | memoryview]) -> bool:
        """`send_frames` as the one step of `gather`."""
        was_gathering = self._is_gathering
        self._is_gathering = True
        try:
            return self.send_frames(target, source, payload)
        finally:
            if not was_gathering:
                self._end_gathering(source)

    def gather(self, step: Callable[[], None], running: int | None = None) -> None:
        """Run `step`, and send what it has queued as soon as it returns, instead of in a later turn of the loop.

        Args:
            running: the local id of the actor that calls. It gets nothing within this call.
        """
        if self._is_gathering:
            step()
            return
        self._is_gathering = True
        try:
            step()
        finally:
            self._end_gathering(running)

    def flush(self) -> None:
        """Write what is queued for other processes."""

    def pending_bytes(self, target: Address) -> int:
        """Queued bytes for the process of `target`."""
        return 0

    def is_gone(self, target: Address) -> bool:
        """Whether `target` is known to have ended."""
        return self._local_id(target) not in self.mailboxes

    def queues(self) -> dict[str, int]:
        """Queued bytes by other process, without empty queues."""
        return {}

    def lanes(self) -> list[tuple[str, str, int, int, int]]:
        """Peer, lane, bytes, frames and limit of each queue to another process."""
        return []

    def _local_id(self, target: Address) -> int:
        name, local = split(target)
        return local if name == self.name else -1

    def _end_gathering(self, running: int | None = None) -> None:
        try:
            if self.local.items:
                self.local.deliver(running)
        finally:
            self._is_gathering = False

    def _tap(self, source: int, target: Address, kind: str, size: int) -> None:
        for tap in self.taps.get(source, ()):
            tap.note("out", target, kind, size)

    def _give_back(self, source: int, message: Message, target: Address) -> None:
        mailbox = self.mailboxes.get(source)
        if mailbox is not None:
            mailbox.returned(message, target)
