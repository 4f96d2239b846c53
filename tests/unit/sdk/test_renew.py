"""The order of events around `Client.renew`. With a real node: tests/cluster/access/test_sdk_renewal.py."""

from __future__ import annotations

import asyncio
import os
import threading

import msgspec
import pytest

from majula.api.sdk import backoff, renewal
from majula.errors import ConnectionLost, DeadlineExceeded, InvalidRequest, NotFound, PermissionDenied, Unauthorized, Unavailable
from majula.wire.headers import Error, Reply, Request
from tests.unit.sdk.gateway import presented

DAY_S = 86_400


class Scene:
    """A client whose function numbers its tokens, and a gateway whose answers the test gives."""

    def __init__(self, clients):
        self.clients = clients
        self.gateway = clients.gateway
        self.gateway.requests = asyncio.Queue()
        self.calls = 0
        self.answer = None

    async def token(self):
        self.calls += 1
        if isinstance(self.answer, Exception):
            raise self.answer
        return self.answer or f"mjl_{self.calls}"

    async def connect(self, life_s=DAY_S, token=None):
        self.client = await self.clients.connect(token=token or self.token)
        self.accept(await self.request(""), life_s)
        await self.client.flush()

    async def start_renew(self, **options):
        task = asyncio.create_task(self.client.renew(**options))
        await asyncio.sleep(0)
        return task

    async def request(self, token):
        """Return the next request, which must have this token."""
        header, body = await self.gateway.requests.get()
        assert body.get("token", "") == token
        return header

    def accept(self, request, life_s=DAY_S, **ended):
        self.gateway.sessions[0].send(Reply(request.request), msgspec.msgpack.encode({"expires_in_s": life_s, **ended}))

    def refuse(self, request, code):
        self.gateway.sessions[0].send(Error(request.request, code, "no", {}, "REQUEST"))


@pytest.fixture
def scene(clients, monkeypatch):
    monkeypatch.setattr(backoff, "RETRY_FIRST_S", 0.001)
    monkeypatch.setattr(renewal, "SHORTEST_PAUSE_S", 0.001)
    monkeypatch.setattr(renewal, "CLOCK_CHECK_S", DAY_S)
    monkeypatch.setattr(renewal, "retry_pause_s", lambda *_: 0)
    return Scene(clients)


async def test_calls_during_a_renewal_of_the_timer_share_the_token_after_it(scene):
    await scene.connect(life_s=0)
    of_timer = await scene.request("mjl_2")
    calls = [await scene.start_renew() for _ in range(3)]
    await scene.client.flush()
    assert scene.calls == 2
    scene.accept(of_timer)
    shared = await scene.request("mjl_3")
    assert not any(call.done() for call in calls)
    scene.accept(shared)
    await asyncio.gather(*calls)
    assert scene.calls == 3


@pytest.mark.parametrize("life_s", [DAY_S, None])
async def test_the_timer_follows_a_shorter_token(scene, life_s):
    await scene.connect(life_s)
    call = await scene.start_renew()
    scene.accept(await scene.request("mjl_2"), life_s=0)
    await call
    await scene.request("mjl_3")


@pytest.mark.parametrize("late", ["mjl_stale", OSError()])
async def test_the_late_answer_of_a_plain_function_is_not_taken_for_a_new_one(scene, late, monkeypatch):
    loop = asyncio.get_running_loop()
    hangs = asyncio.Event()
    may_return = threading.Event()
    answers = ["mjl_first", late, "mjl_new"]

    def token():
        answer = answers.pop(0)
        if answer is late:
            loop.call_soon_threadsafe(hangs.set)
            may_return.wait()
        if isinstance(answer, Exception):
            raise answer
        return answer

    await scene.connect(token=token)
    with monkeypatch.context() as patch:
        patch.setattr("majula.api.sdk.tokens.FETCH_S", 0.01)
        while not hangs.is_set():  # The timeout may come before the thread has begun.
            with pytest.raises(Unavailable, match="has not answered"):
                await scene.client.renew()
    call = await scene.start_renew()
    may_return.set()
    scene.accept(await scene.request("mjl_new"))
    await call


