"""Some seconds of faults in every run; ten minutes: python -m pytest tests/soak -m long, or python -m tests.soak --seed N."""

from __future__ import annotations

import json
import random
from dataclasses import asdict
from itertools import islice
from pathlib import Path

import pytest

from tests.cluster.rigs.node_rig import RESULTS

from .plan import draw
from .run import Run


@pytest.mark.parametrize(
    ("seconds", "faults", "seed"),
    [
        pytest.param(8.0, 1, 16, id="short"),  # the same faults in every run: a gateway dies, the topic manager hangs
        pytest.param(600.0, 30, random.getrandbits(32), id="full", marks=[pytest.mark.long, pytest.mark.timeout(900)]),
    ],
)
async def test_node_keeps_its_promises_while_its_processes_are_killed_and_stopped_at_random(
    tmp_path: Path, seconds: float, faults: int, seed: int
) -> None:
    outcome = await Run(tmp_path / "node", seconds=seconds, seed=seed)()
    assert outcome.faults >= faults
    RESULTS.mkdir(exist_ok=True)
    (RESULTS / "soak.json").write_text(json.dumps(asdict(outcome), indent=1) + "\n")


def test_the_same_seed_draws_the_same_faults() -> None:
    first, second = draw(7), draw(7)
    assert [next(first) for _ in range(50)] == [next(second) for _ in range(50)]


def test_faults_of_one_moment_harm_different_roles() -> None:
    moment: list[str] = []
    for fault in islice(draw(7), 5_000):
        moment.append(fault.role)
        if not fault.is_joined:
            assert len(set(moment)) == len(moment)
            moment.clear()
