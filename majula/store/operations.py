"""Declare the operations of a store's operator, and list all operations of stores.

`functions` declares the four functions of a store, and `message_operations` the operations by which programs use it.
The names of both are public under this module.
"""

# ruff: noqa: PLC0414 - `import X as X` exports a name

from __future__ import annotations

import re
from typing import Annotated, ClassVar, Final, Literal

import msgspec

from majula import roles
from majula.errors import ConfigError, Conflict, DiskFull, InvalidRequest, LimitReached, NotFound, Unavailable
from majula.findings import Finding
from majula.operations import ClientName as ClientName
from majula.operations import Operation
from majula.store.functions import ADDRESS_HEADER as ADDRESS_HEADER
from majula.store.functions import DUPLICATES_S as DUPLICATES_S
from majula.store.functions import ERROR_CHARACTERS as ERROR_CHARACTERS
from majula.store.functions import FETCH_HEADER as FETCH_HEADER
from majula.store.functions import ID_BYTES as ID_BYTES
from majula.store.functions import LATEST_TIME as LATEST_TIME
from majula.store.functions import MAX_CONSUMERS as MAX_CONSUMERS
from majula.store.functions import MAX_DELAY_S as MAX_DELAY_S
from majula.store.functions import MAX_MESSAGES as MAX_MESSAGES
from majula.store.functions import MAX_PAGE_MESSAGES as MAX_PAGE_MESSAGES
from majula.store.functions import MAX_RETRY_S as MAX_RETRY_S
from majula.store.functions import MAX_UNSETTLED as MAX_UNSETTLED
from majula.store.functions import NAME as NAME
from majula.store.functions import PREFIX as PREFIX
from majula.store.functions import AppendAnswer as AppendAnswer
from majula.store.functions import AppendRequest as AppendRequest
from majula.store.functions import CursorText as CursorText
from majula.store.functions import DelaySeconds as DelaySeconds
from majula.store.functions import FetchAnswer as FetchAnswer
from majula.store.functions import FetchedMessage as FetchedMessage
from majula.store.functions import FetchLimit as FetchLimit
from majula.store.functions import FetchRequest as FetchRequest
from majula.store.functions import ForgetRequest as ForgetRequest
from majula.store.functions import How as How
from majula.store.functions import JobState as JobState
from majula.store.functions import Name as Name
from majula.store.functions import NewMessage as NewMessage
from majula.store.functions import NewMessages as NewMessages
from majula.store.functions import Receipts as Receipts
from majula.store.functions import RetrySeconds as RetrySeconds
from majula.store.functions import Return as Return
from majula.store.functions import Scan as Scan
from majula.store.functions import Selection as Selection
from majula.store.functions import SequenceNumber as SequenceNumber
from majula.store.functions import SettleRequest as SettleRequest
from majula.store.functions import Start as Start
from majula.store.functions import Verb as Verb
from majula.store.functions import WaitSeconds as WaitSeconds
from majula.store.functions import Worker as Worker
from majula.store.functions import function_of as function_of
from majula.store.log_pages import HistoryAnswer as HistoryAnswer
from majula.store.message_operations import APPEND as APPEND
from majula.store.message_operations import FETCH as FETCH
from majula.store.message_operations import FOLLOW as FOLLOW
from majula.store.message_operations import HISTORY as HISTORY
from majula.store.message_operations import MAX_FOLLOWS as MAX_FOLLOWS
from majula.store.message_operations import MAX_LAST as MAX_LAST
from majula.store.message_operations import PEEK as PEEK
from majula.store.message_operations import SCAN_S as SCAN_S
from majula.store.message_operations import SETTLE as SETTLE
from majula.store.message_operations import UNFOLLOW as UNFOLLOW
from majula.store.message_operations import Count as Count
from majula.store.message_operations import FollowAnswer as FollowAnswer
from majula.store.message_operations import FollowedTopic as FollowedTopic
from majula.store.message_operations import FollowRequest as FollowRequest
from majula.store.message_operations import HistoryRequest as HistoryRequest
from majula.store.message_operations import Slot as Slot
from majula.store.message_operations import StoreAppendRequest as StoreAppendRequest
from majula.store.message_operations import StoreFetchRequest as StoreFetchRequest
from majula.store.message_operations import StorePeekRequest as StorePeekRequest
from majula.store.message_operations import StoreRequest as StoreRequest
from majula.store.message_operations import StoreSettleRequest as StoreSettleRequest
from majula.store.message_operations import UnfollowRequest as UnfollowRequest
from majula.store.message_operations import check_log_pattern as check_log_pattern
from majula.wire.reserved import DEAD_SUFFIX

