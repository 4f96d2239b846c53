"""A queue under a seeded mix of appends, delays, kills, drains, steps of the clock and restores, beside a ledger."""

from __future__ import annotations

import asyncio
import random
import time
from itertools import count

import pytest

import majula
from majula.testing import Node
from tests.cluster.rigs.findings_rig import until_passes
from tests.nats_servers import NatsServers
from tests.waiting import TIMEOUT_S
from tests.wall_clock import Clock, library

DAY_S = 86_400
JOBS = "processes: compact\nstores: [{name: jobs, attempts: 1, ack_s: 1, max_age_s: 1d}]"


async def stop_and_restore(node, name, backup):
    """After a kill, so that the file finds a later write-ahead log."""
    await node.stop()
    (node.data_dir / "stores" / f"{name}.sqlite3").write_bytes(backup.read_bytes())
    await node.start()


async def kill(client):
    """The end of a worker that settles nothing. `close` alone would hand its jobs back."""
    client._start_closing()
    await client.close()


class Scene:
    """Two workers are always there. A job's payload says how its handler ends: `ok`, `raises`, or `kills` its worker."""

    def __init__(self, node, client, clock, seed):
        self.node, self.client, self.clock, self.random = node, client, clock, random.Random(seed)
        self.numbers, self.workers, self.leaving = count(), [], []
        self.is_next_job_killed = False
        self.due_at = {}  # by id, of the jobs that were confirmed since the last restore
        self.ran, self.done, self.early = set(), set(), []

    async def work_until(self, condition):
        """Meanwhile, workers that have left are replaced."""
        async with asyncio.timeout(TIMEOUT_S):
            while not await condition():
                while len(self.workers) < 2:
                    client = await majula.connect(self.node.address(), timeout_s=TIMEOUT_S)
                    await client.store("jobs").consume("workers", self.handler_of(client), concurrency=8, timeout_s=TIMEOUT_S)
                    self.workers.append(client)
                await asyncio.sleep(0.01)

    def handler_of(self, client):
        async def handle(job):
            self.ran.add(job.id)
            if time.monotonic() < self.due_at.get(job.id, 0):
                self.early.append(job.id)
            if job.payload == "kills" or self.is_next_job_killed:
                self.is_next_job_killed = False
                self.dismiss(client, lambda: kill(client))
                await asyncio.Event().wait()
            await asyncio.sleep(0.01)
            if job.payload == "raises":
                raise ValueError(job.id)
            self.done.add(job.id)

        return handle

    def dismiss(self, client, how):
        if client in self.workers:  # else it is draining
            self.workers.remove(client)
        self.leaving.append((client, asyncio.create_task(how())))

    async def append(self):
        jobs = [
            majula.NewMessage(
                "job",
                self.random.choices(("ok", "raises", "kills"), (60, 3, 1))[0],
                id=str(next(self.numbers)),
                delay_s=self.random.choice((0, 0, self.random.uniform(0.1, 3))),
            )
            for _ in range(20)
        ]
        self.due_at |= {job.id: time.monotonic() + job.delay_s - 0.002 for job in jobs}
        await self.client.store("jobs").append_many(jobs, timeout_s=TIMEOUT_S)

        async def some_have_begun():
            return sum(job.id in self.ran for job in jobs) >= 3

        await self.work_until(some_have_begun)

    async def kill_worker(self):
        self.is_next_job_killed = True

    async def drain_worker(self):
        for client in self.workers[:1]:
            self.dismiss(client, client.drain)

    async def kill_node(self):
        await self.node.stop()
        await self.node.start()

    async def step_clock(self):
        self.clock.set(self.random.choice((-30, -2, 2, 30)) * DAY_S)

    async def back_up(self):
        await self.client.backup_store("jobs", self.node.folder / "backup")

    async def restore(self):
        await stop_and_restore(self.node, "jobs", self.node.folder / "backup")
        self.due_at.clear()

    async def is_empty(self):
        return not await self.client.store("jobs").peek(limit=1, timeout_s=TIMEOUT_S)


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 12))])
async def test_nothing_confirmed_since_the_restore_is_lost_nothing_runs_early_and_only_jobs_that_ran_are_dead(tmp_path, seed):
    if not library():
        pytest.skip("needs libfaketime: apt-get install faketime")
    clock = Clock(tmp_path / "clock")
    async with Node(extra=JOBS, environment=clock.environment) as node:
        scene = Scene(node, await node.connect(), clock, seed)
        faults = [scene.kill_worker, scene.drain_worker, scene.step_clock] * 3
        before, between, after = (scene.random.sample(faults, size) for size in (3, 3, 9))
        after.insert(scene.random.randrange(1, 9), scene.kill_node)
        try:
            for fault in (*before, scene.back_up, *between, scene.restore, *after):
                await scene.append()
                await fault()
            await scene.append()
            await scene.work_until(scene.is_empty)
        finally:
            await asyncio.gather(*(task for _, task in scene.leaving), return_exceptions=True)
            await asyncio.gather(*(client.close() for client in (*scene.workers, *(client for client, _ in scene.leaving))))
        dead = {letter.headers["Majula-Id"] for letter in await scene.client.store("jobs-dead").peek(limit=256)}
    assert scene.due_at.keys() - scene.done - dead == set()
    assert (scene.early, dead - scene.ran) == ([], set())
    assert dead and len(scene.due_at.keys() & scene.done) > 150


async def test_forward_loses_nothing_after_a_restore_and_repeats_nothing_that_the_backup_has(tmp_path):
    with NatsServers(tmp_path, jetstream=True) as servers:
        events = "{name: events, kind: log, engine: nats, replicas: 1, max_bytes: 1MB}"
        extra = f"nats: {{servers: {servers.urls}, site: test}}\nstores: [{{name: outbox, forward: events}}, {events}]"
        async with Node(extra=extra) as node:
            client = await node.connect()

            async def forwarded(payload, delay_s=0.0):
                await client.store("outbox").append("t", payload, delay_s=delay_s, timeout_s=TIMEOUT_S)

                async def is_empty():
                    assert not await client.store("outbox").peek()

                await until_passes(is_empty)

            await client.store("outbox").append("t", "saved", delay_s=0.5)
            await client.backup_store("outbox", tmp_path / "backup")
            await forwarded("before", delay_s=0.5)
            await stop_and_restore(node, "outbox", tmp_path / "backup")
            await forwarded("after")
            assert [one.payload for one in await client.store("events").peek(timeout_s=TIMEOUT_S)] == [
                "saved",
                "before",
                "after",
            ]
