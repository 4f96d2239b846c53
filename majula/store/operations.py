"""Declare the routes that call a store's functions, and the operations of its operator.

`majula.store.functions` declares the functions themselves. Their names can be imported from here too.
"""

# ruff: noqa: PLC0414 - `import X as X` exports a name

from __future__ import annotations

import re
from typing import Annotated, ClassVar, Final, Literal

import msgspec

from majula import roles
from majula.errors import (
    ConfigError,
    Conflict,
    DeadlineExceeded,
    DiskFull,
    InvalidRequest,
    LimitReached,
    NoProvider,
    NoSuchNode,
    NotFound,
    ProviderLost,
    Unavailable,
)
from majula.findings import Finding
from majula.operations import END, ClientName, Operation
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
from majula.store.log_pages import HistoryAnswer
from majula.topics.names import check_pattern
from majula.wire.reserved import DEAD_SUFFIX

DEAD: Final = DEAD_SUFFIX
"""The dead letters of the store NAME go to the store `NAME-dead`."""

MAX_LAST: Final = 1_000_000_000
MAX_FOLLOWS: Final = 256
"""The most that one session follows at a time. Its open requests for a history count too."""
SCAN_S: Final = 30.0
"""The time for one read for followers. It shares a slow link with others; a link that is lost fails it earlier."""

Kind = Literal["queue", "log"]
# This pattern is for the OpenAPI document. The gateway checks the text itself, with more precise errors.
_LEVEL = r"(?:[^\u0000-\u0020\u007f-\u00a0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000.*>]+|\*)"
_FOLLOWED = rf"^(?:{_LEVEL}\.)*(?:{_LEVEL}|>){END}"
FollowedTopic = Annotated[str, msgspec.Meta(min_length=1, max_length=256, extra_json_schema={"pattern": _FOLLOWED})]
Slot = Annotated[int, msgspec.Meta(ge=0, le=MAX_FOLLOWS - 1)]
Count = Annotated[int, msgspec.Meta(ge=0, le=MAX_LAST)]


def name_problem(store: str) -> str:
    """Why no store can have this name; empty: one can. It leaves room for `DEAD`."""
    if store and re.match(NAME, store.removesuffix(DEAD) + DEAD):
        return ""
    return f"the name of a store has 1 to 59 characters of A-Z a-z 0-9 _ -, got {store!r:.80}"


def check_log_pattern(pattern: str) -> None:
    """Raise InvalidRequest if a topic or pattern is malformed, or if no message of a log can match it."""
    check_pattern(pattern)
    if any(level.split() != [level] for level in pattern.split(".")):
        raise InvalidRequest(f"no message of a log can match {pattern!r}: its topics have no blank and no empty level")


def accept_command(store: str) -> str:
    """The command that a problem names after a loss of messages."""
    return f"majula {ACCEPT_LOSS.cli} {'-- ' if store.startswith('-') else ''}{store}"


class StoreRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters that all routes of one store have."""

    name: Name
    node: ClientName = ""


class StoreAppendRequest(StoreRequest, frozen=True):
    """A request for the operation `stores.append`.

    name: The name of the store.
    node: The node that must serve the request. By default, any node may.
    messages: From 1 to 256 messages, which are stored in this order. After an error, some may be stored, so repeat them with the
        same ids.
    """

    messages: NewMessages


class StoreFetchRequest(StoreRequest, frozen=True):
    """A request for the operation `stores.fetch`.

    name: The name of the store.
    node: The node that must serve the request. By default, any node may.
    consumer: The name of the consumer. Workers that give the same name share the messages.
    limit: The maximum number of messages to take.
    wait_s: The seconds to wait for the first message.
    start: The place at which a new consumer of a log begins. It is `first` for the oldest message, `new` for new messages, or a
        sequence.
    worker: A random name, for a worker that runs several jobs at once and reports `alone`.
    """

    consumer: Name
    limit: FetchLimit = 1
    wait_s: WaitSeconds = 0.0
    start: Start = "first"
    worker: Worker = ""


class StoreSettleRequest(StoreRequest, frozen=True):
    """A request for the operation `stores.settle`.

    name: The name of the store.
    node: The node that must serve the request. By default, any node may.
    consumer: The consumer that fetched the messages.
    receipts: The receipts of the messages.
    how: What has become of the jobs. `done` ends a job, `retry` counts a failure, `postpone` hands the job back without a
        failure, and `give_up` makes it a dead letter. The other values renew the lease for `ack_s`.
    delay_s: The seconds until the next delivery, after `retry` or `postpone`.
    error: The reason why the jobs failed. A dead letter keeps it.
    worker: The name of a worker. If a fetch with this name waits, it returns now.
    """

    consumer: Name
    receipts: Receipts
    how: How = "done"
    delay_s: RetrySeconds = 0.0
    error: str = ""
    worker: Worker = ""


class StorePeekRequest(StoreRequest, frozen=True):
    """A request for the operation `stores.peek`.

    name: The name of the store.
    node: The node that must serve the request. By default, any node may.
    start: The lowest sequence to show.
    limit: The maximum number of messages to show. The answer may have fewer although more follow.
    only: Show only the jobs that are `running`, or only those that are `failing`. A failing job has failed at least once. This
        needs a queue on SQLite.
    """

    start: SequenceNumber = 1
    limit: FetchLimit = 100
    only: Selection | None = None


class FollowRequest(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A request for the operation `stores.follow`. Without `last` and `after`, only new messages come.

    name: The name of a log.
    topic: A topic, or a pattern with `*` and `>`.
    last: The number of stored messages to begin with.
    after: Begin after this cursor, and ignore `last`.
    slot: A number that distinguishes follows of one session with the same `name` and `topic`. A request in which all three are
        the same replaces the earlier one.
    """

    name: Name
    topic: FollowedTopic
    last: Count = 0
    after: CursorText = ""
    slot: Slot = 0


