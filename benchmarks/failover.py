"""How soon does traffic take another way? `python -m benchmarks failover`: a triangle whose link in use falls silent under load.

n0 publishes and calls, n1 subscribes and answers; the link between them goes through a relay that falls silent without closing
anything, so that only heartbeats tell. Measured from the cut: until a message arrives that was published after it, and until a
call is answered that was begun after it. Each trial has a mesh of its own.
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import time

import msgspec

import majula
from benchmarks import linked_nodes, machine, node, report, targets
from benchmarks.relay import Relay
from benchmarks.scope import Scope, StartFailed
from majula.errors import MajulaError

_EVERY_S = 0.005
_TIMEOUT_S = 20.0
_USE_BYTES = 20_000  # through the relay: heartbeats alone take minutes for so much
_HEARTBEATS = {"default": "", "fast": "mesh: {heartbeat_s: 0.1, dead_after_s: 0.3}\n"}
_TARGETS = {"default": targets.FAILOVER, "fast": targets.FAILOVER_FAST}


class Trial(msgspec.Struct, frozen=True, kw_only=True):
    """One cut. Seconds from it; `lost`: messages published between the cut and the first that arrived afterwards."""

    heartbeats: str
    topic_s: float
    call_s: float
    lost: int


class FailoverRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks failover`."""

    benchmark: str = "failover"
    machine: machine.Machine
    began: str
    trials: list[Trial] = []
    failures: list[str] = []


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=3, help="cuts with each setting of heartbeats (default 3)")


def run(arguments: argparse.Namespace) -> None:
    record = FailoverRun(machine=machine.describe(), began=report.now())
    path = arguments.out or report.RESULTS / f"failover-{record.began}.json"
    try:
        for number in range(arguments.rounds):
            for heartbeats in _HEARTBEATS:
                with Scope(pinned_cores=arguments.pin) as scope:
                    try:
                        trial = _try(scope, heartbeats)
                    except (StartFailed, TimeoutError, MajulaError) as failure:
                        record.failures.append(f"{heartbeats}: {type(failure).__name__}: {failure}")
                        continue
                    record.trials.append(trial)
                    print(
                        f"{number + 1}/{arguments.rounds}  {heartbeats:8} topic {trial.topic_s:.3f} s  call {trial.call_s:.3f} s"
                    )
    finally:
        report.write(record, path)
        print(f"\n{render(record)}\nRecord: {path}", flush=True)


def render(record: FailoverRun) -> str:
    rows = []
    for heartbeats, target in _TARGETS.items():
        trials = [trial for trial in record.trials if trial.heartbeats == heartbeats]
        for what, figures in (("topic", [one.topic_s for one in trials]), ("call", [one.call_s for one in trials])):
            title = f"{heartbeats} heartbeats, {what}: median"
            rows.append(msgspec.structs.replace(target, title=title).row(statistics.median(figures) if figures else None))
    return "\n".join([report.table("From a cut to traffic by another way", targets.HEAD, rows), *record.failures])


def _try(scope: Scope, heartbeats: str) -> Trial:
    ports = linked_nodes.ports(3)
    relay_port = node.free_port()
    dials = [linked_nodes.Dial(1, 0, f"127.0.0.1:{relay_port}"), linked_nodes.Dial(2, 0), linked_nodes.Dial(2, 1)]
    nodes = linked_nodes.start(scope, 3, dials, channel_ports=ports, more=_HEARTBEATS[heartbeats])
    return asyncio.run(asyncio.wait_for(_cut(nodes, heartbeats, relay_port, ports[0]), 3 * _TIMEOUT_S))


async def _cut(nodes: list[node.Node], heartbeats: str, relay_port: int, target: int) -> Trial:
    arrived: dict[int, float] = {}
    published: dict[int, float] = {}
    answered: dict[int, float] = {}
    called: dict[int, float] = {}
    clock = time.monotonic
    async with (
        Relay(relay_port, target) as relay,
        majula.connect(nodes[0].tcp) as near,
        majula.connect(nodes[1].tcp) as far,
        asyncio.TaskGroup() as tasks,
    ):
        await far.register("bench.echo", lambda value: value)
        await far.subscribe("bench.cut", callback=lambda message: arrived.setdefault(message.payload, clock()))

        async def publish() -> None:
            while True:
                number = len(published)
                published[number] = clock()
                near.publish_nowait("bench.cut", number)
                await asyncio.sleep(_EVERY_S)

        async def call(number: int) -> None:
            try:
                await near.call("bench.echo", number, timeout_s=_TIMEOUT_S)
            except MajulaError:
                return  # one clear error is allowed; it is no answer
            answered[number] = clock()

        async def begin_calls() -> None:
            while True:
                called[len(called)] = clock()
                tasks.create_task(call(len(called) - 1))
                await asyncio.sleep(4 * _EVERY_S)

        loops = [tasks.create_task(publish()), tasks.create_task(begin_calls())]
        async with asyncio.timeout(_TIMEOUT_S):
            while relay.forwarded_bytes < _USE_BYTES or len(arrived) < 100 or len(answered) < 20:
                await asyncio.sleep(0.05)
        cut_at = clock()
        relay.cut()

        def first(begun: dict[int, float], done: dict[int, float]) -> float | None:
            return min((at for number, at in done.items() if begun[number] > cut_at), default=None)

        async with asyncio.timeout(_TIMEOUT_S):
            while (topic_at := first(published, arrived)) is None or (call_at := first(called, answered)) is None:
                await asyncio.sleep(0.05)
        for loop in loops:
            loop.cancel()
    lost = sum(1 for number, at in published.items() if cut_at < at < topic_at and number not in arrived)
    return Trial(heartbeats=heartbeats, topic_s=topic_at - cut_at, call_s=call_at - cut_at, lost=lost)