DEAD: Final = DEAD_SUFFIX
"""The dead letters of the store NAME go to the store `NAME-dead`."""

Kind = Literal["queue", "log"]


def name_problem(store: str) -> str:
    """Why no store can have this name; empty: one can. It leaves room for `DEAD`."""
    if store and re.match(NAME, store.removesuffix(DEAD) + DEAD):
        return ""
    return f"the name of a store has 1 to 59 characters of A-Z a-z 0-9 _ -, got {store!r:.80}"


def accept_command(store: str) -> str:
    """The command that a problem names after a loss of messages."""
    return f"majula {ACCEPT_LOSS.cli} {'-- ' if store.startswith('-') else ''}{store}"


class ConsumerLine(msgspec.Struct, frozen=True):
    """One consumer.

    backlog: The number of messages that the consumer has not finished.
    unsettled: The number of messages in the backlog that it has fetched.
    oldest_s: The age of the oldest message in the backlog, in seconds. It is 0 if the backlog is empty.
    most_unsettled: The number of unsettled messages at which the consumer's workers get no new ones. On SQLite, a further
        worker raises it.
    """

    name: str
    backlog: int
    unsettled: int
    oldest_s: float = 0.0
    most_unsettled: int = MAX_UNSETTLED


class ScheduleLine(msgspec.Struct, frozen=True):
    """One schedule of a queue, as it is configured.

    next_time: The time at which its next job is due, in RFC 3339 format with the offset of its time zone. It is in the past while
        the store refuses that job. It is empty if the store does not work, or if the clock is not set.
    """

    name: str
    cron: str
    timezone: str
    topic: str
    next_time: str = ""


class StoreLine(msgspec.Struct, frozen=True):
    """One store that this node offers.

    engine: The engine, `sqlite` or `nats`.
    messages: The number of messages that the store keeps.
    bytes: The size of these messages.
    last_sequence: The sequence of the newest message that was ever stored.
    oldest_s: The age of the oldest message that the store keeps, in seconds. A delayed message counts from when it is due.
    problem: The reason why the store does not work as configured. It is empty if the store works.
    unread_deleted: The number of messages that were deleted for size or age before they were consumed.
    findings: The findings of the store. They include `problem`, and the limits that stop or delete messages.
    delayed: The number of messages with a delay that were not delivered yet.
    local: Whether only the programs of its node can reach the store.
    schedules: The schedules that add jobs at set times.
    """

    name: str
    kind: Kind
    engine: str
    messages: int = 0
    bytes: int = 0
    max_bytes: int = 0
    last_sequence: int = 0
    oldest_s: float = 0.0
    consumers: tuple[ConsumerLine, ...] = ()
    problem: str = ""
    unread_deleted: int = 0
    findings: tuple[Finding, ...] = ()
    delayed: int = 0
    local: bool = False
    schedules: tuple[ScheduleLine, ...] = ()


class StoresRequest(msgspec.Struct, frozen=True):
    """A request for `stores.list`. It has no parameters."""


class StoresAnswer(msgspec.Struct, frozen=True):
    """The stores that this node offers, ordered by name."""

    stores: tuple[StoreLine, ...]


class AcceptLossRequest(msgspec.Struct, frozen=True):
    """A request for the operation `stores.accept_loss`.

    name: The name of the store.
    wait_s: The seconds to wait for the copy of a damaged file. The copy goes on after that time.
    """

    name: Name
    wait_s: Annotated[float, msgspec.Meta(ge=0, le=3_600)] = 300.0


class AcceptLossAnswer(msgspec.Struct, frozen=True):
    """The loss that was accepted.

    loss: A description of what was lost, for people. It is empty if the store knows of no loss. Then nothing was changed.
    """

    loss: str


WHOLE_STORE_S: Final = 60.0
"""What a request that works through a whole store may take beyond the usual time."""


class RetryRequest(msgspec.Struct, frozen=True):
    """A request to move dead letters back. One request works for some seconds. Repeat it with `start` and `last` of its answer,
    until that `start` is 0.

    name: The name of the store, or of its dead letters.
    sequences: The sequences of the dead letters to retry. If the list is empty or missing, all are retried.
    start: The lowest sequence to retry.
    last: The highest sequence to retry. By default, the newest at the time of the request.
    """

    name: Name
    sequences: Annotated[tuple[SequenceNumber, ...], msgspec.Meta(max_length=MAX_MESSAGES)] = ()
    start: SequenceNumber = 1
    last: Annotated[int, msgspec.Meta(ge=0, le=1 << 53)] = 0
    wait_s: ClassVar[float] = WHOLE_STORE_S

    def __post_init__(self) -> None:
        msgspec.structs.force_setattr(self, "name", self.name.removesuffix(DEAD) or self.name)


