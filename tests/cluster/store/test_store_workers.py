"""Verdicts, and workers that crash, are replaced or hang, at real stores of both engines and of the last release."""

from __future__ import annotations

import asyncio
import json
import queue
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress

import msgspec
import pytest

import majula
import majula.sync
from majula import NewMessage
from majula.errors import DeadlineExceeded, InvalidRequest, ProviderLost
from majula.testing import Node, SyncNode
from tests import child_jobs
from tests.cluster.rigs.store_rig import take
from tests.nats_servers import NatsServers
from tests.releases import release_tree
from tests.waiting import TIMEOUT_S

ENGINES = ("sqlite", "nats")
OF_EACH_ENGINE = {
    "crash-1": {"attempts": 1, "ack_s": 1},
    "crash-4": {"attempts": 4, "ack_s": 1},
    "drained": {"attempts": 1},
    "ended": {"attempts": 1},
    "finished": {},
    "lost": {"attempts": 1, "ack_s": 3600},
    "first": {"attempts": 3},
    "postponed": {"attempts": 2},
    "hopeless": {"attempts": 5},
    "endless": {"attempts": 0},
    "verdicts": {"attempts": 1},
    "released": {"attempts": 2},
}

CRASHING = """
import asyncio, os, sys, majula
async def handle(message):
    await asyncio.sleep(0.01 if message.payload == "poison" else 0.03)
    if message.payload == "poison":
        os._exit(9)
async def main():
    async with majula.connect(sys.argv[1]) as client:
        await client.store(sys.argv[2]).consume("workers", handle, concurrency=8)
        await client.run_until_stopped()
majula.run(main())
"""

HANGING = """
import sys, threading, majula.sync
with majula.sync.connect(sys.argv[1]) as client:
    never = threading.Event()
    client.store("hung").consume("workers", lambda _: never.wait(), concurrency=2, handler_timeout_s=0.05, backoff_s=0)
    sys.stdin.readline()
    client.drain()
"""

RELEASED = """
import asyncio, sys, majula
assert not hasattr(majula, "RetryLater")
async def main():
    async def handle(message):
        if message.payload == "postponed":
            await store.settle("workers", [message], "retry", error="later")
    async with majula.connect(sys.argv[1]) as client:
        store = client.store(sys.argv[2])
        await store.consume("workers", handle)
        await client.run_until_stopped()
majula.run(main())
"""


@pytest.fixture(scope="module")
def release():
    return release_tree("0.3.0")


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    common = {"replicas": 1, "max_bytes": 1 << 25, "ack_s": 600}
    stores = [
        common | {"name": f"{name}-{engine}", "engine": engine} | settings
        for name, settings in OF_EACH_ENGINE.items()
        for engine in ENGINES
    ]
    stores += [
        common | {"name": name, "attempts": 1}
        for name in ("threads", "slot", "hung", "delayed", "large", "running", "raised", "reading")
    ]
    with NatsServers(tmp_path_factory.mktemp("nats"), jetstream=True) as servers:
        extra = f"processes: compact\nnats: {{servers: {servers.urls}, site: test}}\nstores: {json.dumps(stores)}"
        with SyncNode(extra=extra, entry="limits: {message_bytes: 16MiB}") as started:
            yield started


@pytest.fixture
async def client(node):
    async with majula.connect(node.address()) as connected:
        yield connected


@asynccontextmanager
async def running(program, *arguments, **options):
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(sys.executable, "-c", program, *arguments, stdin=pipe, **options)
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.communicate()


async def first_dead_letter(client, name):
    while not (found := await client.store(f"{name}-dead").fetch("operator", wait_s=10)):
        pass
    return found[0]


@pytest.mark.parametrize("engine", ENGINES)
async def test_a_job_that_kills_its_worker_is_the_only_dead_letter(node, client, engine):
    async def restart_for_ever(name, exits):
        while True:
            async with running(CRASHING, node.address(), name) as worker:
                exits.append(await worker.wait())

    async def exits_and_dead_letters(name):
        store, exits = client.store(name), []
        await store.append_many(NewMessage("job", "poison" if at == 3 else at) for at in range(8))
        async with asyncio.TaskGroup() as tasks:
            restarting = tasks.create_task(restart_for_ever(name, exits))
            while await store.peek():
                await asyncio.sleep(0.1)
            restarting.cancel()
        return exits, [one.payload for one in await client.store(f"{name}-dead").peek()]

    async with asyncio.timeout(TIMEOUT_S):
        results = await asyncio.gather(*(exits_and_dead_letters(f"crash-{attempts}-{engine}") for attempts in (1, 4)))
    assert results == [([9] * 3, ["poison"]), ([9] * 4, ["poison"])]  # the first two crashes prove nothing


