"""What only the engine `nats` has to show, against one real server. The contract of stores is tested with both engines."""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
import shutil
from itertools import count

import msgspec
import pytest

from majula.actors.store.jetstream import JetStreamEngine
from majula.actors.store.jetstream_api import StreamApi
from majula.errors import Conflict, InvalidRequest, LimitReached, TooLarge, Unavailable
from majula.store.engine import Record
from majula.store.settings import StoreSettings
from majula.wire.headers import JSON, RAW
from tests.actors.jetstream_rig import Outbox, connection_to, fetch, fetch_all, record
from tests.named import REPOSITORY
from tests.nats_servers import NatsServers
from tests.waiting import POLL_S, TIMEOUT_S, until

MAX_PAYLOAD = 65_536
_numbers = count()


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    with NatsServers(tmp_path_factory.mktemp("nats"), jetstream=True, more={"max_payload": MAX_PAYLOAD}) as started:
        yield started


@pytest.fixture
async def connection(servers):
    async with connection_to(servers) as opened:
        yield opened


@pytest.fixture(autouse=True)
def long_wait_of_forwarders(monkeypatch):
    """The end of a waiting fetch must not be what clears a problem or moves a message."""
    monkeypatch.setattr("majula.actors.store.forward_targets._IDLE_S", 600)


@pytest.fixture
def name():
    return f"s{next(_numbers)}"


@pytest.fixture
async def open_engine(connection, name, tmp_path):
    async with contextlib.AsyncExitStack() as stack:

        async def opened(node="", **settings):
            store = StoreSettings(**{"name": name, "replicas": 1, "max_bytes": 1 << 22, **settings})
            engine = JetStreamEngine(store, connection, tmp_path / (node or f"n{next(_numbers)}"))
            stack.push_async_callback(engine.close)
            await until(lambda: "not open yet" not in engine.problem)
            return engine

        yield opened


def as_appended(deliveries):
    return [msgspec.structs.replace(one.record, mark=0) for one in deliveries]


async def test_message_that_fits_only_without_its_headers_is_refused_and_the_connection_stays(open_engine, connection):
    engine = await open_engine()
    client = connection.client()
    with pytest.raises(TooLarge, match="max_payload"):
        await engine.append([record(), record(bytes(MAX_PAYLOAD))])
    assert await engine.append([record(bytes(MAX_PAYLOAD - 100))]) == [1]
    assert connection.client() is client


async def test_headers_and_ids_come_back_unchanged_and_command_nothing(open_engine):
    engine = await open_engine()
    headers = {"Nats-Rollup": "all", "a": "Nats-Expected-Stream: x", "Status": "404", "b c": " ü\r\n", "Content-Type": "", "": ""}
    records = [record(headers=headers, id=" ü%41\n"), record(id="Nats-Rollup: all"), record(headers={"traceparent": "00-1"})]
    assert await engine.append(records) == [1, 2, 3]
    assert as_appended(await fetch_all(engine, 3)) == records


async def test_messages_of_a_plain_nats_client_are_json_or_else_bytes(open_engine, connection, name):
    engine = await open_engine()
    await connection.client().request(f"store.{name}.t", b'{"a": 1}', TIMEOUT_S)
    await connection.client().request(f"store.{name}.t", b"{", TIMEOUT_S, headers={"Content-Type": "application/json"})
    assert as_appended(await fetch_all(engine, 2)) == [Record("t", JSON, b'{"a": 1}'), Record("t", RAW, b"{")]


async def test_fetch_keeps_its_limit_in_bytes_but_returns_a_larger_first_message(open_engine):
    engine = await open_engine()
    await engine.append([record(bytes(size)) for size in (4_000, 4_000, 20_000, 10)])
    batches = []
    while sum(map(len, batches)) < 4:
        batches.append([(one.sequence, one.attempt) for one in await fetch(engine, limit_bytes=10_000)])
    assert [one for batch in batches for one in batch] == [(1, 1), (2, 1), (3, 1), (4, 1)]
    assert [(3, 1)] in batches


async def test_retried_messages_beyond_the_bytes_of_one_fetch_all_come_again_and_no_finished_one(open_engine):
    engine = await open_engine(kind="log", ack_s=600)
    await engine.append([record(bytes(4_000))] * 6)
    fetched = await fetch_all(engine, 6, limit_bytes=10_000)
    await engine.settle("c", [one.receipt for one in fetched[4:]], "done", 0)
    await engine.settle("c", [one.receipt for one in fetched[:4]], "retry", 0)
    again = await fetch_all(engine, 4, limit_bytes=10_000)
    assert [(one.sequence, one.attempt) for one in again] == [(1, 2), (2, 2), (3, 2), (4, 2)]


