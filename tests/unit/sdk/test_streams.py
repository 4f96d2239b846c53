"""Streamed results through a real switch in this process: both clients, server-sent events, and a reader that speaks JSON."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import itertools
import json
import threading
from collections.abc import AsyncIterator
from contextvars import ContextVar

import aiohttp
import pytest

import majula
from majula.api.http.streams import _Events
from majula.api.sdk import streams
from majula.api.streams import Part, read_parts
from majula.api.sync.streams import items_from_thread
from majula.errors import (
    Cancelled,
    ConnectionLost,
    DeadlineExceeded,
    InvalidRequest,
    LimitReached,
    MajulaError,
    NoProvider,
    Overloaded,
    ProviderLost,
    RemoteError,
)
from majula.wire.headers import JSON
from majula.wire.values import Encoded
from tests.local_gateway import counted_calls, serve_http

MIB = 1 << 20


@pytest.fixture(autouse=True)
def watched() -> None:
    """Generators here block on purpose."""


class Rig:
    def __init__(self, served, stack):
        self.served, self.stack = served, stack
        self.address = served.url.replace("http:", "ws:")
        self.made, self.closed = 0, asyncio.Event()

    async def connect(self, **options):
        return await self.stack.enter_async_context(majula.connect(self.address, **options))

    async def connect_sync(self, **options):
        client = await asyncio.to_thread(majula.sync.connect, self.address, **options)
        self.stack.push_async_callback(asyncio.to_thread, client.close)
        return client

    async def endless(self, size: int = 0):
        try:
            for number in itertools.count(1):
                self.made = number
                yield bytes(size) if size else number
        finally:
            self.closed.set()

    async def waits(self):
        try:
            yield "first"
            await asyncio.Event().wait()
        finally:
            self.closed.set()

    @contextlib.asynccontextmanager
    async def events(self, function, **more):
        body, accept = {"function": function, **more}, {"Accept": "text/event-stream"}
        async with (
            aiohttp.ClientSession() as http,
            http.post(f"{self.served.url}/majula/v1/calls", json=body, headers=accept) as answer,
        ):
            yield answer


async def count(to: int, fail: bool = False):
    for number in range(to):
        yield number
    if fail:
        raise ValueError("no more")


@pytest.fixture
async def rig() -> AsyncIterator[Rig]:
    async with serve_http() as served, contextlib.AsyncExitStack() as stack:
        made = Rig(served, stack)
        made.provider, made.caller = await made.connect(client_id="provider"), await made.connect(client_id="caller")
        for function in (count, made.endless, made.waits):
            await made.provider.register(function.__name__, function)
        yield made


async def read(stream):
    """The items, and the error after them."""
    items = []
    try:
        async for item in stream:
            items.append(item)  # noqa: PERF401
    except MajulaError as error:
        return items, error
    return items, None


def parsed(text):
    """Name and data of each event."""
    blocks = [dict(line.split(": ", 1) for line in block.splitlines()) for block in text.split("\n\n")]
    return [(block.get("event", ""), json.loads(block["data"])) for block in blocks if "data" in block]


@pytest.mark.parametrize("to", [0, 1, 17, 5_000])
async def test_all_items_come_in_order_and_no_call_of_the_stream_fails(rig, to):
    assert await read(rig.caller.stream("count", {"to": to})) == (list(range(to)), None)
    assert counted_calls(rig.served.gateway.switch)[1] == {}
    await rig.provider.flush()
    assert (rig.provider.statistics().running_calls, rig.caller.statistics().open_calls) == (0, 0)


@pytest.mark.parametrize("options", [{"encoding": "json"}, {"codec": "json"}, {"http": True}])
async def test_items_are_the_same_on_every_transport(rig, options):
    values = [None, b"\xff", {"stream": "x", "items": [], "more": False}, [b"a", 1.5], "é"]
    if options.pop("http", False):
        rig.address = rig.served.url
    provider, caller = await rig.connect(**options), await rig.connect(**options)
    await provider.register("values", lambda: iter(values))
    assert await read(caller.stream("values")) == (values, None)


@pytest.mark.parametrize("to", [0, 3, 3_000])
async def test_an_error_comes_after_the_items_before_it(rig, to):
    items, error = await read(rig.caller.stream("count", {"to": to, "fail": True}))
    assert items == list(range(to)) and isinstance(error, RemoteError) and error.type == "ValueError"
    assert counted_calls(rig.served.gateway.switch)[1] == {"remote_error": 1}


async def test_an_item_may_have_all_of_message_bytes_and_a_larger_one_fails_after_the_others(rig):
    sizes = [MIB, 1, 200_000, 200_000, 300_000, 0, MIB]
    await rig.provider.register("sized", lambda: (bytes(size) for size in (*sizes, MIB + 1)))
    items, error = await read(rig.caller.stream("sized"))
    assert list(map(len, items)) == sizes and error.code == "too_large" and str(MIB) in error.message


async def test_an_item_is_sent_as_it_was_when_it_was_yielded(rig):
    def reused():
        buffer = bytearray(1)
        for buffer[0] in range(200):
            yield buffer

    await rig.provider.register("here", reused)
    await asyncio.to_thread((await rig.connect_sync()).register, "thread", reused)
    for name in ("here", "thread"):
        assert await read(rig.caller.stream(name)) == ([bytes([number]) for number in range(200)], None)


async def test_the_first_item_comes_while_the_generator_waits_and_leaving_the_loop_closes_it(rig):
    async for item in rig.caller.stream("waits"):
        assert item == "first" and not rig.closed.is_set()
        break
    await rig.closed.wait()


@pytest.mark.parametrize(("size", "ahead"), [(0, 3 * streams.FIRST_ITEMS + 1), (100_000, 6), (MIB, 3)])
async def test_a_reader_that_stands_still_stops_the_generator(rig, size, ahead):
    stream = rig.caller.stream("endless", size)
    await anext(stream)
    assert await read(rig.caller.stream("count", {"to": 3_000})) == (list(range(3_000)), None)  # many turns of the loop
    assert rig.made <= ahead
    await stream.aclose()
    await rig.closed.wait()


@pytest.mark.parametrize("function", ["waits", "endless"])
async def test_the_deadline_closes_the_generator_also_if_the_reader_does_not_ask(rig, function):
    stream = rig.caller.stream(function, timeout_s=100)
    await anext(stream)
    await rig.caller.flush()
    gateway = rig.served.gateway
    gateway.switch.calls.on_timer(gateway.loop.time() + 101)
    gateway.wake()
    await rig.closed.wait()
    assert isinstance((await read(stream))[1], DeadlineExceeded)


async def test_a_lost_caller_closes_a_generator_that_waits_for_it(rig):
    stream = rig.caller.stream("endless")
    await anext(stream)
    await rig.caller.close()
    await rig.closed.wait()
    assert isinstance((await read(stream))[1], ConnectionLost)


async def test_a_stream_whose_provider_is_lost_never_looks_complete_and_does_not_go_on_at_its_successor(rig):
    stream = rig.caller.stream("endless")
    await anext(stream)
    await rig.provider.close()
    await (await rig.connect(client_id="provider")).register("endless", count)
    items, error = await read(stream)
    assert items == list(range(2, len(items) + 2)) and isinstance(error, ProviderLost)


async def test_a_provider_that_loses_its_connection_closes_its_generators(rig):
    stream = rig.caller.stream("waits")
    await anext(stream)
    rig.provider._writer.abort("cut by the test")
    await rig.closed.wait()


async def test_a_stream_that_nobody_holds_is_closed(rig, monkeypatch):
    monkeypatch.setattr(streams, "HOLD_S", 0.0)
    await rig.caller.call("waits", headers={"majula-stream": "open x"})
    await rig.closed.wait()
    with pytest.raises(ProviderLost):
        await rig.caller.call("waits", headers={"majula-stream": "pull x"})


async def test_a_held_stream_outlasts_the_time_for_holding_it(rig):
    stream = rig.caller.stream("waits")
    await anext(stream)
    await rig.caller.call("count", {"to": 0}, headers={"majula-stream": "open behind"})
    (held,) = [one for key, one in rig.provider._provider._streams._streams.items() if key[2] == "waits"]
    assert held._unheld.cancelled()


async def test_only_its_caller_reads_a_stream_and_only_by_its_function(rig):
    await rig.caller.call("endless", headers={"majula-stream": "open x"})
    for client, function in ((await rig.connect(), "endless"), (rig.caller, "count")):
        for verb in ("pull", "hold"):
            with pytest.raises(ProviderLost):
                await client.call(function, headers={"majula-stream": f"{verb} x"})
    assert (await rig.caller.call("endless", headers={"majula-stream": "pull x"}))["items"][0] == 2


@pytest.mark.parametrize("word", ["", "open", "close x", "open " + "x" * 65, "open x"])
async def test_a_malformed_or_repeated_opening_is_refused(rig, word):
    await rig.caller.call("waits", headers={"majula-stream": "open x"})
    with pytest.raises(InvalidRequest):
        await rig.caller.call("waits", headers={"majula-stream": word})


async def test_call_says_how_to_read_a_generator_and_stream_reads_an_ordinary_function(rig):
    with pytest.raises(InvalidRequest, match=r"client\.stream"):
        await rig.caller.call("endless")
    assert rig.made == 0
    await rig.provider.register("plain", lambda: [majula.current_call().headers])
    assert await read(rig.caller.stream("plain", headers={"a": "b"})) == ([[{"a": "b"}]], None)


async def test_a_generator_knows_the_deadline_of_the_whole_stream(rig):
    def left():
        yield majula.current_call().remaining_s

    await rig.provider.register("left", left)
    (left_s,), _ = await read(rig.caller.stream("left", first_timeout_s=100))
    assert left_s > 100


async def test_items_are_converted_and_an_unfit_one_fails_after_the_others(rig):
    @dataclasses.dataclass
    class Word:
        text: str

    await rig.provider.register("words", lambda: iter([Word("a"), Word("b"), Word("c"), 7, Word("d")]))
    items, error = await read(rig.caller.stream("words", type=Word))
    assert items == [Word("a"), Word("b"), Word("c")] and error.type == "ValidationError"


async def test_a_stream_counts_as_one_running_call(rig):
    provider = await rig.connect(concurrency=1)
    await provider.register("one", rig.endless)
    stream = rig.caller.stream("one")
    await anext(stream)
    with pytest.raises(Overloaded):
        await anext(rig.caller.stream("one"))
    assert [await anext(stream) for _ in range(100)] == list(range(2, 102))


async def test_a_loop_that_was_left_has_freed_its_place_for_the_next_stream(rig):
    await (await rig.connect(concurrency=1)).register("one", rig.endless)
    for _ in range(20):
        async for _item in rig.caller.stream("one"):
            break


async def test_a_stream_whose_provider_left_after_the_first_item_does_not_claim_that_nothing_ran(rig, monkeypatch):
    start = rig.caller._caller.start

    def elsewhere(*arguments, provider, **options):
        return start(*arguments, provider=provider and "gone", **options)

    monkeypatch.setattr(rig.caller._caller, "start", elsewhere)
    items, error = await read(rig.caller.stream("endless"))
    assert (items, type(error)) == ([1], ProviderLost)


async def test_streams_leave_room_for_their_pulls_among_the_open_calls_of_their_caller(rig):
    rig.caller._caller._open.limit = 4
    streams = [rig.caller.stream("endless") for _ in range(3)]
    assert [await anext(stream) for stream in streams] == [1, 1, 1]
    assert isinstance((await read(streams[2]))[1], LimitReached)
    assert [await anext(streams[0]) for _ in range(100)] == list(range(2, 102))


async def test_a_provider_that_drains_finishes_its_streams_and_begins_none(rig):
    stream = rig.caller.stream("count", {"to": 5_000})
    await anext(stream)
    await rig.provider.unregister("count")
    draining = asyncio.create_task(rig.provider.drain())
    assert isinstance((await read(rig.caller.stream("count", {"to": 1})))[1], NoProvider)
    assert await read(stream) == (list(range(1, 5_000)), None)
    await draining


async def test_a_drain_finishes_the_stream_of_a_handler_that_has_not_returned_its_iterator_yet(rig):
    begun, go = asyncio.Event(), asyncio.Event()

    async def rows():
        begun.set()
        await go.wait()
        return count(100)

    await rig.provider.register("rows", rows)
    reading = asyncio.create_task(read(rig.caller.stream("rows")))
    await begun.wait()
    await rig.provider.unregister("rows")
    draining = asyncio.create_task(rig.provider.drain())
    go.set()
    assert await reading == (list(range(100)), None)
    await draining


async def test_no_stream_begins_while_its_function_is_being_unregistered(rig, monkeypatch):
    request, go = rig.provider._request, asyncio.Event()

    async def under_way(*arguments):
        await go.wait()
        return await request(*arguments)

    await rig.provider.register("rows", lambda: count(100))
    monkeypatch.setattr(rig.provider, "_request", under_way)
    leaving = asyncio.create_task(rig.provider.unregister("rows"))
    with pytest.raises(NoProvider):
        await anext(rig.caller.stream("rows"))
    go.set()
    await leaving


async def test_an_unregistered_function_leaves_the_list_after_its_last_stream(rig):
    stream = rig.caller.stream("waits")
    await anext(stream)
    await rig.provider.unregister("waits")
    await stream.aclose()
    while await rig.caller.services(function="waits"):
        pass  # each turn is a question and its answer


async def test_a_pull_that_a_full_queue_refuses_is_repeated(rig, monkeypatch):
    start, refusals = rig.caller._caller.start, itertools.cycle([False, True, True, False, False, True, False])

    def refusing(*arguments, **options):
        if next(refusals) and not options["headers"]["majula-stream"].startswith("open"):
            raise Overloaded(retry_after_s=0.001)
        return start(*arguments, **options)

    monkeypatch.setattr(rig.caller._caller, "start", refusing)
    assert await read(rig.caller.stream("count", {"to": 3_000})) == (list(range(3_000)), None)


async def test_a_hold_that_a_full_queue_refuses_is_repeated_while_no_item_comes(rig, monkeypatch):
    start, holds, repeated = rig.caller._caller.start, itertools.count(), asyncio.Event()

    def refusing(*arguments, **options):
        if options["headers"]["majula-stream"].startswith("hold"):
            if next(holds) < 2:
                raise Overloaded(retry_after_s=0.001)
            repeated.set()
        return start(*arguments, **options)

    monkeypatch.setattr(rig.caller._caller, "start", refusing)
    stream = rig.caller.stream("waits")
    await anext(stream)
    await repeated.wait()


user = ContextVar("user", default="nobody")


def plain_user():
    before = user.get()
    user.set("admin")
    return before


async def async_user():
    before = plain_user()
    await asyncio.sleep(0)
    assert user.get() == "admin"
    return before


def generated_user():
    yield plain_user()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("handler", "is_sync"),
    [
        (plain_user, False),
        (async_user, False),
        (lambda: async_user(), False),
        (generated_user, False),
        (plain_user, True),
        (generated_user, True),
    ],
)
async def test_each_call_begins_in_the_context_in_which_its_function_was_offered(rig, handler, is_sync):
    provider = await (rig.connect_sync(threads=1) if is_sync else rig.connect())
    user.set("service")
    await (asyncio.to_thread(provider.register, "user", handler) if is_sync else provider.register("user", handler))
    assert [await read(rig.caller.stream("user")) for _ in range(3)] == [(["service"], None)] * 3


async def test_a_synchronous_generator_keeps_its_thread_takes_none_of_the_callbacks_and_is_closed(rig):
    threads, closed = set(), threading.Event()

    def rows():
        try:
            for number in itertools.count():
                threads.add(threading.get_ident())
                yield number
        finally:
            threads.add(threading.get_ident())
            closed.set()

    def reading(client):
        client.register("rows", rows)
        client.register("plain", lambda: "answered")
        for number in client.stream("rows"):
            if number == 3_000:
                assert client.call("plain") == "answered"
                break
        closed.wait()

    await asyncio.to_thread(reading, await rig.connect_sync(threads=1))
    assert len(threads) == 1


async def test_a_stream_passes_the_calls_of_its_caller_that_wait_for_threads(rig):
    provider, go = await rig.connect_sync(threads=1), threading.Event()
    await asyncio.to_thread(provider.register, "rows", lambda: iter(range(2_000)))
    await asyncio.to_thread(provider.register, "blocks", lambda: go.wait())
    stream = rig.caller.stream("rows")
    await anext(stream)
    calls = [rig.caller.start_call("blocks", timeout_s=60) for _ in range(100)]
    try:
        assert await read(stream) == (list(range(1, 2_000)), None)
    finally:
        go.set()
    assert await asyncio.gather(*calls) == [True] * 100


async def test_a_synchronous_generator_delivers_its_first_item_while_it_blocks_and_its_error_last(rig):
    go = threading.Event()

    def slow():
        yield 1
        go.wait()
        yield 2
        raise SystemExit(3)

    await asyncio.to_thread((await rig.connect_sync()).register, "slow", slow)
    stream = rig.caller.stream("slow")
    assert await anext(stream) == 1
    go.set()
    items, error = await read(stream)
    assert (items, error.type) == ([2], "SystemExit")


async def test_a_synchronous_generator_waits_for_its_reader():
    taken = 0

    def ahead():
        for number in range(50):
            assert number - taken <= 2
            yield bytes(streams.BATCH_BYTES)

    async for _ in items_from_thread(ahead):
        taken += 1


async def test_the_gateway_reads_no_further_part_before_the_events_are_taken():
    async def parts():
        for _ in range(10):
            yield Part(Encoded(JSON, b"1"), False)

    events = _Events(b"")
    reading = asyncio.create_task(events.read(parts()))
    await events.news.wait()
    assert events.take() == b"data: 1\n\n"
    reading.cancel()


async def test_events_have_each_item_as_json_and_then_the_end(rig):
    await rig.provider.register("values", lambda: iter(["a\n\ndata: b", None, b"\xff", {"n": 1}, bytes(300_000)]))
    async with rig.events("values") as answer:
        *items, large, end = parsed(await answer.text())
    assert [data for _, data in items] == ["a\n\ndata: b", None, {"base64": "/w=="}, {"n": 1}]
    assert (len(large[1]["base64"]), end) == (400_000, ("end", {}))


async def test_an_error_is_a_status_before_the_first_event_and_an_event_after_it(rig):
    async with rig.events("count", arguments={"to": "many"}) as answer:
        assert (answer.status, (await answer.json())["code"]) == (400, "invalid_request")
    async with rig.events("count", arguments={"to": 2_000, "fail": True}) as answer:
        *items, (name, error) = parsed(await answer.text())
    assert (items, name, error["code"]) == ([("", number) for number in range(2_000)], "error", "remote_error")


@pytest.mark.parametrize("rest", [b'"items":[1],"more":1', b'"items":["\\ud83d"],"more":true'])
async def test_a_malformed_first_batch_is_an_error_and_not_the_result_of_an_ordinary_function(rig, monkeypatch, rest):
    def answer(header, *_):
        id = header.headers["majula-stream"].split()[1].encode()
        rig.provider._provider.send_result(header.call, JSON, b'{"stream":"%b",%b}' % (id, rest))

    monkeypatch.setattr(rig.provider._answers, "begin", answer)
    items, error = await read(rig.caller.stream("count"))
    assert items == [] and isinstance(error, RemoteError)
    async with rig.events("count") as events:
        assert (await events.json())["code"] == "remote_error"


async def test_the_timeout_of_a_request_for_events_is_for_the_whole_stream_and_an_hour_without_one(rig):
    await rig.provider.register("left", lambda: (majula.current_call().remaining_s for _ in range(1)))
    for more, (least, most) in (({}, (3_000, 3_600)), ({"timeout_ms": 10_000}, (0, 10))):
        async with rig.events("left", **more) as answer:
            assert least < round(parsed(await answer.text())[0][1], 6) <= most


async def test_a_reader_of_events_that_leaves_closes_the_generator(rig):
    async with rig.events("waits") as answer:
        await answer.content.readuntil(b'data: "first"')
    await rig.closed.wait()


async def test_events_end_with_an_error_when_the_gateway_stops(rig):
    async with rig.events("waits") as answer:
        await answer.content.readuntil(b'data: "first"\n\n')
        await rig.served.transport.drain(0.0)
        ((name, error),) = parsed(await answer.text())
    assert (name, error["code"]) == ("error", "draining")


async def test_a_program_with_json_packages_reads_a_stream(rig):
    url = f"{rig.served.url}/majula/ws/reader"
    async with aiohttp.ClientSession() as http, http.ws_connect(url, protocols=["majula.v1.json"]) as socket:

        async def ask(word, number, **more):
            await socket.send_json(
                {"method": "RPC", "fun": "count", "invokeid": number, "headers": {"majula-stream": word}, **more}
            )

        await ask("open s", 1, args={"to": 40})
        batch = (await socket.receive_json())["result"]
        items, named = batch["items"], {"provider": batch["provider"], "node": batch["node"]}
        while batch["more"]:
            await ask("pull s", 2, **named)
            batch = (await socket.receive_json())["result"]
            items += batch["items"]
    assert items == list(range(40))


@pytest.mark.parametrize("expired", ["hold", "pull"])
async def test_stream_ends_by_its_deadline_although_the_provider_then_cancels_its_other_call(expired):
    def start(header, _timeout_s, _first):
        verb, stream, *_ = header.split()
        call = asyncio.Future()
        if verb == "open":
            call.set_result(Encoded(JSON, json.dumps({"stream": stream, "items": [1], "more": True}).encode()))
        else:
            error = DeadlineExceeded("late") if verb == expired else Cancelled("the stream was closed")
            call.get_loop().call_soon(call.set_exception, error)
        return call

    parts = read_parts(start, timeout_s=600, first_timeout_s=600)
    await anext(parts)
    with pytest.raises(DeadlineExceeded):
        await anext(parts)
