"""Presence of a crowd, seen from another gateway and another node."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio

import majula
from majula.testing import Mesh, Node
from majula.wire.frames import encode_frame
from majula.wire.headers import PROTOCOL_VERSION, Hello
from tests.documents.blocks import blocks_of
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.asyncio(loop_scope="module")

CROWD = 600
GUIDE = (Path(__file__).parents[3] / "docs/guides/presence.md").read_text()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh() -> AsyncIterator[Mesh]:
    async with Mesh(2, gateways=2) as mesh:
        yield mesh


@asynccontextmanager
async def crowd(node: Node, gateway: int, prefix: str) -> AsyncIterator[set[str]]:
    """Connect clients that never reconnect, and yield their ids. They all lose their connections at the end."""
    ids = {f"{prefix}-{number}" for number in range(CROWD)}
    writers = []
    # More connections at once would overrun the backlog of the socket.
    connecting = asyncio.Semaphore(32)

    async def connect(client_id: str) -> None:
        async with connecting:
            reader, writer = await asyncio.open_unix_connection(node.address(gateway).removeprefix("unix:"))
            writers.append(writer)
            writer.write(encode_frame(Hello(PROTOCOL_VERSION, client_id=client_id)))
            await reader.readuntil(client_id.encode())

    try:
        await asyncio.gather(*map(connect, ids))
        yield ids
    finally:
        for writer in writers:
            writer.close()


async def next_ids(events: Any, prefix: str, topic: str) -> set[str]:
    """Read one event for each client of a crowd, and return their ids. The events must be in order and on this topic."""
    payloads = []
    while len(payloads) < CROWD:
        event = await events.receive(timeout_s=TIMEOUT_S)
        if event.payload["fields"]["client_id"].startswith(prefix):
            assert event.topic == topic
            payloads.append(event.payload)
    numbers = [payload["number"] for payload in payloads]
    assert numbers == sorted(numbers)
    return {payload["fields"]["client_id"] for payload in payloads}


# After the first case, the second gateway is the oldest. So at least once the gateway that publishes the events is killed.
@pytest.mark.parametrize("gateway", [0, 1])
async def test_crowd_of_a_killed_gateway_is_reported_at_another_gateway_and_node(mesh: Mesh, gateway: int) -> None:
    node = mesh.nodes["n1"]
    async with majula.connect(node.address(1 - gateway)) as near, majula.connect(mesh.nodes["n2"].address(1)) as far:
        subscriptions = [await client.subscribe("$SYS.client.*", sync=True) for client in (near, far)]
        async with crowd(node, gateway, "lost") as ids:
            for events in subscriptions:
                assert await next_ids(events, "lost", "$SYS.client.connected") == ids
            assert (await near.clients()).of == CROWD + 1
            await node.kill(f"gateway:{node.ports[gateway]}")
            for events in subscriptions:
                assert await next_ids(events, "lost", "$SYS.client.disconnected") == ids
            assert (await near.clients()).of == 1
    await node.wait_ready()


async def test_worker_of_the_guide_recovers_from_lost_events_and_no_bystander_is_alarmed(mesh: Mesh) -> None:
    (block,) = [block for block in blocks_of(GUIDE) if "class Online" in block.text]
    program: dict[str, Any] = {"__name__": "guide"}
    # Without its list of each minute, only a notice can make the worker recover.
    assert "wait(), 60)" in block.text
    exec(block.text.replace("wait(), 60)", "wait(), None)"), program)
    online = program["Online"]("n1")
    node = mesh.nodes["n1"]
    states: list[Any] = []
    async with AsyncExitStack() as stack:
        worker = await stack.enter_async_context(majula.connect(mesh.nodes["n2"].address(), on_state=online.on_state))
        bystander = await stack.enter_async_context(majula.connect(mesh.nodes["n2"].address(), on_state=states.append))
        await bystander.subscribe("prices.>", sync=True)
        await stack.enter_async_context(majula.connect(node.address(), client_id="stays"))
        stack.callback(asyncio.create_task(online.follow(worker)).cancel)
        await until(lambda: online.ids == {"stays"})
        async with crowd(node, 0, "page") as ids:
            await until(lambda: online.ids == ids | {"stays"})
            await node.pause("telemetry")
        # The events of the departures wait for telemetry, until its supervisor kills it.
        await until(lambda: online.ids == {"stays"})
        await bystander.flush()
        assert "slow" not in [state.name for state in states]


async def test_subscriber_is_told_that_events_may_have_died_with_the_router(mesh: Mesh) -> None:
    node = mesh.nodes["n2"]
    states: list[Any] = []
    async with majula.connect(node.address(), on_state=states.append) as worker:
        await worker.subscribe("$SYS.client.*", sync=True)
        await node.kill("router")
        await until(lambda: "slow" in [state.name for state in states])
