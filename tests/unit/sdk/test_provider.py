"""The `Provider` of a client alone. The test plays the gateway."""

import asyncio
import inspect
import logging
import weakref

import pytest
from msgspec.structs import replace

from majula.api.sdk import provider as provider_module
from majula.api.sdk.callbacks import Tasks, handler_tasks
from majula.api.sdk.functions import describe
from majula.api.sdk.provider import Provider, Refusal
from majula.errors import InvalidRequest, Overloaded, RemoteError
from majula.wire.calls import BUSY, MAY_DECLINE, STREAM
from majula.wire.frames import FrameReader, decode_header
from majula.wire.headers import MSGPACK, NOT_BEGUN, Call
from majula.wire.values import Encoded, encode_value
from tests.unit.sdk.handlers import Slow, raising
from tests.unit.sdk.scripted import idle
from tests.waiting import TIMEOUT_S

CONCURRENCY = 2
OPEN = {STREAM: "open x"}


class Gateway:
    def __init__(self):
        self.tasks = Tasks()
        self.spawned = []
        self.faults = {}
        """The fault of each answered call by its number, or None for a result."""
        self.bodies = {}
        self.ends = 0
        self.provider = Provider(
            send=self._receive, spawn=self._spawn, encode=encode_value, concurrency=CONCURRENCY, on_end=self._count_end
        )
        self.provider.client_id = "worker"
        self.provider.node_id = "n1"

    def _receive(self, frame):
        chunk, ((start, body, end),) = FrameReader(limit_bytes=1 << 20).feed(frame)
        result = decode_header(chunk[start + 6 : body])
        assert result.call not in self.faults
        self.faults[result.call] = result.fault
        self.bodies[result.call] = chunk[body:end]

    def _spawn(self, coroutine, *, name):
        self.spawned.append(self.tasks.start(coroutine, name=name))
        return self.spawned[-1]

    def _count_end(self):
        self.ends += 1

    def offer(self, handler, name="f", **changes):
        self.provider.functions[name] = replace(describe(handler, name=name), **changes)
        return self.provider.functions[name]

    def call(self, number, name="f", *, found=None, **fields):
        """Call a function, with the call's number as its argument."""
        encoding, body = encode_value(number)
        self.provider.receive(Call(number, name, encoding, **fields), body, found)

    def fill(self):
        """Occupy all places with calls that do not end."""
        self.offer(Slow(), "slow")
        for number in range(CONCURRENCY):
            self.call(100 + number, "slow")

    def refusal(self, number):
        return self.faults[number].code, self.faults[number].type


@pytest.fixture
async def gateway():
    gateway = Gateway()
    yield gateway
    await idle()
    gateway.provider.close()
    gateway.tasks.cancel()
    await gateway.tasks.wait(timeout_s=TIMEOUT_S)


def echo(number):
    return number


async def echo_later(number):
    return number


def endless(number):
    while True:
        yield number


def wrapping(handler, coroutines):
    """Return a plain callable around an async handler. It notes the coroutines that it makes."""

    def wrapper(number):
        coroutines.append(handler(number))
        return coroutines[-1]

    return wrapper


def is_closed(coroutine):
    return inspect.getcoroutinestate(coroutine) == inspect.CORO_CLOSED


# --- which function runs


async def test_an_unknown_function_is_refused_as_not_begun(gateway):
    gateway.call(1)
    assert gateway.refusal(1) == ("no_provider", NOT_BEGUN)


async def test_the_bridge_gets_the_calls_of_all_subjects(gateway):
    bridge = gateway.offer(echo, "@nats")
    assert gateway.provider.find(Call(1, "@nats.door")) is bridge


@pytest.mark.parametrize(("headers", "is_found"), [({"a": "b"}, True), (OPEN, True), ({STREAM: "pull x"}, False)])
async def test_only_the_call_of_an_open_stream_has_no_function(gateway, headers, is_found):
    gateway.offer(echo)
    assert (gateway.provider.find(Call(1, "f", headers=headers)) is not None) is is_found


@pytest.mark.parametrize(
    ("name", "source", "node", "is_found"),
    [
        ("f", "worker", "", True),
        ("f", "worker", "n1", True),
        ("f", "worker", "n2", False),
        ("f", "other", "", False),
        ("g", "worker", "", False),
    ],
)
async def test_a_retired_function_takes_only_the_calls_of_its_own_client(gateway, name, source, node, is_found):
    gateway.provider.retired["f"] = describe(echo, name="f")
    assert (gateway.provider.find(Call(1, name, source=source, source_node=node)) is not None) is is_found


