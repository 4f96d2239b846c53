"""Messages that come before the answer to their subscription."""

from __future__ import annotations

import asyncio
import json
import re

import pytest

import majula
from majula.wire.frames import encode_slow
from majula.wire.headers import Slow
from tests.local_gateway import LocalTables, Served, serve_http

MESSAGE = b"x" * 60_000
NUMBER = 60


@pytest.fixture
def held(monkeypatch: pytest.MonkeyPatch) -> list[tuple[LocalTables, int]]:
    """Confirmations that other gateways owe: nothing is in force everywhere until they are given."""
    waiting: list[tuple[LocalTables, int]] = []
    monkeypatch.setattr(LocalTables, "confirm", lambda local_tables, _table, token: waiting.append((local_tables, token)))
    return waiting


async def read_until(reader: asyncio.StreamReader, end: bytes) -> bytes:
    found = b""
    async with asyncio.timeout(20):
        while end not in found:
            chunk = await reader.read(1 << 16)
            assert chunk, f"the stream ended before {end!r}"
            found += chunk
    return found


async def waiting_for(served: Served, topic: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    reader, writer = await asyncio.open_connection("127.0.0.1", served.port)
    writer.write(f"GET /majula/v1/topics/{topic}/messages?sync=true HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
    return reader, writer


async def test_what_comes_before_a_stream_can_begin_is_bounded_and_the_rest_is_told(held: list[tuple[LocalTables, int]]) -> None:
    async with serve_http() as served:
        reader, writer = await waiting_for(served, "t")
        async with majula.connect(f"ws://127.0.0.1:{served.port}") as client:
            while not held:
                await client.flush()  # a turn of the gateway
            for _ in range(NUMBER):
                await client.publish("t", MESSAGE, ack=True)
            for local_tables, token in held:
                local_tables._confirmed(token)
            found = await read_until(reader, b"event: slow")
            await client.publish("t", b"after")
            found += await read_until(reader, b"YWZ0ZXI=")  # "after"
        writer.close()
    kept = found.count(b'"method":"PUBLISH"') - 1
    told = re.search(rb'"dropped_messages":(\d+)', found)
    assert told is not None
    assert kept > 0
    assert kept + int(told[1]) == NUMBER
    assert len(found) < (1 << 20) + 10_000


async def test_notices_that_find_no_room_before_a_stream_begins_keep_their_counts_and_flags(held) -> None:
    notices = [Slow(100), Slow(5, 0, between_nodes=True), Slow(1, 0, between_nodes=True, count_unknown=True)]
    async with serve_http() as served:
        reader, writer = await waiting_for(served, "t")
        async with majula.connect(f"ws://127.0.0.1:{served.port}") as client:
            while not held:
                await client.flush()
            for _ in range(NUMBER):
                await client.publish("t", MESSAGE, ack=True)
            for notice in notices * 2:
                served.gateway.switch.announce_gap(encode_slow(notice), served.gateway.loop.time())
            for local_tables, token in held:
                local_tables._confirmed(token)
            found = await read_until(reader, b'"count_unknown":true}')
        writer.close()
    told = [json.loads(package) for package in re.findall(rb"event: slow\ndata: (.*)", found)]
    assert [(one["dropped_messages"], "between_nodes" in one, "count_unknown" in one) for one in told] == [
        (NUMBER - found.count(b'"method":"PUBLISH"') + 200, False, False),
        (10, True, False),
        (2, True, True),
    ]
