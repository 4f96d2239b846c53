"""The gateway actor, to which the clients of a node connect.

The rules are in `majula.gateway`, whose `Switch` decides where each frame goes. This actor does the I/O for the switch. It starts
the transports, exchanges frames with the links and the node's other gateways, and exchanges tables with the control actors.

The switch puts outgoing frames into outboxes. Every event calls `wake`, and at the end of that loop turn `_flush` writes the
frames to the clients, and in batches to each other gateway and each link. Only a lone call or result is written without waiting
for the flush; see `Egress.try_now`. Batches that would fill a client's queue cause flushes within the turn.
"""

from __future__ import annotations

import asyncio
import importlib
import logging
import secrets
import time
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import groupby
from math import inf

from thespian.actors import ActorAddress

from majula import roles
from majula.actors.gateway.admission import AdmissionMessage, SessionAdmission
from majula.actors.gateway.captures import GatewayCaptures
from majula.actors.gateway.periodic import Housekeeping
from majula.actors.gateway.tables import GatewayTables
from majula.actors.io.loopback import SharedAddresses
from majula.actors.io.memory_watch import MemoryWatch
from majula.actors.io.waiting import until_set
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.heap import HEAP
from majula.actorsystem.sockets import late_sockets, take_sockets
from majula.election.rows import HANDOVER_S
from majula.errors import Draining, MajulaError, from_code
from majula.findings import Finding
from majula.gateway.capacity import MAX_DESCRIPTORS
from majula.gateway.exchange import ActorRequests
from majula.gateway.mapped_paths import MappedPaths
from majula.gateway.mesh.peers import Peer
from majula.gateway.session import Session
from majula.gateway.session_holdings import SessionHoldings
from majula.gateway.settings import GatewaySettings
from majula.gateway.switch import Switch
from majula.gateway.transport import Transport
from majula.inbound.certificates import why_unusable
from majula.messages import link, operations, telemetry
from majula.messages.auth import Unstored
from majula.messages.base import Address, Message, Role
from majula.messages.store import Capturing
from majula.messages.tables import Retained
from majula.rates import Bucket, EventThrottle
from majula.shedding import Holding
from majula.system.process import raise_descriptor_limit
from majula.telemetry.health import STARTING
from majula.wire.frames import Span, find_frames

_log = logging.getLogger(__name__)

# Seconds for which a starting gateway waits for the tables. Without them it would miss subscribers of other gateways.
_TABLES_TIMEOUT_S = 1.0
# Seconds for which events wait for those tables. After that, at least the subscribers of this gateway get them.
_EVENT_ROUTES_TIMEOUT_S = 5.0
# Bytes of frames in one batch for another gateway or a link.
_BATCH_BYTES = 1 << 20
# Of the clients that are ended for lack of memory, so many are named at once, and then one a second. More would flood the log.
_CUT_OFF_EVENTS = 20


