"""Followers that a commit does not need get their entries a moment later."""

from __future__ import annotations

from math import ceil

import pytest

from majula.raft.effects import Timing
from majula.raft.elections import SOON_S
from majula.raft.leader import COMMIT_S
from majula.raft.messages import Append
from majula.raft.spares import HOLD_S
from tests.unit.raft.group import STEP_S, Group
from tests.unit.raft.scripted import elected, leading, only, receivers

# There, to disk, and back.
QUICK_S = 3 * STEP_S
# `Group.run_until` looks once a step.
SLACK_S = 1.5 * STEP_S


def with_spare(seed: int = 1) -> Group:
    """A group that `a` leads, and in which `c` has just lost the trial."""
    group = Group("a", "b", "c", seed=seed)
    assert group.leader() is group["a"]
    group.run(1)
    group["c"].sync_s = 2 * STEP_S
    group.write(b"trial")
    group.run(2 * COMMIT_S)
    return group


def write_s(group: Group, command: bytes = b"x") -> float:
    """Write, and return how long that took."""
    began, count = group.now, len(group["a"].commands)
    group["a"].core.propose(command, began)
    while len(group["a"].commands) == count:
        assert group.now < began + 1
        group.run(STEP_S / 10)
    return group.now - began


def sent_at_once(group: Group) -> int:
    """How many members get the next write without delay."""
    group.messages = 0
    group["a"].core.propose(b"x", group.now)
    group.turn()
    return group.messages


@pytest.mark.parametrize(("peers", "needed"), [("ab", 1), ("abc", 1), ("abcd", 2), ("abcde", 2)])
def test_write_goes_at_once_to_as_many_members_as_a_majority_needs(peers: str, needed: int) -> None:
    group = Group(*peers)
    group.write(b"trial")
    assert sent_at_once(group) == needed


def test_spare_gets_several_writes_in_one_message() -> None:
    group = with_spare()
    group.messages = 0
    write_s(group)
    write_s(group)
    group.run_until(lambda: group.messages > 2 * 2)
    group.run(QUICK_S + SLACK_S)
    assert group.messages == 2 * 2 + 2
    assert group["c"].stored.entries == group["a"].stored.entries


def test_spare_applies_a_single_write_no_later_than_the_needed_follower() -> None:
    group = with_spare()
    group.write(b"1")
    assert group.run_until(lambda: b"1" in group["c"].commands) < HOLD_S
    assert b"1" not in group["b"].commands


def test_spare_learns_of_the_last_commit_although_no_write_follows() -> None:
    group = with_spare()
    for number in range(20):
        write_s(group, b"%d" % number)
        assert len(group["c"].commands) >= len(group["a"].commands) - 1 - ceil(HOLD_S / QUICK_S)
    assert group.run_until(lambda: group["c"].commands == group["a"].commands) < 2 * COMMIT_S


@pytest.mark.parametrize("fault", ["follower is cut off", "follower's disk hangs", "leader's disk hangs"])
def test_only_one_write_waits_for_the_spare_when_a_needed_member_fails(fault: str) -> None:
    group = with_spare()
    if fault == "follower is cut off":
        group.cut = {"b"}
    else:
        group["b" if fault == "follower's disk hangs" else "a"].sync_s = 10.0
    by_spare_s = QUICK_S + STEP_S
    assert HOLD_S < write_s(group) < HOLD_S + by_spare_s + SLACK_S
    if fault == "leader's disk hangs":  # it applies nothing more, and hands over
        assert sent_at_once(group) == 2
    else:
        assert max(write_s(group) for _ in range(5)) < by_spare_s + SLACK_S


def test_spare_that_has_become_faster_is_needed_after_the_next_heartbeat() -> None:
    group = with_spare()
    group["c"].sync_s = STEP_S / 10
    until = group.now + Timing().heartbeat_s
    while group.now < until:
        write_s(group)
    assert write_s(group) < QUICK_S - STEP_S / 2


def test_group_with_slow_disks_has_no_spares() -> None:
    group = Group("a", "b", "c")
    group.leader()
    for node in group.nodes.values():
        node.sync_s = HOLD_S / 2
    group.write(b"trial")
    assert sent_at_once(group) == 2


def test_learner_is_no_spare() -> None:
    group = Group("a", "b", "c", learners=["d"])
    group.run(2)
    group["d"].sync_s = 2 * STEP_S
    group.write(b"trial")
    assert sent_at_once(group) == 2


def test_read_that_asks_the_spare_does_not_wait_for_its_entries() -> None:
    group = with_spare()
    group.cut = {"b"}
    group["a"].core.read("first", group.now)
    group.run_until(lambda: bool(group["a"].readable))
    group.cut = set()
    group["a"].core.propose(b"x", group.now)
    group["a"].core.read("second", group.now)
    group.run(QUICK_S)
    assert group["a"].readable == ["first", "second"]


def test_spare_takes_over_with_the_entries_that_were_held_back() -> None:
    group = with_spare()
    group.write(b"1")
    assert group["a"].core.hand_over(group.now, "c")
    assert group.run_until(lambda: group["c"].core.is_leader) < 10 * HOLD_S
    assert group["c"].commands == [b"trial", b"1"]


@pytest.mark.parametrize("seed", range(8))
def test_write_that_the_spare_lacks_outlives_the_leader_and_delays_no_election(seed: int) -> None:
    group = with_spare(seed=seed)
    group.write(b"1")
    group.stop("a")
    first_timeout_at = min(group[name].core.next_deadline() for name in "bc")
    assert group.leader().commands == [b"trial", b"1"]
    assert group.now < first_timeout_at + 4 * SOON_S


def test_trial_is_decided_by_the_commit_of_its_own_entry():
    leader = leading()
    leader.propose()
    leader.propose()
    leader.acknowledge("b", 4)
    assert receivers(Append, leader.propose()) == "b"


def test_commit_of_an_earlier_entry_does_not_decide_a_trial():
    leader = elected()
    leader.acknowledge("c", 2)
    leader.propose()
    leader.acknowledge("b", 3)
    assert receivers(Append, leader.propose()) == "bc"


def test_slow_trial_is_followed_by_another_one():
    leader = leading()
    leader.propose()
    leader.run(HOLD_S / 2)
    leader.acknowledge("b", 4)
    assert receivers(Append, leader.propose()) == "bc"
    leader.acknowledge("b", 5)
    assert receivers(Append, leader.propose()) == "b"


def test_spare_that_gets_a_message_anyway_gets_its_entries_with_it():
    leader = leading()
    leader.propose()
    leader.acknowledge("b", 4)
    leader.propose()
    ((node, message),) = only(Append, leader.hello("c"))
    assert (node, [entry.index for entry in message.entries]) == ("c", [5])
