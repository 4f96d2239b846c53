"""What do many nodes cost a signaling server? `python -m benchmarks signaling`: memory, delay of the relay, a restart."""

from __future__ import annotations

import argparse
import asyncio
import statistics
import struct
import time
from ipaddress import IPv4Address
from random import Random

import aiohttp
import msgspec

from benchmarks import machine, report
from benchmarks.scope import Scope
from majula.link.dialing import Backoff
from majula.signaling.protocol import Packets, decode, encode
from majula.system.process import raise_descriptor_limit
from tests.cluster.rigs.signaling_rig import SignalingRig

_PACKET = struct.Struct("<d1192x")  # when it was sent
_RECONNECT_S = 5.0  # as a node


class SignalingRun(msgspec.Struct, kw_only=True):
    """One run. restart_s: from the kill of the whole server until all nodes are registered again."""

    benchmark: str = "signaling"
    machine: machine.Machine
    began: str
    nodes: int
    kb_per_node: float
    sent: int
    received: int
    p50_ms: float
    p99_ms: float
    restart_s: float


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--nodes", type=int, default=1_000, help="how many (default 1000)")
    parser.add_argument("--secs", type=int, default=5, help="how long each sends a packet a second (default 5)")


def run(arguments: argparse.Namespace) -> None:
    raise_descriptor_limit(2 * arguments.nodes + 100)
    with Scope(pinned_cores=arguments.pin):
        record = asyncio.run(_measure(arguments.nodes, arguments.secs))
    path = arguments.out or report.RESULTS / f"signaling-{record.began}.json"
    report.write(record, path)
    print(f"\n{render(record)}\nRecord: {path}")


class _Node:
    """Registers and reconnects as a node does, from a loopback address of its own."""

    def __init__(self, number: int) -> None:
        self.name, self._host = f"n{number}", str(IPv4Address("127.1.0.1") + number)
        self.has_registered = asyncio.Event()
        self.delays_s: list[float] = []

    async def run(self, server: SignalingRig) -> None:
        trust = server.trust(self.name)
        backoff = Backoff(Random(self.name), max_s=_RECONNECT_S)
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(local_addr=(self._host, 0))) as session:
            while True:
                try:
                    self._websocket = await server.register(session, trust)
                except OSError, aiohttp.ClientError:
                    await asyncio.sleep(backoff.failed())
                    continue
                self.has_registered.set()
                async for message in self._websocket:
                    if message.type == aiohttp.WSMsgType.BINARY and isinstance(packets := decode(message.data), Packets):
                        self.delays_s.append(time.monotonic() - _PACKET.unpack(packets.datagrams[0])[0])
                await asyncio.sleep(backoff.failed(open_s=3_600.0))  # as after a long time without a fault

    async def send(self, to: str, after_s: float, seconds: int) -> None:
        await asyncio.sleep(after_s)
        for _ in range(seconds):
            await self._websocket.send_bytes(encode(Packets(to, [_PACKET.pack(time.monotonic())])))
            await asyncio.sleep(1.0)


async def _all_registered(nodes: list[_Node]) -> None:
    async with asyncio.timeout(60 + len(nodes) / 100):
        for node in nodes:
            await node.has_registered.wait()
            node.has_registered.clear()


async def _measure(count: int, seconds: int) -> SignalingRun:
    began = report.now()
    nodes = [_Node(number) for number in range(count)]
    async with SignalingRig(None, more=f"node_management: {{max_nodes: {count}}}") as server, asyncio.TaskGroup() as group:
        pids = [server.process.pid, *machine.descendants(server.process.pid)]
        empty_mb = machine.pss_mb(pids)
        tasks = [group.create_task(node.run(server)) for node in nodes]
        await _all_registered(nodes)
        await asyncio.gather(*(node.send(nodes[at - 1].name, at / count, seconds) for at, node in enumerate(nodes)))
        full_mb = machine.pss_mb(pids)
        killed_at = time.monotonic()
        await server.stop()
        await server.start()
        await _all_registered(nodes)
        restart_s = time.monotonic() - killed_at
        for task in tasks:
            task.cancel()
    delays_ms = [1e3 * delay for node in nodes for delay in node.delays_s]
    return SignalingRun(
        machine=machine.describe(),
        began=began,
        nodes=count,
        kb_per_node=1e3 * (full_mb - empty_mb) / count,
        sent=count * seconds,
        received=len(delays_ms),
        p50_ms=statistics.median(delays_ms),
        p99_ms=statistics.quantiles(delays_ms, n=100)[98],
        restart_s=restart_s,
    )


def render(record: SignalingRun) -> str:
    rows = [
        ["memory a node", f"{record.kb_per_node:.0f} kB"],
        ["relayed packets", f"{record.received} of {record.sent}"],
        ["their delay, p50 and p99", f"{record.p50_ms:.2f}, {record.p99_ms:.2f} ms"],
        ["all registered after a restart", f"{record.restart_s:.1f} s"],
    ]
    return report.table(f"{record.nodes} simulated nodes on one signaling server", ["", "measured"], rows)
