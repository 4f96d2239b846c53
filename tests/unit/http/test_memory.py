"""What the HTTP port refuses, holds and frees when memory is short."""

import asyncio
import gzip
import json

import aiohttp
import pytest

from majula.errors import Overloaded
from majula.shedding import LARGE_BODY_BYTES, PROVIDER_TIMEOUT_S
from tests.local_gateway import RawWebSocket, body_of, client_frame, request, serve_http, status_of
from tests.unit.http.clients import HttpClient, package
from tests.waiting import until

MESSAGES = "/majula/v1/topics/t/messages"
LARGE = json.dumps({"message": "x" * 900_000}).encode()
JSON = {"Content-Type": "application/json"}
SHORTAGE = Overloaded("the node is short of memory", reason="memory")


@pytest.fixture
async def served():
    async with serve_http() as served:
        served.shedding = served.gateway.switch.load.shedding
        served.shedding.mark_bytes = 1_000
        yield served


@pytest.fixture
async def web(served):
    async with aiohttp.ClientSession(served.url) as web:
        yield web


def holdings(served, *, in_kernel_too=False):
    return [*served.gateway.session_holdings.holdings(), *served.transport.holdings(in_kernel_too=in_kernel_too)]


def cut_off(served, holding):
    holding.cut_off(SHORTAGE, served.gateway.loop.time())


async def in_chunks(body):
    for at in range(0, len(body), 10_000):
        yield body[at : at + 10_000]


def as_form():
    return aiohttp.FormData({"message": "x" * 900_000}, default_to_multipart=True)


@pytest.mark.parametrize(
    "make",
    [
        pytest.param(lambda: {"data": LARGE, "headers": JSON}, id="plain"),
        pytest.param(lambda: {"data": in_chunks(LARGE), "headers": JSON}, id="chunked"),
        pytest.param(lambda: {"data": gzip.compress(LARGE), "headers": JSON | {"Content-Encoding": "gzip"}}, id="gzip"),
        pytest.param(lambda: {"data": as_form()}, id="multipart"),
        pytest.param(lambda: {"data": LARGE, "params": {"raw": "true"}}, id="raw"),
    ],
)
async def test_large_body_is_refused_near_the_mark_and_taken_below_it(served, web, make):
    served.shedding.used_bytes = 800
    async with web.post(MESSAGES, **make()) as refusal:
        assert (refusal.status, refusal.headers["Retry-After"]) == (503, "2")
        assert "short of memory" in (await refusal.json())["error"]
    served.shedding.used_bytes = 799
    async with web.post(MESSAGES, **make()) as answer:
        assert answer.ok
    assert (served.shedding.requests, served.shedding.body_bytes) == (1, 0)


async def test_small_requests_results_and_verdicts_go_on_above_the_mark(served, web):
    served.shedding.used_bytes = 1_050
    async with web.post(MESSAGES, data=bytes(LARGE_BODY_BYTES), params={"raw": "true"}) as answer:
        assert answer.ok
    provider = await HttpClient.open(web)
    await provider.send({"method": "RPC_RESULT", "invoke_id": 1, "result": "x" * 900_000})
    async with web.post("/majula/v1/stores/jobs/settle", json={"consumer": "c", "receipts": ["r" * 200] * 500}) as answer:
        assert "memory" not in await answer.text()
    assert served.shedding.requests == 0


async def begin_upload(served):
    reader, writer = await asyncio.open_connection("127.0.0.1", served.port)
    writer.write(request("POST", MESSAGES, "Content-Type: application/json", body=LARGE)[:-1])
    await until(lambda: served.shedding.body_bytes == len(LARGE) - 1)
    return reader, writer


async def test_body_under_way_is_refused_when_memory_runs_out(served):
    reader, writer = await begin_upload(served)
    served.shedding.used_bytes = 900
    writer.write(LARGE[-1:])
    assert status_of(await reader.read()) == 503
    writer.close()


async def test_stalled_upload_holds_its_body_and_is_told_why_it_is_ended(served):
    reader, writer = await begin_upload(served)
    (holding,) = holdings(served)
    assert holding.held_bytes == holding.progress == len(LARGE) - 1
    cut_off(served, holding)
    answer = await reader.read()
    assert (status_of(answer), body_of(answer)["error"]) == (503, SHORTAGE.message)
    await until(lambda: served.shedding.body_bytes == 0)
    assert (holdings(served), served.shedding.requests) == ([], 1)
    writer.close()


async def open_page(served, *packages):
    page = await RawWebSocket.open(served.port, protocols="majula.v1.json")
    for one in ({"method": "REGISTER_CLIENT", "args": {"client_id": "page"}}, *packages):
        page.send_json({"id": 1, **one})
        assert (await page.receive_json())["method"] == "ACK"
    return page


async def stall(served, web, writer):
    """Publish to a subscriber that does not read, until both its outbox and its connection hold messages."""

    async def publish():
        async with web.post(MESSAGES, data=LARGE, headers=JSON):
            return holdings(served)

    writer.transport.pause_reading()
    return await until(publish, lambda found: len(found) == 2)


