"""Declare the four functions of a store, the routes that call them, and the operations of its operator.

The argument of a function is a map with the fields of its request; its result is a map with those of its answer.
"""

from __future__ import annotations

import re
from typing import Annotated, Any, ClassVar, Final, Literal

import msgspec

from majula import roles
from majula.errors import (
    ConfigError,
    Conflict,
    DeadlineExceeded,
    DiskFull,
    LimitReached,
    NoProvider,
    NoSuchNode,
    NotFound,
    ProviderLost,
    Unavailable,
)
from majula.findings import Finding
from majula.operations import END, ClientName, Operation
from majula.store import cursors
from majula.store.log_pages import HistoryAnswer
from majula.wire.reserved import DEAD_SUFFIX

PREFIX: Final = "@store."
"""The functions of the store NAME are `@store.NAME.VERB`."""

DEAD: Final = DEAD_SUFFIX
"""The dead letters of the store NAME go to the store `NAME-dead`."""

MOST_MESSAGES: Final = 256
"""The most messages of one append or fetch."""
MOST_UNSETTLED: Final = 1_000
"""Messages that the workers of one consumer hold. At this number, its fetches get no new ones. JetStream also counts those that
wait for a retry."""
MOST_CONSUMERS: Final = 1_000
"""The most consumers of one store."""
ID_BYTES: Final = 128
"""The size limit of a message's id."""
DUPLICATES_S: Final = 120.0
"""How long after its message was stored an id is not stored again."""
LONGEST_DELAY_S: Final = 366 * 86_400.0
"""The longest delay of an append."""
LONGEST_RETRY_S: Final = 86_400
"""The longest delay of a `settle`."""
LATEST_TIME: Final = 1e10
"""The latest time that a sender may state, in seconds since 1970. Every client can show it as a date."""
ERROR_CHARACTERS: Final = 1_000
"""How many characters of its error a dead letter keeps."""
MAX_LAST: Final = 1_000_000_000
MAX_FOLLOWS: Final = 256
"""The most that one session follows at a time. Its open requests for a history count too."""
MAX_PAGE_MESSAGES: Final = 1_024
"""The most messages of one read for followers."""
SCAN_S: Final = 30.0
"""The time for such a read. It shares a slow link with others; a link that is lost fails it earlier."""

NAME: Final = f"^[A-Za-z0-9_-]{{1,64}}{END}"
"""The pattern of the names of stores and consumers. JetStream accepts the same names."""

Verb = Literal["append", "fetch", "settle", "forget"]
Kind = Literal["queue", "log"]
Return = Literal["retry", "postpone", "give_up"]
"""The verdicts on a message that is not done."""
How = Literal["done", Return, "working", "alone", "beside"]
JobState = Literal["", "waiting", "delayed", "running", "given_up"]
Selection = Literal["running", "failing"]
"""The jobs that a `peek` can find without reading the others."""
Name = Annotated[str, msgspec.Meta(pattern=NAME)]
SequenceNumber = Annotated[int, msgspec.Meta(ge=1, le=1 << 53)]
Start = Literal["first", "new"] | SequenceNumber
Worker = Annotated[str, msgspec.Meta(max_length=64)]
DelaySeconds = Annotated[float, msgspec.Meta(ge=0, le=LONGEST_DELAY_S)]
RetrySeconds = Annotated[float, msgspec.Meta(ge=0, le=LONGEST_RETRY_S)]
WaitSeconds = Annotated[float, msgspec.Meta(ge=0, le=60)]
FetchLimit = Annotated[int, msgspec.Meta(ge=1, le=MOST_MESSAGES)]
Receipts = Annotated[list[str], msgspec.Meta(max_length=MOST_UNSETTLED)]
# These patterns are for the OpenAPI document. The gateway checks the texts itself, with more precise errors.
_LEVEL = r"(?:[^\u0000-\u0020\u007f-\u00a0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000.*>]+|\*)"
_FOLLOWED = rf"^(?:{_LEVEL}\.)*(?:{_LEVEL}|>){END}"
FollowedTopic = Annotated[str, msgspec.Meta(min_length=1, max_length=256, extra_json_schema={"pattern": _FOLLOWED})]
CursorText = Annotated[str, msgspec.Meta(max_length=64, extra_json_schema={"pattern": cursors.OPTIONAL_PATTERN})]
Slot = Annotated[int, msgspec.Meta(ge=0, le=MAX_FOLLOWS - 1)]
Count = Annotated[int, msgspec.Meta(ge=0, le=MAX_LAST)]


