"""Large entries take the bulk lane, and heartbeats pass them."""

from majula.raft.lanes import BULK_BYTES, Lanes
from majula.raft.messages import COMMAND, Append, AppendAnswer, Entry


def append(previous, count=0, term=2):
    entries = tuple(Entry(previous + 1 + at, term, COMMAND, b"") for at in range(count))
    return Append(1, 1, term, previous, term, 0, 7, entries)


def answer(match, rejected=None):
    return AppendAnswer(1, 2, 2, match, 7, rejected)


def with_bulk():
    lanes = Lanes()
    assert not lanes.is_bulk("b", append(9, 1), 100)
    assert lanes.is_bulk("b", append(10, 2), BULK_BYTES)
    return lanes


def test_messages_follow_the_bulk_until_the_member_has_all_of_them():
    lanes = with_bulk()
    assert lanes.is_bulk("b", append(12, 1), 100)
    assert not lanes.is_bulk("c", append(12, 1), 100)
    lanes.answered("b", answer(12))
    assert lanes.is_bulk("b", append(13), 100)
    lanes.answered("b", answer(13))
    assert not lanes.is_bulk("b", append(13), 100)


def test_the_twin_of_a_heartbeat_names_the_entry_before_the_bulk():
    assert with_bulk().twin("b", append(12)) == append(10)


def test_a_new_term_or_a_rejection_ends_the_bulk():
    assert not with_bulk().is_bulk("b", append(12, term=3), 100)
    lanes = with_bulk()
    lanes.answered("b", answer(0, rejected=10))
    assert not lanes.is_bulk("b", append(12), 100)


def test_leader_that_goes_back_before_the_bulk_ends_it():
    lanes = with_bulk()
    assert not lanes.is_bulk("b", append(8, 1), 100)
    assert not lanes.is_bulk("b", append(12), 100)
