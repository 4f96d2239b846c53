"""The harness of a session, told by events and effects."""

from __future__ import annotations

from math import inf

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from majula.api.sdk.desired import desired_key
from majula.api.sdk.events import (
    AddDesired,
    Announce,
    Close,
    Dial,
    Disconnect,
    Drain,
    Drained,
    Event,
    Failed,
    Forget,
    Lost,
    Opened,
    Refused,
    RemoveDesired,
    Resume,
    SendRequest,
    SessionEnded,
    Settle,
    Start,
    TimerFired,
    Withdrawn,
    Woke,
)
from majula.api.sdk.session_core import PING_S, WAKE_S, Phase
from majula.errors import ConnectionLost, DeadlineExceeded, PermissionDenied, ProtocolError, Unauthorized
from majula.wire import headers
from majula.wire.headers import Ack, Header, Hello, Register, Subscribe
from tests.unit.sdk.core_harness import WELCOME, Harness, names, of, sent, subscribe

# --- coming up


def test_it_dials_then_greets_then_is_connected() -> None:
    harness = Harness(client_id="me")
    assert of(Dial, harness.tell(Start())) == [Dial(0)]
    assert sent(harness.tell(Opened())) == [Hello(1, "me", "", "", "test")]
    effects = harness.hear(WELCOME)
    assert of(Resume, effects) == [Resume(WELCOME)]
    assert names(harness.said) == ["connecting", "connected"]


def test_it_is_connected_only_when_every_subscription_and_function_is_in_force() -> None:
    harness = Harness()
    harness.tell(subscribe("a", 1))
    harness.tell(AddDesired(Register(0, "f"), 2, inf))
    harness.open()
    assert harness.core.phase is Phase.RESTORING
    first, second = (header for header in sent(harness.said) if isinstance(header, Subscribe | Register))
    assert names(harness.hear(Ack(first.request, "gateway"))) == []
    assert names(harness.hear(Ack(second.request, "gateway"))) == ["connected"]
    assert [settle.ticket for settle in of(Settle, harness.said)] == [1, 2]


def test_a_subscription_in_an_open_session_is_sent_at_once() -> None:
    harness = Harness().open()
    (header,) = sent(harness.tell(subscribe("a.*", "w", pattern=True)))
    assert isinstance(header, Subscribe)
    assert (header.topic, header.pattern) == ("a.*", True)
    assert of(Settle, harness.hear(Ack(header.request, "gateway"))) == [Settle("w", guarantee="gateway")]


def test_a_second_subscription_for_the_same_is_answered_without_asking() -> None:
    harness = Harness().open()
    harness.acknowledge_all(harness.tell(subscribe("t", 1)))
    assert harness.tell(subscribe("t", 2)) == [Settle(2, guarantee="gateway")]


def test_a_second_subscription_while_the_first_is_on_its_way_shares_its_answer() -> None:
    harness = Harness().open()
    effects = harness.tell(subscribe("t", 1))
    assert sent(harness.tell(subscribe("t", 2))) == []
    assert [settle.ticket for settle in of(Settle, harness.acknowledge_all(effects))] == [1, 2]


def test_retained_values_are_asked_for_again() -> None:
    harness = Harness().open()
    harness.acknowledge_all(harness.tell(subscribe("t", 1)))
    (header,) = sent(harness.tell(subscribe("t", 2, again=True, retained=True)))
    assert isinstance(header, Subscribe)
    assert header.retained


@pytest.mark.parametrize(
    ("was_acknowledged", "topics", "asked"),
    [
        (True, {"t"}, (True, ("t",))),
        (True, set(), (True, ())),
        (True, set(map(str, range(headers.MAX_HELD_TOPICS + 1))), (True, None)),
        (False, {"t"}, (True, ("t",))),
        (False, set(), (False, None)),
    ],
)
def test_a_restored_subscription_asks_for_the_removals_of_what_it_holds(was_acknowledged, topics, asked) -> None:
    harness = Harness(held_topics=lambda: {("t", False, ""): topics}).open()
    effects = harness.tell(subscribe("t", 1, retained=True))
    if was_acknowledged:
        harness.acknowledge_all(effects)
    harness.tell(Lost("gone"))
    harness.fire()
    harness.tell(Opened())
    (header,) = sent(harness.hear(WELCOME))
    assert (header.removals, header.held) == asked


def test_a_refused_subscription_is_dropped() -> None:
    harness = Harness().open()
    (header,) = sent(harness.tell(subscribe("t", "w")))
    assert isinstance(header, Subscribe)
    (settle,) = of(Settle, harness.hear(headers.Error(header.request, "permission_denied", "no")))
    assert isinstance(settle.error, PermissionDenied)
    harness.tell(Lost("gone"))
    harness.fire()
    harness.tell(Opened())
    assert sent(harness.hear(WELCOME)) == []