def function_of(store: str, verb: Literal[Verb, "follow"]) -> str:
    """The name by which a function of a store is called. `follow` is only the object of a scope."""
    return f"{PREFIX}{store}.{verb}"


def name_problem(store: str) -> str:
    """Why no store can have this name; empty: one can. It leaves room for `DEAD`."""
    if store and re.match(NAME, store.removesuffix(DEAD) + DEAD):
        return ""
    return f"the name of a store has 1 to 59 characters of A-Z a-z 0-9 _ -, got {store!r:.80}"


def accept_command(store: str) -> str:
    """The command that a problem names after a loss of messages."""
    return f"majula {ACCEPT_LOSS.cli} {'-- ' if store.startswith('-') else ''}{store}"


class NewMessage(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True, gc=False):
    """A message to store.

    topic: a literal topic without blanks and empty levels. payload: any value. data: bytes instead of a value; base64 in JSON.
    headers: strings for the application. id: within two minutes, a message with the same id is not stored again; empty: none.
    delay_s: no consumer gets it before so many seconds have passed; only in a queue on SQLite. repeat_key: it takes the place of
    `id` in the search for a repetition, and is not delivered. at: set by `forward`, and delivered as `source_stored_at`; the id
    of such a message repeats only ids from the same node. source_node: ignored, unless another store of the same node sets it.
    """

    topic: str
    payload: Any = None
    data: bytes | None = None
    headers: dict[str, str] | None = None
    id: str = ""
    delay_s: DelaySeconds = 0.0
    repeat_key: str = ""
    at: Annotated[float, msgspec.Meta(ge=0, le=LATEST_TIME)] | None = None
    source_node: str = ""


NewMessages = Annotated[list[NewMessage], msgspec.Meta(min_length=1, max_length=MOST_MESSAGES)]


class AppendRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to store messages.

    messages: 1 to 256, stored in this order. After an error, some may be stored: repeat them with the same ids.
    """

    messages: NewMessages


class AppendAnswer(msgspec.Struct, frozen=True):
    """The confirmation that messages are stored.

    sequences: the number of each message in the store, from 1; for a repeated id, that of the first message with it.
    """

    sequences: list[int]


FETCH_HEADER: Final = "majula-fetch"
"""A header of a worker's fetch: its number, and that of the last one that was answered. Older stores would refuse a field."""


