"""Whenever a connection of a path is replaced, the row of its destination changes, so that gateways send again."""

from __future__ import annotations

import pytest

from majula.messages import link
from tests.simulation.mesh import ROLE, World

from .routers import core, world

each_link = pytest.mark.parametrize("pair", [("n0", "n1"), ("n1", "n2"), ("n2", "n3")], ids="-".join)


@pytest.fixture
def chain() -> World:
    return world((0, 1), (1, 2), (2, 3), nodes=4)


def counters(made: World, *, after_s: float = 0.0) -> tuple[int, int]:
    made.run(made.now + after_s)
    hop = core(made.nodes["n0"]).reach.rows["n3"]
    return hop.losses, hop.moves


def reset(made: World, pair: tuple[str, str]) -> None:
    """Replace a connection before either end has announced its loss."""
    number = made.alive.pop(pair)
    for near, far in (pair, pair[::-1]):
        core(made.nodes[near]).link_message(ROLE, link.Down(far, number, "reset"), made.now)
    made.join(*pair)


@each_link
def test_reset_counts_although_its_end_is_never_announced(chain: World, pair: tuple[str, str]) -> None:
    before = counters(chain)
    reset(chain, pair)
    assert counters(chain, after_s=0.05) > before


@each_link
def test_last_reset_of_a_flapping_link_counts(chain: World, pair: tuple[str, str]) -> None:
    for _ in range(40):
        before = counters(chain, after_s=0.05)
        reset(chain, pair)
    assert counters(chain, after_s=0.55) > before


def test_restarted_link_counts_although_its_connections_get_their_former_numbers(chain: World) -> None:
    before = counters(chain)
    router = core(chain.nodes["n2"])
    connections = router.neighbours.connections()
    router.role_changed(ROLE, 2, chain.now, is_here=True)
    for connection in connections:
        router.link_message(ROLE, connection.up, chain.now)
    chain.nodes["n2"].step()
    assert counters(chain, after_s=0.05) > before


@each_link
def test_end_of_a_further_connection_is_a_move_if_its_link_is_in_use(chain: World, pair: tuple[str, str]) -> None:
    losses, moves = counters(chain)
    near, far = pair
    number = chain.alive[pair]
    for role, peer, connection in ((ROLE, far, number), ("link:other", far, number), (ROLE, far, 99), (ROLE, "gone", number)):
        core(chain.nodes[near]).link_message(role, link.BulkDown(peer, connection), chain.now)
        chain.nodes[near].step()
        assert counters(chain, after_s=0.05) == (losses, moves + 1)


def test_reset_that_no_router_of_this_node_has_seen_is_a_move(chain: World) -> None:
    for _ in range(2):
        _, moves_before = counters(chain)
        chain.nodes["n0"].stop()
        reset(chain, ("n2", "n3"))
        chain.run(chain.now + 0.1)
        chain.restart_router("n0")
        _, moves = counters(chain, after_s=1.0)
        assert moves > moves_before
