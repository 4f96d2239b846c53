"""Results wait at their provider, and so do the calls behind them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest

from majula.api.sdk import Client, answers
from majula.errors import LimitReached
from majula.wire.frames import encode_frame
from majula.wire.headers import NOT_BEGUN, Bye, Call, Cancel, Hold, Ping, Pong, Reconnect, Result, Unregister
from tests.unit.sdk.conftest import Clients
from tests.unit.sdk.gateway import FakeGateway

HELD, FREE = Hold("behind", "n1", 3_000), Hold("behind", "n1", 0)


class Scene:
    """A provider of `f`, whose results have 1 MB, and its gateway."""

    def __init__(self, gateway: FakeGateway, client: Client) -> None:
        self.gateway, self.client, self.session = gateway, client, gateway.sessions[0]
        self.begun = 0
        gateway.answers[Result] = lambda session, header: []

    def plain(self) -> bytes:
        self.begun += 1
        return bytes(1_000_000)

    async def awaited(self) -> bytes:
        return self.plain()

    def call(self, count: int, source: str = "behind", first: int = 1) -> None:
        calls = (Call(number, "f", 1, source=source) for number in range(first, first + count))
        self.session.transport.write(b"".join(encode_frame(call, b"\xc0") for call in calls))

    async def results(self, count: int) -> list[Result]:
        await self.gateway.until(lambda: len(self.gateway.of(Result)) >= count)
        return self.gateway.of(Result)

    async def settle(self) -> None:
        """The provider has read what was sent, and has had some turns."""
        for _ in range(8):
            await self.client.flush()


async def scene_of(clients: Clients, choose: Callable[[Scene], object] = lambda scene: scene.plain, **options: int) -> Scene:
    scene = Scene(clients.gateway, await clients.connect(**options))
    await scene.client.register("f", choose(scene))
    return scene


async def test_handlers_do_not_begin_while_the_gateway_does_not_read(clients: Clients) -> None:
    scene = await scene_of(clients, buffer_bytes=65_536)
    scene.gateway.answers[Pong] = lambda session, header: []
    scene.call(40)
    scene.session.send(Ping(7))
    await scene.gateway.until(lambda: bool(scene.gateway.of(Pong)))
    assert scene.begun < 20
    assert [result.fault for result in await scene.results(40)] == [None] * 40
    assert "disconnected" not in clients.names()


@pytest.mark.parametrize(("kind", "most"), [("plain", 6), ("awaited", 66)])
async def test_a_held_caller_delays_no_other(clients: Clients, kind: str, most: int) -> None:
    scene = await scene_of(clients, lambda scene: getattr(scene, kind), concurrency=100)
    scene.session.send(HELD)
    scene.call(500)
    scene.call(1, "other", 900)
    assert await scene.results(1) == [Result(900)]
    await scene.settle()
    assert scene.begun <= most
    for number in range(1, 500):
        scene.session.send(Cancel(number))
    scene.session.send(FREE)
    assert await scene.results(2) == [Result(900), Result(500)]


async def test_a_hold_ends_by_itself_and_each_kind_alone(clients: Clients, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(answers, "_CHECK_S", 0.001)
    scene = await scene_of(clients)
    for hold in (Hold("behind", "n1", 3_000, True), FREE):
        scene.session.send(hold)
    scene.call(1)
    await scene.settle()
    assert scene.gateway.of(Result) == []
    scene.session.send(Hold("behind", "n1", 1, True))
    await scene.results(1)


async def test_beyond_the_limit_a_caller_that_does_not_read_gets_true_codes(
    clients: Clients, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(answers, "LIMIT_BYTES", 2_500_000)
    monkeypatch.setattr(answers, "_STALLED_S", 0.0)
    scene = await scene_of(clients, lambda scene: scene.awaited)
    scene.session.send(HELD)
    scene.call(6)
    await scene.settle()
    scene.session.send(FREE)
    codes = [result.fault and result.fault.code for result in await scene.results(6)]
    assert codes == [None] * 2 + ["provider_lost"] * 4


@pytest.mark.parametrize("is_withdrawn", [False, True])
async def test_drain_answers_the_calls_that_had_not_begun(clients: Clients, is_withdrawn: bool) -> None:
    scene = await scene_of(clients)
    scene.session.send(HELD)
    scene.call(12)
    if is_withdrawn:
        await scene.client.unregister("f")
    draining = asyncio.create_task(scene.client.drain())
    await scene.gateway.until(lambda: bool(scene.gateway.of(Unregister)))
    await scene.settle()
    scene.session.send(FREE)
    await draining
    assert [result.fault for result in await scene.results(12)] == [None] * 12


async def test_close_writes_held_results_and_refuses_the_calls_that_had_not_begun(clients: Clients) -> None:
    scene = await scene_of(clients)
    scene.session.send(HELD)
    scene.call(12)
    await scene.settle()
    await scene.client.close()
    await scene.gateway.until(lambda: bool(scene.gateway.of(Bye)))
    faults = [result.fault and (result.fault.code, result.fault.type) for result in scene.gateway.of(Result)]
    assert faults == [None] * scene.begun + [("draining", NOT_BEGUN)] * (12 - scene.begun)


async def test_a_provider_leaves_its_gateway_after_the_last_result(clients: Clients) -> None:
    scene = await scene_of(clients)
    scene.call(20)
    scene.session.send(Reconnect())
    await scene.gateway.until(lambda: scene.gateway.connections == 2)
    assert [result.fault for result in await scene.results(20)] == [None] * 20


async def test_a_full_provider_marks_its_refusal(clients: Clients) -> None:
    scene = await scene_of(clients, lambda scene: asyncio.Event().wait, concurrency=1)
    scene.call(2)
    (result,) = await scene.results(1)
    assert (result.fault.code, result.fault.type) == ("overloaded", NOT_BEGUN)


async def test_awaited_calls_wait_for_open_ones_up_to_four_times_the_limit(clients: Clients) -> None:
    clients.gateway.limits["pending_calls"] = 2
    client = await clients.connect()
    await client.register("f", lambda: 1)
    results = await asyncio.gather(*(client.call("f") for _ in range(11)), return_exceptions=True)
    assert results[:10] == [1] * 10
    assert isinstance(results[10], LimitReached)


@pytest.mark.parametrize("kind", ["coroutine", "iterator"])
async def test_a_refusal_after_a_plain_function_has_run_is_not_marked(clients: Clients, kind: str) -> None:
    scene = await scene_of(clients, lambda scene: asyncio.Event().wait, concurrency=1)
    await scene.client.register("g", lambda: scene.awaited() if kind == "coroutine" else iter([1]))
    scene.call(1)
    scene.session.transport.write(encode_frame(Call(2, "g", 1, headers={"majula-stream": "open x"}), b"\xc0"))
    (result,) = await scene.results(1)
    assert (result.fault.code, result.fault.type) == ("overloaded", "")


async def test_calls_are_refused_when_the_waiting_ones_fill_the_limit(clients: Clients, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(answers, "LIMIT_BYTES", 10_000)
    scene = await scene_of(clients)
    scene.session.send(HELD)
    scene.call(20)
    await scene.settle()
    scene.session.send(FREE)
    faults = {result.fault and (result.fault.code, result.fault.type) for result in await scene.results(20)}
    assert faults == {None, ("overloaded", NOT_BEGUN)}


async def test_a_client_of_the_same_name_at_another_node_cannot_read_a_stream(clients: Clients) -> None:
    scene = await scene_of(clients, lambda scene: lambda: iter(range(100)))
    for number, (word, node) in enumerate([("open x", "a"), ("pull x", "b"), ("pull x", "a")], 1):
        call = Call(number, "f", 1, source="c", source_node=node, headers={"majula-stream": word})
        scene.session.transport.write(encode_frame(call, b"\xc0"))
        await scene.results(number)
    assert [result.fault and result.fault.code for result in await scene.results(3)] == [None, "provider_lost", None]


async def test_a_task_that_was_cancelled_before_gives_up_on_a_full_connection_without_an_error() -> None:
    waiting = answers.Answers(write=lambda frame: False, on_idle=lambda: None)
    waiting.begin = lambda header, *_: waiting.send(encode_frame(Result(header.call), bytes(8)))
    waiting.receive(Call(1, "f"), b"")

    async def cancelled_before() -> None:
        asyncio.current_task().cancel()
        with pytest.raises(asyncio.CancelledError):
            await asyncio.Event().wait()
        await waiting.close(0.0)

    await asyncio.create_task(cancelled_before())


async def test_each_of_many_callers_costs_as_much_as_one_when_the_limit_is_reached(clients: Clients, monkeypatch) -> None:
    looks = 0

    class Line(answers._Line):
        def __getattribute__(self, name):
            nonlocal looks
            looks += 1
            return super().__getattribute__(name)

    monkeypatch.setattr(answers, "_Line", Line)
    scene = await scene_of(clients, lambda scene: lambda: b"")
    waiting = scene.client._answers
    waiting._room_bytes = 0
    for number in range(1, 501):
        waiting.receive(Call(number, "f", 1, source=f"c{number}"), b"\xc0")
    monkeypatch.setattr(answers, "LIMIT_BYTES", 0)
    waiting.resume()
    assert looks < 500 * 20
