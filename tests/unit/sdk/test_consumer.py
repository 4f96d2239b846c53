"""The pauses, limits and log of a worker, and its end in a crash. The test answers for the store, and moves the clock."""

from __future__ import annotations

import asyncio
import logging
from concurrent.futures import BrokenExecutor, Executor, Future

import pytest

from majula import GiveUp, RetryLater
from majula.api.sdk.consumer import close_consumers, note_exit
from majula.api.sdk.failures import NoChild
from majula.api.sdk.state import State
from majula.api.sdk.store import Store
from majula.api.sdk.verdicts import AFTER_ERROR_S
from majula.errors import ConnectionLost, DeadlineExceeded, DiskFull, PermissionDenied
from majula.store.operations import MAX_MESSAGES, MAX_RETRY_S, FetchAnswer, FetchedMessage
from tests.unit.sdk.handlers import Handler, raising
from tests.unit.sdk.scripted import client, fetched, idle

__all__ = ["client"]  # a fixture


@pytest.fixture
async def advance(monkeypatch):
    """Stop the clock of the event loop, and return a function that moves it and lets the tasks run."""
    loop = asyncio.get_running_loop()
    now = float(int(loop.time()))  # a whole number keeps the sums exact

    async def advance(seconds):
        nonlocal now
        await idle()
        now += seconds
        await idle()

    monkeypatch.setattr(loop, "time", lambda: now)
    return advance


def answer_settles(client):
    """Answer the calls of `settle` that wait, and return the verdict and the receipts of each."""
    verdicts = []
    while not client.asked["settle"].empty():
        request, answer = client.asked["settle"].get_nowait()
        if not answer.done():
            answer.set_result(None)
        verdicts.append((request.how, *request.receipts))
    return verdicts


def events(caplog):
    return [record.getMessage().split()[0] for record in caplog.records]


# --- fetching


async def test_a_worker_with_many_slots_asks_for_no_more_than_a_fetch_may_bring(client):
    await client.consume(print, fetched(), concurrency=MAX_MESSAGES + 1)
    await idle()
    assert client.asked["fetch"].get_nowait().request.limit == MAX_MESSAGES


@pytest.mark.parametrize("answer", [fetched(), DiskFull()], ids=["empty", "failed"])
async def test_a_worker_pauses_after_a_fetch_that_has_brought_nothing(client, advance, answer):
    await client.consume(print, fetched())
    await client.answer("fetch", answer)
    await idle()
    assert client.asked["fetch"].empty()
    await advance(AFTER_ERROR_S)
    assert client.asked["fetch"].qsize() == 1


async def test_a_worker_does_not_pause_after_a_fetch_that_has_brought_a_job(client, advance):
    await client.consume(Handler(), fetched(), concurrency=2)
    await client.answer("fetch", fetched(1))
    await idle()
    assert client.asked["fetch"].qsize() == 1


@pytest.mark.parametrize(("error", "event"), [(DiskFull, "consumer.waiting"), (PermissionDenied, "consumer.ended")])
async def test_a_failed_fetch_is_logged(client, caplog, error, event):
    await client.consume(print, fetched())
    await client.answer("fetch", error("no"))
    await idle()
    assert f"{event} store=jobs consumer=workers error=no" in caplog.text


async def test_a_worker_ends_quietly_with_a_client_that_is_closed_without_an_error(client, caplog):
    worker = await client.consume(print, fetched())
    client.state = State("closed")
    await client.answer("fetch", ConnectionLost())
    await idle()
    assert not caplog.records
    await worker.wait()


async def test_wait_raises_if_the_node_has_ended_the_session(client):
    worker = await client.consume(print, fetched())
    client.state = State("closed", reason="the token was revoked", code=PermissionDenied.code)
    await client.answer("fetch", ConnectionLost())
    with pytest.raises(ConnectionLost, match="the token was revoked"):
        await worker.wait()


async def test_wait_does_not_raise_for_a_connection_that_may_return(client):
    worker = await client.consume(print, fetched())
    client.state = State("disconnected", code=ConnectionLost.code)
    await worker.drain()
    await worker.wait()


# --- drain and stop


