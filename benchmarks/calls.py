"""Do calls carry a service's load? `python -m benchmarks calls`: bursts of results and streams, at one node and across two.

The provider is a process of its own, and all options are the defaults. Memory is the resident size of each process, of the nodes,
the provider and the reader, sampled while the reader pauses. A stream of small items is compared with as many publications of the
same provider, which an iterator takes and decodes.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import statistics
import sys
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack

import msgspec
import psutil

import majula
from benchmarks import linked_nodes, machine, report, targets
from benchmarks.scope import Scope, python

_BURSTS = ((128, 1_000_000, 1), (10_000, 10_000, 4))
"""Calls, bytes of each result, and callers: one has at most 4,096 calls open."""

_ITEMS = 100_000
_CHUNK_BYTES = 100_000
_PAUSE_S = 0.002
"""After each chunk, so the reader takes less than 50 MB/s."""

_TOPIC = "bench.items"


class Way(msgspec.Struct, kw_only=True):
    """The figures over so many nodes. unanswered: calls of the bursts without their result. ratios: stream to topic."""

    nodes: int
    unanswered: int = 0
    reconnects: int = 0
    burst_s: list[float] = []
    growth_mb: float = 0.0
    items_per_s: list[float] = []
    ratios: list[float] = []


class CallsRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks calls`."""

    benchmark: str = "calls"
    machine: machine.Machine
    began: str
    ways: list[Way] = []


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=7, help="how often stream and topic are compared (default 7)")
    parser.add_argument("--megabytes", type=int, default=1_000, help="of the stream to the slow reader (default 1000)")


def run(arguments: argparse.Namespace) -> None:
    record = CallsRun(machine=machine.describe(), began=report.now())
    for count in (1, 2):
        machine.wait_until_quiet()
        with Scope(pinned_cores=arguments.pin) as scope:
            nodes = linked_nodes.start(scope, count, linked_nodes.line(count), has_channels=count > 1)
            scope.worker(python("benchmarks.calls", nodes[-1].unix), name="provider").line(30.0)
            record.ways.append(majula.run(_measure(nodes[0].unix, Way(nodes=count), arguments)))
    path = arguments.out or report.RESULTS / f"calls-{record.began}.json"
    report.write(record, path)
    print(f"\n{render(record)}\nRecord: {path}")


async def _measure(address: str, way: Way, arguments: argparse.Namespace) -> Way:
    async with AsyncExitStack() as stack:
        callers = [await stack.enter_async_context(majula.connect(address)) for _ in range(4)]
        while not await callers[0].services(function="reconnects"):
            await asyncio.sleep(0.1)
        way.growth_mb = await _growth_mb(callers[0], arguments.megabytes)
        for _ in range(arguments.rounds):
            topic = await _topic_rate(callers[0])
            stream = await _stream_rate(callers[0])
            way.items_per_s.append(stream)
            way.ratios.append(stream / topic)
        for calls, size, clients in _BURSTS:
            began = time.perf_counter()
            started = [callers[at % clients].call("result", size, timeout_s=60) for at in range(calls)]
            results = await asyncio.gather(*started, return_exceptions=True)
            way.burst_s.append(time.perf_counter() - began)
            way.unanswered += sum(not isinstance(one, bytes) or len(one) != size for one in results)
        way.reconnects = await callers[0].call("reconnects") + sum(one.statistics().reconnects for one in callers)
    return way


async def _growth_mb(client: majula.Client, megabytes: int) -> float:
    processes = [psutil.Process(pid) for pid in {os.getpid(), *machine.descendants(os.getpid())}]
    before = [one.memory_info().rss for one in processes]
    grown = chunks = 0
    async for _ in client.stream("chunks", megabytes * 1_000_000 // _CHUNK_BYTES):
        chunks += 1
        await asyncio.sleep(_PAUSE_S)
        if chunks % 100 == 0:
            grown = max(grown, *(one.memory_info().rss - size for one, size in zip(processes, before, strict=True)))
    return grown / 1e6


async def _stream_rate(client: majula.Client) -> float:
    began = time.perf_counter()
    async for item in client.stream("items"):
        last = item
    assert last == _ITEMS - 1
    return _ITEMS / (time.perf_counter() - began)


async def _topic_rate(client: majula.Client) -> float:
    async with await client.subscribe(_TOPIC, sync=True, max_queued=_ITEMS) as messages:
        began = time.perf_counter()
        publishing = client.start_call("publish", timeout_s=60)
        async for message in messages:
            if message.payload == _ITEMS - 1:
                break
        rate = messages.received / (time.perf_counter() - began)
        await publishing
    return rate


def render(record: CallsRun) -> str:
    """A table for each way."""
    tables = []
    for way in record.ways:
        rows = [
            targets.CALLS_UNANSWERED.row(way.unanswered),
            targets.CALLS_RECONNECTS.row(way.reconnects),
            targets.STREAM_GROWTH.row(way.growth_mb),
            targets.STREAM_RATE.row(statistics.median(way.ratios)),
        ]
        bursts = " and ".join(f"{seconds:.2f} s" for seconds in way.burst_s)
        title = f"{way.nodes} node(s): bursts took {bursts}; {report.number(statistics.median(way.items_per_s))} items/s"
        tables.append(report.table(title, targets.HEAD, rows))
    return "\n".join(tables)


async def _provide(address: str) -> None:
    async def chunks(count: int) -> AsyncIterator[bytes]:
        for _ in range(count):
            yield bytes(_CHUNK_BYTES)

    async def items() -> AsyncIterator[int]:
        for number in range(_ITEMS):
            yield number

    async def publish() -> None:
        for number in range(_ITEMS):
            await client.publish(_TOPIC, number)

    async with majula.connect(address) as client:
        for function in (chunks, items, publish):
            await client.register(function.__name__, function)
        await client.register("result", lambda size: bytes(size))  # `bytes` has no signature
        await client.register("reconnects", lambda: client.statistics().reconnects)
        print("ready", flush=True)
        await asyncio.Event().wait()


if __name__ == "__main__":
    majula.run(_provide(sys.argv[1]))
