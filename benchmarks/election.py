"""How soon is the next program on duty? `python -m benchmarks election`: three nodes, beside a lease in three members of etcd.

The holder is a process of its own (`election_holder`). This process stands by at another node, and measures the time from the
signal to its own duty. Both systems have a timeout of 3 s. A silent node has all its processes stopped, so no connection closes.

Then ten waiters, spread over the three nodes, take one lock again and again and release it at once; beside single puts.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import math
import os
import random
import signal
import statistics
import time
from collections.abc import Callable

import msgspec

import majula
from benchmarks import linked_nodes, machine, node, raft, report, targets
from benchmarks.election_holder import TIMEOUT_S
from benchmarks.raft_clients import GROUP
from benchmarks.scope import Scope, StartFailed, python, wait_until
from benchmarks.turn import Part, Slices, TurnOrder
from majula.api.cli.control import ask
from majula.api.sdk.election import Duty
from majula.testing.processes import send

_NODES = 3
_TIMEOUT_S = 60.0
_WAITERS = 10
_HELD = 100
_HELD_S = 6.0
_FEW = 90
_MANY = 900
_AFTERMATH_S = 0.3  # a node may announce a release after it has answered
_SLICES = 5  # puts and hand-overs alternate, so that a change of the machine's speed affects both
PROGRAM = "program killed"
GATEWAY = "gateway killed"
NODE = "node killed"
SILENT = "node silent"
ETCD = "etcd: program killed"
_ROUNDS_PER_FAULT = {PROGRAM: 1, GATEWAY: 5, NODE: 20, SILENT: 20, ETCD: 5}

_Take = Callable[[majula.Client, str], contextlib.AbstractAsyncContextManager[Duty]]
_TAKE_BY_PART: dict[str, _Take] = {
    "release": lambda client, name: client.raft(GROUP).lock(name),
    "leave": lambda client, name: client.election(name),
}


class HandOvers(msgspec.Struct, frozen=True):
    """One lock among the waiters. turns: how often each has had it. puts_per_s: of one client at the leader, one at a time."""

    per_s: float
    puts_per_s: float
    turns: list[int]
    longest_wait_s: float


class ElectionRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks election`. seconds: of each takeover, by fault."""

    benchmark: str = "election"
    machine: machine.Machine
    began: str
    seconds: dict[str, list[float]] = {}
    hand_overs: HandOvers | None = None


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--rounds", type=int, default=50, help="kills of the program (default 50; 0: only the lock); the other faults are fewer"
    )
    parser.add_argument("--secs", type=float, default=10.0, help="of the hand-overs of a lock (default 10)")


def run(arguments: argparse.Namespace) -> None:
    record = ElectionRun(machine=machine.describe(), began=report.now())
    with Scope(pinned_cores=arguments.pin) as scope:
        measuring = _hand_overs(raft.start_nodes(scope), arguments.secs)
        record.hand_overs = majula.run(asyncio.wait_for(measuring, 2 * arguments.secs + _TIMEOUT_S))
    if arguments.rounds:
        for fault, rounds in _ROUNDS_PER_FAULT.items():
            with Scope(pinned_cores=arguments.pin) as scope:
                times = range(math.ceil(arguments.rounds / rounds))
                if fault == ETCD:
                    ports = raft.SYSTEMS["etcd"](scope)
                    found = [asyncio.run(asyncio.wait_for(_etcd(scope, ports, number), _TIMEOUT_S)) for number in times]
                else:
                    nodes = linked_nodes.start(scope, _NODES, linked_nodes.ring(_NODES))
                    found = [majula.run(asyncio.wait_for(_majula(scope, nodes, fault, number), _TIMEOUT_S)) for number in times]
            record.seconds[fault] = found
            print(f"{fault}, ms:", *(f"{seconds * 1e3:.0f}" for seconds in found), flush=True)
    path = arguments.out or report.RESULTS / f"election-{record.began}.json"
    report.write(record, path)
    print(f"\n{render(record)}\nRecord: {path}")


def take_turn(order: TurnOrder) -> Slices:
    """The parts `held` and `release` of locks, and `leave` of plain election groups. Each is one slice."""
    for name in order.parts:
        yield [Part(name, _cost_of_holding() if name == "held" else _cost_of_releasing(_TAKE_BY_PART[name]))]


def _cost_of_holding() -> dict[str, float]:
    """The CPU of three nodes and a program with 100 locks, less that of three idle nodes at the same time."""
    with Scope(grace_s=0.3) as scope, Scope(grace_s=0.3) as idle_scope:
        nodes = raft.start_nodes(scope)
        idle_nodes = raft.start_nodes(idle_scope)
        groups = [[os.getpid(), *_pids(nodes)], _pids(idle_nodes)]
        held, idle = majula.run(asyncio.wait_for(_hold(nodes, groups), _TIMEOUT_S))
    if held <= idle:
        raise StartFailed(f"the locks cost less than the noise: {held:.1f} % of a core with them, {idle:.1f} % without")
    return {"% of a core": held - idle, "% of the idle nodes": idle}


