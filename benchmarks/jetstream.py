"""What does a store on JetStream cost? `python -m benchmarks jetstream`: beside plain nats-py, on the same three servers.

Each round appends messages of 128 bytes with ids to a log with three replicas, 64 at a time. Then it fetches and settles them,
100 at a time. The cost is the CPU time of this process, the servers and the node. At last the leader of the stream is killed.
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import time
from collections.abc import Awaitable, Callable
from functools import partial

import msgspec

import majula
from benchmarks import machine, node, report, targets
from benchmarks.scope import Scope

_PAYLOAD = bytes(128)
_IN_FLIGHT = 64
_BATCH = 100
_TIMEOUT_S = 60.0
APPEND = "append"
CONSUME = "fetch and settle"
PLAIN = "nats-py"
MAJULA = "Majula"


class JetStreamRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks jetstream`.

    cpu_us: for one message in each round, by work and system. takeover_s: from the leader's death to the next confirmation.
    """

    benchmark: str = "jetstream"
    machine: machine.Machine
    began: str
    cpu_us: dict[str, dict[str, list[float]]] = {}
    takeover_s: float = 0.0


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=3, help="default 3")
    parser.add_argument("--messages", type=int, default=6_400, help="of a round (default 6,400)")


def run(arguments: argparse.Namespace) -> None:
    from tests.nats_servers import NatsServers  # noqa: PLC0415 - it needs the extra `test`

    record = JetStreamRun(machine=machine.describe(), began=report.now())
    with Scope(pinned_cores=arguments.pin) as scope, NatsServers(scope.directory, 3, jetstream=True) as servers:
        more = f"nats: {{servers: {servers.urls}, site: bench}}\nstores: [{{name: bench, kind: log, engine: nats}}]\n"
        started = node.start(scope, more=more)
        pids = [started.process.pid, *machine.descendants(started.process.pid), *(server.pid for server in servers)]
        majula.run(_compare(record, started.unix, servers.urls, pids, arguments))
        record.takeover_s = majula.run(_take_over(started.unix, servers.leader_of("bench").kill))
    path = arguments.out or report.RESULTS / f"jetstream-{record.began}.json"
    report.write(record, path)
    print(f"{render(record)}\nRecord: {path}")


def render(record: JetStreamRun) -> str:
    """Medians of the rounds, and their targets."""
    median = {work: {system: statistics.median(us) for system, us in found.items()} for work, found in record.cpu_us.items()}
    rows = [[work, f"{us[PLAIN]:.0f}", f"{us[MAJULA]:.0f}"] for work, us in median.items()]
    verdicts = [
        targets.JETSTREAM_APPEND.row(median[APPEND][MAJULA] / median[APPEND][PLAIN]),
        targets.JETSTREAM_CONSUME.row(median[CONSUME][MAJULA] / median[CONSUME][PLAIN]),
        targets.JETSTREAM_TAKEOVER.row(record.takeover_s),
    ]
    costs = report.table("CPU time of all processes for one message, µs", ["work", PLAIN, MAJULA], rows)
    return "\n".join([costs, report.table("targets", targets.HEAD, verdicts)])


async def _compare(record: JetStreamRun, address: str, urls: list[str], pids: list[int], arguments: argparse.Namespace) -> None:
    import nats  # noqa: PLC0415 - an extra

    count = arguments.messages
    async with majula.connect(address) as client, await nats.connect(urls) as plain:
        store = client.store("bench")
        stream = plain.jetstream(timeout=_TIMEOUT_S)
        await store.fetch("reader", timeout_s=_TIMEOUT_S)
        await stream.add_stream(name="plain", subjects=["plain.>"], num_replicas=3)
        reader = await stream.pull_subscribe("plain.>", "reader")

        async def consume_plain() -> int:
            *others, last = await reader.fetch(_BATCH, _TIMEOUT_S)
            for message in others:
                await message.ack()
            await last.ack_sync(_TIMEOUT_S)
            return len(others) + 1

        async def consume_store() -> int:
            messages = await store.fetch("reader", limit=_BATCH, wait_s=_TIMEOUT_S)
            await store.settle("reader", messages)
            return len(messages)

        works = {
            (APPEND, PLAIN): partial(append_all, lambda id: stream.publish("plain.t", _PAYLOAD, headers={"Nats-Msg-Id": id})),
            (APPEND, MAJULA): partial(append_all, lambda id: store.append("t", _PAYLOAD, id=id)),
            (CONSUME, PLAIN): partial(_consume, consume_plain),
            (CONSUME, MAJULA): partial(_consume, consume_store),
        }
        for first in range(0, arguments.rounds * count, count):
            for (work, system), do in works.items():
                before_s = machine.cpu_s(pids) + time.process_time()
                await do(range(first, first + count))
                spent_s = machine.cpu_s(pids) + time.process_time() - before_s
                record.cpu_us.setdefault(work, {}).setdefault(system, []).append(spent_s / count * 1e6)


async def append_all(append: Callable[[str], Awaitable[object]], numbers: range) -> None:
    """One append for each number, which is its id; 64 at a time."""

    async def in_turn(share: range) -> None:
        for number in share:
            await append(str(number))

    await asyncio.gather(*(in_turn(numbers[first::_IN_FLIGHT]) for first in range(_IN_FLIGHT)))


async def _consume(consume_batch: Callable[[], Awaitable[int]], numbers: range) -> None:
    left = len(numbers)
    while left > 0:
        left -= await consume_batch()


async def _take_over(address: str, kill_leader: Callable[[], None]) -> float:
    async with majula.connect(address) as client:
        kill_leader()
        began = time.perf_counter()
        await client.store("bench").append("t", _PAYLOAD, timeout_s=_TIMEOUT_S)
        return time.perf_counter() - began
