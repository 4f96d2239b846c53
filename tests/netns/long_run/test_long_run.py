"""MAJULA_SEED and MAJULA_MINUTES choose another run than a random one of 20 minutes."""

from __future__ import annotations

import os
import random
import shutil
import tempfile
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.netns.long_run.fleet import NATS_SERVER
from tests.netns.long_run.plan import KINDS
from tests.netns.long_run.run import Run
from tests.netns.long_run.summary import summary
from tests.netns.needs import missing
from tests.wall_clock import library

MINUTES = float(os.environ.get("MAJULA_MINUTES", "20"))

pytestmark = [pytest.mark.long, pytest.mark.timeout(60 * (MINUTES + 40))]


@pytest.fixture(autouse=True)
def needs():
    if reason := missing():
        pytest.skip(reason)
    if not (NATS_SERVER and find_spec("nats") and library() and shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin")):
        pytest.skip("needs nats-server, nats-py, libfaketime and nginx")


def test_all_features_keep_their_promises_under_faults_and_the_status_names_each_cause():
    seed = int(os.environ.get("MAJULA_SEED", random.getrandbits(32)))
    print(f"python -m tests.netns.long_run --seed {seed} --minutes {MINUTES:g}")
    folder = Path(tempfile.mkdtemp(prefix="majula-long-run-"))  # unlike `tmp_path`, it outlasts a failure
    run = Run(folder, seed=seed, seconds=60 * MINUTES)
    violations = run()
    print(summary(run, violations))
    assert violations == []
    assert set(run.faults) == set(KINDS)
    shutil.rmtree(folder)


def test_all_features_return_after_a_long_cut_although_no_certificate_is_renewed(tmp_path):
    """This seed cuts off the laptop."""
    assert Run(tmp_path, seed=2, seconds=1, kinds=("long_cut",), certificate_s=86_400)() == []


def test_leak_of_one_object_a_call_fails_the_run(tmp_path):
    violations = Run(tmp_path, seed=1, seconds=1, kinds=(), leaks=True)()
    assert [line for line in violations if line.startswith("home: majula home gateway") and line.endswith("pending.planted")]