# --- refusals and violations


def test_a_refused_greeting_of_a_new_client_is_final() -> None:
    harness = Harness()
    harness.tell(Start())
    harness.tell(Opened())
    effects = harness.hear(headers.Error(0, "conflict", "the id is taken"))
    assert [type(failed.error).code for failed in of(Failed, effects)] == ["conflict"]
    assert names(effects) == ["closed"]


def test_a_refused_receipt_is_no_news() -> None:
    # After a reconnection all flows are acknowledged again; a gateway that has not carried them refuses that of who may not send.
    harness = Harness().open()
    refused = headers.Error(0, "permission_denied", "the token does not grant send:ann", {}, "RECEIPT")
    assert harness.hear(refused) == []


def test_a_conflict_after_a_lost_connection_is_tried_again() -> None:
    harness = Harness().open()
    harness.tell(Lost("gone"))
    harness.fire()
    harness.tell(Opened())
    effects = harness.hear(headers.Error(0, "conflict", "the old session is still there"))
    assert of(Failed, effects) == []
    assert harness.core.phase is Phase.WAITING


def test_a_gateway_that_is_not_ready_is_tried_again() -> None:
    harness = Harness()
    harness.tell(Start())
    harness.tell(Opened())
    assert names(harness.hear(headers.Error(0, "draining", "stopping"))) == ["disconnected"]


def test_an_unauthorized_transport_is_final() -> None:
    harness = Harness()
    harness.tell(Start())
    assert isinstance(of(Failed, harness.tell(Lost("401", Unauthorized())))[0].error, Unauthorized)


def test_another_protocol_version_is_final() -> None:
    harness = Harness()
    harness.tell(Start())
    harness.tell(Opened())
    effects = harness.hear(msgspec.structs.replace(WELCOME, version=2))
    assert isinstance(of(Failed, effects)[0].error, ProtocolError)


@pytest.mark.parametrize("header", [WELCOME, Hello(1), Subscribe(1, "t"), headers.Bye()])
def test_what_a_gateway_may_not_send_ends_the_connection(header: Header) -> None:
    harness = Harness().open()
    effects = harness.hear(header)
    assert of(Disconnect, effects)
    assert harness.core.phase is Phase.WAITING


def test_a_refusal_that_nobody_waits_for_is_told() -> None:
    harness = Harness().open()
    effects = harness.hear(headers.Error(0, "permission_denied", "no", {}, "PUBLISH"))
    assert [(type(refused.error), refused.method) for refused in of(Refused, effects)] == [(PermissionDenied, "PUBLISH")]


def test_what_a_gateway_said_before_it_closed_is_the_reason() -> None:
    harness = Harness().open()
    harness.hear(headers.Error(0, "overloaded", "read faster"))
    harness.tell(Lost("closed"))
    assert "read faster" in of(Announce, harness.said)[-1].state.reason


# --- losing the connection and coming back


def test_a_lost_connection_ends_requests_and_keeps_subscriptions() -> None:
    harness = Harness().open()
    harness.tell(subscribe("t", "subscription"))
    harness.tell(SendRequest(headers.Request(0, "rpc.services"), "request", inf))
    effects = harness.tell(Lost("gone"))
    assert [settle.ticket for settle in of(Settle, effects)] == ["request"]
    assert isinstance(of(Settle, effects)[0].error, ConnectionLost)
    assert of(SessionEnded, effects)
    harness.fire()
    harness.tell(Opened())
    restored = harness.acknowledge_all(harness.hear(WELCOME))
    assert [settle.ticket for settle in of(Settle, restored)] == ["subscription"]


def test_it_takes_its_id_over_with_its_secret() -> None:
    harness = Harness().open()
    harness.tell(Lost("gone"))
    harness.fire()
    assert sent(harness.tell(Opened())) == [Hello(1, "c1", "s3cret", "", "test")]


def test_attempts_are_spread_out_and_bounded() -> None:
    harness = Harness()
    harness.tell(Start())
    delays = []
    for _ in range(12):
        before = harness.now
        harness.tell(Lost("refused"))
        harness.fire()
        delays.append(harness.now - before)
    assert 0.025 <= delays[0] <= 0.05
    assert all(2.5 <= delay <= 5.0 for delay in delays[-3:])
    assert [dial.attempt for dial in of(Dial, harness.said)] == list(range(13))


def test_a_steady_session_is_followed_by_a_first_attempt() -> None:
    harness = Harness().open()
    harness.now += 10.0
    harness.tell(Lost("gone"))
    assert of(Announce, harness.said)[-1].state.retry_in_s <= 0.05


