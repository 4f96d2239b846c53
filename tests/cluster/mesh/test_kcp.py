"""Two nodes that link over UDP."""

import asyncio
import random
import socket
import time
from contextlib import asynccontextmanager, closing
from itertools import count

import pytest
import pytest_asyncio

from majula.actors.io.udp import UdpSocket
from majula.kcp.segments import HEADER, PUSH, UNKNOWN, control
from tests.cluster.rigs.mesh_load import Stream
from tests.cluster.rigs.mesh_rig import PATIENT, MeshRig
from tests.cluster.rigs.node_rig import free_ports, record_recovery
from tests.waiting import POLL_S, TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

FILE = "tests/cluster/mesh/test_kcp.py"


class Nat:
    """Passes datagrams from a port of 127.0.0.2 to that of 127.0.0.1, and the answers back.

    Attributes:
        alter: returns the datagrams that the server gets in place of one.
    """

    def __init__(self, port):
        self.alter = None
        self._port, self._outside = port, {}
        bound = socket.socket(type=socket.SOCK_DGRAM)
        bound.bind(("127.0.0.2", port))
        self._inside = UdpSocket(asyncio.get_running_loop(), bound, self._forward)

    def forget(self):
        """Every client gets another address."""
        while self._outside:
            self._outside.popitem()[1].close()

    def close(self):
        self.forget()
        self._inside.close()

    def _forward(self, datagram, client, _):
        if client not in self._outside:
            connected = socket.socket(type=socket.SOCK_DGRAM)
            connected.connect(("127.0.0.1", self._port))
            self._outside[client] = UdpSocket(
                asyncio.get_running_loop(), connected, lambda answer, *_: self._inside.send(answer, client)
            )
        for one in self.alter(datagram) if self.alter else [datagram]:
            self._outside[client].send(one)


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def mesh(tmp_path_factory):
    """b dials a through `mesh.nat`."""
    mesh = MeshRig(tmp_path_factory.mktemp("kcp"), protocol="kcp", more={"*": PATIENT})
    mesh.listen_on("a", "127.0.0.1", by={"b": "127.0.0.2"})
    with closing(Nat(mesh.ports["a"])) as mesh.nat:
        async with mesh:
            yield mesh


@asynccontextmanager
async def messages(mesh, *, is_dialed_again):
    """Private messages go from b to a meanwhile, and each must arrive once and in order."""
    lines = len(mesh.nodes["a"].events)
    async with Stream(mesh, "b", "a") as stream:
        try:
            yield stream
            if is_dialed_again:
                await mesh.nodes["a"].until_said("link.up", after=lines)
            await stream.goes_on(200)
        finally:
            mesh.nat.alter = None
    assert stream.received == list(range(stream.sent))
    assert stream.outcomes == {"delivered": stream.sent}
    assert bool(mesh.nodes["a"].said("link.up", after=lines)) == is_dialed_again


async def until_link(client, condition):
    async with asyncio.timeout(TIMEOUT_S):
        while not (found := list(filter(condition, await client.links()))):
            await asyncio.sleep(POLL_S)
    return found[0]


def link_role(node):
    return node.said("link.up")[-1]["role"]


async def test_publications_of_any_size_arrive_in_order(mesh):
    publisher, subscriber = await mesh.client("a"), await mesh.client("b")
    sent, received = [random.randbytes(1 << power) for power in range(20)], asyncio.Queue()
    await subscriber.subscribe("t", lambda message: received.put_nowait(message.payload), sync=True)
    for payload in sent:
        await publisher.publish("t", payload)
    assert [await received.get() for _ in sent] == sent
    assert [(link.protocol, link.is_encrypted) for link in await publisher.links("b")] == [("kcp", True)]


@pytest.mark.parametrize(("name", "side"), [("a", "server"), ("b", "client")])
async def test_killed_link_is_linked_again_and_loses_no_private_message(mesh, name, side):
    async with messages(mesh, is_dialed_again=True) as stream:
        await stream.goes_on()
        began = time.monotonic()
        await mesh.nodes[name].kill(link_role(mesh.nodes[name]))
    record_recovery(f"kcp {side}", "SIGKILL", stream.silence_s(began), FILE)


