"""Connections that have ended before Majula is done with them. macOS then names no peer, and takes no option."""

from __future__ import annotations

import asyncio
import errno
import select
import socket
import sys
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from aiohttp import web

from majula.actors.link import sockets as links
from majula.actors.link.tls import client_context
from majula.actors.tunnel.tcp import TunnelSocket
from majula.api.listener import TcpListener
from majula.api.sdk.forks import Sockets
from majula.api.sdk.native import NativeConnection
from majula.config.families import has_ipv6
from majula.gateway.capacity import Capacity
from majula.gateway.settings import GatewaySettings
from majula.link.admission import ConnectionAdmission
from majula.system import sockets
from majula.system.process import new_loop
from tests.waiting import TIMEOUT_S

HOSTS = ["127.0.0.1", "[::1]"] if has_ipv6() else ["127.0.0.1"]
LOOPS = [new_loop] if sys.platform == "win32" else [new_loop, asyncio.SelectorEventLoop]
"""`like_macos` sees the calls of asyncio's loop, but not those of libuv. Under Wine, asyncio's own `accept` fails on a reset."""


@pytest.fixture(params=LOOPS)
def run(request):
    """Run a coroutine. An exception in a callback of the loop fails the test, as it would end a role."""

    async def watched(scenario):
        loop = asyncio.get_running_loop()
        crashed = loop.create_future()
        loop.set_exception_handler(lambda _, context: crashed.done() or crashed.set_result(context))
        task = loop.create_task(scenario)
        await asyncio.wait([task, crashed], timeout=TIMEOUT_S, return_when=asyncio.FIRST_COMPLETED)
        assert not crashed.done(), crashed.result()
        task.result()

    with asyncio.Runner(loop_factory=request.param) as runner:
        yield lambda scenario: runner.run(watched(scenario))