@pytest.mark.parametrize("answer", [fetched(), PermissionDenied()], ids=["empty", "refused"])
async def test_a_drain_ends_at_once_and_quietly_when_its_last_fetch_brings_nothing(client, advance, caplog, answer):
    worker = await client.consume(print, fetched())
    await idle()
    draining = asyncio.create_task(worker.drain())
    await client.answer("settle")
    await client.answer("fetch", answer)
    await advance(0)
    assert draining.done() and not caplog.records
    await worker.wait()


@pytest.mark.parametrize(("timeout_s", "waits_s"), [(1, 0.5), (60, 1)])
async def test_a_drain_waits_for_its_fetch_for_a_second_or_half_of_its_time(client, advance, timeout_s, waits_s):
    worker = await client.consume(print, fetched())
    fetch = await client.asked["fetch"].get()
    draining = asyncio.create_task(worker.drain(timeout_s=timeout_s))
    await advance(waits_s - 0.25)
    assert not fetch.answer.cancelled()
    await advance(0.25)
    assert fetch.answer.cancelled()
    await draining


async def test_two_drains_ask_the_store_only_once_to_answer_the_fetch(client, advance):
    worker = await client.consume(print, fetched())
    await idle()
    drains = asyncio.gather(worker.drain(), worker.drain())
    await idle()
    assert answer_settles(client) == [("done",)]
    await client.answer("fetch", fetched())
    await drains


async def test_a_drain_raises_at_its_deadline_and_lets_the_handlers_go_on(client, advance):
    handler = Handler()
    worker = await client.consume(handler, fetched(1))
    draining = asyncio.create_task(worker.drain(timeout_s=8))
    await advance(7)
    assert not draining.done()
    await advance(1)
    with pytest.raises(DeadlineExceeded, match="handlers of the store jobs still run after 8 s"):
        draining.result()
    handler.finish[1].set()
    assert (await client.verdict()).how == "done"


async def test_a_client_forgets_a_worker_that_has_ended(client):
    workers = set()
    client.store = Store("jobs", client, workers)
    worker = await client.consume(print, fetched())
    assert workers == {worker}
    await client.answer("fetch", PermissionDenied())
    await idle()
    assert not workers


async def test_a_stop_waits_for_the_cleanup_of_a_handler_however_long_it_takes(client, advance):
    handler = Handler(is_stubborn=True)
    worker = await client.consume(handler, fetched(1))
    stopping = asyncio.create_task(worker.stop())
    for _ in range(4):
        await advance(100)
    assert (handler.cancelled.qsize(), answer_settles(client)) == (1, [])
    handler.finish[1].set()
    assert (await client.verdict()).delay_s == 0
    await stopping


async def test_a_job_is_handed_back_with_no_longer_delay_than_a_store_takes(client):
    worker = await client.consume(Handler(is_stubborn=True), fetched(1, ack_s=2 * MAX_RETRY_S))
    closing = asyncio.create_task(close_consumers([worker], 0))
    assert (await client.verdict()).delay_s == MAX_RETRY_S
    await closing


async def test_a_job_that_the_program_cancels_gets_no_verdict_and_frees_its_slot(client):
    async def cancel_own_task(_):
        asyncio.current_task().cancel()
        await asyncio.Event().wait()

    await client.consume(cancel_own_task, fetched(1))
    await idle()
    assert (answer_settles(client), client.asked["fetch"].qsize()) == ([], 1)


async def test_a_job_that_the_program_cancels_while_a_stop_spares_its_thread_goes_back_at_once(client, advance):
    work = Future()
    work.set_running_or_notify_cancel()
    tasks = []

    def handler(_):
        tasks.append(asyncio.current_task())
        return work

    worker = await client.consume(handler, fetched(1))
    stopping = asyncio.create_task(worker.stop())
    await advance(0.5)
    tasks[0].cancel()
    await idle()
    assert answer_settles(client) == [("postpone", "r1")]
    await stopping


async def test_a_drain_ends_as_soon_as_the_store_has_the_verdict_on_a_handler_that_still_hangs(client, advance):
    worker = await client.consume(Handler(is_stubborn=True), fetched(1), handler_timeout_s=5)
    await advance(5)
    draining = asyncio.create_task(worker.drain())
    await idle()
    assert not draining.done()
    answer_settles(client)
    await idle()
    assert draining.done()


