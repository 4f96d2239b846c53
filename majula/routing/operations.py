"""What clients can ask about nodes, the clients on them, and the links between them."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from majula import roles
from majula.errors import DeadlineExceeded, NoSuchNode
from majula.operations import ClientName, FunctionName, ListLimit, ListOffset, Operation

ProbeWait = Annotated[float, msgspec.Meta(gt=0, le=8)]
"""Seconds that a sign of life may take. At most 8: a gateway gives up a question after ten."""

Health = Literal["healthy", "degraded", "silent", "unknown", "unreachable"]


class ClientsRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """A request for the operation `clients.list`. client: only this one; empty: all. node: the node whose clients are listed;
    empty: those of the node that is asked.

    offset: lines to leave out first. limit: lines at most, 1,024 or fewer; `of` in the answer is how many there are.
    after: begin after this client id, the last one of the previous page. Unlike `offset`, it skips no client when others leave.
    """

    client: ClientName = ""
    node: ClientName = ""
    offset: ListOffset = 0
    limit: ListLimit = 1_024
    after: ClientName = ""


class ClientLine(msgspec.Struct, frozen=True):
    """One connected client. The figures are a second old at most.

    surface: `native`, `websocket`, `seed`, `http`. token: id of its token, empty without. since: RFC 3339.
    is_slow: it reads more slowly than it is sent to.
    """

    client: str
    node: str
    gateway: str
    surface: str
    agent: str = ""
    token: str = ""
    since: str = ""
    subscriptions: int = 0
    functions: int = 0
    received_messages: int = 0
    sent_messages: int = 0
    received_per_s: float = 0.0
    sent_per_s: float = 0.0
    waiting_bytes: int = 0
    dropped_messages: int = 0
    is_slow: bool = False


class ClientsAnswer(msgspec.Struct, frozen=True):
    """The connected clients, ordered by client id; `of` is how many there are."""

    clients: tuple[ClientLine, ...]
    of: int


class DisconnectRequest(msgspec.Struct, frozen=True):
    """A request for the operation `clients.disconnect`.

    client: the client whose session is ended. It may connect again; revoke its token to keep it out.
    """

    client: ClientName


class NodesRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """A request for the operation `nodes.list`. all: also members that have been absent for more than a minute, or were never
    seen. measure: ping up to 64 nodes that are behind others or idle, for their `rtt_ms` and health; this takes up to a
    second, or three behind a metered link."""

    all: bool = False
    measure: bool = False


class NodeLine(msgspec.Struct, frozen=True):
    """One node of the mesh, as the node that answers sees it.

    clients: how many are attached to it; negative where that is not known. is_reachable: there is a path to it now. hops: links
    on that path, 0 for the node itself. cost: the cost of the path, milliseconds and weights together. rtt_ms: the round trip of
    the link to it; negative where it is no neighbour. next_hop: the neighbour over whom it is reached. boot_epoch: which start of
    it. since: RFC 3339, when it became reachable, or unreachable. addresses: where it takes links. load: 0 (idle) to 1 and more.
    cpu: the use of its processors, 0 to 1; cpu, lag_ms, queued_bytes, calls are told by it once a second at most; negative where
    nothing was told, as behind a metered link.
    health: `healthy` by a recent report of the node; `degraded`; `silent`: reachable, but its reports have
    stopped; `unknown`; `unreachable`. reason: why it is not healthy. way: `direct`, or `relayed` by other nodes or the signaling
    server. certificate_expires: RFC 3339; empty: it has none. last_seen: RFC 3339, when a path last led to it; empty: never.
    neighbours: the nodes with which it has a link; empty in a mesh of more than 64 reachable nodes. is_metered: the path to it
    has a link that is paid by the byte.
    """

    node: str
    is_self: bool
    version: str
    clients: int
    gateways: tuple[str, ...] = ()
    is_reachable: bool = True
    hops: int = 0
    cost: float = 0.0
    rtt_ms: float = -1.0
    next_hop: str = ""
    boot_epoch: int = 0
    since: str = ""
    addresses: tuple[str, ...] = ()
    load: float = 0.0
    cpu: float = -1.0
    lag_ms: float = -1.0
    queued_bytes: int = -1
    calls: int = -1
    health: Health = "unknown"
    reason: str = ""
    way: str = ""
    certificate_expires: str = ""
    last_seen: str = ""
    neighbours: tuple[str, ...] = ()
    is_metered: bool = False


class NodesAnswer(msgspec.Struct, frozen=True):
    """The nodes of the mesh, ordered by node id.

    absent: up to 16 unreachable members that only `all` lists; the last one to go comes first.
    """

    nodes: tuple[NodeLine, ...]
    absent: tuple[str, ...] = ()


class LinksRequest(msgspec.Struct, frozen=True):
    """A request for the operation `links.list`.

    peer: only the links to this node; empty: all, and the channels that nobody is connected by.
    """

    peer: ClientName = ""


class LinkLine(msgspec.Struct, frozen=True):
    """One link, or one channel without any.

    channel: the configured entry. peer: node at the other end; empty where nobody is connected. state: `up`, `stalled`
    (nothing arrives at the moment), or of a channel:
    `listening`, `dialing`, `waiting`, `covered` (another channel has a link to that node), `refused`. address: the address of the
    other end, or the one listened on. is_dialed: this side has dialed. is_encrypted: TLS is spoken. since: RFC 3339. rtt_ms,
    loss, clock_offset_ms: measured by heartbeats, loss 0 to 1. cost: what a path over it costs. queue_bytes, queue_frames:
    waiting for the peer. is_slow: the queue is at its mark: publications wait, calls are refused. sent_bytes, received_bytes,
    sent_frames, received_frames, dropped_frames: counted since it is up. reason: the cause of the last failure, or of the last
    end. next_try_s: seconds until the channel dials again; negative: it does not. heartbeat_s, dead_after_s: seconds between two
    heartbeats, and of silence after which the link stalls or ends: what both ends go by; 0: not known yet. protocol: `tcp` or
    `kcp`. way: `direct`, or `relayed` by the signaling server; then `reason` says why. reason_code: for programs, the code with
    which the `reason` of a channel begins, such as `key_removed`; empty if it has none.
    """

    channel: str
    peer: str
    state: str
    address: str = ""
    is_dialed: bool = False
    is_encrypted: bool = False
    since: str = ""
    rtt_ms: float = -1.0
    loss: float = 0.0
    clock_offset_ms: float = 0.0
    weight: float = 1.0
    cost: float = 0.0
    queue_bytes: int = 0
    queue_frames: int = 0
    is_slow: bool = False
    sent_bytes: int = 0
    received_bytes: int = 0
    sent_frames: int = 0
    received_frames: int = 0
    dropped_frames: int = 0
    sent_bytes_per_s: float = 0.0
    received_bytes_per_s: float = 0.0
    reason: str = ""
    next_try_s: float = -1.0
    heartbeat_s: float = 0.0
    dead_after_s: float = 0.0
    protocol: str = "tcp"
    way: str = ""
    reason_code: str = ""


class LinksAnswer(msgspec.Struct, frozen=True):
    """The links, ordered by channel and peer."""

    links: tuple[LinkLine, ...]


class UnlinkRequest(msgspec.Struct, frozen=True):
    """A request for the operation `links.disconnect`.

    peer: the node whose links here are ended. A channel that dials it dials again; remove the channel to keep it out.
    """

    peer: FunctionName


class RoutesRequest(msgspec.Struct, frozen=True):
    """A request for the operation `routes.list`. destination: only the route to this node; empty: all."""

    destination: ClientName = ""


class RouteLine(msgspec.Struct, frozen=True):
    """How frames go to one node.

    next_hop: the neighbour that gets them. channel: the channel of the link to it. path: every node on the way, both ends
    included. cost: milliseconds and weights together. losses: how often the path lost a link that it went over.
    """

    destination: str
    next_hop: str
    channel: str
    hops: int
    cost: float
    path: tuple[str, ...] = ()
    losses: int = 0


class RoutesAnswer(msgspec.Struct, frozen=True):
    """The routes, ordered by destination. Nodes that cannot be reached have no route."""

    routes: tuple[RouteLine, ...]


class PingRequest(msgspec.Struct, frozen=True):
    """A request for the operation `mesh.ping`.

    target: the node that is to answer. wait_s: seconds that it may take, at most 8.
    """

    target: FunctionName
    wait_s: ProbeWait = 2.0


class PingAnswer(msgspec.Struct, frozen=True):
    """The result of a ping. rtt_ms: the time from router to router and back."""

    target: str
    rtt_ms: float
    hops: int = 0


class TraceRequest(msgspec.Struct, frozen=True):
    """A request for the operation `mesh.trace`. target: the node at the end of the path, which begins at the one that is asked.

    wait_s: seconds that it may take, at most 8.
    """

    target: FunctionName
    wait_s: ProbeWait = 2.0


class TraceHop(msgspec.Struct, frozen=True):
    """One node on the way.

    rtt_ms: the time from the first node to this one and back; of a node on the way it is taken from two stamps of its own clock,
    so that no two clocks have to agree.
    """

    node: str
    rtt_ms: float


class TraceAnswer(msgspec.Struct, frozen=True):
    """The path to a node, with its times.

    hops: every node in order, the one that asked first. back: the nodes of the way back, where it was another one.
    """

    target: str
    rtt_ms: float
    hops: tuple[TraceHop, ...]
    back: tuple[str, ...] = ()


class WhyRequest(msgspec.Struct, frozen=True):
    """A request for the operation `mesh.why`.

    target: the node to reach. source: the node at which the path begins; empty: the one that answers.
    """

    target: FunctionName
    source: ClientName = ""


class WhyAnswer(msgspec.Struct, frozen=True):
    """An explanation of how one node reaches another. path: every node on the way; empty: there is none. words: sentences for
    people: the path, or what is missing, why, and how to mend it."""

    is_reachable: bool
    path: tuple[str, ...]
    words: tuple[str, ...]


CLIENTS = Operation(
    name="clients.list",
    summary="List the connected clients with their queues, rates and slowness.",
    request=ClientsRequest,
    answer=ClientsAnswer,
    method="GET",
    sdk="clients",
    cli="clients",
    role=roles.TELEMETRY,
)

DISCONNECT = Operation(
    name="clients.disconnect",
    summary="End the session of a client.",
    request=DisconnectRequest,
    example='{"client": "ada"}',
    answer=None,
    path="/clients/{client}",
    method="DELETE",
    sdk="disconnect",
    cli="clients disconnect",
    role=roles.ROUTER,
    audit_fields=("client",),
)

NODES = Operation(
    name="nodes.list",
    summary="List the nodes of the mesh.",
    request=NodesRequest,
    answer=NodesAnswer,
    method="GET",
    sdk="nodes",
    cli="nodes",
    role=roles.ROUTER,
)

LINKS = Operation(
    name="links.list",
    summary="List the links to other nodes: state, round trip, loss, queue, rates; and the channels without one.",
    request=LinksRequest,
    answer=LinksAnswer,
    method="GET",
    sdk="links",
    cli="links",
    role=roles.ROUTER,
)

UNLINK = Operation(
    name="links.disconnect",
    summary="End the links to a node.",
    request=UnlinkRequest,
    example='{"peer": "b"}',
    answer=None,
    path="/links/{peer}",
    method="DELETE",
    sdk="disconnect_link",
    cli="links disconnect",
    role=roles.ROUTER,
    audit_fields=("peer",),
)

ROUTES = Operation(
    name="routes.list",
    summary="List the routes to the other nodes.",
    request=RoutesRequest,
    answer=RoutesAnswer,
    method="GET",
    sdk="routes",
    cli="routes",
    role=roles.ROUTER,
)

PING = Operation(
    name="mesh.ping",
    summary="Ask another node for a sign of life, and measure how long it takes.",
    request=PingRequest,
    example='{"target": "b"}',
    answer=PingAnswer,
    path="/nodes/{target}/ping",
    method="GET",
    sdk="ping",
    cli="ping",
    errors=(NoSuchNode, DeadlineExceeded),
    role=roles.ROUTER,
)

TRACE = Operation(
    name="mesh.trace",
    summary="Follow the path to another node, each node on the way with its time.",
    request=TraceRequest,
    example='{"target": "b"}',
    answer=TraceAnswer,
    path="/nodes/{target}/trace",
    method="GET",
    sdk="trace",
    cli="trace",
    errors=(NoSuchNode, DeadlineExceeded),
    role=roles.ROUTER,
)

WHY = Operation(
    name="mesh.why",
    summary="Say in words how one node reaches another, or what is missing and how to mend it.",
    request=WhyRequest,
    example='{"target": "b"}',
    answer=WhyAnswer,
    path="/nodes/{target}/why",
    method="GET",
    sdk="why",
    cli="why",
    role=roles.ROUTER,
)

OPERATIONS = (CLIENTS, DISCONNECT, NODES, LINKS, UNLINK, ROUTES, PING, TRACE, WHY)
