"""A browser that resumes an event stream is never answered so that it gives up, or forgets its place."""

import contextlib

import aiohttp
import pytest

from majula.api.http.events import CROWDED_RETRY_MS, RETRY_MS
from majula.api.http.routes import is_postponed
from majula.errors import CrossSite, InvalidRequest, LimitReached, NotFound, Unauthorized, Unavailable
from majula.gateway.settings import GatewayLimits
from tests.event_source import EventSource
from tests.local_gateway import RawWebSocket, serve_http
from tests.unit.http.clients import HttpClient

FOLLOW = "/majula/v1/stores/chat/follow?topic=room"
SUBSCRIPTION = "/majula/v1/topics/news/messages"
STREAMS = [FOLLOW, SUBSCRIPTION, "/majula/v1/clients/ann/messages", "/majula/sub/ann?topic=news", "/majula/h/ann"]
ORIGIN = "https://app.example"


@contextlib.asynccontextmanager
async def visit(served):
    async with aiohttp.ClientSession(served.url, connector=aiohttp.TCPConnector(force_close=True)) as web:
        yield web


@pytest.fixture(params=["full", "overloaded"])
async def crowded(request):
    """A client of a gateway that takes no more."""
    async with serve_http(GatewayLimits(connections=1), origins=(ORIGIN,)) as served, visit(served) as web:
        if request.param == "overloaded":
            served.gateway.switch.load.measured(lag_s=0.0, memory_bytes=1 << 50)
            yield web
        else:
            with contextlib.closing(await RawWebSocket.open(served.port)):
                yield web


@pytest.mark.parametrize("url", STREAMS)
async def test_crowded_gateway_ends_a_resumed_stream_and_the_reader_keeps_its_id(crowded, url):
    source = EventSource(crowded, url, "the-id")
    ((name, data),) = await source.read()
    assert name == "problem" and "this gateway" in data
    assert source.last_id == "the-id"


async def test_crowd_is_told_to_come_again_at_different_times(crowded):
    source = EventSource(crowded, FOLLOW, "the-id")
    pauses_ms = set()
    for _ in range(8):
        await source.read()
        pauses_ms.add(source.retry_ms)
    assert len(pauses_ms) > 1 and RETRY_MS <= min(pauses_ms) <= max(pauses_ms) <= CROWDED_RETRY_MS


async def test_page_of_an_allowed_origin_can_read_the_ended_stream(crowded):
    async with crowded.get(FOLLOW, headers={"Last-Event-ID": "the-id", "Origin": ORIGIN}) as answer:
        assert (answer.status, answer.headers["Access-Control-Allow-Origin"]) == (200, ORIGIN)


@pytest.mark.parametrize(
    ("url", "headers"),
    [(FOLLOW, {}), (SUBSCRIPTION, {"Accept": "text/event-stream"}), ("/majula/pub?topic=a&msg=1", {"Last-Event-ID": "1"})],
)
async def test_request_that_resumes_no_stream_gets_the_status_of_its_error(crowded, url, headers):
    async with crowded.get(url, headers=headers) as answer:
        assert answer.status == 503


def test_only_an_error_that_can_pass_is_postponed():
    path = FOLLOW.partition("?")[0]
    for error in (Unavailable("away"), NotFound("away"), LimitReached("busy", limit="subscriptions")):
        assert is_postponed("GET", path, "id", error)
    for error in (InvalidRequest("no"), Unauthorized("no"), CrossSite("no"), LimitReached("no", limit="wrong_tokens")):
        assert not is_postponed("GET", path, "id", error)
    assert not is_postponed("POST", "/majula/sub", "id", Unavailable("away"))
    assert not is_postponed("GET", f"{path}/more", "id", Unavailable("away"))
    assert not is_postponed("GET", "/majula/v1/sessions/1/events", "7", Unavailable("away"))


async def test_subscription_has_an_id_only_for_a_reader_that_asks_for_events():
    async with serve_http() as served, visit(served) as web:
        source = EventSource(web, SUBSCRIPTION)
        await source.read(until=": ping")
        assert source.last_id == "live"
        async with web.get(SUBSCRIPTION) as answer:
            assert await answer.content.readuntil(b"retry: 1000\n\n") == b": subscribed\n\n: ping\nretry: 1000\n\n"


async def test_quiet_stream_of_a_session_keeps_the_readers_id():
    async with serve_http() as served, visit(served) as web:
        client = await HttpClient.open(web)
        async with client.events(last=0) as stream:
            assert await stream.content.readuntil(b"\n\n") == b": open\nid: 0\n\n"