def test_a_node_that_may_be_rebooting_is_dialled_each_second_for_two_minutes() -> None:
    harness = Harness().open()
    harness.now += 10.0
    until = harness.now + 120
    while (before := harness.now) < until + 10:
        harness.tell(Lost("refused"))
        harness.fire()
        assert (harness.now - before <= 1) == (before < until)


def test_a_gateway_that_welcomes_and_closes_at_once_is_not_dialled_in_a_loop() -> None:
    harness = Harness()
    harness.tell(Start())
    for _ in range(10):
        harness.tell(Opened())
        harness.hear(WELCOME)
        harness.tell(Lost("closed"))
        harness.fire()
    assert harness.now > 110.0


def test_what_cannot_be_restored_yet_is_a_reason_to_try_again() -> None:
    harness = Harness().open()
    harness.acknowledge_all(harness.tell(subscribe("t", "w")))
    harness.tell(Lost("gone"))
    harness.fire()
    harness.tell(Opened())
    (header,) = sent(harness.hear(WELCOME))
    assert isinstance(header, Subscribe)
    assert names(harness.hear(headers.Error(header.request, "unavailable", "not yet"))) == ["disconnected"]


def test_what_is_refused_at_the_return_is_withdrawn_and_the_rest_goes_on() -> None:
    harness = Harness().open()
    harness.acknowledge_all(harness.tell(subscribe("t", "w")))
    harness.tell(Lost("gone"))
    harness.fire()
    harness.tell(Opened())
    (header,) = sent(harness.hear(WELCOME))
    assert isinstance(header, Subscribe)
    effects = harness.hear(headers.Error(header.request, "permission_denied", "no"))
    assert [withdrawn.key for withdrawn in of(Withdrawn, effects)] == [("topic", "t", False, "")]
    assert names(effects) == ["connected"]


def test_a_gateway_that_does_not_answer_the_greeting_is_left() -> None:
    harness = Harness()
    harness.tell(Start())
    harness.tell(Opened())
    effects = harness.fire()
    assert of(Disconnect, effects)
    assert names(effects) == ["disconnected"]


# --- heartbeats


def test_a_silent_gateway_is_pinged_twice_and_then_left() -> None:
    harness = Harness().open()
    assert [type(header) for header in sent(harness.fire())] == [headers.Ping]
    assert [type(header) for header in sent(harness.fire())] == [headers.Ping]
    assert names(harness.fire()) == ["disconnected"]
    assert harness.now == 100.0 + 3 * PING_S


@pytest.mark.parametrize(("jump_s", "event"), [(3_600, TimerFired()), (0, Woke())])
@pytest.mark.parametrize("answers", [True, False])
def test_after_a_sleep_the_gateway_has_a_short_time_for_one_ping(jump_s: float, event: Event, answers: bool) -> None:
    harness = Harness().open()
    harness.now = woke_at = harness.now + jump_s
    assert sent(harness.tell(event)) == [headers.Ping(0)]
    assert harness.core.next_deadline() == woke_at + WAKE_S
    if answers:
        harness.hear(headers.Pong(0))
    harness.fire()
    assert (harness.core.phase is Phase.OPEN) is answers


def test_any_sign_of_life_is_enough() -> None:
    harness = Harness().open()
    for _ in range(10):
        harness.fire()
        harness.core.heard(harness.now)
    assert harness.core.phase is Phase.OPEN


def test_a_ping_of_the_gateway_is_answered() -> None:
    assert sent(Harness().open().hear(headers.Ping(7))) == [headers.Pong(7)]


# --- requests


def test_a_flush_is_answered_by_its_own_pong() -> None:
    harness = Harness().open()
    (ping,) = sent(harness.tell(SendRequest(headers.Ping(), "flush", inf)))
    assert isinstance(ping, headers.Ping)
    assert harness.hear(headers.Pong(ping.number + 1)) == []
    assert [settle.ticket for settle in of(Settle, harness.hear(headers.Pong(ping.number)))] == ["flush"]


def test_a_request_without_a_connection_fails_at_once() -> None:
    (settle,) = of(Settle, Harness().tell(SendRequest(headers.Ping(), "t", inf)))
    assert isinstance(settle.error, ConnectionLost)


def test_a_request_and_a_subscription_end_at_their_deadline() -> None:
    harness = Harness().open()
    harness.tell(SendRequest(headers.Request(0, "x"), "request", harness.now + 1.0))
    harness.tell(subscribe("t", "subscription", deadline=harness.now + 1.0))
    while harness.now < 101.5:
        harness.fire()
    assert {settle.ticket: type(settle.error) for settle in of(Settle, harness.said)} == {
        "request": DeadlineExceeded,
        "subscription": DeadlineExceeded,
    }


