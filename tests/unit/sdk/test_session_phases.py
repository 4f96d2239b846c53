"""What each phase of a session's core ignores, how long it may last, and the pause that follows it."""

from math import inf

import pytest

from majula.api.sdk import events
from majula.api.sdk.session_core import GREETING_S, LEAVING_S, PING_S, RENEWAL_S, RESTORING_S, WAKE_S, Phase
from majula.api.sdk.trust import Secret
from majula.errors import ConnectionLost, Unauthorized
from majula.wire.headers import Error, Ping, Reconnect, Request
from tests.unit.sdk.core_harness import WELCOME, Harness, names, of, outcomes, sent, subscribe


def in_phase(phase, **options):
    harness = Harness(**options)
    if phase is Phase.RESTORING:
        harness.tell(subscribe())
    steps = [events.Start(), events.Opened(), events.Received(WELCOME), events.Received(Reconnect())]
    for event in [*steps, events.Lost("gone"), events.Close()]:
        if harness.core.phase is not phase:
            harness.tell(event)
    assert harness.core.phase is phase
    return harness


def pause_s(effects):
    return of(events.Announce, effects)[-1].state.retry_in_s


@pytest.mark.parametrize(
    ("event", "phases"),
    [
        (events.Start(), "idle"),
        (events.Opened(), "dialling"),
        (events.Drained(), "leaving"),
        (events.Woke(), "open leaving"),
        (events.Received(Reconnect()), "open"),
        (events.Received(Ping(1)), "greeting restoring open leaving"),
        (events.Lost("gone"), "dialling greeting restoring open leaving"),
    ],
)
def test_an_event_has_effects_only_in_its_phases(event, phases):
    assert [phase.value for phase in Phase if in_phase(phase).tell(event)] == phases.split()


def test_only_a_welcomed_client_says_goodbye():
    assert [phase.value for phase in Phase if sent(in_phase(phase).tell(events.Close()))] == ["restoring", "open", "leaving"]


def test_only_a_refused_dial_closes_the_client():
    refusal = events.Lost("401", Unauthorized())
    assert [phase for phase in Phase if of(events.Failed, in_phase(phase).tell(refusal))] == [Phase.DIALLING]


@pytest.mark.parametrize(
    ("phase", "timeout_s"),
    [(Phase.DIALLING, GREETING_S), (Phase.GREETING, GREETING_S), (Phase.RESTORING, RESTORING_S), (Phase.LEAVING, LEAVING_S)],
)
def test_a_phase_ends_at_its_timeout(phase, timeout_s):
    harness = in_phase(phase, heartbeat=False)
    effects = harness.fire()
    assert harness.now == 100.0 + timeout_s
    assert effects[0] == events.Disconnect()
    assert of(events.Announce, effects)[0].state.reason == f"no answer from the gateway while {phase.value}"


def test_the_greeting_has_its_own_time():
    harness = in_phase(Phase.DIALLING)
    harness.now += 5
    harness.tell(events.Opened())
    assert harness.core.next_deadline() == harness.now + GREETING_S


def test_a_late_token_sets_no_deadline():
    harness = in_phase(Phase.OPEN, heartbeat=False)
    harness.tell(events.TokenFetched())
    assert harness.core.next_deadline() == inf


@pytest.mark.parametrize("event", [events.TimerFired(), events.Woke()])
def test_a_session_without_heartbeats_never_pings(event):
    harness = in_phase(Phase.OPEN, heartbeat=False)
    harness.now += PING_S
    assert harness.tell(event) == []


def test_a_session_that_is_not_open_does_not_ping():
    harness = in_phase(Phase.RESTORING)
    harness.now += PING_S
    assert harness.tell(events.TimerFired()) == []


def test_a_timer_that_fires_early_does_nothing():
    assert in_phase(Phase.OPEN).tell(events.TimerFired()) == []


