"""Reach a signaling server or joining port by the first of `majula.signaling.approaches` that works, or say why none does."""

from __future__ import annotations

import asyncio
import re
import socket
import ssl
import time
from base64 import b64encode
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Final, cast

import aiohttp
import msgspec
from aiohttp.abc import AbstractResolver, ResolveResult
from aiohttp.client_proto import ResponseHandler

from majula.actors.io.dialing import DIAL_S, connect_to_first, describe, joined
from majula.actors.io.resolving import CHECK_DNS, Addresses, NotResolved, Resolve, look_up
from majula.api.tls import verifying_context
from majula.signaling.approaches import Approach, approaches
from majula.signaling.forward_proxy import ForwardProxy, ProxyVariables, RefusedPassword

if TYPE_CHECKING:
    from aiohttp.tracing import Trace

HEAD_START_S: Final = 1.0
"""An approach has this long before the next one begins beside it. A firewall that drops packets costs no more than that."""

_HEAD_BYTES: Final = 16_384
_ANSWER_BYTES: Final = 65_536
_SILENT: Final = "it does not answer"
_LOGIN: Final = "if this network has a login page, open it in a browser"
_OFFER: Final = "a network that lets only port 443 out needs `majula proxies enable` at the server, in this version of Majula"
_PROXY: Final = "a network with a proxy needs HTTPS_PROXY"
_STEPS_AT_443: Final = {
    400: "a filter or web server on the way does not pass WebSockets",
    403: "a filter on the way refuses it: ask its administrator to allow this host",
    429: "this address makes too many attempts: wait a minute",
    502: "the web server there does not reach the node: see `majula status` there",
}


class NotReached(Exception):
    """No approach works. The text has the causes and next steps.

    Attributes:
        is_other_service: something else has answered at the server's own port.
        has_next_step: the obstacle is DNS, a proxy or a login page, and so not the server's own port.
        is_reset: that port has ended the connection, as a listener with TLS does.
        unanswered: the causes without next steps, if all ports are silent or closed, as at a server that is down; else empty.
    """

    def __init__(
        self, text: str, own_port: BaseException | None = None, *, has_next_step: bool = False, unanswered: str = ""
    ) -> None:
        super().__init__(text)
        self.unanswered = unanswered
        self.has_next_step = has_next_step
        self.is_other_service = isinstance(own_port, _OtherAnswer)
        is_closed = isinstance(own_port, aiohttp.ServerDisconnectedError | aiohttp.ClientOSError | aiohttp.ClientResponseError)
        self.is_reset = is_closed and not isinstance(own_port, aiohttp.ClientConnectorError)


class _ProxyFailed(aiohttp.ClientError):
    """The proxy itself is the obstacle, whatever the destination."""


class _PasswordRefused(_ProxyFailed):
    """The proxy has got a password, and may have counted a failure for the account."""


class _NotPassed(aiohttp.ClientError):
    """The proxy cannot reach this destination."""


class _Forbidden(aiohttp.ClientError):
    """The proxy refuses to connect to this destination."""


class _OtherAnswer(aiohttp.ClientError):
    """An HTTP answer that is not of Majula."""

    def __init__(self, status: int) -> None:
        super().__init__(status)
        self.status = status


class Reached(msgspec.Struct, frozen=True):
    """The approach that has worked. proxy_problem: why that is not through the proxy; empty: it is, or there is none."""

    approach: Approach
    proxy_problem: str


class _Refusal(msgspec.Struct, frozen=True):
    code: str
    error: str


