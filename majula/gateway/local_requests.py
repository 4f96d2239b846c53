"""REQUESTs for this node: the gateway answers some operations itself; an actor, named by its role, answers the others.

Those to Raft groups go to the node of the leader; `raft.requests` has them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from math import inf
from typing import Any

import msgspec

from majula import roles
from majula.auth import Grants, denied
from majula.auth.remote_policy import RemotePolicy
from majula.auth.withdrawal import can_be_withdrawn, forwarded
from majula.errors import (
    DeadlineExceeded,
    InvalidRequest,
    LimitReached,
    MajulaError,
    NoSuchNode,
    NotFound,
    Overloaded,
    Unavailable,
    from_code,
)
from majula.gateway.chores import Chores
from majula.gateway.egress import Egress
from majula.gateway.operations import RENEW
from majula.gateway.permissions import check_denials, check_operation, denied_to_node, is_left_to_role
from majula.gateway.raft.members import GROUP_OPERATIONS
from majula.gateway.raft.requests import GroupRequests
from majula.gateway.session import Session
from majula.messages.auth import Audit
from majula.messages.base import Role
from majula.messages.operations import Caller, OperationRequest, OperationResponse
from majula.operations import Operation, all_operations
from majula.rpc.pending import NUMBERS, PendingCall, PendingCalls
from majula.store.operations import FOLLOW, HISTORY, UNFOLLOW
from majula.wire.frames import encode_frame
from majula.wire.headers import JSON, MSGPACK, RAW, Ack, Encoding, Error, Reply, Request
from majula.wire.mistakes import convert
from majula.wire.options import without_defaults

# Requests that wait for actors, of all clients of this gateway.
_OPEN = 4_096
# The same of one client: more than people and their tools need, and too few to block others.
OF_ONE_CLIENT = 64
# Seconds for an answer. A control actor is back within 4 s after any failure.
ANSWER_S = 10.0
# Seconds for which a request waits for an absent role. A killed actor is back within a second.
AWAY_S = 3.0
# Parameters kept for absent roles. A request can be as large as a message, and there may be 4,096 of them.
_HELD_BYTES = 16 << 20
# Parameters kept for requests that are sent again if their actor dies.
_KEPT_BYTES = 4_096
# The longest time for an answer, which `debug.tap` needs.
LISTEN_S = 75.0

Answering = Callable[[Session, Any], msgspec.Struct | None]
"""Answers an operation: takes the session and the typed request, returns the response or raises the error for the client."""

_encode_msgpack = msgspec.msgpack.Encoder().encode
_encode_json = msgspec.json.Encoder().encode
_decode_json = msgspec.json.Decoder().decode
_decode_msgpack = msgspec.msgpack.Decoder().decode

AnsweringLater = Callable[[Session, Request, Any, bytes, float], None]
"""Begins an operation whose answer is sent later: takes the session, header, typed request, body and time."""


OnAnswer = Callable[[Reply | Ack | Error, bytes, float], None]
"""Called once with the answer of another node, its body, and the time. If none comes, with an ERROR that gives the reason."""

AskNode = Callable[[str, Request, bytes, str, float, float, OnAnswer], None]
"""Sends a request to another node, as `OutgoingRequests.ask` does."""


class _Asked(msgspec.Struct):
    """How to answer a client whose request waits for another actor."""

    request: int
    encoding: Encoding
    operation: Operation
    permissions: tuple[tuple[str, str], ...]
    again: OperationRequest | None = None
    """What to send if that actor dies; None: nothing, as the request might be carried out twice."""


def _hint(role: Role) -> str:
    return roles.KINDS[role].hint if role in roles.KINDS else ""


class LocalRequests:
    """Serves REQUEST.

    Args:
        here: operations that this gateway answers at once, by name.
        later: operations that it answers later.
        role: the role of this gateway.
        unused_roles, stores: see `GatewaySettings`.
        ask_node: None: there are no other nodes.
        groups: the requests to Raft groups.
    """

    def __init__(
        self,
        *,
        egress: Egress,
        chores: Chores,
        here: Mapping[str, Answering],
        later: Mapping[str, AnsweringLater] | None = None,
        node_id: str = "",
        role: Role = "",
        unused_roles: tuple[Role, ...] = (),
        stores: tuple[str, ...] = (),
        ask_node: AskNode | None = None,
        groups: GroupRequests,
    ) -> None:
        self.unused_roles = unused_roles
        self.stores = stores
        self._egress = egress
        self._chores = chores
        self._node_id = node_id
        self._role = role
        self._ask_node = ask_node
        self._groups = groups
        self._elsewhere: dict[Session, int] = {}
        self._here = here
        self._later = later or {}
        self._operations = {
            operation.name: operation
            for operation in all_operations()
            if operation.frame is Request or operation.name in self._later
        }
        self._more_waiting = {
            operation.role: operation.more_waiting for operation in self._operations.values() if operation.more_waiting
        }
        self._pending: PendingCalls[Session, Role] = PendingCalls(limit=OF_ONE_CLIENT)
        self._last = 0
        self._to_send: list[tuple[Role, OperationRequest]] = []
        self._to_audit: list[Audit] = []
        # Requests whose role is absent, with the time until which they wait. They are in the order of this time.
        self._held: dict[int, tuple[float, Role, OperationRequest]] = {}
        self._held_bytes = 0

    def request(self, session: Session, header: Request, body: bytes, now: float) -> None:
        """Answer a client's REQUEST or pass it on, or raise the error that the client gets."""
        if header.operation in GROUP_OPERATIONS:
            self._groups.request(session, header, body, now)
            return
        operation = self._operations.get(header.operation)
        if operation is None:
            raise NotFound(f"there is no operation {header.operation[:128]!r} for REQUEST", operation=header.operation[:128])
        request = _decode(operation, header.encoding, body)
        permissions = operation.permissions(request)
        is_elsewhere = header.node not in ("", self._node_id)
        scopes = _check_permissions(session, operation, permissions, is_elsewhere=is_elsewhere)
        if session.grants is not None:
            check_denials(session.grants, operation.resources(request))
        if is_elsewhere:
            if operation is RENEW:  # the token must not travel
                raise InvalidRequest("a session renews its token at its own node")
            if operation in (FOLLOW, UNFOLLOW, HISTORY):
                raise InvalidRequest("a client follows a log at its own node, which finds the store: leave out `node`")
            # An older node would refuse an option that it lacks, even an unused one.
            # The operations of `_later` carry a user's message, whose bytes must stay as they are.
            if body and operation.is_change and operation.name not in self._later:
                encode = _encode_json if header.encoding == JSON else _encode_msgpack
                body = encode(without_defaults(request))
            self._ask_elsewhere(session, header, body, operation.wait_s(request), now)
            if operation.outlasts_request and can_be_withdrawn(session.who):  # now, as the answer may get lost
                self._chores.are_due = True
                self._to_audit.append(forwarded(session.who, header.node, operation.name, request))
            return
        if operation.name in self._later:
            self._later[operation.name](session, header, request, body, now)
            return
        if operation.members_field:
            request = self._groups.with_members(request, operation.members_field)
        role = operation.role_of(request)
        encoding: Encoding = JSON if header.encoding == JSON else MSGPACK
        if not role:
            self.answer(session, header.request, encoding, self._here[operation.name](session, request), now)
            return
        if role.startswith(roles.STORES) and (store := role.removeprefix(roles.STORES)) not in self.stores:
            raise NotFound(f"this node has no store {store}; ask the node that offers it (--node)", store=store)
        if role in self.unused_roles:
            if operation.idle is None:
                raise NotFound(f"this node has no {role}{_hint(role)}", role=role)
            self.answer(session, header.request, encoding, operation.idle, now)
            return
        if len(self._pending) >= _OPEN:
            raise Overloaded("too many requests are under way", retry_after_s=1.0)
        if operation.watches_session:
            session.watched_by |= {role}
        limit = OF_ONE_CLIENT + sum(self._more_waiting.get(watcher, 0) for watcher in session.watched_by)
        if self._pending.count(session) >= limit:
            raise LimitReached("this client has too many requests without an answer", limit="questions")
        self._last += 1
        within_s = min(ANSWER_S + operation.wait_s(request), LISTEN_S)
        # `self._last`, as a client may use one number for two requests.
        asked = _Asked(header.request, encoding, operation, permissions)
        number = self._pending.add(session, self._last, role, now + within_s, asked, limit=limit).id
        caller = Caller(session.who, session.client_id, session.identity.address, self._role, session.name, scopes)
        message = OperationRequest(number, operation.name, _encode_msgpack(request), caller, within_s)
        if operation.method == "GET" and len(message.parameters) <= _KEPT_BYTES:
            asked.again = message
        self._chores.are_due = True
        self._to_send.append((role, message))

    def take(self) -> list[tuple[Role, OperationRequest]]:
        """Requests to send to actors. Call `hold` if a role is absent."""
        requests = self._to_send
        self._to_send = []
        return requests + self._groups.take()

    def take_audit(self) -> list[Audit]:
        """Entries for what tokens have asked other nodes to start since the last call."""
        entries = self._to_audit
        self._to_audit = []
        return entries

    def hold(self, message: OperationRequest, now: float) -> None:
        """The role is absent or its queue is full: keep the request for a moment."""
        number = message.number
        if number >= NUMBERS:
            self._groups.hold(message, now)
            return
        pending = self._pending.get(number)
        if pending is None:
            return
        if self._held_bytes + len(message.parameters) > _HELD_BYTES:
            self._pending.take(number)
            self._refuse_away(pending, now)
        else:
            self._chores.are_due = True
            self._held[number] = (now + AWAY_S, pending.target, message)
            self._held_bytes += len(message.parameters)

    def role_here(self, role: Role) -> None:
        """The role is back, or its queue has room: send the kept requests."""
        for number in [number for number, (_, its_role, _) in self._held.items() if its_role == role]:
            self._chores.are_due = True
            self._to_send.append((role, self._release(number)))

    def has_waiting(self) -> bool:
        """Whether `take` has something to return."""
        return bool(self._to_send) or self._groups.has_waiting()

    def receive_response(self, message: OperationResponse, now: float) -> None:
        """An actor has answered."""
        if message.number >= NUMBERS:
            self._groups.receive_response(message, now)
            return
        pending = self._pending.take(message.number)
        if pending is None or not pending.origin.is_open:
            return
        if message.code:
            self._refuse(pending, from_code(message.code, message.message, message.detail), now)
            return
        asked = pending.context
        assert isinstance(asked, _Asked)
        answer = asked.operation.answer
        try:
            typed = msgspec.msgpack.decode(message.answer, type=answer) if answer is not None else None
            self.answer(pending.origin, asked.request, asked.encoding, typed, now)
        except MajulaError as error:
            self._refuse(pending, error, now)

    def role_gone(self, role: Role, now: float) -> None:
        """An actor has ended: refuse its requests. Those that were not sent yet, or change nothing, wait for its restart."""
        for pending in self._pending.find_target(role):
            if pending.id in self._held:
                continue
            asked = pending.context
            assert isinstance(asked, _Asked)
            # It is repeated only once, because the request may be what has killed the actor.
            again = asked.again
            asked.again = None
            if again is not None:
                self.hold(again, now)
            else:
                self._pending.take(pending.id)
                reason = f"{role} ended before it answered; it is not known whether this was carried out"
                self._refuse(pending, Unavailable(reason, retry_after_s=1.0, role=role), now)

    def refuse_denied_reads(self, policy: RemotePolicy, now: float) -> None:
        """Refuse the waiting reads of other nodes that this policy does not allow."""
        for pending in list(self._pending):
            if node := pending.origin.node:
                self._refuse_denied_read(pending, policy.rights(node).grants, partial(denied_to_node, node), now)

    def end_forbidden(self, session: Session, now: float) -> None:
        """Refuse the waiting reads of a client that its new token does not allow."""
        for pending in self._pending.find_origin(session):
            self._refuse_denied_read(pending, session.identity.grants, denied, now)

    def next_deadline(self) -> float:
        """When `on_timer` has something to do; inf: never."""
        held_until = next(iter(self._held.values()))[0] if self._held else inf
        return min(held_until, self._pending.next_deadline(), self._groups.next_deadline())

    def on_timer(self, now: float) -> None:
        """Refuse requests whose deadline has come."""
        self._groups.on_timer(now)
        late = self._pending.expire(now)
        for number in [number for number, (until, _, _) in self._held.items() if until <= now]:
            pending = self._pending.take(number)
            if pending is not None:
                late.append(pending)
        for pending in late:
            if pending.id in self._held:
                self._release(pending.id)
                self._refuse_away(pending, now)
            else:
                self._refuse(pending, DeadlineExceeded(f"{pending.target} did not answer in time"), now)

    def _refuse_denied_read(
        self, pending: PendingCall[Session, Role], grants: Grants, error_of: Callable[[str], MajulaError], now: float
    ) -> None:
        asked = pending.context
        assert isinstance(asked, _Asked)
        if asked.operation.method != "GET":
            return
        scopes = (grants.missing(verb, what) for verb, what in asked.permissions)
        if missing_scope := next(filter(None, scopes), ""):
            self._pending.take(pending.id)
            if pending.id in self._held:
                self._release(pending.id)
            self._refuse(pending, error_of(missing_scope), now)

    def _release(self, number: int) -> OperationRequest:
        _, _, message = self._held.pop(number)
        self._held_bytes -= len(message.parameters)
        return message

    def _ask_elsewhere(self, session: Session, header: Request, body: bytes, wait_s: float, now: float) -> None:
        """Forward a request to another node, and its answer to the client."""
        if session.node:
            raise NoSuchNode("a request from another node is for this one", node=header.node[:128])
        if self._ask_node is None:
            raise NoSuchNode(f"no node {header.node[:128]!r} can be reached from here", node=header.node[:128])
        waiting = self._elsewhere.get(session, 0)
        if waiting >= OF_ONE_CLIENT:
            raise LimitReached("this client has too many requests without an answer", limit="questions")

        def answer(found: Reply | Ack | Error, data: bytes, at: float) -> None:
            left = self._elsewhere.pop(session) - 1
            if left:
                self._elsewhere[session] = left
            if session.is_open and header.request:
                self._egress.answer(session, encode_frame(msgspec.structs.replace(found, request=header.request), data), at)

        self._ask_node(header.node, header, body, session.client_id, wait_s, now, answer)
        self._elsewhere[session] = waiting + 1

    def answer(self, session: Session, request: int, encoding: Encoding, answer: msgspec.Struct | None, now: float) -> None:
        """Answer a request by REPLY, or without an answer by ACK."""
        if not request:
            return
        if answer is None:
            self._egress.answer(session, encode_frame(Ack(request)), now)
            return
        data = _encode_json(answer) if encoding == JSON else _encode_msgpack(answer)
        self._egress.answer(session, encode_frame(Reply(request, encoding), data), now)

    def _refuse_away(self, pending: PendingCall[Session, Role], now: float) -> None:
        role = pending.target
        more = _hint(role)
        self._refuse(pending, Unavailable(f"{role} is not available at the moment{more}", retry_after_s=1.0, role=role), now)

    def _refuse(self, pending: PendingCall[Session, Role], error: MajulaError, now: float) -> None:
        assert isinstance(pending.context, _Asked)
        if pending.origin.is_open:
            self._egress.refuse(pending.origin, pending.context.request, "REQUEST", error, now)


def _check_permissions(
    session: Session, operation: Operation, permissions: tuple[tuple[str, str], ...], *, is_elsewhere: bool
) -> tuple[str, ...] | None:
    """Returns the scopes that the actor has to check; None: all is checked. Raises PermissionDenied."""
    grants = session.grants
    if grants is None:
        return None
    if not is_left_to_role(grants, operation):
        for verb, what in permissions:
            check_operation(grants, verb, what)
        return None
    if is_elsewhere:
        grants.require(operation.scope, "")  # the other node does not know the token, so any object must be allowed
    return tuple(map(str, grants.scopes))


def _decode(operation: Operation, encoding: Encoding, body: bytes) -> msgspec.Struct:
    """The typed request.

    Raises:
        InvalidRequest: the body is not this operation's request.
    """
    try:
        if not body:
            return convert({}, operation.request)
        if encoding == RAW:
            raise InvalidRequest("the parameters of a REQUEST are MessagePack or JSON")
        value = _decode_json(body) if encoding == JSON else _decode_msgpack(body)
        return convert(value, operation.request, strict=False, forbid_unknown=operation.is_change)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidRequest(f"{operation.name}: {error}") from None
