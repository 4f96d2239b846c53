"""Each message is handled in a fresh copy of the context in which the program subscribed."""

from __future__ import annotations

import asyncio
import queue
from contextvars import Context, ContextVar
from dataclasses import dataclass

import pytest

import majula
import majula.sync
from majula.errors import InvalidRequest

user = ContextVar("user", default="nobody")


def look_and_set(seen):
    """A callback of each kind, by name, that notes the user and then changes it."""

    def plain(*_):
        seen.put_nowait(user.get())
        user.set("admin")

    async def never_waits(*_):
        plain()

    async def waits(*_):
        found = user.get()
        token = user.set("guest")
        await asyncio.sleep(0)
        seen.put_nowait(found if user.get() == "guest" else "forgotten")
        user.reset(token)
        user.set("admin")

    def leaves_awaitable(*_):
        found = user.get()
        token = user.set("guest")

        async def rest():
            await asyncio.sleep(0)
            user.reset(token)  # raises in any other context
            seen.put_nowait(found)
            user.set("admin")

        return rest()

    return {one.__name__: one for one in (plain, never_waits, waits, leaves_awaitable)}


each_kind = pytest.mark.parametrize("kind", list(look_and_set(None)))


async def three(seen):
    async with asyncio.timeout(30):
        return [await seen.get() for _ in range(3)]


async def publish_three(client):
    user.set("publisher")
    for number in range(3):
        await client.publish("t", {"number": number})


@each_kind
async def test_a_callback_sees_the_variables_of_its_subscription_and_none_of_the_message_before(clients, kind):
    client, seen = await clients.connect(), asyncio.Queue()
    user.set("subscriber")
    await client.subscribe("t", look_and_set(seen)[kind])
    await publish_three(client)
    assert await three(seen) == ["subscriber"] * 3


@each_kind
async def test_the_same_holds_if_the_program_had_set_no_variable(clients, kind):
    client, seen = await clients.connect(), asyncio.Queue()
    await asyncio.create_task(client.subscribe("t", look_and_set(seen)[kind]), context=Context())
    await publish_three(client)
    assert await three(seen) == ["nobody"] * 3


@each_kind
async def test_private_messages_have_a_context_each_also_those_that_waited(clients, kind):
    client, seen = await clients.connect(client_id="a"), asyncio.Queue()
    await client.send("a", 1)
    user.set("receiver")
    client.on_message(look_and_set(seen)[kind])
    assert user.get() == "receiver"
    user.set("sender")
    await client.send("a", 2)
    await client.send("a", 3)
    assert await three(seen) == ["receiver"] * 3


async def test_the_code_of_a_type_has_a_context_for_each_message(clients):
    client, seen = await clients.connect(), asyncio.Queue()

    @dataclass
    class Checked:
        number: int
        __post_init__ = look_and_set(seen)["plain"]

    user.set("subscriber")
    await client.subscribe("t", type=Checked)
    await publish_three(client)
    assert await three(seen) == ["subscriber"] * 3


@pytest.mark.parametrize("kind", ["plain", "returns_awaitable"])
async def test_on_error_has_a_context_for_each_message(clients, kind):
    client, seen = await clients.connect(), asyncio.Queue()
    callbacks = look_and_set(seen)
    user.set("subscriber")
    await client.subscribe("t", type=int, on_error=callbacks.get(kind, lambda *_: callbacks["waits"]()))
    await publish_three(client)
    assert await three(seen) == ["subscriber"] * 3


async def test_on_error_sees_what_the_callback_has_set_for_that_message(clients):
    client, seen = await clients.connect(), asyncio.Queue()

    async def fail(message):
        user.set(message.payload["number"])
        await asyncio.sleep(0)
        raise ValueError

    await client.subscribe("t", fail, on_error=lambda *_: seen.put_nowait(user.get()))
    await publish_three(client)
    assert await three(seen) == [0, 1, 2]


async def test_a_subscription_that_a_handler_makes_is_no_part_of_its_call(clients):
    client, errors = await clients.connect(), asyncio.Queue()

    async def watch():
        await client.subscribe("t", lambda _: majula.current_call(), on_error=lambda _, error: errors.put_nowait(type(error)))

    await client.register("watch", watch)
    await client.call("watch")
    await publish_three(client)
    assert await three(errors) == [InvalidRequest] * 3


@pytest.mark.parametrize("where", ["subscription", "on_error", "private"])
async def test_threads_of_the_synchronous_client_have_a_context_for_each_message(gateway, where):
    def program():
        seen = queue.Queue()
        callback = look_and_set(seen)["plain"]
        with majula.sync.connect(gateway.address, client_id="a", threads=1) as client:
            user.set("subscriber")
            client.on_message(callback)
            client.subscribe("subscription", callback)
            client.subscribe("on_error", type=str, on_error=callback)
            user.set("sender")
            for number in range(3):
                client.send("a", number) if where == "private" else client.publish(where, number)
            return [seen.get(timeout=30) for _ in range(3)]

    assert await asyncio.to_thread(program) == ["subscriber"] * 3