async def test_message_larger_than_a_log_is_refused_and_drops_nothing(open_engine):
    engine = await open_engine(kind="log", max_bytes=10_000)
    await engine.append([record()])
    with pytest.raises(TooLarge):
        await engine.append([record(bytes(20_000))])
    assert (await engine.contents()).messages == 1


async def test_receipt_must_be_an_acknowledgement_of_this_stream_and_consumer(open_engine, name):
    engine = await open_engine()
    await engine.append([record()])
    (delivery,) = await fetch(engine)
    good = delivery.receipt
    for bad in (f"store.{name}.t", good.replace(name, "other"), good.replace(".c.", ".d."), f"{good} x", f"{good}\n", ""):
        with pytest.raises(InvalidRequest, match="receipt"):
            await engine.settle("c", [good, bad], "done", 0)
    assert (await engine.contents()).messages == 1


async def test_message_refused_by_a_full_queue_is_stored_when_it_is_repeated_with_its_id(open_engine):
    engine = await open_engine(max_bytes=10_000)
    await engine.append([record(bytes(6_000))])
    late = record(bytes(6_000), id="late")
    with pytest.raises(LimitReached, match="is full"):
        await engine.append([late])
    await engine.settle("c", [one.receipt for one in await fetch(engine)], "done", 0)
    async with asyncio.timeout(TIMEOUT_S):
        while (await engine.contents()).messages:
            await asyncio.sleep(POLL_S)
    assert await engine.append([late]) == [2]
    assert as_appended(await fetch(engine)) == [late]


async def test_sequence_0_is_no_confirmation(servers, name):
    """Server 2.10 answers so for a duplicate that is under way. Debian's never does, so a second client gives that answer."""

    async def answer(message):
        await message.respond(json.dumps({"stream": name, "seq": 0, "duplicate": True}).encode())

    async with connection_to(servers) as ours, connection_to(servers) as other:
        await other.client().subscribe(f"store.{name}.>", cb=answer)
        assert await other.client().is_confirmed()  # one flush is not enough: its PING overtakes the subscription
        with pytest.raises(Unavailable, match="not confirmed"):
            await StreamApi(ours, name).append([record(id="1")])


async def test_confirmation_of_another_stream_does_not_count(connection, name):
    await StreamApi(connection, f"other-{name}").ask(
        "STREAM.CREATE", request={"name": f"other-{name}", "subjects": [f"store.{name}.>"]}
    )
    with pytest.raises(Unavailable, match="belong to the stream"):
        await StreamApi(connection, name).append([record()])


async def test_stream_of_another_kind_is_neither_used_nor_changed(open_engine):
    log = await open_engine(kind="log")
    queue = await open_engine(kind="queue")
    with pytest.raises(Unavailable, match="retention is limits, not workqueue"):
        await queue.append([record()])
    assert (log.problem, await log.append([record()])) == ("", [1])


async def test_stream_with_other_limits_is_used_and_the_difference_is_a_problem(open_engine):
    await open_engine(max_bytes=1 << 20)
    engine = await open_engine(max_bytes=1 << 21)
    assert "max_bytes is 1048576, not 2097152" in engine.problem
    assert await engine.append([record()]) == [1]


async def test_three_replicas_on_one_server_are_a_problem_that_names_the_setting(open_engine):
    assert "`replicas: 1`" in (await open_engine(replicas=3)).problem


async def test_two_nodes_share_a_consumer_and_its_receipts(open_engine):
    one, other = await open_engine(), await open_engine()
    await one.append([record(), record()])
    first, second = await asyncio.gather(fetch(one, limit=1), fetch(other, limit=1))
    assert {first[0].sequence, second[0].sequence} == {1, 2}
    await other.settle("c", [first[0].receipt], "retry", 0)
    assert [(again.sequence, again.attempt) for again in await fetch(other)] == [(first[0].sequence, 2)]
    with pytest.raises(Conflict, match="has the consumer c"):
        await fetch(other, "d")


