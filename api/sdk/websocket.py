"""The gateway's WebSocket as a transport: several frames in a binary message, or JSON packages in text messages."""

from __future__ import annotations

import asyncio
import logging
import ssl
import types
from collections.abc import Awaitable, Coroutine, Generator
from functools import partial
from socket import AF_INET, AddressFamily
from typing import Any, Literal
from urllib.parse import urlsplit

import aiohttp
import msgspec
from aiohttp.abc import ResolveResult

from majula.api.sdk.address import Address
from majula.api.sdk.forks import Sockets
from majula.api.sdk.packages import JsonPackages
from majula.api.sdk.transport import READ_LIMIT_BYTES, WRITE_HIGH_BYTES, Receiver, Unreachable, refused_for_good
from majula.api.sdk.trust import Distrusted, Trust, tls_context
from majula.errors import ConnectionLost, MajulaError, NotNow, ProtocolError, Unauthorized, from_code
from majula.wire.frames import FrameReader, join_frames

_log = logging.getLogger("majula.sdk")

PATH = "/majula/ws"
PROTOCOLS = {"msgpack": "majula.v1.msgpack", "json": "majula.v1.json"}

MESSAGE_BYTES = 1 << 18
"""Size up to which frames share a message. A gateway accepts messages of about twice its largest frame."""


@types.coroutine
def _resume(begun: Coroutine[Any, Any, None], awaited: Any) -> Generator[Any, Any]:
    """Finish a coroutine that was started outside a task and waits for `awaited`."""
    while True:
        try:
            value = yield awaited
        except BaseException as error:
            step = partial(begun.throw, error)
        else:
            step = partial(begun.send, value)
        try:
            awaited = step()
        except StopIteration:
            return


