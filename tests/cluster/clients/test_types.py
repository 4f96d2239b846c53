"""Models, arrays and refusals between two real nodes, by every transport and both clients: one mesh for all."""

from __future__ import annotations

import asyncio
import functools
import logging
from collections.abc import AsyncIterator
from dataclasses import dataclass

import aiohttp
import numpy as np
import pydantic
import pytest
import pytest_asyncio
from numpy.typing import NDArray
from pydantic import BaseModel, Field, field_serializer

import majula
from majula.errors import InvalidRequest, RemoteError
from majula.testing import Mesh

pytestmark = pytest.mark.asyncio(loop_scope="module")

WAYS = ("native", "websocket", "json", "http", "json codec")
DATA = {"left": [1, None]}


class Order(BaseModel):
    number: int = Field(gt=0)
    blob: bytes = b"\xff"
    card: str = "*"

    @field_serializer("card", when_used="json")
    def mask(self, card: str) -> str:
        return "*"


ORDER = Order(number=1, card="1234")
ARRAY = np.array([1, np.nan], np.float32)
BOTH = tuple[Order, NDArray[np.float32]]


def is_both(value: BOTH) -> bool:
    return value[0] == Order(number=1) and value[1].tobytes() == ARRAY.tobytes()


async def quote(order: Order, weights: NDArray[np.float32]) -> BOTH:
    return order, weights


async def orders() -> AsyncIterator[BOTH]:
    yield ORDER, ARRAY


async def refuse() -> None:
    raise majula.CallRefused("out of stock", DATA)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh() -> AsyncIterator[Mesh]:
    async with Mesh(["a", "b"], extra="processes: compact") as started:
        client = await started.connect("a")
        await client.change_config(change={"stores": [{"name": "jobs"}]}, revision=(await client.config()).revision)
        await client.raft("keys").create(["a"])
        provider = await started.connect("b", client_id="shop")
        await provider.register("quote", quote)
        await provider.register("refuse", refuse, sync=True)
        yield started


def attached(mesh: Mesh, name: str, way: str) -> majula.Client:
    node = mesh.nodes[name]
    address = {"websocket": node.url().replace("http", "ws"), "json": node.url().replace("http", "ws"), "http": node.url()}
    encoding = "json" if way == "json" else "msgpack"
    return majula.connect(address.get(way, node.address()), encoding=encoding, codec="json" if way == "json codec" else "msgpack")


@pytest.mark.parametrize("way", WAYS)
async def test_calls_carry_models_arrays_and_the_data_of_refusals(mesh: Mesh, way: str) -> None:
    async with attached(mesh, "a", way) as caller, attached(mesh, "b", way) as provider:
        await provider.register(f"quote {way}", quote)
        await provider.register(f"refuse {way}", refuse, sync=True)
        assert is_both(await caller.call(f"quote {way}", {"order": ORDER, "weights": ARRAY}, type=BOTH))
        await provider.register(f"orders {way}", orders, sync=True)
        assert [is_both(item) async for item in caller.stream(f"orders {way}", type=BOTH)] == [True]
        with pytest.raises(InvalidRequest, match="greater than 0") as raised:
            await caller.call(f"quote {way}", {"order": {"number": 0}, "weights": []})
        assert raised.value.data == [
            {"type": "greater_than", "loc": ["order", "number"], "msg": "Input should be greater than 0"}
        ]
        with pytest.raises(InvalidRequest, match="out of stock") as raised:
            await caller.call(f"refuse {way}")
        assert raised.value.data == DATA


@pytest.mark.parametrize("way", WAYS)
async def test_topics_messages_stores_and_keys_carry_models_and_arrays(mesh: Mesh, way: str) -> None:
    sent = (ORDER, ARRAY)
    async with attached(mesh, "a", way) as client:
        subscription = await client.subscribe("orders", type=BOTH)
        await client.publish("orders", sent)
        assert is_both((await subscription.receive()).payload)

        await client.send(client.client_id, sent)
        assert is_both((await anext(client.messages())).payload_as(BOTH))

        store = client.store("jobs")
        await store.append("orders", sent)
        (stored,) = await store.fetch("worker", wait_s=10)
        await store.settle("worker", [stored])
        assert is_both(stored.payload_as(BOTH))

        group = client.raft("keys")
        await group.put("order", sent)
        assert is_both((await group.get("order", type=BOTH)).value)
        assert is_both((await anext(group.scan("order", type=BOTH))).value)
        assert is_both((await anext(group.watch("order", type=BOTH))).value)
        assert (await group.get("missing", type=Order)).value is None
        with pytest.raises(InvalidRequest, match="key 'order'"):
            await group.get("order", type=Order)


