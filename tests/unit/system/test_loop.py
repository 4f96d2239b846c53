"""The event loop of a node."""

import asyncio
import socket

import pytest

from majula.system.process import new_loop


@pytest.fixture
def runner():
    with asyncio.Runner(loop_factory=new_loop) as runner:
        yield runner


def test_connecting_to_an_ip_address_waits_for_no_resolver(runner):
    async def connect():
        with socket.socket(type=socket.SOCK_DGRAM) as server, socket.socket(type=socket.SOCK_DGRAM) as client:
            server.bind(("127.0.0.1", 0))
            client.setblocking(False)
            connecting = asyncio.ensure_future(runner.get_loop().sock_connect(client, server.getsockname()))
            await asyncio.sleep(0)  # its first step; UDP has no handshake to wait for
            is_done = connecting.done()
            await connecting
            assert is_done and client.getpeername() == server.getsockname()

    runner.run(connect())


@pytest.mark.parametrize("host", ["localhost", "127.0.0.1", b"127.0.0.1", None])
@pytest.mark.parametrize("kind", [0, socket.SOCK_STREAM, socket.SOCK_DGRAM])
def test_names_and_addresses_resolve_as_in_the_socket_module(runner, host, kind):
    async def resolve():
        return await runner.get_loop().getaddrinfo(host, 80, family=socket.AF_INET, type=kind)

    expected = socket.getaddrinfo(host, 80, socket.AF_INET, kind)
    assert {(entry[1], entry[4]) for entry in runner.run(resolve())} == {(entry[1], entry[4]) for entry in expected}
