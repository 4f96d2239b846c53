"""A token from a function, and when it is renewed. With a real node: tests/cluster/access/test_sdk_renewal.py."""

from __future__ import annotations

import asyncio
import threading
from contextlib import suppress
from random import Random

import msgspec
import pytest

import majula
from majula.api.sdk import backoff, dialer, events, renewal, session_core, tokens
from majula.errors import ConnectionLost, InvalidRequest, LimitReached, Unauthorized
from majula.system import clock
from majula.wire.frames import encode_frame
from majula.wire.headers import Error, Hello, Reply, Request
from tests.unit.sdk.gateway import presented, revoke_old
from tests.waiting import TIMEOUT_S


class Service:
    """A token function that returns or raises `answer`."""

    def __init__(self, gateway):
        self.gateway, self.answer, self.calls = gateway, "mjl_old", 0

    async def __call__(self):
        self.calls += 1
        self.gateway.changed()
        if isinstance(self.answer, BaseException):
            raise self.answer
        return self.answer

    async def asked(self, times):
        wanted = self.calls + times
        await self.gateway.until(lambda: self.calls >= wanted)


def expire_in(gateway, seconds):
    body = msgspec.msgpack.encode({"expires_in_s": seconds})
    gateway.answers[Request] = lambda _, request: [encode_frame(Reply(request.request), body)]


@pytest.fixture(autouse=True)
def service(gateway, monkeypatch):
    monkeypatch.setattr(backoff, "RETRY_FIRST_S", 0.001)
    monkeypatch.setattr(session_core, "RENEWAL_S", 0.0)
    monkeypatch.setattr(renewal, "SHORTEST_PAUSE_S", 0.001)
    monkeypatch.setattr(renewal, "MAX_PAUSE_S", 0.002)
    expire_in(gateway, None)
    return Service(gateway)


async def test_a_plain_function_may_return_something_to_await(clients, gateway, service):
    await clients.connect(token=lambda: service())
    assert presented(gateway) == ["mjl_old"]


@pytest.mark.parametrize("word", ["", "anything"])
async def test_any_word_will_do_for_a_gateway_without_tokens(clients, gateway, word, caplog):
    await clients.connect(token=lambda: word)
    gateway.cut()
    await clients.until_reconnected()
    assert presented(gateway) == [word, word]
    assert "token." not in caplog.text


FAILURES = [OSError("mjl_" + "x" * 43), asyncio.CancelledError(), None, "", "Unauthorized", "<p>Bad Gateway", '{"a":1}', "a.b.c"]


@pytest.mark.parametrize("failure", FAILURES)
async def test_a_client_outlasts_an_outage_and_the_end_of_its_last_token(clients, gateway, service, failure, caplog):
    await clients.connect(token=service)
    service.answer = failure
    revoke_old(gateway)
    await service.asked(3)
    service.answer = "mjl_new\n"
    await clients.until_reconnected()
    assert presented(gateway) == ["mjl_old", "mjl_old", "mjl_new"]
    assert caplog.text.count("token.unreadable") == 1
    assert "xxx" not in caplog.text + repr(clients.told)


@pytest.mark.parametrize("answer", ["mjl_old", Unauthorized("logged out")])
async def test_a_fresh_token_that_is_refused_or_a_logout_closes_the_client(clients, gateway, service, answer):
    client = await clients.connect(token=service)
    service.answer = answer
    revoke_old(gateway)
    with pytest.raises(Unauthorized):
        await client.run_until_stopped()


async def test_a_plain_function_that_hangs_gets_one_thread_and_its_late_token_counts(clients, gateway, monkeypatch):
    loop, hangs, may_return, calls = asyncio.get_running_loop(), asyncio.Event(), threading.Event(), []

    def token():
        calls.append(None)
        if len(calls) == 1:
            return "mjl_old"
        loop.call_soon_threadsafe(hangs.set)
        may_return.wait()
        return "mjl_new"

    await clients.connect(token=token)
    monkeypatch.setattr(tokens, "FETCH_S", 0.01)
    revoke_old(gateway)
    await hangs.wait()
    await gateway.until(lambda: clients.names().count("connecting") > 5)
    monkeypatch.setattr(tokens, "FETCH_S", 60)
    may_return.set()
    await clients.until_reconnected()
    assert (len(calls), presented(gateway)) == (2, ["mjl_old", "mjl_old", "mjl_new"])


def test_the_time_of_the_function_does_not_count_against_the_gateway():
    core = session_core.SessionCore(client_id="", token=tokens.TokenFunction(str), agent="", random=Random(1))
    core.handle(events.Start(), 0.0)
    assert core.next_deadline() > tokens.FETCH_S
    core.handle(events.TokenFetched(), 3.0)
    assert core.next_deadline() == 3.0 + session_core.GREETING_S


