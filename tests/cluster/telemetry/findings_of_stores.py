"""Scenes of stores, on SQLite and on a real NATS server. See `findings_rig`."""

import asyncio
import resource
import shutil
import threading
from functools import partial

import nats

from majula import NewMessage, RetryLater, findings
from majula.store.operations import MAX_UNSETTLED
from tests.cluster.rigs.findings_rig import Expected, cancel, run_named_command, scene, until_passes
from tests.cluster.rigs.store_rig import take
from tests.nats_servers import NatsServers
from tests.waiting import TIMEOUT_S

STREAM = {"name": "events", "engine": "nats", "replicas": 1, "max_bytes": "1 MiB", "attempts": 0}
MISSES_WORKERS = {"MISSES_WORKERS": "1"}


async def start(stage, *stores, **settings):
    """A client of a node with these stores."""
    return await (await stage.start(stage.node(stores=stores, **settings))).connect()


async def start_with_nats(stage, *stores, **server_settings):
    """The server, and a client of a node that uses it."""
    servers = stage.enter_context(NatsServers(stage.folder, jetstream=True, more=server_settings))
    return servers[0], await start(stage, *stores, nats={"servers": servers.urls, "site": "a"})


# --- SQLite


@scene(
    Expected(findings.QUEUE_FULL, "store:jobs", "the queue jobs is full"),
    Expected(findings.CONSUMER_STALLED, "store:mails", "the consumer workers stands still"),
    Expected(findings.UNREAD_DELETED, "store:readings", "deleted for `max_bytes`"),
)
async def consumers_do_not_keep_up(stage):
    stores = (
        {"name": "jobs", "max_bytes": "20 KiB"},
        {"name": "mails", "ack_s": 600},
        {"name": "readings", "kind": "log", "max_bytes": "20 KiB"},
    )
    client = await start(stage, *stores)
    jobs, mails, readings = (client.store(store["name"]) for store in stores)
    await readings.fetch("reader")
    yield
    stage.keep_doing(partial(jobs.append_many, [NewMessage("job", bytes(1_000))] * 3))
    stage.keep_doing(partial(readings.append_many, [NewMessage("meter", bytes(1_000))] * 10))
    held = []
    for _ in range(MAX_UNSETTLED // 250):
        await mails.append_many([NewMessage("mail", "bad")] * 250)
    while len(held) < MAX_UNSETTLED:
        held += await mails.fetch("workers", limit=250)
    await mails.append("mail", "good")
    yield
    await jobs.consume("workers", lambda _: None, concurrency=20)
    await mails.settle("workers", held[:10])
    await mails.consume("workers", lambda _: None)
    await readings.forget("reader")


@scene(
    Expected(findings.DEAD_LETTERS_WAITING, "store:jobs", "jobs-dead does not take them"),
    Expected(findings.QUEUE_FULL, "store:jobs-dead", "the queue jobs-dead is full"),
    Expected(findings.DEAD_LETTERS, "store:jobs-dead", "1 dead letter"),
    Expected(findings.CAPTURE_LOSING, "store:meters", "captured messages were lost: the queue meters is full"),
    Expected(findings.QUEUE_FULL, "store:meters", "the queue meters is full"),
)
async def dead_letters_and_captured_messages_find_no_room(stage):
    meters = {"name": "meters", "capture": ["meter"], "max_bytes": "4 KiB"}
    client = await start(stage, {"name": "jobs", "attempts": 1}, {"name": "jobs-dead", "max_bytes": "1 KiB"}, meters)
    jobs = client.store("jobs")

    async def fail():
        await jobs.settle("workers", await jobs.fetch("workers"), "retry")

    yield
    await client.store("jobs-dead").append("job", bytes(900))
    await jobs.append("job", bytes(500))
    stage.keep_doing(fail)
    stage.keep_doing(partial(client.publish, "meter", bytes(900)))
    yield
    for name in ("jobs-dead", "meters"):
        await client.store(name).consume("operator", lambda _: None)


@scene(Expected(findings.CAPTURE_GAP, "store:meters", "a loss between nodes"))
async def publications_of_another_topic_are_lost_between_nodes(stage):
    meters = {"name": "meters", "capture": ["meter"]}
    a, b = await stage.pair({"stores": [meters], "environment": {"LOSES_FRAMES_WITH": "unlucky"}})
    await (await a.connect()).subscribe("chat", sync=True)
    publisher = await b.connect()
    yield
    publishing = stage.keep_doing(partial(publisher.publish, "chat", "unlucky"))
    yield
    await cancel(publishing)


@scene(
    Expected(findings.QUEUE_UNATTENDED, "store:jobs", "21 jobs are due in the queue jobs"),
    Expected(findings.QUEUE_UNATTENDED, "store:mails", "1 job is due in the queue mails"),
)
async def threads_of_a_worker_hang_and_another_queue_never_had_one(stage):
    client = await start(stage, {"name": "jobs"}, {"name": "mails"}, environment=MISSES_WORKERS)
    jobs, mails = client.store("jobs"), client.store("mails")
    answered = threading.Event()
    stage.callback(answered.set)

    async def hang(_):
        await asyncio.to_thread(answered.wait)

    await jobs.consume("workers", hang, handler_timeout_s=0.5, backoff_s=0.1)
    yield
    await jobs.append_many([NewMessage("job", number) for number in range(21)])
    await mails.append_many([NewMessage("mail", "soon", delay_s=0.5), NewMessage("mail", "tomorrow", delay_s=86_400)])
    stage.keep_doing(mails.peek)
    stage.keep_doing(client.stores)
    yield
    answered.set()
    await mails.consume("workers", lambda _: None)


@scene(Expected(findings.WORKER_HELD_BACK, "store:jobs", "the worker 'mailer-2 at a' of the consumer workers has failed"))
async def worker_loses_its_database(stage):
    client = await start(stage, {"name": "jobs"})
    jobs = client.store("jobs")
    has_database = True

    def work(_):
        if not has_database:
            raise OSError("the database is away")

    await jobs.consume("workers", lambda _: None)
    await (await stage.watched.connect(client_id="mailer-2")).store("jobs").consume("workers", work, backoff_s=0.1)
    stage.keep_doing(partial(jobs.append, "job", 1))
    yield
    has_database = False
    yield
    has_database = True


@scene(Expected(findings.STORE_FAILING, "store:jobs", "jobs.sqlite3 cannot be used: disk I/O error"))
async def files_may_not_grow(stage):
    jobs = (await start(stage, {"name": "jobs", "attempts": 0}, processes="separate")).store("jobs")
    pid = await stage.watched.pid("store:jobs")
    yield
    limits = resource.prlimit(pid, resource.RLIMIT_FSIZE)
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (256 << 10, limits[1]))
    stage.keep_doing(partial(jobs.append, "job", bytes(300 << 10), timeout_s=1))
    yield
    assert list(await jobs.fetch("workers")) == []
    resource.prlimit(pid, resource.RLIMIT_FSIZE, limits)


