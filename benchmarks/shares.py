"""Do new jobs run beside jobs that keep postponing themselves? A part of `python -m benchmarks store`.

A queue has 100 jobs that always raise `RetryLater`, and 5,000 new ones behind them. Each job takes 10 ms, and a worker has four
slots, so one round of the 100 takes a quarter of a second. The figure is the share of the new jobs in the 1,000 deliveries after
the second round, on both engines and with three pauses.
"""

from __future__ import annotations

import asyncio

import majula
from benchmarks import node, report
from benchmarks.scope import Scope

_POSTPONING = 100
_NEW = 5_000
_COUNTED = 1_000
_JOB_S = 0.01
_SLOTS = 4
_PAUSES_S = (0.0, 0.1, 1.0)
_BATCH = 250


def measure(pinned_cores: int) -> dict[str, list[float]]:
    """The share of new jobs at each pause, by engine."""
    from tests.nats_servers import NatsServers  # noqa: PLC0415 - it needs the extra `test`

    with Scope(pinned_cores=pinned_cores) as scope, NatsServers(scope.directory, jetstream=True) as servers:
        stores = "[{name: sqlite}, {name: nats, engine: nats, replicas: 1, max_bytes: 16 MiB}]"
        started = node.start(scope, more=f"nats: {{servers: {servers.urls}, site: bench}}\nstores: {stores}\n")
        return {name: [majula.run(_share(started.unix, name, pause_s)) for pause_s in _PAUSES_S] for name in ("sqlite", "nats")}


async def _share(address: str, name: str, pause_s: float) -> float:
    topics: list[str] = []
    has_enough = asyncio.Event()

    async def work(job: majula.StoredMessage) -> None:
        topics.append(job.topic)
        if len(topics) >= 2 * _POSTPONING + _COUNTED:
            has_enough.set()
        await asyncio.sleep(_JOB_S)
        if job.topic == "postponing":
            raise majula.RetryLater(pause_s)

    async with majula.connect(address) as client:
        queue = client.store(name)
        await queue.append_many([majula.NewMessage("postponing")] * _POSTPONING)
        for _ in range(_NEW // _BATCH):
            await queue.append_many([majula.NewMessage("new")] * _BATCH)
        worker = await queue.consume("workers", work, concurrency=_SLOTS)
        await has_enough.wait()
        await worker.drain()
        await queue.forget("workers")
        await client.purge_store(name)
    return topics[2 * _POSTPONING :][:_COUNTED].count("new") / _COUNTED


def render(shares: dict[str, list[float]]) -> str:
    head = ["engine", *(f"RetryLater({pause_s:g})" for pause_s in _PAUSES_S)]
    rows = [[engine, *(f"{share:.0%}" for share in found)] for engine, found in shares.items()]
    return report.table("share of new jobs beside 100 that postpone themselves", head, rows)
