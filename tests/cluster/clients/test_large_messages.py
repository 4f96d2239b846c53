"""A message within `limits.message_bytes` arrives whole on every way. A larger one fails alone, with `too_large`."""

from __future__ import annotations

import asyncio
import json
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from io import BytesIO
from typing import Any

import aiohttp
import pytest
import pytest_asyncio

import majula
import majula.sync
from majula.errors import RemoteError, TooLarge
from majula.system.memory import VARIABLE
from majula.testing import Node
from majula.wire.sizes import SHARED_BYTES, STORE_ENVELOPE_BYTES
from tests.cluster.rigs.mesh_rig import PATIENT, MeshRig
from tests.cluster.rigs.pair import linked
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

MIB = 1 << 20
SMALL = 4_096
LARGE = 17 * MIB  # more than the queues between gateways and nodes hold
TRANSPORTS = ("native", "msgpack", "json", "http")
COMPACT = "processes: compact\n"
STORE = "stores: [{name: jobs, kind: queue}]\n"


def limit_of(size: int) -> str:
    return f"limits: {{message_bytes: {size}, retained_bytes: 128 MiB}}\n"


def payload_of(size: int) -> bytes:
    return (random.randbytes(4_099) * (size // 4_099 + 1))[:size]


def address_of(node: Node, transport: str, gateway: int = 0) -> tuple[str, dict[str, Any]]:
    if transport in ("native", "http"):
        return node.address(gateway) if transport == "native" else node.url(gateway), {}
    return node.url(gateway).replace("http", "ws"), {"encoding": transport}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh(tmp_path_factory) -> AsyncIterator[MeshRig]:
    """The node between `a` and `c` has a low limit."""
    more = {"*": COMPACT + PATIENT + "\n", "a": limit_of(LARGE) + STORE, "b": limit_of(SMALL), "c": limit_of(LARGE)}
    async with MeshRig(tmp_path_factory.mktemp("large"), [("b", "a"), ("c", "b")], more=more) as mesh:
        yield mesh


@pytest.fixture
def small(mesh: MeshRig) -> Node:
    return mesh.nodes["b"]


class Ends:
    """A sender and a receiver. Each way sends a small message, the payload and a small one at once, and checks what arrives."""

    def __init__(self, sender: majula.Client, receiver: majula.Client) -> None:
        self.sender, self.receiver = sender, receiver
        self.name = receiver.client_id.replace(".", "-")
        self.value: object = None
        self.arrived: asyncio.Queue[object] = asyncio.Queue()

    async def begin(self) -> None:
        async def on_message(message: majula.Message | majula.PrivateMessage) -> None:
            self.arrived.put_nowait(message.payload)

        await self.receiver.register(f"take_{self.name}", lambda value: value in (self.value, b"small"), sync=True)
        await self.receiver.register(f"give_{self.name}", lambda is_large: self.value if is_large else b"small", sync=True)
        await self.receiver.subscribe(self.name, on_message, sync=True)
        self.receiver.on_message(on_message)

    async def _between_small(self, send: Callable[[Any], Awaitable[object]], large: object, small: object) -> list[object]:
        outcomes = await asyncio.gather(send(small), send(large), send(small), return_exceptions=True)
        assert not [one for one in outcomes[::2] if isinstance(one, BaseException)]
        return list(outcomes)

    async def _call(self, function: str, large: object, small: object) -> object:
        async def send(one: object) -> object:
            return await self.sender.call(f"{function}_{self.name}", one, timeout_s=TIMEOUT_S)

        _, outcome, _ = await self._between_small(send, large, small)
        if isinstance(outcome, BaseException):
            raise outcome
        return outcome

    async def _deliver(self, send: Callable[[Any], Awaitable[object]], value: object) -> None:
        _, outcome, _ = await self._between_small(send, value, b"small")
        expected = [b"small", b"small"] if isinstance(outcome, BaseException) else [b"small", value, b"small"]
        async with asyncio.timeout(TIMEOUT_S):
            is_whole = [await self.arrived.get() for _ in expected] == expected
        assert is_whole
        if isinstance(outcome, BaseException):
            raise outcome

    async def argument(self, value: object) -> None:
        self.value = value
        assert await self._call("take", value, b"small") is True

    async def result(self, value: object) -> None:
        self.value = value
        is_whole = await self._call("give", True, False) == value
        assert is_whole

    async def publication(self, value: object) -> None:
        await self._deliver(lambda one: self.sender.publish(self.name, one), value)

    async def acknowledged(self, value: object) -> None:
        await self._deliver(lambda one: self.sender.publish(self.name, one, ack=True), value)

    async def private(self, value: object) -> None:
        await self._deliver(lambda one: self.sender.send(self.receiver.client_id, one), value)

    async def retained(self, value: object) -> None:
        await self.sender.publish("kept", value, retain=True, ack=True)
        async with await self.receiver.subscribe("kept", retained=True) as subscription:
            is_whole = (await subscription.receive(timeout_s=TIMEOUT_S)).payload == value
        await self.sender.publish("kept", b"", retain=True, ack=True)
        assert is_whole

    async def stored(self, value: object) -> None:
        await self.sender.store("jobs").append("job", value, timeout_s=TIMEOUT_S)
        store = self.receiver.store("jobs")
        fetched = await store.fetch("worker", wait_s=60, timeout_s=TIMEOUT_S)
        await store.settle("worker", fetched)
        is_whole = [message.payload for message in fetched] == [value]
        assert is_whole

    def ways(self) -> list[Callable[[object], Awaitable[None]]]:
        return [self.argument, self.result, self.publication, self.acknowledged, self.private]


@asynccontextmanager
async def ends_at(near: Node, far: Node, transport: str, gateway: int = 0) -> AsyncIterator[Ends]:
    """Neither client may lose its connection or a message meanwhile."""
    states: list[str] = []
    async with AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(majula.connect(address, on_state=lambda state: states.append(state.name), **options))
            for address, options in (address_of(near, transport), address_of(far, transport, gateway))
        ]
        ends = Ends(*clients)
        await ends.begin()
        yield ends
        assert set(states) <= {"connecting", "connected"}


async def check_limit(ends: Ends, limit: int) -> None:
    for way in (*ends.ways(), ends.retained):
        if way == ends.retained and limit > SHARED_BYTES and ends.sender.node_id != ends.receiver.node_id:
            with pytest.raises(TooLarge, match=str(SHARED_BYTES)):
                await way(payload_of(limit))
            await ends.sender.publish("kept", b"", retain=True, ack=True)
            await way(payload_of(SHARED_BYTES - 1_000))
        else:
            await way(payload_of(limit))
        with pytest.raises(TooLarge, match=str(limit)):
            await way(payload_of(limit + 1))
    await ends.stored(payload_of(limit))
    with pytest.raises(TooLarge, match=str(limit)):
        await ends.stored(payload_of(limit + STORE_ENVELOPE_BYTES))


def assert_undisturbed(*nodes: Node) -> None:
    """No link or role has ended. On a busy machine, a node may say for a moment that a role is slow."""
    passing = ("config.warning", "link.congested", "finding.started", "log.warning")
    events = [event for node in nodes for event in node.events if event["event"] not in passing]
    assert not [event for event in events if event.get("level") in ("warning", "error")]


async def test_a_message_of_the_default_limit_passes_every_transport_and_one_more_byte_fails_alone() -> None:
    async with Node(extra=COMPACT + STORE) as node:
        for transport in TRANSPORTS:
            async with ends_at(node, node, transport) as ends:
                await check_limit(ends, MIB)
                await ends.result("\x01" * (MIB - 5))  # six times as long as JSON
        assert_undisturbed(node)


@pytest.mark.parametrize("limit", [MIB, 4 * MIB, pytest.param(64 * MIB, marks=pytest.mark.long)])
async def test_a_message_of_the_limit_passes_the_smallest_budgets_to_and_from_a_large_node(limit: int) -> None:
    extra = f"processes: single\nlimits: {{message_bytes: {limit}, memory_bytes: 0}}\n{STORE}"
    tiny = Node(node_id="tiny", extra=extra, environment={VARIABLE: "256"})
    large = Node(node_id="large", extra=extra.removesuffix(STORE))
    async with linked(tiny, large):
        for sender, receiver, transport in ((tiny, large, "native"), (large, tiny, "json"), (tiny, tiny, "http")):
            async with ends_at(sender, receiver, transport) as ends:
                for way in ends.ways():
                    await way(payload_of(limit))


async def test_a_result_over_the_limit_is_too_large_and_still_the_remote_error_of_earlier_releases(small) -> None:
    for transport in ("native", "json"):
        async with ends_at(small, small, transport) as ends:
            with pytest.raises(RemoteError) as raised:
                await ends.result(payload_of(SMALL + 1))
            assert (raised.value.type, raised.value.code) == ("TooLarge", "too_large")


async def test_messages_larger_than_every_buffer_pass_between_small_ones(mesh) -> None:
    async with ends_at(mesh.nodes["a"], mesh.nodes["c"], "native") as ends:
        for way in ends.ways():
            await way(payload_of(LARGE))
        await ends.retained(payload_of(MIB))
    assert_undisturbed(*mesh.nodes.values())


@pytest.mark.parametrize("transport", ["json", "http"])
async def test_a_client_of_json_learns_a_limit_above_the_default(mesh, transport) -> None:
    async with ends_at(mesh.nodes["a"], mesh.nodes["a"], transport) as ends:
        await ends.argument(payload_of(2 * MIB))
        await ends.stored(payload_of(2 * MIB))


async def test_a_node_with_a_lower_limit_refuses_a_call_or_private_message_alone(mesh) -> None:
    async with ends_at(mesh.nodes["a"], mesh.nodes["b"], "native") as ends:
        for size in (SMALL + 1, 2 * MIB):
            for way in (ends.argument, ends.private):
                with pytest.raises(TooLarge, match="message_bytes"):
                    await way(payload_of(size))
        await ends.private(payload_of(SMALL))  # its run is over the limit
        await ends.publication(payload_of(2 * MIB))
    async with ends_at(mesh.nodes["b"], mesh.nodes["a"], "native") as ends:
        await ends.result(payload_of(LARGE))
    assert_undisturbed(*mesh.nodes.values())


async def test_acknowledged_publications_wait_for_room_in_the_buffer(mesh) -> None:
    async with majula.connect(mesh.nodes["a"].address(), buffer_bytes=MIB) as client:
        await asyncio.gather(*(client.publish("nobody", bytes(2 * MIB), ack=True) for _ in range(6)))


@pytest.mark.parametrize("transport", TRANSPORTS)
async def test_what_is_sent_before_the_connection_meets_the_limit_of_its_gateway(small, transport, caplog) -> None:
    address, options = address_of(small, transport)
    async with majula.connect(small.address()) as receiver:
        subscription, client = await receiver.subscribe("early"), majula.connect(address, **options)
        receiver.on_message(lambda message: None)
        for payload in (*[bytes(1_000)] * 10, bytes(MIB), b"last"):
            await client.publish("early", payload)
        connecting = asyncio.ensure_future(client)
        await asyncio.sleep(0)
        sent = [client.send_nowait(receiver.client_id, payload) for payload in (b"first", bytes(MIB), b"last")]
        with pytest.raises(TooLarge):
            await client.call("any", bytes(MIB))
        assert await asyncio.gather(*sent) == ["delivered", "too_large", "delivered"]
        assert [len((await subscription.receive(timeout_s=TIMEOUT_S)).data) for _ in range(11)] == [1_000] * 10 + [4]
        assert "code=too_large" in caplog.text
        await (await connecting).close()


async def test_a_message_over_the_default_limit_may_be_published_before_the_connection(mesh) -> None:
    async with majula.connect(mesh.nodes["a"].address()) as receiver:
        subscription, client = await receiver.subscribe("early"), majula.connect(mesh.nodes["a"].address())
        await client.publish("early", bytes(LARGE))
        async with client:
            assert len((await subscription.receive(timeout_s=TIMEOUT_S)).data) == LARGE


async def check_plain_http(node: Node, limit: int) -> None:
    """The payload is the JSON text, so a string of the limit has two characters less."""
    async with ends_at(node, node, "native") as ends, aiohttp.ClientSession(node.url()) as http:
        requests = {
            "calls": lambda text: {"function": f"take_{ends.name}", "arguments": text, "timeout_ms": 60_000},
            f"topics/{ends.name}/messages": lambda text: {"message": text},
            "messages": lambda text: {"client": ends.receiver.client_id, "message": text},
        }
        for path, body in requests.items():
            for size, status in ((limit, 200), (limit + 5, 413)):
                ends.value = "x" * (size - 2)
                data = BytesIO(json.dumps(body(ends.value)).encode())
                async with http.post(f"/majula/v1/{path}", data=data, headers={"Content-Type": "application/json"}) as response:
                    text = await response.text()
                assert response.status == status, text
                assert status == 200 or str(limit) in text
        is_whole = [await ends.arrived.get() for _ in range(2)] == ["x" * (limit - 2)] * 2
        assert is_whole
        for size, status in ((limit, 200), (limit + 1, 413)):
            ends.value = bytes(size)
            request = {"function": f"give_{ends.name}", "arguments": True, "timeout_ms": 60_000}
            async with http.post("/majula/v1/calls", json=request) as response:
                assert (response.status, len(await response.read()) > limit) == (status, status == 200)


def check_blocking_client(node: Node, transport: str, limit: int) -> None:
    address, options = address_of(node, transport)
    payload = payload_of(limit)
    with majula.sync.connect(address, **options) as client, client.subscribe("blocking") as subscription:
        client.register(f"echo_{transport}", lambda value: value, sync=True)
        client.publish("blocking", payload)
        arrived = [
            subscription.receive(timeout_s=TIMEOUT_S).data,
            client.call(f"echo_{transport}", payload, timeout_s=TIMEOUT_S),
        ]
        is_whole = arrived == [payload] * 2
        assert is_whole
        assert client.send(client.client_id, payload) == "delivered"
        with pytest.raises(TooLarge):
            client.publish("blocking", payload + b"!")


async def test_plain_http_has_the_same_limit(small) -> None:
    await check_plain_http(small, SMALL)


async def test_the_blocking_client_sends_a_message_larger_than_its_buffer(mesh) -> None:
    await asyncio.to_thread(check_blocking_client, mesh.nodes["a"], "native", LARGE)


@pytest.mark.long
@pytest.mark.parametrize("limit", [MIB, 64 * MIB])
async def test_the_largest_messages_pass_plain_http_and_the_blocking_client(limit):
    async with Node(extra=limit_of(limit)) as node:
        await check_plain_http(node, limit)
        for transport in TRANSPORTS:
            await asyncio.to_thread(check_blocking_client, node, transport, limit)
        assert_undisturbed(node)


@pytest.mark.long
@pytest.mark.parametrize("transport", TRANSPORTS)
@pytest.mark.parametrize("way", ["gateway", "gateways", "nodes", "three", "compact"])
@pytest.mark.parametrize("limit", [MIB, 20_000_000, 64 * MIB])
async def test_the_largest_messages_pass_every_way(tmp_path, limit, way, transport):
    more = {"*": limit_of(limit) + (COMPACT if way == "compact" else ""), "a": STORE}
    async with AsyncExitStack() as stack:
        if way.startswith("gateway"):
            nodes = [await stack.enter_async_context(Node(gateways=2, extra=limit_of(limit) + STORE))]
        else:
            dials = [("b", "a"), ("c", "b")] if way == "three" else [("b", "a")]
            mesh = await stack.enter_async_context(MeshRig(tmp_path, dials, more=more, is_encrypted=True))
            nodes = [mesh.nodes[name] for name in sorted(mesh.nodes)]
        async with ends_at(nodes[0], nodes[-1], transport, int(way == "gateways")) as ends:
            await check_limit(ends, limit)
        assert_undisturbed(*nodes)
