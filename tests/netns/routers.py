"""Machines behind the kernel's own NAT, and the files of a public node and its members there."""

import asyncio

from tests.netns.space import Space
from tests.waiting import POLL_S, TIMEOUT_S

PUBLIC = """
public: {address: 10.28.0.2}
channels: [{type: server, listen_addr: "0.0.0.0:18444"}]
"""
MEMBER = """
channels: [{type: client, remote_addr: "10.28.0.2:18444"}]
signaling_server: {enabled: true, url: "ws://10.28.0.2:18443/ws", udp_port: 18444, peer_id: vps}
mesh: {auto_connect: traffic, dead_after_s: 5}
"""
MASQUERADE = "add table ip nat; add chain ip nat out { type nat hook postrouting priority 100; oifname up0 masquerade; }"
DROP_UDP = "add table ip cut; add chain ip cut passing { type filter hook forward priority 0; ip protocol udp drop; }"
RANDOM_PORTS = MASQUERADE.replace("masquerade", "masquerade fully-random")
INPUT_FILTER = "add table ip own; add chain ip own in { type filter hook input priority 0; iifname up0 ct state new drop; }"


def behind(router, network, stack):
    """A new machine, 10.28.NETWORK.2."""
    host, down, net = stack.enter_context(Space()), f"down{network}", f"10.28.{network}"
    router.run("sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
    router.run("ip", "link", "add", down, "type", "veth", "peer", "name", "up0", "netns", str(host.pid))
    router.run("ip", "-batch", "-", stdin=f"addr add {net}.1/24 dev {down}\nlink set {down} up\n")
    host.run("ip", "-batch", "-", stdin=f"addr add {net}.2/24 dev up0\nlink set up0 up\nroute add default via {net}.1\n")
    return host


async def until_next_hop(client, node, next_hop):
    async with asyncio.timeout(TIMEOUT_S):
        while (node, next_hop) not in [(route.destination, route.next_hop) for route in await client.routes()]:
            await asyncio.sleep(POLL_S)