async def reach[T](
    url: str,
    variables: ProxyVariables,
    attempt: Callable[[aiohttp.ClientSession, Approach], Awaitable[T]],
    *,
    tries_443: bool,
    timeout_s: float,
    password: RefusedPassword | None = None,
    resolve: Resolve = look_up,
) -> tuple[T, aiohttp.ClientSession, Reached]:
    """The result of the first attempt that succeeds, and its session, which the caller closes.

    Args:
        attempt: makes a request. It may run for several approaches at once.
        timeout_s: the time limit of each attempt. It begins when the name is resolved.
        password: a caller that repeats this keeps one for all its calls.
        resolve: looks up the name of the server.
    Raises:
        NotReached: all have failed.
    """
    unusable = ""
    password = password or RefusedPassword()
    try:
        planned = approaches(url, variables, tries_443=tries_443)
    except ValueError as error:
        planned = approaches(url, ProxyVariables(), tries_443=tries_443)
        unusable = str(error)

    async def limited(approach: Approach) -> T:
        if reason := password.why_withheld(approach.proxy, time.monotonic()):
            raise _ProxyFailed(reason)
        sessions[approach] = _session(approach, await _connector(approach, resolve))
        try:
            async with asyncio.timeout(timeout_s):
                result = await attempt(sessions[approach], approach)
        except aiohttp.ClientOSError as error:
            # From our connectors, aiohttp keeps only the number of a failure of TLS, which then reads as an errno.
            if isinstance(error.__cause__, ssl.SSLError):
                raise error.__cause__ from None
            raise
        except _PasswordRefused as error:
            assert approach.proxy is not None
            password.refused(approach.proxy, str(error), time.monotonic())
            raise
        if approach.proxy is not None:
            password.accepted()
        return result

    sessions: dict[Approach, aiohttp.ClientSession] = {}
    failures: dict[Approach, BaseException] = {}
    try:
        if (won := await _race(planned, limited, failures)) is None:
            failures = {approach: failures[approach] for approach in planned if approach in failures}
            own_port = next(error for one, error in failures.items() if one.proxy is None)
            problems = (unusable, _proxy_problem(failures), _direct_problem(_unexpected(failures)))
            text = "; without the proxy: ".join(filter(None, problems))
            has_login_page = any(_is_page(_http_status(error)) for error in _unexpected(failures).values())
            has_next_step = any(problems[:2]) or has_login_page or isinstance(own_port, NotResolved)
            raise NotReached(text, own_port, has_next_step=has_next_step, unanswered=_unanswered(_unexpected(failures)))
        approach, result = won
        passed_over = {one: failures.get(one, TimeoutError()) for one in planned if approach.proxy is None}
        return result, sessions.pop(approach), Reached(approach, unusable or _proxy_problem(passed_over))
    finally:
        await asyncio.gather(*(session.close() for session in sessions.values()))


async def request[T](
    url: str,
    variables: ProxyVariables,
    body: bytes | None,
    kind: type[T],
    *,
    tries_443: bool,
    timeout_s: float,
    password: RefusedPassword | None = None,
    resolve: Resolve = look_up,
) -> tuple[T | None, bytes, Reached]:
    """POST JSON that is harmless to repeat; without a body, GET. No certificate is checked.

    Returns:
        The answer, or None if a node has refused; its body; how it was reached.
    Raises:
        NotReached: no node has answered.
    """

    async def attempt(session: aiohttp.ClientSession, approach: Approach) -> tuple[T | None, bytes]:
        method = "GET" if body is None else "POST"
        received = b""
        headers = {"Content-Type": "application/json", "Accept-Encoding": "identity"}
        async with session.request(method, approach.url, data=body, headers=headers, allow_redirects=False, ssl=False) as answer:
            while len(received) < _ANSWER_BYTES and (piece := await answer.content.read(_ANSWER_BYTES)):
                received += piece
        try:
            if answer.status == 200:
                return msgspec.json.decode(received, type=kind), received
            msgspec.json.decode(received, type=_Refusal)
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            raise _OtherAnswer(answer.status) from None
        return None, received

    (answer, received), session, reached = await reach(
        url, variables, attempt, tries_443=tries_443, timeout_s=timeout_s, password=password, resolve=resolve
    )
    await session.close()
    return answer, received, reached


async def _race[T](
    planned: list[Approach], attempt: Callable[[Approach], Awaitable[T]], failures: dict[Approach, BaseException]
) -> tuple[Approach, T] | None:
    """The first approach that succeeds, with its result.

    As in RFC 8305, 5: the next attempt begins after a head start, or when one has failed. None: all have failed.
    """
    waiting = list(planned)
    running: dict[asyncio.Future[T], Approach] = {}
    try:
        while waiting or running:
            if waiting:
                approach = waiting.pop(0)
                running[asyncio.ensure_future(attempt(approach))] = approach
            done, _ = await asyncio.wait(running, timeout=HEAD_START_S if waiting else None, return_when=asyncio.FIRST_COMPLETED)
            for task in [task for task in running if task in done]:
                approach = running.pop(task)
                try:
                    return approach, task.result()
                except (OSError, aiohttp.ClientError, UnicodeError) as error:  # UnicodeError: IDNA refuses the name
                    failures[approach] = error
            if any(isinstance(error, _ProxyFailed) for error in failures.values()):  # a wrong password may lock an account
                waiting = [one for one in waiting if one.proxy is None]
        return None
    finally:
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)


