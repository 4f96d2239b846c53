"""Some groups, and some of the bugs; more by `make test-long`, and by `python -m tests.simulation raft --runs 1000`."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from tests.simulation import raft, raft_bugs
from tests.simulation.network import SimulationFailure
from tests.simulation.node import Plan

STEPS = 8_000
QUICK = (
    "vote for an incomplete log",
    "entries are acknowledged before they are stored",
    "own entries count before they are stored",
    "page of changes ends within a write",
    "dropped changes leave no trace",
)
SEEDS_A_BUG = 400  # The search ends at the first seed that shows the bug. The rarest one needs about 200.
LOSSES = (0.02, 0.15)
# Some mistakes, such as the campaign of a newcomer, show in only one run of six. So CI needs a few dozen seeds.
CI_RUNS = [(loss, seed) for loss in LOSSES for seed in range(4)] + [(LOSSES[seed % 2], seed) for seed in range(4, 34)]
LONG_RUNS = [(loss, seed) for loss in LOSSES for seed in range(200) if (loss, seed) not in CI_RUNS]


@pytest.mark.parametrize(("loss", "seed"), [*CI_RUNS, *(pytest.param(*run, marks=pytest.mark.long) for run in LONG_RUNS)])
def test_group_survives_what_can_happen(seed: int, loss: float) -> None:
    count = raft.run(Plan(seed=seed, loss=loss, steps=STEPS))
    assert count.answers > 30  # so many come in the ten seconds after the last fault alone


@pytest.mark.parametrize(
    "name", [name if name in QUICK else pytest.param(name, marks=pytest.mark.long) for name in raft_bugs.BUGS]
)
def test_bug_is_found(name: str) -> None:
    assert raft_bugs.find(name, Plan(seed=1, steps=STEPS), SEEDS_A_BUG) is not None


TRACE = "from tests.simulation.raft import Plan, run; run(Plan(seed=3, steps=8_000), until=6_000, trace=True)"


def test_same_seed_is_the_same_run_whatever_the_hash_seed() -> None:
    first, second = [
        subprocess.run([sys.executable, "-c", TRACE], env=os.environ | {"PYTHONHASHSEED": seed}, capture_output=True, check=True)
        for seed in ("1", "2")
    ]
    assert first.stdout == second.stdout
    assert first.stdout.count(b"\n") > 1_000


def test_failure_says_how_to_see_it_again() -> None:
    with pytest.raises(SimulationFailure) as failure, raft_bugs.seeded(QUICK[0]):
        for seed in range(SEEDS_A_BUG):
            raft.run(Plan(seed=seed, steps=STEPS))
    replay = str(failure.value).partition("replay:  ")[2]
    assert replay.startswith(f"python -m tests.simulation raft --bug {QUICK[0]!r} --seed ")
