"""What a leader sends to each member, when it commits, and when it steps down."""

import pytest

from majula.errors import Overloaded
from majula.raft import leader as leader_module
from majula.raft.core import NotLeader
from majula.raft.leader import COMMIT_S, MESSAGE_BYTES
from majula.raft.messages import COMMAND, Append, Entry
from majula.raft.progress import FLIGHT_BYTES
from tests.unit.raft.scripted import (
    ELECTION_S,
    GROUP,
    HEARTBEAT_S,
    IDS,
    NEW_DISK,
    Scripted,
    elected,
    following,
    leading,
    on_disk,
    only,
    receivers,
)

WINDOW = FLIGHT_BYTES // MESSAGE_BYTES
LARGE = bytes(MESSAGE_BYTES)


def indexes_for(node, sent):
    """For each message to this node, the indexes of its entries."""
    return [[entry.index for entry in message.entries] for to, message in only(Append, sent) if to == node]


def commits(sent):
    return [(node, message.commit) for node, message in only(Append, sent)]


def idle():
    """A leader whose members know of all commits."""
    leader = leading()
    leader.run(2 * COMMIT_S)
    return leader


def with_open_proposals(count):
    """A leader that has sent so many entries. They have waited too long for a commit to make a member a spare."""
    leader = idle()
    for _ in range(count):
        leader.propose()
    leader.run(COMMIT_S)
    return leader


# --- replication


def test_leader_sends_one_message_at_a_time_until_it_knows_where_a_log_fits():
    leader = elected(on_disk(terms=(1, 1, 1, 1, 1)))
    assert leader.propose() == []
    assert indexes_for("b", leader.reject("b", 5, last=2)) == [[3, 4, 5, 6, 7]]
    assert leader.propose() == []
    assert indexes_for("b", leader.acknowledge("b", 2)) == [[8]]
    assert indexes_for("b", leader.propose()) == [[9]]


def test_leader_steps_back_at_least_one_entry_for_a_rejection_and_ignores_its_repetition():
    leader = elected(on_disk(terms=(1, 1, 1, 1, 1)))
    assert indexes_for("b", leader.reject("b", 5, last=9)) == [[5, 6]]
    assert leader.reject("b", 5, last=0) == []


def test_leader_retransmits_from_the_first_lost_entry_and_never_what_was_acknowledged():
    leader = leading()
    for _ in range(3):
        leader.propose()
    assert leader.reject("b", 3, last=0) == []
    assert indexes_for("b", leader.reject("b", 5, last=1)) == [[4, 5, 6]]


def test_member_that_rejects_what_it_has_acknowledged_no_longer_counts_for_that():
    leader = leading()
    assert indexes_for("b", leader.reject("b", 3, last=1)) == [[2, 3]]
    assert leader.core.durable(3) == 2


def test_member_that_has_more_than_the_leader_has_sent_it_does_not_get_that_again():
    leader = elected()
    leader.propose()
    leader.propose()
    assert indexes_for("b", leader.acknowledge("b", 4)) == [[5]]


def test_each_acknowledgement_opens_the_window_by_what_it_acknowledges():
    leader = leading()
    sent = [message for _ in range(WINDOW + 5) for message in leader.propose(LARGE)]
    assert len(indexes_for("b", sent)) == WINDOW
    assert indexes_for("b", leader.acknowledge("b", 5)) == [[WINDOW + 4], [WINDOW + 5]]


def test_member_whose_path_has_changed_is_probed_and_then_has_a_whole_window():
    leader = leading()
    for _ in range(2 * WINDOW + 5):
        leader.propose(LARGE)
    assert indexes_for("b", leader.path_changed("b", 2)) == [[WINDOW + 4]]
    assert len(indexes_for("b", leader.acknowledge("b", WINDOW + 4))) == WINDOW


def test_member_whose_path_has_changed_hears_the_leader_at_once():
    leader = leading()
    assert receivers(Append, leader.path_changed("b", 2)) == "b"
    assert leader.path_changed("stranger", 1) == []


def test_members_that_are_equally_far_get_the_same_message_object():
    (_, first), (_, second) = leading().propose()
    assert first is second


def test_messages_can_be_taken_before_the_write():
    leader = leading()
    leader.core.propose(b"x", leader.now)
    assert receivers(Append, leader.core.take_messages()) == "bc"
    assert leader.turn() == []


# --- commits


@pytest.mark.parametrize(
    ("node", "changes"),
    [("b", {"term": 1}), ("b", {"member": NEW_DISK}), ("b", {"match": 5}), ("d", {}), ("e", {})],
    ids=["earlier term", "newcomer", "beyond the log", "learner", "stranger"],
)
def test_only_the_acknowledgement_of_a_voter_in_this_term_commits(node, changes):
    leader = leading(learners="d")
    leader.propose()
    leader.acknowledge(node, **{"match": 4} | changes)
    assert (leader.applied, leader.core.durable(4)) == ([3], 1)
    leader.acknowledge("c", 4)
    assert leader.applied == [3, 4]


def test_leader_counts_for_a_commit_when_its_own_write_has_finished():
    leader = leading()
    leader.holds_writes = True
    leader.propose()
    leader.acknowledge("b", 4)
    assert (leader.applied, leader.core.durable(4)) == ([3], 1)
    leader.finish_write()
    assert (leader.applied, leader.core.durable(4)) == ([3, 4], 2)


