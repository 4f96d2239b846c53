"""Leases of 3 s on one key."""

from copy import copy

import pytest

from majula.election.lease import Lease
from majula.raft.operations import CHANGES, GET, PUT, PutRequest
from tests.simulation.election import RaftKey


def lease_of(name, overtime_ms=3_000):
    return Lease(raft_group="orders", group="jobs", holder=name, place=1, overtime_ms=overtime_ms, counter=0, now=0)


def ask(lease, key, now, *, takes_s=0, is_next=True):
    """Carry out the request that is due, and return its operation."""
    operation, request = lease.take_request(now, is_next=is_next)
    answer, code = key.answer(operation, request)
    lease.answered(answer, now + takes_s, code=code)
    return operation


@pytest.fixture
def key():
    return RaftKey()


@pytest.fixture
def holder(key):
    lease = lease_of("a")
    assert ask(lease, key, 0) is PUT and lease.counter
    return lease


def test_renewal_after_a_third_keeps_the_counter_and_counts_from_its_sending(holder, key):
    assert holder.take_request(0.99, is_next=True) is None
    assert ask(holder, key, 1, takes_s=1.5) is PUT
    assert (holder.counter, key.revision, holder.valid_until) == (1, 2, pytest.approx(3.97))


@pytest.mark.parametrize(("is_next", "overtime_ms", "at"), [(True, 3_000, 5), (True, 100, 5), (False, 3_000, 8)])
def test_other_waits_for_the_timeout_of_the_holder_from_when_it_received_the_revision(holder, key, is_next, overtime_ms, at):
    other = lease_of("b", overtime_ms)
    assert [ask(other, key, 0), ask(other, key, 0, takes_s=2)] == [PUT, GET]
    assert other.take_request(at - 0.01, is_next=is_next)[0] is (CHANGES if is_next else GET)
    other.answered(key.answer(GET, None)[0], at - 0.01)
    if is_next:
        assert ask(other, key, at - 0.01) is GET
    assert ask(other, key, at, is_next=is_next) is PUT
    assert other.counter == key.revision == 2


def test_takeover_fails_after_a_renewal_that_it_has_not_seen(holder, key):
    other = lease_of("b")
    assert [ask(other, key, 0), ask(other, key, 0)] == [PUT, GET]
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
    answer, _ = key.answer(*holder.take_request(2.9, is_next=True))
    assert holder.take_request(3, is_next=True) is None
    holder.answered(answer, 3)
    assert holder.counter == 0


def test_holder_loses_a_key_that_was_overwritten_and_does_not_delete_it(holder, key):
    key.answer(PUT, PutRequest("orders", "elect/jobs", "foreign"))
    assert copy(holder).end() != key.revision
    assert [ask(holder, key, 1), ask(holder, key, 1), holder.counter] == [PUT, GET, 0]


def test_key_has_the_timeout_as_its_ttl_unless_a_member_is_too_old_for_that():
    lease = lease_of("a")
    assert lease.take_request(0, is_next=True)[1].ttl_s == 3
    assert lease.answered(None, 0, code="invalid_request")
    assert lease.take_request(0, is_next=True)[1].ttl_s is None
    assert not lease.answered(None, 0, code="invalid_request")


@pytest.mark.parametrize("code", ["unavailable", "not_found"])
def test_group_that_fails_is_not_asked_again_at_once(holder, key, code):
    other = lease_of("b")
    assert [ask(other, key, 0), ask(other, key, 0), other.take_request(0, is_next=True)[0]] == [PUT, GET, CHANGES]
    for now in (0, 0.15):
        assert not other.answered(None, now, code=code)
        assert other.take_request(now + 0.1, is_next=True) is None
        assert other.take_request(now + 0.15, is_next=True)[0] is GET