@scene(Expected(findings.STORE_CONFLICT, "store:jobs", "the nodes a and b offer the store jobs"))
async def two_nodes_offer_one_store(stage):
    """The second store is not refused, because its node does not admit the first."""
    policy = [{"nodes": ["a"], "allow": ["*:*"], "deny": ["register:@store.>"]}]
    _, b = await stage.pair({"stores": [{"name": "jobs", "attempts": 0}]}, {"mesh": {"remote_policy": policy}})
    other = await b.connect()
    yield
    await other.change_config({"stores": [{"name": "jobs", "attempts": 0}]}, timeout_s=TIMEOUT_S)
    yield
    await other.remove_store("jobs", timeout_s=TIMEOUT_S)


# --- NATS


@scene(
    Expected(findings.BRIDGE_FAILING, "nats", "NATS"),
    Expected(findings.STORE_UNAVAILABLE, "store:events", "NATS"),
    Expected(findings.FORWARD_FAILING, "store:outbox", "cannot forward to events"),
    Expected(findings.UNREAD_DELETED, "store:outbox", "deleted for `max_bytes`"),
)
async def nats_is_away_while_a_forwarded_log_overflows(stage):
    """Afterwards, the counter of the log equals the number of messages that the stream lacks."""
    log = {"name": "outbox", "kind": "log", "forward": "events", "max_bytes": "20 KiB", "attempts": 0}
    server, client = await start_with_nats(stage, STREAM | {"max_bytes": "64 MiB"}, log)
    outbox = client.store("outbox")
    yield
    server.kill()
    appending = stage.keep_doing(partial(outbox.append_many, [NewMessage("meter", bytes(1_000))] * 5))
    yield
    await cancel(appending)
    appended = await outbox.append("meter", b"last")
    await asyncio.to_thread(server.start)

    async def all_are_accounted_for():
        lines = {line.name: line for line in (await client.stores()).stores}
        assert [consumer.backlog for consumer in lines["outbox"].consumers] == [0]
        assert lines["outbox"].unread_deleted == appended - lines["events"].messages > 0

    await until_passes(all_are_accounted_for)


