"""Declare the operations of the signaling server, and of nodes that use one."""

from __future__ import annotations

import msgspec

from majula import roles
from majula.errors import NoRoute, NotFound, Unavailable
from majula.operations import FunctionName, ListLimit, ListOffset, Operation
from majula.routing.operations import LinkLine


class RegisteredRequest(msgspec.Struct, frozen=True):
    """A request for the operation `signaling.nodes`.

    offset: The number of nodes to skip.
    limit: The maximum number of nodes, up to 1,024. `of` in the answer is the total.
    """

    offset: ListOffset = 0
    limit: ListLimit = 1_024


class RegisteredLine(msgspec.Struct, frozen=True):
    """One node of a signaling server.

    state: The state of the node, `online` or `offline`.
    since: The time at which that state began, in RFC 3339 format.
    address: The address of its WebSocket.
    rtt_ms: The round trip of that WebSocket.
    relayed_bytes: The bytes that the node has sent over this connection.
    public: The node's public address, as its `netcheck` reports it.
    nat: The kind of its NAT, as its `netcheck` reports it.
    loss: The packet loss that its `netcheck` reports.
    version: The version of Majula that the node states.
    offers: The capabilities that the node states, such as `forward.1`.
    """

    node: str
    state: str
    since: str
    address: str
    public: str
    nat: str
    rtt_ms: float
    loss: float
    relayed_bytes: int
    version: str
    offers: tuple[str, ...]


class RegisteredAnswer(msgspec.Struct, frozen=True):
    """The registered nodes, ordered by id.

    of: The total number of nodes.
    key: The server's public key.
    """

    nodes: tuple[RegisteredLine, ...]
    of: int
    key: str = ""


class NetcheckRequest(msgspec.Struct, frozen=True):
    """A request for `mesh.netcheck`. It has no parameters."""


class NetcheckAnswer(msgspec.Struct, frozen=True):
    """The result of a node's check of its network.

    server: The address of the signaling server.
    udp: Whether UDP passes to the server and back.
    public: The node's address as the server sees it, by IPv4 if possible.
    local: The node's own addresses.
    nat: The kind of NAT. It is `none` without a NAT, `stable` if both ports of the server see the same public port, and
        `changing` if each sees another one. It is `blocked` if UDP does not pass, and `unknown` if too few answers came.
    direct_with: A description of the nodes with which direct links are possible.
    rtt_ms: The round trip to the server.
    loss: The share of UDP requests to the server that were lost, from 0 to 1.
    """

    server: str
    udp: bool
    public: str
    local: tuple[str, ...]
    nat: str
    direct_with: str
    rtt_ms: float
    loss: float


class ConnectNodeRequest(msgspec.Struct, frozen=True):
    """A request for the operation `links.connect`.

    target: The id of a node that uses the same signaling server.
    """

    target: FunctionName


NODES = Operation(
    name="signaling.nodes",
    summary="List the nodes that are registered at this signaling server.",
    request=RegisteredRequest,
    answer=RegisteredAnswer,
    method="GET",
    sdk="signaling_nodes",
    cli="signaling nodes",
    errors=(NotFound,),
    role=roles.SIGNALING,
)

NETCHECK = Operation(
    name="mesh.netcheck",
    summary="Measure whether UDP passes, the node's public address, and its kind of NAT.",
    request=NetcheckRequest,
    answer=NetcheckAnswer,
    path="/netcheck",
    method="GET",
    sdk="netcheck",
    cli="netcheck",
    errors=(NotFound, Unavailable),
    role=roles.SIGNALING_LINK,
)

CONNECT = Operation(
    name="links.connect",
    summary="Link to a node through the signaling server, until this node stops or `links disconnect` ends it.",
    request=ConnectNodeRequest,
    example='{"target": "b"}',
    answer=LinkLine,
    path="/nodes/{target}/connect",
    go_path="/connect_to_node",
    websocket="CONNECT_TO_NODE",
    idempotent=True,
    sdk="connect_to_node",
    cli="connect",
    errors=(NoRoute,),
    role=roles.ROUTER,
)

OPERATIONS = (NODES, NETCHECK, CONNECT)
