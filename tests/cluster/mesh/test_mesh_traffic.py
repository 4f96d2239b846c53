"""Traffic over a line of three real nodes with two gateways each. The links of all live in the process of the first gateway,
`mesh.links_in: gateway`: the same mesh with fewer processes."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

import majula
from majula.errors import ProviderLost
from tests.cluster.rigs.mesh_load import CLEAR, Stream, ends
from tests.cluster.rigs.mesh_rig import LINE, MeshRig
from tests.cluster.rigs.node_clients import Load
from tests.cluster.rigs.node_rig import NodeRig

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def line(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[MeshRig]:
    folder = tmp_path_factory.mktemp("traffic")
    async with MeshRig(folder, LINE, gateways=2, more={"*": "mesh: {links_in: gateway, dead_after_s: 600}"}) as mesh:
        yield mesh


async def pids_of(node: NodeRig, kind: str) -> set[int]:
    return {found["pid"] for role, found in (await node.roles()).items() if role.startswith(f"{kind}:")}


async def test_all_links_are_in_the_process_of_the_first_gateway_and_the_second_has_its_own(line: MeshRig) -> None:
    for node in line.nodes.values():
        links, gateways = await pids_of(node, "link"), await pids_of(node, "gateway")
        assert len(links) == 1 and len(gateways) == 2 and links < gateways


async def test_messages_between_the_second_gateways_of_two_nodes_arrive_in_order_and_once(line: MeshRig) -> None:
    async with (
        majula.connect(line.nodes["a"].address(1)) as writes,
        majula.connect(line.nodes["c"].address(1)) as reads,
        await reads.subscribe("t", sync=True) as messages,
    ):
        for number in range(300):
            await writes.publish("t", number)
        assert [(await anext(messages)).payload for _ in range(300)] == list(range(300))


async def test_a_broadcast_reaches_the_clients_of_all_nodes(line: MeshRig) -> None:
    got: asyncio.Queue[majula.PrivateMessage] = asyncio.Queue()
    async with (
        # At the gateways of the last test, which have seen its clients leave before they admit these.
        majula.connect(line.nodes["a"].address(1)) as ann,
        majula.connect(line.nodes["b"].address(), client_id="bob") as bob,
        majula.connect(line.nodes["c"].address(1), client_id="cid") as cid,
    ):
        for client, name, node in ((bob, "bob", "b"), (cid, "cid", "c")):
            client.on_message(got.put_nowait)
            # It is repeated until the node's other gateway knows of the client, too.
            assert await ann.send(name, "one", node=node) == "delivered"
        found = await ann.broadcast("all")
        assert (found.delivered, found.of, found.nodes, found.unreachable) == (2, 2, 3, ())
        assert [(await got.get()).payload for _ in range(4)] == ["one", "one", "all", "all"]


async def test_a_stream_crosses_nodes_and_a_caller_that_leaves_closes_its_generator(line: MeshRig) -> None:
    closed = asyncio.Event()

    async def endless() -> AsyncIterator[int]:
        try:
            for number in itertools.count():
                yield number
        finally:
            closed.set()

    async with (
        majula.connect(line.nodes["c"].address(1), client_id="twin") as provider,
        majula.connect(line.nodes["a"].address(1), client_id="twin") as caller,
    ):
        await provider.register("endless", endless, sync=True)
        stream = caller.stream("endless")
        assert [await anext(stream) for _ in range(5_000)] == list(range(5_000))
        await caller.call("endless", headers={"majula-stream": "open x"})
        with pytest.raises(ProviderLost):  # the caller's name at another node
            await provider.call("endless", headers={"majula-stream": "pull x"})
        await caller.close()
        await closed.wait()


async def test_any_question_can_be_asked_at_another_node(line: MeshRig) -> None:
    async with majula.connect(line.nodes["a"].address()) as client:
        assert (await client.status(node="c")).node == "c"
        assert (await client.info(node="c")).node == "c"


async def test_traffic_through_a_node_goes_on_after_gateway_and_links_have_died_together(line: MeshRig) -> None:
    node = line.nodes["b"]
    async with ends(line, "a", "c") as clients, Stream(line, "a", "c") as stream, Load(clients) as load:
        former = await pids_of(node, "link")
        await node.kill(f"gateway:{node.ports[0]}")
        await node.wait_ready()
        await line.until_linked()
        await load.goes_on()
        await stream.goes_on()
        links = await pids_of(node, "link")
        assert links != former and links < await pids_of(node, "gateway")
    assert load.received == list(range(len(load.received)))
    assert set(load.outcomes) <= CLEAR
    assert stream.received == list(range(stream.sent))
    assert stream.outcomes == {"delivered": stream.sent}
