"""Subscriptions with `retained` follow the state of a real mesh, by every transport and between releases."""

import asyncio
import json
import sys
from contextlib import AsyncExitStack

import aiohttp
import pytest
import pytest_asyncio

import majula
from tests.cluster.rigs.mesh_rig import PATIENT, MeshRig
from tests.cluster.rigs.relay import Relay
from tests.releases import release_tree
from tests.waiting import TIMEOUT_S

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.compact]

LINK = ("b", "a")
WAYS = (("ws", "msgpack"), ("ws", "json"), ("http", "msgpack"))


@pytest.fixture(scope="module")
def release():
    """The words before a command that runs 0.3.0."""
    return ("env", "-C", "/", f"PYTHONPATH={release_tree('0.3.0')}")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh(tmp_path_factory, release):
    """old - a - b"""
    folder, places = tmp_path_factory.mktemp("retained"), {"old": (release, "127.0.0.1")}
    async with MeshRig(folder, [LINK, ("old", "a")], relays=[LINK], more={"*": PATIENT}, places=places) as started:
        yield started


@pytest_asyncio.fixture(loop_scope="module")
async def stack():
    async with AsyncExitStack() as entered:
        yield entered


async def web_clients(stack, port):
    return [await stack.enter_async_context(majula.connect(f"{scheme}://127.0.0.1:{port}", encoding=how)) for scheme, how in WAYS]


async def all_clients(stack, node):
    return [await stack.enter_async_context(majula.connect(node.address())), *await web_clients(stack, node.ports[0])]


async def expect(subscriptions, *payloads):
    """These are the next payloads of each subscription, in any order."""
    for subscription in subscriptions:
        assert {(await subscription.receive(timeout_s=TIMEOUT_S)).payload for _ in payloads} == {*payloads}


@pytest.mark.parametrize("name", ["a", "old"])
async def test_a_replay_goes_only_to_the_subscription_that_asked_for_it(mesh, stack, name):
    for number, client in enumerate(await all_clients(stack, mesh.nodes[name])):
        root = f"replay-{name}-{number}"
        await client.publish(f"{root}.door", "open", retain=True, ack=True)
        subscriptions = [await client.subscribe(f"{root}.door")]
        for last in ("door", "door", "*", ">"):
            subscriptions.append(await client.subscribe(f"{root}.{last}", retained=True))
            await expect(subscriptions[-1:], "open")
        subscriptions += await asyncio.gather(*(client.subscribe(f"{root}.door", retained=True) for _ in range(10)))
        await expect(subscriptions[-10:], "open")
        await client.publish(f"{root}.door", "end")
        await expect(subscriptions, "end")


@pytest.mark.parametrize("name", ["a", "old"])
async def test_what_changed_while_the_link_was_cut_comes_once(mesh, stack, name):
    root, publisher = f"cut-{name}", await mesh.client(name)
    clients = await all_clients(stack, mesh.nodes["b"])
    subscriptions = [await client.subscribe(f"{root}.*", retained=True, sync=True) for client in clients]
    for topic in ("same", "changed", "cleared"):
        await publisher.publish(f"{root}.{topic}", topic, retain=True, ack=True)
        await expect(subscriptions, topic)
    mesh.relays[LINK].cut()
    await mesh.until_reached(name, lambda routes: "b" not in routes)
    await publisher.publish(f"{root}.changed", "new", retain=True, ack=True)
    await publisher.publish(f"{root}.cleared", retain=True, ack=True)
    mesh.relays[LINK].mend()
    await mesh.until_linked()
    await expect(subscriptions, "new", b"")
    await clients[0].publish(f"{root}.end", "end")
    await expect(subscriptions, "end")


async def test_a_synchronous_client_and_one_of_the_last_release_follow_too(mesh, stack, release):
    publisher, address = await mesh.client("a"), mesh.nodes["b"].address()
    await publisher.publish("lamp", "on", retain=True, ack=True)
    program = """if True:
        import sys, majula.sync
        with majula.sync.connect(sys.argv[1]) as client:
            for message in client.subscribe("lamp", retained=True):
                print(message.payload, flush=True)
    """
    readers = []
    for prefix in ((), release):
        process = await asyncio.create_subprocess_exec(
            *prefix, sys.executable, "-c", program, address, stdout=asyncio.subprocess.PIPE
        )
        stack.push_async_callback(process.communicate)
        stack.callback(process.kill)
        readers.append(process.stdout)
    assert [await reader.readline() for reader in readers] == [b"on\n"] * 2
    mesh.relays[LINK].cut()
    await mesh.until_reached("a", lambda routes: "b" not in routes)
    await publisher.publish("lamp", "off", retain=True, ack=True)
    mesh.relays[LINK].mend()
    await mesh.until_linked()
    assert [await reader.readline() for reader in readers] == [b"off\n"] * 2


