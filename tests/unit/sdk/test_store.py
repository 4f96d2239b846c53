"""`Store` and `Consumer` against a store whose every answer the test gives."""

from __future__ import annotations

import asyncio
from datetime import timedelta
from math import inf, nan

import msgspec
import pytest

from majula.api.sdk.state import State
from majula.errors import (
    DeadlineExceeded,
    DiskFull,
    InvalidRequest,
    LimitReached,
    NoProvider,
    PermissionDenied,
    ProviderLost,
    RemoteError,
    Unavailable,
)
from majula.store.operations import ERROR_CHARACTERS, MAX_DELAY_S, FetchAnswer, FetchedMessage, NewMessage
from tests.unit.sdk.handlers import Handler
from tests.unit.sdk.scripted import Scripted, client, fetched, idle

__all__ = ["client"]  # a fixture


def fields(request):
    """As the store gets them."""
    return msgspec.msgpack.decode(msgspec.msgpack.encode(request))


def unknown(field):
    return InvalidRequest(f"@store.jobs.fetch: Object contains unknown field `{field}`")


async def test_an_append_is_repeated_with_the_same_id(client):
    appending = asyncio.create_task(client.store.append("t", b"bytes", timeout_s=120))
    answers = [ProviderLost(), NoProvider(), Unavailable(), {"sequences": [7]}]
    messages = [(await client.answer("append", answer)).messages[0] for answer in answers]
    assert await appending == 7
    assert len(set(messages)) == 1 and messages[0].id and messages[0].data == b"bytes"


@pytest.mark.parametrize("error", [LimitReached, DiskFull, PermissionDenied])
async def test_a_refused_append_is_not_repeated(client, error):
    appending = asyncio.create_task(client.store.append("t", 1))
    await client.answer("append", error())
    with pytest.raises(error) as raised:
        await appending
    assert "outcome" not in raised.value.detail


async def test_a_refusal_after_a_lost_answer_says_that_the_message_may_be_stored(client):
    appending = asyncio.create_task(client.store.append("t", 1, id="a", timeout_s=120))
    await client.answer("append", ProviderLost())
    await client.answer("append", LimitReached())
    with pytest.raises(LimitReached) as raised:
        await appending
    assert raised.value.detail == {"outcome": "unknown", "ids": ["a"]}


async def test_invalid_arguments_do_not_wait_for_a_store(client):
    for attempt in (
        client.store.append("t", 1, timeout_s=121),
        client.store.fetch("a.b"),
        client.store.fetch("c", limit=257),
        client.store.consume("c", print, start="last"),
        client.store.consume("c", print, concurrency=0),
        *(client.store.consume("c", print, handler_timeout_s=wrong) for wrong in (0, -1, nan, inf, "5", True)),
        *(client.store.append("t", 1, delay_s=wrong) for wrong in (-1, nan, inf, MAX_DELAY_S + 1, "5", None, True)),
        client.store.append_many([NewMessage("t"), NewMessage("t", delay_s=timedelta(1))]),
        client.store.peek(0),
        client.store.peek(limit=257),
        client.store.settle("c", [], "retry", error=OSError()),
    ):
        with pytest.raises(InvalidRequest):
            await attempt


async def test_a_worker_fetches_only_what_it_can_begin(client):
    async def handler(message):
        if message.sequence == 1:
            await asyncio.Event().wait()

    await client.consume(handler, fetched(1, 2, 3), concurrency=3)
    settled = await client.answer("settle")
    assert (settled.how, settled.receipts) == ("done", ["r2", "r3"])
    assert (await client.answer("fetch", fetched())).limit == 2


async def test_a_failed_message_is_retried_later_with_each_attempt(client):
    await client.consume(lambda message: 1 / 0, fetched(1, attempt=3), backoff_s=10)
    settled = await client.answer("settle")
    assert (settled.how, settled.receipts) == ("retry", ["r1"]) and 40 <= settled.delay_s <= 50


async def test_a_slow_handler_keeps_its_message_also_while_the_worker_drains(client):
    finish = asyncio.Event()
    consumer = await client.consume(lambda message: finish.wait(), fetched(1, ack_s=0.03))
    draining = asyncio.create_task(consumer.drain(timeout_s=600))
    assert [(await client.answer("settle")).how for _ in range(2)] == ["working"] * 2
    assert not draining.done()
    finish.set()
    while (await client.answer("settle")).how != "done":
        pass
    await draining
    assert client.asked["fetch"].empty()


