"""The verdicts of a worker, and its orderly end, against a store whose every answer the test gives."""

from __future__ import annotations

import asyncio
import pickle
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from math import nan
from multiprocessing.pool import ThreadPool

import pytest

from majula import GiveUp, RetryLater
from majula.api.sdk import consumer as workers
from majula.api.sdk import verdicts
from majula.api.sdk.middleware import Chain
from majula.api.sdk.state import State
from majula.api.sdk.store import Store
from majula.errors import ConnectionLost, DeadlineExceeded, DiskFull, InvalidRequest, NoProvider, PermissionDenied
from majula.store.operations import FetchAnswer, FetchedMessage
from tests.unit.sdk.handlers import Handler, blocking, pool, raising
from tests.unit.sdk.scripted import client, fetched, idle
from tests.waiting import TIMEOUT_S

__all__ = ["blocking", "client", "pool"]  # fixtures

ACK_S = fetched().ack_s


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    """No wait for the store ends by itself, and no pause lasts."""
    for name in ("_LAST_FETCH_S", "_VERDICTS_S"):
        monkeypatch.setattr(workers, name, 10 * TIMEOUT_S)
    monkeypatch.setattr(verdicts, "AFTER_ERROR_S", 0)


async def returning(value):
    return value


async def awaiting(awaitable):
    await awaitable


def in_executor(pool, work):
    return asyncio.get_running_loop().run_in_executor(pool, work)


IN_A_THREAD = {
    "submit": lambda pool, work: pool.submit(work),
    "run_in_executor": in_executor,
    "to_thread": lambda _, work: asyncio.to_thread(work),
    "awaited within": lambda pool, work: awaiting(in_executor(pool, work)),
    "returned by a coroutine": lambda pool, work: returning(pool.submit(work)),
    "task": lambda _, work: asyncio.create_task(asyncio.to_thread(work)),
    "gather": lambda pool, work: asyncio.gather(in_executor(pool, work)),
    "wait_for": lambda _, work: asyncio.wait_for(asyncio.to_thread(work), TIMEOUT_S),
}


RAISING_CODE = raising(None).__code__
RAISED_AT = f" at {RAISING_CODE.co_filename}:{RAISING_CODE.co_firstlineno + 1} in handler"


def brief(request):
    return request.how, request.delay_s, *sorted(request.receipts)


# --- when a job is done


@pytest.mark.parametrize("way", IN_A_THREAD)
async def test_a_job_fails_with_the_work_that_its_handler_returns_and_middleware_sees_that(client, pool, way):
    seen = []

    @contextmanager
    def watching(step):
        try:
            yield
        except OSError as error:
            seen.append(str(error))

    client.store = Store("jobs", client, set(), Chain.of([watching]))
    await client.consume(lambda _: IN_A_THREAD[way](pool, raising(OSError("away"))), fetched(1))
    assert ((await client.verdict()).error, seen) == (f"OSError: away{RAISED_AT}", ["away"])


@pytest.mark.parametrize("error", [SystemExit, KeyboardInterrupt, StopIteration])
async def test_whatever_ends_the_work_in_a_pool_is_a_failure_of_that_job(client, pool, error):
    await client.consume(lambda _: pool.submit(raising(error())), fetched(1))
    assert error.__name__ in (await client.verdict()).error


async def test_a_result_that_cannot_be_awaited_is_no_success(client):
    with ThreadPool(1) as threads:
        await client.consume(lambda _: threads.apply_async(int), fetched(1))
        assert "ProcessPoolExecutor" in (await client.verdict()).error


async def test_a_handler_that_stops_its_worker_through_another_task_is_done(client):
    worker = await client.consume(lambda _: asyncio.gather(worker.stop()), fetched())
    await client.answer("fetch", fetched(1))
    assert (await client.verdict()).how == "done"


async def test_an_awaitable_that_returns_itself_is_awaited_once(client):
    class Row:
        def __await__(self):
            yield
            return self

    await client.consume(lambda _: Row(), fetched(1))
    assert (await client.verdict()).how == "done"


async def asynchronous_generator(_):
    yield


@pytest.mark.parametrize("generator", [lambda _: (yield), asynchronous_generator])
async def test_a_generator_is_refused_and_fails_behind_a_wrapper(client, generator):
    for handler in (generator, partial(generator)):
        with pytest.raises(InvalidRequest, match="generator"):
            await client.store.consume("workers", handler)
    await client.consume(lambda _: generator(None), fetched(1))
    assert "generator" in (await client.verdict()).error


