"""A client belongs to the event loop in which it was connected."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from majula.api.sdk import Client, Subscription, connect
from majula.errors import ConnectionLost, InvalidRequest
from tests.systems.portable import uvloop
from tests.unit.sdk.gateway import FakeGateway

Use = Callable[[Client, Subscription], Awaitable[object]]


async def publish_twice(client: Client, _: Subscription) -> None:
    """The second message must not wait for a flush that never comes."""
    with pytest.raises(ConnectionLost):
        client.publish_nowait("t", b"1")
    client.publish_nowait("t", b"2")


USES: list[Any] = [
    pytest.param(publish_twice, id="publish"),
    pytest.param(lambda client, _: client.call("f"), id="call"),
    pytest.param(lambda client, _: client.send("bob"), id="send"),
    pytest.param(lambda client, _: client.subscribe("t"), id="subscribe"),
    pytest.param(lambda client, _: client.services(), id="ask"),
    pytest.param(lambda client, _: anext(client.messages()), id="messages"),
    pytest.param(lambda _, subscription: subscription.receive(), id="receive"),
    pytest.param(lambda client, _: client.drain(), id="drain"),
]


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
@pytest.mark.parametrize("use", USES)
async def test_a_client_in_a_second_run_says_that_its_event_loop_has_ended(
    run: Callable[..., Any], use: Use, gateway: FakeGateway
) -> None:
    async def first() -> tuple[Client, Subscription]:
        client = await connect(gateway.address)
        return client, await client.subscribe("s")

    async def second(client: Client, subscription: Subscription) -> None:
        try:
            await use(client, subscription)
        finally:
            await client.close()

    def program() -> None:
        with pytest.raises(ConnectionLost, match="belongs to another event loop, which has ended"):
            run(second(*run(first())))

    await asyncio.to_thread(program)


@pytest.fixture
def runner() -> Iterator[asyncio.Runner]:
    with asyncio.Runner() as runner:
        yield runner


def test_a_client_cannot_be_used_while_another_event_loop_runs_instead(runner: asyncio.Runner, tmp_path: Path) -> None:
    gateway = runner.run(FakeGateway(tmp_path / "g.sock").start())
    client = runner.run(connect(gateway.address).__aenter__())

    async def call() -> None:
        await client.call("f")

    with pytest.raises(InvalidRequest, match="belongs to another event loop"):
        asyncio.run(call())
    runner.run(client.flush())
    runner.run(client.close())
    runner.run(gateway.stop())


def test_plain_code_may_use_a_client_between_two_runs_of_its_event_loop(runner: asyncio.Runner, tmp_path: Path) -> None:
    gateway = runner.run(FakeGateway(tmp_path / "g.sock").start())
    client = runner.run(connect(gateway.address, client_id="me").__aenter__())
    came: list[object] = []
    client.on_message(lambda message: came.append(message.payload))
    sent = client.send_nowait("me", 1)
    assert runner.run(asyncio.wait_for(sent, 10)) == "delivered"
    assert came == [1]
    runner.run(client.close())
    runner.run(gateway.stop())
