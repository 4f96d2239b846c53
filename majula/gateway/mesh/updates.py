"""Applies the tables `forwarding` and `interest` to the parts of a gateway.

The row of a node in `forwarding` tells whether its subscriptions in `interest` are current. The subscriptions of an absent node
leave `interest` when the router expires the node or restarts, so the gateway remembers them. The subscriptions of a node that has
just linked are complete only when its row is no longer syncing.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from math import inf
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from majula.gateway.mesh.early import EarlyPublication
from majula.gateway.mesh.peers import MeshRoute, RemoteGateway
from majula.gateway.mesh.repair import ForwardingChanges
from majula.gateway.routes import GroupRoute
from majula.wire.frames import encode_frame, split_frame
from majula.wire.headers import Publish, Slow

if TYPE_CHECKING:
    from majula.gateway.switch import Switch

MAX_REMEMBERED_SUBSCRIPTIONS: Final = 65_536
"""The limit for all absent nodes together. A subscription takes some 500 bytes."""

_UNKNOWN_LOSS: Final = encode_frame(Slow(1, between_nodes=True, count_unknown=True))


class MeshUpdates:
    """Applies the changes of both tables for one gateway.

    Attributes:
        has_interest: the table `interest` has arrived.
    """

    def __init__(self, switch: Switch) -> None:
        self.has_interest = False
        self._switch = switch
        self._mesh = switch.mesh
        self._outages = switch.mesh.outages
        self._routes = switch.routes
        self._interests = switch.routes.interests
        self._early = switch.routes.early

        # The nodes whose gateways were replaced in an outage that is not over yet, and when the first of those outages ends.
        self._recovering: set[str] = set()
        self._recovered_at = inf

    def apply_forwarding(self, entries: Mapping[str, bytes], removed: Iterable[str], now: float) -> None:
        """Apply a change of the table `forwarding`. `ForwardingChanges` defines when a gateway is gone, lost or stalled."""
        changes = self._mesh.apply(entries, removed, now)
        self._update_calls(changes, now)
        self._report_losses(changes, now)

        # The table `interest` is reliable again for a node that is back. A forgotten node needs no subscriptions at all.
        for node in (*entries, *changes.forgotten):
            if not self._is_cut_off(node):
                self._interests.forget_remembered(node)
        self._replay_to_synced(entries, now)

        if changes.has_new_gateway:
            self._switch.mesh_ingress.gateways_added(now)

    def _update_calls(self, changes: ForwardingChanges, now: float) -> None:
        """Fail or move the calls and requests whose path has changed, so that they do not wait until their deadlines."""
        switch = self._switch
        for gateway in changes.gone:
            switch.calls.end(gateway, now)
            switch.incoming_requests.end_requests_of(gateway)
            switch.group_requests.end(gateway)
        for node in changes.nodes_gone:
            switch.outgoing_requests.node_gone(node, now)
        for gateway in changes.lost:
            switch.calls.lost(gateway, now)
        for gateway in changes.stalled:
            switch.calls.stalled(gateway, now)
        affected_nodes = {gateway.node for gateway in (*changes.gone, *changes.lost, *changes.stalled)}
        switch.group_requests.paths_changed(affected_nodes, now)

    def _report_losses(self, changes: ForwardingChanges, now: float) -> None:
        """Stop relying on copies that may be lost, and tell the subscribers at both ends of losses that no MARK counts."""
        self._switch.mesh_ingress.topics.paths_lost((*changes.gone, *changes.lost), now)
        for ingress in changes.uncounted_to:
            self._announce_unknown_loss(ingress, now)
        self._notify_of_unknown_loss(changes.uncounted_from, now)
        self._recovering.update(changes.uncounted_from)
        self._end_recoveries(now)

    def apply_interest(self, entries: Mapping[str, bytes], removed: Iterable[str], now: float) -> None:
        """Apply a change of the table `interest`."""
        removed_subscriptions = self._interests.apply(entries, removed)
        for subscription in removed_subscriptions:
            # A node that is cut off may still have the subscription, which the router has only forgotten.
            if self._is_cut_off(subscription.node):
                self._interests.remember(subscription)
        while self._interests.remembered_count > MAX_REMEMBERED_SUBSCRIPTIONS:
            self._stop_counting(self._interests.longest_remembered(), now)

        if not self.has_interest:
            self.has_interest = True
            self._replay_to_local_gateways(now)
            self._replay_to_synced(self._mesh.hops, now)

    def next_deadline(self) -> float:
        """Return when `on_timer` must be called next, or `inf` if nothing is due."""
        return min(self._early.ends_at, self._recovered_at, self._mesh.next_deadline())

    def on_timer(self, now: float) -> None:
        """Handle the deadlines that have passed, including those of `MeshEgress`."""
        if now >= self._early.ends_at:
            # A node that has not finished syncing gets the publications that match its subscriptions so far.
            all_nodes = self._mesh.hops.keys() | self._outages.absent_since.keys()
            self._replay(all_nodes - self._early.known_nodes, now)
            self._early.close()

        if now >= self._recovered_at:
            self._end_recoveries(now)

        unreachable_readers = self._mesh.on_timer(now)
        for node in unreachable_readers:
            if self._outages.is_past_counting(node, now):
                self._stop_counting(node, now)

    # --- nodes that are cut off

    def _is_cut_off(self, node: str) -> bool:
        """Return whether `interest` may lose subscriptions that this node still has."""
        hop = self._mesh.hops.get(node)
        if hop is None:
            return node in self._outages.absent_since
        return hop.is_stalled or hop.is_syncing

    def _stop_counting(self, node: str, now: float) -> None:
        """Forget the subscriptions of a node that is cut off. When it is back, it is told of an unknown loss."""
        self._interests.forget_remembered(node)
        outage = self._outages.begin(node, now)
        outage.is_uncounted = True

    def _end_recoveries(self, now: float) -> None:
        """Repeat the notice when an outage is over, because a new gateway loses publications until it has our subscriptions."""
        recovered: list[str] = []
        self._recovered_at = inf
        for node in self._recovering:
            outage = self._outages.get(node, now)
            if outage is None:
                recovered.append(node)
            else:
                self._recovered_at = min(self._recovered_at, outage.ends_at)

        self._recovering.difference_update(recovered)
        self._notify_of_unknown_loss(recovered, now)

    def _notify_of_unknown_loss(self, nodes: Iterable[str], now: float) -> None:
        """Tell the subscribers at this gateway that they may have missed publications of these nodes."""
        # Subscribers do not miss what the policy would have kept from them.
        if any(not self._routes.policy.rights(node).grants.denies_all("publish") for node in nodes):
            self._switch.notify_subscribers(_UNKNOWN_LOSS, now)

    def _announce_unknown_loss(self, ingress: RemoteGateway, now: float) -> None:
        """Tell the subscribers at another node that they may have missed publications of this gateway."""
        self._switch.egress.answer(ingress, _UNKNOWN_LOSS, now)

    # --- the first publications of this gateway

    def _replay_to_local_gateways(self, now: float) -> None:
        """Send the early publications to the node's other gateways that subscribe to them.

        A gateway serves its clients without `interest` if that table is late. It did not know those subscribers then.
        """
        kept = [publication for publications in self._early.by_topic.values() for publication in publications]
        kept.sort(key=attrgetter("position"))
        for publication in kept:
            for role in self._interests.subscribers(publication.topic).gateways:
                peer = self._switch.peers.get(role)
                if peer is not None:  # The table can name a gateway that has ended, or that is not known here yet.
                    self._switch.egress.publish(peer, publication.frame, publication.messages, now)

    def _replay_to_synced(self, nodes: Iterable[str], now: float) -> None:
        """Replay the early publications to those of these nodes whose subscriptions are complete for the first time."""
        if not self._early.is_open or not self.has_interest:
            return
        hops = self._mesh.hops
        synced = {node for node in nodes if node in hops and not hops[node].is_syncing}
        self._replay(synced - self._early.known_nodes, now)

    def _replay(self, nodes: set[str], now: float) -> None:
        """Send these nodes the early publications that they subscribe to, in order."""
        if not nodes:
            return
        self._early.known_nodes |= nodes
        self._routes.forget()  # The cached routes leave these nodes out.

        wanted: list[EarlyPublication] = []
        readers: set[str] = set()
        for topic, publications in self._early.by_topic.items():
            readers_of_topic = self._routes.readers(topic, nodes)
            if readers_of_topic:
                readers |= readers_of_topic
                wanted += publications
        wanted.sort(key=attrgetter("position"))

        readers_of_missed = self._readers_of_missed(nodes)
        for node in readers | readers_of_missed:
            ingress = self._mesh.ingress(node)
            if ingress is not None and self._mesh.hops[node].resends:
                # The path is so new that other nodes may still drop our frames.
                self._mesh.topics.detach(ingress, now)

        if readers:
            # Events of the node may wait for a link. If the replay overtook their MARK, the counts would show a loss.
            self._mesh.topics.reroute()
            self._publish_again(wanted, readers, now)

        for node in readers_of_missed:
            ingress = self._mesh.ingress(node)
            if ingress is None:
                # The node is absent, so it is told when it returns.
                outage = self._outages.begin(node, now)
                outage.is_uncounted = True
            else:
                self._announce_unknown_loss(ingress, now)

    def _publish_again(self, publications: list[EarlyPublication], nodes: set[str], now: float) -> None:
        """Send early publications to the subscribers and queue groups at these nodes."""
        # Finding a route takes a step for each subscribed node of the mesh, so it is not repeated for each publication.
        by_topic: dict[str, tuple[tuple[MeshRoute, ...], tuple[GroupRoute, ...]]] = {}
        for publication in publications:
            if publication.topic not in by_topic:
                by_topic[publication.topic] = self._routes.find_far(Publish(publication.topic), nodes)
            mesh_routes, groups = by_topic[publication.topic]

            for mesh_route in mesh_routes:
                self._mesh.topics.publish(mesh_route, publication.frame, publication.messages, now)
            # `_share_again` finds the routes anew, so it is called only if a group lacks this publication.
            if any(group.group.name not in publication.groups for group in groups):
                self._share_again(publication, nodes, now)

    def _share_again(self, publication: EarlyPublication, nodes: set[str], now: float) -> None:
        """Give a publication to the queue groups that have not got it. Their routes depend on its whole header."""
        header, run = split_frame(publication.frame)
        assert isinstance(header, Publish)
        _, groups = self._routes.find_far(header, nodes)
        for group in groups:
            if group.group.name in publication.groups:
                continue  # A member at another node has got it, and only one member may.
            publication.groups += (group.group.name,)
            self._switch.publishing.share(group, run, publication.messages, now)
            # An older node gets unicasts, which the new path may still drop. The RECEIVED shows that, and they are sent again.
            for role, _ in group.group.far:
                self._mesh.request_received(role, now)

    def _readers_of_missed(self, nodes: set[str]) -> set[str]:
        """Return those of these nodes that may subscribe to early publications which were not kept."""
        if self._early.may_miss_any_topic():
            return nodes
        return {node for topic in self._early.missed_topics for node in self._routes.readers(topic, nodes)}