def test_a_forgotten_ticket_is_not_settled() -> None:
    harness = Harness().open()
    (header,) = sent(harness.tell(SendRequest(headers.Request(0, "x"), "t", inf)))
    assert isinstance(header, headers.Request)
    harness.tell(Forget("t"))
    assert harness.hear(headers.Reply(header.request)) == []


def test_an_unwanted_subscription_is_ended_at_the_gateway() -> None:
    harness = Harness().open()
    harness.acknowledge_all(harness.tell(subscribe("t", "w", queue="q")))
    assert sent(harness.tell(RemoveDesired(("topic", "t", False, "q")))) == [headers.Unsubscribe(0, "t", False, "q")]


def test_what_the_gateway_never_heard_of_is_forgotten_silently() -> None:
    harness = Harness()
    harness.tell(subscribe("t", "w"))
    effects = harness.tell(RemoveDesired(("topic", "t", False, ""), "u", inf))
    assert sent(effects) == []
    assert [settle.ticket for settle in of(Settle, effects)] == ["w", "u"]


# --- leaving and closing


def test_advice_to_reconnect_lets_open_calls_end_first() -> None:
    harness = Harness().open()
    assert of(Drain, harness.hear(headers.Reconnect(1_000, "stopping")))
    effects = harness.tell(Drained())
    assert of(Disconnect, effects)
    assert of(Announce, effects)[-1].state.retry_in_s >= 1.0


def test_a_closed_session_says_goodbye_and_settles_everybody() -> None:
    harness = Harness().open()
    harness.tell(subscribe("t", "subscription"))
    harness.tell(SendRequest(headers.Ping(), "flush", inf))
    effects = harness.tell(Close())
    assert sent(effects) == [headers.Bye()]
    assert {settle.ticket for settle in of(Settle, effects)} == {"subscription", "flush"}
    assert harness.core.next_deadline() == inf
    assert harness.tell(Close()) == []


_topics = st.sampled_from(["a", "b"])
_steps = st.one_of(
    st.tuples(st.just("want"), _topics),
    st.tuples(st.just("unwant"), _topics),
    st.tuples(st.sampled_from(["ask", "ping", "forget", "lost", "opened", "welcome", "quiet", "timer", "close"]), st.just("")),
    st.tuples(st.sampled_from(["ack", "error", "reply", "pong", "reconnect"]), st.integers(0, 12).map(str)),
)


@pytest.mark.slow
@settings(max_examples=300)
@given(st.lists(_steps, max_size=60))
def test_in_any_order_of_events_everybody_who_waits_is_settled_exactly_once(steps: list[tuple[str, str]]) -> None:
    harness = Harness()
    harness.tell(Start())
    tickets = 0
    forgotten: set[int] = set()
    for step, value in steps:
        harness.now += 0.1
        match step:
            case "want":
                harness.tell(subscribe(value, tickets, deadline=harness.now + 3.0))
                tickets += 1
            case "unwant":
                harness.tell(RemoveDesired(("topic", value, False, ""), tickets, harness.now + 3.0))
                tickets += 1
            case "ask" | "ping":
                template: Header = headers.Ping() if step == "ping" else headers.Request(0, "x")
                harness.tell(SendRequest(template, tickets, harness.now + 3.0))
                tickets += 1
            case "forget":
                if tickets and tickets - 1 not in {settle.ticket for settle in of(Settle, harness.said)}:
                    forgotten.add(tickets - 1)
                    harness.tell(Forget(tickets - 1))
            case "lost":
                harness.tell(Lost("gone"))
            case "opened":
                harness.tell(Opened())
            case "welcome":
                harness.hear(WELCOME)
            case "ack":
                harness.hear(Ack(int(value), "gateway"))
            case "error":
                harness.hear(headers.Error(int(value), "unavailable", "no"))
            case "reply":
                harness.hear(headers.Reply(int(value)))
            case "pong":
                harness.hear(headers.Pong(int(value)))
            case "reconnect":
                harness.hear(headers.Reconnect(10))
            case "quiet":
                harness.tell(Drained())
            case "timer":
                if harness.core.next_deadline() < inf:
                    harness.fire()
            case _:
                harness.tell(Close())
    harness.tell(Close())
    settled = [settle.ticket for settle in of(Settle, harness.said)]
    assert len(settled) == len(set(settled))
    assert set(settled) | forgotten == set(range(tickets))
    assert not set(settled) & forgotten
    assert harness.core.requests == harness.core.desired == 0


def test_a_subscription_is_known_by_what_the_gateway_takes_for_one() -> None:
    assert desired_key(Subscribe(5, "t", True, "q", True)) == ("topic", "t", True, "q")
    assert desired_key(Register(5, "f")) == ("function", "f")
