"""UDP sockets on loopback, with the loops that an actor may have."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from contextlib import closing

import pytest
import uvloop

from majula.actors.io.udp import BatchSocket, UdpSocket
from majula.system.sockets import tell_destinations


@pytest.mark.parametrize("make_loop", [asyncio.new_event_loop, uvloop.new_event_loop])
def test_socket_receives_after_its_datagrams_were_refused(make_loop: Callable[[], asyncio.AbstractEventLoop]) -> None:
    async def refuse_then_answer() -> None:
        loop = asyncio.get_running_loop()
        service = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        service.bind(("127.0.0.1", 0))
        service.connect(service.getsockname())  # it takes datagrams from itself only, and the kernel refuses others
        connected = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        connected.connect(service.getsockname())
        received: asyncio.Queue[bytes] = asyncio.Queue()
        errors: asyncio.Queue[OSError] = asyncio.Queue()
        sock = UdpSocket(loop, connected, lambda data, sender, ancillary: received.put_nowait(data), errors.put_nowait)
        for _ in range(3):
            sock.send(b"nobody")
            assert isinstance(await errors.get(), ConnectionRefusedError)
        with service:
            service.connect(connected.getsockname())
            service.send(b"")
            service.send(b"answer")
            assert [await received.get(), await received.get()] == [b"", b"answer"]
        sock.close()
        assert not sock.send(b"late")

    with asyncio.Runner(loop_factory=make_loop) as runner:
        runner.run(asyncio.wait_for(refuse_then_answer(), 30.0))


async def test_datagram_that_is_too_large_is_lost_but_its_service_has_refused_nothing() -> None:
    refused: list[OSError] = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as service:
        service.bind(("127.0.0.1", 0))
        connected = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        connected.connect(service.getsockname())
        sock = UdpSocket(asyncio.get_running_loop(), connected, lambda data, sender, ancillary: None, refused.append)
        assert [sock.send(bytes(size)) for size in (65_508, 65_507)] == [False, True]
        sock.close()
    assert refused == []


@pytest.mark.parametrize("offload", ["on", "off", "refused"])
async def test_batches_keep_their_datagrams_and_are_answered_from_the_address_that_got_them(offload: str) -> None:
    loop, received, batches = asyncio.get_running_loop(), asyncio.Queue(), []
    bound, connected = (socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in range(2))
    bound.bind(("0.0.0.0", 0))
    tell_destinations(bound)
    connected.connect(("127.0.0.2", bound.getsockname()[1]))
    if offload == "refused":
        connected.setsockopt(socket.SOL_SOCKET, 11, 1)  # SO_NO_CHECK: without checksums the kernel does not segment

    def echo(datagrams, sender, ancillary):
        batches.append(len(datagrams))
        server.send_all(datagrams, sender, ancillary)

    with (
        closing(BatchSocket(loop, bound, echo)) as server,
        closing(BatchSocket(loop, connected, lambda datagrams, *_: received.put_nowait(datagrams))) as client,
    ):
        client.has_offload &= offload != "off"
        sent = [bytes([at]) * size for at, size in enumerate([24] * 70 + [1_232] * 60 + [1, 500])]
        client.send_all(sent)
        echoed = []
        while len(echoed) < len(sent):
            echoed += await received.get()
    assert echoed == sent
    assert (max(batches) > 1) == (offload == "on" and client.has_offload)
