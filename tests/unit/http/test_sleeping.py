"""Idle WebSockets and event streams are left out of the sweeps until they have a deadline."""

import asyncio
from math import inf

import aiohttp
import pytest

from majula.api.websocket.connection import PING_S
from majula.wire.websocket import CloseCode, Opcode
from tests.local_gateway import RawWebSocket, client_frame, serve_http
from tests.waiting import TIMEOUT_S, until


@pytest.fixture
async def served(monkeypatch):
    monkeypatch.setattr("majula.api.http.transport.SWEEP_S", 10 * TIMEOUT_S)  # The tests make the ticks.
    async with serve_http() as served:
        yield served


def tick(served, after_s=0.0):
    """Sweep the connections that are due so many seconds from now, and return their number."""
    now = served.gateway.loop.time() + after_s
    due = served.transport.sweeps.due(now)
    for sweep in due:
        sweep(now)
    return len(due)


@pytest.fixture
async def sleeper(served):
    client = await RawWebSocket.open(served.port)
    client.send_json({"method": "SUBSCRIBE", "topic": "news"})
    await until(lambda: served.gateway.switch.sessions)
    assert [tick(served), tick(served)] == [1, 0]
    yield client
    client.close()


async def test_a_websocket_sleeps_from_ping_to_ping(served, sleeper):
    for ping_s in (PING_S, 2 * PING_S):
        assert [tick(served, ping_s - PING_S / 2), tick(served, ping_s + 2)] == [0, 1]
        assert await sleeper.receive() == (Opcode.PING, b"")


async def test_a_whole_frame_does_not_wake_a_websocket(served, sleeper):
    sleeper.send(Opcode.PING, b"")
    await sleeper.receive()
    assert tick(served) == 0


async def test_a_begun_message_keeps_a_websocket_awake_until_its_deadline(served, sleeper):
    sleeper.writer.write(client_frame(Opcode.PING, b"") + client_frame(Opcode.TEXT, b"{", fin=False))
    await sleeper.receive()
    assert [tick(served), tick(served, served.gateway.settings.limits.body_s + 1)] == [1, 1]
    assert await sleeper.close_code() == CloseCode.PROTOCOL_ERROR


async def test_a_closing_websocket_is_woken(served, sleeper):
    sleeper.send_json({"method": "QUIT"})
    await sleeper.close_code()
    assert tick(served) == 1


async def test_a_websocket_whose_buffer_fills_is_woken(served, sleeper):
    (connection,) = served.transport.websockets
    connection.pause_writing()
    assert tick(served) == 1


async def test_a_websocket_without_a_session_stays_awake(served):
    client = await RawWebSocket.open(served.port)
    assert [tick(served), tick(served)] == [1, 1]
    client.close()


async def test_a_websocket_that_is_lost_in_its_sleep_leaves_no_sweep(served, sleeper):
    (connection,) = served.transport.websockets
    sleeper.close()
    await until(lambda: not served.transport.websockets)
    connection.sweep(served.gateway.loop.time())  # A sweep may have waited in the backlog.
    assert tick(served, inf) == 0


async def test_a_stream_sleeps_between_its_sweeps_and_leaves_none(served):
    async with aiohttp.ClientSession(served.url) as web, web.get("/majula/v1/topics/news/messages"):
        assert [tick(served, after_s) for after_s in (0, 0, 6, 6)] == [1, 0, 1, 0]
    await until(lambda: not served.transport.connections)
    assert tick(served, inf) == 0


async def test_a_connection_between_requests_stays_awake(served):
    async with aiohttp.ClientSession(served.url) as web:
        await (await web.get("/majula/v1/health")).read()
        assert [tick(served), tick(served)] == [1, 1]


async def test_a_head_is_not_late_while_its_read_waits_for_the_gateway(served):
    _, writer = await asyncio.open_connection("127.0.0.1", served.port)
    (connection,) = await until(lambda: served.transport.connections)
    for is_waiting, late in ((True, 0), (False, 1)):
        connection.meter.is_waiting = is_waiting
        tick(served, served.gateway.settings.limits.header_s + 1)
        assert served.transport.tally.late == late
    writer.close()


async def test_a_stream_with_unsent_bytes_stays_awake_and_is_cut_off_only_if_none_leave(served, monkeypatch):
    silent_s = served.gateway.settings.limits.silent_s
    async with aiohttp.ClientSession(served.url) as web, web.get("/majula/v1/topics/news/messages"):
        (connection,) = served.transport.connections
        monkeypatch.setattr(connection.meter, "get_write_buffer_size", lambda: 2)
        assert [tick(served), tick(served)] == [1, 1]
        monkeypatch.setattr(connection.meter, "get_write_buffer_size", lambda: 1)
        tick(served, 2 * silent_s)
        assert served.transport.tally.late == 0
        tick(served, 4 * silent_s)
        assert served.transport.tally.late == 1