async def test_a_stop_ends_although_the_store_never_confirms_a_job_that_it_hands_back(client, advance, caplog):
    worker = await client.consume(Handler(), fetched(1))
    stopping = asyncio.create_task(worker.stop())
    await advance(1)
    assert not stopping.done()
    await advance(2)
    assert stopping.done() and events(caplog) == ["settle.unconfirmed"]


# --- the end of the client's `with` block


@pytest.mark.parametrize(
    ("error", "verdicts"),
    [
        (ValueError(), []),
        (None, [("postpone", "r1")]),
        (TimeoutError(), [("postpone", "r1")]),
        (DeadlineExceeded(), [("postpone", "r1")]),
        (SystemExit(), [("postpone", "r1")]),
        (KeyboardInterrupt(), [("postpone", "r1")]),
    ],
    ids=lambda value: type(value).__name__,
)
async def test_a_running_job_is_handed_back_unless_the_program_has_crashed(client, advance, caplog, error, verdicts):
    worker = await client.consume(Handler(), fetched(1))
    note_exit([worker], error)
    closing = asyncio.create_task(close_consumers([worker], 60))
    await advance(1)
    assert answer_settles(client) == verdicts
    await idle()
    assert closing.done() and not caplog.records


async def test_a_job_that_has_not_begun_is_handed_back_also_after_a_crash(client, advance):
    worker = await client.consume(print, fetched())
    await idle()
    note_exit([worker], ValueError())
    closing = asyncio.create_task(close_consumers([worker], 60))
    await client.answer("settle")
    await client.answer("fetch", fetched(1))
    await idle()
    assert answer_settles(client) == [("postpone", "r1")]
    await closing


# --- heartbeats, and the turns of suspects


async def test_a_lease_is_renewed_after_a_third_of_the_time_that_the_last_fetch_has_named(client, advance):
    await client.consume(Handler(), fetched(1, ack_s=30), concurrency=2)
    await client.answer("fetch", fetched(ack_s=60))
    renewals = []
    for seconds in (9, 1, 19, 1):
        await advance(seconds)
        renewals.append(len(answer_settles(client)))
    assert renewals == [0, 1, 0, 1]


async def test_a_lease_is_renewed_until_the_store_has_confirmed_that_the_job_is_done(client, advance):
    await client.consume(print, fetched(1, ack_s=30))
    await advance(10)
    assert answer_settles(client) == [("done", "r1"), ("working", "r1")]


async def test_a_failed_heartbeat_does_not_lengthen_a_short_interval(client, advance):
    await client.consume(Handler(), fetched(1, ack_s=0.375))
    await advance(0.125)
    await client.answer("settle", DiskFull())
    await advance(0.125)
    assert answer_settles(client) == [("working", "r1")]


@pytest.mark.parametrize(("attempt", "leases"), [(3, 4), (4, 8), (8, 128), (100, 128)])
async def test_the_turn_of_a_suspect_doubles_with_each_attempt_up_to_a_limit(client, advance, attempt, leases):
    await client.consume(Handler(), fetched(1, attempt=attempt, alone=True, ack_s=30))
    assert (await client.verdict()).how == "alone"
    await advance(leases * 30 - 1)
    assert ("beside", "r1") not in answer_settles(client)
    await advance(1)
    assert ("beside", "r1") in answer_settles(client)


async def test_a_suspect_that_cannot_run_alone_lets_its_worker_fetch_again(client, advance):
    await client.consume(Handler(), fetched(1, ack_s=30), concurrency=3)
    await client.answer("fetch", fetched(2, alone=True, ack_s=30))
    await advance(29)
    assert client.asked["fetch"].empty()
    await advance(1)
    assert client.asked["fetch"].qsize() == 1


# --- handler_timeout_s


async def test_a_handler_that_has_returned_in_time_does_not_time_out_later(client, advance, caplog):
    await client.consume(print, fetched(1), handler_timeout_s=5)
    await client.verdict()
    await advance(5)
    assert not caplog.records


async def test_a_handler_that_cleans_up_after_a_stop_does_not_time_out(client, advance):
    handler = Handler(is_stubborn=True)
    worker = await client.consume(handler, fetched(1), handler_timeout_s=5)
    stopping = asyncio.create_task(worker.stop())
    await advance(1)
    await advance(4)
    handler.finish[1].set()
    assert (await client.verdict()).how == "postpone"
    await stopping


