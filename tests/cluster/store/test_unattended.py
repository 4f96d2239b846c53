"""The warning `queue_unattended` on both engines, with two seconds in place of five minutes.

To show that a queue gets no warning, a test waits until another one has been found unattended several times.
"""

from __future__ import annotations

import asyncio

import pytest

from majula import NewMessage
from tests.cluster.rigs.findings_rig import Stage, until_passes
from tests.cluster.telemetry.findings_of_stores import MISSES_WORKERS
from tests.nats_servers import NatsServers
from tests.waiting import TIMEOUT_S

DAY_S = 86_400


@pytest.fixture
async def stage(tmp_path):
    async with Stage(tmp_path) as made:
        yield made


async def start(stage, engine, names, *, nodes="a"):
    """A client of each node. All have these queues, and `witness`."""
    queue = {"engine": engine, "ack_s": 3, "attempts": 0, "max_bytes": "1 MiB"}
    settings = {"environment": MISSES_WORKERS}
    if engine == "nats":
        queue["replicas"] = 1
        settings["nats"] = {"servers": stage.enter_context(NatsServers(stage.folder, jetstream=True)).urls, "site": "a"}
    settings["stores"] = [{"name": "witness"}, *({"name": name, **queue} for name in names)]
    started = [stage.node(name, **settings) for name in nodes]
    await stage.start(*started)
    clients = [await node.connect() for node in started]
    for client in clients:
        for name in names:
            await client.store(name).peek(timeout_s=TIMEOUT_S)
    return clients


async def unattended(client):
    """How many jobs the warning of each queue names."""
    lines = (await client.stores()).stores
    return {line.name: int(one.text.split()[0]) for line in lines for one in line.findings if one.code == "queue_unattended"}


async def shows(client, expected):
    assert await unattended(client) == expected


async def stays_clean(client):
    async def warns_of_witness():
        found = await unattended(client)
        if found.keys() - {"witness"}:
            pytest.fail(f"a false warning: {found}")
        assert found

    for _ in range(4):
        await client.store("witness").append("job", 1)
        await until_passes(warns_of_witness)
        await client.purge_store("witness")
        await shows(client, {})


async def append_and_return(store, how, *delays_s):
    await store.append_many([NewMessage("job", delay_s) for delay_s in delays_s])
    for _ in delays_s:
        (job,) = await store.fetch("workers", wait_s=5)
        await store.settle("workers", [job], how, delay_s=job.payload)


@pytest.mark.parametrize("engine", ["sqlite", "nats"])
async def test_due_jobs_without_work_are_a_warning_until_a_worker_comes(stage, engine):
    names = ("new", "left", "lapsed", "retried")
    (client,) = await start(stage, engine, names)
    new, left, lapsed, retried = map(client.store, names)
    await new.append_many([NewMessage("job", 1)] * 3)
    await left.fetch("workers")
    await left.append_many([NewMessage("job", 1)] * 2)
    await lapsed.append("job", 1)
    await lapsed.fetch("workers", wait_s=5)
    await append_and_return(retried, "retry", DAY_S, 1)
    await until_passes(shows, client, {"new": 3, "left": 2, "lapsed": 1, "retried": 1})
    for store in (new, left, lapsed, retried):
        await store.consume("workers", lambda _: None)
    await until_passes(shows, client, {})


@pytest.mark.parametrize(("engine", "nodes"), [("sqlite", "a"), ("nats", "a"), ("nats", "ab")])
async def test_long_job_idle_worker_and_jobs_that_are_not_due_are_no_warning(stage, engine, nodes):
    """With two nodes, all work passes through the second one, and they share no mesh."""
    clients = await start(stage, engine, ("long", "idle", "postponed"), nodes=nodes)
    long, idle, postponed = map(clients[-1].store, ("long", "idle", "postponed"))
    await long.consume("workers", lambda _: asyncio.sleep(DAY_S))
    await long.append_many([NewMessage("job", 1)] * 3)
    await idle.consume("workers", lambda _: None)
    await append_and_return(postponed, "postpone", DAY_S)
    if engine == "sqlite":
        await postponed.append("job", 1, delay_s=DAY_S)
    await stays_clean(clients[0])


async def test_node_without_workers_warns_when_those_of_another_node_have_stopped(stage):
    watching, working = await start(stage, "nats", ["jobs"], nodes="ab")
    jobs = working.store("jobs")
    await jobs.append_many([NewMessage("job", 1)] * 3)
    await jobs.settle("workers", await jobs.fetch("workers", wait_s=5))
    await until_passes(shows, watching, {"jobs": 2})
    await jobs.consume("workers", lambda _: asyncio.sleep(DAY_S))
    await until_passes(shows, watching, {})
