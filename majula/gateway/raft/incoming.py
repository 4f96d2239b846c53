"""Requests of other nodes' clients to the members of Raft groups at this node.

    gateway of the client  --ASK-->  gateway  --OperationRequest-->  raft_group:NAME

Each request is sent to the member once. If that does not lead, has ended or takes no requests, the answer is `not_leader`. The
gateway of the client then tries again: see `requests`.
"""

from __future__ import annotations

from typing import Final

import msgspec

from majula.auth.remote_policy import RemotePolicy, Rights
from majula.errors import MajulaError, PermissionDenied, TooLarge
from majula.gateway.egress import Egress, Endpoint
from majula.gateway.mesh.peers import RemoteGateway
from majula.gateway.permissions import denied_to_node
from majula.gateway.raft import errors
from majula.gateway.raft.members import ANSWER_S, GROUP_OPERATIONS, LocalMembers, read_address, require_rights
from majula.gateway.settings import GatewayLimits
from majula.messages.base import DECODE_ERRORS
from majula.messages.operations import Caller, OperationRequest, OperationResponse
from majula.operations import Operation
from majula.raft import operations as raft
from majula.raft.groups import NotLeader
from majula.raft.status import with_problems
from majula.raft.view import Groups
from majula.rpc.pending import NUMBERS, PendingCall, PendingCalls
from majula.wire.frames import encode_frame
from majula.wire.headers import MSGPACK, Reply
from majula.wire.mesh import Ask
from majula.wire.outcomes import NOT_APPLIED

INCOMING_NUMBERS: Final = 2 * NUMBERS
"""The offset added to the id of a request for its number at the member. Those of this gateway's own clients are lower."""

# Requests of one other gateway: those of all its clients.
_OF_ONE_GATEWAY: Final = 1 << 20


class _Asked(msgspec.Struct, frozen=True):
    """A request that a member here has."""

    node: str
    """The node whose client asks."""
    number: int
    """The number of the `Ask`."""
    operation: Operation
    within_s: float


_Pending = PendingCall[Endpoint, str]


class IncomingGroupRequests:
    """The requests under way. `GroupRequests` passes on the events that concern them."""

    def __init__(self, *, node_id: str, groups: Groups, members: LocalMembers, egress: Egress, limits: GatewayLimits) -> None:
        self._node_id = node_id
        self._groups = groups
        self._members = members
        self._egress = egress
        self._limits = limits
        self._pending: PendingCalls[Endpoint, str] = PendingCalls()  # from a gateway, to a group
        self.total = 0
        """Requests since the start."""

    def ask(self, end: RemoteGateway, rights: Rights, header: Ask, body: bytes, now: float) -> None:
        """A gateway of another node asks for one of `GROUP_OPERATIONS`. Raises the error for that gateway."""
        operation = GROUP_OPERATIONS[header.operation]
        limit_bytes = self._limits.message_bytes
        if len(body) > limit_bytes:
            raise TooLarge(f"the parameters are larger than node {self._node_id!r} accepts", limit_bytes=limit_bytes)
        address = read_address(operation.name, body)
        group = address.group
        # A member has all values anyway, and may lead tomorrow. Its clients may use the keys whatever the policy says,
        # and change the members unless it denies that.
        if not self._groups.is_member(group, end.node):
            require_rights(rights.grants, operation, group)
        elif operation.scope == "admin":
            rights.grants.require_not_denied("admin", "raft")
            rights.grants.require_not_denied("raft", group)
        if group not in self._members.running:
            raise NotLeader(f"node {self._node_id!r} has no member of the group {group!r} at the moment", outcome=NOT_APPLIED)

        within_s = ANSWER_S + address.wait_s
        asked = _Asked(end.node, header.number, operation, within_s)
        self.total += 1
        # Not by the number of the `Ask`: a late request comes again with the same one.
        pending = self._pending.add(end, self.total, group, now + within_s, asked, limit=_OF_ONE_GATEWAY)
        caller = Caller(f"node:{end.node}", header.source, f"node:{end.node}")
        self._members.send(group, OperationRequest(pending.id + INCOMING_NUMBERS, operation.name, body, caller, within_s))

    def receive_response(self, message: OperationResponse, now: float) -> None:
        """The member has answered."""
        pending = self._pending.get(message.number - INCOMING_NUMBERS)
        if pending is None:
            return
        if not message.code:
            self._answer(pending, message.answer, now)
            return
        error = errors.from_member(message.code, message.message, message.detail)
        if isinstance(error, PermissionDenied):
            error.detail["node"] = self._node_id  # the client does not know whose policy has decided
        self._refuse(pending, error, now)

    def not_taken(self, message: OperationRequest, now: float) -> None:
        """The member has just ended, or its queue is full."""
        pending = self._pending.get(message.number - INCOMING_NUMBERS)
        if pending is not None:
            error = NotLeader(f"the member at {self._node_id!r} takes no requests at the moment", outcome=NOT_APPLIED)
            self._refuse(pending, error, now)

    def member_gone(self, group: str, now: float) -> None:
        """The member has ended. It is not known what it has carried out."""
        for pending in self._pending.find_target(group):
            self._refuse(pending, errors.member_ended(group), now)

    def refuse_denied_reads(self, policy: RemotePolicy, now: float) -> None:
        """Refuse the waiting reads that this policy does not allow."""
        for pending in self._pending:
            asked = _asked(pending)
            if asked.operation.method != "GET" or self._groups.is_member(pending.target, asked.node):
                continue
            if scope := policy.rights(asked.node).grants.missing(asked.operation.scope, pending.target):
                self._refuse(pending, denied_to_node(asked.node, scope), now)

    def end(self, end: Endpoint) -> None:
        """A gateway of another node is gone, and nobody waits for its answers."""
        self._pending.drop_origin(end)

    def under_way(self) -> int:
        """Requests that will be answered soon. One that waits for changes may be cut off."""
        return sum(1 for pending in self._pending if _asked(pending).within_s <= ANSWER_S)

    def next_deadline(self) -> float:
        """When `on_timer` has something to do; inf: never."""
        return self._pending.next_deadline()

    def on_timer(self, now: float) -> None:
        """Refuse requests whose deadline has come."""
        for pending in self._pending.expire(now):
            self._refuse(pending, errors.too_late(pending.target), now)

    def __len__(self) -> int:
        return len(self._pending)

    def _answer(self, pending: _Pending, answer: bytes, now: float) -> None:
        asked = _asked(pending)
        if asked.operation is raft.STATUS:
            try:
                answer = with_problems(answer, self._groups.view(pending.target).problems())
            except (MajulaError, AttributeError, TypeError, *DECODE_ERRORS):
                self._refuse(pending, errors.malformed_answer(pending.target, self._node_id), now)
                return
        self._pending.take(pending.id)
        self._egress.answer(pending.origin, encode_frame(Reply(asked.number, MSGPACK), answer), now)

    def _refuse(self, pending: _Pending, error: MajulaError, now: float) -> None:
        self._pending.take(pending.id)
        self._egress.refuse(pending.origin, _asked(pending).number, "REQUEST", error, now)


def _asked(pending: _Pending) -> _Asked:
    asked = pending.context
    assert isinstance(asked, _Asked)
    return asked