class FollowAnswer(msgspec.Struct, frozen=True):
    """The confirmation that the store has answered. The messages follow it.

    cursor: The place at which the messages begin. It is empty while the store searches for `last`.
    """

    cursor: str


class UnfollowRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """A request for the operation `stores.unfollow`.

    name, topic, slot: The same value as in the request for `stores.follow`.
    """

    name: Name
    topic: FollowedTopic
    slot: Slot = 0


class HistoryRequest(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A request for the operation `stores.history`.

    name: The name of a log.
    topic: A topic, or a pattern with `*` and `>`.
    before: The cursor of a message or of an earlier answer. The answer has messages before it. By default, it has the last
        messages of the log.
    limit: The maximum number of messages.
    """

    name: Name
    topic: FollowedTopic
    before: CursorText = ""
    limit: FetchLimit = 50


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


_CALL_ERRORS: Final = (NoProvider, NoSuchNode, Conflict, ProviderLost, DeadlineExceeded, DiskFull)

APPEND = Operation(
    name="stores.append",
    summary="Add jobs to a queue, or messages to a log. The answer comes when they are stored.",
    request=StoreAppendRequest,
    example='{"name": "demo", "messages": [{"topic": "resize", "payload": {"photo": 7}}]}',
    answer=AppendAnswer,
    scope="call",
    scope_field="=" + function_of("{name}", "append"),
    path="/stores/{name}/append",
    frame=None,
    errors=_CALL_ERRORS,
)

FETCH = Operation(
    name="stores.fetch",
    summary="Take messages for a worker. Those that it does not settle within `ack_s` are delivered again.",
    request=StoreFetchRequest,
    example='{"name": "demo", "consumer": "workers", "wait_s": 20}',
    answer=FetchAnswer,
    scope="call",
    scope_field="=" + function_of("{name}", "fetch"),
    path="/stores/{name}/fetch",
    frame=None,
    errors=_CALL_ERRORS,
)

SETTLE = Operation(
    name="stores.settle",
    summary="Report that fetched messages are done, have failed, or need more time.",
    request=StoreSettleRequest,
    example='{"name": "demo", "consumer": "workers", "receipts": ["RECEIPT"], "how": "done"}',
    answer=None,
    scope="call",
    scope_field="=" + function_of("{name}", "settle"),
    path="/stores/{name}/settle",
    idempotent=True,
    frame=None,
    errors=_CALL_ERRORS,
)

PEEK = Operation(
    name="stores.peek",
    summary="Show the messages that a store keeps, and take none.",
    request=StorePeekRequest,
    example='{"name": "demo"}',
    answer=FetchAnswer,
    scope="call",
    scope_field="=" + function_of("{name}", "fetch"),
    path="/stores/{name}/peek",
    method="GET",
    frame=None,
    errors=_CALL_ERRORS,
)

FOLLOW = Operation(
    name="stores.follow",
    summary="Receive the stored messages of a topic in a log, and then its new ones. It also needs `subscribe` for the topic.",
    request=FollowRequest,
    example='{"name": "chat", "topic": "room.7", "last": 50}',
    answer=FollowAnswer,
    scope="call",
    scope_field="=" + function_of("{name}", "follow"),
    path="/stores/{name}/follow",
    method="GET",
    streams=True,
    errors=_CALL_ERRORS,
)

UNFOLLOW = Operation(
    name="stores.unfollow",
    summary="End a follow of this session, if it has one.",
    request=UnfollowRequest,
    example='{"name": "chat", "topic": "room.7"}',
    answer=None,
    scope="",
    path="",
    idempotent=True,
)

HISTORY = Operation(
    name="stores.history",
    summary="Read earlier messages of a topic in a log. It also needs `subscribe` for the topic.",
    request=HistoryRequest,
    example='{"name": "chat", "topic": "room.7"}',
    answer=HistoryAnswer,
    scope="call",
    scope_field="=" + function_of("{name}", "follow"),
    path="/stores/{name}/history",
    method="GET",
    errors=_CALL_ERRORS,
)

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
