"""The main path on real processes: a node in each layout, and programs at two of them. Each layout plays both parts."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio

import majula
from majula.raft.operations import LIST, GroupsRequest
from majula.testing.processes import free_ports
from tests.cluster.rigs.mesh_rig import PATIENT, MeshRig
from tests.waiting import POLL_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

LAYOUTS = ("separate", "compact", "single")  # and the names of their nodes
PAIRS = (("separate", "compact"), ("compact", "single"), ("single", "separate"))
HOUR_MS = 3_600_000  # no lease ends because the machine is busy


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("shared")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh(tmp_path_factory: pytest.TempPathFactory, shared: Path) -> AsyncIterator[MeshRig]:
    folder = tmp_path_factory.mktemp("mesh")
    more = {name: f"processes: {name}" for name in LAYOUTS}
    more["*"] = f"raft: [{{group: orders, peers: {list(LAYOUTS)}}}]\nfiles: [{{path: '{shared}', write: true}}]\n{PATIENT}"
    async with MeshRig(folder, PAIRS, more=more, is_encrypted=True) as made:
        yield made


@pytest.fixture(scope="module", params=PAIRS, ids=" to ".join)
def pair(request: pytest.FixtureRequest) -> tuple[str, str]:
    return request.param


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def near(mesh: MeshRig, pair: tuple[str, str]) -> AsyncIterator[majula.Client]:
    async with majula.connect(mesh.nodes[pair[0]].address(), client_id="near") as client:
        yield client


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def far(mesh: MeshRig, pair: tuple[str, str]) -> AsyncIterator[majula.Client]:
    async with majula.connect(mesh.nodes[pair[1]].address(), client_id="far") as client:
        await client.register("double", lambda number: number * 2, sync=True)
        yield client


async def test_publication_reaches_a_subscriber_of_the_other_node(near: majula.Client, far: majula.Client) -> None:
    async with await far.subscribe("rooms.>", sync=True) as messages:
        await near.publish("rooms.attic", {"celsius": 21.5})
        message = await anext(messages)
    assert (message.topic, message.payload) == ("rooms.attic", {"celsius": 21.5})


async def test_function_of_the_other_node_is_called(near: majula.Client, far: majula.Client) -> None:
    assert await near.call("double", 21) == 42


async def test_private_message_is_delivered_at_the_other_node(near: majula.Client, far: majula.Client) -> None:
    assert await near.send("far", "hello", node=far.node_id) == "delivered"
    assert (await anext(far.messages())).payload == "hello"


async def test_tunnel_carries_bytes_to_a_service_of_the_other_node_and_back(near: majula.Client, far: majula.Client) -> None:
    async def shout(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write((await reader.readline()).upper())
        writer.close()

    async with await asyncio.start_server(shout, "127.0.0.1", 0) as server:
        service = server.sockets[0].getsockname()[1]
        await far.expose(str(service))
        (port,) = free_ports(1)
        await near.add_tunnel(str(port), f"{far.node_id}:{service}", "shout")
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"hello\n")
        assert await reader.read() == b"HELLO\n"
        writer.close()


async def test_file_is_uploaded_to_the_other_node(near: majula.Client, far: majula.Client, shared: Path, tmp_path: Path) -> None:
    content = random.randbytes(300_000)
    (tmp_path / "film").write_bytes(content)
    await near.upload(far.node_id, tmp_path / "film", f"{far.node_id}/")
    assert (shared / far.node_id / "film").read_bytes() == content


async def test_value_put_into_a_raft_group_is_read_at_the_other_node(near: majula.Client, far: majula.Client) -> None:
    for client in (near, far):
        while not any(group.leader for group in (await client.ask(LIST, GroupsRequest())).groups):
            await asyncio.sleep(POLL_S)
    await near.raft("orders").put("nuts", near.node_id)
    assert (await far.raft("orders").get("nuts")).value == near.node_id


async def test_candidate_of_the_other_node_takes_over_when_the_holder_leaves(near: majula.Client, far: majula.Client) -> None:
    async def take_over() -> str:
        async with far.election(f"door-{near.node_id}", base_overtime_ms=HOUR_MS) as duty:
            return duty.token

    # This waits until the node has run for 10 s: a new node first listens for a holder.
    async with near.election(f"door-{near.node_id}", base_overtime_ms=HOUR_MS) as first:
        second = asyncio.create_task(take_over())
        while len((await near.elections()).candidates) < 2:
            await asyncio.sleep(POLL_S)
        assert not second.done()
    assert await second > first.token


@pytest.mark.parametrize(("caller", "layout"), PAIRS)
async def test_killed_gateway_is_back_with_its_clients_and_their_functions(mesh: MeshRig, caller: str, layout: str) -> None:
    node = mesh.nodes[layout]
    near, far = await mesh.nodes[caller].connect(), await node.connect()
    await far.register(f"double_{layout}", lambda number: number * 2, sync=True)
    await node.kill(f"gateway:{node.ports[0]}")
    await node.wait_ready()
    await mesh.until_linked()  # the links of the other layouts were in the same process
    # What it offers now comes behind what it had offered before, and is in force everywhere when this returns.
    await far.register("half", lambda number: number // 2, sync=True)
    assert await near.call(f"double_{layout}", 4) == 8
