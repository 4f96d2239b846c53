"""Processes of nodes that die, alone or all at once, while other nodes talk; and what SUBSCRIBE `sync` promises."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

import majula
from tests.cluster.rigs.mesh_load import CLEAR, Stream, ends
from tests.cluster.rigs.mesh_rig import BOTH_LAYOUTS, LINE, MeshRig
from tests.cluster.rigs.node_clients import CALLERS, Load
from tests.cluster.rigs.node_rig import NodeRig, record_recovery
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

AB = ("b", "a")
_FILE = "tests/cluster/mesh/test_mesh_processes.py"


@pytest_asyncio.fixture(scope="module", loop_scope="module", params=BOTH_LAYOUTS)
async def rig(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[MeshRig]:
    """a - b - c: whatever a and c say to each other passes b."""
    more = {"*": f"mesh: {{links_in: {request.param}, dead_after_s: 600}}"}
    async with MeshRig(tmp_path_factory.mktemp("processes"), LINE, relays=[AB], more=more) as started:
        yield started


def _link_of(node: NodeRig) -> str:
    """The role of its server channel."""
    return next(f"link:{event['channel']}" for event in node.said("link.up"))


async def test_traffic_through_a_node_goes_on_while_its_control_actors_are_killed(rig: MeshRig) -> None:
    node = rig.nodes["b"]
    async with ends(rig, "a", "c") as clients, Stream(rig, "a", "c") as stream:
        async with Load(clients) as load:
            for role in ("router", "topic_manager", "rpc_broker"):
                lines = len(node.events)
                began = time.monotonic()
                await node.kill(role)
                await node.until_said("child.started", role, after=lines)
                await node.wait_ready()
                await load.goes_on()
                await stream.goes_on()
                record_recovery(f"transit {role}", "SIGKILL", load.silence_s(began), _FILE)
        await load.is_delivered()
    assert load.received == list(range(load.published))
    assert load.outcomes == {"answer": load.started}
    assert stream.received == list(range(stream.sent))
    assert stream.outcomes == {"delivered": stream.sent}


async def test_traffic_through_a_node_goes_on_after_its_link_is_killed(rig: MeshRig) -> None:
    async with ends(rig, "a", "c") as clients, Stream(rig, "a", "c") as stream, Load(clients) as load:
        began = time.monotonic()
        await rig.nodes["b"].kill(_link_of(rig.nodes["b"]))
        await rig.until_linked()
        await load.goes_on()
        await stream.goes_on()
        record_recovery("link", "SIGKILL in transit", load.silence_s(began), _FILE)
    assert load.received == list(range(len(load.received)))
    assert load.wrong == []
    assert set(load.outcomes) <= CLEAR
    assert stream.received == list(range(stream.sent))
    assert stream.outcomes == {"delivered": stream.sent}


async def test_killing_an_actor_at_any_moment_of_a_handshake_leaves_a_mesh_that_links(rig: MeshRig) -> None:
    node, relay = rig.nodes["a"], rig.relays[AB]
    link = _link_of(node)
    # What has passed when it dies: nothing, HELLO, PROOF, READY. The router has a part in the last alone.
    for role, frames in ((link, 0), (link, 1), (link, 2), (link, 3), ("router", 3)):
        passed = 0

        def count(chunk: bytes, direction: str, frames: int = frames) -> bytes:
            nonlocal passed
            if direction == "there":
                passed += 1
            if passed >= frames:
                relay.freeze("there")
            return chunk

        connections = relay.connections
        relay.kill()
        if frames:
            relay.forge = count
        else:
            relay.freeze("there")
        await relay.until(lambda: relay.connections > connections and passed >= frames)  # noqa: B023 - awaited in this turn
        await node.kill(role)
        relay.forge = None
        relay.flow()
        await node.wait_ready()
        await rig.until_linked()


async def test_what_is_published_elsewhere_after_a_synchronous_subscribe_is_never_missed(rig: MeshRig) -> None:
    async with majula.connect(rig.nodes["a"].address()) as near, majula.connect(rig.nodes["c"].address()) as far:
        # The messages of one publisher come in order: when the later one is there, the earlier one has come or never will.
        async with await far.subscribe("later", sync=True) as later:
            came: list[int] = []
            for number in range(100):
                wanted = await far.subscribe(f"once.{number}", lambda message: came.append(message.payload), sync=True)
                near.publish_nowait(f"once.{number}", number)
                near.publish_nowait("later", number)
                assert (await anext(later)).payload == number
                await wanted.unsubscribe()
        assert came == list(range(100))


async def test_a_retained_value_outlives_every_topic_manager_of_its_node(rig: MeshRig) -> None:
    async with majula.connect(rig.nodes["a"].address()) as near, majula.connect(rig.nodes["c"].address()) as far:
        await near.publish("kept", "value", retain=True, ack=True)
        for node in rig.nodes.values():
            await node.kill("topic_manager")
            await node.wait_ready()
        async with await far.subscribe("kept", retained=True, sync=True) as messages:
            assert (await anext(messages)).payload == "value"


async def test_what_sync_waits_for_is_settled_though_routers_and_brokers_of_all_nodes_have_just_died(rig: MeshRig) -> None:
    async with majula.connect(rig.nodes["a"].address()) as near, majula.connect(rig.nodes["c"].address()) as far:
        for role in ("router", "rpc_broker"):
            for node in rig.nodes.values():
                await node.kill(role)
            await far.register(f"after.{role}", lambda: role, sync=True)  # noqa: B023 - called in this turn
            assert await near.call(f"after.{role}") == role


async def test_a_node_that_is_killed_and_started_again_is_the_same_node_and_the_others_go_on_meanwhile(rig: MeshRig) -> None:
    async with majula.connect(rig.nodes["a"].address()) as client:
        before = {line.node: line.boot_epoch for line in await client.nodes()}
        async with ends(rig, "a", "b") as clients:
            async with Load(clients) as load:
                await rig.stop("c")
                for name in "ab":
                    await rig.until_reached(name, lambda routes: "c" not in routes)
                await load.goes_on()
            await load.is_delivered()
        began = time.monotonic()
        await rig.restart("c")
        await rig.until_linked()
        record_recovery("node", "killed and restarted", time.monotonic() - began, _FILE)
        async with asyncio.timeout(TIMEOUT_S):  # b's announcement alone makes a route, to c as a remembers it
            while (after := {line.node: line.boot_epoch for line in await client.nodes()})["c"] == before["c"]:
                await asyncio.sleep(0.05)
    assert after["c"] > before["c"]
    assert load.received == list(range(load.published))
    # Routers would rather count one loss too many than let a call wait in vain: what is under way at a death may end by an error,
    # once for each caller, and every other call is answered.
    assert load.outcomes["answer"] + load.outcomes["provider_lost"] == load.started
    assert load.outcomes["provider_lost"] <= CALLERS
    async with ends(rig, "a", "c") as clients, Load(clients) as load:
        await load.goes_on()
    assert load.outcomes == {"answer": load.started}
