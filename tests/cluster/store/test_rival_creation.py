"""Linked nodes create one store at the same moment."""

import asyncio
from pathlib import Path

import pytest

from majula.errors import ConfigError, Conflict, MajulaError, NotNow
from tests.cluster.rigs.mesh_rig import LINE, PATIENT, MeshRig
from tests.releases import release_tree
from tests.waiting import until

JOBS = {"stores": [{"name": "jobs"}]}


async def has_entry(client, name):
    return name in [entry["name"] for entry in (await client.config()).document["stores"]]


async def attempt(asking):
    try:
        await asking
    except MajulaError as error:
        return error
    return None


async def race(clients, create):
    """The node whose creation has succeeded, and the errors of the others."""
    errors = dict(zip(clients, await asyncio.gather(*(attempt(create(client)) for client in clients.values())), strict=True))
    (winner,) = (node for node, error in errors.items() if error is None)
    del errors[winner]
    return winner, errors


async def connect_all(mesh):
    return {node: await mesh.client(node) for node in mesh.nodes}


async def until_heard(mesh, node):
    """Wait until the broker of a node has an entry of another one, which is a claim as long as no store runs."""

    async def has_heard():
        return (await mesh.nodes[node].roles())["rpc_broker"]["statistics"]["mesh.services.entries"]

    await until(has_heard)


@pytest.mark.parametrize("racers", ["ab", "ac", "abc"])
@pytest.mark.compact
async def test_exactly_one_node_gets_the_store_and_the_others_keep_nothing(tmp_path, racers):
    async with MeshRig(tmp_path, LINE, more={"*": PATIENT}) as mesh:
        clients = {node: await mesh.client(node) for node in racers}
        for name in ("first", "second", "third"):
            revisions = {node: (await client.config()).revision for node, client in clients.items()}
            winner, errors = await race(clients, lambda client, name=name: client.create_store(name))
            for node, error in errors.items():
                assert isinstance(error, Conflict) and f"the node {winner} offers the store {name}" in error.message
                assert (await clients[node].config()).revision == revisions[node]
                assert not list((tmp_path / node).rglob(f"{name}*"))
            for node, client in clients.items():
                await client.store(name).append("job", node)
            assert [job.payload for job in await clients[winner].store(name).peek()] == list(racers)


@pytest.mark.compact
async def test_edited_files_race_like_requests(tmp_path):
    async with MeshRig(tmp_path, more={"*": PATIENT}) as mesh:
        clients = await connect_all(mesh)
        for node in mesh.nodes.values():
            node.config.write_text(f"{node.config.read_text()}\nstores: [{{name: jobs}}]\n")
        winner, errors = await race(clients, lambda client: client.reload_config())
        ((loser, error),) = errors.items()
        assert isinstance(error, ConfigError) and f"the node {winner} offers the store jobs" in error.message
        assert not await has_entry(clients[loser], "jobs")
        await clients[loser].store("jobs").append("job", 1, timeout_s=60)


@pytest.mark.compact
async def test_local_stores_and_dry_runs_claim_nothing_and_a_removal_frees_the_name(tmp_path):
    async with MeshRig(tmp_path, more={"*": PATIENT}) as mesh:
        a, b = (await connect_all(mesh)).values()
        await asyncio.gather(a.change_config(JOBS, dry_run=True), b.change_config(JOBS, dry_run=True))
        await asyncio.gather(a.create_store("notes", local=True), b.create_store("notes", local=True))
        await b.create_store("jobs")
        assert {offer.provider for offer in await a.services() if "jobs" in offer.name} <= {"store:jobs", "store:jobs-dead"}
        await b.remove_store("jobs")
        await until_created(a)


async def until_created(client):
    async def is_created():
        return await attempt(client.create_store("jobs")) is None

    await until(is_created)
    await client.store("jobs").append("job", 1)


@pytest.mark.compact
async def test_change_that_cannot_be_written_frees_the_name(tmp_path):
    async with MeshRig(tmp_path, more={"*": PATIENT}) as mesh:
        a, b = (await connect_all(mesh)).values()
        revisions = Path((await a.config()).document["data_dir"], "config")
        revisions.rename(revisions.with_name("aside"))
        revisions.touch()
        with pytest.raises(MajulaError):
            await a.change_config(JOBS)
        await b.create_store("jobs")


@pytest.mark.compact
async def test_silent_node_does_not_keep_the_others_from_deciding(tmp_path):
    async with MeshRig(tmp_path, LINE, relays=[("c", "b")], more={"*": PATIENT}) as mesh:
        clients = {node: await mesh.client(node) for node in "ab"}
        mesh.relays["c", "b"].freeze()
        winner, errors = await race(clients, lambda client: client.create_store("jobs"))
        ((loser, error),) = errors.items()
        assert isinstance(error, Conflict) and error.detail["node"] == winner
        assert not await has_entry(clients[loser], "jobs")


@pytest.mark.compact
async def test_node_that_dies_with_its_claim_frees_the_name(tmp_path):
    async with MeshRig(tmp_path, LINE, relays=[("c", "b")], more={"*": PATIENT}) as mesh:
        a, b = await mesh.client("a"), await mesh.client("b")
        mesh.relays["c", "b"].freeze()  # so that a waits with its claim
        creating = asyncio.create_task(attempt(a.change_config(JOBS)))
        await until_heard(mesh, "b")
        await mesh.stop("a")
        creating.cancel()
        mesh.relays["c", "b"].flow()
        await until_created(b)


@pytest.mark.parametrize("role", ["config", "rpc_broker"])
async def test_role_that_dies_during_a_claim_leaves_one_store(tmp_path, role):
    async with MeshRig(tmp_path, LINE, relays=[("c", "b")], more={"*": PATIENT}) as mesh:
        a, b = await mesh.client("a"), await mesh.client("b")
        mesh.relays["c", "b"].freeze()
        creating = asyncio.create_task(attempt(a.change_config(JOBS)))
        await until_heard(mesh, "b")
        await mesh.nodes["a"].kill(role)
        await creating
        mesh.relays["c", "b"].flow()
        await mesh.nodes["a"].wait_ready()

        async def is_decided():
            return not isinstance(await attempt(b.change_config(JOBS)), NotNow)

        await until(is_decided)
        assert await has_entry(a, "jobs") != await has_entry(b, "jobs")


@pytest.mark.compact
async def test_node_of_0_4_0_ignores_claims_and_keeps_its_own_names(tmp_path):
    places = {"b": (("env", f"PYTHONPATH={release_tree('0.4.0')}"), "127.0.0.1")}
    async with MeshRig(tmp_path, LINE, more={"*": PATIENT}, places=places) as mesh:
        a, old, c = (await connect_all(mesh)).values()
        await race({"a": a, "c": c}, lambda client: client.create_store("jobs"))
        await old.store("jobs").append("job", 1)
        assert {offer.provider for offer in await old.services() if "jobs" in offer.name} <= {"store:jobs", "store:jobs-dead"}
        await old.create_store("mails")
        await a.store("mails").append("mail", 1)
        with pytest.raises(ConfigError, match="the node b offers the store mails"):
            await a.change_config({"stores": [{"name": "mails"}]})
