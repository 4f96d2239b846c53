"""The headers of all frames: one struct for each frame type, encoded as a msgpack array `[type, field, field, ...]`.

A sender may omit trailing fields with default values, and a receiver ignores unknown trailing fields. So a field can be added at
the end of a header without a new protocol version. Each class names its direction: C client, G gateway. The same frames are used
between the gateways of a node.

A frame whose `request` is not 0 is answered by exactly one frame with the same number: ACK, REPLY or ERROR. A frame with 0 is
answered only if it is
refused: by an ERROR with `method`.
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
"""Bit of `Publish.flags`: keep the last message of the run as the topic's retained value (an empty payload removes it)."""

RETAINED = 2
"""Bit of `Publish.flags`, set by a gateway: this is a stored value, not a new publication."""

OUTDATED = 4
"""Bit of `Publish.flags`, set by a gateway: subscriptions with `retained` skip this run, as they get its value or a later one."""

UNKNOWN_VERSION = "0"
"""`Publish.version` of a live value whose node gives no versions. It sorts before all others."""


QUERY_HEADER = "Majula-Query"
"""The header of a message with the query of a webhook's sender. No request header can forge it: `Majula-*` is never kept."""

FAULT_CHARACTERS = 8_192
"""The longest message of a fault. In UTF-8 it takes at most half of a header."""
_NAME_CHARACTERS = 256
_RETRY_LIMIT_S = 3_600.0


NAME_BYTES = 128


def check_name(name: str, *, what: str = "function", may_be_empty: bool = False) -> str:
    """`name`, if it is valid for a function, client, node or queue group: any UTF-8 text of 1 to 128 bytes without control
    characters.

    Raises:
        InvalidRequest: it is invalid.
    """
    if type(name) is not str:
        if not isinstance(name, str):
            raise InvalidRequest(f"the {what}'s name is a text")
        if not isinstance(name, Enum):  # the locks of running programs are named by an enum's format
            name = str.__str__(name)  # a subclass may format itself as another text
    # Printable ASCII is the common case. Everything else gets the exact check.
    if name.isascii() and name.isprintable() and 0 < len(name) <= NAME_BYTES:
        return name
    if may_be_empty and not name:
        return name
    try:
        size = len(name.encode())
    except UnicodeEncodeError:
        raise InvalidRequest(f"the {what}'s name is not UTF-8 text") from None
    if not 0 < size <= NAME_BYTES:
        raise InvalidRequest(f"the {what}'s name has 1 to {NAME_BYTES} bytes", limit_bytes=NAME_BYTES)
    if any(is_control(character) for character in name):
        raise InvalidRequest(f"the {what}'s name has no control characters")
    return name


class Header(msgspec.Struct, array_like=True, frozen=True):
    """Base of all headers."""


class Hello(Header, frozen=True, array_like=True, tag=1):
    """C>G, first frame of a connection; only a probe (`probes`) is served before it.

    version: highest protocol version the client speaks.
    client_id: the id wanted, empty: the gateway makes one.
    secret: the secret from the WELCOME of the session that has `client_id`. It takes the id over.
    token: bearer token; empty if the gateway has `auth: none`.
    agent: free text for `status`, such as `majula-python/0.2.0`.
    """

    version: int
    client_id: str = ""
    secret: str = ""
    token: str = ""
    agent: str = ""

    def __repr__(self) -> str:
        """Leave out the secrets, for logs."""
        return f"Hello(version={self.version}, client_id={self.client_id!r}, agent={self.agent!r})"


class Welcome(Header, frozen=True, array_like=True, tag=2):
    """G>C, answer to HELLO. `limits`: the limits of this gateway (`message_bytes`, `pending_calls` ...)."""

    version: int
    node_id: str
    client_id: str
    secret: str
    gateway: str
    limits: dict[str, int] = {}

    def __repr__(self) -> str:
        """Leave out the secrets, for logs."""
        return (
            f"Welcome(version={self.version}, node_id={self.node_id!r}, client_id={self.client_id!r}, gateway={self.gateway!r})"
        )


class Publish(Header, frozen=True, array_like=True, tag=3):
    """C>G a run of messages for one topic; G>C the same bytes to each subscriber, which matches `topic` to its own subscriptions.

    The body is a run: (u32 little-endian length, bytes) for each message.
    queue: set by the gateway if the run is for this client as a member of that queue group only.
    headers: application headers, common to the run.
    version: the version of a retained value, set by gateways. Of two values of a topic, the later one has the greater text.
    """

    topic: str
    encoding: Encoding = 0
    flags: int = 0
    request: int = 0
    queue: str = ""
    headers: dict[str, str] | None = None
    version: str = ""


