"""What do `processes: compact` and `single` save? `python -m benchmarks compact`: CPU and memory of an idle linked node with a
Raft group; then calls and tunnels between two nodes of either layout.

Three nodes in a ring with TLS form one group. The figures are the mean of the three, so the leader counts. An earlier commit and
the layouts of this checkout run one after the other, so that they share no pages. Calls are those of `mesh`, tunnels those of
`tunnel`; what counts is the median of the ratios within a round.
"""

from __future__ import annotations

import argparse
import asyncio
import compileall
import random
import re
import statistics
import time
from pathlib import Path

import msgspec

import majula
from benchmarks import linked_nodes, machine, node, report, targets, tunnel
from benchmarks.peers.records import PeersRun
from benchmarks.peers.task import RpcFigures
from benchmarks.scope import ROOT, Scope, StartFailed, python, tail
from majula.errors import Unavailable
from tests.releases import unpack

DEFAULT = "default"
COMPACT = "compact"
SINGLE = "single"
_NODES = 3
_TIMEOUT_S = 30.0


class Figures(msgspec.Struct, frozen=True, kw_only=True):
    """One node, all its processes together. `cpu_percent`: of one core."""

    cpu_percent: float
    pss_mb: float
    processes: float


class CompactRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks compact`. `variants`: by `revision` and layout. `speed`: each round's, by layout."""

    benchmark: str = "compact"
    machine: machine.Machine
    began: str
    seconds: float
    revision: str
    variants: dict[str, Figures] = {}
    speed: dict[str, list[dict[str, float]]] = {}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--revision", default="0.1.0", help="an earlier version or commit (default 0.1.0)")
    parser.add_argument("--secs", type=float, default=30.0, help="how long to watch each variant (default 30)")
    parser.add_argument("--settle", type=float, default=10.0, help="seconds after the start that are not watched (default 10)")
    parser.add_argument("--rounds", type=int, default=5, help="of calls and tunnels (default 5)")


def run(arguments: argparse.Namespace) -> None:
    record = CompactRun(machine=machine.describe(), began=report.now(), seconds=arguments.secs, revision=arguments.revision)
    with Scope() as files:
        earlier = files.directory / "earlier"
        unpack(arguments.revision, earlier)
        record.variants[arguments.revision] = _watch(earlier, "", arguments)
    for name, more in ((DEFAULT, ""), (COMPACT, node.COMPACT), (SINGLE, node.SINGLE)):
        record.variants[name] = _watch(ROOT, more, arguments)
    for _ in range(arguments.rounds):
        for name in random.sample([COMPACT, SINGLE], 2):
            record.speed.setdefault(name, []).append(_calls(name, arguments) | _tunnel(name, arguments))
    path = arguments.out or report.RESULTS / f"compact-{record.began}.json"
    report.write(record, path)
    print(f"\n{render(record)}\nRecord: {path}")


def _watch(checkout: Path, more: str, arguments: argparse.Namespace) -> Figures:
    # A process that has compiled its modules keeps megabytes of that.
    for package in ("majula", "actors", "api"):
        compileall.compile_dir(checkout / package, quiet=1, rx=re.compile("node_modules"))
    with Scope(pinned_cores=arguments.pin) as scope:
        ring = linked_nodes.ring(_NODES)
        groups = {
            number: f"raft: [{{group: bench, peers: [n0, n1, n2], dbpath: '{scope.directory}/raft{number}'}}]\n"
            for number in range(_NODES)
        }
        started = linked_nodes.start(scope, _NODES, ring, more=more, own=groups, checkout=checkout)
        asyncio.run(_write(started[0].tcp))
        time.sleep(arguments.settle)
        pids = [pid for one in started for pid in (one.process.pid, *machine.descendants(one.process.pid))]
        before_s = machine.cpu_s(pids)
        at = time.monotonic()
        time.sleep(arguments.secs)
        cpu_percent = (machine.cpu_s(pids) - before_s) / (time.monotonic() - at) * 100
        return Figures(cpu_percent=cpu_percent / _NODES, pss_mb=machine.pss_mb(pids) / _NODES, processes=len(pids) / _NODES)


async def _write(address: str) -> None:
    """Return when the group has taken a write: then the nodes are linked, and it has a leader."""
    async with asyncio.timeout(_TIMEOUT_S), majula.connect(address) as client:
        while True:
            try:
                await client.raft("bench").put("key", b"value")
            except Unavailable:
                await asyncio.sleep(0.1)
            else:
                return


def _calls(layout: str, arguments: argparse.Namespace) -> dict[str, float]:
    with Scope() as scope:
        out = scope.directory / "calls.json"
        options = ["--rounds", "1", "--cases", "rpc", "--only", f"majula-2-{layout}", "--out", str(out)]
        options += ["--pin", ",".join(map(str, sorted(arguments.pin)))] if arguments.pin else []
        scope.spawn(python("benchmarks", "mesh", *options), name="calls").wait()
        cases = msgspec.json.decode(out.read_bytes(), type=PeersRun).cases if out.exists() else []
        if not cases or not isinstance(found := cases[0].outcome, RpcFigures):
            raise StartFailed(tail(scope.log("calls")))
    return {"calls/s": found.calls_per_s, "call us": found.p50_us}


def _tunnel(layout: str, arguments: argparse.Namespace) -> dict[str, float]:
    way = tunnel.COMPACT if layout == COMPACT else tunnel.SINGLE
    with Scope(pinned_cores=arguments.pin) as scope:
        port, processes = tunnel.WAYS[way](scope, tunnel.start_service(scope))
        sample = tunnel.measure(scope, port, processes, 0, way, size=400_000_000, echoes=2_000)
    return {"tunnel MB/s": sample.mb_per_s, "echo us": sample.echo_us}


def render(record: CompactRun) -> str:
    rows = [[name, f"{one.cpu_percent:.2f}", f"{one.pss_mb:.1f}", f"{one.processes:g}"] for name, one in record.variants.items()]
    earlier = record.variants[record.revision]
    compact = record.variants[COMPACT]
    ratios = [
        targets.COMPACT_PSS.row(compact.pss_mb / earlier.pss_mb),
        targets.COMPACT_CPU.row(compact.cpu_percent / earlier.cpu_percent),
    ]
    if single := record.variants.get(SINGLE):
        ratios.append(targets.SINGLE_PSS.row(single.pss_mb / record.variants[DEFAULT].pss_mb))
        ratios.append(targets.SINGLE_CPU.row(single.cpu_percent / compact.cpu_percent))
    tables = [report.table(f"Idle for {record.seconds:g} s", ["", "CPU % of a core", "PSS MB", "processes"], rows)]
    if record.speed:
        medians = [
            [name, *(report.number(statistics.median(one[figure] for one in rounds)) for figure in targets.SINGLE_SPEED)]
            for name, rounds in record.speed.items()
        ]
        tables.append(report.table("Between two nodes, medians", ["", *targets.SINGLE_SPEED], medians))
        pairs = list(zip(record.speed[SINGLE], record.speed[COMPACT], strict=True))
        for figure, target in targets.SINGLE_SPEED.items():
            ratios.append(target.row(statistics.median(one[figure] / other[figure] for one, other in pairs)))
    return "\n".join([*tables, report.table("ratios", targets.HEAD, ratios)])