async def test_node_whose_address_changes_dials_again(mesh):
    async with messages(mesh, is_dialed_again=True) as stream:
        began = time.monotonic()
        mesh.nat.forget()
    record_recovery("kcp client", "new address", stream.silence_s(began), FILE)


async def test_repeated_reordered_and_replayed_packets_change_nothing(mesh):
    seen = []

    def disorder(datagram):
        seen.append(datagram)
        return [] if len(seen) % 2 else [datagram, datagram, seen[-2], seen[len(seen) // 3]]

    async with messages(mesh, is_dialed_again=False):
        mesh.nat.alter = disorder


async def test_malformed_packets_are_dropped_and_counted(mesh):
    def precede(datagram):
        mesh.nat.alter = None
        number = HEADER.unpack_from(datagram)[0]
        too_short, beyond_window = control(number, PUSH, b"body")[:-1], HEADER.pack(number, PUSH, 0, 9, 0, 1 << 30, 0, 1) + b"x"
        return [b"", datagram[:23], too_short, beyond_window, control(number, 7), control(number, 255), datagram]

    async def invalid():
        return (await node.roles())[link_role(node)]["statistics"].get("datagrams_invalid_total", 0)

    node = mesh.nodes["a"]
    before = await invalid()
    async with messages(mesh, is_dialed_again=False), asyncio.timeout(TIMEOUT_S):
        mesh.nat.alter = precede
        while await invalid() != before + 6:
            await asyncio.sleep(0.05)


async def test_unknown_from_another_address_or_conversation_ends_nothing(mesh):
    def precede(datagram):
        number = HEADER.unpack_from(datagram)[0]
        stranger.sendto(control(number, UNKNOWN), ("127.0.0.1", mesh.ports["a"]))
        return [control(number ^ 1, UNKNOWN), datagram]

    with socket.socket(type=socket.SOCK_DGRAM) as stranger:
        async with messages(mesh, is_dialed_again=False):
            mesh.nat.alter = precede


async def test_altered_packet_ends_the_connection_and_nothing_altered_arrives(mesh):
    lines = len(mesh.nodes["a"].events)
    async with messages(mesh, is_dialed_again=True):
        mesh.nat.alter = lambda datagram: [datagram[:-1] + bytes([datagram[-1] ^ 1]) if datagram[4] == PUSH else datagram]
        await mesh.nodes["a"].until_said("link.down", after=lines)
        mesh.nat.alter = None


async def test_links_show_lost_packets(mesh):
    numbers = count()
    async with messages(mesh, is_dialed_again=False):
        mesh.nat.alter = lambda datagram: [datagram] if next(numbers) % 5 else []
        await until_link(await mesh.client("b"), lambda link: link.loss > 0.05)


@pytest.mark.parametrize(
    ("listens", "dials", "words"), [("tcp", "kcp", "by UDP"), ("kcp", "tcp", "by TCP"), ("kcp", "kcp", "admits no connection")]
)
async def test_dialer_with_the_other_protocol_or_an_unlisted_address_is_told_so(mesh, listens, dials, words):
    a, b = await mesh.client("a"), await mesh.client("b")
    address = f"127.0.0.1:{free_ports(1)[0]}"
    await a.add_channel("server", address, name="other", options={"protocol": listens, listens: {"ip_whitelist": ["127.0.0.9"]}})
    await b.add_channel("client", address, name="other", options={"protocol": dials})
    link = await until_link(b, lambda link: link.channel == "other" and link.reason)
    assert link.protocol == dials and words in link.reason
    await asyncio.gather(a.remove_channel("other"), b.remove_channel("other"))


async def test_channel_changes_its_protocol_where_tcp_and_udp_share_a_port_number(mesh):
    a, b = await mesh.client("a"), await mesh.client("b")
    await a.add_channel("server", f"127.0.0.2:{mesh.ports['a']}")  # where b dials
    await a.add_channel("server", f"127.0.0.1:{mesh.ports['a']}", name="beside")
    for protocol in ("tcp", "kcp"):
        async with messages(mesh, is_dialed_again=True):
            link = await until_link(b, lambda link: link.state == "up")
            await b.change_channel(link.channel, {"protocol": protocol, "kcp": None})
        assert [link.protocol for link in await b.links("a")] == [protocol]
