"""What does a store on SQLite cost? `python -m benchmarks store`: appends beside one nats-server, and fetches from two backlogs.

Each round appends messages of 128 bytes with ids, 64 at a time. The cost is the CPU time of this process and the node or server.
The server syncs each message, as the store does; that needs nats-server 2.10 or newer in PATH. Then a queue is filled to 100,000
and to 1,000,000 messages. At both sizes a consumer fetches and settles 100 at a time. Last, single messages are appended and
fetched in turns at an empty queue, and at one with 1,000,000 delayed messages.
`benchmarks.job_start`, `benchmarks.history`, `benchmarks.shares`, `benchmarks.prefork` and `benchmarks.jobs` follow.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import statistics
import subprocess
import time
from collections import defaultdict
from functools import partial
from shutil import which

import msgspec

import majula
from benchmarks import history, job_start, jobs, machine, node, prefork, report, shares, targets
from benchmarks.jetstream import MAJULA, PLAIN, append_all
from benchmarks.jobs_ledger import Figures
from benchmarks.scope import Scope
from benchmarks.turn import Part, Slices, TurnOrder

_PAYLOAD = bytes(128)
_BACKLOGS = (100_000, 1_000_000)
_DELAYED = 1_000_000
_SINGLES = 1_000
_FETCHES = 200
_BATCH = 100
_FILL = 250
_TIMEOUT_S = 60.0
_TURN_APPENDS = 2_048
_TURN_BACKLOG = 25_000


class Backlog(msgspec.Struct):
    """fetch_ms, settle_ms: medians, for 100 messages. memory_mb: of the whole node."""

    messages: int
    fetch_ms: float
    settle_ms: float
    memory_mb: float


class StoreRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks store`. cpu_us: of one append in each round, by system. syncs: the server does."""

    benchmark: str = "store"
    machine: machine.Machine
    began: str
    syncs: bool
    cpu_us: dict[str, list[float]] = {}
    backlogs: list[Backlog] = []
    beside_delayed_ms: dict[str, list[float]] = {}
    """Medians without delayed messages and with them, by request."""
    job_start_ms: job_start.Figures = {}
    logs: list[history.LogFigures] = []
    new_shares: dict[str, list[float]] = {}
    """The figures of `benchmarks.shares`, by engine."""
    events: dict[str, dict[str, Figures]] = {}
    """The figures of `benchmarks.jobs`, by variant and event."""
    jobs_per_s: dict[str, list[float]] = {}
    """The rates of `benchmarks.prefork` in each round, by system."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=3, help="default 3")
    parser.add_argument("--messages", type=int, default=3_200, help="of a round (default 3,200)")
    parser.add_argument(
        "--only", choices=("costs", "start", "history", "shares", "prefork", "jobs"), help="one part (default: all)"
    )


def run(arguments: argparse.Namespace) -> int:
    """Return 1 if jobs have begun too late."""
    record = StoreRun(machine=machine.describe(), began=report.now(), syncs=_server_can_sync())
    if arguments.only in (None, "costs"):
        _measure_costs(record, arguments)
    if arguments.only in (None, "start"):
        record.job_start_ms = job_start.measure(arguments.pin)
    if arguments.only in (None, "history"):
        record.logs = history.measure(arguments.pin)
    if arguments.only in (None, "shares"):
        record.new_shares = shares.measure(arguments.pin)
    if arguments.only in (None, "prefork"):
        record.jobs_per_s = prefork.measure(arguments.pin, arguments.rounds)
    if arguments.only in (None, "jobs"):
        record.events = jobs.measure_all(arguments.pin)
    path = arguments.out or report.RESULTS / f"store-{record.began}.json"
    report.write(record, path)
    print(f"{render(record)}\nRecord: {path}")
    return 1 if record.job_start_ms and job_start.is_missed(record.job_start_ms) else 0


def _measure_costs(record: StoreRun, arguments: argparse.Namespace) -> None:
    from tests.nats_servers import NatsServers  # noqa: PLC0415 - it needs the extra `test`

    with Scope(pinned_cores=arguments.pin) as scope:
        more = {"jetstream": {"store_dir": str(scope.directory / "streams"), "sync_interval": "always"}} if record.syncs else {}
        started = node.start(scope, more="stores: [{name: bench, kind: log}, {name: backlog}, {name: plain}, {name: delayed}]\n")
        pids = [started.process.pid, *machine.descendants(started.process.pid)]
        with NatsServers(scope.directory, jetstream=True, more=more) as servers:
            majula.run(_compare(record, started.unix, servers.urls, [*pids, servers[0].pid], arguments))
        record.backlogs = majula.run(_fetch_from_backlogs(started.unix, pids))
        majula.run(_work_beside_delayed(record, started.unix))


def take_turn(order: TurnOrder) -> Slices:
    """The parts `append`, `fetch` from a small backlog, and the appends to a followed log: `followed` and `followed_many`."""
    with Scope() as scope:
        started = node.start(scope, more="stores: [{name: bench, kind: log}, {name: backlog}]\n")
        for part in ("followed", "followed_many"):
            if part in order.parts:
                yield from history.appends_to_followed_log(started, part)
        for _ in range(order.slices if "append" in order.parts else 0):
            yield [Part("append", {"appends/s": majula.run(_appends_per_s(started.unix))})]
        if "fetch" in order.parts:
            majula.run(_fill_backlog(started.unix, 0, _TURN_BACKLOG))
            slices = min(order.slices, _FETCHES)
            for share in range(slices):
                fetch_ms, settle_ms = majula.run(_fetch_and_settle_ms(started.unix, len(range(share, _FETCHES, slices))))
                yield [Part("fetch", {"p50 ms": fetch_ms + settle_ms})]


def render(record: StoreRun) -> str:
    """The parts that were measured, and their targets."""
    parts = [_render_costs(record)] if record.cpu_us else []
    if record.job_start_ms:
        parts.append(job_start.render(record.job_start_ms))
    if record.logs:
        parts.append(history.render(record.logs))
    if record.new_shares:
        parts.append(shares.render(record.new_shares))
    if record.jobs_per_s:
        parts.append(prefork.render(record.jobs_per_s))
    if record.events:
        parts.append(jobs.render(record.events))
    return "\n".join(parts)


def _render_costs(record: StoreRun) -> str:
    us = {system: statistics.median(found) for system, found in record.cpu_us.items()}
    plain = f"{PLAIN}, {'synced' if record.syncs else 'NOT synced'}"
    costs = [[plain, f"{us[PLAIN]:.0f}"], [MAJULA, f"{us[MAJULA]:.0f}"]]
    rows = [
        [f"{one.messages:,}", f"{one.fetch_ms:.2f}", f"{one.settle_ms:.2f}", f"{one.memory_mb:.1f}"] for one in record.backlogs
    ]
    small, large = record.backlogs
    verdicts = [
        targets.STORE_APPEND.row(us[MAJULA] / us[PLAIN] if record.syncs else None),
        targets.STORE_BACKLOG_TIME.row(large.fetch_ms / small.fetch_ms),
        targets.STORE_BACKLOG_MEMORY.row(large.memory_mb / small.memory_mb),
        targets.STORE_DELAYED_TIME.row(max((many / none for none, many in record.beside_delayed_ms.values()), default=None)),
    ]
    delayed = [[request, *(f"{ms:.2f}" for ms in medians)] for request, medians in record.beside_delayed_ms.items()]
    tables = [
        report.table("CPU time of all processes for one append", ["system", "µs"], costs),
        report.table("100 messages of a queue", ["backlog", "fetch ms", "settle ms", "node MB"], rows),
        report.table("one message beside delayed ones", ["request", "none ms", f"{_DELAYED:,} ms"], delayed),
        report.table("targets", targets.HEAD, verdicts),
    ]
    return "\n".join(tables)


def _server_can_sync() -> bool:
    program = which("nats-server") or "/usr/sbin/nats-server"
    version = subprocess.run([program, "-v"], capture_output=True, text=True, check=True).stdout.rpartition(" v")[2]
    return tuple(map(int, version.split(".")[:2])) >= (2, 10)


async def _compare(record: StoreRun, address: str, urls: list[str], pids: list[int], arguments: argparse.Namespace) -> None:
    import nats  # noqa: PLC0415 - an extra

    count = arguments.messages
    async with majula.connect(address) as client, await nats.connect(urls) as plain:
        store = client.store("bench")
        stream = plain.jetstream(timeout=_TIMEOUT_S)
        await stream.add_stream(name="plain", subjects=["plain.>"])
        systems = {
            PLAIN: partial(append_all, lambda id: stream.publish("plain.t", _PAYLOAD, headers={"Nats-Msg-Id": id})),
            MAJULA: partial(append_all, lambda id: store.append("t", _PAYLOAD)),  # it draws a random id
        }
        for first in range(0, arguments.rounds * count, count):
            for system, append in systems.items():
                before_s = machine.cpu_s(pids) + time.process_time()
                await append(range(first, first + count))
                spent_s = machine.cpu_s(pids) + time.process_time() - before_s
                record.cpu_us.setdefault(system, []).append(spent_s / count * 1e6)


async def _appends_per_s(address: str) -> float:
    async with majula.connect(address) as client:
        store = client.store("bench")
        await store.append("t", _PAYLOAD)  # the first one opens the file
        began = time.perf_counter()
        await append_all(lambda id: store.append("t", _PAYLOAD), range(_TURN_APPENDS))
        return _TURN_APPENDS / (time.perf_counter() - began)


async def _fetch_from_backlogs(address: str, pids: list[int]) -> list[Backlog]:
    backlogs = []
    appended = 0
    for fetched, backlog in enumerate(_BACKLOGS):
        total = backlog + fetched * _FETCHES * _BATCH
        await _fill_backlog(address, appended, total)
        appended = total
        fetch_ms, settle_ms = await _fetch_and_settle_ms(address, _FETCHES)
        backlogs.append(Backlog(backlog, fetch_ms, settle_ms, machine.pss_mb(pids)))
    return backlogs


async def _fill_backlog(address: str, appended: int, total: int) -> None:
    """Append to a queue that has got `appended` messages so far, until it has got `total`."""
    async with majula.connect(address) as client:
        store = client.store("backlog")

        async def fill(firsts: range) -> None:
            for first in firsts:
                await store.append_many(majula.NewMessage("t", _PAYLOAD, id=f"{at:09}") for at in range(first, first + _FILL))

        firsts = range(appended, total, _FILL)
        await asyncio.gather(*(fill(firsts[share::8]) for share in range(8)))


async def _fetch_and_settle_ms(address: str, fetches: int) -> tuple[float, float]:
    """The median times to fetch a batch, and to settle it."""
    async with majula.connect(address) as client:
        store = client.store("backlog")
        fetch_s = []
        settle_s = []
        for _ in range(fetches):
            began = time.perf_counter()
            messages = await store.fetch("reader", limit=_BATCH)
            fetch_s.append(time.perf_counter() - began)
            assert len(messages) == _BATCH
            await store.settle("reader", messages)
            settle_s.append(time.perf_counter() - began - fetch_s[-1])
        return statistics.median(fetch_s) * 1e3, statistics.median(settle_s) * 1e3


async def _work_beside_delayed(record: StoreRun, address: str) -> None:
    async with majula.connect(address) as client:
        stores = client.store("plain"), client.store("delayed")

        def delayed() -> majula.NewMessage:
            return majula.NewMessage("t", _PAYLOAD, delay_s=random.uniform(3_600, 86_400))

        async def fill(batches: int) -> None:
            for _ in range(batches):
                await stores[1].append_many((delayed() for _ in range(_FILL)), timeout_s=_TIMEOUT_S)

        await asyncio.gather(*(fill(_DELAYED // _FILL // 8) for _ in range(8)))
        spent_s: dict[str, tuple[list[float], list[float]]] = defaultdict(lambda: ([], []))
        for _ in range(_SINGLES):
            for side, store in enumerate(stores):
                began = time.perf_counter()
                await store.append("t", _PAYLOAD)
                appended = time.perf_counter()
                messages = await store.fetch("reader", limit=_BATCH)
                fetched = time.perf_counter()
                assert len(messages) == 1
                await store.settle("reader", messages)
                spent_s["append"][side].append(appended - began)
                spent_s["fetch"][side].append(fetched - appended)
        record.beside_delayed_ms = {name: [statistics.median(side) * 1e3 for side in sides] for name, sides in spent_s.items()}
