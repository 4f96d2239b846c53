"""The headers of the frames between clients and gateways. The gateways of a node use the same frames among themselves.

Each frame type has a struct, which is encoded as the MessagePack array `[type, field, field, ...]`. A sender may omit trailing
fields that have their default values, and a receiver ignores trailing fields that it does not know. So a field can be added at
the end of a header without a new protocol version.

If the `request` of a frame is not 0, the gateway answers with exactly one ACK, REPLY or ERROR that has the same number. If it is
0, the gateway answers only when it refuses the frame, with an ERROR whose `method` names the frame's type.
"""

from __future__ import annotations

from collections.abc import Collection
from enum import Enum
from typing import Literal

import msgspec

from majula.errors import InvalidRequest

PROTOCOL_VERSION = 1

Encoding = Literal[0, 1, 2]
"""The encoding of a payload. Only the application understands RAW."""

RAW: Encoding = 0
MSGPACK: Encoding = 1
JSON: Encoding = 2

RETAIN = 1
"""A bit of `Publish.flags`: keep the run's last message as the topic's retained value. An empty message removes the value."""

RETAINED = 2
"""A bit of `Publish.flags` that a gateway sets: this is a stored value, not a new publication."""

OUTDATED = 4
"""A bit of `Publish.flags` that a gateway sets: subscriptions with `retained` skip this run, because they get its value or a
later one in another frame."""

UNKNOWN_VERSION = "0"
"""The `Publish.version` of a live value whose node gives no versions. It sorts before all other versions."""

QUERY_HEADER = "Majula-Query"
"""The message header that carries the query of a webhook's sender. No HTTP header can forge it, as `Majula-*` is never kept."""

FAULT_CHARACTERS = 8_192
"""The longest message of a fault. At four bytes of UTF-8 for a character, it takes half of a header."""

_MAX_FAULT_NAME_CHARACTERS = 256  # for the code and the type
_MAX_RETRY_AFTER_S = 3_600.0

NAME_BYTES = 128
"""The longest name of a function, client, node or queue group, in UTF-8."""


def check_name(name: str, *, what: str = "function", may_be_empty: bool = False) -> str:
    """Check the name of a function, client, node or queue group, and return it.

    A name is any text of 1 to 128 bytes in UTF-8 without control characters.

    Args:
        what: the kind of thing that is named, for the error's message.

    Raises:
        InvalidRequest: the name is invalid.
    """
    if type(name) is not str:
        if not isinstance(name, str):
            raise InvalidRequest(f"the {what}'s name is a text")
        # A subclass may format itself as another text, so it becomes a plain string. An enum stays as it is, because the locks
        # of running programs are named by its format.
        if not isinstance(name, Enum):
            name = str.__str__(name)

    # Printable ASCII is the common case, and needs neither encoding nor a loop.
    if name.isascii() and name.isprintable() and 0 < len(name) <= NAME_BYTES:
        return name
    if may_be_empty and not name:
        return name

    try:
        size_bytes = len(name.encode())
    except UnicodeEncodeError:
        raise InvalidRequest(f"the {what}'s name is not UTF-8 text") from None
    if not 0 < size_bytes <= NAME_BYTES:
        raise InvalidRequest(f"the {what}'s name has 1 to {NAME_BYTES} bytes", limit_bytes=NAME_BYTES)
    if any(is_control(character) for character in name):
        raise InvalidRequest(f"the {what}'s name must not have control characters")
    return name


def is_control(character: str) -> bool:
    """Whether a character can move the cursor of a terminal, or end a line of a log.

    These are the C0 controls, DEL, the C1 controls, and the separators of lines and paragraphs.
    """
    code = ord(character)
    return code < 0x20 or 0x7F <= code <= 0x9F or code in (0x2028, 0x2029)


class Header(msgspec.Struct, array_like=True, frozen=True):
    """The base of all headers."""


class Hello(Header, frozen=True, array_like=True, tag=1):
    """From a client: the first frame of a connection. Only a probe (see `probes`) may come before it.

    version: The highest protocol version that the client speaks.
    client_id: The id that the client wants. If it is empty, the gateway chooses one.
    secret: The secret from the WELCOME of the session that holds `client_id`. With it, the client takes the id over.
    token: The bearer token. It may be empty if the gateway has `auth: none`.
    agent: Free text for `majula status`, such as `majula-python/0.2.0`.
    """

    version: int
    client_id: str = ""
    secret: str = ""
    token: str = ""
    agent: str = ""

    def __repr__(self) -> str:
        """Leave out the secrets, so that they reach no log."""
        return f"Hello(version={self.version}, client_id={self.client_id!r}, agent={self.agent!r})"