@pytest.fixture
def server():
    """The listener of another program."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener


def dial(listener: socket.socket) -> socket.socket:
    return socket.create_connection(listener.getsockname()[:2], TIMEOUT_S)


def reset(connection: socket.socket) -> None:
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, sockets.LINGER_RESET)
    connection.close()


def reset_by(server: socket.socket, dialled: socket.socket) -> None:
    """Return once the reset has reached the dialled socket."""
    reset(server.accept()[0])
    assert select.select([dialled], [], [], TIMEOUT_S)[0]


class LinkOwner:
    """Stands in for the link actor."""

    def __init__(self):
        self.loop = asyncio.get_running_loop()
        self.spawn = self.loop.create_task
        self.received, self.closed = asyncio.Queue(), asyncio.Queue()

    def socket_opened(self, sock):
        """It awaits no handshake."""

    def turned_away(self, address, reason):
        """A system may refuse to make a transport of a connection that was reset."""

    def data_received(self, sock, data):
        self.received.put_nowait((sock, data))

    def socket_closed(self, sock, reason):
        self.closed.put_nowait(sock)


class AbortingListener(socket.socket):
    """Its first `accept` fails, as POSIX allows for an aborted connection."""

    has_aborted = False

    def accept(self):
        if self.has_aborted:
            return super().accept()
        self.has_aborted = True
        raise ConnectionAbortedError(errno.ECONNABORTED, "Software caused connection abort")


@pytest.mark.parametrize("kind", [socket.socket, AbortingListener])
@pytest.mark.parametrize("host", HOSTS)
def test_a_link_accepts_the_connection_after_an_aborted_one(run, host: str, kind: type[socket.socket]) -> None:
    async def scenario(bound):
        owner = LinkOwner()
        admission = ConnectionAdmission(per_s=100, networks=(), now=owner.loop.time())
        reset(dial(bound))
        with dial(bound) as peer, closing(links.Listener(owner, bound, admission, None)):
            peer.sendall(b"hello")
            sock, data = await owner.received.get()
            sock.abort()
        assert data == b"hello"

    run(scenario(kind(fileno=links.bind(f"{host}:0").detach())))


async def answer(request: web.BaseRequest) -> web.Response:
    return web.Response(status=204)


async def status_over(connection: socket.socket) -> bytes:
    reader, writer = await asyncio.open_connection(sock=connection)
    with closing(writer):
        writer.write(b"GET / HTTP/1.0\r\n\r\n")
        return (await reader.read()).split()[1]


@pytest.mark.parametrize("host", HOSTS)
def test_a_port_serves_http_after_an_aborted_connection(run, host: str) -> None:
    """aiohttp sets SO_KEEPALIVE, for gateways and the signaling server."""

    async def scenario(bound):
        loop = asyncio.get_running_loop()
        reset(dial(bound))
        client = dial(bound)
        capacity = Capacity(GatewaySettings(port=1), sessions=())
        listener = TcpListener(loop, web.Server(answer), spawn=loop.create_task, capacity=capacity, kind="http")
        with closing(await listener.open(bound)):
            assert await status_over(client) == b"204"

    run(scenario(links.bind(f"{host}:0")))


if sys.platform != "win32":  # there a client waits for the server's proof

    def test_a_local_socket_serves_http_after_a_client_that_has_left(run) -> None:
        async def scenario(path):
            bound = sockets.bind_local(path, 8)
            sockets.connect_local(path, TIMEOUT_S).close()
            with closing(await sockets.serve_local(asyncio.get_running_loop(), web.Server(answer), bound, 8)):
                assert await status_over(sockets.connect_local(path, TIMEOUT_S)) == b"204"

        with TemporaryDirectory() as folder:  # short enough for a Unix socket
            run(scenario(Path(folder, "x.sock")))


def test_a_tunnel_closes_in_order_while_its_last_bytes_wait_for_a_slow_service(run, server) -> None:
    sent = bytes(32_000)  # more than the service's buffer takes, and less than the tunnel's

    async def scenario():
        closed = asyncio.Queue()
        sock = TunnelSocket(lambda _: None, closed.put_nowait)
        await sock.connect(*server.getsockname())
        with server.accept()[0] as service, service.makefile("rb") as received:
            sock.write(sent)
            sock.end()
            await asyncio.to_thread(service.recv, 1, socket.MSG_PEEK)
            service.shutdown(socket.SHUT_WR)
            await closed.get()
            assert await asyncio.to_thread(received.read) == sent

    server.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
    run(scenario())


def test_a_link_that_is_reset_as_it_dials_is_reported_as_closed(run, server) -> None:
    async def connect(sock, connection, context):
        reset_by(server, connection)
        await links.connect_tcp(sock, connection, context)

    async def scenario(address):
        owner = LinkOwner()
        sock = links.LinkSocket(owner, address=address)
        assert await links.dial(owner, sock, address, context=None, connect=connect) == ""
        assert await owner.closed.get() is sock

    run(scenario(f"127.0.0.1:{server.getsockname()[1]}"))


def test_a_link_that_is_reset_in_its_tls_handshake_says_so(run, server) -> None:
    def reset_at_hello():
        accepted = server.accept()[0]
        accepted.recv(1)
        reset(accepted)

    async def scenario(address):
        owner = LinkOwner()
        dialing = links.dial(owner, links.LinkSocket(owner, address=address), address, context=client_context())
        reason, _ = await asyncio.gather(dialing, asyncio.to_thread(reset_at_hello))
        assert "reset" in reason

    run(scenario(f"127.0.0.1:{server.getsockname()[1]}"))


def test_a_link_that_is_greeted_in_plain_text_before_its_hello_names_the_cause(run, server) -> None:
    async def connect(sock, connection, context):
        with server.accept()[0] as accepted:
            accepted.sendall(b"SSH-2.0-OpenSSH\r\n")
            assert select.select([connection], [], [], TIMEOUT_S)[0]
            await links.connect_tcp(sock, connection, context)

    async def scenario(address):
        owner = LinkOwner()
        reason = await links.dial(
            owner, links.LinkSocket(owner, address=address), address, context=client_context(), connect=connect
        )
        assert reason.startswith("no TLS there") and "closed" not in reason

    run(scenario(f"127.0.0.1:{server.getsockname()[1]}"))


class Receiver(asyncio.Event):
    """Stands in for a client's session. It is set when the connection is lost."""

    def connection_lost(self, connection, reason):
        self.set()


def test_a_native_client_that_is_reset_as_it_dials_learns_of_the_loss(run, server) -> None:
    class ResetConnection(NativeConnection):
        def connection_made(self, transport):
            reset_by(server, transport.get_extra_info("socket"))
            super().connection_made(transport)

    async def scenario():
        lost = Receiver()
        await asyncio.get_running_loop().create_connection(lambda: ResetConnection(lost), *server.getsockname())
        await lost.wait()

    run(scenario())


def test_the_socket_of_an_http_client_takes_the_option_of_its_loop_after_a_reset(server) -> None:
    with Sockets().make((socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP)) as made:
        made.connect(server.getsockname())
        reset_by(server, made)
        made.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        assert made.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)


if sys.platform == "darwin":

    def test_macos_refuses_a_plain_socket_after_its_reset(server) -> None:
        """Without this habit of `like_macos`, the tests above would show nothing."""
        with dial(server) as plain:
            reset_by(server, plain)
            with pytest.raises(OSError, match="Invalid argument"):
                plain.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            with pytest.raises(OSError, match="Invalid argument"):
                plain.getpeername()
