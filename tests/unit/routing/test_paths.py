"""Shortest paths, against a reference that shares nothing with them."""

from __future__ import annotations

from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from majula.routing.link_state import Adjacency
from majula.routing.paths import Topology, shortest
from majula.wire.mesh import HOPS

Edges = dict[tuple[str, str], int]
NODES = "abcdef"


def announce_all(topology: Topology, edges: Edges, numbers: dict[tuple[str, str], int] | None = None) -> None:
    for node in NODES:
        said = {}
        for (one, other), cost in edges.items():
            if node in (one, other):
                said[other if node == one else one] = Adjacency(cost, (numbers or {}).get((one, other), 1))
        topology.set_adjacencies(node, said)


def distances(edges: Edges, source: str) -> dict[str, int]:
    found = {source: 0}
    for _ in NODES:
        for (one, other), cost in edges.items():
            for near, far in ((one, other), (other, one)):
                if near in found:
                    found[far] = min(found.get(far, 1 << 60), found[near] + cost)
    return found


PAIRS = st.sampled_from([(one, other) for one in NODES for other in NODES if one < other])
EDGES = st.dictionaries(PAIRS, st.integers(1, 9), max_size=12)


@given(EDGES)
def test_costs_are_those_of_the_reference(edges: Edges) -> None:
    topology = Topology("a")
    announce_all(topology, edges)
    topology.compute(0.0)
    assert {node: path.cost for node, path in topology.paths.items()} == distances(edges, "a")


@given(st.lists(EDGES, min_size=1, max_size=6))
def test_what_is_not_computed_anew_did_not_need_to_be(steps: list[Edges]) -> None:
    topology = Topology("a")
    for edges in steps:
        announce_all(topology, edges)
        if topology.is_stale():
            topology.compute(0.0)
        assert {node: path.cost for node, path in topology.paths.items()} == distances(edges, "a")


LONG = 20
CHANGE = st.tuples(st.sampled_from([(far, near) for far in range(LONG) for near in range(far)]), st.integers(0, 4))


@pytest.mark.slow
@settings(max_examples=50)
@given(st.lists(st.lists(CHANGE, min_size=1, max_size=20), min_size=1, max_size=4))
def test_branches_found_anew_are_those_of_the_whole_tree_found_anew(steps: list[list[tuple[tuple[int, int], int]]]) -> None:
    """In a mesh so long that some nodes are beyond what a path can be."""
    names = [f"n{number}" for number in range(LONG)]
    edges: dict[str, dict[str, int]] = {name: {} for name in names}
    for near, far in pairwise(names):
        edges[near][far] = edges[far][near] = 1
    topology = Topology("n0")
    for changes in steps:
        for (one, other), cost in changes:
            near, far = names[one], names[other]
            edges[near][far] = edges[far][near] = cost
            if not cost:
                del edges[near][far], edges[far][near]
        for name in names:
            topology.set_adjacencies(name, {peer: Adjacency(cost, 1) for peer, cost in edges[name].items()})
        if topology.is_stale():
            topology.compute(0.0)
        assert topology.paths == shortest(edges, "n0")


@pytest.mark.slow
@given(EDGES)
def test_following_first_hops_ends_and_never_circles(edges: Edges) -> None:
    tables = {}
    for node in NODES:
        topology = Topology(node)
        announce_all(topology, edges)
        topology.compute(0.0)
        tables[node] = topology.paths
    for source in NODES:
        for target in tables[source]:
            at, steps = source, 0
            while at != target:
                at = tables[at][target].first
                steps += 1
                assert steps <= len(NODES)


def test_link_that_one_end_alone_announces_does_not_count() -> None:
    topology = Topology("a")
    topology.set_adjacencies("a", {"b": Adjacency(5, 1)})
    topology.compute(0.0)
    assert set(topology.paths) == {"a"}


def test_dearer_of_the_two_costs_counts_in_both_directions() -> None:
    topology = Topology("a")
    topology.set_adjacencies("a", {"b": Adjacency(5, 1)})
    topology.set_adjacencies("b", {"a": Adjacency(8, 1)})
    topology.compute(0.0)
    assert topology.paths["b"].cost == 8


def test_of_two_paths_that_cost_the_same_the_one_with_fewer_links_is_taken() -> None:
    topology = Topology("a")
    announce_all(topology, {("a", "b"): 2, ("b", "c"): 2, ("a", "c"): 4})
    topology.compute(0.0)
    assert topology.route("c") == ("a", "c")


def test_paths_over_a_link_that_went_away_have_lost_something() -> None:
    topology = Topology("a")
    announce_all(topology, {("a", "b"): 1, ("b", "c"): 1, ("a", "d"): 1, ("c", "d"): 5})
    topology.compute(0.0)
    announce_all(topology, {("a", "b"): 1, ("a", "d"): 1, ("c", "d"): 5})
    assert topology.compute(0.0) == {"c"}
    assert topology.route("c") == ("a", "d", "c")


def test_link_that_was_away_for_a_moment_has_lost_something_too() -> None:
    topology = Topology("a")
    edges = {("a", "b"): 1, ("b", "c"): 1}
    announce_all(topology, edges)
    topology.compute(0.0)
    announce_all(topology, edges, {("a", "b"): 2})
    assert topology.is_stale()
    assert topology.compute(0.0) == {"b", "c"}


def test_change_of_cost_alone_loses_nothing() -> None:
    topology = Topology("a")
    announce_all(topology, {("a", "b"): 1, ("b", "c"): 1})
    topology.compute(0.0)
    announce_all(topology, {("a", "b"): 9, ("b", "c"): 1})
    assert topology.compute(0.0) == set()


def test_node_that_is_farther_than_a_frame_can_go_is_not_reached() -> None:
    names = [f"n{number:02}" for number in range(HOPS + 3)]
    edges: dict[str, dict[str, int]] = {name: {} for name in names}
    for near, far in pairwise(names):
        edges[near][far] = edges[far][near] = 1
    assert set(shortest(edges, names[0])) == set(names[: HOPS + 1])
