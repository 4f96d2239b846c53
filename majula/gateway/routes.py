"""Publications: their targets (sessions, gateways, queue groups and nodes), and the delivery to them.

A program publishes to few topics, so the headers of its frames repeat. Their routes are cached by the header's bytes until a
subscription or the table `interest` changes. A hit costs one dict lookup: the header is not decoded and the topic not matched.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

import msgspec

from majula.auth.remote_policy import RemotePolicy
from majula.errors import InvalidRequest, ProtocolError
from majula.gateway.egress import Egress
from majula.gateway.fanout import MAX_DIRECT_SESSIONS
from majula.gateway.followers import Followers
from majula.gateway.mesh.early import EarlyPublications
from majula.gateway.mesh.egress import MeshEgress
from majula.gateway.mesh.peers import MeshRoute, Peer
from majula.gateway.session import Session
from majula.messages.base import Role
from majula.tables.mesh import split_far_role
from majula.topics import interest
from majula.topics.interest import Interests, Subscribers
from majula.topics.names import TOPIC_BYTES, check_publish
from majula.topics.queue_groups import QueueGroups
from majula.wire.frames import Span, count_run, cut_run, decode_header, encode_header, pack_frame
from majula.wire.headers import RETAIN, Publish

# Clients choose topics, so this bounds the cost of a flood of new ones. An entry has some 400 bytes.
CACHE_LIMIT = 4_096
# A topic has 256 bytes at most, so a longer header has unknown fields. It is served but not cached.
_KEPT_HEADER_BYTES = 512
# Parts of one run for a queue group, at most. Further members get theirs with the next run.
_SHARES = 64
# This is added to the load of a member without a reader, so that other members are preferred. No outbox holds as much.
_READERLESS_BYTES = 1 << 60

_NOBODY: Subscribers[Session] = Subscribers((), (), ())


class GroupRoute:
    """A queue group with a subscription to the topic.

    header: the header of the frames for its members; it names the group.
    shares: parts of a run, at most: one for each member.
    """

    __slots__ = ("group", "header", "shares")

    def __init__(self, group: interest.Group[Session], header: bytes, *, shares: int) -> None:
        self.group = group
        self.header = header
        self.shares = shares


class Route:
    """The targets of all frames with one PUBLISH header."""

    __slots__ = (
        "audiences",
        "early",
        "followers",
        "groups",
        "header",
        "is_crowded",
        "is_plain",
        "mesh_routes",
        "peers",
        "sessions",
    )

    def __init__(
        self,
        header: Publish,
        subscribers: Subscribers[Session],
        peers: tuple[Peer, ...],
        groups: tuple[GroupRoute, ...],
        mesh_routes: tuple[MeshRoute, ...] = (),
        *,
        followers: Followers | None = None,
        early: EarlyPublications | None = None,
    ) -> None:
        self.early = early
        """Keeps the frame for nodes that are not known yet."""
        self.followers = followers if header.flags & RETAIN else None
        """Delivers to `sessions` if the frame has a value to retain."""
        self.header = header
        self.audiences = subscribers.audiences
        self.is_crowded = sum([len(audience.sessions) for audience in self.audiences]) > MAX_DIRECT_SESSIONS
        """The subscribers get the frame from `fanout`, and `sessions` is empty."""
        self.sessions = () if self.is_crowded else subscribers.sessions
        self.peers = peers
        self.groups = groups
        self.mesh_routes = mesh_routes
        self.is_plain = not self.is_crowded and not groups and not header.flags & RETAIN and early is None
        """The frame goes to `sessions`, `peers` and `mesh_routes` unchanged, and nothing else is to be done."""

    @property
    def has_targets(self) -> bool:
        """Whether `Publishing.deliver` has anything to do."""
        return bool(self.audiences or self.peers or self.groups or self.mesh_routes) or self.early is not None


class Routes:
    """The routes of a gateway, cached by header bytes."""

    def __init__(self, interests: Interests[Session], mesh: MeshEgress) -> None:
        self.interests = interests
        self.policy = RemotePolicy()
        self.followers: Followers | None = None
        """The followers of retained values. `SessionChanges` sets them before the first route is made."""
        self.early = EarlyPublications(self.forget)
        self._mesh = mesh.topics
        self._mesh.on_rerouted = self.forget
        self._peers: dict[Role, Peer] = {}
        self._by_header: dict[bytes, Route] = {}
        self._by_peer_header: dict[bytes, Route] = {}
        self._by_node_header: dict[bytes, Route] = {}
        self._version = 0
        self._misses = 0

    def by_header(self) -> dict[bytes, Route]:
        """Cached routes for headers of clients. Ask again for each chunk, as they may have changed."""
        self._refresh()
        return self._by_header

    def by_peer_header(self) -> dict[bytes, Route]:
        """Cached routes for headers from other gateways."""
        self._refresh()
        return self._by_peer_header

    def by_node_header(self) -> dict[bytes, Route]:
        """Cached routes for headers from other nodes."""
        self._refresh()
        return self._by_node_header

    def set_policy(self, policy: RemotePolicy) -> None:
        """Apply changed rights of the clients of other nodes."""
        self.policy = policy
        self._mesh.set_policy(policy)
        self.forget()

    def set_peer(self, role: Role, peer: Peer | None) -> None:
        """The gateway that has this role now; None: it has ended."""
        if peer is None:
            self._peers.pop(role, None)
        else:
            self._peers[role] = peer
        self.forget()

    def find(self, header_bytes: bytes) -> tuple[Route, Publish]:
        """The route of a PUBLISH header that is not cached, and the header as the client wrote it.

        Raises:
            ProtocolError: the header is malformed.
            InvalidRequest, PermissionDenied: clients may not publish this.
        """
        self._misses += 1
        asked = header = _publish_header(header_bytes)
        check_publish(header.topic)
        if header.queue or header.version or header.flags & ~RETAIN:
            raise InvalidRequest("`queue`, `version`, RETAINED and OUTDATED in PUBLISH are set by a gateway only")
        if header.request:
            # Subscribers get the header without the number. It concerns the publisher only, and equal headers are cheap.
            header = msgspec.structs.replace(header, request=0)
        route = self._make_for_client(header)
        if asked is header and header.headers is None:
            self._refresh()
            _keep(self._by_header, header_bytes, route)
        return route, asked

    def find_own(self, header: Publish) -> Route:
        """The route of an event of the node, on a topic that is closed to clients."""
        return self._make(header, self.interests.subscribers(header.topic))

    def find_far(self, header: Publish, nodes: Collection[str]) -> tuple[tuple[MeshRoute, ...], tuple[GroupRoute, ...]]:
        """The routes of a publication to the subscribers and to the members of queue groups at some other nodes only."""
        route = self._make(header, self._far_subscribers(header.topic, nodes))
        return route.mesh_routes, route.groups

    def readers(self, topic: str, nodes: Collection[str]) -> set[str]:
        """Those of these nodes that subscribe to a topic in any way, and may read it."""
        subscribers = self._far_subscribers(topic, nodes)
        with_members = {split_far_role(role)[0] for group in subscribers.groups for role, _ in group.far}
        return {node for node in with_members.union(subscribers.nodes) if self._may_read(node, topic)}

    def find_for_peer(self, header_bytes: bytes) -> Route:
        """The route of a PUBLISH from another gateway of this node: to sessions of this gateway only.

        Raises:
            ProtocolError: the header is malformed.
        """
        header = _publish_header(header_bytes)
        subscribers = self.interests.subscribers(header.topic)
        if header.queue:
            group = subscribers.group(header.queue)
            groups: tuple[GroupRoute, ...] = ()
            if group is not None:
                # One share: the publisher's gateway has cut the run already.
                groups = (GroupRoute(interest.Group(group.name, group.members, ()), header_bytes, shares=1),)
            route = Route(header, _NOBODY, (), groups)
        else:
            route = Route(header, subscribers, (), (), followers=self.followers)
        if header.headers is None and not header.version:
            self._refresh()
            _keep(self._by_peer_header, header_bytes, route)
        return route

    def find_for_node(self, header_bytes: bytes) -> Route:
        """The route of a PUBLISH from another node: to sessions and gateways of this node. The publisher's node serves other
        nodes, and sends each queue group a PUBLISH of its own.

        Raises:
            ProtocolError: the header is malformed.
        """
        header = _publish_header(header_bytes)
        if len(header.topic) > TOPIC_BYTES:  # routes are cached by topic
            raise ProtocolError(f"a topic has at most {TOPIC_BYTES} bytes")
        subscribers = self.interests.subscribers(header.topic)
        if header.queue:
            group = subscribers.group(header.queue)
            groups: tuple[GroupRoute, ...] = ()
            if group is not None:
                # The members at other nodes are left out, so that the message cannot circle. The publisher has cut the run.
                groups = (GroupRoute(interest.Group(group.name, group.members, group.remote), header_bytes, shares=1),)
            route = Route(header, _NOBODY, (), groups)
        else:
            peers = tuple(self._peers[role] for role in subscribers.gateways if role in self._peers)
            route = Route(header, subscribers, peers, (), followers=self.followers)
        if header.headers is None and not header.version:
            self._refresh()
            _keep(self._by_node_header, header_bytes, route)
        return route

    def statistics(self) -> dict[str, int]:
        known = (self._by_header, self._by_peer_header, self._by_node_header)
        own = {"headers": sum(map(len, known)), "header_misses_total": self._misses}
        return self.interests.statistics() | own

    def _make_for_client(self, header: Publish) -> Route:
        subscribers = self.interests.subscribers(header.topic)
        if not self.early.is_open:
            return self._make(header, subscribers)
        # The gateway has just started. The nodes that it does not know yet must first get what is kept for them.
        subscribers = subscribers.at_nodes(self.early.known_nodes)
        if self.early.is_full:
            self.early.add_missed(header.topic)
            return self._make(header, subscribers)
        return self._make(header, subscribers, self.early)

    def _far_subscribers(self, topic: str, nodes: Collection[str]) -> Subscribers[Session]:
        subscribers = self.interests.subscribers(topic).at_nodes(nodes)
        groups = tuple(interest.Group[Session](group.name, (), (), group.far) for group in subscribers.groups)
        return Subscribers((), (), groups, subscribers.nodes)

    def _make(self, header: Publish, subscribers: Subscribers[Session], early: EarlyPublications | None = None) -> Route:
        peers = tuple(self._peers[role] for role in subscribers.gateways if role in self._peers)
        group_routes = [self._group_route(group, header) for group in subscribers.groups]
        # A group without a usable member is left out, so that `early` does not take it for served.
        groups = tuple(route for route in group_routes if route.shares)
        nodes = [node for node in subscribers.nodes if self._may_read(node, header.topic)]
        return Route(header, subscribers, peers, groups, self._mesh.find_routes(nodes), followers=self.followers, early=early)

    def _group_route(self, group: interest.Group[Session], header: Publish) -> GroupRoute:
        if group.far:
            group = self._allowed_group(group, header.topic)
        shares = len(group.members) + sum(count for _, count in group.remote)
        if not shares:  # members at other nodes get messages only if there are none here
            shares = sum(count for _, count in group.far)
        return GroupRoute(group, encode_header(msgspec.structs.replace(header, queue=group.name)), shares=shares)

    def _may_read(self, node: str, topic: str) -> bool:
        asked = self.policy.rights(node).subscribe
        return asked is None or asked.allows("subscribe", topic)

    def _may_join(self, node: str, group: str, topic: str) -> bool:
        return self._may_read(node, topic) and not self.policy.rights(node).missing_for_reserved(group)

    def _allowed_group(self, group: interest.Group[Session], topic: str) -> interest.Group[Session]:
        far = tuple((role, count) for role, count in group.far if self._may_join(split_far_role(role)[0], group.name, topic))
        return group if len(far) == len(group.far) else interest.Group(group.name, group.members, group.remote, far)

    def _refresh(self) -> None:
        if self._version != self.interests.version:
            self._version = self.interests.version
            self.forget()

    def forget(self) -> None:
        """Clear the caches: subscriptions, gateways or rights have changed."""
        self._by_header.clear()
        self._by_node_header.clear()
        self._by_peer_header.clear()


def _publish_header(header_bytes: bytes) -> Publish:
    header = decode_header(header_bytes)
    if not isinstance(header, Publish):
        raise ProtocolError("this frame is not a PUBLISH")
    return header


def _keep(cache: dict[bytes, Route], header_bytes: bytes, route: Route) -> None:
    if len(header_bytes) > _KEPT_HEADER_BYTES:
        return
    if len(cache) >= CACHE_LIMIT:
        cache.clear()
    cache[header_bytes] = route


class Publishing:
    """Delivers publications.

    Args:
        peers: the other gateways by role.
    """

    def __init__(self, *, role: Role, egress: Egress, peers: Mapping[Role, Peer], mesh: MeshEgress) -> None:
        self.messages = 0
        """Messages ever published by clients of this gateway."""
        self._role = role
        self._egress = egress
        self._peers = peers
        self._mesh = mesh.topics
        self._queue_groups: QueueGroups[Session] = QueueGroups(role, mesh.cost)

    def deliver(self, route: Route, chunk: bytes, span: Span, now: float) -> int:
        """Send a frame to all targets of its route. Returns the number of its messages.

        Raises:
            ProtocolError: the run is malformed. No target got it.
        """
        start, body, end = span
        count = count_run(chunk, body, end)
        frame = chunk[start:end]
        publish = self._egress.publish
        fanout = self._egress.fanout
        # A session that cannot catch up now gets this frame from `fanout` too, which keeps the order.
        if route.is_crowded or (fanout.is_pending and not fanout.try_catch_up(route.sessions, now)):
            if route.followers is None:
                fanout.publish(route.audiences, frame, count)
            else:
                route.followers.deliver_to_crowd(route.audiences, frame, count, now)
        elif route.followers is None:
            for session in route.sessions:
                publish(session, frame, count, now)
        else:
            route.followers.deliver(route.sessions, frame, count, now)
        for peer in route.peers:
            publish(peer, frame, count, now)
        for mesh_route in route.mesh_routes:
            self._mesh.publish(mesh_route, frame, count, now)
        for group in route.groups:
            self.share(group, chunk[body:end], count, now)
        if route.early is not None:
            route.early.add(route.header, frame, count, tuple(group.group.name for group in route.groups))
        return count

    def share(self, route: GroupRoute, run: bytes, count: int, now: float) -> None:
        """Give each message to one member. A run is cut into as many parts as there are members."""
        group = route.group
        parts = (run,) if count == 1 or route.shares == 1 else cut_run(run, min(route.shares, _SHARES))
        for part in parts:
            frame = pack_frame(route.header, part)
            messages = count if len(parts) == 1 else count_run(part)
            gateway = self._queue_groups.pick_gateway(group, self._is_usable)
            if gateway is None:
                # A congested queue may still take the frame. A full one counts it, so that the members are told.
                gateway = self._queue_groups.pick_gateway(group, self._peers.__contains__)

            if gateway == self._role:
                member = self._queue_groups.pick_member(group.name, group.members, _load)
                if member is not None:
                    self._egress.fanout.catch_up(member, now)
                    self._egress.publish(member, frame, messages, now)
            elif gateway is not None:
                self._send_share(self._peers[gateway], frame, messages, now)
            elif group.far:
                nodes = [split_far_role(role)[0] for role, _ in group.far]
                self._mesh.keep_for_group(nodes, frame, messages, now)

    def _send_share(self, peer: Peer, frame: bytes, messages: int, now: float) -> None:
        """Send a part of a run to another gateway with members, or to the node of that gateway."""
        mesh_route = self._find_group_route(peer)
        if mesh_route is None:
            self._egress.publish(peer, frame, messages, now)
        else:
            self._mesh.share(mesh_route, frame, messages, now)

    def _is_usable(self, role: Role) -> bool:
        peer = self._peers.get(role)
        if peer is None:
            return False
        mesh_route = self._find_group_route(peer)
        if mesh_route is None or mesh_route.queue is None:
            return not peer.outbox.is_full
        return not mesh_route.queue.is_congested

    def _find_group_route(self, peer: Peer) -> MeshRoute | None:
        """Return the route to the node of a gateway, unless the messages for its members go through its outbox."""
        if not peer.node:
            return None
        return self._mesh.find_group_route(peer.node)


def _load(session: Session) -> int:
    return session.outbox.bytes if session.has_reader else session.outbox.bytes + _READERLESS_BYTES
