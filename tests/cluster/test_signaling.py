"""Nodes without addresses and their signaling server, on one machine. `tests/netns` has NATs between them."""

import pytest
import pytest_asyncio

from majula.errors import NoRoute
from tests.cluster.mesh_rig import PATIENT
from tests.cluster.signaling_rig import SignalingRig, until_way

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def nodes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("signaling") / "server"
    async with SignalingRig(folder) as server, server.node("a", PATIENT) as a, server.node("b", PATIENT) as b:
        await server.until(lambda: len(server.said("signaling.online")) == 2)
        yield server, a, b


async def test_link_begins_relayed_and_becomes_direct(nodes):
    _, a, b = nodes
    client, other = await a.connect(), await b.connect()
    first = await client.connect_to_node("b")
    assert (await until_way(client, "b", "direct")).address == (await other.netcheck()).public
    assert [event["way"] for event in a.said("link.way_changed")][:1] == ["relayed"]
    assert (await other.connect_to_node("a")).is_dialed is not first.is_dialed
    assert len(await client.links("b")) == 1


async def test_node_that_is_not_there_is_named(nodes):
    with pytest.raises(NoRoute, match="ghost is not connected to the signaling server"):
        await (await nodes[1].connect()).connect_to_node("ghost")


async def test_server_lists_its_nodes(nodes):
    found = await (await nodes[0].connect()).signaling_nodes()
    assert [(line.node, line.state) for line in found.nodes] == [("a", "online"), ("b", "online")]
