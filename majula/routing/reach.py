"""Which nodes are reachable and how: the rows of the forwarding table.

Announced links change the topology. The paths are computed a moment later, once for several changes, and then the
forwarding table is updated. A node that is known but has no path is *away*. One whose paths all have a stalled link is still
reachable, but *stalled*.
"""

from __future__ import annotations

from collections.abc import Collection, Container
from math import inf
from typing import Final

from msgspec import Struct

from majula.routing.effects import Put, ReportEvent
from majula.routing.forwarding import FORWARDING, FORWARDING_LINKS, Hop, encode_hop
from majula.routing.link_state import LOAD_CHANGE
from majula.routing.neighbours import Neighbours
from majula.routing.origins import Origins
from majula.routing.paths import AVOIDED, Topology

# The paths are computed once for all changes within 10 ms. Detecting a dead link takes a hundred times as long.
COMPUTE_S: Final = 0.01
# Pause for each node of the mesh while changes keep coming. 1,000 nodes take 10 ms to compute, and then wait for 0.2 s, so that
# the router has time for other work.
COMPUTE_PACE_S: Final = 0.0002
# An unreachable node is remembered for this time, so that the end of a partition is cheap.
AWAY_S: Final = 60.0


class PathChanges(Struct, frozen=True):
    """The effect of new paths."""

    gone: list[str]
    """Nodes that are no longer reachable, for `leave`."""
    rows: list[Put]
    """Changed rows of the forwarding table."""
    come: list[str]
    """Nodes that are reachable now, for `join`."""
    toggled: list[str]
    """Reachable nodes that are stalled now, or no longer."""


