"""One HTTP request as a short session of the gateway."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

import msgspec
from aiohttp import web

from majula.errors import Draining, Unavailable, from_code
from majula.gateway.accounts import Identity
from majula.gateway.capacity import Reserve
from majula.gateway.exchange import Exchange, OnAnswer
from majula.gateway.permissions import check_operation, is_left_to_role
from majula.gateway.session import Backpressure, Connection, ConnectRequest, Session
from majula.gateway.transport import GatewayContext
from majula.operations import Operation
from majula.wire.headers import AnyHeader, Call, Error, Publish, Request, check_name

ANSWER_S = 10.0
"""Seconds for an answer. The topic manager, which confirms retained values, may be away."""


def label_of(request: web.Request) -> str:
    """The client id in a path. It is only a label, as plain HTTP claims no id.

    Raises:
        InvalidRequest: it is invalid.
    """
    return check_name(request.match_info.get("client", ""), what="client", may_be_empty=True)


IDENTITY: web.RequestKey[Identity] = web.RequestKey("identity", Identity)
"""The identity of a request. The middleware sets it for every request that was authenticated."""


CALL_SUBMITTED: web.RequestKey[bool] = web.RequestKey("call_submitted", bool)
"""A flag that is set when the switch has the request's call, and counts how it ends. The middleware counts calls that fail before
that."""


WARNING: web.RequestKey[str] = web.RequestKey("warning", str)
"""One line on a probable mistake in a request of the Go API. An event stream begins with it, as a comment."""


LONG_POLLS: web.AppKey[set[RequestSession]] = web.AppKey("long_polls")
"""The sessions of requests that only wait for news. A drain interrupts them."""


def identity_of(http: web.BaseRequest) -> Identity | None:
    """The identity on whose behalf a request is served; None: it was not authenticated."""
    return http.get(IDENTITY)


def asker_of(context: GatewayContext, http: web.BaseRequest) -> Identity:
    """The identity on whose behalf a request is served, for a request that needs one.

    Raises:
        Unauthorized: it was not authenticated, and this gateway needs a token.
    """
    return identity_of(http) or context.switch.accounts.anybody()


def permit(http: web.BaseRequest, operation: Operation, request: msgspec.Struct) -> None:
    """Check the scope of an operation before it is served.

    Raises:
        PermissionDenied: `scope` names the missing scope.
    """
    identity = identity_of(http)
    if (
        identity is not None
        and not identity.grants.is_all
        and operation.scope
        and not is_left_to_role(identity.grants, operation)
    ):
        is_pattern = bool(getattr(request, "pattern", False))
        check_operation(identity.grants, operation.scope, operation.scope_object(request), pattern=is_pattern)


def attach_for(
    context: GatewayContext,
    http: web.BaseRequest,
    connection: Connection,
    *,
    surface: str = "http",
    label: str = "",
    reserve: Reserve | None = None,
) -> Session:
    """A session that claims nothing, on behalf of the sender of this request.

    Raises:
        InvalidRequest, LimitReached, Draining, Overloaded: as `GatewayContext.attach`.
    """
    return context.attach(connection, ConnectRequest(surface, asker_of(context, http), label, reserve=reserve))


class RequestSession:
    """Sends requests to the gateway for one HTTP request."""

    def __init__(self, context: GatewayContext, http: web.BaseRequest, exchange: Exchange) -> None:
        self._context = context
        self._http = http
        self._exchange = exchange
        self._answer: asyncio.Future[tuple[AnyHeader, bytes]] | None = None

    @property
    def client_id(self) -> str:
        """The label, or an id that the gateway made."""
        return self._exchange.session.client_id

    def start(self, header: Publish | Call | Request, body: bytes, on_answer: OnAnswer) -> None:
        """Send a request without waiting."""
        self._http[CALL_SUBMITTED] = isinstance(header, Call)
        self._exchange.ask(header, body, self._context.loop.time(), on_answer)
        self._context.wake()

    async def ask(self, header: Publish | Call | Request, body: bytes, *, wait_s: float = 0.0) -> tuple[AnyHeader, bytes]:
        """Send a request, and return its answer: ACK, REPLY or RESULT. A call has its own deadline. Other requests have
        `ANSWER_S` seconds, and `wait_s` more if they wait themselves.

        Raises:
            Unavailable: no answer came in time; the request may have been carried out.
            MajulaError: the gateway refused the request.
        """
        answer: asyncio.Future[tuple[AnyHeader, bytes]] = self._context.loop.create_future()
        self._answer = answer

        def on_answer(header: AnyHeader, body: bytes) -> None:
            if not answer.done():
                answer.set_result((header, body))

        self.start(header, body, on_answer)
        answered, content = await (answer if isinstance(header, Call) else _within(answer, ANSWER_S + wait_s))
        if isinstance(answered, Error):
            raise from_code(answered.code, answered.message, answered.detail)
        if backpressure := self._exchange.session.take_backpressure():
            await until_relieved(backpressure)
        return answered, content

    def interrupt(self) -> None:
        """Let a waiting `ask` raise Draining."""
        if self._answer is not None and not self._answer.done():
            self._answer.set_exception(Draining("this gateway is stopping; ask again"))


async def until_relieved(backpressure: Backpressure) -> None:
    """Hold back the response to a publisher, so that its next request comes no sooner than the gateway can deliver."""
    is_relieved = asyncio.Event()
    backpressure(is_relieved.set)
    await is_relieved.wait()


async def _within(answer: asyncio.Future[tuple[AnyHeader, bytes]], answer_s: float) -> tuple[AnyHeader, bytes]:
    try:
        async with asyncio.timeout(answer_s):
            return await answer
    except TimeoutError:
        reason = f"the node did not confirm this within {answer_s:g} s; it may have been carried out"
        raise Unavailable(reason, retry_after_s=1.0) from None


@contextmanager
def attached(
    context: GatewayContext, http: web.Request, label: str = "", *, is_long_poll: bool = False, reserve: Reserve | None = None
) -> Iterator[RequestSession]:
    """A session for the time of a request. At the end an open call is cancelled.

    Args:
        label: used as client id; empty: the gateway makes one.
        is_long_poll: the request only waits for news; see `LONG_POLLS`.
        reserve: see `ConnectRequest`.

    Raises:
        Draining, Overloaded: the gateway accepts no more clients.
        LimitReached: the sender has sent too much.
    """
    exchange = Exchange(context.switch)
    exchange.open(attach_for(context, http, exchange, label=label, reserve=reserve))
    session = RequestSession(context, http, exchange)
    if is_long_poll:
        http.app[LONG_POLLS].add(session)
    try:
        yield session
    finally:
        if is_long_poll:
            http.app[LONG_POLLS].discard(session)
        context.switch.end(exchange.session, context.loop.time())
        context.wake()