class RefusedLetter(msgspec.Struct, frozen=True):
    """A dead letter that cannot go back. It stays among the dead letters."""

    sequence: int
    reason: str


class RetryAnswer(msgspec.Struct, frozen=True):
    """The result of this request. An error has `moved`, `refused` and `missing` in its detail.

    moved: The number of dead letters that are back in their store.
    refused: The dead letters that cannot go back.
    missing: The requested sequences that no dead letter has.
    start, last: The value for the next request. If `start` is 0, no further request is needed.
    """

    moved: int
    refused: tuple[RefusedLetter, ...]
    missing: tuple[int, ...]
    start: int
    last: int


class PurgeRequest(msgspec.Struct, frozen=True):
    """A request for the operation `stores.purge`.

    name: The name of the store. Its dead letters are another store.
    dry_run: Count the messages, and delete none.
    """

    name: Name
    dry_run: bool = False
    wait_s: ClassVar[float] = WHOLE_STORE_S


class PurgeAnswer(msgspec.Struct, frozen=True):
    """The result of a purge.

    messages: The number of messages that were deleted, or that would be deleted without `dry_run`.
    """

    messages: int


class DeleteRequest(msgspec.Struct, frozen=True):
    """A request for the operation `stores.delete`.

    name: The name of a queue. Its dead letters are the queue NAME-dead.
    sequence: The job's number, from `append` or `peek`.
    id: Delete the job only if it has this id. After a restore, another job may have its number.
    """

    name: Name
    sequence: SequenceNumber
    id: str | None = None


class DeleteAnswer(msgspec.Struct, frozen=True):
    """The result of a deletion.

    deleted: Whether the job was there. It is false if the job is already done, dead or deleted, or if the job with this number
        has another id.
    was_running: Whether a worker had the job. Its handler goes on. JetStream does not report this.
    """

    deleted: bool
    was_running: bool = False


class EraseRequest(msgspec.Struct, frozen=True):
    """A request for the operation `stores.erase`. It has either `sequence` or `topic`.

    name: The name of a log on SQLite.
    sequence: The number of one message.
    topic: A topic, or a pattern that does not begin with a wildcard. All its messages are erased.
    id: Erase the message of `sequence` only if it has this id. After a restore, another message may have its number.
    dry_run: Count the messages, and erase none.
    """

    name: Name
    sequence: SequenceNumber | None = None
    topic: FollowedTopic | None = None
    id: str | None = None
    dry_run: bool = False
    wait_s: ClassVar[float] = WHOLE_STORE_S

    def check(self) -> None:
        """Raise InvalidRequest unless the request says clearly what to erase."""
        if (self.sequence is None) == (self.topic is None):
            raise InvalidRequest("an erasure needs either a sequence or a topic")
        if self.topic is None:
            return
        if self.id is not None:
            raise InvalidRequest("an id belongs to one message: give its sequence instead of a topic")
        check_log_pattern(self.topic)
        if self.topic.split(".")[0] in ("*", ">"):
            raise InvalidRequest(f"{self.topic!r} could erase the whole log: name the first level, or use `majula store purge`")


class EraseAnswer(msgspec.Struct, frozen=True):
    """The result of an erasure.

    messages: The number of messages that this request has erased, or would erase without `dry_run`.
    """

    messages: int


class BackupRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """A request for the operation `stores.backup`.

    name: The name of the store.
    copy: The number of the copy, from the first answer. By default, the store begins a new copy.
    position: The number of bytes that were read so far.
    damaged: Report that this copy has failed its check. The answer is then empty, and the node's status names the damage.
    """

    name: Name
    copy: Annotated[int, msgspec.Meta(ge=0, le=1 << 62)] = 0
    position: Annotated[int, msgspec.Meta(ge=0, le=1 << 62)] = 0
    damaged: bool = False
    wait_s: ClassVar[float] = WHOLE_STORE_S


class BackupAnswer(msgspec.Struct, frozen=True):
    """One part of a copy of a store's file.

    copy: The number of the copy. The copy is kept for a minute after the last request.
    part: The bytes of the file from `position` on.
    size: The size of the whole file, in bytes.
    messages: The number of messages in the file.
    """

    copy: int
    part: bytes
    size: int
    messages: int


