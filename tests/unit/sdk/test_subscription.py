"""`Subscription` alone: the test hands it the messages, and a fake stands for its client."""

from __future__ import annotations

import asyncio

import pytest

from majula.api.sdk import subscription as subscriptions
from majula.api.sdk.callbacks import Tasks, parent_handler
from majula.api.sdk.message import Message
from majula.api.sdk.subscription import RunCallback, Subscription
from majula.errors import ConnectionLost, DeadlineExceeded, InvalidRequest, PermissionDenied
from tests.unit.sdk.handlers import Slow, raising
from tests.unit.sdk.scripted import idle


class FakeClient:
    def __init__(self):
        self.tasks = Tasks()
        self.spawn = self.tasks.start
        self.losses = []

    def subscribe(self, callback=None, *, queue="", max_queued=1_000, **options):
        loop = asyncio.get_running_loop()
        return Subscription(
            self, "t", callback, pattern=False, queue=queue, retained=False, max_queued=max_queued, loop=loop, **options
        )

    def report_slow(self, topic, dropped):
        self.losses.append(dropped)

    async def end_subscription(self, subscription):
        subscription.end()

    async def stop_messages(self, subscription):
        pass


class Runs(RunCallback):
    """It records each run, and fails on the message `!`."""

    def __init__(self):
        self.runs = []
        self.after_message = lambda: None

    async def __call__(self, message):
        raise NotImplementedError

    async def take_run(self, messages, is_over):
        run = []
        while messages and not is_over():
            run.append(messages.popleft())
            self.after_message()
        self.runs.append(text_of(run))
        return [(message, OSError()) for message in run if message.data == b"!"]

    def wrapped(self, wrap):
        raise NotImplementedError


@pytest.fixture
async def client():
    fake = FakeClient()
    yield fake
    fake.tasks.cancel()
    await fake.tasks.wait(timeout_s=30)


def letters(text):
    """One message of one byte for each letter."""
    return [Message(letter.encode(), "t") for letter in text]


def text_of(messages):
    return "".join(message.data.decode() for message in messages)


async def as_handler(awaitable):
    """Await something as the handler of a job does."""

    async def handle():
        parent_handler.set(asyncio.current_task())
        return await awaitable

    return await asyncio.create_task(handle())


@pytest.mark.parametrize(
    "options", [{"callback": 5}, {"on_error": 5}, {"on_error": Slow()}], ids=["callback", "on_error", "async"]
)
async def test_what_cannot_be_called_as_needed_is_refused(client, options):
    with pytest.raises(InvalidRequest, match=next(iter(options))):
        client.subscribe(**options)


# --- the limits of the queue


async def test_a_full_queue_keeps_the_earlier_messages_and_counts_all(client):
    subscription = client.subscribe(max_queued=3)
    for text in ("ab", "cde", "f"):
        subscription.take(letters(text))
    assert (subscription.received, subscription.enqueued, subscription.dropped) == (6, 3, 3)
    assert text_of(await subscription.receive_some(9)) == "abc"


async def test_a_queue_that_is_just_full_has_lost_nothing_and_reports_its_first_loss_at_once(client):
    subscription = client.subscribe(max_queued=2)
    subscription.take(letters("ab"))
    assert client.losses == []
    subscription.take(letters("c"))
    assert client.losses == [1]


async def test_a_queue_above_its_limit_of_bytes_takes_nothing(client, monkeypatch):
    monkeypatch.setattr(subscriptions, "MAX_QUEUED_BYTES", 2)
    subscription = client.subscribe()
    for text in ("ab", "cd", "ef"):
        subscription.take(letters(text))
    assert (subscription.queued, subscription.dropped) == (4, 2)


@pytest.mark.parametrize("way", ["iterator", "callback", "runs", "forgotten"])
async def test_a_message_that_leaves_the_queue_frees_its_bytes(client, monkeypatch, way):
    monkeypatch.setattr(subscriptions, "MAX_QUEUED_BYTES", 2)
    callback = Slow()
    callback.go.set()
    subscription = client.subscribe({"callback": callback, "runs": Runs()}.get(way))
    subscription.take(letters("abc"))
    if way == "iterator":
        await subscription.receive_some(3)
    if way == "forgotten":
        subscription.forget_after(0)
    await idle()
    subscription.take(letters("d"))
    assert subscription.dropped == 0