class Subscribe(Header, frozen=True, array_like=True, tag=4):
    """C>G subscribe to a topic. `pattern`: `*` and `>` are wildcards. `retained`: send matching retained values, and follow them.
    `sync`: ACK only when every gateway of every reachable node knows the subscription. `removals`: with `retained`, send the
    remembered removals too, as the client has values from an earlier connection. `held`: with `removals`, the topics of those
    values; only their removals are sent. None: all are."""

    request: int
    topic: str
    pattern: bool = False
    queue: str = ""
    retained: bool = False
    sync: bool = False
    removals: bool = False
    held: tuple[str, ...] | None = None


MAX_HELD_TOPICS = 4_096
"""The most topics in `Subscribe.held`."""

MAX_HELD_BYTES = 65_000
"""The largest size of `Subscribe.held`. The other fields take less than 500 of a header's 65,535 bytes."""

_TEXT_PREFIX_BYTES = 3  # the most that MessagePack puts before a topic


def held_within_bounds(topics: Collection[str]) -> tuple[str, ...] | None:
    """`Subscribe.held` for these topics. Beyond its bounds that is None, as a part of them would miss removals."""
    if len(topics) > MAX_HELD_TOPICS:
        return None
    size = len("".join(topics).encode()) + _TEXT_PREFIX_BYTES * len(topics)
    return tuple(topics) if size <= MAX_HELD_BYTES else None


class Unsubscribe(Header, frozen=True, array_like=True, tag=5):
    """C>G end the subscription of the same (topic, pattern, queue)."""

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
    """C>G offer a function; again with the same name replaces it. `sync` as in SUBSCRIBE."""

    request: int
    function: str
    parameters: tuple[Parameter, ...] = ()
    results: tuple[Parameter, ...] = ()
    note: str = ""
    idempotent: bool = False
    sync: bool = False


class Unregister(Header, frozen=True, array_like=True, tag=7):
    """C>G stop offering a function."""

    request: int
    function: str


class Call(Header, frozen=True, array_like=True, tag=8):
    """C>G a call, body = arguments; G>C the same to the provider, with the gateway's `call` and `source`.

    call: chosen by the sender, unique among its open calls, more than 0.
    timeout_ms: milliseconds left until the deadline, at the time of sending.
    provider: client id of the wanted provider; `init`: the node itself; empty: the gateway chooses.
    node: node id, empty: any. To a provider: `calls.MAY_DECLINE`, or empty.
    idempotent: the caller allows another provider to be tried after a failure.
    source: client id of the caller; what a client writes here is overwritten.
    source_node: the caller's node, which is overwritten too; empty: the node of the gateway that forwards the call.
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
"""`type` of the fault with which a provider refuses a call before its handler has begun, so that another may take it."""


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
        """A copy with texts cut to at most `FAULT_CHARACTERS`, so that it fits into any header and the caller gets its answer.
        An invalid `retry_after_s` (negative, not a number, over an hour) is left out."""
        retry_after_s = self.retry_after_s if 0.0 <= self.retry_after_s <= _RETRY_LIMIT_S else 0.0
        return Fault(self.code[:_NAME_CHARACTERS], self.message[:FAULT_CHARACTERS], self.type[:_NAME_CHARACTERS], retry_after_s)


class Result(Header, frozen=True, array_like=True, tag=9):
    """The answer to a CALL: C>G from the provider, G>C to the caller. Body: the result if `fault` is None."""

    call: int
    encoding: Encoding = 0
    fault: Fault | None = None


class Cancel(Header, frozen=True, array_like=True, tag=10):
    """C>G the caller cancels a call; G>C to the provider. Never answered."""

    call: int


class Request(Header, frozen=True, array_like=True, tag=11):
    """C>G any other operation by its declared name (`rpc.services`, `node.info` ...); body: its parameters in this encoding.

    node: the answering node; empty: the client's own.
    timeout_ms: how long the client waits, so that no other node or Raft group begins much later; 0: as long as the gateway.
    """

    request: int
    operation: str
    encoding: Encoding = 1
    node: str = ""
    timeout_ms: int = 0


class Reply(Header, frozen=True, array_like=True, tag=12):
    """G>C answer to REQUEST; body: the operation's response."""

    request: int
    encoding: Encoding = 1