async def test_a_worker_outlasts_its_store_but_not_its_permission(client):
    consumer = await client.consume(print, fetched())
    await client.answer("fetch", NoProvider())
    await client.answer("fetch", PermissionDenied())
    with pytest.raises(PermissionDenied):
        await consumer.wait()


async def test_a_deadline_names_why_the_attempt_before_it_failed(client):
    appending = asyncio.create_task(client.store.append("t", 1, timeout_s=120))
    await client.answer("append", Unavailable("the stream has no leader"))
    last = await client.asked["append"].get()
    client.state = State("closed")  # so that no further attempt follows
    last.answer.set_exception(DeadlineExceeded("no answer"))
    with pytest.raises(DeadlineExceeded, match="no answer; before that: the stream has no leader"):
        await appending


async def test_a_failed_message_is_not_reported_as_being_worked_on(client):
    async def handler(message):
        if message.sequence == 1:
            raise OSError
        await asyncio.Event().wait()

    await client.consume(handler, fetched(1, 2, ack_s=0.03), concurrency=2)
    while (await client.asked["settle"].get()).request.how != "retry":  # it stays unanswered
        pass
    working = await client.answer("settle")
    assert (working.how, working.receipts) == ("working", ["r2"])


# --- errors, delays, peeks


class UnprintableError(Exception):
    def __str__(self):
        raise RuntimeError


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (OSError("no such mailbox"), "OSError: no such mailbox"),
        (KeyError(), "KeyError"),
        (ValueError("é\udcff" * 5_000), ("ValueError: " + "é?" * 5_000)[:ERROR_CHARACTERS]),
        (UnprintableError(), "UnprintableError: (its __str__ raised an exception)"),
        (asyncio.CancelledError(), "CancelledError"),
    ],
    ids=["plain", "empty", "long", "unprintable", "cancelled"],
)
async def test_a_failure_is_settled_with_the_type_text_and_place_of_its_exception(client, caplog, error, text):
    caplog.set_level("ERROR", "majula.sdk")  # xdist cannot report a log with surrogates

    def handler(message):
        raise error

    await client.consume(handler, fetched(1))
    place = f" at {__file__}:{handler.__code__.co_firstlineno + 1} in handler"
    assert fields(await client.verdict())["error"] == text[: ERROR_CHARACTERS - len(place)] + place


async def test_only_a_delay_above_zero_is_sent(client):
    delays = [0, float("0"), -0.0, 5]
    appending = asyncio.create_task(client.store.append_many(NewMessage("t", delay_s=one) for one in delays))
    request = await client.answer("append", {"sequences": [1, 2, 3, 4]})
    await appending
    assert [message.get("delay_s") for message in fields(request)["messages"]] == [None, None, None, 5.0]


async def test_a_peeked_message_has_its_times_and_cannot_be_settled(client):
    peeking = asyncio.create_task(client.store.peek(7, limit=2))
    request = await client.answer("fetch", FetchAnswer([FetchedMessage(7, 0, "", "t", stored_at=10.0, due_at=20.0)], 30.0))
    (message,) = await peeking
    assert fields(request) == {"start": 7, "limit": 2, "peek": True}
    assert (message.sequence, message.stored_at, message.due_at) == (7, 10.0, 20.0)
    with pytest.raises(InvalidRequest, match="from `peek` cannot be settled"):
        await client.store.settle("c", [message])


# --- suspects


async def test_each_worker_gives_its_own_name_with_every_fetch(client):
    await client.consume(print, fetched())
    name = client.first_fetch.worker
    assert name and (await client.asked["fetch"].get()).request.worker == name
    await client.consume(print, fetched())
    assert client.first_fetch.worker not in ("", name)


async def test_a_suspect_runs_after_the_others_and_after_the_store_knows_and_nothing_is_fetched_meanwhile(client):
    handler = Handler()
    await client.consume(handler, fetched(1), concurrency=8)
    await client.answer("fetch", fetched(2, alone=True))
    await idle()
    assert client.asked["settle"].empty()
    handler.finish[1].set()
    assert (await client.verdict()).receipts == ["r1"]
    announced = await client.asked["settle"].get()
    await idle()
    assert (announced.request.how, announced.request.receipts, handler.begun.qsize()) == ("alone", ["r2"], 1)
    announced.answer.set_result(None)
    handler.finish[2].set()
    done = await client.asked["settle"].get()
    await idle()
    assert done.request.how == "done" and client.asked["fetch"].empty()
    done.answer.set_result(None)
    assert (await client.answer("fetch", fetched())).limit == 8


