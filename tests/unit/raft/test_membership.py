"""Members agree on who they are, and change while the group runs."""

from __future__ import annotations

import pytest

from majula.errors import Conflict, Unavailable
from majula.raft.core import NotLeader, Stored
from majula.raft.messages import Append, Members
from tests.unit.raft.group import Group


def change(group, node, *, is_voter):
    group.run(2.0)
    leader = group.leader()
    index = leader.core.change_members(node, group.now, is_voter=is_voter)
    group.run_until(lambda: leader.applied[-1].index >= index)


def test_order_of_peers_does_not_matter():
    group = Group("a", "b", "c")
    group["a"].core.configure(("b", "c", "a"), group.now)
    group.write(b"x")


def test_members_with_other_peers_found_nothing_and_name_both_sides():
    group = Group(*"abcde")
    for name in "bc":
        group[name].core.configure(("a", "b", "c"), group.now)
    group.run(5.0)
    assert {node.core.role for node in group.nodes.values()} == {"founding"}
    assert "at b are a, b, c, but those at a are a, b, c, d, e" in group.problem("b").text
    assert {group.problem(name).kind for name in "abcde"} == {"mismatch"}
    for name in "bc":
        group[name].core.configure(group.peers, group.now)
    group.write(b"x")


def test_majority_is_that_of_the_log_whatever_the_files_say():
    group = Group(*"abcde")
    group.write(b"x")
    group.run(1.0)
    group.cut, group.peers = set("ade"), ("a", "b", "c")
    for name in "bc":
        group.start(name)
    group.run(10.0)
    assert not any(group[name].core.is_leader for name in "bc")
    assert group.problem("b").kind == "no_majority"
    assert group.problem("c").text.endswith("OLD CONFIG` at b")


def test_group_grows_from_one_to_three_and_outlives_its_founder():
    group = Group("a", learners="bc")
    group.write(b"x")
    for name in "bc":
        change(group, name, is_voter=True)
    group.run(1.0)
    group.stop("a")
    for name in "bc":
        group.start(name)  # their files still make them learners
    group.write(b"y")
    assert group.leader().commands == [b"x", b"y"]


def test_learner_votes_before_it_has_the_entry_that_adds_it():
    group = Group("a", learners="b")
    group.run(2.0)
    group.cut = {"b"}
    group["a"].core.change_members("b", group.now, is_voter=True)
    group.run(0.1)
    group.start("a")
    group.cut = set()
    group.write(b"x")
    assert group["b"].core.role == "follower"


def test_member_that_was_away_follows_a_leader_that_was_added_meanwhile():
    group = Group(*"abc", learners="d")
    group.write(b"x")
    group.cut = {"c"}
    change(group, "d", is_voter=True)
    assert group["a"].core.hand_over(group.now, "d")
    group.run_until(lambda: group["d"].core.is_leader)
    group.cut = set()
    group.run_until(lambda: group["c"].core.leader == "d")


def test_learner_cannot_make_itself_the_leader_of_a_member_without_one():
    group = Group(*"abc", learners="d")
    group.run(2.0)
    group.cut = {"a", "b"}
    group.run(3.0)
    core = group["c"].core
    core.receive("d", Append(core.founding.group, group["d"].member, core.term + 1, 0, 0, 0, 0), group.now)
    assert not core.leader


def test_leader_is_removed_by_its_successor_and_becomes_a_learner():
    group = Group(*"abc")
    group.run(2.0)
    with pytest.raises(NotLeader):
        group["a"].core.change_members("a", group.now, is_voter=False)
    change(group, "a", is_voter=False)
    term = group.leader().core.term
    group.run(10.0)
    assert (group["a"].core.role, group["a"].core.peers, group.leader().core.term) == ("learner", ("b", "c"), term)


def test_removed_member_does_not_get_its_removal_before_the_others():
    group = Group(*"abcd")
    group.run(2.0)
    group.cut = {"b", "c"}
    group["a"].core.change_members("d", group.now, is_voter=False)
    group.start("d")  # it says hello
    group.run(0.5)
    group.cut = {"a"}
    group.write(b"x")


def test_dead_member_is_replaced_by_a_leader_that_has_never_heard_it():
    group = Group(*"abc", learners="d")
    group.run(2.0)
    group.stop("a")
    group.run(5.0)
    change(group, "a", is_voter=False)
    change(group, "d", is_voter=True)
    assert group.leader().core.peers == ("b", "c", "d")


def test_second_change_is_refused_while_the_first_is_not_committed():
    group = Group(*"abc", learners="de")
    group.run(2.0)
    group["a"].core.change_members("d", group.now, is_voter=True)
    with pytest.raises(Conflict, match="under way"):
        group["a"].core.change_members("e", group.now, is_voter=True)


def test_new_leader_changes_nothing_before_an_entry_of_its_term_is_committed():
    group = Group(*"abc")
    group.run(2.0)
    group["a"].core.hand_over(group.now, "b")
    group.run_until(lambda: group["b"].core.role == "leader")
    with pytest.raises(NotLeader):
        group["b"].core.change_members("c", group.now, is_voter=False)


