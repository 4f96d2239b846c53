"""The transports in front of a crowd: publishers are slowed, and streams lose nothing."""

import asyncio
import json
from contextlib import AsyncExitStack

import aiohttp
import pytest

import majula
from majula.errors import Draining
from majula.gateway import turn_budget
from majula.gateway.accounts import ANYBODY
from majula.gateway.exchange import Exchange
from majula.gateway.session import ConnectRequest
from majula.gateway.settings import GatewayLimits
from majula.wire.frames import encode_run
from majula.wire.headers import JSON, Error, Publish, Subscribe
from tests.local_gateway import RawWebSocket, serve_http
from tests.unit.http.clients import HttpClient
from tests.unit.native.port import serve
from tests.waiting import until

# A round takes hundreds of turns, in which a publisher could send several times a client's queue.
CROWD = 300
LIMITS = GatewayLimits(queue_bytes=300_000)
MESSAGES = 12
TEXT = "x" * 50_000


@pytest.fixture(autouse=True)
def short_slices(monkeypatch):
    monkeypatch.setattr(turn_budget, "MAX_SLICE_STEPS", 1)


def attach_crowd(gateway):
    """Return the list to which the subscribers add the type of each frame."""
    received = []
    for _ in range(CROWD):
        exchange = Exchange(gateway.switch, on_delivery=lambda header, *_: received.append(type(header)))
        exchange.open(gateway.attach(exchange, ConnectRequest("http", ANYBODY)))
        gateway.switch.client_ingress.submit(exchange.session, Subscribe(0, "news"), b"", gateway.loop.time())
    return received


async def assert_nothing_is_lost(gateway, received):
    await until(lambda: gateway.switch.publishing.messages == MESSAGES and gateway.switch.is_idle())
    assert (set(received), len(received)) == ({Publish}, CROWD * MESSAGES)


async def test_a_publisher_at_the_native_port_is_slowed(tmp_path):
    async with serve(tmp_path, LIMITS) as native:
        received = attach_crowd(native.gateway)
        publisher = await native.client()
        for _ in range(MESSAGES):
            publisher.send(Publish("news"), encode_run([TEXT.encode()]))
        await assert_nothing_is_lost(native.gateway, received)


@pytest.mark.parametrize("transport", ["websocket", "session", "rest", "go"])
async def test_a_publisher_at_the_http_port_is_slowed(transport):
    package = {"method": "PUBLISH", "topic": "news", "args": {"text": TEXT}}
    async with serve_http(LIMITS) as served, aiohttp.ClientSession(served.url, raise_for_status=True) as web:
        received = attach_crowd(served.gateway)
        websocket = await RawWebSocket.open(served.port)
        session = await HttpClient.open(web)
        for _ in range(MESSAGES):
            if transport == "websocket":
                websocket.send_json(package)
            elif transport == "session":
                await session.send(package)
            elif transport == "rest":
                await (await web.post("/majula/v1/topics/news/messages", json={"message": TEXT})).read()
            else:
                await (await web.post("/majula/pub", json={"topic": "news", "msg": TEXT})).read()
        await assert_nothing_is_lost(served.gateway, received)
        websocket.close()


async def test_streams_that_end_with_a_drain_get_what_the_round_still_had_for_them():
    async with serve_http() as served, aiohttp.ClientSession(served.url) as web, AsyncExitStack() as stack:
        gateway = served.gateway
        attach_crowd(gateway)
        session = await HttpClient.open(web)
        await session.send({"method": "SUBSCRIBE", "topic": "news"})
        requests = [web.get("/majula/v1/topics/news/messages"), web.get("/majula/sub?topic=news"), session.events()]
        streams = [await stack.enter_async_context(request) for request in requests]
        gateway.switch.publish_once(ANYBODY, Publish("news", JSON), b"7", gateway.loop.time())
        await served.transport.drain(gateway.loop.time() + 60)
        texts = await asyncio.gather(*(stream.text() for stream in streams))
        assert [json.loads(text.partition("data: ")[2])["args"] for text in texts] == [7, {"message": 7}, 7]


async def test_a_native_client_that_is_closed_before_its_turn_gets_its_whole_outbox(tmp_path):
    async with serve(tmp_path) as native:
        switch, now = native.gateway.switch, native.gateway.loop.time()
        peer = await native.client("last")
        await peer.subscribe("large")
        attach_crowd(native.gateway)
        for session in reversed(switch.sessions.values()):
            switch.writable(session)
        for _ in range(30):
            switch.publish_once(ANYBODY, Publish("large"), bytes(100_000), now)
        switch.close(switch.session_of("last"), Draining(), now)
        native.gateway.wake()
        assert [type((await peer.read())[0]) for _ in range(31)] == [Publish] * 30 + [Error]


@pytest.mark.parametrize("has_time", [True, False])
async def test_the_python_client_closes_after_its_burst_or_says_so(has_time, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr("majula.api.sdk.session.CLOSE_S", 0.0)
    if not has_time:
        monkeypatch.setattr("majula.api.sdk.session.BURST_S", 0.01)
        monkeypatch.setattr("majula.gateway.fanout.Fanout.call_when_relieved", lambda self, resume: None)
    async with serve(tmp_path, LIMITS) as native:
        attach_crowd(native.gateway)
        async with majula.connect(f"unix:{native.path}") as client:
            for _ in range(40):
                await client.publish("news", TEXT)
        assert (native.gateway.switch.publishing.messages == 40) == has_time
        assert ("publish.unconfirmed" in caplog.text) != has_time
