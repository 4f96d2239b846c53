"""`Store` and `Consumer` against a store whose every answer the test gives."""

from __future__ import annotations

import asyncio
from typing import NamedTuple

import pytest

from majula.api.sdk.callbacks import Tasks
from majula.api.sdk.state import State
from majula.api.sdk.store import Store
from majula.errors import (
    DeadlineExceeded,
    DiskFull,
    InvalidRequest,
    LimitReached,
    NoProvider,
    PermissionDenied,
    ProviderLost,
    Unavailable,
)
from majula.store.operations import FetchAnswer, FetchedMessage


class Asked(NamedTuple):
    request: object
    answer: asyncio.Future


class Scripted:
    """Stands for the client. Each call waits in the queue of its verb."""

    def __init__(self):
        self.state = State("connected")
        self.tasks = Tasks()
        self.spawn = self.tasks.start
        self.asked = {verb: asyncio.Queue() for verb in ("append", "fetch", "settle")}
        self.store = Store("jobs", self, set())

    async def call(self, function, arguments, *, timeout_s, type, headers):
        answer = asyncio.get_running_loop().create_future()
        self.asked[function.removeprefix("@store.jobs.")].put_nowait(Asked(arguments, answer))
        return await answer

    async def answer(self, verb, answer=None):
        """Answer the next call of a verb, and return its request."""
        asked = await self.asked[verb].get()
        (asked.answer.set_exception if isinstance(answer, Exception) else asked.answer.set_result)(answer)
        return asked.request

    async def consume(self, handler, first, **more):
        starting = asyncio.create_task(self.store.consume("workers", handler, **more))
        await self.answer("fetch", first)
        return await starting


def fetched(*sequences, attempt=1, ack_s=3_000.0):
    return FetchAnswer([FetchedMessage(one, attempt, f"r{one}", "t", one) for one in sequences], ack_s)


@pytest.fixture
async def client():
    made = Scripted()
    yield made
    made.tasks.cancel()
    await made.tasks.wait(timeout_s=30)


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


async def test_a_stopped_handler_does_not_settle_its_message(client):
    consumer = await client.consume(lambda message: asyncio.Event().wait(), fetched(1))
    await consumer.stop()
    await consumer.wait()
    assert client.asked["settle"].empty()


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