async def test_a_call_that_has_waited_runs_its_withdrawn_function(gateway):
    gateway.call(1, found=describe(echo, name="f"))
    assert gateway.faults == {1: None}


async def test_a_call_that_has_waited_opens_no_stream_of_its_withdrawn_function(gateway):
    gateway.call(1, found=describe(endless, name="f"), headers=OPEN)
    assert gateway.refusal(1) == ("no_provider", NOT_BEGUN)


async def test_a_leaving_function_takes_calls_but_no_readers(gateway):
    gateway.provider.leaving["f"] = gateway.offer(echo)
    gateway.call(1)
    gateway.call(2, headers=OPEN)
    assert (gateway.faults[1], gateway.refusal(2)) == (None, ("no_provider", NOT_BEGUN))


async def test_a_function_can_take_its_arguments_encoded(gateway):
    received = []

    def keep(payload: Encoded):
        received.append(payload)

    gateway.offer(keep)
    gateway.call(7)
    assert received == [Encoded(MSGPACK, b"\x07")]


# --- load


@pytest.mark.parametrize("handler", [echo_later, endless])
async def test_a_full_provider_refuses_what_would_last_as_not_begun(gateway, handler):
    gateway.fill()
    gateway.offer(handler)
    gateway.call(1, headers=OPEN)
    assert gateway.refusal(1) == ("overloaded", NOT_BEGUN)


async def test_a_full_provider_answers_plain_functions(gateway):
    gateway.fill()
    gateway.offer(echo)
    gateway.call(1)
    assert gateway.faults == {1: None}


async def test_streams_alone_fill_a_provider(gateway):
    gateway.offer(endless)
    for number in range(1, CONCURRENCY + 2):
        gateway.call(number, headers={STREAM: f"open {number}"})
    assert gateway.refusal(CONCURRENCY + 1) == ("overloaded", NOT_BEGUN)


async def test_a_full_provider_closes_the_coroutine_of_a_plain_callable_and_admits_that_it_began(gateway):
    coroutines = []
    gateway.fill()
    gateway.offer(wrapping(echo_later, coroutines))
    gateway.call(1)
    assert gateway.refusal(1) == ("overloaded", "")
    assert is_closed(coroutines[0])


async def test_a_full_provider_refuses_the_iterator_of_a_plain_function_and_admits_that_it_began(gateway):
    gateway.fill()
    gateway.offer(lambda number: iter([number]))
    gateway.call(1, headers=OPEN)
    assert gateway.refusal(1) == ("overloaded", "")


async def test_a_plain_callable_whose_earlier_calls_still_run_is_refused_as_not_begun(gateway):
    gateway.offer(wrapping(Slow(), []))
    for number in range(1, CONCURRENCY + 2):
        gateway.call(number)
    assert gateway.refusal(CONCURRENCY + 1) == ("overloaded", NOT_BEGUN)


async def test_a_call_that_would_wait_for_a_thread_is_declined(gateway):
    gateway.provider.lacks_thread = lambda queued, concurrency: True
    gateway.offer(echo, threads=1)
    gateway.call(1, node=MAY_DECLINE)
    assert gateway.refusal(1) == ("overloaded", BUSY)


@pytest.mark.parametrize(("threads", "node", "lacks_thread"), [(0, MAY_DECLINE, True), (1, "", True), (1, MAY_DECLINE, False)])
async def test_a_call_runs_if_it_needs_no_thread_has_no_other_provider_or_finds_a_thread(gateway, threads, node, lacks_thread):
    gateway.provider.lacks_thread = lambda queued, concurrency: lacks_thread
    gateway.offer(echo, threads=threads)
    gateway.call(1, node=node)
    assert gateway.faults == {1: None}


# --- workers


async def test_one_worker_answers_calls_that_never_wait(gateway):
    gateway.offer(echo_later)
    for first in (1, 3):
        gateway.call(first)
        gateway.call(first + 1)
        await idle()
    assert (gateway.provider.served, len(gateway.spawned)) == (4, 1)
    assert gateway.spawned[0] in handler_tasks


async def test_a_handler_that_waits_does_not_hold_up_the_next_call(gateway):
    slow = Slow()
    gateway.offer(slow)
    gateway.call(1)
    gateway.call(2)
    await idle()
    assert slow.begun == [1, 2]


