"""What a store does for a program, the same on SQLite and on JetStream. Each test has a store of its own at one node."""

from __future__ import annotations

import asyncio
import json

import pytest

import majula
from majula import NewMessage
from majula.errors import Conflict, InvalidRequest, LimitReached, TooLarge
from majula.testing import SyncNode
from majula.wire.sizes import STORE_ENVELOPE_BYTES
from tests.nats_servers import NatsServers

PATIENCE_S = 40
ENGINES = ("sqlite", "nats")
STORES = {
    "order": {},
    "ids": {},
    "retry": {},
    "silent": {"ack_s": 0.2},
    "shared": {},
    "single": {},
    "replay": {"kind": "log"},
    "full": {"max_bytes": 20_000},
    "ring": {"kind": "log", "max_bytes": 20_000},
    "lossy": {"kind": "log", "max_bytes": 20_000},
    "aged": {"max_age_s": 0.2},
    "poison": {"attempts": 2},
    "invalid": {},
    "large": {"attempts": 1},
    "captured": {"kind": "log", "capture": ["ENGINE.meters.>"]},
}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    stores = [
        {"name": f"{name}-{engine}", "engine": engine, "replicas": 1, "max_bytes": 1 << 24, "ack_s": 600, "attempts": 0}
        | json.loads(json.dumps(settings).replace("ENGINE", engine))
        for name, settings in STORES.items()
        for engine in ENGINES
    ]
    with NatsServers(tmp_path_factory.mktemp("nats"), jetstream=True) as servers:
        extra = f"nats: {{servers: {servers.urls}, site: test}}\nstores: {json.dumps(stores)}\nlimits: {{message_bytes: 65536}}"
        with SyncNode(extra=extra) as started:
            yield started


@pytest.fixture(params=ENGINES)
def engine(request):
    return request.param


@pytest.fixture
async def client(node):
    async with majula.connect(node.address()) as connected:
        yield connected


async def take(store, count, consumer="c", **options):
    found = []
    async with asyncio.timeout(PATIENCE_S):
        while len(found) < count:
            found += await store.fetch(consumer, limit=count - len(found), wait_s=5, **options)
    return found


async def line_when(client, store, condition):
    async with asyncio.timeout(PATIENCE_S):
        while True:
            line = next(line for line in (await client.stores()).stores if line.name == store.name)
            if not line.problem and condition(line):
                return line
            await asyncio.sleep(0.05)


def codes(line):
    return [one.code for one in line.findings]


async def test_messages_come_in_order_as_they_were_appended_and_a_queue_deletes_those_that_are_done(client, engine):
    store = client.store(f"order-{engine}")
    payloads = [{"photo": 7, "raw": b"\x00", 1: 2.5}, b"\xff\x00", b"", None, "grüße", 0]
    headers = {"traceparent": "00-ab", "Nats-Msg-Id": "mine", "two lines": " a\r\nb "}
    sequences = [await store.append("bilder.größe", one, headers=headers, id=f"ä {at}") for at, one in enumerate(payloads)]
    found = await take(store, 6)
    assert [one.sequence for one in found] == sequences == [1, 2, 3, 4, 5, 6]
    assert [(one.topic, one.payload, one.headers, one.id, one.attempt) for one in found] == [
        ("bilder.größe", one, headers, f"ä {at}", 1) for at, one in enumerate(payloads)
    ]
    await store.settle("c", found[1:])
    line = await line_when(client, store, lambda line: line.messages == 1)
    assert (line.last_sequence, [(one.name, one.backlog, one.unsettled) for one in line.consumers]) == (6, [("c", 1, 1)])


async def test_id_is_stored_once_even_after_its_message_is_done(client, engine):
    store = client.store(f"ids-{engine}")
    assert await asyncio.gather(*(store.append("t", 1, id="same") for _ in range(8))) == [1] * 8
    await store.settle("c", await take(store, 1))
    assert await store.append_many([NewMessage("t", 2, id=id) for id in ("same", "other", "other")]) == [1, 2, 2]


