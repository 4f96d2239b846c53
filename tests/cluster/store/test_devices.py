"""Devices with a local outbox, and the store of their server. The mesh is a line, so the calls of `far` pass `near`."""

from __future__ import annotations

import asyncio
import json
import shutil
from pathlib import Path

import pytest
import pytest_asyncio

import majula.sync
from majula import NewMessage
from majula.errors import ConfigError, Conflict, NoProvider, NotFound
from majula.testing import Mesh, Node
from tests.cluster.rigs.findings_rig import start_again
from tests.cluster.rigs.mesh_rig import PATIENT
from tests.cluster.rigs.pair import linked
from tests.cluster.rigs.store_rig import command, post
from tests.releases import release_tree
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def must(node, *words):
    done = await command(node, *words)
    assert done.exit_code == 0, done.output
    return done.output


async def until_offered(client, name, *nodes):
    async def is_so():
        return {offer.node for offer in await client.services(function=f"@store.{name}.append")} == set(nodes)

    await until(is_so)


async def read(store, count):
    """The next messages of a store."""
    found = []
    async with asyncio.timeout(2 * TIMEOUT_S):
        while len(found) < count:
            batch = await store.fetch("reader", limit=min(count - len(found), 256), wait_s=5, timeout_s=TIMEOUT_S)
            await store.settle("reader", batch)
            found += batch
    return found


async def restore(client, name, folder, *, to):
    await client.backup_store(name, folder / "backup")
    await asyncio.to_thread(shutil.move, folder / "backup", to)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes():
    async with Mesh(("vps", "near", "far"), extra=f"{PATIENT}\nprocesses: single") as mesh:
        vps, *devices = mesh.nodes.values()
        await must(vps, "store", "create", "readings", "--kind", "log")
        for device in devices:
            await must(device, "store", "create", "outbox", "--local", "--forward", "readings")
        yield vps, *devices


@pytest_asyncio.fixture(loop_scope="module")
async def clients(nodes):
    connected = [await node.connect() for node in nodes]
    yield connected
    for client in connected:
        await client.close()


async def test_reader_learns_the_device_and_its_time_by_every_client(nodes, clients):
    vps, near, far = clients
    await far.store("outbox").append("roof", 21.5, headers={"unit": "C"})
    (message,) = await read(vps.store("readings"), 1)
    assert (message.source_node, message.topic, message.payload, message.headers) == ("far", "roof", 21.5, {"unit": "C"})
    assert message.source_stored_at > 0
    await near.store("outbox").append("door", "open")
    assert (await read(vps.store("readings"), 1))[0].source_node == "near"

    def peek():
        with majula.sync.connect(nodes[0].address()) as blocking:
            return blocking.store("readings").peek(message.sequence)[0].source_node

    assert await asyncio.to_thread(peek) == "far"
    start = ("--start", message.sequence, "--count", 1)
    answer = await post(nodes[0], "calls", function="@store.readings.fetch", arguments={"peek": True, "start": message.sequence})
    assert answer["result"]["messages"][0]["source_node"] == "far"
    assert await must(nodes[0], "store", "consume", "readings", "person", *start) == f"{message.sequence}  far  roof  21.5\n"
    assert " far " in await must(nodes[0], "store", "peek", "readings", *start)
    line = json.loads((await must(nodes[0], "store", "peek", "readings", *start, "--json")).splitlines()[0])
    assert (line["source_node"], line["source_stored_at"]) == ("far", message.source_stored_at)


async def test_no_sender_can_name_another_source_and_dead_letters_and_their_retry_keep_it(nodes, clients):
    vps, _, far = clients
    jobs = await vps.create_store("jobs", attempts=1)
    await until_offered(far, "jobs", "vps")
    forged = {"messages": [{"topic": "t", "source_node": "near", "at": 5.0}]}
    async with majula.connect(nodes[0].address(), client_id="store:other") as impostor:
        for client in (far, impostor):
            await client.call("@store.jobs.append", forged, headers={"majula-store": "guessed"})
    sources = [("far", 5.0), ("vps", 5.0)]
    for message in await jobs.fetch("workers", limit=2):
        await jobs.settle("workers", [message], "give_up")
    assert [(one.source_node, one.source_stored_at) for one in await vps.store("jobs-dead").peek()] == sources
    await vps.retry_dead_letters("jobs")
    assert [(one.source_node, one.source_stored_at) for one in await jobs.peek()] == sources