class GatewayActor(MajulaActor):
    """The actor of the role `gateway:<port>`.

    It implements `GatewayContext` for its transports. That protocol documents the methods.
    """

    config_type = GatewaySettings
    ends_its_host = True

    settings: GatewaySettings
    switch: Switch
    tables: GatewayTables

    # --- starting

    async def on_start(self, config: GatewaySettings) -> None:
        HEAP.keep_freed(config.limits.message_bytes)
        self._create_state(config, self.loop.time())
        self._apply_connection_limit()
        obstacles = await self._find_socket_obstacles()
        self._sockets = await take_sockets(self.run_dir, config.sockets, obstacles=obstacles)
        for path in config.transports:
            self._transports.append(_create_transport(path))
        await self._memory_watch.start(config.limits.memory_bytes)
        self._startup_task = self.spawn(self._start_transports(), name="gateway.serve")
        self._housekeeping.start()
        self._arm_timer()

    def _create_state(self, config: GatewaySettings, now: float) -> None:
        """Create the parts of the gateway, and connect them to each other."""
        self.settings = config
        self.mapped_paths = MappedPaths(SharedAddresses().hold)
        self.tables = GatewayTables(self, now)
        self.captures = GatewayCaptures(self, config)
        self.switch = Switch(
            node_id=self.node_id,
            role=self.role,
            incarnation=self.incarnation,
            settings=config,
            local_tables=self.tables,
            directory=self.tables,
            wake=self.wake,
            wall_clock=time.time,
            work_clock=time.perf_counter,
            # With a predictable generator, the answers of `randint` would give away the ids of other clients' writes.
            random=secrets.SystemRandom(),
            now=now,
        )
        self.switch.captures.ask_stores = self.captures.ask_stores
        self.switch.mesh.send_to_link = self.hand_over
        self.switch.egress.request_now = self._send_request_now
        self.switch.messages.sending.expect_links(now)

        # `admit` and `attach` belong to `GatewayContext`. The transports call the admission directly through them.
        self._admission = SessionAdmission(self)
        self.admit = self._admission.admit
        self.attach = self._admission.attach
        self.switch.renewals.begin = self._admission.renew
        self.tables.admission = self._admission

        self._actor_requests = ActorRequests(self.switch, config.limits, now)
        self._housekeeping = Housekeeping(self, self.switch, wake=self.wake, now=now)
        self.session_holdings = SessionHoldings(self.switch, self._report_cut_off)
        self._memory_watch = MemoryWatch(self, self.switch.load.shedding, holdings=self._holdings, connections=self._connections)

        # The running actors of this node. Only gateways and links may send frames.
        self._running_roles: set[Role] = set()
        self._gateways: dict[Address, Role] = {}
        self._links: dict[Address, Role] = {}

        # `on_start` creates the transports, their `_sockets`, and the `_startup_task` that starts them.
        self._transports: list[Transport] = []
        self._late_sockets_task: asyncio.Task[None] | None = None
        self._is_serving = False

        # What the node lacks to be ready. `unstored` is set if a predecessor of this gateway saw the node ready.
        self._waits_for: tuple[str, ...] = ()
        if not config.unstored:
            self._waits_for = (STARTING,)

        # The clock is bound once, because `on_frames` reads it for every batch.
        self._time = self.loop.time
        self._armed_at = inf  # when `on_timer` is called next
        self._is_flush_scheduled = False
        self._unflushed_bytes = 0  # of the batches that have come since the last flush

        # A drain waits for these events, which `_flush` sets. `_is_drained` is None until the drain begins.
        self._is_drained: asyncio.Event | None = None
        self._have_candidates_left = asyncio.Event()

        self._bad_batches = 0  # batches with an invalid frame
        self._stray_batches = 0  # batches from an actor that is neither a gateway nor a link
        self._refusal_throttle = EventThrottle()
        self._cut_off_events = Bucket(1.0, _CUT_OFF_EVENTS)

    async def _find_socket_obstacles(self) -> dict[str, str]:
        """Return for each TCP socket why it cannot be served, or an empty string if it can.

        Without a usable certificate, the ports with TLS stay closed.
        """
        config = self.settings
        reason = ""
        if config.cert_file:
            reason = await asyncio.to_thread(why_unusable, config.cert_file, config.key_file)
        return {config.http_socket: reason, config.native_tcp_socket: reason}

    async def _start_transports(self) -> None:
        """Start the transports once the tables have arrived. Until then, clients wait in the backlogs of the sockets."""
        try:
            async with asyncio.timeout(_TABLES_TIMEOUT_S):
                await self.tables.have_arrived.wait()
        except TimeoutError:
            _log.warning("gateway.tables_late", extra={"role": self.role, "wait_s": _TABLES_TIMEOUT_S})
        sockets = dict(self._sockets)
        # The stores need the local socket to begin their captures. There, the admission holds other clients back.
        local_name = self.settings.native_socket
        if not self.captures.have_begun.is_set() and local_name in sockets:
            local_socket = {local_name: sockets.pop(local_name)}
            for transport in self._transports:
                await transport.start(self, local_socket)
        await self.captures.wait()
        for transport in self._transports:
            await transport.start(self, sockets)
        self._is_serving = True
        if self._sockets.closed and not self.switch.is_draining:
            self._late_sockets_task = self.spawn(self._serve_late_sockets(), name="gateway.wait_for_sockets")

    async def _serve_late_sockets(self) -> None:
        """Serve each socket that was closed at the start, as soon as it opens."""
        async for sockets in late_sockets(self.run_dir, self._sockets.closed, self._find_socket_obstacles):
            if sockets:
                for transport in self._transports:
                    await transport.start(self, sockets)

    # --- settings

    def on_settings(self, config: GatewaySettings) -> None:
        """Apply limits, host names, origins, addresses, certificates, issuers and the policy for other nodes at once."""
        self.settings = config
        HEAP.keep_freed(config.limits.message_bytes)
        self.switch.apply_settings(config)
        self._apply_connection_limit()
        self._memory_watch.apply_limit(config.limits.memory_bytes)
        self.findings_changed()
        self.switch.tokens.end_signed_sessions(self.loop.time())
        for transport in self._transports:
            transport.apply_settings(config)
        self.wake()

    def _apply_connection_limit(self) -> None:
        descriptors = raise_descriptor_limit(MAX_DESCRIPTORS)
        self.switch.capacity.apply_settings(self.settings, descriptors=descriptors)

    def on_log_level(self, level: int) -> None:
        if level <= logging.DEBUG:
            self.switch.log_traffic(self._log_traffic)
        else:
            self.switch.log_traffic(None)

    def _log_traffic(self, event: str, fields: dict[str, object]) -> None:
        _log.debug(event, extra={"actor_role": self.role, **fields})

    # --- events from other actors

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        now = self.loop.time()
        self.tables.role_changed(role, address, incarnation, now)
        self._admission.role_changed(role, is_running=address is not None)
        self._memory_watch.roles_changed()
        if address is not None and incarnation == 1:
            self.captures.note_progress()

        # Any change of a running role means that its actor has ended, even if the registry already lists a successor.
        if role in self._running_roles:
            self._running_roles.remove(role)
            self.switch.local_requests.role_gone(role, now)
            self.switch.group_requests.role_gone(role, now)
        if address is not None:
            self._running_roles.add(role)
            self._resume_requests(role, now)

        if role == roles.TOPIC_MANAGER:
            self.switch.session_changes.publishers.retaining.restart()
        elif role.startswith(roles.LINKS):
            self._update_link(role, address, now)
        elif role.startswith(roles.GATEWAYS):
            self._update_gateway(role, address, incarnation, now)
        self._finish_event()

    def _resume_requests(self, role: Role, now: float) -> None:
        """Release the requests that were held back while this role was down or its outbox was full."""
        self.switch.local_requests.role_here(role)
        self.switch.group_requests.role_here(role, now)

    def _update_link(self, role: Role, address: Address | None, now: float) -> None:
        self._links = _without_role(self._links, role)
        self.switch.mesh.link_gone(role)
        if address is not None:
            self._links[address] = role
            self._flush_link(role, now)

    def _update_gateway(self, role: Role, address: Address | None, incarnation: int, now: float) -> None:
        self._gateways = _without_role(self._gateways, role)
        if address is None:
            self.switch.set_peer(role, None, now)
        else:
            self._gateways[address] = role
            self.switch.set_peer(role, incarnation, now)

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        now = self.loop.time()
        if isinstance(message, operations.OperationResponse):
            # With Raft groups, responses are as frequent as calls. So they skip `_finish_event`, and `_flush` sets the timer
            # once for all responses of a turn.
            self.switch.local_requests.receive_response(message, now)
            self.wake()
            return
        if not self.tables.try_receive(message, sender.actorAddressString, now):
            self._dispatch_message(message, sender.actorAddressString, now)
        self._finish_event()

    def _dispatch_message(self, message: Message, sender: Address, now: float) -> None:
        if isinstance(message, AdmissionMessage):
            self._admission.receive(message, sender)
            return
        match message:
            case Retained():
                self.switch.session_changes.publishers.settled(message, now)
            case Capturing(store=store):
                self.captures.note_begun(store)
            case operations.NodeRequest():
                reply = partial(self.send, sender)
                self._actor_requests.forward(message, now, reply)
            case telemetry.AwaitRoutes(number=number):
                self.spawn(self._await_routes(number, sender), name="gateway.await_routes")
            case telemetry.PublishEvents(number=number, batch=batch):
                self._publish_events(batch, now)
                self.send(sender, telemetry.ReadyForEvents(number))
            case telemetry.ReportClients():
                self.send(sender, self.switch.client_reports.report(message, now))
            case telemetry.WaitsFor(lacking=lacking):
                self._update_readiness(lacking)
            case link.Congested(peer=peer, is_congested=is_congested, lane=lane):
                role = self._links.get(sender)
                if role is not None:
                    self.switch.mesh.set_congested(role, peer, is_congested, lane)
            case _:
                _log.warning("gateway.unknown_message", extra={"kind": type(message).__name__, "sender": sender})

    async def _await_routes(self, number: int, sender: Address) -> None:
        await until_set(self.tables.have_arrived, _EVENT_ROUTES_TIMEOUT_S)
        self.send(sender, telemetry.ReadyForEvents(number))

    def _publish_events(self, batch: telemetry.EventBatch, now: float) -> None:
        for topic, count in batch.gaps.items():
            self.switch.event_gaps.announce(topic, count, now)
        for topic, payload in batch.events:
            self.switch.publish_own(topic, payload, now)

    def _update_readiness(self, lacking: tuple[str, ...]) -> None:
        # A node that was ready once stays ready. Otherwise, one failure would take all replicas out of service.
        if not self._waits_for:
            return
        self._waits_for = lacking
        if not lacking:
            # The supervisor passes this on to the successors of this gateway.
            self.send(self.parent, Unstored(b"ready"))

    def on_frames(self, frames: bytes, sender: Address) -> None:
        """Pass a batch from a link or from another gateway of this node to the switch."""
        role = self._links.get(sender)
        is_from_link = role is not None
        if not is_from_link:
            role = self._gateways.get(sender)
        if role is None:
            # The sender may have started so recently that this actor's registry does not list it yet.
            if not self.keep_early(frames, sender):
                self._stray_batches += 1
            return
        now = self._time()
        self._unflushed_bytes += len(frames)
        try:
            spans = find_frames(frames, 0, len(frames))
            portions: Iterable[list[Span]] = (spans,)
            # The batches of one turn may exceed a small queue. Even a subscriber that reads at once would lose messages then.
            if self._unflushed_bytes > self.switch.limits.queue_bytes // 2:
                portions = self._flush_between_portions(spans)
            for portion in portions:
                if is_from_link:
                    self.switch.mesh_ingress.receive(frames, portion, now)
                else:
                    self.switch.peer_ingress.receive(role, frames, portion, now)
        except MajulaError as error:
            self._bad_batches += 1
            _log.error("gateway.bad_batch", extra={"peer": role, "reason": str(error)})
        self.wake()

    def _flush_between_portions(self, spans: list[Span]) -> Iterator[list[Span]]:
        """Yield the frames of a batch in portions of about a quarter of a queue, and write the queues before each."""
        switch = self.switch
        portion_bytes = switch.limits.queue_bytes // 4
        for _, portion in groupby(spans, key=lambda span: span[0] // portion_bytes):
            # A crowd is served in slices, and a further flush would give it more than the budget of this turn.
            if not switch.egress.fanout.is_pending and not switch.budget.backlog:
                self._flush()
            yield list(portion)

    def on_writable(self, target: Address) -> None:
        now = self.loop.time()
        self.tables.writable(target, now)
        if target in self._gateways:
            peer = self.switch.peers.get(self._gateways[target])
            if peer is not None:
                self._flush_peer(peer, now)
        if target in self._links:
            self._flush_link(self._links[target], now)
        for role, address in self.roles().items():
            if address == target:
                self._resume_requests(role, self.loop.time())
        self._finish_event()

    def _finish_event(self) -> None:
        """Schedule a flush, set the timer, and notice tables that have arrived. Control events end with this call."""
        self.switch.chores.are_due = True
        self.wake()
        self._arm_timer()
        self.tables.notice_arrivals()

    # --- the timer

    def on_timer(self, now: float) -> None:
        self._armed_at = inf
        self.tables.on_timer(now)
        self._admission.on_timer(now)
        self.switch.on_timer(now)
        self._finish_event()

    def _arm_timer(self) -> None:
        self.arm_at(min(self.tables.next_deadline(), self._admission.next_deadline(), self.switch.next_deadline()))

    def arm_at(self, deadline: float) -> None:
        """Set the timer to this time, unless it is set to an earlier one."""
        # Waking early does no harm, so the timer is not moved when a deadline disappears. That saves a new timer for each call.
        if deadline < self._armed_at:
            self._armed_at = deadline
            self.arm(deadline)

    # --- stopping

    async def on_drain(self, deadline: float) -> None:
        if self._late_sockets_task is not None:
            self._late_sockets_task.cancel()
        self.switch.drain(self.loop.time(), deadline=deadline)

        # A draining gateway admits no clients, so its startup need not wait for the tables.
        self.tables.have_arrived.set()
        self.captures.have_begun.set()
        # A finished task is not awaited, so that the listeners close in the same turn in which RECONNECT is sent.
        # Otherwise, a quick client could connect to this gateway again.
        if not self._startup_task.done():
            await asyncio.wait([self._startup_task])

        # The switch finishes its calls and empties its outboxes, while each transport finishes its own work.
        self._is_drained = asyncio.Event()
        self.wake()
        transport_drains = [transport.drain(deadline) for transport in self._transports]
        try:
            await asyncio.gather(self._is_drained.wait(), *transport_drains)
        finally:
            # The stores end their captures next, also if this drain has run out of time.
            if self.switch.captures.patterns:
                self.switch.captures.close(self.loop.time())
                self._is_drained.clear()
                self.wake()
        await self._is_drained.wait()

        # The links drain next. Other nodes must first learn that this node's election candidates have left, or they would wait
        # for the timeout.
        await until_set(self._have_candidates_left, HANDOVER_S)

    async def on_stop(self) -> None:
        self._housekeeping.stop()
        self._memory_watch.stop()
        budget = self.switch.budget
        for session in list(self.switch.sessions.values()):
            budget.run(partial(self.switch.close, session, Draining("this gateway has stopped")), self.loop.time())
        self._flush()
        while budget.backlog or budget.ended:
            await asyncio.sleep(0)
            self._flush()
        self.switch.log_traffic(None)
        for transport in self._transports:
            await transport.stop()

    # --- memory

    def _holdings(self) -> Iterator[Holding]:
        yield from self.session_holdings.holdings()
        for transport in self._transports:
            yield from transport.holdings(in_kernel_too=self.switch.load.shedding.counts_kernel)

    def _report_cut_off(self, session: Session, waiting_bytes: int) -> None:
        if self._cut_off_events.try_take(self.loop.time()):
            self.event("client.shed", client_id=session.client_id, gateway=self.role, waiting_bytes=waiting_bytes)
        self.wake()

    def _connections(self) -> int:
        return max(self.switch.capacity.connections, len(self.switch.sessions))

    # --- status

    def statistics(self) -> dict[str, int | float | str]:
        figures: dict[str, int | float | str] = dict(self.switch.statistics())
        for transport in self._transports:
            figures |= transport.statistics()
        figures |= self.tables.statistics()
        figures["serving"] = int(self._is_serving)
        figures["bad_batches_total"] = self._bad_batches
        figures["stray_batches_total"] = self._stray_batches
        return figures

    def findings(self) -> Iterator[Finding]:
        yield from self.switch.load.findings(self.role)
        yield from self.switch.load.shedding.findings(self.role, self.loop.time())
        yield from self.switch.capacity.findings(self.role, self.loop.time())
        yield from self.switch.calls.outliers.findings(self.loop.time())

    # --- GatewayContext

    def wake(self) -> None:
        if not self._is_flush_scheduled:
            self._is_flush_scheduled = True
            self.loop.call_soon(self._flush_or_crash)

    def health(self) -> dict[str, object]:
        running = dict.fromkeys(sorted(self.roles()), "running")
        is_ready = self._is_serving and not self.switch.is_draining
        return {"live": True, "ready": is_ready, "roles": running}

    def waits_for(self) -> tuple[str, ...]:
        return self._waits_for

    # --- writing

    def _flush_or_crash(self) -> None:
        """Run the flush that `wake` has scheduled."""
        try:
            self.gather(self._flush)
        except Exception as error:
            # The loop would only log the exception, but it must end the actor.
            self.crash(error)

    def _flush(self) -> None:
        """Write what the switch has queued, as far as the budget of this loop turn allows.

        This runs in every turn with traffic. To save calls, the usual steps and the checks for the rare ones are inlined.
        """
        self._is_flush_scheduled = False
        self._unflushed_bytes = 0
        now = self.loop.time()
        switch = self.switch
        mesh = switch.mesh
        dirty_sessions, dirty_peers, ended_sessions = switch.take_dirty(now)

        # An error in one client's connection ends only that session.
        for session in dirty_sessions:
            try:
                session.connection.flush()
            except Exception as error:
                _log.exception("gateway.flush_failed", extra={"client_id": session.client_id, "surface": session.surface})
                switch.close(session, _internal_error(error), now)
                self.wake()
        for session in ended_sessions:
            try:
                session.connection.end(session.ended_by)
            except Exception:
                _log.exception("gateway.end_failed", extra={"client_id": session.client_id, "surface": session.surface})

        for peer in dirty_peers:
            self._flush_peer(peer, now)
        if mesh.links.dirty:
            for role in mesh.take_links():
                self._flush_link(role, now)

        if mesh.topics.slow or switch.egress.slow:
            self._report_slow_consumers()
        if switch.chores.are_due:
            self._run_chores(now)
        elif switch.calls.next_deadline() < self._armed_at or mesh.next_deadline() < self._armed_at:
            # Only these two parts are asked, because the others announce an earlier deadline as a chore.
            self.arm_at(switch.next_deadline())
        if switch.has_waiting():
            self.wake()

        if self._is_drained is not None:
            if switch.is_idle():
                self._is_drained.set()
            if not self.tables.has_candidates():
                self._have_candidates_left.set()

    def _flush_peer(self, peer: Peer, now: float) -> None:
        """Send the queued frames to another gateway of this node. If a batch is refused, `on_writable` tries it again."""
        address = self.roles().get(peer.role)
        if address is None:
            return
        while True:
            batch = peer.held
            if not batch:
                batch = peer.outbox.take(_BATCH_BYTES, now)
            if not batch:
                return
            if not self.send_frames(address, batch):
                peer.held = batch
                return
            peer.held = []

    def _flush_link(self, role: Role, now: float) -> None:
        """Send the queued frames to a link. If a batch is refused, `on_writable` tries it again."""
        address = self.roles().get(role)
        if address is None:
            return
        mesh = self.switch.mesh
        while batch := mesh.take_batch(role, _BATCH_BYTES, now):
            if not self.send_frames(address, batch):
                mesh.put_back(role, batch)
                return

    def _report_slow_consumers(self) -> None:
        """Report an event for each node, client and gateway that has begun to lose messages."""
        for queue in self.switch.mesh.take_slow():
            self.event("gateway.slow", client_id=queue.peer, gateway=self.role, dropped="newest", waiting_bytes=queue.bytes)
        for endpoint in self.switch.take_slow():
            if isinstance(endpoint, Session):
                event = "client.slow"
                name = endpoint.client_id
            else:
                event = "gateway.slow"
                name = endpoint.role
            self.event(event, client_id=name, gateway=self.role, dropped="newest", waiting_bytes=endpoint.outbox.bytes)

    def _run_chores(self, now: float) -> None:
        """Send the events, retained values, audit entries and requests that the switch has for other actors; see `Chores`."""
        switch = self.switch
        for node, scope in switch.incoming_requests.take_refused():
            occurrences = self._refusal_throttle.occurred((node, scope), now)
            if occurrences:
                self.event("node.request_refused", node=node, scope=scope, repeated=occurrences - 1)
        self._send_retained_values()
        for entry in switch.local_requests.take_audit():
            self.audit(entry.who, entry.what, entry.detail, id=entry.id)
        self.send_requests()
        self.arm_at(switch.next_deadline())
        switch.chores_done()

    def send_requests(self) -> None:
        """Send the waiting requests of clients to the actors that serve them."""
        local_requests = self.switch.local_requests
        for role, request in local_requests.take():
            if not self.send_role(role, request):
                local_requests.hold(request, self.loop.time())

    def _send_retained_values(self) -> None:
        if roles.TOPIC_MANAGER not in self.roles():
            return
        for message in self.switch.session_changes.publishers.retaining.to_send():
            if not self.send_role(roles.TOPIC_MANAGER, message):
                return

    def _send_request_now(self, role: Role, request: operations.OperationRequest) -> bool:
        """Write a request to an actor without waiting for the end of the turn. Return whether it was queued."""
        is_queued = self.send_role(role, request)
        self.flush()
        return is_queued


def _create_transport(path: str) -> Transport:
    """Import and instantiate the class that `path` names as `module:Class`."""
    module_name, _, class_name = path.partition(":")
    module = importlib.import_module(module_name)
    transport_class: type[Transport] = getattr(module, class_name)
    return transport_class()


def _without_role(roles_by_address: dict[Address, Role], removed: Role) -> dict[Address, Role]:
    return {address: role for address, role in roles_by_address.items() if role != removed}


def _internal_error(cause: Exception) -> MajulaError:
    return from_code("internal", f"this connection failed inside the gateway ({type(cause).__name__})")
