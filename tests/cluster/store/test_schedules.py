"""Schedules on a real node, whose wall clock the test sets."""

from __future__ import annotations

import asyncio
import json
import time
from contextlib import AsyncExitStack

import pytest

from majula.testing import Node
from tests.cluster.rigs.store_rig import command, take
from tests.nats_servers import NatsServers
from tests.releases import release_tree
from tests.unit.store.rig import at
from tests.waiting import POLL_S, TIMEOUT_S
from tests.wall_clock import Clock, library

pytestmark = pytest.mark.skipif(not library(), reason="needs libfaketime: apt-get install faketime")

STORES = """\
processes: compact
stores:
  - name: jobs
    schedules: [{name: invoices, cron: "0 3 * * *", timezone: Europe/Oslo, topic: invoices.send, payload: {days: [1, null]}}]
"""


class Calendar(Clock):
    def show(self, text):
        self.set(round(at(f"{text}+01:00") - time.time()))


@pytest.fixture
def clock(tmp_path):
    calendar = Calendar(tmp_path / "clock")
    calendar.show("2031-01-01T12:00")
    return calendar


async def next_times(node):
    """The store has added all that is due when it answers."""
    client = await node.connect()
    (line,) = [line for line in (await client.stores()).stores if line.name == "jobs"]
    return {schedule.name: schedule.next_time[:16] for schedule in line.schedules}


async def days_of_jobs(node):
    await next_times(node)
    return [job.headers["Majula-Due"][:10] for job in await (await node.connect()).store("jobs").peek()]


async def test_worker_gets_the_job_at_its_time_and_the_list_shows_the_next_one(clock):
    async with Node(extra=STORES, environment=clock.environment) as node:
        due = "2031-01-02T03:00:00+01:00"
        assert f"invoices.send  {due}" in (await command(node, "store", "list")).output
        clock.show("2031-01-02T02:59:58")
        (job,) = await take((await node.connect()).store("jobs"), 1)
        assert (job.topic, job.payload, job.id, job.source_node) == (
            "invoices.send",
            {"days": [1, None]},
            f"invoices@{due}",
            "n1",
        )
        assert job.headers == {"Majula-Schedule": "invoices", "Majula-Due": due}
        listed = json.loads((await command(node, "store", "list", "--json")).output)
        assert listed["stores"][0]["schedules"][0]["next_time"] == "2031-01-03T03:00:00+01:00"


async def test_each_due_time_has_one_job_across_kills_downtime_and_clock_steps(clock):
    async with Node(extra=STORES, environment=clock.environment) as node:
        await next_times(node)
        clock.show("2031-01-02T03:00:01")
        assert await days_of_jobs(node) == ["2031-01-02"]
        await node.stop()
        clock.show("2031-01-02T04:00")  # the id of the job no longer counts
        await node.start()
        await node.wait_ready()
        assert await days_of_jobs(node) == ["2031-01-02"]
        for moment in ("2031-01-02T02:00", "2031-01-02T03:30", "2099-01-01T12:00", "2031-01-02T12:00"):
            clock.show(moment)
            await next_times(node)
        await node.stop()
        clock.show("2031-01-09T12:00")
        await node.start()
        await node.wait_ready()
        assert await days_of_jobs(node) == ["2031-01-02", "2099-01-01", "2031-01-09"]


async def test_schedules_change_while_the_node_runs_and_a_full_queue_is_in_the_status(clock):
    async with Node(extra=STORES, environment=clock.environment) as node:
        changes = ("max_bytes=1024", "schedules.invoices.cron=0 9 * * *", "schedules.b={name: b, cron: '@yearly', topic: b}")
        result = await command(node, "config", "apply", *(f"--set=stores.jobs.{change}" for change in changes))
        assert result.exit_code == 0, result.output
        assert (await command(node, "store", "create", "other")).exit_code == 0
        await node.wait_ready()
        client = await node.connect()
        await client.store("jobs").append("large", bytes(850))
        assert await next_times(node) == {"invoices": "2031-01-02T09:00", "b": "2032-01-01T00:00"}
        clock.show("2031-01-02T09:30")
        assert (
            "jobs: the job of the schedule invoices waits: the queue jobs is full"
            in (await command(node, "store", "list")).output
        )
        await client.purge_store("jobs")
        assert await days_of_jobs(node) == ["2031-01-02"]


