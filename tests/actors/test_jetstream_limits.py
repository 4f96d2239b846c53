"""Stores on servers that an operator has set up: limits, consumers made by hand, and the bytes of an idle store."""

from __future__ import annotations

import asyncio
import contextlib
import time
from itertools import count
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from majula.actors.store.jetstream import JetStreamEngine
from majula.actors.store.jetstream_api import StreamApi
from majula.actors.store.stream import Stream
from majula.errors import Conflict, LimitReached
from majula.store import streams
from majula.store.settings import StoreSettings
from tests.actors.jetstream_rig import connection_to, fetch, fetch_all, record
from tests.cluster.rigs.relay import Relay
from tests.nats_servers import NatsServers
from tests.waiting import POLL_S, until

DAY_S = 86_400
SECOND = streams.nanoseconds(1)
ACCOUNT_LIMITS = {"max_consumers": 2, "max_ack_pending": 5, "max_bytes_required": True, "disk_max_stream_bytes": 1 << 21}
_numbers = count()


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    """The user `limited` has an account with limits; `narrow` may publish only some topics of stores."""
    narrow = {"user": "narrow", "password": "secret", "permissions": {"publish": ["$JS.>", "store.*.a.>"]}}
    accounts = {
        "A": {"jetstream": "enabled", "users": [{"user": "free", "password": "secret"}, narrow]},
        "B": {"jetstream": ACCOUNT_LIMITS, "users": [{"user": "limited", "password": "secret"}]},
    }
    made = NatsServers(tmp_path_factory.mktemp("nats"), jetstream=True, more={"accounts": accounts, "no_auth_user": "free"})
    made[0].settings["jetstream"]["limits"] = {"max_ack_pending": 20, "max_request_batch": 4, "duplicate_window": "60s"}
    with made:
        yield made


@pytest.fixture
def store():
    return StoreSettings(name=f"jobs{next(_numbers)}", kind="log", replicas=1, max_bytes=1 << 20)


@pytest.fixture
async def stack():
    async with contextlib.AsyncExitStack() as opened:
        yield opened


@pytest.fixture
async def other(servers, store, stack):
    """Requests of another client."""
    return StreamApi(await stack.enter_async_context(connection_to(servers)), store.name)


@pytest.fixture
def open_engine(servers, store, stack, tmp_path):
    async def opened(user="free", **settings):
        connection = await stack.enter_async_context(connection_to(servers, user=user, password="secret"))
        engine = JetStreamEngine(replace(store, **settings), connection, tmp_path / user)
        stack.push_async_callback(engine.close)
        await until(lambda: "not open yet" not in engine.problem)
        return engine

    return opened


async def put_consumer(api, store, **config):
    config = streams.consumer_config(store, config.get("durable_name", "c"), "first") | config
    await api.ask("CONSUMER.DURABLE.CREATE", config["durable_name"], {"stream_name": store.name, "config": config})


# --- limits


@pytest.mark.parametrize(("user", "most"), [("free", 20), ("limited", 5)], ids=["server", "account"])
async def test_store_works_within_the_limits_and_knows_how_many_messages_a_consumer_may_hold(open_engine, user, most):
    engine = await open_engine(user)
    await engine.append([record()] * 30)
    assert len(await fetch_all(engine, most)) == most
    assert [(line.unsettled, line.most_unsettled) for line in (await engine.contents()).consumers] == [(most, most)]
    assert engine.problem == ""


async def test_consumer_beyond_the_limit_of_the_account_is_told_that_limit(open_engine):
    engine = await open_engine("limited")
    await engine.append([record()])
    for consumer in "ab":
        await fetch(engine, consumer)
    with pytest.raises(LimitReached, match="max_consumers") as raised:
        await fetch(engine, "c")
    assert raised.value.detail["most"] == 2


async def test_stream_that_is_too_large_for_the_account_names_the_setting(open_engine):
    assert "max stream bytes; lower `max_bytes`" in (await open_engine("limited", max_bytes=1 << 22)).problem


def test_window_for_ids_is_a_difference_if_repeated_appends_outlast_it(store):
    found = streams.stream_config(store) | {"duplicate_window": 10 * SECOND}
    assert "may be stored twice" in streams.differences(store, found)["duplicate_window"]
    assert not streams.differences(replace(store, max_age_s=10), found | {"max_age": 10 * SECOND})


