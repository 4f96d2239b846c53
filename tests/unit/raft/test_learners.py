"""Which nodes a leader sends its log to, and when it lists one of them as a voter."""

import pytest

from majula.errors import Conflict, LimitReached, Unavailable
from majula.raft import leader as leader_module
from majula.raft import membership
from majula.raft.leader import COMMIT_S
from majula.raft.messages import VERSION, Append, HelloAnswer, VoteRequest
from tests.unit.raft.scripted import (
    ELECTION_S,
    HEARTBEAT_S,
    IDS,
    NEW_DISK,
    OTHER_GROUP,
    elected,
    following,
    leading,
    on_disk,
    only,
    receivers,
)


def change(leader, node, *, is_voter):
    index = leader.core.change_members(node, leader.now, is_voter=is_voter)
    leader.turn()
    return index


# --- who gets the log


@pytest.mark.parametrize(
    ("hello", "is_welcome"),
    [
        ({}, True),
        ({"group": 0, "is_learner": True}, True),
        ({"group": 0}, False),
        ({"group": OTHER_GROUP, "is_learner": True}, False),
    ],
    ids=["of this group", "empty learner", "empty stranger", "of another group"],
)
def test_every_hello_is_answered_but_only_a_learner_gets_the_log(hello, is_welcome):
    leader = leading()
    sent = leader.hello("d", **hello)
    assert receivers(HelloAnswer, sent) == "d"
    probes = [(node, message.previous_index, message.entries) for node, message in only(Append, sent)]
    assert (probes, leader.core.ignored) == (([("d", 3, ())], 0) if is_welcome else ([], 1))


def test_voter_that_says_hello_hears_the_leader_at_once_and_keeps_its_acknowledgements():
    leader = leading()
    assert receivers(Append, leader.hello("b")) == "b"
    assert receivers(Append, leader.hello("c", group=0)) == "c"
    assert (leader.core.durable(3), leader.core.ignored) == (3, 0)


def test_leader_takes_a_limited_number_of_learners(monkeypatch):
    monkeypatch.setattr(leader_module, "MAX_LEARNERS", 4)
    leader = leading()
    assert [receivers(Append, leader.hello(node)) for node in "def"] == ["d", "e", ""]


def test_leader_forgets_a_learner_that_is_silent_for_long_but_never_a_voter():
    leader = leading(learners="de")
    leader.run_answered(9.5 * ELECTION_S, "be", 3)
    assert list(leader.core.members()) == list("bcde")
    leader.run_answered(ELECTION_S, "be", 3)
    assert receivers(Append, leader.run(HEARTBEAT_S)) == "bce"


# --- learners with a later term


@pytest.mark.parametrize(
    ("node", "changes", "term"),
    [("d", {}, 3), ("d", {"group": OTHER_GROUP}, 2), ("e", {}, 2)],
    ids=["learner", "of another group", "stranger"],
)
def test_leader_that_keeps_its_majority_begins_the_next_term_for_a_learner_that_stays_ahead(node, changes, term):
    leader = leading(learners="d")
    for _ in range(3):
        leader.acknowledge(node, 0, term=9, **changes)
        assert (leader.core.is_leader, leader.core.term) == (True, 2)
        leader.run_answered(1.1 * ELECTION_S, "bc", 3)
    leader.acknowledge(node, 0, term=9, **changes)
    assert (leader.core.is_leader, leader.core.term) == (term == 2, term)


def test_followers_are_asked_to_vote_in_that_term_although_they_hear_the_leader():
    leader = leading(learners="d")
    leader.acknowledge("d", 0, term=9)
    leader.run_answered(3.1 * ELECTION_S, "bc", 3)
    requests = only(VoteRequest, leader.acknowledge("d", 0, term=9))
    assert [(node, request.is_handed_over) for node, request in requests] == [("b", True), ("c", True)]


def test_learner_does_not_change_the_term_of_a_follower():
    follower = following()
    follower.acknowledge("d", 0, term=9)
    assert (follower.core.term, follower.core.leader) == (1, "b")


# --- changes of the voters


@pytest.mark.parametrize(("node", "is_voter"), [("b", True), ("d", False)])
def test_change_that_is_already_made_adds_no_entry(node, is_voter):
    leader = leading(learners="d")
    assert change(leader, node, is_voter=is_voter) == 0
    assert leader.core.propose(b"x", leader.now) == 4


def test_new_leader_waits_one_timeout_for_the_first_answer_of_each_voter_before_a_change():
    leader = elected()
    leader.run_answered(0.9 * ELECTION_S, "b", 3)
    with pytest.raises(Unavailable, match="which members are alive"):
        change(leader, "c", is_voter=False)
    leader.run_answered(0.2 * ELECTION_S, "b", 3)
    assert change(leader, "c", is_voter=False) == 4


