"""The gateway's HTTP API as a transport: packages go out by POST and come in on an event stream.

For networks that allow nothing else. The packages are those of the WebSocket in JSON, and everything behaves as there; only
the first byte of each request is slower. A stream that breaks is resumed where it was. A POST that breaks ends the connection,
because nobody knows whether the gateway took its packages.
"""

from __future__ import annotations

import asyncio
import logging
from io import BytesIO
from typing import Any

import aiohttp
import msgspec

from majula.api.sdk.address import Address
from majula.api.sdk.calls import USUAL_CALLS
from majula.api.sdk.packages import JsonPackages
from majula.api.sdk.transport import READ_LIMIT_BYTES, WRITE_HIGH_BYTES, Receiver, Unreachable, refused_for_good
from majula.api.sdk.trust import Secret, Trust
from majula.api.sdk.websocket import connector, distrusted, name_of, refusal_of, tls_of
from majula.errors import ConnectionLost, MajulaError, NotFound, NotNow, ProtocolError, Unauthorized
from majula.gateway.operations import SessionOpenAnswer
from majula.telemetry.operations import InfoAnswer
from majula.wire.frames import FrameReader, decode_header, encode_frame, join_frames
from majula.wire.headers import PROTOCOL_VERSION, Error, Hello, Welcome


class EventReader:
    """Splits an event stream (`text/event-stream`) into the data of its events.

    Args:
        limit_bytes: the largest size of one event.
    """

    def __init__(self, *, limit_bytes: int) -> None:
        self.last_id = ""
        """Id of the last complete event, for `Last-Event-ID`."""
        self._limit_bytes = limit_bytes
        self._rest = bytearray()

    def feed(self, chunk: bytes) -> list[bytes]:
        """The data of the events that `chunk` completes, without comments.

        Raises:
            ProtocolError: an event is too long.
        """
        # Search only the new part for the end of the event, and one byte before it, where half of the end may be.
        looked = max(0, len(self._rest) - 1)
        self._rest += chunk
        if self._rest.find(b"\n\n", looked) < 0:
            if len(self._rest) > self._limit_bytes:
                raise ProtocolError(f"an event is longer than {self._limit_bytes} bytes")
            return []
        *events, rest = bytes(self._rest).split(b"\n\n")
        self._rest = bytearray(rest)
        found: list[bytes] = []
        for event in events:
            data: list[bytes] = []
            for line in event.split(b"\n"):
                name, _, value = line.partition(b": ")
                if name == b"data":
                    data.append(value)
                elif name == b"id":
                    self.last_id = value.decode("ascii", "replace")
            if data:
                found.append(b"\n".join(data))
        return found

    def forget(self) -> None:
        """The stream broke: drop an incomplete event, which comes again."""
        self._rest.clear()


_log = logging.getLogger("majula.sdk")

BASE = "/majula/v1"
SECRET_HEADER = "Majula-Session"  # noqa: S105  # the name of a header

IDLE_S = 60.0
"""How long the gateway keeps a session without a stream."""

QUIET_S = 40.0
"""A stream without data for this long is broken: the gateway sends a comment every 15 s."""

ANSWER_S = 15.0
STREAM_ATTEMPTS = 4
POST_ATTEMPTS = 10
_PAUSE_S = 0.1
_MAX_PAUSE_S = 5.0
_SLOWEST_BYTES_PER_S = 100_000  # a request has this much time for its body, beside `ANSWER_S`
_DEFAULT_MESSAGE_BYTES = 1 << 20
_BODY_SLACK_BYTES = 65_536
_TOO_MANY = 429
_UNAVAILABLE = 503


