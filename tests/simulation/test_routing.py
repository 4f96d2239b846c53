"""Some seeds of many routers; more of them, and a thousand nodes, by `python -m tests.simulation routing`."""

from __future__ import annotations

import pytest

from tests.simulation import absences
from tests.simulation.correspondence import Stream
from tests.simulation.mesh import RoutingPlan, World
from tests.simulation.network import SimulationFailure
from tests.simulation.routing import MESSAGES_A_LINK, SETTLE_S, row, run, run_from


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 33))])
def test_tables_are_right_after_every_change_and_every_storm(seed: int) -> None:
    outcome = run(RoutingPlan(seed=seed, nodes=12, changes=6, storms=2))
    assert max(outcome.messages) <= MESSAGES_A_LINK


@pytest.mark.parametrize("seed", [0x21, pytest.param(0x22, marks=pytest.mark.long)])
def test_network_that_loses_a_third_of_all_messages_is_survived(seed: int) -> None:
    run(RoutingPlan(seed=seed, nodes=10, changes=0, storms=3, loss=0.33))


@pytest.mark.parametrize("nodes", [20, pytest.param(60, marks=pytest.mark.long)])
def test_nodes_settle_within_five_seconds_of_each_change(nodes: int) -> None:
    outcome = run(RoutingPlan(seed=0x31, nodes=nodes, changes=5, storms=0))
    assert max(outcome.settled_s) < SETTLE_S


@pytest.mark.parametrize("seeds", [range(1, 9), pytest.param(range(9, 151), marks=pytest.mark.long)], ids=["some", "many"])
def test_quiet_mesh_is_whole_after_every_absence_and_forgets_the_dead(seeds: range) -> None:
    for seed in seeds:
        absences.run(seed)


def test_same_seed_is_the_same_run() -> None:
    lines: list[list[str]] = []
    for _ in range(2):
        world = World(RoutingPlan(seed=5, nodes=4), None)
        trace: list[str] = []
        world.trace = trace.append
        for name in list(world.nodes):
            world.nodes[name].start(is_new_boot=True)
        world.join("n0", "n1", 0.002)
        world.join("n1", "n2", 0.003)
        world.run(3.0)
        trace.append(f"{world.steps} {sorted(world.sent.items())}")
        lines.append(trace)
    assert lines[0] == lines[1]


def test_failure_says_how_to_see_it_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(World, "problems", lambda self: iter(["the sky is falling"]))
    with pytest.raises(SimulationFailure, match=r"replay:  python -m tests.simulation routing --seed 0x7 --nodes 3 .* --trace"):
        run(RoutingPlan(seed=7, nodes=3))


MESH = RoutingPlan(seed=3, nodes=6, changes=2, storms=0, join_s=0.0)


def test_every_seed_goes_on_from_the_same_mesh() -> None:
    outcomes, failed = run_from(MESH, [7, 8, 7])
    assert failed == 0
    assert outcomes[0] == outcomes[2] != outcomes[1]
    assert row(outcomes).startswith("| 6 | 3 | 6 | ")


def test_seed_that_fails_in_a_mesh_says_how_to_see_it_again(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(World, "problems", lambda self: iter(["the sky is falling"] if self.streams else []))
    assert run_from(MESH, [7]) == ([], 1)
    assert "replay:  python -m tests.simulation routing --mesh 0x3 --seed 0x7 --nodes 6 " in capfd.readouterr().out


def test_private_message_that_does_not_come_is_missed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Stream, "_arrive", lambda *_: None)
    with pytest.raises(SimulationFailure, match=r"[1-9]\d* messages sent, 0 came"):
        run(MESH)