async def test_local_store_is_reached_only_at_its_node_and_conflicts_with_nothing(clients):
    vps, near, far = clients
    await near.create_store("notes", local=True)
    await vps.create_store("notes")
    await far.create_store("notes", local=True)
    await near.create_store("announced", attempts=0)  # later than `notes`, so the others know all of `near`
    await until_offered(vps, "announced", "near")
    for client in clients:
        await client.store("notes").append("t", client.node_id)
    for client in clients:
        assert [message.payload for message in await client.store("notes").peek()] == [client.node_id]
        await until_offered(client, "notes-dead", client.node_id)
        assert not [line.problem for line in (await client.stores()).stores if line.name.startswith("notes") and line.problem]
    with pytest.raises(NoProvider):
        await vps.call("@store.notes.fetch", {"peek": True}, node="near", provider="store:notes")


async def test_store_that_another_node_offers_is_refused_however_it_is_created(nodes, clients):
    vps, near, _ = clients
    await vps.create_store("taken-dead")
    await near.create_store("mine", local=True, attempts=0)
    await vps.create_store("mine", attempts=0)
    await vps.create_store("last", attempts=0)
    await until_offered(near, "last", "vps")
    before = await near.config()
    done = await command(nodes[1], "store", "create", "readings")
    assert done.exit_code and "the node vps offers the store readings already" in done.output
    with pytest.raises(Conflict):
        await near.create_store("readings")
    with pytest.raises(ConfigError, match="the store taken-dead already"):
        await near.create_store("taken")
    with pytest.raises(ConfigError, match="the store mine already"):
        await near.change_config({"stores": {"mine": {"local": False}}})
    file = Path(before.file)
    text = await asyncio.to_thread(file.read_text)
    await asyncio.to_thread(file.write_text, text.replace("local: true", "local: false"))
    with pytest.raises(ConfigError, match="the store mine already"):
        await near.reload_config()
    await asyncio.to_thread(file.write_text, text)
    assert (await near.reload_config()).revision == before.revision


async def test_removed_store_keeps_its_messages_and_loses_them_only_by_force(nodes, clients):
    client, node = clients[2], nodes[2]
    await (await client.create_store("spool", local=True)).append("t", "kept")
    with pytest.raises(Conflict, match="dead letters of spool"):
        await client.remove_store("spool-dead")
    with pytest.raises(Conflict, match=r"spool has 1 waiting message: .* nothing was changed"):
        await client.remove_store("spool", delete=True)
    first, second = (await must(node, "store", "remove", "spool")).splitlines()
    file = Path(first.removeprefix("removed spool: kept ").removesuffix(", with 1 waiting message"))
    assert second.startswith("removed spool-dead: kept ")
    assert [message.payload for message in await (await client.create_store("spool", local=True)).peek()] == ["kept"]

    await client.remove_store("spool")
    with pytest.raises(Conflict, match="spool has 1 waiting message"):
        await client.remove_store("spool", delete=True)
    await must(node, "store", "remove", "spool", "--delete", "--force")
    assert list(file.parent.glob("spool*")) == []
    with pytest.raises(NotFound):
        await client.remove_store("spool")
    assert await (await client.create_store("spool", local=True)).peek() == []
    assert [line.problem for line in (await client.stores()).stores if line.name == "spool"] == [""]
    assert [one.is_deleted for one in (await client.remove_store("spool", delete=True)).stores] == [True, True]


