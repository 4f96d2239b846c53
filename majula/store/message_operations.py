"""Declare the operations by which programs use a store: the routes that call its functions, and those for followers of a log.

`majula.store.operations` exports all names of this module too.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from majula.errors import Conflict, DeadlineExceeded, DiskFull, InvalidRequest, NoProvider, NoSuchNode, ProviderLost
from majula.operations import END, ClientName, Operation
from majula.store.functions import (
    AppendAnswer,
    CursorText,
    FetchAnswer,
    FetchLimit,
    How,
    Name,
    NewMessages,
    Receipts,
    RetrySeconds,
    Selection,
    SequenceNumber,
    Start,
    WaitSeconds,
    Worker,
    function_of,
)
from majula.store.log_pages import HistoryAnswer
from majula.topics.names import check_pattern

MAX_LAST: Final = 1_000_000_000
MAX_FOLLOWS: Final = 256
"""The most that one session follows at a time. Its open requests for a history count too."""
SCAN_S: Final = 30.0
"""The time for one read for followers. It shares a slow link with others; a link that is lost fails it earlier."""

# This pattern is for the OpenAPI document. The gateway checks the text itself, with more precise errors.
_LEVEL = r"(?:[^\u0000-\u0020\u007f-\u00a0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000.*>]+|\*)"
_FOLLOWED = rf"^(?:{_LEVEL}\.)*(?:{_LEVEL}|>){END}"
FollowedTopic = Annotated[str, msgspec.Meta(min_length=1, max_length=256, extra_json_schema={"pattern": _FOLLOWED})]
Slot = Annotated[int, msgspec.Meta(ge=0, le=MAX_FOLLOWS - 1)]
Count = Annotated[int, msgspec.Meta(ge=0, le=MAX_LAST)]


def check_log_pattern(pattern: str) -> None:
    """Raise InvalidRequest if a topic or pattern is malformed, or if no message of a log can match it."""
    check_pattern(pattern)
    if any(level.split() != [level] for level in pattern.split(".")):
        raise InvalidRequest(f"no message of a log can match {pattern!r}: its topics have no blank and no empty level")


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
