"""Replicas with the same channels, and one name for all their addresses. The rules are in `tests/unit/link/test_replicas.py`."""

import asyncio
from contextlib import AsyncExitStack

from majula.testing import Node
from tests.waiting import POLL_S, TIMEOUT_S, until

FILE = """
token: a token of a mesh with 128 bits
processes: compact
mesh: {dead_after_s: 60}
channels:
  - {type: server, listen_addr: "0.0.0.0:29001"}
  - {name: peers, type: client, remote_addr: "peers.test:29001"}
"""


async def until_links(node, holds):
    client = await node.connect()
    await until(client.links, holds)


async def until_ready(node, host):
    async with asyncio.timeout(TIMEOUT_S):
        while '"ready":true' not in await asyncio.to_thread(host.run, "curl", "-s", f"{node.url()}/majula/ready"):
            await asyncio.sleep(POLL_S)


async def until_linked(nodes):
    for name, node in nodes.items():
        others = nodes.keys() - {name}
        await until_links(node, lambda links, others=others: {one.peer for one in links if one.state == "up"} == others)


async def test_replicas_become_one_mesh_as_the_name_grows_and_after_a_new_address(network, tmp_path):
    records = tmp_path / "records"

    def list_in_dns(*hosts):
        records.with_suffix(".new").write_text(" ".join(network.host(host).address for host in hosts))
        records.with_suffix(".new").replace(records)

    async with AsyncExitStack() as running:

        async def start(name, host):
            options = {"environment": {"DNS_RECORDS": str(records)}, "module": "tests.cluster.rigs.dns_node"}
            node = Node(tmp_path / name, node_id=name, extra=FILE, prefix=network.host(host).prefix, **options)
            return await running.enter_async_context(node)

        list_in_dns("a")
        nodes = {"a": await start("a", "a")}
        await until_links(nodes["a"], lambda links: any("no address but that of this node" in one.reason for one in links))
        await until_ready(nodes["a"], network.host("a"))  # it has nobody to wait for

        nodes |= {name: await start(name, name) for name in "bc"}  # they dial a, and do not find themselves yet
        list_in_dns("c", "b", "a")
        await until_linked(nodes)

        nodes["a"].process.terminate()
        await nodes["a"].ended()
        network.unplug("a")
        list_in_dns("moved", "b", "c")
        nodes["a"] = await start("a", "moved")
        await until_linked(nodes)
        assert [one for node in nodes.values() for one in node.said("link.refused") if one["reason"] == "same_id"] == []
