"""What a leader proposes for keys whose TTL is over, and when it wants to be called."""

from math import inf

import pytest

from majula.raft.commands import Delete, Expire, Put, PutLeased, Renew
from majula.raft.expiry import REPEAT_S, TRANSIT_S, Expiry
from majula.raft.state import State
from tests.unit.raft.states import write


def timed(*, term=1, **ttls_s):
    """A state with these keys, and timers that have started at time 0."""
    state, expiry = State(), Expiry()
    write(state, *(PutLeased(key, b"", ttl_ms=1_000 * ttl_s) for key, ttl_s in ttls_s.items()))
    assert expiry.take(state, 0, term=term) is None
    return state, expiry


def test_keys_expire_in_the_order_of_their_deadlines():
    state, expiry = timed(late=20)
    write(state, PutLeased("early", b"", ttl_ms=5_000), PutLeased("later", b"", ttl_ms=10_000))
    assert expiry.next_deadline() == 0
    assert expiry.take(state, 1, term=1) is None
    assert expiry.next_deadline() == pytest.approx(6 + TRANSIT_S)
    assert expiry.take(state, 11, term=1).changes == (Expire("early", 2),)


def test_expiry_without_effect_is_proposed_again_later_under_a_new_id():
    state, expiry = timed(k=10)
    first = expiry.take(state, 11, term=1)
    assert expiry.next_deadline() == 11 + REPEAT_S
    assert expiry.take(state, 11 + REPEAT_S / 2, term=1) is None
    second = expiry.take(state, 11 + REPEAT_S, term=1)
    assert first.changes == second.changes == (Expire("k", 1),)
    assert first.id != second.id


def test_follower_sets_no_timer_and_a_new_leader_sets_it_to_the_end_of_its_grace():
    state, expiry = timed(k=10, term=0)
    assert expiry.next_deadline() == inf
    assert expiry.take(state, 30, term=2) is None
    assert expiry.next_deadline() == pytest.approx(40 + TRANSIT_S)


@pytest.mark.parametrize(("change", "later"), [(Renew("k"), ["k"]), (Put("k", b""), []), (Delete("k"), [])])
def test_timer_of_an_earlier_lease_expires_nothing_while_many_new_timers_wait(change, later):
    state, expiry = timed(k=10)
    write(state, change)
    write(state, *(PutLeased(str(number), b"", ttl_ms=99_000) for number in range(5_000)))
    assert expiry.take(state, 11, term=1) is None
    assert expiry.next_deadline() == 0
    assert expiry.take(state, 11, term=1) is None
    command = expiry.take(state, 22, term=1)
    assert ([step.key for step in command.changes] if command else []) == later


def test_key_of_a_new_state_has_its_whole_ttl_left():
    _, expiry = timed(k=10)
    of_snapshot, _ = timed(k=10)
    assert expiry.left_s(of_snapshot, "k", 4) == 10


def test_repeated_write_does_not_prolong_a_lease_that_another_write_gave():
    state, expiry = timed(k=10)
    write(state, PutLeased("k", b"other", ttl_ms=10_000))
    expiry.take(state, 1, term=1)
    write(state, PutLeased("k", b"", ttl_ms=10_000), id=b"1")
    expiry.take(state, 5, term=1)
    assert expiry.left_s(state, "k", 5) == 6
