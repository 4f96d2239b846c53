"""A link between a hotspot and a home becomes direct under traffic."""

import asyncio
import secrets
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.cluster.rigs.node_rig import NodeRig
from tests.netns.hotspot import CARRIER, HOME, hotspot_spaces, open_hotspot
from tests.netns.needs import missing
from tests.netns.routers import DROP_UDP, MEMBER, PUBLIC, until_next_hop
from tests.waiting import POLL_S

pytestmark = pytest.mark.compact


@pytest.fixture(autouse=True)
def namespaces():
    if reason := missing():
        pytest.skip(reason)


def udp_sockets(node):
    """How many of IPv4 the node's namespace has."""
    return len(Path(f"/proc/{node.process.pid}/net/udp").read_text().splitlines()) - 1


async def test_relayed_traffic_finds_a_port_loses_nothing_and_keeps_one_socket_while_that_works(tmp_path):
    async with open_hotspot(tmp_path, "processes: single\nmesh: {dead_after_s: 3}") as rig:
        laptop = rig.nodes["a"]
        before = udp_sockets(laptop)
        await rig.clients["b"].change_config({"signaling_server": {"port_search": False}})
        await rig.until_links(lambda line: "no port search, as b" in line.reason)
        await rig.clients["b"].change_config({"signaling_server": {"port_search": True}})
        async with rig.load() as load:
            await rig.until_way("direct")
            assert [line.address.partition(":")[0] for line in await rig.lines()] == [HOME, CARRIER]
            assert udp_sockets(laptop) <= before + 1  # none if a probe has hit the node's usual socket
            await load.until_received(load.sent + 1_000)
            rig.internet.run("nft", DROP_UDP)
            await rig.until_links(lambda line: line.way == "relayed" and "stopped answering" not in line.reason)
        await rig.clients["a"].change_config({"signaling_server": {"port_search": False}})
        await rig.until_links(lambda line: "under way" not in line.reason)
        assert udp_sockets(laptop) == before
        searches = [event.fields for event in await rig.clients["a"].events("link.port_search")]
        assert (HOME, 1) in [(search["host"], search["found"]) for search in searches]


async def test_traffic_through_the_public_node_finds_a_port_and_then_needs_that_node_no_more(tmp_path):
    token = f"token: '{secrets.token_hex(32)}'"
    async with AsyncExitStack() as stack:
        spaces, nodes = hotspot_spaces(stack), []
        for name, space, file in (("vps", "server", PUBLIC), ("laptop", "a", MEMBER), ("home", "b", MEMBER)):
            node = NodeRig(tmp_path / name, module="majula.runner", node_id=name, extra=token + file, prefix=spaces[space].prefix)
            nodes.append(await stack.enter_async_context(node))
        laptop, home = [await node.connect(client_id="program") for node in nodes[1:]]
        received, sent = [], []
        laptop.on_message(lambda message: received.append(message.payload))
        await until_next_hop(home, "laptop", "vps")

        direct = asyncio.gather(until_next_hop(home, "laptop", "laptop"), until_next_hop(laptop, "home", "home"))
        while not direct.done():
            sent.append(len(sent))
            await home.send("program", sent[-1], node="laptop")
            await asyncio.wait([direct], timeout=POLL_S)
        await direct
        await nodes[0].stop()
        await home.ping("laptop")
        assert received == sent
