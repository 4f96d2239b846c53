"""How soon do writes go on when the leader dies? `python -m benchmarks raftfailover`: a Raft group of three nodes.

In each round the leader's process is killed, then the whole node of the next leader. A client at another node puts a value at the
same moment; measured is the time until that put is answered. The next kill waits until all members are back.

Then the disk of the next leader hangs. Its followers can still commit one write, so the time of three in a row is measured.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import signal
import statistics
import time

import msgspec

import majula
from benchmarks import machine, node, raft, report, targets
from benchmarks.raft_clients import GROUP
from benchmarks.scope import Scope, wait_until
from majula.errors import MajulaError
from tests.cluster.rigs.hanging_disk import HANGING_DISK

_TIMEOUT_S = 60.0
_FAULTS = ("process", "node", "disk")


class Kill(msgspec.Struct, frozen=True):
    """Seconds until a put was answered that began with it. killed: `process`, `node` or `disk`. errors: of the client."""

    killed: str
    seconds: float
    errors: int


class RaftFailoverRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks raftfailover`."""

    benchmark: str = "raftfailover"
    machine: machine.Machine
    began: str
    kills: list[Kill] = []


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=25, help="how often each fault happens (default 25)")


def run(arguments: argparse.Namespace) -> None:
    record = RaftFailoverRun(machine=machine.describe(), began=report.now())
    os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [str(HANGING_DISK), os.environ.get("PYTHONPATH")]))
    with Scope(pinned_cores=arguments.pin) as scope:
        nodes = raft.start_nodes(scope)
        for number in range(arguments.rounds):
            for killed in _FAULTS:
                seconds, errors = majula.run(asyncio.wait_for(_kill(scope, nodes, killed), 2 * _TIMEOUT_S))
                record.kills.append(Kill(killed, seconds, errors))
                print(f"{number + 1}/{arguments.rounds}  {killed:8} {seconds * 1e3:5.0f} ms  {errors} errors", flush=True)
    path = arguments.out or report.RESULTS / f"raftfailover-{record.began}.json"
    report.write(record, path)
    print(f"\n{render(record)}\nRecord: {path}")


def render(record: RaftFailoverRun) -> str:
    """Medians with their targets."""
    rows = []
    for killed in _FAULTS:
        found = sorted(kill.seconds for kill in record.kills if kill.killed == killed)
        verb, target = ("hung", targets.RAFT_HANGING_DISK) if killed == "disk" else ("killed", targets.RAFT_FAILOVER)
        title = f"leader's {killed} {verb} {len(found)} times, median"
        rows.append(msgspec.structs.replace(target, title=title).row(statistics.median(found) if found else None))
        if found:
            rows[-1][1] += f" ({found[0]:.2f} to {found[-1]:.2f})"
    errors = sum(kill.errors for kill in record.kills)
    return f"{errors} errors at the client\n" + report.table("From the death of the leader to the next write", targets.HEAD, rows)


async def _kill(scope: Scope, nodes: list[node.Node], fault: str) -> tuple[float, int]:
    """Harm the leader, and start again what does not start by itself."""
    async with majula.connect(nodes[0].tcp) as client:
        leader = await _until_complete(client)
    async with majula.connect(nodes[(leader + 1) % len(nodes)].tcp) as client:
        group = client.raft(GROUP)
        await group.put("before", leader)
        process = nodes[leader].process
        tree = scope.tree(process.pid)
        killed = tree if fault == "node" else [pid for pid in tree if "host:groups" in machine.title(pid)]
        hangs = scope.directory / f"n{leader}" / GROUP / "hangs"
        began = time.perf_counter()
        if fault == "disk":
            hangs.touch()
        else:
            for pid in killed:
                os.kill(pid, signal.SIGKILL)
        errors = 0
        writes = 3 if fault == "disk" else 1
        while writes:
            try:
                await group.put("after", leader)
                writes -= 1
            except MajulaError:
                errors += 1
        took_s = time.perf_counter() - began
        hangs.unlink(missing_ok=True)
    if fault == "node":
        process.wait()
        name = f"n{leader}"
        port = nodes[leader].port
        nodes[leader].process = scope.spawn(process.args, name=name)  # type: ignore[arg-type]
        wait_until(lambda: node.is_ready(port), nodes[leader].process, scope.log(name), timeout_s=_TIMEOUT_S)
    return took_s, errors


async def _until_complete(client: majula.Client) -> int:
    """The number of the node that leads all others, none of them missing or behind."""
    async with asyncio.timeout(_TIMEOUT_S):
        while True:
            try:
                for line in (await client.raft_groups()).groups:
                    found = await client.raft(GROUP).status(node=line.leader) if line.leader else None
                    if found and found.state == "leader" and all(member.behind == 0 for member in found.members):
                        return int(found.node.removeprefix("n"))
            except MajulaError:  # a member between two lives
                pass
            await asyncio.sleep(0.02)
