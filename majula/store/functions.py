"""Declare the arguments and results of a store's four functions, and their limits.

The argument of a function is a map with the fields of its request. Its result is a map with the fields of its answer.
`message_operations` declares the routes that call the functions. `majula.store.operations` exports all names of this module too.
"""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal

import msgspec

from majula.operations import END
from majula.store import cursors

PREFIX: Final = "@store."
"""The functions of the store NAME are `@store.NAME.VERB`."""

MAX_MESSAGES: Final = 256
"""The most messages of one append or fetch."""
MAX_UNSETTLED: Final = 1_000
"""Messages that one worker holds. At this number, its fetches get no more. JetStream counts those of all workers of a consumer
together, and also those that wait for a retry."""
MAX_CONSUMERS: Final = 1_000
"""The most consumers of one store."""
ID_BYTES: Final = 128
"""The size limit of a message's id."""
DUPLICATES_S: Final = 120.0
"""How long after its message was stored an id is not stored again."""
MAX_DELAY_S: Final = 366 * 86_400.0
"""The longest delay of an append."""
MAX_RETRY_S: Final = 86_400
"""The longest delay of a `settle`."""
LATEST_TIME: Final = 1e10
"""The latest time that a sender may state, in seconds since 1970. Every client can show it as a date."""
ERROR_CHARACTERS: Final = 1_000
"""How many characters of its error a dead letter keeps."""
MAX_PAGE_MESSAGES: Final = 1_024
"""The most messages of one read for followers."""

NAME: Final = f"^[A-Za-z0-9_-]{{1,64}}{END}"
"""The pattern of the names of stores and consumers. JetStream accepts the same names."""

Verb = Literal["append", "fetch", "settle", "forget"]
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
DelaySeconds = Annotated[float, msgspec.Meta(ge=0, le=MAX_DELAY_S)]
RetrySeconds = Annotated[float, msgspec.Meta(ge=0, le=MAX_RETRY_S)]
WaitSeconds = Annotated[float, msgspec.Meta(ge=0, le=60)]
FetchLimit = Annotated[int, msgspec.Meta(ge=1, le=MAX_MESSAGES)]
Receipts = Annotated[list[str], msgspec.Meta(max_length=MAX_UNSETTLED)]
# This pattern is for the OpenAPI document. The gateway checks the text itself, with more precise errors.
CursorText = Annotated[str, msgspec.Meta(max_length=64, extra_json_schema={"pattern": cursors.OPTIONAL_PATTERN})]


def function_of(store: str, verb: Literal[Verb, "follow"]) -> str:
    """The name by which a function of a store is called. `follow` is only the object of a scope."""
    return f"{PREFIX}{store}.{verb}"


class NewMessage(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True, gc=False):
    """A message to store.

    topic: A literal topic, without blanks or empty levels.
    payload: The value of the message, of any type.
    data: Bytes to store in place of a value. In JSON they are base64.
    headers: Strings for the application.
    id: The id of the message. Within two minutes, a message with the same id is not stored again. It may be empty.
    delay_s: The seconds that must pass before a consumer gets the message. Only a queue on SQLite supports a delay.
    repeat_key: A key that replaces `id` in the search for duplicates. It is not delivered.
    at: A time that `forward` sets. It is delivered as `source_stored_at`. The id of such a message is compared only with ids from
        the same node.
    source_node: The node from which the message comes. The store ignores it, unless another store of the same node sets it.
    json_text: The value as JSON text, in place of `payload`. Its numbers keep their spelling, such as `3.10`.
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
    json_text: str = ""

    def without_json_text(self) -> NewMessage:
        """Return the message with its value in `payload`, for a store that does not know `json_text`."""
        if not self.json_text:
            return self
        return msgspec.structs.replace(self, payload=msgspec.json.decode(self.json_text), json_text="")


NewMessages = Annotated[list[NewMessage], msgspec.Meta(min_length=1, max_length=MAX_MESSAGES)]


class AppendRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to store messages.

    messages: From 1 to 256 messages, which are stored in this order. After an error, some may be stored, so repeat them with the
        same ids.
    """

    messages: NewMessages


class AppendAnswer(msgspec.Struct, frozen=True):
    """The confirmation that messages are stored.

    sequences: The number of each message in the store, counted from 1. A duplicate gets the number of the first message with its
        id.
    """

    sequences: list[int]


FETCH_HEADER: Final = "majula-fetch"
"""A header of a worker's fetch: its number, and that of the last one that was answered. Older stores would refuse a field."""
ADDRESS_HEADER: Final = "majula-address"
"""A header of a fetch that has come by the REST API: the address of the HTTP client."""


