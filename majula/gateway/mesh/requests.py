"""Requests between nodes. A REQUEST for another node goes to its ingress gateway as an ASK, and a REPLY, ACK or ERROR comes back.

`OutgoingRequests` is the asking side, and `IncomingRequests` is the answering side. That side gives each request a session of its
own, so that it is served like the request of a local client. `mesh.remote_policy` of the answering node decides its permissions.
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

# The limit for the open requests of this gateway at all other nodes.
_MAX_OUTGOING = 4_096
# The limit for the open requests that one gateway of another node has here.
_MAX_INCOMING_PER_GATEWAY = 512
# A request waits so much longer than the other node does. That node's deadline should come first, because its ERROR says more.
_GRACE_S = 0.5
# The id of the asking client is cut to this length.
_MAX_NAME_CHARACTERS = 256
# At most so many refusals wait for `take_refused`. Further ones are answered, but not reported.
_MAX_REFUSALS = 64


class OutgoingRequests:
    """The requests of this gateway to other nodes. `groups` has its own requests to Raft groups, and gets their answers."""

    def __init__(self, *, egress: Egress, chores: Chores, mesh: MeshEgress, groups: GroupRequests) -> None:
        self._groups = groups
        self._egress = egress
        self._chores = chores
        self._mesh = mesh
        self._reads = {operation.name for operation in all_operations() if operation.method == "GET" or operation is FIND}
        # The origin of a pending request is the function that gets its answer, and the target is a node.
        self._pending: PendingCalls[OnAnswer, str] = PendingCalls()

    def ask(  # noqa: PLR0917
        self, node: str, request: Request, body: bytes, source: str, wait_s: float, now: float, on_answer: OnAnswer
    ) -> None:
        """Send a request to another node.

        Args:
            source: the id of the asking client.
            wait_s: how much longer than usual the answer may take.
            on_answer: called once, with the answer or with an ERROR that says why no answer has come.

        Raises:
            NoSuchNode: the node cannot be reached.
            Overloaded: too many requests are pending, or the queue to the node is full.
        """
        ingress = self._mesh.require_ingress(node)
        if len(self._pending) >= _MAX_OUTGOING:
            raise Overloaded("too many requests are under way", retry_after_s=1.0)

        remote_timeout_s = min(ANSWER_S + wait_s, LISTEN_S)
        timeout_s = request_limit_s(remote_timeout_s + _GRACE_S, request.timeout_ms)
        self._chores.are_due = True
        number = self._pending.add(on_answer, 0, node, now + timeout_s).id

        ask = Ask(number, request.operation, request.encoding, source)
        # A late read does no harm, and the check of a stamp can cost a round trip to each node that is asked.
        if request.operation not in self._reads:
            ask = replace(ask, timeout_ms=int(timeout_s * 1000), stamp=make_stamp(now))

        is_queued = self._egress.call(ingress, encode_frame(ask, body), now)
        if not is_queued:
            # The caller gets the exception, so it must not get an ERROR at the deadline too.
            self._pending.take(number)
            raise Overloaded(f"the queue to node {node!r} is full", retry_after_s=0.25)

    def receive_answer(self, node: str, header: Reply | Ack | Error, body: bytes, now: float) -> None:
        """Pass on the answer that a gateway of `node` has sent."""
        if header.request >= NUMBERS:
            # Requests to Raft groups have the numbers above those of `PendingCalls`.
            self._groups.answered(node, header, body, now)
            return

        pending = self._pending.get(header.request)
        if pending is None:
            return  # The request has been answered already, or has failed.
        if pending.target != node:
            return  # A node must not answer in the place of another one.
        self._pending.take(pending.id)
        on_answer = pending.origin
        on_answer(header, body, now)

    def node_gone(self, node: str, now: float) -> None:
        """Fail the requests to a node that can no longer be reached."""
        reason = f"node {node!r} was cut off before it answered; it is not known whether this was carried out"
        self._fail(self._pending.drop_target(node), Unavailable(reason, retry_after_s=1.0), now)

    def next_deadline(self) -> float:
        """Return when `on_timer` must be called next, or `inf` if nothing is due."""
        return self._pending.next_deadline()

    def on_timer(self, now: float) -> None:
        """Fail the requests whose deadline has come."""
        expired = self._pending.expire(now)
        for pending in expired:
            # The request may wait in a stalled link. If the node does not know our clock, only a CANCEL shows that it is late.
            ingress = self._mesh.ingress(pending.target)
            if ingress is not None:
                self._egress.answer(ingress, cancel_ask_frame(pending.id), now)
        self._fail(expired, DeadlineExceeded("the node did not answer in time"), now)

    def __len__(self) -> int:
        return len(self._pending)

    @staticmethod
    def _fail(requests: list[PendingCall[OnAnswer, str]], error: MajulaError, now: float) -> None:
        for pending in requests:
            on_answer = pending.origin
            on_answer(Error(pending.id, error.code, error.message, error.detail), b"", now)


class _RequestConnection:
    """The connection of the session that serves one request of another node. It sends the answer back to the asking gateway."""

    session: Session

    def __init__(self, incoming_requests: IncomingRequests, peer: RemoteGateway) -> None:
        self._incoming_requests = incoming_requests
        self._peer = peer

    def flush(self) -> None:
        """Empty the session's outbox. Only the first answer in it is sent, because that ends the session."""
        session = self.session
        while frames := session.outbox.take(1 << 20, self._incoming_requests.now):
            for frame in frames:
                if not session.is_open:
                    continue
                header, _ = split_frame(frame)
                if isinstance(header, Reply | Ack | Error):
                    self._incoming_requests.answer(self._peer, session, frame)

    def end(self, error: MajulaError | None) -> None:
        """Do nothing, because there is no socket to close. The session ends with its answer."""


