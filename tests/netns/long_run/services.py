"""`python -m tests.netns.long_run.services PORT`: an echo by TCP and by UDP, or a web server that answers with the path."""

from __future__ import annotations

import asyncio
import socket
import struct
import sys
from contextlib import asynccontextmanager, closing, suppress
from functools import partial

ECHO_PORT, WEB_PORT = 7000, 3000
POST_S = 1.0
"""How long the web server works on a POST."""
SOCKET_PATH = "/socket"
"""Here the web server upgrades the connection, and then echoes."""


async def _echo(reader, writer):
    # A kill of this process must reset the connection: an orderly end would look like bytes that the tunnel has lost.
    sock = writer.get_extra_info("socket")
    with closing(writer), suppress(ConnectionError):
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        while data := await reader.read(65_536):
            writer.write(data)
            await writer.drain()
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 0, 0))


async def _web(reader, writer, on_post=None):
    with closing(writer), suppress(ConnectionError, asyncio.IncompleteReadError):
        method, path, *_ = (await reader.readuntil(b"\r\n\r\n")).split()
        if path == SOCKET_PATH.encode():  # no proxy reads the frames of a WebSocket, so plain bytes stand for them
            writer.write(b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
            await _echo(reader, writer)
            return
        if on_post and method == b"POST":
            on_post(path.decode())
            await asyncio.sleep(POST_S)
        writer.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s" % (len(path), path))


class _DatagramEcho(asyncio.DatagramProtocol):
    def connection_made(self, transport):
        self._transport = transport

    def datagram_received(self, data, addr):
        self._transport.sendto(data, addr)


@asynccontextmanager
async def echo_and_web(echo_port, web_port, on_post=None):
    """All three services within this process. on_post: gets the path of each POST, which then takes `POST_S`."""
    datagrams, _ = await asyncio.get_running_loop().create_datagram_endpoint(_DatagramEcho, ("127.0.0.1", echo_port))
    with (
        closing(datagrams),
        closing(await asyncio.start_server(_echo, "127.0.0.1", echo_port)),
        closing(await asyncio.start_server(partial(_web, on_post=on_post), "127.0.0.1", web_port)),
    ):
        yield


async def main(port):
    if port == ECHO_PORT:
        await asyncio.get_running_loop().create_datagram_endpoint(_DatagramEcho, ("127.0.0.1", port))
    async with await asyncio.start_server(_echo if port == ECHO_PORT else _web, "127.0.0.1", port):
        print("listening", flush=True)
        await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1])))
