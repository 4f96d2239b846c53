"""What an engine does: it keeps the messages of one store, and the progress of each consumer.

Checks of requests, dead letters and capture are above the engines, and so the same for all. An engine gets valid arguments, and
raises only MajulaError. Calls overlap, and each may be cancelled.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import inf
from typing import Protocol

import msgspec

from majula.store.operations import ConsumerLine, How, Start
from majula.wire.headers import Encoding


class Record(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A message as it is stored. id: empty: it has none."""

    topic: str
    encoding: Encoding
    data: bytes
    headers: dict[str, str] | None = None
    id: str = ""


class Delivery(msgspec.Struct, frozen=True, gc=False):
    """A record that a consumer has fetched. attempt: from 1. receipt: at most 256 characters, which only the engine reads."""

    sequence: int
    attempt: int
    receipt: str
    record: Record


class Contents(msgspec.Struct, frozen=True):
    """What a store keeps. unread_deleted_ago_s: since `unread_deleted` has risen. The other fields are those of `StoreLine`."""

    messages: int = 0
    bytes: int = 0
    last_sequence: int = 0
    oldest_s: float = 0.0
    consumers: tuple[ConsumerLine, ...] = ()
    unread_deleted: int = 0
    unread_deleted_ago_s: float = inf


class Engine(Protocol):
    """One store. An engine opens its file or stream by itself; until then its methods raise Unavailable with the reason."""

    @property
    def problem(self) -> str:
        """Why the store does not work, for the node's status; empty: it works."""

    @property
    def loss(self) -> str:
        """How a store that works on has lost messages, until `accept_loss`; empty: it has not."""

    async def accept_loss(self) -> str:
        """Go on without what is lost or damaged, and return that in words; empty: there is nothing."""

    async def append(self, records: Sequence[Record]) -> list[int]:
        """Store the records in order, and return their sequences once they are safe.

        Raises:
            LimitReached: a queue is full. A log drops its oldest messages instead.
            TooLarge, DiskFull, Unavailable: some of the records may be stored.
        """

    async def fetch(self, consumer: str, *, limit: int, limit_bytes: int, wait_s: float, start: Start) -> list[Delivery]:
        """The next messages of a consumer, which is created if it is new. Each is delivered again, with the next `attempt`,
        until it is done.

        Args:
            limit_bytes: of topics, data, headers and ids together. The first message is returned even if it is larger.
            start: counts only for a new consumer of a log.
        Raises:
            Conflict: the store is a queue, and has a consumer with another name.
            LimitReached: the store has `MOST_CONSUMERS`.
        """

    async def settle(self, consumer: str, receipts: Sequence[str], how: How, delay_s: float) -> None:
        """See `SettleRequest`. A receipt of a message that is done already is ignored.

        Raises:
            InvalidRequest: a receipt is not one of this store and consumer.
        """

    async def forget(self, consumer: str) -> None:
        """Delete a consumer, if it exists."""

    async def contents(self) -> Contents:
        """What the store keeps now."""

    async def close(self) -> None:
        """Release files, threads and tasks."""