async def test_a_failure_in_a_task_group_is_a_failure(client):
    async def handler(_):
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(asyncio.to_thread(raising(OSError())))

    await client.consume(handler, fetched(1))
    assert (await client.verdict()).how == "retry"


async def test_a_job_that_its_handler_has_retried_is_not_done(client):
    await client.consume(lambda message: client.store.settle("workers", [message], "retry", delay_s=3), fetched(1))
    assert brief(await client.verdict()) == ("retry", 3, "r1")
    await idle()
    assert client.asked["settle"].empty() and not client.asked["fetch"].empty()


@pytest.mark.parametrize("handler", [print, raising(OSError()), raising(RetryLater(1))], ids=["done", "retry", "postpone"])
async def test_a_verdict_is_repeated_while_the_store_is_away_but_not_after_a_refusal(client, monkeypatch, handler):
    monkeypatch.setattr(verdicts, "_SETTLE_S", 0.001)
    await client.consume(handler, fetched(1))
    first = await client.answer("settle", NoProvider())
    assert [await client.answer("settle", error()) for error in (NoProvider, DiskFull)] == [first] * 2
    assert client.asked["fetch"].empty()
    await client.answer("settle", PermissionDenied())
    await client.answer("fetch", fetched())
    assert client.asked["settle"].empty()


async def test_a_heartbeat_that_has_failed_is_repeated_without_the_usual_pause(client, monkeypatch):
    monkeypatch.setattr(workers, "AFTER_ERROR_S", 0)
    await client.consume(Handler(), fetched(1, ack_s=0.3))
    await client.answer("settle", DiskFull())
    await idle()
    assert client.asked["settle"].get_nowait().request.how == "working"


# --- RetryLater, GiveUp, type


@pytest.mark.parametrize("error", [RetryLater(delay_s=30), ExceptionGroup("", [RetryLater(30), RetryLater(30)])])
async def test_retry_later_postpones_quietly_and_is_a_retry_at_an_older_store(client, caplog, error):
    await client.consume(raising(error), fetched(1))
    assert brief(await client.answer("settle", InvalidRequest("Invalid enum value 'postpone'"))) == ("postpone", 30, "r1")
    assert not caplog.text
    assert brief(await client.verdict()) == ("retry", 30, "r1")
    assert "too old for `postpone`" in caplog.text


@pytest.mark.parametrize(("result", "how"), [(RetryLater(30), "postpone"), (GiveUp(), "give_up"), (GiveUp, "give_up")])
async def test_both_exceptions_count_also_if_they_are_returned(client, result, how):
    await client.consume(lambda _: returning(result), fetched(1))
    assert (await client.verdict()).how == how


async def test_a_failure_beside_a_retry_later_is_a_failure(client):
    await client.consume(raising(ExceptionGroup("", [RetryLater(30), OSError()])), fetched(1))
    assert (await client.verdict()).error == "OSError"


async def test_give_up_has_its_reason_and_is_a_failure_where_it_is_refused(client):
    await client.consume(raising(GiveUp("no address")), fetched(1))
    sent = [await client.answer("settle", InvalidRequest()), await client.verdict()]
    assert [(one.how, one.error) for one in sent] == [(how, f"GiveUp: no address{RAISED_AT}") for how in ("give_up", "retry")]


@pytest.mark.parametrize("delay_s", [-1, nan, 86_401, "30", None, True, timedelta(1)])
def test_retry_later_refuses_a_delay_that_no_store_takes(delay_s):
    with pytest.raises(InvalidRequest, match="from 0 to 86400"):
        RetryLater(delay_s)


def test_both_exceptions_can_come_from_another_process():
    later, hopeless = pickle.loads(pickle.dumps((RetryLater(delay_s=3), GiveUp(reason="no"))))
    assert (later.delay_s, str(hopeless)) == (3, "no")


async def test_the_pause_after_a_failure_does_not_grow_with_postponements(client):
    await client.consume(raising(OSError()), FetchAnswer([FetchedMessage(1, 40, "r1", "t", failures=1)], ACK_S))
    assert 2 <= (await client.verdict()).delay_s <= 2.5


@dataclass
class Mail:
    address: str


async def test_a_payload_gets_its_type_or_fails_with_the_reason(client):
    seen = []
    mails = [FetchedMessage(at, 1, f"r{at}", "t", {"address": address}) for at, address in enumerate(["a@b", 5])]
    await client.consume(lambda message: seen.append(message.payload), FetchAnswer(mails, ACK_S), type=Mail, concurrency=2)
    done, failed = await client.verdict(), await client.verdict()
    assert (seen, done.how, failed.how) == ([Mail("a@b")], "done", "retry")
    assert "does not fit Mail" in failed.error and "$.address" in failed.error


