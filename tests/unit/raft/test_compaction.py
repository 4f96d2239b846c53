"""When entries leave the log, which members then need a snapshot, and how a follower installs one."""

import pytest

from majula.raft import log
from majula.raft.messages import VERSION, Append, AppendAnswer, Members
from tests.unit.raft.scripted import (
    EMPTY,
    GROUP,
    HEARTBEAT_S,
    NEW_DISK,
    OTHER_GROUP,
    RESTORED,
    Scripted,
    campaigning,
    following,
    founding,
    leading,
    listing,
    members_of,
    on_disk,
    only,
    snapshot_at,
)


@pytest.fixture(autouse=True)
def short_log(monkeypatch):
    """A log with more than four entries is cut down to two."""
    monkeypatch.setattr(log, "KEEP_ENTRIES", 2)


def write(leader, count, nodes="b"):
    """Commit so many commands with the help of these nodes."""
    for _ in range(count):
        index = leader.core.propose(b"x", leader.now)
        leader.turn()
        for node in nodes:
            leader.acknowledge(node, index)


# --- the leader


def test_member_that_rejects_the_start_of_the_log_is_named_once_for_a_snapshot():
    leader = leading()
    leader.path_changed("c", 0)
    write(leader, 8)
    before = leader.core.first_index - 1
    assert before == 9
    heartbeats = dict(only(Append, leader.run(HEARTBEAT_S)))
    assert (heartbeats["c"].previous_index, heartbeats["c"].previous_term, heartbeats["c"].entries) == (before, 2, ())

    leader.acknowledge("c", 3)
    assert leader.snapshot_for == []
    leader.reject("c", before, last=3)
    leader.run(HEARTBEAT_S)
    assert leader.snapshot_for == ["c"]


def test_removed_member_gets_no_snapshot():
    leader = leading()
    write(leader, 8)
    leader.core.receive("c", AppendAnswer(GROUP, NEW_DISK, 2, match=0, round=0, rejected=9, version=VERSION), leader.now)
    leader.core.change_members("c", leader.now, is_voter=False)
    leader.turn()
    assert leader.snapshot_for == []


@pytest.mark.parametrize("end", ["installed", "unreachable", "removed"])
def test_log_is_kept_for_a_member_that_gets_a_snapshot_until_it_no_longer_needs_that(end):
    leader = leading()
    leader.core.snapshot("c")
    leader.path_changed("c", 1)
    leader.acknowledge("c", 2, member=NEW_DISK)
    write(leader, 8)
    assert leader.core.first_index == 4

    if end == "installed":
        leader.acknowledge("c", 3)
    elif end == "unreachable":
        leader.path_changed("c", 0)
    else:
        leader.core.change_members("c", leader.now, is_voter=False)
    write(leader, 1)
    assert leader.core.first_index > 9


def test_log_is_kept_from_the_oldest_snapshot_that_is_under_way():
    leader = leading(learners="d")
    leader.core.snapshot("c")
    write(leader, 1)
    leader.core.snapshot("d")
    write(leader, 8)
    assert leader.core.first_index == 4


def test_snapshot_for_no_member_keeps_no_entries():
    leader = leading()
    leader.core.snapshot()
    write(leader, 8)
    assert leader.core.first_index == 10


def test_snapshot_describes_the_applied_state_and_not_the_end_of_the_log():
    follower = following()
    follower.append(entries=(listing(3, 2, members_of("abcd")),), term=2)
    header = follower.core.snapshot("c")
    assert (header.term, header.index, header.index_term, header.members) == (2, 2, 1, members_of("abc"))


def test_snapshot_of_a_restored_founder_lists_no_members_yet():
    header = founding(RESTORED).core.snapshot("b")
    assert (header.index, header.members) == (50, Members(predecessors=(OTHER_GROUP,)))


# --- the follower


def test_entries_stay_in_the_log_until_they_are_applied_and_written():
    follower = following()
    follower.append(terms=[1] * 8)
    assert follower.core.first_index == 3
    follower.holds_writes = True
    follower.append((10, 1), [1] * 8, commit=18)
    assert (follower.applied[-1], follower.core.first_index) == (18, 11)


@pytest.mark.parametrize(
    ("node", "snapshot", "is_accepted"),
    [
        ("b", snapshot_at(9), True),
        ("c", snapshot_at(4, term=2), True),
        ("b", snapshot_at(4), False),
        ("b", snapshot_at(2, term=2), False),
        ("d", snapshot_at(9), False),
        ("b", snapshot_at(9, group=OTHER_GROUP), False),
    ],
    ids=["ahead", "conflicts with the log", "in the log", "not after the commit", "from a stranger", "of another group"],
)
def test_follower_accepts_only_a_snapshot_of_its_group_that_brings_something_new(node, snapshot, is_accepted):
    follower = following(on_disk(terms=(1, 1, 1, 1)))
    assert follower.core.accepts(node, snapshot, follower.now) == is_accepted


def test_leader_and_silent_member_accept_no_snapshot():
    silent = following()
    silent.core.set_split(True, silent.now)
    assert not silent.core.accepts("b", snapshot_at(9), silent.now)
    assert not leading().core.accepts("b", snapshot_at(9), 0.0)


def test_candidate_that_accepts_a_snapshot_gives_up_its_election():
    candidate = campaigning()
    assert candidate.core.accepts("b", snapshot_at(9), candidate.now)
    candidate.grant("c")
    assert candidate.core.role == "candidate"


def test_follower_stores_and_acknowledges_nothing_until_the_snapshot_is_installed():
    follower = following()
    follower.holds_writes = True
    follower.append(terms=[1])
    follower.append((3, 1), [1])
    snapshot = snapshot_at(9)
    assert follower.core.accepts("b", snapshot, follower.now)
    sent = follower.finish_write() + follower.append((4, 1), [1])
    assert ([answer.match for _, answer in sent], len(follower.writes)) == ([0], 1)

    follower.core.installed(snapshot, follower.now)
    assert [(node, answer.match) for node, answer in follower.turn()] == [("b", 9)]
    follower.append((9, 1), [1], commit=10)
    assert (follower.core.first_index, follower.applied) == (10, [10])


def test_empty_member_takes_the_group_from_a_snapshot_also_without_a_leader():
    member = Scripted(EMPTY)
    snapshot = snapshot_at(9)
    assert member.core.accepts("b", snapshot, member.now)
    member.core.installed(snapshot, member.now)
    assert (member.turn(), member.core.founding) == ([], snapshot.members)


def test_member_learns_the_predecessors_of_the_group_from_the_snapshot_of_a_restored_founder():
    snapshot = founding(RESTORED).core.snapshot()
    member = Scripted(EMPTY)
    assert member.core.accepts("b", snapshot, member.now)
    member.core.installed(snapshot, member.now)
    assert member.core.lineage.predecessors == (OTHER_GROUP,)


def test_only_the_last_accepted_snapshot_continues_the_log():
    follower = following()
    first = snapshot_at(9)
    second = snapshot_at(12)
    assert follower.core.accepts("b", first, follower.now)
    assert follower.core.accepts("b", second, follower.now)
    follower.core.installed(first, follower.now)
    assert follower.turn() == []
    follower.core.installed(second, follower.now)
    assert follower.core.first_index == 13
