"""A signaling server and the nodes a and b, started once, while the NATs between them change.

The scenarios assert what must hold on any machine, and return their times.
"""

import asyncio
import time
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import UTC, datetime
from itertools import combinations_with_replacement, pairwise

from majula.errors import DeadlineExceeded, NoSuchNode
from tests.cluster.rigs.signaling_rig import SignalingRig
from tests.netns.nat import ADDRESSES, BLOCKED, KINDS
from tests.waiting import POLL_S, TIMEOUT_S, until

PAIRS = {f"{a} / {b}": ([a], [b]) for a, b in combinations_with_replacement(KINDS, 2)}
OTHERS = {
    "two NATs in a row": (["port-restricted"] * 2, ["port-restricted"]),
    "one NAT for both": (["symmetric"], None),
    BLOCKED: ([BLOCKED], ["open"]),
}
DIRECT, RELAYED = PAIRS["port-restricted / port-restricted"], PAIRS["symmetric / symmetric"]
_BURST = 100


class Traversal:
    """Made by `open_traversal`. nodes, clients: of a and b."""

    def __init__(self, internet, server, nodes, clients):
        self.internet, self.server, self.nodes, self.clients = internet, server, nodes, clients
        self._dialer, self._dialed = "b", "a"

    async def link(self, nats):
        """Link anew through fresh NATs; the nodes take turns to dial. Returns the seconds to the first answer, and those until
        both ends are direct, or None if the search has ended without a way."""
        if any(await self.lines()):
            await self.clients[self._dialer].disconnect_link(self._dialed)
        await self.until_links(lambda line: line is None)
        self.internet.place(*nats)
        await asyncio.gather(*(client.netcheck() for client in self.clients.values()))
        self._dialer, self._dialed = self._dialed, self._dialer
        began = time.monotonic()
        await self.clients[self._dialer].connect_to_node(self._dialed)
        answered_at, direct_at = await asyncio.gather(self.answered_at(), self._direct_at())
        return answered_at - began, direct_at and direct_at - began

    async def answered_at(self):
        """When the node that was dialed has answered a ping."""
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                try:
                    await self.clients[self._dialer].ping(self._dialed, wait_s=0.2)
                    return time.monotonic()
                except NoSuchNode, DeadlineExceeded:  # the route follows the link
                    await asyncio.sleep(POLL_S)

    async def _direct_at(self):
        lines = await self.until_links(
            lambda line: line and (line.way == "direct" or (line.reason and "looked for" not in line.reason))
        )
        return time.monotonic() if all(line.way == "direct" for line in lines) else None

    async def lines(self):
        """The link as each end lists it, or None."""
        return [next((line for line in await client.links() if line.state == "up"), None) for client in self.clients.values()]

    async def until_links(self, holds):
        """The lines, once this holds for both."""
        return await until(self.lines, lambda lines: all(map(holds, lines)))

    async def until_way(self, way):
        await self.until_links(lambda line: line and line.way == way)

    async def why(self):
        return " ".join((await self.clients["a"].why("b")).words)

    @asynccontextmanager
    async def load(self):
        """Numbered messages from a to b during the block. All must arrive in order, over a link that stays up."""
        load, topic = _Load(self.clients["a"]), f"numbers.{time.monotonic_ns()}"
        self.clients["b"].on_message(lambda message: load.private.append(message.payload))
        await self.clients["b"].subscribe(topic, load.take, sync=True)
        began = datetime.now(UTC)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(load.send(topic))
            yield load
            load.is_over = True
        await load.until_received(load.sent)
        assert load.published == load.private == list(range(load.sent))
        assert all(datetime.fromisoformat(line.since) < began for line in await self.lines())

    async def change_ways(self, changes, messages):
        """Cut and heal the direct way under load. Returns how many messages of each kind were sent, and for each cut the
        longest pause of the traffic and the seconds from healing to direct."""
        await self.link(DIRECT)
        pauses, returns = [], []
        async with self.load() as load:
            for _ in range(changes // 2):
                await load.until_received(load.sent + messages // changes)
                first = len(load.arrived_at) - 1
                self.internet.cut()
                await self.until_way("relayed")
                await load.until_received(load.sent + messages // changes)
                pauses.append(max(later - earlier for earlier, later in pairwise(load.arrived_at[first:])))
                self.internet.heal()
                began = time.monotonic()
                await self.until_way("direct")
                returns.append(time.monotonic() - began)
            await load.until_received(load.sent + _BURST)
        return load.sent, pauses, returns

    async def kill_server_of_direct_link(self):
        """Returns the longest pause of the traffic."""
        await self.link(DIRECT)
        async with self.load() as load:
            await load.until_received(_BURST)
            await self.server.stop()
            await load.until_received(load.sent + 10 * _BURST)
            await self._start_server()
            await load.until_received(load.sent + _BURST)
        return max(later - earlier for earlier, later in pairwise(load.arrived_at))

    async def kill_server_of_relayed_link(self):
        """The server stays away until the link has ended. Returns the seconds from its start to the first answer."""
        await self.link(RELAYED)
        await self.server.stop()
        await self.until_links(lambda line: line is None)
        began = time.monotonic()
        await self._start_server()
        return await self.answered_at() - began

    async def _start_server(self):
        lines = {node: len(node.events) for node in self.nodes.values()}
        await self.server.start()
        for node, after in lines.items():
            await node.until_said("signaling.registered", after=after)


class _Load:
    """Each number is published, and sent as a private message. Confirmations set the pace, since full queues drop topics."""

    def __init__(self, client):
        self._client, self.sent, self.is_over = client, 0, False
        self.published, self.private, self.arrived_at = [], [], []

    def take(self, message):
        self.published.append(message.payload)
        self.arrived_at.append(time.monotonic())

    async def send(self, topic):
        waiting = []
        while not self.is_over:
            for _ in range(_BURST):
                await self._client.publish(topic, self.sent)
                waiting.append(self._client.send_nowait("b", self.sent, node="b"))
                self.sent += 1
            await asyncio.gather(*waiting[: -2 * _BURST])
            del waiting[: -2 * _BURST]
        await asyncio.gather(*waiting)

    async def until_received(self, count):
        await until(lambda: min(len(self.published), len(self.private)) >= count)


@asynccontextmanager
async def open_traversal(internet, folder, more=""):
    """more: further lines of the nodes' files."""
    for kind in (*KINDS, BLOCKED):
        assert internet.measure(kind) == kind
    internet.place([], [])
    async with AsyncExitStack() as stack:
        server = SignalingRig(folder / "server", host=ADDRESSES["server"], prefix=internet.spaces["server"].prefix)
        await stack.enter_async_context(server)
        nodes = {name: server.node(name, more, prefix=internet.spaces[name].prefix) for name in "ab"}
        for node in nodes.values():
            await stack.enter_async_context(node)
            await node.until_said("signaling.registered")
        yield Traversal(internet, server, nodes, {name: await node.connect(client_id=name) for name, node in nodes.items()})