# --- the end of a worker


async def test_a_stop_hands_back_after_its_last_fetch_and_begins_nothing_of_that(client):
    handler = Handler()
    worker = await client.consume(handler, fetched(1), concurrency=2)
    fetch = await client.asked["fetch"].get()
    stopping = asyncio.create_task(worker.stop())
    assert (await client.answer("settle")).worker == fetch.request.worker
    await handler.cancelled.get()
    await idle()
    assert client.asked["settle"].empty()
    fetch.answer.set_result(fetched(2))
    assert [brief(await client.verdict()) for _ in range(2)] == [("postpone", 0, "r1"), ("postpone", 0, "r2")]
    await stopping
    assert handler.begun.qsize() == 1


@pytest.mark.parametrize("raises", [False, True])
async def test_a_handler_that_hides_its_cancellation_has_neither_succeeded_nor_failed(client, raises):
    async def handler(_):
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        if raises:
            raise OSError

    worker = await client.consume(handler, fetched(1))
    _, verdict = await asyncio.gather(worker.stop(), client.verdict())
    assert brief(verdict) == ("postpone", 0, "r1")


async def test_a_stop_waits_for_the_done_of_a_handler_that_is_at_its_last_line(client, monkeypatch):
    monkeypatch.setattr(workers, "_LAST_LINE_S", 10 * TIMEOUT_S)
    worker = await client.consume(lambda _: idle(), fetched(1))
    stopping = asyncio.create_task(worker.stop())
    verdict = await client.asked["settle"].get()
    await idle()
    assert (verdict.request.how, stopping.done()) == ("done", False)
    verdict.answer.set_result(None)
    await stopping


async def test_a_stop_without_a_store_ends_and_says_so_and_done_is_still_repeated(client, monkeypatch, caplog):
    monkeypatch.setattr(workers, "_VERDICTS_S", 0)
    worker = await client.consume(print, fetched(1))
    with pytest.raises(DeadlineExceeded, match="has not confirmed"):
        await worker.drain(timeout_s=0)
    await worker.stop()
    await worker.wait()
    assert "settle.unconfirmed store=jobs messages=1" in caplog.text
    await client.answer("settle", DiskFull())
    assert (await client.verdict()).how == "done"


@pytest.mark.parametrize("way", IN_A_THREAD)
async def test_only_a_job_whose_thread_runs_is_handed_back_for_later(client, monkeypatch, pool, blocking, way):
    monkeypatch.setattr(workers, "_THREAD_S", 0)

    def handler(message):
        return IN_A_THREAD[way](pool, blocking) if message.sequence == 1 else asyncio.Event().wait()

    worker = await client.consume(handler, fetched(1, 2), concurrency=2)
    await blocking.begun.wait()
    stopping = asyncio.create_task(worker.stop())
    assert {brief(await client.verdict()) for _ in range(2)} == {("postpone", ACK_S, "r1"), ("postpone", 0, "r2")}
    await stopping


async def test_a_thread_may_finish_during_a_stop_and_a_job_that_waits_for_it_goes_back(client, monkeypatch, pool, blocking):
    monkeypatch.setattr(workers, "_THREAD_S", 10 * TIMEOUT_S)
    worker = await client.consume(lambda _: pool.submit(blocking), fetched(1, 2), concurrency=2)
    await blocking.begun.wait()
    stopping = asyncio.create_task(worker.stop())
    assert brief(await client.verdict()) == ("postpone", 0, "r2")
    blocking.finish.set()
    assert brief(await client.verdict()) == ("done", 0, "r1")
    await stopping


async def test_a_close_does_not_wait_for_a_handler_that_goes_on_and_hands_its_job_back_for_later(client):
    handler = Handler(is_stubborn=True)
    worker = await client.consume(handler, fetched(1))
    _, verdict = await asyncio.gather(workers.close_consumers([worker], 0.01), client.verdict())
    assert brief(verdict) == ("postpone", ACK_S, "r1")


@pytest.mark.parametrize("nested", [lambda work: work, lambda work: asyncio.gather(awaiting(work))], ids=["direct", "in a task"])
async def test_a_thread_of_an_async_handler_keeps_its_slot_past_its_timeout(client, pool, blocking, nested):
    running = pool.submit(blocking)
    await blocking.begun.wait()
    await client.consume(lambda _: nested(asyncio.wrap_future(running)), fetched(1), handler_timeout_s=0.01)
    assert (await client.verdict()).how == "retry"
    await idle()
    assert client.asked["fetch"].empty()
    blocking.finish.set()
    await client.answer("fetch", fetched())
    assert client.asked["settle"].empty()


