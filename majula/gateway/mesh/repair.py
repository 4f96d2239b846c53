"""Decides what a new row of the forwarding table means for the frames that have been sent to its node.

`MeshEgress` stores the row and updates the node's endpoints. `PathRepair` then compares the row with its predecessor. Frames that
may be lost are retransmitted by `resending`, or given up. `ForwardingChanges` lists the losses, and `updates` tells the callers
and subscribers of them.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from math import inf

import msgspec

from majula.gateway.mesh.outages import RECOVERY_S, Outages
from majula.gateway.mesh.peers import RemoteGateway
from majula.gateway.mesh.resending import Resending
from majula.gateway.mesh.topic_egress import TopicEgress
from majula.messages.base import Role
from majula.routing.forwarding import Hop
from majula.wire.mesh import life


class ForwardingChanges(msgspec.Struct):
    """The effects of a new forwarding table."""

    gone: list[RemoteGateway] = []
    """Gateways that can no longer be reached, or have restarted."""
    lost: list[RemoteGateway] = []
    """Gateways to which the path has lost a link, so that frames in flight may be lost."""
    stalled: list[RemoteGateway] = []
    """Gateways to which every path has stalled just now."""
    nodes_gone: list[str] = []
    """Nodes that have become absent."""
    forgotten: list[str] = []
    """Absent nodes that are no longer remembered."""
    moved: set[str] = set()
    """Nodes whose path has moved."""
    uncounted_to: list[RemoteGateway] = []
    """The ingress gateways of nodes that may have missed an unknown number of our publications."""
    uncounted_from: list[str] = []
    """Nodes of whose publications we may have missed an unknown number."""
    is_rerouted: bool = False
    """Former routes are invalid."""
    has_new_gateway: bool = False
    """A gateway has become reachable."""


class PathRepair:
    """Compares the rows of a node. Each method takes the node's ingress gateway, and finds the new row in `hops`.

    `old` is the row that the new one has replaced. `last` is the same, except for a node that was absent: it has no old row, and
    `last` is the one that it had before it left. `is_back` is true if there is no old row.

    Args:
        hops: the forwarding table, which `MeshEgress` updates.
    """

    def __init__(self, *, hops: Mapping[str, Hop], topics: TopicEgress, resending: Resending, outages: Outages) -> None:
        self._hops = hops
        self._topics = topics
        self._resending = resending
        self._outages = outages

    def update_ingress(self, ingress: RemoteGateway, last: Hop | None, *, is_back: bool, now: float) -> None:
        """Decide whether the node's ingress gateway can go on from the frames that it has."""
        node = ingress.node
        if last is not None and _ingress_identity(last) != _ingress_identity(self._hops[node]):
            # The new gateway does not know which frames its predecessor has got, so a copy could be a duplicate.
            self._resending.forget(ingress)
            self._topics.counts.ingress_replaced(node)
            self._topics.begin_anew(node, now)
        elif is_back and self._topics.is_detached(node):
            self._topics.catch_up(ingress, now)
        elif is_back:
            # The node is new, or nothing has been kept for it.
            self._topics.begin_anew(node, now)

    def repair_path(
        self, ingress: RemoteGateway, gateways: Collection[RemoteGateway], old: Hop, changes: ForwardingChanges, now: float
    ) -> None:
        """Retransmit the frames that a change of the path may have lost, or give them up."""
        node = ingress.node
        hop = self._hops[node]
        endpoints = [*gateways, ingress]

        has_lost_link = hop.losses > old.losses
        # While a node has no gateway, frames for its ingress are dropped there.
        may_have_lost_frames = has_lost_link or not old.gateways
        # After a restart of the node, all endpoints are new and have lost nothing.
        if may_have_lost_frames and old.boot_epoch == hop.boot_epoch:
            # The callers are told that their calls have failed, so these must not arrive later.
            changes.lost += gateways
            for remote in endpoints:
                self._resending.forget(remote)

        # Only the beginning of a stall moves calls and aborts fetches. A row also changes with each new cost or load.
        if hop.is_stalled and not old.is_stalled:
            changes.stalled += gateways

        is_broken = _may_have_broken(old, hop)
        if is_broken:
            self._topics.counts.repeat_mark(node, now)

        has_moved = (hop.moves, hop.link, hop.peer) != (old.moves, old.link, old.peer)
        if has_moved and hop.resends:
            changes.moved.add(node)
            for remote in endpoints:
                self._resending.moved(remote, now)
        elif is_broken and hop.resends and self._outages.catch_up_s:
            # The path is the same, but the node catches up on the publications that it has lost.
            changes.moved.add(node)
            self._resending.moved(ingress, now)
        elif has_lost_link:
            # No copies will come, so the next publication must not wait for the lost ones.
            self._topics.numbering.forget(node)

    def update_outage(self, ingress: RemoteGateway, last: Hop, changes: ForwardingChanges, *, is_back: bool, now: float) -> None:
        """Begin or end an outage, and find the losses in it that no MARK reveals."""
        node = ingress.node
        hop = self._hops[node]
        if (last.key, last.boot_epoch) != (hop.key, hop.boot_epoch):
            self._outages.forget(node)  # Only the node knows how long its new subscribers have been cut off.
            return

        if hop.is_stalled or _may_have_broken(last, hop):
            self._outages.begin(node, now)
        outage = self._outages.get(node, now)
        if outage is None:
            return

        # A gateway that ends loses its kept frames and its counts, both as a sender and as a receiver.
        was_cut_off = is_back or last.is_stalled
        if _has_replaced_gateway(last, hop, was_cut_off=was_cut_off):
            changes.uncounted_from.append(node)
            # Only the ingress gateway receives our publications, and it has missed none if there were none.
            has_new_ingress = _ingress_identity(last) != _ingress_identity(hop)
            if has_new_ingress and self._topics.counts.total(node):
                outage = self._outages.begin(node, now)
                outage.is_uncounted = True

        # Until the node's subscriptions are known again, it may miss more.
        is_working = not hop.is_stalled and not hop.is_syncing
        # Only the first row with a working path plans the end. Each later one would repeat the notice.
        if is_working and outage.ends_at == inf:
            outage.ends_at = now + RECOVERY_S
            if outage.is_uncounted:
                changes.uncounted_to.append(ingress)
                if hop.resends:
                    self._resending.moved(ingress, now)  # The new path may still drop the notice.


def _ingress_identity(hop: Hop) -> tuple[bytes, Role, int]:
    """Return the values that distinguish one ingress gateway of a node from any other."""
    role = min(hop.gateways, default="")
    incarnation = hop.gateways.get(role, 0)
    # The key is one of them, because a new machine may have the name of a removed one.
    return hop.key, role, life(hop.boot_epoch, incarnation)


def _may_have_broken(old: Hop, hop: Hop) -> bool:
    """Return whether the path may have lost a link between two rows."""
    # A restarted router counts losses anew, so their number may fall or stay the same. But that router syncs again.
    has_begun_syncing = hop.is_syncing and not old.is_syncing
    return hop.losses != old.losses or has_begun_syncing


def _has_replaced_gateway(last: Hop, hop: Hop, *, was_cut_off: bool) -> bool:
    """Return whether a gateway of a running node has been replaced between two rows."""
    if was_cut_off:
        return hop.gateways != last.gateways
    # Only a restart counts, because gateways also come and go when their node starts and stops.
    return any(incarnation > last.gateways.get(role, 1) for role, incarnation in hop.gateways.items())
