"""`run_until_stopped` in this process, whose main thread raises the signals. Whole programs: tests/unit/sync/test_programs.py."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Iterator

import pytest

import majula
from majula.errors import Cancelled, ConnectionLost, DeadlineExceeded, Unauthorized
from majula.wire.frames import encode_frame
from majula.wire.headers import Error, Hello, Unregister
from tests.unit.sdk.conftest import Clients
from tests.unit.sdk.gateway import FakeGateway

SIGNALS = (signal.SIGTERM, signal.SIGINT)


@pytest.fixture(autouse=True)
def former() -> Iterator[list[int]]:
    """The signals that have reached the program's own handlers."""
    heard: list[int] = []
    before = [signal.signal(number, lambda number, _: heard.append(number)) for number in SIGNALS]
    yield heard
    for number, handler in zip(SIGNALS, before, strict=True):
        signal.signal(number, handler)


class Worker:
    """A client that waits in `run_until_stopped`, with one call that runs until `go_on` is set."""

    async def start(self, clients: Clients, name: str = "work", **options: float) -> Worker:
        self.client, self.go_on, begun = await clients.connect(), asyncio.Event(), asyncio.Event()

        async def work() -> str:
            begun.set()
            await self.go_on.wait()
            return "done"

        await self.client.register(name, work)
        self.running = asyncio.create_task(self.client.run_until_stopped(**options))
        self.call = (await clients.connect()).start_call(name)
        await begun.wait()
        return self


@pytest.mark.parametrize("number", SIGNALS)
async def test_a_signal_drains_and_the_former_handlers_come_back(
    clients: Clients, gateway: FakeGateway, former: list[int], number: int
) -> None:
    worker = await Worker().start(clients)
    signal.raise_signal(number)
    await gateway.until(lambda: bool(gateway.of(Unregister)))
    worker.go_on.set()
    await worker.running
    assert (await worker.call, worker.client.state.name, former) == ("done", "closed", [])
    for one in SIGNALS:
        signal.raise_signal(one)
    assert former == list(SIGNALS)


async def test_a_second_signal_cuts_off_and_a_third_needs_no_event_loop(clients: Clients, former: list[int]) -> None:
    worker = await Worker().start(clients)
    for _ in range(3):
        signal.raise_signal(signal.SIGTERM)
    assert former == [signal.SIGTERM]
    with pytest.raises(Cancelled, match="second signal"):
        await worker.running
    assert worker.client.state.name == "closed"
    worker.call.cancel()


async def test_a_drain_that_cuts_something_off_is_an_error(clients: Clients) -> None:
    worker = await Worker().start(clients, timeout_s=0.01)
    signal.raise_signal(signal.SIGTERM)
    with pytest.raises(DeadlineExceeded):
        await worker.running
    worker.call.cancel()


async def test_a_drain_whose_calls_end_with_the_connection_is_an_error(clients: Clients, gateway: FakeGateway) -> None:
    worker = await Worker().start(clients)
    signal.raise_signal(signal.SIGTERM)
    await gateway.until(lambda: bool(gateway.of(Unregister)))
    gateway.cut()
    with pytest.raises(ConnectionLost, match="1 calls were cut off"):
        await worker.running
    await asyncio.gather(worker.call, return_exceptions=True)


async def test_one_signal_drains_all_clients_and_the_last_restores_the_handlers(clients: Clients, former: list[int]) -> None:
    quick, slow = await Worker().start(clients, "quick"), await Worker().start(clients, "slow")
    signal.raise_signal(signal.SIGTERM)
    quick.go_on.set()
    await quick.running
    signal.raise_signal(signal.SIGTERM)
    with pytest.raises(Cancelled):
        await slow.running
    assert (await quick.call, former) == ("done", [])
    slow.call.cancel()


async def test_a_refusal_for_good_is_raised_also_if_it_came_before(clients: Clients, gateway: FakeGateway) -> None:
    client = await clients.connect()
    running = asyncio.create_task(client.run_until_stopped())
    gateway.answers[Hello] = lambda *_: [encode_frame(Error(0, "unauthorized", "revoked", {}, "HELLO"))]
    gateway.cut()
    with pytest.raises(Unauthorized, match="revoked"):
        await running
    with pytest.raises(Unauthorized, match="revoked"):
        await client.run_until_stopped()


async def test_it_outlasts_a_lost_node_and_stops_without_one(clients: Clients, gateway: FakeGateway) -> None:
    client = await clients.connect()
    await client.register("f", print)
    await client.subscribe("t", print)
    running = asyncio.create_task(client.run_until_stopped())
    await gateway.stop()
    await gateway.until(lambda: "disconnected" in clients.names())
    assert not running.done()
    signal.raise_signal(signal.SIGTERM)
    await running


async def test_it_returns_when_a_function_drains_its_own_client(clients: Clients) -> None:
    client = await clients.connect()
    await client.register("stop", lambda: client.drain())
    call = (await clients.connect()).start_call("stop")
    await client.run_until_stopped()
    call.cancel()


async def test_cancelling_it_restores_the_handlers_and_leaves_the_client_open(clients: Clients, former: list[int]) -> None:
    worker = await Worker().start(clients)
    worker.running.cancel()
    await asyncio.wait([worker.running])
    signal.raise_signal(signal.SIGTERM)
    worker.go_on.set()
    assert (await worker.call, former) == ("done", [signal.SIGTERM])


async def test_a_client_that_was_never_connected_says_so(gateway: FakeGateway) -> None:
    with pytest.raises(ConnectionLost, match="not connected"):
        await majula.connect(gateway.address).run_until_stopped()


async def test_another_thread_hears_the_signal_that_the_main_thread_catches(clients: Clients, gateway: FakeGateway) -> None:
    other = await asyncio.to_thread(majula.sync.connect, gateway.address)
    waiting = asyncio.create_task(asyncio.to_thread(other.run_until_stopped))
    worker = await Worker().start(clients)
    signal.raise_signal(signal.SIGTERM)
    await waiting
    worker.go_on.set()
    await worker.running
    assert (await worker.call, other.state.name) == ("done", "closed")


async def test_another_thread_alone_leaves_the_signals_and_waits_until_the_client_is_closed(
    gateway: FakeGateway, former: list[int]
) -> None:
    client = await asyncio.to_thread(majula.sync.connect, gateway.address)
    waiting = asyncio.create_task(asyncio.to_thread(client.run_until_stopped))
    await asyncio.to_thread(client.flush)
    signal.raise_signal(signal.SIGTERM)
    await asyncio.to_thread(client.flush)
    assert (waiting.done(), former) == (False, [signal.SIGTERM])
    await asyncio.to_thread(client.close)
    await waiting
