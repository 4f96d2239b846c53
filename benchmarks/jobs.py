"""What do a deploy, a restart of the store's node and a crash do to jobs? A part of `python -m benchmarks store`.

Two worker processes end by `run_until_stopped`, and have eight slots for each of two queues. The busy queue has a backlog of
short jobs, and four long ones that outlast the event. The other queue gets two short mails a second. `Scale` has the times, and
`jobs_ledger.Figures` defines what is measured. There are three events:

- deploy: Both workers get SIGTERM, and two new ones start at once. After their drain, the old ones hand the long jobs back.
- restart: The store's node stops gracefully, and stays away for longer than a lease.
- kill: One worker gets SIGKILL, and a new one starts at once.

Times count from the signal, or from the command that starts the node again. After each event the queues run empty, so that each
job belongs to one event. Each variant is a process: `python -m benchmarks.jobs ENGINE PLACE`.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import random
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack
from typing import NamedTuple

import msgspec

import majula
from benchmarks import linked_nodes, node, report, targets
from benchmarks.jobs_ledger import Event, Figures, Kind, Ledger, Run
from benchmarks.jobs_worker import BUSY, HOLD, LEDGER, MAILS, SLOTS
from benchmarks.linked_nodes import Dial
from benchmarks.scope import Scope, interrupt_on_signals, python, wait_until
from majula.api.sdk.subscription import DRAIN_S

ENGINES = ("sqlite", "nats")
PLACES = {"same": [], "dialing": [Dial(1, 0)], "dialed": [Dial(0, 1)]}
"""The node of the workers: the store's, one that dials it, or one that it dials."""
DEPLOY = "deploy"
RESTART = "restart"
KILL = "kill"
LONG_JOBS = 4

_MAIL_S = 0.01
_FEED_S = 0.5
_STAGGER_S = 8.0  # or all variants would start their processes at the same moment
_TIMEOUT_S = 120.0
_VARIANT_S = 1_200.0


class Scale(NamedTuple):
    """before_s, after_s: how long the rate is watched; the latter outlasts a drain and a lease. ack_s: None is the default."""

    before_s: float = 10.0
    after_s: float = 75.0
    away_s: float = 40.0
    job_s: float = 1.0
    backlog: int = 200
    drain_s: float = DRAIN_S
    ack_s: float | None = None


def measure_all(pinned_cores: frozenset[int] | None) -> dict[str, dict[str, Figures]]:
    """The figures by variant and event. The variants run side by side."""
    with Scope(pinned_cores=pinned_cores, grace_s=30.0) as scope:
        variants = {}
        for engine, place in itertools.product(ENGINES, PLACES):
            variants[f"{engine}, {place} node"] = scope.worker(python(__name__, engine, place), name=f"{engine}-{place}")
            time.sleep(_STAGGER_S)
        return {name: msgspec.json.decode(one.line(_VARIANT_S), type=dict[str, Figures]) for name, one in variants.items()}


def measure(scope: Scope, engine: str, place: str, scale: Scale) -> dict[str, Figures]:
    """The figures of one variant, by event."""
    from tests.nats_servers import NatsServers  # noqa: PLC0415 - it needs the extra `test`

    settings = {"engine": engine} | ({"ack_s": scale.ack_s} if scale.ack_s else {})
    own = f"stores: {json.dumps([{'name': name, **settings} for name in (BUSY, MAILS)])}\n"
    with ExitStack() as stack:
        if engine == "nats":
            servers = stack.enter_context(NatsServers(scope.directory, 3, jetstream=True))
            own += f"nats: {{servers: {servers.urls}, site: bench}}\n"
        dials = PLACES[place]
        nodes = linked_nodes.start(scope, 1 + len(dials), dials, has_channels=bool(dials), own={0: own})
        return majula.run(_Scenario(scope, nodes[0], nodes[-1].unix, scale).play())


def render(variants: dict[str, dict[str, Figures]]) -> str:
    """A line for each variant and event, and the targets."""
    head = ["", "jobs", "lost", "repeated", "alone", "cut off", "resumed s", "mail s", "before /s", "rate back s", "node start s"]
    rows = []
    verdicts = []
    for variant, events in variants.items():
        for event, figures in events.items():
            rows.append([f"{variant}: {event}", *map(_cell, msgspec.structs.astuple(figures))])
        orderly_s = [events[event].rate_back_s for event in (DEPLOY, RESTART)]
        for title, *cells in (
            targets.JOBS_HARMED.row(sum(one.lost + one.repeated + one.alone for one in events.values())),
            targets.JOBS_RATE_BACK.row(max(Scale().after_s if back_s is None else back_s for back_s in orderly_s)),
        ):
            verdicts.append([f"{variant}: {title}", *cells])
    return "\n".join([report.table("two workers with two queues", head, rows), report.table("targets", targets.HEAD, verdicts)])


def _cell(value: float | None) -> str:
    return "-" if value is None else str(round(value, 1))


