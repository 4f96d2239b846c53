"""Frames from other nodes: the FORWARDs that links give to this gateway.

    TOPIC, PUBLISH        to subscribers here and at the other gateways of this node; never to another node
    MARK                  how many messages the sender has sent here; if fewer came, subscribers are told by SLOW
    CALL, RESULT, CANCEL  to and from a `RemoteGateway`, as between gateways of one node
    HOLD, PING, PONG      see `overflow_budget` and `window`
    SEND, RECEIPT         see `messages`
    ASK, and its answer   see `requests`
    MOVED, RECEIVED       see `resending`
    AFTER                 see `reordering`

A link proves the node's identity and nothing else. The content of its frames is checked here; an invalid frame is counted and
never raises. Each sender numbers its FORWARDs, anew after each start. A publication is dropped if a newer one was
delivered before it. Any other frame is accepted once.

`mesh.remote_policy` of this node decides what the clients of other nodes may do here (`rights`).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from math import inf
from typing import TYPE_CHECKING

from majula import roles
from majula.auth import Grants
from majula.auth.remote_policy import Rights
from majula.errors import MajulaError, PermissionDenied, ProtocolError, Unavailable
from majula.gateway.mesh.peers import RemoteGateway
from majula.gateway.mesh.reordering import Reordering, read_predecessor
from majula.gateway.mesh.returned import ReturnedForwards
from majula.gateway.permissions import KEPT_HEADER_BYTES, KEPT_HEADERS, how_to_allow
from majula.messages.base import Role
from majula.tables.mesh import far_role
from majula.topics.names import SYSTEM_PREFIX, TOPIC_BYTES
from majula.wire.frames import (
    CALL_TYPE,
    PREFIX_BYTES,
    PUBLISH_TYPE,
    RESULT_TYPE,
    TYPE_AT,
    Span,
    count_run,
    encode_frame,
    find_frames,
    read_header,
)
from majula.wire.headers import Ack, Call, Cancel, Error, Hold, Ping, Pong, Publish, Receipt, Reply, Result, Send, Slow
from majula.wire.mesh import (
    AFTER_TYPE,
    ASK_TYPE,
    COPY,
    MARK_TYPE,
    MOVED_TYPE,
    RECEIVED_TYPE,
    SEQUENCE_WINDOW,
    TOPIC,
    Forward,
    ForwardHeader,
    Moved,
    Received,
    decode_ask,
    decode_forward_header,
    decode_mark,
    decode_move,
    read_forward,
    role_in_life,
)
from majula.wire.sizes import call_limit, too_large

if TYPE_CHECKING:
    from majula.gateway.switch import Switch

# Remembered gateways of other nodes, at most some 3 KB each.
_SENDERS = 16_384
# Cached constant parts of headers, some 500 bytes each: one for each sender, and one for each set of nodes that it publishes to.
# A part with 1,000 nodes is longer. Beyond either limit the cache starts empty.
_KNOWN = 8_192
_KNOWN_BYTES = 4 << 20
_NAME_CHARACTERS = 128
_WINDOW_MASK = (1 << SEQUENCE_WINDOW) - 1
# Publications of all senders that wait for older ones.
_REORDERED_BYTES = 16 << 20
# After a wait in vain, gaps of that sender cause no wait until it has had none for so long.
_LOSSY_S = 5.0
# A stalled link holds a FORWARD for up to 40 s. If numbers that no MOVED concerns stay behind for longer, another node has forged
# a publication with a number far ahead, which must not silence the sender for ever.
_OVERTAKEN_S = 45.0
# A new node's first frames may arrive before its row of the forwarding table, and wait for it. A restarted router publishes the
# table after 3 s at the latest (`routing.node`).
_EARLY_S = 4.0
_EARLY = 1_024
_EARLY_BYTES = 4 << 20
# Calls that were dropped before their sender was known. The sender is told as soon as it can be reached.
_DROPPED_CALLS = 4_096
_RETRY_AFTER_S = 0.25
# Seconds between two notices of missing messages. Each subscriber gets them, so a lying node could cause many.
_REPORT_S = 0.25
_COUNT_LIMIT = 1 << 53


class _Sender:
    """What has come from one gateway of another node. Any node on the path can forge publications, but nothing else. So
    publications have a state of their own, which `begin_topics` sets.
    """

    __slots__ = (
        "allowed",
        "back_to",
        "life",
        "lossy_until",
        "moved_after",
        "newest",
        "node",
        "received",
        "rights",
        "seen",
        "topic_life",
        "topics",
        "topics_at",
    )

    def __init__(self, node: str, rights: Rights) -> None:
        self.node = node
        self.rights = rights
        self.back_to: RemoteGateway | None = None
        """The row of the forwarding table that made an earlier life valid again."""
        self.begin(0)
        self.begin_topics(0)

    def begin(self, life: int) -> None:
        self.life = life
        """The newest life that sent anything but publications."""
        self.newest = 0
        """The number of its newest FORWARD."""
        self.seen = 0
        """Which numbers up to `newest` have come, as bits."""

    def begin_topics(self, life: int) -> None:
        self.topic_life = life
        """The newest life that published."""
        self.topics = 0
        """The number of its last FORWARD."""
        self.topics_at = 0.0
        """When the last FORWARD with publications came."""
        self.lossy_until = -inf
        """Until when a gap is taken for a loss at once."""
        self.moved_after = 0
        """The number that its newest MOVED has named."""
        self.received = -1
        """Messages since the first MARK; negative: no MARK has come."""
        self.allowed: set[bytes] = set()
        """PUBLISH headers that the policy allows."""

    def may_be_overtaken(self, forward: Forward, now: float) -> bool:
        """Whether a publication with a low number can be late. Otherwise the higher number was forged."""
        return now < self.topics_at + _OVERTAKEN_S or forward.sequence <= self.moved_after or forward.flags == COPY

    def is_repeated(self, sequence: int) -> bool:
        """Record this number. True: it has come before, or is too old to tell."""
        ahead = sequence - self.newest
        if ahead > 0:
            self.seen = ((self.seen << ahead) | 1) & _WINDOW_MASK if ahead < SEQUENCE_WINDOW else 1
            self.newest = sequence
            return False
        bit = 1 << -ahead if -ahead < SEQUENCE_WINDOW else 0
        if not bit or self.seen & bit:
            return True
        self.seen |= bit
        return False


class _KnownHeader:
    """The decoded constant part of a header."""

    __slots__ = ("end", "life", "sender")

    def __init__(self, sender: _Sender, end: Role, life: int) -> None:
        self.sender = sender
        self.end = end
        self.life = life


class MeshIngress:
    """Takes the FORWARDs for one gateway."""

    def __init__(self, switch: Switch) -> None:
        self._node_id = switch.node_id
        self._role = switch.role
        self._own_names = ("", switch.role, role_in_life(switch.role, switch.mesh.life))
        self._limits = switch.limits
        self._egress = switch.egress
        self._chores = switch.chores
        self._peers = switch.peers
        self._mesh = switch.mesh
        self._routes = switch.routes
        self._publishing = switch.publishing
        self._calls = switch.calls
        self._messages = switch.messages
        self._outgoing_requests = switch.outgoing_requests
        self._incoming_requests = switch.incoming_requests
        self._announce_gap = switch.announce_gap
        self._event_gaps = switch.event_gaps
        self._returned = ReturnedForwards(switch)
        self._senders: dict[Role, _Sender] = {}
        self._known: dict[bytes, _KnownHeader] = {}
        self._known_bytes = 0
        self._early: deque[tuple[float, _KnownHeader, bytes]] = deque()
        self._early_bytes = 0
        self._reorderings: dict[_Sender, Reordering] = {}
        self._dropped_calls: deque[tuple[_KnownHeader, int]] = deque(maxlen=_DROPPED_CALLS)
        self._unreported = self._unreported_bytes = 0
        self._report_at = 0.0
        self._received = self._invalid = self._late = self._repeated = self._old = self._denied = self._missing = self._stray = 0

    def policy_changed(self) -> None:
        """`Routes.policy` has changed."""
        for sender in self._senders.values():
            sender.rights = self._routes.policy.rights(sender.node)
            sender.allowed.clear()
        self._calls.forget()

    def receive(self, chunk: bytes, spans: Iterable[Span], now: float) -> None:
        """FORWARDs, in order. Their content never raises."""
        for span in spans:
            self._received += 1
            try:
                self._forward(chunk, span, now)
            except MajulaError:
                self._invalid += 1

    def retry(self, now: float) -> None:
        """The forwarding table has changed: deliver frames whose sender is known now."""
        early, self._early = self._early, deque()
        self._early_bytes = 0
        for until, known, body in early:
            if until > now:
                try:
                    self._unicast(known, body, 0, len(body), now, until)
                except MajulaError:
                    self._invalid += 1
            else:
                self._drop(known, body)
        dropped_calls, self._dropped_calls = self._dropped_calls, deque(maxlen=_DROPPED_CALLS)
        for known, number in dropped_calls:
            peer = self._row_of(known)
            if peer is not None:
                text = f"node {self._node_id!r} did not know the caller's node yet"
                self._egress.fail(peer, number, Unavailable(text, retry_after_s=_RETRY_AFTER_S, is_away=True), now)
            else:
                self._dropped_calls.append((known, number))

    def paths_lost(self, peers: Iterable[RemoteGateway], now: float) -> None:
        """A link to these gateways has ended, and the copies that were awaited from them may be lost with it."""
        for peer in peers:
            if peer.role in self._senders:
                self._stop_reordering(self._senders[peer.role], now)

    def ingress_changed(self, now: float) -> None:
        """This gateway has become the ingress gateway, or is no longer. Other gateways got publications meanwhile: these are no
        gap."""
        for sender in self._senders.values():
            self._give_up(sender, now)
            sender.received = -1

    def next_deadline(self) -> float:
        """When `on_timer` has something to do; inf: never."""
        due_at = self._report_at if self._unreported else inf
        for reordering in self._reorderings.values():
            due_at = min(due_at, reordering.until)
        return min(self._early[0][0], due_at) if self._early else due_at

    def on_timer(self, now: float) -> None:
        """Give up missing publications and send a notice of them, and drop frames whose sender has stayed unknown."""
        for sender in [sender for sender, reordering in self._reorderings.items() if reordering.until <= now]:
            self._give_up(sender, now)
        if self._unreported:
            self._report_missing(0, 0, now)
        while self._early and self._early[0][0] <= now:
            _, known, body = self._early.popleft()
            self._early_bytes -= len(body)
            self._drop(known, body)

    def statistics(self) -> dict[str, int]:
        return {
            "mesh_received_total": self._received,
            "mesh_wrong_total": self._invalid,
            "mesh_late_total": self._late,
            "mesh_replayed_total": self._repeated,
            "mesh_former_lives_total": self._old,
            "mesh_denied_total": self._denied,
            "mesh_missing_messages_total": self._missing,
            "mesh_stray_total": self._stray,
            "mesh_senders": len(self._senders),
            "mesh_early": len(self._early),
        }

    # --- inside

    def _forward(self, chunk: bytes, span: Span, now: float) -> None:
        _, body, end = span
        forward = read_forward(chunk, span)
        known = self._known.get(forward.rest)
        if known is None:
            header = decode_forward_header(forward.rest)
            if header.origin == self._node_id:
                self._returned.receive(header, forward.sequence, chunk, find_frames(chunk, body, end), now)
                return
            if header.receiver == self._role and header.role not in self._own_names:
                self._old += 1
                return
            known = self._learn(forward.rest, header)
        sender = known.sender
        if forward.flags & TOPIC:
            if known.life != sender.topic_life:
                if known.life < sender.topic_life and self._row_of(known) is None:
                    self._old += 1
                    return
                self._begin_topics(sender, known.life, now)
            sequence = forward.sequence
            if sequence <= sender.topics and sender.may_be_overtaken(forward, now):
                self._late += 1
            elif sequence != sender.topics + 1 or sender in self._reorderings:
                self._reorder(sender, forward, chunk[body:end], now)
            else:
                sender.topics, sender.topics_at = sequence, now
                self._deliver_publications(sender, chunk, body, end, now)
            return
        if known.life != sender.life:
            if known.life < sender.life:
                # A node that was restored from a backup counts its starts from there. An earlier life is accepted once for each
                # row of the table, because each change of the life forgets which numbers have come.
                row = self._row_of(known)
                if row is None or row is sender.back_to:
                    self._old += 1
                    return
                sender.back_to = row
            sender.begin(known.life)
        if sender.is_repeated(forward.sequence):
            self._repeated += 1
        else:
            self._unicast(known, chunk, body, end, now, now + _EARLY_S)

    def _row_of(self, known: _KnownHeader) -> RemoteGateway | None:
        """The sender, if the forwarding table confirms its life. Each node announces its own rows."""
        peer = self._peers.get(known.end)
        return peer if isinstance(peer, RemoteGateway) and peer.life == known.life else None

    def _learn(self, rest: bytes, found: ForwardHeader) -> _KnownHeader:
        """Check the constant part of a header, and remember it."""
        if not roles.is_gateway(found.sender) or found.role not in self._own_names:
            raise ProtocolError("this FORWARD has an invalid sender, or is not for this gateway")
        if not 0 < found.life < 1 << 63 or len(found.origin) > _NAME_CHARACTERS or len(found.sender) > _NAME_CHARACTERS:
            raise ProtocolError("this FORWARD has a sender with an invalid name or life")
        end = far_role(found.origin, found.sender)
        sender = self._senders.get(end)
        if sender is None:
            if len(self._senders) >= _SENDERS:
                self._forget_senders()
            sender = self._senders[end] = _Sender(found.origin, self._routes.policy.rights(found.origin))
        self._known_bytes += len(rest)
        if len(self._known) >= _KNOWN or self._known_bytes > _KNOWN_BYTES:
            self._known.clear()
            self._known_bytes = len(rest)
        known = self._known[rest] = _KnownHeader(sender, end, found.life)
        return known

    def _forget_senders(self) -> None:
        """Forget senders that are not in the forwarding table: they are gone, or forged. If that leaves too many, forget all.
        Doing it for all at once makes a flood of forged senders cheap."""
        self._senders = {end: sender for end, sender in self._senders.items() if end in self._peers}
        if len(self._senders) >= _SENDERS:
            self._senders.clear()
        self._known.clear()
        self._known_bytes = 0

    # --- paths that move

    def _receive_move(self, sender: _Sender, peer: RemoteGateway, header: Moved | Received, now: float) -> None:
        if isinstance(header, Received):
            self._mesh.resend(peer, header, now)
            return
        if sender.topic_life != peer.life:
            self._begin_topics(sender, peer.life, now)
        sender.moved_after = max(sender.moved_after, header.publication)
        if header.publication > sender.topics:
            self._reordering_of(sender, now).moved(header.publication, now)
        seen = sender.seen.to_bytes((sender.seen.bit_length() + 7) // 8, "little")
        self._mesh.answer_urgently(peer, encode_frame(Received(header.move, sender.topics, sender.newest, seen)))

    def _reorder(self, sender: _Sender, forward: Forward, body: bytes, now: float) -> None:
        """Deliver publications that may have overtaken others, or let them wait."""
        sequence = forward.sequence
        predecessor = read_predecessor(self._node_id, sequence, body)
        if sequence <= sender.topics:  # the higher number was forged
            self._stop_reordering(sender, now)
            sender.topics = sequence - 1
        if sender not in self._reorderings and (predecessor <= sender.topics or self._accepts_gap(sender, now)):
            self._deliver_in_order(sender, [(sequence, body)], now)
            return
        reordering = self._reordering_of(sender, now)
        ready = reordering.receive(sequence, predecessor, body, now, is_copy=forward.flags == COPY)
        self._deliver_in_order(sender, ready, now)
        if reordering.is_done:
            self._stop_reordering(sender, now)
        elif sum(one.bytes for one in self._reorderings.values()) > _REORDERED_BYTES:
            self._give_up(sender, now)

    def _accepts_gap(self, sender: _Sender, now: float) -> bool:
        """Note a gap. True: a wait is useless, because the sender repeats nothing, or because a full link keeps dropping."""
        if now < sender.lossy_until:
            sender.lossy_until = now + _LOSSY_S
            return True
        hop = self._mesh.hops.get(sender.node)
        return hop is None or not hop.resends

    def _give_up(self, sender: _Sender, now: float) -> None:
        sender.lossy_until = now + _LOSSY_S
        self._stop_reordering(sender, now)

    def _reordering_of(self, sender: _Sender, now: float) -> Reordering:
        self._chores.are_due = True
        if sender not in self._reorderings:
            self._reorderings[sender] = Reordering(sender.topics, now)
        return self._reorderings[sender]

    def _stop_reordering(self, sender: _Sender, now: float) -> None:
        reordering = self._reorderings.pop(sender, None)
        if reordering is not None:
            self._deliver_in_order(sender, reordering.take_all(), now)

    def _deliver_in_order(self, sender: _Sender, bodies: Iterable[tuple[int, bytes]], now: float) -> None:
        for sequence, body in bodies:
            if sequence <= sender.topics:
                continue
            sender.topics, sender.topics_at = sequence, now
            try:
                self._deliver_publications(sender, body, 0, len(body), now)
            except MajulaError:
                self._invalid += 1

    # --- publications

    def _begin_topics(self, sender: _Sender, life: int, now: float) -> None:
        self._stop_reordering(sender, now)
        sender.begin_topics(life)

    def _deliver_publications(self, sender: _Sender, chunk: bytes, at: int, end: int, now: float) -> None:
        routes = self._routes.by_node_header()
        for start, body, after in find_frames(chunk, at, end):
            if chunk[start + TYPE_AT] == PUBLISH_TYPE:
                header_bytes = chunk[start + PREFIX_BYTES : body]
                route = routes.get(header_bytes) or self._routes.find_for_node(header_bytes)
                if sender.rights.publish is not None and not _may_publish(
                    sender, sender.rights.publish, route.header.topic, header_bytes
                ):
                    self._denied += 1
                    count = count_run(chunk, body, after)
                else:
                    count = self._publishing.deliver(route, chunk, (start, body, after), now)
                if sender.received >= 0:
                    sender.received += count
            elif chunk[start + TYPE_AT] == MARK_TYPE:
                self._receive_mark(sender, decode_mark(chunk[start + PREFIX_BYTES : body]).messages.get(self._node_id), now)
            elif chunk[start + TYPE_AT] != AFTER_TYPE:
                raise ProtocolError("this frame is not a publication")

    def _receive_mark(self, sender: _Sender, sent: int | None, now: float) -> None:
        if sent is None or not 0 <= sent < 1 << 63:
            raise ProtocolError("this MARK has no count for this node")
        missing = sent - sender.received
        if sender.received >= 0 and missing > 0 and not sender.rights.grants.denies_all("publish"):
            self._missing += missing
            self._report_missing(missing, 0, now)
        sender.received = sent

    def _report_missing(self, messages: int, size: int, now: float) -> None:
        """Count missing messages, and tell the subscribers unless that happened a moment ago."""
        self._chores.are_due = True
        self._unreported = min(self._unreported + messages, _COUNT_LIMIT)
        self._unreported_bytes = min(self._unreported_bytes + max(size, 0), _COUNT_LIMIT)
        if now >= self._report_at:
            self._report_at = now + _REPORT_S
            frame = encode_frame(Slow(self._unreported, self._unreported_bytes))
            self._unreported = self._unreported_bytes = 0
            self._announce_gap(frame, now)

    # --- other frames

    # until: when frames of an unknown sender are dropped.
    def _unicast(  # noqa: PLR0917
        self, known: _KnownHeader, chunk: bytes, at: int, end: int, now: float, until: float
    ) -> None:
        peer = self._peers.get(known.end)
        if not isinstance(peer, RemoteGateway) or peer.life != known.life:
            if isinstance(peer, RemoteGateway) and peer.life > known.life:
                self._old += 1
                return
            # A new or restarted gateway, which the table does not contain yet.
            size = end - at
            if until <= now or len(self._early) >= _EARLY or self._early_bytes + size > _EARLY_BYTES:
                self._drop(known, chunk[at:end])
            else:
                self._chores.are_due = True
                self._early.append((until, known, chunk[at:end]))
                self._early_bytes += size
            return
        calls, limit = self._calls, self._limits.message_bytes
        for span in find_frames(chunk, at, end):
            start, body, after = span
            kind = chunk[start + TYPE_AT]
            if kind == RESULT_TYPE:
                if calls.try_plain_result(peer, chunk, span, now):
                    continue
            elif kind == CALL_TYPE and after - body <= limit and calls.try_peer_call_plan(peer, chunk, span, now):
                continue
            try:
                if kind == ASK_TYPE:
                    ask = decode_ask(chunk[start + PREFIX_BYTES : body])
                    self._incoming_requests.ask(peer, known.sender.rights, ask, chunk[body:after], now)
                elif kind in (MOVED_TYPE, RECEIVED_TYPE):
                    self._receive_move(known.sender, peer, decode_move(chunk[start + PREFIX_BYTES : body]), now)
                else:
                    self._frame(known, peer, chunk, span, now)
            except MajulaError:
                self._invalid += 1

    def _drop(self, known: _KnownHeader, frames: bytes) -> None:
        """Drop frames of an unknown sender, and note its calls."""
        self._stray += 1
        try:
            for span in find_frames(frames, 0, len(frames)):
                if frames[span[0] + TYPE_AT] == CALL_TYPE:
                    header = read_header(frames, span)
                    if isinstance(header, Call) and header.call > 0:
                        self._dropped_calls.append((known, header.call))
        except ProtocolError:
            self._invalid += 1

    def _frame(self, known: _KnownHeader, peer: RemoteGateway, chunk: bytes, span: Span, now: float) -> None:
        start, body, end = span
        header = read_header(chunk, span)
        rights = known.sender.rights
        match header:
            case Call():
                self.serve_call(peer, rights, header, chunk[body:end], now)
            case Result():
                self._calls.result(peer, header, chunk[body:end], now)
            case Cancel():
                self._calls.cancel(peer, header, now)
            case Hold():
                self._calls.hold(peer, header, now)
            case Ping():
                self._egress.answer(peer, encode_frame(Pong(header.number)), now)
            case Pong():
                self._mesh.confirmed(peer, header.number)
            case Send():
                self._messages.send_from_node(peer.node, rights, header, chunk[start:end], now)
            case Receipt():
                self._messages.receipt_from_node(peer.node, header, chunk[start:end], now)
            case Publish() if header.queue and len(header.topic) <= TOPIC_BYTES:
                if rights.publish is not None and not _may_publish(known.sender, rights.publish, header.topic, b""):
                    self._denied += 1
                    return
                self._publishing.deliver(self._routes.find_for_peer(chunk[start + PREFIX_BYTES : body]), chunk, span, now)
            case Slow():
                self._receive_slow(known.sender, header, chunk[body:end], now)
            case Reply() | Ack() | Error():
                self._outgoing_requests.answered(peer.node, header, chunk[body:end], now)
            case _:
                raise ProtocolError(f"{type(header).__name__} does not travel between nodes")

    def _receive_slow(self, sender: _Sender, header: Slow, body: bytes, now: float) -> None:
        """Tell subscribers of a loss, unless the policy would have kept the messages from them. A body names their topic."""
        rights = sender.rights
        count = max(header.dropped_messages, 1)
        if not body:
            if not rights.grants.denies_all("publish"):
                self._report_missing(count, header.dropped_bytes, now)
            return
        topic = body.decode(errors="replace")
        if len(body) > TOPIC_BYTES or not topic.startswith(SYSTEM_PREFIX):
            raise ProtocolError("the body of this SLOW is not a topic of events")
        if rights.publish is None or _may_publish(sender, rights.publish, topic, b""):
            self._event_gaps.notify(topic, count)

    def serve_call(self, peer: RemoteGateway, rights: Rights, header: Call, body: bytes, now: float) -> None:
        """Check a decoded CALL of another node, and start or refuse it."""
        if header.call <= 0:
            raise ProtocolError("the number of a call is more than 0")
        error: MajulaError | None = None
        if rights.call is not None and (scope := rights.call.missing("call", header.function)):
            self._denied += 1
            error = PermissionDenied(
                f"node {self._node_id!r} does not allow this: {how_to_allow(peer.node, scope)}", scope=f"call:{header.function}"
            )
        elif len(body) > call_limit(header.function, self._limits.message_bytes):
            error = too_large(f"at node {self._node_id!r} the call", len(body), self._limits.message_bytes)
        if error is not None:
            self._egress.fail(peer, header.call, error, now)
        else:
            self._calls.call_from_peer(peer, header, body, now)


def _may_publish(sender: _Sender, grants: Grants, topic: str, header_bytes: bytes) -> bool:
    """Whether the policy allows this publication. Events of a node (`$SYS.`) need no allowance, as no client can publish
    them."""
    if header_bytes in sender.allowed:
        return True
    if grants.denial("publish", topic) if topic.startswith(SYSTEM_PREFIX) else grants.missing("publish", topic):
        return False
    if header_bytes and len(header_bytes) <= KEPT_HEADER_BYTES:
        if len(sender.allowed) >= KEPT_HEADERS:
            sender.allowed.clear()
        sender.allowed.add(header_bytes)
    return True