async def test_a_job_whose_own_settle_has_raised_has_failed(client):
    await client.consume(lambda message: client.store.settle("workers", [message], "postpone"), fetched(1))
    await client.answer("settle", InvalidRequest())
    await idle()
    assert client.asked["settle"].get_nowait().request.how == "retry"


async def test_a_verdict_is_not_repeated_by_a_client_that_is_closed(client):
    await client.consume(print, fetched(1))
    client.state = State("closed")
    await client.answer("settle", ConnectionLost())
    await idle()
    assert client.asked["settle"].empty()


async def test_a_stop_without_a_connection_does_not_wait_for_its_fetch(client):
    worker = await client.consume(print, fetched())
    fetch = await client.asked["fetch"].get()
    client.state = State("reconnecting")
    stopping = asyncio.create_task(worker.stop())
    await idle()
    assert fetch.answer.cancelled()
    await stopping


async def test_a_second_stop_lets_a_cancelled_handler_clean_up(client, monkeypatch):
    monkeypatch.setattr(workers, "_LAST_LINE_S", 0)
    handler = Handler(is_stubborn=True)
    worker = await client.consume(handler, fetched(1))
    first = asyncio.create_task(worker.stop())
    await handler.cancelled.get()
    second = asyncio.create_task(worker.stop())
    await idle()
    assert client.asked["settle"].empty()
    handler.finish[1].set()
    await asyncio.gather(first, second, client.verdict())


async def test_a_job_that_the_program_cancels_during_a_stop_may_have_a_thread(client, monkeypatch, pool, blocking):
    monkeypatch.setattr(workers, "_LAST_LINE_S", 10 * TIMEOUT_S)
    tasks = []

    def handler(_):
        tasks.append(asyncio.current_task())
        return pool.submit(blocking)

    worker = await client.consume(handler, fetched(1))
    await blocking.begun.wait()
    stopping = asyncio.create_task(worker.stop())
    await idle()
    tasks[0].cancel()
    assert brief(await client.verdict()) == ("postpone", ACK_S, "r1")
    await stopping


async def test_a_synchronous_worker_hands_back_at_once_what_it_has_not_begun(client):
    handler = Handler()
    handler.majula_threads = 1
    worker = await client.consume(handler, fetched())
    fetch = await client.asked["fetch"].get()
    stopping = asyncio.create_task(worker.stop())
    await client.answer("settle")
    fetch.answer.set_result(fetched(1))
    assert brief(await client.verdict()) == ("postpone", 0, "r1")
    await stopping


async def test_a_handler_that_returns_because_all_tasks_are_cancelled_has_not_succeeded(client):
    async def handler(_):
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()

    await client.consume(handler, fetched(1))
    client.tasks.cancel()
    await idle()
    assert client.asked["settle"].empty()


async def test_a_handler_that_has_caught_the_failure_of_a_task_group_has_succeeded(client):
    async def handler(_):
        with suppress(ExceptionGroup):
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(asyncio.to_thread(raising(OSError())))

    await client.consume(handler, fetched(1))
    assert (await client.verdict()).how == "done"


async def test_a_stop_works_in_the_cleanup_of_a_cancelled_program_and_of_its_handlers(client):
    async def stop_at_the_end(_):
        try:
            await asyncio.Event().wait()
        finally:
            await worker.stop()

    worker = await client.consume(stop_at_the_end, fetched(1, 2), concurrency=2)
    program = asyncio.create_task(stop_at_the_end(None))
    await idle()
    program.cancel()
    assert brief(await client.verdict()) == ("postpone", 0, "r1", "r2")
    await asyncio.wait([program])


async def test_a_stop_repeats_the_done_that_a_handler_was_sending_itself(client):
    worker = await client.consume(lambda message: client.store.settle("workers", [message]), fetched(1))
    await client.asked["settle"].get()
    _, verdict = await asyncio.gather(worker.stop(), client.verdict())
    assert verdict.how == "done"


async def test_the_turn_of_a_suspect_ends_also_after_many_postponements(client):
    await client.consume(Handler(), fetched(1, attempt=100, alone=True, ack_s=0.003))
    assert [(await client.verdict()).how for _ in range(2)] == ["alone", "beside"]
