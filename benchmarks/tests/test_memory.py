"""Scenes of `benchmarks.memory` with a few clients at real nodes."""

import asyncio
import contextlib
import subprocess
import sys

import pytest

from benchmarks import cgroup
from benchmarks.memory.events import HELD, SERVED
from benchmarks.memory.scene import Scene
from benchmarks.scope import Scope, StartFailed


@pytest.mark.parametrize(
    ("name", "fates"),
    [
        ("uploads", {SERVED: 4}),
        ("pages", {HELD: 3, "messages accepted": 9}),
        ("dashboards", {HELD: 2}),
        ("calls", {SERVED: 8}),
        ("downloads", {HELD: 10}),
        ("source", {HELD: 10}),
        ("copy", {"MB copied each way": 20}),
    ],
)
def test_small_event_harms_nobody_and_each_of_its_clients_is_counted(name, fates):
    with Scope() as scope:
        outcome = asyncio.run(Scene(scope, name, limit_mib=512, group=None, scale=0.01, hold_s=0.2).play())
    assert list(outcome.harms()) == []
    assert outcome.fates == fates
    assert outcome.shed == {}
    assert outcome.status_answered and outcome.health.small_calls and outcome.health.large_calls
    assert outcome.health.has_ssh_survived is (True if name in ("downloads", "source") else None)


def test_cgroup_counts_the_kill_of_a_process_that_outgrows_it_and_is_removed():
    with contextlib.ExitStack() as stack:
        try:
            group = stack.enter_context(cgroup.with_memory("test", 32 << 20))
        except StartFailed as refusal:
            pytest.skip(f"this machine gives nobody such rights: {refusal}")
        subprocess.run(cgroup.inside(group, [sys.executable, "-c", "b'x' * (64 << 20)"]), check=False)
        assert cgroup.oom_kills(group) == 1
        assert cgroup.held_bytes(group) < 32 << 20
    assert not group.exists()
