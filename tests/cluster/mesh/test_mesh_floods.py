"""What a linked node that lies or does not read costs the nodes beside it: all stays within bounds, and others are served."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from typing import Any

import psutil
import pytest
import pytest_asyncio

import majula
from majula.errors import Overloaded
from majula.routing.link_state import Adjacency
from majula.routing.origins import FLAP_BURST, FLAP_PER_S
from tests.cluster.rigs.false_router import FalseRouter, Voice
from tests.cluster.rigs.mesh_load import ends
from tests.cluster.rigs.mesh_rig import MeshRig
from tests.cluster.rigs.node_clients import Load
from tests.cluster.rigs.node_rig import NodeRig
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

BA = ("b", "a")
HUB = (BA, ("c", "a"))
_MAX_NODES = 64
# A false router sends no heartbeats, and a link that is full brings none: on a busy machine both are silent for seconds.
# A peer that announces the loss of its link, as the flapping one does, may get only a quarter of this time.
_DEAD_AFTER_S = 300
_MESH = f"mesh: {{max_nodes: {_MAX_NODES}, dead_after_s: {_DEAD_AFTER_S}}}"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[MeshRig]:
    folder = tmp_path_factory.mktemp("floods")
    # A starved machine can keep a flooded process from its pings, so these nodes judge by CPU time.
    async with MeshRig(folder, HUB, relays=[BA], more={"*": _MESH}, module="tests.cluster.rigs.patient_node") as started:
        yield started


@pytest_asyncio.fixture(loop_scope="module")
async def rig(mesh: MeshRig) -> AsyncIterator[MeshRig]:
    """The mesh of all tests here. A test fails if a process has died during it, as one does that a flood keeps from its pings."""
    for name in mesh.nodes:  # `sync=True` would wait in vain for the liar of an earlier test
        await mesh.until_reached(name, lambda routes: routes.keys() <= mesh.nodes.keys())
    lines_before = {node: len(node.events) for node in mesh.nodes.values()}
    yield mesh
    for node, lines in lines_before.items():
        assert node.said("child.died", after=lines) == [], "\n".join(node.errors)


async def _until_router(node: NodeRig, figure: str, at_least: int, *, within_s: float = TIMEOUT_S) -> dict[str, Any]:
    """The figures come with the answers to pings."""
    async with asyncio.timeout(within_s):
        while (found := (await node.roles())["router"]["statistics"]).get(figure, 0) < at_least:
            await asyncio.sleep(0.05)
    return found


async def _until_slow(client: majula.Client, *peers: str) -> None:
    """Until the status names these; figures are told once a second."""
    async with asyncio.timeout(TIMEOUT_S):
        while [line.peer for line in (await client.status()).slow_peers] != list(peers):
            await asyncio.sleep(0.05)


async def test_a_peer_that_stops_reading_is_bounded_and_named_and_others_are_served(rig: MeshRig) -> None:
    node = rig.nodes["a"]
    async with (
        majula.connect(node.address()) as near,
        majula.connect(rig.nodes["b"].address()) as far,
        ends(rig, "a", "c") as clients,
    ):
        await far.subscribe("big", lambda message: None, sync=True)
        process = psutil.Process(await node.pid(f"link:server-{rig.ports['a']}"))
        async with Load(clients) as load:
            before = process.memory_info().rss
            rig.relays[BA].freeze("back")  # b is heard, and hears nothing
            for number in range(800):
                await near.publish("big", number.to_bytes(2, "big") * 50_000)
            await _until_slow(near, "b")
            assert process.memory_info().rss - before < 40 << 20  # 80 MB were published
            assert any(
                line.startswith("majula_peer_slow{") and 'peer="b"' in line and line.endswith(" 1")
                for line in (await near.metrics()).splitlines()
            )
            assert [event["peer"] for event in node.said("link.congested")] == ["b"]
            await load.goes_on()
        await load.is_delivered()
        rig.relays[BA].flow()
        await _until_slow(near)  # it takes what has waited
    assert load.outcomes == {"answer": load.started}
    assert load.received == list(range(load.published))


async def test_calls_that_a_congested_link_on_their_way_cannot_take_are_overloaded_at_once(rig: MeshRig) -> None:
    async with majula.connect(rig.nodes["c"].address()) as near, majula.connect(rig.nodes["b"].address()) as far:
        await far.register("size", len, sync=True)
        assert await near.call("size", b"x") == 1
        rig.relays[BA].freeze("back")
        refused = asyncio.Event()

        async def call() -> int:
            try:
                found: int = await near.call("size", bytes(200_000), timeout_s=TIMEOUT_S)
            except Overloaded:
                refused.set()
                return 0
            return found

        calls = []
        async with asyncio.timeout(TIMEOUT_S / 2):  # long before the calls' deadline
            while not refused.is_set():
                calls.append(asyncio.create_task(call()))
                await asyncio.sleep(0)
                await near.flush()
        rig.relays[BA].flow()
        assert set(await asyncio.gather(*calls)) == {0, 200_000}  # the others have waited


async def test_a_node_whose_links_flap_is_heard_of_now_and_then_only(rig: MeshRig) -> None:
    changes, node = 2_000, rig.nodes["b"]
    async with ends(rig, "a", "b") as clients, Load(clients) as load, FalseRouter(rig.ports["a"], rig.token) as liar:
        began = time.monotonic()
        for number in range(changes):
            await liar.announce(liar.voice.links({"a": Adjacency(1, number)} if number % 2 else {}))
        await liar.announce(b"the end")  # its refusal shows that the router has worked through the flood
        await _until_router(rig.nodes["a"], "refused_malformed", 1, within_s=_DEAD_AFTER_S / 4)
        await rig.until_reached("b", lambda routes: "mallory" in routes)  # the newest word counts, and it was the last one
        await node.until(lambda: any(event["id"] == "mallory" for event in node.said("node.joined")))
        told = [event for name in ("node.joined", "node.unreachable") for event in node.said(name) if event["id"] == "mallory"]
        most = FLAP_BURST + FLAP_PER_S * (time.monotonic() - began)
        assert 0 < len(told) <= most < changes
        await load.goes_on()
    assert load.outcomes == {"answer": load.started}


async def test_nodes_that_a_neighbour_invents_fill_the_table_up_to_its_bound_and_disturb_nobody(rig: MeshRig) -> None:
    async with ends(rig, "a", "b") as clients, Load(clients) as load, FalseRouter(rig.ports["a"], rig.token, "eve") as liar:
        for part in range(20):
            await liar.announce(*(Voice(f"n{part}-{number}", rig.token).links({"a": Adjacency(1, 1)}) for number in range(16)))
        found = await _until_router(rig.nodes["a"], "refused_too_many_nodes", 20 * 16 - _MAX_NODES)
        assert found["nodes"] == _MAX_NODES
        assert set(await rig.reached("a")) == {"b", "c"}  # what a does not say of itself is no link
        await load.goes_on()
    assert load.outcomes == {"answer": load.started}
