"""Does a linked node that does not read slow the others? `python -m benchmarks slownode`: a star whose third node falls silent.

n0 publishes, nine clients of n1 subscribe, and so does one of n2. In each round the same load runs twice, in a random order: once
with n2 reading, once with its link passing nothing, whose queue then fills. Compared is the latency from publisher to the nine,
p99. n0 must name the node, and what waits for it must stay bounded.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import statistics

import msgspec

import majula
from benchmarks import linked_nodes, machine, node, report, targets
from benchmarks.relay import Relay
from benchmarks.scope import Scope
from benchmarks.slow import TOPIC, Part, latencies, publish, subscribers

_SUBSCRIBERS = 9
# 6.4 MB/s: a link's 4 MiB and a gateway's 16 are full after three seconds.
_SIZE_BYTES = 65_536
# The silent node has to stay a neighbour for as long as the load lasts.
_PATIENT = "mesh: {dead_after_s: 120}\n"


class Load(msgspec.Struct, frozen=True, kw_only=True):
    """One load. is_silent: n2 read nothing. queue_bytes: what waited for it in n0's link at last. is_named: n0 calls it slow."""

    round: int
    is_silent: bool
    p50_us: float
    p99_us: float
    queue_bytes: int = 0
    is_named: bool = False


class SlowNodeRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks slownode`."""

    benchmark: str = "slownode"
    machine: machine.Machine
    began: str
    loads: list[Load] = []


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=5, help="how often both loads run (default 5)")
    parser.add_argument("--secs", type=float, default=6.0, help="seconds of each load, at least 5: the queues hold 20 MiB")
    parser.add_argument("--patience", type=float, default=4.0, help="seconds to wait for a quiet machine (default 4)")


def run(arguments: argparse.Namespace) -> None:
    record = SlowNodeRun(machine=machine.describe(), began=report.now())
    for number in range(arguments.rounds):
        for is_silent in random.sample([False, True], 2):
            machine.wait_until_quiet(timeout_s=arguments.patience)
            with Scope(pinned_cores=arguments.pin) as scope:
                ports = linked_nodes.ports(3)
                relay_port = node.free_port()
                dials = [linked_nodes.Dial(1, 0), linked_nodes.Dial(2, 0, f"127.0.0.1:{relay_port}")]
                nodes = linked_nodes.start(scope, 3, dials, channel_ports=ports, more=_PATIENT)
                load = asyncio.run(
                    _load(scope, nodes, Relay(relay_port, ports[0]), number, seconds=arguments.secs, is_silent=is_silent)
                )
            record.loads.append(load)
            who = "n2 reads nothing" if is_silent else "all read"
            print(f"{number + 1}  {who:16}  p50 {load.p50_us:.0f} us  p99 {load.p99_us:.0f} us", flush=True)
    path = arguments.out or report.RESULTS / f"slownode-{record.began}.json"
    report.write(record, path)
    print(f"\n{render(record)}\nRecord: {path}")


async def _load(scope: Scope, nodes: list[node.Node], relay: Relay, number: int, *, seconds: float, is_silent: bool) -> Load:
    async with relay, majula.connect(nodes[0].unix) as publisher, majula.connect(nodes[2].unix) as third:
        async with asyncio.timeout(30.0):
            while len(await publisher.routes()) < 2:
                await asyncio.sleep(0.05)
        await third.subscribe(TOPIC, callback=lambda message: None, sync=True)
        workers = [await subscribers(scope, Part(address=nodes[1].unix, count=_SUBSCRIBERS), 0)]
        await publish(publisher, b"w", 0.5, size_bytes=_SIZE_BYTES)
        if is_silent:
            relay.cut()
        await publish(publisher, b"m", seconds, size_bytes=_SIZE_BYTES)
        (link,) = (line for line in await publisher.links() if line.peer == "n2")
        p50_us, p99_us = await latencies(publisher, workers)
    return Load(
        round=number, is_silent=is_silent, p50_us=p50_us, p99_us=p99_us, queue_bytes=link.queue_bytes, is_named=link.is_slow
    )


def render(record: SlowNodeRun) -> str:
    """The medians of both loads and their ratio."""
    silent = [load for load in record.loads if load.is_silent]
    reading = [load for load in record.loads if not load.is_silent]
    without = statistics.median(load.p99_us for load in reading) if reading else None
    beside = statistics.median(load.p99_us for load in silent) if silent else None
    rows = [
        ["p99 of 9, all nodes read", f"{without:.0f} us" if without else "-"],
        ["p99 of 9, one node reads nothing", f"{beside:.0f} us" if beside else "-"],
        ["n0 named it", f"{sum(load.is_named for load in silent)} of {len(silent)} times"],
        ["waited for it in the link, at most", f"{max((load.queue_bytes for load in silent), default=0) / 1e6:.1f} MB"],
    ]
    figures = report.table("The others", targets.HEAD, [targets.SLOW_NODE.row(beside / without if without and beside else None)])
    return "\n".join([report.table("A node that does not read", ["what", "measured"], rows), figures])
