"""Single jobs at real nodes: their deletion and their states, by clients, commands and HTTP."""

from __future__ import annotations

import asyncio
import json

import aiohttp
import pytest
import pytest_asyncio

import majula
from majula import NewMessage
from majula.errors import InvalidRequest, NotFound, PermissionDenied
from majula.store import job_states
from majula.testing import Node
from tests.cluster.rigs.pair import linked
from tests.cluster.rigs.store_rig import ENGINES, command, contents, fail, post, take
from tests.nats_servers import NatsServers
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    """n1 has the stores, and lets n2 administer them. n2 asks for tokens. Both have a local `outbox`."""
    outbox = {"name": "outbox", "local": True}
    stores = [{"name": engine, "engine": engine, "replicas": 1, "max_bytes": 1 << 24, "attempts": 1} for engine in ENGINES]
    stores += [{"name": "jobs"}, {"name": "log", "kind": "log"}, outbox]
    with NatsServers(tmp_path_factory.mktemp("nats"), jetstream=True) as servers:
        own = f"processes: single\nnats: {{servers: {servers.urls}, site: test}}\nstores: {json.dumps(stores)}"
        other = f"processes: single\nstores: {json.dumps([outbox])}"
        pair = Node(extra=own), Node(node_id="n2", extra=other, entry="auth: token")
        async with linked(*pair):
            assert (await command(pair[0], "allow", "n2", "admin:stores")).exit_code == 0
            await (await pair[1].connect()).store("jobs").forget("nobody", timeout_s=TIMEOUT_S)
            yield pair


@pytest_asyncio.fixture(loop_scope="module")
async def client(nodes):
    async with majula.connect(nodes[0].address()) as connected:
        yield connected
        for line in (await connected.stores()).stores:
            if line.messages:
                await connected.purge_store(line.name)


@pytest.fixture(params=ENGINES)
def name(request):
    """A queue with one attempt, on each engine."""
    return request.param


async def payloads(store):
    return [one.payload for one in await contents(store)]


# --- delete


async def test_one_job_is_deleted_if_its_id_matches_and_the_others_run(client, name):
    queue = client.store(name)
    _, second, last = await queue.append_many(NewMessage("remind", at, id=f"visit-{at}") for at in range(3))
    assert await queue.delete(second, id="visit-0") is False
    assert await queue.delete(second, id="visit-1") is True
    assert [await queue.delete(second), await queue.delete(last + 1)] == [False, False]
    jobs = await take(queue, 2)
    assert [job.payload for job in jobs] == [0, 2]
    await queue.settle("c", jobs)
    assert await queue.delete(last) is False


async def test_of_many_deletions_of_one_job_only_one_finds_it(client, name):
    queue = client.store(name)
    sequences = await queue.append_many([NewMessage("t")] * 10)
    found = await asyncio.gather(*map(queue.delete, sequences * 3))
    assert (sum(found), await queue.peek()) == (10, [])


async def test_handler_of_a_deleted_job_goes_on_and_its_failure_leaves_nothing(client, name):
    queue = client.store(name)
    began, deleted, ended = asyncio.Event(), asyncio.Event(), asyncio.Queue()

    async def work(job):
        began.set()
        await deleted.wait()
        ended.put_nowait(job.payload)
        if job.payload == "deleted":
            raise OSError

    sequence = await queue.append("t", "deleted")
    worker = await queue.consume("c", work)
    async with asyncio.timeout(TIMEOUT_S):
        await began.wait()
        assert await queue.delete(sequence)
        deleted.set()
        await queue.append("t", "next")
        assert [await ended.get(), await ended.get()] == ["deleted", "next"]
    await worker.drain()
    assert await queue.peek() == await client.store(f"{name}-dead").peek() == []


async def test_dead_letter_is_deleted_by_the_id_of_its_job_from_another_node(nodes, client, name):
    await client.store(name).append_many(NewMessage("t", at, id=f"letter-{at}") for at in range(2))
    first, _ = await fail(client, name, 2)
    words = "store", "delete", f"{name}-dead", first.sequence, "--id"
    refused = await command(nodes[1], *words, "letter-1")
    assert refused.exit_code != 0
    assert f"has no job {first.sequence} with the id 'letter-1'; nothing was deleted" in refused.stderr
    done = await command(nodes[1], *words, "letter-0")
    assert (done.exit_code, done.stdout) == (0, f"deleted job {first.sequence} of {name}-dead\n")
    assert await payloads(client.store(f"{name}-dead")) == [1]


async def test_command_and_route_say_that_a_worker_has_the_job(nodes, client):
    queue = client.store("jobs")
    first, second, third = await queue.append_many([NewMessage("t")] * 3)
    await take(queue, 2)
    assert "a worker has it, and goes on" in (await command(nodes[0], "store", "delete", "jobs", first)).stdout
    answers = [await post(nodes[1], "stores/delete?node=n1", name="jobs", sequence=at) for at in (second, third, third)]
    assert [(answer["deleted"], answer["was_running"]) for answer in answers] == [(True, True), (True, False), (False, False)]


async def test_local_queue_never_stands_for_that_of_another_node(nodes, client):
    here, there = (await nodes[1].connect()).store("outbox"), client.store("outbox")
    assert await here.append("t", "here") == await there.append("t", "there") == 1
    assert [await here.delete(1), await here.delete(1)] == [True, False]
    assert await payloads(there) == ["there"]
    assert await here.delete(1, node="n1")