class Welcome(Header, frozen=True, array_like=True, tag=2):
    """From a gateway: the answer to HELLO.

    limits: The limits of this gateway, such as `message_bytes` and `pending_calls`.
    """

    version: int
    node_id: str
    client_id: str
    secret: str
    gateway: str
    limits: dict[str, int] = {}

    def __repr__(self) -> str:
        """Leave out the secrets, so that they reach no log."""
        return (
            f"Welcome(version={self.version}, node_id={self.node_id!r}, client_id={self.client_id!r}, gateway={self.gateway!r})"
        )


class Publish(Header, frozen=True, array_like=True, tag=3):
    """In both directions: a run of messages for one topic. The body is the run; `frames` describes its bytes.

    The gateway sends the same bytes to each subscriber, and the subscriber matches `topic` against its own subscriptions.

    queue: The gateway sets it if the client gets the run only as a member of this queue group.
    headers: The application's headers. They apply to each message of the run.
    version: The version of a retained value, which gateways set. Of two values of a topic, the later one has the greater text.
    """

    topic: str
    encoding: Encoding = 0
    flags: int = 0
    request: int = 0
    queue: str = ""
    headers: dict[str, str] | None = None
    version: str = ""


class Subscribe(Header, frozen=True, array_like=True, tag=4):
    """From a client: subscribe to a topic.

    pattern: Whether `*` and `>` in the topic are wildcards.
    retained: Whether the gateway sends the matching retained values, and their later changes.
    sync: Whether the ACK waits until every gateway of every reachable node knows the subscription.
    removals: With `retained`, whether the gateway also sends the removals that it remembers. A client asks for them if it has
        values from an earlier connection.
    held: With `removals`, the topics of those values. The gateway sends only their removals, or all removals if this is None.
    """

    request: int
    topic: str
    pattern: bool = False
    queue: str = ""
    retained: bool = False
    sync: bool = False
    removals: bool = False
    held: tuple[str, ...] | None = None


MAX_HELD_TOPICS = 4_096
"""The largest number of topics in `Subscribe.held`."""

MAX_HELD_BYTES = 65_000
"""The largest size of `Subscribe.held`. The other fields take less than 500 of a header's 65,535 bytes."""

_TEXT_PREFIX_BYTES = 3  # the most that MessagePack puts before a topic


def held_within_bounds(topics: Collection[str]) -> tuple[str, ...] | None:
    """Return these topics as `Subscribe.held`, or None if they exceed its bounds.

    None asks for all removals. With only some of the topics, the client would miss the removals of the others.
    """
    if len(topics) > MAX_HELD_TOPICS:
        return None
    size_bytes = len("".join(topics).encode()) + _TEXT_PREFIX_BYTES * len(topics)
    if size_bytes > MAX_HELD_BYTES:
        return None
    return tuple(topics)


class Unsubscribe(Header, frozen=True, array_like=True, tag=5):
    """From a client: end the subscription that has the same `topic`, `pattern` and `queue`."""

    request: int
    topic: str
    pattern: bool = False
    queue: str = ""


class Parameter(msgspec.Struct, frozen=True):
    """One parameter or result of a function, described for people and generators. It has a name, a type in words, and a note."""

    name: str
    type: str = ""
    note: str = ""


class Register(Header, frozen=True, array_like=True, tag=6):
    """From a client: offer a function. Another REGISTER with the same name replaces the offer.

    sync: Whether the ACK waits until every gateway of every reachable node knows the offer.
    """

    request: int
    function: str
    parameters: tuple[Parameter, ...] = ()
    results: tuple[Parameter, ...] = ()
    note: str = ""
    idempotent: bool = False
    sync: bool = False


class Unregister(Header, frozen=True, array_like=True, tag=7):
    """From a client: stop offering a function."""

    request: int
    function: str