async def _connector(approach: Approach, resolve: Resolve) -> aiohttp.BaseConnector:
    if approach.proxy is None:
        return _Direct(resolver=_Resolved(approach.host, await resolve(approach.host)))
    try:
        return _Tunnel(approach.proxy, await look_up(approach.proxy.host))
    except NotResolved as error:
        raise _ProxyFailed(f"the proxy {approach.proxy.address} cannot be reached: {error}: check HTTPS_PROXY") from None


class _Handler(ResponseHandler):
    def close(self) -> None:
        """Drop what is unsent. On a stalled line, closing the session would else hold up the next connection."""
        self.abort()


class _Direct(aiohttp.TCPConnector):
    """Begins TLS itself. aiohttp would count it as a part of `DIAL_S`, which is too short for two slow round trips."""

    def __init__(self, resolver: AbstractResolver) -> None:
        super().__init__(resolver=resolver)
        self._factory = cast("partial[ResponseHandler]", partial(_Handler, loop=self._loop))

    def _get_ssl_context(self, req: aiohttp.ClientRequest) -> None:
        return None

    async def _create_connection(
        self,
        req: aiohttp.ClientRequest,
        traces: list[Trace],
        timeout: aiohttp.ClientTimeout,  # noqa: ASYNC109 - as aiohttp calls it
    ) -> ResponseHandler:
        plain = await super()._create_connection(req, traces, timeout)
        if not req.is_ssl():
            return plain
        if plain.transport is None or plain.transport.is_closing():
            raise ConnectionResetError("the connection was closed")
        return await _begin_http(plain.transport, req)


async def _begin_http(transport: asyncio.Transport, req: aiohttp.ClientRequest) -> ResponseHandler:
    """Hand a connection to aiohttp, within TLS if the request asks for that. A failure ends the connection."""
    loop = asyncio.get_running_loop()
    handler = _Handler(loop)
    if req.is_ssl():
        assert req.ssl is not True, "a request with TLS has a context, or asks for no check"
        context = req.ssl if isinstance(req.ssl, ssl.SSLContext) else _unchecked()
        host = (req.url.raw_host or "").rstrip(".")
        try:
            transport = cast(asyncio.Transport, await loop.start_tls(transport, handler, context, server_hostname=host))
        except BaseException:
            transport.abort()
            raise
    else:
        transport.set_protocol(handler)
    handler.connection_made(transport)
    return handler


class _Resolved(AbstractResolver):
    """Gives aiohttp the addresses of the server. Only a redirect leads to another host."""

    def __init__(self, host: str, addresses: Addresses) -> None:
        self._host = host.encode("idna").decode()
        self._addresses = addresses

    async def resolve(self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET) -> list[ResolveResult]:
        addresses = self._addresses if host == self._host else await look_up(host)
        families = {ip: socket.AF_INET6 if ":" in ip else socket.AF_INET for ip in addresses}
        return [ResolveResult(hostname=host, host=ip, port=port, family=families[ip], proto=0, flags=0) for ip in addresses]

    async def close(self) -> None:
        """Do nothing, as this resolver holds nothing."""


def _session(approach: Approach, connector: aiohttp.BaseConnector) -> aiohttp.ClientSession:
    async def refuse_redirect(_: object, __: object, redirect: aiohttp.TraceRequestRedirectParams) -> None:
        redirect.response.close()
        raise _OtherAnswer(redirect.response.status)

    trace = aiohttp.TraceConfig()
    if approach.is_envelope or not approach.url.lower().startswith("wss:"):  # such a redirect is that of a captive portal
        trace.on_request_redirect.append(refuse_redirect)
    return aiohttp.ClientSession(
        connector=connector,
        timeout=aiohttp.ClientTimeout(sock_connect=DIAL_S),
        auto_decompress=False,
        trace_configs=[trace],
    )


# --- through a proxy