class Scan(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A gateway's read of a log for its followers. The result is a `ScanAnswer`.

    how: `forward` reads the messages after the cursor, and `backward` those before its message. `seek` only counts those.
    topic: a topic or pattern; empty: all. cursor: where to begin; empty, unless `forward`: at the end of the log. limit: the most
    messages. until: the last sequence that `forward` reads.
    """

    how: Literal["forward", "backward", "seek"]
    topic: Annotated[str, msgspec.Meta(max_length=256)] = ""
    cursor: CursorText = ""
    limit: Annotated[int, msgspec.Meta(ge=0, le=MAX_PAGE_MESSAGES)] = MAX_PAGE_MESSAGES
    until: Annotated[int, msgspec.Meta(ge=0)] | None = None


class FetchRequest(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A request for messages of a store. consumer: workers that give the same name share the messages. limit: most messages.
    wait_s: how long to wait for the first one; the call needs a longer timeout. start: where a new consumer of a log begins: at
    the `first` message that is kept, at `new` ones, or at a sequence. worker: a random name of a worker that keeps to `alone`; a
    `settle` with it ends the wait. peek: show the messages from `start` on, and take none; it needs no `consumer`.
    scan: a peek of gateways, for the followers of a log. only: a peek shows only the `running` or the `failing` jobs."""

    consumer: Name = ""
    limit: FetchLimit = 1
    wait_s: WaitSeconds = 0.0
    start: Start = "first"
    worker: Worker = ""
    peek: bool = False
    scan: Scan | None = None
    only: Selection | None = None


class FetchedMessage(msgspec.Struct, frozen=True, gc=False):
    """A message for a consumer.

    sequence: its number in the store. attempt: 1 at its first delivery to this consumer. receipt: identifies this delivery, for
    `settle`. payload: its value, unless it has `data`. data: its bytes, if it is no value; base64 in JSON. stored_at: seconds
    since 1970. alone: two of its workers fell silent, so it may have killed them; the answer has no other message, and the worker
    should run no other beside it. due_at: in a `peek`, when its retry or else its delay is due; else 0. failures: earlier
    deliveries that count against it; a node of version 0.3 does not say. is_last_attempt: a `retry` would make it a dead letter.
    source_node: the node whose program or `forward` has appended it, as the mesh has proven; empty: unknown. source_stored_at:
    when the store that has forwarded it got it, by the clock of that node; 0: it was not forwarded.
    state: in a `peek` of a queue on SQLite, `waiting` for a worker, `delayed` until `due_at`, `running` at a worker, or
    `given_up` while its dead letter is not stored yet; else empty. A `peek` has no attempts and receipts.
    """

    sequence: int
    attempt: int
    receipt: str
    topic: str
    payload: Any = None
    data: bytes | None = None
    headers: dict[str, str] | None = None
    id: str = ""
    stored_at: float = 0.0
    alone: bool = False
    due_at: float = 0.0
    failures: int | None = None
    is_last_attempt: bool = False
    source_node: str = ""
    source_stored_at: float = 0.0
    state: str = ""


class FetchAnswer(msgspec.Struct, frozen=True):
    """The messages of one fetch.

    messages: may be empty although some wait. ack_s: a message that is not settled within this time is delivered again.
    """

    messages: list[FetchedMessage]
    ack_s: float


class SettleRequest(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A report on what became of fetched messages. receipts: the receipts of those messages. how: a verdict, or a sign of life.
    error: why they failed; a dead letter keeps it. worker: its fetch, if one waits, returns now. The result is null.

    The first verdict on a delivery stands. `done`: never deliver it again; `retry`: it has failed, deliver it again after
    `delay_s`; `postpone`: the same without a failure; `give_up`: make it a dead letter now.

    With a sign of life, `ack_s` starts anew. `working`: only that; `alone`: the worker now runs this message and no other, so its
    silence would count as a failure; `beside`: `alone` no longer holds.
    """

    consumer: Name
    receipts: Receipts
    how: How = "done"
    delay_s: RetrySeconds = 0.0
    error: str = ""
    worker: Worker = ""


class ForgetRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to forget a consumer.

    consumer: the store forgets its progress; no message is deleted. The result is null, also for an unknown name.
    """

    consumer: Name


class StoreRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters that all routes of one store have."""

    name: Name
    node: ClientName = ""


class StoreAppendRequest(StoreRequest, frozen=True):
    """A request for the operation `stores.append`.

    name: the name of the store. node: the node that must serve it. By default, any node may.
    messages: 1 to 256, stored in this order. After an error, some may be stored: repeat them with the same ids.
    """

    messages: NewMessages


class StoreFetchRequest(StoreRequest, frozen=True):
    """A request for the operation `stores.fetch`.

    name: the name of the store. node: the node that must serve it. By default, any node may.
    consumer: workers that give the same name share the messages. limit: the most messages to take. wait_s: how long to wait for
    the first one. start: where a new consumer of a log begins: at the `first` message, at `new` ones, or at a sequence.
    worker: a random name, for a worker that runs several jobs at once and reports `alone`.
    """

    consumer: Name
    limit: FetchLimit = 1
    wait_s: WaitSeconds = 0.0
    start: Start = "first"
    worker: Worker = ""


class StoreSettleRequest(StoreRequest, frozen=True):
    """A request for the operation `stores.settle`.

    name: the name of the store. node: the node that must serve it. By default, any node may.
    consumer: the consumer of the fetch. receipts: the receipts of the messages. how: `done` ends a job, `retry` counts a failure,
    `postpone` hands it back without one, and `give_up` makes it a dead letter. The others renew the lease for `ack_s`.
    delay_s: after `retry` or `postpone`, the seconds until the next delivery. error: why the jobs failed; a dead letter keeps it.
    worker: a waiting fetch with this name returns now.
    """

    consumer: Name
    receipts: Receipts
    how: How = "done"
    delay_s: RetrySeconds = 0.0
    error: str = ""
    worker: Worker = ""


class StorePeekRequest(StoreRequest, frozen=True):
    """A request for the operation `stores.peek`.

    name: the name of the store. node: the node that must serve it. By default, any node may.
    start: the lowest sequence to show. limit: the most messages to show. The answer may have fewer although more follow.
    only: show only the jobs that are `running`, or those that are `failing`: they have failed at least once. It needs a queue
    on SQLite.
    """

    start: SequenceNumber = 1
    limit: FetchLimit = 100
    only: Selection | None = None


class FollowRequest(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A request for the operation `stores.follow`. Without `last` and `after`, only new messages come.

    name: the name of a log. topic: a topic, or a pattern with `*` and `>`. last: begin with so many stored messages.
    after: begin after this cursor, and ignore `last`. slot: tells apart the follows of one session that have the same `name` and
    `topic`. A request with the same three replaces the earlier one.
    """

    name: Name
    topic: FollowedTopic
    last: Count = 0
    after: CursorText = ""
    slot: Slot = 0


class FollowAnswer(msgspec.Struct, frozen=True):
    """The store has answered, and the messages follow. cursor: where they begin; empty while the store searches for `last`."""

    cursor: str


class UnfollowRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """A request for the operation `stores.unfollow`. name, topic, slot: as in the request for `stores.follow`."""

    name: Name
    topic: FollowedTopic
    slot: Slot = 0


class HistoryRequest(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A request for the operation `stores.history`.

    name: the name of a log. topic: a topic, or a pattern with `*` and `>`. before: the cursor of a message or of an earlier
    answer; empty: the end of the log. limit: the most messages.
    """

    name: Name
    topic: FollowedTopic
    before: CursorText = ""
    limit: FetchLimit = 50


class ConsumerLine(msgspec.Struct, frozen=True):
    """One consumer. backlog: messages that it has not finished. unsettled: those of them that it has fetched. oldest_s: age of
    the oldest of them; 0: there is none. most_unsettled: at this number, it gets no new messages."""

    name: str
    backlog: int
    unsettled: int
    oldest_s: float = 0.0
    most_unsettled: int = MOST_UNSETTLED


class ScheduleLine(msgspec.Struct, frozen=True):
    """One schedule of a queue, as it is configured. next_time: when its next job is due, by RFC 3339 with the offset of its time
    zone. It is in the past while the store refuses that job; empty: the store does not work, or the clock is not set."""

    name: str
    cron: str
    timezone: str
    topic: str
    next_time: str = ""


class StoreLine(msgspec.Struct, frozen=True):
    """One store that this node offers.

    engine: `sqlite` or `nats`. messages, bytes: what it keeps. last_sequence: the sequence number of the newest message ever
    stored. oldest_s: age of the oldest message that it keeps; a delayed one counts from when it is due. problem: why it does not
    work as configured; empty: it does. unread_deleted: messages that it has deleted for size or age before they were consumed.
    findings: `problem`, and where its limits stop or delete messages. delayed: its messages with a delay that were not delivered
    yet. local: only the programs of its node reach it. schedules: they add jobs at set times.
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
    """The stores that this node offers, by name."""

    stores: tuple[StoreLine, ...]


class AcceptLossRequest(msgspec.Struct, frozen=True):
    """A request for the operation `stores.accept_loss`.

    name: the name of the store. wait_s: how long the copy of a damaged file may take; it goes on after that.
    """

    name: Name
    wait_s: Annotated[float, msgspec.Meta(ge=0, le=3_600)] = 300.0


class AcceptLossAnswer(msgspec.Struct, frozen=True):
    """The loss that was accepted. loss: what was lost, for people; empty: the store knows of no loss, and nothing was changed."""

    loss: str


WHOLE_STORE_S: Final = 60.0
"""What a request that works through a whole store may take beyond the usual time."""


class RetryRequest(msgspec.Struct, frozen=True):
    """A request to move dead letters back, which works for some seconds. Repeat it with `start` and `last` of its answer, until
    that `start` is 0.

    name: the name of the store, or of its dead letters. sequences: the sequence numbers of dead letters; empty: all. start: leave
    out the letters before this sequence. last: leave out those behind it; 0: those that come after this request.
    """

    name: Name
    sequences: Annotated[tuple[SequenceNumber, ...], msgspec.Meta(max_length=MOST_MESSAGES)] = ()
    start: SequenceNumber = 1
    last: Annotated[int, msgspec.Meta(ge=0, le=1 << 53)] = 0
    wait_s: ClassVar[float] = WHOLE_STORE_S

    def __post_init__(self) -> None:
        msgspec.structs.force_setattr(self, "name", self.name.removesuffix(DEAD) or self.name)


class RefusedLetter(msgspec.Struct, frozen=True):
    """A dead letter that cannot go back. It stays."""

    sequence: int
    reason: str


class RetryAnswer(msgspec.Struct, frozen=True):
    """What this request has done. An error has the first three fields in its detail.

    moved: dead letters that are back in their store. refused: those that cannot go back. missing: sequences of the request that
    no dead letter has. start, last: the values for the next request; a `start` of 0: none is needed.
    """

    moved: int
    refused: tuple[RefusedLetter, ...]
    missing: tuple[int, ...]
    start: int
    last: int


class PurgeRequest(msgspec.Struct, frozen=True):
    """A request for the operation `stores.purge`.

    name: the name of the store; its dead letters are another store. dry_run: only count.
    """

    name: Name
    dry_run: bool = False
    wait_s: ClassVar[float] = WHOLE_STORE_S


class PurgeAnswer(msgspec.Struct, frozen=True):
    """The result of a purge. messages: how many were deleted, or with `dry_run` would be."""

    messages: int


class DeleteRequest(msgspec.Struct, frozen=True):
    """A request for the operation `stores.delete`.

    name: the name of a queue; its dead letters are the queue NAME-dead. sequence: the job's number, from `append` or `peek`.
    id: delete the job only if it has this id. After a restore, another job may have its number.
    """

    name: Name
    sequence: SequenceNumber
    id: str | None = None


class DeleteAnswer(msgspec.Struct, frozen=True):
    """The result of a deletion.

    deleted: the job was there. False: it is done, dead or deleted already, or the job with this number has another id.
    was_running: a worker had the job, and its handler goes on. JetStream does not say.
    """

    deleted: bool
    was_running: bool = False


class BackupRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """A request for the operation `stores.backup`. name: the name of the store. copy: the number of the copy, from the first
    answer; 0: begin a new one. position: the bytes read so far. damaged: report that this copy has failed its check; the answer
    is empty, and the node's status names the damage."""

    name: Name
    copy: Annotated[int, msgspec.Meta(ge=0, le=1 << 62)] = 0
    position: Annotated[int, msgspec.Meta(ge=0, le=1 << 62)] = 0
    damaged: bool = False
    wait_s: ClassVar[float] = WHOLE_STORE_S


class BackupAnswer(msgspec.Struct, frozen=True):
    """One part of a copy of a store's file. copy: the number of the copy. It is kept for a minute after the last request. part:
    the bytes of the file from `position` on. size: the size of the whole file. messages: how many the file has."""

    copy: int
    part: bytes
    size: int
    messages: int


class RemoveRequest(msgspec.Struct, frozen=True):
    """A request for the operation `stores.remove`.

    name: the name of the store; its dead letters go with it. delete: also delete their SQLite files, also of a store that was
    removed before. force: delete them even if messages wait in them, or cannot be counted.
    """

    name: Name
    delete: bool = False
    force: bool = False
    wait_s: ClassVar[float] = WHOLE_STORE_S


class RemovedStore(msgspec.Struct, frozen=True):
    """A store that its node no longer offers. file: the path of its SQLite file; empty: it has none, as on JetStream, where the
    stream stays. waiting: its messages that were not consumed; null: they could not be counted. is_deleted: the file is gone."""

    name: str
    file: str
    waiting: int | None
    is_deleted: bool = False


class RemoveAnswer(msgspec.Struct, frozen=True):
    """The result of a removal. stores: the store, and that of its dead letters."""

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

OPERATIONS = (APPEND, FETCH, SETTLE, PEEK, FOLLOW, UNFOLLOW, HISTORY, LIST, ACCEPT_LOSS, RETRY, PURGE, DELETE, BACKUP, REMOVE)