@pytest.mark.parametrize("engine", ENGINES)
async def test_workers_that_are_drained_again_and_again_run_each_job_at_its_first_attempt(node, client, engine, caplog):
    """With an `ack_s` of ten minutes, a job that a drain has dropped would not come back."""
    name, attempts, is_due = f"drained-{engine}", {}, asyncio.Event()
    await client.store(name).append_many(NewMessage("job", at) for at in range(200))

    async def handle(message):
        attempts[message.payload] = message.attempt
        if message.payload % 20 == 19:
            is_due.set()
        await asyncio.sleep(message.payload % 8 / 500)

    async with asyncio.timeout(TIMEOUT_S):
        while len(attempts) < 200:
            async with majula.connect(node.address()) as worker:
                is_due.clear()
                await worker.store(name).consume("workers", handle, concurrency=8)
                await is_due.wait()
                await worker.drain()
    assert attempts == dict.fromkeys(range(200), 1)
    assert await client.store(name).peek() == [] and "cut_off" not in caplog.text


@pytest.mark.parametrize("engine", ENGINES)
async def test_each_orderly_end_hands_jobs_back_at_once_side_by_side_and_without_a_failure(node, client, engine):
    store, begun = client.store(f"ended-{engine}"), asyncio.Queue()
    await store.append_many(NewMessage("job", at) for at in range(4))

    async def handle(message):
        begun.put_nowait((message.attempt, message.failures, message.alone))
        await asyncio.Event().wait()

    for attempt, ending in enumerate(["stop", "close", "drain", "close"], 1):
        async with asyncio.timeout(TIMEOUT_S), majula.connect(node.address()) as own:
            worker = await own.store(store.name).consume("workers", handle, concurrency=8)
            assert [await begun.get() for _ in range(4)] == [(attempt, 0, False)] * 4
            if ending == "stop":
                await worker.stop()
            elif ending == "drain":
                with pytest.raises(DeadlineExceeded):
                    await own.drain(timeout_s=1)


@pytest.mark.parametrize("engine", ENGINES)
async def test_a_job_that_has_finished_is_done_when_its_client_has_closed(node, client, engine, caplog):
    store = client.store(f"finished-{engine}")

    def in_synchronous_client():
        handled = threading.Event()
        with majula.sync.connect(node.address()) as own:
            own.store(store.name).consume("workers", lambda _: handled.set())
            assert handled.wait(TIMEOUT_S)

    await store.append("job", "async")
    handled = asyncio.Event()
    async with majula.connect(node.address()) as own:
        await own.store(store.name).consume("workers", lambda _: handled.set())
        await handled.wait()
    await store.append("job", "sync")
    await asyncio.to_thread(in_synchronous_client)
    assert await store.peek() == [] and "cut_off" not in caplog.text


@pytest.mark.parametrize("engine", ENGINES)
def test_a_synchronous_handler_postpones_and_gives_up_also_through_a_future(node, engine):
    def work(message):
        if message.attempt < 3:
            raise majula.RetryLater(delay_s=0.01)
        raise majula.GiveUp(f"{message.payload!r} at attempt {message.attempt}")

    with majula.sync.connect(node.address()) as client, ThreadPoolExecutor(1) as pool:
        store = client.store(f"verdicts-{engine}")
        with pytest.raises(InvalidRequest, match="generator"):
            store.consume("workers", lambda _: (yield))
        store.append("job", [1, 2])
        store.consume("workers", lambda message: pool.submit(work, message), type=tuple[int, int])
        (dead,) = client.store(f"{store.name}-dead").fetch("operator", wait_s=60)
        assert dead.headers["Majula-Error"].startswith(f"GiveUp: (1, 2) at attempt 3 at {__file__}:")


def test_the_job_of_a_synchronous_handler_that_still_runs_is_not_handed_to_another_at_once(node, monkeypatch):
    monkeypatch.setattr("majula.api.sdk.consumer._THREAD_S", 0)
    meeting = threading.Barrier(2, timeout=TIMEOUT_S)
    with majula.sync.connect(node.address()) as client:
        store = client.store("running")
        store.append("job", 1)
        worker = store.consume("workers", lambda _: [meeting.wait() for _ in range(2)])
        meeting.wait()
        worker.stop()
        assert (store.fetch("workers"), len(store.peek())) == ([], 1)
        meeting.wait()


