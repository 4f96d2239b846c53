"""The flags of SLOW on their way through each transport."""

from __future__ import annotations

import json

import aiohttp
import pytest

import majula
from majula.wire.frames import encode_slow
from majula.wire.headers import Slow
from tests.local_gateway import serve_http
from tests.waiting import until

NOTICES = [Slow(7, 700), Slow(3, 0, between_nodes=True), Slow(1, 0, between_nodes=True, count_unknown=True)]
PACKAGES = [
    {"method": "SLOW", "dropped_messages": 7, "dropped_bytes": 700},
    {"method": "SLOW", "dropped_messages": 3, "dropped_bytes": 0, "between_nodes": True},
    {"method": "SLOW", "dropped_messages": 1, "dropped_bytes": 0, "between_nodes": True, "count_unknown": True},
]


def announce(gateway):
    for notice in NOTICES:
        gateway.switch.announce_gap(encode_slow(notice), gateway.loop.time())
    gateway.wake()


@pytest.mark.parametrize("scheme", ["ws", "http"])
async def test_the_python_client_gets_both_flags(scheme):
    states = []
    async with serve_http() as served, majula.connect(f"{scheme}://127.0.0.1:{served.port}", on_state=states.append) as client:
        await client.subscribe("t")
        states.clear()
        announce(served.gateway)
        await until(lambda: len(states) == len(NOTICES))
        told = [(one.dropped, one.between_nodes, one.count_unknown) for one in states]
    assert told == [(7, False, False), (3, True, False), (1, True, True)]


async def test_a_plain_websocket_gets_only_the_flags_that_are_set():
    async with serve_http() as served, aiohttp.ClientSession() as web:
        socket = await web.ws_connect(f"ws://127.0.0.1:{served.port}/majula/ws/reader")
        await socket.send_json({"method": "SUBSCRIBE", "topic": "t", "id": 1})
        await socket.receive_json()
        announce(served.gateway)
        assert [await socket.receive_json() for _ in PACKAGES] == PACKAGES


async def test_an_event_stream_gets_only_the_flags_that_are_set():
    async with serve_http() as served, aiohttp.ClientSession() as web:
        response = await web.get(f"http://127.0.0.1:{served.port}/majula/v1/topics/t/messages")
        announce(served.gateway)
        for package in PACKAGES:
            await response.content.readuntil(b"event: slow\ndata: ")
            assert json.loads(await response.content.readline()) == package
