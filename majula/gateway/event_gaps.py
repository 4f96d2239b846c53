"""Tells the subscribers of a topic below `$SYS.`, and no other clients, that events on it were lost.

The notice is a SLOW frame. Between gateways its body names the topic. A node of version 0.4.0 or older ignores the body, and
tells all its subscribers.
"""

from __future__ import annotations

from collections.abc import Mapping

from majula.gateway.egress import Egress
from majula.gateway.mesh.egress import MeshEgress
from majula.gateway.mesh.peers import Peer
from majula.gateway.routes import Routes
from majula.messages.base import Role
from majula.wire.frames import encode_slow
from majula.wire.headers import JSON, Publish, Slow

# Another node can claim any count, and the sum of its claims must still fit into a frame.
MAX_COUNT = 1 << 20


class EventGaps:
    """Sends the notices of one gateway.

    Args:
        peers: the other gateways of this node and of other nodes, by role.
    """

    def __init__(self, *, routes: Routes, egress: Egress, mesh: MeshEgress, peers: Mapping[Role, Peer]) -> None:
        self._routes = routes
        self._egress = egress
        self._mesh = mesh
        self._peers = peers

    def announce(self, topic: str, count: int, now: float) -> None:
        """Tell the topic's subscribers in the whole mesh that this node has lost `count` events."""
        self.notify(topic, count)

        # The route leaves out the nodes that may not read the topic.
        route = self._routes.find_own(Publish(topic, JSON))
        nodes = {node for mesh_route in route.mesh_routes for node in mesh_route.destinations}
        gateways = {peer.role for peer in route.peers}
        for group_route in route.groups:
            gateways.update(role for role, _ in (*group_route.group.remote, *group_route.group.far))

        frame = encode_slow(Slow(count), topic.encode())
        for role, peer in self._peers.items():
            # Another node does not say which of its gateways have plain subscribers, so each of them gets the notice.
            if role in gateways or peer.node in nodes:
                self._egress.answer(peer, frame, now)
        for node in nodes:
            # The notice would not outlast an outage, although the other events do. So all subscribers there are told later.
            if node in self._mesh.outages.absent_since or self._mesh.is_stalled(node):
                self._mesh.outages.begin(node, now).is_uncounted = True

    def notify(self, topic: str, count: int) -> None:
        """Tell the topic's subscribers at this gateway. That includes every member of a queue group."""
        subscribers = self._routes.interests.subscribers(topic)
        count = min(count, MAX_COUNT)
        self._egress.fanout.report_loss(subscribers.audiences, count)
        members = {session for group in subscribers.groups for session in group.members}
        for session in members:
            # The outbox adds the notices up, so that another node cannot fill it with them.
            session.outbox.count_dropped(count)
            if not session.is_dirty:
                self._egress.mark(session)
