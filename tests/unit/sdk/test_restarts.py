"""Calls around the restart of a gateway."""

import asyncio

import aiohttp
import pytest

import majula
from majula.api.sdk import calls
from majula.api.sdk.retries import Expectations
from majula.errors import ConnectionLost, Draining, NoProvider
from majula.wire.calls import AWAY, STREAM
from majula.wire.headers import Call, Fault, Reconnect, Register, Result
from tests.local_gateway import serve_http
from tests.unit.sdk.handlers import Slow
from tests.waiting import TIMEOUT_S

RETRIED = {"idempotent": True, "retry": majula.Retry(), "timeout_s": TIMEOUT_S}


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    monkeypatch.setattr(calls, "SETTLING_S", TIMEOUT_S)


async def reconnect(clients):
    before = clients.names().count("connected")
    clients.gateway.cut()
    await clients.gateway.until(lambda: clients.names().count("connected") > before)


async def tried(gateway, times):
    await gateway.until(lambda: len(gateway.of(Call)) >= times)
    return gateway.of(Call)[-1]


async def answer(gateway, *faults):
    """Answer each of the next calls by one of these faults; None: by a result."""
    gateway.mute = True
    for times, fault in enumerate(faults, len(gateway.of(Call)) + 1):
        call = await tried(gateway, times)
        gateway.sessions[0].send(Result(call.call, 0, fault), b"" if fault else b"result")


@pytest.mark.parametrize("size", [1, 200_000])
async def test_calls_wait_for_their_provider_after_a_reconnection_and_run_once(gateway, clients, size):
    caller, runs = await clients.connect(), []
    await reconnect(clients)
    started = [caller.start_call("f", letter * size, timeout_s=TIMEOUT_S) for letter in "abc"]
    await tried(gateway, 6)
    await (await clients.connect()).register("f", lambda text: runs.append(text[0]))
    await asyncio.gather(*started)
    assert runs == ["a", "b", "c"]


@pytest.mark.parametrize("options", [{}, RETRIED])
async def test_unknown_function_fails_at_once_at_other_times(gateway, clients, monkeypatch, options):
    caller = await clients.connect()
    monkeypatch.setattr(calls, "SETTLING_S", 0)
    for times in (1, 2):
        with pytest.raises(NoProvider):
            await caller.call("f", **options)
        assert len(gateway.of(Call)) == times
        await reconnect(clients)


@pytest.mark.parametrize(("function", "timeout_s"), [("@nats.door", TIMEOUT_S), ("f", 0.4)])
async def test_call_to_nats_and_one_near_its_deadline_do_not_wait(gateway, clients, function, timeout_s):
    caller = await clients.connect()
    await reconnect(clients)
    with pytest.raises(NoProvider):
        await caller.call(function, timeout_s=timeout_s)
    assert len(gateway.of(Call)) == 1


async def test_only_as_many_calls_wait_for_their_provider_as_may_be_open(gateway, clients, monkeypatch):
    monkeypatch.setattr(calls, "SWEEP_S", TIMEOUT_S)
    gateway.limits["pending_calls"] = 2
    caller = await clients.connect()
    await reconnect(clients)
    waiting = [caller.start_call("f", timeout_s=3600) for _ in range(2)]
    await caller.flush()
    further = caller.start_call("f", timeout_s=3600)
    await caller.flush()
    assert [call.cancel() for call in (*waiting, further)] == [True, True, False]
    assert isinstance(further.exception(), NoProvider)


async def test_error_of_an_open_stream_does_not_say_that_its_function_has_not_run(gateway, clients):
    reader, worker = await clients.connect(), await clients.connect()
    await offer_pages(worker, Slow(), 1)
    reading = asyncio.ensure_future(read_pages(reader))
    pull = await tried(gateway, 3)
    gateway.sessions[0].send(Result(pull.call, 0, Fault("draining", "", AWAY)))
    with pytest.raises(Draining) as raised:
        await reading
    assert "is_away" not in raised.value.detail


