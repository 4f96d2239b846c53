"""Which requests get a large buffer from a real nginx. By HTTP/2, the window of a stream shows the size of its buffer."""

import asyncio
import json
import shutil
import ssl
import struct
from collections import defaultdict
from contextlib import ExitStack

import pytest
import pytest_asyncio

from majula.proxy.operations import SET, ProxySetRequest, ProxyTarget
from tests.cluster.rigs.proxy_rig import ProxyRig, Service
from tests.waiting import TIMEOUT_S, until

pytestmark = [
    pytest.mark.compact,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx"),
]

SMALL, LARGE, LIMIT = 65_536, 300_000, 3
BALANCER = "127.0.0.100"
LONG = 10_000_000
DATA, HEADERS, RESET, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 3, 4, 6, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4


class Visitor:
    """A connection by HTTP/2 (RFC 9113). Libraries hide their windows, and spell a request in only one way."""

    def __init__(self, reader, writer):
        self._reader, self._writer = reader, writer
        self._windows = {}
        self._answers = defaultdict(bytes)
        writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self._send(SETTINGS)

    def begin(self, method="PUT", length=LONG, path="/", headers=()):
        """Send the head of a request that has a body, and return its stream."""
        stream = 2 * len(self._windows) + 1
        self._windows[stream] = SMALL
        fields = {":method": method, ":scheme": "https", ":authority": "files.test", ":path": path, **dict(headers)}
        if length is not None:
            fields["content-length"] = str(length)
        literals = "".join(f"\0{chr(len(name))}{name}{chr(len(value))}{value}" for name, value in fields.items())
        self._send(HEADERS, END_HEADERS, stream, literals.encode())
        return stream

    async def windows(self, count=1, **request):
        """Begin so many requests, and return what each may send."""
        streams = []
        for _ in range(count):
            streams.append(self.begin(**request))
            await self.catch_up()
        return [self._windows[stream] for stream in streams]

    async def finish(self, stream, size):
        """Send the body, and return the answer's."""
        for _ in range(size // 10_000):
            while self._windows[stream] < 10_000:
                await self._receive()
            self._windows[stream] -= 10_000
            self._send(DATA, 0, stream, bytes(10_000))
        self._send(DATA, END_STREAM, stream)
        while await self._receive() != (DATA, END_STREAM, stream):
            pass
        return self._answers[stream]

    async def cancel_all(self):
        for stream in self._windows:
            self._send(RESET, 0, stream, (8).to_bytes(4))
        await self.catch_up()

    async def catch_up(self):
        """Wait until nginx has handled all that was sent."""
        for _ in range(2):  # the answer to the first may overtake other frames
            self._send(PING, payload=bytes(8))
            while await self._receive() != (PING, ACK, 0):
                pass

    def _send(self, kind, flags=0, stream=0, payload=b""):
        self._writer.write(len(payload).to_bytes(3) + struct.pack("!BBI", kind, flags, stream) + payload)

    async def _receive(self):
        async with asyncio.timeout(TIMEOUT_S):
            length, kind, flags, stream = struct.unpack("!3sBBI", await self._reader.readexactly(9))
            payload = await self._reader.readexactly(int.from_bytes(length))
        if kind == SETTINGS and flags != ACK:
            self._send(SETTINGS, ACK)
        elif kind == WINDOW_UPDATE and stream:
            self._windows[stream] += int.from_bytes(payload)
        elif kind == DATA:
            self._answers[stream] += payload
        return kind, flags, stream


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def rig(tmp_path_factory):
    async with Service() as service, ProxyRig().running(tmp_path_factory.mktemp("up")) as running:
        running.service = service
        running.issue("one", "files.test")
        settings = {"upload_buffer_bytes": LARGE, "visitor_uploads": LIMIT, "trusted_networks": [BALANCER]}
        await running.client.change_config({"proxy": settings})
        sites = {"app": {"strip": True}, "rpc": {"grpc": True}, "locked": {"user": "ada", "password": "open sesame"}}
        target = ProxyTarget(service.url, "a")
        await running.set("files", target)
        for name, options in sites.items():
            await running.client.ask(SET, ProxySetRequest(name, ("files.test",), (target,), path=f"/{name}", **options))

        async def has_https():
            return await running.get("files") == 308

        await until(has_https)
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def visit(rig):
    """Connects a visitor. Its buffers are free again when the test has ended."""
    context = ssl.create_default_context(cafile=rig.folder / "ca.pem")
    context.set_alpn_protocols(["h2"])
    visitors = []

    async def connect(address="127.0.0.1"):
        options = {"ssl": context, "server_hostname": "files.test", "local_addr": (address, 0)}
        reader, writer = await asyncio.open_connection("127.0.0.1", rig.https, **options)
        stack.callback(writer.transport.abort)
        visitors.append(Visitor(reader, writer))
        await visitors[-1].catch_up()
        return visitors[-1]

    with ExitStack() as stack:
        yield connect
        for visitor in visitors:
            await visitor.cancel_all()


@pytest.mark.parametrize(("method", "length"), [("PUT", LONG), ("POST", None), ("GET", LONG), ("PUT", f"000{LONG}")])
async def test_connections_of_one_address_share_its_large_buffers(visit, method, length):
    first, second, neighbour = await visit(), await visit(), await visit("127.0.0.2")
    assert await first.windows(LIMIT - 1, method=method, length=length) == [LARGE] * (LIMIT - 1)
    assert await second.windows(2, method=method, length=length) == [LARGE, SMALL]
    assert await neighbour.windows() == [LARGE]
    await first.cancel_all()
    assert await second.windows() == [LARGE]


async def test_visitors_behind_a_trusted_balancer_count_apart_and_keep_address_and_scheme(visit):
    balancer = await visit(BALANCER)
    told = {"x-forwarded-for": "127.0.0.5", "x-forwarded-proto": "http"}
    assert await balancer.windows(LIMIT + 1, headers=told) == [LARGE] * LIMIT + [SMALL]
    assert await balancer.windows(headers={"x-forwarded-for": "127.0.0.6"}) == [LARGE]
    seen = json.loads(await balancer.finish(balancer.begin(length=None, headers=told), 0))
    assert (seen["X-Real-IP"], seen["X-Forwarded-Proto"]) == ("127.0.0.5", "http")


async def test_many_addresses_get_the_buffers_of_eight(visit):
    windows = []
    for number in range(1, 10):
        visitor = await visit(f"127.0.0.{number}")
        windows += await visitor.windows(LIMIT)
    assert windows == [LARGE] * 8 * LIMIT + [SMALL] * LIMIT


@pytest.mark.parametrize("other", [{"method": "GET", "length": None}, {"length": 99_999}, {"path": "/rpc/a", "length": None}])
async def test_other_requests_get_no_large_buffer_and_are_not_counted(visit, other):
    visitor = await visit()
    assert await visitor.windows(LIMIT, **other) == [SMALL] * LIMIT
    assert await visitor.windows() == [LARGE]


@pytest.mark.parametrize("stalled", [0, LIMIT])
@pytest.mark.parametrize("prefix", ["", "/app"])
async def test_upload_arrives_unchanged_within_and_beyond_the_limit(visit, stalled, prefix):
    visitor = await visit()
    await visitor.windows(stalled)
    stream = visitor.begin(length=2_000_000, path=f"{prefix}/a%2Fb//%41?c=%20")
    seen = json.loads(await visitor.finish(stream, 2_000_000))
    assert (seen["size"], seen["path"]) == (2_000_000, "/a%2Fb//%41?c=%20")


@pytest.mark.parametrize("stalled", [0, LIMIT])
async def test_password_is_asked_within_and_beyond_the_limit(visit, stalled):
    visitor = await visit()
    await visitor.windows(stalled)
    assert b"<title>401 " in await visitor.finish(visitor.begin(length=None, path="/locked/"), 0)


async def test_http_1_keeps_its_uploads_websockets_and_statuses_beyond_the_limit(rig, visit, monkeypatch):
    visitor = await visit()
    await visitor.windows(LIMIT)
    url = f"https://127.0.0.1:{rig.https}"
    options = {"ssl": rig.trust, "server_hostname": "files.test", "headers": {"Host": "files.test"}}
    async with rig.session.put(url, data=bytes(500_000), expect100=True, **options) as answer:
        assert (answer.status, (await answer.json())["size"]) == (200, 500_000)
    async with rig.session.ws_connect(f"{url}/ws", **options) as websocket:
        await websocket.send_str("hello")
        assert await websocket.receive_str() == "hello"
    monkeypatch.setattr(rig.service, "health", 429)
    async with rig.session.get(f"{url}/health", **options) as answer:
        assert (answer.status, await answer.read()) == (429, b"")
