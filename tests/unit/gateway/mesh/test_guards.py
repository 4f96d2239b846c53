"""Rules of the mesh that depend on one clause of a guard."""

from __future__ import annotations

import pytest

from majula.gateway.settings import GatewayLimits
from majula.wire.headers import Call, Cancel, Register, Result
from tests.unit.gateway.clients import provider, subscriber
from tests.unit.gateway.mesh.moving_paths import Paths
from tests.unit.gateway.mesh_world import LINK, Mesh, total
from tests.unit.gateway.world import Node


def restart_a(mesh: Mesh, boot_epoch: int) -> None:
    """Replace the node `a`. It reaches `b`, but knows only the subscriptions and functions that are made from now on."""
    mesh.nodes["a"] = Node(1, GatewayLimits(), node_id="a", boot_epoch=boot_epoch, now=mesh["b"].now, settle_all=mesh.settle)
    mesh.connect("a", "b")
    mesh.connect("b", "a", boot_epoch=boot_epoch)


def test_after_a_restore_a_life_that_the_table_does_not_name_cannot_make_a_call_run_twice() -> None:
    mesh = Mesh()
    calls = {}
    for boot_epoch in (2, 9, 4):  # the last start is that of a backup
        restart_a(mesh, boot_epoch)
        serves = mesh["b"].client(f"provider{boot_epoch}")
        serves.send(Register(0, f"f{boot_epoch}"))
        mesh.forwards()
        mesh["a"].client("caller").send(Call(1, f"f{boot_epoch}"))
        calls[boot_epoch] = mesh.forwards()[0]
        serves.send(Result(serves.only()[0].call, 1))

    mesh.deliver(calls[2], "b")
    mesh.deliver(calls[4], "b")
    mesh.settle()
    assert serves.frames() == []
    assert total(mesh, "b", "mesh_former_lives_total") == 1


def test_first_publications_of_a_restarted_gateway_come_by_the_new_path() -> None:
    paths = Paths()
    paths.publish(*range(10))
    restart_a(paths, 2)
    reads = subscriber(paths["b"], "u")
    paths.stalled.add(0)
    paths["a"].client("near").publish("u", b"first")
    assert reads.messages() == []
    paths.move(1)
    assert reads.messages() == [b"first"]


@pytest.mark.parametrize("is_stalled", [False, True])
def test_a_changed_row_moves_an_idempotent_call_only_if_the_path_has_stalled(is_stalled: bool) -> None:
    mesh = Mesh(3)
    first = provider(mesh["b"])
    mesh["a"].client("caller").send(Call(1, "f", idempotent=True))
    assert isinstance(first.only()[0], Call)
    second = provider(mesh["c"])
    mesh.connect("a", "b", cost=500.0, is_stalled=is_stalled)
    mesh.settle()
    assert [type(header) for header in second.headers()] == ([Call] if is_stalled else [])


@pytest.mark.parametrize("is_stalled", [False, True])
def test_a_changed_row_aborts_a_fetch_only_if_the_path_has_stalled(is_stalled: bool) -> None:
    mesh = Mesh()
    store = mesh["a"].client("store")
    store.send(Register(0, "@store.jobs.fetch"))
    mesh["b"].client("worker").send(Call(1, "@store.jobs.fetch"))
    fetch, _ = store.only()
    mesh.connect("a", "b", cost=500.0, is_stalled=is_stalled)
    mesh.settle()
    assert store.headers() == ([Cancel(fetch.call)] if is_stalled else [])


def test_a_backlog_of_calls_leaves_in_batches_of_the_size_that_the_link_asks_for() -> None:
    limit_bytes = 1 << 16
    mesh = Mesh(8)
    caller = mesh["a"].client("caller")
    for name in "bcdefgh":
        mesh[name].client("provider").send(Register(0, name))
    mesh.is_blocked = True
    for number, name in enumerate("bcdefgh" * 4, 1):
        caller.send(Call(number, name), bytes(10_000))

    sizes = []
    while batch := mesh["a"].switches[0].mesh.take_batch(LINK, limit_bytes, mesh["a"].now):
        sizes.append(sum(map(len, batch)))
    assert sum(sizes) > 28 * 10_000
    assert max(sizes) < 2 * limit_bytes  # the last FORWARD may cross the limit
