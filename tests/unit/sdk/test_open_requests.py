"""The requests and pings of a session that wait for their answers."""

from math import inf

import pytest

from majula.api.sdk.events import Close, Forget, Lost, SendRequest, Settle
from majula.api.sdk.silence import LONG_POLL_S
from majula.errors import ConnectionLost, DeadlineExceeded, Overloaded, PermissionDenied
from majula.wire.headers import Ack, Error, Ping, Pong, Reconnect, Reply, Request
from tests.unit.sdk.core_harness import Harness, outcomes, sent

REQUEST = Request(0, "any")


def test_requests_and_pings_share_one_limit():
    harness = Harness().open()
    for number in range(2_048):
        harness.tell(SendRequest(REQUEST, number, inf))
        assert harness.core.can_request
        harness.tell(SendRequest(Ping(), -number, inf))
    assert (harness.core.requests, harness.core.open_requests) == (4_096, 2_048)
    assert outcomes(harness.tell(SendRequest(REQUEST, "more", inf))) == {"more": Overloaded}


def test_no_request_can_be_sent_once_requests_and_pings_together_reach_the_limit():
    harness = Harness().open()
    for number in range(4_095):
        harness.tell(SendRequest(REQUEST, number, inf))
    harness.tell(SendRequest(Ping(), "ping", inf))
    assert not harness.core.can_request


def test_no_request_can_be_sent_without_a_connection():
    assert not Harness().core.can_request


def test_a_request_is_sent_while_the_client_leaves():
    harness = Harness().open()
    harness.hear(Reconnect())
    assert sent(harness.tell(SendRequest(REQUEST, "w", inf))) == [Request(1, "any")]


def test_a_request_is_answered_once():
    harness = Harness().open()
    harness.tell(SendRequest(REQUEST, "w", inf))
    assert harness.hear(Reply(1, 2), b"{}") == [Settle("w", encoding=2, body=b"{}")]
    assert harness.hear(Reply(1)) == harness.hear(Ack(1, "gateway")) == []


def test_a_refused_request_fails_with_the_error_of_the_gateway():
    harness = Harness().open()
    harness.tell(SendRequest(REQUEST, "w", inf))
    assert outcomes(harness.hear(Error(1, "permission_denied", "no"))) == {"w": PermissionDenied}


def test_a_pong_answers_no_request_and_a_reply_no_ping():
    harness = Harness().open()
    harness.tell(SendRequest(REQUEST, "request", inf))
    harness.tell(SendRequest(Ping(), "ping", inf))
    assert harness.hear(Pong(1)) == harness.hear(Reply(2)) == []


@pytest.mark.parametrize("template", [REQUEST, Ping()])
def test_each_request_expires_at_its_own_deadline(template):
    harness = Harness().open()
    for deadline in (103.0, 101.0, 102.0):
        harness.tell(SendRequest(template, deadline, deadline))
    for deadline in (101.0, 102.0, 103.0):
        assert (outcomes(harness.fire()), harness.now) == ({deadline: DeadlineExceeded}, deadline)


def test_close_deadlines_share_one_search():
    harness = Harness().open()
    for deadline in (101.0, 101.01, 101.02):
        harness.tell(SendRequest(REQUEST, deadline, deadline))
    harness.fire()
    assert list(outcomes(harness.fire())) == [101.01, 101.02]


@pytest.mark.parametrize("template", [REQUEST, Ping()])
def test_a_lost_connection_fails_a_request_once(template):
    harness = Harness().open()
    harness.tell(SendRequest(template, "w", inf))
    assert outcomes(harness.tell(Lost("gone"))) == {"w": ConnectionLost}
    assert harness.core.requests == 0


@pytest.mark.parametrize("template", [REQUEST, Ping()])
def test_only_the_cancelled_caller_is_forgotten(template):
    harness = Harness().open()
    harness.tell(SendRequest(template, "stays", inf))
    harness.tell(SendRequest(template, "goes", inf))
    harness.tell(Forget("goes"))
    assert list(outcomes(harness.tell(Close()))) == ["stays"]


def test_a_closed_session_has_no_deadline_left():
    harness = Harness().open()
    harness.tell(SendRequest(REQUEST, "w", 101.0))
    harness.tell(Close())
    assert harness.core.next_deadline() == inf


def test_a_long_poll_sets_a_deadline_after_the_last_bytes_of_the_gateway():
    harness = Harness(may_fail_over=True, heartbeat=False).open()
    harness.tell(SendRequest(REQUEST, "w", inf, is_long_poll=True))
    harness.now += 1
    harness.hear(Pong(0))
    assert harness.core.next_deadline() == harness.now + LONG_POLL_S


def test_a_long_poll_of_a_lost_connection_does_not_hasten_the_pings_of_the_next():
    harness = Harness(may_fail_over=True, heartbeat=False).open()
    harness.tell(SendRequest(REQUEST, "w", inf, is_long_poll=True))
    harness.reopen()
    assert harness.core.next_deadline() == inf