class IncomingRequests:
    """The requests that the clients of other nodes send to this node.

    Args:
        on_session_ended: called with each session that has ended.

    Attributes:
        now: the time for the steps whose caller passes no time, such as a flush. The switch sets it in each loop turn.
    """

    def __init__(
        self,
        *,
        egress: Egress,
        chores: Chores,
        local_requests: LocalRequests,
        groups: GroupRequests,
        on_session_ended: Callable[[Session], None],
        limits: GatewayLimits,
    ) -> None:
        self.now = 0.0
        self._egress = egress
        self._chores = chores
        self._local_requests = local_requests
        self._groups = groups
        self._on_session_ended = on_session_ended
        self._limits = limits

        # The sessions of the open requests, by the gateway that has sent them.
        self._sessions: dict[RemoteGateway, dict[Session, None]] = {}
        # The nodes and scopes that `take_refused` returns next.
        self._refused: dict[tuple[str, str], None] = {}
        self._total = 0

    def ask(self, peer: RemoteGateway, rights: Rights, header: Ask, body: bytes, now: float) -> None:
        """Serve or refuse a request that has come from the gateway `peer`.

        Raises:
            ProtocolError: the number of the request is invalid.
        """
        if header.number <= 0:
            raise ProtocolError("the number of a request is more than 0")
        self.now = now
        self._total += 1

        if header.operation in GROUP_OPERATIONS:
            # A request to a Raft group needs no session. The groups keep it, and apply their own limit.
            try:
                self._groups.incoming.ask(peer, rights, header, body, now)
            except MajulaError as refusal:
                self._refuse(peer, peer.node, header, refusal, now)
            return

        sessions = self._sessions.setdefault(peer, {})
        if len(sessions) >= _MAX_INCOMING_PER_GATEWAY:
            error = LimitReached("this gateway has too many requests here", limit="questions")
            self._egress.answer(peer, error_frame(error, request=header.number), now)
            return

        session = self._create_session(peer, rights, header.source, now)
        sessions[session] = None
        try:
            self._local_requests.request(session, Request(header.number, header.operation, header.encoding), body, now)
        except MajulaError as error:
            # The ERROR goes through the session like any other answer, so that it ends the session.
            self._refuse(session, peer.node, header, error, now)

    def _create_session(self, peer: RemoteGateway, rights: Rights, client_id: str, now: float) -> Session:
        """Return a session that has the rights of the asking node. Only that node vouches for `client_id`."""
        connection = _RequestConnection(self, peer)
        identity = Identity(who=f"node:{peer.node}", grants=rights.grants, address=f"node:{peer.node}")
        session = Session(
            number=0,
            request=ConnectRequest("mesh", identity, client_id[:_MAX_NAME_CHARACTERS]),
            connection=connection,
            is_claimed=False,
            limits=self._limits,
            now=now,
        )
        session.node = peer.node
        connection.session = session
        return session

    def answer(self, peer: RemoteGateway, session: Session, frame: bytes) -> None:
        """Send the answer to the asking gateway, and end the session of the request."""
        if peer.is_open:
            self._egress.answer(peer, frame, self.now)
        self._end_session(peer, session)

    def policy_changed(self, policy: RemotePolicy) -> None:
        """Refuse the open reads that this policy does not allow, such as watches. A change that has begun is still answered."""
        self._local_requests.refuse_denied_reads(policy, self.now)
        self._groups.set_policy(policy, self.now)

    def take_refused(self) -> Iterable[tuple[str, str]]:
        """Return each node and scope for which `mesh.remote_policy` has refused a request since the last call."""
        refused = self._refused
        self._refused = {}
        return refused

    def end_requests_of(self, peer: RemoteGateway) -> None:
        """End the requests of a gateway that has restarted or can no longer be reached. They get no answer."""
        for session in list(self._sessions.get(peer, ())):
            self._end_session(peer, session)

    def statistics(self) -> dict[str, int]:
        return {"visitors": sum(map(len, self._sessions.values())), "visitors_total": self._total}

    def _refuse(self, receiver: Session | RemoteGateway, node: str, header: Ask, error: MajulaError, now: float) -> None:
        """Answer a request of `node` with an ERROR, and note a denial for `take_refused`."""
        if isinstance(error, PermissionDenied):
            # The usual text blames the client's token, but here the policy of this node has refused the request.
            scope = str(error.detail.get("scope", header.operation))
            error = denied_to_node(node, scope)
            if len(self._refused) < _MAX_REFUSALS:
                self._chores.are_due = True
                self._refused[node, scope] = None
        self._egress.refuse(receiver, header.number, "REQUEST", error, now)

    def _end_session(self, peer: RemoteGateway, session: Session) -> None:
        session.is_open = False
        sessions = self._sessions[peer]
        del sessions[session]
        if not sessions:
            del self._sessions[peer]
        self._on_session_ended(session)
