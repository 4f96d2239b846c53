"""What a middleware sees of calls and messages, and what it can do to them."""

from __future__ import annotations

import asyncio
import queue
from contextlib import aclosing, asynccontextmanager, contextmanager, suppress
from contextvars import ContextVar

import pytest

import majula
import majula.sync
from majula.api.sdk.provider import Refusal
from majula.errors import Expired, InvalidRequest, NoProvider, NoRoute, Overloaded, RemoteError, Unavailable

user = ContextVar("user", default="nobody")


class Journal:
    """A middleware that notes each step when it ends. It carries `user` in a header, and resets it as tracers do."""

    def __init__(self):
        self.ended = queue.Queue()

    @contextmanager
    def __call__(self, step):
        step.headers.setdefault("user", user.get())
        token = user.set(f"{step.headers['user']} in {step.kind}")
        error = None
        try:
            yield
        except BaseException as found:
            error = type(found)
            raise
        finally:
            user.reset(token)
            self.ended.put((step, error))

    async def ends(self, count):
        """Kind and error of the next steps, sorted by kind."""
        ended = [await asyncio.to_thread(self.ended.get, timeout=30) for _ in range(count)]
        self.steps = {step.kind: step for step, _ in ended}
        assert self.ended.empty()
        return sorted(((step.kind, error) for step, error in ended), key=lambda one: one[0])


@pytest.fixture
def journal():
    return Journal()


@pytest.fixture
async def client(clients, journal):
    return await clients.connect(client_id="a", middleware=[journal])


def refusing(kind):
    @contextmanager
    def refuse(step):
        if step.kind == kind:
            raise PermissionError(kind)
        yield

    return refuse


def plain(*_):
    return user.get()


async def asynchronous(*_):
    await asyncio.sleep(0)
    return user.get()


def generator():
    yield user.get()
    yield user.get()


async def async_generator():
    yield user.get()
    yield await asynchronous()


async def returns_generator():
    return generator()


class Items:
    async def __call__(self):
        yield user.get()
        yield user.get()


@pytest.mark.parametrize("handler", [plain, asynchronous, lambda: asynchronous()])
@pytest.mark.parametrize("method", ["call", "start_call"])
async def test_a_call_is_one_step_at_either_end_and_leaves_the_callers_variables_alone(client, journal, handler, method):
    await client.register("f", handler)
    user.set("ann")
    own = {"a": "b"}
    started = getattr(client, method)("f", headers=own)
    assert user.get() == "ann"
    assert await started == "ann in handle"
    assert await journal.ends(2) == [("call", None), ("handle", None)]
    assert journal.steps["handle"] == majula.Step("handle", "f", {"a": "b", "user": "ann"}, "a", "n1")
    assert (user.get(), own) == ("ann", {"a": "b"})


async def test_the_first_middleware_is_the_outermost_and_sees_the_refusal_of_the_next(clients, journal):
    client = await clients.connect(middleware=[journal, refusing("call"), lambda _: pytest.fail("entered")])
    with pytest.raises(PermissionError):
        await client.call("f")
    assert await journal.ends(1) == [("call", PermissionError)]


@pytest.mark.parametrize(
    ("kind", "act"),
    [
        ("call", lambda client: client.start_call("f")),
        ("call", lambda client: anext(client.stream("f"))),
        ("publish", lambda client: client.publish("t")),
        ("publish", lambda client: client.publish("t", ack=True)),
        ("publish", lambda client: client.publish_nowait("t")),
        ("send", lambda client: client.send("b")),
        ("send", lambda client: client.send_nowait("b")),
        ("send", lambda client: client.broadcast()),
        ("append", lambda client: client.store("jobs").append("t", 1)),
    ],
)
async def test_nothing_is_sent_of_a_refused_step(clients, kind, act):
    client = await clients.connect(middleware=[refusing(kind)])
    before = client.statistics()
    with pytest.raises(PermissionError):
        await act(client)
    after = client.statistics()
    assert (after.sent_bytes, after.waiting_bytes, after.private_sent) == (before.sent_bytes, 0, 0)


@pytest.mark.parametrize("handler", [plain, asynchronous, generator, async_generator])
async def test_a_refused_call_is_an_error_of_its_handler(clients, handler):
    client = await clients.connect(middleware=[refusing("handle")])
    await client.register("f", handler)
    with pytest.raises(RemoteError, match="handle"):
        await anext(client.stream("f"))