class _Tunnel(aiohttp.BaseConnector):
    """Connects by CONNECT. aiohttp does that only for TLS, and without a check of the server it would not check the proxy."""

    def __init__(self, proxy: ForwardProxy, addresses: Addresses) -> None:
        super().__init__()
        self._proxy = proxy
        self._addresses = addresses

    async def _create_connection(
        self,
        req: aiohttp.ClientRequest,
        traces: list[Trace],
        timeout: aiohttp.ClientTimeout,  # noqa: ASYNC109 - as aiohttp calls it
    ) -> ResponseHandler:
        transport, head = await self._dial()
        try:
            await self._ask(transport, head, joined((req.url.raw_host or "", req.port)))
        except BaseException:
            transport.abort()
            raise
        return await _begin_http(transport, req)

    async def _dial(self) -> tuple[asyncio.Transport, _Head]:
        proxy = self._proxy
        loop = asyncio.get_running_loop()
        try:
            context = await asyncio.to_thread(verifying_context) if proxy.has_tls else None
            connect = partial(loop.create_connection, _Head, ssl=context, server_hostname=proxy.host if context else None)
            async with asyncio.timeout(DIAL_S):
                return await connect_to_first(self._addresses, proxy.port, connect)
        except ssl.SSLCertVerificationError as error:
            cause = f"has a certificate that is not trusted ({error.verify_message}): add its authority to those of the system"
        except OSError as error:
            cause = f"cannot be reached ({_cause(error)}): check HTTPS_PROXY"
            if proxy.has_tls:
                cause += ", which for most proxies begins with http://"
        raise _ProxyFailed(f"the proxy {proxy.address} {cause}")

    async def _ask(self, transport: asyncio.Transport, head: _Head, target: str) -> None:
        proxy = self._proxy
        name = f"the proxy {self._proxy.address}"
        lines = [f"CONNECT {target} HTTP/1.1", f"Host: {target}"]
        if proxy.credentials:
            lines.append(f"Proxy-Authorization: Basic {b64encode(proxy.credentials).decode()}")
        transport.write("\r\n".join([*lines, "", ""]).encode())
        await head.is_complete.wait()
        found = re.match(rb"HTTP/1\.[01] +([0-9]{3})", head.received)
        if found is None:
            raise _ProxyFailed(f"{name} does not answer as an HTTP proxy: check HTTPS_PROXY")
        status = int(found[1])
        if status in (401, 407):  # tinyproxy answers a wrong password with 401
            failure = _PasswordRefused if proxy.credentials else _ProxyFailed
            offered = re.findall(rb"(?im)^proxy-authenticate:(.*)$", head.received)
            if offered and b"basic" not in b"".join(offered).lower():
                raise failure(f"{name} takes no Basic password ({status}): put a local proxy such as cntlm before it")
            fault = "refuses the user or password" if proxy.credentials else "asks for a password"
            raise failure(f"{name} {fault} ({status}): repeat `majula up` or `join` with HTTPS_PROXY=http://USER:PASSWORD@…")
        if status >= 500:
            raise _NotPassed(f"{name} cannot reach {target} ({status})")
        if status >= 300:
            raise _Forbidden(f"{name} refuses to connect to {target} ({status}): ask its administrator to allow that")


class _Head(asyncio.Protocol):
    """Reads the head of the proxy's answer. Nothing follows it before the client speaks."""

    def __init__(self) -> None:
        self.received = b""
        self.is_complete = asyncio.Event()

    def data_received(self, data: bytes) -> None:
        self.received = (self.received + data)[:_HEAD_BYTES]
        is_http = b"HTTP/".startswith(self.received[:5])
        if not is_http or re.search(rb"\n\r?\n", self.received) or len(self.received) == _HEAD_BYTES:
            self.is_complete.set()

    def connection_lost(self, exc: Exception | None) -> None:
        self.is_complete.set()


def _unchecked() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


# --- failures in words


def _proxy_problem(failures: dict[Approach, BaseException]) -> str:
    """The problem of the first approach through the proxy; empty: there is none."""
    for approach, error in failures.items():
        if approach.proxy is None:
            continue
        if isinstance(error, _ProxyFailed | _Forbidden):
            return str(error)
        if isinstance(error, _NotPassed):
            return f"{error}; {_OFFER}" if approach.is_envelope else str(error)
        return f"port {approach.port} through the proxy {approach.proxy.address}: {_problem(approach, error)}"
    return ""


