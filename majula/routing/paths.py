"""The shortest paths from this node, computed from the links that every node announces.

A link counts if both of its ends announce it, with the larger of the two costs. Costs are positive whole numbers, so nodes
that know the same links compute the same distances. Each node forwards to the next hop of *its* shortest path, and the
distance falls with each hop, so there are no loops. Among paths of equal cost, the one with fewer links wins, then the one
whose last node before the target has the smaller id.

A path has at most 16 links, the hop limit of FORWARD. Nodes beyond that are unreachable, and `mesh.why` says so.

*Stalls.* A link is avoided in the direction of a node that announces it as stalled. That announcement has come by another path,
so it proves that this path works. A node whose only line stalls cannot tell anybody, and paths to it stay as they are, however
many links it has. Paths around a dead node move, because the node behind it tells.

*Incremental computation.* Most changes leave the tree of shortest paths as it is. A link outside the tree matters only if
it becomes cheaper, or appears, and then makes a path that is at least as short as the present one. If the tree changes,
only its affected branches are computed again: paths over a changed link, and paths that become shorter.

*Counting losses.* When a link on a path is lost, messages that were under way may be lost too. Gateways learn of this by a
counter for each node, which has to rise in two more cases:

- The two ends of a link notice its loss one after the other. Until the far end notices, its answers still use the lost
  link, even if the requests took another path already. So the loss counts again when the far end announces it,
  unless that end has restarted or expired meanwhile.
- A dying link can become expensive first, so that paths leave it before it is lost. Its far end may still use it for
  answers. So for two seconds a loss also counts for paths that have left the link.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Collection, Container, Iterable, Iterator, Mapping
from heapq import heappop, heappush
from typing import Final

from msgspec import Struct

from majula.routing.link_state import MAX_COST, Adjacency
from majula.wire.mesh import HOPS

# Twice the default silence after which a link counts as lost.
LEFT_S: Final = 2.0
# Links that paths have left and that are remembered.
MAX_LEFT: Final = 4_096

AVOIDED: Final = (HOPS + 1) * MAX_COST
"""Added to the cost of an avoided link. It exceeds the cost of any path, so `cost % AVOIDED` is the measured one."""

NO_EDGES: Final[Mapping[str, int]] = {}


class Path(Struct, frozen=True, array_like=True):
    """How one node is reached."""

    cost: int
    """The cost of the path, in microseconds."""
    hops: int
    before: str
    """The last node before the destination."""
    first: str
    """The next hop."""


class Topology:
    """The links of the mesh as the nodes announce them, and the shortest paths from one node."""

    def __init__(self, node_id: str) -> None:
        self.node_id = node_id
        self._said: dict[str, Mapping[str, Adjacency]] = {}
        self._stalled: dict[str, frozenset[str]] = {}
        self._edges: dict[str, dict[str, int]] = {}
        self._numbers: dict[tuple[str, str], tuple[int, int]] = {}
        self._paths: dict[str, Path] = {node_id: Path(0, 0, "", "")}
        self._changed: set[tuple[str, str]] = set()
        """Links whose change may alter a path."""
        self._lost: set[tuple[str, str]] = set()
        self._switched: set[tuple[str, str]] = set()
        self._half_lost: dict[tuple[str, str], set[str]] = {}
        """Lost links whose far end has not noticed it -> the nodes whose path used them."""
        self._late: set[str] = set()
        self._left: OrderedDict[tuple[str, str], tuple[float, set[str]]] = OrderedDict()
        """Links that paths have left -> until when a loss counts for these paths, and to which nodes they lead."""
        self._is_stale = False
        self.moved: dict[str, bool] = {}
        """The nodes whose path the last `compute` has changed -> whether it has left a stalled link."""

    def set_adjacencies(self, node: str, adjacencies: Mapping[str, Adjacency], stalled: Iterable[str] = ()) -> None:
        """The links that a node announces now, and which of them are stalled. Empty: the node is gone."""
        stalled = frozenset(stalled)
        toggled = stalled ^ self._stalled.pop(node, frozenset())
        if stalled:
            self._stalled[node] = stalled
        before = self._said.get(node, {})
        if adjacencies:
            self._said[node] = adjacencies
        else:
            self._said.pop(node, None)
        for peer in {*before, *adjacencies}:
            if before.get(peer) != adjacencies.get(peer) or peer in toggled:
                self._update(node, peer)
                if peer not in before or peer not in adjacencies:
                    continue
                if before[peer].number != adjacencies[peer].number:
                    self._lose_late(_pair(node, peer))
                if before[peer].switches != adjacencies[peer].switches:
                    self._switched.add(_pair(node, peer))
                    self._is_stale = True
        if toggled or (self._stalled and before.keys() != adjacencies.keys()):
            self._is_stale = True  # any link can change `behind_stalls`

    def stalled(self, node: str) -> frozenset[str]:
        """The neighbours that a node does not hear."""
        return self._stalled.get(node, frozenset())

    def is_stalled(self, node: str, peer: str) -> bool:
        """Whether either end announces this link as stalled."""
        return peer in self._stalled.get(node, ()) or node in self._stalled.get(peer, ())

    def behind_stalls(self) -> set[str]:
        """The nodes to which every path has a stalled link."""
        if not self._stalled:
            return set()
        behind = self._paths.keys() - {self.node_id}
        todo = [self.node_id]
        while todo:
            node = todo.pop()
            heard = [peer for peer in self.edges(node) if peer in behind and not self.is_stalled(node, peer)]
            behind.difference_update(heard)
            todo += heard
        return behind

    def is_stale(self) -> bool:
        """Whether a change may affect a path, so that `compute` is needed."""
        return self._is_stale

    def link_lost(self, peer: str) -> None:
        """The link to a neighbour was lost, perhaps for a moment only. What was under way on it may be lost."""
        self._lost.add(_pair(self.node_id, peer))
        self._is_stale = True

    def ended(self, node: str) -> None:
        """The start of a node that has announced its present links is over. It will never notice their loss, nor use them."""
        for peer in self.adjacencies(node):
            if node not in self.adjacencies(peer):
                self._half_lost.pop(_pair(node, peer), None)

    def compute(self, now: float) -> set[str]:
        """Compute the paths again. Returns the nodes whose path has lost one of its links."""
        lost = self._below(self._lost)
        left = self._left_before(now)
        for node, (far, near) in lost.items():
            if far not in self.adjacencies(near) and near in self.adjacencies(far):
                self._half_lost.setdefault(_pair(far, near), set()).add(node)
        late = self._late | left
        self._late = set()
        self._is_stale = False
        self.moved = dict.fromkeys(self._below(self._switched), True)
        self._switched.clear()
        before = self._paths
        if self._changed:
            self._leave(before, self._renew(), now)
        self._lost.clear()
        return late.intersection(self._paths).union(lost)

    @property
    def paths(self) -> Mapping[str, Path]:
        """The paths by node. This node is among them, with a path without links."""
        return self._paths

    def edges(self, node: str) -> Mapping[str, int]:
        """The links of a node that count, with their costs."""
        return self._edges.get(node, NO_EDGES)

    def adjacencies(self, node: str) -> Mapping[str, Adjacency]:
        """The links that a node announces, whether their other ends do or not."""
        return self._said.get(node, {})

    def knows_all_ends(self) -> bool:
        """Whether each announced link leads to a node that has announced its own links too."""
        return all(adjacencies.keys() <= self._said.keys() for adjacencies in self._said.values())

    def route(self, target: str) -> tuple[str, ...]:
        """All nodes on the path to `target`, both ends included; empty: there is no path."""
        return _route(self._paths, target)

    def route_between(self, source: str, target: str) -> tuple[str, ...]:
        """All nodes on the path from `source` to `target`, computed from what this node knows."""
        return _route(shortest(self._edges, source), target)

    def __len__(self) -> int:
        return len(self._edges)

    # --- inside

    def _update(self, node: str, peer: str) -> None:
        ours = self._said.get(node, {}).get(peer)
        theirs = self._said.get(peer, {}).get(node)
        pair = _pair(node, peer)
        old = self._edges.get(node, NO_EDGES).get(peer)
        if node == peer or ours is None or theirs is None:
            if old is not None:
                self._remove(node, peer)
                self._remove(peer, node)
                del self._numbers[pair]
                is_in_tree = self._is_in_tree(node, peer)
                if is_in_tree:
                    self._changed.add(pair)
                if is_in_tree or pair in self._left:
                    self._lost.add(pair)
                    self._is_stale = True
            if ours is None and theirs is None:
                self._lose_late(pair)
            return
        self._lose_late(pair)
        cost = max(ours.cost, theirs.cost)
        numbers = (ours.number, theirs.number) if pair[0] == node else (theirs.number, ours.number)
        if old is not None and self._numbers[pair] != numbers and self._is_in_tree(node, peer):
            self._lost.add(pair)
            self._is_stale = True
        self._numbers[pair] = numbers
        for near, far in ((node, peer), (peer, node)):
            self._set_cost(near, far, cost + AVOIDED if near in self._stalled.get(far, ()) else cost)

    def _set_cost(self, node: str, peer: str, cost: int) -> None:
        """Set the cost of a link in one direction."""
        edges = self._edges.setdefault(node, {})
        old = edges.get(peer)
        if old == cost:
            return
        edges[peer] = cost
        is_cheaper = old is None or cost < old
        if self._is_in_tree(node, peer) or (is_cheaper and self._is_useful(node, peer, cost)):
            self._changed.add(_pair(node, peer))
            self._is_stale = True

    def _lose_late(self, pair: tuple[str, str]) -> None:
        """Count a loss again, because the far end has noticed it too, or the link is back."""
        nodes = self._half_lost.pop(pair, None)
        if nodes is not None:
            self._late |= nodes
            self._is_stale = True

    def _left_before(self, now: float) -> set[str]:
        """Nodes whose path had left a link that is lost now."""
        while self._left and next(iter(self._left.values()))[0] <= now:
            self._left.popitem(last=False)
        found: set[str] = set()
        for pair in self._lost:
            found |= self._left.pop(pair, (0.0, set()))[1]
        return found

    def _leave(self, before: Mapping[str, Path], renewed: Iterable[str], now: float) -> None:
        """Remember which paths have moved, and which existing links they have left."""
        paths = self._paths
        both = (node for node in renewed if node in before and node in paths)
        moved = set(self._branch(node for node in both if before[node].before != paths[node].before))
        for node in moved:
            way = set(_links(before, node))
            ways = set(_links(self._paths, node))
            self.moved[node] = node in self.moved or any(self.is_stalled(*pair) for pair in way - ways)
            for pair in way - ways - self._lost:
                _, nodes = self._left.pop(pair, (0.0, set()))
                self._left[pair] = (now + LEFT_S, nodes | {node})
        while len(self._left) > MAX_LEFT:
            self._left.popitem(last=False)

    def _remove(self, node: str, peer: str) -> None:
        edges = self._edges[node]
        del edges[peer]
        if not edges:
            del self._edges[node]

    def _is_in_tree(self, node: str, peer: str) -> bool:
        one = self._paths.get(node)
        other = self._paths.get(peer)
        return (one is not None and one.before == peer) or (other is not None and other.before == node)

    def _is_useful(self, node: str, peer: str, cost: int) -> bool:
        """Whether a link makes a path that is at least as short as the present one."""
        one = self._paths.get(node)
        other = self._paths.get(peer)
        if one is None and other is None:
            return False
        if one is None or other is None:
            return True
        return one.cost + cost <= other.cost or other.cost + cost <= one.cost

    def _branch(self, roots: Iterable[str], *, until: Container[tuple[str, str]] = ()) -> Iterator[str]:
        """These nodes, and all nodes whose path goes over them without using a link of `until`."""
        paths = self._paths
        todo = list(roots)
        while todo:
            at = todo.pop()
            yield at
            peers = self._edges.get(at, NO_EDGES)
            todo += [peer for peer in peers if peer in paths and paths[peer].before == at and _pair(at, peer) not in until]

    def _below(self, links: Collection[tuple[str, str]]) -> dict[str, tuple[str, str]]:
        """The nodes whose path uses one of these links, each with the far and near end of the last such link."""
        found: dict[str, tuple[str, str]] = {}
        for one, other in links:
            for far, near in ((one, other), (other, one)):
                if far in self._paths and self._paths[far].before == near:
                    found |= dict.fromkeys(self._branch([far], until=links), (far, near))
        return found

    def _renew(self) -> Collection[str]:
        """Compute the paths that the changed links affect. Returns their nodes."""
        edges = self._edges
        changed = self._changed
        self._changed = set()
        lost = self._below(changed)
        paths = dict(self._paths)
        for node in lost:
            del paths[node]
        renewed = dict.fromkeys(lost)
        heap: list[tuple[int, int, str, str]] = []

        def offer(near: str, node: str) -> None:
            start = paths.get(near)
            step = edges.get(near, NO_EDGES).get(node)
            path = paths.get(node)
            if start is None or step is None or start.hops == HOPS:
                return
            if path is None or start.cost + step <= path.cost:
                heappush(heap, (start.cost + step, start.hops + 1, near, node))

        for node in lost:
            for peer in edges.get(node, NO_EDGES):
                offer(peer, node)
        for one, other in changed:
            offer(one, other)
            offer(other, one)
        while heap:
            cost, hops, before, node = heappop(heap)
            start = paths[before]
            old = paths.get(node)
            if cost != start.cost + edges[before][node] or hops != start.hops + 1:
                continue  # offered before a shorter path to `before` was found
            path = Path(cost, hops, before, start.first or node)
            if old is not None and (path == old or (cost, hops, before) > (old.cost, old.hops, old.before)):
                continue
            if old is not None and hops == HOPS:
                # Cheaper, but at the hop limit, so that nodes behind it may need another path.
                self._paths = shortest(edges, self.node_id)
                return {**self._paths, **renewed}
            paths[node] = path
            renewed[node] = None
            for peer in edges[node]:
                offer(node, peer)
        self._paths = paths
        return renewed


def shortest(edges: Mapping[str, Mapping[str, int]], source: str) -> dict[str, Path]:
    """The paths from `source` to all reachable nodes, in the order of cost."""
    found: dict[str, Path] = {}
    heap: list[tuple[int, int, str, str, str]] = [(0, 0, "", source, "")]
    while heap:
        cost, hops, before, node, first = heappop(heap)
        if node in found:
            continue
        found[node] = Path(cost, hops, before, first)
        if hops == HOPS:
            continue
        for peer, step in edges.get(node, NO_EDGES).items():
            if peer not in found:
                heappush(heap, (cost + step, hops + 1, node, peer, first or peer))
    return found


def _route(paths: Mapping[str, Path], target: str) -> tuple[str, ...]:
    if target not in paths:
        return ()
    return tuple(reversed(tuple(_back(paths, target))))


def _back(paths: Mapping[str, Path], target: str) -> Iterator[str]:
    at = target
    while at:
        yield at
        at = paths[at].before


def _links(paths: Mapping[str, Path], target: str) -> Iterator[tuple[str, str]]:
    at = target
    while at in paths and paths[at].before:
        yield _pair(at, paths[at].before)
        at = paths[at].before


def _pair(one: str, other: str) -> tuple[str, str]:
    return (one, other) if one < other else (other, one)
