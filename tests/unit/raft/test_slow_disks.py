"""A leader steps down for its disk only if others can do better."""

from __future__ import annotations

from contextlib import suppress

import pytest

from majula.raft.core import NotLeader
from majula.raft.syncs import Syncs
from tests.unit.raft.group import Group


def writing(**sync_s):
    """A group that `a` has led, after 20 s of writes with these disks."""
    group = Group(*"abc")
    group.write(b"first")
    for name, seconds in sync_s.items():
        group[name].sync_s = seconds
    for _ in range(200):
        for node in group.nodes.values():
            with suppress(NotLeader):
                node.core.propose(b"x", group.now)
        group.run(0.1)
    return group


@pytest.mark.slow
@pytest.mark.parametrize("sync_s", [0.3, 3.0, 1e6])
def test_leader_whose_disk_crawls_or_hangs_hands_over_once(sync_s):
    leader = writing(a=sync_s).leader()
    assert (leader.name != "a", leader.core.term) == (True, 2)
    assert len(leader.commands) > 190


@pytest.mark.parametrize("sync_s", [0.3, 3.0, 1e6])
def test_leader_stays_if_all_disks_are_about_as_slow(sync_s):
    assert writing(a=sync_s, b=sync_s / 2, c=sync_s / 2).leader().core.term == 1


def test_leader_stays_if_the_faster_disks_are_no_majority():
    assert writing(a=3.0, b=3.0).leader().core.term == 1


def test_stalled_disk_is_the_problem_of_its_member():
    group = writing(b=1e6)
    assert (group.problem("a"), group.problem("b").kind) == (None, "disk_stalled")


def test_members_whose_disks_are_slower_than_the_timeout_elect_a_leader():
    group = writing(a=2.0, b=2.0, c=2.0)
    group.stop("a")
    group.run_until(lambda: any(group[name].core.is_leader for name in "bc"), within=60.0)


@pytest.mark.parametrize(("diverged", "sound"), ["bc", "cb"])
def test_leader_asks_another_member_if_the_first_does_not_take_over(diverged, sound):
    group = Group(*"abc")
    group.run(2.0)
    group[diverged].core.is_outvoted = True
    group["a"].sync_s = 1e6
    group["a"].core.propose(b"x", group.now)
    group.run_until(lambda: group[sound].core.is_leader)


@pytest.mark.parametrize(
    ("took_s", "longest_s", "slow_s"),
    [((0.5, 0.75, 1.0), 1.0, 0.5), ((1.0, 1.0), 1.0, 0.0), ((1.0, 0.125, 1.0), 1.0, 0.0), ((2.0, 0.5, 0.5, 0.5), 0.5, 0.5)],
)
def test_disk_is_slow_after_three_slow_writes_in_a_row(took_s, longest_s, slow_s):
    syncs = Syncs(election_s=1.0)
    for seconds in took_s:
        syncs.began(0.0)
        syncs.ended(seconds)
    assert (syncs.longest_s(9.0), syncs.slow_s(9.0), syncs.is_stalled(9.0)) == (longest_s, slow_s, False)
