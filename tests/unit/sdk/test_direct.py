"""Writes past the event loop: when a session lends its socket, and how the loop gets it back."""

from __future__ import annotations

import asyncio
import os
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext
from types import SimpleNamespace

import pytest

from majula.api.sdk import Client, connect
from majula.api.sdk.direct import Loan
from majula.api.sdk.native import NativeConnection
from majula.errors import InvalidRequest, TooLarge
from majula.wire.frames import encode_frame, encode_run
from majula.wire.headers import RETAIN, Bye, Call, Ping, Publish, Reconnect
from tests.unit.sdk.conftest import Clients
from tests.unit.sdk.gateway import FakeGateway
from tests.waiting import TIMEOUT_S, block_until, until

pytestmark = pytest.mark.both_loops

LONG = os.urandom(1_000_000)
"""More than a local socket takes at once."""


def write(client: Client, topic: str = "t", payload: object = b"", *, retain: bool = False, headers=None) -> bool:
    """Publish as another thread would, between two turns of the loop."""
    return client.direct.publish(topic, payload, retain, headers, lambda function: function())


async def lending(client: Client) -> Client:
    assert not write(client)  # the first attempt only asks for the socket
    await client.flush()
    return client


def topics(gateway: FakeGateway) -> list[str]:
    return [header.topic for header in gateway.of(Publish)]


# --- the session


async def test_direct_messages_are_like_the_others_and_are_counted(gateway: FakeGateway, clients: Clients) -> None:
    direct = await lending(await clients.connect())
    usual = await clients.connect()
    got = []
    await usual.subscribe("t", got.append)
    messages = [(b"a", {}), ({"b": 1}, {}), (b"c", {"retain": True}), (b"d", {"headers": {"k": "v"}})]
    sent_before = [client.statistics().sent_bytes for client in (direct, usual)]
    await direct.flush()
    await usual.flush()
    for payload, options in messages:
        assert write(direct, "t", payload, **options)
    await gateway.until(lambda: len(topics(gateway)) == 4)
    for payload, options in messages:
        await usual.publish("t", payload, **options)
    await until(lambda: len(got) == 8)
    assert got[:4] == got[4:]
    assert gateway.of(Publish)[:4] == gateway.of(Publish)[4:]
    assert gateway.of(Publish)[2].flags == RETAIN
    assert direct.statistics().published_messages == 4
    assert direct.statistics().sent_bytes - sent_before[0] == usual.statistics().sent_bytes - sent_before[1]


async def test_written_messages_are_not_reported_as_lost(gateway: FakeGateway, clients: Clients, caplog) -> None:
    client = await lending(await clients.connect())
    assert write(client)
    await gateway.stop()
    await until(lambda: "disconnected" in clients.names())
    await client.publish("waits")
    await client.close()
    assert "publish.lost messages=1 " in caplog.text


@pytest.mark.parametrize(
    ("topic", "payload", "headers", "error"),
    [
        ("", b"", None, InvalidRequest),
        ("t", object(), None, InvalidRequest),
        ("t", b"", {"k": 1}, InvalidRequest),
        ("t", bytes(101), None, TooLarge),
    ],
)
async def test_invalid_message_is_refused(gateway: FakeGateway, clients: Clients, *, topic, payload, headers, error) -> None:
    gateway.limits["message_bytes"] = 100
    client = await lending(await clients.connect())
    with pytest.raises(error):
        write(client, topic, payload, headers=headers)
    assert write(client, "t", bytes(100))


async def test_asyncio_client_lends_nothing(clients: Clients) -> None:
    client = await clients.connect()
    await client.flush()
    assert client.direct.loan is None


async def test_client_with_middleware_lends_nothing(gateway: FakeGateway) -> None:
    async with connect(gateway.address, middleware=[lambda step: nullcontext()]) as client:
        assert not write(await lending(client))


async def test_nothing_overtakes_the_rest_of_a_partial_write(gateway: FakeGateway, clients: Clients) -> None:
    client = await lending(await clients.connect())
    got = []
    await client.subscribe("t", got.append)
    buffer = bytearray(LONG)
    assert write(client, "t", buffer)
    buffer[:] = bytes(len(LONG))
    assert not write(client, "t", b"too early")
    await until(lambda: got)  # without any further write
    assert [message.data for message in got] == [LONG]


async def test_nothing_overtakes_what_the_transport_has_buffered(gateway: FakeGateway, clients: Clients) -> None:
    client = await lending(await clients.connect())
    client.publish_nowait("long", LONG[:400_000])  # it is written at once, and too short to pause the connection
    assert not write(client)


async def test_full_socket_refuses_and_loses_nothing(gateway: FakeGateway, clients: Clients) -> None:
    client = await lending(await clients.connect())
    count = 0
    while write(client, str(count), bytes(1_000)):
        count += 1
    await client.flush()
    assert topics(gateway) == [str(number) for number in range(count)]
    assert client.statistics().published_messages == count