async def test_a_suspect_that_has_waited_for_ack_s_runs_beside_the_others_and_does_not_claim_to_be_alone(client):
    handler = Handler()
    handler.finish[2].set()
    await client.consume(handler, fetched(1, ack_s=0.06), concurrency=2)
    await client.answer("fetch", fetched(2, alone=True, ack_s=0.06))
    while "r2" not in (heartbeat := await client.answer("settle")).receipts:
        pass
    verdict = await client.verdict()
    assert (heartbeat.how, verdict.how, verdict.receipts) == ("working", "done", ["r2"])


async def test_the_suspects_of_two_workers_of_one_client_take_turns(client):
    handler = Handler()
    await client.consume(handler, fetched(1, alone=True))
    await client.consume(handler, fetched(2, alone=True))
    verdicts = [await client.verdict()]
    await idle()
    assert client.asked["settle"].empty()
    handler.finish[1].set()
    verdicts += [await client.verdict(), await client.verdict()]
    assert [(one.how, *one.receipts) for one in verdicts] == [("alone", "r1"), ("done", "r1"), ("alone", "r2")]


async def test_a_suspect_keeps_the_other_workers_of_its_client_waiting_until_it_has_taken_its_word_back(client):
    handler = Handler()
    await client.consume(handler, fetched(1, alone=True, ack_s=0.05))
    await client.consume(handler, fetched(2), concurrency=2)
    assert (await client.verdict()).how == "alone"
    while (word := await client.asked["settle"].get()).request.how == "working":
        word.answer.set_result(None)
    assert (word.request.how, handler.begun.qsize(), client.asked["fetch"].empty()) == ("beside", 1, True)
    word.answer.set_result(None)
    handler.finish[2].set()
    assert (await client.verdict()).receipts == ["r2"]
    assert (await client.asked["fetch"].get()).request.limit


async def test_a_suspect_is_not_alone_beside_a_job_of_another_worker_of_its_client(client):
    handler = Handler()
    handler.finish[2].set()
    await client.consume(handler, fetched(1))
    await client.consume(handler, fetched(2, alone=True, ack_s=0.01))
    assert (await client.verdict()).how == "done"


async def test_a_stop_at_an_older_store_takes_back_that_a_suspect_runs_alone(client):
    worker = await client.consume(Handler(), fetched(1, alone=True))
    assert (await client.verdict()).how == "alone"
    stopping = asyncio.create_task(worker.stop())
    await client.answer("settle", InvalidRequest("Invalid enum value 'postpone'"))
    assert (await client.verdict()).how == "beside"
    await stopping


async def test_a_worker_says_so_when_all_its_handlers_hang(client, caplog):
    handler = Handler(is_stubborn=True)
    await client.consume(handler, fetched(1, ack_s=0.01), handler_timeout_s=0.01)
    await client.verdict()
    async with asyncio.timeout(20):
        while "consumer.blocked" not in caplog.text:
            await asyncio.sleep(0.01)
    handler.finish[1].set()


async def test_a_suspect_runs_also_if_its_announcement_fails(client):
    await client.consume(print, fetched(1, alone=True))
    await client.answer("settle", DiskFull())
    assert (await client.verdict()).how == "done"


# --- drain


@pytest.mark.parametrize("is_alone", [False, True])
async def test_a_drain_ends_the_open_fetch_at_the_store_and_handles_what_it_brings(client, monkeypatch, is_alone):
    monkeypatch.setattr("majula.api.sdk.consumer._LAST_FETCH_S", 600)
    consumer = await client.consume(lambda message: 1 / 0, fetched(), concurrency=4)
    fetch = await client.asked["fetch"].get()
    draining = asyncio.create_task(consumer.drain(timeout_s=600))
    ending = await client.answer("settle")
    assert (ending.receipts, ending.worker) == ([], fetch.request.worker)
    fetch.answer.set_result(fetched(1, alone=is_alone))
    if is_alone:
        assert (await client.verdict()).how == "alone"
    await idle()
    assert not draining.done()
    assert (await client.verdict()).how == "retry"
    await draining
    await consumer.wait()
    assert client.asked["fetch"].empty()


