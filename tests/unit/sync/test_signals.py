"""A signal handler interrupts the synchronous client at each place of an operation, and uses the client or raises."""

from __future__ import annotations

import asyncio
import concurrent.futures
import gc
import itertools
import logging
import sys
import threading
import traceback
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from queue import SimpleQueue

import pytest

import majula
from majula.api.sdk.client import Client as AsyncClient
from majula.api.sdk.feeds import Buffer
from majula.api.sync import entry
from majula.api.sync.iterators import Watch
from majula.api.sync.thread import LoopThread
from majula.errors import ConnectionLost, LimitReached
from majula.store.log_pages import FollowedBatch, LogEntry
from majula.wire.headers import Publish
from tests.unit.sdk.gateway import FakeGateway
from tests.waiting import TIMEOUT_S, block_until

# A handler that raises between the call of an async method and its start leaves Python's warning.
pytestmark = pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")


class TimeLimit(Exception):
    """What a signal handler raises."""


def raise_time_limit() -> None:
    raise TimeLimit


@pytest.fixture
async def gateway(tmp_path: Path) -> AsyncIterator[FakeGateway]:
    fake = await FakeGateway(tmp_path / "g.sock").start()
    yield fake
    await fake.stop()


@pytest.fixture
def thread() -> Iterator[LoopThread]:
    started = LoopThread("test", threads=1)
    yield started
    started.stop()


@contextmanager
def interrupted(place: int, handler: Callable[[], object], *, within: str = "") -> Iterator[list[int]]:
    """Run a handler as a signal would, at one of the calls of this thread. The list is empty if it has not run.

    within: count only the calls of functions with this name.
    """
    places = itertools.count()
    ran: list[int] = []

    def on_event(frame, event: str, argument: object) -> None:
        is_ours = frame.f_code.co_filename == __file__ or frame.f_code.co_filename.endswith("contextlib.py")
        is_finalizer = frame.f_code.co_name in ("__del__", "_remove")  # Python drops their exceptions
        # The watch for blocking calls wraps functions of C, within which no signal handler runs.
        is_wrapped = any("blockbuster" in caller.f_code.co_filename for caller, _ in traceback.walk_stack(frame))
        if is_ours or is_finalizer or is_wrapped or within not in ("", frame.f_code.co_name):
            return
        if event in ("call", "c_return") and next(places) == place:
            ran.append(place)
            handler()

    sys.setprofile(on_event)
    try:
        yield ran
    finally:
        sys.setprofile(None)


@contextmanager
def interrupted_after_request(handler: Callable[[], object]) -> Iterator[None]:
    """Run a handler as a signal would, just after this thread has handed its next request to the loop."""

    def on_event(frame, event: str, argument: object) -> None:
        if event == "return" and frame.f_code.co_name == "call_soon":
            sys.setprofile(None)
            handler()

    sys.setprofile(on_event)
    try:
        yield
    finally:
        sys.setprofile(None)


async def run(program: Callable[[], None]) -> None:
    """Run a program in a thread that does not keep the tests from ending if it hangs."""
    outcome: concurrent.futures.Future[None] = concurrent.futures.Future()

    def main() -> None:
        try:
            outcome.set_result(program())
        except BaseException as error:
            outcome.set_exception(error)

    await asyncio.to_thread(threading.Thread(target=main, daemon=True).start)
    await asyncio.wait_for(asyncio.wrap_future(outcome), TIMEOUT_S)


def connect(gateway: FakeGateway, **options) -> majula.sync.Client:
    client = majula.sync.connect(gateway.address, **options)
    client.register("echo", lambda value: value)
    return client


def receive(client: majula.sync.Client) -> None:
    with client.subscribe("t") as subscription:
        client.publish("t", 1)
        subscription.receive()


OPERATIONS: dict[str, Callable[[majula.sync.Client], object]] = {
    "call": lambda client: client.call("echo", 1),
    "future": lambda client: client.start_call("echo", 1).exception(),
    "wait": lambda client: concurrent.futures.wait([client.start_call("echo", 1)]),
    "receive": receive,
    "close": lambda client: client.close(),
}