class WebSocketConnection:
    """One WebSocket. One task writes all messages, so that they keep their order and a slow gateway sets `paused`."""

    def __init__(
        self,
        receiver: Receiver,
        http: aiohttp.ClientSession,
        socket: aiohttp.ClientWebSocketResponse[Literal[False]],
        packages: JsonPackages | None,
    ) -> None:
        self.paused = False
        self._receiver = receiver
        self._http = http
        self._socket = socket
        self._packages = packages
        self._incoming = FrameReader(limit_bytes=READ_LIMIT_BYTES)
        self._outgoing = FrameReader(limit_bytes=READ_LIMIT_BYTES)
        self._messages: list[bytes] = []
        self._waiting_bytes = 0
        self._wake: asyncio.Future[None] | None = None
        self._rest: Awaitable[None] | None = None  # the rest of a message that the socket did not take at once
        self._is_closing = False
        self._ended = False
        loop = asyncio.get_running_loop()
        self._loop = loop
        self._reading = loop.create_task(self._read(), name="majula websocket read")
        self._writing = loop.create_task(self._write(), name="majula websocket write")
        self._closing: asyncio.Task[None] | None = None
        self._closed = asyncio.Event()

    def write(self, data: bytes) -> None:
        if self._ended:
            return
        if self._packages is not None:
            self._messages += self._packages.render(*self._outgoing.feed(data))
            if self._packages.refused:
                refused = self._packages.refused
                self._packages.refused = []
                self._loop.call_soon(self._receiver.frames_received, *join_frames(refused))
        elif len(data) <= MESSAGE_BYTES:
            self._messages.append(data)
        else:
            self._split(data)
        self._waiting_bytes += len(data)
        if self._waiting_bytes > WRITE_HIGH_BYTES:
            self.paused = True
        if self._wake is not None and not self._wake.done():
            if len(self._messages) == 1 and not self.paused:
                self._write_at_once()
            else:
                self._wake.set_result(None)

    def close(self) -> None:
        self._ended = True
        self._is_closing = True
        if self._wake is not None and not self._wake.done():
            self._wake.set_result(None)
        if self._closing is None:
            self._closing = self._loop.create_task(self._finish(), name="majula websocket close")

    def abort(self) -> None:
        self._writing.cancel()
        self.close()

    async def wait_closed(self) -> None:
        await self._closed.wait()

    def _split(self, data: bytes) -> None:
        """Split the data into messages of whole frames."""
        chunk, spans = self._outgoing.feed(data)
        begin = 0
        for start, _, end in spans:
            if end - begin > MESSAGE_BYTES and start > begin:
                self._messages.append(chunk[begin:start])
                begin = start
        if begin < len(chunk):
            self._messages.append(chunk[begin:])

    def _write_at_once(self) -> None:
        """Write a single message while the writing task is idle. Waking it would cost a turn of the loop, twice in every call.

        Sending does not wait unless the socket is full. In that case the writing task finishes it.
        """
        sending = self._send(self._messages.pop())
        self._waiting_bytes = 0
        try:
            awaited = sending.send(None)
        except StopIteration:
            return
        except (ConnectionError, aiohttp.ClientError) as error:
            self._lost(str(error) or "the gateway closed it")
            return
        assert self._wake is not None
        self._rest = _resume(sending, awaited)
        self._wake.set_result(None)

    async def _send(self, message: bytes) -> None:
        if self._packages is None:
            await self._socket.send_bytes(message)
        else:
            await self._socket.send_frame(message, aiohttp.WSMsgType.TEXT)

    async def _write(self) -> None:
        try:
            while True:
                if self._rest is not None:
                    rest = self._rest
                    self._rest = None
                    await rest
                messages = self._messages
                self._messages = []
                self._waiting_bytes = 0
                for message in messages:
                    await self._send(message)
                if self._messages:
                    continue
                if self._is_closing:
                    return
                if self.paused:
                    self.paused = False
                    self._receiver.writable()
                    continue
                self._wake = self._loop.create_future()
                await self._wake
        except (ConnectionError, aiohttp.ClientError) as error:
            self._lost(str(error) or "the gateway closed it")

    async def _read(self) -> None:
        reason = "the gateway closed it"
        try:
            async for message in self._socket:
                if message.type is aiohttp.WSMsgType.BINARY and self._packages is None:
                    chunk, spans = self._incoming.feed(message.data)
                elif message.type is aiohttp.WSMsgType.TEXT and self._packages is not None:
                    chunk, spans = self._packages.receive(message.data)
                    if hello := self._packages.second_hello:
                        self._packages.second_hello = b""
                        self.write(hello)
                else:
                    raise ProtocolError("a message of the wrong kind")
                if spans and not self._ended:
                    self._receiver.frames_received(chunk, spans)
            if self._socket.close_code not in {None, 1000}:
                reason = f"the gateway closed it with code {self._socket.close_code}"
        except MajulaError as error:
            reason = f"the gateway sent an invalid frame: {error}"
        except (ConnectionError, aiohttp.ClientError) as error:
            reason = str(error) or reason
        except Exception as error:
            # A bug in this client. The native transport ends the same way: asyncio closes a connection whose protocol raised.
            _log.exception("websocket.failed")
            reason = f"the client failed: {error!r}"
        self._lost(reason)

    def _lost(self, reason: str) -> None:
        if not self._ended:
            self.close()
            self._receiver.connection_lost(self, reason)

    async def _finish(self) -> None:
        """Write the waiting messages, then close; within 2 s."""
        try:
            await asyncio.wait({self._writing}, timeout=1.0)
            self._writing.cancel()
            await asyncio.wait_for(self._socket.close(), 1.0)
        except TimeoutError:
            pass  # the gateway does not answer the close frame: drop the socket below
        finally:
            self._reading.cancel()
            await self._http.close()
            self._closed.set()