@pytest.mark.parametrize("timeout_s", [0, 0.05])
async def test_a_drain_without_a_store_cancels_its_fetch_and_does_not_fail(client, timeout_s):
    consumer = await client.consume(print, fetched())
    fetch = await client.asked["fetch"].get()
    await consumer.drain(timeout_s=timeout_s)
    assert fetch.answer.cancelled() and (await client.asked["settle"].get()).answer.cancelled()


async def test_a_drain_leaves_no_call_open_if_the_store_answers_the_fetch_first(client):
    consumer = await client.consume(print, fetched())
    await idle()

    async def answer_only_the_fetch():
        ending = await client.asked["settle"].get()
        await client.answer("fetch", fetched())
        return ending

    answering = asyncio.create_task(answer_only_the_fetch())
    await consumer.drain()
    assert answering.result().answer.cancelled()
    assert "majula settle jobs" not in {task.get_name() for task in asyncio.all_tasks()}


@pytest.mark.parametrize("ending", ["drain", "stop"])
async def test_a_worker_that_has_ended_leaves_no_heartbeat_open(client, ending):
    consumer = await client.consume(print, fetched(1, ack_s=0.03), concurrency=1)
    calls = [await client.asked["settle"].get() for _ in range(2)]
    answers = {call.request.how: call.answer for call in calls}
    answers["done"].set_result(None)
    await getattr(consumer, ending)()
    assert answers["working"].cancelled()
    assert "majula consumer jobs" not in {task.get_name() for task in asyncio.all_tasks()}
    await consumer.wait()


@pytest.mark.parametrize("ending", ["drain", "stop"])
def test_a_worker_that_has_ended_can_be_ended_again_from_another_loop(ending):
    async def drained():
        consumer = await Scripted().consume(print, fetched())
        await idle()
        await consumer.drain(timeout_s=0.01)
        return consumer

    consumer = asyncio.run(drained())
    assert asyncio.run(getattr(consumer, ending)()) is None


async def test_a_stop_ends_the_call_of_a_cancelled_drain(client):
    consumer = await client.consume(print, fetched())
    await idle()
    draining = asyncio.create_task(consumer.drain())
    ending = await client.asked["settle"].get()
    draining.cancel()
    await consumer.stop()
    assert ending.answer.cancelled()


async def test_a_worker_ends_although_its_drain_was_cancelled(client):
    consumer = await client.consume(print, fetched())
    await client.asked["fetch"].get()
    draining = asyncio.create_task(consumer.drain(timeout_s=0.05))
    await client.asked["settle"].get()
    draining.cancel()
    await consumer.wait()


async def test_a_handler_may_drain_its_worker(client):
    async def handler(message):
        await consumer.drain()

    consumer = await client.consume(handler, fetched(), concurrency=2)
    await client.answer("fetch", fetched(1))
    await client.answer("fetch", fetched())
    while not (verdict := await client.verdict()).receipts:
        pass
    assert verdict.how == "done"
    await consumer.wait()


# --- handler_timeout_s


async def test_a_hung_handler_is_cancelled_and_its_attempt_fails(client):
    handler = Handler()
    await client.consume(handler, fetched(1), handler_timeout_s=0.01)
    verdict = await client.verdict()
    assert (verdict.how, await handler.cancelled.get()) == ("retry", 1) and verdict.delay_s >= 1
    assert verdict.error == "TimeoutError: the handler has not returned within its handler_timeout_s of 0.01 s"
    assert (await client.answer("fetch", fetched())).limit == 1
    assert client.asked["settle"].empty()


@pytest.mark.parametrize("raises", [False, True])
async def test_a_handler_that_outlasts_its_cancellation_keeps_its_slot_but_not_its_message(client, raises):
    stubborn = Handler(is_stubborn=True)

    async def handler(message):
        await stubborn(message)
        if raises:
            raise OSError

    await client.consume(handler, fetched(1, ack_s=0.003), handler_timeout_s=0.01)
    assert (await client.verdict()).how == "retry"
    with pytest.raises(TimeoutError):  # ten heartbeats would be due
        await asyncio.wait_for(client.answer("settle"), 0.01)
    assert client.asked["fetch"].empty()
    stubborn.finish[1].set()
    await client.answer("fetch", fetched())
    assert client.asked["settle"].empty()


