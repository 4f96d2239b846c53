"""Two nodes with default timers at the ends of one wire, linked in each possible way. A signaling server is beside `near`."""

import asyncio
import secrets
from contextlib import AsyncExitStack, asynccontextmanager
from random import Random

from msgspec.structs import replace

from majula.errors import NoRoute
from tests.cluster.rigs.node_rig import NodeRig
from tests.cluster.rigs.signaling_rig import SignalingRig, until_way
from tests.netns.path import Impairment
from tests.netns.space import Space
from tests.netns.wire import Wire
from tests.waiting import POLL_S, TIMEOUT_S

CHANNELS = ("tcp", "kcp")
WAYS = ("direct", "relayed")
KINDS = (*CHANNELS, *WAYS)
NEAR, FAR, ROAMED = "10.79.0.1", "10.79.0.2", "10.79.0.3"

_SINGLE = "processes: single"
_NO_UDP = "table inet rig { chain out { type filter hook output priority 0; oifname line meta l4proto udp drop; }; }"
SHORT_QUEUE = Impairment(delay_ms=25, rate_bit_s=64_000, queue_bytes=6_000)
LONG_QUEUE = Impairment(delay_ms=25, rate_bit_s=64_000, queue_bytes=256_000)


class Line:
    """Made by `open_line`. spaces, nodes, clients: by the names `near` and `far`. The latter dials."""

    def __init__(self, kind, wire, spaces, nodes, clients):
        self.kind, self.wire, self.spaces, self.nodes, self.clients = kind, wire, spaces, nodes, clients
        self.received = asyncio.Queue()

    async def until_linked(self):
        """Wait until the link has its way, and `near` receives what `far` publishes."""
        if self.kind in WAYS:
            await until_way(self.clients["far"], "near", self.kind)
            await until_way(self.clients["near"], "far", self.kind)
        mark = secrets.token_bytes(8)
        async with asyncio.timeout(TIMEOUT_S):
            while self.received.empty():
                await self.clients["far"].publish("line", b"")
                await asyncio.sleep(4 * POLL_S)
            await self.clients["far"].publish("line", mark)
            while await self.received.get() != mark:
                pass

    async def carry(self, size, timeout_s=TIMEOUT_S):
        """Publish one message, which nothing above the link repeats, and wait for it."""
        message = Random(size).randbytes(size)
        await self.clients["far"].publish("line", message)
        async with asyncio.timeout(timeout_s):
            assert await self.received.get() == message

    async def stall(self, seconds, then):
        """Lose every packet for so long."""
        self.wire.impair(replace(then, loss=1.0))
        await asyncio.sleep(seconds)
        self.wire.impair(then)

    def roam(self):
        """Give `far` another address."""
        self.spaces["near"].run("ip", "route", "add", ROAMED, "dev", "line")
        steps = f"addr del {FAR} peer {NEAR} dev line\naddr add {ROAMED} peer {NEAR} dev line\n"
        self.spaces["far"].run("ip", "-batch", "-", stdin=steps)

    def said(self, *names):
        """The events of both nodes with these names."""
        return [event for node in self.nodes.values() for event in node.events if event.get("event") in names]


@asynccontextmanager
async def open_line(folder, kind, impairment):
    """Start the nodes on a wire that is impaired already, and wait for their link."""
    folder.mkdir(exist_ok=True)
    async with AsyncExitStack() as stack:
        spaces = {name: stack.enter_context(Space()) for name in ("near", "far")}
        wire = Wire(*spaces.values(), name="line", seed=kind, addresses=(NEAR, FAR), mtu=1_500)
        stack.callback(wire.close)
        wire.impair(impairment)
        if kind == "relayed":
            for space in spaces.values():
                space.run("nft", _NO_UDP)
        if kind in WAYS:
            server = SignalingRig(folder / "server", host=NEAR, prefix=spaces["near"].prefix)
            await stack.enter_async_context(server)
            nodes = {name: server.node(name, _SINGLE, prefix=space.prefix) for name, space in spaces.items()}
        else:
            nodes = _nodes_with_channels(folder, kind, spaces)
        for node in nodes.values():
            await stack.enter_async_context(node)
        line = Line(kind, wire, spaces, nodes, {name: await node.connect() for name, node in nodes.items()})
        await line.clients["near"].subscribe("line", lambda message: line.received.put_nowait(message.payload))
        if kind in WAYS:
            await _connect(line)
        await line.until_linked()
        yield line


async def _connect(line):
    for node in line.nodes.values():
        await node.until_said("signaling.registered")
    try:
        await line.clients["far"].connect_to_node("near")
    except NoRoute as error:
        assert "goes on dialing" in str(error)


def _nodes_with_channels(folder, protocol, spaces):
    token = secrets.token_hex(32)
    nodes = {}
    for name, keys in (("near", "type: server, listen_addr"), ("far", "type: client, remote_addr")):
        extra = f"{_SINGLE}\ntoken: '{token}'\nchannels: [{{{keys}: '{NEAR}:18443', protocol: {protocol}}}]"
        nodes[name] = NodeRig(folder / name, module="majula.runner", node_id=name, extra=extra, prefix=spaces[name].prefix)
    return nodes
