"""Attempts, receipts and foreign messages on the engine `nats`, against one real server. Each engine is a node."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import socket
import time
from itertools import count
from types import SimpleNamespace

import msgspec
import pytest

import majula
from majula.actors.io.nats_client import SingleUseClient
from majula.actors.store import downtime, jetstream
from majula.actors.store.jetstream import JetStreamEngine
from majula.actors.store.jetstream_api import StreamApi
from majula.errors import InvalidRequest, Unavailable
from majula.store.attempts import SILENT
from majula.store.engine import Record
from majula.store.nats_attempts import MAX_UNEXPLAINED
from majula.store.settings import StoreSettings
from majula.store.worker_ids import WorkerId
from majula.testing import Node
from majula.wire.headers import RAW
from tests.actors.jetstream_rig import connection_to
from tests.nats_servers import NatsServers
from tests.waiting import POLL_S, TIMEOUT_S, until

_numbers = count()


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    with NatsServers(tmp_path_factory.mktemp("nats"), jetstream=True, more={"max_payload": 8 << 20}) as started:
        yield started


@pytest.fixture
async def connection(servers):
    async with connection_to(servers) as opened:
        yield opened


@pytest.fixture
def name():
    return f"s{next(_numbers)}"


@pytest.fixture
def api(connection, name):
    return StreamApi(connection, name)


@pytest.fixture
async def start_node(connection, name, tmp_path):
    async with contextlib.AsyncExitStack() as stack:

        async def started(over=connection, memory=None, **settings):
            """memory: the name of its file. To start with that of an open engine is a start after a crash."""
            store = StoreSettings(**{"name": name, "replicas": 1, "max_bytes": 1 << 25, "ack_s": 600, **settings})
            engine = JetStreamEngine(store, over, tmp_path / (memory or f"n{next(_numbers)}"))
            stack.push_async_callback(engine.close)
            await until(lambda: not engine.problem)
            return engine

        yield started


@pytest.fixture
def asked(monkeypatch):
    """The verbs of all requests to the management API."""
    verbs, ask = [], StreamApi.ask

    def noting(self, verb, *arguments, **options):
        verbs.append(verb)
        return ask(self, verb, *arguments, **options)

    monkeypatch.setattr(StreamApi, "ask", noting)
    return verbs


def jobs(number, data=b"x"):
    return [Record("t", RAW, data)] * number


async def fetch(engine, limit=256, limit_bytes=1 << 20, wait_s=60, **options):
    return await engine.fetch("c", limit=limit, limit_bytes=limit_bytes, wait_s=wait_s, start="first", **options)


async def take(engine, number, **options):
    found = []
    while len(found) < number:
        found += await fetch(engine, number - len(found), **options)
    return found


async def settle(engine, deliveries, how, error="", delay_s=0):
    return await engine.settle("c", [one.receipt for one in deliveries], how, delay_s, error)


async def lapse(api, deliveries):
    """As if `ack_s` had passed: the server delivers them again, and no node has heard of them."""
    await api.acknowledge([one.receipt for one in deliveries], b"-NAK")


async def peek(engine, start=1, limit=256, limit_bytes=1 << 20):
    return await engine.peek(start, limit=limit, limit_bytes=limit_bytes)


async def has_pull(api):
    async with asyncio.timeout(TIMEOUT_S):
        while not any(one["num_waiting"] for one in (await api.ask("CONSUMER.LIST"))["consumers"]):
            await asyncio.sleep(POLL_S)


def has_delivered(servers, name):
    """Without the event loop."""
    (account,) = servers[0].monitor("/jsz?consumers=1")["account_details"]
    (stream,) = [one for one in account["stream_detail"] if one["name"] == name]
    return bool(stream["consumer_detail"][0]["num_ack_pending"])


def shape(deliveries):
    return [(one.sequence, one.attempt, one.cause_of_death or ("suspect" if one.is_suspect else "")) for one in deliveries]


# --- attempts


async def test_suspects_come_one_by_one_and_what_is_handed_back_spends_no_attempt(start_node, api):
    node = await start_node(attempts=1)
    await node.append(jobs(5))
    for _ in range(2):
        await lapse(api, await take(node, 3))
    found = [await fetch(node) for _ in range(3)]
    assert [shape(batch) for batch in found] == [[(sequence, 3, "suspect")] for sequence in (1, 2, 3)]
    assert shape(await fetch(node)) == [(4, 1, ""), (5, 1, "")]
    assert (await api.ask("CONSUMER.INFO", "c"))["delivered"]["consumer_seq"] == 6 + 5 + 4  # each went back only once


async def test_silence_kills_only_after_alone_or_at_a_worker_that_does_not_announce(start_node, api):
    node, calls = await start_node(attempts=2), asyncio.Event()
    await node.append(jobs(1))
    for _ in range(2 + MAX_UNEXPLAINED + 1):
        await lapse(api, await fetch(node, worker_calls=calls))
    held = await fetch(node, worker_calls=calls)
    await settle(node, held, "alone")
    await lapse(api, held)
    await node.append(jobs(1))
    dead, living = await take(node, 2)
    assert shape([dead, living]) == [(1, held[0].attempt, SILENT), (2, 1, "")]
    await settle(node, [dead], "drop")
    await lapse(api, [living])
    for _ in range(2):
        await lapse(api, await fetch(node))
    assert shape(await fetch(node)) == [(2, 3, SILENT)]


async def test_last_error_is_returned_at_whichever_node_and_stays_until_the_letter_is_stored(start_node):
    one, other = await start_node(attempts=2), await start_node(attempts=2)
    await one.append([Record("t", RAW, b"x", {"a": "ü"}, "job")])
    assert await settle(one, await fetch(one), "retry", "first") == []
    held = await fetch(one)
    dead = await settle(other, held, "retry", "last")
    assert (shape(dead), dead[0].record, dead[0].stored_at) == ([(1, 2, "last")], held[0].record, held[0].stored_at)
    for _ in range(2):
        assert await settle(other, dead, "retry") == []
        dead = await fetch(other)
        assert shape(dead) == [(1, 2, "last")]


async def test_dead_job_names_no_worker_if_its_last_delivery_went_through_another_node(start_node):
    first, second = await start_node(attempts=2), await start_node(attempts=2)
    await first.append(jobs(1))
    held = await first.fetch("c", limit=1, limit_bytes=1 << 20, wait_s=TIMEOUT_S, start="first", worker=WorkerId(1, "ann"))
    await settle(first, held, "retry")
    (dead,) = await settle(first, await take(second, 1), "retry")
    assert dead.last_worker == ""


async def test_dead_beyond_the_bytes_of_a_settle_come_with_the_next_fetch(start_node, monkeypatch):
    monkeypatch.setattr(jetstream, "DEAD_BYTES", 1_500)
    node = await start_node(attempts=1)
    await node.append(jobs(4, bytes(1_000)))
    assert shape(await settle(node, await take(node, 4), "retry", "no")) == [(1, 1, "no"), (2, 1, "no")]
    assert shape(await take(node, 2)) == [(3, 1, "no"), (4, 1, "no")]


async def test_deliveries_before_a_restart_count_but_do_not_kill(start_node, api):
    await (await start_node()).append(jobs(1))
    seen = []
    for _ in range(5):
        node = await start_node(attempts=3)
        seen += await fetch(node)
        await lapse(api, seen[-1:])
    assert shape(seen) == [(1, attempt, "") for attempt in range(1, 6)]
    assert shape(await settle(node, await fetch(node), "retry", "no")) == [(1, 6, "no")]


async def test_postponements_at_two_nodes_and_over_an_orderly_restart_make_no_dead_letter(start_node):
    nodes = [await start_node(attempts=3, memory=memory) for memory in ("one", "other")]
    await nodes[0].append(jobs(1))
    for node in nodes * MAX_UNEXPLAINED:
        await settle(node, held := await fetch(node), "postpone")
    assert held[0].failures == 1  # the delivery before this node's first
    await nodes[0].close()
    restarted = await start_node(attempts=3, memory="one")
    assert await settle(restarted, await fetch(restarted), "postpone") == []
    assert shape(await fetch(restarted)) == [(1, 22, "")]


@pytest.mark.parametrize("is_frozen", [False, True])
@pytest.mark.parametrize("reports_first", [False, True])
async def test_leases_that_end_while_the_node_is_away_stay_with_workers_that_report(
    start_node, api, monkeypatch, reports_first, is_frozen
):
    node = await start_node()
    await node.append(jobs(3))
    finished, running, orphan = held = await take(node, 3)
    await lapse(api, held)
    clock = SimpleNamespace(monotonic=time.monotonic, time_ns=lambda: time.time_ns() + 700 * 10**9)
    monkeypatch.setattr(jetstream, "time", clock)
    monkeypatch.setattr(downtime, "time", clock)
    monkeypatch.setattr(downtime, "RECONNECT_S", 300)
    if is_frozen:
        thawed_at = downtime.clock.now() + 700
        monkeypatch.setattr(downtime, "clock", SimpleNamespace(now=lambda: thawed_at))
    else:
        node = await start_node()
    if not reports_first:
        assert await fetch(node, wait_s=0) == []
    await settle(node, [finished], "done")
    await settle(node, [running], "working")
    clock.monotonic = lambda: time.monotonic() + 300
    if not reports_first:
        await lapse(api, [running, orphan])
    assert shape(await fetch(node) + await fetch(node, wait_s=0)) == [(3, 2, "")]
    await settle(node, [running], "postpone")
    assert shape(await fetch(node)) == [(2, 2, "")]


async def test_silence_alone_kills_also_if_another_node_gets_the_next_delivery(start_node, api):
    one, other, calls = await start_node(attempts=1), await start_node(attempts=1), asyncio.Event()
    await one.append(jobs(1))
    held = await fetch(one, worker_calls=calls)
    await settle(other, held, "alone")
    await lapse(api, held)
    await lapse(api, await fetch(one, worker_calls=calls))
    assert shape(await fetch(other, worker_calls=calls)) == [(1, 1, SILENT)]


async def test_job_that_kills_its_node_each_time_ends_but_not_at_a_node_that_has_run_all_along(start_node, api):
    steady = await start_node(attempts=1)
    await steady.append(jobs(1))
    for _ in range(1 + MAX_UNEXPLAINED):
        found = await fetch(await start_node(attempts=1, memory="crashing"))
        assert not found[0].cause_of_death
        await lapse(api, found)
    found = await fetch(await start_node(attempts=1, memory="crashing"))
    assert "delivered 11 times" in found[0].cause_of_death
    await lapse(api, found)
    assert shape(await fetch(steady)) == [(1, 13, "")]


async def test_verdict_that_has_not_reached_the_server_can_be_repeated_and_counts_once(start_node, monkeypatch):
    async def away(*_):
        raise Unavailable("away")

    node = await start_node()
    await node.append(jobs(1))
    held = await fetch(node)
    with monkeypatch.context() as outage:
        outage.setattr(StreamApi, "acknowledge", away)
        with pytest.raises(Unavailable):
            await settle(node, held, "retry")
    await settle(node, held, "retry")
    assert [one.failures for one in await fetch(node)] == [1]


async def test_overtaken_worker_changes_nothing_but_by_done(start_node, api):
    node, calls = await start_node(attempts=1), asyncio.Event()
    await node.append(jobs(1))
    old = await fetch(node, worker_calls=calls)
    await lapse(api, old)
    new = await fetch(node, worker_calls=calls)
    for how in ("alone", "retry"):
        assert await settle(node, old, how, "late") == []
    assert await fetch(node, wait_s=0) == []
    await lapse(api, new)
    assert shape(await fetch(node)) == [(1, 3, "suspect")]
    await settle(node, old, "done")
    assert await peek(node) == []


async def test_late_failure_of_a_message_that_a_log_has_finished_makes_no_dead_letter(start_node):
    one, other = await start_node(kind="log", attempts=1), await start_node(kind="log", attempts=1)
    await one.append(jobs(3))
    first, _, third = await take(one, 3)
    await settle(one, [first, third], "done")
    assert (await settle(one, [first, third], "retry"), await settle(other, [first], "retry")) == ([], [])


# --- the end of a fetch


async def test_call_of_the_worker_ends_a_waiting_fetch_and_leaves_no_pull_that_would_skip_a_retry(start_node, api, monkeypatch):
    monkeypatch.setattr(jetstream, "_MAX_PULL_S", 600)
    monkeypatch.setattr(jetstream, "_SHORTEST_PULL_S", 600)
    node, calls = await start_node(), asyncio.Event()
    await node.append(jobs(2))
    held = await take(node, 2)
    waiting = asyncio.create_task(fetch(node, wait_s=600, worker_calls=calls))
    await has_pull(api)
    calls.set()
    async with asyncio.timeout(TIMEOUT_S):
        assert await waiting == []
        await settle(node, held[:1], "retry")
        assert shape(await fetch(node)) == [(1, 2, "")]


@pytest.mark.parametrize("end", ["call", "cancel"])
async def test_message_that_is_under_way_when_a_pull_is_given_up_is_neither_lost_nor_counted(
    start_node, api, servers, name, monkeypatch, *, end
):
    monkeypatch.setattr(jetstream, "_GRACE_S", 0)
    node, calls = await start_node(), asyncio.Event()
    monkeypatch.setattr(jetstream, "_MAX_PULL_S", 600)
    waiting = asyncio.create_task(fetch(node, worker_calls=calls))
    await has_pull(api)
    stop_interest = SingleUseClient.stop_interest

    async def overtaken(client, subscription):
        publish(servers, name, [(b"t", b"", b"x")])  # it blocks, so the engine reads nothing meanwhile
        while not has_delivered(servers, name):
            time.sleep(POLL_S)
        await stop_interest(client, subscription)

    monkeypatch.setattr(SingleUseClient, "stop_interest", overtaken)
    if end == "call":
        calls.set()
    else:
        waiting.cancel()
    await asyncio.wait([waiting])
    assert shape(await fetch(node) if end == "cancel" else waiting.result()) == [(1, 1, "")]


async def test_pull_may_end_by_itself_after_the_call_of_its_worker(start_node, api, monkeypatch):
    monkeypatch.setattr(jetstream, "_GRACE_S", 600)
    node, calls = await start_node(), asyncio.Event()
    monkeypatch.setattr(jetstream, "_MAX_PULL_S", 600)
    waiting = asyncio.create_task(fetch(node, worker_calls=calls))
    await has_pull(api)
    calls.set()
    await api.ask("STREAM.INFO")
    await node.append(jobs(1))
    assert shape(await waiting) == [(1, 1, "")]


# --- restores


async def test_ordinary_settles_ask_the_server_nothing_also_at_another_node(start_node, asked):
    one, other = await start_node(), await start_node()
    await other.contents()  # as its actor does each second
    await one.append(jobs(4))
    held = await take(one, 4)
    for node, deliveries in ((one, held[:2]), (other, held[2:])):
        for how in ("working", "alone"):
            await settle(node, deliveries, how)
        await settle(node, deliveries[:1], "retry", delay_s=600)
        await settle(node, deliveries[1:], "done")
    assert "STREAM.MSG.GET" not in asked
    assert [left.sequence for left in await peek(one)] == [1, 3]


@pytest.mark.parametrize("is_fetched", [False, True])
async def test_old_receipt_does_not_touch_a_job_of_a_new_stream_at_any_node(start_node, api, is_fetched):
    nodes = [await start_node(attempts=1)]
    await nodes[0].append(jobs(1, b"old"))
    old = await fetch(nodes[0])
    await api.ask("STREAM.DELETE")
    nodes.append(await start_node(attempts=1))
    await fetch(nodes[1], wait_s=0)
    await nodes[0].append(jobs(1, b"new"))
    new = await fetch(nodes[1]) if is_fetched else []
    for node in nodes:
        for how in ("retry", "done"):
            assert await settle(node, old, how) == []
    assert [one.record.data for one in await peek(nodes[0])] == [b"new"]
    await settle(nodes[0], new or await fetch(nodes[1]), "done")
    assert await peek(nodes[0]) == []


async def test_old_receipt_does_not_delete_a_job_in_restored_files_that_have_caught_up(start_node, tmp_path, name):
    with NatsServers(tmp_path, jetstream=True) as servers:
        async with connection_to(servers) as connection:
            node, data = await start_node(connection), servers[0].folder / "jetstream"
            await node.append(jobs(1, b"kept"))
            (kept,) = await fetch(node)
            shutil.copytree(data, tmp_path / "backup")
            await node.append(jobs(1, b"lost"))
            (lost,) = await fetch(node)
            ended = connection.client().ended
            servers.kill()
            shutil.rmtree(data)
            (tmp_path / "backup").rename(data)
            servers.start()
            publish(servers, name, [(b"t", b"", b"new")])
            await ended.wait()
            await connection.connected()
            await settle(node, [kept, lost], "done")
            assert [(one.sequence, one.record.data) for one in await peek(node)] == [(2, b"new")]


async def test_receipt_with_impossible_numbers_is_invalid(start_node, name):
    node = await start_node()
    for numbers in ("1.0", "0.1", f"1.{1 << 64}", f"{1 << 64}.1", "1." + "9" * 5_000):
        with pytest.raises(InvalidRequest, match="receipt"):
            await node.settle("c", [f"$JS.ACK.{name}.c.{numbers}.1.1.0"], "retry", 0)


# --- for operators


async def test_peek_passes_a_gap_with_one_request_and_shows_what_a_fetch_returns(start_node, asked):
    node, before = await start_node(), time.time()
    await node.append([Record("a.b", RAW, b"", {"Status": "1", "a": "b"}, "ü"), *jobs(200), *jobs(2, bytes(1_000))])
    held = await take(node, 203)
    await settle(node, held[1:201], "done")
    shown = await peek(node)
    assert asked.count("STREAM.MSG.GET") == 4
    assert shown == [msgspec.structs.replace(one, attempt=0, receipt="") for one in (held[0], *held[201:])]
    assert before <= shown[0].stored_at <= time.time()
    assert [await peek(node, 2, limit=1), await peek(node, 2, limit_bytes=10), await peek(node, 204)] == [shown[1:2]] * 2 + [[]]


@pytest.mark.parametrize("kind", ["queue", "log"])
async def test_delete_and_purge_take_also_held_messages_and_are_no_loss(start_node, kind):
    node = await start_node(kind=kind, max_age_s=3_600, attempts=1)
    await node.append(jobs(6))
    held = await take(node, 2)
    await node.contents()
    await node.delete([2, 4, 4, 99])
    assert [one.sequence for one in await peek(node)] == [1, 3, 5, 6]
    assert (await node.purge(), await settle(node, held, "retry")) == (4, [])
    await node.append(jobs(1))
    assert shape(await fetch(node)) == [(7, 1, "")]
    assert ((await node.contents()).unread_deleted, node.loss) == (0, "")


async def test_deletion_that_the_stream_denies_is_an_error(start_node, api):
    node = await start_node(kind="log")
    await node.append(jobs(1))
    await api.ask("STREAM.UPDATE", request=(await api.ask("STREAM.INFO"))["config"] | {"deny_delete": True})
    with pytest.raises(Unavailable, match="not permitted"):
        await node.delete([1])


async def test_backup_names_the_command_of_nats(start_node, name):
    with pytest.raises(InvalidRequest, match=f"nats stream backup {name}"):
        await (await start_node()).backup(0, 0)


async def test_repeat_key_takes_the_place_of_the_id_and_is_not_delivered(start_node):
    node, headers = await start_node(), {"Majula-Message-Id": "mine"}
    pairs = [("job ü", ""), ("job ü", "key"), ("other", "key"), ("", "second key")]
    assert await node.append([Record("t", RAW, b"", headers, id, repeat_key=key) for id, key in pairs]) == [1, 2, 2, 3]
    expected = [(id, "", headers) for id in ("job ü", "job ü", "")]
    assert [(one.record.id, one.record.repeat_key, one.record.headers) for one in await take(node, 3)] == expected


# --- messages of other clients


def publish(servers, store, messages):
    """Append (topic, header block, data) over a plain socket, which checks nothing."""
    with socket.create_connection(("127.0.0.1", servers[0].port), TIMEOUT_S) as other, other.makefile("rb") as lines:
        other.sendall(b'CONNECT {"headers":true,"verbose":false,"pedantic":false}\r\nSUB confirmed 1\r\n')
        for topic, block, data in messages:
            verb, sizes = (b"HPUB", b"%d %d" % (len(block), len(block + data))) if block else (b"PUB", b"%d" % len(data))
            other.sendall(b"%b store.%b.%b confirmed %b\r\n%b\r\n" % (verb, store.encode(), topic, sizes, block + data))
            while not (line := lines.readline()).startswith(b"{"):
                assert line and not line.startswith(b"-ERR"), line
            assert b"error" not in line, line


def header(*lines):
    return b"\r\n".join([b"NATS/1.0", *lines, b"", b""])


ODD = [
    *[(topic, b"", b"1") for topic in (b"\xff\xfe", b"*", b"a\x0bb", b"a\x00b", b"a@b", b"x" * 3_000)],
    *[(b"t", b"", data) for data in (b"", b"1e999", b"9" * 5_000, b"9" * 25, b'"\\ud800"', b"[" * 5_000 + b"]" * 5_000)],
    *[(b"t", header(b"Content-Type: application/msgpack"), data) for data in (b"", b"\x81\x80\x00", b"\xa1\xff", b"\xc1")],
    *[(b"t", block, b"") for block in (b"x", b"\xff" * 20, b"NATS/1.0 408 \xff\r\n\r\n", b"NATS/1.0 503\r\n\r\n")],
    (b"t", header(b"Status: 409", b"Description: Message Size Exceeds MaxBytes", b"\xff: 1", b"a: \xed\xa0\x80", b":"), b""),
    *[(b"t", header(b"Majula-Headers: " + text), b"1") for text in (b"[]", b'{"a":1}', b'{"\\ud800":"a"}', b"[" * 5_000)],
    *[(b"t", header(b"Nats-Msg-Id: " + text), b"1") for text in (b"%ed%a0%80%", b"\xff", b"i" * 5_000)],
    (b"t", header(b"a: " + b"\xff" * 30_000), b"1"),  # three times as large as text
    (b"t", b"", b"[" + b"0.5," * 12_000 + b"0]"),  # twice as large as msgpack
    (b"t", b"", bytes((8 << 20) - 1)),
]


async def test_each_message_of_another_client_reaches_a_worker_or_the_dead_letters(servers, name):
    store = f"{{name: {name}, engine: nats, replicas: 1, max_bytes: 50MB, ack_s: 600, attempts: 1}}"
    extra = f"nats: {{servers: {servers.urls}, site: test}}\nstores: [{store}]\nlimits: {{message_bytes: 65536}}"
    async with Node(extra=extra + "\nprocesses: compact") as node, majula.connect(node.address()) as client:
        queue, letters = client.store(name), client.store(f"{name}-dead")
        await queue.fetch("c")
        await letters.fetch("c")
        publish(servers, name, ODD)
        delivered, buried = [], set()
        async with asyncio.timeout(TIMEOUT_S):
            start = 1
            while shown := (await client.call(f"@store.{name}.fetch", {"peek": True, "limit": 50, "start": start}))["messages"]:
                assert shown[0]["sequence"] == start
                start += len(shown)
            while len(buried) < len(ODD):
                found = await queue.fetch("c", limit=50)
                delivered += [one.sequence for one in found]
                await queue.settle("c", found, "retry")
                while found := await letters.fetch("c", limit=50):
                    buried |= {one.headers["Majula-Sequence"] for one in found}
                    await letters.settle("c", found)
        assert (start, delivered) == (len(ODD) + 1, list(range(1, len(ODD) - 2)))
        assert [(line.messages, line.problem) for line in (await client.stores()).stores] == [(0, "")] * 2


async def test_json_that_grows_as_msgpack_keeps_to_the_bytes_of_a_fetch(start_node, servers, name):
    node = await start_node()
    publish(servers, name, [(b"t", b"", b"[" + b"0.5," * 1_000 + b"0]")] * 2)
    assert [shape(await fetch(node, limit_bytes=10_000)) for _ in range(2)] == [[(1, 1, "")], [(2, 1, "")]]


async def test_message_beyond_the_bytes_of_a_pull_comes_again_at_a_node_that_does_not_know_its_size(start_node, api):
    """Server 2.9.10 skips it at each pull for several messages."""
    node = await start_node(ack_s=0.3, attempts=0)
    await node.append([*jobs(1, bytes(20_000)), *jobs(1)])
    await settle(node, (await take(node, 2))[1:], "done")
    async with asyncio.timeout(TIMEOUT_S):
        other = await start_node(ack_s=0.3, attempts=0)
        assert [one.sequence for one in await fetch(other, limit_bytes=10_000, wait_s=600)] == [1]