async def test_consumer_that_another_node_has_forgotten_starts_anew(open_engine):
    one, other = await open_engine(kind="log"), await open_engine(kind="log")
    await one.append([record()])
    (delivery,) = await fetch(one)
    await other.forget("c")
    await one.settle("c", [delivery.receipt], "done", 0)
    assert [(again.sequence, again.attempt) for again in await fetch(one)] == [(1, 1)]


async def test_contents_count_the_backlog_of_each_consumer(open_engine):
    engine = await open_engine(kind="log", max_age_s=100)
    await engine.append([record()] * 3)
    await engine.settle("c", [one.receipt for one in await fetch(engine, limit=1)], "done", 0)
    await fetch(engine, limit=1)
    assert await engine.fetch("d", limit=9, limit_bytes=999, wait_s=0, start="new") == []
    contents = await engine.contents()
    assert (contents.messages, contents.last_sequence, engine.problem) == (3, 3, "")
    assert [(one.name, one.backlog, one.unsettled, one.oldest_s > 0) for one in contents.consumers] == [
        ("c", 2, 1, True),
        ("d", 0, 0, False),
    ]


async def test_deleted_stream_is_a_loss_at_each_node_until_it_is_accepted_there(open_engine, connection, name):
    running, stopped = await open_engine("running"), await open_engine("stopped")
    await stopped.append([record()])
    await stopped.close()
    await StreamApi(connection, name).ask("STREAM.DELETE")
    await until(lambda: "deleted or wiped" in running.loss and not running.problem)
    assert await running.append([record(), record()]) == [1, 2]  # the sequence alone would not tell
    for _ in range(2):
        await stopped.close()
        stopped = await open_engine("stopped")
        assert "deleted or wiped" in stopped.loss
    assert "deleted or wiped" in await stopped.accept_loss()
    await stopped.close()
    assert ((await open_engine("stopped")).loss, bool(running.loss)) == ("", True)


async def test_damaged_memory_of_the_stream_is_not_taken_for_a_first_start(open_engine, tmp_path):
    (tmp_path / "node").write_text("{")
    assert "cannot be read" in (await open_engine("node")).loss


async def test_stream_from_a_backup_is_a_loss_but_an_edited_or_emptied_one_after_restarts_is_none(tmp_path):
    with NatsServers(tmp_path, jetstream=True) as servers:
        data, backup = servers[0].folder / "jetstream", tmp_path / "backup"

        @contextlib.asynccontextmanager
        async def node():
            async with connection_to(servers) as connection:
                engine = JetStreamEngine(StoreSettings(name="a", replicas=1, max_bytes=1 << 20), connection, tmp_path / "known")
                async with contextlib.AsyncExitStack() as stack:
                    stack.callback(servers.kill)
                    stack.push_async_callback(engine.close)
                    await until(lambda: not engine.problem)
                    yield engine, StreamApi(connection, "a")

        async with node() as (engine, _):
            await engine.append([record()])
        shutil.copytree(data, backup)
        servers.start()
        async with node() as (engine, api):
            await api.ask("STREAM.UPDATE", request=(await api.ask("STREAM.INFO"))["config"] | {"max_msg_size": 9_999})
            await engine.append([record(), record()])
            await engine.settle("c", [one.receipt for one in await fetch_all(engine, 3)], "done", 0)
        servers.start()
        async with node() as (engine, _):
            assert engine.loss == ""
        shutil.rmtree(data)
        backup.rename(data)
        servers.start()
        async with node() as (engine, _):
            assert "lost the messages 2 to 3" in engine.loss


async def test_forward_drops_the_batch_that_it_holds_when_its_store_is_purged(open_engine, connection, name, tmp_path):
    async with Outbox(tmp_path / "outbox", name, connection) as outbox:
        await outbox.engine.append([record(b"wrong")])
        outbox.start()
        await until(lambda: "it is missing" in outbox.forwarder.problem)
        assert await outbox.engine.purge() == 1
        await until(lambda: not outbox.forwarder.problem)
        target = await open_engine()
        await outbox.engine.append([record(b"right")])
        await outbox.drained()
    assert [one.record.data for one in await fetch_all(target, 1)] == [b"right"]


async def test_forward_drops_a_batch_that_is_purged_before_its_fetch_returns(open_engine, connection, name, tmp_path):
    target = await open_engine()
    async with Outbox(tmp_path / "outbox", name, connection) as outbox:
        engine, real_fetch = outbox.engine, outbox.engine.fetch

        async def overtaken(*arguments, **options):
            engine.fetch = real_fetch
            found = await real_fetch(*arguments, **options)
            await engine.purge()
            await engine.append([record(b"right")])
            return found

        engine.fetch = overtaken
        await engine.append([record(b"wrong")])
        outbox.start()
        assert [one.record.data for one in await fetch_all(target, 1)] == [b"right"]