class Ack(Header, frozen=True, array_like=True, tag=13):
    """G>C confirms a request.

    `guarantee`: where the change applies, `gateway` or `everywhere` (SUBSCRIBE, REGISTER), or `accepted` (PUBLISH).
    """

    request: int
    guarantee: str = ""


class Error(Header, frozen=True, array_like=True, tag=14):
    """G>C refuses the request, or (request 0) a frame of type `method`. Before a close it contains the reason."""

    request: int
    code: str
    message: str
    detail: dict[str, object] = {}
    method: str = ""


class Ping(Header, frozen=True, array_like=True, tag=15):
    """A request for a sign of life, both ways; answered by PONG with the same number."""

    number: int = 0


class Pong(Header, frozen=True, array_like=True, tag=16):
    """The answer to a PING, both ways."""

    number: int = 0


class Slow(Header, frozen=True, array_like=True, tag=17):
    """G>C, at the place of the gap: so many messages were dropped here, usually because this client read too slowly.

    between_nodes: they were lost on the way from another node instead. Their topics are not known, so every subscriber is told.
    count_unknown: any number of messages may be lost, also none. `dropped_messages` is at least 1, for older clients.
    """

    dropped_messages: int
    dropped_bytes: int = 0
    between_nodes: bool = False
    count_unknown: bool = False


class Reconnect(Header, frozen=True, array_like=True, tag=18):
    """G>C the gateway is going to stop: finish open work, and connect again after `after_ms`.

    stay: handlers still run, and may call others. A provider that has no other gateway stays until this one closes.
    """

    after_ms: int = 0
    reason: str = ""
    stay: bool = False


class Bye(Header, frozen=True, array_like=True, tag=19):
    """C>G the session ends. Without BYE, its secret can take over the id for a while."""


class Send(Header, frozen=True, array_like=True, tag=20):
    """C>G private messages, G>C the same to their receiver. A run of one *flow*: the numbered messages of one session to one
    client, see `majula.flow`.

    The body is a run as of PUBLISH: message number `sequence`, the next one, and so on. An empty run
    only announces `oldest`.

    target, node: client id and node of the receiver; with an empty node the gateway finds the client, at the sender's node first.
    flow: drawn at random by the sender's session, from 1 to 2 ** 53 - 1; a new one begins at sequence 1.
    sequence: the number of the first message of the run in (source, flow, target).
    oldest: the lowest sequence that is still to be delivered. Messages below it are acknowledged or given up.
    ttl_ms: milliseconds left for the delivery.
    source, source_node: the sender. The gateway overwrites them.
    via: role of the gateway that runs the flow for the source (plain HTTP, the Go API); else empty.
    headers: application headers, common to the run.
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
    """An acknowledgement from the receiver of a flow to its sender, C>G and G>C.

    target, node: client id and node of the flow's sender. flow, via: the values of the SEND.
    up_to: every message up to this sequence was received, in order, or is no longer wanted.
    received: received sequences after a gap beyond `up_to`.
    state: `delivered` (the receiver's SDK has them) or `written` (to the socket of a client that does not acknowledge).
    code: empty, or why a SEND was refused; then `up_to` is the last sequence of its run. After `no_route` (no client has the id),
    `no_such_node`, `overloaded`, `unavailable` and `draining` the sender tries again. Any other code ends the messages.
    source, source_node: the receiver, also one that was not reached. The gateway overwrites them. After `no_route`, `source_node`
        can be the names of several other nodes that have such a client, separated by line feeds.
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
"""The longest time of a HOLD. A gateway renews it for as long as its cause lasts."""


class Hold(Header, frozen=True, array_like=True, tag=22):
    """G>C to a provider: keep the results for this caller, who is behind. C>G, without fields: this client knows HOLD.

    source, source_node: the caller, as in its CALLs; the node is never empty.
    hold_ms: for how long; 0 ends the hold.
    is_for_path: the path to the caller's gateway is behind. This hold and that of the caller's gateway end separately.
    provider: its client id, for its gateway.
    """

    source: str = ""
    source_node: str = ""
    hold_ms: int = 0
    is_for_path: bool = False
    provider: str = ""


class Followed(Header, frozen=True, array_like=True, tag=23):
    """G>C, only after the REPLY to `stores.follow`: news of a log. The body is a `FollowedBatch` in MessagePack.

    name, topic, slot: the values of the request.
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


def is_control(character: str) -> bool:
    """Whether a character is C0, DEL, C1, or a line or paragraph separator. These can move the cursor of a terminal, or end a
    line of a log."""
    code = ord(character)
    return code < 0x20 or 0x7F <= code <= 0x9F or code in (0x2028, 0x2029)