async def test_a_stop_ends_the_task_of_an_overdue_handler_whose_cleanup_awaits_a_thread(client, advance):
    cleanup = Future()
    cleanup.set_running_or_notify_cancel()
    tasks = []

    async def handler(_):
        tasks.append(asyncio.current_task())
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.wrap_future(cleanup)

    worker = await client.consume(handler, fetched(1), handler_timeout_s=5)
    await advance(5)
    answer_settles(client)
    await worker.stop()
    await idle()
    assert tasks[0].done()


async def test_an_error_after_the_timeout_is_logged_as_late(client, advance, caplog):
    async def fail_in_cleanup(_):
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            raise OSError from None

    await client.consume(fail_in_cleanup, fetched(1), handler_timeout_s=5)
    await advance(5)
    assert [record.getMessage() for record in caplog.records] == [
        f"{event} store=jobs sequence=1 attempt=1 topic=t id=''" for event in ("handler.timed_out", "handler.failed_late")
    ]


@pytest.mark.parametrize(("concurrency", "is_blocked"), [(1, True), (2, False)])
async def test_a_worker_is_blocked_only_if_all_its_slots_hang(client, advance, caplog, concurrency, is_blocked):
    await client.consume(Handler(is_stubborn=True), fetched(1, ack_s=3), concurrency=concurrency, handler_timeout_s=5)
    await advance(5)
    await advance(3)
    assert ("consumer.blocked" in events(caplog)) == is_blocked


async def test_a_handler_that_has_ended_at_its_timeout_does_not_block_a_worker(client, advance, caplog):
    await client.consume(Handler(), fetched(1, ack_s=3), handler_timeout_s=5)
    await advance(5)
    await advance(3)
    assert events(caplog) == ["handler.timed_out"]


async def test_a_handler_within_its_timeout_does_not_block_a_worker(client, advance, caplog):
    handler = Handler(is_stubborn=True)
    await client.consume(handler, fetched(1, ack_s=3), concurrency=2, handler_timeout_s=5)
    await advance(5)
    await client.answer("fetch", fetched(2, ack_s=3))
    await advance(3)
    handler.finish[2].set()
    assert events(caplog) == ["handler.timed_out"]


async def test_a_worker_that_has_drained_is_not_blocked(client, advance, caplog):
    worker = await client.consume(Handler(is_stubborn=True), fetched(1, ack_s=3), handler_timeout_s=5)
    await advance(5)
    answer_settles(client)
    await worker.drain()
    await advance(3)
    assert events(caplog) == ["handler.timed_out"]


# --- verdicts


@pytest.mark.parametrize(
    ("own_verdicts", "error", "sent"),
    [
        (["done"], OSError(), ["done"]),
        (["postpone"], RetryLater(1), ["postpone"]),
        (["give_up"], RetryLater(1), []),
        (["retry", "done"], None, []),
    ],
)
async def test_the_first_verdict_of_the_program_stands(client, own_verdicts, error, sent):
    async def handler(message):
        for how in own_verdicts:
            await client.store.settle("workers", [message], how)
        if error is not None:
            raise error

    await client.consume(handler, fetched(1))
    for _ in own_verdicts:
        await client.answer("settle")
    await idle()
    assert answer_settles(client) == [(how, "r1") for how in sent]


async def test_a_job_that_the_pool_refuses_is_logged_and_waits_behind_the_others(client, caplog):
    class BrokenPool(Executor):
        def submit(self, message):
            raise BrokenExecutor

    await client.consume(BrokenPool().submit, fetched(1))
    verdict = await client.verdict()
    assert (verdict.how, verdict.delay_s, events(caplog)) == ("postpone", 1, ["handler.not_run"])


async def test_a_job_for_which_no_child_starts_has_not_failed_however_often_it_was_handed_back(client):
    message = FetchedMessage(1, 50, "r1", "t", failures=0)
    await client.consume(raising(NoChild()), FetchAnswer([message], 30.0))
    assert (await client.verdict()).how == "postpone"


async def test_the_log_says_when_a_job_becomes_a_dead_letter(client, caplog):
    await client.consume(raising(GiveUp()), fetched(1))
    await client.verdict()
    text = "handler.failed store=jobs sequence=1 attempt=1 topic=t id=''; it becomes a dead letter"
    assert caplog.record_tuples == [("majula.sdk", logging.ERROR, text)]
