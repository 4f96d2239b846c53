"""A reconnection brings the removals of what the client holds: by every transport, and between releases."""

import asyncio
import sys
from contextlib import asynccontextmanager

import aiohttp
import pytest
import pytest_asyncio

import majula
from majula.testing import Node
from tests.cluster.rigs.relay import Relay
from tests.releases import release_tree
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

WAYS = [("ws", "msgpack"), ("ws", "json"), ("http", "msgpack")]
# With `orders.held`, their names nearly fill a header, and are far beyond the nodes' limit of a message.
OPEN = [f"orders.{number:0240}" for number in range(259)]


def as_release():
    return ("env", "-C", "/", f"PYTHONPATH={release_tree('0.4.0')}")


@asynccontextmanager
async def with_orders(prefix=()):
    """A node with open orders and a removed one, and a client of it."""
    async with Node(extra="processes: single\nlimits: {message_bytes: 1024}", prefix=prefix) as node:
        service = await node.connect()
        await asyncio.gather(*(service.publish(topic, "open", retain=True, ack=True) for topic in ("orders.earlier", *OPEN)))
        await service.publish("orders.earlier", retain=True, ack=True)
        yield node, service


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def present():
    async with with_orders() as started:
        yield started


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def released():
    async with with_orders(as_release()) as started:
        yield started


async def miss_a_removal(node, service, scheme, encoding, topic="orders.held") -> bytes:
    """A client gets a value live, and its removal after a reconnection. Returns all that the node has sent to it."""
    async with Relay(node.ports[0]) as relay, majula.connect(f"{scheme}://127.0.0.1:{relay.port}", encoding=encoding) as page:
        orders = await page.subscribe("orders.>", retained=True)
        await service.publish(topic, "open", retain=True, ack=True)
        assert {(await orders.receive(timeout_s=TIMEOUT_S)).topic for _ in range(len(OPEN) + 1)} == {*OPEN, topic}
        relay.cut()
        if scheme == "http":  # its session outlasts a short cut
            await service.disconnect(page.client_id)
        await service.publish(topic, retain=True, ack=True)
        relay.mend()
        removal = await orders.receive(timeout_s=TIMEOUT_S)
        assert (removal.topic, removal.payload, removal.retained) == (topic, b"", True)
        return bytes(relay.recorded["back"])


@pytest.mark.parametrize("way", WAYS, ids="-".join)
async def test_a_client_gets_only_the_removals_of_what_it_holds(present, way):
    received = await miss_a_removal(*present, *way)
    assert b"orders.held" in received and b"orders.earlier" not in received


async def test_a_client_that_holds_too_much_gets_all_removals(present):
    assert b"orders.earlier" in await miss_a_removal(*present, "ws", "msgpack", topic="orders." + "x" * 249)


@pytest.mark.parametrize("way", WAYS, ids="-".join)
async def test_a_node_of_0_4_0_sends_all_removals(released, way):
    assert b"orders.earlier" in await miss_a_removal(*released, *way)


async def test_a_client_of_0_4_0_gets_the_removal_that_it_has_missed(present):
    node, service = present
    await service.publish("lamps.hall", "on", retain=True, ack=True)
    program = """if True:
        import sys, majula.sync
        with majula.sync.connect(sys.argv[1]) as client:
            for message in client.subscribe("lamps.*", retained=True):
                print(message.payload, flush=True)
    """
    async with Relay(node.ports[0]) as relay, asyncio.timeout(TIMEOUT_S):
        command = (*as_release(), sys.executable, "-c", program, f"ws://127.0.0.1:{relay.port}")
        process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
        try:
            assert await process.stdout.readline() == b"on\n"
            relay.cut()
            await service.publish("lamps.hall", retain=True, ack=True)
            relay.mend()
            assert await process.stdout.readline() == b"b''\n"
        finally:
            process.kill()
            await process.communicate()


@pytest.mark.parametrize(("more", "first"), [([], "doors.held"), (OPEN * 2, "doors.earlier")], ids=["few", "too many"])
async def test_a_plain_websocket_client_names_its_topics_too(present, more, first):
    node, service = present
    for topic in ("doors.earlier", "doors.held"):
        await service.publish(topic, retain=True, ack=True)
    package = {"method": "SUBSCRIBE", "topic": "doors.*", "pattern": True, "retained": True, "removals": True}
    async with aiohttp.ClientSession() as http, http.ws_connect(f"ws://127.0.0.1:{node.ports[0]}/majula/ws/{first}") as socket:
        await socket.send_json(package | {"held": ["doors.held", *more]})
        answers = (message.json() async for message in socket)
        assert await anext(one["topic"] async for one in answers if one["method"] == "SUB_RESULT") == first
