"""The gateway actor. `majula.gateway` contains the rules; this actor connects them to the transports, to other actors and to the
loop's time.

Once in each loop turn with events, `_flush` writes the waiting frames: to clients, and one batch to each other gateway and each
link. A lone call or result does not wait for that: see `Egress.try_now`.
"""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import logging
import secrets
import time
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from math import inf
from typing import assert_never

from majula import roles
from majula.actors.gateway.admission import AdmissionMessage, SessionAdmission
from majula.actors.io.loopback import SharedAddresses
from majula.actors.io.waiting import until_set
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.sockets import late_sockets, take_sockets
from majula.auth.book import TOKENS
from majula.election.rows import CANDIDATES, HANDOVER_S
from majula.errors import (
    Draining,
    MajulaError,
    from_code,
)
from majula.findings import Finding
from majula.gateway.client_reports import ClientReports
from majula.gateway.exchange import ActorRequests
from majula.gateway.load import SAMPLE_S
from majula.gateway.mapped_paths import MappedPaths
from majula.gateway.mesh.peers import Peer
from majula.gateway.session import Session
from majula.gateway.session_changes import CONFIRM_S
from majula.gateway.settings import GatewaySettings
from majula.gateway.switch import Switch
from majula.gateway.transport import Transport
from majula.inbound.certificates import why_unusable
from majula.messages import link, operations, tables, telemetry
from majula.messages.auth import Unstored
from majula.messages.base import Address, Message, Role
from majula.proxy.entries import MAPPINGS
from majula.raft.groups import GROUPS
from majula.rates import EventThrottle, next_tick
from majula.routing.forwarding import FORWARDING
from majula.routing.presence import PRESENCE
from majula.routing.readers import READERS, READING, Readers
from majula.routing.sessions import CLIENTS, SESSIONS
from majula.rpc.services import REGISTRATIONS, SERVICES
from majula.system.process import container_bytes, keep_freed_memory, resident_bytes
from majula.tables import Acknowledged, Changed, Effect, Send, TableExchange, Unacknowledged
from majula.telemetry.health import STARTING
from majula.topics.interest import INTEREST, SUBSCRIPTIONS
from majula.topics.retained import RETAINED
from majula.wire.frames import find_frames

_log = logging.getLogger(__name__)

# Seconds for which a starting gateway waits for the tables. Without them it would miss subscribers of other gateways.
_TABLES_S = 1.0
# Bytes of frames for another gateway in one batch.
_BATCH_BYTES = 1 << 20
# Seconds between two reports of used tokens.
_USED_S = 30.0
# A process that uses less of a core than this cannot be overloaded, so its load is measured only once a second.
_IDLE_SHARE = 0.05
_REPORT_S = 1.0
_GROUPED_S = 0.05


