"""Members that have lost their disks, and nodes that may have a copy."""

from __future__ import annotations

import pytest

from majula.auth.remote_policy import RemotePolicy, RemoteRule
from majula.raft.core import Stored
from majula.raft.member import Member
from majula.raft.members import Roster
from majula.raft.messages import MEMBERS, Entry, Members, encode_members
from majula.raft.settings import may_have_copy
from majula.raft.syncs import Syncs
from tests.unit.raft.group import Group


def test_member_with_a_new_disk_is_readmitted() -> None:
    group = Group("a", "b", "c")
    group.write(b"1")
    group.start("c", is_new_disk=True)
    group.run(1)
    assert group["c"].commands == [b"1"]
    assert group["a"].members.ids["c"] == group["c"].member
    group.stop("b")
    group.write(b"2")
    assert group["a"].commands == [b"1", b"2"]


def test_newcomer_does_not_count_before_the_others_have_readmitted_it() -> None:
    group = Group("a", "b", "c")
    group.write(b"1")
    group.cut = {"b"}
    group.start("c", is_new_disk=True)
    group["a"].core.propose(b"2", group.now)
    group.run(1)
    assert group["a"].commands == [b"1"]


def test_founder_that_loses_its_disk_is_a_newcomer_like_any_other() -> None:
    group = Group("a", "b", "c")
    group.write(b"1")
    group.start("a", is_new_disk=True)
    assert group.leader().name in "bc"
    group.run(1)
    assert group["a"].commands == [b"1"]


def test_founding_begins_anew_if_the_founder_loses_its_disk_on_the_way() -> None:
    group = Group("a", "b", "c")
    group.run_until(lambda: group["a"].core.term == 1)
    group.cut = {"c"}
    group.run(0.5)
    group.start("a", is_new_disk=True)
    group.cut = set()
    group.write(b"1")
    group.run(0.1)
    assert [node.commands for node in group.nodes.values()] == [[b"1"]] * 3


def test_member_restored_from_a_backup_founds_the_group_with_its_state() -> None:
    group = Group("a", "b", "c")
    backup = Stored(term=7, applied=50, before_index=50, before_term=7)
    for name in "abc":
        group.start(name, is_new_disk=True)
    group["b"].stored = backup
    group.start("b")
    assert group.leader().name == "b"
    group.write(b"1")
    group.run(0.1)
    assert [node.applied[-1].index for node in group.nodes.values()] == [53] * 3
    group.stop("b", is_noticed=True)
    group.write(b"2")


@pytest.mark.parametrize("peers", ["a", "abc"])
def test_members_that_all_return_from_archives_found_no_empty_group(peers: str) -> None:
    group = Group(*peers)
    for name in peers:
        group.start(name, is_new_disk=True, is_returning=True)
    group.run(5)
    for name in peers:
        assert (group[name].core.leader, "majula raft restore g" in group.problem(name).text) == ("", True)


def test_returning_member_is_readmitted_by_the_others() -> None:
    group = Group("a", "b", "c")
    group.write(b"x")
    group.start("a", is_new_disk=True, is_returning=True)
    group.run_until(lambda: group["a"].commands == [b"x"] and group["a"].core.role == "follower")


def test_old_disk_of_an_abandoned_founding_is_taken_over() -> None:
    group = Group("a", "b", "c")
    group.run_until(lambda: bool(group["a"].stored.entries))
    old = group["a"]
    group.start("a", is_new_disk=True)
    group.write(b"1")
    group.nodes["a"] = old
    group.start("a")
    group.write(b"2")
    group.run(1)
    assert [node.commands for node in group.nodes.values()] == [[b"1", b"2"]] * 3


def test_readmission_ends_when_its_entry_is_replaced() -> None:
    ids = {"a": 1, "b": 2, "c": 3}
    stored = Stored(term=1, applied=2, members=Members(7, ids), before_index=2, before_term=1)
    member = Member(me="a", id=1, peers=tuple(ids), stored=stored, syncs=Syncs(1.0), now=0.0)
    member.append((Entry(3, 1, MEMBERS, encode_members(Members(7, ids | {"c": 4}))),))
    member.cut(3)
    assert member.roster.counted == ids


def test_learner_of_a_former_founding_knows_that_its_state_is_outdated() -> None:
    group = Group("a", "b", "c", learners=["d"])
    group.write(b"old")
    group.run_until(lambda: group["d"].commands == [b"old"])
    assert not group.problem("d")
    for name in group.peers:
        group.start(name, is_new_disk=True)
    group.write(b"new")
    group.run_until(lambda: (problem := group.problem("d")) is not None and problem.kind == "mismatch")
    assert not any(group.problem(name) for name in group.peers)


def test_only_voters_and_nodes_with_the_right_to_this_group_may_have_a_copy() -> None:
    policy = RemotePolicy([RemoteRule(("learner",), ("raft:orders",)), RemoteRule(("other",), ("raft:wages",))])
    nodes = ("voter", "learner", "other", "stranger")
    assert [node for node in nodes if may_have_copy(node, "orders", ["voter"], policy)] == ["voter", "learner"]


def test_newcomer_counts_by_neither_id_until_its_readmission_is_committed() -> None:
    roster = Roster(Members(7, {"a": 1, "b": 2}), 1)
    roster.add(5, Members(7, {"a": 1, "b": 9}))
    roster.committed(4)
    assert roster.counted == {"a": 1}
    roster.committed(5)
    assert roster.counted == {"a": 1, "b": 9}
