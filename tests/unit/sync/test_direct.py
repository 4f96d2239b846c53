"""The synchronous client publishes from the caller's thread, and keeps its rules."""

from __future__ import annotations

import asyncio
import itertools
import os
import ssl
import sys
import threading
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import pydantic
import pytest
import trustme

import majula
from majula.api.sdk import direct
from majula.errors import ConnectionLost, InvalidRequest, Overloaded
from majula.wire.headers import Call, Publish, Subscribe
from tests.unit.sdk.gateway import FakeGateway
from tests.waiting import TIMEOUT_S, block_until

LONG = os.urandom(1_000_000)
"""More than a local socket takes at once."""


@pytest.fixture
async def gateway(tmp_path: Path) -> AsyncIterator[FakeGateway]:
    fake = await FakeGateway(tmp_path / "g.sock").start()
    yield fake
    await fake.stop()


class Witness(dict[str, str]):
    """Headers that note which thread has read them last."""

    def __init__(self) -> None:
        super().__init__(key="value")
        self.reader: threading.Thread | None = None

    def items(self):
        self.reader = threading.current_thread()
        return super().items()


def is_direct(publish: Callable[..., None]) -> bool:
    headers = Witness()
    publish("witnessed", headers=headers)
    return headers.reader is threading.current_thread()


def connect(gateway: FakeGateway, **options) -> majula.sync.Client:
    """Return a client whose first publication, which always goes through the loop, is over."""
    client = majula.sync.connect(gateway.address, **options)
    client.publish("first")
    client.flush()
    return client


def topics(gateway: FakeGateway) -> list[str]:
    return [header.topic for header in gateway.of(Publish) if header.topic != "first"]


@contextmanager
def interrupted(place: int, handler: Callable[[], None]) -> Iterator[list[int]]:
    """Run a handler as a signal would, at one of the calls and returns of a direct write. The list is empty if it has not run."""
    places = itertools.count()
    ran: list[int] = []

    def on_event(frame, event: str, argument: object) -> None:
        if frame.f_code.co_filename == direct.__file__ and event in ("call", "c_return") and next(places) == place:
            ran.append(place)
            handler()

    sys.setprofile(on_event)
    try:
        yield ran
    finally:
        sys.setprofile(None)


@pytest.mark.parametrize("kind", ["local", "tcp", "tls"])
async def test_only_plain_connections_are_written_by_the_caller(tmp_path: Path, kind: str) -> None:
    gateway = FakeGateway(tmp_path / "g.sock")
    trust = None
    if kind == "tls":
        authority = trustme.CA()
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        authority.issue_cert("127.0.0.1").configure_cert(context)
        authority.cert_pem.write_to_path(tmp_path / "ca.pem")
        trust = majula.Trust(ca_file=str(tmp_path / "ca.pem"))
        await gateway.start_tcp(context)
    elif kind == "tcp":
        await gateway.start_tcp()
    else:
        await gateway.start()

    def program() -> list[bool]:
        with connect(gateway, trust=trust) as client:
            found = [is_direct(client.publish), is_direct(client.publish_nowait)]
            client.flush()
        with pytest.raises(ConnectionLost, match="closed"):
            client.publish("t")
        return found

    try:
        assert await asyncio.to_thread(program) == 2 * [kind != "tls"]
    finally:
        await gateway.stop()
    assert topics(gateway) == 2 * ["witnessed"]


async def test_publications_keep_their_place_among_other_frames(gateway: FakeGateway) -> None:
    def program() -> None:
        with connect(gateway) as client:
            for _ in range(20):
                client.start_call("a")
                client.start_call("b")
                client.publish("c")
                client.publish("d", ack=True)
                client.publish("e")
            client.subscribe("f")
            client.publish("g")
            client.flush()

    await asyncio.to_thread(program)
    frames = [header for header in gateway.heard if isinstance(header, Call | Publish | Subscribe)]
    assert "".join(header.function if isinstance(header, Call) else header.topic for header in frames[1:]) == 20 * "abcde" + "fg"
    assert all(header.request for header in gateway.of(Publish) if header.topic == "d")


@pytest.mark.slow
async def test_threads_and_a_callback_publish_at_once_and_each_in_order(gateway: FakeGateway) -> None:
    count = 300
    got: dict[str, list[int]] = {name: [] for name in ("a", "b", "c", "echo")}

    def program() -> None:
        with connect(gateway) as client, ThreadPoolExecutor(3) as pool:

            def publish(topic: str) -> None:
                for number in range(count):
                    client.publish(topic, [number, LONG[:300_000] if number % 100 == 50 else b""])

            for topic, numbers in got.items():
                client.subscribe(topic, lambda message, numbers=numbers: numbers.append(message.payload[0]))
            client.subscribe("a", lambda message: client.publish("echo", message.payload))
            list(pool.map(publish, "abc"))
            block_until(lambda: all(len(numbers) == count for numbers in got.values()), poll_s=0.01)
            assert client.statistics().published_messages == 4 * count + 1

    await asyncio.to_thread(program)
    assert all(numbers == list(range(count)) for numbers in got.values())


