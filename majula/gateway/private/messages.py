"""Private messages on their way through this gateway: SEND to the receiver, RECEIPT back to the sender.

    client -> SEND     -> a client here             the same frame
                       -> a client elsewhere        the same frame to its gateway, which does the same
                       -> a client of another node  the same frame to the node's ingress gateway, which does the same;
                                                   `client_search` finds the node if the client names none
                       -> unknown client id         RECEIPT `no_route`
                       -> its node has just gone    RECEIPT `unavailable`, if the flow is new and would soon give up
                       -> full queue                RECEIPT `overloaded`; the sender's flow tries again
    client -> RECEIPT  -> the flow's sender, or (`via`) the gateway that runs the flow for it

The body of a SEND is a run of messages, which is checked but not split. Nothing is stored here: the flows at both ends
(`majula.flow`) keep the messages, so a gateway may die at any moment. For clients without flows, `inboxes` and `sending` run them
in this gateway. The gateway writes the sender into the header; a header that is right already is forwarded unchanged.

Event streams can read the messages to a client id, beside the client. Each gateway with such streams gets a copy. If no client
has the id, the oldest stream of the first such gateway is the receiver, and answers `written`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from math import inf
from random import Random

from majula.auth.remote_policy import RemotePolicy, Rights
from majula.errors import InvalidRequest, NoSuchNode, Overloaded, PermissionDenied, ProtocolError, TooLarge, Unavailable
from majula.flow.operations import BroadcastRequest, FindAnswer, FindRequest, SendRequest
from majula.flow.outflow import NO_ROUTE, SEVERAL
from majula.gateway.chores import Chores
from majula.gateway.egress import Egress
from majula.gateway.mesh.egress import MeshEgress
from majula.gateway.mesh.peers import Peer
from majula.gateway.permissions import check_frame
from majula.gateway.private.client_search import ClientDirectory, ClientSearch
from majula.gateway.private.inboxes import Inboxes
from majula.gateway.private.sending import FOREIGN, Sending
from majula.gateway.session import Session
from majula.gateway.session_changes import LocalTables
from majula.gateway.settings import GatewayLimits
from majula.messages.base import Role
from majula.routing.readers import READING
from majula.tables.mesh import far_role, split_far_role
from majula.wire.frames import Span, count_run, encode_frame, frame_body, frame_span, read_header, split_run
from majula.wire.headers import Receipt, Request, Send, check_name

TTL_LIMIT_MS = 3_600_000
"""The longest time in which a message may be delivered."""

FLOW_LIMIT = (1 << 53) - 1
"""Every JSON reader represents whole numbers up to here exactly."""

_CODE_CHARACTERS = 128
_NO_ROUTE = "no_route"
_SWEEP_S = 10.0
# Messages after a gap that a receipt may name: as many as a flow has under way.
_RECEIVED = 1_024
# Flows remembered for one session: as many as a receiver keeps.
_HEARD = 4_096


class PrivateMessages:
    """Forwards private messages and their receipts.

    Args:
        clients: the sessions here that own their client id.
        directory: where the other clients of this node are. search: finds those of other nodes.
        local_tables: takes the ids whose messages event streams read here.
        random: draws the numbers of flows.
        wake: called when `turn` has something to do.
    """

    def __init__(
        self,
        *,
        node_id: str,
        role: Role,
        egress: Egress,
        chores: Chores,
        clients: Mapping[str, Session],
        peers: Mapping[Role, Peer],
        mesh: MeshEgress,
        directory: ClientDirectory,
        search: ClientSearch,
        local_tables: LocalTables,
        random: Random,
        limits: GatewayLimits,
        wake: Callable[[], None],
    ) -> None:
        self.inboxes = Inboxes(node_id=node_id, egress=egress, chores=chores, message_bytes=limits.message_bytes, wake=wake)
        self.sending = Sending(node_id=node_id, role=role, egress=egress, chores=chores, random=random, limits=limits, mesh=mesh)
        self._mesh = mesh
        # Names this gateway in flows for clients of other nodes, so that their receipts come here.
        self._far_via = far_role(node_id, role)
        self._node_id = node_id
        self._role = role
        self._egress = egress
        self._chores = chores
        self._clients = clients
        self._peers = peers
        self._directory = directory
        self.search = search
        self._local_tables = local_tables
        self._limits = limits
        self._heard: dict[Session, dict[int, None]] = {}  # flows that have reached sessions with limited permissions
        self._sweep_at = inf
        self.messages = 0
        """Private messages ever sent by clients of this gateway."""
        self._unrouted = 0
        self._refused = 0
        self._lost_receipts = 0
        self._policy = RemotePolicy()

    def set_policy(self, policy: RemotePolicy) -> None:
        """Decide by this policy under which ids the clients of other nodes get messages."""
        self._policy = self.sending.policy = policy
        self.search.set_policy(policy)

    # --- from clients

    def send(self, session: Session, chunk: bytes, span: Span, now: float) -> None:
        """A client that runs flows sends. Raises the error for the client."""
        start, body, end = span
        header = read_header(chunk, span)
        if not isinstance(header, Send):
            raise InvalidRequest("this frame is not a SEND")
        check_send(header)
        count = count_run(chunk, body, end) if end > body else 0
        is_true = header.source == session.client_id and header.source_node == self._node_id and not header.via
        node = header.node or self._find(header.target, now)
        if is_true and node == self._node_id:
            frame = chunk[start:end]
        else:
            header = with_source(header, session.client_id, self._node_id, node=node, via="")
            frame = encode_frame(header, chunk[body:end])
        self.messages += count
        if session.grants is not None:
            try:
                check_frame(session.grants, header)
            except PermissionDenied:
                # The flow gets the code, and the client an ERROR with the missing scope.
                self._refuse(header, frame, PermissionDenied.code, now)
                raise
        if end - body <= self._limits.message_bytes or not self._refuse_too_large(header, frame, now):
            self.route(header, frame, now)

    def receipt(self, session: Session, chunk: bytes, span: Span, now: float) -> None:
        """A client acknowledges messages. Raises the error for the client."""
        start, body, end = span
        header = read_header(chunk, span)
        if not isinstance(header, Receipt):
            raise InvalidRequest("this frame is not a RECEIPT")
        self.acknowledge(session, header, now, frame=chunk[start:end] if body == end else b"")

    def acknowledge(self, session: Session, header: Receipt, now: float, *, frame: bytes = b"") -> None:
        """Forward a client's RECEIPT whose header is decoded.

        frame: the frame as received; it is forwarded unchanged if its header is right.
        """
        if header.flow <= 0 or header.up_to < 0 or header.state not in ("", "delivered", "written"):
            raise InvalidRequest("this RECEIPT has an invalid flow, sequence or state")
        if len(header.received) > _RECEIVED:
            raise InvalidRequest(f"a RECEIPT names at most {_RECEIVED} messages beyond `up_to`")
        if session.grants is not None and header.flow not in self._heard.get(session, ()):
            # A client without this permission may only acknowledge what it has received. Another receipt would be a message in
            # disguise.
            session.grants.require("send", header.target)
        if (
            frame
            and header.source == session.client_id
            and header.source_node == self._node_id
            and header.node == self._node_id
            and len(header.code) <= _CODE_CHARACTERS
        ):
            self.send_receipt(header, now, frame=frame)
            return
        self.send_receipt(
            Receipt(
                header.target,
                header.node or self._node_id,
                header.flow,
                header.up_to,
                header.received,
                header.state,
                header.code[:_CODE_CHARACTERS],
                session.client_id,
                self._node_id,
                header.via,
            ),
            now,
        )

    def ask_send(self, session: Session, header: Request, asked: SendRequest, body: bytes, now: float) -> None:
        """`messages.send` of a client without flows. Raises the error for the client."""
        self.sending.send(session, header, asked, body, now)
        self.messages += 1
        self.turn(now)

    def ask_broadcast(self, session: Session, header: Request, asked: BroadcastRequest, body: bytes, now: float) -> None:
        """`messages.broadcast`. Raises the error for the client."""
        clients = dict.fromkeys(self._clients)
        for more in (self._directory.clients(), self.inboxes.read_ids(), self._directory.read_ids()):
            clients |= dict.fromkeys(more)
        self.sending.broadcast(session, header, asked, body, now, clients=clients)
        self.messages += 1
        self.turn(now)

    def answer_find(self, session: Session, asked: FindRequest) -> FindAnswer:
        """`messages.find`."""
        return FindAnswer(self._is_here(asked.client))

    def read(self, session: Session) -> None:
        """Let the event stream `session` read the messages to its client id, beside the client.

        Raises:
            PermissionDenied: the stream may not read them.
        """
        if session.grants is not None:
            session.grants.require("observe", f"messages.{session.client_id}")
        if self.inboxes.read(session.client_id, session):
            self._local_tables.put(READING, session.client_id, b"")

    def end(self, session: Session) -> None:
        """The session has ended."""
        self._heard.pop(session, None)
        self.sending.end(session)
        unread = self.inboxes.end(session)
        if unread is not None:
            self._local_tables.put(READING, unread, None)

    # --- flows of clients without flows

    def turn(self, now: float) -> None:
        """Send waiting messages and receipts, and report outcomes to their clients."""
        while self.has_waiting():
            for header, body in self.sending.frames(now):
                source, _, source_node = header.source.partition(FOREIGN)
                via = self._far_via if source_node else self._role
                node = header.node or self._find(header.target, now)
                true = with_source(header, source, self._node_id, node=node, via=via, source_node=source_node)
                self.route(true, encode_frame(true, body), now)
            for receipt in self.inboxes.receipts():
                self.send_receipt(receipt, now)
            self.sending.settle(now)

    def has_waiting(self) -> bool:
        """Whether `turn` has something to do."""
        return self.sending.has_waiting() or self.inboxes.has_receipts()

    def under_way(self) -> int:
        """Clients that wait for the outcome of a message."""
        return self.sending.under_way()

    def next_deadline(self) -> float:
        """When `on_timer` has something to do; inf: never."""
        at = self.sending.next_deadline()
        return at if at < self._sweep_at else self._sweep_at

    def on_timer(self, now: float) -> None:
        """A deadline has come."""
        self.sending.on_timer(now)
        if now >= self._sweep_at:
            self._sweep_at = now + _SWEEP_S if self.inboxes.sweep(now) else inf
        self.turn(now)

    # --- to the receiver, and back

    def route(self, header: Send, frame: bytes, now: float) -> None:
        """Forward messages, whose header names the sender, to their receiver."""
        if header.node and header.node != self._node_id:
            ingress = self._mesh.ingress(header.node)
            if ingress is None:
                self._refuse(header, frame, _NO_ROUTE if SEVERAL in header.node else NoSuchNode.code, now)
            elif self._policy.rights(header.node).grants.denial("send", header.target):
                self._refuse(header, frame, PermissionDenied.code, now)
            elif not self._egress.call(ingress, frame, now):
                self._refuse(header, frame, Overloaded.code, now)
            return
        target = header.target
        session = self._clients.get(target)
        streams = self._directory.readers_of(target)
        if session is not None:
            self._deliver(session, header, frame, now)
            if not streams and not self.inboxes.has_readers(target):
                return
        readers = [role for role in streams if role == self._role or role in self._peers]
        gateway = self._directory.gateway_of(target) if session is None else self._role
        if session is None:
            if gateway is None and self.inboxes.has_readers(target):
                gateway = min((self._role, *readers))
            elif gateway is None and readers:
                gateway = readers[0]
            peer = self._peers.get(gateway) if gateway is not None else None
            if peer is not None:
                if not self._egress.call(peer, frame, now):
                    self._refuse(header, frame, Overloaded.code, now)
            elif gateway != self._role or not self.inboxes.has_readers(target):
                if not is_name(target):
                    raise InvalidRequest("the receiver's client id is invalid")
                self._refuse(header, frame, _NO_ROUTE, now)
        self._send_to_streams(header, frame, now, is_receiver=session is None and gateway == self._role)
        for role in readers:
            other = self._peers.get(role) if role != gateway else None
            if other is not None:
                self._egress.call(other, frame, now)

    def send_receipt(self, header: Receipt, now: float, *, frame: bytes = b"") -> None:
        """Forward a receipt to the flow's sender. frame: the encoded receipt, if there is one. A receipt that cannot be sent is
        lost, and the flow retransmits."""
        self._note_refusal(header)
        node, via = split_far_role(header.via)
        if (node or header.node) != self._node_id:
            end: Session | Peer | None = self._mesh.ingress(node or header.node)
            if end is None or not self._egress.call(end, frame or encode_frame(header), now):
                self._lost_receipts += 1
        elif via == self._role:
            self.sending.receipted(header, now)
        else:
            end = None
            if via:
                end = self._peers.get(via)
            else:
                end = self._clients.get(header.target)
                if end is None and (gateway := self._directory.gateway_of(header.target)) is not None:
                    end = self._peers.get(gateway)
            if end is None or (isinstance(end, Session) and not end.speaks_flows):
                self._lost_receipts += 1
            else:
                self._egress.call(end, frame or encode_frame(header), now)

    # --- from other nodes

    def send_from_node(self, node: str, rights: Rights, header: Send, frame: bytes, now: float) -> None:
        """A client of `node` sends.

        Raises:
            ProtocolError: the header names another sending or receiving node.
        """
        if header.node != self._node_id or header.source_node != node:
            raise ProtocolError("this SEND names another sending or receiving node")
        if rights.send is not None and not rights.send.allows("send", header.target):
            self._refuse(header, frame, PermissionDenied.code, now)
        elif not is_name(header.target):
            self._refuse(header, frame, InvalidRequest.code, now)
        elif len(frame) <= self._limits.message_bytes or not self._refuse_too_large(header, frame, now):
            self.route(header, frame, now)

    def receipt_from_node(self, node: str, header: Receipt, frame: bytes, now: float) -> None:
        """A client of `node` acknowledges messages.

        Raises:
            ProtocolError: the header names another sending or receiving node.
        """
        at, _ = split_far_role(header.via)
        if (at or header.node) != self._node_id or header.source_node != node:
            raise ProtocolError("this RECEIPT names another sending or receiving node")
        self.send_receipt(header, now, frame=frame)

    def returned(self, header: Send, frame: bytes, now: float) -> None:
        """A link on the path to another node had no room for this. The sender's flow sends it again."""
        self._refuse(header, frame, Overloaded.code, now)

    # --- from other gateways of this node

    def send_from_peer(self, header: Send, frame: bytes, now: float) -> None:
        """A message from another gateway, for a client here or for event streams beside it. It is not forwarded again: two
        gateways whose tables differ for a moment would send it back and forth."""
        target = header.target
        session = self._clients.get(target)
        if session is not None:
            self._deliver(session, header, frame, now)
            self._send_to_streams(header, frame, now, is_receiver=False)
            return
        gateway = self._directory.gateway_of(target)
        is_elsewhere = gateway is not None and gateway != self._role
        if self.inboxes.has_readers(target):
            is_first = min((self._role, *self._directory.readers_of(target))) == self._role
            self._send_to_streams(header, frame, now, is_receiver=is_first and not is_elsewhere)
        elif not is_elsewhere:
            self._refuse(header, frame, _NO_ROUTE, now)

    def receipt_from_peer(self, header: Receipt, frame: bytes, now: float) -> None:
        """A receipt for a client here, or for a flow of this gateway."""
        self._note_refusal(header)
        if split_far_role(header.via)[1] == self._role:
            self.sending.receipted(header, now)
            return
        session = None if header.via else self._clients.get(header.target)
        if session is None or not session.speaks_flows:
            self._lost_receipts += 1
        else:
            self._egress.call(session, frame, now)

    def statistics(self) -> dict[str, int]:
        return {
            "private_messages_total": self.messages,
            "private_unrouted_total": self._unrouted,
            "private_refused_total": self._refused,
            "private_lost_receipts_total": self._lost_receipts,
            **self.sending.statistics(),
            **self.inboxes.statistics(),
        }

    # --- inside

    def _find(self, client: str, now: float) -> str:
        """The node of a client: this one if the client is here or at no other node. If several other nodes have it, their names,
        which together are the name of no node."""
        if client in self._clients or not self._mesh.hops or self._is_here(client):
            return self._node_id
        return SEVERAL.join(self.search.find(client, now)) or self._node_id

    def _is_here(self, client: str) -> bool:
        is_attached = client in self._clients or self._directory.gateway_of(client) is not None
        return is_attached or self.inboxes.has_readers(client) or bool(self._directory.readers_of(client))

    def _note_refusal(self, header: Receipt) -> None:
        if header.code == _NO_ROUTE and header.source_node != self._node_id:
            self.search.left(header.source, header.source_node)

    def _deliver(self, session: Session, header: Send, frame: bytes, now: float) -> None:
        give = self._send_to_flow if session.speaks_flows else self._receive_for
        if not give(session, header, frame, now):
            self._refuse(header, frame, Overloaded.code, now)

    def _send_to_streams(self, header: Send, frame: bytes, now: float, *, is_receiver: bool) -> None:
        """`is_receiver`: no client has the id, so the oldest stream here acknowledges."""
        for reader in self.inboxes.readers(header.target):
            is_taken = self._receive_for(reader, header, frame, now, is_copy=not is_receiver)
            if is_receiver and not is_taken:
                self._refuse(header, frame, Overloaded.code, now)
            is_receiver = False

    def _send_to_flow(self, session: Session, header: Send, frame: bytes, now: float) -> bool:
        if session.grants is not None:
            heard = self._heard.setdefault(session, {})
            if header.flow not in heard:
                if len(heard) >= _HEARD:
                    del heard[next(iter(heard))]
                heard[header.flow] = None
        return self._egress.call(session, frame, now)

    def _receive_for(self, session: Session, header: Send, frame: bytes, now: float, *, is_copy: bool = False) -> bool:
        if self._sweep_at == inf:
            self._chores.are_due = True
            self._sweep_at = now + _SWEEP_S
        return self.inboxes.receive(session, header, frame, now, is_copy=is_copy)

    def _refuse_too_large(self, header: Send, frame: bytes, now: float) -> bool:
        """Refuse a run that has a message over the limit, and name that message. False: it has none. The sender's own gateway may
        allow longer runs than this one."""
        for sequence, message in enumerate(split_run(frame, frame_span(frame)[1], len(frame)), header.sequence):
            if len(message) > self._limits.message_bytes:
                self._refused += 1
                self.send_receipt(refusal(header, sequence, TooLarge.code), now)
                return True
        return False

    def _awaits_node(self, header: Send, now: float) -> bool:
        """Whether these are the first messages from a client here to one whose node may be restarting. A flow that has had a
        receipt waits by itself, and needs `no_route` to look for its receiver at other nodes."""
        if header.oldest > 1 or header.source_node != self._node_id:
            return False
        node = self.search.last_node(header.target) if header.node == self._node_id else header.node
        return self._mesh.is_expected(node, now)

    def _refuse(self, header: Send, frame: bytes, code: str, now: float) -> None:
        """Tell the flow's sender why this run was refused. An empty run needs no answer."""
        count = count_run(frame_body(frame))
        if not count:
            return
        if code in NO_ROUTE and self._awaits_node(header, now):
            code = Unavailable.code
        if code == _NO_ROUTE:
            self._unrouted += 1
        else:
            self._refused += 1
        self.send_receipt(refusal(header, header.sequence + count - 1, code), now)


