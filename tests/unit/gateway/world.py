"""Gateways without sockets, actors and a clock: a `Node` of several switches, its tables in force at once, clients as lists of
frames.

Time stands still until a test moves `node.now`. Frames between gateways are carried by `node.settle`, in order, as batches.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from math import inf
from random import Random

import msgspec

from majula.auth.remote_policy import RemoteRule
from majula.errors import MajulaError
from majula.gateway.accounts import ANYBODY, Identity
from majula.gateway.session import ConnectRequest, Session
from majula.gateway.settings import CATCH_UP_S, GatewayLimits, GatewaySettings
from majula.gateway.switch import Switch
from majula.messages.operations import OperationRequest
from majula.rpc.services import REGISTRATIONS, ServiceMerge
from majula.tables.gathering import MeshMerge
from majula.topics.interest import SUBSCRIPTIONS, InterestMerge
from majula.wire.frames import PREFIX_BYTES, FrameReader, decode_header, encode_frame, encode_run, split_run
from majula.wire.headers import AnyHeader, Header, Publish
from tests.clocks import Progress

WALL = 1_700_000_000.0
Frame = tuple[AnyHeader, bytes]


@dataclass
class Node:
    """Gateways `gateway:1`, `gateway:2` ... of one node."""

    gateways: int = 1
    limits: GatewayLimits = field(default_factory=GatewayLimits)
    now: float = 100.0
    node_id: str = "n1"
    boot_epoch: int = 1
    policy: tuple[RemoteRule, ...] = ()
    is_metered: bool = False
    catch_up_s: float = CATCH_UP_S
    has_links: bool = False
    settle_all: Callable[[], None] | None = None  # of a mesh that this node is part of
    changed: Callable[[str, dict[str, bytes | None]], None] | None = None  # likewise: a slice's keys, for the other nodes

    def __post_init__(self) -> None:
        self.tables: list[MeshMerge] = [InterestMerge(), ServiceMerge()]
        self.directory: dict[str, str] = {}  # client id -> gateway, as the table `clients` says it
        self.switches = [self._make(number) for number in range(1, self.gateways + 1)]
        self.incarnations = {switch.role: 1 for switch in self.switches}
        self.ended: list[Session] = []
        self._deadlines: dict[Switch, float] = {}
        self.asked: list[tuple[str, OperationRequest]] = []  # of other actors
        self.holds_confirmations = False
        self.confirmations: list[tuple[Switch, int]] = []
        for switch in self.switches:
            self._introduce(switch)

    def client(
        self,
        client_id: str = "",
        gateway: int = 1,
        *,
        reads: bool = True,
        speaks_flows: bool = True,
        identity: Identity = ANYBODY,
        is_claimed: bool = True,
    ) -> Client:
        """A client that is attached. `reads` False: it leaves everything in its outbox until `frames` is called."""
        switch = self.switches[gateway - 1]
        client = Client(self, switch, reads=reads)
        client.session = switch.open(
            client,
            ConnectRequest("native", identity, client_id or f"client-{len(switch.sessions)}-{gateway}", "secret"),
            is_claimed=is_claimed,
            now=self.now,
        )
        client.session.speaks_flows = speaks_flows
        client.session.write_now = client.write_now
        self.directory[client.session.client_id] = switch.role
        return client

    def settle(self) -> None:
        """Turn the loops until nothing waits anywhere."""
        if self.settle_all is not None:
            self.settle_all()
            return
        progress = Progress()
        while self.turn():
            progress.check(self.now)

    def turn(self) -> bool:
        """Turn each loop once. False: nothing was done."""
        return bool(sum([self._turn(switch) for switch in self.switches]))

    def advance(self, seconds: float) -> None:
        """Move the clock, firing each deadline exactly when it is due."""
        until = self.now + seconds
        while True:
            due = min(switch.next_deadline() for switch in self.switches)
            if due > until:
                break
            self.now = max(self.now, due)
            for switch in self.switches:
                switch.on_timer(self.now)
            assert min(switch.next_deadline() for switch in self.switches) > due
            self.settle()
        self.now = until

    def kill(self, gateway: int) -> None:
        """The gateway dies; the others hear of it, its tables go."""
        dead = self.switches[gateway - 1]
        for table, merge in zip((SUBSCRIPTIONS, REGISTRATIONS), self.tables, strict=True):
            self.apply(table, merge.owner_lost(dead.role))
        for switch in self.switches:
            switch.set_peer(dead.role, None, self.now)
        self.settle()

    def settings(self, number: int, *, policy: tuple[RemoteRule, ...] = ()) -> GatewaySettings:
        """Of a gateway."""
        return GatewaySettings(
            port=number,
            limits=self.limits,
            boot_epoch=self.boot_epoch,
            remote_policy=policy,
            is_metered=self.is_metered,
            catch_up_s=self.catch_up_s,
            has_links=self.has_links,
        )

    # --- Slices, one object for all: the role tells whose

    def put(self, role: str, table: str, key: str, value: bytes | None) -> None:
        if table not in (SUBSCRIPTIONS, REGISTRATIONS):
            return
        merge = self.tables[0 if table == SUBSCRIPTIONS else 1]
        changes = merge.apply(role, {key: value} if value is not None else {}, [key] if value is None else [])
        self.apply(table, changes)
        if self.changed is not None:
            self.changed(table, {key: merge.for_mesh(key) for key in changes})

    def confirm(self, switch: Switch, token: int) -> None:
        self.confirmations.append((switch, token))

    # --- Places

    def gateway_of(self, client_id: str) -> str | None:
        return self.directory.get(client_id)

    def clients(self) -> Iterable[str]:
        return self.directory

    def readers_of(self, client_id: str) -> Sequence[str]:
        return sorted(switch.role for switch in self.switches if switch.messages.inboxes.has_readers(client_id))

    def read_ids(self) -> Iterable[str]:
        return [client_id for switch in self.switches for client_id in switch.messages.inboxes.read_ids()]

    # --- inside

    def _make(self, number: int) -> Switch:
        role = f"gateway:{number}"
        local_tables = _LocalTables(self, role)
        local_tables.switch = Switch(
            node_id=self.node_id,
            role=role,
            settings=self.settings(number, policy=self.policy),
            local_tables=local_tables,
            directory=self,
            wall_clock=lambda: WALL,
            random=Random(7),
            now=self.now,
        )
        return local_tables.switch

    def _introduce(self, switch: Switch) -> None:
        for other in self.switches:
            if other is not switch:
                other.set_peer(switch.role, self.incarnations[switch.role], self.now)

    def apply(self, table: str, changes: dict[str, bytes | None]) -> None:
        entries = {key: value for key, value in changes.items() if value is not None}
        removed = [key for key, value in changes.items() if value is None]
        for switch in self.switches:
            if table == SUBSCRIPTIONS:
                switch.apply_interest(entries, removed, self.now)
            else:
                switch.calls.apply_services(entries, removed, self.now)

    def _turn(self, switch: Switch) -> bool:
        self._check_chores(switch)
        dirty, peers, ended = switch.take_dirty(self.now)
        for session in dirty:
            session.connection.flush()
        for session in ended:
            session.connection.end(session.ended_by)
        for peer in peers:
            other = next(found for found in self.switches if found.role == peer.role)
            while frames := peer.outbox.take(1 << 20, self.now):
                chunk, spans = FrameReader(limit_bytes=1 << 30).feed(b"".join(frames))
                other.peer_ingress.receive(switch.role, chunk, spans, self.now)
        if self.confirmations and not self.holds_confirmations:
            confirmations, self.confirmations = self.confirmations, []
            for at, token in confirmations:
                at.session_changes.confirmed(token, self.now)
        self.asked += switch.local_requests.take()
        self._check_chores(switch)
        switch.incoming_requests.take_refused()
        self._deadlines[switch] = _deadline_of_chores(switch)
        switch.chores_done()
        return bool(dirty or peers or ended) or switch.has_waiting()

    def _check_chores(self, switch: Switch) -> None:
        """The actor asks these parts only if one has said so. Each turn of each test checks that none has failed to."""
        if not switch.chores.are_due:
            switch.chores_done()
            assert not switch.chores.are_due, "a part has work and did not say so"
            assert not switch.incoming_requests.take_refused()
            assert _deadline_of_chores(switch) >= self._deadlines.get(switch, inf), "a part has a new deadline and did not say so"


def _deadline_of_chores(switch: Switch) -> float:
    parts = (switch.local_requests, switch.messages, switch.outgoing_requests, switch.mesh_ingress, switch.follows)
    return min(switch.session_changes.publishers.stalls_at, *(part.next_deadline() for part in parts))


class _LocalTables:
    switch: Switch

    def __init__(self, node: Node, role: str) -> None:
        self._node = node
        self._role = role

    def put(self, table: str, key: str, value: bytes | None) -> None:
        self._node.put(self._role, table, key, value)

    def confirm(self, table: str, token: int) -> None:
        self._node.confirm(self.switch, token)

    def session_ended(self, session: Session) -> None:
        self._node.directory.pop(session.client_id, None)
        for switch in self._node.switches:
            switch.messages.search.left_here([session.client_id], self._node.now)
        self._node.ended.append(session)


class Client:
    """The connection of one client: what it sends, and what it got."""

    session: Session

    def __init__(self, node: Node, switch: Switch, *, reads: bool) -> None:
        self.node = node
        self.switch = switch
        self.reads = reads
        self.raw: list[bytes] = []
        self.was_ended = False
        self.end_error: MajulaError | None = None

    def send(self, header: Header, body: bytes = b"") -> None:
        """One frame, then everything settles."""
        self.send_bytes(encode_frame(header, body))

    def send_bytes(self, data: bytes) -> None:
        chunk, spans = FrameReader(limit_bytes=1 << 24).feed(data)
        self.switch.client_ingress.receive(self.session, chunk, spans, self.node.now)
        self.node.settle()

    def publish(self, topic: str, *messages: bytes, flags: int = 0, request: int = 0) -> None:
        self.send(Publish(topic, 0, flags, request), encode_run(list(messages)))

    def write_now(self, frame: bytes) -> bool:
        if self.reads:
            self.raw.append(frame)
        return self.reads

    def leave(self) -> None:
        """The connection is lost."""
        self.switch.end(self.session, self.node.now)
        self.node.settle()

    def frames(self) -> list[Frame]:
        """What came since the last time."""
        if not self.reads:
            self.raw += self.session.outbox.take(1 << 30, self.node.now)
        raw, self.raw = self.raw, []
        found: list[Frame] = []
        for frame in raw:
            body_at = PREFIX_BYTES + int.from_bytes(frame[4:6], "little")
            found.append((decode_header(frame[PREFIX_BYTES:body_at]), frame[body_at:]))
        return found

    def headers(self) -> list[AnyHeader]:
        return [header for header, _ in self.frames()]

    def only(self) -> Frame:
        """The one frame that came."""
        (frame,) = self.frames()
        return frame

    def messages(self) -> list[bytes]:
        """The messages of all PUBLISH frames that came; nothing else may have come."""
        found: list[bytes] = []
        for header, body in self.frames():
            assert isinstance(header, Publish), header
            found += split_run(body)
        return found

    def flush(self) -> None:
        if self.reads:
            while frames := self.session.outbox.take(1 << 20, self.node.now):
                self.raw += frames

    def end(self, error: MajulaError | None) -> None:
        self.was_ended = True
        self.end_error = error
        self.flush()


def value(body: bytes) -> object:
    """A msgpack payload."""
    return msgspec.msgpack.decode(body)
