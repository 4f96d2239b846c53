"""Frames from other nodes: the FORWARDs that links give to this gateway.

    PUBLISH, MARK, AFTER, SLOW   see `topic_ingress`
    CALL, RESULT, CANCEL         to and from a `RemoteGateway`, as between gateways of one node
    HOLD, PING, PONG             see `overflow_budget` and `window`
    SEND, RECEIPT                see `messages`
    ASK, and its answer          see `requests`
    CLOCK                        see `deadlines`
    MOVED, RECEIVED              see `resending`

A link proves the node's identity and nothing else, so this module checks the content of its frames. It counts an invalid frame,
and never raises an error for it.

A *life* is one start of a gateway, and a *unicast* is a FORWARD without the flag TOPIC. A sender numbers its unicasts anew in
each life, and this gateway accepts each number once.

`mesh.remote_policy` of this node decides what the clients of other nodes may do here.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from typing import TYPE_CHECKING, NamedTuple

from majula import roles
from majula.auth.remote_policy import Rights
from majula.errors import MajulaError, PermissionDenied, ProtocolError, Unavailable
from majula.gateway.mesh.deadlines import DeadlineGuard
from majula.gateway.mesh.peers import RemoteGateway
from majula.gateway.mesh.returned import ReturnedForwards
from majula.gateway.mesh.topic_ingress import Publisher, TopicIngress
from majula.gateway.permissions import how_to_allow
from majula.messages.base import Role
from majula.tables.mesh import far_role
from majula.topics.names import TOPIC_BYTES
from majula.wire.deadlines import CLOCK_TYPE, decode_clock
from majula.wire.frames import CALL_TYPE, PREFIX_BYTES, RESULT_TYPE, TYPE_AT, Span, encode_frame, find_frames, read_header
from majula.wire.headers import Ack, Call, Cancel, Error, Hold, Ping, Pong, Publish, Receipt, Reply, Result, Send, Slow
from majula.wire.mesh import (
    ASK_TYPE,
    MOVED_TYPE,
    RECEIVED_TYPE,
    SEQUENCE_WINDOW,
    TOPIC,
    Ask,
    ForwardHeader,
    Moved,
    Received,
    decode_ask,
    decode_forward_header,
    decode_move,
    read_forward,
    role_in_life,
)
from majula.wire.sizes import call_limit, too_large

if TYPE_CHECKING:
    from majula.gateway.switch import Switch

# A remembered gateway of another node takes up to some 3 KB.
_MAX_SENDERS = 16_384
# The constant parts of headers are cached. Each sender has one, and one more for each set of nodes that it publishes to. A part
# takes some 500 bytes, or more with many nodes. The cache is cleared when it reaches either limit.
_MAX_HEADERS = 8_192
_MAX_HEADER_BYTES = 4 << 20
_MAX_NAME_CHARACTERS = 128
_WINDOW_MASK = (1 << SEQUENCE_WINDOW) - 1

# A new node's first frames may arrive before its row of the forwarding table, and wait for it. A restarted router publishes the
# table after 3 s at the latest (`routing.startup`).
_EARLY_S = 4.0
_MAX_EARLY = 1_024
_MAX_EARLY_BYTES = 4 << 20
# So many of the calls in dropped early frames are remembered. Each gets an error as soon as its sender can be reached.
_MAX_DROPPED_CALLS = 4_096
_RETRY_AFTER_S = 0.25


class _Sender:
    """A gateway of another node as a sender of unicasts. `publisher` has its rights, and the state of its publications."""

    __slots__ = ("life", "newest", "publisher", "restored_by", "seen")

    def __init__(self, publisher: Publisher) -> None:
        self.publisher = publisher
        self.restored_by: RemoteGateway | None = None  # the row that has made an earlier life valid again
        self.begin(0)

    def begin(self, life: int) -> None:
        """Begin to follow the unicasts of another life."""
        self.life = life
        self.newest = 0  # the highest number that has come
        self.seen = 0  # bit n says that the number `newest - n` has come

    def try_accept(self, sequence: int) -> bool:
        """Record the number of a unicast. Return False if it has come before, or is too old to tell."""
        ahead = sequence - self.newest
        if ahead > 0:
            if ahead < SEQUENCE_WINDOW:
                self.seen = (self.seen << ahead | 1) & _WINDOW_MASK
            else:
                self.seen = 1  # A shift by an unlimited distance would let the sender exhaust our memory.
            self.newest = sequence
            return True

        age = -ahead
        if age >= SEQUENCE_WINDOW:
            return False  # The window no longer shows whether it has come, and a call must not run twice.
        if self.seen >> age & 1:
            return False
        self.seen |= 1 << age
        return True


class _Origin:
    """The decoded constant part of a header: a sender in one of its lives. Its role is `NODE/gateway:PORT`."""

    __slots__ = ("life", "role", "sender")

    def __init__(self, sender: _Sender, role: Role, life: int) -> None:
        self.sender = sender
        self.role = role
        self.life = life


class _EarlyFrames(NamedTuple):
    """The body of a FORWARD that waits for its sender's row."""

    until: float
    origin: _Origin
    body: bytes