@pytest.mark.parametrize("engine", ENGINES)
async def test_a_worker_of_version_0_3_works_and_its_done_after_a_retry_deletes_nothing(node, client, release, engine):
    store = client.store(f"released-{engine}")
    await store.append_many(NewMessage("job", kind) for kind in ("plain", "postponed"))
    async with asyncio.timeout(TIMEOUT_S), running(RELEASED, node.address(), store.name, cwd=release):
        dead = await first_dead_letter(client, store.name)
    assert (dead.payload, dead.headers["Majula-Attempts"]) == ("postponed", "2")
    assert "plain" not in [one.payload for one in await store.peek()]


async def test_a_node_of_version_0_3_loses_no_job_and_its_file_opens(release, tmp_path):
    async def handle(message):
        if message.payload == "settled":
            await store.settle("workers", [message], "retry", error="by hand")
        elif message.payload == "running":
            await asyncio.Event().wait()
        else:
            raise majula.RetryLater(0) if message.payload == "later" else majula.GiveUp("no")

    link = tmp_path / "installed"
    link.symlink_to(release)
    extra = "processes: compact\nstores: [{name: jobs, attempts: 2, ack_s: 2}]"
    async with Node(extra=extra, environment={"PYTHONPATH": str(link)}, prefix=("env", "-C", "/")) as node:
        client = await node.connect()
        store = client.store("jobs")
        await store.append_many(NewMessage("job", kind) for kind in ("running", "settled", "later", "hopeless"))
        worker = await store.consume("workers", handle, concurrency=4, backoff_s=0)
        errors = set()
        async with asyncio.timeout(TIMEOUT_S):
            while len(errors) < 3:
                errors.add((await first_dead_letter(client, "jobs")).headers["Majula-Error"])
        assert {error.partition(" at /")[0] for error in errors} == {"by hand", "RetryLater: in 0 s", "GiveUp: no"}
        await worker.stop()
        await node.stop()
        link.unlink()
        await node.start()
        (job,) = await store.fetch("workers", wait_s=60)
        assert (job.payload, job.failures, job.alone) == ("running", 0, False)


async def test_child_processes_work_at_a_store_of_0_3_0_and_its_workers_at_a_store_with_schedules(tmp_path):
    release, link = release_tree("0.3.0-2"), tmp_path / "installed"
    link.symlink_to(release)
    extra = "processes: compact\nstores: [{name: jobs, attempts: 1}]"
    async with Node(extra=extra, environment={"PYTHONPATH": str(link)}, prefix=("env", "-C", "/")) as node:
        client = await node.connect()
        store = await client.create_store("jobs")
        await store.append_many([NewMessage("nothing")] * 100 + [NewMessage("bug", {})])
        worker = await store.consume("workers", child_jobs.handle, processes=True)
        assert (await first_dead_letter(client, "jobs")).headers["Majula-Error"].endswith(" in bug")
        await worker.drain()
        assert [message.topic for message in await store.peek()] in ([], ["bug"])
        await node.stop()
        link.unlink()
        await node.start()
        await node.wait_ready()
        client = await node.connect()  # The former one may still pause before it reconnects.
        store = await client.create_store("timed", attempts=1, schedules=[{"name": "n", "cron": "@yearly", "topic": "t"}])
        await store.append("job", "postponed")
        program = RELEASED.replace("assert not hasattr", "assert hasattr")
        async with asyncio.timeout(TIMEOUT_S), running(program, node.address(), "timed", cwd=release):
            assert (await first_dead_letter(client, "timed")).headers["Majula-Error"] == "later"


@pytest.mark.parametrize("how", ["retry", "postpone"])
@pytest.mark.parametrize("engine", ENGINES)
async def test_first_verdict_on_a_delivery_stands(client, engine, how):
    store = client.store(f"first-{engine}")
    await store.append("t", how)
    first = await take(store, 1)
    await store.settle("c", first, how)
    await store.settle("c", first, "done")
    second = await take(store, 1)
    await store.settle("c", first, "done")
    await store.settle("c", second, how, delay_s=600)
    for later in ("retry", "postpone", "give_up", "working", "done"):
        await store.settle("c", second, later)
    assert await store.fetch("c") == []
    assert how in [one.payload for one in await store.peek()]


