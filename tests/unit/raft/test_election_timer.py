"""When a member campaigns, and which members never do."""

import pytest

from majula.raft.elections import SOON_S
from majula.raft.messages import Campaign, Hello, VoteRequest
from tests.unit.raft.scripted import (
    ELECTION_S,
    HEARTBEAT_S,
    NEW_DISK,
    TIMEOUT_S,
    Scripted,
    campaigning,
    following,
    leading,
    on_disk,
    only,
    receivers,
    snapshot_at,
)

QUICK_RETRY_S = round(0.75 * HEARTBEAT_S, 6)


def test_silent_leader_is_followed_by_three_quick_pre_votes_and_then_by_one_for_each_timeout():
    member = following()
    member.run(1)
    member.append()
    delays = [member.next_pre_vote_s() for _ in range(6)]
    assert delays == [TIMEOUT_S, QUICK_RETRY_S, QUICK_RETRY_S, QUICK_RETRY_S, TIMEOUT_S, TIMEOUT_S]
    assert member.core.leader == ""

    member.append()
    assert [member.next_pre_vote_s() for _ in range(2)] == [TIMEOUT_S, QUICK_RETRY_S]


def test_member_whose_timer_fires_late_waits_for_a_heartbeat_but_only_once():
    member = following()
    assert member.fire_at(10) == []
    assert member.core.next_deadline() == 10 + HEARTBEAT_S
    assert receivers(VoteRequest, member.fire_at(20)) == "bc"

    member.append()
    assert member.fire_at(30) == []


@pytest.mark.parametrize(
    ("node", "life", "leader", "delay_s"),
    [("b", 0, "", SOON_S / 2), ("b", 2, "", SOON_S / 2), ("b", 1, "b", TIMEOUT_S), ("c", 0, "b", TIMEOUT_S)],
    ids=["leader is gone", "leader has restarted", "leader is the same", "follower is gone"],
)
def test_follower_does_not_wait_for_a_leader_that_has_ended(node, life, leader, delay_s):
    member = following()
    member.path_changed("b", 1)
    member.path_changed(node, life)
    assert member.core.leader == leader
    assert member.next_pre_vote_s() == delay_s


def test_lost_pre_vote_is_repeated_after_a_delay_that_doubles_up_to_the_timeout():
    member = Scripted()
    delays = []
    for _ in range(7):
        delays.append(member.next_pre_vote_s())
        for node in "bc":
            member.grant_pre_vote(node, is_granted=False)
    assert delays == [TIMEOUT_S, SOON_S, 2 * SOON_S, 4 * SOON_S, 8 * SOON_S, ELECTION_S / 2, ELECTION_S / 2]


@pytest.mark.parametrize(("lives", "delay_s"), [([], TIMEOUT_S), ([0], SOON_S / 2), ([0, 1], TIMEOUT_S)])
def test_candidate_waits_only_for_the_votes_of_members_that_it_can_reach(lives, delay_s):
    candidate = campaigning()
    for life in lives:
        candidate.path_changed("b", life)
    candidate.grant("c", is_granted=False)
    assert candidate.next_pre_vote_s() == delay_s


@pytest.mark.parametrize(("asked_at", "delay_s"), [(TIMEOUT_S - 0.01, 2 * SOON_S), (0.0, TIMEOUT_S)])
def test_member_that_grants_a_pre_vote_leaves_the_candidate_time_to_campaign(asked_at, delay_s):
    voter = Scripted()
    voter.run(asked_at)
    voter.receive("c", VoteRequest, 2, 1, term=2, is_pre_vote=True)
    assert voter.next_pre_vote_s() == delay_s


@pytest.mark.parametrize(
    ("make", "asked_at", "last_index", "term", "delay_s"),
    [(following, 1.1, 1, 2, SOON_S / 2), (following, 0.9, 1, 2, 0.6), (following, 1.1, 2, 1, 0.4), (Scripted, 1.1, 1, 2, 0.4)],
    ids=["both miss the leader", "it hears the leader", "the log is not the reason", "it has had no leader"],
)
def test_member_campaigns_early_if_one_with_a_shorter_log_misses_the_leader_too(make, asked_at, last_index, term, delay_s):
    voter = make()
    voter.run(asked_at)
    voter.receive("c", VoteRequest, last_index, 1, term=term, is_pre_vote=True)
    assert voter.next_pre_vote_s() == delay_s


@pytest.mark.parametrize("part", ["voter", "candidate"])
def test_election_gets_a_whole_timeout_and_the_time_of_two_writes(part):
    member = following()
    member.holds_writes = True
    for previous, sync_s in ((2, 0.3), (3, 0.2), (4, 0.4)):
        member.append((previous, 1), [1])
        member.run(sync_s)
        member.finish_write()
    member.holds_writes = False

    if part == "voter":
        member.receive("c", VoteRequest, 5, 1, term=2, is_handed_over=True)
    else:
        member.receive("b", Campaign)
    assert member.next_pre_vote_s() == pytest.approx(TIMEOUT_S + 2 * 0.2)


def test_deposed_leader_leaves_its_successor_a_whole_timeout():
    leader = leading()
    leader.run_answered(3, "bc", 3)
    leader.acknowledge("b", 0, term=3)
    assert leader.next_pre_vote_s() == TIMEOUT_S


def test_member_without_a_leader_says_hello_once_in_each_heartbeat():
    member = Scripted()
    assert receivers(Hello, member.run(0)) == "bc"
    assert member.fire_at(HEARTBEAT_S / 2) == []
    assert receivers(Hello, member.run(HEARTBEAT_S)) == "bc"
    member.append()
    assert member.fire_at(member.now + 2 * HEARTBEAT_S) == []


def test_silent_member_does_nothing_when_its_timer_fires():
    member = Scripted()
    member.core.set_split(True, member.now)
    assert member.fire_at(TIMEOUT_S) == []


# --- who may campaign


def newcomer():
    return following(member=NEW_DISK)


def learner():
    return following(on_disk("bcd"))


def member_of_an_unfinished_founding():
    return following(on_disk(terms=[1], applied=0))


def outvoted_member():
    member = following()
    member.core.is_outvoted = True
    return member


def member_that_installs_a_snapshot():
    member = following()
    assert member.core.accepts("b", snapshot_at(9), member.now)
    return member


def member_with_a_stalled_disk():
    member = following()
    member.holds_writes = True
    member.append(terms=[1])
    member.run(1.1 * ELECTION_S)
    return member


@pytest.mark.parametrize(
    "make",
    [
        newcomer,
        learner,
        member_of_an_unfinished_founding,
        outvoted_member,
        member_that_installs_a_snapshot,
        member_with_a_stalled_disk,
    ],
)
def test_member_that_must_not_lead_campaigns_neither_on_request_nor_after_a_timeout(make):
    member = make()
    assert member.core.leader == "b"
    sent = member.receive("b", Campaign) + member.run(3 * TIMEOUT_S)
    assert (only(VoteRequest, sent), member.core.term, member.core.leader) == ([], 1, "")


def test_only_the_leader_of_the_present_term_can_ask_a_member_to_take_over():
    member = following()
    assert member.receive("c", Campaign) == member.receive("b", Campaign, term=0) == []
    requests = only(VoteRequest, member.receive("b", Campaign))
    assert [(node, request.term, request.is_handed_over) for node, request in requests] == [("b", 2, True), ("c", 2, True)]
