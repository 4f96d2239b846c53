"""Sick workers of each kind at the node `home`, beside a healthy one at `vps`, which has the queue."""

from __future__ import annotations

import asyncio
import os
import re
import sys
from contextlib import asynccontextmanager

import aiohttp
import pytest
import pytest_asyncio

from majula import NewMessage
from majula.testing import Mesh
from tests import child_jobs
from tests.cluster.rigs.findings_rig import cancel
from tests.cluster.rigs.mesh_rig import PATIENT
from tests.cluster.rigs.store_rig import take
from tests.releases import release_tree
from tests.waiting import until

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="module")]

JOBS = 10
RELEASED = """
import asyncio, sys, majula
assert not hasattr(majula, "RetryLater")
async def main():
    async with majula.connect(sys.argv[1]) as client:
        await client.store(sys.argv[2]).consume("workers", lambda _: 1 / 0, backoff_s=0)
        await client.run_until_stopped()
majula.run(main())
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh():
    async with Mesh(["vps", "home"], extra=PATIENT) as started:
        yield started


@asynccontextmanager
async def child_processes(node, name):
    client = await node.connect(client_id="resizer")
    worker = await client.store(name).consume("workers", child_jobs.handle, processes=True, backoff_s=0)
    yield "resizer at home"
    await worker.stop()


@asynccontextmanager
async def released_program(node, name):
    environment = os.environ | {"PYTHONPATH": str(release_tree("0.3.0"))}
    process = await asyncio.create_subprocess_exec(sys.executable, "-c", RELEASED, node.address(), name, env=environment, cwd="/")
    try:
        yield "client-[0-9a-f]+ at home"
    finally:
        process.kill()
        await process.wait()


@asynccontextmanager
async def plain_http(node, name):
    """It gives no name, and opens a connection for each request."""
    token = await (await node.connect()).create_token(["*:*"])

    async def post(verb, **body):
        url = f"{node.url()}/majula/v1/stores/{name}/{verb}"
        headers = {"Authorization": f"Bearer {token.secret}"}
        async with aiohttp.request("POST", url, json={"consumer": "workers", **body}, headers=headers) as response:
            return await response.json(content_type=None)

    async def work():
        while True:
            for job in (await post("fetch", wait_s=10))["messages"]:
                await post("settle", receipts=[job["receipt"]], how="retry")

    working = asyncio.create_task(work())
    try:
        yield r"http-\* from 127\.0\.0\.1 at home"
    finally:
        await cancel(working)


@pytest.mark.parametrize("sick_worker", [child_processes, released_program, plain_http])
async def test_sick_worker_buries_no_job_until_it_is_alone_and_then_under_its_name(mesh, sick_worker):
    vps, home = mesh.nodes.values()
    name = sick_worker.__name__
    client = await vps.connect()
    queue = await client.create_store(name, attempts=2, ack_s=3_600)
    await (await home.connect()).store(name).peek()  # it returns when that node knows the store
    await queue.append_many([NewMessage("bug", {})] * (JOBS + 1))
    held = await take(queue, 1, "workers")  # the test is the healthy worker, and is busy
    async with sick_worker(home, name) as label:
        await until(lambda: queue.peek(limit=99), lambda jobs: sum(job.due_at > 0 for job in jobs) == JOBS)
        await queue.settle("workers", held + await take(queue, JOBS, "workers"))
        last = await queue.append("bug", {})
        (letter,) = await take(client.store(f"{name}-dead"), 1)
    assert letter.headers["Majula-Sequence"] == str(last)
    assert re.fullmatch(label, letter.headers["Majula-Worker"])