async def test_open_stream_does_not_wait_for_its_provider(gateway, clients):
    caller = await clients.connect()
    await reconnect(clients)
    with pytest.raises(NoProvider):
        await caller.call("f", headers={STREAM: "pull x"})
    assert len(gateway.of(Call)) == 1


@pytest.mark.parametrize("fault", [Fault("unavailable"), Fault("provider_lost"), Fault("remote_error", "", AWAY)])
async def test_call_that_may_have_run_is_not_sent_again(gateway, clients, fault):
    caller = await clients.connect()
    await reconnect(clients)
    with pytest.raises(majula.MajulaError) as raised:
        await asyncio.gather(answer(gateway, fault), caller.call("f"))
    assert (raised.value.code, len(gateway.of(Call))) == (fault.code, 1)


async def test_call_that_was_cancelled_without_a_connection_delays_no_later_one(gateway):
    is_back = asyncio.Event()

    def changed(state):
        if state.name == "disconnected":
            caller.start_call("g", timeout_s=3600).cancel()
        elif state.name == "connected":
            is_back.set()

    async with majula.connect(gateway.address, on_state=changed) as caller, asyncio.timeout(TIMEOUT_S):
        is_back.clear()
        gateway.cut()
        await is_back.wait()
        await asyncio.gather(answer(gateway, Fault("no_provider"), None), caller.call("f"))


async def test_call_that_was_sent_again_is_cancelled_and_a_waiting_one_ends_with_its_client(gateway, clients):
    caller, slow = await clients.connect(), Slow()
    await reconnect(clients)
    call, other = (caller.start_call(name, 1, timeout_s=TIMEOUT_S) for name in "fg")
    await tried(gateway, 2)
    worker = await clients.connect()
    await worker.register("f", slow)
    await slow.has_begun.wait()
    call.cancel()
    await worker.drain()
    await caller.close()
    with pytest.raises(ConnectionLost):
        await other
    assert slow.finished == []


async def test_call_that_crosses_the_notice_of_a_stop_goes_to_the_next_gateway(gateway, clients):
    caller = await clients.connect()
    await caller.register("f", lambda: 1)
    gateway.mute = True
    call = caller.start_call("f")
    sent = await tried(gateway, 1)
    gateway.mute = False
    gateway.sessions[0].send(Reconnect())
    gateway.sessions[0].send(Result(sent.call, 0, Fault("draining", "", AWAY)))
    assert await call == 1


async def test_task_of_a_handler_does_not_call_at_a_stopping_gateway_that_would_refuse_it(gateway, clients):
    worker, slow, started = await clients.connect(), Slow(), []

    async def work():
        await slow(0)
        started.append(worker.start_call("f"))

    await worker.register("f", lambda: 1)
    await worker.register("work", work)
    call = worker.start_call("work")
    await slow.has_begun.wait()
    gateway.sessions[0].send(Reconnect())  # without `stay`, as from 0.3.0
    await worker.flush()
    slow.go.set()
    await call
    assert (await started[0], clients.names().count("connected")) == (1, 2)


async def test_provider_that_knows_another_gateway_does_not_stay(gateway, tmp_path):
    async with majula.connect([gateway.address, f"unix:{tmp_path}/other.sock"]) as worker:
        await worker.register("f", lambda: 1)
        gateway.sessions[0].send(Reconnect(stay=True))
        await gateway.until(lambda: len(gateway.of(Register)) == 2)


async def test_only_retry_waits_for_a_function_that_is_away_and_keeps_its_attempts(gateway, clients):
    caller = await clients.connect()
    away, lost = Fault("no_provider", "", AWAY), Fault("provider_lost")
    _, result = await asyncio.gather(answer(gateway, lost, away, away, away, lost, None), caller.call("f", **RETRIED))
    assert result == b"result"
    for options in ({}, {"type": int}, RETRIED | {"timeout_s": 0.1}):
        with pytest.raises(NoProvider):
            await asyncio.gather(answer(gateway, away), caller.call("f", **options))


