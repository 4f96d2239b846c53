"""What was begun is finished by `drain`; what `close` cuts off is logged."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress

import pytest

from majula.api.sdk import Client, Message
from majula.errors import ConnectionLost, DeadlineExceeded, NoProvider, Unauthorized
from majula.wire.frames import result_frame
from majula.wire.headers import Call, Publish, Result, Unregister, Unsubscribe
from majula.wire.values import encode_value
from tests.unit.sdk.conftest import Clients
from tests.unit.sdk.gateway import FakeGateway, revoke_old
from tests.unit.sdk.handlers import Slow
from tests.unit.sdk.scripted import fetched


@pytest.fixture
def slow() -> Slow:
    return Slow()


async def publish(client: Client, topic: str = "t") -> None:
    for number in range(4):
        await client.publish(topic, number)
    await client.flush()


# --- a subscription


async def test_an_async_callback_finishes_its_message_when_the_subscription_ends(slow: Slow, clients: Clients) -> None:
    client = await clients.connect()
    subscription = await client.subscribe("t", slow)
    await publish(client)
    await slow.has_begun.wait()
    await subscription.unsubscribe()
    slow.go.set()
    await client.drain()
    assert (slow.begun, slow.finished) == ([0], [0])


async def test_a_drained_subscription_handles_what_has_come_and_nothing_later(slow: Slow, clients: Clients) -> None:
    client, peer = await clients.connect(), await clients.connect()
    subscription = await client.subscribe("t", slow)
    await publish(client)
    await slow.has_begun.wait()
    draining = asyncio.ensure_future(subscription.drain())
    await client.flush()  # behind the end of the subscription
    await publish(peer)
    assert not draining.done()
    slow.go.set()
    await draining
    assert slow.finished == [0, 1, 2, 3]


async def test_an_iterator_ends_after_the_messages_that_had_come(clients: Clients) -> None:
    client = await clients.connect()
    subscription = await client.subscribe("t")
    await publish(client)
    await subscription.drain()
    await publish(client)
    assert [message.payload async for message in subscription] == [0, 1, 2, 3]


async def test_equal_subscriptions_are_drained_one_by_one_or_together(gateway: FakeGateway, clients: Clients) -> None:
    client = await clients.connect()
    first, second, third = [await client.subscribe("t") for _ in range(3)]
    await first.drain()
    await publish(client)
    await asyncio.gather(second.drain(), third.drain())
    assert [first.queued, second.queued, third.queued] == [0, 4, 4]
    assert gateway.sessions[0].subscriptions == []


async def test_a_callback_may_drain_its_own_subscription(clients: Clients) -> None:
    client = await clients.connect()
    found: list[object] = []
    done = asyncio.Event()

    async def take(message: Message) -> None:
        found.append(message.payload)
        if message.payload == 0:
            await subscription.drain()
        if message.payload == 3:
            done.set()

    subscription = await client.subscribe("t", take)
    await publish(client)
    await done.wait()
    assert found == [0, 1, 2, 3]


async def test_a_callback_that_takes_too_long_is_an_error(slow: Slow, clients: Clients) -> None:
    client = await clients.connect()
    subscription = await client.subscribe("t", slow)
    await publish(client)
    await slow.has_begun.wait()
    with pytest.raises(DeadlineExceeded, match="4 messages"):
        await subscription.drain(timeout_s=0.01)
    slow.go.set()


async def test_a_replaced_callback_finishes_its_private_message(slow: Slow, clients: Clients) -> None:
    client, peer = await clients.connect(client_id="me"), await clients.connect()
    client.on_message(slow)
    for number in range(3):
        await peer.send("me", number)
    await slow.has_begun.wait()
    other = Slow()
    other.go.set()
    client.on_message(other)
    await other.has_begun.wait()
    slow.go.set()
    await client.drain()
    assert (slow.finished, other.finished) == ([0], [1, 2])


# --- a function


async def test_a_drained_function_answers_its_running_calls_and_takes_no_new_ones(slow: Slow, clients: Clients) -> None:
    client, peer = await clients.connect(), await clients.connect()
    others = Slow()
    await client.register("f", slow)
    await client.register("other", others)
    call, other = peer.start_call("f", "a"), peer.start_call("other", "b")
    await slow.has_begun.wait()
    draining = asyncio.ensure_future(client.drain_function("f"))
    await client.flush()
    with pytest.raises(NoProvider):
        await peer.call("f", "late")
    assert not draining.done()
    slow.go.set()
    await draining
    assert await call == "a"
    assert not other.done()
    others.go.set()
    assert await other == "b"


async def test_the_gateway_knows_of_the_withdrawal_when_the_streams_of_a_function_are_drained(
    slow: Slow, gateway: FakeGateway, clients: Clients
) -> None:
    async def pages() -> AsyncIterator[object]:
        yield await slow(0)

    async def read() -> list[object]:
        return [page async for page in reader.stream("pages")]

    async def drain() -> list[str]:
        await worker.drain_function("pages")
        return list(gateway.sessions[0].functions)

    worker, reader = await clients.connect(), await clients.connect()
    await worker.register("pages", pages)
    reading = asyncio.ensure_future(read())
    await slow.has_begun.wait()
    draining = asyncio.ensure_future(drain())
    await worker.flush()
    slow.go.set()
    assert await asyncio.gather(reading, draining) == [[0], []]


async def test_a_call_under_way_is_answered_although_the_function_ends(clients: Clients) -> None:
    client, peer = await clients.connect(), await clients.connect()
    await client.register("f", lambda: "answer")
    call = peer.start_call("f")  # the gateway has it before the end of the function
    await asyncio.sleep(0)
    await client.unregister("f")
    assert await call == "answer"


async def test_a_call_that_takes_too_long_is_an_error_and_goes_on(slow: Slow, clients: Clients) -> None:
    client, peer = await clients.connect(), await clients.connect()
    await client.register("f", slow)
    call = peer.start_call("f", "a")
    await slow.has_begun.wait()
    with pytest.raises(DeadlineExceeded, match="calls of f"):
        await client.drain_function("f", timeout_s=0.01)
    slow.go.set()
    assert await call == "a"


# --- the client


async def test_a_drained_client_finishes_everything_then_closes(
    slow: Slow, gateway: FakeGateway, clients: Clients, caplog: pytest.LogCaptureFixture
) -> None:
    client, peer = await clients.connect(client_id="me"), await clients.connect(client_id="peer")
    function, private = Slow(), Slow()
    await client.subscribe("t", slow)
    await client.register("f", function)
    client.on_message(private)
    call = peer.start_call("f", "a")
    await publish(peer)
    for number in range(4):
        await peer.send("me", number)
    for one in (slow, function, private):
        await one.has_begun.wait()
    draining = asyncio.ensure_future(client.drain())
    await client.flush()
    sent = client.send_nowait("peer", "last")
    client.publish_nowait("end", "last")
    for one in (slow, function, private):
        assert not draining.done()
        one.go.set()
    await draining
    assert await call == "a"
    assert slow.finished == private.finished == [0, 1, 2, 3]
    assert sent.result() == "delivered"
    assert Publish("end", 1) in gateway.of(Publish)
    assert client.state.name == "closed"
    assert "cut_off" not in caplog.text


@pytest.mark.parametrize("step", [Unregister, Unsubscribe])
async def test_a_client_that_loses_its_connection_while_it_drains_ends_in_order(gateway, clients, step) -> None:
    client = await clients.connect()
    await client.subscribe("t", lambda _message: None)
    if step is Unregister:
        await client.register("f", lambda: None)
    gateway.mute = True
    draining = asyncio.ensure_future(client.drain())
    await gateway.until(lambda: bool(gateway.of(step)))
    gateway.mute = False
    gateway.cut()
    await draining
    assert client.state.name == "closed"


async def test_a_drain_raises_if_a_lost_connection_cancels_a_handler(slow: Slow, gateway: FakeGateway, clients: Clients) -> None:
    client, peer = await clients.connect(), await clients.connect()
    await client.register("f", slow)
    call = peer.start_call("f", "a")
    await slow.has_begun.wait()
    draining = asyncio.ensure_future(client.drain())
    await gateway.until(lambda: bool(gateway.of(Unregister)))
    gateway.cut()
    with pytest.raises(ConnectionLost, match="1 calls were cut off"):
        await draining
    assert (client.state.name, slow.finished) == ("closed", [])
    await asyncio.gather(call, return_exceptions=True)


async def test_a_draining_client_refuses_a_caller_with_its_own_id_at_another_node(
    slow: Slow, gateway: FakeGateway, clients: Clients
) -> None:
    worker, caller = await clients.connect(client_id="worker"), await clients.connect()
    await worker.register("f", lambda _: 1)
    await worker.register("slow", slow)
    call = caller.start_call("slow", 1)
    await slow.has_begun.wait()
    draining = asyncio.ensure_future(worker.drain())
    await gateway.until(lambda: len(gateway.of(Unregister)) == 2)
    await worker.flush()
    for number, node in enumerate(("n1", "n2"), 101):
        gateway.sessions[0].send(Call(number, "f", source="worker", source_node=node))
    await gateway.until(lambda: len(gateway.of(Result)) == 2)
    assert {one.call: one.fault and one.fault.code for one in gateway.of(Result)} == {101: None, 102: "no_provider"}
    slow.go.set()
    await asyncio.gather(call, draining)


async def test_a_handler_may_drain_the_client(clients: Clients) -> None:
    client, peer = await clients.connect(), await clients.connect()
    done = asyncio.Event()

    async def stop() -> None:
        await client.drain()
        done.set()

    await client.register("stop", stop)
    call = peer.start_call("stop")
    await done.wait()
    call.cancel()


async def test_closing_lets_a_callback_finish_its_message_and_says_what_it_cuts_off(
    slow: Slow, clients: Clients, caplog: pytest.LogCaptureFixture
) -> None:
    client = await clients.connect()
    function = Slow()
    await client.subscribe("t", slow)
    await client.register("f", function)
    call = client.start_call("f", "a")
    await publish(client)
    await slow.has_begun.wait()
    await function.has_begun.wait()
    closing = asyncio.ensure_future(client.close())
    await client.flush()
    slow.go.set()
    await closing
    assert (slow.finished, function.finished) == ([0], [])
    assert "session.cut_off received_messages=3 open_calls=1 running_calls=1 " in caplog.text
    with pytest.raises(ConnectionLost):
        await call


async def test_closing_ends_the_task_of_a_handler_that_catches_its_cancellation(clients: Clients) -> None:
    client = await clients.connect()
    handler_tasks = asyncio.Queue()

    async def hang() -> None:
        handler_tasks.put_nowait(asyncio.current_task())
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()

    await client.register("hang", hang)
    call = client.start_call("hang")
    task = await handler_tasks.get()
    await client.close()
    with pytest.raises(ConnectionLost):
        await call
    assert task.done()


async def test_closing_does_not_interrupt_the_cleanup_of_a_job_whose_session_the_node_has_ended(
    gateway: FakeGateway, clients: Clients, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("majula.api.sdk.session.CLOSE_S", 0.0)
    gateway.answers[Call] = lambda _, fetch: [result_frame(fetch.call, *encode_value(fetched(1)))]
    job_tasks = asyncio.Queue()
    cleanup = Slow()

    async def handle(_: object) -> None:
        job_tasks.put_nowait(asyncio.current_task())
        try:
            await asyncio.Event().wait()
        finally:
            await cleanup("job")

    client = await clients.connect(token="mjl_old")
    subscription = await client.subscribe("t")
    await client.store("jobs").consume("workers", handle, concurrency=1)
    task = await job_tasks.get()
    revoke_old(gateway)
    with pytest.raises(Unauthorized):
        await subscription.receive()
    await client.close()
    cleanup.go.set()
    await asyncio.wait([task])
    assert cleanup.finished == ["job"]