async def test_device_that_may_only_append_forwards_and_is_told_of_a_denial(nodes, clients):
    vps, _, far = clients

    async def problem():
        return next(line.problem for line in (await far.stores()).stores if line.name == "outbox")

    async def allow(*scopes):
        rules = [{"nodes": ["far"], "allow": scopes}, {"nodes": ["*"], "allow": ["*:*"]}]
        await vps.change_config({"mesh": {"remote_policy": rules}})

    await allow("call:other")
    await far.store("outbox").append("t", "allowed at last")
    assert "majula allow far call:@store.readings.append" in await until(problem)
    await allow("call:@store.readings.append")
    assert [message.payload for message in await read(vps.store("readings"), 1)] == ["allowed at last"]


async def test_backlog_arrives_whole_and_in_order_through_kills_of_both_nodes(nodes, clients):
    vps, near, _ = nodes
    count = 8_640  # a day, with one reading each 10 s
    vps.process.kill()
    await vps.ended()
    for start in range(0, count, 240):
        await clients[1].store("outbox").append_many([NewMessage("t", number) for number in range(start, start + 240)])
    await start_again(vps)
    readings = (await vps.connect()).store("readings")
    found = await read(readings, 1)
    for node in (near, vps):
        node.process.kill()
        await node.ended()
        await start_again(node)
        found += await read(readings, 1)
    found += await read(readings, count - len(found))
    assert [message.payload for message in found] == list(range(count))


async def test_store_of_a_lost_node_is_created_at_another_from_its_backup_and_gets_what_has_waited(nodes, clients, tmp_path):
    vps, near, _ = nodes
    at_vps, at_near, at_far = clients
    await at_vps.store("readings").append("t", "in the backup")
    await restore(at_vps, "readings", tmp_path, to=next(near.folder.rglob("outbox.sqlite3")).with_name("readings.sqlite3"))
    vps.process.kill()
    await vps.ended()
    await at_far.store("outbox").append("t", "has waited")
    await until_offered(at_near, "readings")
    await must(near, "store", "create", "readings", "--kind", "log")
    found = await read(at_near.store("readings"), 2)
    assert [(one.source_node, one.payload) for one in found] == [("vps", "in the backup"), ("far", "has waited")]

    async def problem():
        return next(line.problem for line in (await at_far.stores(node="near")).stores if line.name == "readings")

    async def works():
        return not await problem()

    await start_again(vps)  # it was not lost after all
    assert "the nodes near and vps offer the store readings" in await until(problem)
    await must(vps, "config", "apply", "--set", "stores.readings.local=true")
    await until(works)
    assert await (await vps.connect()).store("readings").peek()


async def test_local_store_works_without_any_link_and_forwards_to_a_store_beside_it():
    stores = "stores: [{name: outbox, local: true, forward: readings}, {name: readings}]"
    async with Node(extra=f"processes: single\n{stores}") as node:
        client = await node.connect()
        await client.store("outbox").append("t", 1)
        assert [(one.source_node, one.payload) for one in await read(client.store("readings"), 1)] == [("n1", 1)]


@pytest.mark.long
async def test_released_version_takes_forwarded_messages_and_reads_a_file_with_sources(tmp_path):
    old = {"environment": {"PYTHONPATH": str(release_tree("0.3.0"))}, "prefix": ("env", "-C", "/")}
    vps = Node(node_id="vps", extra="processes: compact\nstores: [{name: readings}]", **old)
    pi = Node(node_id="pi", extra="processes: single\nstores: [{name: outbox, local: true, forward: readings}, {name: kept}]")
    async with linked(vps, pi):
        device, server = await pi.connect(), await vps.connect()
        await device.store("outbox").append("t", 1)
        assert [(one.source_node, one.payload) for one in await read(server.store("readings"), 1)] == [("", 1)]
        await device.store("kept").append("t", 2)
        await vps.stop()
        await restore(device, "kept", tmp_path, to=next(vps.folder.rglob("readings.sqlite3")))
        await start_again(vps)
        assert [one.payload for one in await read((await vps.connect()).store("readings"), 1)] == [2]
