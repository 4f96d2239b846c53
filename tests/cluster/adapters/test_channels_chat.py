"""The channel layer at two linked nodes, which have the default rights."""

import asyncio
import os
import sys
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import pytest
import pytest_asyncio
from websockets.asyncio.client import connect

from majula.channels import ChannelLayer
from majula.errors import ConnectionLost
from tests.cluster.rigs.mesh_rig import PAIR, PATIENT, MeshRig
from tests.cluster.rigs.node_rig import REPOSITORY
from tests.waiting import TIMEOUT_S, until

pytestmark = [pytest.mark.compact, pytest.mark.timeout(3 * TIMEOUT_S), pytest.mark.asyncio(loop_scope="module")]

LINES = 100


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh(tmp_path_factory):
    async with MeshRig(tmp_path_factory.mktemp("chat"), PAIR, relays=PAIR, more={"*": PATIENT}) as mesh:
        yield mesh


@pytest_asyncio.fixture(loop_scope="module")
async def layers(mesh):
    layers = [ChannelLayer(address=node.address()) for node in mesh.nodes.values()]
    yield layers
    for layer in layers:
        await layer.close()


@asynccontextmanager
async def chat_server(node):
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "tests.cluster.adapters.chat_server"),
        cwd=REPOSITORY,
        env=os.environ | {"MAJULA_ADDRESS": node.address()},
        stdout=asyncio.subprocess.PIPE,
    )
    try:
        yield f"ws://127.0.0.1:{int(await process.stdout.readline())}"
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()


async def test_chat_on_two_servers_at_two_nodes_delivers_every_message_in_order(mesh):
    async def talk(name, socket):
        for number in range(LINES):
            await socket.send(f"{name} {number}")
        heard = {}
        for _ in range(LINES * len(sockets)):
            speaker, number = map(int, (await socket.recv()).split())
            heard.setdefault(speaker, []).append(number)
        return heard

    async with AsyncExitStack() as stack, asyncio.timeout(TIMEOUT_S):
        urls = await asyncio.gather(*(stack.enter_async_context(chat_server(node)) for node in mesh.nodes.values()))
        sockets = await asyncio.gather(
            *(stack.enter_async_context(connect(url, proxy=None, open_timeout=None)) for url in urls * 3)
        )
        heard = await asyncio.gather(*(talk(name, socket) for name, socket in enumerate(sockets)))
    assert heard == [{name: list(range(LINES)) for name in range(6)}] * 6


async def test_whichever_group_add_returns_first_a_message_from_the_other_node_arrives(layers):
    here, there = layers

    async def join_and_hear(group, channel):
        await here.group_add(group, channel)
        await there.group_send(group, {"to": channel})
        while await here.receive(channel) != {"to": channel}:
            continue

    channels = [await here.new_channel() for _ in range(2)]
    for number in range(20):
        await asyncio.gather(*(join_and_hear(f"room{number}", channel) for channel in channels))


async def test_channel_at_the_other_node_is_added_sent_to_and_discarded(layers):
    here, there = layers
    channel = await here.new_channel()
    await here.group_add("control", channel)
    await there.send(channel, {"n": 1})
    await there.group_add("room", channel)
    await there.group_send("room", {"n": 2})
    assert [(await here.receive(channel))["n"] for _ in range(2)] == [1, 2]
    await there.group_discard("room", channel)
    await there.group_send("room", {"n": 3})
    await there.group_send("control", {"n": 4})
    assert await here.receive(channel) == {"n": 4}


async def until_heard(layer, channel, sender, group):
    receiving = asyncio.create_task(layer.receive(channel))
    await until(lambda: receiving.done() or sender.group_send(group, {"n": 1}), ignoring=ConnectionLost)
    assert await receiving == {"n": 1}


async def test_stalled_link_does_not_fail_group_add_and_is_logged(mesh, layers, caplog):
    here, there = layers
    channel = await here.new_channel()
    relay = mesh.relays[PAIR[0]]
    relay.freeze()
    try:
        await here.group_add("stalled", channel)
    finally:
        relay.flow()
    assert "mesh.unconfirmed name=asgi.group.stalled" in caplog.text
    await until_heard(here, channel, there, "stalled")


async def test_group_send_fails_while_the_node_is_down_and_groups_return_with_it(mesh, layers):
    here, there = layers
    channel = await here.new_channel()
    await here.group_add("lasting", channel)
    node = mesh.nodes["a"]
    await node.stop()
    with pytest.raises(ConnectionLost):
        await here.group_send("lasting", {"n": 0})
    await node.start()
    await until_heard(here, channel, there, "lasting")
    await mesh.until_linked()
