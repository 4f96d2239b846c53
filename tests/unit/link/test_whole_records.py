"""Both ends of a link sleep until a TLS record is complete, and never for longer."""

import asyncio
import contextlib
import socket
import ssl

import pytest

from majula.actors.link.sockets import LinkSocket, Listener, connect_tcp
from majula.actors.link.tls import Certificate, client_context
from majula.identity.certificate import self_signed, to_pem
from majula.identity.keys import NodeKeys
from majula.link.admission import ConnectionAdmission
from tests.waiting import POLL_S, TIMEOUT_S

BODY = bytes(16_000)


class Link:
    """The owner of a link's socket, and a peer that can send parts of records."""

    def __init__(self, far, context):
        self.loop = asyncio.get_running_loop()
        self.spawn = self.loop.create_task
        self.far = far
        self.opened = asyncio.Event()
        self.received = asyncio.StreamReader()
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=context.protocol == ssl.PROTOCOL_TLS_SERVER)

    def socket_opened(self, sock):
        self.sock, self.near = sock, sock._transport.get_extra_info("socket")
        self.opened.set()

    def socket_writable(self, sock):
        pass

    def data_received(self, sock, data):
        self.received.feed_data(data)

    def socket_closed(self, sock, reason):
        self.received.feed_eof()

    async def shake_hands(self):
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                self._tls.do_handshake()
            await self.send(self._outgoing.read())
            if self._tls.version():
                return
            self._incoming.write(await self.loop.sock_recv(self.far, 4_096))

    def record(self, body):
        self._tls.write(body)
        return self._outgoing.read()

    async def send(self, data):
        await self.loop.sock_sendall(self.far, data)

    async def until_waiting_for(self, count):
        while self.near.getsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT) != count:
            await asyncio.sleep(POLL_S)


@contextlib.asynccontextmanager
async def linked(*, is_client=True, buffer_bytes=1 << 17):
    keys = NodeKeys(bytes(32))
    certificate = Certificate("", "", (to_pem(self_signed(keys)), keys.to_pem()))
    certificate.reload()
    with socket.create_server(("127.0.0.1", 0)) as listener, contextlib.ExitStack() as stack:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, buffer_bytes)
        with socket.create_connection(listener.getsockname()) as far:
            far.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            far.setblocking(False)
            link = Link(far, certificate.context if is_client else client_context())
            if is_client:
                opening = connect_tcp(LinkSocket(link, address=""), stack.enter_context(listener.accept()[0]), client_context())
            else:
                admission = ConnectionAdmission(per_s=100, networks=(), now=link.loop.time())
                stack.callback(Listener(link, listener, admission, certificate).close)
                opening = link.opened.wait()
            async with asyncio.timeout(TIMEOUT_S):
                await asyncio.gather(opening, link.shake_hands())
                yield link
                far.close()
                await link.received.read()


@pytest.mark.parametrize("is_client", [True, False])
@pytest.mark.parametrize("cut", [0, 1, 4, 5, 6])
async def test_link_waits_for_exactly_the_rest_of_a_record_wherever_its_header_was_cut(is_client, cut):
    async with linked(is_client=is_client) as link:
        first, long, last = link.record(b"a"), link.record(BODY), link.record(b"z")
        await link.send(first + long[:cut])
        assert await link.received.readexactly(1) == b"a"
        await link.send(long[cut:] + last[:-3])
        assert await link.received.readexactly(len(BODY)) == BODY
        await link.until_waiting_for(3)
        await link.send(last[-3:])
        assert await link.received.readexactly(1) == b"z"
        await link.until_waiting_for(1)


async def test_short_record_arrives_after_a_long_read_has_ended_a_wait():
    async with linked() as link:
        records = [link.record(BODY) for _ in range(3)]
        await link.send(records[0][:-9_000])
        await link.until_waiting_for(9_000)
        await link.send(records[0][-9_000:] + records[1] + records[2])
        await link.received.readexactly(3 * len(BODY))
        await link.send(link.record(b"z"))
        assert await link.received.readexactly(1) == b"z"


async def test_dialer_pauses_until_its_peer_reads():
    async with linked() as link:
        link.near.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 17)
        link.sock.write(bytes(4 << 20))
        assert link.sock.is_paused
        while link.sock.is_paused:
            await link.loop.sock_recv(link.far, 1 << 20)


async def test_end_within_a_record_is_noticed():
    async with linked() as link:
        await link.send(link.record(BODY)[:-9_000])
        await link.until_waiting_for(9_000)
        link.far.shutdown(socket.SHUT_WR)
        assert await link.received.read() == b""


async def test_records_arrive_through_a_receive_buffer_that_is_smaller_than_they_are():
    async with linked(buffer_bytes=2_048) as link:
        await link.send(link.record(BODY) + link.record(BODY))
        assert await link.received.readexactly(2 * len(BODY)) == 2 * BODY