class RemoveRequest(msgspec.Struct, frozen=True):
    """A request for the operation `stores.remove`.

    name: The name of the store. Its dead letters are removed with it.
    delete: Also delete the SQLite files of both. This also works for a store that was removed earlier.
    force: Delete the files even if messages wait in them, or if their messages cannot be counted.
    """

    name: Name
    delete: bool = False
    force: bool = False
    wait_s: ClassVar[float] = WHOLE_STORE_S


class RemovedStore(msgspec.Struct, frozen=True):
    """A store that its node no longer offers.

    file: The path of its SQLite file. It is empty if the store has no file, as on JetStream, where the stream stays.
    waiting: The number of its messages that were not consumed. It is null if they could not be counted.
    is_deleted: Whether the file is gone.
    """

    name: str
    file: str
    waiting: int | None
    is_deleted: bool = False


class RemoveAnswer(msgspec.Struct, frozen=True):
    """The result of a removal.

    stores: The store, and the store of its dead letters.
    """

    stores: tuple[RemovedStore, ...]


LIST = Operation(
    name="stores.list",
    summary="List the stores that a node offers, with their sizes and the backlogs of their consumers.",
    request=StoresRequest,
    answer=StoresAnswer,
    method="GET",
    sdk="stores",
    cli="store list",
    role=roles.STORE_CATALOG,
    idle=StoresAnswer(()),
)

ACCEPT_LOSS = Operation(
    name="stores.accept_loss",
    summary="Let a store go on without the messages that its file or stream has lost.",
    request=AcceptLossRequest,
    example='{"name": "demo"}',
    answer=AcceptLossAnswer,
    sdk="accept_store_loss",
    cli="store accept-loss",
    errors=(NotFound, DiskFull, Unavailable),
    role=roles.STORES + "{name}",
    audit_fields=("name",),
)

RETRY = Operation(
    name="stores.retry",
    summary="Move dead letters back to their store.",
    request=RetryRequest,
    example='{"name": "demo"}',
    answer=RetryAnswer,
    sdk="retry_dead_letters",
    cli="store retry",
    errors=(NotFound, LimitReached, DiskFull, Unavailable),
    role=roles.STORES + "{name}" + DEAD,
)

PURGE = Operation(
    name="stores.purge",
    summary="Delete all messages of a store.",
    request=PurgeRequest,
    example='{"name": "demo"}',
    answer=PurgeAnswer,
    sdk="purge_store",
    cli="store purge",
    errors=(NotFound, DiskFull, Unavailable),
    role=roles.STORES + "{name}",
)

DELETE = Operation(
    name="stores.delete",
    summary="Delete one job of a queue, or one dead letter.",
    request=DeleteRequest,
    example='{"name": "demo", "sequence": 1}',
    answer=DeleteAnswer,
    cli="store delete",
    errors=(NotFound, DiskFull, Unavailable),
    role=roles.STORES + "{name}",
)

ERASE = Operation(
    name="stores.erase",
    summary="Erase one message of a log, or all of a topic. The answer comes when they have left the log's file.",
    request=EraseRequest,
    example='{"name": "chat", "sequence": 1}',
    answer=EraseAnswer,
    cli="store erase",
    one_of=("sequence", "topic"),
    errors=(NotFound, DiskFull, Unavailable),
    role=roles.STORES + "{name}",
)

BACKUP = Operation(
    name="stores.backup",
    summary="Read a copy of the SQLite file of a store in parts, as it was at one moment.",
    request=BackupRequest,
    example='{"name": "demo"}',
    answer=BackupAnswer,
    sdk="backup_store",
    cli="store backup",
    errors=(NotFound, DiskFull, Unavailable),
    role=roles.STORES + "{name}",
)

REMOVE = Operation(
    name="stores.remove",
    summary="Remove a store and its dead letters from a node. Their files stay, unless the request deletes them.",
    request=RemoveRequest,
    example='{"name": "demo"}',
    answer=RemoveAnswer,
    scope_field="=config",
    sdk="remove_store",
    cli="store remove",
    errors=(NotFound, Conflict, ConfigError, DiskFull, Unavailable),
    role=roles.CONFIG,
    also_resources=lambda request: [("store", request.name + DEAD)],
)

OPERATIONS = (
    APPEND,
    FETCH,
    SETTLE,
    PEEK,
    FOLLOW,
    UNFOLLOW,
    HISTORY,
    LIST,
    ACCEPT_LOSS,
    RETRY,
    PURGE,
    DELETE,
    ERASE,
    BACKUP,
    REMOVE,
)