@pytest.mark.parametrize(
    "limit", [{"max_batch": 1}, {"max_batch": 2}, {"max_expires": SECOND // 20}, {"max_bytes": 100}], ids=str
)
async def test_fetches_keep_within_a_limit_that_a_consumer_gets_while_it_is_used(open_engine, other, store, limit):
    engine = await open_engine()
    await engine.append([record(bytes(200))] * 6)
    await fetch(engine, limit=1)
    await other.ask("CONSUMER.DELETE", "c")
    await put_consumer(other, store, **limit)
    assert [one.sequence for one in await fetch_all(engine, 6)] == [1, 2, 3, 4, 5, 6]


async def test_more_workers_than_max_waiting_all_get_messages(open_engine, other, store):
    engine = await open_engine()
    await put_consumer(other, store, max_waiting=1)
    fetches = asyncio.gather(*(fetch(engine, limit=1) for _ in range(3)))
    while not (await other.ask("CONSUMER.INFO", "c"))["num_waiting"]:
        await asyncio.sleep(POLL_S)
    await engine.append([record()] * 3)
    assert sorted(one.sequence for (one,) in await fetches) == [1, 2, 3]


async def test_user_without_the_right_to_probe_uses_a_stream_but_creates_none(open_engine):
    narrow = await open_engine("narrow")
    assert "forbids the publish of store." in narrow.problem
    await open_engine()
    await until(lambda: not narrow.problem)
    await narrow.append([record()])
    await narrow.settle("c", [one.receipt for one in await fetch(narrow)], "done", 0)
    assert narrow.problem == ""


# --- consumers that exist


@pytest.mark.parametrize(
    ("config", "named"),
    [
        ({"max_deliver": 3}, "max_deliver 3"),
        ({"ack_policy": "none"}, "ack_policy none"),
        ({"ack_policy": "all"}, "ack_policy all"),
        ({"headers_only": True}, "headers_only"),
        ({"filter_subject": "store.NAME.a.*"}, "its filter"),
        ({"deliver_policy": "last_per_subject", "filter_subject": "store.NAME.>"}, "deliver_policy"),
        ({"inactive_threshold": 600 * SECOND}, "inactive_threshold"),
        ({"mem_storage": True}, "mem_storage"),
        ({"backoff": [SECOND], "max_deliver": 9}, "backoff"),
        ({"deliver_subject": "pushed"}, "deliver_subject"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
async def test_consumer_that_would_lose_messages_is_refused_and_named_until_it_is_forgotten(
    open_engine, other, store, config, named
):
    engine = await open_engine()
    await engine.append([record()])
    if "filter_subject" in config:
        config = config | {"filter_subject": config["filter_subject"].replace("NAME", store.name)}
    await put_consumer(other, store, **config)
    await engine.contents()
    assert engine.problem == ""  # it may be that of another client
    with pytest.raises(Conflict, match=f"the consumer c .*{named}"):
        await fetch(engine)
    assert named in engine.problem
    await engine.forget("c")
    assert (engine.problem, len(await fetch(engine))) == ("", 1)


def test_pause_and_several_filters_of_newer_servers_are_named_and_a_start_in_a_log_is_not(store):
    def faults(settings=store, paused=False, **config):
        return streams.consumer_faults(settings, {"paused": paused, "config": streams.consumer_config(store, "c", 7) | config})

    assert faults(filter_subject=f"store.{store.name}.>", max_deliver=-1, pause_until="2001") == []
    assert faults(paused=True, pause_until="2100") == ["it is paused until 2100"]
    assert faults(filter_subjects=["a", "b"]) == ["its filter a, b skips other topics"]
    assert faults(replace(store, kind="queue")) == ["deliver_policy by_start_sequence skips messages"]


async def test_consumer_that_is_edited_while_it_is_used_is_refused_until_it_is_deleted(open_engine, other, store):
    engine = await open_engine()
    await engine.append([record()] * 2)
    await fetch(engine, limit=1)
    await put_consumer(other, store, headers_only=True)
    await engine.contents()
    with pytest.raises(Conflict, match="headers_only"):
        await fetch(engine)
    await other.ask("CONSUMER.DELETE", "c")
    await engine.contents()
    assert engine.problem == ""


# --- an idle store


class Watched:
    """A stream whose bytes are counted, and whose clock moves by `run`."""

    def __init__(self, settings, connection, path):
        self.now = time.monotonic()
        self.api = StreamApi(connection, settings.name, lambda: self.now)
        self.stream = Stream(settings, connection, self.api, path)

    async def pull(self, wait_s):
        return await self.api.pull("c", batch=1, max_bytes=1, wait_s=wait_s, until=asyncio.Future())

    async def run(self, seconds):
        """What the role does in so many seconds. Returns the last contents."""
        for _ in range(seconds):
            self.now += 1
            await self.stream.look()
            contents = await self.stream.recent_contents()
        return contents


@pytest.fixture
async def relay(servers, stack):
    return await stack.enter_async_context(Relay(servers[0].port))


@pytest.fixture
def watch(relay, store, stack, tmp_path):
    async def opened(**settings):
        line = SimpleNamespace(urls=[f"nats://127.0.0.1:{relay.port}"])
        settings = replace(store, **settings)
        watched = Watched(settings, await stack.enter_async_context(connection_to(line)), tmp_path / settings.name)
        stack.push_async_callback(watched.stream.close)
        await until(lambda: not watched.stream.problem)
        await watched.run(10)
        return watched

    return opened


@pytest.mark.parametrize("consumers", ["c", "abcdefghij"])
async def test_idle_store_and_its_dead_letters_cost_under_30_mb_a_day(watch, relay, other, store, consumers):
    both = [await watch(), await watch(name=f"{store.name}-dead", kind="queue")]
    for consumer in consumers:
        await put_consumer(other, store, durable_name=consumer)
    for watched in both:
        await watched.api.append([record()])
        await watched.run(10)
    seconds, before = 130 * len(consumers), sum(relay.passed.values())
    for watched in both:
        await watched.run(seconds)
    pings = len(both) * seconds * len("PING\r\nPONG\r\n")
    assert (sum(relay.passed.values()) - before + pings) * DAY_S / seconds < 30e6


async def test_idle_store_notices_other_nodes_and_is_then_measured_each_second(watch, other):
    watched = await watch()
    await other.append([record()])
    deadline = watched.now + 20
    while not (await watched.run(1)).messages:
        assert watched.now < deadline
    for messages in range(2, 12):
        await other.append([record()])
        assert (await watched.run(1)).messages == messages
    assert (await watched.run(15)).oldest_s > 5


async def test_idle_store_is_current_when_it_is_asked_or_used(watch, other):
    watched = await watch()
    await other.append([record()])
    assert (await watched.stream.contents()).messages == 1
    await watched.run(10)
    await watched.api.append([record()])
    assert (await watched.run(1)).messages == 2


async def test_idle_store_names_its_deleted_stream_after_five_seconds(watch, other):
    watched = await watch()
    await other.ask("STREAM.DELETE")
    await watched.run(5)
    assert "deleted or wiped" in watched.stream.memory.loss


async def test_worker_that_waits_in_vain_does_not_ask_for_its_consumer_before_each_pull(watch, relay):
    watched = await watch()
    for _ in range(10):
        await watched.stream.consumer("c", "first")
        pull = asyncio.create_task(watched.pull(0.01))
        await asyncio.sleep(0)
        watched.now += 3
        assert (await pull)[1].startswith("408")
    assert relay.recorded["there"].count(b"CONSUMER.INFO") == 1


async def test_what_a_node_purges_or_deletes_is_no_unread_loss(watch, store):
    watched = await watch()
    await watched.stream.consumer("c", "first")
    for verb, request in (("STREAM.PURGE", None), ("STREAM.MSG.DELETE", {"seq": 5})):
        await watched.api.append([record()] * 3)
        await watched.stream.contents()
        await watched.api.ask(verb, request=request)
        watched.stream.purged()
    for _ in range(2):
        assert (await watched.stream.contents()).unread_deleted == 0
        await watched.pull(5)
    assert (await watched.stream.contents()).unread_deleted == 0