def test_learner_that_has_only_said_hello_is_neither_added_nor_taken_for_an_older_version():
    leader = leading()
    leader.hello("d")
    with pytest.raises(Unavailable, match="does not answer"):
        change(leader, "d", is_voter=True)
    assert leader.core.older_nodes() == []


def test_learner_is_added_when_it_has_what_was_committed_at_the_last_heartbeat():
    leader = leading(learners="d")
    leader.propose()
    leader.acknowledge("b", 4)
    leader.run(HEARTBEAT_S)
    leader.propose()
    leader.acknowledge("b", 5)
    with pytest.raises(Unavailable, match="catching up"):
        change(leader, "d", is_voter=True)
    leader.acknowledge("d", 4)
    assert change(leader, "d", is_voter=True) == 6


def test_learner_is_not_added_before_it_has_the_present_list_of_members():
    leader = leading(learners="de")
    index = change(leader, "d", is_voter=True)
    for node in "bc":
        leader.acknowledge(node, index)
    with pytest.raises(Unavailable, match="catching up"):
        change(leader, "e", is_voter=True)


def test_group_has_a_limited_number_of_voters(monkeypatch):
    monkeypatch.setattr(membership, "MAX_MEMBERS", 3)
    with pytest.raises(LimitReached):
        change(leading(learners="d"), "d", is_voter=True)


def test_members_hear_at_once_that_a_change_is_committed_but_not_of_the_commits_before_it():
    leader = leading(learners="d")
    leader.run(2 * COMMIT_S)
    leader.propose()
    leader.run(COMMIT_S)
    change(leader, "d", is_voter=True)
    leader.acknowledge("b", 5)
    assert leader.acknowledge("c", 4) == []
    assert leader.applied == [3, 4]
    assert [(node, message.commit) for node, message in leader.acknowledge("c", 5)] == [("b", 5), ("c", 5), ("d", 5)]


# --- readmission


def test_newcomer_is_readmitted_when_it_has_all_that_is_committed():
    leader = leading()
    leader.acknowledge("c", 2, member=NEW_DISK)
    assert leader.core.founding.ids["c"] == IDS["c"]
    leader.acknowledge("c", 3, member=NEW_DISK)
    assert leader.core.founding.ids["c"] == NEW_DISK


def test_newcomer_is_not_readmitted_before_the_leader_knows_what_is_committed():
    leader = elected()
    leader.acknowledge("b", 2)
    leader.acknowledge("c", 3, member=NEW_DISK)
    assert not leader.core.is_changing_members


def test_newcomers_are_readmitted_one_at_a_time():
    leader = leading("abcde")
    leader.acknowledge("d", 3, member=NEW_DISK)
    leader.acknowledge("e", 3, member=NEW_DISK + 1)
    assert leader.core.founding.ids["e"] == IDS["e"]
    for node in "bc":
        leader.acknowledge(node, 4)
    leader.acknowledge("e", 4, member=NEW_DISK + 1)
    assert leader.core.founding.ids["e"] == NEW_DISK + 1


# --- versions


def test_log_records_once_that_all_voters_are_updated():
    leader = leading(learners="d", version=1)
    leader.acknowledge("c", 3, version=1)
    leader.acknowledge("d", 3, version=1)
    leader.run(HEARTBEAT_S)
    assert (leader.core.founding.version, leader.core.older_nodes()) == (1, ["c", "d"])

    leader.acknowledge("c", 3)
    leader.run(HEARTBEAT_S)
    leader.run_answered(2 * HEARTBEAT_S, "bc", 4)
    assert (leader.core.founding.version, leader.core.older_nodes()) == (VERSION, ["d"])
    assert leader.core.propose(b"x", leader.now) == 5


def test_version_is_not_recorded_before_the_first_commit_of_a_leader():
    leader = elected(on_disk(version=1))
    leader.run_answered(2 * HEARTBEAT_S, "bc", 2)
    assert leader.core.founding.version == 1


def test_version_is_not_recorded_during_a_change_of_members_or_a_handover():
    changing = leading(learners="d", version=1)
    change(changing, "d", is_voter=True)
    handing_over = leading(version=1)
    assert handing_over.core.hand_over(0.0)
    for leader in (changing, handing_over):
        leader.run(HEARTBEAT_S)
        assert leader.core.founding.version == 1


@pytest.mark.parametrize(("version", "older"), [(1, ["c"]), (VERSION, [])])
def test_voter_that_has_not_answered_may_be_older_unless_the_log_says_otherwise(version, older):
    leader = elected(on_disk(version=version))
    leader.acknowledge("b", 3)
    assert leader.core.older_nodes() == older


def test_change_needs_more_than_half_of_the_new_voters_alive():
    leader = leading("abcde")
    for node in "de":
        leader.path_changed(node, 0)
    with pytest.raises(Conflict, match=r"no living majority.* d, e$"):
        change(leader, "b", is_voter=False)
    assert change(leader, "e", is_voter=False) == 4
