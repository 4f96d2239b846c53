"""Workers with `processes=True`, and broken ones, as whole programs at a real store."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path

import psutil
import pytest

import majula
import majula.sync
from majula import NewMessage
from majula.testing import SyncNode
from tests import child_jobs
from tests.unit.sdk.handlers import meeting
from tests.waiting import POLL_S, TIMEOUT_S, until

ROOT = Path(child_jobs.__file__).parent.parent
GOOD_JOBS = 200
STORES = {"mixed": {"attempts": 2}, "held": {"ack_s": 1}, "pool": {"attempts": 2}}
STORES |= {name: {} for name in ("async", "sync", "service", "killed", "unguarded", "unclosed")}
STORES |= {name: {} for name in ("late", "twice", "left", "leaky", "green")}

OWN_POOL = """
import sys, majula
from concurrent.futures import ProcessPoolExecutor
from tests.child_jobs import handle
with ProcessPoolExecutor(1) as pool, majula.sync.connect(sys.argv[1]) as client:
    client.store("pool").consume("workers", lambda message: pool.submit(handle, message), backoff_s=600)
    client.run_until_stopped()
"""

UNGUARDED = """
import sys, majula
def handle(message): pass
with majula.sync.connect(sys.argv[1]) as client:
    client.store("unguarded").consume("workers", handle, processes=True)
"""

UNCLOSED = """
import sys, majula
from majula.api.sdk import children
from tests.child_jobs import handle
children.DRAIN_S = 0.1
majula.sync.connect(sys.argv[1]).store(sys.argv[2]).consume("workers", handle, processes=True)
sys.stdin.readline()
"""

GREEN = """
from gevent import monkey; monkey.patch_all()
import sys, time, majula
def convert(message):
    try:
        time.sleep(3600)
    finally:
        print("cleaned")
if __name__ == "__main__":
    with majula.sync.connect(sys.argv[1]) as client:
        client.store("green").consume("workers", convert, processes=True, handler_timeout_s=1, jobs_per_child=1)
        client.run_until_stopped()
"""

FORKING = """
import os, sys, majula
from tests.child_jobs import handle
client = majula.sync.connect(sys.argv[1])
client.store("killed").consume("workers", handle, processes=True)
if os.fork():
    print("forked", flush=True)
