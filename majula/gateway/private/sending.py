"""Private messages of clients without flows: this gateway runs the flow as their sender, and reports the outcome.

They use the operations `messages.send` and `messages.broadcast`; HTTP and the packages SEND and BROADCAST become such. An
accepted message is sent until its receipt comes or its time is over, whether its client stays or not. It is lost if this gateway
dies.

A broadcast is a message to each client. A part of them gets it at a time, so that a large message to ten thousand clients never
waits in all their outboxes at once.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import islice
from math import inf
from random import Random

import msgspec

from majula.auth.remote_policy import RemotePolicy
from majula.errors import InvalidRequest, MajulaError, NoSuchNode, Overloaded, PermissionDenied, TooLarge, from_code
from majula.flow import FlowLimits, Sender, Verdict, headers_size, message_id
from majula.flow.operations import BroadcastAnswer, BroadcastRequest, SendAnswer, SendRequest
from majula.gateway.chores import Chores
from majula.gateway.egress import Egress
from majula.gateway.local_requests import AskNode
from majula.gateway.mesh.egress import MeshEgress
from majula.gateway.permissions import how_to_allow
from majula.gateway.session import Session
from majula.gateway.settings import GatewayLimits
from majula.messages.base import Role
from majula.system.memory import budget
from majula.wire.frames import encode_frame
from majula.wire.headers import JSON, MSGPACK, Ack, Encoding, Error, Receipt, Reply, Request, Send, check_name
from majula.wire.sizes import too_large

# A client that reconnects is back within a second. A caller that waits 2 s must learn that no client has the id.
_UNKNOWN_S = 1.5
# After a gateway's start, the links of its node may be on their way for so long.
_LINKING_S = 5.0
_FLOWS = 16_384
# Bytes under way of one client, and of all.
_SOURCE_BYTES = budget(16 << 20)
_TOTAL_BYTES = budget(64 << 20)
_WAIT_LIMIT_S = 60.0
# Requests that wait for an outcome, of all clients and of one.
_WAITING = 16_384
_WAITING_OF_ONE = 1_024
_HEADERS_BYTES = 16_384
# Parts of one broadcast under way.
_BROADCAST_CLIENTS = 256
_BROADCAST_BYTES = 8 << 20
_BROADCASTS = 64
# Messages that all broadcasts together send in one turn of the loop.
_MAX_BROADCAST_MESSAGES = 256
# A broadcast without room tries again after this time.
_RETRY_S = 0.05

# Unreachable nodes that the answer to a broadcast names.
_NAMED = 64
# Time for the answer of another node, which comes after its `wait_s`.
_FAR_S = 0.5

FOREIGN = "\n"
"""Separates client id and node in the source of a flow for a client of another node. Names have no line feed."""

_encode_json = msgspec.json.Encoder().encode
_encode_msgpack = msgspec.msgpack.Encoder().encode


class _Body(msgspec.Struct):
    """The message of a request, still encoded."""

    message: msgspec.Raw = msgspec.Raw(b"")


_body_of_json = msgspec.json.Decoder(_Body).decode
_body_of_msgpack = msgspec.msgpack.Decoder(_Body).decode
_answer_of_json = msgspec.json.Decoder(BroadcastAnswer).decode
_answer_of_msgpack = msgspec.msgpack.Decoder(BroadcastAnswer).decode


class _Waiting:
    """A client that waits for the outcome of its message or broadcast. `is_over`: it has its answer."""

    __slots__ = ("answer", "deadline", "is_over", "node", "request", "session")

    def __init__(self, session: Session, request: Request, answer: SendAnswer, deadline: float) -> None:
        self.session = session
        self.request = request
        self.answer = answer  # the answer at the deadline
        self.deadline = deadline
        self.is_over = False
        self.node = ""  # the named one, if it was unreachable from the beginning


class _Broadcast:
    """A message to many clients. `left`: clients that have not got it yet. `waits_for`: other nodes, which serve their own
    clients."""

    __slots__ = (
        "clients",
        "data",
        "deadline",
        "delivered",
        "encoding",
        "headers",
        "left",
        "nodes",
        "of",
        "of_far",
        "settled",
        "source",
        "under_way",
        "unreachable",
        "waiting",
        "waits_for",
        "written",
    )

    def __init__(self, source: str, data: bytes, encoding: Encoding, headers: dict[str, str] | None, clients: list[str]) -> None:
        self.source = source
        self.data = data
        self.encoding: Encoding = encoding
        self.headers = headers
        self.of = len(clients)
        self.left: Iterator[str] = iter(clients)
        self.clients: list[str] = []  # taken from `left`, but there was no room
        self.deadline = inf
        self.under_way = self.settled = self.delivered = self.written = 0
        self.waiting: _Waiting | None = None
        self.waits_for: dict[str, None] = {}
        self.unreachable: list[str] = []
        self.nodes = self.of_far = 0


class _Ticket:
    """One message of the `Sender`."""

    __slots__ = ("broadcast", "size", "source", "waiting")

    def __init__(self, source: str, size: int, *, waiting: _Waiting | None = None, broadcast: _Broadcast | None = None) -> None:
        self.source = source
        self.size = size
        self.waiting = waiting
        self.broadcast = broadcast


class Sending:
    """Sends the private messages of clients without flows.

    Args:
        random: draws the numbers of flows.
    """

    ask_node: AskNode
    """Forwards a broadcast to another node."""

    def __init__(
        self, *, node_id: str, role: Role, egress: Egress, chores: Chores, random: Random, limits: GatewayLimits, mesh: MeshEgress
    ) -> None:
        self._node_id = node_id
        self._mesh = mesh
        self.policy = RemotePolicy()
        self._egress = egress
        self._chores = chores
        self._random = random
        self._limits = limits
        flow_limits = FlowLimits(flows=_FLOWS, total_bytes=_TOTAL_BYTES, unknown_s=_UNKNOWN_S)
        self._sender = Sender(random=random, limits=flow_limits, via=role)
        self._held: dict[str, int] = {}  # bytes under way, by source
        self._waiting: list[tuple[float, int, _Waiting]] = []
        self._waits = 0
        self._waits_of: dict[Session, dict[_Waiting, None]] = {}
        self._broadcasts: list[_Broadcast] = []
        self._broadcast_messages = 0  # in this turn
        self._retry_at = inf
        self._linking_until = -inf
        self._order = 0
        self._has_news = False  # there may be outcomes

    def expect_links(self, now: float) -> None:
        """The gateway has just started, so a node that it does not know may be reachable in a moment."""
        self._linking_until = now + _LINKING_S

    # --- requests

    def send(self, session: Session, header: Request, asked: SendRequest, body: bytes, now: float) -> None:
        """`messages.send`. Raises the error for the client."""
        check_name(asked.client, what="client")
        self._check(session, header, asked, now)
        if asked.node not in ("", self._node_id) and (
            scope := self.policy.rights(asked.node).grants.denial("send", asked.client)
        ):
            raise self._denied_here(asked.node, scope)
        encoding, data = self._message(header.encoding, body)
        source = _source(session)
        size = len(data) + headers_size(asked.headers)
        held = self._held.get(source, 0)
        if held and held + size > _SOURCE_BYTES:
            raise Overloaded(f"{held} bytes of this client's messages are not acknowledged yet", retry_after_s=_RETRY_S)
        for broadcast in self._broadcasts:
            if broadcast.source == source:  # The budget must not let this message overtake them.
                self._send_part(broadcast, now, heeds_budget=False)
        ticket = _Ticket(source, size)
        self._chores.are_due = True
        flow, sequence = self._sender.send(
            asked.client,
            data,
            now,
            node=asked.node or (self._node_id if session.node else ""),  # a client of another node has named this one
            source=source,
            encoding=encoding,
            headers=asked.headers,
            ttl_s=asked.ttl_s,
            ticket=ticket,
        )
        self._held[source] = held + size
        answer = SendAnswer(message_id(flow, sequence), "pending")
        ticket.waiting = self._wait(session, header, answer, asked.wait_s, now)
        if ticket.waiting is not None and asked.node not in self._mesh.hops:
            ticket.waiting.node = asked.node

    def broadcast(
        self, session: Session, header: Request, asked: BroadcastRequest, body: bytes, now: float, *, clients: Iterable[str]
    ) -> None:
        """`messages.broadcast` to these clients. Raises the error for the client."""
        self._check(session, header, asked, now)
        if not 0.0 < asked.ttl_s <= 3_600.0:
            raise InvalidRequest("ttl_s is more than 0 and at most 3600")
        if len(self._broadcasts) >= _BROADCASTS:
            raise Overloaded("too many broadcasts are under way", retry_after_s=1.0)
        others = self._other_nodes(session, asked.node)
        encoding, data = self._message(header.encoding, body)
        is_here = asked.node in ("", self._node_id)
        sender = session.client_id if session.is_claimed else ""  # a client of another node is not among `clients`
        wanted = [client for client in clients if client != sender] if is_here else []
        broadcast = _Broadcast(_source(session), data, encoding, asked.headers, wanted)
        broadcast.nodes = int(is_here)
        broadcast.deadline = now + asked.ttl_s
        self._broadcasts.append(broadcast)
        named = f"{self._random.randint(1, (1 << 53) - 1):x}"
        wait_s = asked.wait_s + _FAR_S if others and asked.wait_s else asked.wait_s
        broadcast.waiting = self._wait(session, header, SendAnswer(named, "pending"), wait_s, now, broadcast=broadcast)
        for node in others:
            broadcast.waits_for[node] = None
        for node in others:
            try:
                self.ask_node(node, header, body, session.client_id, asked.wait_s, now, partial(self._told, broadcast, node))
            except MajulaError:
                self._unreached(broadcast, node)
        self._advance(now)

    def end(self, session: Session) -> None:
        """The session has ended. Its messages are still sent."""
        for waiting in list(self._waits_of.get(session, ())):
            self._over(waiting)

    # --- once a turn

    def begin_turn(self, now: float) -> None:
        """Renew the budget of the broadcasts, and continue them if it was spent."""
        was_spent = self.is_budget_spent()
        self._broadcast_messages = 0
        if was_spent:
            self._advance(now)

    def is_budget_spent(self) -> bool:
        """Whether broadcasts wait for `begin_turn`."""
        return self._broadcast_messages >= _MAX_BROADCAST_MESSAGES

    def frames(self, now: float) -> list[tuple[Send, bytes]]:
        """SEND frames to send, as headers and bodies."""
        return self._sender.frames(now) if self._sender.waits() else []

    def receipted(self, receipt: Receipt, now: float) -> None:
        """A receipt for one of these flows."""
        self._chores.are_due = True
        self._sender.receive(receipt, now)
        self._has_news = True

    def settle(self, now: float) -> None:
        """Report outcomes to clients, and continue the broadcasts."""
        self._has_news = False
        verdicts = self._sender.verdicts()
        for verdict in verdicts:
            for ticket in verdict.tickets:
                assert isinstance(ticket, _Ticket)
                self._settled(ticket, verdict, now)
        if verdicts and self._broadcasts:
            self._advance(now)

    def has_waiting(self) -> bool:
        """Whether `frames` or `settle` have something to do."""
        return self._has_news or self._sender.waits()

    def under_way(self) -> int:
        """Clients that wait for an answer."""
        return self._waits

    def next_deadline(self) -> float:
        """When `on_timer` has something to do; inf: never."""
        at = self._sender.next_deadline()
        if self._waiting and self._waiting[0][0] < at:
            at = self._waiting[0][0]
        return at if at < self._retry_at else self._retry_at

    def on_timer(self, now: float) -> None:
        """A deadline has come."""
        self._sender.on_timer(now)
        self._has_news = True
        while self._waiting and (self._waiting[0][0] <= now or self._waiting[0][2].is_over):
            _, _, waiting = heapq.heappop(self._waiting)
            if not waiting.is_over:
                self._over(waiting)
                self._reply(waiting, self._found(waiting), now)
        if self._retry_at <= now:
            self._retry_at = inf
            self._advance(now)

    def statistics(self) -> dict[str, int]:
        found = self._sender.statistics()
        return {
            "private_flows": found["flows"],
            "private_waiting_messages": found["waiting_messages"],
            "private_waiting_bytes": found["waiting_bytes"],
            "private_expired_total": found["expired"],
            "private_waits": self._waits,
            "private_wait_timers": len(self._waiting),
            "broadcasts": len(self._broadcasts),
        }

    # --- inside

    def _check(self, session: Session, header: Request, asked: SendRequest | BroadcastRequest, now: float) -> None:
        if asked.node not in ("", self._node_id):
            if session.node:
                raise NoSuchNode("a request from another node is for this one", node=asked.node[:128])
            if isinstance(asked, BroadcastRequest) or not self._may_wait_for_node(header, asked, now):
                self._mesh.require_ingress(asked.node)
        if not 0.0 <= asked.wait_s <= _WAIT_LIMIT_S:
            raise InvalidRequest(f"wait_s is 0 to {_WAIT_LIMIT_S:g}")
        if asked.headers and sum(len(text.encode()) for pair in asked.headers.items() for text in pair) > _HEADERS_BYTES:
            raise TooLarge("the headers of this message are over the limit", limit_bytes=_HEADERS_BYTES)
        if (
            header.request
            and asked.wait_s > 0
            and (self._waits >= _WAITING or len(self._waits_of.get(session, ())) >= _WAITING_OF_ONE)
        ):
            raise Overloaded("too many requests wait for the outcome of their messages", retry_after_s=1.0)

    def _may_wait_for_node(self, header: Request, asked: SendRequest, now: float) -> bool:
        learns_of_failure = bool(header.request) and asked.wait_s > _UNKNOWN_S
        return self._mesh.is_expected(asked.node, now) or (now < self._linking_until and learns_of_failure)

    def _message(self, encoding: Encoding, body: bytes) -> tuple[Encoding, bytes]:
        if encoding == JSON:
            data = (bytes(_body_of_json(body).message) if body else b"") or b"null"
        else:
            encoding = MSGPACK
            data = bytes(_body_of_msgpack(body).message) if body else b"\xc0"
            data = data or b"\xc0"
        if len(data) > self._limits.message_bytes:
            raise too_large("the message", len(data), self._limits.message_bytes)
        return encoding, data

    def _wait(
        self,
        session: Session,
        request: Request,
        answer: SendAnswer,
        wait_s: float,
        now: float,
        *,
        broadcast: _Broadcast | None = None,
    ) -> _Waiting | None:
        if not request.request:
            return None
        waiting = _Waiting(session, request, answer, now + wait_s)
        if not wait_s and broadcast is None:
            self._reply(waiting, answer, now)
            return None
        self._waits += 1
        self._waits_of.setdefault(session, {})[waiting] = None
        self._order += 1
        heapq.heappush(self._waiting, (waiting.deadline, self._order, waiting))
        if len(self._waiting) > 2 * self._waits + 64:
            # An answered request stays in the heap until its deadline, which may be a minute away.
            self._waiting = [waits for waits in self._waiting if not waits[2].is_over]
            heapq.heapify(self._waiting)
        return waiting

    def _over(self, waiting: _Waiting) -> None:
        waiting.is_over = True
        self._waits -= 1
        left = self._waits_of[waiting.session]
        del left[waiting]
        if not left:
            del self._waits_of[waiting.session]

    def _found(self, waiting: _Waiting) -> SendAnswer | BroadcastAnswer:
        """The answer at the deadline."""
        for broadcast in self._broadcasts:
            if broadcast.waiting is waiting:
                return _counts(broadcast, waiting)
        return waiting.answer

    def _settled(self, ticket: _Ticket, verdict: Verdict, now: float) -> None:
        broadcast = ticket.broadcast
        waiting = ticket.waiting
        if broadcast is not None:
            broadcast.under_way -= 1
            self._count(broadcast, verdict.state)
            return
        left = self._held[ticket.source] - ticket.size
        if left:
            self._held[ticket.source] = left
        else:
            del self._held[ticket.source]
        if waiting is None or waiting.is_over:
            return
        self._over(waiting)
        if verdict.state == "refused":
            text = "the message was refused"
            if verdict.code == PermissionDenied.code:  # the token and this node's rules were checked before it was sent
                text += f" by mesh.remote_policy of the receiver's node: `majula allow {self._node_id}` there shows the rule"
            self._refuse(waiting, from_code(verdict.code, text), now)
        elif verdict.code == NoSuchNode.code and waiting.node:
            self._refuse(waiting, NoSuchNode(f"no node {waiting.node!r} can be reached from here", node=waiting.node), now)
        else:
            self._reply(waiting, SendAnswer(waiting.answer.message_id, verdict.state, verdict.nodes), now)

    def _count(self, broadcast: _Broadcast, state: str) -> None:
        broadcast.settled += 1
        if state == "delivered":
            broadcast.delivered += 1
        elif state == "written":
            broadcast.written += 1

    def _advance(self, now: float) -> None:
        """Send the next parts of the broadcasts. A broadcast with all outcomes is finished."""
        self._chores.are_due = True
        for broadcast in list(self._broadcasts):
            self._send_part(broadcast, now)
            if broadcast.settled == broadcast.of and not broadcast.waits_for:
                self._broadcasts.remove(broadcast)
                waiting = broadcast.waiting
                if waiting is not None and not waiting.is_over:
                    self._over(waiting)
                    self._reply(waiting, _counts(broadcast, waiting), now)

    def _told(self, broadcast: _Broadcast, node: str, header: Reply | Ack | Error, body: bytes, now: float) -> None:
        """Another node has answered for its clients."""
        try:
            if not isinstance(header, Reply):
                raise InvalidRequest("this is not an answer to a broadcast")
            counts = _answer_of_json(body) if header.encoding == JSON else _answer_of_msgpack(body)
        except MajulaError, msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            self._unreached(broadcast, node)
        else:
            broadcast.waits_for.pop(node, None)
            broadcast.nodes += 1
            broadcast.of_far += counts.of
            broadcast.delivered += counts.delivered
            broadcast.written += counts.written
        self._advance(now)

    def _other_nodes(self, session: Session, named: str) -> list[str]:
        """The nodes to which a broadcast goes on. Raises PermissionDenied if the named one may get no messages."""
        if session.node or named == self._node_id:
            return []  # a request from another node concerns this node only: the first node asks all others
        if not named:
            return [node for node in self._mesh.hops if not self.policy.rights(node).grants.denies_all("send")]
        if self.policy.rights(named).grants.denies_all("send"):
            raise self._denied_here(named, "-send:*")
        return [named]

    def _denied_here(self, node: str, scope: str) -> PermissionDenied:
        """The error for a scope that this node denies to another one. scope: the result of `Grants.denial`."""
        text = f"mesh.remote_policy of node {self._node_id!r} denies {scope.removeprefix('-')} to node {node!r}"
        return PermissionDenied(f"{text}: {how_to_allow(node, scope, where=f'at {self._node_id}')}")

    def _unreached(self, broadcast: _Broadcast, node: str) -> None:
        broadcast.waits_for.pop(node, None)
        if len(broadcast.unreachable) < _NAMED:
            broadcast.unreachable.append(node)

    def _send_part(self, broadcast: _Broadcast, now: float, *, heeds_budget: bool = True) -> None:
        size = len(broadcast.data)
        while broadcast.under_way < _BROADCAST_CLIENTS and (
            not broadcast.under_way or broadcast.under_way * size < _BROADCAST_BYTES
        ):
            if heeds_budget and self.is_budget_spent():
                return
            client = broadcast.clients.pop() if broadcast.clients else next(broadcast.left, None)
            if client is None:
                return
            self._broadcast_messages += 1
            ttl_s = broadcast.deadline - now
            if ttl_s <= 0:
                self._count(broadcast, "expired")
                continue
            try:
                self._sender.send(
                    client,
                    broadcast.data,
                    now,
                    node=self._node_id,
                    source=broadcast.source,
                    encoding=broadcast.encoding,
                    headers=broadcast.headers,
                    ttl_s=ttl_s,
                    ticket=_Ticket(broadcast.source, 0, broadcast=broadcast),
                )
            except Overloaded:
                broadcast.clients.append(client)
                self._retry_at = min(self._retry_at, now + _RETRY_S)
                return
            broadcast.under_way += 1

    def _reply(self, waiting: _Waiting, answer: SendAnswer | BroadcastAnswer, now: float) -> None:
        if not waiting.session.is_open:
            return
        encoding: Encoding = JSON if waiting.request.encoding == JSON else MSGPACK
        data = _encode_json(answer) if encoding == JSON else _encode_msgpack(answer)
        self._egress.answer(waiting.session, encode_frame(Reply(waiting.request.request, encoding), data), now)

    def _refuse(self, waiting: _Waiting, error: MajulaError, now: float) -> None:
        if waiting.session.is_open:
            self._egress.refuse(waiting.session, waiting.request.request, "REQUEST", error, now)


def _counts(broadcast: _Broadcast, waiting: _Waiting) -> BroadcastAnswer:
    return BroadcastAnswer(
        waiting.answer.message_id,
        broadcast.delivered,
        broadcast.written,
        broadcast.of + broadcast.of_far,
        broadcast.nodes,
        (*broadcast.unreachable, *islice(broadcast.waits_for, _NAMED - len(broadcast.unreachable))),
    )


def _source(session: Session) -> str:
    return f"{session.client_id}{FOREIGN}{session.node}" if session.node else session.client_id
