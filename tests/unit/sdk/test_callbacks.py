"""Whatever the program's own code raises concerns one message or one call."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from majula.api.sdk import Message, PrivateMessage, State, connect
from majula.errors import RemoteError
from tests.unit.sdk.conftest import Clients
from tests.unit.sdk.gateway import FakeGateway


class Unusual(BaseException):
    """As some test frameworks and other event loops have them."""


async def awaits_cancelled() -> None:
    """Await a task that somebody else cancelled."""
    job = asyncio.ensure_future(asyncio.Event().wait())
    job.cancel()
    await job


def uses_cancelled() -> None:
    """The same without awaiting."""
    future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    future.cancel()
    future.result()


def raises(error: type[BaseException]) -> Callable[[], None]:
    def fail() -> None:
        raise error

    return fail


def asynchronous(fail: Callable[[], object]) -> Callable[..., Any]:
    async def callback(*_: object) -> None:
        result = fail()
        if asyncio.iscoroutine(result):
            await result

    return callback


def plain(fail: Callable[[], object]) -> Callable[..., Any]:
    return lambda *_: fail()


FAILING = [
    pytest.param(plain(uses_cancelled), "CancelledError", id="plain, cancelled"),
    pytest.param(plain(raises(StopIteration)), "StopIteration", id="plain, StopIteration"),
    pytest.param(plain(raises(Unusual)), "Unusual", id="plain, no Exception"),
    pytest.param(plain(awaits_cancelled), "CancelledError", id="plain, returns a coroutine"),
    pytest.param(asynchronous(raises(GeneratorExit)), "GeneratorExit", id="async, GeneratorExit"),
    pytest.param(asynchronous(awaits_cancelled), "CancelledError", id="async, cancelled"),
    pytest.param(asynchronous(raises(asyncio.CancelledError)), "CancelledError", id="async, raises CancelledError"),
    pytest.param(asynchronous(raises(Unusual)), "Unusual", id="async, no Exception"),
]


@pytest.mark.slow
@pytest.mark.parametrize(("callback", "name"), FAILING)
async def test_a_failing_callback_gets_every_message_and_its_sender_the_result(
    callback: Callable[..., Any], name: str, gateway: FakeGateway, clients: Clients
) -> None:
    client, peer = await clients.connect(client_id="me"), await clients.connect()
    failed = asyncio.Event()
    errors: list[str] = []

    def on_error(message: Message, error: BaseException) -> None:
        errors.append(f"{message.payload} {type(error).__name__}")
        if len(errors) == 3:
            failed.set()
        raise error  # no harm either

    await client.subscribe("t", callback, on_error=on_error)
    client.on_message(callback)
    for number in range(3):
        await peer.publish("t", number)
        assert await peer.send("me", number) == "delivered"
    await failed.wait()
    assert errors == [f"{number} {name}" for number in range(3)]
    while client.statistics().private_failures < 3:
        await asyncio.sleep(0)
    assert gateway.connections == 2


@pytest.mark.parametrize(("handler", "name"), FAILING)
async def test_the_caller_gets_whatever_a_handler_raises(
    handler: Callable[..., Any], name: str, gateway: FakeGateway, clients: Clients
) -> None:
    client, peer = await clients.connect(), await clients.connect()
    await client.register("fail", handler)
    for _ in range(3):
        with pytest.raises(RemoteError) as caught:
            await peer.call("fail")
        assert caught.value.type == name
    assert gateway.connections == 2


async def test_what_a_plain_callback_returns_is_awaited_before_the_next_message(clients: Clients) -> None:
    client, peer = await clients.connect(client_id="me"), await clients.connect()
    copies = await peer.subscribe("copies")
    steps: list[str] = []

    async def copy(message: Message | PrivateMessage) -> None:
        steps.append(f"{message.payload} begins")
        await client.flush()
        steps.append(f"{message.payload} ends")
        await client.publish("copies", message.payload)

    await client.subscribe("t", lambda message: copy(message))
    client.on_message(lambda message: copy(message))
    for number in range(3):
        peer.publish_nowait("t", number)
    assert [(await copies.receive()).payload for _ in range(3)] == [0, 1, 2]
    for number in range(3, 6):
        peer.send_nowait("me", number)
    assert [(await copies.receive()).payload for _ in range(3)] == [3, 4, 5]
    assert steps == [f"{number} {step}" for number in range(6) for step in ("begins", "ends")]


async def test_a_plain_callback_may_start_tasks_that_run_side_by_side(clients: Clients) -> None:
    client = await clients.connect()
    together = asyncio.Barrier(3)
    await client.subscribe("t", lambda _: asyncio.ensure_future(together.wait()))
    for _ in range(2):
        await client.publish("t")
    await together.wait()


async def test_draining_waits_for_what_a_plain_callback_returned_for_the_last_message(clients: Clients) -> None:
    client = await clients.connect()
    ended: list[object] = []

    async def work(message: Message) -> None:
        await client.flush()
        ended.append(message.payload)

    subscription = await client.subscribe("t", lambda message: work(message))
    await client.publish("t", 1)
    await subscription.drain()
    assert ended == [1]


async def test_a_failing_state_callback_ends_nothing(gateway: FakeGateway) -> None:
    def on_state(state: State) -> None:
        uses_cancelled()

    async with connect(gateway.address, on_state=on_state) as client:
        await client.flush()


async def test_what_on_state_and_on_error_return_is_awaited_in_order(gateway: FakeGateway) -> None:
    steps: list[str] = []

    async def note(text: str) -> None:
        steps.append(text)
        await asyncio.sleep(0)
        steps.append("ended")

    async with connect(gateway.address, on_state=lambda state: note(state.name)) as client:
        subscription = await client.subscribe("t", raises(ValueError), on_error=lambda message, _: note(message.payload))
        for text in ("a", "b"):
            await client.publish("t", text)
        await subscription.drain()
    texts = ["connecting", "connected", "a", "b", "closed"]
    assert steps == [step for text in texts for step in (text, "ended")]


async def test_the_code_of_a_type_may_raise_anything(gateway: FakeGateway, clients: Clients) -> None:
    class Picky(msgspec.Struct):
        number: int

        def __post_init__(self) -> None:
            if self.number == 0:
                raise KeyError("zero")  # msgspec passes it on

    client, peer = await clients.connect(), await clients.connect()
    messages = await client.subscribe("t", type=Picky)

    def take(picky: Picky) -> int:
        return picky.number

    take.__annotations__["picky"] = Picky  # a class of this function is not found by its name
    await client.register("take", take)
    await peer.publish("t", {"number": 0})
    await peer.publish("t", {"number": 1})
    assert (await messages.receive()).payload == Picky(1)
    with pytest.raises(RemoteError, match="zero"):
        await peer.call("take", {"picky": {"number": 0}})
    assert await peer.call("take", {"picky": {"number": 2}}) == 2
    assert gateway.connections == 2


async def test_a_cancelled_program_ends_while_handlers_run(clients: Clients) -> None:
    """As `asyncio.run` does it with a client that was not closed."""
    client, peer = await clients.connect(), await clients.connect()
    begun = [asyncio.Event() for _ in range(3)]

    def waits(event: asyncio.Event) -> Callable[..., Any]:
        async def callback(*_: object) -> None:
            event.set()
            try:
                await asyncio.Event().wait()
            finally:
                raise ValueError("while it is cancelled")

        return callback

    ours = asyncio.all_tasks()
    await client.subscribe("t", waits(begun[0]))
    client.on_message(waits(begun[1]))
    await client.register("f", waits(begun[2]))
    await peer.publish("t")
    await peer.send(client.client_id)
    call = peer.start_call("f")
    for event in begun:
        await event.wait()
    tasks = [task for task in asyncio.all_tasks() - ours if "majula" in task.get_name()]
    assert len(tasks) == 3
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    with pytest.raises(RemoteError, match="while it is cancelled"):
        await call


PROGRAM = """
import asyncio, pathlib, sys, tempfile, uvloop
from majula.api.sdk import Client, connect
from tests.unit.sdk.gateway import FakeGateway

def plain(*_): raise SystemExit(7)
async def awaited(*_): raise SystemExit(7)

async def main(directory, use):
    gateway = await FakeGateway(pathlib.Path(directory) / "g.sock").start()
    async with connect(gateway.address, client_id="me") as client:
        await {offer}
        {use}
        await asyncio.Event().wait()

with tempfile.TemporaryDirectory() as directory:
    {run}(main(directory, ""))
"""


@pytest.mark.slow
@pytest.mark.parametrize("run", ["asyncio.run", "uvloop.run"])
@pytest.mark.parametrize(
    ("offer", "use"),
    [
        ("client.subscribe('t', plain)", "await client.publish('t')"),
        ("client.subscribe('t', awaited)", "await client.publish('t')"),
        ("client.register('f', plain)", "await client.call('f')"),
    ],
)
def test_system_exit_ends_an_asyncio_program(run: str, offer: str, use: str) -> None:
    done = subprocess.run([sys.executable, "-c", PROGRAM.format(run=run, offer=offer, use=use)], capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (7, "")
