"""Frames from clients, and from the other gateways of this node: each is given to the part that serves it.

An invalid frame of a client never raises. The client gets an ERROR, and its session ends if the rest of its stream cannot be
understood. The other gateways have checked their frames.

The fast path is `ClientIngress.receive`. The header bytes of a PUBLISH lead to a cached route, the lengths in the run are
checked, the frame is copied out of its chunk once, and the same bytes object goes into the outbox of every target. For a
crowd, and while the publications for one are under way, `Publishing.deliver` takes the frame instead.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING

from msgspec.structs import replace

from majula.auth import Grants
from majula.errors import InvalidRequest, MajulaError, ProtocolError
from majula.flow.operations import BROADCAST, SEND
from majula.gateway.permissions import KEPT_HEADER_BYTES, KEPT_HEADERS, check_frame
from majula.gateway.rates import Meter
from majula.gateway.routes import Route
from majula.gateway.session import Backpressure, Session
from majula.messages.base import Role
from majula.topics.versions import version_of
from majula.wire.frames import (
    CALL_TYPE,
    MESSAGE_PREFIX_BYTES,
    PREFIX_BYTES,
    PUBLISH_TYPE,
    RECEIPT_TYPE,
    RESULT_TYPE,
    SEND_TYPE,
    TYPE_AT,
    Span,
    count_run,
    encode_frame,
    encode_header,
    encode_run,
    frame_span,
    pack_frame,
    read_header,
    unpack_length,
)
from majula.wire.headers import (
    RETAIN,
    Ack,
    AnyHeader,
    Bye,
    Call,
    Cancel,
    Header,
    Hold,
    Ping,
    Pong,
    Publish,
    Receipt,
    Register,
    Request,
    Result,
    Send,
    Slow,
    Subscribe,
    Unregister,
    Unsubscribe,
)
from majula.wire.sizes import call_limit, too_large

if TYPE_CHECKING:
    from majula.gateway.switch import Switch

# While sessions wait to be written, a client that publishes this much in one read waits for them.
_BULK_READ_BYTES = 16_384


class ClientIngress:
    """Takes the frames of a gateway's clients."""

    def __init__(self, switch: Switch) -> None:
        self.frames = 0
        """Frames ever received."""
        self.refused = 0
        """Frames ever refused."""
        self._limits = switch.limits
        self._egress = switch.egress
        self._budget = switch.budget
        self._close = switch.close
        self._leave = switch.leave
        self._mesh = switch.mesh.topics
        self._routes = switch.routes
        self._publishing = switch.publishing
        self._calls = switch.calls
        self._messages = switch.messages
        self._session_changes = switch.session_changes
        self._local_requests = switch.local_requests
        self._captures = switch.captures
        self._captures.receive = self.receive

    def receive(self, session: Session, chunk: bytes, spans: Sequence[Span], now: float) -> None:
        """Frames of one client, in order."""
        captures = self._captures
        if session in captures.deferred:
            captures.defer(session, chunk, spans)
            return
        session.received_frames += len(spans)
        self.frames += len(spans)
        routes: dict[bytes, Route] | None = None  # asked for at the first publication, and again after other work
        egress = self._egress
        calls = self._calls
        publishing = self._publishing
        mesh = self._mesh
        limit = MESSAGE_PREFIX_BYTES + self._limits.message_bytes
        allowed = session.allowed
        fanout = egress.fanout
        published_before = publishing.messages
        fanned_out_before = fanout.published
        fast = sent = receipts = controls = 0
        for span in spans:
            start, body, end = span
            if not session.is_open:
                break
            kind = chunk[start + TYPE_AT]
            if kind == PUBLISH_TYPE:
                if routes is None:
                    routes = self._routes.by_header()
                header_bytes = chunk[start + PREFIX_BYTES : body]
                route = routes.get(header_bytes)
                size = end - body
                if (
                    route is not None
                    and route.is_plain
                    and not fanout.is_pending
                    and 0 < size <= limit
                    and (allowed is None or header_bytes in allowed)
                ):
                    if size >= MESSAGE_PREFIX_BYTES and unpack_length(chunk, body)[0] + MESSAGE_PREFIX_BYTES == size:
                        count = 1
                    else:
                        try:
                            count = count_run(chunk, body, end)
                        except ProtocolError as error:
                            self._close(session, error, now)
                            break
                    fast += count
                    frame = chunk[start:end]
                    for target in route.sessions:
                        if target.outbox.try_put(frame, count, now):
                            if not target.is_dirty:
                                target.is_dirty = True
                                egress.dirty.append(target)
                        else:
                            egress.dropped(target, count)
                    for peer in route.peers:
                        egress.publish(peer, frame, count, now)
                    for mesh_route in route.mesh_routes:
                        mesh.publish(mesh_route, frame, count, now)
                    continue
                if captures.pending_bytes and self._must_wait_for_stores(chunk, span):
                    spans = self._defer_from(span, session, chunk, spans)
                    break
                before = publishing.messages
                controls += self._serve(session, self._publish, chunk, span, now)
                sent += publishing.messages - before
            elif kind == CALL_TYPE:
                sent += 1
                if end - body <= limit and calls.try_call_plan(session, chunk, span, now):
                    continue
                controls += self._serve(session, self._serve_decoded, chunk, span, now)
            elif kind == RESULT_TYPE:
                sent += 1
                if end - body <= limit and calls.try_plain_result(session, chunk, span, now):
                    continue
                controls += self._serve(session, self._serve_decoded, chunk, span, now)
            elif kind == SEND_TYPE:
                before = self._messages.messages
                controls += self._serve(session, self._messages.send, chunk, span, now)
                sent += self._messages.messages - before
            elif kind == RECEIPT_TYPE:
                # Not counted as a control frame: a client that receives much must not be slowed for its acknowledgements.
                receipts += 1
                controls += self._serve(session, self._messages.receipt, chunk, span, now)
            else:
                controls += 1 + self._serve(session, self._serve_decoded, chunk, span, now)
                allowed = session.allowed  # a renewal replaces it
            routes = None
        publishing.messages += fast
        sent += fast
        session.received_messages += sent
        # The backpressure of retained values and captures is not replaced, because the others may end much sooner.
        if fanout.published != fanned_out_before and fanout.is_congested():
            session.backpressure = session.backpressure or fanout.call_when_relieved
        elif self._budget.backlog and publishing.messages != published_before and len(chunk) >= _BULK_READ_BYTES:
            session.backpressure = session.backpressure or self._budget.call_after_backlog
        meter = session.meter
        if controls or meter.counts_messages:
            size = spans[-1][2] - spans[0][0] if spans else 0
            session.ready_at = now + meter.charge(messages=sent + receipts, size=size, controls=controls, now=now)

    def submit(self, session: Session, header: AnyHeader, body: bytes, now: float) -> None:
        """One frame of a client whose transport uses another encoding."""
        if isinstance(header, Publish | Send):
            try:
                frame = encode_frame(header, body)
            except MajulaError as error:
                self._refuse(session, header, error, now)
                return
            self.receive(session, frame, (frame_span(frame),), now)
            return
        if not session.is_open:
            return
        self.frames += 1
        session.received_frames += 1
        if isinstance(header, Call | Result | Receipt):
            wait_s = session.meter.charge(messages=1, size=len(body), controls=0, now=now)
        else:
            wait_s = session.meter.charge(messages=0, size=len(body), controls=1, now=now)
        session.ready_at = now + wait_s
        try:
            self._dispatch(session, header, body, now)
        except MajulaError as error:
            self._refuse(session, header, error, now)

    def publish_once(self, grants: Grants, meter: Meter, header: Publish, message: bytes, now: float) -> Backpressure | None:
        """One message of a client without a session. It is checked, counted and charged like the PUBLISH of a session.

        Returns:
            What the answer to the client must wait for, if anything.

        Raises:
            MajulaError: the message is refused.
        """
        assert not header.flags and not header.request, "only a session can get an ACK"
        sent = size = 0
        try:
            header_bytes = encode_header(header)
            frame = pack_frame(header_bytes, encode_run([message]))
            size = len(frame)
            self.frames += 1
            route = self._routes.by_header().get(header_bytes) or self._routes.find(header_bytes)[0]
            check_frame(grants, header)
            if len(message) > self._limits.message_bytes:
                raise too_large("the message", len(message), self._limits.message_bytes)
            if self._captures.patterns:
                self._captures.admit(header.topic, size)
            sent = self._publishing.deliver(route, frame, (0, PREFIX_BYTES + len(header_bytes), size), now)
            self._publishing.messages += sent
        except MajulaError:
            self.refused += 1
            raise
        finally:
            meter.charge(messages=sent, size=size, controls=0, now=now)
        if route.is_crowded and self._egress.fanout.is_congested():
            return self._egress.fanout.call_when_relieved
        return None

    # --- inside

    def _must_wait_for_stores(self, chunk: bytes, span: Span) -> bool:
        """Whether this is a confirmed publication that a store would capture, and cannot take now."""
        try:
            header = read_header(chunk, span)
        except ProtocolError:
            return False  # `_publish` ends the session for it.
        start, _, end = span
        return isinstance(header, Publish) and header.request != 0 and self._captures.must_wait(header.topic, end - start)

    def _defer_from(self, first: Span, session: Session, chunk: bytes, spans: Sequence[Span]) -> Sequence[Span]:
        """Defer this frame and the later ones. Returns those that were served."""
        served = spans.index(first)
        self._captures.defer(session, chunk, spans[served:])
        # They are counted when they come again.
        session.received_frames -= len(spans) - served
        self.frames -= len(spans) - served
        return spans[:served]

    def _serve(
        self, session: Session, serve: Callable[[Session, bytes, Span, float], None], chunk: bytes, span: Span, now: float
    ) -> int:
        """Serve one frame, and send any error to the client.

        Returns the number of control frames to charge for it. A refusal counts as one, because it costs more than the frame.
        """
        try:
            serve(session, chunk, span, now)
        except ProtocolError as error:
            self.refused += 1
            self._close(session, error, now)
        except MajulaError as error:
            self._refuse(session, read_header(chunk, span), error, now)
        else:
            return 0
        return 1

    def _refuse(self, session: Session, header: AnyHeader, error: MajulaError, now: float) -> None:
        self.refused += 1
        if isinstance(error, ProtocolError):
            self._close(session, error, now)
        elif isinstance(header, Call) and header.call > 0:
            self._egress.fail(session, header.call, error, now)
        else:
            if isinstance(header, Result):
                self._calls.result_refused(session, header, error, now)
            elif isinstance(header, Publish) and header.flags & RETAIN:
                error.detail["not_retained"] = header.topic  # The client's next `flush` raises such an error.
            request = getattr(header, "request", 0)
            self._egress.refuse(session, request, type(header).__name__.upper(), error, now)

    def _publish(self, session: Session, chunk: bytes, span: Span, now: float) -> None:
        """A PUBLISH with an unknown header, or one that needs more than forwarding."""
        start, body, end = span
        publishing = self._publishing
        header_bytes = chunk[start + PREFIX_BYTES : body]
        route = self._routes.by_header().get(header_bytes)
        if route is None:
            route, header = self._routes.find(header_bytes)
        else:
            header = route.header
        if session.grants is not None:
            self._check_publish(session, session.grants, header, header_bytes)
        if end - body > MESSAGE_PREFIX_BYTES + self._limits.message_bytes:
            raise too_large("the message", end - body - MESSAGE_PREFIX_BYTES, self._limits.message_bytes)
        if body == end:
            raise InvalidRequest("a PUBLISH holds at least one message")
        if self._captures.patterns and header.request:
            self._captures.admit(header.topic, end - start)
        if header.flags & RETAIN:
            clock = self._session_changes.clock
            run = chunk[body:end]
            sequence = clock.next_sequence()
            if route.has_targets:
                frame = encode_frame(replace(route.header, version=version_of(sequence, clock.node)), run)
                publishing.messages += publishing.deliver(route, frame, frame_span(frame), now)
            else:
                publishing.messages += count_run(run)
            self._session_changes.retain(session, header, run, sequence, now)
        elif header.request:
            # Subscribers get the frame without the number, see `Routes.find`.
            frame = encode_frame(route.header, chunk[body:end])
            publishing.messages += publishing.deliver(route, frame, (0, len(frame) - (end - body), len(frame)), now)
            self._egress.answer(session, encode_frame(Ack(header.request, "accepted")), now)
        else:
            publishing.messages += publishing.deliver(route, chunk, span, now)

    def _check_publish(self, session: Session, grants: Grants, header: Publish, header_bytes: bytes) -> None:
        check_frame(grants, header)
        allowed = session.allowed
        if allowed is not None and len(header_bytes) <= KEPT_HEADER_BYTES:
            if len(allowed) >= KEPT_HEADERS:
                allowed.clear()
            allowed.add(header_bytes)

    def _serve_decoded(self, session: Session, chunk: bytes, span: Span, now: float) -> None:
        header = read_header(chunk, span)
        if isinstance(header, Publish):  # its encoder did not write the shortest form, so the second byte is not the type
            self._publish(session, chunk, span, now)
        elif isinstance(header, Send):
            self._messages.send(session, chunk, span, now)
        else:
            self._dispatch(session, header, chunk[span[1] : span[2]], now)

    def _check_long(self, session: Session, header: Header, size: int) -> None:
        """Refuse a payload that is too large.

        Only the calls of stores and their results may be over `message_bytes`, and requests whose message `sending` checks.
        """
        if isinstance(header, Request) and header.operation in (SEND.name, BROADCAST.name):
            return
        limit = self._limits.message_bytes
        functions: Iterable[str] = ()
        if isinstance(header, Call):
            functions = [header.function]
        elif isinstance(header, Result):  # it does not name its function
            functions = session.functions
        if all(size > call_limit(function, limit) for function in functions):
            raise too_large("the payload", size, limit)

    def _dispatch(self, session: Session, header: Header, body: bytes, now: float) -> None:
        if isinstance(header, Call) and header.call > 0:
            self._calls.started += 1  # before the checks, as `_refuse` counts it as failed
        if len(body) > MESSAGE_PREFIX_BYTES + self._limits.message_bytes:
            self._check_long(session, header, len(body))
        if session.grants is not None:
            check_frame(session.grants, header, is_user=session.identity.issuer is not None)
        match header:
            case Call():
                self._calls.call(session, header, body, now)
            case Result():
                self._calls.result(session, header, body, now)
            case Cancel():
                self._calls.cancel(session, header, now)
            case Subscribe():
                self._session_changes.subscribe(session, header, now)
            case Unsubscribe():
                self._session_changes.unsubscribe(session, header, now)
            case Register():
                self._session_changes.register(session, header, now)
            case Unregister():
                self._session_changes.unregister(session, header, now)
            case Receipt():
                self._messages.acknowledge(session, header, now)
            case Request():
                self._local_requests.request(session, header, body, now)
            case Ping():
                self._session_changes.publishers.ping(session, header.number, now)
            case Pong():
                session.answered()
            case Hold():
                session.knows_hold = True
            case Bye():
                self._leave(session, now)
            case _:
                raise ProtocolError(f"a client does not send {type(header).__name__.upper()} here")