@pytest.mark.parametrize("method", ["call", "start_call"])
async def test_a_middleware_cannot_swallow_an_error(clients, journal, method):
    client = await clients.connect(middleware=[journal, lambda _: suppress(Exception)])
    await client.register("f", lambda: 1 / 0)
    with pytest.raises(RemoteError, match="division"):
        await getattr(client, method)("f")
    assert await journal.ends(2) == [("call", RemoteError), ("handle", ZeroDivisionError)]


@pytest.mark.parametrize("method", ["call", "start_call"])
async def test_a_middleware_can_raise_after_a_success_and_replace_an_error(clients, method):
    @contextmanager
    def strict(step):
        try:
            yield
        except NoProvider:
            raise LookupError from None
        if step.kind == "call":
            raise PermissionError

    client = await clients.connect(middleware=[strict])
    await client.register("f", plain)
    for function, error in (("f", PermissionError), ("absent", LookupError)):
        with pytest.raises(error):
            await getattr(client, method)(function)


@pytest.mark.parametrize("method", ["call", "start_call"])
async def test_both_ends_see_a_cancellation(client, journal, method):
    began = asyncio.Event()

    async def forever():
        began.set()
        await asyncio.Event().wait()

    await client.register("f", forever)
    call = asyncio.ensure_future(getattr(client, method)("f"))
    await began.wait()
    call.cancel()
    assert await journal.ends(2) == [("call", asyncio.CancelledError), ("handle", asyncio.CancelledError)]


async def test_a_started_call_that_cannot_be_sent_ends_its_step(client, journal):
    with pytest.raises(InvalidRequest):
        client.start_call("f", timeout_s=0)
    assert await journal.ends(1) == [("call", InvalidRequest)]


async def test_a_step_ends_although_nobody_starts_what_its_handler_has_returned(clients, journal):
    provider, caller = await clients.connect(middleware=[journal], concurrency=1), await clients.connect()
    release = asyncio.Event()
    await provider.register("busy", release.wait)
    await provider.register("f", lambda: asynchronous())
    await provider.register("items", lambda: generator())
    busy = caller.start_call("busy")
    for function, error in (("f", Overloaded), ("items", InvalidRequest)):
        with pytest.raises(error):
            await caller.call(function)
        assert await journal.ends(1) == [("handle", asyncio.CancelledError)]
    release.set()
    await busy


async def test_all_attempts_of_a_call_are_one_step_with_the_conversion_of_its_result(client, journal):
    errors = [Unavailable("not yet")]

    def f():
        if errors:
            raise Refusal(errors.pop())
        return "text"

    await client.register("f", f)
    with pytest.raises(RemoteError):
        await client.call("f", idempotent=True, retry=majula.Retry(first_s=0), type=int)
    assert await journal.ends(3) == [("call", RemoteError), ("handle", Refusal), ("handle", None)]


@pytest.mark.parametrize(
    "handler",
    [generator, async_generator, returns_generator, Items(), lambda: async_generator(), lambda: map(plain, "ab")],
)
async def test_a_stream_is_one_step_at_either_end(client, journal, handler):
    await client.register("f", handler)
    assert [(item, user.get()) async for item in client.stream("f")] == [("nobody in handle", "nobody")] * 2
    assert await journal.ends(2) == [("call", None), ("handle", None)]


async def test_a_returned_generator_knows_the_deadline_of_its_stream(client):
    await client.register("f", lambda: (majula.current_call().remaining_s for _ in "a"))
    assert [left_s > 1_000 async for left_s in client.stream("f", first_timeout_s=30)] == [True]


@pytest.mark.parametrize("is_async", [False, True])
async def test_a_stream_that_is_closed_by_another_task_ends_its_steps_after_the_generator(client, journal, is_async):
    closed_as = []

    def endless():
        try:
            while True:
                yield 1
        finally:
            closed_as.append(user.get())

    async def async_endless():
        try:
            yield 1
            await asyncio.Event().wait()
        finally:
            closed_as.append(await asynchronous())

    await client.register("f", async_endless if is_async else endless)
    items = client.stream("f")
    await anext(items)
    await asyncio.create_task(items.aclose())
    call, handle = await journal.ends(2)
    assert call == ("call", GeneratorExit) and handle[1] in (GeneratorExit, asyncio.CancelledError)
    assert closed_as == ["nobody in handle"]


