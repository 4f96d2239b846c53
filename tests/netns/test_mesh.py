"""Nodes in namespaces: what a distance, a bad wire and a partition do to a mesh."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from tests.cluster.rigs.mesh_load import Stream, ends
from tests.cluster.rigs.mesh_rig import TRIANGLE, MeshRig
from tests.cluster.rigs.node_clients import Load
from tests.cluster.rigs.node_rig import record_recovery
from tests.netns.network import Network
from tests.netns.path import Impairment
from tests.netns.wire import Wire
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

FAR = Impairment(delay_ms=100)


@pytest.fixture(scope="module")
def wire(shared_network: Network) -> Wire:
    """Between a and b: 200 ms there and back."""
    return shared_network.wire("a", "b", FAR)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def rig(shared_network: Network, wire: Wire, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[MeshRig]:
    """b dials a over the wire; c dials both over the bridge, so a listens at both addresses."""
    hosts = {name: shared_network.host(name) for name in "abc"}
    places = {name: (host.prefix, host.address) for name, host in hosts.items()}
    places["a"] = (hosts["a"].prefix, wire.addresses[0])
    mesh = MeshRig(tmp_path_factory.mktemp("netns"), TRIANGLE, places=places, is_encrypted=True)
    mesh.listen_on("a", "0.0.0.0", by={"c": hosts["a"].address})
    async with mesh:
        yield mesh


async def test_the_near_way_is_taken_though_the_far_one_has_fewer_links(rig: MeshRig) -> None:
    client = await rig.client("a")
    async with asyncio.timeout(TIMEOUT_S):
        while not any(line.peer == "b" and line.rtt_ms > 150 for line in await client.links()):
            await asyncio.sleep(0.05)  # there is a direct way, and it is known to be long
    await rig.until_reached("a", lambda routes: routes.get("b") == "c")


async def test_messages_pass_a_bad_wire_once_each_and_in_order(network: Network, wire: Wire, rig: MeshRig) -> None:
    network.cut("a", "c")  # the good way falls silent
    await rig.until_reached("a", lambda routes: routes.get("b") == "b")
    wire.impair(
        Impairment(delay_ms=20, jitter_ms=10, loss=0.02, duplicate=0.02, reorder=0.05, reorder_ms=8, rate_bit_s=8_000_000)
    )
    before = wire.counts()
    async with Stream(rig, "a", "b") as stream:
        await stream.goes_on(1_000)
    assert stream.received == list(range(stream.sent))
    assert stream.outcomes == {"delivered": stream.sent}
    assert all(now.delivered > then.delivered for now, then in zip(wire.counts(), before, strict=True))
    wire.impair(FAR)


async def test_a_partition_heals_and_every_node_knows_every_other_one_again(network: Network, rig: MeshRig) -> None:
    await rig.until_linked()
    network.partition(["a"], ["b", "c"])
    await rig.until_reached("a", lambda routes: routes == {})
    async with Stream(rig, "b", "c") as stream:
        await stream.goes_on()
    assert stream.received == list(range(stream.sent))
    began = time.monotonic()
    network.merge()
    await rig.until_linked()
    record_recovery("router", "partition and merge", time.monotonic() - began, "tests/netns/test_mesh.py")
    async with ends(rig, "a", "c") as clients, Load(clients) as load:
        await load.goes_on()
    assert load.wrong == []
