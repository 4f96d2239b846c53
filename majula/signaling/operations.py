"""Declare the operations of the signaling server, and of nodes that use one."""

from __future__ import annotations

import msgspec

from majula import roles
from majula.errors import NoRoute, NotFound, Unavailable
from majula.operations import FunctionName, ListLimit, ListOffset, Operation
from majula.routing.operations import LinkLine


class RegisteredRequest(msgspec.Struct, frozen=True):
    """A request for the operation `signaling.nodes`. offset: nodes to skip. limit: nodes at most."""

    offset: ListOffset = 0
    limit: ListLimit = 1_024


class RegisteredLine(msgspec.Struct, frozen=True):
    """One node of a signaling server.

    state: `online` or `offline`. since: RFC 3339. address: the address of its WebSocket. rtt_ms: the round trip of that
    WebSocket. relayed_bytes: the bytes that it has sent over this connection. public, nat, loss: the results of its `netcheck`.
    version: the version of Majula that it states. offers: the capabilities that it states, such as `forward.1`.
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
    """The registered nodes, ordered by id. of: how many there are. key: the server's public key."""

    nodes: tuple[RegisteredLine, ...]
    of: int
    key: str = ""


class NetcheckRequest(msgspec.Struct, frozen=True):
    """A request for `mesh.netcheck`. It has no parameters."""


class NetcheckAnswer(msgspec.Struct, frozen=True):
    """How a node reaches the world.

    server: address of the signaling server. udp: whether UDP passes to it and back. public: the node's address as the server sees
    it, by IPv4 if possible. local: its own addresses. nat: `none`; `stable`: one public port for both ports of the server;
    `changing`: another one for each; `blocked`: UDP does not pass; `unknown`: too few answers. direct_with: with which nodes
    direct links are possible. rtt_ms: the round trip to the server. loss: the lost share of UDP requests to it, 0 to 1.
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
    """A request for the operation `links.connect`. target: id of a node that uses the same signaling server."""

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