@pytest.mark.parametrize("has_callback", [False, True])
async def test_further_losses_are_reported_when_the_program_has_caught_up_and_the_next_one_at_once(client, has_callback):
    callback = Slow()
    callback.go.set()
    subscription = client.subscribe(callback if has_callback else None, max_queued=2)
    for text in ("abc", "de", "f"):
        subscription.take(letters(text))
    if not has_callback:
        await subscription.receive()
        assert client.losses == [1]
        await subscription.receive()
    await idle()
    assert client.losses == [1, 3]
    subscription.take(letters("ghijkl"))
    assert client.losses == [1, 3, 4]


async def test_a_program_that_stays_behind_gets_a_report_in_each_interval(client, monkeypatch):
    monkeypatch.setattr(subscriptions, "LOSS_REPORT_S", 0)
    subscription = client.subscribe(max_queued=1)
    for text in ("ab", "cd", "efg"):
        subscription.take(letters(text))
        await idle()
    assert client.losses == [1, 2, 3]


async def test_the_timer_of_a_report_that_was_made_early_brings_no_other(client, monkeypatch):
    monkeypatch.setattr(subscriptions, "LOSS_REPORT_S", 0)
    subscription = client.subscribe(max_queued=1)
    for text in ("ab", "c", "d"):
        subscription.take(letters(text))
    await subscription.receive()
    monkeypatch.setattr(subscriptions, "LOSS_REPORT_S", 3_600)
    for text in ("ef", "g"):
        subscription.take(letters(text))
    await idle()
    assert client.losses == [1, 2, 1]


@pytest.mark.parametrize(("enqueued", "left"), [(0, ""), (3, "bc"), (4, "bcd")])
async def test_only_waiting_messages_that_came_later_are_forgotten(client, enqueued, left):
    subscription = client.subscribe()
    subscription.take(letters("abcd"))
    await subscription.receive()
    subscription.forget_after(enqueued)
    subscription.end()
    assert text_of([message async for message in subscription]) == left


# --- reading


async def test_a_subscription_with_a_callback_cannot_be_read(client):
    with pytest.raises(InvalidRequest, match="has a callback"):
        await client.subscribe(print).receive(timeout_s=0)


async def test_receive_some_returns_no_more_than_its_limit_and_does_not_wait_for_more(client):
    subscription = client.subscribe()
    subscription.take(letters("abc"))
    assert [text_of(await subscription.receive_some(2)) for _ in range(2)] == ["ab", "c"]


async def test_receive_raises_at_its_timeout_and_loses_no_later_message(client):
    subscription = client.subscribe()
    with pytest.raises(DeadlineExceeded, match="no message on t"):
        await subscription.receive(timeout_s=0)
    subscription.take(letters("a"))
    assert (await subscription.receive()).data == b"a"


async def test_a_reader_that_was_just_cancelled_leaves_its_message_to_another(client):
    subscription = client.subscribe()
    cancelled, other = (asyncio.create_task(subscription.receive()) for _ in range(2))
    await idle()
    cancelled.cancel()
    subscription.take(letters("a"))
    assert (await other).data == b"a"


async def test_the_end_of_its_block_ends_a_subscription_and_its_readers(client):
    async with client.subscribe() as subscription:
        reading = asyncio.create_task(subscription.receive())
        await idle()
    await idle()
    with pytest.raises(ConnectionLost, match="has ended"):
        reading.result()


async def test_the_first_error_that_ends_a_subscription_is_raised_after_its_messages(client):
    subscription = client.subscribe()
    subscription.take(letters("a"))
    subscription.end(PermissionDenied())
    subscription.cut_off(ConnectionLost())
    assert (await subscription.receive()).data == b"a"
    with pytest.raises(PermissionDenied):
        await subscription.receive()


async def test_only_a_handler_gets_an_error_from_a_subscription_that_has_ended_with_its_client(client):
    subscription = client.subscribe()
    subscription.cut_off(None)
    subscription.cut_off(None)
    assert await anext(subscription, "ended") == "ended"
    with pytest.raises(ConnectionLost, match="with its client"):
        await as_handler(anext(subscription, "ended"))


async def test_a_subscription_that_has_ended_before_its_client_is_not_cut_off(client):
    subscription = client.subscribe()
    await subscription.unsubscribe()
    subscription.cut_off(None)
    assert await as_handler(anext(subscription, "ended")) == "ended"


@pytest.mark.parametrize("queue", ["", "workers"])
async def test_only_a_queue_group_serves_a_handler_from_the_first_message_that_one_reads(client, queue):
    subscription = client.subscribe(queue=queue)
    subscription.take(letters("abc"))
    await subscription.receive()
    assert not subscription.serves_handler
    await as_handler(subscription.receive())
    await subscription.receive()
    assert subscription.serves_handler == bool(queue)