async def test_deletion_is_refused_in_a_log_and_for_an_unknown_store_or_a_malformed_sequence(client):
    sequence = await client.store("log").append("t", 1)
    with pytest.raises(InvalidRequest, match="is a log"):
        await client.store("log").delete(sequence)
    with pytest.raises(NotFound, match="no reachable node offers the store nowhere"):
        await client.store("nowhere").delete(1)
    for malformed in (0, "1", [1], True, None):
        with pytest.raises(InvalidRequest, match="sequence"):
            await client.store("jobs").delete(malformed)
    assert await payloads(client.store("log")) == [1]


async def test_deletion_needs_admin_stores_and_heeds_a_denial_of_the_store(nodes, client):
    sequence = await client.store("jobs").append("t", "kept")
    owner = await nodes[1].connect()

    async def delete(*scopes, **options):
        async with majula.connect(nodes[1].url(), token=(await owner.create_token(scopes)).secret) as limited:
            return await limited.store("jobs").delete(sequence, **options)

    for scopes in (["call:*", "observe:*"], ["*:*", "-call:@store.jobs.>"]):
        with pytest.raises(PermissionDenied):
            await delete(*scopes)
    with pytest.raises(NotFound, match="ask the node that offers it"):
        await delete("admin:stores")
    assert await payloads(client.store("jobs")) == ["kept"]
    assert await delete("admin:stores", node="n1")


# --- states


@pytest_asyncio.fixture(loop_scope="module")
async def busy(client):
    """The queue `jobs`, with jobs whose payloads are `failed`, `running`, `later` and `new`."""
    queue = client.store("jobs")
    await queue.append_many([NewMessage("t", "failed"), NewMessage("t", "running")])
    failed, _ = await take(queue, 2)
    await queue.settle("c", [failed], "retry", delay_s=600)
    await queue.append_many([NewMessage("t", "later", delay_s=60), NewMessage("t", "new")])
    return queue


async def test_peek_has_the_state_and_the_failures_of_each_job(busy):
    jobs = await busy.peek()
    assert [(job.state, job.failures) for job in jobs] == [("delayed", 1), ("running", 0), ("delayed", 0), ("waiting", 0)]
    assert [job.due_at - job.stored_at >= 600 for job in jobs] == [True, False, False, False]
    assert [[job.payload for job in await busy.peek(only=only)] for only in ("running", "failing")] == [["running"], ["failed"]]


async def test_command_shows_states_and_lists_running_or_failing_jobs(nodes, busy):
    head, *rows = (await command(nodes[1], "store", "peek", "jobs")).stdout.splitlines()
    assert head.split()[:5] == ["sequence", "stored", "state", "failures", "due"]
    assert [row.split()[2] for row in rows] == ["delayed", "running", "delayed", "waiting"]
    job = json.loads((await command(nodes[1], "store", "peek", "jobs", "--only", "Failing", "--json")).stdout)
    assert (job["payload"], job["state"], job["failures"]) == ("failed", "delayed", 1)
    assert (await command(nodes[1], "store", "peek", "sqlite", "--only", "running")).stdout == "sqlite has no running jobs\n"


async def test_route_lists_running_jobs(nodes, busy):
    async with aiohttp.request("GET", f"{nodes[0].url()}/majula/v1/stores/jobs/peek?only=running") as response:
        assert [(job["payload"], job["state"]) for job in (await response.json())["messages"]] == [("running", "running")]


async def test_failing_job_is_found_behind_more_postponed_ones_than_one_step_reads(client):
    queue = client.store("jobs")
    for _ in range(job_states.MAX_SEARCHED_ROWS // 256 + 1):
        await queue.append_many([NewMessage("t")] * 256)
        await queue.settle("c", await take(queue, 256), "postpone", delay_s=600)
    await queue.append("t", "failed")
    await queue.settle("c", await take(queue, 1), "retry", delay_s=600)
    assert [job.payload for job in await queue.peek(only="failing")] == ["failed"]


async def test_logs_and_jetstream_show_no_state_and_refuse_to_select(client):
    for store, cause in (("log", "is a log"), ("nats", "is on JetStream")):
        await client.store(store).append("t", 1)
        assert [job.state for job in await client.store(store).peek()] == [""]
        with pytest.raises(InvalidRequest, match=cause):
            await client.store(store).peek(only="running")
    with pytest.raises(InvalidRequest, match="needs `peek`"):
        await client.call("@store.jobs.fetch", {"consumer": "c", "only": "failing"})


# --- shares


async def test_worker_runs_new_jobs_beside_jobs_that_always_postpone_themselves(client):
    queue = client.store("jobs")
    mails = asyncio.Queue()

    def work(job):
        if job.topic == "hook":
            raise majula.RetryLater(0)
        mails.put_nowait(job.payload)

    await queue.append_many([NewMessage("hook")] * 60 + [NewMessage("mail", at) for at in range(10)])
    worker = await queue.consume("c", work, concurrency=4)
    async with asyncio.timeout(TIMEOUT_S):
        assert [await mails.get() for _ in range(10)] == list(range(10))
    await worker.stop()