@pytest.mark.parametrize("engine", ENGINES)
async def test_postponements_spend_no_attempt_and_a_job_knows_its_last(client, engine):
    store, seen = client.store(f"postponed-{engine}"), []
    await store.append("t", 1)
    for how in ["postpone"] * 40 + ["retry", "postpone", "retry"]:
        (one,) = await take(store, 1)
        seen.append((one.failures, one.is_last_attempt, one.alone))
        await store.settle("c", [one], how, error="no")
    assert seen == [(0, False, False)] * 41 + [(1, True, False)] * 2
    (letter,) = await client.store(f"{store.name}-dead").peek()
    assert (letter.headers["Majula-Attempts"], await store.peek()) == ("43", [])


@pytest.mark.parametrize("engine", ENGINES)
async def test_job_that_is_given_up_is_a_dead_letter_at_once_and_stays_one(client, engine):
    store, letters = client.store(f"hopeless-{engine}"), client.store(f"hopeless-{engine}-dead")
    await store.append("t", 1)
    await store.settle("c", await take(store, 1), "give_up", error="no address")
    (letter,) = await take(letters, 1)
    assert (letter.headers["Majula-Error"], letter.is_last_attempt, await store.peek()) == ("no address", False, [])
    with pytest.raises(InvalidRequest, match="dead letters already"):
        await letters.settle("c", [letter], "give_up")


@pytest.mark.parametrize("engine", ENGINES)
async def test_job_that_is_given_up_without_a_store_of_dead_letters_waits_for_one(client, engine):
    store = client.store(f"endless-{engine}")
    await store.append("t", 1)
    held = await take(store, 1)
    for how in ("give_up", "done"):
        await store.settle("c", held, how)
    (line,) = [line for line in (await client.stores()).stores if line.name == store.name]
    assert (line.messages, await store.fetch("c")) == (1, [])
    assert f"majula store create {store.name}-dead" in line.problem
    await client.purge_store(store.name)


@pytest.mark.parametrize(("error", "handed_back"), [(DeadlineExceeded, 1), (ValueError, 0)])
async def test_an_exception_that_ends_the_block_of_a_client_is_a_crash_unless_it_is_a_timeout(node, client, error, handed_back):
    begun = asyncio.Event()
    await client.store("raised").append("job", 1)
    with suppress(error):
        async with majula.connect(node.address()) as own:
            await own.store("raised").consume("workers", lambda _: begun.set() or asyncio.Event().wait())
            await begun.wait()
            raise error
    assert len(await client.store("raised").fetch("workers")) == handed_back


async def test_a_job_that_reads_a_subscription_is_not_done_because_close_ends_that(node, client):
    begun = asyncio.Event()

    async def collect(_):
        parts = await own.subscribe("parts")
        begun.set()
        return [part async for part in parts]

    await client.store("reading").append("job", 1)
    async with majula.connect(node.address()) as own:
        await own.store("reading").consume("workers", collect)
        await begun.wait()
    assert [(job.attempt, job.failures) for job in await client.store("reading").fetch("workers")] == [(2, 0)]


def test_a_synchronous_worker_holds_only_jobs_that_it_has_begun_also_while_callbacks_fill_the_threads(node):
    begun, finish = queue.Queue(), threading.Event()

    def block(message):
        begun.put(message.payload)
        finish.wait(TIMEOUT_S)

    with majula.sync.connect(node.address(), threads=2) as client:
        try:
            for topic in ("a", "b"):
                client.subscribe(topic, block)
                client.publish(topic, topic)
                assert begun.get(timeout=TIMEOUT_S) == topic
            store = client.store("threads")
            store.append_many(NewMessage("job", at) for at in range(10))
            store.consume("workers", block, concurrency=8)
            store.consume("workers", block, concurrency=1)
            assert {begun.get(timeout=TIMEOUT_S) for _ in range(3)} == {0, 1, 2}
            assert [one.payload for one in store.fetch("workers", limit=10)] == list(range(3, 10))
        finally:
            finish.set()
        client.drain()


def test_a_thread_that_is_past_its_timeout_fails_its_attempt_and_keeps_its_slot(node):
    begun, finish = queue.Queue(), threading.Event()

    def handle(message):
        begun.put((message.payload, finish.is_set()))
        finish.wait(TIMEOUT_S)

    with majula.sync.connect(node.address()) as client:
        store = client.store("slot")
        store.append("job", "hangs")
        store.consume("workers", handle, handler_timeout_s=0.05)
        (dead,) = client.store("slot-dead").fetch("operator", wait_s=60)
        store.append("job", "next")
        store.append("job", "for another worker")
        assert [one.payload for one in store.fetch("workers")] == ["next"]
        finish.set()
        assert [begun.get(timeout=TIMEOUT_S) for _ in range(2)] == [("hangs", False), ("for another worker", True)]
        assert "handler_timeout_s" in dead.headers["Majula-Error"]
        client.drain()


