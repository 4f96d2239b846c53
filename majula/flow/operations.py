"""What clients can ask of private messages."""

from __future__ import annotations

from typing import Annotated, Any

import msgspec

from majula.errors import NoSuchNode, Overloaded
from majula.operations import ClientName, FunctionName, Operation
from majula.wire import headers

Lifetime = Annotated[float, msgspec.Meta(gt=0, le=3_600)]
"""Seconds in which a message may be delivered."""

Patience = Annotated[float, msgspec.Meta(ge=0, le=60)]
"""Seconds that an answer may wait for a verdict."""


class SendRequest(msgspec.Struct, frozen=True):
    """A request for the operation `messages.send`. client: id of the receiver. node: its node, empty: this one if the client is
    here, otherwise the one that has it. message: any value.

    ttl_s: seconds in which it may be delivered, at most 3,600. wait_s: how long the answer may wait for a verdict.
    """

    client: FunctionName
    message: Any = None
    node: ClientName = ""
    ttl_s: Lifetime = 60.0
    wait_s: Patience = 2.0
    headers: dict[str, str] | None = None


class SendAnswer(msgspec.Struct, frozen=True):
    """The outcome of a private message. state: `delivered` (the receiver's SDK has it), `written` (to the socket of a receiver
    that does not acknowledge), `expired`, `no_route` (nobody has that id), or `pending` after `wait_s`.

    nodes: where the client is, if `no_route` means that several other nodes have one of that id. Choose one as `node`.
    """

    message_id: str
    state: str
    nodes: tuple[str, ...] = ()


class BroadcastRequest(msgspec.Struct, frozen=True):
    """A message to every client of `node`; empty: of all nodes. The sender itself is left out."""

    message: Any = None
    node: ClientName = ""
    ttl_s: Lifetime = 60.0
    wait_s: Patience = 2.0
    headers: dict[str, str] | None = None


class BroadcastAnswer(msgspec.Struct, frozen=True):
    """How many of `of` clients have the message (`delivered`), or had it written to their sockets (`written`), within `wait_s`.

    nodes: how many nodes have answered for their clients. unreachable: nodes that have not, at most 64.
    """

    message_id: str
    delivered: int
    written: int
    of: int
    nodes: int = 1
    unreachable: tuple[str, ...] = ()


class FindRequest(msgspec.Struct, frozen=True):
    """A request for the operation `messages.find`. client: the id of the client."""

    client: FunctionName


class FindAnswer(msgspec.Struct, frozen=True):
    """Whether a client is at this node. is_here: private messages to this client can be delivered at this node."""

    is_here: bool


class ReceiveRequest(msgspec.Struct, frozen=True):
    """A request for the operation `messages.receive`. client: the client whose messages are read."""

    client: str = ""


SEND = Operation(
    name="messages.send",
    summary="Send a private message to one client: in order, once, and with a verdict.",
    request=SendRequest,
    example='{"client": "ada", "message": "hello"}',
    answer=SendAnswer,
    scope="send",
    scope_field="client",
    go_path="/send",
    path="/messages",
    errors=(NoSuchNode, Overloaded),
    websocket="SEND",
    frame=headers.Send,
    sdk="send",
    cli="send",
)

BROADCAST = Operation(
    name="messages.broadcast",
    summary="Send a private message to every client of a node, or of all nodes.",
    request=BroadcastRequest,
    example='{"message": "hello"}',
    answer=BroadcastAnswer,
    scope="send",
    scope_field="=*",
    path="/broadcast",
    errors=(NoSuchNode, Overloaded),
    websocket="BROADCAST",
    sdk="broadcast",
    cli="send --all",
)

FIND = Operation(
    name="messages.find",
    summary="Tell whether a client is at this node. Gateways of other nodes ask this.",
    request=FindRequest,
    answer=FindAnswer,
    scope="send",
    scope_field="client",
    path="",
    idempotent=True,
)

RECEIVE = Operation(
    name="messages.receive",
    summary="Receive the private messages of a client as an event stream.",
    request=ReceiveRequest,
    example='{"client": "ada"}',
    answer=None,
    scope_field="=messages.{client}",
    go_path="/h",
    path="/clients/{client}/messages",
    method="GET",
    streams=True,
    frame=None,
)

OPERATIONS = (SEND, BROADCAST, FIND, RECEIVE)
