"""Who gets in at a gateway that is full or overloaded, with and without TLS."""

import asyncio
import os
from contextlib import ExitStack, closing

import pytest

from majula.api import acceptor
from majula.gateway import capacity
from majula.gateway.settings import GatewayLimits
from majula.telemetry.operations import COMMAND_AGENT
from majula.wire.headers import Error, Hello
from tests.local_gateway import body_of, request, status_of
from tests.native_peer import Peer
from tests.security.guarded import bearer, serve_guarded
from tests.security.tls_rig import authority, operator
from tests.waiting import TIMEOUT_S, until

__all__ = ["authority", "operator"]  # fixtures

HEALTH = b"GET /majula/health HTTP/1.1\r\nHost: localhost\r\n\r\n"
UPGRADE = ("Upgrade: websocket", "Connection: Upgrade", "Sec-WebSocket-Version: 13", f"Sec-WebSocket-Key: {22 * 'A'}==")


class Clients(ExitStack):
    """The clients of a gateway whose limit is one connection."""

    def __init__(self, guarded, context):
        super().__init__()
        self.guarded = guarded
        self.context = context
        self.token = guarded.token("*:*")

    async def send(self, data, *, shakes_hands=True):
        reader, writer = await asyncio.open_connection("127.0.0.1", self.guarded.port, ssl=self.context if shakes_hands else None)
        # The callback keeps the writer. Since Python 3.11.5, one that is collected closes its connection.
        self.callback(lambda: writer.transport.abort())
        writer.write(data)
        return reader, writer

    async def ask(self, data):
        """Return all that arrives until the gateway closes the connection."""
        reader, _ = await self.send(data)
        return await asyncio.wait_for(reader.read(), TIMEOUT_S)

    async def hello(self, agent="", *, is_local=True):
        if is_local:
            peer = Peer(*await asyncio.open_unix_connection(self.guarded.path))
            self.enter_context(closing(peer.writer))
        else:
            peer = await self.guarded.peer(context=self.context)
        peer.send(Hello(1, "", "", self.token, agent=agent))
        header, _ = await peer.read()
        return header.code if isinstance(header, Error) else "welcome"

    async def fill(self, kind="idle"):
        if kind in ("local", "native"):
            assert await self.hello(is_local=kind == "local") == "welcome"
            return None
        requests = {
            "idle": HEALTH,
            "websocket": request("GET", "/majula/ws/a", bearer(self.token), *UPGRADE),
            "stream": request("GET", "/majula/sub?topic=a", bearer(self.token)),
        }
        reader, writer = await self.send(requests[kind])
        assert status_of(await reader.readline()) in (101, 200)
        return writer


@pytest.fixture(params=["plain", "tls"])
async def clients(request, tmp_path, operator):
    files = {"cert_file": operator.cert_file, "key_file": operator.key_file} if request.param == "tls" else {}
    async with serve_guarded(tmp_path, limits=GatewayLimits(connections=1), **files) as guarded:
        with Clients(guarded, operator.context() if files else None) as found:
            yield found


@pytest.mark.parametrize("kind", ["idle", "websocket", "stream", "native", "local"])
async def test_probes_and_the_owner_get_in_whatever_fills_the_gateway(clients, kind):
    await clients.fill(kind)
    refused = await clients.ask(request("GET", "/majula/v1/services", bearer(clients.token)))
    assert (status_of(refused), body_of(refused)["detail"]["limit"]) == (503, "connections")
    assert status_of(await clients.ask(HEALTH)) == 200
    assert status_of(await clients.ask(request("HEAD", "/majula/ready?a=1"))) == 200
    assert status_of(await clients.ask(request("GET", "/metrics"))) == 401
    assert await clients.hello() == "welcome"


async def test_a_spare_connection_gets_one_request(clients):
    await clients.fill()
    answer = await clients.ask(3 * HEALTH)
    assert answer.count(b"HTTP/1.1") == 1 and b"Connection: close" in answer
    assert clients.guarded.http.statistics()["http_requests"] == 2


async def test_the_path_of_a_probe_admits_nothing_else(clients):
    await clients.fill()
    path = "/majula/health"
    for data in (request("POST", path), request("GET", path, "Content-Length: 9"), request("GET", path, *UPGRADE)):
        reader, _ = await clients.send(data)
        assert status_of(await reader.readline()) == 503


@pytest.mark.parametrize("sent", [b"", b"\x16", HEALTH[:20], request("GET", "/majula/ws", *UPGRADE)], ids=len)
async def test_silent_and_retrying_pages_do_not_keep_a_probe_out(clients, monkeypatch, sent):
    monkeypatch.setitem(capacity.MAX_SPARES, "http", 4)
    monkeypatch.setattr(acceptor, "SPARE_S", 10 * TIMEOUT_S)
    await clients.fill()
    for _ in range(8):
        await clients.send(sent, shakes_hands=len(sent) > 1)
    assert status_of(await clients.ask(HEALTH)) == 200
    assert clients.guarded.http.statistics()["http_late"] == 0


async def test_a_spare_connection_takes_a_place_that_is_free_by_its_request(clients):
    holder = await clients.fill()
    reader, writer = await clients.send(b"")
    await until(lambda: len(clients.guarded.http.connections) == 2)
    holder.transport.abort()
    await until(lambda: len(clients.guarded.http.connections) == 1)
    writer.write(request("GET", "/majula/v1/services", bearer(clients.token)))
    assert status_of(await reader.readline()) == 200


async def test_local_programs_cannot_lock_out_commands_and_roles(clients):
    answers = [await clients.hello() for _ in range(capacity.MAX_RESERVED + 2)]
    assert answers[-2:] == ["welcome", "overloaded"]
    assert [await clients.hello(agent) for agent in (COMMAND_AGENT, capacity.ROLE_AGENT)] == 2 * ["welcome"]


async def test_another_user_of_the_machine_has_no_reserve(clients, monkeypatch):
    monkeypatch.setattr("majula.api.native.connection.peer_uid", lambda _: os.getuid() + 1)
    assert await clients.hello(COMMAND_AGENT) == "welcome"
    peer = Peer(*await asyncio.open_unix_connection(clients.guarded.path))
    with closing(peer.writer):
        assert (await peer.read())[0].code == "overloaded"
    assert clients.guarded.native.statistics()["native_accepted_total"] == 1


@pytest.mark.parametrize("load", [{"lag_s": 60.0, "memory_bytes": 0}, {"lag_s": 0.0, "memory_bytes": 1 << 50}])
async def test_an_overloaded_gateway_admits_probes_commands_and_roles(clients, load):
    for _ in range(4):
        clients.guarded.gateway.switch.load.measured(**load)
    answers = [await clients.hello(agent) for agent in (COMMAND_AGENT, capacity.ROLE_AGENT, "")]
    assert answers == ["welcome", "welcome", "overloaded"]
    assert status_of(await clients.ask(HEALTH)) == 200
