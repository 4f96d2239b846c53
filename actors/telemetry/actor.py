"""The telemetry actor: collects events and statistics of all roles and serves them to operators. Its failure affects no client.

Once a second, and for each reader, it asks the supervisors for the statistics and findings of all roles. It keeps the changes for
the flight recorder. Links report their peers by themselves. Requests about a single role (stacks, tasks, queues, tap) are passed
on to it. It tells the gateways when the node is ready; `gateways` publishes events through them and fetches their
clients. The rules are in `majula.telemetry`.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Iterable
from contextlib import suppress
from math import inf
from pathlib import Path

import msgspec
from thespian.actors import ActorAddress

from majula import roles
from majula.actors.telemetry.gateways import ClientCollector, EventPublisher
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.serving import Bound, serves
from majula.errors import DeadlineExceeded, NotFound, Unavailable
from majula.findings import Finding, announcement, joined, sentences
from majula.messages.base import Address, Message, Role
from majula.messages.link import Measured
from majula.messages.operations import Caller
from majula.messages.supervision import Status, StatusRequest
from majula.messages.telemetry import Event, EventsLost, Look, Looked, NodeFacts, SetLevel, WaitsFor, What
from majula.operations import Operation
from majula.rates import next_tick
from majula.routing.link_state import TEXT
from majula.routing.operations import CLIENTS, ClientsAnswer, ClientsRequest
from majula.system.process import cpu_seconds, resident_bytes
from majula.telemetry import operations
from majula.telemetry.clients import ClientStatistics
from majula.telemetry.events import EVENTS
from majula.telemetry.flight import EventRing, StatisticsHistory, recording, write_recording
from majula.telemetry.health import OpenFindings, lacking, node_findings, total
from majula.telemetry.levels import EVERYBODY, LogLevels
from majula.telemetry.links import LinkStatistics
from majula.telemetry.operations import (
    EventsAnswer,
    EventsRequest,
    FlightAnswer,
    FlightRequest,
    LevelRequest,
    MetricsAnswer,
    MetricsRequest,
    QueuesAnswer,
    RoleLine,
    RoleRequest,
    SlowClient,
    StacksAnswer,
    StatusAnswer,
    TapAnswer,
    TapRequest,
    TasksAnswer,
)
from majula.telemetry.operations import StatusRequest as ShowStatus
from majula.telemetry.prometheus import NodeStatistics, ProcessUse, expose
from majula.telemetry.roles import LoadMeter, RoleStates, aged, insecure_paths
from majula.telemetry.settings import TelemetrySettings

TICK_S = 1.0
AFTER_PINGS_S = 0.01  # their answers bring the statistics
SOON_S = 0.1
# A status report is outdated after three missed ones.
FRESH_S = 3.0
# The interval at which the clients of a node without traffic are sampled.
IDLE_SAMPLE_S = 10.0
# The recording of a crash waits for a moment to include the consequences, and a series of crashes shares one.
DUMP_AFTER_S = 1.0
DUMP_EVERY_S = 10.0
LISTED = 1_024
_WATCHED_STATES = ("serving", "degraded", "recovering")

READERS = Bound(4_096, "too many requests for the status are under way")
# Readers that come within this time share one round of reports, so that they cannot keep the supervisors busy.
ROUND_PAUSE_S = 0.02
ROUND_S = 0.5  # after that, the last report of a supervisor counts

INSPECTIONS = Bound(256, "too many roles are being inspected")
# A working role responds at once. The supervisor kills one that hangs within 5 s.
INSPECTION_S = 2.0

_encode_json = msgspec.json.Encoder().encode


class TelemetryActor(MajulaActor):
    """Role `telemetry`."""

    config_type = TelemetrySettings

    async def on_start(self, config: TelemetrySettings) -> None:
        self._settings = config
        self._facts = NodeFacts(state="starting", version=config.version, began_at=time.monotonic(), pid=0, trees=0, data_dir="")
        self._runner: Address | None = None
        self._role_states = RoleStates(fresh_s=FRESH_S)
        self._clients = ClientStatistics(self.node_id)
        self._client_collector = ClientCollector(self, self._clients)
        self._sampled_at = -inf
        self._sampled_traffic = 0
        self._publisher = EventPublisher(self)
        self._load = LoadMeter(os.cpu_count() or 1)
        self._links = LinkStatistics()
        # Above all numbers from before a restart, and exact in JSON.
        self._events = EventRing(first=int(time.time()) * 1_000)
        self._history = StatisticsHistory()
        self._levels = LogLevels(config.level, config.levels)
        self._names: dict[Address, Role] = {}
        self._last_request = 0
        self._first_of_state = 0  # the first request to the supervisors since the node's state has changed
        self._tick_at = self.loop.time()
        self._dump_at = inf
        self._dumped_at = -inf
        self._dump_reason = ""
        self._received = 0
        self._recordings = self._recordings_failed = 0
        self._has_report = asyncio.Event()
        self._next_round: asyncio.Task[None] | None = None
        self._round_at = -inf
        self._open_findings = OpenFindings()
        self._is_ready = False
        self._ready_gateways: set[Address] = set()
        self.spawn(self._publisher.run(), name="telemetry.publish")
        self._arm()

    def on_settings(self, config: TelemetrySettings) -> None:
        """Apply new log levels at once."""
        self._settings = config
        self._levels.configure(config.level, config.levels)
        self._send_levels([*self.roles(), roles.RUNNER])

    # --- messages of other actors

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        self._names = {at: name for name, at in self.roles().items()}
        self._publisher.role_changed(role, is_running=address is not None)
        if role.startswith(roles.GATEWAYS):
            self._clients.forget(role)  # after a restart it reports everything anew
        if role.startswith(roles.LINKS):
            self._links.role_gone(role)
        if role.startswith(roles.SUPERVISORS):
            self._role_states.keep({name for name in self.roles() if name.startswith(roles.SUPERVISORS)})
        if address is not None and self._needs_level(role):
            self._send_levels([role])
        # A role has started or ended: request new status reports soon, one for all changes until then.
        self._tick_at = min(self._tick_at, self.loop.time() + SOON_S)
        self._arm()

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        match message:
            case Event():
                self._add_event(message)
            case EventsLost(counts=counts):
                self._publisher.count_lost(counts)
            case Measured():
                role = self._names.get(sender.actorAddressString)
                if role is not None and role.startswith(roles.LINKS):
                    self._links.update(role, message, self.loop.time())
            case Status():
                self._role_states.update(message, self.loop.time())
                self._has_report.set()
                if self._role_states.has_all(self.roles(), self._last_request):
                    self._tell_readiness()
            case NodeFacts():
                if message.state != self._facts.state:
                    self._first_of_state = self._ask_supervisors()
                self._facts = message
                self._runner = sender.actorAddressString
                if self._needs_level(roles.RUNNER):
                    self._send_levels([roles.RUNNER])
        self._arm()

    def on_wake(self, slept_s: float) -> None:
        self._role_states.woke(self.loop.time())

    def on_timer(self, now: float) -> None:
        if now >= self._tick_at:
            self._tick_at = next_tick(now, TICK_S) + AFTER_PINGS_S
            self._tick(now)
        if self._levels.next_deadline() <= now and self._levels.expire(now):
            self._send_levels([*self.roles(), roles.RUNNER])
        if now >= self._dump_at:
            self._dump_at = inf
            self._dumped_at = now
            self.spawn(self._dump(self._dump_reason), name="telemetry.dump")
        self._arm()

    def statistics(self) -> dict[str, int | float | str]:
        return {
            "events_total": self._received,
            "events_refused_total": self._events.refused,
            "events_unpublished_total": self._publisher.lost,
            "links_refused_total": self._links.refused,
            "clients": len(self._clients),
            "flights_total": self._recordings,
            "flights_failed_total": self._recordings_failed,
            "questions": self.pending_asks(),
        }

    def _arm(self) -> None:
        self.arm(min(self._tick_at, self._dump_at, self._levels.next_deadline()))

    def _tick(self, now: float) -> None:
        lines = self._lines()
        self._history.add(lines, time.time())
        self._report_load(lines, self._findings(lines), now)
        self._ask_supervisors()
        self._sample_clients(lines, now)

    def _sample_clients(self, lines: tuple[RoleLine, ...], now: float) -> None:
        """Have the gateways check some clients. Without clients they are not woken, and without traffic seldom."""
        if len(self._clients) == 0 and total(lines, roles.GATEWAYS, "clients") == 0:
            return
        traffic = total(lines, roles.GATEWAYS, "received_frames_total") + total(lines, roles.GATEWAYS, "mesh_received_total")
        if traffic != self._sampled_traffic or now >= self._sampled_at + IDLE_SAMPLE_S:
            self._sampled_traffic = traffic
            self._sampled_at = now
            self._client_collector.sample()

    def _ask_supervisors(self) -> int:
        """Request the status of all supervisors. Returns the number of the request."""
        self._last_request += 1
        for role in self.roles():
            if role.startswith(roles.SUPERVISORS):
                self.send_role(role, StatusRequest(self._last_request))
        return self._last_request

    async def _fresh_lines(self) -> tuple[RoleLine, ...]:
        """The roles by new reports, so that the answer is not older than one that the control socket has just given."""
        self._next_round = self._next_round or self.spawn(self._collect_reports(), name="telemetry.round")
        await asyncio.shield(self._next_round)
        return self._lines()

    async def _collect_reports(self) -> None:
        await asyncio.sleep(max(self._round_at + ROUND_PAUSE_S - self.loop.time(), 0.0))
        self._next_round = None
        self._round_at = self.loop.time()
        number = self._ask_supervisors()
        with suppress(TimeoutError):
            async with asyncio.timeout(ROUND_S):
                while not self._role_states.has_all(self.roles(), number):
                    self._has_report.clear()
                    await self._has_report.wait()

    def _report_load(self, lines: tuple[RoleLine, ...], found: tuple[Finding, ...], now: float) -> None:
        """Tell the router the load and health of this node, which it announces to the others."""
        by_pid = {pid: cpu_seconds(pid) for pid in {line.pid for line in lines} if pid}
        cpu_s = {line.role: used_s for line in lines if (used_s := by_pid.get(line.pid)) is not None}
        busy = self._load.measure(lines, cpu_s, clients=total(lines, roles.ROUTER, "clients"), now=now)
        if busy is not None:
            self.send_role(roles.ROUTER, msgspec.structs.replace(busy, problem=announcement(found, TEXT)))

    def _tell_readiness(self) -> None:
        """Tell the gateways what the node lacks, until they know that it is ready. That is final."""
        missing = () if self._is_ready else lacking(self._facts.state, self._lines(), dialed=self._settings.dialed)
        self._is_ready = not missing
        self._ready_gateways.intersection_update(self._names)
        for role, address in self.roles().items():
            if role.startswith(roles.GATEWAYS) and address not in self._ready_gateways:
                is_told = self.send(address, WaitsFor(missing))
                if is_told and self._is_ready:
                    self._ready_gateways.add(address)

    def _findings(self, lines: tuple[RoleLine, ...]) -> tuple[Finding, ...]:
        """The findings of the node. Each change that a reader can see is an event too."""
        found = node_findings(self._facts.state, lines, self._facts.findings)
        # A start or a stop passes through many findings. And a report that is missing or of an earlier state would make some up.
        if self._facts.state in _WATCHED_STATES and self._role_states.has_all(self.roles(), self._first_of_state):
            started, ended = self._open_findings.update(found, lines)
            for name, changed in (("finding.ended", ended), ("finding.started", started)):
                for one in changed:
                    self.event(name, code=one.code, level=one.level, offender=one.role, subject=one.subject, reason=one.text)
        return found

    # --- events

    def _add_event(self, event: Event) -> None:
        self._received += 1
        line = self._events.add(event)
        if line is None:
            return
        payload = _encode_json({**msgspec.structs.asdict(line), "node": self.node_id})
        self._publisher.publish(line.name, payload)
        event_type = EVENTS.get(event.name)
        if event_type is not None and event_type.dumps and self._dump_at == inf and self._settings.data_dir:
            now = self.loop.time()
            self._dump_reason = f"{event.name} {event.fields.get('offender', '')}".strip()
            self._dump_at = max(now + DUMP_AFTER_S, self._dumped_at + DUMP_EVERY_S)

    # --- operations

    @serves(operations.STACKS, bound=INSPECTIONS)
    async def show_stacks(self, request: RoleRequest, caller: Caller) -> StacksAnswer:
        return await self._inspect(request.role, "stacks", StacksAnswer)

    @serves(operations.TASKS, bound=INSPECTIONS)
    async def list_tasks(self, request: RoleRequest, caller: Caller) -> TasksAnswer:
        return await self._inspect(request.role, "tasks", TasksAnswer)

    @serves(operations.QUEUES, bound=INSPECTIONS)
    async def list_queues(self, request: RoleRequest, caller: Caller) -> QueuesAnswer:
        return await self._inspect(request.role, "queues", QueuesAnswer)

    @serves(operations.TAP, bound=INSPECTIONS)
    async def tap(self, request: TapRequest, caller: Caller) -> TapAnswer:
        self._audit(caller, operations.TAP, role=request.role)
        return await self._inspect(
            request.role, "tap", TapAnswer, listens_s=min(max(request.for_s, 0.0), 60.0), limit=request.limit
        )

    async def _inspect[T](self, role: Role, what: What, answer: type[T], *, listens_s: float = 0.0, limit: int = 0) -> T:
        """Ask a role about itself.

        Raises:
            NotFound: the role does not run here.
            Unavailable: the role is restarting, ends meanwhile, or hangs.
        """
        self._check_role(role)
        try:
            looked = await self.ask(role, lambda number: Look(number, what, listens_s, limit), Looked, listens_s + INSPECTION_S)
        except DeadlineExceeded:
            raise Unavailable(
                f"{role} did not respond within {INSPECTION_S:g} s: its event loop is blocked."
                " The supervisor kills a role that hangs within 5 s, or later on a busy machine; then `majula status` shows it",
                retry_after_s=1.0,
                role=role,
            ) from None
        return msgspec.msgpack.decode(looked.answer, type=answer)

    def _check_role(self, role: Role) -> None:
        if role not in self.roles():
            known = ", ".join(sorted(self.roles()))
            raise NotFound(f"no role {role[:128]!r} runs here; there are {known}", role=role[:128])

    @serves(operations.LEVEL)
    def change_level(self, request: LevelRequest, caller: Caller) -> None:
        chosen = [role for role in (*self.roles(), roles.RUNNER) if request.role in (role, role.partition(":")[0], EVERYBODY)]
        if not chosen:
            self._check_role(request.role)
        now = self.loop.time()
        # One entry for all also holds for a role that starts later.
        changed = [EVERYBODY] if request.role == EVERYBODY else chosen
        for role in changed:
            self._levels.change(role, request.level, request.for_s, now)
        self._arm()
        self._send_levels(chosen)
        self.event("log.level_changed", changed_role=request.role, level=request.level, who=caller.who)

    def _needs_level(self, role: Role) -> bool:
        """Whether to send a role its level. A new role has the default level; one that is older than this start of telemetry may
        still have a temporary level, which is forgotten now."""
        return self.incarnation > 1 or not self._levels.is_default(role)

    def _send_levels(self, chosen: Iterable[Role]) -> None:
        for role in chosen:
            message = SetLevel(self._levels.level(role))
            if role != roles.RUNNER:
                self.send_role(role, message)
            elif self._runner is not None:
                self.send(self._runner, message)

    def _audit(self, caller: Caller, operation: Operation, **detail: object) -> None:
        self.audit(caller.who, operation.name, detail)

    @serves(operations.STATUS, bound=READERS)
    async def show_status(self, request: ShowStatus, caller: Caller) -> StatusAnswer:
        lines = await self._fresh_lines()
        found = self._findings(lines)
        slow_clients = await self._slow_clients(lines)
        return StatusAnswer(
            node=self.node_id,
            version=self._facts.version,
            state=self._facts.state,
            uptime_s=round(time.monotonic() - self._facts.began_at, 3),
            roles=lines,
            insecure=self._facts.insecure + insecure_paths(lines),
            slow_clients=slow_clients,
            peers=self._links.peers(self.loop.time()),
            slow_peers=self._links.slow(self.loop.time()),
            problem=joined(sentences(found, "problem")),
            warnings=sentences(found, "warning"),
            findings=found,
        )

    async def _slow_clients(self, lines: tuple[RoleLine, ...]) -> tuple[SlowClient, ...]:
        """Return the slow clients. The clients are fetched only if a gateway counts a slow one."""
        if total(lines, roles.GATEWAYS, "slow_clients") == 0:
            return ()
        # The status must not wait for a gateway that hangs.
        with suppress(TimeoutError):
            async with asyncio.timeout(ROUND_S):
                await self._client_collector.refresh()
        return self._clients.slow()

    def _lines(self) -> tuple[RoleLine, ...]:
        self.notice_wake()
        deaths = aged(self._facts.tree_ends, time.monotonic())
        return self._role_states.lines(self._names, self.loop.time(), trees=max(self._facts.trees, 1), root_deaths=deaths)

    @serves(operations.EVENTS)
    def list_events(self, request: EventsRequest, caller: Caller) -> EventsAnswer:
        return self._events.answer(request)

    @serves(CLIENTS)
    async def list_clients(self, request: ClientsRequest, caller: Caller) -> ClientsAnswer:
        # A request can overtake the first registry. An empty list would be untrue then.
        if not any(role.startswith(roles.GATEWAYS) for role in self.roles()):
            raise Unavailable("telemetry does not know the gateways yet", retry_after_s=0.5)
        await self._client_collector.refresh()
        return self._clients.answer(request)

    @serves(operations.METRICS, bound=READERS)
    async def show_metrics(self, request: MetricsRequest, caller: Caller) -> MetricsAnswer:
        lines = await self._fresh_lines()
        node = NodeStatistics(
            version=self._facts.version,
            up_s=round(time.monotonic() - self._facts.began_at, 3),
            state=self._facts.state,
            insecure=len(self._facts.insecure),
            trees=self._facts.trees,
            event_counts=self._events.counts,
            peers=self._links.samples(self.loop.time()),
            findings=self._findings(lines),
        )
        uses = {line.role: use for line in lines if (use := _process_use(line.pid)) is not None}
        return MetricsAnswer(expose(lines, uses, node))

    # --- the flight recorder

    @serves(operations.FLIGHT)
    async def record_flight(self, request: FlightRequest, caller: Caller) -> FlightAnswer:
        self._audit(caller, operations.FLIGHT)
        file = await self._dump("asked for")
        begins_at = self._history.begins_at()
        seconds = 0.0 if begins_at is None else round(time.time() - begins_at, 3)
        events = tuple(self._events.lines()[-LISTED:])
        return FlightAnswer(seconds=seconds, events=events, file=file)

    async def _dump(self, reason: str) -> str:
        """Write a file of the flight recorder. Returns its path; empty: it was not written."""
        if not self._settings.data_dir:
            return ""
        at = time.time()
        content = recording(
            node=self.node_id,
            version=self._facts.version,
            reason=reason,
            at=at,
            roles=self._lines(),
            events=self._events,
            history=self._history,
        )
        stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(at))
        directory = Path(self._settings.data_dir) / "flight"
        try:
            path = await asyncio.to_thread(write_recording, directory, stamp, content)
        except OSError as error:
            self._recordings_failed += 1
            self.event("flight.failed", reason=f"{type(error).__name__}: {error.strerror}")
            return ""
        self._recordings += 1
        self.event("flight.dumped", file=str(path), reason=reason)
        return str(path)


def _process_use(pid: int) -> ProcessUse | None:
    """Memory and processor time of a process. It waits for no disk."""
    used_s = cpu_seconds(pid) if pid else None
    return None if used_s is None else ProcessUse(memory_bytes=resident_bytes(pid), cpu_s=round(used_s, 3))