async def test_a_dial_that_hangs_does_not_get_the_time_of_the_function(clients, service, monkeypatch):
    real_dial = dialer.dial

    async def hang_once(*_, **__):
        monkeypatch.setattr(dialer, "dial", real_dial)
        monkeypatch.setattr(session_core, "GREETING_S", TIMEOUT_S)
        await asyncio.Event().wait()

    monkeypatch.setattr(dialer, "dial", hang_once)
    monkeypatch.setattr(session_core, "GREETING_S", 0.01)
    monkeypatch.setattr(session_core, "FETCH_S", 10 * TIMEOUT_S)
    await clients.connect(token=service, timeout_s=TIMEOUT_S)
    assert service.calls == 2


async def test_the_error_names_what_the_function_has_raised():
    with pytest.raises(ConnectionLost, match="the token function has raised StopIteration"):
        await tokens.TokenFunction(iter(()).__next__).renew()


def test_a_token_of_another_type_is_refused(gateway):
    with pytest.raises(InvalidRequest, match="not bytes"):
        majula.connect(gateway.address, token=b"mjl_old")


async def test_too_many_connections_of_a_user_fail_only_a_first_connect(clients, gateway):
    await clients.connect(token="mjl_old")
    revoke_old(gateway, Error(0, "limit_reached", "too many", {"limit": "user_connections"}, "HELLO"))
    await gateway.until(lambda: len(presented(gateway)) >= 2)
    with pytest.raises(LimitReached):
        await majula.connect(gateway.address, token="mjl_old")
    del gateway.answers[Hello]
    await clients.until_reconnected()


async def test_each_streak_of_failed_renewals_is_logged_once_and_the_same_token_never(clients, gateway, service, caplog):
    expire_in(gateway, 0)
    await clients.connect(token=service)
    for answer, lines, requests in [("mjl_old", 0, 1), (OSError(), 1, 1), ("oops", 1, 1), ("mjl_new", 1, 2), (OSError(), 2, 2)]:
        service.answer = answer
        await service.asked(3)
        assert (caplog.text.count("token.not_renewed"), len(gateway.of(Request))) == (lines, requests)
    gateway.cut()
    await clients.until_reconnected()
    assert presented(gateway) == ["mjl_old", "mjl_new"]


async def test_a_renewal_ends_with_its_session_even_if_the_function_swallows_that(clients, gateway, service):
    async def token():
        await service()
        if service.calls == 2:
            renewing.set_result(asyncio.current_task())
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()
        return "mjl_old"

    renewing = asyncio.get_running_loop().create_future()
    expire_in(gateway, 0)
    await clients.connect(token=token)
    task = await renewing
    gateway.cut()
    await clients.until_reconnected()
    assert task.cancelled()


async def test_a_sleep_of_the_machine_counts_towards_the_renewal(clients, gateway, service, monkeypatch):
    monkeypatch.setattr(renewal, "CLOCK_CHECK_S", 0.001)
    expire_in(gateway, 3_600)
    client = await clients.connect(token=service)
    await client.flush()
    assert (service.calls, len(gateway.of(Request))) == (1, 1)
    now = clock.now
    monkeypatch.setattr(clock, "now", lambda: now() + 2_400)
    await service.asked(1)


def test_pauses_follow_the_remaining_life_within_their_bounds(monkeypatch):
    monkeypatch.setattr(renewal, "SHORTEST_PAUSE_S", 1.0)
    monkeypatch.setattr(renewal, "MAX_PAUSE_S", 30.0)
    for random in map(Random, range(20)):
        assert 300 <= renewal.renewal_pause_s(600, random) <= 400
        assert renewal.renewal_pause_s(0, random) == 1
        assert all(1 <= renewal.retry_pause_s(left_s, random) <= 30 for left_s in (-60, 0, 5, 1e9))


async def test_an_outage_after_a_logout_does_not_bring_the_last_token_back(service):
    token = tokens.TokenFunction(service)
    token.note_accepted("mjl_old")
    for answer, error in [(Unauthorized("logged out"), Unauthorized), (OSError(), tokens.NoToken)]:
        service.answer = answer
        with pytest.raises(error):
            await token.renew()


async def test_a_token_in_json_is_named_as_such(service):
    service.answer = '"mjl_new"'
    with pytest.raises(tokens.NoToken, match="quotation marks"):
        await tokens.TokenFunction(service).renew()


async def test_a_signed_client_takes_the_code_of_an_error_for_no_declared_secret():
    token = tokens.TokenFunction(lambda: "service_temporarily_unavailable")
    token.note_accepted("eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhbm4ifQ.c2VjcmV0")
    with pytest.raises(tokens.NoToken):
        await token.fetch()
