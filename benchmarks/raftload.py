"""Does a leader stay under load? `python -m benchmarks raftload`: ten minutes of puts to a Raft group of three nodes.

A client at the leader keeps 64 puts of 128 bytes in flight. The nodes have their default heartbeats and timeouts. Each election
begins a new term, so the terms are counted.
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeVar

import msgspec

import majula
from benchmarks import machine, raft, raft_clients, report
from benchmarks.scope import Scope
from majula.errors import DeadlineExceeded, Unavailable

T = TypeVar("T")

_SAMPLE_S = 10.0


class Sample(msgspec.Struct, frozen=True):
    """Ten seconds of load. pss_mb: of the three nodes."""

    puts_per_s: float
    elections: int
    pss_mb: float


class RaftLoadRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks raftload`."""

    benchmark: str = "raftload"
    machine: machine.Machine
    began: str
    samples: list[Sample] = []
    seconds: float = 0.0
    errors: int = 0


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--minutes", type=float, default=10.0, help="of load (default 10)")


def run(arguments: argparse.Namespace) -> None:
    record = RaftLoadRun(machine=machine.describe(), began=report.now())

    async def answered(request: Callable[[], Awaitable[T]]) -> T:
        """A group without a leader is a result, and must not end the run."""
        while True:
            try:
                return await request()
            except (DeadlineExceeded, Unavailable):
                record.errors += 1

    with Scope(pinned_cores=arguments.pin) as scope:
        nodes = raft.start_nodes(scope)

        def memory() -> float:
            return machine.pss_mb({pid for started in nodes for pid in scope.tree(started.process.pid)})

        async def load() -> None:
            async with raft_clients.SYSTEMS["majula"]([started.tcp for started in nodes]) as store:

                async def put(key: str, value: bytes) -> None:
                    await answered(partial(store.put, key, value))

                await put("0", raft_clients.VALUE)
                term = await answered(store.term)
                began = time.monotonic()
                while not record.samples or record.seconds < arguments.minutes * 60:
                    puts_per_s, pss_mb = await asyncio.gather(raft_clients.flood(put, _SAMPLE_S), asyncio.to_thread(memory))
                    before, term = term, await answered(store.term)
                    record.samples.append(Sample(puts_per_s, term - before, pss_mb))
                    record.seconds = time.monotonic() - began
                    print(f"{record.seconds:4.0f} s  {puts_per_s:6.0f} puts/s  term {term}  {pss_mb:.0f} MB", flush=True)

        majula.run(load())
    path = arguments.out or report.RESULTS / f"raftload-{record.began}.json"
    report.write(record, path)
    print(f"\n{render(record)}\nRecord: {path}")


def render(record: RaftLoadRun) -> str:
    """Rates, memory, and whether there was an election."""
    rates = [sample.puts_per_s for sample in record.samples]
    elections = sum(sample.elections for sample in record.samples)
    rows = [
        ["puts/s, median", f"{statistics.median(rates):.0f} ({min(rates):.0f} to {max(rates):.0f})"],
        ["memory, middle and end", f"{record.samples[len(rates) // 2].pss_mb:.0f} and {record.samples[-1].pss_mb:.0f} MB"],
        ["errors at the client", str(record.errors)],
        ["elections, must be 0", f"{elections}: {'MISSED' if elections else 'reached'}"],
    ]
    return report.table(f"{record.seconds:.0f} s of load", ["figure", "measured"], rows)
