"""A request for a mapped path: its connection is joined to the socket that leads to the service, and ends with the response.

The service gets one request, whose body passes the strict reader. Further bytes of the client reach it only after it has accepted
a WebSocket. Each direction holds one read at a time, so the slower side sets the pace.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import re
import ssl
from collections.abc import Callable
from functools import lru_cache

from majula.api.http.service_connection import ServiceReader, connect, until_delivered
from majula.api.tls import verifying_context
from majula.errors import DeadlineExceeded, MajulaError, Unavailable
from majula.gateway.mapped_paths import MappedTarget, may_switch, returned_head
from majula.gateway.transport import GatewayContext
from majula.inbound.layer import reset
from majula.wire.http_head import Head, RequestReader

log = logging.getLogger("majula.http")

SILENT_S = 600.0
"""Seconds without a byte in either direction until the request ends; also the default of proxies."""

_READ_BYTES = 1 << 18
_EVENT_STREAM = re.compile(rb"\r\ncontent-type:[ \t]*text/event-stream", re.IGNORECASE)

_verifying = lru_cache(maxsize=1)(verifying_context)


def mapped_target(context: GatewayContext, head: Head) -> MappedTarget | None:
    """The service that a request is mapped to, or None.

    A mapped page has the origin of the API, so a gateway with tokens serves none.
    """
    return context.mapped_paths.find(head) if context.settings.auth == "none" else None


class MappedRequest:
    """One request.

    Args:
        requests: the reader of the connection, right after the head.
        refuse: answers with an error, and ends the connection.
        linger: ends the connection while the client still sends.
    Attributes:
        may_be_cut: set when the response turns out to have no end of its own. The owner sets it at the end of the connection.
    """

    def __init__(
        self,
        context: GatewayContext,
        client: asyncio.Transport,
        requests: RequestReader,
        *,
        refuse: Callable[[MajulaError], None],
        linger: Callable[[], None],
    ) -> None:
        self._context = context
        self._client = client
        self._requests = requests
        self._refuse = refuse
        self._linger = linger
        self._has_data = asyncio.Event()
        self._is_answered = asyncio.Event()
        self.is_writable = asyncio.Event()
        self.is_writable.set()
        self._has_data.set()  # what came with the head
        self._has_switched = False
        self.may_be_cut = asyncio.Event()
        self._moved_at = context.loop.time()
        self._tasks: list[asyncio.Task[None]] = []

    def start(self, target: MappedTarget, head: Head, forwarded: bytes) -> None:
        """Connect, and send `forwarded` in place of the head."""
        self._tasks.append(self._context.spawn(self._serve(target, head, forwarded), name="http.mapped"))

    def feed(self, data: bytes) -> None:
        """Take bytes of the client."""
        if self._tasks:
            self._requests.feed(data)
            self._client.pause_reading()
            self._has_data.set()

    def sweep(self, now: float) -> None:
        """End the request if nothing moves."""
        if now - self._moved_at > SILENT_S:
            self._fail(DeadlineExceeded(f"the service of this mapped path has not answered within {SILENT_S:g} s"))

    def close(self) -> None:
        """Leave the service."""
        while self._tasks:
            self._tasks.pop().cancel()
        if not self._client.is_closing():
            self._client.resume_reading()

    def _fail(self, error: MajulaError) -> None:
        self.close()
        if self._is_answered.is_set() or self._client.is_closing():
            reset(self._client)
        else:
            self._refuse(error)

    async def _serve(self, target: MappedTarget, head: Head, forwarded: bytes) -> None:
        where = f"{target.entry.url} behind node {target.entry.to}"
        try:
            reader, writer = await self._connect(target)
            try:
                writer.write(forwarded)
                self._tasks.append(self._context.spawn(self._upload(writer), name="http.mapped.upload"))
                await self._download(reader, head)
            finally:
                writer.transport.abort()
        except ssl.SSLCertVerificationError as error:
            self._fail(Unavailable(f"the certificate of {where} is refused: {error.verify_message}; see proxy.ca_file"))
        except OSError, EOFError, ValueError, asyncio.LimitOverrunError:
            self._fail(Unavailable(f"{where} cannot be reached, or does not answer by HTTP", retry_after_s=1.0))
        except Exception:
            log.exception("connection.failed")  # an error of our own ends this connection only
            self._client.abort()

    async def _connect(self, target: MappedTarget) -> tuple[ServiceReader, asyncio.StreamWriter]:
        is_plain = target.service.scheme == "http"
        verifying = None if is_plain else await asyncio.to_thread(_verifying, self._context.settings.proxy_ca_file)
        return await connect(target.socket, verifying, target.service.host.strip("[]"))

    async def _upload(self, service: asyncio.StreamWriter) -> None:
        # `_download` notices a service that has gone, after its last bytes. RuntimeError: uvloop's, for a closed transport.
        with contextlib.suppress(OSError, RuntimeError):
            while self._requests.owes_body:
                await self._has_data.wait()
                body = bytearray()
                while self._requests.owes_body and (piece := self._requests.next()) is not None:
                    if isinstance(piece, MajulaError):
                        self._fail(piece)
                        return
                    assert isinstance(piece, bytes), "no head comes within a body"
                    body += piece
                await self._send(service, body)
            await self._is_answered.wait()
            while True:
                rest = self._requests.take_rest()
                await self._send(service, rest if self._has_switched else b"")
                await self._has_data.wait()

    async def _send(self, service: asyncio.StreamWriter, data: bytes | bytearray) -> None:
        """Pass on what was read, then read on."""
        self._has_data.clear()
        if data:
            self._moved_at = self._context.loop.time()
            service.write(data)
            await service.drain()
        if not self._has_data.is_set():
            self._client.resume_reading()

    async def _download(self, service: ServiceReader, head: Head) -> None:
        while not self._is_answered.is_set():
            status, returned = returned_head(await service.readuntil(b"\r\n\r\n"))
            if status == 101 or status >= 200:
                self._has_switched = status == 101 and may_switch(head)
                self._is_answered.set()
                if status == 101 or (head.method == "GET" and _EVENT_STREAM.search(returned)):
                    self.may_be_cut.set()
            await self._return(returned)
        while data := await service.read(_READ_BYTES):
            await self._return(data)
        if service.is_broken and not self._requests.owes_body:  # else the service has answered without reading the rest
            await until_delivered(self._client)
            raise ConnectionResetError
        self.close()
        if self._requests.owes_body:
            self._linger()
        else:
            self._client.close()

    async def _return(self, data: bytes) -> None:
        if self._client.is_closing():
            raise EOFError
        self._moved_at = self._context.loop.time()
        self._client.write(data)
        await self.is_writable.wait()