class _Scenario:
    def __init__(self, scope: Scope, store_node: node.Node, address: str, scale: Scale) -> None:
        self._scope = scope
        self._node = store_node
        self._address = address
        self._scale = scale
        self._workers: list[subprocess.Popen[bytes]] = []
        self._ledger = Ledger()
        self._read_bytes = 0
        self._ids = map(str, itertools.count())
        self._hold = scope.directory / HOLD

    async def play(self) -> dict[str, Figures]:
        (self._scope.directory / LEDGER).touch()
        async with majula.connect(self._address) as client:
            await self._wait_until_empty(client)  # the stores answer
            self._workers = [self._start_worker(), self._start_worker()]
            events = {DEPLOY: self._deploy, RESTART: self._restart, KILL: self._kill}
            return {name: await self._watch(client, cause) for name, cause in events.items()}

    async def _watch(self, client: majula.Client, cause: Callable[[], Awaitable[Event]]) -> Figures:
        self._ledger = Ledger()
        self._hold.touch()
        await self._append(client, BUSY, ["long", *["short"] * (2 * SLOTS // LONG_JOBS - 1)] * LONG_JOBS)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._feed(client))
            await self._wait_until_busy()
            await asyncio.sleep(2 * self._scale.job_s + self._scale.before_s)
            event = await cause()
            await asyncio.sleep(event.zero_at + self._scale.after_s - time.monotonic())
            until = time.monotonic()
            self._hold.unlink()
        await self._wait_until_empty(client)
        self._read_ledger()
        return self._ledger.figures(event, before_s=self._scale.before_s, until=until)

    # --- the events

    async def _deploy(self) -> Event:
        now = time.monotonic()
        old = self._workers
        for worker in old:
            worker.terminate()
        self._workers = [self._start_worker() for _ in old]
        for worker in old:
            await asyncio.to_thread(worker.wait, _TIMEOUT_S)
        return Event(now, now)

    async def _restart(self) -> Event:
        began_at = time.monotonic()
        self._node.process.terminate()
        await asyncio.to_thread(self._node.process.wait, _TIMEOUT_S)
        await asyncio.sleep(self._scale.away_s)
        zero_at = time.monotonic()
        process = self._scope.spawn(self._node.process.args, name="n0")
        await asyncio.to_thread(
            wait_until, lambda: node.is_ready(self._node.port), process, self._scope.log("n0"), timeout_s=_TIMEOUT_S, poll_s=0.05
        )
        return Event(began_at, zero_at, store_away_s=time.monotonic() - began_at)

    async def _kill(self) -> Event:
        now = time.monotonic()
        victim = max(self._workers, key=lambda worker: sum(run.worker == worker.pid for run in self._long_runs()))
        victim.kill()
        self._workers[self._workers.index(victim)] = self._start_worker()
        return Event(now, now, killed=victim.pid)

    def _start_worker(self) -> subprocess.Popen[bytes]:
        command = python("benchmarks.jobs_worker", self._address, str(self._scope.directory), str(self._scale.drain_s))
        return self._scope.spawn(command, name="workers")

    # --- the load

    async def _feed(self, client: majula.Client) -> None:
        while self._hold.exists():
            await self._append(client, MAILS, ["mail"])
            self._read_ledger()
            missing = self._scale.backlog - len(self._ledger.appended_at) + len(self._ledger.finished)
            if missing > 0:
                await self._append(client, BUSY, ["short"] * missing)
            await asyncio.sleep(_FEED_S)

    async def _append(self, client: majula.Client, store: str, kinds: Sequence[Kind]) -> None:
        mean_s = _MAIL_S if store == MAILS else self._scale.job_s
        jobs = [majula.NewMessage(kind, mean_s * random.uniform(0.8, 1.2), id=next(self._ids)) for kind in kinds]
        self._ledger.appended_at |= {job.id: time.monotonic() for job in jobs}
        await client.store(store).append_many(jobs, timeout_s=_TIMEOUT_S)

    def _read_ledger(self) -> None:
        with (self._scope.directory / LEDGER).open("rb") as file:
            file.seek(self._read_bytes)
            *lines, _unfinished = file.read().split(b"\n")
        for line in lines:
            self._ledger.add(msgspec.json.decode(line, type=Run))
            self._read_bytes += len(line) + 1

    def _long_runs(self) -> list[Run]:
        return [run for run in self._ledger.begun if run.kind == "long"]

    async def _wait_until_busy(self) -> None:
        """Until all long jobs run, and each worker has finished a short one."""
        idle = {worker.pid for worker in self._workers}
        async with asyncio.timeout(_TIMEOUT_S):
            while idle or len(self._long_runs()) < LONG_JOBS:
                await asyncio.sleep(_FEED_S)
                idle -= {run.worker for run in self._ledger.finished if run.kind == "short"}

    async def _wait_until_empty(self, client: majula.Client) -> None:
        async with asyncio.timeout(_TIMEOUT_S):
            for name in (BUSY, MAILS):
                while await client.store(name).peek(limit=1, timeout_s=_TIMEOUT_S):
                    await asyncio.sleep(_FEED_S)


if __name__ == "__main__":
    interrupt_on_signals()
    with Scope() as own_scope:
        measured = measure(own_scope, sys.argv[1], sys.argv[2], Scale())
    print(msgspec.json.encode(measured).decode())
