"""The row of a node says `is_syncing` until the gateways have its subscriptions."""

from __future__ import annotations

from collections.abc import Callable
from itertools import pairwise

import pytest

from majula.routing import effects
from majula.routing.forwarding import FORWARDING, decode_hop
from majula.routing.reach import AWAY_S
from majula.routing.syncing import MAX_SYNC_S, SYNC_TOKEN
from majula.tables.mesh import split_mesh_key
from tests.simulation import mesh
from tests.simulation.mesh import World

from .routers import core, listen, world

# Each is a part of the log. Together they exceed the window of a session, so they take several round trips.
SUBSCRIPTIONS = 100
VALUE = bytes(8_000)
DELAY_S = 0.05


def chain(links: int) -> tuple[World, str]:
    """Return a chain and its last node, which has a long log and a slow link. The first node has a gateway."""
    made = world(*pairwise(range(links)), nodes=links + 1)
    far = f"n{links}"
    made.nodes["n0"].serve()
    made.join(f"n{links - 1}", far, DELAY_S)
    for number in range(SUBSCRIPTIONS):
        made.nodes[far].want(f"topic.{number}", VALUE)
        made.run(made.now + 0.01)
    made.run(made.now + 1.0)
    return made, far


def is_syncing(made: World, node: str) -> bool | None:
    """What the gateway of the first node knows. None: it has no row."""
    hop = made.nodes["n0"].gateway.hop(node)
    return hop and hop.is_syncing


def run_until(made: World, condition: Callable[[], object], within_s: float = 3.0) -> None:
    deadline = made.now + within_s
    while not condition():
        assert made.now < deadline
        made.run(made.now + 0.001)


def subscriptions_after_syncing(made: World, node: str) -> int:
    run_until(made, lambda: is_syncing(made, node))
    run_until(made, lambda: is_syncing(made, node) is False)
    return sum(split_mesh_key(key)[0] == node for key in made.nodes["n0"].gateway.held("mesh.interest"))


def strangers() -> World:
    made = world(nodes=2)
    made.nodes["n0"].serve()
    return made


@pytest.mark.parametrize("links", [1, 2])
@pytest.mark.parametrize("absence_s", [3.0, AWAY_S + 4.0])
def test_node_that_returns_is_syncing_until_the_gateway_has_its_subscriptions(links: int, absence_s: float) -> None:
    made, far = chain(links)
    made.cut(f"n{links - 1}", far)
    made.run(made.now + absence_s)
    made.join(f"n{links - 1}", far)
    assert subscriptions_after_syncing(made, far) == SUBSCRIPTIONS


def test_neighbour_that_returns_is_syncing_until_its_new_subscriptions_are_here() -> None:
    made, far = chain(1)
    made.cut("n0", far)
    made.run(made.now + 3.0)
    made.nodes[far].want("new", b"")
    made.join("n0", far)
    assert subscriptions_after_syncing(made, far) == SUBSCRIPTIONS + 1


@pytest.mark.parametrize("links", [1, 2])
@pytest.mark.parametrize("restarted", ["this router", "this node", "that node"])
def test_node_is_syncing_after_a_restart(links: int, restarted: str) -> None:
    made, far = chain(links)
    if restarted == "this router":
        made.restart_router("n0")
    else:
        name = "n0" if restarted == "this node" else far
        made.kill(name)
        made.start(name)
    assert subscriptions_after_syncing(made, far) == SUBSCRIPTIONS


def test_first_row_of_a_new_start_is_syncing_although_the_node_has_stayed_reachable() -> None:
    made, far = chain(2)
    heard = listen(made.nodes["n0"])
    made.nodes[far].boot_epoch += 1
    made.restart_router(far)
    assert subscriptions_after_syncing(made, far) == SUBSCRIPTIONS
    rows = [decode_hop(put.value) for put in heard if isinstance(put, effects.Put) and (put.table, put.key) == (FORWARDING, far)]
    assert next(row for row in rows if row.boot_epoch == 2).is_syncing


def test_node_without_subscriptions_is_synchronized_without_a_periodic_check() -> None:
    made = strangers()
    for _ in range(2):
        made.join("n0", "n1", 0.001)
        run_until(made, lambda: is_syncing(made, "n1") is False, within_s=0.06)
        made.cut("n0", "n1")
        made.run(made.now + 2.0)


def test_syncing_ends_before_a_subscription_is_acknowledged_even_if_other_tables_are_missing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(mesh, "REPLICATED", ["interest"])
    made = strangers()
    far = made.nodes["n1"]
    far.want("first", b"")
    made.join("n0", "n1", 0.0001)
    made.run(made.now + 0.5)
    assert is_syncing(made, "n1")
    far.waiting[far.want("second", b"", is_urgent=True)] = made.now
    run_until(made, lambda: not far.waiting, within_s=0.1)
    assert is_syncing(made, "n1") is False


def test_gateway_that_was_held_up_is_asked_again() -> None:
    made = strangers()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(made.nodes["n0"].gateway, "confirm", lambda *_: None)
        made.join("n0", "n1", 0.001)
        made.run(made.now + 2.0)
    core(made.nodes["n0"]).unacknowledged(SYNC_TOKEN)
    assert core(made.nodes["n0"]).reach.rows["n1"].is_syncing
    run_until(made, lambda: is_syncing(made, "n1") is False)


@pytest.mark.parametrize("missing", ["log", "acknowledgement"])
def test_syncing_is_bounded(missing: str, monkeypatch: pytest.MonkeyPatch) -> None:
    made = strangers()
    if missing == "log":
        monkeypatch.setattr(core(made.nodes["n0"]).origins, "has_room_for", lambda _: False)
    else:
        monkeypatch.setattr(made.nodes["n0"].gateway, "confirm", lambda *_: None)
    made.join("n0", "n1", 0.001)
    made.run(made.now + MAX_SYNC_S - 1.0)
    assert is_syncing(made, "n1")
    run_until(made, lambda: is_syncing(made, "n1") is False)