@pytest.mark.slow
@pytest.mark.parametrize("per_process", [False, True])
@pytest.mark.parametrize("action", ["publish", "raise"])
@pytest.mark.parametrize("operation", ["call", "future", "wait", "receive"])
async def test_client_works_in_a_handler_and_after_its_exception(gateway, operation, action, per_process):
    def program() -> None:
        with connect(gateway, per_process=per_process) as client, concurrent.futures.ThreadPoolExecutor(1) as other:

            def publish() -> None:
                client.publish("of the handler", ack=True)
                assert client.call("echo", 2) == 2

            handler = publish if action == "publish" else raise_time_limit
            expected: list[type[Exception]] = [TimeLimit]
            if action == "raise" and operation in ("future", "wait"):
                expected.append(RuntimeError)  # Python's own `Condition.wait` may replace the handler's exception
            for place in itertools.count():
                with suppress(*expected), interrupted(place, handler) as ran:
                    OPERATIONS[operation](client)
                if not ran:
                    break
                assert other.submit(lambda: client.start_call("echo", 3).result()).result() == 3
            assert place > 5

    await run(program)
    assert gateway.connections == 1


@pytest.mark.slow
@pytest.mark.parametrize("operation", ["call", "receive", "close"])
async def test_handler_may_close_the_client_anywhere(gateway, operation):
    def program() -> None:
        for place in itertools.count():
            with connect(gateway) as client:
                with suppress(ConnectionLost), interrupted(place, client.close) as ran:
                    OPERATIONS[operation](client)
                if not ran:
                    break
                assert client.state.name == "closed"

    await run(program)


@pytest.mark.slow
async def test_close_that_was_interrupted_can_be_repeated(gateway):
    def program() -> None:
        for place in itertools.count():
            before = set(threading.enumerate())
            client = connect(gateway)
            with suppress(TimeLimit), interrupted(place, raise_time_limit) as ran:
                client.close()
            client.close()
            assert "majula" not in [thread.name for thread in set(threading.enumerate()) - before]
            if not ran:
                break

    await run(program)


async def test_messages_that_the_loop_has_fetched_outlast_an_interrupted_wait(gateway):
    def program() -> None:
        with connect(gateway, client_id="me") as client, client.subscribe("t") as subscription:

            def raise_later() -> None:
                client.flush()  # the loop has answered by then
                raise TimeLimit

            for number in range(3):
                client.publish("t", number)
                client.send("me", number)
            client.flush()
            for iterate in (lambda: subscription, client.messages):
                with pytest.raises(TimeLimit), interrupted_after_request(raise_later):
                    next(iterate())
                assert [message.payload for message in itertools.islice(iterate(), 3)] == [0, 1, 2]

    await run(program)


async def test_handler_may_receive_from_the_subscription_that_it_has_interrupted(gateway):
    def program() -> None:
        with connect(gateway) as client, client.subscribe("t") as subscription:
            got = []
            client.publish("t", 1)
            client.publish("t", 2)
            with interrupted(0, lambda: got.append(subscription.receive().payload), within="wait"):
                got.append(subscription.receive().payload)
            assert got == [1, 2]

    await run(program)


async def test_handler_may_use_the_buffer_of_a_follower_that_it_has_interrupted():
    def program() -> None:
        for place in itertools.count():
            buffer = Buffer("c0")
            buffer.add(FollowedBatch([LogEntry("t", 1, "c1", 1.5), LogEntry("t", 2, "c2", 1.5)]), 100)
            with interrupted(place, buffer.discard) as ran:
                taken = buffer.take()
            if not ran:
                break
            assert (len(buffer), buffer.cursor) == (0, "c0" if taken is None else "c1")

    await run(program)


async def test_handler_that_interrupts_the_first_use_in_a_process_gets_an_error_and_may_close(gateway):
    def program() -> None:
        client = majula.sync.connect(gateway.address, per_process=True)

        def handler() -> None:
            with pytest.raises(ConnectionLost, match="not connected yet"):
                client.publish("of the handler")
            client.close()

        with pytest.raises(ConnectionLost, match="closed"), interrupted(0, handler, within="_start"):
            client.publish("t")

    await run(program)
    assert not gateway.of(Publish)


# --- errors of `close`


