"""What a member reports about itself and about the others."""

import pytest

from majula.raft.messages import Members
from tests.unit.raft.scripted import (
    ELECTION_S,
    EMPTY,
    NEW_DISK,
    OTHER_GROUP,
    RESTORED,
    TIMEOUT_S,
    Scripted,
    elected,
    following,
    founding,
    leading,
    listing,
    members_of,
    on_disk,
)

HASHES = ((2, 1234),)


@pytest.mark.parametrize(
    ("make", "role"),
    [
        (leading, "leader"),
        (following, "follower"),
        (Scripted, "candidate"),
        (lambda: following(on_disk("bcd")), "learner"),
        (lambda: Scripted(EMPTY), "founding"),
        (founding, "founding"),
        (lambda: following(EMPTY), "joining"),
        (lambda: Scripted(member=NEW_DISK), "joining"),
    ],
)
def test_member_names_its_role(make, role):
    assert make().core.role == role


def test_follower_knows_who_leads_and_who_is_missing_but_not_how_far_they_are():
    follower = following(on_disk("abcdef"))
    for node in "bcde":
        follower.path_changed(node, 1)
    follower.path_changed("d", 0)
    follower.core.apart = frozenset("e")
    missing = ("missing", None)
    assert follower.core.members() == {"b": ("leader", None), "c": ("follower", None), "d": missing, "e": missing, "f": missing}


def test_leader_knows_the_condition_of_each_member_and_how_many_entries_it_lacks():
    leader = leading("abcd", learners="ef")
    for node in "bcdef":
        leader.path_changed(node, 1)
    leader.path_changed("f", 0)
    leader.propose()
    leader.acknowledge("b", 4)
    leader.acknowledge("c", 3, is_stalled=True)
    leader.acknowledge("d", 0, member=NEW_DISK)
    assert leader.core.members() == {
        "b": ("follower", 0),
        "c": ("stalled", 1),
        "d": ("joining", 4),
        "e": ("learner", 1),
        "f": ("missing", 1),
    }


def test_standing_is_unknown_without_a_leader_or_before_the_first_commit():
    assert Scripted().core.standing(0.0) is None
    assert following(EMPTY).core.standing(0.0) is None


def test_standing_changes_with_the_members_and_not_with_each_write():
    follower = following()
    before = follower.core.standing(follower.now)
    follower.append(terms=[1], commit=3)
    assert follower.core.standing(follower.now) == before
    follower.append((3, 1), entries=(listing(4, 1, members_of("abcd")),))
    assert follower.core.standing(follower.now) not in (before, None)


def test_group_has_no_identity_and_no_committed_voters_before_its_founding_ends():
    core = founding(RESTORED).core
    assert (core.founding, core.committed_peers, core.lineage) == (Members(), (), RESTORED.members)


def test_founded_group_has_the_lineage_of_its_log():
    assert Scripted(on_disk(applied=0)).core.lineage == members_of("abc")


# --- problems


def test_member_reports_a_missing_majority_when_the_others_have_had_a_timeout_to_answer():
    member = Scripted()
    assert member.problem() is None
    member.run(0.9 * ELECTION_S)
    assert member.problem() is None
    member.run(0.2 * ELECTION_S)
    assert member.problem() == "no_majority"


def test_empty_member_takes_the_size_of_a_majority_from_its_configuration():
    member = Scripted(EMPTY)
    member.run(1.1 * ELECTION_S)
    member.answer_hello("b", last_index=2, last_term=1)
    assert member.problem() == "no_majority"


@pytest.mark.parametrize("pause", ["leader", "silence"])
def test_each_search_for_a_leader_begins_without_the_answers_and_the_time_of_the_last_one(pause):
    member = Scripted()
    member.run(TIMEOUT_S)
    member.answer_hello("b", group=OTHER_GROUP)
    member.answer_hello("c", group=OTHER_GROUP)
    assert member.problem() == "mismatch"
    if pause == "leader":
        member.append()
        member.path_changed("b", 0)
    else:
        member.core.set_split(True, member.now)
        member.core.set_split(False, member.now)
    member.run(ELECTION_S / 2)
    assert member.problem() is None


def test_empty_member_reports_at_once_that_it_waits_for_the_founding_until_it_has_a_leader():
    member = Scripted(EMPTY)
    assert member.problem() == "founding"
    member.append()
    assert member.problem() is None


# --- hashes


def test_leader_tells_its_hashes_to_the_nodes_that_understand_them():
    leader = elected()
    leader.hello("d")
    leader.acknowledge("b", 3, version=1)
    leader.acknowledge("d", 3)
    assert [(node, message.hashes) for node, message in leader.core.hashes(HASHES)] == [("d", HASHES)]


@pytest.mark.parametrize(("stored", "nodes"), [(on_disk(), "bc"), (on_disk(version=1), ""), (on_disk("bcd"), "")])
def test_only_a_voter_of_an_updated_group_tells_its_hashes_to_the_other_voters(stored, nodes):
    assert [node for node, _ in following(stored).core.hashes(HASHES)] == list(nodes)