async def test_messages_wait_for_the_next_session_once_the_gateway_asks_to_leave(gateway: FakeGateway, clients: Clients) -> None:
    client = await lending(await clients.connect())
    gateway.answers[Call] = lambda session, header: [encode_frame(Reconnect(0)), encode_frame(Publish("seen"), encode_run([b""]))]
    results = []
    await client.subscribe("seen", lambda message: results.append(write(client)))
    call = client.start_call("open")  # it keeps the client at this gateway
    assert await until(lambda: results) == [False]
    call.cancel()


async def test_lost_connection_is_not_written_to_and_the_next_one_is(gateway: FakeGateway, clients: Clients) -> None:
    client = await lending(await clients.connect())
    first = client.direct.loan
    gateway.cut()
    await until(lambda: clients.names().count("connected") == 2)
    assert first.has_ended
    assert write(client)
    await gateway.until(lambda: topics(gateway) == ["t"])


async def test_close_ends_the_connection_for_all_its_descriptors(gateway: FakeGateway, clients: Clients) -> None:
    client = await lending(await clients.connect())
    loan = client.direct.loan
    gateway.mute = True  # so it does not hang up at BYE
    await client.close()
    await until(lambda: not gateway.sessions)
    assert not write(client)
    assert loan.write(b"late") == 0


async def test_close_waits_until_the_gateway_has_read_a_direct_burst(gateway: FakeGateway, clients: Clients) -> None:
    client = await lending(await clients.connect())
    for count in range(1, 21):
        assert write(client, "t", bytes(1_000))
        await gateway.until(lambda count=count: len(topics(gateway)) == count)  # a socket of macOS holds only 8 KiB
    await client.close()
    await gateway.until(lambda: bool(gateway.of(Bye)))
    assert [type(header) for header in gateway.heard[-3:]] == [Publish, Ping, Bye]


async def test_closing_connection_writes_the_rest_of_a_partial_write_and_lends_no_more() -> None:
    ours, theirs = socket.socketpair()
    reader, writer = await asyncio.open_connection(sock=theirs)
    with closing(writer):
        _, connection = await asyncio.get_running_loop().create_connection(lambda: NativeConnection(None), sock=ours)
        assert connection.lend(lambda messages, size: None).write(LONG)
        connection.close()
        assert await reader.read() == LONG
        assert connection.lend(pytest.fail) is None


async def test_closed_connection_does_not_report_its_end() -> None:
    reasons = []
    receiver = SimpleNamespace(connection_lost=lambda connection, reason: reasons.append(reason))
    ours, theirs = socket.socketpair()
    with theirs:
        _, connection = await asyncio.get_running_loop().create_connection(lambda: NativeConnection(receiver), sock=ours)
        connection.close()
        await connection.wait_closed()
    assert reasons == []


# --- the loan


class Line:
    """A socket that takes at most `room` bytes, and what the end of its loan has reported."""

    def __init__(self, room: int = 100) -> None:
        self.room = room
        self.taken: list[bytes] = []
        self.rests: list[bytes] = []
        self.counts: list[tuple[int, int]] = []
        self.before_send = lambda: None
        self.loan = Loan(self, self.rests.append, lambda *count: self.counts.append(count))

    def send(self, frame: bytes) -> int:
        self.before_send()
        self.taken.append(frame[: self.room])
        return len(self.taken[-1])


def test_no_frame_follows_a_partial_one_and_the_end_reports_once() -> None:
    line = Line(room=3)
    assert [line.loan.write(frame) for frame in (b"ab", b"cdefg", b"h")] == [2, 3, 0]
    line.loan.end()
    line.loan.end()
    assert (line.taken, line.rests, line.counts) == ([b"ab", b"cde"], [b"fg"], [(2, 7)])


def test_nothing_is_written_after_the_end() -> None:
    line = Line()
    line.loan.end()
    assert line.loan.write(b"a") == 0
    assert (line.taken, line.counts) == ([], [(0, 0)])


def test_end_waits_for_a_send_that_is_under_way() -> None:
    line = Line(room=1)
    is_sending = threading.Event()

    def linger() -> None:
        is_sending.set()
        block_until(lambda: line.loan.has_ended, poll_s=0.001)

    line.before_send = linger
    with ThreadPoolExecutor(1) as pool:
        pool.submit(line.loan.write, b"abc")
        assert is_sending.wait(TIMEOUT_S)
        line.loan.end()
    assert line.rests == [b"bc"]


def test_broken_socket_takes_nothing() -> None:
    counts = []
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.shutdown(socket.SHUT_WR)
        loan = Loan(ours, pytest.fail, lambda *count: counts.append(count))
        assert loan.write(b"a") == 0
        loan.end()
    assert counts == [(0, 0)]
