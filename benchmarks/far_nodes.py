"""Two nodes, `a` and `b`, in network namespaces with a slow or a long path between them. It needs root.

Each has a shared folder, a service, and a tunnel to the service of the other. By default both vote in two Raft groups.
"""

from __future__ import annotations

import asyncio
import secrets
import socket
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import majula
from majula.testing import Node
from tests.cluster.rigs.signaling_rig import SignalingRig
from tests.netns.network import Network
from tests.netns.path import Impairment
from tests.netns.space import Space

WAYS = ("tcp", "kcp", "relay", "hop")
"""How the nodes are linked. The signaling server of `relay` and the third node of `hop` stand on the side of `a`."""
GROUP = "first"
OTHER_GROUP = "second"
SERVICE_PORT = 7001
TUNNEL_PORT = 7002
_LINK_PORT = 7003
_QUESTION_BYTES = 8
_BLOCK = bytes(256 << 10)
_TIMEOUT_S = 60.0
_NO_UDP = "table ip router { chain through { type filter hook forward priority 0; ip protocol udp drop; }; }"


class Place(NamedTuple):
    """One end of a path."""

    space: Space
    address: str

    def sent_bytes(self) -> int:
        """To the other end, with the headers of packets."""
        lines = (line.split(":") for line in Path(f"/proc/{self.space.pid}/net/dev").read_text().splitlines()[2:])
        return sum(int(counts.split()[8]) for name, counts in lines if name.strip() != "lo")


class End(NamedTuple):
    """One of the two nodes."""

    place: Place
    node: Node
    client: majula.Client

    @property
    def share(self) -> Path:
        return self.node.folder / "share"


@contextmanager
def slow_path(mbit_per_s: float, queue_ms: float, congestion: str, *, passes_udp: bool) -> Iterator[tuple[Place, Place]]:
    """A router between the two ends limits each direction by `tc tbf`."""
    with Space() as router, Space() as first, Space() as second:
        router.run("sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward")
        for number, space in enumerate((first, second), 1):
            port = f"to{number}"
            net = f"10.79.{number}"
            router.run("ip", "link", "add", port, "type", "veth", "peer", "name", "wan", "netns", str(space.pid))
            router.run("ip", "-batch", "-", stdin=f"addr add {net}.1/24 dev {port}\nlink set {port} up\n")
            own = f"addr add {net}.2/24 dev wan\nlink set wan up\nroute add default via {net}.1 congctl {congestion}\n"
            space.run("ip", "-batch", "-", stdin=own)
            bucket = f"rate {mbit_per_s}mbit burst {max(3_000, round(250 * mbit_per_s))} latency {queue_ms}ms"
            router.run("tc", "qdisc", "add", "dev", port, "root", "tbf", *bucket.split())
        if not passes_udp:
            router.run("nft", _NO_UDP)
        yield Place(first, "10.79.1.2"), Place(second, "10.79.2.2")


@contextmanager
def long_path(round_trip_ms: float, congestion: str, mbit_per_s: float = 0.0) -> Iterator[tuple[Place, Place]]:
    """A wire that delays packets. They are large, so that its process is not the limit. mbit_per_s: 0 is no limit."""
    rate_bit_s = mbit_per_s * 1e6
    round_trip_bytes = round(rate_bit_s / 8 * round_trip_ms / 1e3)  # with such a queue, CUBIC fills the line after a loss too
    queue_bytes = max(round_trip_bytes, Impairment().queue_bytes)
    impairment = Impairment(delay_ms=round_trip_ms / 2, rate_bit_s=rate_bit_s, queue_bytes=queue_bytes)
    with Network() as network:
        wire = network.wire("a", "b", impairment, mtu=32_000)
        first, second = (Place(network.host(name), address) for name, address in zip("ab", wire.addresses, strict=True))
        for near, far in ((first, second), (second, first)):
            route = near.space.run("ip", "route", "show", far.address).split(" proto ")[0]
            near.space.run("ip", "route", "replace", *route.split(), "congctl", congestion)
        yield first, second