async def test_what_changed_while_the_own_node_restarted_comes_once(mesh, stack):
    publisher = await mesh.client("a")
    relay = await stack.enter_async_context(Relay(mesh.nodes["b"].ports[0]))
    clients = await web_clients(stack, relay.port)
    subscriptions = [await client.subscribe("own.*", retained=True) for client in clients]
    for client in clients:
        await client.subscribe("own.*", sync=True)  # the same to the gateway, but without `retained`
    for topic in ("same", "changed", "cleared"):
        await publisher.publish(f"own.{topic}", topic, retain=True, ack=True)
        await expect(subscriptions, topic)
    relay.cut()
    await mesh.stop("b")
    mesh.relays[LINK].cut()
    await publisher.publish("own.changed", "new", retain=True, ack=True)
    await publisher.publish("own.cleared", retain=True, ack=True)
    await mesh.restart("b")
    relay.retarget(mesh.nodes["b"].ports[0])
    relay.mend()
    for client in clients:
        await client.subscribe("reconnected", timeout_s=TIMEOUT_S)
    mesh.relays[LINK].mend()
    await mesh.until_linked()
    await expect(subscriptions, "new", b"")
    await clients[0].publish("own.end", "end")
    await expect(subscriptions, "end")


async def test_an_overtaken_value_reaches_only_subscriptions_without_retained(mesh, stack):
    far, node = await mesh.client("a"), mesh.nodes["b"]
    clients = await all_clients(stack, node)
    plain = [await client.subscribe("late", sync=True) for client in clients]
    following = [await client.subscribe("late", retained=True) for client in clients]
    http = await stack.enter_async_context(aiohttp.ClientSession(f"http://127.0.0.1:{node.ports[0]}"))
    stream = await stack.enter_async_context(http.get("/majula/v1/topics/late/messages?retained=true"))
    events = (json.loads(line.removeprefix(b"data:"))["args"] async for line in stream.content if line.startswith(b"data:"))
    mesh.relays[LINK].freeze()
    await far.publish("late", "older", retain=True, ack=True)
    await clients[0].publish("late", "newer", retain=True, ack=True)
    mesh.relays[LINK].flow()
    await expect(plain, "newer", "older")
    assert [await anext(events), await anext(events)] == ["newer", "newer"]  # the second is for clients that ignore OUTDATED
    await far.publish("late", "end")
    await expect(following, "newer", "end")


async def test_what_a_program_does_before_its_restarted_node_is_linked_takes_effect(mesh):
    display = await mesh.client("a")
    await display.publish("alarm", "on", retain=True, ack=True)
    alarms = await display.subscribe("alarm", retained=True)
    await expect([alarms], "on")
    display.on_message(lambda _: None)
    await mesh.stop("b")
    mesh.relays[LINK].freeze()
    await mesh.restart("b")
    program = await mesh.client("b")
    first_messages = [program.send_nowait(display.client_id, "back", node=node) for node in ("", "a")]
    await program.publish("alarm", retain=True, ack=True)
    mesh.relays[LINK].flow()
    await expect([alarms], b"")
    assert await asyncio.gather(*first_messages) == ["delivered"] * 2


async def test_a_sealed_value_is_followed_only_at_the_nodes_that_may_read_it(mesh):
    publisher, between, reader = [await mesh.client(name) for name in ("old", "a", "b")]
    await publisher.deny("a", ["subscribe:safe.code"])
    denied, allowed = [await client.subscribe("safe.*", retained=True, sync=True) for client in (between, reader)]
    mesh.relays[LINK].cut()
    await mesh.until_reached("old", lambda routes: "b" not in routes)
    await publisher.publish("safe.code", 4711, retain=True, ack=True)
    mesh.relays[LINK].mend()
    await mesh.until_linked()
    await expect([allowed], 4711)
    await publisher.publish("safe.end", "end")
    await expect([denied, allowed], "end")