def _cost_of_releasing(take: _Take) -> dict[str, float]:
    """The CPU of a program's node, and of all three, while it ends 900 duties. growth: the cost of each, beside that with 90."""
    with Scope(grace_s=0.3) as scope:
        nodes = raft.start_nodes(scope)
        few_s, _ = majula.run(asyncio.wait_for(_release(nodes, take, _FEW), _TIMEOUT_S))
        many_s, mesh_s = majula.run(asyncio.wait_for(_release(nodes, take, _MANY), 3 * _TIMEOUT_S))
    return {"node CPU s": many_s, "growth": (many_s / _MANY) / (few_s / _FEW), "CPU s of three nodes": mesh_s}


def _pids(nodes: list[node.Node]) -> list[int]:
    return [pid for one in nodes for pid in (one.process.pid, *machine.descendants(one.process.pid))]


def render(record: ElectionRun) -> str:
    """The hand-overs of a lock, the times of each fault, and their targets."""
    parts = [_render_hand_overs(record.hand_overs)] if record.hand_overs else []
    return "\n".join(parts + ([_render_takeovers(record)] if record.seconds else []))


def _render_hand_overs(found: HandOvers) -> str:
    fewest = min(found.turns)
    most = max(found.turns)
    row = [f"{found.per_s:.0f}", f"{found.puts_per_s:.0f}", f"{fewest} to {most}", f"{found.longest_wait_s:.3f}"]
    head = ["hand-overs/s", "single puts/s", "turns of each", "longest wait s"]
    assert targets.HAND_OVERS.must is not None
    rate = msgspec.structs.replace(targets.HAND_OVERS, must=min(targets.HAND_OVERS.must, round(found.puts_per_s / 2)))
    verdicts = [rate.row(found.per_s), targets.FAIR_TURNS.row(fewest / most)]
    figures = report.table(f"One lock among {len(found.turns)} waiters", head, [row])
    return "\n".join([figures, report.table("targets", targets.HEAD, verdicts)])


def _render_takeovers(record: ElectionRun) -> str:
    p99 = {fault: sorted(found)[math.ceil(0.99 * len(found)) - 1] for fault, found in record.seconds.items()}
    median = {fault: statistics.median(found) for fault, found in record.seconds.items()}
    rows = [[fault, str(len(found)), f"{median[fault]:.3f}", f"{p99[fault]:.3f}"] for fault, found in record.seconds.items()]
    judged = [(fault, targets.ELECTION, p99[fault]) for fault in (PROGRAM, GATEWAY)]
    judged += [(fault, targets.ELECTION_BESIDE_ETCD, p99[fault] / median[ETCD]) for fault in (PROGRAM, GATEWAY)]
    judged += [(fault, targets.ELECTION_NODE_LOST, p99[fault]) for fault in (NODE, SILENT)]
    verdicts = [msgspec.structs.replace(target, title=f"{fault}, {target.title}").row(figure) for fault, target, figure in judged]
    times = report.table("Until the next program is on duty", ["fault", "times", "median s", "p99 s"], rows)
    return "\n".join([times, report.table("targets", targets.HEAD, verdicts)])


async def _leader(client: majula.Client) -> str:
    while not any(line.leader for line in (await client.raft_groups()).groups):
        await asyncio.sleep(0.05)
    return (await client.raft(GROUP).status()).leader


async def _follower(nodes: list[node.Node]) -> node.Node:
    async with majula.connect(nodes[0].tcp) as client:
        return nodes[await _leader(client) == "n0"]


async def _release(nodes: list[node.Node], take: _Take, count: int) -> list[float]:
    """Take duties at a follower, and end them one by one. Returns the CPU seconds of the latter: at that node, and at all."""
    follower = await _follower(nodes)
    groups = [_pids([follower]), _pids(nodes)]
    were_valid: list[bool] = []
    async with majula.connect(follower.tcp) as client, contextlib.AsyncExitStack() as blocks:
        for number in range(count):
            duty = await blocks.enter_async_context(take(client, f"duty{number}of{count}"))
            blocks.callback(lambda ending: were_valid.append(ending.is_valid), duty)
        await asyncio.sleep(TIMEOUT_S)  # until all share one heartbeat
        before_s = list(map(machine.cpu_s, groups))
        await blocks.aclose()
        await asyncio.sleep(_AFTERMATH_S)
        if lost := were_valid.count(False):
            raise StartFailed(f"{lost} of {count} duties were lost before their release")
        return [machine.cpu_s(pids) - used_s for pids, used_s in zip(groups, before_s, strict=True)]


