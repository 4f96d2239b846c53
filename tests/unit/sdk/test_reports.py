"""What a client tells its program: here about messages that nobody will write."""

from __future__ import annotations

import gc
import subprocess
import sys
from pathlib import Path

import pytest

from majula.api.sdk import connect
from majula.errors import ConnectionLost
from tests.unit.sdk.conftest import Clients
from tests.unit.sdk.gateway import FakeGateway


async def test_messages_published_before_the_connection_are_sent_once_it_stands(gateway: FakeGateway, clients: Clients) -> None:
    reader = await clients.connect()
    messages = await reader.subscribe("t")
    client = connect(gateway.address)
    await client.publish("t", "early")
    client.publish_nowait("t", bytes(100_000))  # a whole run, which a connected client writes at once
    async with client:
        await client.publish("t", "late")
        found = [(await messages.receive()).payload for _ in range(3)]
    assert found == ["early", bytes(100_000), "late"]


@pytest.mark.slow
async def test_a_dropped_client_that_was_never_connected_says_how_many_messages_it_lost(
    gateway: FakeGateway, caplog: pytest.LogCaptureFixture
) -> None:
    client = connect(gateway.address)  # without `await`
    for number in range(3):
        await client.publish("t", number)
    del client
    with pytest.warns(RuntimeWarning, match="never connected, and 3 published messages are lost"):
        gc.collect()
    assert "publish.lost messages=3" in caplog.text


async def test_a_connection_that_fails_says_how_many_messages_are_lost(tmp_path: Path) -> None:
    client = connect(f"unix:{tmp_path}/none.sock", timeout_s=0.05)
    await client.publish("t", 1)
    with pytest.warns(RuntimeWarning, match="1 published"), pytest.raises(ConnectionLost):
        await client


async def test_a_client_that_was_connected_loses_its_messages_with_a_line_in_the_log(
    gateway: FakeGateway, clients: Clients, caplog: pytest.LogCaptureFixture
) -> None:
    client = await clients.connect()
    await gateway.stop()
    await gateway.until(lambda: "disconnected" in clients.names())
    await client.publish("t", 1)
    await client.publish("u", 2)
    await client.close()
    assert "publish.lost messages=2" in caplog.text


async def test_a_literal_topic_that_looks_like_a_pattern_is_logged_once(
    clients: Clients, caplog: pytest.LogCaptureFixture
) -> None:
    client = await clients.connect()
    messages = await client.subscribe("garden/#")
    await client.subscribe("garden/#", pattern=False)
    await client.subscribe("garden.shed")
    for topic in ("garden/#", "garden.*", "garden.shed"):
        await client.publish(topic, topic)
        await client.publish(topic, topic, ack=True)
    assert (await messages.receive()).payload == "garden/#"  # it stays a valid topic
    warnings = [record.message.partition(":")[0] for record in caplog.records]
    assert warnings == ["topic.literal topic=garden/#", "topic.literal topic=garden/#", "topic.literal topic=garden.*"]
    assert "the pattern is garden.>" in caplog.text


@pytest.mark.slow
def test_a_program_that_never_connected_learns_it_when_it_ends() -> None:
    program = "import asyncio, majula; client = majula.connect('unix:/none'); asyncio.run(client.publish('t', 1))"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True, text=True)
    assert "RuntimeWarning: the client was never connected, and 1 published" in done.stderr