def check_send(header: Send) -> None:
    """Raise InvalidRequest if a client's SEND header is invalid."""
    if not 0 < header.flow <= FLOW_LIMIT or header.sequence <= 0 or not 0 < header.oldest <= FLOW_LIMIT:
        raise InvalidRequest("flow, sequence and oldest of a SEND are 1 or more")
    if not 0 < header.ttl_ms <= TTL_LIMIT_MS:
        raise InvalidRequest(f"ttl_ms is 1 to {TTL_LIMIT_MS}", limit_ms=TTL_LIMIT_MS)
    if not header.target:
        raise InvalidRequest("a SEND names its receiver; messages.broadcast is for all of them")


def is_name(name: str) -> bool:
    """Whether this is a valid client id."""
    try:
        check_name(name, what="client")
    except InvalidRequest:
        return False
    return True


def with_source(header: Send, source: str, node_id: str, *, node: str, via: str, source_node: str = "") -> Send:
    """The header with the receiver's node, and with its sender: a client of this node, or of `source_node`."""
    return Send(
        header.target,
        node,
        header.flow,
        header.sequence,
        header.oldest,
        header.ttl_ms,
        header.encoding,
        source,
        source_node or node_id,
        via,
        header.headers,
    )


def refusal(header: Send, up_to: int, code: str) -> Receipt:
    """The RECEIPT for a refused run."""
    return Receipt(header.source, header.source_node, header.flow, up_to, (), "", code, header.target, header.node, header.via)