async def test_retry_delivers_again_unless_its_delay_lasts(client, engine):
    store = client.store(f"retry-{engine}")
    await store.append_many([NewMessage("t", "later"), NewMessage("t", "now")])
    later, now = await take(store, 2)
    await store.settle("c", [later], "retry", delay_s=600)
    await store.settle("c", [now], "retry")
    assert [(one.payload, one.attempt) for one in await take(store, 1)] == [("now", 2)]
    assert list(await store.fetch("c")) == []


async def test_message_of_a_silent_worker_comes_again_and_its_late_done_counts(client, engine):
    store = client.store(f"silent-{engine}")
    await store.append("t", 1)
    first, second = await take(store, 1), await take(store, 1)
    assert (second[0].sequence, second[0].attempt > 1) == (1, True)
    await store.settle("c", first)
    await store.settle("c", second)
    await line_when(client, store, lambda line: line.messages == 0)


async def test_waiting_workers_share_the_messages(client, engine):
    store = client.store(f"shared-{engine}")
    await store.fetch("c")
    workers = asyncio.gather(*(take(store, 5) for _ in range(4)))
    for number in range(20):
        await store.append("t", number)
    assert sorted(one.payload for found in await workers for one in found) == list(range(20))


async def test_queue_has_one_consumer_and_keeps_its_messages_when_that_is_forgotten(client, engine):
    store = client.store(f"single-{engine}")
    await store.append("t", "kept")
    await take(store, 1, "old")
    with pytest.raises(Conflict, match="consumer old"):
        await store.fetch("new")
    await store.forget("old")
    await store.forget("never")
    assert [(one.payload, one.attempt) for one in await take(store, 1, "new")] == [("kept", 1)]


async def test_consumers_of_a_log_begin_where_they_ask_and_replay_when_forgotten(client, engine):
    store = client.store(f"replay-{engine}")
    await store.append_many(NewMessage("t", number) for number in (1, 2, 3))
    assert list(await store.fetch("new", start="new")) == []
    await store.append("t", 4)
    await store.settle("all", await take(store, 4, "all"))
    assert [one.payload for one in await take(store, 1, "new")] == [4]
    assert [one.payload for one in await take(store, 2, "third", start=3)] == [3, 4]
    assert list(await store.fetch("all", start=1)) == []
    await store.forget("all")
    assert [one.payload for one in await take(store, 4, "all")] == [1, 2, 3, 4]


async def test_full_queue_refuses_until_messages_are_done(client, engine):
    store = client.store(f"full-{engine}")
    await store.append_many([NewMessage("t", bytes(9_000))] * 2)
    with pytest.raises(LimitReached, match="full"):
        await store.append("t", bytes(9_000))
    assert codes(await line_when(client, store, lambda line: line.messages == 2)) == ["queue_full"]
    await store.settle("c", await take(store, 2))
    await line_when(client, store, lambda line: line.messages == 0 and not line.findings)
    assert await store.append("t", bytes(9_000)) == 3


async def test_full_log_drops_its_oldest(client, engine):
    store = client.store(f"ring-{engine}")
    for _ in range(5):
        await store.append("t", bytes(9_000))
    assert [one.sequence for one in await take(store, 2)] == [4, 5]
    assert codes(await line_when(client, store, lambda line: line.last_sequence == 5)) == []  # it had no consumer


async def test_messages_that_a_log_deletes_unread_are_counted_and_reported(client, engine):
    store = client.store(f"lossy-{engine}")
    events = await client.subscribe("$SYS.store.lost_unread")
    await store.fetch("c")
    for _ in range(5):
        await store.append("t", bytes(9_000))
    assert [one.sequence for one in await take(store, 2)] == [4, 5]
    line = await line_when(client, store, lambda line: line.last_sequence == 5)
    assert (line.unread_deleted, codes(line)) == (3, ["unread_deleted"])
    async with asyncio.timeout(PATIENCE_S):
        while (await anext(events)).payload["fields"]["store"] != store.name:
            pass
        while f'majula_store_unread_deleted_total{{role="store:{store.name}"}} 3' not in await client.metrics():
            await asyncio.sleep(0.05)


