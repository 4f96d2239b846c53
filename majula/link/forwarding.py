"""Forwards the FORWARD frames of a link: to roles of this node, to peers of this link, to other links of this node.

Where a frame goes follows from its source and from `rest`, the part of its header that repeats. So each route is worked out once
and cached by source until a path changes. A frame in transit is neither decoded nor decrypted; only its hop count is rewritten.
The usual chunk is one frame with a cached route to or from a neighbour. `lone_neighbour` and `lone_role` say where that goes.

Gateways, links and other nodes learn of a new path at different moments. A frame whose sender is behind takes the former path if
it cannot take the new one. A unicast frame whose sender is ahead is held until the table has changed here too.

What is enforced:
- an actor of this node sends in its own name only, and nobody else sends in the name of this node;
- unsealed unicast from outside comes from its origin itself, over the link on which the origin has authenticated;
- publications, which are never sealed, reach the ingress gateway only, and none comes in the name of a removed node;
- no frame returns to the peer that sent it, and a frame from another link of this node goes out here or is dropped.
Dropped frames are counted by reason. Nothing that a peer sends raises.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from typing import Final, Protocol
from zlib import crc32

from majula import roles
from majula.errors import ProtocolError
from majula.link.control_frames import ControlFrames
from majula.link.send_queue import Peer, first_line
from majula.messages.base import Role
from majula.routing.forwarding import Hop
from majula.wire.frames import PREFIX_BYTES, Span, pack_frame
from majula.wire.mesh import (
    BULK,
    CONTROL,
    HOPS,
    INTERACTIVE,
    LANE_MASK,
    SEALED,
    TOPIC,
    Forward,
    ForwardHeader,
    decode_forward_header,
    encode_forward_header,
    forward_head,
    lone_rest,
    read_forward,
    sealed_with,
)

CACHE_ENTRIES: Final = 4_096
CACHE_BYTES: Final = 4 << 20
"""Limits of the routes cached for one source. Beyond either, the cache is cleared and filled anew."""

# Limits of held frames: unicast frames whose origin or destination is not in the forwarding table yet. Each node finds its paths
# by itself, and the first to find one sends at once.
_HELD: Final = 1_024
_HELD_BYTES: Final = 4 << 20

_FIXED_BYTES: Final = 13
_FORWARD_START: Final = b"\x99\x20"
_U64: Final = 0xCF
_PLAIN_TOPIC: Final = frozenset((TOPIC | CONTROL, TOPIC | INTERACTIVE, TOPIC | BULK))
_NO_LANE: Final = 3
_SMALL_BYTES: Final = 2_048
_SUSPICIOUS: Final = frozenset(("forged", "malformed", "unsealed", "broken_seal"))
_HOPS = tuple(bytes((hops,)) for hops in range(HOPS + 1))


class Sealing(Protocol):
    """Encrypts and decrypts unicast bodies, as `majula.identity.seal.Sealer` does. Both raise `seal_error` if they cannot."""

    def seal(self, key: bytes, aad: bytes, body: bytes) -> bytes: ...

    def open(self, key: bytes, aad: bytes, body: bytes, *, is_own: bool = False) -> bytes: ...


class _Route:
    """Where frames with one `rest` from one source go."""

    __slots__ = (
        "deliver",
        "drop",
        "line",
        "may_be_unsealed",
        "neighbour",
        "next_hops",
        "origin",
        "origin_key",
        "partner",
        "seal_for",
        "spread",
    )

    def __init__(self) -> None:
        self.drop = ""
        """Why they are dropped; empty: they are not."""
        self.deliver: Role | None = None
        """A role of this node; empty: the ingress gateway. None: none of this node."""
        self.next_hops: list[tuple[Peer | Role, bytes | None]] = []
        """Peers and other links of this node, each with its own `rest` where the destinations part; None: unchanged."""
        self.neighbour: Peer | None = None
        """The peer that is the destination of unicast frames from a role of this node."""
        self.seal_for = b""
        """Key of the node for which this link encrypts the body."""
        self.origin = ""
        self.origin_key = b""
        self.may_be_unsealed = True
        """Whether unsealed unicast frames are accepted."""
        self.line = self.spread = 0
        """The sender's `first_line`, and the hash by which `Peer.try_put` chooses a bulk connection."""
        self.partner = ""
        """The only destination of frames from this node's programs; empty for all other frames."""


