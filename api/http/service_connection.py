"""The connection of a mapped request to its service, and how a reset passes from there to the client."""

from __future__ import annotations

import asyncio
import socket
import ssl

from majula.system.sockets import is_shut, unacknowledged_bytes

_MAX_LOOK_S = 0.25


class ServiceReader(asyncio.StreamReader):
    """A reader whose bytes can still be read after the connection has broken.

    Attributes:
        is_broken: the end of the bytes was no orderly one.
    """

    is_broken = False

    def set_exception(self, exc: BaseException | type[BaseException]) -> None:
        self.is_broken = True
        self.feed_eof()


class _Protocol(asyncio.StreamReaderProtocol):
    def __init__(self, reader: ServiceReader, connection: socket.socket) -> None:
        super().__init__(reader)
        self._reader = reader
        self._connection = connection

    def eof_received(self) -> bool | None:
        # uvloop also reports an end if a reset comes together with the last bytes. Only a reset shuts both directions.
        if self._connection.fileno() >= 0:
            self._reader.is_broken |= is_shut(self._connection)
        return super().eof_received()


async def connect(endpoint: tuple[str, int], tls: ssl.SSLContext | None, name: str) -> tuple[ServiceReader, asyncio.StreamWriter]:
    """Connect to a socket of the tunnel actor. name: the name in the service's certificate. Raises OSError."""
    loop = asyncio.get_running_loop()
    connection = socket.socket()
    reader = ServiceReader()
    protocol = _Protocol(reader, connection)
    tls_name = name if tls else None
    try:
        connection.setblocking(False)
        await loop.sock_connect(connection, endpoint)
        transport, _ = await loop.create_connection(lambda: protocol, sock=connection, ssl=tls, server_hostname=tls_name)
    except BaseException:
        connection.close()
        raise
    return reader, asyncio.StreamWriter(transport, protocol, reader, loop)


async def until_delivered(client: asyncio.Transport) -> None:
    """Wait until a reset would destroy nothing that was written. The kernel has no event for that."""
    wait_s = 0.001
    while not client.is_closing() and (client.get_write_buffer_size() or unacknowledged_bytes(client.get_extra_info("socket"))):
        await asyncio.sleep(wait_s)
        wait_s = min(2 * wait_s, _MAX_LOOK_S)
