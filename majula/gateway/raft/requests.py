"""Requests of clients to Raft groups: their gateway sends each one to the leader's node, and again if the leadership changes.

    client  --REQUEST-->  gateway  --OperationRequest-->  raft_group:NAME                 the leader is at this node
    client  --REQUEST-->  gateway  --ASK-->  gateway  --OperationRequest-->  raft_group:NAME

The table `groups` says who leads. A member that does not lead answers `not_leader`, before it does anything. Then the request
waits for a leader that has not refused it yet, at most 2 s. A write also waits for room while a majority of disks is full.
A gateway that has just started first waits for the links to a majority.

If the path to the leader breaks, it is not known whether a write was carried out. It is sent again all the same: each write has
an id, and a group applies an id once. An answer can take another path, whose loss only the leader's node notices. So a request to
another node is also sent again when its answer is 4 s late.

A repeated request for changes waits only for the rest of its time, and begins where a leader that stepped down has left it.

Only the gateway of the client repeats. The gateway at the leader's node passes `not_leader` back: see `incoming`.

A write that fails was not applied if each attempt was refused before it reached a log. Else its outcome is unknown, and it is not
sent to a group that has replaced the first.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from math import inf
from random import Random
from typing import Any, Final

import msgspec

from majula import roles
from majula.auth import denied
from majula.auth.remote_policy import RemotePolicy
from majula.errors import (
    Compacted,
    Conflict,
    InvalidRequest,
    LimitReached,
    MajulaError,
    NoProvider,
    NotFound,
    Overloaded,
    PermissionDenied,
    TooLarge,
    Unavailable,
)
from majula.gateway.chores import Chores
from majula.gateway.egress import Egress, Endpoint
from majula.gateway.mesh.egress import MeshEgress
from majula.gateway.mesh.peers import RemoteGateway
from majula.gateway.raft import errors
from majula.gateway.raft.incoming import INCOMING_NUMBERS, IncomingGroupRequests
from majula.gateway.raft.members import ANSWER_S, GROUP_OPERATIONS, LocalMembers, read_address, require_rights
from majula.gateway.session import Session
from majula.gateway.settings import GatewayLimits
from majula.messages.base import DECODE_ERRORS, Role
from majula.messages.operations import Caller, OperationRequest, OperationResponse
from majula.raft import operations as raft
from majula.raft.groups import NOBODY, PROVIDER, Leader, NotLeader
from majula.raft.member_operations import ADD_MEMBER, LEAD
from majula.raft.status import with_problems
from majula.raft.values import answer_to_json, check_page, put_as_write, result_of
from majula.raft.view import Groups, GroupView
from majula.rpc.operations import Service
from majula.rpc.pending import NUMBERS, PendingCall, PendingCalls
from majula.system.memory import budget
from majula.wire.calls import AWAY_S
from majula.wire.deadlines import cancel_ask_frame, make_stamp, request_limit_s
from majula.wire.frames import encode_frame
from majula.wire.headers import JSON, MSGPACK, RAW, Ack, Call, Encoding, Error, Parameter, Reply, Request, Result
from majula.wire.mesh import Ask
from majula.wire.outcomes import NOT_APPLIED, UNKNOWN, outcome_of, with_outcome

# Seconds for which a request waits for a leader. After a crash there is a new one within 0.6 s (median), and within 2 s else.
LEADER_S: Final = 2.0
# A gateway that has just started may not have heard of all groups. Until then it refuses none as unknown,
# or for its missing members.
SETTLING_S: Final = 5.0
# A request waits so long for the first link of a node, which leaves time to refuse it with the names of the missing members.
LINKING_S: Final = ANSWER_S - 1.0
# A request to another node is sent again when its answer is so late: twice within `ANSWER_S`.
_SILENCE_S: Final = 4.0
# All requests are searched for late ones at most this often.
_SEARCH_S: Final = 0.5
# Late requests fill the queue to a node only so far, as congestion may be what delays them.
_LATE_BYTES: Final = 256 << 10
# Parameters of all requests under way. They are kept to send them again.
_KEPT_BYTES: Final = budget(64 << 20)

FUNCTIONS: Final = {"put": raft.PUT, "get": raft.GET, "delete": raft.DELETE}
"""The functions of the provider `raft`, for programs of the Go API."""

# These go to the member that the request names, else to that of this node, whether it works or not.
_FOR_ONE_MEMBER: Final = (raft.STATUS.name, raft.CONFIRM.name)
# Members and the nodes on the way answer with these codes only when they have not carried out the request.
_REFUSALS: Final = {
    error.code for error in (Conflict, InvalidRequest, LimitReached, NotFound, Overloaded, PermissionDenied, TooLarge)
}


class _Asked(msgspec.Struct):
    """A request under way."""

    number: int
    """The client's own number of it."""
    operation: str
    encoding: Encoding
    is_call: bool = False
    """Whether `number` is that of a CALL."""
    parameters: bytes = b""
    began_at: float = 0.0
    within_s: float = 0.0
    """The time limit for the answer: `ANSWER_S` plus the time for which the request asks to wait."""
    is_write: bool = False
    is_any: bool = False
    """Whether any member can answer the request."""
    only: str = ""
    """The member that shall answer; empty: the leader, or with `is_any` another one."""
    node: str = ""
    """Where the request is; empty: it waits for a leader."""
    sent_to: Leader = NOBODY
    """The leader to which it was sent last."""
    tried: Leader = NOBODY
    """The last leader that has refused it."""
    wait_until: float = inf
    """When it stops to wait for a leader."""
    repeat_at: float = inf
    """When it is sent again, if another node has it."""
    attempts: int = 0
    """How often it was sent and not refused."""
    switches: int = 0
    """The value of `GroupView.switches` when the request was last sent."""
    unchanged_until: int = 0
    """A former leader had no changes for it up to this revision."""


