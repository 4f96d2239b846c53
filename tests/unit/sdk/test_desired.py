"""The subscriptions and functions that the core of a session keeps active."""

from math import inf

import pytest

from majula.api.sdk.events import AddDesired, Close, Forbidden, Forget, Lost, Opened, RemoveDesired, Settle, Start, Withdrawn
from majula.api.sdk.session_core import Phase
from majula.errors import ConnectionLost, DeadlineExceeded, LimitReached, PermissionDenied, Unavailable
from majula.wire.headers import Ack, Error, Reconnect, Register, Unregister, Unsubscribe
from tests.unit.sdk.core_harness import WELCOME, Harness, names, of, outcomes, sent, subscribe

KEY = ("topic", "t", False, "")


def subscribed(**options):
    harness = Harness(**options).open()
    harness.acknowledge_all(harness.tell(subscribe("t", "first")))
    return harness


@pytest.mark.slow
def test_a_client_wants_no_more_than_a_gateway_allows_by_default():
    harness = Harness()
    for number in range(11_000):
        assert harness.tell(subscribe(f"t{number}", number)) == []
    assert outcomes(harness.tell(subscribe("more", "w"))) == {"w": LimitReached}
    assert harness.tell(subscribe("t0", "same")) == []


def test_a_closed_session_refuses_a_subscription():
    harness = Harness().open()
    harness.tell(Close())
    assert outcomes(harness.tell(subscribe())) == {"w": ConnectionLost}


def test_a_subscription_is_sent_while_others_are_restored():
    harness = subscribed()
    harness.reopen()
    assert [header.topic for header in sent(harness.tell(subscribe("new")))] == ["new"]


def test_a_subscription_is_sent_while_the_client_leaves():
    harness = Harness().open()
    harness.hear(Reconnect())
    assert [header.topic for header in sent(harness.tell(subscribe("new")))] == ["new"]


def test_a_second_subscription_without_a_connection_waits_with_the_first():
    harness = Harness()
    assert harness.tell(subscribe("t", 1)) == harness.tell(subscribe("t", 2)) == []
    harness.open()
    assert outcomes(harness.acknowledge_all(list(harness.said))) == {1: None, 2: None}


def test_a_subscription_waits_for_a_repeated_request_that_is_under_way():
    harness = subscribed()
    effects = harness.tell(subscribe("t", 2, again=True))
    assert harness.tell(subscribe("t", 3)) == []
    assert outcomes(harness.acknowledge_all(effects)) == {2: None, 3: None}


def test_the_request_of_a_lost_connection_holds_up_no_later_subscription():
    harness = subscribed()
    harness.tell(subscribe("t", 2, again=True))
    harness.tell(Lost("gone"))
    assert outcomes(harness.tell(subscribe("t", 3))) == {3: None}


def test_the_request_of_a_lost_connection_does_not_delay_the_next_session():
    harness = Harness().open()
    harness.tell(subscribe())
    assert names(harness.acknowledge_all(harness.reopen())) == ["connected"]


@pytest.mark.parametrize("answer", [Ack, lambda request, text: Error(request, "permission_denied", text)])
def test_only_the_answer_to_the_latest_request_counts(answer):
    harness = Harness().open()
    (earlier,) = sent(harness.tell(subscribe("t", 1)))
    latest = harness.tell(subscribe("t", 2, again=True))
    assert harness.hear(answer(earlier.request, "any")) == []
    assert outcomes(harness.acknowledge_all(latest)) == {1: None, 2: None}


@pytest.mark.parametrize("answer", [Ack, lambda request, text: Error(request, "permission_denied", text)])
def test_the_answer_for_a_removed_subscription_still_ends_the_restoring(answer):
    harness = subscribed()
    (header,) = sent(harness.reopen())
    harness.tell(RemoveDesired(KEY))
    assert names(harness.hear(answer(header.request, "any"))) == ["connected"]