async def open_websocket(
    address: Address, receiver: Receiver, trust: Trust, *, token: str, encoding: Literal["msgpack", "json"]
) -> WebSocketConnection:
    """Connect to a gateway's WebSocket.

    Raises:
        OSError, ConnectionLost: it cannot be reached, or is not a gateway.
        Unauthorized: it does not accept the token, or is not trusted.
    """
    parts = urlsplit(address.url)
    url = address.url if parts.path not in {"", "/"} else address.url.rstrip("/") + PATH
    http = aiohttp.ClientSession(connector=connector(address), raise_for_status=partial(_check_upgrade, has_token=bool(token)))
    try:
        socket = await http.ws_connect(
            url,
            protocols=(PROTOCOLS[encoding],),
            headers={"Authorization": f"Bearer {token}"} if token else None,
            max_msg_size=READ_LIMIT_BYTES,
            compress=0,
            decode_text=False,
            ssl=await tls_of(address, trust),
            server_hostname=name_of(address, trust),
        )
    except aiohttp.ServerFingerprintMismatch as error:
        await http.close()
        raise distrusted(error) from None
    except aiohttp.ClientConnectorCertificateError as error:
        await http.close()
        raise error.certificate_error from None
    except aiohttp.ClientConnectorError:  # an OSError: no connection
        await http.close()
        raise
    except aiohttp.ClientError as error:
        await http.close()
        raise ConnectionLost(str(error)) from None
    except BaseException:
        await http.close()
        raise
    if socket.protocol != PROTOCOLS[encoding]:
        await socket.close()
        await http.close()
        raise ConnectionLost(f"the server at {url} does not speak {PROTOCOLS[encoding]}")
    packages = None
    if encoding == "json":
        packages = JsonPackages(gateway=f"{parts.hostname}:{parts.port or ''}")
    return WebSocketConnection(receiver, http, socket, packages)


async def _check_upgrade(response: aiohttp.ClientResponse, *, has_token: bool) -> None:
    """Raise the cause of a refused upgrade. It is in the body, which aiohttp's own error does not have."""
    if response.status == 101:
        return
    refusal = refusal_of(response.status, await response.read(), "")
    if refusal.detail.get("reason") == "invalid_claims":
        raise refusal
    if response.status == 401:
        raise Unauthorized("the gateway does not accept this token" if has_token else "the gateway needs a token")
    cause = "" if isinstance(refusal, ConnectionLost) else f": {refusal} ({refusal.code})"
    kind = Unreachable if refused_for_good(response.status) else ConnectionLost
    raise kind(f"the gateway answered {response.status} instead of a WebSocket{cause}")


class _OneRecord(aiohttp.ThreadedResolver):
    """Resolves a name to a given IP address. The name stays in the URL, for the header `Host` and the certificate."""

    def __init__(self, ip: str) -> None:
        super().__init__()
        self._record = ip

    async def resolve(self, host: str, port: int = 0, family: AddressFamily = AF_INET) -> list[ResolveResult]:
        records = await super().resolve(self._record, port, family)
        return [{**record, "hostname": host} for record in records]


def connector(address: Address) -> aiohttp.TCPConnector:
    """What makes the connections of aiohttp, without harm to them when the program forks."""
    resolver = _OneRecord(address.ip) if address.ip else None
    return aiohttp.TCPConnector(socket_factory=Sockets().make, resolver=resolver)


async def tls_of(address: Address, trust: Trust) -> ssl.SSLContext | aiohttp.Fingerprint | bool:
    """The argument `ssl` of aiohttp."""
    if not address.is_encrypted:
        return True
    digest = trust.digest()
    return aiohttp.Fingerprint(digest) if digest else await asyncio.to_thread(tls_context, trust)


def name_of(address: Address, trust: Trust) -> str | None:
    """The argument `server_hostname` of aiohttp; None: the host of the address."""
    return trust.server_name or None if address.is_encrypted else None


def distrusted(error: aiohttp.ServerFingerprintMismatch) -> Distrusted:
    """The error for a certificate that is not the pinned one."""
    return Distrusted(f"the gateway's certificate is not the pinned one; its SHA-256 is {error.got.hex()}")


class _Refusal(msgspec.Struct):
    """The body of an error response."""

    error: str = ""
    code: str = "error"
    detail: dict[str, Any] = {}


def refusal_of(status: int, body: bytes, retry_after: str) -> MajulaError:
    """The error that a response with an error status stands for."""
    try:
        refusal = msgspec.json.decode(body, type=_Refusal)
    except msgspec.DecodeError, UnicodeDecodeError:
        return ConnectionLost(f"the gateway answered {status}")
    if retry_after.isdecimal():
        refusal.detail.setdefault("retry_after_s", float(retry_after))
    error = from_code(refusal.code, refusal.error or f"the gateway answered {status}", refusal.detail)
    if isinstance(error, NotNow) and error.retry_after_s:
        error.detail.setdefault("retry_after_s", error.retry_after_s)
    return error