def test_late_acknowledgement_takes_nothing_back():
    leader = leading()
    leader.acknowledge("b", 1)
    assert leader.core.durable(3) == 3


def test_commit_stays_when_a_member_that_had_the_entry_loses_its_disk():
    leader = leading()
    leader.propose()
    leader.acknowledge("b", 4)
    leader.acknowledge("b", 0, member=NEW_DISK)
    assert leader.core.durable(4) == 1
    assert commits(leader.propose())[-1][1] == 4
    assert commits(leader.run(HEARTBEAT_S))[-1][1] == 4


def test_members_hear_of_a_commit_after_a_short_delay_and_only_once():
    leader = with_open_proposals(1)
    assert leader.acknowledge("b", 4) == leader.run(0.9 * COMMIT_S) == []
    assert commits(leader.run(0.2 * COMMIT_S)) == [("b", 4), ("c", 4)]
    assert leader.run(5 * COMMIT_S) == []


def test_commit_that_a_heartbeat_has_carried_needs_no_message_of_its_own():
    leader = with_open_proposals(1)
    leader.acknowledge("b", 4)
    assert commits(leader.path_changed("b", 2)) == [("b", 4)]
    assert commits(leader.run(2 * COMMIT_S)) == [("c", 4)]


def test_commit_that_entries_have_carried_needs_no_message_of_its_own():
    leader = with_open_proposals(1)
    leader.acknowledge("b", 4)
    assert commits(leader.propose()) == [("b", 4), ("c", 4)]
    assert leader.run(2 * COMMIT_S) == []


def test_later_commit_does_not_postpone_the_news_of_an_earlier_one():
    leader = with_open_proposals(2)
    leader.acknowledge("b", 4)
    leader.run(0.6 * COMMIT_S)
    leader.acknowledge("b", 5)
    assert commits(leader.run(0.6 * COMMIT_S)) == [("b", 5), ("c", 5)]


def test_commit_after_the_last_entries_is_told_one_delay_later():
    leader = with_open_proposals(1)
    leader.acknowledge("b", 4)
    leader.propose()
    leader.run(0.5 * COMMIT_S)
    leader.acknowledge("b", 5)
    assert leader.run(1.4 * COMMIT_S) == []
    assert commits(leader.run(0.2 * COMMIT_S)) == [("b", 5), ("c", 5)]


def test_uncommitted_entries_of_earlier_terms_count_for_the_limit_of_proposals(monkeypatch):
    monkeypatch.setattr(leader_module, "UNCOMMITTED_BYTES", 3)
    leader = elected(on_disk(terms=(1, 1, 1, 1)))
    leader.propose()
    with pytest.raises(Overloaded):
        leader.propose()
    leader.acknowledge("b", 5)
    leader.propose()


# --- the end of a leadership


def test_idle_leader_sends_each_member_one_heartbeat_in_each_period():
    leader = idle()
    assert receivers(Append, leader.run(3 * HEARTBEAT_S)) == "bcbcbc"


@pytest.mark.parametrize(("answering", "role"), [("bc", "leader"), ("b", "candidate"), ("bf", "candidate")])
def test_leader_steps_down_unless_a_majority_of_the_voters_answers(answering, role):
    leader = leading("abcde", learners="f")
    leader.run_answered(ELECTION_S + HEARTBEAT_S, answering, 3)
    assert leader.core.role == role


def test_leader_that_stood_still_gives_the_members_a_whole_timeout_to_answer():
    leader = leading()
    leader.fire_at(10)
    leader.run(ELECTION_S - 0.01)
    assert leader.core.is_leader
    leader.run(HEARTBEAT_S)
    assert not leader.core.is_leader


def test_deposed_leader_fails_its_proposal_before_it_applies_the_entry_that_has_replaced_it():
    leader = leading()
    index = leader.core.propose(b"own", leader.now)
    leader.turn()
    replacement = Entry(index, 3, COMMAND, b"other")
    leader.core.receive("b", Append(GROUP, IDS["b"], 3, index - 1, 2, index, 0, (replacement,)), leader.now)
    steps = [(ready.superseded, ready.committed) for ready in iter(leader.core.take, None)]
    assert steps == [((index,), ()), ((), (replacement,))]


@pytest.mark.parametrize(("begin", "failed"), [(Scripted.read, ([b"x"], [])), (Scripted.propose, ([], [4]))])
def test_leader_that_falls_silent_fails_its_open_request_at_once(begin, failed):
    leader = leading()
    begin(leader, b"x")
    leader.core.set_split(True, leader.now)
    leader.turn()
    assert (leader.lost, leader.superseded) == failed


@pytest.mark.parametrize(("make", "named"), [(following, "b"), (Scripted, "")])
def test_member_that_does_not_lead_refuses_every_request_and_names_the_leader(make, named):
    core = make().core
    requests = (
        lambda: core.propose(b"x", 0.0),
        lambda: core.read("x", 0.0),
        lambda: core.change_members("c", 0.0, is_voter=False),
    )
    for request in requests:
        with pytest.raises(NotLeader) as refusal:
            request()
        assert refusal.value.detail == {"leader": named, "term": 1}
    assert (core.hand_over(0.0), core.durable(1), core.older_nodes()) == (False, 0, [])