def _unexpected(failures: dict[Approach, BaseException]) -> dict[Approach, BaseException]:
    """Leave out the failure of an envelope at a server whose own port is 443."""
    plain_ports = {approach.port for approach in failures if not approach.is_envelope}
    return {one: error for one, error in failures.items() if not (one.is_envelope and one.port in plain_ports)}


def _unanswered(failures: dict[Approach, BaseException]) -> str:
    """The causes, if no approach has got as far as the server's machine would answer; empty: one has."""
    causes = []
    for approach, error in failures.items():
        is_closed = isinstance(error, aiohttp.ClientConnectorError) and not isinstance(error, aiohttp.ClientConnectorDNSError)
        # Most proxies refuse all ports but 443, whether the server runs or not.
        is_barred = isinstance(error, _Forbidden) and not approach.is_envelope
        if not (is_closed or is_barred or isinstance(error, TimeoutError | _NotPassed)):
            return ""
        if isinstance(error, _NotPassed):
            causes.append(str(error))
        elif approach.proxy is None:
            causes.append(f"port {approach.port}: {_cause(error)}")
    return "; ".join(causes)


def _http_status(error: BaseException) -> int:
    return error.status if isinstance(error, _OtherAnswer | aiohttp.WSServerHandshakeError) else 0


def _direct_problem(failures: dict[Approach, BaseException]) -> str:
    if len(failures) == 1:
        return _problem(*next(iter(failures.items())))
    has_proxy = any(approach.proxy is not None for approach in failures)
    direct = [error for approach, error in failures.items() if approach.proxy is None]
    if all(isinstance(error, NotResolved) for error in direct):  # the ports have no part in it
        return str(direct[0]) if has_proxy else f"{direct[0]}: {CHECK_DNS}; {_PROXY}"
    parts = []
    for approach, error in failures.items():
        if approach.proxy is None:  # beside a proxy, the next step is that of the proxy
            parts.append(f"port {approach.port}: {_cause(error) if has_proxy else _problem(approach, error)}")
    return "; ".join(parts)


def _problem(approach: Approach, error: BaseException) -> str:
    """The cause, with the next step."""
    cause = _cause(error)
    status = _http_status(error)
    if _is_page(status):
        return f"{cause}: {_LOGIN}" + (f"; else {_OFFER}" if approach.is_envelope else "")
    if isinstance(error, NotResolved):
        return f"{cause}: {CHECK_DNS}"
    if approach.is_envelope:
        may_need_proxy = approach.proxy is None and isinstance(error, TimeoutError)
        return f"{cause}; {_STEPS_AT_443.get(status, _OFFER)}" + (f", and {_PROXY}" if may_need_proxy else "")
    if (invalid := _certificate_error(error)) is not None:
        return f"its certificate is not trusted ({invalid}): correct it, or name its authority in signaling_server.ca_file"
    if isinstance(error, ssl.SSLError) and approach.url.lower().startswith("wss:"):
        return "the TLS handshake has failed: use ws:// unless a proxy ends TLS for the server"
    return cause + ("; the path is /ws" if status == 404 and isinstance(error, aiohttp.WSServerHandshakeError) else "")


def _cause(error: BaseException) -> str:
    if isinstance(error, _OtherAnswer | aiohttp.WSServerHandshakeError):
        return f"a web page answers, with HTTP status {error.status}" if _is_page(error.status) else f"HTTP status {error.status}"
    if isinstance(error, TimeoutError):
        return _SILENT
    if isinstance(error, ssl.SSLError):
        return "the TLS handshake has failed"
    if isinstance(error, aiohttp.ClientConnectorDNSError):
        return str(error.os_error)
    if isinstance(error, aiohttp.ClientResponseError):
        return "its answer is not HTTP"
    return describe(cast(Exception, error))


def _is_page(status: int) -> bool:
    """Whether captive portals answer with this status. 511: RFC 6585, 6."""
    return 200 <= status < 400 or status == 511


def _certificate_error(error: BaseException) -> str | None:
    return getattr(error, "verify_message", "invalid") if isinstance(error, ssl.SSLCertVerificationError) else None