class HttpConnection:
    """One HTTP session. One task posts one request after the other, to keep the order. Frames that are written during a request
    go out together in the next one; otherwise a client that writes faster than the gateway answers would fall behind.

    Args:
        http: the HTTP client, which is closed at the end.
        url: the URL of the gateway, without a path.
        tls: aiohttp's arguments `ssl` and `server_hostname` for each request.
        token: the token for each request; a renewal changes it.
        info: what the gateway has said of itself, or why it has not.
    """

    def __init__(
        self,
        receiver: Receiver,
        http: aiohttp.ClientSession,
        url: str,
        tls: dict[str, Any],
        *,
        token: Secret,
        info: InfoAnswer | MajulaError,
    ) -> None:
        limits = info.limits if isinstance(info, InfoAnswer) else {}
        limit_bytes = int(limits.get("message_bytes", _DEFAULT_MESSAGE_BYTES))  # unless the new session states one
        self.info = info
        self.paused = False
        self._receiver = receiver
        self._http = http
        self._url = url
        self._tls = tls
        self._token = token
        self._message_bytes = limit_bytes
        self._packages = JsonPackages(gateway=url.partition("://")[2], limit_bytes=limit_bytes + _BODY_SLACK_BYTES // 2)
        self._outgoing = FrameReader(limit_bytes=READ_LIMIT_BYTES)
        self._events = EventReader(limit_bytes=READ_LIMIT_BYTES)
        self._path = ""
        self._secret: dict[str, str] = {}
        self._frames: list[bytes] = []
        self._waiting_bytes = 0
        self._is_closing = self._ended = False
        self._news = asyncio.Event()
        self._closed = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._hello: asyncio.Future[Hello] = self._loop.create_future()
        self._writing = self._loop.create_task(self._write(), name="majula http write")
        self._reading: asyncio.Task[None] | None = None
        self._closing: asyncio.Task[None] | None = None

    def write(self, data: bytes) -> None:
        if self._ended:
            return
        chunk, spans = self._outgoing.feed(data)
        if not self._hello.done():
            start, body, _ = spans[0]
            header = decode_header(chunk[start + 6 : body])
            assert isinstance(header, Hello), "a session begins with HELLO"
            self._hello.set_result(header)
            spans = spans[1:]
        self._frames += [bytes(chunk[start:end]) for start, _, end in spans]
        self._waiting_bytes += len(data)
        self.paused = self._waiting_bytes > WRITE_HIGH_BYTES
        self._news.set()

    def close(self) -> None:
        self._ended = self._is_closing = True
        self._news.set()
        if self._closing is None:
            self._closing = self._loop.create_task(self._finish(), name="majula http close")

    def abort(self) -> None:
        self._writing.cancel()
        self.close()

    async def wait_closed(self) -> None:
        await self._closed.wait()

    # --- writing

    async def _write(self) -> None:
        try:
            await self._open(await self._hello)
            while self._frames or not self._is_closing:
                frames = self._frames
                self._frames = []
                self._waiting_bytes = 0
                batches = self._packages.batches(*join_frames(frames))
                if self._packages.refused:
                    refused = self._packages.refused
                    self._packages.refused = []
                    self._take(refused)
                for batch in batches:
                    await self._post(batch)
                if self._frames:
                    continue
                if self.paused:
                    self.paused = False
                    self._receiver.writable()
                    continue
                self._news.clear()
                if not self._is_closing:
                    await self._news.wait()
        except (OSError, aiohttp.ClientError, MajulaError) as error:
            self._lost(_reason_of(error))
        except Exception as error:
            # A bug in this client. The native transport ends the same way: asyncio closes a connection whose protocol raised.
            _log.exception("http.failed")
            self._lost(f"the client failed: {error!r}")

    async def _open(self, hello: Hello) -> None:
        """Open the session: HELLO becomes a request, its response WELCOME."""
        secret = {SECRET_HEADER: hello.secret} if hello.secret else {}
        body = msgspec.json.encode({"client": hello.client_id, "idle_s": IDLE_S, "flows": True})
        try:
            answer = await self._ask("POST", f"{BASE}/sessions", body, {"User-Agent": hello.agent, **secret})
            opened = msgspec.json.decode(answer, type=SessionOpenAnswer)
        except MajulaError as error:
            self._take([encode_frame(Error(0, error.code, error.message, error.detail, "HELLO"))])
            return
        self._path = f"{BASE}/sessions/{opened.session}"
        self._secret = {SECRET_HEADER: opened.secret}
        if opened.msgpack:
            self._packages.knows_msgpack = True
            named = {"client_id": opened.client, "msgpack": True, "hold": True}
            await self._post([msgspec.json.encode({"method": "REGISTER_CLIENT", "args": named})])
        if opened.message_bytes:
            self._message_bytes = opened.message_bytes
            self._packages.limit_bytes = 0  # such a gateway takes every allowed message in base64
        limits = {"message_bytes": self._message_bytes}
        if 0 < opened.pending_calls < USUAL_CALLS:  # JSON packages allow no more
            limits["pending_calls"] = opened.pending_calls
        gateway = self._url.partition("://")[2]
        self._reading = self._loop.create_task(self._read(), name="majula http read")
        self._take([encode_frame(Welcome(PROTOCOL_VERSION, opened.node, opened.client, opened.secret, gateway, limits))])

    async def _post(self, batch: list[bytes]) -> None:
        body = b'{"packages":[%b]}' % b",".join(batch)
        for attempt in range(1, POST_ATTEMPTS + 1):
            try:
                await self._ask("POST", f"{self._path}/packages", body, self._secret)
                return
            except MajulaError as error:
                # A request that the gateway refused for lack of room or time was not accepted, so it can be sent again.
                after_s = error.detail.get("retry_after_s", 0.0)
                is_limited = isinstance(error, NotNow) or error.code == "limit_reached"
                if attempt == POST_ATTEMPTS or not is_limited or not isinstance(after_s, int | float):
                    raise
                await asyncio.sleep(min(max(after_s, _PAUSE_S), _MAX_PAUSE_S))

    async def _ask(self, method: str, path: str, body: bytes | None, headers: dict[str, str]) -> bytes:
        """Send a request and return the body of the response.

        Raises:
            MajulaError: the gateway refused.
            OSError, aiohttp.ClientError: no response.
        """
        headers = headers | _bearer(self._token)
        if body is not None:
            headers = headers | {"Content-Type": "application/json"}
        timeout = aiohttp.ClientTimeout(total=ANSWER_S + len(body or b"") / _SLOWEST_BYTES_PER_S)
        data = BytesIO(body) if body and len(body) > WRITE_HIGH_BYTES else body  # written in parts, between other work
        async with self._http.request(
            method, self._url + path, data=data, headers=headers, timeout=timeout, allow_redirects=False, **self._tls
        ) as response:
            found = await response.read()
            if response.status < 300:
                return found
        raise refusal_of(response.status, found, response.headers.get("Retry-After", ""))

    # --- reading

    async def _read(self) -> None:
        reason = "the gateway closed it"
        attempts = 0
        try:
            while not self._ended and attempts < STREAM_ATTEMPTS:
                if attempts:
                    await asyncio.sleep(_PAUSE_S * 2**attempts)
                attempts += 1
                try:
                    if await self._stream():
                        attempts = 1  # the stream worked, so start counting again
                except (OSError, aiohttp.ClientError) as error:
                    reason = str(error) or type(error).__name__
                self._events.forget()
        except MajulaError as error:
            reason = _reason_of(error)
        except Exception as error:
            _log.exception("http.failed")
            reason = f"the client failed: {error!r}"
        self._lost(reason)

    async def _stream(self) -> bool:
        """Read one stream to its end; True if it had any data."""
        headers = {**self._secret, **_bearer(self._token), "Accept": "text/event-stream"}
        if self._events.last_id:
            headers["Last-Event-ID"] = self._events.last_id
        timeout = aiohttp.ClientTimeout(total=None, sock_connect=ANSWER_S, sock_read=QUIET_S)
        came = False
        async with self._http.get(
            f"{self._url}{self._path}/events", headers=headers, timeout=timeout, allow_redirects=False, **self._tls
        ) as response:
            if response.status != 200:
                raise refusal_of(response.status, await response.read(), "")
            async for chunk in response.content.iter_any():
                came = True
                texts = self._events.feed(chunk)
                if self._ended:
                    break
                self._receiver.frames_received(*self._packages.receive_all(texts))  # comments, too: the gateway is alive
        return came

    def _take(self, frames: list[bytes]) -> None:
        if not self._ended:
            self._receiver.frames_received(*join_frames(frames))

    # --- the end

    def _lost(self, reason: str) -> None:
        if not self._ended:
            self.close()
            self._receiver.connection_lost(self, reason)

    async def _finish(self) -> None:
        """Post the waiting packages, QUIT last, then close; within 2 s."""
        try:
            await asyncio.wait({self._writing}, timeout=1.0)
            ending = {task for task in (self._writing, self._reading) if task is not None}
            for task in ending:
                task.cancel()
            await asyncio.wait(ending, timeout=1.0)
        finally:
            await self._http.close()
            self._closed.set()


def _reason_of(error: Exception) -> str:
    """Why a request of an open session has failed."""
    if isinstance(error, NotFound):
        return f"{error}; if a load balancer leads to several nodes, connect by ws:// or wss://"
    return str(error) or type(error).__name__


def _bearer(token: Secret) -> dict[str, str]:
    return {"Authorization": f"Bearer {token.reveal()}"} if token.reveal() else {}


async def open_http(address: Address, receiver: Receiver, trust: Trust, *, token: Secret) -> HttpConnection:
    """Connect to a gateway by HTTP, and check that it is a gateway.

    Raises:
        OSError, ConnectionLost: it cannot be reached, or is not a gateway.
        Unauthorized: it does not accept the token, or is not trusted.
    """
    tls: dict[str, Any] = {"ssl": await tls_of(address, trust), "server_hostname": name_of(address, trust)}
    http = aiohttp.ClientSession(connector=connector(address))
    url = address.url.rstrip("/")
    info: InfoAnswer | MajulaError
    try:
        timeout = aiohttp.ClientTimeout(total=ANSWER_S)
        async with http.get(
            f"{url}{BASE}/info", headers=_bearer(token), timeout=timeout, allow_redirects=False, **tls
        ) as response:
            body = await response.read()
        if response.status == 200:
            info = msgspec.json.decode(body, type=InfoAnswer)
        else:
            refusal = refusal_of(response.status, body, "")
            if isinstance(refusal, Unauthorized):
                raise refusal
            if refusal.code == "overloaded":
                raise ConnectionLost(refusal.message)
            if refusal.code not in {"permission_denied", "limit_reached", "unavailable"}:
                kind = Unreachable if refused_for_good(response.status) else ConnectionLost
                raise kind(f"{url} is not a gateway: it answered {response.status}: {refusal}")
            info = refusal
    except aiohttp.ServerFingerprintMismatch as error:
        await http.close()
        raise distrusted(error) from None
    except aiohttp.ClientConnectorCertificateError as error:
        await http.close()
        raise error.certificate_error from None
    except aiohttp.ClientConnectorError:  # an OSError: no connection
        await http.close()
        raise
    except (aiohttp.ClientError, msgspec.DecodeError, UnicodeDecodeError) as error:
        await http.close()
        raise ConnectionLost(f"{url} is not a gateway: {error}") from None
    except BaseException:
        await http.close()
        raise
    return HttpConnection(receiver, http, url, tls, token=token, info=info)