class Source:
    """A sender of frames, a role of this node or a peer, with its cached routes."""

    __slots__ = ("_bytes", "is_link", "name", "peer", "topic", "unicast")

    def __init__(self, name: str, *, peer: Peer | None = None, is_link: bool = False) -> None:
        self.name = name
        self.peer = peer
        self.is_link = is_link
        self.topic: dict[bytes, _Route] = {}
        self.unicast: dict[bytes, _Route] = {}
        self._bytes = 0

    def forget_routes(self) -> None:
        self.topic.clear()
        self.unicast.clear()
        self._bytes = 0

    def keep(self, routes: dict[bytes, _Route], rest: bytes, route: _Route) -> None:
        self._bytes += len(rest)
        if self._bytes > CACHE_BYTES or len(routes) >= CACHE_ENTRIES:
            self.forget_routes()
            self._bytes = len(rest)
        routes[rest] = route


class Forwarder:
    """Forwards the frames of one link.

    Args:
        node_id: this node's id. role: this link's role.
        sealer: encrypts and decrypts bodies. seal_error: the exception that it raises.
        limit_bytes: the longest frame that is sent.
        has_role: whether a role of this node runs.
    """

    def __init__(
        self,
        *,
        node_id: str,
        role: Role,
        sealer: Sealing,
        seal_error: type[Exception],
        limit_bytes: int,
        has_role: Callable[[Role], bool],
    ) -> None:
        self.node_id = node_id
        self.role = role
        self.sealer = sealer
        self.seal_error = seal_error
        self._has_role = has_role
        self.limit_bytes = limit_bytes
        self.hops: dict[str, Hop] = {}
        self.peers: dict[str, Peer] = {}
        self.ingress: Role = ""
        """The gateway that gets the frames without a role; empty: no gateway runs."""
        self.deliveries: dict[Role, list[bytes]] = {}
        """Frames for roles of this node, in order. The caller removes and sends them."""
        self.to_links: dict[Role, list[bytes]] = {}
        """Frames for other links of this node, in order. The caller removes and sends them."""
        self.to_flush: set[Peer] = set()
        """Peers for which frames were queued. The caller removes them and writes."""
        self.dropped: dict[str, int] = {}
        """Dropped frames by reason."""
        self.suspects: dict[tuple[str, str], int] = {}
        """Frames that no honest node sends, by (peer or origin, reason). The caller removes and reports them."""
        self.sent_to: set[str] = set()
        """The partners of routes that were used. The caller removes them."""
        self.forwarded = self.delivered = 0
        self.control = ControlFrames(self)
        self._removed: frozenset[str] = frozenset()
        self._former: dict[str, tuple[Hop, int]] = {}  # rows whose path was replaced, each with the value of `_seconds` then
        self._seconds = 0
        self._sources: dict[str, Source] = {}
        self._held: deque[tuple[Source, str, bytes, Span, str]] = deque()
        self._held_bytes = self._held_before = 0

    # --- peers, roles, forwarding table

    def source(self, name: str, *, peer: Peer | None = None, is_link: bool = False) -> Source:
        """Add a sender of frames. The name of a peer begins with `=`, so that it differs from every role."""
        found = self._sources[name] = Source(name, peer=peer, is_link=is_link)
        return found

    def source_gone(self, source: Source) -> None:
        if self._sources.get(source.name) is source:
            del self._sources[source.name]

    def apply(self, rows: Mapping[str, Hop], removed: Iterable[str]) -> None:
        """Apply changes of the forwarding table. Cached routes survive if only costs and loads have changed."""
        has_changed = False
        for node, hop in rows.items():
            old = self.hops.get(node)
            if _path(old) != _path(hop):
                has_changed = True
                if old is not None:
                    self._former[node] = (old, self._seconds)
            self.hops[node] = hop
        for node in removed:
            self._former.pop(node, None)
            has_changed = self.hops.pop(node, None) is not None or has_changed
        if has_changed:
            self.forget_routes()
        if any(origin in self.hops or (has_changed and origin == self.node_id) for _, origin, _, _, _ in self._held):
            self._forward_held()

    def on_second(self) -> None:
        """Call it once a second. Drops the frames that were held for a whole one, and the former paths of that age."""
        recent = {node: former for node, former in self._former.items() if former[1] == self._seconds}
        if len(recent) < len(self._former):
            self._former = recent
            self.forget_routes()
        self._seconds += 1
        for _ in range(self._held_before):
            self._drop_held()
        self._held_before = len(self._held)

    def peer_up(self, peer: Peer) -> None:
        """A peer has connected; it replaces one with the same id."""
        self.peers[peer.node_id] = peer
        self.forget_routes()

    def peer_down(self, peer: Peer) -> None:
        """A peer has disconnected."""
        if self.peers.get(peer.node_id) is peer:
            del self.peers[peer.node_id]
        self.to_flush.discard(peer)
        self.forget_routes()

    def set_removed(self, nodes: frozenset[str]) -> None:
        """Drop the publications of these nodes, which a peer that does not know of their removal may still pass on."""
        self._removed = nodes
        self.forget_routes()

    def set_gateways(self, gateways: Iterable[Role]) -> None:
        """Choose the ingress gateway among the gateways that run."""
        self.ingress = min(gateways, default="")

    def forget_routes(self) -> None:
        """Clear the cached routes: a path, a peer or a role has changed."""
        for source in self._sources.values():
            source.forget_routes()

    # --- frames

    def forward(self, source: Source, chunk: bytes, spans: Iterable[Span]) -> list[Span]:
        """Forward the FORWARD frames at these spans. Returns the spans of all other frames."""
        others: list[Span] = []
        topic = source.topic
        unicast = source.unicast
        deliveries = self.deliveries
        for span in spans:
            start, body, end = span
            at = start + PREFIX_BYTES
            if chunk[at : at + 2] != _FORWARD_START or body - at <= _FIXED_BYTES:
                others.append(span)
                continue
            flags = chunk[at + 3]
            rest = chunk[at + _FIXED_BYTES : body]
            route = (topic if flags & TOPIC else unicast).get(rest) or self._find_route(source, flags, rest)
            if flags in _PLAIN_TOPIC or (flags < _NO_LANE and route.may_be_unsealed and not route.seal_for):
                # By far the most frequent case: the frame is passed on as it is.
                if route.drop or chunk[at + 2] > HOPS or chunk[at + 4] != _U64:
                    self._drop_or_hold(route, source, chunk, span, flags)
                    continue
                if route.deliver is not None:
                    role = route.deliver or self.ingress
                    waiting = deliveries.get(role)
                    if waiting is None:
                        deliveries[role] = [chunk[start:end]]
                    else:
                        waiting.append(chunk[start:end])
                    self.delivered += 1
                if route.next_hops:
                    self._pass(route, source, chunk, span, flags)
            else:
                self._forward_sealed(route, source, chunk, span)
        return others

    def lone_neighbour(self, source: Source, chunk: bytes) -> Peer | None:
        """The peer that may get this chunk of a role as it is; None: use `forward`. The frame counts as sent to its node."""
        route = source.unicast.get(lone_rest(chunk))
        if route is None or route.neighbour is None or route.neighbour.bulk:
            return None
        if route.partner:
            self.sent_to.add(route.partner)
        return route.neighbour

    def lone_role(self, source: Source, chunk: bytes) -> Role:
        """The role of this node that may get this chunk of a peer as it is; empty: use `forward`."""
        route = source.unicast.get(lone_rest(chunk))
        if route is None or route.deliver is None or not route.may_be_unsealed:
            return ""
        return route.deliver or self.ingress

    def _pass(self, route: _Route, source: Source, chunk: bytes, span: Span, flags: int) -> None:
        start, body, end = span
        if end - start > self.limit_bytes:
            self.drop("malformed", source, route.origin)
            return
        at = start + PREFIX_BYTES
        hops = chunk[at + 2]
        is_outside = source.peer is not None
        if is_outside:
            if hops == 0:
                self.drop("hops", source, route.origin)
                return
            hops -= 1
        elif route.partner and flags & LANE_MASK != CONTROL:
            self.sent_to.add(route.partner)
        self.forwarded += 1
        whole = b""  # the frame for all next hops with an unchanged header
        for where, header_part in route.next_hops:
            if header_part is not None:
                sequence = int.from_bytes(chunk[at + 5 : at + 13], "big")
                head = forward_head(hops_left=hops, flags=flags, sequence=sequence, rest=header_part)
                frame = pack_frame(head, memoryview(chunk)[body:end])
            elif whole:
                frame = whole
            elif not is_outside:
                frame = whole = chunk[start:end]
            elif end - start < _SMALL_BYTES:
                # A view costs more than copying so little twice.
                frame = whole = b"".join((chunk[start : at + 2], _HOPS[hops], chunk[at + 3 : end]))
            else:
                frame = whole = b"".join((chunk[start : at + 2], _HOPS[hops], memoryview(chunk)[at + 3 : end]))
            if where.__class__ is Peer:
                if not where.try_put(frame, flags, route.line, route.spread):
                    self.control.refused((frame,))
                self.to_flush.add(where)
            else:
                self.to_links.setdefault(str(where), []).append(frame)

    def _forward_sealed(self, route: _Route, source: Source, chunk: bytes, span: Span) -> None:
        """Forward a frame that is sealed or must be, or drop an invalid one."""
        try:
            header = read_forward(chunk, span)
        except ProtocolError:
            self.drop("malformed", source, route.origin)
            return
        flags = header.flags
        sequence = header.sequence
        rest = header.rest
        is_outside = source.peer is not None
        if route.drop:
            self._drop_or_hold(route, source, chunk, span, flags)
        elif flags & SEALED and (flags & TOPIC or not (is_outside or source.is_link)):
            self.drop("malformed", source, route.origin)
        elif not flags & SEALED and not route.may_be_unsealed:
            self.drop("unsealed", source, route.origin)
        elif route.deliver is not None and not route.origin_key:
            self._hold(source, route.origin, chunk, span, "no_key")
        elif route.deliver is not None:
            self._deliver_sealed(route, source, header, chunk[span[1] : span[2]])
        elif not flags & SEALED and route.seal_for:
            aad = sealed_with(flags=flags, sequence=sequence, rest=rest)
            try:
                sealed = self.sealer.seal(route.seal_for, aad, chunk[span[1] : span[2]])
            except self.seal_error:  # the node has announced an invalid key
                self.drop("no_key", source, route.origin)
                return
            head = forward_head(hops_left=header.hops_left, flags=flags | SEALED, sequence=sequence, rest=rest)
            frame = pack_frame(head, sealed)
            self._pass(route, source, frame, (0, PREFIX_BYTES + len(head), len(frame)), flags | SEALED)
        else:
            self._pass(route, source, chunk, span, flags)

    def _drop_or_hold(self, route: _Route, source: Source, chunk: bytes, span: Span, flags: int) -> None:
        """Drop a frame without a route. Unicast frames are held for a while: when a path has just changed, the sender
        may know it earlier than this node, and a call that is lost here would end only at its deadline."""
        if route.drop == "no_way" and not flags & TOPIC:
            self._hold(source, route.origin, chunk, span, "no_way")
        else:
            self.drop(route.drop or "malformed", source, route.origin)

    def _hold(self, source: Source, origin: str, chunk: bytes, span: Span, reason: str) -> None:
        start, body, end = span
        if end - start > self.limit_bytes:
            self.drop("malformed", source, origin)
            return
        self._held.append((source, origin, chunk[start:end], (0, body - start, end - start), reason))
        self._held_bytes += end - start
        while len(self._held) > _HELD or self._held_bytes > _HELD_BYTES:
            self._drop_held()

    def _forward_held(self) -> None:
        """Try the held frames again. Those without a path keep their age, or frequent changes would keep them for good."""
        held = self._held
        older = self._held_before
        self._held = deque()
        self._held_bytes = 0
        self._held_before = 0
        for index, (source, _, frame, span, _) in enumerate(held):
            self.forward(source, frame, (span,))
            if index < older:
                self._held_before = len(self._held)

    def _drop_held(self) -> None:
        source, origin, frame, _, reason = self._held.popleft()
        self._held_bytes -= len(frame)
        self._held_before = max(0, self._held_before - 1)
        self.drop(reason, source, origin)

    def _deliver_sealed(self, route: _Route, source: Source, header: Forward, body: bytes) -> None:
        """Decrypt a frame and deliver it to a role of this node."""
        flags = header.flags
        sequence = header.sequence
        rest = header.rest
        try:
            body = self.sealer.open(route.origin_key, sealed_with(flags=flags, sequence=sequence, rest=rest), body)
        except self.seal_error:
            self.drop("broken_seal", source, route.origin)
            return
        head = forward_head(hops_left=header.hops_left, flags=flags & ~SEALED, sequence=sequence, rest=rest)
        self.deliveries.setdefault(route.deliver or self.ingress, []).append(pack_frame(head, body))
        self.delivered += 1

    # --- inside

    def next_hop(self, source: Source, node: str, *, may_return: bool = False) -> Peer | Role:
        """The next hop to `node`: a peer of this link, or another link of this node; empty: there is none."""
        return self._next_by(self.hops.get(node), source, node, may_return=may_return)

    def _former_hop(self, source: Source, node: str) -> Peer | Role:
        return self._next_by(self._former[node][0], source, node) if node in self._former else ""

    def _next_by(self, hop: Hop | None, source: Source, node: str, *, may_return: bool = False) -> Peer | Role:
        if hop is not None and source.peer is not None and hop.link != self.role and self._has_role(hop.link):
            # With two links to that peer, the router has chosen which of them stays.
            return hop.link if may_return or hop.peer != source.peer.node_id else ""
        peer = self.peers.get(hop.peer) if hop is not None else None
        peer = peer or self.peers.get(node)
        if peer is None or (source.peer is not None and peer.node_id == source.peer.node_id and not may_return):
            return ""
        return peer

    def _find_route(self, source: Source, flags: int, rest: bytes) -> _Route:
        is_topic = bool(flags & TOPIC)
        route = _Route()
        try:
            header = decode_forward_header(rest)
        except ProtocolError:
            route.drop = "malformed"
        else:
            route.origin = header.origin[:128]
            route.line = first_line(header.sender)
            route.spread = crc32(f"{header.origin}\n{header.destinations[0]}".encode("utf-8", "replace"))
            route.drop = self._refusal(source, header, is_topic=is_topic)
            if not route.drop:
                self._fill(route, source, header, is_topic=is_topic)
        source.keep(source.topic if is_topic else source.unicast, rest, route)
        return route

    def _refusal(self, source: Source, header: ForwardHeader, *, is_topic: bool) -> str:
        if source.peer is not None or source.is_link:
            if header.origin == self.node_id:
                return "forged"
        elif header.origin != self.node_id or header.sender != source.name:
            return "forged"
        if not is_topic and len(header.destinations) != 1:
            return "malformed"
        if is_topic and header.role:  # publications have no seal, so they must not reach a role that trusts the origin
            return "malformed"
        if is_topic and header.origin in self._removed and header.origin not in self.hops:  # with a path, it is a successor
            return "removed"
        return ""

    def _fill(self, route: _Route, source: Source, header: ForwardHeader, *, is_topic: bool) -> None:
        peer = source.peer
        route.may_be_unsealed = (
            is_topic or (peer is None and not source.is_link) or (peer is not None and header.origin == peer.node_id)
        )
        if roles.has_traffic(source.name) and len(header.destinations) == 1:
            route.partner = header.destinations[0]
        nodes_by_hop: dict[Peer | Role, list[str]] = {}
        for node in dict.fromkeys(header.destinations):
            if node == self.node_id:
                if peer is None:
                    route.drop = "split"
                    return
                if header.receiver not in ("", roles.ROUTER) and not roles.has_traffic(header.receiver):
                    route.drop = "no_role"
                    return
                route.deliver = header.receiver
                continue
            next_hop = self.next_hop(source, node) or self._former_hop(source, node)
            if next_hop:
                nodes_by_hop.setdefault(next_hop, []).append(node)
        route.next_hops = [(next_hop, _header_for(header, nodes)) for next_hop, nodes in nodes_by_hop.items()]
        if route.deliver is None and not route.next_hops:
            route.drop = "no_way"
        elif is_topic:
            return
        elif route.deliver is not None:
            origin = self.hops.get(header.origin)
            if origin is not None:
                route.origin_key = origin.sealing_key
            elif peer is not None and peer.node_id == header.origin:
                route.origin_key = peer.sealing_key
        elif peer is not None:
            route.may_be_unsealed = False  # the origin would have sealed it
        elif not source.is_link:
            destination = header.destinations[0]
            next_hop = route.next_hops[0][0]
            if isinstance(next_hop, Peer) and next_hop.node_id == destination:
                route.neighbour = next_hop
            elif isinstance(next_hop, Peer):  # nodes on the path must not read it
                hop = self.hops.get(destination)
                if hop is None or len(hop.sealing_key) != 32:
                    route.drop = "no_key"
                else:
                    route.seal_for = hop.sealing_key

    def count_drop(self, reason: str) -> None:
        self.dropped[reason] = self.dropped.get(reason, 0) + 1

    def drop(self, reason: str, source: Source, origin: str) -> None:
        """Count a dropped frame, and who has sent it if no honest node does that."""
        self.count_drop(reason)
        if reason in _SUSPICIOUS:
            who = (origin if reason == "broken_seal" else source.name.removeprefix("="), reason)
            if who in self.suspects or len(self.suspects) < 256:
                self.suspects[who] = self.suspects.get(who, 0) + 1


def _path(hop: Hop | None) -> tuple[str, Role, bytes] | None:
    return None if hop is None else (hop.peer, hop.link, hop.sealing_key)


def _header_for(header: ForwardHeader, nodes: list[str]) -> bytes | None:
    """The `rest` for some of the destinations; None: for all of them, so it is unchanged."""
    if len(nodes) == len(header.destinations):
        return None
    return encode_forward_header(ForwardHeader(header.origin, header.sender, header.life, tuple(nodes), header.role))
