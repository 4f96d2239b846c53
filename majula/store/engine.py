"""What an engine does: it keeps the messages of one store, and the progress of each consumer.

Checks of requests, dead letters and capture are above the engines, and so the same for all. An engine gets valid arguments, and
raises only MajulaError. Calls overlap, and each may be cancelled.
"""

from __future__ import annotations

from asyncio import Event
from collections.abc import Iterator, Sequence
from math import inf
from typing import Final, Literal, Protocol

import msgspec

from majula.store.operations import BackupAnswer, ConsumerLine, DeleteAnswer, How, JobState, Kind, Start
from majula.store.worker_ids import UNKNOWN, WorkerId
from majula.wire.headers import Encoding

BURY_AGAIN_S: Final = 5.0
"""The pause after a dead letter could not be stored."""
DEAD_BYTES: Final = 8 << 20
"""The most bytes of the messages that one `settle` returns, besides the first."""
FROZEN_S: Final = 3.0
"""A store that has not run for so long was away, as on a paused machine."""
RECONNECT_S: Final = 10.0
"""When a store is back, its living workers have reported within this time."""
MAX_DUE: Final = 1_000
"""Due retries and delayed messages are counted up to this number."""

Settling = Literal[How, "drop"]
"""The ways to settle a message.

`drop` is the store's own `done`, as for a message whose dead letter is stored. It holds whatever a worker has said.
"""


class Record(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A message as it is stored. See `NewMessage` for the fields."""

    topic: str
    encoding: Encoding
    data: bytes
    headers: dict[str, str] | None = None
    id: str = ""
    mark: int = 0
    """The engine's mark, which tells messages apart that get the same sequence after a restore. 0: stored by 0.2."""
    delay_s: float = 0  # as an integer it takes one byte
    repeat_key: str = ""
    source_node: str = ""
    source_stored_at: float = 0
    """See `FetchedMessage` for both. Earlier versions skip the fields at the end, so the format of the file is the same."""


class Delivery(msgspec.Struct, frozen=True, gc=False):
    """A record that a consumer has fetched."""

    sequence: int
    attempt: int
    """How often it was delivered, with this time. A dead one is not delivered again, so it has the former number."""
    receipt: str
    """The text by which the delivery is settled: at most 256 characters, which only the engine reads."""
    record: Record
    stored_at: float = 0.0
    """When the message was stored, in seconds since 1970."""
    is_suspect: bool = False
    """Whether the message must run alone, because its workers fell silent; see `attempts`."""
    cause_of_death: str = ""
    """Why the message is to become a dead letter, and no worker gets it; empty: it lives."""
    life: str = ""
    """A mark that tells the deaths of one message apart.

    After a restore or a replay a message can die again, and that is no repetition of its first dead letter.
    """
    failures: int = 0
    """Earlier deliveries that count against it."""
    state: JobState = ""
    """What a job of a `peek` is doing; see `FetchedMessage`."""
    retry_at: float = 0.0
    """In a `peek`, when its retry is due, in seconds since 1970; 0: it waits for none."""
    is_excused: bool = False
    """Whether a failure of this delivery will not count, because its worker is held back; see `workers`."""
    last_worker: str = ""
    """Of a dead message, the `WorkerId.label` of its last delivery, if that is known."""


class HeldBack(msgspec.Struct, frozen=True):
    """A worker that keeps failing while another one does not; see `workers`."""

    consumer: str
    label: str
    failures: int
    failing_s: float
    """The time from the first of these failures to the last."""


class Work(msgspec.Struct, frozen=True):
    """What the engine of a queue knows of its due messages and its workers."""

    due: int = 0
    """The messages that a fetch would get now. JetStream counts only those that were never delivered."""
    has_worker: bool = False
    """Whether a lease runs; on JetStream, whether a fetch waits at any node."""
    activity: str = ""
    """On JetStream, a text that changes with each delivery, verdict and sign of life at any node."""
    deliveries: int = 0
    """On JetStream, those of all nodes so far."""


class Contents(msgspec.Struct, frozen=True):
    """What a store keeps. `StoreLine` explains the fields that it has too."""

    messages: int = 0
    bytes: int = 0
    last_sequence: int = 0
    oldest_s: float = 0.0
    consumers: tuple[ConsumerLine, ...] = ()
    unread_deleted: int = 0
    unread_deleted_ago_s: float = inf
    """The time since `unread_deleted` last rose."""
    delayed: int = 0
    work: Work = Work()
    held_back: tuple[HeldBack, ...] = ()


def waiting_in(contents: Contents, kind: Kind) -> int:
    """All messages of a queue. Of a log, those that its slowest consumer has not finished; all if nobody has read it."""
    if kind == "queue":
        return contents.messages
    return max((consumer.backlog for consumer in contents.consumers), default=contents.messages)


def spans(sequences: Sequence[int]) -> Iterator[tuple[int, int]]:
    """The first and the last of each run of consecutive numbers among these."""
    if not sequences:
        return
    first, *others = sorted(sequences)
    last = first
    for sequence in others:
        if sequence > last + 1:
            yield first, last
            first = sequence
        last = sequence
    yield first, last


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

    async def fetch(
        self,
        consumer: str,
        *,
        limit: int,
        limit_bytes: int,
        wait_s: float,
        start: Start,
        worker: WorkerId = UNKNOWN,
        worker_calls: Event | None = None,
    ) -> list[Delivery]:
        """The next messages of a consumer, which is created if it is new. Each is delivered again, with the next `attempt`,
        until it is done or dead. A suspect comes without other living messages.

        Args:
            limit_bytes: the most bytes of topics, data, headers and ids. The first message is returned even if it is larger.
            start: counts only for a new consumer of a log.
            worker_calls: given for a worker that announces `alone`. Once it is set, the fetch returns with what it has taken.
        Raises:
            Conflict: the store is a queue, and has a consumer with another name.
            LimitReached: the store has `MAX_CONSUMERS`.
        """

    async def settle(
        self, consumer: str, receipts: Sequence[str], how: Settling, delay_s: float, error: str = ""
    ) -> list[Delivery]:
        """Apply a verdict or a sign of life to fetched messages; see `SettleRequest`.

        A receipt of a message that is done already, or from before a restore, is ignored.

        Returns:
            Messages that this verdict gives up. Unless they are dropped by then, a fetch returns them again
            after `BURY_AGAIN_S`. So it does at once with those that are left out here, beyond `DEAD_BYTES`.
        Raises:
            InvalidRequest: a receipt is not one of this store and consumer.
        """

    async def forget(self, consumer: str) -> None:
        """Delete a consumer, if it exists."""

    async def peek(self, start: int, *, limit: int, limit_bytes: int) -> list[Delivery]:
        """The messages from this sequence on, without attempts and receipts. Nothing changes. Empty: there is no further one."""

    async def delete(self, sequences: Sequence[int]) -> None:
        """Delete those of these messages that exist, whoever holds them. They do not count as `unread_deleted`."""

    async def delete_job(self, sequence: int, id: str | None) -> DeleteAnswer:
        """Delete one message of a queue as `delete` does, if it exists and has this id. None: any id."""

    async def purge(self) -> int:
        """Delete all messages that the store has now, and return their number. Consumers and sequence numbers go on."""

    async def backup(self, copy: int, position: int) -> BackupAnswer:
        """Read a part of a backup; copy 0 begins a new one. See `BackupRequest`.

        Raises:
            NotFound: this copy has ended, for example because another one has begun.
            InvalidRequest: the engine has no file.
        """

    async def contents(self) -> Contents:
        """What the store keeps now."""

    async def close(self) -> None:
        """Release files, threads and tasks."""
