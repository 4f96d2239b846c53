"""The renewal of a session's token; and for clients that have only HTTP, sessions and calls whose result is fetched later."""

from __future__ import annotations

from typing import Annotated, Any

import msgspec

from majula.errors import Conflict
from majula.operations import ClientName, Operation
from majula.rpc.operations import CallLine as CallLine  # noqa: PLC0414 - programs import it from here


class SessionOpenRequest(msgspec.Struct, frozen=True):
    """A request for the operation `sessions.open`.

    client: The client id of the session. By default, the gateway makes one.
    idle_s: The session ends after this many seconds without a request or an open event stream. The range is 1 to 600.
    flows: Declare that the client numbers and acknowledges private messages itself, like `args.flows` of REGISTER_CLIENT.
    """

    client: ClientName = ""
    idle_s: Annotated[float, msgspec.Meta(ge=1, le=600)] = 60.0
    flows: bool = False


class SessionOpenAnswer(msgspec.Struct, frozen=True):
    """The new session.

    session: The name of the session in paths.
    secret: The value for the header `Majula-Session` of every request to the session. With it, a new session can also take over
        the client id.
    msgpack: Whether the gateway supports `args.msgpack` of REGISTER_CLIENT.
    message_bytes: The size limit of a payload.
    pending_calls: The maximum number of calls that the session may have open at a time.
    """

    session: str
    client: str
    node: str
    secret: str
    idle_s: float
    msgpack: bool = False
    message_bytes: int = 0
    pending_calls: int = 0


class SessionRequest(msgspec.Struct, frozen=True):
    """A request for the operation `sessions.close` or `sessions.events`.

    session: The name of the session.
    """

    session: str


class PackagesRequest(msgspec.Struct, frozen=True):
    """A request for the operation `sessions.packages`.

    packages: The packages, each with an `id`. They are those of the WebSocket, such as SUBSCRIBE, REGISTER_RPC, PUBLISH, RPC,
        RETURN_RESULT and SEND.
    """

    session: str
    packages: Annotated[tuple[dict[str, Any], ...], msgspec.Meta(max_length=4_096)]


class PackagesAnswer(msgspec.Struct, frozen=True):
    """The receipt for posted packages.

    taken: The number of accepted packages. Their answers come on the event stream.
    """

    taken: int


class SessionRenewRequest(msgspec.Struct, frozen=True):
    """A request for the operation `sessions.renew`.

    token: The new token, stored or signed. Without it, nothing changes, and the answer describes the present token.
    """

    token: str = ""

    def __repr__(self) -> str:
        """Leaves out the token, because a traceback or a log may show this text."""
        return "SessionRenewRequest(***)"


class EndedSubscription(msgspec.Struct, frozen=True):
    """A subscription that the new token forbids, as SUBSCRIBE has named it.

    scope: The scope that the token lacks, or the one that denies the subscription.
    """

    topic: str
    pattern: bool
    queue: str
    scope: str


class EndedFunction(msgspec.Struct, frozen=True):
    """A function that the new token does not allow the client to offer.

    scope: The scope that the token lacks, or the one that denies the function.
    """

    function: str
    scope: str


class SessionRenewAnswer(msgspec.Struct, frozen=True):
    """The session after a renewal of its token.

    expires_in_s: The seconds until the session's token expires, by the node's clock. It is 0 if the token has expired, and null
        if it never expires.
    ended_subscriptions: The subscriptions that the gateway has ended, because the new token forbids them.
    ended_functions: The functions that the gateway has withdrawn, because the new token forbids them.
    """

    expires_in_s: float | None
    ended_subscriptions: tuple[EndedSubscription, ...] = ()
    ended_functions: tuple[EndedFunction, ...] = ()


class FetchRequest(msgspec.Struct, frozen=True):
    """A request for the operation `calls.fetch`.

    call: The name of the call.
    wait_s: The seconds to wait for the end of the call, at most 60.
    """

    call: str
    wait_s: Annotated[float, msgspec.Meta(ge=0, le=60)] = 0.0


class GiveUpRequest(msgspec.Struct, frozen=True):
    """A request for the operation `calls.cancel`.

    call: The name of the call.
    """

    call: str


OPEN = Operation(
    name="sessions.open",
    summary="Open a session over HTTP. With its event stream and its packages, it can do all that a client can.",
    request=SessionOpenRequest,
    answer=SessionOpenAnswer,
    scope="",
    scope_field="client",
    path="/sessions",
    status=201,
    made="/sessions/{session}",
    errors=(Conflict,),
    frame=None,
)

CLOSE = Operation(
    name="sessions.close",
    summary="End a session, with its subscriptions, functions and open calls.",
    request=SessionRequest,
    example='{"session": "SESSION"}',
    answer=None,
    scope="",
    scope_field="session",
    path="/sessions/{session}",
    method="DELETE",
    frame=None,
)

EVENTS = Operation(
    name="sessions.events",
    summary="Receive all packages of a session as an event stream.",
    request=SessionRequest,
    example='{"session": "SESSION"}',
    answer=None,
    scope="",
    scope_field="session",
    path="/sessions/{session}/events",
    method="GET",
    streams=True,
    frame=None,
)

PACKAGES = Operation(
    name="sessions.packages",
    summary="Send packages through a session, as a WebSocket client does.",
    request=PackagesRequest,
    example='{"session": "SESSION", "packages": [{"method": "SUBSCRIBE", "topic": "news"}]}',
    answer=PackagesAnswer,
    scope="",
    scope_field="session",
    path="/sessions/{session}/packages",
    status=202,
    frame=None,
)

RENEW = Operation(
    name="sessions.renew",
    summary="Replace the token of the session that sends this request. The session stays open.",
    request=SessionRenewRequest,
    answer=SessionRenewAnswer,
    scope="",
    path="",
)

FETCH = Operation(
    name="calls.fetch",
    summary="Show a started call, or wait for its end.",
    request=FetchRequest,
    example='{"call": "CALL"}',
    answer=CallLine,
    scope="",
    scope_field="call",
    path="/calls/{call}",
    method="GET",
    frame=None,
)

CANCEL = Operation(
    name="calls.cancel",
    summary="Cancel a started call, and forget it.",
    request=GiveUpRequest,
    example='{"call": "CALL"}',
    answer=CallLine,
    scope="",
    scope_field="call",
    path="/calls/{call}",
    method="DELETE",
    frame=None,
)

OPERATIONS = (OPEN, CLOSE, EVENTS, PACKAGES, RENEW, FETCH, CANCEL)
