"""The native port as a transport: frames on a Unix socket or TCP."""

from __future__ import annotations

import asyncio
import os
import socket
from contextlib import suppress
from pathlib import Path
from typing import cast

from majula.api.sdk import forks
from majula.api.sdk.address import Address
from majula.api.sdk.transport import READ_LIMIT_BYTES, WRITE_HIGH_BYTES, Receiver
from majula.api.sdk.trust import Trust, check_certificate, check_peer, tls_context
from majula.api.unseen_nodes import why_hidden
from majula.errors import MajulaError
from majula.system.files import user_id
from majula.system.sockets import open_local, writer_of
from majula.wire.frames import FrameReader


class NativeConnection(asyncio.Protocol):
    """One native connection. An asyncio protocol, because a frame costs four times as much with streams."""

    def __init__(self, receiver: Receiver) -> None:
        self.paused = False
        self._receiver = receiver
        self._reader = FrameReader(limit_bytes=READ_LIMIT_BYTES)
        self._transport: asyncio.Transport | None = None
        self._socket: socket.socket | None = None  # not its number: the loop may close it without `connection_lost`
        self._descriptor = -1
        self._ended = False  # by `close` or `abort`: report nothing more
        self._closed = asyncio.Event()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.set_write_buffer_limits(high=WRITE_HIGH_BYTES)
        endpoint = transport.get_extra_info("socket")
        if endpoint is not None:
            self._socket = endpoint
            forks.register(self)
        if type(transport).__module__.startswith("uvloop") and transport.get_extra_info("ssl_object") is None:
            self._descriptor = endpoint.fileno()
        if endpoint is not None and endpoint.family in (socket.AF_INET, socket.AF_INET6):
            with suppress(OSError):  # it was reset just now
                endpoint.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def data_received(self, data: bytes) -> None:
        if self._ended:
            return
        try:
            chunk, spans = self._reader.feed(data)
        except MajulaError as error:
            is_http = data.startswith(b"HTTP/")
            self._fail("this is an HTTP port: use ws:// or http://" if is_http else f"the gateway sent an invalid frame: {error}")
            return
        self._receiver.frames_received(chunk if spans else b"", spans)  # a part of a long frame shows that the gateway is alive

    def pause_writing(self) -> None:
        self.paused = True

    def resume_writing(self) -> None:
        self.paused = False
        if not self._ended:
            self._receiver.writable()

    def connection_lost(self, error: Exception | None) -> None:
        self._descriptor = -1
        self._closed.set()
        if not self._ended:
            self._ended = True
            self._receiver.connection_lost(self, str(error) if error else "the gateway closed it")

    def write(self, data: bytes) -> None:
        transport = self._transport
        if transport is None or self._ended:
            return
        if self._descriptor >= 0 and not transport.get_write_buffer_size() and not transport.is_closing():
            # uvloop would write at the end of the loop's turn. The outbox has collected the frames already, so write now and let
            # the peer start. A closing transport has closed its descriptor, whose number another file may have by now.
            try:
                written = os.write(self._descriptor, data)
            except OSError:  # full or broken: leave it to the transport
                written = 0
            if written == len(data):
                return
            data = data[written:]
        writer_of(transport)(data)

    def abandon(self) -> None:
        """Let go of the connection in a forked child; see `forks`."""
        self._ended = True
        if self._socket is not None:
            forks.replace_sockets(self._socket.fileno())

    def close(self) -> None:
        self._ended = True
        if self._transport is not None:
            self._transport.close()

    def abort(self) -> None:
        self._ended = True
        if self._transport is not None:
            self._transport.abort()

    async def wait_closed(self) -> None:
        await self._closed.wait()

    def _fail(self, reason: str) -> None:
        self.abort()
        self._receiver.connection_lost(self, reason)


async def open_native(address: Address, receiver: Receiver, trust: Trust) -> NativeConnection:
    """Connect to a native port.

    Raises:
        OSError: it cannot be reached.
        Distrusted: it is not trusted.
    """
    loop = asyncio.get_running_loop()
    connection = NativeConnection(receiver)
    host = address.ip or address.host
    if address.kind == "unix":
        try:
            transport, uid = await open_local(loop, connection, address.path)
        except OSError as error:
            if reason := why_hidden([Path(address.path)], user_id()):
                raise OSError(reason) from error
            raise
    elif address.is_encrypted:
        context = await asyncio.to_thread(tls_context, trust)  # the system's authorities are a file of 200 KB
        name = trust.server_name or address.host
        transport, _ = await loop.create_connection(lambda: connection, host, address.port, ssl=context, server_hostname=name)
    else:
        transport, _ = await loop.create_connection(lambda: connection, host, address.port)
    try:
        if address.kind == "unix":
            check_peer(uid, address.path, trust)
        elif address.is_encrypted:
            check_certificate(transport.get_extra_info("ssl_object"), trust)
    except BaseException:
        connection.abort()
        raise
    return connection
