"""Reads that see everything that was acknowledged before."""

from __future__ import annotations

import pytest

from majula.raft.messages import Append, AppendAnswer
from majula.raft.reads import ROUND_S
from tests.unit.raft.group import Group
from tests.unit.raft.scripted import GROUP, HEARTBEAT_S, IDS, NEW_DISK, elected, leading, receivers


def test_read_waits_for_one_round_of_heartbeats() -> None:
    group = Group("a", "b", "c")
    group.write(b"1")
    group.run(0.1)
    leader = group["a"]
    leader.core.read("first", group.now)
    group.turn()
    assert leader.readable == []
    assert group.run_until(lambda: leader.readable == ["first"]) < 0.005


def test_reads_that_wait_share_a_round() -> None:
    group = Group("a", "b", "c")
    group.write(b"1")
    group.run(0.1)
    group.messages = 0
    for number in range(100):
        group["a"].core.read(number, group.now)
        group.turn()
    group.run(0.01)
    assert group["a"].readable == list(range(100))
    assert group.messages == 2 * 2  # the first one's round and that of the others: to one member and back


def test_reads_that_came_during_a_round_begin_the_next_one_at_once() -> None:
    group = Group("a", "b", "c")
    group.write(b"1")
    group.stop("c")
    group.run(0.1)
    group["a"].core.read("first", group.now)
    group.turn()
    group["a"].core.read("second", group.now)
    assert group.run_until(lambda: group["a"].readable == ["first", "second"]) < 0.006


def test_read_asks_all_members_if_one_does_not_answer_and_then_those_that_do() -> None:
    group = Group("a", "b", "c")
    group.write(b"1")
    group.run(0.1)
    leader = group["a"]
    for silent in ("b", "c"):
        group.cut = {silent}
        leader.core.read(silent, group.now)
        group.run(0.05)
        assert leader.readable[-1:] == [silent]
        leader.core.read("again", group.now)
        group.run(0.003)
        assert leader.readable[-1:] == ["again"]


def test_leader_that_was_replaced_answers_no_read() -> None:
    group = Group("a", "b", "c")
    group.write(b"1")
    group.run(0.1)
    old = group["a"]
    group.cut = {"a"}
    for name in ("b", "c"):
        group[name].core.path_changed("a", 0, group.now)  # they notice the cut first
    group.write(b"2")
    assert old.core.is_leader
    assert old.commands == [b"1"]
    old.core.read("stale", group.now)
    group.run(3)
    assert (old.readable, old.lost) == ([], ["stale"])


def test_new_leader_answers_reads_when_it_knows_what_is_committed() -> None:
    group = Group("a", "b", "c")
    group.write(b"1")
    group.stop("a", is_noticed=True)
    group.run_until(lambda: "b" in (group["b"].core.leader, group["c"].core.leader) or group["c"].core.leader == "c")
    leader = group[group["b"].core.leader or group["c"].core.leader]
    leader.core.read("question", group.now)
    group.run_until(lambda: leader.readable == ["question"])
    assert leader.commands == [b"1"]


def test_round_does_not_begin_before_the_first_entry_of_a_leader_is_committed():
    leader = elected()
    assert leader.read("x") == []
    leader.acknowledge("b", 2, round=1)
    leader.run(3 * ROUND_S)
    assert leader.readable == []


def test_read_that_has_waited_for_the_first_commit_asks_all_members_until_enough_have_answered():
    leader = elected()
    leader.read("x")
    leader.run(2.5 * ROUND_S)
    assert receivers(Append, leader.acknowledge("b", 3)) == "b"
    leader.run(0.1)  # The members also hear of the commit in this time.
    assert receivers(Append, leader.run(ROUND_S)) == "bc"


def test_read_is_answered_only_when_all_that_was_committed_before_it_is_applied():
    leader = leading()
    leader.holds_writes = True
    leader.propose()
    leader.propose()
    for node in "bc":
        leader.acknowledge(node, 5)
    leader.read("x")
    leader.acknowledge("b", 5, round=1)
    assert (leader.applied, leader.readable) == ([3, 4], [])
    leader.finish_write()
    assert (leader.applied, leader.readable) == ([3, 4, 5], ["x"])


@pytest.mark.parametrize(("node", "changes"), [("b", {"round": 0}), ("b", {"member": NEW_DISK}), ("d", {})])
def test_only_a_voter_that_answers_this_round_confirms_a_read(node, changes):
    leader = leading(learners="d")
    leader.read("x")
    leader.acknowledge(node, 0, **{"round": 1} | changes)
    assert leader.readable == []
    leader.acknowledge("c", 3, round=1)
    assert leader.readable == ["x"]


def test_confirmed_read_can_be_taken_before_the_rest_of_a_turn():
    leader = leading()
    leader.read("x")
    leader.core.receive("b", AppendAnswer(GROUP, IDS["b"], 2, 3, 1), leader.now)
    assert leader.core.take_readable() == ["x"]
    leader.turn()
    assert leader.readable == []


def test_late_round_asks_again_only_the_members_that_have_not_answered():
    leader = leading("abcde")
    leader.run(0.1)
    assert receivers(Append, leader.read("x")) == "bc"
    leader.acknowledge("b", 3, round=1)
    assert leader.run(0.9 * ROUND_S) == []
    assert receivers(Append, leader.run(0.2 * ROUND_S)) == "cde"


def test_late_round_cancels_no_message_that_is_due_to_a_member_that_has_answered():
    leader = leading("abcde")
    leader.run(0.1)
    leader.read("x")
    leader.acknowledge("b", 3, round=1)
    leader.core.path_changed("b", 2, leader.now)
    assert receivers(Append, leader.fire_at(leader.now + ROUND_S)) == "bcde"


def test_round_is_not_late_at_the_deadline_of_the_one_before_it():
    leader = leading()
    leader.run(0.1)
    leader.read("first")
    leader.acknowledge("b", 3, round=1)
    leader.run(0.5 * ROUND_S)
    leader.read("second")
    assert leader.run(ROUND_S) == []
    assert receivers(Append, leader.run(ROUND_S)) == "bc"


def test_round_is_not_late_because_another_timer_fires():
    leader = leading()
    leader.run(0.1)
    leader.read("x")
    assert leader.fire_at(leader.now + 0.5 * ROUND_S) == []


def test_leader_without_reads_wakes_only_for_its_heartbeats():
    leader = leading()
    leader.read("x")
    leader.acknowledge("b", 3, round=1)
    leader.run(3 * ROUND_S)
    assert leader.core.next_deadline() == HEARTBEAT_S
