"""Request and answer over a session, for transports that are not streams of frames: plain HTTP, tests, the node's own tools.

An `Exchange` is the connection of its session. It numbers requests, gives them to the switch, and passes each answer to a
callback. It never waits; a transport turns the callback into a future.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from msgspec.structs import replace

from majula.errors import MajulaError
from majula.gateway.accounts import Identity
from majula.gateway.session import ConnectRequest, Session
from majula.gateway.settings import GatewayLimits
from majula.messages.operations import NodeRequest, OperationResponse, refused
from majula.wire.frames import split_frame
from majula.wire.headers import (
    MSGPACK,
    Ack,
    AnyHeader,
    Call,
    Error,
    Publish,
    Register,
    Reply,
    Request,
    Result,
    Subscribe,
    Unregister,
    Unsubscribe,
)

if TYPE_CHECKING:
    from majula.gateway.switch import Switch

OnAnswer = Callable[[AnyHeader, bytes], None]
"""Called once with ACK, REPLY, ERROR or RESULT and its body. If the session ends first, with the ERROR `connection_lost`."""

OnDelivery = Callable[[AnyHeader, bytes, bytes], None]
"""Called with any other frame (PUBLISH, SLOW, RECONNECT, CALL ...): its header, its body, and the whole frame."""

_Numbered = Publish | Subscribe | Unsubscribe | Register | Unregister | Request


class Exchange:
    """A `Connection` that hands a session's frames to callbacks.

    To use it, pass it to `context.attach` or `admit`, pass the session to `open`, then call `ask`.

    Args:
        on_delivery: takes frames that are not answers; None: they are dropped.
        on_end: called when the gateway has ended the session.
    """

    def __init__(
        self,
        switch: Switch,
        *,
        on_delivery: OnDelivery | None = None,
        on_end: Callable[[MajulaError | None], None] | None = None,
    ) -> None:
        self._switch = switch
        self._on_delivery = on_delivery
        self._on_end = on_end
        self._session: Session | None = None
        self._last = 0
        self._waiting: dict[int, OnAnswer] = {}  # calls and requests, which share their numbers
        self._now = 0.0

    @property
    def session(self) -> Session:
        assert self._session is not None, "open() first"
        return self._session

    def open(self, session: Session) -> None:
        """Set the session whose connection this is."""
        self._session = session

    def ask(self, header: _Numbered | Call, body: bytes, now: float, on_answer: OnAnswer) -> int:
        """Send a request; its `request` or `call` is set here. Returns the number (for `cancel`)."""
        self._last += 1
        number = self._last
        self._now = now
        self._waiting[number] = on_answer
        numbered = replace(header, call=number) if isinstance(header, Call) else replace(header, request=number)
        self._switch.client_ingress.submit(self.session, numbered, body, now)
        return number

    def tell(self, header: AnyHeader, body: bytes, now: float) -> None:
        """Send a frame that has no answer (PUBLISH, RESULT, CANCEL)."""
        self._now = now
        self._switch.client_ingress.submit(self.session, header, body, now)

    def cancel(self, number: int) -> None:
        """Ignore the answer to a request. For a call send CANCEL too."""
        self._waiting.pop(number, None)

    def flush(self) -> None:
        """Pass the frames in the session's outbox to their callbacks."""
        outbox = self.session.outbox
        for frame in outbox.take(1 << 30, self._now):
            header, body = split_frame(frame)
            match header:
                case Result():
                    on_answer = self._waiting.pop(header.call, None)
                case Ack() | Reply():
                    on_answer = self._waiting.pop(header.request, None)
                case Error() if header.request:
                    on_answer = self._waiting.pop(header.request, None)
                case _:
                    if self._on_delivery is not None:
                        self._on_delivery(header, body, frame)
                    continue
            if on_answer is not None:
                on_answer(header, body)

    def end(self, error: MajulaError | None) -> None:
        """Deliver the last frames of a session that has ended. Pending requests get an ERROR."""
        self.flush()
        waiting = self._waiting
        self._waiting = {}
        reason = error.message if error else "the session has ended"
        for on_answer in waiting.values():
            on_answer(Error(0, "connection_lost", reason), b"")
        if self._on_end is not None:
            self._on_end(error)


class ActorRequests:
    """Requests of this node's actors to other nodes and to Raft groups. They take the way of a client's request."""

    def __init__(self, switch: Switch, limits: GatewayLimits, now: float) -> None:
        self._switch = switch
        self._exchange = Exchange(switch)
        request = ConnectRequest("actor", Identity())
        self._exchange.open(
            Session(number=0, request=request, connection=self._exchange, is_claimed=False, limits=limits, now=now)
        )

    def forward(self, message: NodeRequest, now: float, respond: Callable[[OperationResponse], object]) -> None:
        """Send a request. respond: called once."""

        def answer(header: AnyHeader, body: bytes, _: float = 0.0) -> None:
            if isinstance(header, Error):
                respond(OperationResponse(message.number, b"", header.code, header.message, header.detail))
            else:
                respond(OperationResponse(message.number, body))

        request = Request(message.number, message.operation, MSGPACK)
        try:
            if message.node:
                self._switch.outgoing_requests.ask(message.node, request, message.parameters, message.sender, 0.0, now, answer)
            else:
                self._exchange.ask(request, message.parameters, now, answer)
        except MajulaError as error:
            respond(refused(message, error))
