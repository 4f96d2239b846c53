"""Losses of a link that its two ends find one after the other, as a third of them or another node sees it."""

from __future__ import annotations

import pytest

from majula.routing.link_state import Adjacency
from majula.routing.paths import LEFT_S, Topology


def links(*peers: str, number: int = 1) -> dict[str, Adjacency]:
    return {peer: Adjacency(1_000, number) for peer in peers}


@pytest.fixture
def triangle() -> Topology:
    """Seen from `a`, which reaches both others directly."""
    topology = Topology("a")
    topology.set_adjacencies("a", links("b", "c"))
    topology.set_adjacencies("b", links("a", "c"))
    topology.set_adjacencies("c", links("a", "b"))
    topology.compute(0.0)
    return topology


def test_a_loss_counts_again_when_the_far_end_has_found_it_too(triangle: Topology) -> None:
    triangle.link_lost("b")
    triangle.set_adjacencies("a", links("c"))
    assert triangle.compute(0.0) == {"b"}
    assert triangle.paths["b"].first == "c"
    triangle.set_adjacencies("b", links("c"))
    assert triangle.is_stale()
    assert triangle.compute(0.0) == {"b"}  # what b answered in between went over the lost link


def test_a_loss_that_both_ends_say_at_once_counts_once(triangle: Topology) -> None:
    triangle.link_lost("b")
    triangle.set_adjacencies("a", links("c"))
    triangle.set_adjacencies("b", links("c"))
    assert triangle.compute(0.0) == {"b"}
    triangle.set_adjacencies("b", links("c"))
    assert not triangle.is_stale()


def test_a_loss_that_the_far_end_has_found_first_counts_once(triangle: Topology) -> None:
    triangle.set_adjacencies("b", links("c"))
    assert triangle.compute(0.0) == {"b"}
    triangle.link_lost("b")
    triangle.set_adjacencies("a", links("c"))
    assert triangle.compute(0.0) == set()  # nothing of a's has gone there since it took the other way


def test_a_link_that_is_back_before_its_far_end_missed_it_has_lost_what_was_answered(triangle: Topology) -> None:
    triangle.link_lost("b")
    triangle.set_adjacencies("a", links("c"))
    triangle.compute(0.0)
    triangle.set_adjacencies("a", links("c") | links("b", number=2))
    assert triangle.compute(0.0) == {"b"}
    triangle.set_adjacencies("b", links("c") | links("a", number=2))
    assert triangle.compute(0.0) == {"b"}  # its former connection, over which it answered, is over only now


def test_a_far_end_that_announces_the_next_connection_has_found_the_loss(triangle: Topology) -> None:
    triangle.link_lost("b")
    triangle.set_adjacencies("a", links("c"))
    triangle.compute(0.0)
    triangle.set_adjacencies("b", links("c") | links("a", number=2))
    assert triangle.is_stale()
    assert triangle.compute(0.0) == {"b"}
    triangle.set_adjacencies("a", links("c") | links("b", number=2))
    assert triangle.compute(0.0) == set()  # calls that were made in between go on


def test_a_far_end_that_announces_another_cost_has_not_found_the_loss(triangle: Topology) -> None:
    triangle.link_lost("b")
    triangle.set_adjacencies("a", links("c"))
    triangle.compute(0.0)
    triangle.set_adjacencies("b", links("c") | {"a": Adjacency(9_000, 1)})
    assert triangle.compute(0.0) == set()
    triangle.set_adjacencies("b", links("c"))
    assert triangle.compute(0.0) == {"b"}


def test_nodes_behind_a_lost_link_are_told_of_its_far_end_too() -> None:
    topology = Topology("a")  # a - b - c - d, and from a to c by e as well
    topology.set_adjacencies("a", links("b", "e"))
    topology.set_adjacencies("b", links("a", "c"))
    topology.set_adjacencies("c", links("b", "d", "e"))
    topology.set_adjacencies("d", links("c"))
    topology.set_adjacencies("e", {"a": Adjacency(5_000, 1), "c": Adjacency(5_000, 1)})
    topology.compute(0.0)
    topology.set_adjacencies("b", links("a"))
    assert topology.compute(0.0) == {"c", "d"}
    topology.set_adjacencies("c", links("d", "e"))
    assert topology.compute(0.0) == {"c", "d"}


def dearer(topology: Topology) -> None:
    """The link between `a` and `b` becomes so dear that `a` takes the way by `c`."""
    topology.set_adjacencies("a", links("c") | {"b": Adjacency(9_000, 1)})
    assert topology.compute(10.0) == set()
    assert topology.paths["b"].first == "c"


def test_a_loss_counts_for_a_path_that_has_just_left_the_link(triangle: Topology) -> None:
    dearer(triangle)
    triangle.set_adjacencies("a", links("c"))
    assert triangle.compute(11.0) == {"b"}  # b may have answered over it until now


def test_a_loss_does_not_count_for_a_path_that_has_left_the_link_long_ago(triangle: Topology) -> None:
    dearer(triangle)
    triangle.set_adjacencies("a", links("c"))
    assert triangle.compute(10.0 + LEFT_S) == set()
