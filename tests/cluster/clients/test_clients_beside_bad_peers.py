"""What peers that are slow, loud, silent or broken cost the clients beside them, on a real node."""

from __future__ import annotations

import asyncio
import random
import socket
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from typing import Any

import psutil
import pytest
import pytest_asyncio

from majula.wire.frames import encode_frame, encode_run
from majula.wire.headers import Publish, Slow
from tests.cluster.rigs.node_clients import Clients, Load, running_node
from tests.native_peer import Peer

pytestmark = pytest.mark.asyncio(loop_scope="module")

BOUND_BYTES = 60 << 20
"""By how much a gateway may grow here. A client's queue takes 4 MiB, the kernel's buffers are not the gateway's; the rest is
freed memory that the allocator keeps."""

BEGINNINGS = (b"", b"\x10", b"\x10\x00\x00\x00\x08", b"GET /majula/health HTTP/1.1\r\nHost: local")
"""What peers say that then say nothing more."""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def clients(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Clients]:
    async with running_node(tmp_path_factory.mktemp("n") / "node") as found:
        yield found


async def open_peer(clients: Clients, stack: AsyncExitStack) -> Peer:
    """A peer that writes bytes to the native port of the first gateway."""
    peer = Peer(*await asyncio.open_unix_connection(clients.node.address(0).removeprefix("unix:")))
    stack.callback(peer.writer.close)
    return peer


async def gateway_memory(clients: Clients) -> int:
    return int(psutil.Process(await clients.node.pid(f"gateway:{clients.node.ports[0]}")).memory_info().rss)


async def gateway_statistics(clients: Clients) -> dict[str, Any]:
    found: dict[str, Any] = (await clients.node.roles())[f"gateway:{clients.node.ports[0]}"]["statistics"]
    return found


async def test_a_subscriber_that_reads_nothing_is_bounded_named_and_told_and_the_others_get_all(clients: Clients) -> None:
    async with AsyncExitStack() as stack:
        slow = await open_peer(clients, stack)
        await slow.hello("laggard")
        await slow.subscribe("big")
        slow.reader._transport.pause_reading()  # type: ignore[attr-defined]  # a client that does not read
        publisher, fast = await clients.connect(0), [await clients.connect(gateway) for gateway in (0, 1)]
        readers = [await client.subscribe("big", sync=True) for client in fast]
        before = await gateway_memory(clients)
        for n in range(400):
            await publisher.publish("big", n.to_bytes(2, "big") * 100_000)
            for reader in readers:
                assert (await anext(reader)).data[:2] == n.to_bytes(2, "big")
        assert await gateway_memory(clients) - before < BOUND_BYTES  # 80 MB were published
        while (await gateway_statistics(clients)).get("slow_client_names") != "laggard":
            await asyncio.sleep(0.05)  # the figures come with the next answer to a ping
        slow.reader._transport.resume_reading()  # type: ignore[attr-defined]  # it reads again
        while not isinstance((await slow.read())[0], Slow):
            pass
        assert slow.writer.is_closing() is False


async def test_peers_that_flood_say_nothing_or_send_garbage_leave_the_others_served(clients: Clients) -> None:
    pids = {role: found["pid"] for role, found in (await clients.node.roles()).items()}
    async with AsyncExitStack() as stack:
        for number in range(500):
            silent = stack.enter_context(socket.socket(socket.AF_UNIX if number % 2 else socket.AF_INET))
            silent.connect(clients.node.address(0).removeprefix("unix:") if number % 2 else ("127.0.0.1", clients.node.ports[0]))
            silent.sendall(BEGINNINGS[number // 2 % 4])
        loud = await open_peer(clients, stack)
        await loud.hello()
        before = await gateway_memory(clients)
        async with Load(clients) as load:
            flooding = asyncio.create_task(flood(loud))
            for seed in range(100):
                peer = await open_peer(clients, stack)
                if seed % 2:
                    await peer.hello()
                peer.writer.write(garbage(seed))
                peer.writer.write_eof()
                while await peer.reader.read(65_536):  # what it was told, then the end
                    pass
            await load.goes_on()
            flooding.cancel()
        assert await gateway_memory(clients) - before < BOUND_BYTES
    assert set(load.outcomes) == {"answer"}
    assert load.received == list(range(len(load.received)))
    assert {role: found["pid"] for role, found in (await clients.node.roles()).items()} == pids


async def flood(peer: Peer) -> None:
    frames = encode_frame(Publish("nobody"), encode_run([b"x" * 100] * 100)) * 20
    while True:
        peer.writer.write(frames)
        await peer.writer.drain()


def garbage(seed: int) -> bytes:
    """Bytes that are no frame, or that begin like one."""
    dice = random.Random(seed)
    length = dice.choice([1, 5, 64, 4_000])
    start = dice.choice(
        [b"", b"\x00\x00\x00\x00", b"\xff\xff\xff\xff", b"GET / HTTP/1.1\r\n\r\n", b"\x20\x00\x00\x00\xff\xff", b"\x91" * 400]
    )
    return start + dice.randbytes(length)
