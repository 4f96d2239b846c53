"""Large payloads pass real nodes whole, in memory that is used again and then given back."""

import asyncio
import mmap
import os
from pathlib import Path

import numpy as np
import psutil
import pytest
import pytest_asyncio

import majula
from majula.testing import Mesh, Node
from majula.wire.values import Encoded
from tests.cluster.rigs.memory import used_mib
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")

LIMITS = "limits: {message_bytes: 16 MiB}"
FRAME = os.urandom(6_000_000)


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def mesh():
    async with Mesh(2, tls=True, extra=LIMITS) as mesh:
        yield mesh


def faulted_bytes(node):
    first = psutil.Process(node.process.pid)
    figures = [Path(f"/proc/{process.pid}/stat").read_text() for process in (first, *first.children(recursive=True))]
    return mmap.PAGESIZE * sum(int(text.rpartition(")")[2].split()[7]) for text in figures)


async def test_nodes_use_the_memory_of_a_large_call_again(mesh):
    async with majula.connect(mesh.nodes["n1"].address()) as caller, majula.connect(mesh.nodes["n2"].address()) as provider:
        await provider.register("size", lambda frame: len(frame), sync=True)

        async def new_pages_for_each_byte():
            before = sum(map(faulted_bytes, mesh.nodes.values()))
            for _ in range(3):
                assert await caller.call("size", FRAME) == len(FRAME)
            return (sum(map(faulted_bytes, mesh.nodes.values())) - before) / (3 * len(FRAME))

        # The first calls take their memory. Without reuse, every process takes at least two bytes for each, every time.
        await until(new_pages_for_each_byte, lambda pages: pages < 1)


async def test_quiet_node_gives_back_the_memory_of_large_messages():
    async with Node(extra=LIMITS) as node:
        client = await node.connect()
        await client.register("echo", lambda frame: frame, sync=True)
        before_mib = used_mib(node)
        assert await client.call("echo", FRAME) == FRAME
        await until(lambda: used_mib(node) < before_mib + 6)


@pytest.mark.parametrize("codec", ["msgpack", "json"])
async def test_long_arguments_and_results_keep_their_types(mesh, codec):
    near, far = (node.address() for node in mesh.nodes.values())
    data = FRAME[:1_000_000]
    picture = np.frombuffer(data, np.uint8)

    def brighten(picture: np.ndarray) -> np.ndarray:
        picture += 1
        return picture

    def pass_on(payload: Encoded) -> Encoded:
        assert type(payload.data) is bytes
        return payload

    async with majula.connect(near, codec=codec) as caller, majula.connect(far, codec=codec) as provider:
        await provider.register(f"type.{codec}", lambda value: [type(value).__name__], sync=True)
        await provider.register(f"brighten.{codec}", brighten, sync=True)
        await provider.register(f"pass.{codec}", pass_on, sync=True)

        assert await caller.call(f"type.{codec}", data) == ["bytes"]
        assert (await caller.call(f"brighten.{codec}", {"picture": picture}, type=np.ndarray) == picture + 1).all()
        result = await caller.call(f"pass.{codec}", data)
        assert (type(result), result) == (bytes, data)
        encoded = await caller.call(f"pass.{codec}", data.hex(), type=Encoded)
        assert type(encoded.data) is bytes


@pytest.mark.parametrize("is_blocking", [False, True])
@pytest.mark.parametrize("make", [bytearray, lambda size: np.zeros(size, np.uint8)], ids=["bytearray", "array"])
async def test_buffer_that_changes_after_its_publication_changes_no_message(mesh, make, is_blocking):
    address = mesh.nodes["n1"].address()
    size = 1_000_000
    buffer = make(size)

    def publish_blocking():
        with majula.sync.connect(address) as publisher:
            for value in range(3):
                publisher.publish("frames", buffer)
                buffer[:] = bytearray([value + 1]) * size
            publisher.flush()

    async with majula.connect(address) as client, await client.subscribe("frames", sync=True) as messages:
        if is_blocking:
            await asyncio.to_thread(publish_blocking)
        else:
            for value in range(3):
                await client.publish("frames", buffer)
                buffer[:] = bytearray([value + 1]) * size

        for value in range(3):
            payload = (await anext(messages)).payload
            assert set(payload if isinstance(payload, bytes) else payload["data"]) == {value}
