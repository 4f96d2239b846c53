"""A Raft group on three linked nodes: clients of any node write and read it while members die and come back."""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import AsyncIterator
from contextlib import suppress

import pytest
import pytest_asyncio

import majula
from majula.errors import NotFound, NotNow, Unavailable
from majula.testing.processes import send
from tests.cluster.rigs.mesh_rig import PATIENT, MeshRig
from tests.cluster.rigs.node_rig import record_recovery
from tests.cluster.rigs.raft_rig import NAMES, TRIANGLE, get, group_section, leader, put
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def mesh(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[MeshRig]:
    folder = tmp_path_factory.mktemp("raft")
    async with MeshRig(folder, TRIANGLE, more={"*": PATIENT} | {name: group_section(folder / name) for name in NAMES}) as mesh:
        for name in NAMES:
            await leader(await mesh.client(name))
        yield mesh


async def test_value_put_at_any_node_is_read_at_any_other(mesh: MeshRig) -> None:
    clients = {name: await mesh.client(name) for name in NAMES}
    revisions = [await put(client, name, {"from": name}) for name, client in clients.items()]
    assert revisions == sorted(set(revisions))
    for client in clients.values():
        assert [await get(client, name) for name in NAMES] == [{"from": name} for name in NAMES]


@pytest.mark.parametrize("fault", ["SIGKILL", "SIGSTOP"])
async def test_writes_go_on_when_the_process_of_the_leader_fails(
    mesh: MeshRig, fault: str, request: pytest.FixtureRequest
) -> None:
    client = await mesh.client("a")
    before = await put(client, "before", fault)
    first = await leader(client)
    pid = await mesh.nodes[first].pid("raft_group:orders")
    began = time.monotonic()
    send(pid, signal.Signals[fault])  # after SIGSTOP, its supervisor kills it
    async with asyncio.timeout(TIMEOUT_S):
        after = at = 0
        while not after:
            with suppress(Unavailable):  # a request waits 2 s for a leader; a split vote takes longer
                after = await put(client, "after", fault)
        record_recovery("raft_group", fault, time.monotonic() - began, request.node.nodeid)
        while at < after:
            with suppress(NotNow, NotFound):  # until the member has a new process
                at = (await client.raft("orders").status(node=first)).at
            await asyncio.sleep(0.05)
    assert after > before
    assert await get(client, "before") == fault


async def test_writes_go_on_without_the_leader_and_no_acknowledged_one_is_lost(mesh: MeshRig) -> None:
    first = await leader(await mesh.client("a"))
    clients = {name: await mesh.client(name) for name in NAMES if name != first}
    written: dict[str, int] = {}
    is_writing, is_stopped = asyncio.Event(), asyncio.Event()

    async def write(name: str, client: majula.Client) -> None:
        count = 0
        while not is_stopped.is_set():
            with suppress(Unavailable):  # not acknowledged: the election has taken more than 2 s
                await put(client, f"{name}.{count}", count)
                written[f"{name}.{count}"] = count
                is_writing.set()
            count += 1

    async with asyncio.TaskGroup() as writing:
        for name, client in clients.items():
            writing.create_task(write(name, client))
        await is_writing.wait()
        await mesh.stop(first)
        await leader(next(iter(clients.values())), but=first)
        await put(next(iter(clients.values())), "after", first)
        is_stopped.set()
    await mesh.restart(first)
    client = await mesh.client(first)
    await leader(client)
    assert written
    assert {key: await get(client, key) for key in written} == written