class MeshIngress:
    """Checks the FORWARDs for one gateway, and passes their frames to the parts of its switch."""

    def __init__(self, switch: Switch, now: float) -> None:
        self.topics = TopicIngress(switch, now)
        self._returned = ReturnedForwards(switch)
        self._deadlines = DeadlineGuard(mesh=switch.mesh, chores=switch.chores, begin=self._begin_call)

        self._node_id = switch.node_id
        self._role = switch.role
        # A FORWARD addresses this gateway as the node's ingress gateway, by its role, or by its role and life.
        self._own_names = ("", switch.role, role_in_life(switch.role, switch.mesh.life))
        self._limits = switch.limits
        self._egress = switch.egress
        self._chores = switch.chores
        self._peers = switch.peers
        self._mesh = switch.mesh
        self._routes = switch.routes
        self._calls = switch.calls
        self._messages = switch.messages
        self._outgoing_requests = switch.outgoing_requests
        self._incoming_requests = switch.incoming_requests

        self._senders: dict[Role, _Sender] = {}
        self._origins: dict[bytes, _Origin] = {}  # by the constant part of the header
        self._origin_bytes = 0

        self._early: deque[_EarlyFrames] = deque()
        self._early_bytes = 0
        self._dropped_calls: deque[tuple[_Origin, int]] = deque(maxlen=_MAX_DROPPED_CALLS)

        self._received = 0
        self._invalid = 0
        self._repeated = 0
        self._of_former_lives = 0
        self._denied = 0
        self._stray = 0

    # --- changes

    def policy_changed(self) -> None:
        """Apply a change of `Routes.policy`."""
        for sender in self._senders.values():
            publisher = sender.publisher
            publisher.rights = self._routes.policy.rights(publisher.node)
            publisher.allowed_headers.clear()
        # A call that has a plan is passed on without a check of its rights.
        self._calls.forget()

    def ingress_changed(self, now: float) -> None:
        """Note that this gateway may have become the ingress gateway, or may have ceased to be it."""
        self.topics.ingress_since = now
        for sender in self._senders.values():
            self.topics.interrupt(sender.publisher, now)

    # --- FORWARDs

    def receive(self, chunk: bytes, spans: Iterable[Span], now: float) -> None:
        """Handle FORWARDs in order. An invalid one is counted, and raises no error."""
        for span in spans:
            self._received += 1
            try:
                self._receive_forward(chunk, span, now)
            except MajulaError:
                self._invalid += 1

    def _receive_forward(self, chunk: bytes, span: Span, now: float) -> None:
        _, body, end = span
        forward = read_forward(chunk, span)
        origin = self._origins.get(forward.rest)
        if origin is None:
            header = decode_forward_header(forward.rest)
            if header.origin == self._node_id:
                # This is a FORWARD of our own, which a full link on its path has returned.
                self._returned.receive(header, forward.sequence, chunk, find_frames(chunk, body, end), now)
                return
            if header.receiver == self._role and header.role not in self._own_names:
                # It was meant for a predecessor of this gateway, which may have run its calls already.
                self._of_former_lives += 1
                return
            origin = self._learn_origin(forward.rest, header, now)

        sender = origin.sender
        if forward.flags & TOPIC:
            if origin.life != sender.publisher.life and not self._try_begin_publications(origin, now):
                return
            self.topics.receive(sender.publisher, forward, chunk, span, now)
            return

        if origin.life != sender.life and not self._try_begin_unicasts(origin):
            return
        if not sender.try_accept(forward.sequence):
            self._repeated += 1
            return

        # A unicast needs its sender's row, because the answers go there. This is `_row_of`, inlined for speed.
        peer = self._peers.get(origin.role)
        if isinstance(peer, RemoteGateway) and peer.life == origin.life:
            self._receive_unicasts(sender, peer, chunk, find_frames(chunk, body, end), now)
        else:
            self._await_row(_EarlyFrames(now + _EARLY_S, origin, chunk[body:end]))

    # --- senders and their lives

    def _try_begin_publications(self, origin: _Origin, now: float) -> bool:
        """Begin to follow the publications of another life. Return False if that life is over."""
        publisher = origin.sender.publisher
        # An earlier life is valid if the table has it. The node was restored from a backup then, or the later life was forged.
        if origin.life < publisher.life and self._row_of(origin) is None:
            self._of_former_lives += 1
            return False
        self.topics.begin_life(publisher, origin.life, now)
        return True

    def _try_begin_unicasts(self, origin: _Origin) -> bool:
        """Begin to follow the unicasts of another life. Return False if that life is over."""
        sender = origin.sender
        if origin.life < sender.life:
            # A node that was restored from a backup counts its starts from there. An earlier life is accepted once for each
            # row of the table, because each change of the life forgets which numbers have come.
            row = self._row_of(origin)
            if row is None or row is sender.restored_by:
                self._of_former_lives += 1
                return False
            sender.restored_by = row
        sender.begin(origin.life)
        return True

    def _row_of(self, origin: _Origin) -> RemoteGateway | None:
        """Return the sender if the forwarding table confirms its life. Each node announces its own rows."""
        peer = self._peers.get(origin.role)
        if isinstance(peer, RemoteGateway) and peer.life == origin.life:
            return peer
        return None

    def _learn_origin(self, rest: bytes, header: ForwardHeader, now: float) -> _Origin:
        """Check the constant part of a header, and cache it.

        Raises:
            ProtocolError: the sender is invalid, or the FORWARD is not for this gateway.
        """
        if not roles.is_gateway(header.sender) or header.role not in self._own_names:
            raise ProtocolError("this FORWARD has an invalid sender, or is not for this gateway")
        # Life 0 stands for a sender that has sent nothing yet. The names are stored, so their length must be bounded.
        is_life_valid = 0 < header.life < 1 << 63
        is_name_too_long = max(len(header.origin), len(header.sender)) > _MAX_NAME_CHARACTERS
        if not is_life_valid or is_name_too_long:
            raise ProtocolError("this FORWARD has a sender with an invalid name or life")

        role = far_role(header.origin, header.sender)
        sender = self._senders.get(role)
        if sender is None:
            if len(self._senders) >= _MAX_SENDERS:
                self._forget_senders(now)
            sender = _Sender(Publisher(header.origin, role, self._routes.policy.rights(header.origin)))
            self._senders[role] = sender

        if len(self._origins) >= _MAX_HEADERS or self._origin_bytes + len(rest) > _MAX_HEADER_BYTES:
            self._forget_origins()
        origin = _Origin(sender, role, header.life)
        self._origins[rest] = origin
        self._origin_bytes += len(rest)
        return origin

    def _forget_senders(self, now: float) -> None:
        """Forget the senders that have gone or are forged. Doing it for all at once makes a flood of forged ones cheap."""
        # A sender that may return stays. Otherwise it would retransmit its kept frames, and they would be delivered twice.
        forgotten = [role for role in self._senders if role not in self._peers and not self._mesh.outages.may_return(role, now)]
        if not forgotten:
            forgotten = list(self._senders)  # The limit holds even if all senders are real.
        for role in forgotten:
            sender = self._senders.pop(role)
            self.topics.forget(sender.publisher, now)
        # A cached header would still lead to a forgotten sender, which no change of the policy reaches.
        self._forget_origins()

    def _forget_origins(self) -> None:
        self._origins.clear()
        self._origin_bytes = 0

    # --- unicasts that come before their sender's row

    def gateways_added(self, now: float) -> None:
        """Resume the work that waits for a sender's row. Call it when the forwarding table has got a new gateway."""
        waiting = self._early
        self._early = deque()
        self._early_bytes = 0
        for early in waiting:
            self._retry_early(early, now)

        self._fail_dropped_calls(now)
        self.topics.ask_for_explanations(now)

    def _retry_early(self, early: _EarlyFrames, now: float) -> None:
        peer = self._row_of(early.origin)
        if now >= early.until:
            self._drop_early(early)
        elif peer is None:
            self._await_row(early)
        else:
            try:
                self._receive_unicasts(early.origin.sender, peer, early.body, find_frames(early.body, 0, len(early.body)), now)
            except MajulaError:
                self._invalid += 1

    def _await_row(self, early: _EarlyFrames) -> None:
        """Keep the frames of a new or restarted gateway, which the table does not have yet."""
        peer = self._peers.get(early.origin.role)
        if isinstance(peer, RemoteGateway) and peer.life > early.origin.life:
            # The table has a successor of the sender, so the wait would be in vain.
            self._of_former_lives += 1
            return
        if len(self._early) >= _MAX_EARLY or self._early_bytes + len(early.body) > _MAX_EARLY_BYTES:
            self._drop_early(early)
            return

        self._early.append(early)
        self._early_bytes += len(early.body)
        self._chores.are_due = True

    def _drop_early(self, early: _EarlyFrames) -> None:
        """Drop the frames of an unknown sender, and note its calls for `_fail_dropped_calls`."""
        self._stray += 1
        frames = early.body
        try:
            for span in find_frames(frames, 0, len(frames)):
                start, _, _ = span
                if frames[start + TYPE_AT] != CALL_TYPE:
                    continue  # `read_header` would refuse the frames that only gateways exchange, such as ASK.
                header = read_header(frames, span)
                if isinstance(header, Call) and header.call > 0:
                    self._dropped_calls.append((early.origin, header.call))
        except ProtocolError:
            self._invalid += 1

    def _fail_dropped_calls(self, now: float) -> None:
        """Answer the dropped calls of the senders that can be reached now. Otherwise they would wait until their deadlines."""
        dropped_calls = list(self._dropped_calls)
        self._dropped_calls.clear()
        for origin, number in dropped_calls:
            peer = self._row_of(origin)
            if peer is None:
                self._dropped_calls.append((origin, number))
                continue
            reason = f"node {self._node_id!r} did not know the caller's node yet"
            self._egress.fail(peer, number, Unavailable(reason, retry_after_s=_RETRY_AFTER_S, is_away=True), now)

    # --- unicasts

    def _receive_unicasts(self, sender: _Sender, peer: RemoteGateway, chunk: bytes, spans: list[Span], now: float) -> None:
        """Handle the frames of one FORWARD. An invalid frame is counted, and the frames after it are still handled."""
        calls = self._calls
        limit_bytes = self._limits.message_bytes
        for span in spans:
            start, body, end = span
            kind = chunk[start + TYPE_AT]

            # The usual call and result are passed on without being decoded. A plan does not check the size of a call.
            if kind == RESULT_TYPE:
                if calls.try_plain_result(peer, chunk, span, now):
                    continue
            elif kind == CALL_TYPE and end - body <= limit_bytes and calls.try_peer_call_plan(peer, chunk, span, now):
                continue

            try:
                if kind == ASK_TYPE:
                    ask = decode_ask(chunk[start + PREFIX_BYTES : body])
                    self._deadlines.admit(peer, ask, chunk[body:end], now)
                elif kind == CLOCK_TYPE:
                    clock = decode_clock(chunk[start + PREFIX_BYTES : body])
                    self._deadlines.receive_clock(peer, clock, now)
                elif kind in (MOVED_TYPE, RECEIVED_TYPE):
                    move = decode_move(chunk[start + PREFIX_BYTES : body])
                    self._receive_move(sender, peer, move, now)
                else:
                    self._dispatch(sender.publisher, peer, chunk, span, now)
            except MajulaError:
                self._invalid += 1

    def _receive_move(self, sender: _Sender, peer: RemoteGateway, header: Moved | Received, now: float) -> None:
        """Retransmit the frames that a RECEIVED lacks, or answer a MOVED with the numbers that have come."""
        publisher = sender.publisher
        if isinstance(header, Received):
            self._mesh.resend(peer, header, now)
            self.topics.explained(publisher, peer.life, header.earlier_messages, now)
            return

        # This step comes first, because the MOVED of a restarted gateway resets `publisher.delivered`.
        self.topics.moved(publisher, peer.life, header, now)
        seen_bytes = (sender.seen.bit_length() + 7) // 8
        answer = Received(
            move=header.move,
            publication=publisher.delivered,
            newest=sender.newest,
            seen=sender.seen.to_bytes(seen_bytes, "little"),
            earlier_messages=self._mesh.earlier_messages(peer),
        )
        self._mesh.answer_urgently(peer, encode_frame(answer))

    def _dispatch(self, publisher: Publisher, peer: RemoteGateway, chunk: bytes, span: Span, now: float) -> None:
        """Decode a frame of the clients' protocol, and pass it to the part for its feature."""
        start, body, end = span
        header = read_header(chunk, span)
        match header:
            case Call():
                self._deadlines.admit(peer, header, chunk[body:end], now)
            case Result():
                self._calls.result(peer, header, chunk[body:end], now)
            case Cancel():
                # The call may still wait for its sender's clock, or it may have begun.
                self._deadlines.cancel(peer, header.call)
                self._calls.cancel(peer, header, now)
            case Hold():
                self._calls.hold(peer, header, now)
            case Ping():
                self._egress.answer(peer, encode_frame(Pong(header.number)), now)
            case Pong():
                self._mesh.receive_pong(peer, header.number)
            case Send():
                self._messages.send_from_node(peer.node, publisher.rights, header, chunk[start:end], now)
            case Receipt():
                self._messages.receipt_from_node(peer.node, header, chunk[start:end], now)
            case Publish() if header.queue and len(header.topic) <= TOPIC_BYTES:
                # Only the share of a queue group comes as a unicast. Routes are cached by topic, so its length is limited.
                self.topics.receive_for_group(publisher, header, chunk, span, now)
            case Slow():
                self.topics.receive_slow(publisher, header, chunk[body:end], now)
            case Reply() | Ack() | Error():
                self._outgoing_requests.receive_answer(peer.node, header, chunk[body:end], now)
            case _:
                raise ProtocolError(f"{type(header).__name__} does not travel between nodes")

    def _begin_call(self, peer: RemoteGateway, header: Call | Ask, body: bytes, now: float) -> None:
        """Serve a CALL or an ASK that `DeadlineGuard` has admitted. The policy may have changed while it waited."""
        rights = self._routes.policy.rights(peer.node)
        try:
            if isinstance(header, Call):
                self.serve_call(peer, rights, header, body, now)
            else:
                self._incoming_requests.ask(peer, rights, header, body, now)
        except MajulaError:
            self._invalid += 1

    def serve_call(self, peer: RemoteGateway, rights: Rights, header: Call, body: bytes, now: float) -> None:
        """Check a decoded CALL of another node, and start or refuse it.

        Raises:
            ProtocolError: the number of the call is invalid.
        """
        if header.call <= 0:
            raise ProtocolError("the number of a call is more than 0")

        if rights.call is not None:
            missing_scope = rights.call.missing("call", header.function)
            if missing_scope:
                self._denied += 1
                reason = f"node {self._node_id!r} does not allow this: {how_to_allow(peer.node, missing_scope)}"
                self._egress.fail(peer, header.call, PermissionDenied(reason, scope=f"call:{header.function}"), now)
                return

        # The caller's node has checked only its own limit, which may be higher.
        if len(body) > call_limit(header.function, self._limits.message_bytes):
            error = too_large(f"at node {self._node_id!r} the call", len(body), self._limits.message_bytes)
            self._egress.fail(peer, header.call, error, now)
            return

        self._calls.call_from_peer(peer, header, body, now)

    # --- the timer and the status

    def next_deadline(self) -> float:
        """Return when `on_timer` must be called next, or `inf` if nothing is due."""
        deadline = min(self.topics.next_deadline(), self._deadlines.due_at)
        if self._early:
            deadline = min(deadline, self._early[0].until)
        return deadline

    def on_timer(self, now: float) -> None:
        """End the waits of publications and calls that are over, and drop the frames whose sender has stayed unknown."""
        self.topics.on_timer(now)
        self._deadlines.on_timer(now)
        while self._early and now >= self._early[0].until:
            early = self._early.popleft()
            self._early_bytes -= len(early.body)
            self._drop_early(early)

    def statistics(self) -> dict[str, int]:
        return {
            "mesh_received_total": self._received,
            "mesh_wrong_total": self._invalid + self.topics.invalid,
            "mesh_late_total": self.topics.late,
            "mesh_replayed_total": self._repeated,
            "mesh_former_lives_total": self._of_former_lives,
            "mesh_denied_total": self._denied + self.topics.denied,
            "mesh_missing_messages_total": self.topics.missing,
            "mesh_stray_total": self._stray,
            "mesh_senders": len(self._senders),
            "mesh_early": len(self._early),
            **self._deadlines.statistics(),
        }
