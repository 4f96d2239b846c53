"""What a store does for a program, the same on SQLite and on JetStream. Each test has a store of its own at one node."""

from __future__ import annotations

import asyncio
import json
import time
from types import SimpleNamespace

import pytest

import majula
from majula import NewMessage
from majula.errors import Conflict, InvalidRequest, LimitReached, TooLarge
from majula.testing import SyncNode
from majula.wire.sizes import STORE_ENVELOPE_BYTES
from tests.cluster.rigs.store_rig import take
from tests.nats_servers import NatsServers
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.compact

MAX_WAIT_S = 60
BEFORE_WAIT_ENDS_S = MAX_WAIT_S - 5  # after its `wait_s`, a fetch returns nothing anyway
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
    "failing": {"attempts": 2},
    "suspects": {"attempts": 1, "ack_s": 0.5},
    "again": {"kind": "log", "attempts": 1},
    "called": {},
    "peeked": {},
    "delayed": {},
    "addressed": {"kind": "log"},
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


async def line_when(client, store, condition):
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            line = next(line for line in (await client.stores()).stores if line.name == store.name)
            if not line.problem and condition(line):
                return line
            await asyncio.sleep(0.05)


async def settle(client, store, messages, how, consumer="c", **fields):
    """As a worker in another language does."""
    receipts = [one.receipt for one in messages]
    await client.call(f"@store.{store.name}.settle", {"consumer": consumer, "receipts": receipts, "how": how, **fields})


async def fetch(client, store, **fields):
    return (await client.call(f"@store.{store.name}.fetch", {"consumer": "c", "limit": 10, **fields}, timeout_s=90))["messages"]


async def fetch_some(client, store, **fields):
    async with asyncio.timeout(TIMEOUT_S):
        while not (found := await fetch(client, store, wait_s=5, **fields)):
            pass
    return [SimpleNamespace(**one) for one in found]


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
    async with asyncio.timeout(90):  # after `_FAILURES_SHOWN_S`, 120 s, the finding ends anyway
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
    async with asyncio.timeout(TIMEOUT_S):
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
    assert letter.headers.items() >= {"a": "b", "Majula-Consumer": "c", "Majula-Sequence": "1", "Majula-Attempts": "2"}.items()
    assert letter.headers["Majula-Worker"] == f"{client.client_id} at {client.node_id}"


async def test_dead_letter_has_the_id_and_last_error_of_its_job_without_a_further_fetch(client, engine):
    store = client.store(f"failing-{engine}")
    await store.append("t", 1, id="order-4711")
    for error in ("first", "KeyError: 'größe'\nline two"):
        await settle(client, store, await take(store, 1), "retry", error=error)
    (letter,) = await fetch(client, client.store(f"failing-{engine}-dead"), peek=True)
    assert (letter["headers"]["Majula-Id"], letter["headers"]["Majula-Error"]) == ("order-4711", "KeyError: 'größe'\nline two")


async def test_jobs_come_alone_after_their_second_silence_and_only_silence_alone_kills(client, engine):
    store = client.store(f"suspects-{engine}")
    await store.append_many([NewMessage("t", name) for name in ("good", "poison", "fine")])
    assert len(await fetch_some(client, store, worker="w")) == 3
    assert [one.alone for one in await take(store, 3, worker="w")] == [False] * 3
    done = set()
    while len(done) < 2:
        (one,) = await fetch_some(client, store, worker="w")
        assert one.alone
        if one.payload != "poison":
            await settle(client, store, [one], "done")
            done.add(one.payload)
    for words in ([], ["alone", "beside"], []):  # the worker does not say that it runs it alone, or takes that back
        (one,) = await fetch_some(client, store, worker="w")
        for how in words:
            await settle(client, store, [one], how)
    await settle(client, store, [one], "alone")
    waiting = asyncio.create_task(asyncio.wait_for(fetch(client, store, worker="w", wait_s=MAX_WAIT_S), BEFORE_WAIT_ENDS_S))
    (letter,) = await take(client.store(f"suspects-{engine}-dead"), 1)
    await settle(client, store, [], "done", worker="w")
    assert (letter.payload, "fell silent" in letter.headers["Majula-Error"], await waiting) == ("poison", True, [])
    assert letter.headers["Majula-Worker"] == f"{client.client_id} at {client.node_id}"