sys.stdin.readline()
"""


@pytest.fixture(scope="module")
def node():
    stores = [{"name": name, "attempts": 1, "ack_s": 600} | settings for name, settings in STORES.items()]
    with SyncNode(extra=f"processes: compact\nstores: {json.dumps(stores)}") as started:
        yield started


@pytest.fixture
async def client(node):
    async with majula.connect(node.address()) as connected:
        yield connected


@asynccontextmanager
async def running(*arguments):
    """A Python program in a group of its own."""
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), asyncio.subprocess.PIPE)
    process = await asyncio.create_subprocess_exec(sys.executable, *arguments, cwd=ROOT, start_new_session=True, **pipes)
    try:
        yield process
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.communicate()


async def until_empty(store):
    async with asyncio.timeout(3 * TIMEOUT_S):
        while await store.peek(limit=1):
            await asyncio.sleep(10 * POLL_S)


async def dead_letters(client, name):
    return {letter.topic: letter.headers["Majula-Error"] for letter in await client.store(f"{name}-dead").peek()}


async def test_good_jobs_run_once_beside_ones_that_hang_crash_and_hold_the_interpreter_lock(node, client, tmp_path):
    ledger = tmp_path / "ledger"
    overdue = "TimeoutError: the handler has not returned within its handler_timeout_s of 3 s"
    reasons = {
        "hang": f"{overdue} at {child_jobs.__file__}:{child_jobs.hang.__code__.co_firstlineno + 2} in hang",
        "hold_lock": f"{overdue} at {child_jobs.__file__}:{child_jobs.hold_lock.__code__.co_firstlineno + 1} in hold_lock",
        "killed": "ChildDied: the job's process was killed by SIGKILL, perhaps for lack of memory",
        "segfault": "ChildDied: the job's process was killed by SIGSEGV",
        "bug": f"KeyError: 'email' at {child_jobs.__file__}:{child_jobs.bug.__code__.co_firstlineno + 1} in bug",
    }
    messages = [NewMessage("good", [str(ledger), number]) for number in range(GOOD_JOBS)]
    for at, topic in enumerate(reasons):
        messages.insert(at * 40, NewMessage(topic, {}))
    await client.store("mixed").append_many(messages)
    with await asyncio.to_thread(majula.sync.connect, node.address(), threads=1) as blocking:
        options = {"concurrency": 4, "processes": True, "handler_timeout_s": 3, "backoff_s": 0}
        await asyncio.to_thread(blocking.store("mixed").consume, "workers", child_jobs.handle, **options)
        await until_empty(client.store("mixed"))
    assert sorted(map(int, ledger.read_text().split())) == list(range(GOOD_JOBS))
    assert await dead_letters(client, "mixed") == reasons


async def test_a_job_that_holds_the_interpreter_lock_keeps_its_lease(client):
    store = client.store("held")
    await store.consume("workers", child_jobs.handle, processes=True)
    await store.append("hold_lock", 4)
    while not any(one.unsettled for line in (await client.stores()).stores if line.name == "held" for one in line.consumers):
        await asyncio.sleep(POLL_S)
    assert await store.fetch("workers", wait_s=2.5) == []
    await until_empty(store)
    assert await dead_letters(client, "held") == {}


@pytest.mark.parametrize(("name", "number"), [("async", signal.SIGINT), ("sync", signal.SIGTERM), ("service", signal.SIGTERM)])
async def test_a_signal_to_all_processes_drains_the_worker_and_spends_no_attempt(node, client, name, number):
    async with meeting() as (port, meet), running("-m", "tests.child_jobs", node.address(), name, name) as worker:
        await client.store(name).append("wait_for_test", port)
        *_, writer = await meet()
        below = psutil.Process(worker.pid).children()
        os.killpg(worker.pid, number)
        if name == "service":  # as systemd does
            for process in below:
                process.send_signal(number)
        writer.close()
        assert (await worker.communicate(), worker.returncode) == ((b"ready\n", b""), 0)
    assert (await client.store(name).peek(), await dead_letters(client, name)) == ([], {})


@pytest.mark.parametrize("name", ["late", "twice"])
async def test_a_job_that_a_drain_cuts_off_cleans_up_and_is_neither_done_nor_failed(node, client, name):
    store, kind = client.store(name), "hasty" if name == "late" else "async"
    async with meeting() as (port, meet), running("-m", "tests.child_jobs", node.address(), name, kind) as worker:
        await store.append("clean_up", [port, "return"])
        await meet()
        worker.send_signal(signal.SIGTERM)
        if name == "twice":
            worker.send_signal(signal.SIGINT)
        *_, cleaning = await meet()
        cleaning.close()
        await worker.communicate()
    (job,) = await store.fetch("workers", wait_s=TIMEOUT_S / 2)
    assert job.failures == 0


async def test_a_job_that_the_end_of_its_program_cuts_off_cleans_up_and_is_neither_done_nor_failed(node, client):
    async with meeting() as (port, meet), running("-c", UNCLOSED, node.address(), "left") as worker:
        await client.store("left").append("clean_up", [port, "return"])
        await meet()
        worker.stdin.close()
        *_, cleaning = await meet()
        cleaning.close()
        assert await worker.wait() == 0
    (job,) = await client.store("left").fetch("workers", wait_s=TIMEOUT_S / 2)
    assert job.failures == 0


async def test_an_overdue_job_under_gevent_cleans_up_and_its_line_is_named(node, client, tmp_path):
    (tmp_path / "worker.py").write_text(GREEN)
    async with running(tmp_path / "worker.py", node.address()) as worker:
        await client.store("green").append("convert", 1)
        assert await worker.stdout.readline() == b"cleaned\n"
        await until_empty(client.store("green"))
    assert (await dead_letters(client, "green"))["convert"].endswith("worker.py:6 in convert")


async def test_short_jobs_run_once_while_their_children_are_replaced(node, client, tmp_path):
    ledger, starts = tmp_path / "ledger", tmp_path / "starts"
    await client.store("leaky").append_many(NewMessage("good", [str(ledger), number]) for number in range(GOOD_JOBS))
    with await asyncio.to_thread(majula.sync.connect, node.address()) as blocking:
        options = {"concurrency": 2, "processes": True, "jobs_per_child": 40, "initializer": partial(child_jobs.note, starts)}
        await asyncio.to_thread(blocking.store("leaky").consume, "workers", child_jobs.handle, **options)
        await until_empty(client.store("leaky"))
    assert sorted(map(int, ledger.read_text().split())) == list(range(GOOD_JOBS))
    assert len(starts.read_text().split()) >= GOOD_JOBS // 40


async def test_a_child_that_holds_the_lock_ends_with_its_killed_worker_although_that_has_a_fork(node, client):
    async with meeting() as (port, meet), running("-c", FORKING, node.address()) as worker:
        await worker.stdout.readline()
        await client.store("killed").append("hold_lock_beside_program", port)
        pid, reader, _ = await meet()
        child = psutil.Process(pid)
        os.kill(worker.pid, signal.SIGKILL)
        try:
            assert await asyncio.wait_for(reader.read(), TIMEOUT_S) == b""
        finally:
            with suppress(psutil.NoSuchProcess):
                child.kill()


async def test_a_program_ends_although_its_client_is_open_and_a_job_hangs(node, client):
    async with meeting() as (port, meet), running("-c", UNCLOSED, node.address(), "unclosed") as worker:
        await client.store("unclosed").append("wait_for_test", port)
        _, reader, _ = await meet()
        await worker.communicate(b"\n")
        assert (worker.returncode, await reader.read()) == (0, b"")
    (job,) = await client.store("unclosed").fetch("workers", wait_s=TIMEOUT_S / 2)
    assert job.failures == 0


@pytest.mark.parametrize("as_file", [True, False])
async def test_a_script_without_a_main_guard_is_told_so_and_fetches_nothing(node, client, tmp_path, as_file):
    await client.store("unguarded").append("t", 1)
    (tmp_path / "worker.py").write_text(UNGUARDED)
    async with running(*([tmp_path / "worker.py"] if as_file else ["-c", UNGUARDED]), node.address()) as worker:
        _, errors = await worker.communicate()
    assert worker.returncode == 1 and b'below `if __name__ == "__main__":`' in errors.splitlines()[-1]
    assert (await client.store("unguarded").fetch("workers"))[0].attempt == 1


async def test_a_program_whose_own_pool_is_broken_ends_with_an_error_and_buries_no_job(node, client, tmp_path):
    store, ledger = client.store("pool"), tmp_path / "ledger"
    await store.append_many([NewMessage("killed"), *(NewMessage("good", [str(ledger), number]) for number in range(20))])
    async with running("-c", OWN_POOL, node.address()) as worker:
        _, errors = await worker.communicate()
    assert worker.returncode == 1 and b"Unavailable: the worker of the store pool has ended" in errors.splitlines()[-1]
    failures = []
    await store.consume("workers", lambda message: failures.append(message.failures))
    await until(lambda: len(failures) == 20)
    assert (set(failures), await dead_letters(client, "pool")) == ({0}, {})
