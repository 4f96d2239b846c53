"""Bursts of results and arguments on real nodes: every call gets its result, and nobody is disconnected."""

from __future__ import annotations

import asyncio
import socket
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from typing import Any

import pytest
import pytest_asyncio

import majula
import majula.sync
from majula.testing import Mesh
from majula.wire.frames import encode_frame
from majula.wire.headers import Call, Hello

MB = 1_000_000


pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh() -> AsyncIterator[Mesh]:
    async with Mesh(2, extra="processes: compact\nlimits: {slow_consumer: {policy: disconnect}}") as found:
        yield found


def connect(mesh: Mesh, name: str, transport: str, states: list[str]) -> Any:
    node = mesh.nodes[name]
    address = {"native": node.address(), "http": node.url()}.get(transport, node.url().replace("http", "ws"))
    encoding = "json" if transport == "json" else "msgpack"
    return majula.connect(address, encoding=encoding, on_state=lambda state: states.append(state.name))


async def burst(caller: majula.Client, count: int, function: str, arguments: object) -> None:
    async def call() -> None:
        await caller.call(function, arguments, timeout_s=100)

    await asyncio.gather(*(call() for _ in range(count)))


async def bursts(mesh: Mesh, transport: str, large: int, size: int) -> None:
    states: list[str] = []

    async def later(size: int) -> bytes:
        return bytes(size)

    async with connect(mesh, "n1", transport, states) as provider:
        await provider.register("plain", lambda size: bytes(size), sync=True)
        await provider.register("later", later, sync=True)
        await provider.register("length", lambda data: len(data), sync=True)
        for name in ("n1", "n2"):
            async with connect(mesh, name, transport, states) as caller:
                await burst(caller, large, "plain", size)
                await burst(caller, 10_000, "later", 10_000)
                await burst(caller, 128, "length", bytes(size))
    assert "disconnected" not in states


async def test_bursts_pass_at_one_node_and_across_two(mesh: Mesh) -> None:
    await bursts(mesh, "native", 128, MB)


@pytest.mark.long
@pytest.mark.parametrize("transport", ["native", "msgpack", "json", "http"])
async def test_bursts_beyond_the_budget_pass_on_every_transport(mesh: Mesh, transport: str) -> None:
    await bursts(mesh, transport, 500, 700_000)


async def test_a_caller_that_does_not_read_stops_only_its_own_calls(mesh: Mesh) -> None:
    """Providers of both clients and of all transports are held, so most of its handlers never run."""
    loop = asyncio.get_running_loop()
    begun: Counter[str] = Counter()

    def handler(name: str) -> Any:
        return lambda size: begun.update([name]) or bytes(size)

    async with AsyncExitStack() as stack:
        for transport in ("native", "json", "http"):
            provider = await stack.enter_async_context(connect(mesh, "n1", transport, []))
            await provider.register(transport, handler(transport), sync=True)
        threaded = await asyncio.to_thread(majula.sync.connect, mesh.nodes["n1"].address())
        stack.push_async_callback(asyncio.to_thread, threaded.close)
        await asyncio.to_thread(threaded.register, "sync", handler("sync"), sync=True)
        names = ("native", "json", "http", "sync")
        frozen = stack.enter_context(socket.socket(socket.AF_UNIX))
        frozen.setblocking(False)
        await loop.sock_connect(frozen, mesh.nodes["n2"].address().removeprefix("unix:"))
        calls = [encode_frame(Call(number + 1, names[number % 4], 2, 100_000), b"200000") for number in range(4_000)]
        await loop.sock_sendall(frozen, b"".join([encode_frame(Hello(1, "frozen")), *calls]))
        other = await mesh.connect("n2")
        before: Counter[str] = Counter()
        while len(begun) < 4 or begun - before != Counter(dict.fromkeys(names, 10)):
            before = begun.copy()
            for name in names * 10:
                assert await other.call(name, 1, timeout_s=60) == b"\0"
        assert max(begun.values()) < 1_000
        assert "client.slow" not in {event["event"] for event in mesh.nodes["n2"].events}
