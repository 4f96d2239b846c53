"""Thousands of WebSocket clients at a node with default settings."""

import asyncio
import json

import pytest

from majula.system.process import raise_descriptor_limit
from tests.local_gateway import client_frame, exchange, request, status_of
from tests.waiting import TIMEOUT_S, until

PAGES = 3_000
NEWCOMERS = 300
BURST = 600


class Page(asyncio.Protocol):
    """A plain JSON client that subscribes to `prices.>`, and counts the mark `~` without decoding."""

    def __init__(self):
        self.is_subscribed = self.is_lost = False
        self.marks = 0

    def connection_made(self, transport):
        self.transport = transport
        transport.write(
            b"GET /majula/ws HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
            b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
            b"Sec-WebSocket-Protocol: majula.v1.json\r\n\r\n"
            + client_frame(1, json.dumps({"method": "SUBSCRIBE", "topic": "prices.>", "pattern": True, "id": 1}).encode())
        )
        self._tail = b""

    def data_received(self, data):
        data = self._tail + data
        self._tail = data[-2:]  # A read may end within a mark.
        self.marks += data.count(b'"~"')
        self.is_subscribed = self.is_subscribed or b"ACK" in data
        if b"\x89\x00" in data:
            self.transport.write(client_frame(10, b""))

    def connection_lost(self, error):
        self.is_lost = True


async def add_pages(pages, port, count):
    loop = asyncio.get_running_loop()
    async with asyncio.timeout(TIMEOUT_S):
        connections = await asyncio.gather(*(loop.create_connection(Page, "127.0.0.1", port) for _ in range(count)))
    pages += [page for _, page in connections]
    await until(lambda: all(page.is_subscribed or page.is_lost for page in pages))


@pytest.fixture
async def pages(majula_node):
    assert raise_descriptor_limit(4_096) >= 4_096
    pages = []
    while len(pages) < PAGES:
        await add_pages(pages, majula_node.ports[0], NEWCOMERS)
    yield pages
    for page in pages:
        page.transport.abort()


async def test_a_crowd_gets_its_bursts_and_keeps_no_newcomer_out(majula_node, pages):
    port = majula_node.ports[0]
    client = await majula_node.connect()
    for topics, retain in ((1, False), (BURST, False), (BURST, True)):
        for number in range(BURST):
            await client.publish(f"prices.{number % topics}", {"mark": "~", "item": number}, retain=retain)
    await until(lambda: all(page.marks >= 3 * BURST or page.is_lost for page in pages))
    assert {(page.marks, page.is_lost) for page in pages} == {(3 * BURST, False)}

    # Each publication follows the last at once, so the gateway always has a round to deliver.
    arrival = asyncio.gather(
        add_pages(pages, port, NEWCOMERS), exchange(port, request("GET", "/majula/health"), timeout_s=TIMEOUT_S)
    )
    while not arrival.done():
        await client.publish("prices.0", 1, ack=True)
    _, health = await arrival
    assert status_of(health) == 200
    assert not any(page.is_lost for page in pages)
    assert [event for event in majula_node.events if event["event"] == "child.died"] == []