@pytest.mark.parametrize("ending", ["drain", "stop"])
async def test_a_worker_ends_without_a_handler_that_is_past_its_timeout(client, ending):
    handler = Handler(is_stubborn=True)
    consumer = await client.consume(handler, fetched(1), handler_timeout_s=0.01)
    await handler.begun.get()
    if ending == "stop":
        await client.verdict()
        await consumer.stop()
    else:
        await asyncio.gather(consumer.drain(timeout_s=600), client.verdict())
    await consumer.wait()


async def test_the_wait_of_a_suspect_does_not_count_against_its_timeout(client):
    await client.consume(lambda message: asyncio.sleep(0), fetched(1, alone=True, ack_s=0.3), handler_timeout_s=0.05)
    announced = await client.asked["settle"].get()
    assert (await client.answer("settle")).how == "working"
    announced.answer.set_result(None)
    assert (await client.verdict()).how == "done"


async def test_a_suspect_is_not_alone_beside_a_handler_that_is_past_its_timeout(client):
    handler = Handler(is_stubborn=True)
    handler.finish[2].set()
    await client.consume(handler, fetched(1), concurrency=2, handler_timeout_s=0.01)
    await client.verdict()
    await client.answer("fetch", fetched(2, alone=True, ack_s=0.01))
    assert (await client.verdict()).how == "done"


# --- a store of version 0.2


async def test_a_worker_leaves_out_what_an_old_store_refuses_until_that_store_is_replaced(client):
    starting = asyncio.create_task(client.store.consume("workers", lambda message: 1 / 0))
    await client.answer("fetch", unknown("worker"))
    assert "worker" not in fields(await client.answer("fetch", fetched(1)))
    await starting
    assert fields(await client.verdict()).keys() == {"consumer", "receipts", "how", "delay_s"}
    assert not (await client.answer("fetch", ProviderLost())).worker
    assert (await client.answer("fetch", fetched(2))).worker
    assert (await client.answer("settle", unknown("error"))).error
    assert fields(await client.verdict()).keys() == {"consumer", "receipts", "how", "delay_s"}


async def test_a_worker_finds_out_that_its_store_was_upgraded_between_two_calls(client, monkeypatch):
    monkeypatch.setattr("majula.api.sdk.store._OLD_S", 0)
    await client.consume(print, fetched())
    await client.answer("fetch", unknown("worker"))
    assert [bool((await client.answer("fetch", fetched())).worker) for _ in range(2)] == [False, True]


async def test_ids_of_one_moment_differ_and_sort_before_those_of_the_next(client, monkeypatch):
    ids = []
    for now_ns in (1 << 20, 2 << 20):
        monkeypatch.setattr("time.time_ns", lambda now_ns=now_ns: now_ns)
        appending = asyncio.create_task(client.store.append_many([NewMessage("t", 1)] * 50))
        ids.append({message.id for message in (await client.answer("append", {"sequences": []})).messages})
        await appending
    earlier, later = ids
    assert len(earlier) == len(later) == 50
    assert max(earlier) < min(later)
    assert sum(len(set(letters)) > 10 for letters in zip(*earlier, strict=True)) == 12  # six random bits each


@pytest.mark.parametrize("ending", ["drain", "stop"])
async def test_a_handler_that_has_ended_its_worker_still_has_heartbeats(client, ending):
    ended = asyncio.Event()

    async def handler(message):
        await getattr(consumer, ending)()
        ended.set()
        await asyncio.Event().wait()

    consumer = await client.consume(handler, fetched(ack_s=0.03), concurrency=1)
    await client.answer("fetch", fetched(1, ack_s=0.03))
    async with asyncio.timeout(5):
        await ended.wait()
        for _ in range(2):
            assert (await client.answer("settle")).how == "working"


async def test_a_drain_waits_until_its_cancelled_call_has_ended(client, monkeypatch):
    ended = []

    async def settle(*arguments, **more):
        try:
            await client.answer("fetch", fetched())
            await asyncio.Event().wait()
        finally:
            await idle()
            ended.append(True)

    consumer = await client.consume(print, fetched())
    await idle()
    monkeypatch.setattr(client.store, "settle", settle)
    await consumer.drain()
    assert ended


async def test_malformed_answer_of_a_fetch_is_the_fault_of_the_store(client):
    fetching = asyncio.create_task(client.store.fetch("workers"))
    await client.answer("fetch", {"messages": 1})
    with pytest.raises(RemoteError, match=r"@store\.jobs\.fetch: .*messages"):
        await fetching