async def open_subscriber(served, surface):
    if surface == "websocket":
        page = await open_page(served, {"method": "SUBSCRIBE", "topic": "t"})
        return page.reader, page.writer
    reader, writer = await asyncio.open_connection("127.0.0.1", served.port)
    writer.write(request("GET", MESSAGES))
    await reader.readuntil(b"subscribed")
    return reader, writer


@pytest.mark.parametrize("surface", ["websocket", "events"])
async def test_subscriber_that_reads_again_after_the_end_of_its_session_learns_why(served, web, surface):
    reader, writer = await open_subscriber(served, surface)
    of_outbox, _ = await stall(served, web, writer)
    cut_off(served, of_outbox)
    assert of_outbox.owner.outbox.bytes < 1_000 and served.gateway.switch.egress.dropped_messages > 0
    writer.transport.resume_reading()
    assert SHORTAGE.message.encode() in await reader.read()
    writer.close()


@pytest.mark.parametrize("surface", ["websocket", "events"])
@pytest.mark.parametrize("ended", [(0, 1), (1, 0), (1,)], ids=str)
async def test_stalled_subscriber_is_reset_and_counted(served, web, surface, ended):
    reader, writer = await open_subscriber(served, surface)
    found = await stall(served, web, writer)
    assert holdings(served, in_kernel_too=True)[1].held_bytes > found[1].held_bytes
    for at in ended:
        cut_off(served, found[at])
    await until(lambda: not served.gateway.switch.sessions and not holdings(served))
    writer.transport.resume_reading()
    with pytest.raises(ConnectionResetError):
        await reader.read()
    assert served.shedding.connections == 1 and served.shedding.sessions == (surface == "websocket" or 0 in ended)


@pytest.mark.parametrize("surface", ["websocket", "events"])
async def test_queue_of_a_subscriber_that_has_left_is_freed_at_once(served, web, surface):
    _, writer = await open_subscriber(served, surface)
    session = (await stall(served, web, writer))[0].owner
    writer.transport.abort()
    await until(lambda: not session.is_open)
    assert session.outbox.take(1 << 30, 0.0) == []


async def test_page_that_stalls_within_a_message_is_told_why_it_is_ended(served):
    page = await open_page(served)
    page.writer.write(client_frame(1, LARGE)[:-1])
    (holding,) = await until(lambda: holdings(served), lambda found: found and found[0].held_bytes > len(LARGE))
    assert holding.progress == served.gateway.switch.session_of("page").received_frames and holding.stall_timeout_s == 0
    cut_off(served, holding)
    assert (await page.receive_json())["error"] == SHORTAGE.message
    assert (await page.close_code(), holdings(served)) == (1013, [])
    page.close()


async def test_provider_has_the_longest_timeout(served, web):
    page = await open_page(served, {"method": "SUBSCRIBE", "topic": "t"}, {"method": "REGISTER_RPC", "fun": "f"})
    assert [holding.stall_timeout_s for holding in await stall(served, web, page.writer)] == [PROVIDER_TIMEOUT_S] * 2
    page.writer.transport.abort()


@pytest.mark.parametrize("surface", ["websocket", "events"])
async def test_outbox_of_a_subscriber_sees_what_its_connection_has_not_sent(served, web, surface):
    _, writer = await open_subscriber(served, surface)
    of_outbox, of_connection = await stall(served, web, writer)
    assert min(of_outbox.unsent_bytes, of_connection.unsent_bytes) > of_connection.held_bytes
    writer.transport.abort()


async def test_messages_that_wait_for_backpressure_end_with_their_connection(served):
    page = await open_page(served)
    resumptions = []
    served.gateway.switch.session_of("page").backpressure = resumptions.append
    page.send_json({"method": "BATCH", "packages": [{"method": "PUBLISH", "topic": f"t{n}", "args": {}} for n in range(1_500)]})
    (resume,) = await until(lambda: resumptions)
    next(iter(served.transport.websockets)).abort()
    await until(lambda: not served.transport.websockets)
    resume()
    assert served.transport.websocket_tally.failed == 0
    page.close()


@pytest.mark.parametrize("is_short_at_first", [True, False])
async def test_http_session_forgets_its_past_events_when_memory_is_short_and_says_so(served, web, is_short_at_first):
    async def first_again():
        async with client.events(last=0) as stream:
            return (await package(stream))["method"]

    client = await HttpClient.open(web)
    await client.send({"method": "SUBSCRIBE", "topic": "t"})
    served.shedding.used_bytes = 800 if is_short_at_first else 799
    async with client.events() as stream:
        await client.send({"method": "PUBLISH", "topic": "t", "args": {"text": "x" * 40_000}})
        delivered = (await package(stream))["method"]
    assert await first_again() == ("SLOW" if is_short_at_first else delivered)
    served.shedding.used_bytes = 800
    await until(first_again, lambda method: method == "SLOW")