async def test_a_program_ends_without_waiting_for_a_thread_that_is_past_its_timeout(node, client):
    await client.store("hung").append("job", 1)
    async with running(HANGING, node.address()) as worker, asyncio.timeout(25):  # less than it waits for other threads
        await first_dead_letter(client, "hung")
        await worker.communicate(b"\n")
    assert worker.returncode == 0


async def test_a_delayed_job_is_seen_by_peek_and_not_by_a_worker(client):
    store = client.store("delayed")
    await store.append("job", "later", delay_s=600)
    await store.append("job", "now", delay_s=0)
    later, now = await store.peek()
    assert (round(later.due_at - later.stored_at), now.due_at) == (600, 0)
    assert [one.payload for one in await store.fetch("workers", limit=2)] == ["now"]


async def test_a_message_that_is_larger_than_the_buffer_of_its_client_is_stored(node):
    async with majula.connect(node.address(), buffer_bytes=1 << 16) as client:
        appends = (client.store("large").append("scan", bytes(1 << 20), timeout_s=TIMEOUT_S) for _ in range(3))
        assert sorted(await asyncio.gather(*appends)) == [1, 2, 3]


async def test_a_worker_uses_a_store_of_the_last_release_and_goes_on_when_its_node_is_upgraded(tmp_path):
    (tmp_path / "release").symlink_to(release_tree("0.2.0"))
    old = {"PYTHONPATH": str(tmp_path / "release")}
    async with Node(
        extra="processes: compact\nstores: [{name: jobs, attempts: 1}]", environment=old, prefix=("env", "-C", "/")
    ) as node:
        client = await node.connect()
        store = client.store("jobs")
        for refused in (store.append("job", 0, delay_s=1), store.peek()):
            with pytest.raises(InvalidRequest, match="the node of the store jobs is too old"):
                await refused
        await store.append("job", "before", delay_s=0)
        worker = await store.consume("workers", lambda message: 1 / 0, backoff_s=0)
        dead = await first_dead_letter(client, "jobs")
        assert dead.payload == "before"
        await client.store("jobs-dead").settle("operator", [dead])
        await node.stop()
        (tmp_path / "release").rename(tmp_path / "replaced")
        await node.start()
        await store.append("job", "after", timeout_s=TIMEOUT_S)
        dead = await first_dead_letter(client, "jobs")
        assert dead.payload == "after" and dead.headers["Majula-Error"].startswith("ZeroDivisionError: division by zero at ")
        await worker.drain()


async def test_numbered_fetch_gets_the_job_of_its_lost_answer_and_needs_a_worker(client):
    store = await client.create_store("numbered", ack_s=3_600)
    call, losses = client.call, [ProviderLost()]

    async def losing(function, *arguments, **options):
        answer = await call(function, *arguments, **options)
        if losses:
            raise losses.pop()
        return answer

    await store.append("job", "lost")
    client.call = losing
    (job,) = await store.fetch("workers", wait_s=30, worker="one", numbered=True)
    assert (job.payload, job.attempt, job.failures) == ("lost", 2, 0)
    assert await store.fetch("workers", worker="one", numbered=True) == []
    with pytest.raises(InvalidRequest, match="add `worker`"):
        await store.fetch("workers", numbered=True)


@pytest.mark.parametrize("engine", ENGINES)
async def test_job_whose_delivery_is_lost_comes_again_without_a_failure_and_before_its_lease_ends(client, engine):
    store, got = client.store(f"lost-{engine}"), asyncio.Queue()
    call, losses = client.call, [ProviderLost()]

    async def losing(function, *arguments, **options):
        answer = await call(function, *arguments, **options)
        if losses and function.endswith(".fetch") and msgspec.msgpack.decode(answer.data)["messages"]:
            raise losses.pop()
        return answer

    async def handle(message):
        got.put_nowait((message.payload, message.attempt, message.failures))
        await asyncio.Event().wait()

    client.call = losing
    await store.consume("workers", handle, concurrency=8)
    for payload, attempt in (("lost", 2), ("next", 1), ("last", 1)):
        await store.append("job", payload)
        assert await got.get() == (payload, attempt, 0)