async def test_messages_from_a_time_without_connection_come_first(gateway: FakeGateway) -> None:
    states: list[str] = []
    client = await asyncio.to_thread(connect, gateway, on_state=lambda state: states.append(state.name))
    try:
        await gateway.stop()
        await asyncio.to_thread(block_until, lambda: "disconnected" in states, poll_s=0.01)
        await asyncio.to_thread(client.publish, "buffered")
        await gateway.start()
        await asyncio.to_thread(block_until, lambda: is_direct(client.publish), poll_s=0.01)
        await asyncio.to_thread(client.flush)
    finally:
        await asyncio.to_thread(client.close)
    assert topics(gateway)[:2] == ["buffered", "witnessed"]


async def test_gateway_that_stops_reading_fills_the_buffer_and_then_gets_all(gateway: FakeGateway) -> None:
    def fill() -> int:
        for count in range(100_000):
            try:
                client.publish_nowait(str(count), bytes(10_000))
            except Overloaded:
                return count
        pytest.fail("the client has no limit")

    client = await asyncio.to_thread(connect, gateway, buffer_bytes=100_000)
    try:
        gateway.sessions[0].transport.pause_reading()
        count = await asyncio.to_thread(fill)
        gateway.sessions[0].transport.resume_reading()
        await asyncio.to_thread(client.flush)
    finally:
        await asyncio.to_thread(client.close)
    assert topics(gateway) == [str(number) for number in range(count)]


class Readings(pydantic.BaseModel):
    values: Iterable[int]  # Pydantic makes it an iterator, which only one encoding can read


@pytest.mark.parametrize("method", ["publish", "publish_nowait"])
async def test_message_that_a_full_socket_refuses_keeps_its_payload(gateway: FakeGateway, method: str) -> None:
    count = 2_000  # more than a local socket takes
    got: list[object] = []

    def fill() -> None:
        for number in range(count):
            getattr(client, method)("t", Readings(values=[number]))

    client = await asyncio.to_thread(connect, gateway)
    try:
        await asyncio.to_thread(client.subscribe, "t", lambda message: got.append(message.payload))
        gateway.sessions[0].transport.pause_reading()
        await asyncio.to_thread(fill)
        gateway.sessions[0].transport.resume_reading()
        await asyncio.to_thread(block_until, lambda: len(got) == count, poll_s=0.01)
    finally:
        await asyncio.to_thread(client.close)
    assert got == [{"values": [number]} for number in range(count)]


@pytest.mark.parametrize("payload", [b"short", LONG], ids=["whole", "partial"])
@pytest.mark.parametrize("error", [None, KeyboardInterrupt, TimeoutError])
async def test_signal_handler_may_publish_or_raise_anywhere_in_a_publication(gateway: FakeGateway, payload: bytes, error) -> None:
    def program() -> None:
        with connect(gateway) as client, client.subscribe("t") as messages:

            def handler() -> None:
                if error is not None:
                    raise error
                client.publish("of the handler")
                client.flush(timeout_s=TIMEOUT_S)

            for place in itertools.count():
                has_returned = False
                with interrupted(place, handler) as ran, suppress(KeyboardInterrupt, TimeoutError):
                    client.publish("t", payload)
                    has_returned = True
                if not ran:
                    break
                assert has_returned == (error is None)
                client.publish("t", b"next")
                got = [message.data for message in itertools.takewhile(lambda message: message.data != b"next", messages)]
                assert got == [payload] or (got == [] and not has_returned)
            client.flush()
            assert place > 5
            assert client.statistics().published_messages == len(gateway.of(Publish))

    await asyncio.to_thread(program)
    assert gateway.connections == 1


async def test_code_that_runs_in_the_loop_may_not_publish(gateway: FakeGateway) -> None:
    def program() -> None:
        with majula.sync.connect(gateway.address) as client:  # its first publication goes through the loop

            class Publishing(dict[str, str]):
                def items(self):
                    client.publish("inner")
                    return super().items()

            with pytest.raises(InvalidRequest, match="its own event loop"):
                client.publish("outer", headers=Publishing(key="value"))

    await asyncio.to_thread(program)


async def test_message_does_not_overtake_one_whose_wait_was_interrupted(gateway: FakeGateway) -> None:
    def interrupt_wait(frame, event: str, argument: object) -> None:
        if event == "return" and frame.f_code.co_name == "call_soon" and frame.f_back.f_code.co_name == "wait":
            raise KeyboardInterrupt

    def program() -> None:
        with connect(gateway) as client:
            sys.setprofile(interrupt_wait)
            with pytest.raises(KeyboardInterrupt):
                client.publish("interrupted", ack=True)
            assert [is_direct(client.publish), is_direct(client.publish)] == [False, True]

    await asyncio.to_thread(program)