async def test_message_that_dies_again_in_a_replay_gets_another_dead_letter(client, engine):
    store = client.store(f"again-{engine}")
    await store.append("t", 1)
    for _ in range(2):
        await store.settle("c", await take(store, 1), "retry")
        await store.forget("c")
    assert len(await client.store(f"again-{engine}-dead").peek()) == 2


async def test_call_of_a_worker_ends_its_fetch_also_if_it_overtakes_that(client, engine):
    store = client.store(f"called-{engine}")
    await settle(client, store, [], "done", worker="early")
    async with asyncio.timeout(BEFORE_WAIT_ENDS_S):
        assert await fetch(client, store, worker="early", wait_s=MAX_WAIT_S) == []


async def test_peek_shows_messages_with_their_time_and_takes_none(client, engine):
    store, before = client.store(f"peeked-{engine}"), time.time()
    await store.append_many([NewMessage("t", number) for number in range(1, 6)])
    await store.settle("c", (await take(store, 3))[1:])
    shown = await fetch(client, store, peek=True)
    assert [one["payload"] for one in shown] == [1, 4, 5]
    assert all(before - 2 < one["stored_at"] < time.time() + 2 for one in shown)
    assert [one["sequence"] for one in await fetch(client, store, peek=True, start=2, limit=1)] == [4]
    assert [(one.sequence, one.attempt) for one in await take(store, 2)] == [(4, 1), (5, 1)]


async def test_delayed_message_comes_after_later_ones_and_wakes_a_waiting_fetch(client):
    store = client.store("delayed-sqlite")
    await store.append_many([NewMessage("t", "never", delay_s=600), NewMessage("t", "soon", delay_s=0.3), NewMessage("t", "now")])
    assert sorted(one.payload for one in await take(store, 2)) == ["now", "soon"]
    first = (await fetch(client, store, peek=True))[0]
    assert first["due_at"] - first["stored_at"] == pytest.approx(600)
    assert (await line_when(client, store, lambda line: line.delayed == 1)).oldest_s < 600


@pytest.mark.parametrize(("name", "cause"), [("delayed-nats", "forward"), ("replay-sqlite", "log"), ("aged-sqlite", "max_age_s")])
async def test_delay_that_a_store_cannot_keep_is_refused_with_the_cause(client, name, cause):
    with pytest.raises(InvalidRequest, match=cause):
        await client.store(name).append_many([NewMessage("t", 1), NewMessage("t", 2, delay_s=1)])


async def test_message_for_one_consumer_of_a_log_passes_the_others(client, engine):
    store = client.store(f"addressed-{engine}")
    await store.append_many([NewMessage("t", "again", headers={"Majula-For": "c"}), NewMessage("t", "all")])
    found = await take(store, 1, "other") + await take(store, 2)
    assert [(one.payload, one.headers) for one in found] == [("all", {}), ("again", {}), ("all", {})]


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
    store, size = client.store(f"large-{engine}"), 65_536 + STORE_ENVELOPE_BYTES - 1_030
    with pytest.raises(TooLarge):
        await store.append("t", bytes(size + 100))
    for _ in range(2):
        await store.append("t", bytes(size))
    consumer = "c" * 64
    await settle(client, store, await take(store, 2, consumer), "retry", consumer=consumer, error="ü" * 5_000)
    letters = await take(client.store(f"large-{engine}-dead"), 2)
    assert [(len(one.payload), one.headers["Majula-Error"]) for one in letters] == [(size, "ü" * 75)] * 2


async def test_publications_are_captured_in_order(client, engine):
    store, pattern = client.store(f"captured-{engine}"), f"{engine}.meters.>"
    await store.fetch("c")
    async with asyncio.timeout(TIMEOUT_S):
        while pattern not in [line.topic for line in (await client.topics()).topics]:
            await asyncio.sleep(0.05)
    await client.publish(f"{engine}.other", "not this")
    for number in range(200):
        await client.publish(f"{engine}.meters.{number % 3}", {"n": number})
    assert [one.payload["n"] for one in await take(store, 200)] == list(range(200))