# --- callbacks


async def test_unhandled_counts_the_waiting_messages_and_the_one_in_the_callback(client):
    callback = Slow()
    subscription = client.subscribe(callback)
    await idle()
    assert subscription.unhandled == 0
    subscription.take(letters("abc"))
    await idle()
    assert subscription.unhandled == 3
    subscription.end()
    callback.go.set()
    await idle()
    assert (subscription.unhandled, callback.finished) == (2, [b"a"])


async def test_messages_that_wait_for_an_iterator_are_not_unhandled(client):
    subscription = client.subscribe()
    subscription.take(letters("a"))
    assert (subscription.queued, subscription.unhandled) == (1, 0)


async def test_a_plain_callback_that_ends_its_subscription_gets_no_further_message(client):
    seen = []

    def callback(message):
        seen.append(message)
        subscription.end()

    subscription = client.subscribe(callback)
    subscription.take(letters("ab"))
    assert text_of(seen) == "a"


async def test_equal_messages_before_the_first_awaitable_of_a_plain_callback_are_not_repeated(client):
    seen = []

    def callback(message):
        seen.append(message)
        return asyncio.sleep(0) if len(seen) == 2 else "nothing to await"

    subscription = client.subscribe(callback)
    subscription.take(letters("aab"))
    subscription.take(letters("c"))
    await subscription.drain()
    assert (text_of(seen), subscription.failures) == ("aabc", 0)


async def test_an_async_callback_that_never_waits_lets_other_tasks_run(client):
    callback = Slow()
    callback.go.set()
    subscription = client.subscribe(callback)
    subscription.take(letters("a" * 1_000))
    await callback.has_begun.wait()
    assert len(callback.finished) < 1_000
    await subscription.drain()
    assert len(callback.finished) == 1_000


async def test_a_drain_that_runs_out_counts_what_is_left_and_ends_the_subscription(client):
    callback = Slow()
    subscription = client.subscribe(callback)
    subscription.take(letters("abc"))
    await callback.has_begun.wait()
    with pytest.raises(DeadlineExceeded, match="3 messages on t"):
        await subscription.drain(timeout_s=0)
    callback.go.set()
    await idle()
    assert callback.finished == [b"a"]


async def test_a_run_has_at_most_256_messages(client):
    callback = Runs()
    subscription = client.subscribe(callback)
    subscription.take(letters("a" * 300))
    await idle()
    assert [len(run) for run in callback.runs] == [256, 44]


async def test_a_drain_waits_for_the_last_run(client):
    callback = Runs()
    subscription = client.subscribe(callback)
    subscription.take(letters("abc"))
    await subscription.drain()
    assert callback.runs == ["abc"]


async def test_a_run_is_over_when_the_subscription_ends_and_its_rest_is_unhandled(client):
    callback = Runs()
    subscription = client.subscribe(callback)
    callback.after_message = subscription.end
    subscription.take(letters("abc"))
    await idle()
    assert (callback.runs, subscription.unhandled) == (["a"], 2)


# --- failures


async def test_on_error_gets_the_failed_messages_of_a_run_and_its_result_is_followed(client):
    results = []
    subscription = client.subscribe(Runs(), on_error=lambda message, error: message.data, follow=results.append)
    subscription.take(letters("a!b"))
    await idle()
    assert (results, subscription.failures) == ([b"!"], 1)


@pytest.mark.parametrize(
    ("error", "event", "has_traceback"), [(OSError(), "callback.failed", True), (InvalidRequest(), "message.unfit", False)]
)
async def test_without_on_error_a_failure_is_logged(client, caplog, error, event, has_traceback):
    client.subscribe(raising(error)).take(letters("a"))
    (record,) = caplog.records
    assert record.getMessage().startswith(f"{event} topic=t")
    assert bool(record.exc_info) == has_traceback


@pytest.mark.parametrize(("on_error", "logged"), [(raising(KeyError()), [KeyError]), (print, [])])
async def test_with_on_error_only_its_own_failure_is_logged(client, caplog, on_error, logged):
    client.subscribe(raising(OSError()), on_error=on_error).take(letters("a"))
    assert [record.exc_info[0] for record in caplog.records] == logged


@pytest.mark.parametrize("error", [SystemExit, KeyboardInterrupt])
@pytest.mark.parametrize("place", ["callback", "admit", "on_error"])
async def test_an_exception_that_ends_the_program_is_not_caught(client, error, place):
    options = {"callback": raising(OSError()), place: raising(error())}
    with pytest.raises(error):
        client.subscribe(**options).take(letters("a"))
