"""The pings of the WebSocket to the signaling server."""

import asyncio
import socket
import time

import pytest
from aiohttp import WSMessage, WSMsgType

from majula.actors.signaling import websocket
from majula.actors.signaling.websocket import SignalingSocket
from majula.errors import ProtocolError
from majula.system.sockets import LINGER_RESET
from majula.wire.websocket import CONTROL_BURST


class FakeWebSocket:
    connection = None

    def get_extra_info(self, name):
        return self.connection


class StuckWebSocket(FakeWebSocket):
    """Writes never end, so no ping is answered. Nothing arrives."""

    async def ping(self):
        await asyncio.Event().wait()

    async def receive(self):
        await asyncio.Event().wait()


async def test_silence_after_a_ping_ends_the_connection_also_while_a_write_is_stuck():
    sock = SignalingSocket(StuckWebSocket())
    with pytest.raises(TimeoutError, match="a ping was not answered"):
        await sock.run(sock.receive(), ping_s=0.01, pong_s=0.01, write_s=30)


async def test_silent_connection_is_reset_so_that_tcp_stops_repeating_the_ping():
    websocket = StuckWebSocket()
    with socket.socket() as websocket.connection:
        sock = SignalingSocket(websocket)
        with pytest.raises(TimeoutError):
            await sock.run(sock.receive(), ping_s=0.01, pong_s=0.01, write_s=30)
        assert websocket.connection.getsockopt(socket.SOL_SOCKET, socket.SO_LINGER, len(LINGER_RESET)) == LINGER_RESET


@pytest.mark.parametrize("is_metered", [True, False])
async def test_metered_end_sends_no_ping_while_it_hears_the_other(is_metered):
    sock = SignalingSocket(StuckWebSocket())
    sock._heard_at = time.monotonic() + 3_600
    pinging = asyncio.create_task(sock._ping(0.0, 60.0, is_metered=is_metered))
    for _ in range(10):
        await asyncio.sleep(0)
    pinging.cancel()
    assert sock._owes_ping != is_metered


class BusyWebSocket(FakeWebSocket):
    """Twenty messages arrive in 2 s, and then `last`: the queued pong, or the end."""

    def __init__(self, last):
        self.types, self.payload = [*[WSMsgType.BINARY] * 20, last], b""

    async def ping(self, payload):
        self.payload = payload

    async def receive(self):
        await asyncio.sleep(0.1 if self.types else 60)
        return WSMessage(self.types.pop(0), self.payload, None)


@pytest.mark.parametrize("last", [WSMsgType.PONG, WSMsgType.CLOSED])
async def test_probe_waits_behind_relayed_packets_and_only_its_pong_is_an_answer(last):
    sock = SignalingSocket(BusyWebSocket(last))

    async def read():
        while True:
            await sock.receive()

    running = asyncio.create_task(sock.run(read(), ping_s=60, pong_s=60, write_s=60))
    assert await sock.answers() == (last == WSMsgType.PONG)
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)


class PingingWebSocket(FakeWebSocket):
    """Pings have arrived without end."""

    pongs = 0

    async def receive(self):
        assert self.pongs < 10 * CONTROL_BURST, "the loop is held"
        return WSMessage(WSMsgType.PING, b"", None)

    async def pong(self, payload):
        self.pongs += 1


async def test_flood_of_pings_ends_a_connection_without_a_proof():
    with pytest.raises(ProtocolError, match="too many control frames"):
        await SignalingSocket(PingingWebSocket()).receive()


async def test_flood_of_pings_after_the_proof_lets_the_loop_turn():
    sock = SignalingSocket(PingingWebSocket())
    sock.peer = object()
    reading = asyncio.create_task(sock.receive())
    await asyncio.sleep(0)
    assert not reading.done()
    reading.cancel()


async def test_only_the_pong_shows_that_a_silent_connection_works_in_both_directions():
    arriving = asyncio.Queue()
    websocket = StuckWebSocket()
    websocket.receive = arriving.get
    sock = SignalingSocket(websocket)
    running = asyncio.create_task(sock.run(ping_s=0.01, pong_s=60, write_s=60))
    await sock.until_silent(0.01)
    answered = asyncio.create_task(sock.until_pong())
    for kind in (WSMsgType.BINARY, WSMsgType.PONG, WSMsgType.BINARY):
        arriving.put_nowait(WSMessage(kind, b"", None))
    await sock.receive()
    await asyncio.sleep(0)
    assert not answered.done()
    await sock.receive()
    await answered
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)


async def test_backoff_of_tcp_follows_the_round_trip_and_the_kernel_stays_patient(monkeypatch):
    limits_s, pinging = set(), PingingWebSocket()
    monkeypatch.setattr(websocket, "tcp_progress", lambda _: (500_000,))
    monkeypatch.setattr(websocket, "limit_backoff", lambda _, limit_s: limits_s.add(limit_s))
    with socket.socket() as pinging.connection:
        with pytest.raises(ProtocolError):
            await SignalingSocket(pinging).receive()
        assert pinging.connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) >= 60_000
    assert limits_s == {2.0}
