"""To whom a leader hands over, and when."""

import pytest

from majula.raft.core import NotLeader
from majula.raft.messages import Campaign
from majula.raft.syncs import FASTER
from tests.unit.raft.scripted import ELECTION_S, HEARTBEAT_S, NEW_DISK, elected, leading, receivers


def asked(leader, to=""):
    """Begin a handover. Returns the member that is asked at once to take over, or None if the leader refuses."""
    if not leader.core.hand_over(leader.now, to):
        return None
    return receivers(Campaign, leader.turn())


@pytest.mark.parametrize(("ahead", "behind"), ["bc", "cb"])
def test_leader_hands_over_to_the_member_with_the_most_entries(ahead, behind):
    leader = leading()
    leader.propose()
    leader.acknowledge(ahead, 4)
    leader.run(0.1)
    leader.acknowledge(behind, 3)
    assert asked(leader) == ahead


@pytest.mark.parametrize("latest", "bc")
def test_of_members_that_are_equally_far_the_one_that_was_heard_last_takes_over(latest):
    leader = leading()
    leader.run(0.1)
    leader.acknowledge(latest, 3)
    assert asked(leader) == latest


def test_successor_is_asked_once_and_only_when_it_has_the_whole_log():
    leader = leading()
    leader.propose()
    assert asked(leader, "c") == ""
    assert receivers(Campaign, leader.acknowledge("b", 4)) == ""
    assert receivers(Campaign, leader.acknowledge("c", 4)) == "c"
    assert receivers(Campaign, leader.acknowledge("c", 4)) == ""


@pytest.mark.parametrize("fault", ["silent", "unreachable", "stalled", "new disk"])
def test_leader_hands_over_to_a_member_only_while_that_is_sound(fault):
    leader = leading()
    if fault == "silent":
        leader.run_answered(1.1 * ELECTION_S, "b", 3)
    elif fault == "unreachable":
        leader.path_changed("c", 0)
    elif fault == "stalled":
        leader.acknowledge("c", 3, is_stalled=True)
    else:
        leader.acknowledge("c", 0, member=NEW_DISK)
    assert asked(leader, "c") is None

    leader.acknowledge("c", 3)
    assert asked(leader, "c") == "c"


def test_leader_hands_over_to_no_learner_and_to_no_member_that_it_has_not_heard():
    assert asked(leading(learners="d"), "d") is None
    assert asked(elected()) is None


def test_leader_refuses_changes_for_one_timeout_of_a_handover_and_does_not_name_itself():
    leader = leading()
    leader.run_answered(2, "bc", 3)
    assert asked(leader, "b") == "b"
    leader.run_answered(0.9 * ELECTION_S, "bc", 3)
    with pytest.raises(NotLeader) as refusal:
        leader.propose()
    assert refusal.value.detail["leader"] == ""
    with pytest.raises(NotLeader):
        leader.core.change_members("c", leader.now, is_voter=False)

    leader.run_answered(0.1 * ELECTION_S + HEARTBEAT_S, "bc", 3)
    leader.propose()


def test_member_that_has_not_taken_over_is_asked_again_only_if_there_is_no_other():
    leader = leading()
    assert asked(leader, "c") == "c"
    leader.run_answered(2 * ELECTION_S, "bc", 3)
    leader.run(0.01)
    leader.acknowledge("c", 3)
    assert asked(leader) == "b"
    assert asked(leader, "c") == "c"


# --- slow disks


def stalled_leader():
    """A leader that has been writing entry 4 for almost an election timeout. Its heartbeat at 1.2 s notices the stall."""
    leader = leading()
    leader.holds_writes = True
    leader.propose()
    leader.run(0.9 * ELECTION_S)
    return leader


@pytest.mark.parametrize(
    ("answer", "is_handed_over"),
    [
        ({"match": 4, "sync_ms": 1_100 // FASTER}, True),
        ({"match": 4, "sync_ms": 1_300 // FASTER}, False),
        ({"match": 3}, False),
    ],
    ids=["much faster", "somewhat faster", "has not written the entry"],
)
def test_leader_with_a_stalled_disk_hands_over_only_if_a_majority_has_proven_much_faster(answer, is_handed_over):
    leader = stalled_leader()
    leader.acknowledge("b", 4)
    leader.acknowledge("c", **answer)
    assert bool(receivers(Campaign, leader.run(0.4))) == is_handed_over


def test_stalled_disk_does_not_redirect_a_handover_that_is_under_way():
    leader = stalled_leader()
    for node in "bc":
        leader.acknowledge(node, 4)
    assert asked(leader, "c") == "c"
    assert receivers(Campaign, leader.run(0.4)) == ""