async def test_a_call_outlasts_its_connection_and_takes_a_later_token_than_the_reconnection(scene):
    await scene.connect()
    call = await scene.start_renew()
    await scene.request("mjl_2")
    scene.gateway.cut()
    request = await scene.request("mjl_4")
    assert (presented(scene.gateway), call.done()) == (["mjl_1", "mjl_3"], False)
    scene.accept(request)
    await call


async def test_a_call_without_a_connection_waits_for_the_next_or_its_timeout(scene):
    await scene.connect()
    await scene.gateway.stop()
    await scene.gateway.until(lambda: "disconnected" in scene.clients.names())
    with pytest.raises(DeadlineExceeded):
        await scene.client.renew(timeout_s=0.01)
    call = await scene.start_renew()
    await scene.gateway.start()
    request, body = await scene.gateway.requests.get()
    assert body["token"] == f"mjl_{scene.calls}"
    scene.accept(request)
    await call


async def test_a_cancelled_call_leaves_the_others_and_the_answer_still_counts(scene):
    await scene.connect()
    subscription = await scene.client.subscribe("room")
    cancelled = asyncio.create_task(scene.client.renew())
    other = await scene.start_renew()
    request = await scene.request("mjl_2")
    cancelled.cancel()
    scene.accept(request, ended_subscriptions=[{"topic": "room", "pattern": False, "queue": "", "scope": "subscribe:room"}])
    await other
    with pytest.raises(PermissionDenied, match="does not allow the subscription to room"):
        await subscription.receive(timeout_s=0.01)


async def test_a_failure_goes_to_the_caller_and_starts_no_retries(scene, caplog):
    await scene.connect()
    scene.answer = OSError("down")
    with pytest.raises(Unavailable, match="has raised OSError: down"):
        await scene.client.renew()
    scene.answer = "mjl_wrong"
    call = await scene.start_renew()
    scene.refuse(await scene.request("mjl_wrong"), "unauthorized")
    with pytest.raises(Unauthorized):
        await call
    scene.answer = "mjl_1"
    await scene.client.renew()
    await scene.client.flush()
    assert (scene.calls, len(scene.gateway.of(Request))) == (4, 2)
    assert "token." not in caplog.text


async def test_a_token_is_repeated_while_the_gateway_limits_renewals(scene):
    await scene.connect()
    call = await scene.start_renew()
    scene.refuse(await scene.request("mjl_2"), "overloaded")
    scene.accept(await scene.request("mjl_2"))
    await call


async def test_a_gateway_without_renewals_fails_the_call_and_says_why(scene):
    await scene.connect()
    call = await scene.start_renew()
    scene.refuse(await scene.request("mjl_2"), "not_found")
    with pytest.raises(NotFound, match="too old to renew"):
        await call


async def test_closing_fails_a_call_and_each_later_one(scene):
    await scene.connect()
    call = await scene.start_renew()
    await scene.client.close()
    for failing in (call, scene.client.renew()):
        with pytest.raises(ConnectionLost, match="closed"):
            await failing


@pytest.mark.parametrize("token", ["", "mjl_fixed"])
async def test_a_fixed_token_cannot_be_renewed(clients, token):
    client = await clients.connect(token=token)
    with pytest.raises(InvalidRequest, match="cannot change"):
        await client.renew()


async def test_the_token_of_a_pipe_cannot_be_renewed(clients, tmp_path):
    pipe = tmp_path / "token"
    os.mkfifo(pipe)
    _, client = await asyncio.gather(asyncio.to_thread(pipe.write_text, "mjl_once"), clients.connect(token=f"file:{pipe}"))
    with pytest.raises(InvalidRequest, match="cannot change"):
        await client.renew()
