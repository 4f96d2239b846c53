"""A laptop sleeps for an hour, with the clocks of each system. `benchmarks.sleep` measures how soon its links return."""

import asyncio
import secrets
from functools import partial
from typing import NamedTuple

import pytest
import pytest_asyncio

import majula
from majula.election import operations as election
from majula.election.operations import ElectionJoinRequest, ElectionStatusRequest
from tests.cluster.rigs.findings_rig import until_passes
from tests.cluster.rigs.node_rig import NodeRig, free_ports
from tests.cluster.rigs.sleep_rig import SYSTEMS, Clocks, Nat, asleep
from tests.waiting import POLL_S, TIMEOUT_S

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.parametrize("system", SYSTEMS)]

LAYOUTS = ["single", *(pytest.param(layout, marks=pytest.mark.long) for layout in ("compact", "separate"))]
SHARED = "{group: shared, peers: [home, laptop]}"


class Scene(NamedTuple):
    laptop: NodeRig
    clocks: Clocks
    nat: Nat
    client: majula.Client


@pytest_asyncio.fixture(loop_scope="module", scope="module", params=LAYOUTS)
async def scene(request, tmp_path_factory):
    folder, token, (port, outer) = tmp_path_factory.mktemp("sleep"), secrets.token_hex(32), free_ports(2)
    clocks = Clocks(folder / "clocks")
    of_home = f"""
token: '{token}'
processes: single
channels: [{{type: server, listen_addr: '127.0.0.1:{port}'}}]
raft: [{SHARED}]"""
    of_laptop = f"""
token: '{token}'
processes: {request.param}
channels: [{{type: client, remote_addr: '127.0.0.1:{outer}'}}]
raft: [{SHARED}, {{group: own, peers: [laptop]}}]
stores: [{{name: jobs, ack_s: 600}}]"""
    node = partial(NodeRig, module="majula.runner")
    async with (
        Nat(port, outer) as nat,
        node(folder / "home", node_id="home", extra=of_home),
        node(folder / "laptop", node_id="laptop", extra=of_laptop, environment=clocks.environment) as laptop,
    ):
        client = await laptop.connect()
        await until_passes(client.raft("shared").put, "key", 1)
        yield Scene(laptop, clocks, nat, client)


async def sleep(scene, system):
    async with asleep(scene.laptop, scene.clocks, system):
        pass


async def test_link_returns_and_no_role_or_client_ends(scene, system):
    laptop, _, nat, client = scene
    seen = len(laptop.events)
    nat.forget()
    await sleep(scene, system)
    await laptop.until_said("link.up", after=seen)
    await until_passes(client.raft("shared").put, "key", 1)
    assert laptop.said("child.hung") == laptop.said("child.died") == []
    assert [one for one in laptop.said("finding.started", after=seen) if one["code"] == "role_silent"] == []
    assert client.statistics().connections == 1


async def test_key_with_a_ttl_expires(scene, system):
    group = scene.client.raft("own")
    await group.put("short", 1, ttl_s=600)
    await group.put("long", 1, ttl_s=6_000)
    await group.get("long")  # so its timer has started
    await sleep(scene, system)
    assert (await group.get("long")).left_s < 2_500
    async with asyncio.timeout(TIMEOUT_S):
        while (await group.get("short")).revision:
            await asyncio.sleep(POLL_S)


async def test_delay_of_a_stored_message_ends_and_its_lease_does_not(scene, system):
    store = scene.client.store("jobs")
    await store.append("work", "held")
    await store.append("work", "delayed", delay_s=600)
    held = await store.fetch("worker")
    await sleep(scene, system)
    due = await store.fetch("worker", limit=2, wait_s=60)
    await store.settle("worker", held + due)
    assert [message.payload for message in due] == ["delayed"]


async def test_temporary_tunnel_ends(scene, system):
    seen = len(scene.laptop.events)
    await scene.client.open_tunnel("home", "127.0.0.1:9", for_s=600)
    await sleep(scene, system)
    await scene.laptop.until_said("tunnel.closed", after=seen)


@pytest.mark.parametrize("backed_by", ["", "own"])
async def test_first_answer_has_the_former_duty_no_more(scene, system, backed_by):
    client, group = scene.client, f"{system}-{backed_by}"
    await client.ask(election.JOIN, ElectionJoinRequest(group, "", 500, backed_by))
    async with asyncio.timeout(TIMEOUT_S):
        while not (token := (await client.ask(election.STATUS, ElectionStatusRequest(group, wait_s=1.0))).token):
            pass
    await sleep(scene, system)
    assert (await client.ask(election.STATUS, ElectionStatusRequest(group))).token != token


async def test_copy_of_a_raft_group_shows_its_true_age(scene, system):
    group = scene.client.raft("shared")
    await until_passes(group.put, "key", 1)
    scene.nat.refuses = True
    try:
        async with asleep(scene.laptop, scene.clocks, system):
            await asyncio.sleep(0.3)  # a leader's heartbeats still reach the sockets of stopped processes
            scene.nat.forget()
        assert (await group.get("key", local=True)).age_s > 3_500
    finally:
        scene.nat.refuses = False
