"""This actor runs all election groups of a node, and answers the requests of their candidates.

Each candidate is a row of a table, which the router exchanges with other nodes. The gateways keep a copy of the rows, so that no
candidate loses its duty when this actor restarts. Requests wait until that copy is recovered.

The rules are in `majula.election`. They run on `clock.now`, so that no duty outlasts its time while the machine sleeps. The
tables run on the clock of the event loop.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import time
from collections import OrderedDict
from collections.abc import Iterable, Iterator
from math import inf
from typing import assert_never

import msgspec
from thespian.actors import ActorAddress

from majula import findings, roles
from majula.actors.io.waiting import until_set
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.serving import Bound, serves
from majula.auth.withdrawal import Withdrawals
from majula.election import operations
from majula.election.core import Elections, ElectionSettings
from majula.election.effects import Announce, Ask, Confirm, Effect, Put, ReportEvent, Wake
from majula.election.operations import (
    CandidateAnswer,
    ElectionEndRequest,
    ElectionJoinRequest,
    ElectionsAnswer,
    ElectionsRequest,
    ElectionStatusRequest,
    HeldDuty,
    HoldAnswer,
    HoldRequest,
    PassRequest,
)
from majula.election.rows import CANDIDATES, CLOCK, HANDOVER_S
from majula.errors import Draining, NotFound
from majula.findings import Finding
from majula.messages.base import Address, Message, Role
from majula.messages.link import Alert
from majula.messages.operations import Caller, NodeRequest, OperationResponse, SessionEnded, SessionRenewed
from majula.operations import Operation
from majula.raft.groups import VOTERS
from majula.routing.partners import CANDIDATE_NODES
from majula.system import clock
from majula.tables import Acknowledged, Changed, News, TableExchange
from majula.tables import Effect as TableEffect
from majula.wire.options import without_defaults

# The tables with the candidates of this node, and with those of all other nodes.
_NODE_CANDIDATES = f"node.{CANDIDATES}"
_MESH_CANDIDATES = f"mesh.{CANDIDATES}"

# The token of the confirmation that a drain waits for. The tokens of the core begin at 1.
_HANDOVER_TOKEN = 0

# The answer to `leave` waits so long for the release of the key.
_RELEASE_TIMEOUT_S = 1.0

_MAX_AUDITED_LOCKS = 1_024
_WAITING_REQUESTS = Bound(65_536, "too many candidates wait for their state")

# A candidate is identified by its group and its name.
_CandidateId = tuple[str, str]


class ElectionGroupActor(MajulaActor):
    """The role `election_group`."""

    config_type = ElectionSettings

    async def on_start(self, config: ElectionSettings) -> None:
        now = self.loop.time()
        self._started_at = clock.now()
        self._settings = config

        # This node's rows go to the gateways as a backup, and to the router for the other nodes.
        self._tables = TableExchange(role=self.role, incarnation=self.incarnation, random32=secrets.randbits(32), now=now)
        self._backup_table = self._tables.recover(CANDIDATES, of=roles.GATEWAYS)
        self._announced_table = self._tables.publish(_NODE_CANDIDATES, to=roles.ROUTER, needs_holder=True, is_open=False)
        self._tables.hold(_MESH_CANDIDATES, of=roles.ROUTER, is_relay=True)
        # The router links this node to other candidates, and to the voters of the Raft groups that back its own.
        self._nodes_table = self._tables.publish(CANDIDATE_NODES, to=roles.ROUTER)
        self._tables.hold(VOTERS, of=roles.RPC_BROKER)

        # The core is created when the gateways have returned their backup.
        self._core: Elections | None = None
        self._is_recovered = asyncio.Event()

        # Changed rows of other nodes wait here until their table is complete. None stands for a removed row.
        self._mesh_changes: dict[str, bytes | None] = {}
        # Changed rows of this node wait here until the core asks to announce them.
        self._unannounced_rows: dict[str, bytes | None] = {}

        # When a candidate changes, its events are set and removed. `status` and `leave` wait for these.
        self._candidate_changed: dict[_CandidateId, asyncio.Event] = {}
        # The duties that have not changed since `hold` has answered for them. Those of one request share an event.
        self._unchanged_duties: dict[_CandidateId, asyncio.Event] = {}

        # The pairs of session and lock that have an entry in the audit, oldest first.
        self._audited_locks: OrderedDict[tuple[str, str], None] = OrderedDict()

        # The gateways that run, and the one that carries the requests of the core.
        self._gateways: set[Role] = set()
        self._request_gateway: Role = ""
        # The last alert that the links were sent.
        self._sent_alert: Alert | None = None

        self._is_draining = False
        # This is set when the other nodes know that the drain has removed all candidates.
        self._has_handed_over = asyncio.Event()

        self._step()

    def on_settings(self, config: ElectionSettings) -> None:
        self._settings = config
        if self._core is not None:
            self._core.apply_settings(config, self._tables.held(_MESH_CANDIDATES), clock.now())
            self._step()

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        now = self.loop.time()
        if role in self._gateways:
            # The gateway is down or has restarted. In both cases its sessions have ended.
            self._forget_gateway(role)
        if address is not None:
            if role.startswith(roles.GATEWAYS):
                self._gateways.add(role)
            elif role.startswith(roles.LINKS) and self._sent_alert is not None:
                self.send(address, self._sent_alert)
        self._step(self._tables.role_changed(role, address, incarnation, now))

    def _forget_gateway(self, gateway: Role) -> None:
        self._gateways.remove(gateway)
        if self._core is None:
            return
        self._core.sessions_ended(gateway)
        if gateway == self._request_gateway:
            self._core.requests_lost(clock.now())

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        now = self.loop.time()
        match message:
            case SessionEnded():
                # Requests run as tasks. So does this, or it would overtake a request that the session has just sent.
                self.spawn(self._end_session(message), name="election.session_ended")
            case SessionRenewed():
                self.spawn(self._renew_session(message), name="election.session_renewed")
            case OperationResponse() if self._core is not None:
                answer = None if message.code else message.answer
                self._core.answered(message.number, answer, clock.now(), code=message.code, message=message.message)

        table_effects = self._tables.receive(message, sender.actorAddressString, now)
        if table_effects is None:
            table_effects = []
        self._step(table_effects)

    async def _end_session(self, message: SessionEnded) -> None:
        core = await self._wait_for_core()
        core.sessions_ended(message.gateway, message.session)
        self._step()

    async def _renew_session(self, message: SessionRenewed) -> None:
        core = await self._wait_for_core()
        core.session_renewed(message)
        self._step()

    def on_writable(self, target: Address) -> None:
        self._step(self._tables.writable(target, self.loop.time()))

    def on_timer(self, now: float) -> None:
        self._step(self._tables.timer(now), now)

    def on_wake(self, slept_s: float) -> None:
        if self._core is not None:
            self._core.woke(slept_s, clock.now())
            self._step()

    async def on_withdrawal(self, withdrawals: Withdrawals) -> None:
        core = await self._wait_for_core()
        for detail in core.withdraw(withdrawals):
            self.audit(who="", what=operations.LEAVE.name, detail=detail)
        self._step()

    async def on_drain(self, deadline: float) -> None:
        """Remove all candidates, and wait until the other nodes know it."""
        self._is_draining = True
        # Only a node that has had candidates has the row `CLOCK`.
        if self._core is None or self._backup_table.get(CLOCK) is None:
            return
        self._core.stop()
        self._step()

        self._step(self._tables.confirm(_NODE_CANDIDATES, _HANDOVER_TOKEN, self.loop.time(), timeout_s=HANDOVER_S))
        await until_set(self._has_handed_over, HANDOVER_S)

        # An empty backup tells the gateways that the elections have finished using the links.
        self._backup_table.apply({CLOCK: None}, self.loop.time())
        self._step()

    def statistics(self) -> dict[str, int | float | str]:
        figures: dict[str, int | float | str] = dict(self._tables.statistics())
        if self._core is not None:
            figures.update(self._core.statistics())
        return figures

    def findings(self) -> Iterator[Finding]:
        if self._core is None:
            return
        for group, reason in self._core.overdue_vacancies(clock.now()):
            yield findings.ELECTION_NO_HOLDER(f"nobody is on duty in the election group {group!r}: {reason}", subject=group)

    # --- operations

    @serves(operations.JOIN)
    async def join(self, request: ElectionJoinRequest, caller: Caller) -> CandidateAnswer:
        core = await self._wait_for_core()
        if self._is_draining:
            raise Draining("this node stops")
        now = clock.now()
        try:
            core.join(request, caller, now)
        finally:
            # Even a refused candidate may have replaced its predecessor.
            self._step()
        self._audit_join(request, caller)
        return core.describe(request.group, request.candidate, caller, now)

    @serves(operations.STATUS, bound=_WAITING_REQUESTS)
    async def status(self, request: ElectionStatusRequest, caller: Caller) -> CandidateAnswer:
        """Take the heartbeat of a candidate, and return its state. If the caller knows the token, wait for a change first."""
        core = await self._wait_for_core()
        asked_at = clock.now()
        # If this process was paused, its overdue timers must run before the heartbeat counts.
        self._step()
        core.heartbeat(request.group, request.candidate, caller, asked_at)
        state = core.describe(request.group, request.candidate, caller, asked_at)
        if state.token != request.token or not request.wait_s:
            return state

        # The caller's next request is its next heartbeat, so wait for a third of its timeout at most.
        heartbeat_interval_s = state.base_overtime_ms / 3_000
        has_changed = self._watch_candidate(request.group, request.candidate)
        await until_set(has_changed, min(request.wait_s, heartbeat_interval_s))
        return core.describe(request.group, request.candidate, caller, asked_at)

    @serves(operations.HOLD, bound=_WAITING_REQUESTS)
    async def hold(self, request: HoldRequest, caller: Caller) -> HoldAnswer:
        """Take one heartbeat for many duties, and return how long each lasts. If none is new or has changed, wait first."""
        core = await self._wait_for_core()
        asked_at = clock.now()
        # If this process was paused, its overdue timers must run before the heartbeat counts.
        self._step()
        wait_s = core.hold(request, caller, asked_at)

        holders = [(duty.group, duty.candidate) for duty in request.duties]
        has_changed = asyncio.Event()
        if wait_s and all(holder in self._unchanged_duties for holder in holders):
            self._unchanged_duties.update(dict.fromkeys(holders, has_changed))
            await until_set(has_changed, wait_s)

        answer = core.describe_held(request, caller, asked_at)
        for holder, valid_s in zip(holders, answer.valid_s, strict=False):
            if valid_s:
                self._unchanged_duties.setdefault(holder, has_changed)
        return answer

    @serves(operations.GIVE_UP)
    async def give_up(self, request: ElectionEndRequest, caller: Caller) -> CandidateAnswer:
        core = await self._wait_for_core()
        core.give_up(request)
        self._step()
        return core.describe(request.group, request.candidate, caller=None, asked_at=clock.now())

    @serves(operations.LEAVE, bound=_WAITING_REQUESTS)
    async def leave(self, request: ElectionEndRequest, caller: Caller) -> None:
        """Remove a candidate.

        The answer waits until the key is passed on or deleted, so that the caller's next attempt finds the lock free.
        It waits for a second at most.
        """
        core = await self._wait_for_core()
        if core.is_holder(HeldDuty(request.group, request.candidate, request.token), caller):
            self._stop_holding(request.group, request.candidate)

        is_own_candidate = core.leave(request, caller)
        releases_audited_lock = is_own_candidate and (caller.session, request.group) in self._audited_locks
        if not releases_audited_lock:
            self._audit_request(operations.LEAVE, request, caller)
        self._step()

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_RELEASE_TIMEOUT_S):
                while core.is_releasing(request.group, request.candidate):
                    await self._watch_candidate(request.group, request.candidate).wait()

    @serves(operations.PASS)
    async def take_over(self, request: PassRequest, caller: Caller) -> None:
        core = await self._wait_for_core()
        core.take_over(request)
        self._step()

    @serves(operations.LIST)
    async def list_candidates(self, request: ElectionsRequest, caller: Caller) -> ElectionsAnswer:
        core = await self._wait_for_core()
        candidates = tuple(core.lines(request.group))
        if request.group and not candidates:
            raise NotFound(f"nobody has joined the election group {request.group!r}", group=request.group)
        page = candidates[request.offset : request.offset + request.limit]
        return ElectionsAnswer(candidates=page, of=len(candidates), warnings=core.warnings(page))

    # --- waiting

    async def _wait_for_core(self) -> Elections:
        """Return the core once it has the recovered rows. If the machine has just slept, the core learns that first."""
        await self._is_recovered.wait()
        assert self._core is not None
        self.notice_wake()
        return self._core

    def _watch_candidate(self, group: str, candidate: str) -> asyncio.Event:
        """Return the event that the next change of this candidate sets."""
        return self._candidate_changed.setdefault((group, candidate), asyncio.Event())

    def _stop_holding(self, group: str, candidate: str) -> None:
        """Forget a duty that its holder has ended itself.

        The holder's `hold` request keeps waiting if it has other duties, because an answer would make it send them all again.
        """
        has_changed = self._unchanged_duties.pop((group, candidate), None)
        if has_changed is None:
            return
        has_other_duties = has_changed in self._unchanged_duties.values()
        if not has_other_duties:
            has_changed.set()

    # --- the audit

    def _audit_join(self, request: ElectionJoinRequest, caller: Caller) -> None:
        """Record a join. A lock is recorded once per session, because entries for each use would cost two writes to the disk."""
        if operations.is_lock(request.group, request.backed_by) and caller.session:
            if (caller.session, request.group) in self._audited_locks:
                return
            self._audited_locks[caller.session, request.group] = None
            if len(self._audited_locks) > _MAX_AUDITED_LOCKS:
                self._audited_locks.popitem(last=False)
        self._audit_request(operations.JOIN, request, caller)

    def _audit_request(self, operation: Operation, request: ElectionJoinRequest | ElectionEndRequest, caller: Caller) -> None:
        detail = {"group": request.group, "candidate": request.candidate, "by": caller.client_id}
        self.audit(caller.who, operation.name, detail)

    # --- effects

    def _step(self, table_effects: Iterable[TableEffect] = (), now: float | None = None) -> None:
        """Carry out the effects of the tables and of the core until neither causes more. Then set the timer."""
        if now is None:
            now = self.loop.time()
        while True:
            for event in self._tables.carry_out(table_effects, self.send, now):
                self._handle_table_event(event)
            if self._core is None:
                break
            table_effects = self._run_core(self._core, now)
            if not table_effects:
                break

        deadline = self._tables.next_deadline()
        if self._core is not None:
            self._alert_links(Alert(is_on=self._core.has_candidates))
            core_deadline = min(self._core.next_deadline(), self._core.candidate_nodes.next_deadline())
            deadline = min(deadline, clock.to_loop_time(core_deadline, self.loop.time))
        self.arm(deadline)

    def _handle_table_event(self, event: News) -> None:
        match event:
            case Changed(table=table, entries=entries, removed=removed) if table == _MESH_CANDIDATES:
                self._mesh_changes.update(dict.fromkeys(removed))
                self._mesh_changes.update(entries)
            case Changed(table=table, entries=entries, removed=removed) if table == VOTERS:
                if self._core is not None:
                    self._core.candidate_nodes.voters_changed(entries, removed)
            case Changed():
                self._core = self._make_core(backup=event)
                self._core.candidate_nodes.voters_changed(self._tables.held(VOTERS), removed=())
            case Acknowledged(token=token) if token == _HANDOVER_TOKEN:
                self._has_handed_over.set()
            case Acknowledged(token=token) if self._core is not None:
                self._core.confirmed(token)

    def _make_core(self, backup: Changed) -> Elections:
        # After the start of the node, candidates wait until its links can be up. A restart of this actor needs no such wait.
        started_at = self._started_at if self.incarnation == 1 else -inf
        return Elections(
            self.node_id, self._settings, wall_clock=time.time, rows=backup.entries, started_at=started_at, now=clock.now()
        )

    def _run_core(self, core: Elections, now: float) -> list[TableEffect]:
        """Let the core apply its rules, and carry out its effects. Returns the effects that this has on the tables."""
        complete_versions = self._tables.take_complete()
        if complete_versions:
            core.mesh_changed(self._mesh_changes.items(), clock.now())
            self._mesh_changes = {}

        table_effects: list[TableEffect] = []
        effects = core.take_effects(clock.now())
        for effect in effects:
            table_effects += self._carry_out(effect, now)
        if changes := core.candidate_nodes.take_changes(clock.now()):
            self._nodes_table.apply(changes, now)

        if not self._is_recovered.is_set():
            self._is_recovered.set()
            table_effects += self._tables.open_table(_NODE_CANDIDATES, now)
        if any(isinstance(effect, Put) for effect in effects):
            # The gateways must have a row before its candidate hears of it.
            table_effects += self._tables.flush(CANDIDATES, now)
        for version in complete_versions:
            table_effects += self._tables.acknowledge(version)
        return table_effects

    def _carry_out(self, effect: Effect, now: float) -> list[TableEffect]:
        """Carry out one effect of the core. Returns the effects that this has on the tables."""
        match effect:
            case Put(key=key, value=value):
                self._backup_table.apply({key: value}, now)
                self._unannounced_rows[key] = value
            case Announce():
                self._announced_table.apply(self._unannounced_rows, now)
                self._unannounced_rows = {}
            case Confirm(number=number, within_s=within_s):
                return self._tables.confirm(_NODE_CANDIDATES, number, now, timeout_s=within_s)
            case Ask():
                self._send_request(effect)
            case Wake(group=group, name=candidate):
                for events in (self._candidate_changed, self._unchanged_duties):
                    has_changed = events.pop((group, candidate), None)
                    if has_changed is not None:
                        has_changed.set()
            case ReportEvent(name=name, fields=fields):
                self.event(name, **fields)
            case _:
                assert_never(effect)
        return []

    def _send_request(self, effect: Ask) -> None:
        """Send a request of the core through a gateway, which knows the routes to Raft leaders and to other nodes."""
        if self._request_gateway not in self._gateways:
            self._request_gateway = min(self._gateways, default="")
        request = NodeRequest(
            number=effect.number,
            sender=self.role,
            node=effect.node,
            operation=effect.operation.name,
            parameters=msgspec.msgpack.encode(without_defaults(effect.request)),
        )
        if not self.send_role(self._request_gateway, request):
            # The failure reaches the core as a message, like any other response.
            self.send(self.myAddress, OperationResponse(effect.number, code="unavailable", message="no gateway runs"))

    def _alert_links(self, alert: Alert) -> None:
        """Tell the links whether this node has candidates, if that has changed.

        Candidates send nothing while a duty lasts. They rely on the links to notice a lost node quickly.
        """
        if alert == self._sent_alert:
            return
        self._sent_alert = alert
        for role, address in self.roles().items():
            if role.startswith(roles.LINKS):
                self.send(address, alert)