async def test_forward_of_a_log_passes_on_only_its_own_retried_letters(open_engine, connection, name, tmp_path):
    target = await open_engine()
    async with Outbox(tmp_path / "outbox", name, connection, kind="log") as outbox:
        await outbox.engine.append([Record("t", 0, who.encode(), {"Majula-For": who}) for who in ("chart", "forward")])
        outbox.start()
        await outbox.drained()
    assert [(one.record.data, one.record.headers) for one in await fetch_all(target, 1)] == [(b"forward", None)]


async def test_forward_keeps_messages_until_the_stream_exists(open_engine, connection, name, tmp_path):
    sent = [b"%d" % number for number in range(250)]
    async with Outbox(tmp_path / "outbox", name, connection) as outbox:
        await outbox.engine.append([record(data) for data in sent])
        outbox.start()
        await until(lambda: "it is missing" in outbox.forwarder.problem)
        assert (await outbox.engine.contents()).messages == len(sent)
        target = await open_engine()
        await outbox.drained()
        await until(lambda: not outbox.forwarder.problem)
    assert sorted(one.record.data for one in await fetch_all(target, len(sent))) == sorted(sent)
    assert (await target.contents()).last_sequence == len(sent)


@pytest.mark.parametrize("kind", ["queue", "log"])
async def test_forward_after_a_crash_keeps_the_order_and_stores_nothing_twice(open_engine, connection, name, tmp_path, kind):
    target = await open_engine()
    async with Outbox(tmp_path / "outbox", name, connection, kind=kind, ack_s=0.3) as outbox:
        await outbox.engine.append([record(b"1"), record(b"2"), record(b"3")])
        first, _ = await fetch(outbox.engine, "forward", limit=2)  # the first had reached the stream when the actor died
        await target.append([record(b"1", id=f"{await outbox.engine.file_id()}.1.{first.record.mark:x}")])
        outbox.start()
        await outbox.drained()
    assert [one.record.data for one in await fetch_all(target, 3)] == [b"1", b"2", b"3"]


async def test_forward_makes_a_dead_letter_of_what_the_server_never_takes(open_engine, connection, name, tmp_path):
    target = await open_engine()
    async with Outbox(tmp_path / "outbox", name, connection) as outbox:
        await outbox.engine.append([record(bytes(MAX_PAYLOAD)), record(b"small")])
        outbox.start()
        await until(lambda: "max_payload" in outbox.forwarder.problem)
        outbox.dead = []
        await outbox.drained()
    assert outbox.dead == [1]
    assert [one.record.data for one in await fetch(target)] == [b"small"]


async def test_killed_server_is_a_problem_and_comes_back_with_messages_and_ids(open_engine, servers, connection):
    engine = await open_engine()
    await engine.append([record(id="1")])
    servers.kill()
    try:
        await until(lambda: not connection.is_connected)
        assert "NATS" in engine.problem
        with pytest.raises(Unavailable):
            await engine.append([record(id="refused")])
    finally:
        servers.start()
    await until(lambda: not engine.problem)
    assert await engine.append([record(id="1"), record(id="2")]) == [1, 2]
    assert [one.record.id for one in await fetch_all(engine, 2)] == ["1", "2"]


async def test_log_counts_what_its_slowest_consumer_has_missed_whether_that_fetches_or_not(open_engine):
    engine = await open_engine(kind="log", max_bytes=20_000)
    await engine.append([record(bytes(9_000))])
    for consumer in ("fast", "slow"):
        await engine.settle(consumer, [one.receipt for one in await fetch(engine, consumer)], "done", 0)
    for _ in range(5):
        await engine.append([record(bytes(9_000))])
        await engine.settle("fast", [one.receipt for one in await fetch(engine, "fast")], "done", 0)
    assert (await engine.contents()).unread_deleted == 3
    await engine.append([record(bytes(9_000))])
    assert [one.sequence for one in await fetch_all(engine, 2, consumer="slow")] == [6, 7]
    assert (await engine.contents()).unread_deleted == 4