def test_a_refusal_does_not_end_the_restoring_of_the_others():
    harness = subscribed()
    harness.tell(subscribe("other"))
    first, _ = sent(harness.reopen())
    harness.hear(Error(first.request, "permission_denied", "no"))
    assert harness.core.phase is Phase.RESTORING


@pytest.mark.parametrize("code", ["permission_denied", "unavailable"])
def test_a_subscription_stays_active_if_its_repetition_is_refused(code):
    harness = subscribed()
    (header,) = sent(harness.tell(subscribe("t", 2, again=True)))
    (settle,) = harness.hear(Error(header.request, code, "no"))
    assert (settle.ticket, settle.error.code) == (2, code)
    assert outcomes(harness.tell(subscribe("t", 3))) == {3: None}
    assert outcomes(harness.tell(Close())) == {}


def test_a_subscription_that_was_never_active_is_no_reason_to_connect_again():
    harness = Harness()
    harness.tell(subscribe())
    harness.tell(Start())
    harness.tell(Opened())
    (header,) = sent(harness.hear(WELCOME))
    effects = harness.hear(Error(header.request, "unavailable", "not yet"))
    assert (outcomes(effects), of(Withdrawn, effects), names(effects)) == ({"w": Unavailable}, [], ["connected"])


@pytest.mark.parametrize("sync", [False, True])
def test_only_a_waiting_caller_asks_for_sync(sync):
    harness = Harness().open()
    effects = harness.tell(subscribe(sync=sync))
    harness.acknowledge_all(effects)
    assert [header.sync for header in sent(effects + harness.reopen())] == [sync, False]


def test_a_subscription_without_retained_values_asks_for_no_removals():
    (header,) = sent(subscribed().reopen())
    assert not header.removals


def test_a_caller_that_joins_a_request_has_its_own_deadline():
    harness = Harness().open()
    harness.tell(subscribe("t", 1))
    harness.tell(subscribe("t", 2, deadline=102.0))
    harness.tell(subscribe("t", 3, deadline=101.0))
    assert (outcomes(harness.fire()), harness.now) == ({3: DeadlineExceeded}, 101.0)
    assert (outcomes(harness.fire()), harness.now) == ({2: DeadlineExceeded}, 102.0)


def test_a_cancelled_subscriber_gets_no_answer():
    harness = Harness().open()
    harness.tell(subscribe("other", 1))
    effects = harness.tell(subscribe("t", 2))
    harness.tell(Forget(2))
    assert harness.acknowledge_all(effects) == []


def test_a_removal_waits_for_the_gateway():
    harness = subscribed()
    (header,) = harness.tell(RemoveDesired(KEY, "remover"))
    assert isinstance(header.header, Unsubscribe)
    assert harness.hear(Ack(header.header.request, "gateway")) == [Settle("remover", guarantee="gateway")]


def test_a_removal_ends_at_its_deadline():
    harness = subscribed()
    harness.tell(RemoveDesired(KEY, "remover", 101.0))
    assert (outcomes(harness.fire()), harness.now) == ({"remover": DeadlineExceeded}, 101.0)


def test_a_removal_fails_the_caller_that_waits_for_the_subscription():
    harness = Harness().open()
    harness.tell(subscribe())
    assert outcomes(harness.tell(RemoveDesired(KEY))) == {"w": ConnectionLost}


def test_a_removal_without_a_connection_sends_nothing():
    harness = subscribed()
    harness.tell(Lost("gone"))
    assert harness.tell(RemoveDesired(KEY)) == []


def test_an_unwanted_function_is_ended_at_the_gateway():
    harness = Harness().open()
    harness.tell(AddDesired(Register(0, "f"), None, inf))
    assert sent(harness.tell(RemoveDesired(("function", "f")))) == [Unregister(0, "f")]


def test_a_forbidden_subscription_is_withdrawn_once():
    harness = Harness().open()
    harness.tell(subscribe())
    error = PermissionDenied("no")
    assert harness.tell(Forbidden(KEY, error)) == [Settle("w", error=error), Withdrawn(KEY, error)]
    assert harness.tell(Forbidden(KEY, error)) == []