async def test_workers_beyond_the_idle_ones_end_and_are_replaced_on_demand(gateway, monkeypatch):
    monkeypatch.setattr(provider_module, "IDLE_WORKERS", 0)
    gateway.offer(echo_later)
    for number in range(1, CONCURRENCY + 2):
        gateway.call(number)
        await idle()
    assert [worker.done() for worker in gateway.spawned] == [True] * (CONCURRENCY + 1)


async def test_an_idle_worker_that_was_cancelled_is_replaced(gateway):
    gateway.offer(echo_later)
    gateway.call(1)
    await idle()
    gateway.spawned[0].cancel()
    gateway.call(2)
    await idle()
    assert gateway.faults == {1: None, 2: None}


async def test_an_idle_worker_does_not_keep_the_arguments_of_its_last_call(gateway):
    class Argument:
        pass

    references = []

    def convert(_number):
        argument = Argument()
        references.append(weakref.ref(argument))
        return argument

    async def ignore(number):
        pass

    gateway.offer(ignore, converters={"number": convert})
    gateway.call(1)
    await idle()
    assert references[0]() is None


async def test_handlers_that_ignore_their_cancellation_get_no_further_workers(gateway):
    go = asyncio.Event()

    async def stubborn(number):
        try:
            await go.wait()
        finally:
            await go.wait()

    gateway.offer(stubborn)
    for number in range(1, CONCURRENCY + 2):
        gateway.call(number)
        await idle()
        gateway.provider.cancel(number)
    go.set()
    assert len(gateway.spawned) == CONCURRENCY


async def test_a_worker_that_is_cancelled_from_outside_answers_its_call_and_ends(gateway):
    gateway.offer(Slow())
    gateway.call(1)
    await idle()
    gateway.spawned[0].cancel()
    await idle()
    assert (gateway.refusal(1), gateway.spawned[0].cancelled()) == (("remote_error", "CancelledError"), True)


# --- cancellation


async def test_a_cancelled_call_is_not_answered_and_its_worker_takes_the_next(gateway):
    slow = Slow()
    gateway.offer(slow)
    gateway.call(1)
    await idle()
    gateway.provider.cancel(1)
    await idle()
    slow.go.set()
    gateway.call(2)
    await idle()
    assert (slow.finished, gateway.faults, len(gateway.spawned), gateway.ends) == ([2], {2: None}, 1, 1)


async def test_a_handler_that_swallows_its_cancellation_is_not_answered(gateway):
    async def swallow(number):
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            return number

    gateway.offer(swallow)
    gateway.call(1)
    await idle()
    gateway.provider.cancel(1)
    await idle()
    assert gateway.faults == {}


async def test_a_call_that_is_cancelled_in_the_queue_never_begins(gateway):
    slow = Slow()
    coroutines = []
    gateway.offer(slow, "async")
    gateway.offer(wrapping(slow, coroutines), "plain")
    gateway.call(1, "async")
    gateway.call(2, "plain")
    gateway.provider.cancel(1)
    gateway.provider.cancel(2)
    await idle()
    assert (slow.begun, is_closed(coroutines[0]), gateway.spawned[0].done()) == ([], True, False)


async def test_the_end_of_the_session_cuts_off_calls_and_streams(gateway):
    slow = Slow()
    gateway.offer(slow)
    gateway.offer(endless, "endless")
    gateway.call(1)
    gateway.call(2, "endless", headers=OPEN)
    await idle()
    gateway.provider.end_session()
    slow.go.set()
    await idle()
    assert (gateway.provider.cut_off, gateway.provider.running, slow.finished) == (2, 0, [])


async def test_a_queued_call_counts_as_cut_off(gateway):
    gateway.offer(echo_later)
    gateway.call(1)
    gateway.provider.end_session()
    assert gateway.provider.cut_off == 1


async def test_a_handler_that_ends_the_session_goes_on_without_an_answer(gateway):
    finished = []

    async def leave(number):
        gateway.provider.end_session()
        await asyncio.sleep(0)
        finished.append(number)

    gateway.offer(leave)
    gateway.call(1)
    await idle()
    assert (finished, gateway.faults, gateway.provider.cut_off) == ([1], {}, 0)


async def test_closing_drops_queued_calls_and_streams(gateway):
    slow = Slow()
    coroutines = []
    gateway.offer(endless, "endless")
    gateway.call(1, "endless", headers=OPEN)
    await idle()
    gateway.offer(wrapping(slow, coroutines))
    gateway.call(2)
    gateway.provider.close()
    assert (is_closed(coroutines[0]), gateway.ends) == (True, 1)
    await idle()
    assert gateway.provider.running == 0


