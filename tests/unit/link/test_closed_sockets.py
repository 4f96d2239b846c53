"""The loop closes a socket before it tells the protocol, or without telling it. A link may use its connection in every turn."""

import asyncio
import weakref

import pytest
import uvloop

from majula.actors.link.sockets import LinkSocket, dial
from majula.actors.link.tls import Certificate, client_context
from majula.identity.certificate import self_signed, to_pem
from majula.identity.keys import NodeKeys
from majula.system.process import new_loop
from tests.waiting import TIMEOUT_S

with_and_without_tls = pytest.mark.parametrize("is_encrypted", [True, False])


class Owner:
    """Knows which sockets are open, as the link actor does."""

    def __init__(self):
        self.loop = asyncio.get_running_loop()
        self.open = set()
        self.on_opened = lambda: None

    def socket_opened(self, sock):
        sock.connection = object()
        self.open.add(sock)
        self.on_opened()

    def socket_closed(self, sock, reason):
        self.open.remove(sock)

    def socket_writable(self, sock):
        pass

    async def use_until_closed(self):
        async with asyncio.timeout(30):
            while self.open:
                for sock in self.open:
                    sock.room_bytes(4_096)
                    sock.write(bytes(4_096))
                await asyncio.sleep(0)


class Peer(asyncio.Protocol):
    """Ends its connection in this way at the first byte."""

    def __init__(self, end):
        self._end = end

    def connection_made(self, transport):
        self._transport = transport

    def data_received(self, data):
        self._end(self._transport)


async def serve(is_encrypted, end):
    keys = NodeKeys(bytes(32))
    certificate = Certificate("", "", (to_pem(self_signed(keys)), keys.to_pem()))
    certificate.reload()
    context = certificate.context if is_encrypted else None
    return await asyncio.get_running_loop().create_server(lambda: Peer(end), "127.0.0.1", 0, ssl=context)


async def connect(owner, server, is_encrypted):
    address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    return await dial(owner, LinkSocket(owner, address=address), address, context=client_context() if is_encrypted else None)


ENDS = {
    "abort": lambda transport: transport.abort(),
    "close": lambda transport: transport.close(),
}


@with_and_without_tls
@pytest.mark.parametrize("end", ENDS)
def test_connection_can_be_used_until_its_end_is_reported(is_encrypted, end):
    async def use():
        owner = Owner()
        async with await serve(is_encrypted, ENDS[end]) as server:
            assert await connect(owner, server, is_encrypted) == ""
            await owner.use_until_closed()

    uvloop.run(use())


@with_and_without_tls
def test_connection_that_stands_just_as_its_dial_is_overdue_is_reported_closed_once(is_encrypted, monkeypatch):
    async def use():
        owner, timeouts, timeout = Owner(), [], asyncio.timeout
        monkeypatch.setattr(asyncio, "timeout", lambda delay: timeouts.append(timeout(delay)) or timeouts[-1])
        owner.on_opened = lambda: timeouts[0].reschedule(0)
        async with await serve(is_encrypted, lambda _: None) as server:
            reason = await connect(owner, server, is_encrypted)
            await owner.use_until_closed()
        return reason

    assert uvloop.run(use()) == ""  # else the dialer would hear of two failures


def test_dial_that_is_cancelled_in_any_turn_leaves_no_connection():
    async def cancel_after(turns):
        owner = Owner()
        async with await serve(False, ENDS["abort"]) as server:
            dialing = asyncio.create_task(connect(owner, server, False))
            for _ in range(turns):
                await asyncio.sleep(0)
            dialing.cancel()
            await asyncio.wait([dialing])
            await owner.use_until_closed()
        return dialing.cancelled() or dialing.result()

    turns = 0
    while (result := uvloop.run(cancel_after(turns), loop_factory=new_loop)) is True:  # until the cancellation is too late
        turns += 1
    assert turns > 1 and result == ""


def test_dial_that_is_cancelled_in_its_tls_handshake_closes_the_connection():
    async def cancel():
        accepted = asyncio.Queue()
        server = await asyncio.start_server(lambda *ends: accepted.put_nowait(ends), "127.0.0.1", 0)
        async with asyncio.timeout(TIMEOUT_S):
            dialing = asyncio.create_task(connect(Owner(), server, True))
            reader, writer = await accepted.get()
            await reader.readexactly(1)
            dialing.cancel()
            await reader.read()
        writer.close()
        server.close()

    uvloop.run(cancel())


async def test_closed_socket_does_not_keep_its_kcp_transport_alive():
    class Transport(asyncio.Transport):
        """Unlike its base class, it can have weak references."""

    sock, transport = LinkSocket(Owner(), address=""), Transport({"conversation": object()})
    sock.connection_made(transport)
    sock.connection_lost(None)
    kept = weakref.ref(transport)
    del transport
    assert kept() is None