@pytest.fixture
def refusing_close(monkeypatch: pytest.MonkeyPatch) -> None:
    close = AsyncClient.close

    async def refuse(client: AsyncClient) -> None:
        await close(client)
        raise LimitReached("a value is not retained")

    monkeypatch.setattr(AsyncClient, "close", refuse)


async def test_close_passes_an_error_on_after_it_has_stopped_its_thread(gateway, refusing_close):
    def program() -> None:
        before = set(threading.enumerate())
        client = connect(gateway)
        with pytest.raises(LimitReached):
            client.close()
        assert "majula" not in [thread.name for thread in set(threading.enumerate()) - before]
        client.close()

    await run(program)


async def test_end_of_the_program_closes_all_clients_and_logs_their_errors(gateway, refusing_close, monkeypatch, caplog):
    def program() -> None:
        clients = [connect(gateway), connect(gateway)]
        monkeypatch.setattr(entry, "open_sessions", clients)
        monkeypatch.setattr(entry, "join_callbacks", lambda until: None)
        entry._close_all()
        assert [client.state.name for client in clients] == ["closed", "closed"]

    await run(program)
    assert caplog.text.count("a value is not retained") == 2


# --- watches


class Changes:
    """The source of a watch. `events` tells when it waits, and when it has ended."""

    def __init__(self) -> None:
        self.events: SimpleQueue[str] = SimpleQueue()
        self.queue: asyncio.Queue[int] = asyncio.Queue()

    async def __aiter__(self) -> AsyncIterator[int]:
        try:
            while True:
                self.events.put("waits")
                yield await self.queue.get()
        finally:
            self.events.put("ended")

    def next_event(self) -> str:
        return self.events.get(timeout=TIMEOUT_S)


def interrupt_wait(watch: Watch[int], changes: Changes) -> None:
    def raise_when_it_waits() -> None:
        block_until(lambda: not changes.events.empty())
        raise TimeLimit

    with suppress(TimeLimit), interrupted_after_request(raise_when_it_waits):
        next(watch)
    assert changes.next_event() == "waits"


async def test_another_thread_closes_a_watch_that_waits(gateway):
    gateway.requests = asyncio.Queue()
    client = await asyncio.to_thread(connect, gateway)
    watch = await asyncio.to_thread(lambda: client.raft("orders").watch())
    reading = asyncio.create_task(asyncio.to_thread(list, watch))
    await gateway.requests.get()
    try:
        await asyncio.to_thread(watch.close)
        assert await reading == []
    finally:
        await asyncio.to_thread(client.close)
    assert list(watch) == []


def test_watch_that_is_closed_between_two_changes_ends_its_source(thread):
    changes = Changes()
    changes.queue.put_nowait(1)
    watch = Watch(aiter(changes), thread)
    assert next(watch) == 1
    watch.close()
    assert (list(watch), changes.next_event(), changes.next_event()) == ([], "waits", "ended")


def test_watch_goes_on_after_an_interrupted_wait(thread):
    changes = Changes()
    watch = Watch(aiter(changes), thread)
    interrupt_wait(watch, changes)
    thread.call(changes.queue.put_nowait, 1)
    assert next(watch) == 1


def test_watch_that_is_dropped_after_an_interrupted_wait_ends_its_source(thread):
    changes = Changes()
    interrupt_wait(Watch(aiter(changes), thread), changes)
    block_until(lambda: gc.collect() >= 0 and not changes.events.empty())  # the traceback of its cancellation refers to it
    assert changes.next_event() == "ended"


async def test_handler_that_has_interrupted_the_log_may_wait_for_a_loop_that_logs_too(thread):
    lines = SimpleQueue()
    log = logging.getLogger("majula.sdk")

    class Interrupted(logging.Handler):
        def emit(self, record):
            if record.msg == "of the program":
                thread.call(log.warning, "of the loop")
            lines.put(record.msg)

    def program():
        log.warning("of the program")
        assert [lines.get(timeout=TIMEOUT_S) for _ in range(2)] == ["of the program", "of the loop"]

    handler = Interrupted()
    log.addHandler(handler)
    try:
        await run(program)
    finally:
        log.removeHandler(handler)