class Scan(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A gateway's read of a log for its followers. The result is a `ScanAnswer`.

    how: The kind of read. `forward` reads the messages after the cursor, and `backward` reads those before the cursor's message.
        `seek` only counts the latter.
    topic: A topic or pattern. By default, all topics are read.
    cursor: The place at which to begin. Without it, `backward` and `seek` begin at the end of the log.
    limit: The maximum number of messages.
    until: The last sequence that `forward` reads.
    """

    how: Literal["forward", "backward", "seek"]
    topic: Annotated[str, msgspec.Meta(max_length=256)] = ""
    cursor: CursorText = ""
    limit: Annotated[int, msgspec.Meta(ge=0, le=MAX_PAGE_MESSAGES)] = MAX_PAGE_MESSAGES
    until: Annotated[int, msgspec.Meta(ge=0)] | None = None


class FetchRequest(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A request for messages of a store.

    consumer: The name of the consumer. Workers that give the same name share the messages.
    limit: The maximum number of messages.
    wait_s: The seconds to wait for the first message. The call needs a longer timeout.
    start: The place at which a new consumer of a log begins. It is `first` for the oldest message that is kept, `new` for new
        messages, or a sequence.
    worker: A random name, for a worker that reports `alone`. A `settle` with this name ends the wait. Without a name, the store
        tells workers apart by their client id and node.
    peek: Show the messages from `start` on, and take none. A peek needs no `consumer`.
    scan: The read that a gateway makes for the followers of a log. It is a kind of peek.
    only: Limit a peek to the `running` or the `failing` jobs.
    json_text: Give a message as `json_text` if it is stored as JSON whose numbers have a spelling of their own.
    """

    consumer: Name = ""
    limit: FetchLimit = 1
    wait_s: WaitSeconds = 0.0
    start: Start = "first"
    worker: Worker = ""
    peek: bool = False
    scan: Scan | None = None
    only: Selection | None = None
    json_text: bool = False


class FetchedMessage(msgspec.Struct, frozen=True, gc=False):
    """A message for a consumer.

    sequence: The number of the message in the store.
    attempt: The number of this delivery to this consumer, counted from 1. A `peek` has no attempts.
    receipt: The name of this delivery, for `settle`. A `peek` has no receipts.
    payload: The value of the message, unless it has `data`.
    data: The bytes of a message that has no value. In JSON they are base64.
    stored_at: The time at which it was stored, in seconds since 1970.
    alone: Whether two of its workers fell silent, so that it may have killed them. The answer then has no other message, and the
        worker should run no other beside it.
    due_at: In a `peek`, the time at which its retry, or else its delay, is due. Otherwise it is 0.
    failures: The number of earlier deliveries that count as failed. A node of version 0.3 does not report it.
    is_last_attempt: Whether a `retry` would make the message a dead letter, unless the store holds the worker back by then.
    source_node: The node whose program or `forward` appended the message, as proven by the mesh. It is empty if that node is
        unknown.
    source_stored_at: The time at which the forwarding store got the message, by the clock of that node. It is 0 if the message
        was not forwarded.
    state: The state of the job, in a `peek` of a queue on SQLite. The job is `waiting` for a worker, `delayed` until `due_at`,
        `running` at a worker, or `given_up` while its dead letter is not stored yet. In other answers the state is empty.
    json_text: The value as JSON text, in place of `payload`. Only a fetch that asks for it gets this field.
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
    json_text: str | msgspec.UnsetType = msgspec.UNSET


class FetchAnswer(msgspec.Struct, frozen=True):
    """The messages of one fetch.

    messages: The messages. The list may be empty although some messages wait.
    ack_s: The seconds in which a message must be settled. Otherwise it is delivered again.
    """

    messages: list[FetchedMessage]
    ack_s: float


class SettleRequest(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A report on what became of fetched messages. The result is null.

    The first verdict on a delivery stands. After `done`, the message is never delivered again. `retry` counts a failure, and the
    message is delivered again after `delay_s`. `postpone` does the same without a failure. `give_up` makes the message a dead
    letter now.

    A sign of life restarts `ack_s`. `working` does only that. `alone` also says that the worker now runs this message and no
    other, so that its silence would count as a failure. `beside` takes `alone` back.

    receipts: The receipts of the messages.
    how: A verdict, or a sign of life.
    error: The reason why the messages failed. A dead letter keeps it.
    worker: The name of a worker. If a fetch with this name waits, it returns now.
    """

    consumer: Name
    receipts: Receipts
    how: How = "done"
    delay_s: RetrySeconds = 0.0
    error: str = ""
    worker: Worker = ""


class ForgetRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to forget a consumer. The result is null, also for an unknown name.

    consumer: The consumer whose progress the store forgets. No message is deleted.
    """

    consumer: Name