async def test_a_busy_worker_ends_with_its_client(gateway):
    gateway.offer(Slow())
    gateway.call(1)
    await idle()
    gateway.provider.close()
    gateway.tasks.cancel()
    await idle()
    assert gateway.spawned[0].done()


# --- waiting for the end


async def test_finish_waits_only_for_the_calls_of_its_function(gateway):
    slow = Slow()
    function = gateway.offer(slow)
    gateway.offer(Slow(), "other")
    gateway.call(1)
    gateway.call(2, "other")
    one_function = asyncio.create_task(gateway.provider.finish(function))
    all_functions = asyncio.create_task(gateway.provider.finish())
    await idle()
    assert not one_function.done()
    slow.go.set()
    await idle()
    assert (one_function.done(), all_functions.done()) == (True, False)
    all_functions.cancel()


async def test_finish_waits_for_a_call_that_is_still_queued(gateway):
    function = gateway.offer(echo_later)
    gateway.call(1)
    await gateway.provider.finish(function)
    assert gateway.faults == {1: None}


async def test_a_handler_does_not_wait_for_its_own_end(gateway):
    async def drain(number):
        await gateway.provider.finish()

    gateway.offer(drain)
    gateway.call(1)
    await idle()
    assert gateway.faults == {1: None}


async def test_a_waiter_that_is_cancelled_does_not_cancel_the_others(gateway):
    cancelled, other = (asyncio.create_task(gateway.provider.next_end()) for _ in range(2))
    await idle()
    cancelled.cancel()
    await idle()
    gateway.provider.report_end()
    assert await other is None


@pytest.mark.parametrize(("headers", "is_needed"), [(OPEN, True), (None, False)])
async def test_a_running_function_is_needed_only_if_its_caller_can_read_a_stream(gateway, headers, is_needed):
    gateway.offer(Slow())
    gateway.offer(Slow(), "later")
    gateway.call(1, headers=headers)
    gateway.call(2, "later", headers=OPEN)
    assert gateway.provider.is_needed("f") is is_needed


async def test_a_function_with_several_calls_is_listed_once(gateway):
    gateway.fill()
    assert [function.name for function in gateway.provider.running_functions()] == ["slow"]


# --- failures


async def test_a_refusal_reaches_the_caller_with_its_code_pause_type_and_data(gateway):
    errors = [Overloaded("no", retry_after_s=3.0), RemoteError("no", type="KeyError"), InvalidRequest("no", data=[1])]
    for number, error in enumerate(errors, 1):
        gateway.offer(raising(Refusal(error)))
        gateway.provider.receive(Call(number, "f", MSGPACK), b"\x80")
    assert (gateway.faults[1].code, gateway.faults[1].retry_after_s) == ("overloaded", 3.0)
    assert gateway.refusal(2) == ("remote_error", "KeyError")
    assert (gateway.bodies[3], gateway.provider.failed) == (b"[1]", 3)


async def test_a_result_that_cannot_be_encoded_is_an_error_of_the_handler(gateway):
    gateway.offer(lambda number: object())
    gateway.call(1)
    assert gateway.refusal(1) == ("remote_error", "InvalidRequest")


async def test_a_result_over_the_limit_is_refused_and_logged(gateway, caplog):
    gateway.provider.message_bytes = 100
    gateway.offer(lambda size: bytes(size))
    gateway.call(100)
    gateway.call(101)
    assert (gateway.faults[100], gateway.refusal(101)) == (None, ("too_large", "TooLarge"))
    assert "result.too_large function=f" in caplog.text


async def test_the_result_of_a_store_has_room_for_its_envelope(gateway):
    gateway.provider.message_bytes = 100
    gateway.offer(lambda size: bytes(size), "@store.jobs.fetch")
    gateway.call(101, "@store.jobs.fetch")
    assert gateway.faults == {101: None}


async def test_a_handler_that_exits_is_answered_first_and_logs_no_error(gateway, caplog):
    caplog.set_level(logging.INFO, "majula.sdk")
    gateway.offer(raising(SystemExit()))
    with pytest.raises(SystemExit):
        gateway.provider.receive(Call(1, "f", MSGPACK), b"\x80")
    assert gateway.refusal(1) == ("remote_error", "SystemExit")
    assert [record.levelname for record in caplog.records] == ["INFO"]