@scene(Expected(findings.MESSAGES_HIDDEN, "store:events", "1 waiting message in the stream events"))
async def store_is_removed_and_added_with_another_engine(stage):
    _, client = await start_with_nats(stage, STREAM)
    await client.store("events").append("event", 1, timeout_s=TIMEOUT_S)
    yield
    for stores in (None, [STREAM | {"engine": "sqlite"}]):
        await client.change_config({"stores": stores}, timeout_s=TIMEOUT_S)
    yield
    await run_named_command(stage.watched, findings.MESSAGES_HIDDEN)


@scene(Expected(findings.STORE_LOSS, "store:events", "was deleted or wiped"))
async def stream_is_wiped(stage):
    server, client = await start_with_nats(stage, STREAM)
    await client.store("events").append("event", 1, timeout_s=TIMEOUT_S)
    yield
    server.kill()
    shutil.rmtree(server.folder / "jetstream")
    await asyncio.to_thread(server.start)
    yield
    await run_named_command(stage.watched, findings.STORE_LOSS)


@scene(Expected(findings.STORE_FAILING, "store:events", "resource limits exceeded for account"))
async def another_stream_takes_the_storage_of_the_account(stage):
    account = {"jetstream": {"max_file": 2 << 20}, "users": [{"user": "site", "password": "secret"}]}
    server, client = await start_with_nats(stage, STREAM, accounts={"A": account}, no_auth_user="site")
    other = await nats.connect(server.url)
    stage.push_async_callback(other.close)
    yield
    await other.jetstream().add_stream(name="other", subjects=["other"])
    for _ in range(20):
        await other.jetstream().publish("other", bytes(100 << 10), timeout=TIMEOUT_S)
    stage.keep_doing(partial(client.store("events").append, "event", bytes(100 << 10), timeout_s=1))
    yield
    await other.jetstream().delete_stream("other")
    stage.push_async_callback((await client.store("events").consume("workers", lambda _: None)).stop)


@scene(Expected(findings.STORE_FAILING, "store:events", "raise `max_consumers`"))
async def account_allows_no_further_consumer(stage):
    account = {"jetstream": {"max_consumers": 1}, "users": [{"user": "site", "password": "secret"}]}
    _, client = await start_with_nats(stage, STREAM | {"kind": "log"}, accounts={"A": account}, no_auth_user="site")
    events = client.store("events")
    await events.fetch("first", timeout_s=TIMEOUT_S)
    yield
    stage.keep_doing(partial(events.fetch, "second", timeout_s=1))
    yield
    await events.forget("first")
    await events.fetch("second", timeout_s=TIMEOUT_S)


@scene(Expected(findings.NEW_JOBS_STARVED, "store:events", "JetStream has delivered only retries of the queue events"))
async def retries_on_jetstream_keep_a_new_job_waiting(stage):
    servers = stage.enter_context(NatsServers(stage.folder, jetstream=True))
    client = await start(stage, STREAM, nats={"servers": servers.urls, "site": "a"}, environment=MISSES_WORKERS)
    events = client.store("events")
    is_hook_back = False

    def work(job):
        if job.topic == "hook" and not is_hook_back:
            raise RetryLater(0)

    await events.append_many([NewMessage("hook")] * 20, timeout_s=TIMEOUT_S)
    held = await take(events, 20, "workers")
    yield
    await events.settle("workers", held, "postpone")
    await events.append("mail", 1)
    await events.consume("workers", work)
    yield
    is_hook_back = True