@asynccontextmanager
async def linked(
    folder: Path, places: tuple[Place, Place], way: str, groups: Sequence[str] = (GROUP, OTHER_GROUP)
) -> AsyncIterator[tuple[End, End]]:
    """The two nodes, once their groups have leaders."""
    async with AsyncExitStack() as stack:
        links = await _prepare_links(stack, folder, places[0], way)
        nodes = []
        for name, other, place in zip("ab", "ba", places, strict=True):
            (folder / name / "share").mkdir(parents=True)
            rule = f"{{name: far, listen: '127.0.0.1:{TUNNEL_PORT}', node: {other}, target: '127.0.0.1:{SERVICE_PORT}'}}"
            lines = (
                links[name],
                f"files: [{{path: '{folder / name}/share', write: true}}]",
                f"tunnel: {{rules: [{rule}], expose: [{{address: 127.0.0.1, ports: ['{SERVICE_PORT}'], nodes: [{other}]}}]}}",
                "raft:" if groups else "",
                *(f"- {{group: {group}, peers: [a, b], dbpath: '{folder / name}/{group}'}}" for group in groups),
            )
            node = Node(folder / name, node_id=name, extra="\n".join(lines), prefix=place.space.prefix)
            nodes.append(await stack.enter_async_context(node))
            await stack.enter_async_context(serving(place))
        a, b = [End(place, node, await node.connect()) for place, node in zip(places, nodes, strict=True)]
        if way == "relay":
            for node in nodes:
                await node.until_said("signaling.registered")
            await b.client.connect_to_node("a")
        for group in groups:
            await until_writable(a.client, group)
        yield a, b


async def until_writable(client: majula.Client, group: str) -> None:
    async with asyncio.timeout(_TIMEOUT_S):
        while True:
            with suppress(majula.MajulaError):  # it has no leader yet
                await client.raft(group).put("key", 0)
                return
            await asyncio.sleep(0.1)


async def _prepare_links(stack: AsyncExitStack, folder: Path, place: Place, way: str) -> Mapping[str, str]:
    """Start what stands between the two nodes. Returns the lines of their files that link them."""
    if way == "relay":
        server = await stack.enter_async_context(SignalingRig(folder / "server", host=place.address, prefix=place.space.prefix))
        entry = f"signaling_server: {{enabled: true, url: '{server.websocket_url}', udp_port: {server.udp_port}}}"
        return dict.fromkeys("ab", f"token: '{server.token}'\n{entry}")
    head = f"token: '{secrets.token_hex(32)}'\nchannels:\n- protocol: {'kcp' if way == 'kcp' else 'tcp'}\n"
    listens = f"{head}  type: server\n  listen_addr: '{place.address}:{_LINK_PORT}'"
    dials = f"{head}  type: client\n  remote_addr: '{place.address}:{_LINK_PORT}'"
    if way == "hop":
        await stack.enter_async_context(Node(folder / "between", node_id="between", extra=listens, prefix=place.space.prefix))
    return {"a": dials if way == "hop" else listens, "b": dials}


# --- the service: it answers a length with so many bytes, and echoes what follows a length of 0


@asynccontextmanager
async def serving(place: Place) -> AsyncIterator[None]:
    """Run the service at this place."""
    listener = place.space.socket(socket.AF_INET, socket.SOCK_STREAM)
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # connections of an earlier service may linger
    listener.bind(("", SERVICE_PORT))
    with closing(await asyncio.start_server(_serve, sock=listener, backlog=1_024)):
        yield


async def _serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    try:
        with suppress(ConnectionError, asyncio.IncompleteReadError, asyncio.CancelledError):  # its client, or the run, has ended
            size = int.from_bytes(await reader.readexactly(_QUESTION_BYTES), "little")
            for at in range(0, size, len(_BLOCK)):
                writer.write(_BLOCK[: size - at])
                await writer.drain()
            while not size:
                writer.write(await reader.readexactly(1))
    finally:
        writer.close()


@asynccontextmanager
async def asking(place: Place, address: tuple[str, int], size: int) -> AsyncIterator[socket.socket]:
    """A connection from this place that has asked a service for so many bytes."""
    loop = asyncio.get_running_loop()
    with place.space.socket(socket.AF_INET, socket.SOCK_STREAM) as connection:
        connection.setblocking(False)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await loop.sock_connect(connection, address)
        await loop.sock_sendall(connection, size.to_bytes(_QUESTION_BYTES, "little"))
        yield connection


async def download(place: Place, size: int, address: tuple[str, int] = ("127.0.0.1", TUNNEL_PORT)) -> None:
    """Read so many bytes at this place, by default through its tunnel."""
    loop = asyncio.get_running_loop()
    block = bytearray(_BLOCK)
    async with asking(place, address, size) as connection:
        while size:
            count = await loop.sock_recv_into(connection, block)
            if not count:
                raise ConnectionResetError("a download has ended early")
            size -= count
            await asyncio.sleep(0)  # the call above does not yield while bytes wait


async def until_served(place: Place, address: tuple[str, int]) -> None:
    """Wait until this address leads to a service."""
    async with asyncio.timeout(_TIMEOUT_S):
        while True:
            with suppress(ConnectionError):  # the port is not open yet, or its link is not up
                await download(place, 1, address)
                return
            await asyncio.sleep(0.1)