def test_change_that_leaves_no_living_majority_is_refused():
    group = Group(*"abc")
    group.run(2.0)
    group.stop("c")
    with pytest.raises(Conflict, match=r"no living majority.* c$"):
        change(group, "b", is_voter=False)


def test_member_with_a_new_disk_does_not_count_for_a_living_majority():
    group = Group(*"abc")
    group.run(2.0)
    group.start("c", is_new_disk=True)
    group["c"].sync_s = 0.9  # it answers, but gets its copy too slowly to be readmitted
    leader = group["a"].core
    group.run_until(lambda: leader.durable(1) == 2)  # the leader has heard c, and knows that the disk is new
    with pytest.raises(Conflict, match=r"no living majority.* c$"):
        leader.change_members("b", group.now, is_voter=False)


def test_last_member_stays():
    with pytest.raises(Conflict, match="last member"):
        change(Group("a"), "a", is_voter=False)


def test_learner_that_is_behind_is_not_added():
    group = Group("a", learners="b")
    group.run(2.0)
    group["b"].sync_s = 0.9
    group.write(b"x")
    group.run(0.5)
    with pytest.raises(Unavailable, match="catching up"):
        group["a"].core.change_members("b", group.now, is_voter=True)


def test_members_change_only_after_the_last_one_is_updated():
    group = Group(*"abc", learners="d")
    group.older = {"c"}
    with pytest.raises(Conflict, match=r"update c$"):
        change(group, "d", is_voter=True)
    identity = group["a"].core.founding.group
    group.older = set()
    change(group, "d", is_voter=True)
    assert (group["a"].members.group, group["a"].members.version) == (identity, 2)


def test_every_member_names_the_last_copy_when_a_majority_has_lost_its_disks():
    group = Group(*"abc")
    group.write(b"x")
    group.run(1.0)
    for name in "ab":
        group.start(name, is_new_disk=True)
    group.run(5.0)
    for name in "abc":
        assert "c has the newest copy" in group.problem(name).text
        assert "majula raft restore g" in group.problem(name).text


def test_member_that_is_restored_beside_its_living_group_says_so_and_disturbs_nobody():
    group = Group(*"abc")
    group.write(b"x")
    group.start("c", is_new_disk=True)
    group["c"].stored = Stored(9, "", 10**9, Members(), 10**9, 9)
    group.start("c")
    group.run(5.0)
    assert (group.problem("c").kind, group["a"].core.term) == ("restored_beside", 1)


def test_member_whose_committed_entry_was_outvoted_by_an_old_disk_says_so():
    group = Group(*"abc")
    group.run(1.0)
    old = group["b"].stored
    group.cut = {"c"}
    group.write(b"lost")
    group.cut = {"a"}
    group["b"].stored = old
    group.start("b")
    group.write(b"other")
    group.cut = set()
    group.run(3.0)
    assert (group.problem("a").kind, group.problem("b")) == ("diverged", None)


def test_removed_member_that_has_begun_a_later_term_becomes_a_learner():
    group = Group(*"abc")
    group.run(2.0)
    group["a"].core.hand_over(group.now, "c")
    group.run_until(lambda: group["c"].core.term == 2)
    group.cut = {"c"}
    change(group, "c", is_voter=False)
    group.cut = set()
    group.run_until(lambda: group["c"].core.role == "learner")


def test_newcomer_votes_before_it_has_the_entry_that_readmits_it():
    group = Group(*"abc")
    group.run(2.0)
    group.start("c", is_new_disk=True)
    group.run_until(lambda: group["a"].core.founding.ids["c"] == group["c"].member)
    group.cut = {"c"}
    group.run(0.1)
    group["a"].core.change_members("b", group.now, is_voter=False)
    group.run(0.1)
    group.start("a")
    group.cut = set()
    group.write(b"x")


def test_group_of_two_goes_on_when_a_missing_disk_is_back():
    group = Group(*"ab")
    group.run(2.0)
    with_disk = group["b"]
    group.start("b", is_new_disk=True)
    group.run(3.0)
    group.nodes["b"] = with_disk
    group.start("b")
    group.write(b"x")


def test_empty_node_whose_file_lists_it_is_added_as_its_problem_says():
    group = Group(*"abc")
    change(group, "c", is_voter=False)
    group.start("c", is_new_disk=True)
    group.run(2.0)
    assert "members add g c" in group.problem("c").text
    with pytest.raises(Unavailable):
        change(group, "c", is_voter=True)
    change(group, "c", is_voter=True)


def test_member_that_has_missed_readmissions_does_not_call_the_majority_lost():
    group = Group(*"abcde")
    group.run(2.0)
    group.cut = {"e"}
    for name in "bcd":
        group.start(name, is_new_disk=True)
        group.run(2.0)
    group.cut = {"a"}
    group.run(0.5)
    assert group.problem("e") is None


def test_restart_at_the_end_of_the_founding_is_no_lost_majority():
    group = Group(*"abc")
    group.run_until(lambda: group["a"].core.role == "leader")
    group.cut = {"a"}
    group.run(0.1)
    group.cut = set()
    for name in "abc":
        group.start(name)
    group.run(0.5)
    assert group.problem("b") is None
