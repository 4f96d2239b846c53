"""A burst of retained values is stored whole, or its publisher gets an error."""

import asyncio

import pytest
import pytest_asyncio

import majula
import majula.sync
from majula.errors import LimitReached
from tests.cluster.rigs.mesh_rig import PATIENT, MeshRig
from tests.waiting import TIMEOUT_S

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.compact]

WAYS = [("unix", "msgpack"), ("ws", "msgpack"), ("ws", "json"), ("http", "msgpack")]
TOO_LARGE = bytes(2_000)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh(tmp_path_factory):
    more = {"*": PATIENT, "small": "limits: {retained_bytes: 1 KiB}\n"}
    async with MeshRig(tmp_path_factory.mktemp("bursts"), [("b", "a"), ("small", "a")], more=more) as started:
        yield started


def connect(node, scheme, encoding):
    if scheme == "unix":
        return majula.connect(node.address())
    return majula.connect(f"{scheme}://127.0.0.1:{node.ports[0]}", encoding=encoding)


async def until_followed(client, pattern, wanted):
    """Return when a new subscription has had the wanted value of each topic."""
    missing = dict(wanted)
    async with await client.subscribe(pattern, retained=True) as subscription:
        while missing:
            message = await subscription.receive(timeout_s=TIMEOUT_S)
            if missing.get(message.topic) == message.payload:
                del missing[message.topic]


@pytest.mark.parametrize(("scheme", "encoding"), WAYS)
async def test_burst_is_stored_when_flush_returns_and_reaches_the_other_node(mesh, scheme, encoding):
    root = f"{scheme}-{encoding}"
    wanted = {f"{root}.{number}": number for number in range(9_000)}
    async with connect(mesh.nodes["a"], scheme, encoding) as client:
        for topic, value in wanted.items():
            await client.publish(topic, value, retain=True)
        await client.flush(timeout_s=TIMEOUT_S)
        assert (await client.topics(f"{root}.*", limit=1)).of == len(wanted)
    await until_followed(await mesh.client("b"), f"{root}.*", wanted)


async def test_large_values_of_several_publishers_are_stored_when_they_have_closed(mesh):
    async def publish(name):
        async with connect(mesh.nodes["a"], "unix", "") as client:
            for number in range(12):
                await client.publish(f"large.{name}.{number % 4}", number.to_bytes(250_000), retain=True)

    await asyncio.gather(*map(publish, range(8)))
    wanted = {f"large.{name}.{number % 4}": number.to_bytes(250_000) for name in range(8) for number in range(12)}
    await until_followed(await mesh.client("a"), "large.>", wanted)


@pytest.mark.parametrize(("scheme", "encoding"), WAYS)
async def test_refused_value_is_an_error_of_the_next_flush_or_of_close(mesh, scheme, encoding):
    client = await connect(mesh.nodes["small"], scheme, encoding)
    await client.publish("first", TOO_LARGE, retain=True)
    await (await client.subscribe("other")).unsubscribe()  # It pings too, and must leave the error to the program.
    with pytest.raises(LimitReached, match="first was published but not retained"):
        await client.flush(timeout_s=TIMEOUT_S)
    await client.flush(timeout_s=TIMEOUT_S)

    await client.publish("second", TOO_LARGE, retain=True)
    with pytest.raises(LimitReached, match="second"):
        await client.close()
    assert client.state.name == "closed"
    await client.close()


async def test_refusal_does_not_hide_the_error_of_the_program(mesh):
    async def fail():
        async with connect(mesh.nodes["small"], "unix", "") as client:
            await client.publish("third", TOO_LARGE, retain=True)
            raise KeyError

    with pytest.raises(KeyError, match="third was published but not retained"):
        await fail()


async def test_blocking_client_raises_at_the_end_of_its_block(mesh):
    def publish():
        with majula.sync.connect(mesh.nodes["small"].address()) as client:
            client.publish("warm-up")
            client.flush()  # From now on, this thread writes to the socket itself.
            client.publish("fourth", TOO_LARGE, retain=True)

    with pytest.raises(LimitReached, match="fourth"):
        await asyncio.to_thread(publish)


async def test_two_tasks_close_a_publisher_without_an_error(mesh):
    client = await connect(mesh.nodes["a"], "unix", "")
    await client.publish("twice", 1, retain=True)
    assert await asyncio.gather(client.close(), client.close()) == [None, None]