async def test_old_messages_expire(client, engine):
    store = client.store(f"aged-{engine}")
    await line_when(client, store, lambda line: True)
    await store.append("t", 1)
    line = await line_when(client, store, lambda line: (line.messages, line.last_sequence) == (0, 1))
    assert (line.unread_deleted, codes(line)) == (1, ["unread_deleted"])


async def test_message_that_always_fails_becomes_a_dead_letter_and_holds_up_no_other(client, engine):
    store, seen = client.store(f"poison-{engine}"), []

    def handle(message):
        seen.append(message.payload)
        if message.payload == "bad":
            raise ValueError

    await store.append_many([NewMessage("t", "bad", headers={"a": "b"}), NewMessage("t", "good")])
    await store.consume("c", handle, backoff_s=0)
    (letter,) = await take(client.store(f"poison-{engine}-dead"), 1)
    await line_when(client, store, lambda line: line.messages == 0)
    assert sorted(seen) == ["bad", "bad", "good"]
    assert (letter.topic, letter.payload, letter.id[:4]) == ("t", "bad", "c.1.")
    assert letter.headers == {"a": "b", "Majula-Consumer": "c", "Majula-Sequence": "1", "Majula-Attempts": "2"}


async def test_invalid_request_is_refused_whole_and_the_store_goes_on(client, engine):
    store = client.store(f"invalid-{engine}")
    for wrong in ("", "a b", "a..b", "a.*", "a.>", "a\r\nPUB x", "x" * 257):
        with pytest.raises(InvalidRequest):
            await store.append_many([NewMessage("t", 1), NewMessage(wrong, 1)])
    for verb, argument in (
        ("append", b"bytes"),
        ("append", {"messages": []}),
        ("append", {"messages": [{"topic": "t", "id": "x" * 129}]}),
        ("append", {"messages": [{"topic": "t", "paylod": 1}]}),
        ("fetch", {"consumer": "a.b"}),
        ("fetch", None),
        ("settle", {"consumer": "c", "receipts": ["other.subject"]}),
    ):
        with pytest.raises(InvalidRequest):
            await client.call(f"@store.{store.name}.{verb}", argument)
    assert await store.append("t", 1) == 1
    with pytest.raises(InvalidRequest, match="receipt"):
        await store.settle("another", await take(store, 1))


async def test_largest_message_can_be_fetched_also_as_a_dead_letter(client, engine):
    store, size = client.store(f"large-{engine}"), 65_536 + STORE_ENVELOPE_BYTES - 730
    with pytest.raises(TooLarge):
        await store.append("t", bytes(size + 100))
    for _ in range(2):
        await store.append("t", bytes(size))
    consumer = "c" * 64
    await store.settle(consumer, await take(store, 2, consumer), "retry")
    await store.consume(consumer, print)
    assert [len(one.payload) for one in await take(client.store(f"large-{engine}-dead"), 2)] == [size] * 2


async def test_publications_are_captured_in_order(client, engine):
    store, pattern = client.store(f"captured-{engine}"), f"{engine}.meters.>"
    await store.fetch("c")
    async with asyncio.timeout(PATIENCE_S):
        while pattern not in [line.topic for line in (await client.topics()).topics]:
            await asyncio.sleep(0.05)
    await client.publish(f"{engine}.other", "not this")
    for number in range(200):
        await client.publish(f"{engine}.meters.{number % 3}", {"n": number})
    assert [one.payload["n"] for one in await take(store, 200)] == list(range(200))
