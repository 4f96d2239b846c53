"""Stores on SQLite at real nodes: lost processes, a damaged file, changes of the configuration, and two nodes with one name."""

from __future__ import annotations

import asyncio
import urllib.request
from itertools import count

import pytest

from majula.errors import Conflict, Draining, NoProvider, Unavailable
from majula.testing import Mesh, Node
from tests.cluster.rigs.findings_rig import problem_when
from tests.cluster.rigs.mesh_rig import PATIENT
from tests.waiting import TIMEOUT_S

JOBS = "stores: [{name: jobs}]\n"


async def append_through(node, faults):
    """Eight writers go on through each fault. Then the queue has each confirmed message once, under its confirmed sequence."""
    client = await node.connect()
    store, numbers, confirmed = client.store("jobs"), count(), {}
    progress, is_over = asyncio.Semaphore(0), False

    async def write():
        while not is_over:
            number = next(numbers)
            confirmed[number] = await store.append("t", number, timeout_s=TIMEOUT_S)
            progress.release()

    async def more_are_confirmed():
        wanted = len(confirmed) + 50
        while len(confirmed) < wanted:
            await progress.acquire()

    async with asyncio.TaskGroup() as writers:
        for _ in range(8):
            writers.create_task(write())
        for fault in faults:
            await more_are_confirmed()
            await fault()
        await more_are_confirmed()
        is_over = True
    found = []
    while batch := await store.fetch("c", limit=256):
        found += batch
        await store.settle("c", batch)
    assert sorted((one.payload, one.sequence) for one in found) == sorted(confirmed.items())


@pytest.mark.parametrize("processes", ["separate", pytest.param("compact", marks=pytest.mark.long)])
async def test_no_confirmed_append_is_lost_or_doubled_when_store_gateway_or_node_is_killed(processes):
    async with Node(extra=f"{JOBS}processes: {processes}") as node:

        async def kill_node():
            await node.stop()
            await node.start()

        await append_through(node, [lambda: node.kill("store:jobs"), lambda: node.kill(f"gateway:{node.ports[0]}"), kill_node])


@pytest.mark.long
async def test_store_that_hangs_is_replaced():
    async with Node(extra=JOBS) as node:
        await append_through(node, [lambda: node.pause("store:jobs")])


async def test_damaged_file_is_named_in_status_and_errors_and_other_stores_go_on(tmp_path):
    extra = "stores: [{name: jobs}, {name: other}]\nprocesses: compact"
    async with Node(tmp_path, extra=extra) as node:
        client = await node.connect()
        await client.store("jobs").append("t", 1)
        (path,) = tmp_path.rglob("jobs.sqlite3")
        await node.stop()
        path.with_name("jobs.sqlite3-wal").unlink()
        path.write_bytes(b"something else" * 1_000)
        await node.start()
        await node.wait_ready()
        await client.store("other").append("t", 1, timeout_s=TIMEOUT_S)
        assert f"{path} is damaged" in await problem_when(node, lambda problem: "damaged" in problem)
        async with asyncio.timeout(TIMEOUT_S):
            while not await client.services(function="@store.jobs.append"):
                await asyncio.sleep(0.05)
        with pytest.raises(Unavailable, match="is damaged"):
            await client.call("@store.jobs.append", {"messages": [{"topic": "t"}]})
        await node.until_said("store.problem", "store:jobs")
        path.rename(tmp_path / "kept")
        await client.store("jobs").append("t", 1)
        assert "has vanished" in (await client.accept_store_loss("jobs")).loss
        await node.until_said("store.recovered", "store:jobs")