async def test_keys_stores_and_broadcasts_carry_a_dataclass_of_pydantic_in_its_json_form(mesh: Mesh) -> None:
    @pydantic.dataclasses.dataclass
    class Card:
        number: str

        @field_serializer("number", when_used="json")
        def mask(self, number: str) -> str:
            return "*"

    async with attached(mesh, "a", "native") as client, attached(mesh, "a", "native") as other:
        for ttl in ({}, {"ttl_s": 60}):
            await client.raft("keys").put("card", Card("1234"), **ttl)
            assert (await client.raft("keys").get("card")).value == {"number": "*"}
        store = client.store("jobs")
        await store.append("cards", Card("1234"))
        (stored,) = await store.fetch("worker", wait_s=10)
        await store.settle("worker", [stored])
        assert stored.payload == {"number": "*"}
        await client.broadcast(Card("1234"))
        assert (await anext(other.messages())).payload == {"number": "*"}


async def test_a_caller_by_http_sends_lists_and_gets_the_data_of_a_refusal(mesh: Mesh) -> None:
    async with aiohttp.ClientSession(mesh.nodes["a"].url()) as http:
        arguments = {"order": {"number": 1, "blob": "/g==", "card": "*"}, "weights": [0]}
        response = await http.post("/majula/v1/calls", json={"function": "quote", "arguments": arguments})
        assert (await response.json())["result"] == [arguments["order"], {"dtype": "<f4", "shape": [1], "data": "AAAAAA=="}]

        refusal = {"error": "out of stock", "code": "invalid_request", "detail": {"data": DATA}}
        response = await http.post("/majula/v1/calls", json={"function": "refuse"})
        assert (response.status, await response.json()) == (400, refusal)
        response = await http.post("/majula/v1/calls", json={"function": "refuse", "wait": False})
        response = await http.get(response.headers["Location"], params={"wait_s": 10})
        assert (await response.json())["error"] == refusal
        response = await http.post("/majula/rpc", json={"fun": "refuse", "target_node": "b", "provider": "shop"})
        assert (await response.json())["data"] == DATA


async def test_an_escaped_error_is_a_remote_error_and_its_traceback_is_logged(mesh: Mesh, caplog) -> None:
    client = await mesh.connect("a")

    async def relay() -> None:
        await client.call("refuse")

    await client.register("relay", relay)
    with pytest.raises(RemoteError) as raised:
        await client.call("relay")
    assert raised.value.type == "InvalidRequest"
    (record,) = [record for record in caplog.records if record.levelno >= logging.lastResort.level]
    assert record.exc_info[0] is InvalidRequest


@pytest.mark.parametrize("data", [object(), "x" * 70_000], ids=["no JSON", "too large"])
async def test_a_refusal_whose_data_cannot_be_sent_keeps_its_message(mesh: Mesh, data: object, caplog) -> None:
    def fail() -> None:
        raise majula.CallRefused("no", data)

    client = await mesh.connect("a")
    await client.register("fail", fail)
    with pytest.raises(InvalidRequest, match="no") as raised:
        await client.call("fail")
    assert raised.value.data is None
    assert "refusal.data_dropped function=fail" in caplog.text


async def test_the_synchronous_client_checks_partials_and_local_classes(mesh: Mesh) -> None:
    def program() -> None:
        @dataclass
        class Line:
            order: Order

        def take(database: str, line: Line) -> Order:
            if line.order.number > 1:
                raise majula.CallRefused(database, DATA)
            return line.order

        with majula.sync.connect(mesh.nodes["a"].address()) as client:
            client.rpc(functools.partial(take, database="full"))
            assert client.call("take", Line(ORDER), type=Order) == Order(number=1)
            with pytest.raises(InvalidRequest, match="full") as raised:
                client.call("take", Line(Order(number=2)))
            assert raised.value.data == DATA
            client.raft("keys").put("sync", ORDER)
            assert [line.value for line in client.raft("keys").scan("sync", type=Order)] == [Order(number=1)]

    await asyncio.to_thread(program)
