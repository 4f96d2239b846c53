"""Seeds of the election simulation, and that it notices broken rules."""

from math import inf

import pytest

from tests.simulation import election
from tests.simulation.network import SimulationFailure
from tests.simulation.node import Plan


def duties(seeds):
    return sum(election.run(Plan(seed=seed)).score for seed in range(1, seeds + 1))


@pytest.mark.parametrize("seeds", [24, pytest.param(1_000, marks=pytest.mark.long)])
def test_each_part_has_one_holder_and_no_token_is_given_twice(seeds):
    assert duties(seeds) > 2 * seeds


@pytest.mark.parametrize(
    ("name", "bug", "violated"),
    [
        ("rows.LogicalClock.tick", lambda clock: 1, "given twice"),
        ("rows.LogicalClock.witness", lambda clock, number: False, "should see 1 on duty"),
        ("lease.Lease._write_at", lambda lease, is_next: inf if lease.counter else 0.0, "does not follow"),
    ],
)
def test_broken_rule_is_noticed(monkeypatch, name, bug, violated):
    monkeypatch.setattr(f"majula.election.{name}", bug)
    with pytest.raises(SimulationFailure, match=violated):
        duties(200)