async def test_dead_letter_that_finds_no_room_stays_in_its_queue_and_losses_are_reported():
    stores = "[{name: jobs, attempts: 1}, {name: jobs-dead, max_bytes: 1024}, {name: meters, capture: [m], max_bytes: 1024}]"
    async with Node(extra=f"stores: {stores}") as node:
        client = await node.connect()
        jobs = client.store("jobs")
        await client.store("jobs-dead").append("t", bytes(900))
        await jobs.append("t", bytes(500))
        await jobs.settle("c", await jobs.fetch("c"), "retry")
        assert list(await jobs.fetch("c")) == []
        lines = {line.name: line for line in (await client.stores()).stores}
        assert lines["jobs"].messages == 1
        assert "jobs-dead is full" in lines["jobs"].problem

        async with asyncio.timeout(TIMEOUT_S):
            while "m" not in [line.topic for line in (await client.topics()).topics]:
                await asyncio.sleep(0.05)
        for _ in range(5):
            await client.publish("m", bytes(400))
        wanted = (
            'majula_store_captured_total{role="store:meters"} 2',
            'majula_store_capture_lost_total{role="store:meters"} 3',
            'majula_store_consumer_backlog{role="store:jobs",consumer="c"} 1',
        )

        def metrics():
            with urllib.request.urlopen(f"http://127.0.0.1:{node.ports[0]}/metrics") as page:
                return page.read().decode().splitlines()

        async with asyncio.timeout(TIMEOUT_S):
            while not set(wanted) <= set(await asyncio.to_thread(metrics)):
                await asyncio.sleep(0.1)
        await problem_when(node, lambda problem: "captured messages were lost: the queue meters is full" in problem)


async def test_stores_come_and_go_with_the_configuration_and_two_nodes_with_one_name_refuse():
    async with Mesh(2, extra=PATIENT) as mesh:
        one, two = await mesh.connect("n1"), await mesh.connect("n2")
        assert (await one.stores()).stores == ()
        await one.change_config({"stores": [{"name": "jobs"}]})
        assert await two.store("jobs").append("t", "first") == 1

        await mesh.nodes["n2"].stop()  # a running node would refuse the change
        with mesh.nodes["n2"].config.open("a") as file:
            file.write("\nstores: [{name: jobs}]\n")
        await mesh.nodes["n2"].start()
        await mesh.nodes["n2"].wait_ready()
        two = await mesh.connect("n2")
        for client, node in zip((one, two), mesh.nodes.values(), strict=True):
            await problem_when(node, lambda problem: "the nodes n1 and n2 offer the store jobs:" in problem)
            with pytest.raises(Conflict, match="n1 and n2"):
                await client.store("jobs").append("t", "split")

        await two.change_config({"stores": None})
        await one.change_config({"stores": {"jobs": {"ack_s": 5}, "more": {"name": "more", "kind": "log"}}})
        await problem_when(mesh.nodes["n1"], lambda problem: not problem)
        assert await two.store("jobs").append("t", "second") == 2
        assert [line.name for line in (await two.stores(node="n1")).stores] == ["jobs", "jobs-dead", "more", "more-dead"]

        await one.change_config({"stores": None})
        await mesh.nodes["n1"].until_said("child.stopped", "store:more")
        with pytest.raises(NoProvider):
            await one.store("more").forget("c", timeout_s=1)


async def test_program_with_the_id_of_a_store_does_not_keep_it_from_working():
    async with Node() as node:
        client = await node.connect(client_id="store:jobs")
        await client.change_config({"stores": [{"name": "jobs"}]}, timeout_s=40)
        assert await client.store("jobs").append("t", 1, timeout_s=40) == 1
        assert not node.said("child.restarting")


async def test_waiting_fetch_ends_when_its_gateway_stops():
    async with Node(extra=f"{JOBS}processes: compact\ndrain_s: 600") as node:
        client = await node.connect()
        await client.store("jobs").fetch("c")
        waiting = client.start_call("@store.jobs.fetch", {"consumer": "c", "wait_s": 60}, timeout_s=90)
        await client.store("jobs").forget("other")  # the gateway has the fetch now
        node.process.terminate()
        with pytest.raises(Draining, match="fetch again"):
            await waiting
        await node.ended()
