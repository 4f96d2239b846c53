"""The votes that a member gives, and those that a candidate counts."""

import pytest
from msgspec.structs import replace

from majula.raft.messages import Vote, VoteRequest
from tests.unit.raft.scripted import (
    ELECTION_S,
    EMPTY,
    NEW_DISK,
    Scripted,
    campaigning,
    following,
    leading,
    on_disk,
    only,
    receivers,
)


def is_granted(sent):
    ((_, vote),) = only(Vote, sent)
    return vote.is_granted


# --- as a voter


@pytest.mark.parametrize("is_pre_vote", [False, True])
@pytest.mark.parametrize(
    ("last_index", "last_term", "expected"),
    [(3, 2, True), (4, 2, True), (2, 3, True), (2, 2, False), (9, 1, False)],
    ids=["equal", "longer", "later term", "shorter", "earlier term"],
)
def test_member_votes_only_for_a_log_that_is_as_recent_as_its_own(last_index, last_term, expected, is_pre_vote):
    voter = Scripted(on_disk(terms=(1, 1, 2)))
    assert is_granted(voter.receive("c", VoteRequest, last_index, last_term, is_pre_vote, term=4)) == expected


@pytest.mark.parametrize(("term", "is_pre_vote"), [(1, False), (1, True), (2, True)])
def test_member_refuses_a_candidate_whose_term_is_over(term, is_pre_vote):
    voter = Scripted(on_disk(terms=(1, 2)))
    assert not is_granted(voter.receive("c", VoteRequest, 9, 2, is_pre_vote, term=term))


def test_member_without_a_log_gives_no_vote():
    voter = Scripted(EMPTY)
    assert voter.receive("c", VoteRequest, 9, 1, term=2) == []
    assert voter.core.term == 0


def test_pre_vote_changes_no_term_and_stores_nothing():
    voter = Scripted()
    assert is_granted(voter.receive("c", VoteRequest, 2, 1, term=2, is_pre_vote=True))
    assert (voter.core.term, voter.writes) == (1, [])


def test_vote_waits_for_the_disk_also_when_the_candidate_asks_again():
    voter = Scripted()
    voter.holds_writes = True
    assert voter.receive("c", VoteRequest, 2, 1, term=2) == []
    assert voter.receive("c", VoteRequest, 2, 1, term=2) == []
    assert [(write.term, write.vote) for write in voter.writes] == [(2, "c")]
    assert receivers(Vote, voter.finish_write()) == "cc"


@pytest.mark.parametrize(("candidate", "expected"), [("b", True), ("c", False)])
def test_member_keeps_to_its_vote_after_a_restart(candidate, expected):
    voter = Scripted(replace(on_disk(), term=2, vote="b"))
    assert is_granted(voter.receive(candidate, VoteRequest, 2, 1)) == expected


def test_follower_refuses_pre_votes_until_its_leader_has_been_silent_for_the_timeout():
    voter = following()
    voter.run(0.9 * ELECTION_S)
    assert not is_granted(voter.receive("c", VoteRequest, 2, 1, term=2, is_pre_vote=True))
    voter.run(0.2 * ELECTION_S)
    assert is_granted(voter.receive("c", VoteRequest, 2, 1, term=2, is_pre_vote=True))


def test_leader_refuses_pre_votes_however_long_it_has_led():
    leader = leading()
    leader.run_answered(2 * ELECTION_S, "b", 3)
    assert not is_granted(leader.receive("c", VoteRequest, 3, 2, term=3, is_pre_vote=True))


def test_follower_of_a_working_leader_votes_only_in_a_handover():
    voter = following()
    assert voter.receive("c", VoteRequest, 2, 1, term=2) == []
    assert (voter.core.term, voter.core.leader) == (1, "b")
    assert is_granted(voter.receive("c", VoteRequest, 2, 1, term=2, is_handed_over=True))
    assert (voter.core.term, voter.core.leader) == (2, "")


# --- as a candidate


def test_candidate_begins_its_term_when_a_majority_has_granted_the_pre_vote():
    candidate = Scripted(on_disk("abcde"))
    candidate.next_pre_vote_s()
    assert candidate.grant_pre_vote("b") == candidate.grant_pre_vote("b") == []
    assert candidate.core.term == 1
    assert receivers(VoteRequest, candidate.grant_pre_vote("c")) == "bcde"
    assert candidate.core.term == 2


def test_candidate_asks_for_votes_when_its_own_is_on_disk_and_sends_that_to_nobody():
    candidate = Scripted()
    candidate.next_pre_vote_s()
    candidate.holds_writes = True
    assert candidate.grant_pre_vote("b") == []
    assert [(write.term, write.vote) for write in candidate.writes] == [(2, "a")]
    assert [node for node, _ in candidate.finish_write()] == ["b", "c"]


@pytest.mark.parametrize(
    "changes",
    [{"of_term": 1}, {"is_pre_vote": True}, {"member": NEW_DISK}, {"is_granted": False}],
    ids=["earlier election", "pre-vote", "newcomer", "refusal"],
)
def test_candidate_counts_only_the_votes_that_listed_members_give_in_this_election(changes):
    candidate = campaigning()
    candidate.grant("b", **changes)
    assert candidate.core.role == "candidate"
    candidate.grant("c")
    assert candidate.core.role == "leader"


def test_vote_of_a_term_that_is_over_elects_nobody():
    candidate = campaigning()
    candidate.receive("c", VoteRequest, 2, 1, term=3)
    candidate.grant("b", term=2, of_term=2)
    assert candidate.core.role == "candidate"


def test_pre_vote_for_a_term_that_another_candidate_has_begun_starts_no_election():
    candidate = Scripted()
    candidate.next_pre_vote_s()
    candidate.receive("c", VoteRequest, 2, 1, term=2)
    assert candidate.grant_pre_vote("b", term=1, of_term=2) == []
    assert candidate.core.term == 2


def test_candidate_that_hears_a_leader_counts_no_more_votes():
    candidate = campaigning()
    candidate.append(node="c")
    candidate.grant("b")
    assert candidate.core.leader == "c"


def test_late_vote_does_not_bring_back_a_leader_that_has_stepped_down():
    leader = campaigning()
    leader.grant("b")
    leader.run(2 * ELECTION_S)
    assert leader.core.role == "candidate"
    leader.grant("c")
    assert leader.core.role == "candidate"


def test_election_that_was_given_up_is_not_won_by_a_late_vote():
    candidate = campaigning()
    candidate.path_changed("b", 0)
    candidate.grant("c", is_granted=False)
    candidate.grant("b")
    assert candidate.core.role == "candidate"


def test_vote_that_arrives_after_a_silence_elects_nobody():
    candidate = campaigning()
    candidate.core.set_split(True, candidate.now)
    candidate.core.set_split(False, candidate.now)
    candidate.grant("b")
    assert candidate.core.role == "candidate"


def test_only_voter_leads_at_once_after_a_restart():
    member = Scripted(on_disk("a"), peers="a")
    member.run(0)
    assert (member.core.is_leader, member.core.term) == (True, 2)
