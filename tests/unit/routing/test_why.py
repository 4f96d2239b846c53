"""What an operator is told where no path leads: the truth, and where to look."""

from __future__ import annotations

import pytest

from majula.routing.node import RouterCore
from majula.routing.why import why
from tests.simulation.mesh import ROLE, RoutingPlan, World


@pytest.fixture
def line() -> World:
    """n0 - n1 - n2, all linked."""
    world = World(RoutingPlan(nodes=3), None)
    for node in world.nodes.values():
        node.start(is_new_boot=True)
    world.join("n0", "n1", 0.001)
    world.join("n1", "n2", 0.001)
    world.run(3.0)
    return world


def words(world: World, target: str, *, at: str = "n0") -> list[str]:
    core = world.nodes[at].core
    assert isinstance(core, RouterCore)
    return list(why(core, source="", target=target, now=world.now).words)


def test_the_path_is_told(line: World) -> None:
    assert words(line, "n2")[0] == "n0 reaches n2 over 2 links: n0 - n1 - n2."


def test_third_node_says_where_to_ask_about_a_link(line: World) -> None:
    found = why(line.nodes["n0"].core, source="n1", target="n2", now=line.now)
    assert "`majula why n2 --node n1`" in found.words[-1]


def test_a_dead_node_is_not_said_to_have_a_link(line: World) -> None:
    line.kill("n2")
    line.run(10.0)
    said = words(line, "n2")
    assert said[0] == "No path leads from n0 to n2."
    assert "When it was last heard, n2 had a link to n1; n1 has none to n2 any more." in said
    assert "`majula links --node n1` and `majula links` on its own machine" in said[-1]
    assert not any("coming or going" in sentence for sentence in said)


def test_a_dead_neighbour_is_told_with_when_its_link_ended(line: World) -> None:
    line.kill("n2")
    line.run(13.0)
    said = words(line, "n2", at="n1")
    assert any(sentence.startswith("The link from n1 to n2 ended 10 s ago: ") for sentence in said)


def test_where_a_cut_begins_is_told_of_a_node_far_behind_it(line: World) -> None:
    line.cut("n0", "n1")
    line.run(10.0)
    said = words(line, "n2")
    assert "Nothing that n2 was linked to is reached either: n1." in said
    assert "n1 had a link to n0: begin with `majula why n1`." in said


def test_a_neighbour_that_is_gone_for_long_is_no_stranger(line: World) -> None:
    line.kill("n2")
    line.run(200.0)
    assert words(line, "n2", at="n1")[0].startswith("n2 has been gone for over a minute. The link from n1 to n2 ended ")
    assert words(line, "n9")[0].startswith("No node n9 has ever been heard of here")


def test_without_channels_that_is_the_reason(line: World) -> None:
    line.cut("n0", "n1")
    core = line.nodes["n0"].core
    assert core is not None
    core.role_changed(ROLE, 1, line.now, is_here=False)
    core.forget("n1", line.now)
    assert words(line, "n1") == ["This node has no channels, so it cannot reach n1: add one to `channels`."]


def test_a_node_that_nobody_has_heard_of_may_have_been_refused(line: World) -> None:
    assert "If it dials n0: `majula events link.refused` there says who was refused, and why." in words(line, "n9")