_Pending = PendingCall[Endpoint, str]

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder().decode
_decode_json = msgspec.json.Decoder().decode
_changes_request = msgspec.msgpack.Decoder(raft.ChangesRequest, strict=False).decode


class GroupRequests:
    """Requests of this gateway's clients to groups. It passes each event on to `incoming` too.

    Args:
        limits: `pending_calls` of a client applies to its requests.
        random: makes ids of writes.
    """

    def __init__(
        self, *, node_id: str, egress: Egress, chores: Chores, mesh: MeshEgress, limits: GatewayLimits, random: Random, now: float
    ) -> None:
        self.groups = Groups(node_id)
        self._members = LocalMembers(chores, egress)
        self.incoming = IncomingGroupRequests(
            node_id=node_id, groups=self.groups, members=self._members, egress=egress, limits=limits
        )
        """The requests of other nodes' clients."""
        self._node_id = node_id
        self._egress = egress
        self._chores = chores
        self._mesh = mesh
        self._limits = limits
        self._pending: PendingCalls[Endpoint, str] = PendingCalls()  # from a client, to a group
        self._last = 0
        self._waiting: dict[int, _Pending] = {}  # those that wait for a leader
        self._wait_until = inf
        """A lower bound for the `wait_until` of all waiting requests."""
        self._repeat_at = inf
        self._kept_bytes = 0
        self._settled_at = now + SETTLING_S
        self._linking_until = now + AWAY_S  # on a slow machine, or after a boot, the first link may come late
        self._writer = f"{random.getrandbits(80):020x}"
        self._writes = self._repeated = 0

    # --- requests

    def request(self, session: Session, header: Request, body: bytes, now: float) -> None:
        """A client's request for one of `GROUP_OPERATIONS`. Raises the error for the client."""
        asked = _Asked(header.request, header.operation, JSON if header.encoding == JSON else MSGPACK)
        try:
            self._begin(session, asked, header, body, now, node=header.node)
        except MajulaError as error:
            raise _stated(error, asked) from None

    def call(self, session: Session, header: Call, body: bytes, now: float) -> None:
        """A client calls a function of the provider `raft`. Raises the error for the client."""
        operation = FUNCTIONS.get(header.function)
        if operation is None:
            raise NoProvider(f"{PROVIDER!r} does not offer {header.function!r}", function=header.function, provider=PROVIDER)
        asked = _Asked(header.call, operation.name, JSON if header.encoding == JSON else MSGPACK, is_call=True)
        try:
            self._begin(session, asked, header, body, now)
        except MajulaError as error:
            raise _stated(error, asked) from None

    def _begin(self, session: Session, asked: _Asked, header: Request | Call, body: bytes, now: float, *, node: str = "") -> None:
        operation = GROUP_OPERATIONS[asked.operation]
        asked.is_write = operation.name in raft.WRITES
        if header.encoding == JSON:
            body = _from_json(operation.name, body)
        elif header.encoding == RAW and body:
            raise InvalidRequest(f"the parameters of {operation.name} are MessagePack or JSON")
        address = read_address(operation.name, body)
        group = address.group
        if session.grants is not None:
            require_rights(session.grants, operation, group)
        self._check_known(group, now)
        if operation is ADD_MEMBER or operation is LEAD:
            self._check_ready(group, address.member)
        if asked.is_write and not address.id:
            self._writes += 1
            body = _with_id(operation.name, body, f"{self._writer}-{self._writes}")
        if address.ttl_s is not None and operation is raft.PUT:
            asked.operation = raft.WRITE.name
            body = put_as_write(body)
        if self._kept_bytes + min(len(body), _KEPT_BYTES // 2) > _KEPT_BYTES:  # a request may be larger than the budget
            raise Overloaded("too many requests to Raft groups are under way", retry_after_s=1.0)
        asked.parameters = body
        asked.began_at = now
        asked.within_s = ANSWER_S + address.wait_s
        asked.is_any = address.local or operation.name in _FOR_ONE_MEMBER
        if asked.is_any and node:
            if node not in self.groups.view(group).announced and now >= self._settled_at:
                raise NotFound(f"no member of the group {group!r} can be reached at node {node[:128]!r}", group=group)
            asked.only = node
        self._last += 1
        deadline = now + request_limit_s(asked.within_s, header.timeout_ms)
        pending = self._pending.add(session, self._last, group, deadline, asked, limit=self._limits.pending_calls)
        self._chores.are_due = True
        self._kept_bytes += len(body)
        self._send(pending, asked, now)

    def list_groups(self, _: Session, __: raft.GroupsRequest) -> raft.GroupsAnswer:
        """Answer `raft.list`."""
        return raft.GroupsAnswer(tuple(map(self.groups.describe, self.groups.names())))

    def with_members(self, request: Any, field: str) -> Any:
        """The request with the voting members of its `group` in this field, unless it names some.

        Raises:
            NotFound: there is no such group.
        """
        if getattr(request, field):
            return request
        self._check_known(request.group, inf)
        return msgspec.structs.replace(request, **{field: self.groups.describe(request.group).members})

    def services(self) -> Iterator[Service]:
        """The functions of the provider `raft`. Without groups there are none."""
        if self.groups.names():
            key = (Parameter("group", "string"), Parameter("key", "string"))
            value = Parameter("value", "any")
            done = (Parameter("success", "boolean"), Parameter("message", "string"))
            lookup = (Parameter("success", "boolean", "whether the key exists"), value)
            yield Service("delete", PROVIDER, self._node_id, "delete a key of a Raft group", key, done, idempotent=True)
            yield Service("get", PROVIDER, self._node_id, "the value of a key of a Raft group", key, lookup, idempotent=True)
            yield Service("put", PROVIDER, self._node_id, "set a key of a Raft group", (*key, value), done, idempotent=True)

    # --- answers

    def receive_response(self, message: OperationResponse, now: float) -> None:
        """The actor of a group here has answered."""
        if message.number >= INCOMING_NUMBERS:
            self.incoming.receive_response(message, now)
            return
        pending = self._pending.get(message.number - NUMBERS)
        if pending is None:
            return
        if message.code:
            self._failed(pending, self._node_id, errors.from_member(message.code, message.message, message.detail), now)
        else:
            self._answer(pending, self._node_id, message.answer, now)

    def answered(self, node: str, header: Reply | Ack | Error, body: bytes, now: float) -> None:
        """The gateway of another node has answered."""
        pending = self._pending.get(header.request - NUMBERS)
        if pending is None:
            return
        if isinstance(header, Error):
            self._failed(pending, node, errors.from_member(header.code, header.message, header.detail), now)
        else:
            self._answer(pending, node, body, now)

    # --- events

    def apply(self, entries: Mapping[str, bytes], removed: Iterable[str], now: float) -> None:
        """The table `groups` has changed."""
        self._groups_changed(self.groups.apply(entries, removed), now)

    def _groups_changed(self, changed: Collection[str], now: float) -> None:
        for group in changed:
            self._follow_leader(group, now)
            if self.groups.has_full_disks(group):
                # Those that were sent may still be carried out, once there is room. Then they are sent again.
                for pending in self._pending.find_target(group):
                    if _asked(pending).is_write:
                        self._wait(pending, _asked(pending), now)
        self._retry([pending for pending in self._waiting.values() if pending.target in changed], now)

    def paths_changed(self, lost: Collection[str], now: float) -> None:
        """Other nodes can be reached now, perhaps a leader. lost: nodes to which requests, or from which answers may be lost,
        because a link on the path or the gateway there is gone."""
        if self._mesh.hops:
            self._linking_until = min(self._linking_until, now + SETTLING_S)
        if lost:
            for pending in self._pending:
                if _asked(pending).node in lost:
                    self._repeated += 1
                    self._send(pending, _asked(pending), now)
        self._retry(list(self._waiting.values()), now)

    def set_policy(self, policy: RemotePolicy, now: float) -> None:
        """Use no member at a node that is denied its group, and refuse the waiting reads that this policy does not allow."""
        self._groups_changed(self.groups.admit(lambda node, group: not policy.rights(node).grants.denial("raft", group)), now)
        self.incoming.refuse_denied_reads(policy, now)

    def role_here(self, role: Role, now: float) -> None:
        """An actor runs, or its queue has room again."""
        if not role.startswith(roles.RAFT_GROUPS):
            return
        group = role.removeprefix(roles.RAFT_GROUPS)
        self._members.running.add(group)
        self._retry([pending for pending in self._waiting.values() if pending.target == group], now)

    def role_gone(self, role: Role, now: float) -> None:
        """An actor has ended. It is not known what it has carried out."""
        group = role.removeprefix(roles.RAFT_GROUPS)
        if not role.startswith(roles.RAFT_GROUPS) or group not in self._members.running:
            return
        self._members.running.remove(group)
        for pending in self._pending.find_target(group):
            if _asked(pending).node == self._node_id:
                self._failed(pending, self._node_id, errors.member_ended(group), now)
        self.incoming.member_gone(group, now)

    def end(self, end: Endpoint) -> None:
        """A client or a gateway of another node is gone, and nobody waits for its answers."""
        for pending in self._pending.drop_origin(end):
            self._forget(pending)
            if _asked(pending).is_call:
                self._egress.failed_calls.count_abandoned(end)
        self.incoming.end(end)

    def end_forbidden(self, session: Session, now: float) -> None:
        """Refuse the waiting reads of a client that its new token does not allow."""
        for pending in self._pending.find_origin(session):
            scope = session.identity.grants.missing("raft", pending.target)
            if scope and GROUP_OPERATIONS[_asked(pending).operation].method == "GET":
                self._refuse(pending, denied(scope), now)

    def take(self) -> list[tuple[Role, OperationRequest]]:
        """Requests to send to actors. Call `hold` if one is refused."""
        return self._members.take()

    def hold(self, message: OperationRequest, now: float) -> None:
        """The actor has just ended, or its queue is full. `role_here` follows, or another leader."""
        if message.number >= INCOMING_NUMBERS:
            self.incoming.not_taken(message, now)
            return
        pending = self._pending.get(message.number - NUMBERS)
        if pending is not None:
            _asked(pending).attempts -= 1
            self._wait(pending, _asked(pending), now)

    def has_waiting(self) -> bool:
        """Whether `take` has something to return."""
        return self._members.has_waiting()

    def under_way(self) -> int:
        """Requests that will be answered soon. One that waits for changes may be cut off."""
        of_clients = sum(1 for pending in self._pending if _asked(pending).within_s <= ANSWER_S)
        return of_clients + self.incoming.under_way()

    def next_deadline(self) -> float:
        """When `on_timer` has something to do; inf: never."""
        return min(self._pending.next_deadline(), self._wait_until, self._repeat_at, self.incoming.next_deadline())

    def on_timer(self, now: float) -> None:
        """Refuse requests whose deadline has come, and those that have waited too long for a leader. Repeat late ones."""
        for pending in self._pending.expire(now):
            self._refuse(pending, errors.too_late(pending.target), now)
        self.incoming.on_timer(now)
        if now >= self._repeat_at:
            self._repeat_late(now)
        if now >= self._wait_until:
            self._end_long_waits(now)

    def statistics(self) -> dict[str, int]:
        return {
            "group_requests": len(self._pending) + len(self.incoming),
            "group_requests_waiting": len(self._waiting),
            "group_requests_total": self._last + self.incoming.total,
            "group_requests_repeated_total": self._repeated,
        }

    # --- inside

    def _check_known(self, group: str, now: float) -> None:
        view = self.groups.view(group)
        if view.refused and not view.announced:
            raise NotFound(f"there is no Raft group {group!r} that this node may use: {view.refusal()}", group=group)
        if not self.groups.is_known(group) and now >= self._settled_at:
            raise errors.unknown_group(self.groups, group)

    def _check_ready(self, group: str, node: str) -> None:
        """The leader does not know the problems of others, and takes no writes while it tries to hand over."""
        if problem := self.groups.view(group).problems().get(node):
            raise Unavailable(f"{node} is not ready: {problem}", retry_after_s=1.0, node=node)

    def _send(self, pending: _Pending, asked: _Asked, now: float) -> None:
        """Send a request to the leader, or to the nearest member if any can answer. Without one, let it wait."""
        group = pending.target
        view = self.groups.view(group)
        if asked.switches != view.switches:
            if asked.is_write and asked.attempts:
                self._refuse(pending, Unavailable(f"the group {group!r} was replaced by a restored one", group=group), now)
                return
            asked.switches = view.switches
            asked.tried = NOBODY
        to = self._receiver(asked, group, view)
        _, node = to
        if node == self._node_id and group in self._members.running:
            self._ask_here(pending, asked, now)
        elif node != self._node_id and (ingress := self._mesh.ingress(node)) is not None:
            if not self._ask_node(ingress, pending, asked, now):
                self._refuse(pending, Overloaded(f"the queue to node {node!r} is full", retry_after_s=0.25), now)
                return
        else:
            self._wait(pending, asked, now)
            return
        asked.node = node
        asked.sent_to = to
        view.is_used = True
        if self._waiting.pop(pending.id, None) is not None:
            asked.wait_until = inf

    def _receiver(self, asked: _Asked, group: str, view: GroupView) -> Leader:
        """Who shall get a request now, with the term 0 if it need not lead; NOBODY: the request has to wait."""
        if asked.only:
            return (0, asked.only)
        if asked.operation in _FOR_ONE_MEMBER and self._node_id in view.announced:
            return (0, self._node_id)
        if asked.is_any:
            return self.groups.nearest(group)
        if view.leader == asked.tried or (asked.is_write and self.groups.has_full_disks(group)):
            return NOBODY
        return view.leader

    def _ask_here(self, pending: _Pending, asked: _Asked, now: float) -> None:
        """Send a request to the member at this node."""
        session = pending.origin
        assert isinstance(session, Session)
        caller = Caller(session.who, session.client_id, session.identity.address)
        message = OperationRequest(pending.id + NUMBERS, asked.operation, _parameters(asked, now), caller, asked.within_s)
        asked.attempts += 1
        self._members.send(pending.target, message)

    def _ask_node(self, ingress: RemoteGateway, pending: _Pending, asked: _Asked, now: float) -> bool:
        """Send a request to another node. False: the queue to it is full."""
        assert isinstance(pending.origin, Session)
        asked.repeat_at = now + _left_s(asked, now) + _SILENCE_S
        if asked.repeat_at < self._repeat_at:
            self._chores.are_due = True
            self._repeat_at = asked.repeat_at
        ask = Ask(pending.id + NUMBERS, asked.operation, MSGPACK, pending.origin.client_id)
        if GROUP_OPERATIONS[asked.operation].method != "GET":  # A late read does no harm.
            ask = msgspec.structs.replace(ask, timeout_ms=int((pending.deadline - now) * 1000), stamp=make_stamp(now))
        is_sent = self._egress.call(ingress, encode_frame(ask, _parameters(asked, now)), now)
        if is_sent:
            asked.attempts += 1
        return is_sent

    def _repeat_late(self, now: float) -> None:
        """Send requests again that other nodes should have answered by now. The first answer counts."""
        next_at = inf
        for pending in self._pending:
            asked = _asked(pending)
            ingress = self._mesh.ingress(asked.node)
            if ingress is None:
                continue  # it is at this node, or waits for a leader
            may_repeat = asked.repeat_at <= now and ingress.outbox.bytes + len(asked.parameters) <= _LATE_BYTES
            if may_repeat and self._ask_node(ingress, pending, asked, now):
                self._repeated += 1
            next_at = min(next_at, asked.repeat_at)
        self._repeat_at = max(next_at, now + _SEARCH_S)

    def _wait(self, pending: _Pending, asked: _Asked, now: float) -> None:
        asked.node = ""
        has_majority = self.groups.has_majority(pending.target)
        if pending.id not in self._waiting:
            # A leader that has lost its majority notices it after up to 2 s. Do not add another 2 s to that.
            asked.wait_until = now + LEADER_S if has_majority else max(now, asked.began_at + LEADER_S, self._settled_at)
            self._chores.are_due = True
            self._waiting[pending.id] = pending
            self._wait_until = min(self._wait_until, asked.wait_until)
        # Also if it waits already: after a restart, a request often comes before the member here has named its peers.
        if not has_majority and len(self.groups.view(pending.target).voters) > 1:
            asked.wait_until = max(asked.wait_until, min(self._linking_until, asked.began_at + LINKING_S))

    def _end_long_waits(self, now: float) -> None:
        self._wait_until = inf
        for pending in list(self._waiting.values()):
            asked = _asked(pending)
            if asked.wait_until > now:
                self._wait_until = min(self._wait_until, asked.wait_until)
            elif asked.is_write and self.groups.has_full_disks(pending.target):
                self._refuse(pending, errors.disk_full(self.groups, pending.target), now)
            else:
                self._refuse(pending, errors.no_leader(self.groups, pending.target), now)

    def _follow_leader(self, group: str, now: float) -> None:
        """Repeat the requests that a former leader still has. If it is frozen, it does not refuse them."""
        view = self.groups.view(group)
        for pending in self._pending.find_target(group):
            asked = _asked(pending)
            if not asked.node or asked.only:
                continue
            has_left = asked.node in view.announced and asked.node not in view.members
            is_deposed = asked.node != view.leader[1] and view.leader > asked.sent_to
            if asked.switches != view.switches or (not asked.is_any and (has_left or is_deposed)):
                self._repeated += 1
                self._send(pending, asked, now)

    def _retry(self, waiting: Iterable[_Pending], now: float) -> None:
        for pending in waiting:
            self._send(pending, _asked(pending), now)

    def _failed(self, pending: _Pending, node: str, error: MajulaError, now: float) -> None:
        """The member at `node` has refused a request."""
        if isinstance(error, PermissionDenied):
            error.detail["node"] = node  # the client does not know whose policy has decided
        asked = _asked(pending)
        if asked.node != node:
            return  # it was sent elsewhere since
        if error.code in _REFUSALS or outcome_of(error) == NOT_APPLIED:
            asked.attempts -= 1
        if not isinstance(error, NotLeader):
            self._refuse(pending, error, now)
            return
        self._repeated += 1
        asked.tried = asked.sent_to
        if isinstance(revision := error.detail.get("unchanged_until"), int):
            asked.unchanged_until = max(asked.unchanged_until, revision)
        term = error.detail.get("term")
        leader = error.detail.get("leader")
        if isinstance(term, int) and isinstance(leader, str) and leader:
            self.groups.view(pending.target).learn((term, leader))
        if asked.is_any:
            self._wait(pending, asked, now)
        else:
            self._send(pending, asked, now)

    def _answer(self, pending: _Pending, node: str, answer: bytes, now: float) -> None:
        """Send the answer of the member at `node`, which is msgpack, to the client."""
        asked = _asked(pending)
        if asked.node != node:
            return  # it was sent elsewhere since
        try:
            if asked.operation == raft.SCAN.name:
                check_page(asked.parameters, answer)
            if asked.is_call:
                answer = result_of(asked.operation, answer)
            elif asked.operation == raft.STATUS.name:
                answer = with_problems(answer, self.groups.view(pending.target).problems())
            body = answer if asked.encoding == MSGPACK else answer_to_json(answer)
        except Compacted as error:
            self._refuse(pending, error, now)
            return
        except (MajulaError, AttributeError, TypeError, *DECODE_ERRORS):  # another node may send a value of any type
            self._refuse(pending, errors.malformed_answer(pending.target, node), now)
            return
        if asked.number:
            if asked.is_call:
                frame = encode_frame(Result(asked.number, asked.encoding), body)
            else:
                frame = encode_frame(Reply(asked.number, asked.encoding), body)
            if not self._egress.try_now(pending.origin, frame):
                self._egress.answer(pending.origin, frame, now)
        self._end(pending)

    def _refuse(self, pending: _Pending, error: MajulaError, now: float) -> None:
        self._end(pending)
        asked = _asked(pending)
        _, node = asked.sent_to
        if asked.attempts and (ingress := self._mesh.ingress(node)) is not None:
            # The request may still wait in a stalled link, and this error may come long before its deadline.
            self._egress.answer(ingress, cancel_ask_frame(pending.id + NUMBERS), now)
        error = _stated(error, asked)
        if asked.is_call:
            self._egress.fail(pending.origin, asked.number, error, now)
        else:
            self._egress.refuse(pending.origin, asked.number, "REQUEST", error, now)

    def _end(self, pending: _Pending) -> None:
        self._pending.take(pending.id)
        self._forget(pending)

    def _forget(self, pending: _Pending) -> None:
        self._waiting.pop(pending.id, None)
        self._kept_bytes -= len(_asked(pending).parameters)


def _asked(pending: _Pending) -> _Asked:
    asked = pending.context
    assert isinstance(asked, _Asked)
    return asked


def _left_s(asked: _Asked, now: float) -> float:
    """What is left of the request's `wait_s`."""
    return max(0.0, asked.within_s - ANSWER_S - (now - asked.began_at))


def _parameters(asked: _Asked, now: float) -> bytes:
    """The parameters for this attempt."""
    if asked.operation != raft.CHANGES.name or (now == asked.began_at and not asked.unchanged_until):
        return asked.parameters
    try:
        request = _changes_request(asked.parameters)
    except DECODE_ERRORS:
        return asked.parameters  # the member says what is wrong
    after = max(request.after, asked.unchanged_until)
    return _encode(msgspec.structs.replace(request, after=after, wait_s=min(request.wait_s, _left_s(asked, now))))


def _stated(error: MajulaError, asked: _Asked) -> MajulaError:
    """The error for the client; that of a write states its outcome."""
    if not asked.is_write:
        return error
    return with_outcome(error, UNKNOWN if asked.attempts else NOT_APPLIED)


def _with_id(operation: str, body: bytes, id: str) -> bytes:
    try:
        return _encode({**_decode(body), "id": id})
    except (*DECODE_ERRORS, TypeError) as error:
        raise InvalidRequest(f"{operation}: {error}") from None


def _from_json(operation: str, body: bytes) -> bytes:
    try:
        return _encode(_decode_json(body))
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError, OverflowError) as error:
        raise InvalidRequest(f"{operation}: {error}") from None