@pytest.mark.parametrize("kind", ["plain", "async", "leaves"])
async def test_messages_are_steps_at_either_end(client, journal, kind):
    seen = asyncio.Queue()

    async def later(_):
        seen.put_nowait(await asynchronous())

    callback = {"plain": lambda _: seen.put_nowait(user.get()), "async": later, "leaves": lambda one: later(one)}[kind]
    await client.subscribe("t.*", callback, queue="q")
    client.on_message(callback)
    user.set("ann")
    await client.publish("t.1")
    assert await seen.get() == "ann in receive"
    await client.send("a")
    assert await seen.get() == "ann in receive_private"
    assert await journal.ends(4) == [("publish", None), ("receive", None), ("receive_private", None), ("send", None)]
    assert journal.steps["receive"] == majula.Step("receive", "t.1", {"user": "ann"}, subscription="t.*", group="q")
    assert journal.steps["receive_private"].peer == journal.steps["send"].peer == "a"


async def test_headers_that_are_added_to_an_incoming_step_reach_only_its_own_code(clients):
    numbers = iter("0123")

    @contextmanager
    def number(step):
        step.headers.setdefault("number", next(numbers))
        yield

    client, other, seen = await clients.connect(middleware=[number]), await clients.connect(), asyncio.Queue()
    await client.subscribe("t", seen.put_nowait, type=int)
    await client.register("f", lambda: majula.current_call().headers)
    for payload in (7, 8):
        await other.publish("t", payload, headers={"a": "b"})
    messages = [await seen.get(), await seen.get()]
    assert [(one.payload, one.headers["number"]) for one in messages] == [(7, "0"), (8, "1")]
    assert await other.call("f") == {"number": "2"}


async def test_a_refused_message_reaches_neither_callback_nor_iterator(clients):
    @contextmanager
    def guard(step):
        if "key" not in step.headers:
            raise PermissionError
        yield

    client, other = await clients.connect(client_id="a", middleware=[guard]), await clients.connect()
    seen, errors = asyncio.Queue(), []
    await client.subscribe("t", seen.put, on_error=lambda _, error: errors.append(type(error)))
    iterated = await client.subscribe("t", on_error=lambda _, error: errors.append(type(error)))
    for payload, headers in (("refused", None), ("admitted", {"key": "1"})):
        await other.publish("t", payload, headers=headers)
        await other.send("a", payload, headers=headers)
    async with aclosing(client.messages()) as private:
        assert [(await one).payload for one in (seen.get(), iterated.receive(), anext(private))] == ["admitted"] * 3
    assert (errors, client.statistics().private_failures) == ([PermissionError] * 2, 1)


async def test_a_message_that_is_sent_without_waiting_shows_its_outcome_as_an_error(client, journal):
    state = await client.send_nowait("absent", ttl_s=0.05)
    assert await journal.ends(1) == [("send", {"no_route": NoRoute, "expired": Expired}[state])]


async def test_the_synchronous_client_carries_variables_from_the_calling_thread_to_the_callback_threads(gateway, journal):
    def program():
        seen = queue.Queue()
        with majula.sync.connect(gateway.address, client_id="a", middleware=[journal]) as client:
            client.register("f", plain)
            client.register("items", generator)
            client.subscribe("t", lambda _: seen.put(user.get()))
            client.on_message(lambda _: seen.put(user.get()))
            user.set("ann")
            assert [client.call("f"), client.start_call("f").result(), *client.stream("items")] == ["ann in handle"] * 4
            client.publish("t")
            assert seen.get(timeout=30) == "ann in receive"
            client.send_nowait("a").result()
            assert seen.get(timeout=30) == "ann in receive_private"
            client.drain()

    await asyncio.to_thread(program)
    assert {error for _, error in await journal.ends(10)} == {None}


async def test_the_synchronous_client_shows_that_a_callback_has_left_an_awaitable(gateway, journal):
    def program():
        with majula.sync.connect(gateway.address, middleware=[journal]) as client:
            client.subscribe("t", lambda _: asynchronous())
            client.publish("t", ack=True)
            client.drain()

    await asyncio.to_thread(program)
    assert await journal.ends(2) == [("publish", None), ("receive", TypeError)]


@pytest.mark.parametrize("middleware", [plain, [1], [asynchronous], [generator], [asynccontextmanager(async_generator)]])
def test_what_is_no_list_of_middleware_is_refused_at_once(middleware):
    with pytest.raises(InvalidRequest, match="middleware"):
        majula.connect("unix:/unused", middleware=middleware)


async def test_a_middleware_that_returns_no_context_manager_is_named(clients):
    with pytest.raises(TypeError, match=r"plain.* returned str"):
        await (await clients.connect(middleware=[plain])).publish("t")