class Call(Header, frozen=True, array_like=True, tag=8):
    """From a caller, and on to a provider: a call of a function. The body has the arguments.

    The provider gets it with the `call` and the `source` that the gateway has set.

    call: A number above 0 that the sender chooses. It is unique among the sender's open calls.
    timeout_ms: The time that is left until the deadline when the frame is sent.
    provider: The provider's client id, or `init` for the node itself. If it is empty, the gateway chooses a provider.
    node: The provider's node. If it is empty, any node may answer. In the CALL that a provider gets, it is
        `calls.MAY_DECLINE` or empty.
    idempotent: Whether the gateway may try another provider after a failure.
    source: The caller's client id. The gateway overwrites what a client writes here.
    source_node: The caller's node, which the gateway overwrites too. If it is empty, the caller is at the node of the gateway
        that forwards the call.
    """

    call: int
    function: str
    encoding: Encoding = 0
    timeout_ms: int = 10_000
    provider: str = ""
    node: str = ""
    idempotent: bool = False
    source: str = ""
    headers: dict[str, str] | None = None
    source_node: str = ""


NOT_BEGUN = "not_begun"
"""The `type` of a fault by which a provider refuses a call before its handler has begun. Another provider may take the call."""


class Fault(msgspec.Struct, array_like=True, frozen=True):
    """The failure of a call.

    code: A stable error code. It is `remote_error` if the handler raised an exception.
    message: The message of the exception.
    type: The type of the exception.
    """

    code: str
    message: str = ""
    type: str = ""
    retry_after_s: float = 0.0

    def cut(self) -> Fault:
        """Return a copy whose texts are short enough for any header, so that the caller gets its answer.

        A `retry_after_s` that is negative, not a number or over an hour becomes 0.
        """
        retry_after_s = self.retry_after_s
        if not 0.0 <= retry_after_s <= _MAX_RETRY_AFTER_S:
            retry_after_s = 0.0
        return Fault(
            self.code[:_MAX_FAULT_NAME_CHARACTERS],
            self.message[:FAULT_CHARACTERS],
            self.type[:_MAX_FAULT_NAME_CHARACTERS],
            retry_after_s,
        )


class Result(Header, frozen=True, array_like=True, tag=9):
    """From a provider, and on to the caller: the answer to a CALL. If `fault` is None, the body has the result."""

    call: int
    encoding: Encoding = 0
    fault: Fault | None = None


class Cancel(Header, frozen=True, array_like=True, tag=10):
    """From a caller, and on to the provider: nobody waits for the result of this call any more. It is never answered."""

    call: int


class Request(Header, frozen=True, array_like=True, tag=11):
    """From a client: ask for an operation that has no frame type of its own. The body has the parameters, in `encoding`.

    operation: The declared name, such as `rpc.services` or `node.info`.
    node: The node that answers. If it is empty, the client's own node answers.
    timeout_ms: How long the client waits, so that no other node or Raft group begins the work much later. If it is 0, the
        client waits as long as the gateway does.
    """

    request: int
    operation: str
    encoding: Encoding = 1
    node: str = ""
    timeout_ms: int = 0


class Reply(Header, frozen=True, array_like=True, tag=12):
    """From a gateway: the answer to a REQUEST. The body has the operation's response."""

    request: int
    encoding: Encoding = 1


class Ack(Header, frozen=True, array_like=True, tag=13):
    """From a gateway: the confirmation of a request.

    guarantee: After SUBSCRIBE and REGISTER, it says where the change applies: `gateway` or `everywhere`. After PUBLISH, it is
        `accepted`.
    """

    request: int
    guarantee: str = ""


class Error(Header, frozen=True, array_like=True, tag=14):
    """From a gateway: the refusal of a request, or the reason why the gateway closes the connection.

    method: The type of the refused frame, if `request` is 0.
    """

    request: int
    code: str
    message: str
    detail: dict[str, object] = {}
    method: str = ""


class Ping(Header, frozen=True, array_like=True, tag=15):
    """In both directions: a request for a sign of life. The receiver answers with a PONG of the same number."""

    number: int = 0


class Pong(Header, frozen=True, array_like=True, tag=16):
    """In both directions: the answer to a PING."""

    number: int = 0


class Slow(Header, frozen=True, array_like=True, tag=17):
    """From a gateway: messages were dropped, usually because the client read too slowly. The frame stands where the gap is.

    between_nodes: Whether the messages were lost on the way from another node instead. Their topics are not known, so every
        subscriber is told.
    count_unknown: Whether any number of messages may be lost, even none. `dropped_messages` is at least 1, for older clients.
    """

    dropped_messages: int
    dropped_bytes: int = 0
    between_nodes: bool = False
    count_unknown: bool = False