async def _hold(nodes: list[node.Node], groups: list[list[int]]) -> list[float]:
    """Take the locks at a follower, each at another moment. Returns the percent of a core that each group of pids then uses."""
    follower = await _follower(nodes)
    async with majula.connect(follower.tcp) as client, contextlib.AsyncExitStack() as locks:
        duties = []
        for number in range(_HELD):
            duties.append(await locks.enter_async_context(client.raft(GROUP).lock(f"held{number}")))
            await asyncio.sleep(random.uniform(0, 2 / _HELD))
        await asyncio.sleep(TIMEOUT_S)
        before_s = list(map(machine.cpu_s, groups))
        await asyncio.sleep(_HELD_S)
        if not all(duty.is_valid for duty in duties):
            raise StartFailed("a lock was lost")
        return [100 * (machine.cpu_s(pids) - used_s) / _HELD_S for pids, used_s in zip(groups, before_s, strict=True)]


async def _hand_overs(nodes: list[node.Node], seconds: float) -> HandOvers:
    async with contextlib.AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(majula.connect(nodes[number % _NODES].tcp)) for number in range(_WAITERS)]
        *_, leader = [await _leader(client) for client in clients]
        at_leader = next(client for client in clients if client.node_id == leader).raft(GROUP)
        puts = 0
        lock_s = 0.0
        waits: list[list[float]] = [[] for _ in clients]
        for _ in range(_SLICES):
            ends_at = time.perf_counter() + seconds / _SLICES / 2
            while time.perf_counter() < ends_at:
                await at_leader.put("key", puts)
                puts += 1
            began = time.perf_counter()
            ends_at = began + seconds / _SLICES
            await asyncio.gather(*(_take_turns(client, ends_at, own) for client, own in zip(clients, waits, strict=True)))
            lock_s += time.perf_counter() - began
        turns = [len(own) for own in waits]
        return HandOvers(sum(turns) / lock_s, puts / (seconds / 2), turns, max(map(max, waits)))


async def _take_turns(client: majula.Client, ends_at: float, waits: list[float]) -> None:
    """waits: gets the time that it has waited for each turn."""
    group = client.raft(GROUP)
    while (asked_at := time.perf_counter()) < ends_at:
        async with group.lock("turns"):
            waits.append(time.perf_counter() - asked_at)


async def _majula(scope: Scope, nodes: list[node.Node], fault: str, number: int) -> float:
    group = f"duty{number}"
    name = f"n{number % _NODES}"
    harmed = nodes[number % _NODES]
    holder = scope.worker(python("benchmarks.election_holder", "majula", harmed.tcp, group), name="holder")
    holder.line(_TIMEOUT_S)
    if fault == GATEWAY:
        roles = ask(scope.directory / name / "run" / "control.sock", {"command": "status"})["status"]["roles"]
        pids = [role["pid"] for role in roles if role["role"].startswith("gateway:") and role["pid"] > 0]
    else:
        pids = [holder.pid] if fault == PROGRAM else [harmed.process.pid, *machine.descendants(harmed.process.pid)]
    async with majula.connect(nodes[(number + 1) % _NODES].tcp) as client:

        async def stand_by() -> float:
            async with client.election(group, base_overtime_ms=TIMEOUT_S * 1_000):
                return time.perf_counter()

        await _until_states(client, group, ["on_duty"])
        successor = asyncio.create_task(stand_by())
        await _until_states(client, group, ["on_duty", "standby"])
        began = time.perf_counter()
        for pid in pids:
            send(pid, signal.SIGSTOP if fault == SILENT else signal.SIGKILL)
        took_s = await successor - began
    scope.end([holder.process])
    if fault == SILENT:
        for pid in pids:
            send(pid, signal.SIGKILL)
    if fault in (NODE, SILENT):
        harmed.process.wait()
        harmed.process = scope.spawn(harmed.process.args, name=name)  # type: ignore[arg-type]
    wait_until(lambda: node.is_ready(harmed.port), harmed.process, scope.log(name), timeout_s=_TIMEOUT_S, poll_s=0.02)
    return took_s


async def _until_states(client: majula.Client, group: str, states: list[str]) -> None:
    while [line.state for line in (await client.elections()).candidates if line.group == group] != states:
        await asyncio.sleep(0.02)


async def _etcd(scope: Scope, ports: list[str], number: int) -> float:
    import aetcd  # noqa: PLC0415 - only this benchmark needs it

    key = f"duty{number}"
    holder = scope.worker(python("benchmarks.election_holder", "etcd", ports[number % _NODES], key), name="holder")
    holder.line(_TIMEOUT_S)
    async with aetcd.Client(host="127.0.0.1", port=int(ports[(number + 1) % _NODES])) as client:
        watch = await client.watch(key.encode(), kind=aetcd.EventKind.DELETE)
        await asyncio.sleep(random.uniform(0, TIMEOUT_S / 3))  # anywhere between two renewals
        began = time.perf_counter()
        holder.process.kill()
        await anext(aiter(watch))
        took_s = time.perf_counter() - began  # in etcd's election, the deletion of the former key gives duty
    scope.end([holder.process])
    return took_s