class PeerIngress:
    """Takes the frames of the other gateways of a node."""

    def __init__(self, switch: Switch) -> None:
        self._peers = switch.peers
        self._routes = switch.routes
        self._publishing = switch.publishing
        self._calls = switch.calls
        self._messages = switch.messages
        self._notify_subscribers = switch.notify_subscribers
        self._event_gaps = switch.event_gaps
        self._captures = switch.captures

    def receive(self, role: Role, chunk: bytes, spans: Iterable[Span], now: float) -> None:
        """Frames of another gateway, in order.

        Raises:
            MajulaError: a frame is invalid, which only an error in our code can cause.
        """
        peer = self._peers.get(role)
        if peer is None:
            return  # the gateway has ended, and those who waited for it have been told
        routes = self._routes.by_peer_header()
        for start, body, end in spans:
            kind = chunk[start + TYPE_AT]
            if kind == PUBLISH_TYPE:
                header_bytes = chunk[start + PREFIX_BYTES : body]
                route = routes.get(header_bytes)
                if route is None:
                    route = self._routes.find_for_peer(header_bytes)
                self._publishing.deliver(route, chunk, (start, body, end), now)
                continue
            span = (start, body, end)
            if kind == RESULT_TYPE:
                if self._calls.try_plain_result(peer, chunk, span, now):
                    continue
            elif kind == CALL_TYPE and self._calls.try_peer_call_plan(peer, chunk, span, now):
                continue
            header = read_header(chunk, span)
            match header:
                case Call():
                    self._calls.call_from_peer(peer, header, chunk[body:end], now)
                case Result():
                    self._calls.result(peer, header, chunk[body:end], now)
                case Cancel():
                    self._calls.cancel(peer, header, now)
                case Hold():
                    self._calls.hold(peer, header, now)
                case Send():
                    self._messages.send_from_peer(header, chunk[start:end], now)
                case Receipt():
                    self._messages.receipt_from_peer(header, chunk[start:end], now)
                case Slow() if body < end:
                    self._event_gaps.notify(chunk[body:end].decode(), header.dropped_messages)
                case Slow():
                    self._notify_subscribers(chunk[start:end], now)
                case Ping():
                    self._captures.answer_ping(peer, now)
                case Pong():
                    self._captures.take_pong(peer)
                case _:
                    raise ProtocolError(f"{type(header).__name__} does not travel between gateways")
