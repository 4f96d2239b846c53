"""Whom another group of the same name does not stop, and when a stop ends. The member is at c."""

import pytest

from majula.raft.splits import VoterClaim
from tests.unit.raft.sight import Sight


def test_learner_goes_on_although_another_group_lists_its_node_as_a_voter():
    assert not Sight("de").sees("ab", "abc", leader="a")


def test_stop_ends_when_the_other_group_is_restored_without_this_node():
    sight = Sight("c")
    assert sight.sees("ab", "abc", leader="a")
    assert not sight.sees("ab", "ab", leader="a", identity=3, predecessors=(1,))


def test_member_without_files_of_a_group_has_nothing_to_stop():
    sight = Sight("c", identity=0)
    assert not sight.sees("ab", "abc", leader="a")
    assert (sight.splits.others, sight.splits.apart) == ([], frozenset())


def test_learner_of_another_group_does_not_speak_for_it():
    sight = Sight("c")
    assert not sight.sees("l", "abc")
    assert sight.splits.others == []


def test_group_whose_members_have_all_stopped_stops_no_other():
    assert not Sight("c").sees("ab", "abc", is_split=True)


def test_leader_without_rights_does_not_speak_for_voters_that_have_them():
    sight = Sight("cd")
    sight.without_rights = "a"
    assert not sight.sees("ab", "abc", leader="a")
    sight.without_rights = ""
    assert sight.is_stopped()


def test_rights_count_before_a_denial():
    sight = Sight("c")
    sight.denied = "ab"
    assert sight.sees("ab", "abc", leader="a")


def test_leader_of_a_third_group_does_not_end_a_stop():
    sight = Sight("c")
    sight.sees("ab", "abc", leader="a")
    sight.loses("ab")
    assert sight.sees("x", "x", leader="x", identity=3)


def test_stop_for_a_successor_stays_when_that_has_confirmed_voters_of_its_own():
    sight = Sight("c")
    sight.splits.lasting = VoterClaim(own=2, other=1, voters=("a", "b"), is_outranked=True)
    assert sight.sees("ab", "ab", leader="a")


def test_confirmation_without_a_stop_changes_nothing():
    sight = Sight("c")
    sight.splits.confirm()
    assert not sight.is_stopped()


@pytest.mark.parametrize(
    ("leader", "way_out"), [("a", "delete the file db/split, and restart c"), ("", "for the members of the other, or stop them")]
)
def test_only_a_stored_stop_is_ended_by_deleting_its_file(leader, way_out):
    sight = Sight("c")
    assert sight.sees("ab", "abc", leader=leader)
    assert sight.splits.problem("db").text.endswith(way_out)


@pytest.mark.parametrize(("own", "other", "shares_a_node"), [("cd", "ab", False), ("cd", "abc", True), ("acd", "ab", True)])
def test_advice_adds_voters_back_only_if_both_groups_list_one_node(own, other, shares_a_node):
    sight = Sight(own)
    sight.sees("ab", other)
    assert ("`majula raft members add g NODE`" in sight.splits.describe(*sight.splits.others, sight.own)) == shares_a_node