class Reach:
    """The reachable nodes.

    Args:
        node_id: this node's id.
        origins: the announcements of all nodes.
        neighbours: the connections of this node.
        syncing: the reachable nodes whose subscriptions the gateways may lack.
        restarts: how often the router has restarted since the node has started.
    """

    def __init__(self, node_id: str, origins: Origins, neighbours: Neighbours, syncing: Container[str], *, restarts: int) -> None:
        self._node_id = node_id
        self._origins = origins
        self._neighbours = neighbours
        self._syncing = syncing
        self.topology = Topology(node_id)
        self.rows: dict[str, Hop] = {}
        self.since: dict[str, float] = {}
        """Reachable nodes -> since when."""
        self.away: dict[str, float] = {}
        """Known but unreachable nodes -> since when."""
        self.stalled: set[str] = set()
        self._losses: dict[str, int] = {}
        self._moves: dict[str, int] = {}
        # A connection may have been replaced while no router ran. So each router counts above all moves of the former ones.
        self._former_moves = restarts << 32
        self._compute_at = inf
        self._computed_at = -inf

    # --- paths

    def announced(self, node: str, now: float) -> None:
        """A node has announced its links. It is away until a path leads to it."""
        origin = self._origins.get(node)
        assert origin is not None and origin.links is not None
        self.topology.set_adjacencies(node, origin.links.all_adjacencies(), origin.links.stalled or ())
        self._compute_soon(now)
        if node not in self.rows:
            self.away.setdefault(node, now)
        elif origin.links.gateways != self.rows[node].gateways:
            # Links often die with a gateway. Counted later, their loss would fail the first calls to its successor.
            self._compute_at = now

    def linked(self, now: float) -> None:
        """The links of this node, or their costs, have changed."""
        self.topology.set_adjacencies(self._node_id, self._neighbours.adjacencies(), self._neighbours.stalled())
        self._compute_soon(now)

    def moved(self, peer: str, now: float) -> None:
        """The connection to a neighbour has changed or ended."""
        self.topology.link_lost(peer)
        # At once, because messages over a dead link are lost.
        if self._neighbours.get(peer) is None:
            self._compute_at = now
        self.linked(now)

    def next_deadline(self) -> float:
        return self._compute_at

    def compute(self, now: float) -> PathChanges | None:
        """Compute the paths again. None: nothing has changed."""
        self._compute_at = inf
        if not self.topology.is_stale():
            return None
        self._computed_at = now
        before = self.topology.paths
        lost = self.topology.compute(now)
        stalled = self.topology.behind_stalls()
        toggled = stalled ^ self.stalled
        self.stalled = stalled
        # An older node takes a stall for the end of the link, and drops what it has for the nodes behind that.
        lost.update(node for node in toggled if not all(map(self._knows_stalls, self.topology.route(node)[1:])))
        for node, has_left_stall in self.topology.moved.items():
            if node in self.rows:
                self._moves[node] = self._moves.get(node, 0) + 1
            if has_left_stall and not self._knows_stalls(node):
                lost.add(node)
        for node in lost:
            if self._origins.get(node) is not None:  # a node that was dropped while it was reachable loses its path only now
                self._losses[node] = self._losses.get(node, 0) + 1
        reached = self.topology.paths
        moved = PathChanges([node for node in self.rows if node not in reached], [], [], [])
        changed = lost.union(toggled, self.topology.moved)
        for node, path in reached.items():
            if node == self._node_id or (before.get(node) == path and node not in changed and node in self.rows):
                continue
            is_new = node not in self.rows
            moved.rows.extend(self.row(node))
            if is_new and node in self.rows:
                moved.come.append(node)
            elif node in toggled and node in self.rows:
                moved.toggled.append(node)
        return moved

    def answering(self) -> Collection[str]:
        """The reachable nodes that are not stalled."""
        return self.rows.keys() - self.stalled if self.stalled else self.rows.keys()

    def is_behind_meter(self, node: str) -> bool:
        """Whether the path to a node has a metered link, so that its figures are not kept current here."""
        return any(map(self._origins.is_metered, self.topology.route(node)))

    def row(self, node: str) -> list[Put]:
        """Update the forwarding table for one node. Empty: nothing has changed."""
        path = self.topology.paths.get(node)
        origin = self._origins.get(node)
        connection = self._neighbours.get(path.first) if path is not None else None
        if path is None or connection is None or origin is None or origin.introduction is None or origin.links is None:
            return []
        introduction = origin.introduction
        old = self.rows.get(node)
        load = 0.0 if origin.load is None or self.is_behind_meter(node) else origin.load.load
        hop = Hop(
            peer=path.first,
            link=connection.role,
            cost=path.cost % AVOIDED / 1_000,
            hops=path.hops,
            key=introduction.key,
            sealing_key=introduction.sealing_key,
            boot_epoch=introduction.boot_epoch,
            gateways=origin.links.gateways,
            losses=self._losses.get(node, 0),
            load=old.load if old is not None and abs(old.load - load) < LOAD_CHANGE else load,
            streams=origin.links.streams(),
            expires_at=introduction.expires_at,
            is_stalled=node in self.stalled,
            moves=self._former_moves + self._moves.get(node, 0),
            resends=self._knows_stalls(node),
            is_syncing=old is None or node in self._syncing,
            queue_groups_catch_up=origin.links.queue_groups_catch_up,
        )
        if old == hop:
            return []
        self.rows[node] = hop
        row = encode_hop(hop)
        return [Put(FORWARDING, node, row), Put(FORWARDING_LINKS, node, row)]

    # --- who comes and goes

    def join(self, node: str, now: float) -> ReportEvent:
        """A node has become reachable."""
        self.away.pop(node, None)
        self.since[node] = now
        hop = self.rows[node]
        return ReportEvent("node.joined", {"id": node, "over": hop.peer, "hops": hop.hops})

    def leave(self, node: str, now: float) -> list[Put | ReportEvent]:
        """A node has become unreachable."""
        was_next = self.rows.pop(node).peer == node
        self.away[node] = now
        self.since.pop(node, None)
        end = self._neighbours.ends.get(node)
        # If another path was used, the end of the link is not the reason.
        reason = f"the link to it has ended: {end[0]}" if was_next and end is not None else "no path leads to it any more"
        return [
            Put(FORWARDING, node, None),
            Put(FORWARDING_LINKS, node, None),
            ReportEvent("node.unreachable", {"id": node, "reason": reason}),
        ]

    def away_for_long(self, now: float) -> list[str]:
        """Unreachable nodes that need not be remembered any longer."""
        return [node for node, since in self.away.items() if now >= since + AWAY_S]

    def drop(self, node: str, now: float) -> None:
        """Forget an unreachable node."""
        self.away.pop(node, None)
        self._losses.pop(node, None)
        self._moves.pop(node, None)
        self.topology.set_adjacencies(node, {})
        self._compute_soon(now)

    # --- inside

    def _knows_stalls(self, node: str) -> bool:
        origin = self._origins.get(node)
        return origin is not None and origin.links is not None and origin.links.stalled is not None

    def _compute_soon(self, now: float) -> None:
        if self.topology.is_stale():
            pace_s = COMPUTE_PACE_S * len(self.topology)
            self._compute_at = min(self._compute_at, max(now + COMPUTE_S, self._computed_at + pace_s))
