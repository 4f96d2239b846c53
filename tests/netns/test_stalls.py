"""Three nodes with default timeouts, whose lines lose every packet for a while."""

import asyncio
from contextlib import AsyncExitStack

import pytest
import pytest_asyncio

from tests.cluster.rigs.mesh_load import ends
from tests.cluster.rigs.mesh_rig import LINE, TRIANGLE, MeshRig
from tests.cluster.rigs.node_clients import Load
from tests.releases import release_tree
from tests.waiting import POLL_S, TIMEOUT_S

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.compact]


def places(network):
    return {name: (network.host(name).prefix, network.host(name).address) for name in "abc"}


@pytest_asyncio.fixture(scope="module", loop_scope="module", params=["tcp", "kcp"])
async def triangle(request, shared_network, tmp_path_factory):
    shared_network.merge()
    folder = tmp_path_factory.mktemp("stalls")
    # Only a stall may move the routes of a. Without the weight, the slow first round trips of a busy start can do so too.
    weights, where = {("c", "b"): 1000}, places(shared_network)
    async with MeshRig(folder, TRIANGLE, weights=weights, places=where, is_encrypted=True, protocol=request.param) as mesh:
        yield mesh


@pytest_asyncio.fixture(loop_scope="module")
async def mesh(network, triangle):
    for name in "abc":
        await until_links(await triangle.client(name), {peer: "up" for peer in "abc" if peer != name})
    await triangle.until_reached("a", lambda routes: routes == {"b": "b", "c": "c"})
    return triangle


async def until_links(client, states):
    async with asyncio.timeout(TIMEOUT_S):
        while {line.peer: line.state for line in await client.links() if line.peer} != states:
            await asyncio.sleep(POLL_S)


async def until_channel(client, prefix):
    async with asyncio.timeout(TIMEOUT_S):
        while not any(route.channel.startswith(prefix) for route in await client.routes()):
            await asyncio.sleep(POLL_S)


def assert_whole(load):
    assert load.received == list(range(len(load.received)))
    assert (load.outcomes, load.wrong) == ({"answer": load.started}, [])


async def test_traffic_leaves_a_stalled_link_and_returns_without_a_loss(network, mesh):
    async with ends(mesh, "a", "b") as clients, Load(clients) as load:
        network.cut("a", "b")
        await mesh.until_reached("a", lambda routes: routes["b"] == "c")
        await load.goes_on()
        await until_links(load.near, {"b": "stalled", "c": "up"})
        network.merge()
        await mesh.until_reached("a", lambda routes: routes["b"] == "b")
        await load.goes_on()
    assert_whole(load)


@pytest.mark.parametrize("first", ["a", "c"])
async def test_stall_of_both_links_loses_nothing_whichever_resumes_first(network, mesh, first):
    async with ends(mesh, "a", "b") as clients, Load(clients) as load:
        network.partition("b", "ac")
        await until_links(load.far, {"a": "stalled", "c": "stalled"})
        assert (await mesh.reached("a"))["b"] == "b"
        network.heal("b", first)
        await load.goes_on()
    assert_whole(load)


async def test_duty_and_idempotent_call_leave_a_stalled_node_while_its_links_stay(network, mesh):
    has_begun = asyncio.Event()

    async def hang():
        has_begun.set()
        await asyncio.Future()

    async with ends(mesh, "a", "b") as clients, AsyncExitStack() as stack:
        near, far = await clients.connect(0), await clients.connect(-1)
        await stack.enter_async_context(far.election("duty"))
        await far.register("where", hang, idempotent=True, sync=True)
        successor = asyncio.create_task(stack.enter_async_context(near.election("duty")))
        call = asyncio.create_task(near.call("where", timeout_s=TIMEOUT_S))
        await has_begun.wait()
        await (await mesh.client("c")).register("where", lambda: "c", sync=True)
        assert not successor.done()
        network.partition("b", "ac")
        assert await call == "c"
        assert (await successor).is_valid
        await until_links(near, {"b": "stalled", "c": "up"})


async def test_link_switches_to_another_channel_and_back_without_a_loss(network, tmp_path):
    server = network.host("a")
    more = {"a": "  - {type: server, protocol: kcp, listen_addr: '0.0.0.0:7000'}"}
    more["b"] = f"  - {{type: client, protocol: kcp, remote_addr: '{server.address}:7000', peer_id: a}}"

    def drop(protocol):
        chain = f"type filter hook input priority 0; iif != lo meta l4proto {protocol} drop;"
        for name in "ab":
            network.host(name).run("nft", f"table ip one; delete table ip one; table ip one {{ chain in {{ {chain} }}; }}")

    drop("udp")  # so that TCP links first
    mesh = MeshRig(tmp_path, places=places(network), more=more, is_encrypted=True)
    async with mesh, ends(mesh, "a", "b") as clients, Load(clients) as load:
        drop("tcp")
        await until_channel(load.far, "kcp-client")
        await load.goes_on()
        for name in "ab":
            network.host(name).run("nft", "delete table ip one")
        await until_channel(load.far, "client")
        await load.goes_on()
    assert_whole(load)


async def test_dialer_with_a_new_address_behind_the_same_nat_replaces_its_stalled_connection(network, tmp_path):
    server, laptop = network.host("a"), network.host("roaming")
    device = laptop.run("ip", "-o", "route", "get", server.address).split()[2]
    laptop.run(
        "nft",
        f"table ip nat {{ chain out {{ type nat hook postrouting priority 100; oif {device} snat to {laptop.address}; }}; }}",
    )

    def dial_from(address):
        laptop.run("ip", "address", "add", address, "dev", "lo")
        laptop.run("ip", "route", "replace", server.address, "dev", device, "src", address)

    dial_from("10.250.0.1")
    where = {"a": (server.prefix, server.address), "b": (laptop.prefix, laptop.address)}
    async with MeshRig(tmp_path, places=where, is_encrypted=True) as mesh, ends(mesh, "a", "b") as clients, Load(clients) as load:
        endings = await load.far.subscribe("$SYS.link.down", sync=True)
        dial_from("10.250.0.2")
        laptop.run("ip", "address", "del", "10.250.0.1/32", "dev", "lo")
        assert (await anext(endings)).payload["fields"]["reason"] == "duplicate"  # after the whole stall it would be `silent`
        await load.goes_on()
    assert load.received == list(range(len(load.received)))


async def test_last_release_takes_a_stall_between_newer_nodes_for_a_lost_link(network, tmp_path):
    where = places(network)
    prefix, address = where["a"]
    where["a"] = ((*prefix, "env", "-C", "/", f"PYTHONPATH={release_tree('0.3.0-2')}"), address)
    async with MeshRig(tmp_path, LINE, places=where, is_encrypted=True) as mesh:
        between = await mesh.client("b")
        assert (await between.nodes())[0].version == "0.3.0"
        async with ends(mesh, "a", "c") as clients, Load(clients) as load:
            network.cut("b", "c")
            await mesh.until_reached("a", lambda routes: "c" not in routes)
            network.cut("a", "b")
            await until_links(between, {"c": "stalled"})
            network.merge()
            await load.goes_on()
    assert load.received == sorted(set(load.received))
    assert load.wrong == []
