"""Leases of 3 s on one key."""

import pytest

from majula.election.lease import Lease
from majula.raft.operations import GET, PUT, PutRequest
from tests.simulation.election import RaftKey


def lease_of(name, overtime_ms=3_000):
    return Lease(raft_group="orders", group="jobs", holder=name, overtime_ms=overtime_ms, counter=0, now=0)


def ask(lease, key, now, *, takes_s=0, is_next=True):
    """Carry out the request that is due, and return its operation."""
    operation, request = lease.take_request(now, is_next=is_next)
    lease.answered(key.answer(operation, request), now + takes_s)
    return operation


@pytest.fixture
def key():
    return RaftKey()


@pytest.fixture
def holder(key):
    lease = lease_of("a")
    assert [ask(lease, key, 0), ask(lease, key, 0)] == [GET, PUT]
    return lease


def test_renewal_after_a_third_keeps_the_counter_and_counts_from_its_sending(holder, key):
    assert holder.take_request(0.99, is_next=True) is None
    assert ask(holder, key, 1, takes_s=1.5) is PUT
    assert (holder.counter, key.revision, holder.valid_until) == (1, 2, pytest.approx(3.97))


@pytest.mark.parametrize(("is_next", "overtime_ms", "at"), [(True, 3_000, 5), (True, 100, 5), (False, 3_000, 8)])
def test_other_waits_for_the_timeout_of_the_holder_from_when_it_received_the_revision(holder, key, is_next, overtime_ms, at):
    other = lease_of("b", overtime_ms)
    ask(other, key, 0, takes_s=2)
    assert [ask(other, key, now, is_next=is_next) for now in (at - 0.01, at)] == [GET, PUT]
    assert other.counter == key.revision == 2


def test_takeover_fails_after_a_renewal_that_it_has_not_seen(holder, key):
    other = lease_of("b")
    ask(other, key, 0)
    ask(holder, key, 2)
    assert (ask(other, key, 3), other.counter) == (PUT, 0)


@pytest.mark.parametrize("answer", [None, b"\xc1"])
def test_holder_continues_after_a_renewal_without_a_valid_answer(holder, key, answer):
    key.answer(*holder.take_request(1, is_next=True))
    holder.answered(answer, 1)
    assert holder.valid_until < 3
    assert [ask(holder, key, 2), ask(holder, key, 2)] == [GET, PUT]
    assert holder.counter == 1 and holder.valid_until > 4


def test_late_renewal_does_not_revive_a_duty(holder, key):
    answer = key.answer(*holder.take_request(2.9, is_next=True))
    assert holder.take_request(3, is_next=True) is None
    holder.answered(answer, 3)
    assert holder.counter == 0


def test_holder_loses_a_key_that_was_overwritten_and_does_not_delete_it(holder, key):
    key.answer(PUT, PutRequest("orders", "elect/jobs", "foreign"))
    assert key.answer(*holder.release()) is None
    assert [ask(holder, key, 1), ask(holder, key, 2), holder.counter] == [PUT, GET, 0]