async def test_consumers_of_other_clients_that_skip_messages_on_purpose_are_no_loss(open_engine, connection, name):
    engine, streams = await open_engine(kind="log", max_bytes=20_000), connection.client().jetstream()
    await streams.add_consumer(name, durable_name="filtered", filter_subject=f"store.{name}.other")
    await streams.add_consumer(name, inactive_threshold=600)
    await engine.contents()
    await engine.append([record(bytes(9_000))] * 5)
    assert (await engine.contents()).unread_deleted == 0


async def test_retries_and_the_gaps_of_a_forgotten_consumer_are_no_loss(open_engine):
    engine = await open_engine(max_age_s=3_600)
    await engine.contents()
    await engine.append([record()] * 10)
    _, *others, _ = await fetch_all(engine, 10, consumer="old")
    await engine.settle("old", [one.receipt for one in others], "done", 0)
    await engine.contents()
    await engine.forget("old")
    await engine.contents()
    for how in ("retry", "done", "done"):
        await engine.settle("new", [one.receipt for one in await fetch(engine, "new", limit=1)], how, 0)
        assert (await engine.contents()).unread_deleted == 0


async def test_limit_of_consumers_is_named_in_the_words_of_the_server(open_engine, connection, name):
    engine = await open_engine(kind="log")
    wanted = (await StreamApi(connection, name).ask("STREAM.INFO"))["config"] | {"max_consumers": 1}
    await StreamApi(connection, name).ask("STREAM.DELETE")
    await StreamApi(connection, name).ask("STREAM.CREATE", request=wanted)
    await engine.append([record()])
    await fetch(engine, "first")
    with pytest.raises(LimitReached, match=r"maximum consumers limit reached.*max_consumers"):
        await fetch(engine, "second")


async def test_permissions_of_the_guide_are_enough(tmp_path):
    table = (REPOSITORY / "docs/guides/jetstream.md").read_text().partition("| subjects | for |")[2].partition("\n\n")[0]
    permissions = {"publish": re.findall(r"`(\S*NAME\S*)`", table), "subscribe": ["_INBOX.test.>"]}
    user = {"user": "site", "password": "secret"}
    with NatsServers(tmp_path, jetstream=True, users=[{**user, "permissions": permissions}]) as servers:
        async with connection_to(servers, **user) as connection:
            store = StoreSettings(name="NAME", kind="log", replicas=1, max_bytes=1 << 20)
            engine = JetStreamEngine(store, connection, tmp_path / "known")
            try:
                await until(lambda: not engine.problem)
                await engine.append([record(), record()])
                await engine.settle("c", [one.receipt for one in await fetch(engine, limit=1)], "done", 0)
                assert [line.name for line in (await engine.contents()).consumers] == ["c"]
                await engine.forget("c")
                await StreamApi(connection, "NAME").ask("STREAM.MSG.DELETE", request={"seq": 1})
                await StreamApi(connection, "NAME").ask("STREAM.PURGE")
            finally:
                await engine.close()
        assert "Violation" not in servers[0].log


async def test_append_that_the_server_forbids_is_a_problem(tmp_path):
    user = {"user": "site", "password": "secret"}
    with NatsServers(
        tmp_path, jetstream=True, users=[{**user, "permissions": {"publish": {"deny": ["store.jobs.a.>"]}}}]
    ) as servers:
        async with connection_to(servers, **user) as connection:
            engine = JetStreamEngine(StoreSettings(name="jobs", replicas=1, max_bytes=1 << 20), connection, tmp_path / "known")
            try:
                await until(lambda: not engine.problem)
                with pytest.raises(Unavailable):
                    await engine.append([record()])
                await until(lambda: "forbids the publish of store.jobs.a.b" in engine.problem)
            finally:
                await engine.close()


async def test_request_that_is_cancelled_as_its_answer_arrives_ends_its_task(connection):
    """Else the loop that watches a stream goes on, and closing its store never ends."""

    class CancellingAnswers(dict):
        def __setitem__(self, token, answer):
            # Before the request awaits the answer: since Python 3.12 a later callback runs only when the request has returned.
            answer.add_done_callback(lambda _: asking.cancel())
            super().__setitem__(token, answer)

    client = connection.client()
    await client.request("$JS.API.INFO", timeout=TIMEOUT_S)  # the first request replaces the map
    client._resp_map = CancellingAnswers()
    asking = asyncio.create_task(client.request("$JS.API.INFO", timeout=TIMEOUT_S))
    await asyncio.wait([asking])
    assert asking.cancelled()
