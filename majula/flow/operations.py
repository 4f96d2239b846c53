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
    """A request for the operation `messages.send`.

    client: The id of the receiver.
    node: The node of the receiver. By default, it is this node if the receiver is here, and otherwise the node that has the
        receiver.
    message: The message, which may be any value.
    ttl_s: The seconds in which the message may be delivered, at most 3,600.
    wait_s: The seconds to wait for the outcome.
    """

    client: FunctionName
    message: Any = None
    node: ClientName = ""
    ttl_s: Lifetime = 60.0
    wait_s: Patience = 2.0
    headers: dict[str, str] | None = None


class SendAnswer(msgspec.Struct, frozen=True):
    """The outcome of a private message.

    state: The outcome. It is `delivered` if the receiver's SDK has the message, and `written` if the message was written to the
        socket of a receiver that does not acknowledge. It is `expired` if `ttl_s` has passed, `no_route` if no client has that
        id, and `pending` if the outcome is not known after `wait_s`.
    nodes: The nodes that have a client with that id, if the state is `no_route` because several other nodes have one. Choose one
        of them as `node`.
    """

    message_id: str
    state: str
    nodes: tuple[str, ...] = ()


class BroadcastRequest(msgspec.Struct, frozen=True):
    """A message to every client of `node`. Without `node`, it goes to the clients of all nodes. The sender does not get it."""

    message: Any = None
    node: ClientName = ""
    ttl_s: Lifetime = 60.0
    wait_s: Patience = 2.0
    headers: dict[str, str] | None = None


class BroadcastAnswer(msgspec.Struct, frozen=True):
    """The outcome of a broadcast after `wait_s` at most. Out of `of` clients, `delivered` have the message, and `written` had it
    written to their sockets.

    nodes: The number of nodes that have answered for their clients.
    unreachable: The nodes that have not answered, at most 64.
    """

    message_id: str
    delivered: int
    written: int
    of: int
    nodes: int = 1
    unreachable: tuple[str, ...] = ()


class FindRequest(msgspec.Struct, frozen=True):
    """A request for the operation `messages.find`.

    client: The id of the client.
    """

    client: FunctionName


class FindAnswer(msgspec.Struct, frozen=True):
    """The result of a search for a client.

    is_here: Whether private messages to this client can be delivered at this node.
    """

    is_here: bool


class ReceiveRequest(msgspec.Struct, frozen=True):
    """A request for the operation `messages.receive`.

    client: The client whose messages are read.
    """

    client: str = ""


SEND = Operation(
    name="messages.send",
    summary="Send a private message to one client. It is delivered in order and once, and the answer has the outcome.",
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