@pytest.mark.parametrize("release", ["", "0.4.0"])
async def test_workers_of_a_new_release_update_their_schedules_once_and_keep_those_of_the_operator(clock, release):
    by_hand = "      - {name: manual, cron: '@yearly', topic: t, payload: {token: abc}}  # by the operator\n"
    extra = f"processes: compact\nstores:\n  - name: jobs\n    schedules:\n{by_hand}"
    environment = clock.environment | ({"PYTHONPATH": str(release_tree(release))} if release else {})
    invoices = {"name": "invoices", "cron": "0 3 * * *", "timezone": "Europe/Oslo", "topic": "t"}

    async def start_worker(payload):
        worker = await node.connect()
        await worker.create_store("jobs", schedules=[invoices | {"payload": payload}], update_schedules=True)

    async with Node(extra=extra, environment=environment) as node:
        client = await node.connect()
        await start_worker({"days": 1, "dropped": True})
        await next_times(node)
        clock.show("2031-01-02T03:00:01")
        await next_times(node)
        before = (await client.config()).revision
        for _ in range(2):
            await asyncio.gather(*(start_worker({"days": 2, "password": "p"}) for _ in range(10)))
            assert (await client.config()).revision == before + 1
        assert list(await next_times(node)) == ["manual", "invoices"]
        clock.show("2031-01-03T03:00:01")
        assert await days_of_jobs(node) == ["2031-01-02", "2031-01-03"]
        assert (await client.store("jobs").peek())[1].payload == {"days": 2, "password": "p"}
        assert by_hand in await asyncio.to_thread(node.config.read_text)


def replica(servers, clock, node_id, *, site="shop", queue="timer"):
    entry = "cron: '0 3 * * *', topic: t"
    schedules = f"[{{name: once, {entry}, shared: true}}, {{name: each, {entry}, shared: false}}, {{name: unsaid, {entry}}}]"
    extra = f"""\
processes: single
nats: {{servers: {servers.urls}, site: {site}}}
stores:
  - {{name: jobs, engine: nats, replicas: 1, max_bytes: 1 MiB, attempts: 0}}
  - {{name: {queue}, local: true, forward: jobs, attempts: 0, schedules: {schedules}}}
"""
    return Node(node_id=node_id, extra=extra, environment=clock.environment)


async def forwarded_by(nodes):
    """The jobs in the stream, after each node has added and forwarded what is due."""
    for node in nodes:
        client = await node.connect()
        async with asyncio.timeout(TIMEOUT_S):
            while [line.messages for line in (await client.stores()).stores if line.schedules] != [0]:
                await asyncio.sleep(POLL_S)
    return await client.store("jobs").peek(limit=100)


async def test_three_replicas_add_one_job_of_a_shared_schedule_and_warn_of_one_without_the_key(tmp_path, clock):
    with NatsServers(tmp_path, jetstream=True) as servers:
        async with AsyncExitStack() as stack:
            nodes = [await stack.enter_async_context(replica(servers, clock, name)) for name in "abc"]
            assert await forwarded_by(nodes) == []
            id, headers = "once@2031-01-02T03:00:00Z", {"Majula-Schedule": "once", "Majula-Due": "2031-01-02T03:00:00Z"}
            client = await nodes[0].connect()
            for store in ("timer", "jobs"):  # as a handler would that passes its job on
                await client.store(store).append("copy", None, headers=headers, id=id)
            clock.show("2031-01-02T04:00:01")
            jobs = await forwarded_by(nodes)
            scheduled = sorted(job.headers["Majula-Schedule"] for job in jobs if job.topic == "t")
            assert (scheduled, len(jobs)) == (["each"] * 3 + ["once"] + ["unsaid"] * 3, 9)
            assert [job.topic for job in jobs if job.id == id] == ["copy", "t"]
            (warning,) = [said["reason"] for said in nodes[0].said("config.warning") if "shared" in said["reason"]]
            assert "for the schedule 'unsaid': set 'shared: true'" in warning
            assert (await command(nodes[0], "status")).exit_code == 0


async def test_shared_schedules_of_one_name_in_another_site_or_queue_add_their_own_jobs(tmp_path, clock):
    with NatsServers(tmp_path, jetstream=True) as servers:
        async with AsyncExitStack() as stack:
            places = {"a": {}, "b": {"site": "depot"}, "c": {"queue": "other"}}
            nodes = [await stack.enter_async_context(replica(servers, clock, name, **place)) for name, place in places.items()]
            assert await forwarded_by(nodes) == []
            clock.show("2031-01-02T04:00:01")
            assert [job.headers["Majula-Schedule"] for job in await forwarded_by(nodes)].count("once") == 3