class Reconnect(Header, frozen=True, array_like=True, tag=18):
    """From a gateway that is going to stop: finish the open work, and connect again after `after_ms`.

    stay: Whether handlers still run, and may call others. A provider without another gateway then stays until this one closes.
    """

    after_ms: int = 0
    reason: str = ""
    stay: bool = False


class Bye(Header, frozen=True, array_like=True, tag=19):
    """From a client: end the session. If a connection ends without BYE, its secret can take over the id for a while."""


class Send(Header, frozen=True, array_like=True, tag=20):
    """From a sender, and on to the receiver: a run of private messages. The body is a run, as in PUBLISH.

    A run belongs to one *flow*, the numbered messages of one session to one client; see `majula.flow`. An empty run only
    announces `oldest`.

    target, node: The receiver's client id and node. If `node` is empty, the gateway looks for the client, first at the
        sender's node.
    flow: A number from 1 to 2 ** 53 - 1 that the sender's session draws at random. A new flow begins at sequence 1.
    sequence: The number of the run's first message. Messages are numbered consecutively for each `source`, `flow` and `target`.
    oldest: The lowest sequence that is still to be delivered. The messages below it are acknowledged or given up.
    ttl_ms: The time that is left for the delivery.
    source, source_node: The sender's client id and node. The gateway overwrites them.
    via: The role of the gateway that runs the flow for the sender, as for plain HTTP and the Go API. It is empty if the sender
        runs the flow itself.
    headers: The application's headers. They apply to each message of the run.
    """

    target: str
    node: str
    flow: int
    sequence: int
    oldest: int
    ttl_ms: int
    encoding: Encoding = 0
    source: str = ""
    source_node: str = ""
    via: str = ""
    headers: dict[str, str] | None = None


class Receipt(Header, frozen=True, array_like=True, tag=21):
    """From the receiver of a flow, and on to its sender: the acknowledgement of private messages.

    target, node: The client id and node of the flow's sender.
    flow, via: The same values as in the SEND.
    up_to: Every message up to this sequence has arrived in order, or is no longer wanted.
    received: The sequences that have arrived beyond `up_to`, after a gap.
    state: It is `delivered` if the receiver's SDK has the messages. It is `written` if they were written to the socket of a
        client that does not acknowledge.
    code: The reason why a SEND was refused, or empty if it was not. After a refusal, `up_to` is the last sequence of the refused
        run. The sender tries again after `no_route` (no client has the id), `no_such_node`, `overloaded`, `unavailable` and
        `draining`. After any other code, it gives the messages up.
    source, source_node: The receiver's client id and node, even if it was not reached. The gateway overwrites them. After
        `no_route`, `source_node` can name several other nodes that have such a client, separated by line feeds.
    """

    target: str
    node: str
    flow: int
    up_to: int
    received: tuple[int, ...] = ()
    state: str = "delivered"
    code: str = ""
    source: str = ""
    source_node: str = ""
    via: str = ""


HOLD_MS = 3_000
"""The longest time that one HOLD lasts. A gateway renews the hold for as long as its cause remains."""


class Hold(Header, frozen=True, array_like=True, tag=22):
    """From a gateway to a provider: keep the results for this caller, because it is behind.

    A client sends HOLD without fields to say that it understands this frame.

    source, source_node: The caller's client id and node, as in its CALLs. Here the node is never empty.
    hold_ms: How long the provider keeps the results. A 0 ends the hold.
    is_for_path: Whether it is the path to the caller's gateway that is behind. Such a hold and one by the caller's gateway end
        separately.
    provider: The provider's client id, which the provider's gateway needs.
    """

    source: str = ""
    source_node: str = ""
    hold_ms: int = 0
    is_for_path: bool = False
    provider: str = ""


class Followed(Header, frozen=True, array_like=True, tag=23):
    """From a gateway: the news of a log. The body is a `FollowedBatch` in MessagePack.

    It comes only after the REPLY to `stores.follow`.

    name, topic, slot: The same values as in that request.
    """

    name: str
    topic: str
    slot: int = 0


AnyHeader = (
    Hello
    | Welcome
    | Publish
    | Subscribe
    | Unsubscribe
    | Register
    | Unregister
    | Call
    | Result
    | Cancel
    | Request
    | Reply
    | Ack
    | Error
    | Ping
    | Pong
    | Slow
    | Reconnect
    | Bye
    | Send
    | Receipt
    | Hold
    | Followed
)