async def test_retry_does_not_wait_for_a_bridge_that_is_away(gateway, clients):
    caller = await clients.connect()
    with pytest.raises(NoProvider):
        await asyncio.gather(answer(gateway, Fault("no_provider", "", AWAY)), caller.call("@nats.door", **RETRIED))


def test_function_is_expected_for_half_a_minute_after_the_session():
    expectations = Expectations()
    expectations.answered("f")
    expectations.session_ended(0)
    assert [expectations.is_away("f", NoProvider(""), now) for now in (29, 31)] == [True, False]


async def test_retry_waits_for_a_function_that_went_away_with_its_own_gateway(gateway, clients, monkeypatch):
    monkeypatch.setattr(calls, "SETTLING_S", 0)
    caller, missing = await clients.connect(), Fault("no_provider")
    await asyncio.gather(answer(gateway, None), caller.call("f", **RETRIED))
    gateway.mute = False
    await reconnect(clients)
    await asyncio.gather(answer(gateway, missing, missing, missing, None), caller.call("f", **RETRIED))
    with pytest.raises(NoProvider):  # it was back, so now it is withdrawn
        await asyncio.gather(answer(gateway, missing), caller.call("f", **RETRIED))


# --- at a gateway that drains


class Stopping:
    def __init__(self, served, clients):
        self.served, self.clients = served, clients

    async def drain(self, seconds=2 * TIMEOUT_S):
        """Return when all clients know of it."""
        gateway = self.served.gateway
        gateway.switch.drain(gateway.loop.time(), deadline=gateway.loop.time() + seconds)
        for connection in list(self.served.transport.connections):
            connection.drain(self.served.gateway.loop.time())
        gateway.wake()
        await asyncio.gather(*(client.flush() for client in self.clients), return_exceptions=True)


@pytest.fixture(params=["msgpack", "json"])
async def stopping(request):
    async with serve_http() as served:
        clients = [await majula.connect(f"ws://127.0.0.1:{served.port}", encoding=request.param) for _ in range(3)]
        yield Stopping(served, clients)
        await asyncio.gather(*(client.close() for client in clients))


async def test_running_handler_calls_another_worker_of_its_stopping_gateway(stopping):
    (web, orders, prices), slow = stopping.clients, Slow()

    async def order():
        await slow(0)
        return await orders.call("price")

    await orders.register("order", order)
    await prices.register("price", lambda: 7)
    call = web.start_call("order")
    await slow.has_begun.wait()
    await stopping.drain()
    slow.go.set()
    assert await call == 7


async def offer_pages(worker, slow, pause_at):
    async def pages():
        for page in range(100):
            yield await slow(page) if page == pause_at else page

    await worker.register("pages", pages)


async def read_pages(reader):
    return [page async for page in reader.stream("pages")]


@pytest.mark.parametrize("pause_at", [0, 50])
async def test_stream_is_read_to_its_end_at_a_stopping_gateway(stopping, pause_at):
    (reader, worker, _), slow = stopping.clients, Slow()
    await offer_pages(worker, slow, pause_at)
    reading = asyncio.ensure_future(read_pages(reader))
    await slow.has_begun.wait()
    await stopping.drain()
    slow.go.set()
    assert await reading == list(range(100))


async def test_stream_that_outlasts_its_part_of_the_drain_raises(stopping):
    (reader, worker, _), slow = stopping.clients, Slow()
    await offer_pages(worker, slow, 50)
    reading = asyncio.ensure_future(read_pages(reader))
    await slow.has_begun.wait()
    await stopping.drain(0)
    with pytest.raises(Draining):
        await reading


async def test_stream_by_http_is_read_to_its_end_at_a_stopping_gateway(stopping):
    slow = Slow()
    await offer_pages(stopping.clients[0], slow, 50)
    request = {"json": {"function": "pages"}, "headers": {"Accept": "text/event-stream"}}
    async with aiohttp.request("POST", f"{stopping.served.url}/majula/v1/calls", **request) as response:
        await stopping.drain()
        slow.go.set()
        assert (await response.text()).endswith("data: 99\n\nevent: end\ndata: {}\n\n")