@pytest.mark.parametrize(("pings", "late_s", "is_sleep"), [(0, PING_S, False), (0, PING_S + 1, True), (2, WAKE_S + 1, True)])
def test_a_very_late_timer_counts_as_a_sleep(pings, late_s, is_sleep):
    harness = in_phase(Phase.OPEN)
    for _ in range(pings):
        harness.fire()
    harness.now = harness.core.next_deadline() + late_s
    assert sent(harness.tell(events.TimerFired())) == [Ping(0)]
    assert (harness.core.next_deadline() == harness.now + WAKE_S) is is_sleep


@pytest.mark.parametrize(("after_ms", "least_s", "most_s"), [(-5_000, 0, 0.05), (2_000, 2, 3.05), (3_600_000, 60, 90.05)])
def test_the_pause_that_a_gateway_asks_for_is_bounded_and_applies_once(after_ms, least_s, most_s):
    harness = in_phase(Phase.OPEN)
    harness.hear(Reconnect(after_ms))
    assert least_s < pause_s(harness.tell(events.Drained())) <= most_s
    harness.fire()
    assert pause_s(harness.tell(events.Lost("refused"))) <= 0.1


def test_a_steady_session_resets_the_pauses_once():
    harness = in_phase(Phase.DIALLING)
    for _ in range(5):
        harness.tell(events.Lost("refused"))
        harness.fire()
    harness.tell(events.Opened())
    harness.hear(WELCOME)
    harness.now += 10
    harness.tell(events.Lost("gone"))
    assert of(events.Dial, harness.fire()) == [events.Dial(1)]
    harness.tell(events.Lost("refused"))
    assert of(events.Dial, harness.fire()) == [events.Dial(2)]


def test_the_pause_does_not_overflow_in_a_long_outage():
    harness = in_phase(Phase.DIALLING)
    for _ in range(1_100):
        assert pause_s(harness.tell(events.Lost("refused"))) <= 5
        harness.fire()


def test_the_error_of_one_connection_does_not_explain_the_loss_of_the_next():
    harness = in_phase(Phase.OPEN)
    assert harness.hear(Error(0, "overloaded", "read faster", {}, "CLOSE")) == []
    harness.reopen()
    assert of(events.Announce, harness.tell(events.Lost("gone")))[0].state.reason == "gone"


@pytest.mark.parametrize(("request_number", "code"), [(0, "deadline_exceeded"), (7, "permission_denied")])
def test_other_errors_than_the_timeout_of_a_request_are_reported(request_number, code):
    (refused,) = in_phase(Phase.OPEN).hear(Error(request_number, code, "no"))
    assert refused.error.code == code


def test_a_refused_greeting_closes_a_client_that_was_connected():
    harness = in_phase(Phase.WAITING)
    harness.fire()
    harness.tell(events.Opened())
    assert names(harness.hear(Error(0, "permission_denied", "no"))) == ["closed"]


def test_the_end_of_a_login_fails_open_requests_as_lost_and_the_others_as_refused():
    harness = in_phase(Phase.OPEN)
    harness.tell(events.SendRequest(Request(0, "any"), "request", inf))
    harness.tell(subscribe("t", "subscription"))
    effects = harness.tell(events.LoginEnded(Unauthorized("logged out")))
    assert outcomes(effects) == {"request": ConnectionLost, "subscription": Unauthorized}


class ReplaceableToken(Secret):
    """A token as from a function. The test says whether it is an earlier one, used during an outage."""

    is_renewable = True
    is_fallback = False

    def forget_fallback(self):
        return self.is_fallback


def refuse_token(harness):
    harness.fire()
    return names(harness.tell(events.Lost("401", Unauthorized())))


def test_the_time_for_a_new_token_begins_again_after_the_refusal_of_a_fallback():
    token = ReplaceableToken("t")
    harness = in_phase(Phase.WAITING, token=token)
    for is_fallback in (False, True, False):
        token.is_fallback = is_fallback
        assert refuse_token(harness) == ["disconnected"]
        harness.now += RENEWAL_S
    assert refuse_token(harness) == ["closed"]


def test_the_time_for_a_new_token_begins_again_after_a_session():
    harness = in_phase(Phase.WAITING, token=ReplaceableToken("t"))
    refuse_token(harness)
    harness.reopen()
    harness.now += RENEWAL_S
    harness.tell(events.Lost("gone"))
    assert refuse_token(harness) == ["disconnected"]
