"""What operators see of the mesh: nodes, links and routes. `why` explains them in words.

Read only: everything is taken from the present state of the router's core.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from majula import roles
from majula.operations import rfc3339
from majula.routing.health import health_of
from majula.routing.last_seen import Sighting
from majula.routing.link_state import Load
from majula.routing.neighbours import Connection
from majula.routing.node import RouterCore
from majula.routing.operations import LinkLine, LinksAnswer, NodeLine, NodesAnswer, RouteLine, RoutesAnswer

When = Callable[[float], str]
"""Formats a monotonic second as date and time."""

UNKNOWN_LOAD: Final = Load(0.0)
NEVER_SEEN: Final = Sighting(b"")
# The links of a mesh can grow with the square of its nodes, and an answer is one message.
MAX_WITH_NEIGHBOURS: Final = 64


def nodes(core: RouterCore, *, clients: int, when: When) -> NodesAnswer:
    """Every known node, reachable or not."""
    load = core.announcer.load if core.announcer.load is not None else UNKNOWN_LOAD
    own = NodeLine(
        node=core.node_id,
        is_self=True,
        version=core.settings.version,
        clients=clients,
        gateways=tuple(sorted(core.announcer.gateways)),
        boot_epoch=core.settings.boot_epoch,
        since=when(core.began_at),
        addresses=core.settings.advertise,
        load=load.load,
        cpu=load.cpu,
        lag_ms=load.lag_ms,
        queued_bytes=load.queued_bytes,
        calls=load.calls,
    )
    lines = [own]
    for node, origin in core.origins.items():
        if node == core.node_id or origin.links is None or origin.introduction is None:
            continue
        hop = core.reach.rows.get(node)
        is_metered = core.reach.is_behind_meter(node)
        load = UNKNOWN_LOAD if origin.load is None or is_metered else origin.load
        connection = core.neighbours.get(node)
        since = core.reach.since.get(node, core.reach.away.get(node, 0.0))
        lines.append(
            NodeLine(
                node=node,
                is_self=False,
                version=origin.links.version,
                clients=load.clients,
                gateways=tuple(sorted(origin.links.gateways)),
                is_reachable=hop is not None,
                hops=hop.hops if hop is not None else 0,
                cost=hop.cost if hop is not None else 0.0,
                rtt_ms=rtt_ms(connection) if connection is not None else -1.0,
                next_hop=hop.peer if hop is not None else "",
                boot_epoch=origin.introduction.boot_epoch,
                since=when(since),
                addresses=origin.links.addresses,
                load=load.load,
                cpu=load.cpu,
                lag_ms=load.lag_ms,
                queued_bytes=load.queued_bytes,
                calls=load.calls,
                is_metered=is_metered,
            )
        )
    return NodesAnswer(tuple(sorted(lines, key=lambda line: line.node)))


def machines(
    core: RouterCore,
    listed: Iterable[NodeLine],
    *,
    seen: Mapping[str, Sighting],
    with_absent: bool,
    now: float,
    now_wall_s: float,
    unanswered: Collection[str] = (),
) -> NodesAnswer:
    """The lines of `nodes` with health, way, certificate and the time of the last path.

    Args:
        seen: the members, including this node.
        with_absent: add a line for each member that the router does not know now.
        unanswered: the nodes that have just missed a ping.
    """
    lines = {line.node: line for line in listed}
    if with_absent:
        for node in seen.keys() - lines.keys():
            lines[node] = NodeLine(node, is_self=False, version=seen[node].version, clients=-1, is_reachable=False)
    for node, line in lines.items():
        sighting = seen.get(node, NEVER_SEEN)
        origin = None if line.is_self else core.origins.get(node)
        expires_wall_s = origin.introduction.expires_at if origin and origin.introduction else sighting.expires_wall_s
        health, reason = health_of(core, node, now, has_missed_ping=node in unanswered)
        if health == "healthy" and 0 < expires_wall_s <= now_wall_s:
            health = "degraded"
            reason = "its certificate has expired"
        lines[node] = replace(
            line,
            health=health,
            reason=reason,
            way=_way(core, line),
            certificate_expires=rfc3339(expires_wall_s),
            last_seen=rfc3339(now_wall_s if line.is_reachable else sighting.seen_wall_s),
            neighbours=_neighbours(core, line),
        )
    return NodesAnswer(tuple(lines[node] for node in sorted(lines)))


def links(core: RouterCore, *, peer: str, when: When) -> LinksAnswer:
    """Every connection, and every channel without one."""
    connections = [connection for connection in core.neighbours.connections() if peer in ("", connection.up.peer)]
    lines = [_link(connection, core.settings.node_id, when) for connection in connections]
    linked = {connection.role for connection in core.neighbours.connections()}
    if not peer:
        for role, channel in core.neighbours.channels.items():
            # Direct links outlast the signaling server, and must not hide that it is away.
            if role not in linked or (role == roles.SIGNALING_LINK and core.settings.has_signaling and channel.reason):
                line = LinkLine(
                    channel=channel.name,
                    peer="",
                    state=channel.state,
                    address=channel.address,
                    reason=channel.reason,
                    reason_code=channel.reason_code,
                    next_try_s=channel.next_try_s,
                    protocol=channel.protocol,
                )
                lines.append(line)
    return LinksAnswer(tuple(sorted(lines, key=lambda line: (line.channel, line.peer, line.since))))


def routes(core: RouterCore, *, destination: str) -> RoutesAnswer:
    """The route to each node."""
    lines = [
        RouteLine(
            destination=node,
            next_hop=hop.peer,
            channel=channel_of(hop.link),
            hops=hop.hops,
            cost=hop.cost,
            path=core.reach.topology.route(node),
            losses=hop.losses,
        )
        for node, hop in sorted(core.reach.rows.items())
        if destination in ("", node)
    ]
    return RoutesAnswer(tuple(lines))


def channel_of(role: str) -> str:
    """The name of the channel that a link serves."""
    return role.partition(":")[2]


def rtt_ms(connection: Connection) -> float:
    """Round trip of the link to a neighbour."""
    return round(connection.measured.rtt_ms if connection.measured is not None else connection.up.rtt_ms, 3)


# --- inside


def _way(core: RouterCore, line: NodeLine) -> str:
    connection = core.neighbours.get(line.next_hop)
    if connection is None:
        return ""
    return "relayed" if line.hops > 1 else connection.up.way or "direct"


def _neighbours(core: RouterCore, line: NodeLine) -> tuple[str, ...]:
    """The neighbours to list for a node. Nodes that are cut off may have lost the links that they announced last."""
    if not line.is_reachable or len(core.reach.topology.paths) > MAX_WITH_NEIGHBOURS:
        return ()
    return tuple(sorted(core.reach.topology.edges(line.node)))


def _link(connection: Connection, node_id: str, when: When) -> LinkLine:
    up = connection.up
    measured = connection.measured
    limited = []
    if measured is not None and measured.is_sending_limited:
        limited.append(node_id)
    if measured is not None and measured.is_receiving_limited:
        limited.append(up.peer)
    return LinkLine(
        channel=channel_of(connection.role),
        peer=up.peer,
        state="stalled" if connection.is_stalled else "up",
        address=up.address,
        is_dialed=up.is_dialed,
        protocol=up.protocol,
        way=up.way,
        reason=f"packet loss limits TCP from {' and '.join(limited)}" if limited else connection.why_relayed,
        loss_limited_senders=tuple(limited),
        is_encrypted=up.is_encrypted,
        since=when(connection.since),
        rtt_ms=rtt_ms(connection),
        loss=measured.loss if measured is not None else 0.0,
        clock_offset_ms=round(measured.clock_offset_ms if measured is not None else up.clock_offset_ms, 3),
        weight=up.weight,
        cost=connection.cost / 1_000,
        queue_bytes=measured.queue_bytes if measured is not None else 0,
        queue_frames=measured.queue_frames if measured is not None else 0,
        is_slow=measured.is_congested if measured is not None else False,
        sent_bytes=measured.sent_bytes if measured is not None else 0,
        received_bytes=measured.received_bytes if measured is not None else 0,
        sent_frames=measured.sent_frames if measured is not None else 0,
        received_frames=measured.received_frames if measured is not None else 0,
        dropped_frames=measured.dropped_frames if measured is not None else 0,
        sent_bytes_per_s=connection.rate(lambda at: at.sent_bytes),
        received_bytes_per_s=connection.rate(lambda at: at.received_bytes),
        heartbeat_s=measured.heartbeat_s if measured is not None else 0.0,
        dead_after_s=measured.dead_after_s if measured is not None else 0.0,
    )
