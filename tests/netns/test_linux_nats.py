"""Two nodes behind the kernel's own NAT. The routers have no input filter."""

import asyncio
import secrets
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from tests.cluster.rigs.node_rig import NodeRig
from tests.cluster.rigs.signaling_rig import SignalingRig, until_way
from tests.netns.needs import missing
from tests.netns.routers import DROP_UDP, MASQUERADE, MEMBER, PUBLIC, behind, until_next_hop
from tests.netns.space import Space

pytestmark = pytest.mark.compact

DROP_TCP = "add table inet cut; add chain inet cut passing { type filter hook forward priority 0; meta l4proto tcp drop; }"
# Only to the server, so that a direct way needs IPv4.
NO_UDP6 = (
    "add table ip6 cut; add chain ip6 cut passing { type filter hook forward priority 0;"
    " ip6 saddr != fd28::2 ip6 daddr != fd28::2 drop; }"
)


def add_ipv6(router, host, network):
    """The machine of `behind` is also fd28:NETWORK::2."""
    for space in (router, host):
        space.run("sh", "-ec", "cd /proc/sys/net/ipv6/conf; for f in */accept_dad */disable_ipv6; do echo 0 > $f; done")
    router.run("sh", "-c", "echo 1 > /proc/sys/net/ipv6/conf/all/forwarding")
    router.run("ip", "addr", "add", f"fd28:{network}::1/64", "dev", f"down{network}")
    host.run("ip", "-batch", "-", stdin=f"addr add fd28:{network}::2/64 dev up0\nroute add default via fd28:{network}::1\n")


async def until_direct(client, peer):
    async with asyncio.timeout(30):  # later, the routers forget a spoiled search, and another one may succeed
        return await until_way(client, peer, "direct")


@asynccontextmanager
async def linked_by_ipv6(folder, more):
    """The nodes a and b, which reach their server by IPv6. Yields the router between all, their own, and them."""
    if reason := missing():
        pytest.skip(reason)
    async with AsyncExitStack() as stack:
        internet, routers, nodes = stack.enter_context(Space()), [], []
        add_ipv6(internet, space := behind(internet, 0, stack), 0)
        internet.run("nft", NO_UDP6)
        server = await stack.enter_async_context(SignalingRig(folder / "server", host="::", prefix=space.prefix))
        server.websocket_url = f"ws://[fd28::2]:{server.http_port}/ws"
        for network, name in enumerate("ab", 1):
            add_ipv6(internet, router := behind(internet, network, stack), network)
            add_ipv6(router, space := behind(router, 10 + network, stack), 10 + network)
            internet.run("ip", "route", "add", f"fd28:{10 + network}::/64", "via", f"fd28:{network}::2")
            router.run("nft", MASQUERADE)
            routers.append(router)
            nodes.append(await stack.enter_async_context(server.node(name, more, prefix=space.prefix)))
            await nodes[-1].until_said("signaling.registered")
        client = await nodes[0].connect()
        await client.connect_to_node("b")
        assert (await until_direct(client, "b")).address.startswith("10.28.2.2:")
        yield internet, routers, nodes


async def test_traffic_gets_a_direct_link_and_takes_the_channels_while_that_is_relayed(tmp_path):
    if reason := missing():
        pytest.skip(reason)
    token = f"token: '{secrets.token_hex(32)}'"
    async with AsyncExitStack() as stack:
        internet, clients = stack.enter_context(Space()), []
        for network, (name, file) in enumerate({"vps": PUBLIC, "home": MEMBER, "laptop": MEMBER}.items()):
            space = behind(internet, network, stack)
            if file == MEMBER:
                space.run("nft", MASQUERADE)
                space = behind(space, 10 + network, stack)
            node = NodeRig(tmp_path / name, module="majula.runner", node_id=name, extra=token + file, prefix=space.prefix)
            await stack.enter_async_context(node)
            clients.append(await node.connect(client_id=name))
        _, home, laptop = clients
        home.on_message(lambda message: None)
        await until_next_hop(laptop, "home", "vps")

        await laptop.send("home", 1, node="home")
        assert (await until_direct(laptop, "home")).address.startswith("10.28.1.2:")
        await until_next_hop(laptop, "home", "home")

        internet.run("nft", DROP_UDP)
        await until_way(laptop, "home", "relayed")
        await until_next_hop(laptop, "home", "vps")
        await laptop.send("home", 2, node="home")
        assert "not used while the signaling server relays it" in " ".join((await laptop.why("home")).words)


async def test_nodes_that_reach_the_server_by_ipv6_link_by_ipv4_and_notice_when_it_falls_silent(tmp_path):
    async with linked_by_ipv6(tmp_path, "mesh: {dead_after_s: 5}") as (internet, _, (a, _)):
        client = await a.connect()
        found = await client.netcheck()
        assert (found.nat, found.public.partition(":")[0]) == ("stable", "10.28.1.2")

        before = len(a.events)
        internet.run("nft", DROP_TCP)
        async with asyncio.timeout(45):  # pings at the default of `heartbeat_interval_s`, 30 s, would notice it too
            await a.until_said("signaling.unreachable", after=before)
        assert a.said("signaling.unreachable")[-1]["reason"] == "it does not answer"
        await client.ping("b")


@pytest.mark.long
async def test_idle_link_keeps_expiring_mappings_and_takes_the_relay_without_ending(tmp_path):
    async with linked_by_ipv6(tmp_path, "mesh: {dead_after_s: 3}") as (internet, routers, (a, _)):
        for router in routers:
            router.run("sh", "-ec", "for f in /proc/sys/net/netfilter/nf_conntrack_udp_timeout*; do echo 22 > $f; done")
        changes = len(a.said("link.way_changed"))
        await asyncio.sleep(35)  # the time is the subject
        assert len(a.said("link.way_changed")) == changes

        internet.run("nft", DROP_UDP)
        await a.until(lambda: len(a.said("link.way_changed")) > changes)
        await (await a.connect()).ping("b")
        assert not a.said("link.down")
