"""A KCP channel under first packets from many addresses, in a namespace whose loopback has them all."""

import asyncio
import socket
import struct
import time
from pathlib import Path

from majula.kcp.cookies import COOKIE_BYTES
from majula.kcp.segments import COOKIE, HELLO, control
from tests.cluster.rigs.mesh_rig import PATIENT, MeshRig
from tests.cluster.rigs.node_rig import record_recovery
from tests.waiting import TIMEOUT_S

PACKETS = 50_000
UNDER_WAY = 200  # fit the smallest socket buffer, so that every packet reaches the channel
IP_PKTINFO = 8


def flood(sock, port, is_over):
    """Send each HELLO from another address, and check its answer."""
    sent = 0
    while sent < PACKETS or not is_over():
        for number in range(sent, sent + UNDER_WAY):
            hello, source = control(number, HELLO, bytes(COOKIE_BYTES)), struct.pack("!III", 0, 0x7F01_0000 + number, 0)
            sock.sendmsg([hello], [(socket.IPPROTO_IP, IP_PKTINFO, source)], 0, ("127.0.0.1", port))
        for _ in range(UNDER_WAY):
            answer = sock.recv(2_000)
            assert answer[4] == COOKIE and len(answer) <= len(hello)
        sent += UNDER_WAY


def memory_bytes(pid):
    return 1_024 * int(Path(f"/proc/{pid}/status").read_text().partition("RssAnon:")[2].split()[0])


async def test_first_packets_of_invented_addresses_leave_no_state_and_a_node_links_meanwhile(network, tmp_path):
    host = network.host("both")
    places = dict.fromkeys("ab", (host.prefix, "127.0.0.1"))
    async with MeshRig(tmp_path, protocol="kcp", places=places, more={"*": PATIENT}) as mesh:
        node, port, client = mesh.nodes["a"], mesh.ports["a"], await mesh.client("b")
        pid = await node.pid(f"link:kcp-server-{port}")
        await node.until_said("link.up")
        before, lines = memory_bytes(pid), len(node.events)

        async def link_again():
            began = time.monotonic()
            await client.disconnect_link("a")
            await node.until_said("link.up", after=lines)
            record_recovery("kcp server", "first packets", time.monotonic() - began, "tests/netns/test_first_packets.py")

        with host.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.settimeout(TIMEOUT_S)
            linking = asyncio.create_task(link_again())
            await asyncio.to_thread(flood, sock, port, linking.done)
            await linking
        assert memory_bytes(pid) - before < 20 * PACKETS  # less than any object for each
        assert node.said("link.turned_away") == []
