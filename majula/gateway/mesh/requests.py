"""Requests between nodes: a REQUEST for another node goes to its ingress gateway as ASK; REPLY, ACK or ERROR come back.

`OutgoingRequests` is the asking side. `IncomingRequests` is the answering side: each request gets a session of its own, for a
client of another node, so it is served like the request of a local client. `mesh.remote_policy` of this node decides its
permissions.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from msgspec.structs import replace

from majula.auth.remote_policy import RemotePolicy, Rights
from majula.errors import (
    DeadlineExceeded,
    LimitReached,
    MajulaError,
    Overloaded,
    PermissionDenied,
    ProtocolError,
    Unavailable,
)
from majula.flow.operations import FIND
from majula.gateway.accounts import Identity
from majula.gateway.chores import Chores
from majula.gateway.egress import Egress, error_frame
from majula.gateway.local_requests import ANSWER_S, LISTEN_S, LocalRequests, OnAnswer
from majula.gateway.mesh.egress import MeshEgress
from majula.gateway.mesh.peers import RemoteGateway
from majula.gateway.permissions import denied_to_node
from majula.gateway.raft.members import GROUP_OPERATIONS
from majula.gateway.raft.requests import GroupRequests
from majula.gateway.session import ConnectRequest, Session
from majula.gateway.settings import GatewayLimits
from majula.operations import all_operations
from majula.rpc.pending import NUMBERS, PendingCall, PendingCalls
from majula.wire.deadlines import cancel_ask_frame, make_stamp, request_limit_s
from majula.wire.frames import encode_frame, split_frame
from majula.wire.headers import Ack, Error, Reply, Request
from majula.wire.mesh import Ask

# Requests under way of this gateway at other nodes, and of one gateway of another node here.
_OPEN = 4_096
_OF_ONE_GATEWAY = 512
# The other node's own deadline is to come first, as its ERROR says more.
_GRACE_S = 0.5
_NAME_CHARACTERS = 256
# Refusals to report at once.
_REFUSALS = 64


class OutgoingRequests:
    """Requests of this gateway to other nodes. Answers to those for Raft groups go to `groups`."""

    def __init__(self, *, egress: Egress, chores: Chores, mesh: MeshEgress, groups: GroupRequests) -> None:
        self._groups = groups
        self._egress = egress
        self._chores = chores
        self._mesh = mesh
        self._reads = {operation.name for operation in all_operations() if operation.method == "GET" or operation is FIND}
        self._pending: PendingCalls[OnAnswer, str] = PendingCalls()  # from the function that takes the answer, to a node

    def ask(  # noqa: PLR0917
        self, node: str, request: Request, body: bytes, source: str, wait_s: float, now: float, on_answer: OnAnswer
    ) -> None:
        """Ask another node.

        Args:
            source: id of the asking client.
            wait_s: seconds beyond the usual time that the answer may take.
        Raises:
            NoSuchNode: the node cannot be reached.
            Overloaded: too many requests are under way, or the queue to the node is full.
        """
        ingress = self._mesh.require_ingress(node)
        if len(self._pending) >= _OPEN:
            raise Overloaded("too many requests are under way", retry_after_s=1.0)
        self._chores.are_due = True
        timeout_s = request_limit_s(min(ANSWER_S + wait_s, LISTEN_S) + _GRACE_S, request.timeout_ms)
        number = self._pending.add(on_answer, 0, node, now + timeout_s).id
        ask = Ask(number, request.operation, request.encoding, source)
        # A late read does no harm, and the check of a stamp can cost a round trip to each node that is asked.
        if request.operation not in self._reads:
            ask = replace(ask, timeout_ms=int(timeout_s * 1000), stamp=make_stamp(now))
        if not self._egress.call(ingress, encode_frame(ask, body), now):
            self._pending.take(number)
            raise Overloaded(f"the queue to node {node!r} is full", retry_after_s=0.25)

    def answered(self, node: str, header: Reply | Ack | Error, body: bytes, now: float) -> None:
        """A gateway of `node` has answered. An answer to no pending request is ignored."""
        if header.request >= NUMBERS:
            self._groups.answered(node, header, body, now)
            return
        pending = self._pending.get(header.request)
        if pending is not None and pending.target == node:
            self._pending.take(pending.id)
            pending.origin(header, body, now)

    def node_gone(self, node: str, now: float) -> None:
        """A node can no longer be reached, or has restarted."""
        reason = f"node {node!r} was cut off before it answered; it is not known whether this was carried out"
        self._fail(self._pending.drop_target(node), Unavailable(reason, retry_after_s=1.0), now)

    def next_deadline(self) -> float:
        """When `on_timer` has something to do; inf: never."""
        return self._pending.next_deadline()

    def on_timer(self, now: float) -> None:
        """Answer requests whose deadline has come."""
        expired = self._pending.expire(now)
        for pending in expired:
            # The request may wait in a stalled link. If it is the first, only this tells the node how late it is.
            if (ingress := self._mesh.ingress(pending.target)) is not None:
                self._egress.answer(ingress, cancel_ask_frame(pending.id), now)
        self._fail(expired, DeadlineExceeded("the node did not answer in time"), now)

    def __len__(self) -> int:
        return len(self._pending)

    @staticmethod
    def _fail(lost: list[PendingCall[OnAnswer, str]], error: MajulaError, now: float) -> None:
        for pending in lost:
            pending.origin(Error(pending.id, error.code, error.message, error.detail), b"", now)


class _RequestConnection:
    """The connection of a request from another node: it sends the answer back."""

    session: Session

    def __init__(self, incoming_requests: IncomingRequests, end: RemoteGateway) -> None:
        self._incoming_requests = incoming_requests
        self._end = end

    def flush(self) -> None:
        session = self.session
        while frames := session.outbox.take(1 << 20, self._incoming_requests.now):
            for frame in frames:
                if session.is_open and isinstance(split_frame(frame)[0], Reply | Ack | Error):
                    self._incoming_requests.answer(self._end, session, frame)

    def end(self, error: MajulaError | None) -> None:
        """The session ends with the answer."""


class IncomingRequests:
    """Requests of other nodes' clients to this node.

    Args:
        end: called with each session that has ended.
    """

    def __init__(
        self,
        *,
        egress: Egress,
        chores: Chores,
        local_requests: LocalRequests,
        groups: GroupRequests,
        end: Callable[[Session], None],
        limits: GatewayLimits,
    ) -> None:
        self.now = 0.0
        """The time for the next flushes; set once a turn."""
        self._egress = egress
        self._chores = chores
        self._local_requests = local_requests
        self._groups = groups
        self._end = end
        self._limits = limits
        self._open: dict[RemoteGateway, dict[Session, None]] = {}
        self._total = 0
        self._refused: dict[tuple[str, str], None] = {}

    def ask(self, end: RemoteGateway, rights: Rights, header: Ask, body: bytes, now: float) -> None:
        """A client of another node asks. end: its gateway.

        Raises:
            ProtocolError: the number of the request is invalid.
        """
        if header.number <= 0:
            raise ProtocolError("the number of a request is more than 0")
        self.now = now
        self._total += 1
        if header.operation in GROUP_OPERATIONS:
            try:
                self._groups.incoming.ask(end, rights, header, body, now)
            except MajulaError as refusal:
                self._refuse(end, end, header, refusal, now)
            return
        open_here = self._open.setdefault(end, {})
        if len(open_here) >= _OF_ONE_GATEWAY:
            error = LimitReached("this gateway has too many requests here", limit="questions")
            self._egress.answer(end, error_frame(error, request=header.number), now)
            return
        connection = _RequestConnection(self, end)
        identity = Identity(who=f"node:{end.node}", grants=rights.grants, address=f"node:{end.node}")
        session = connection.session = Session(
            number=0,
            request=ConnectRequest("mesh", identity, header.source[:_NAME_CHARACTERS]),
            connection=connection,
            is_claimed=False,
            limits=self._limits,
            now=now,
        )
        session.node = end.node
        open_here[session] = None
        try:
            self._local_requests.request(session, Request(header.number, header.operation, header.encoding), body, now)
        except MajulaError as error:
            self._refuse(session, end, header, error, now)

    def answer(self, end: RemoteGateway, session: Session, frame: bytes) -> None:
        """Send the answer, and end the request."""
        if end.is_open:
            self._egress.answer(end, frame, self.now)
        self._over(end, session)

    def policy_changed(self, policy: RemotePolicy) -> None:
        """Refuse the reads under way that this policy does not allow, such as watches. A change that has begun is answered."""
        self._local_requests.refuse_denied_reads(policy, self.now)
        self._groups.set_policy(policy, self.now)

    def take_refused(self) -> Iterable[tuple[str, str]]:
        """Nodes, each with a scope that `mesh.remote_policy` has refused to its clients since the last call."""
        refused, self._refused = self._refused, {}
        return refused

    def gone(self, end: RemoteGateway) -> None:
        """The asking gateway is gone."""
        for session in list(self._open.get(end, ())):
            self._over(end, session)

    def statistics(self) -> dict[str, int]:
        return {"visitors": sum(map(len, self._open.values())), "visitors_total": self._total}

    def _refuse(self, to: Session | RemoteGateway, end: RemoteGateway, header: Ask, error: MajulaError, now: float) -> None:
        if isinstance(error, PermissionDenied):
            scope = str(error.detail.get("scope", header.operation))
            error = denied_to_node(end.node, scope)
            if len(self._refused) < _REFUSALS:
                self._chores.are_due = True
                self._refused[end.node, scope] = None
        self._egress.refuse(to, header.number, "REQUEST", error, now)

    def _over(self, end: RemoteGateway, session: Session) -> None:
        session.is_open = False
        left = self._open.get(end)
        if left is not None and left.pop(session, True) is None and not left:
            del self._open[end]
        self._end(session)
