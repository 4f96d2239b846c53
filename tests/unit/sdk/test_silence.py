"""When the core of a session probes other gateways, and when it leaves its own."""

from __future__ import annotations

from random import Random

import pytest

from majula.api.sdk import events
from majula.api.sdk.session_core import Phase, SessionCore
from majula.api.sdk.trust import Secret
from majula.wire.headers import Error, Hello, Ping, Reconnect, Reply, Request, Welcome

PING = events.Send(Ping(0))


class OpenSession:
    """A core that has last heard its gateway at the time 0."""

    def __init__(self, *, may_fail_over=True, seed=1):
        self.now = 0.0
        self.rounds = 0
        self.core = SessionCore(client_id="", token=Secret(""), agent="", random=Random(seed), may_fail_over=may_fail_over)
        for event in (events.Start(), events.Opened(), events.Received(Welcome(1, "n", "c", "s", "g"), b"")):
            self.tell(event)

    def tell(self, event):
        return self.core.handle(event, self.now)

    def ask(self, deadline=2.0, **options):
        self.tell(events.SendRequest(Request(0, "any"), "ticket", deadline, **options))
        return self

    def fire(self):
        self.now = max(self.now, self.core.next_deadline())
        return self.tell(events.TimerFired())

    def until_left(self, *statuses):
        """Answer the rounds, repeating the last status. Returns the time at which the connection ends."""
        while self.core.phase is Phase.OPEN:
            if events.ProbeGateways() in self.fire():
                self.tell(events.Probed(statuses[min(self.rounds, len(statuses) - 1)]))
                self.rounds += 1
        return self.now


def test_an_expired_request_is_followed_by_a_ping_then_probes_then_the_greeting():
    session = OpenSession().ask()
    assert PING in session.fire()
    assert session.fire() == [events.ProbeGateways()]
    effects = session.tell(events.Probed("absent"))
    assert effects[0] == events.Disconnect()
    assert effects[2:4] == [events.UseSpare(), events.Send(Hello(1, "c", "s"))]


@pytest.mark.parametrize("status", [None, "active"])
def test_without_a_better_gateway_the_connection_lasts_its_minute_with_few_probes(status):
    session = OpenSession().ask()
    assert session.until_left(status) == 60
    assert 5 <= session.rounds <= 14


@pytest.mark.parametrize("later", ["idle", "absent"])
def test_after_an_outage_the_old_connection_gets_as_long_again_to_recover(later):
    outage = [None] * 4
    outage_s = OpenSession().ask().until_left(*outage, "absent")
    assert 2 * outage_s <= OpenSession().ask().until_left(*outage, "idle", later) < 60


@pytest.mark.parametrize("expires_again", [False, True])
def test_a_byte_during_the_probes_keeps_the_session(expires_again):
    session = OpenSession().ask()
    session.fire()
    assert session.fire() == [events.ProbeGateways()]
    session.core.heard(session.now)
    if expires_again:
        session.tell(events.CallExpired())
    assert session.tell(events.Probed("absent")) == []


def test_a_client_that_was_blocked_gives_its_ping_the_whole_time():
    session = OpenSession().ask()
    session.now = 15.0
    assert events.ProbeGateways() not in session.fire()
    assert session.core.next_deadline() >= 16


def test_further_expiries_do_not_begin_the_round_again():
    session = OpenSession().ask()
    session.fire()
    session.tell(events.CallExpired())
    assert session.fire() == [events.ProbeGateways()]


def test_only_a_long_poll_counts_before_it_expires():
    assert OpenSession().ask(30.0, is_long_poll=True).until_left("absent") <= 4.5
    assert OpenSession().ask(30.0).until_left("absent") > 30


@pytest.mark.parametrize("end", [events.Forget("ticket"), events.Received(Reply(1), b""), events.TimerFired()])
def test_a_long_poll_that_has_ended_causes_no_pings(end):
    session = OpenSession().ask(is_long_poll=True)
    session.now = 2.0
    session.tell(end)
    session.core.heard(2.0)
    session.tell(events.TimerFired())
    assert session.core.next_deadline() == 22


def test_a_client_that_cannot_fail_over_does_not_probe():
    assert OpenSession(may_fail_over=False).ask().until_left("absent") == 60


def test_clients_do_not_probe_together():
    assert len({OpenSession(seed=seed).ask().until_left("absent") for seed in range(10)}) == 10


def test_the_last_error_and_the_pause_of_the_old_gateway_do_not_apply_to_the_next():
    session = OpenSession().ask()
    session.tell(events.Received(Error(0, "overloaded", "too busy"), b""))
    session.tell(events.Received(Reconnect(after_ms=30_000), b""))
    session.fire()
    session.fire()
    assert events.UseSpare() in session.tell(events.Probed("absent"))
    state = session.tell(events.Lost("reset"))[-1].state
    assert state.reason == "reset"
    assert state.retry_in_s < 1


@pytest.mark.parametrize(
    ("number", "code", "is_reported"), [(1, "deadline_exceeded", False), (1, "conflict", True), (0, "deadline_exceeded", True)]
)
def test_the_gateways_timeout_of_an_expired_request_is_not_reported_again(number, code, is_reported):
    session = OpenSession().ask()
    session.fire()
    effects = session.tell(events.Received(Error(number, code, "too late"), b""))
    assert any(isinstance(effect, events.Refused) for effect in effects) == is_reported