class GatewayActor(MajulaActor):
    """Role `gateway:<port>`. It is the `GatewayContext` of its transports, and the `LocalTables` and `ClientDirectory` of its
    switch."""

    config_type = GatewaySettings
    ends_its_host = True

    settings: GatewaySettings
    switch: Switch

    async def on_start(self, config: GatewaySettings) -> None:
        keep_freed_memory()
        self._time = self.loop.time
        now = self._time()
        self.settings = config
        self.mapped_paths = MappedPaths(SharedAddresses().hold)
        self.switch = Switch(
            node_id=self.node_id,
            role=self.role,
            incarnation=self.incarnation,
            settings=config,
            local_tables=self,
            directory=self,
            wake=self.wake,
            wall_clock=time.time,
            random=secrets.SystemRandom(),  # else the answers of `randint` would give away the ids of other clients' writes
            now=now,
        )
        self.switch.mesh.send_to_link = self.hand_over
        self.switch.messages.sending.expect_links(now)
        self._exchange = TableExchange(role=self.role, incarnation=self.incarnation, random32=secrets.randbits(32), now=now)
        self._publishers = {
            SUBSCRIPTIONS: self._exchange.publish(SUBSCRIPTIONS, to=roles.TOPIC_MANAGER, needs_holder=True),
            REGISTRATIONS: self._exchange.publish(REGISTRATIONS, to=roles.RPC_BROKER, needs_holder=True),
            SESSIONS: self._exchange.publish(SESSIONS, to=roles.ROUTER, needs_holder=True),
            READING: self._exchange.publish(READING, to=roles.ROUTER, needs_holder=True),
        }
        self._exchange.hold(INTEREST, of=roles.TOPIC_MANAGER)
        self._exchange.hold(SERVICES, of=roles.RPC_BROKER)
        self._exchange.hold(GROUPS, of=roles.RPC_BROKER)
        self._exchange.hold(CLIENTS, of=roles.ROUTER)
        self._exchange.hold(READERS, of=roles.ROUTER)
        self._exchange.hold(PRESENCE, of=roles.ROUTER, is_backup=True)
        self._exchange.hold(RETAINED, of=roles.TOPIC_MANAGER, is_backup=True)
        self._exchange.hold(CANDIDATES, of=roles.ELECTION_GROUP, is_backup=True)
        self._exchange.hold(MAPPINGS, of=roles.PROXY_MANAGER)
        self._exchange.hold(TOKENS, of=roles.CONFIG)
        self._exchange.hold(FORWARDING, of=roles.ROUTER)
        self._exchange.role_changed(self.role, self.address, self.incarnation, now)
        self._admission = SessionAdmission(self)
        self.admit, self.attach = self._admission.admit, self._admission.attach
        self.switch.renewals.begin = self._admission.renew
        self._actor_requests = ActorRequests(self.switch, config.limits, now)
        self._stream_readers = Readers()
        self._measured_at = now
        self._cpu_s = time.process_time()
        self._expiry_at = next_tick(now)
        self._used_at = now + _USED_S
        self._gateways: dict[Address, Role] = {}
        self._running_roles: set[Role] = set()
        self._links: dict[Address, Role] = {}
        self._transports: list[Transport] = []
        self._is_awake = False
        self._is_serving = False
        self._waits_for: tuple[str, ...] = () if config.unstored else (STARTING,)
        self._armed_at = inf
        self._idle: asyncio.Event | None = None
        self._has_handed_over = asyncio.Event()
        self._are_tables_here = asyncio.Event()
        self._needed = [INTEREST, SERVICES, GROUPS, FORWARDING]
        if config.auth != "none":
            self._needed.append(TOKENS)
        self._bad_batches = 0
        self._stray_batches = 0
        self._refusals = EventThrottle()
        self.switch.egress.request_now = self._request_now
        await self._measure_container()
        self._sockets = await take_sockets(self.run_dir, self._socket_names(), obstacles=await self._obstacles())
        self._waiting_for_sockets: asyncio.Task[None] | None = None
        for path in config.transports:
            module, _, name = path.partition(":")
            self._transports.append(getattr(importlib.import_module(module), name)())
        self._starting_transports = self.spawn(self._serve(), name="gateway.serve")
        self._clients_changed = asyncio.Event()
        self._client_reports = ClientReports(self.incarnation, self.switch.sessions)
        self.spawn(self._report_clients(), name="gateway.tell")
        self._load_timer = self.loop.call_later(SAMPLE_S, self._measure_load, now + SAMPLE_S)
        self._arm()

    def on_settings(self, config: GatewaySettings) -> None:
        """Apply limits, host names, origins, addresses, certificates, issuers and the policy for other nodes at once."""
        self.settings = config
        self.switch.apply_settings(config)
        self.switch.end_signed_sessions(self.loop.time())
        for transport in self._transports:
            transport.apply_settings(config)
        self.wake()

    def on_log_level(self, level: int) -> None:
        self.switch.log_traffic(self._write_traffic if level <= logging.DEBUG else None)

    def _write_traffic(self, event: str, fields: dict[str, object]) -> None:
        _log.debug(event, extra={"actor_role": self.role, **fields})

    async def _serve(self) -> None:
        """Start the transports when the tables are here. Until then clients wait in the queues of the sockets."""
        try:
            async with asyncio.timeout(_TABLES_S):
                await self._are_tables_here.wait()
        except TimeoutError:
            _log.warning("gateway.tables_late", extra={"role": self.role, "wait_s": _TABLES_S})
        for transport in self._transports:
            await transport.start(self, self._sockets)
        self._is_serving = True
        if self._sockets.closed and not self.switch.is_draining:
            self._waiting_for_sockets = self.spawn(self._wait_for_sockets(), name="gateway.wait_for_sockets")

    async def _wait_for_sockets(self) -> None:
        async for taken in late_sockets(self.run_dir, self._sockets.closed, self._obstacles):
            if taken:
                for transport in self._transports:
                    await transport.start(self, taken)

    async def _obstacles(self) -> dict[str, str]:
        """Why each socket cannot be served; empty: it can. Without a usable certificate, the ports with TLS stay closed."""
        config = self.settings
        reason = await asyncio.to_thread(why_unusable, config.cert_file, config.key_file) if config.cert_file else ""
        return {config.http_socket: reason, config.native_tcp_socket: reason}

    async def _report_clients(self) -> None:
        """Report the clients to telemetry: arrivals and departures at once, figures each second. After a failed report everything
        is reported again."""
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(next_tick(self.loop.time(), _REPORT_S)):
                    while True:
                        await self._clients_changed.wait()
                        self._report_arrivals()
                        await asyncio.sleep(_GROUPED_S)  # one report for all that come together
            self._send_figures(self._client_reports.next(time.time()))

    def _report_arrivals(self) -> None:
        self._clients_changed.clear()
        self._send_figures(self._client_reports.next_arrivals(time.time()))

    def _send_figures(self, figures: telemetry.ClientFigures | None) -> None:
        if figures is not None and not self.send_role(roles.TELEMETRY, figures):
            self._client_reports.restart()

    def _socket_names(self) -> list[str]:
        config = self.settings
        return [name for name in (config.http_socket, config.native_socket, config.native_tcp_socket) if name]

    # --- events from other actors

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        now = self.loop.time()
        self._carry(self._exchange.role_changed(role, address, incarnation, now), now)
        self._admission.role_changed(role, is_here=address is not None)
        if role in self._running_roles:  # it has ended, also if this registry has its successor already
            self._running_roles.remove(role)
            self.switch.local_requests.role_gone(role, now)
            self.switch.group_requests.role_gone(role, now)
        if address is not None:
            self._running_roles.add(role)
            self.switch.local_requests.role_here(role)
            self.switch.group_requests.role_here(role, now)
        if role == roles.TELEMETRY:
            self._client_reports.restart()
        if role.startswith(roles.LINKS):
            self._links = {known: its for known, its in self._links.items() if its != role}
            self.switch.mesh.link_gone(role)
            if address is not None:
                self._links[address] = role
                self._flush_link(role, now)
        elif role == roles.TOPIC_MANAGER:
            self.switch.session_changes.retaining.restart()
        elif role.startswith(roles.GATEWAYS):
            self._gateways = {known: its for known, its in self._gateways.items() if its != role}
            if address is not None:
                self._gateways[address] = role
            self.switch.set_peer(role, None if address is None else incarnation, now)
        self._after_event()

    def on_message(self, message: Message, sender: Address) -> None:
        now = self.loop.time()
        if isinstance(message, operations.OperationResponse):
            # As frequent as calls, with Raft groups. `_flush` sets the timer once for all answers of a turn.
            self.switch.local_requests.receive_response(message, now)
            self.wake()
            return
        effects = self._exchange.receive(message, sender, now)
        if effects is not None:
            self._carry(effects, now)
        else:
            match message:
                case _ if isinstance(message, AdmissionMessage):
                    self._admission.receive(message, sender)
                case tables.Retained(number=number, code=code):
                    self.switch.session_changes.retained_settled(number, code, now)
                case operations.NodeRequest():
                    self._actor_requests.forward(message, now, partial(self.send, sender))
                case telemetry.PublishEvent(topic=topic, payload=payload):
                    self.switch.publish_own(topic, payload, now)
                case telemetry.WaitsFor(lacking=lacking):
                    self._note_readiness(lacking)
                case link.Congested(peer=peer, is_congested=is_congested, lane=lane):
                    role = self._links.get(sender)
                    if role is not None:
                        self.switch.mesh.congested(role, peer, is_congested, lane)
                case _:
                    _log.warning("gateway.unknown_message", extra={"kind": type(message).__name__, "sender": sender})
        self._after_event()

    def _note_readiness(self, lacking: tuple[str, ...]) -> None:
        """A node that was ready stays so, also for this gateway's successors: else one failure takes all replicas out."""
        if self._waits_for:
            self._waits_for = lacking
            if not lacking:
                self.send(self.parent, Unstored(b"ready"))

    def on_frames(self, frames: bytes, sender: Address) -> None:
        link_role = self._links.get(sender)
        role = link_role or self._gateways.get(sender)
        if role is None:
            if not self.keep_early(frames, sender):
                self._stray_batches += 1
            return
        now = self._time()
        try:
            spans = find_frames(frames, 0, len(frames))
            if link_role:
                self.switch.mesh_ingress.receive(frames, spans, now)
            else:
                self.switch.peer_ingress.receive(role, frames, spans, now)
        except MajulaError as error:
            self._bad_batches += 1
            _log.error("gateway.bad_batch", extra={"peer": role, "reason": str(error)})
        self.wake()

    def on_writable(self, target: Address) -> None:
        now = self.loop.time()
        self._carry(self._exchange.writable(target, now), now)
        role = self._gateways.get(target)
        peer = self.switch.peers.get(role) if role is not None else None
        if peer is not None:
            self._flush_peer(peer, now)
        if target in self._links:
            self._flush_link(self._links[target], now)
        for role, address in self.roles().items():
            if address == target:
                self.switch.local_requests.role_here(role)
                self.switch.group_requests.role_here(role, self.loop.time())
        self._after_event()

    def on_deadline(self, deadline: float) -> None:
        # The loop may call this slightly early, but the cores must see their deadline as reached.
        now = max(deadline, self.loop.time())
        self._armed_at = inf
        self._carry(self._exchange.timer(now), now)
        self._admission.timer(now)
        self.switch.on_timer(now)
        self._after_event()

    async def on_drain(self, deadline: float) -> None:
        if self._waiting_for_sockets is not None:
            self._waiting_for_sockets.cancel()
        self.switch.drain(self.loop.time(), deadline=deadline)
        self._are_tables_here.set()  # a draining gateway admits nobody, so it needs none
        if not self._starting_transports.done():  # else the listeners close in the same turn in which RECONNECT leaves
            await asyncio.wait([self._starting_transports])
        self._idle = asyncio.Event()
        self.wake()
        # Each transport has work of its own under way; the switch has calls and outboxes.
        await asyncio.gather(self._idle.wait(), *(transport.drain(deadline) for transport in self._transports))
        # The links drain next. Without the news that this node's candidates have left, the others would wait for the timeout.
        await until_set(self._has_handed_over, HANDOVER_S)

    async def on_stop(self) -> None:
        self._load_timer.cancel()
        now = self.loop.time()
        for session in list(self.switch.sessions.values()):
            self.switch.close(session, Draining("this gateway has stopped"), now)
        self._flush()
        self.switch.log_traffic(None)
        for transport in self._transports:
            await transport.stop()

    def statistics(self) -> dict[str, int | float | str]:
        found: dict[str, int | float | str] = dict(self.switch.statistics())
        for transport in self._transports:
            found |= transport.statistics()
        found |= self._exchange.statistics()
        found["serving"] = int(self._is_serving)
        found["bad_batches_total"] = self._bad_batches
        found["stray_batches_total"] = self._stray_batches
        return found

    def findings(self) -> Iterator[Finding]:
        return self.switch.load.findings(self.role)

    # --- GatewayContext

    def wake(self) -> None:
        if not self._is_awake:
            self._is_awake = True
            self.loop.call_soon(self._flush_safely)

    def health(self) -> dict[str, object]:
        running = dict.fromkeys(sorted(self.roles()), "running")
        return {"live": True, "ready": self._is_serving and not self.switch.is_draining, "roles": running}

    def waits_for(self) -> tuple[str, ...]:
        return self._waits_for

    # --- LocalTables

    def put(self, table: str, key: str, value: bytes | None) -> None:
        now = self.loop.time()
        if value is None:
            self._publishers[table].remove(key, now)
        else:
            self._publishers[table].put(key, value, now)
        if table == SESSIONS:
            self._clients_changed.set()
        self.arm_at(self._publishers[table].next_deadline())

    def confirm(self, table: str, token: int) -> None:
        now = self.loop.time()
        self._carry(self._exchange.confirm(table, token, now, timeout_s=CONFIRM_S), now)
        self.arm_at(self._publishers[table].next_deadline())

    def session_ended(self, session: Session) -> None:
        self._admission.session_ended(session)
        for role in session.watched_by:
            self.wake()  # its last requests go first
            self.loop.call_soon(self.send_role, role, operations.SessionEnded(self.role, session.name))

    # --- ClientDirectory

    def gateway_of(self, client_id: str) -> Role | None:
        return self._admission.gateway_of(client_id)

    def clients(self) -> Iterable[str]:
        return self._admission.clients()

    def readers_of(self, client_id: str) -> Sequence[Role]:
        return self._stream_readers.of(client_id)

    def read_ids(self) -> Iterable[str]:
        return self._stream_readers.ids()

    # --- inside

    def _carry(self, effects: Iterable[Effect], now: float) -> None:
        """Carry out the effects of the tables."""
        for effect in effects:
            match effect:
                case Send(to=to, message=message):
                    if not self.send(to, message):
                        self._exchange.refused(effect, now)
                case Changed():
                    self._apply(effect)
                case Acknowledged(token=token):
                    self.switch.session_changes.confirmed(token, now)
                case Unacknowledged(token=token, reason=reason):
                    self.switch.session_changes.unconfirmed(token, reason, now)
                case _:
                    assert_never(effect)

    def _apply(self, changed: Changed) -> None:
        switch = self.switch
        match changed.table:
            case "interest":
                switch.routes.interests.apply(changed.entries, changed.removed)
            case "services":
                switch.calls.apply_services(changed.entries, changed.removed, self.loop.time())
            case "groups":
                switch.group_requests.apply(changed.entries, changed.removed, self.loop.time())
            case "retained":
                switch.session_changes.followers.table_changed(changed.entries, changed.removed, self.loop.time())
            case "clients":
                self._admission.apply(changed.entries, changed.removed)
                switch.messages.search.left_here(changed.removed, self.loop.time())
            case "readers":
                self._stream_readers.apply(changed.entries, changed.removed)
            case "forwarding":
                switch.apply_forwarding(changed.entries, changed.removed, self.loop.time())
            case "mappings":
                self.mapped_paths.apply(changed.entries, changed.removed)
            case "tokens":
                switch.end_sessions(switch.accounts.update(changed.entries, changed.removed).ended, self.loop.time())

    def _after_event(self) -> None:
        """Flush, and set the timer. Call it after each event."""
        self.switch.chores.are_due = True
        self.wake()
        self._arm()
        if not self._are_tables_here.is_set() and all(map(self._exchange.is_current, self._needed)):
            self._are_tables_here.set()
        if not self.switch.accounts.is_known and self._exchange.is_current(TOKENS):
            self.switch.accounts.update({}, ())  # the table is empty
        if self._exchange.is_current(RETAINED):
            self.switch.session_changes.clock.table_arrived()

    def _measure_load(self, due: float) -> None:
        """Sample the load, on a timer of its own. The loop would only log an exception here, but it must end the actor."""
        now = self.loop.time()
        cpu_s = time.process_time()
        is_punctual = now - due < _IDLE_SHARE * SAMPLE_S
        has_rested = cpu_s - self._cpu_s < _IDLE_SHARE * (now - self._measured_at)
        is_idle = is_punctual and has_rested and not self.switch.load.reason
        self._measured_at = now
        self._cpu_s = cpu_s
        next_at = next_tick(now) if is_idle else now + SAMPLE_S
        self._load_timer = self.loop.call_at(next_at, self._measure_load, next_at)
        try:
            self._check_load(now - due, now)
        except Exception as error:
            self.crash(error)

    def _check_load(self, lag_s: float, now: float) -> None:
        load, accounts = self.switch.load, self.switch.accounts
        memory_bytes = resident_bytes()
        if load.measured(lag_s=lag_s, memory_bytes=memory_bytes):
            figures: dict[str, int | float | str] = {"lag_ms": round(1_000 * lag_s), "memory_bytes": memory_bytes}
            if load.reason:
                self.event("gateway.overloaded", gateway=self.role, reason=load.reason, **figures)
            else:
                self.event("gateway.relieved", gateway=self.role, **figures)
        if now >= self._expiry_at - SAMPLE_S / 2:  # a timer may fire a little early
            self._expiry_at = next_tick(now)
            self.switch.end_sessions(accounts.over(), now)
            self.switch.end_signed_sessions(now)
            self.switch.session_changes.followers.tick(now)
            if self.switch.traffic_log is not None:
                self.switch.traffic_log.tick(now)
            for address, times, why in accounts.take_news(now):
                self.event("auth.failed", address=address, gateway=self.role, reason=why, repeated=times - 1)
            self.wake()
        if now >= self._used_at:
            self._used_at = now + _USED_S
            self._admission.report_used()
            self.spawn(self._measure_container(), name="gateway.container")  # it can be resized while it runs

    async def _measure_container(self) -> None:
        # In a thread, because it reads some files: 2 ms.
        self.switch.load.container_bytes = await asyncio.to_thread(container_bytes)

    def _arm(self) -> None:
        self.arm_at(min(self._exchange.next_deadline(), self._admission.next_deadline(), self.switch.next_deadline()))

    def arm_at(self, deadline: float) -> None:
        """Set the timer to this time, unless it is set to an earlier one."""
        # Waking early does no harm, so the timer is not moved when a deadline disappears. That saves a new timer for each call.
        if deadline < self._armed_at:
            self._armed_at = deadline
            self.arm(deadline)

    def _flush_safely(self) -> None:
        """`_flush` at the end of a loop turn. The loop would only log an exception here, but it must end the actor."""
        try:
            self.gather(self._flush)
        except Exception as error:
            self.crash(error)

    def _flush(self) -> None:
        self._is_awake = False
        now = self.loop.time()
        switch, mesh = self.switch, self.switch.mesh
        dirty, peers, ended = switch.take_dirty(now)
        for session in dirty:
            try:
                session.connection.flush()
            except Exception as error:
                # An error in one connection ends only that session.
                _log.exception("gateway.flush_failed", extra={"client_id": session.client_id, "surface": session.surface})
                self.switch.close(session, _internal(error), now)
                self.wake()
        for session in ended:
            try:
                session.connection.end(session.ended_by)
            except Exception:
                _log.exception("gateway.end_failed", extra={"client_id": session.client_id, "surface": session.surface})
        for peer in peers:
            self._flush_peer(peer, now)
        if mesh.dirty_links:
            for role in mesh.take_links():
                self._flush_link(role, now)
        if mesh.slow or switch.egress.slow:
            self._report_slow()
        if switch.chores.are_due:
            self._do_chores(now)
        elif switch.calls.next_deadline() < self._armed_at or mesh.next_deadline() < self._armed_at:
            self.arm_at(switch.next_deadline())
        if switch.has_waiting():
            self.wake()
        if self._idle is not None:
            if switch.is_idle():
                self._idle.set()
            if not self._exchange.held(CANDIDATES):
                self._has_handed_over.set()

    def _report_slow(self) -> None:
        for queue in self.switch.mesh.take_slow():
            self.event("gateway.slow", client_id=queue.peer, gateway=self.role, dropped="newest", waiting_bytes=queue.bytes)
        for end in self.switch.take_slow():
            name = end.client_id if isinstance(end, Session) else end.role
            happened = "client.slow" if isinstance(end, Session) else "gateway.slow"
            self.event(happened, client_id=name, gateway=self.role, dropped="newest", waiting_bytes=end.outbox.bytes)

    def _do_chores(self, now: float) -> None:
        for node, scope in self.switch.incoming_requests.take_refused():
            if repeated := self._refusals.occurred((node, scope), now):
                self.event("node.request_refused", node=node, scope=scope, repeated=repeated - 1)
        self._send_retained()
        for entry in self.switch.local_requests.take_audit():
            self.audit(entry.who, entry.what, entry.detail, id=entry.id)
        for role, request in self.switch.local_requests.take():
            if role == roles.TELEMETRY and self._clients_changed.is_set():
                self._report_arrivals()  # first, so that a list of clients has those that came before the request
            if not self.send_role(role, request):
                self.switch.local_requests.hold(request, now)
        self.arm_at(self.switch.next_deadline())
        self.switch.chores_done()

    def _request_now(self, role: Role, request: operations.OperationRequest) -> bool:
        is_taken = self.send_role(role, request)
        self.flush()
        return is_taken

    def _flush_peer(self, peer: Peer, now: float) -> None:
        address = self.roles().get(peer.role)
        while address is not None and (frames := peer.held or peer.outbox.take(_BATCH_BYTES, now)):
            if not self.send_frames(address, frames):
                peer.held = frames  # `on_writable` follows
                return
            peer.held = []

    def _flush_link(self, role: Role, now: float) -> None:
        address = self.roles().get(role)
        mesh = self.switch.mesh
        while address is not None and (batch := mesh.take_batch(role, _BATCH_BYTES, now)):
            if not self.send_frames(address, batch):
                mesh.put_back(role, batch)  # `on_writable` follows
                return

    def _send_retained(self) -> None:
        if roles.TOPIC_MANAGER not in self.roles():
            return
        for message in self.switch.session_changes.values_to_send():
            if not self.send_role(roles.TOPIC_MANAGER, message):
                return


def _internal(error: Exception) -> MajulaError:
    return from_code("internal", f"this connection failed inside the gateway ({type(error).__name__})")
