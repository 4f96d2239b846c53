"""The decisions of one supervisor. `SupervisorCore.handle` takes an event and the time, and returns the effects.

A child has one of these states, which `status` shows:

    state         meaning                          next states
    waiting       It is about to start.            starting
    starting      It is created, but not ready.    running, stopping, or a state after a death
    running       It is ready.                     stopping, or a state after a death
    stopping      It was told to stop.             waiting if it is to restart, otherwise stopped
    quarantined   Its restart budget is spent.     starting, after 60 s and on probation
    stopped       No restart is planned.

After a death, a child is waiting, quarantined or stopped. If its process has ended, a new version of its spec makes it waiting,
and the stop of the supervisor makes it stopped.

A waiting child starts when its delay is over, no sibling is being taken down, and the children before it are ready. With
one_for_one, the last condition holds only for the first start. Children are taken down in reverse order, one after the other,
when the supervisor stops or its strategy restarts the siblings of a dead child.

Children of a varying kind (`SupervisorSettings.varying`) depend on the configuration. If a change removes or replaces one, it
stops outside that order, so that it delays no other child if it hangs. A removed child is forgotten when it has ended.

A child that keeps failing in `SupervisorSettings.optional_host` starts in a process of its own, where it cannot end a sibling. If
the host is killed or hangs, the culprit is unknown. Then all its children count as failing, and so all of them move out before
their budgets are spent.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Literal, assert_never

import msgspec

from majula import roles
from majula.hangs import Activity
from majula.messages.base import Role
from majula.messages.supervision import (
    Children,
    ChildSpec,
    Escalate,
    Happening,
    Report,
    RoleEntry,
    Roles,
    RoleState,
    RoleSubtree,
    Status,
)
from majula.supervision.budget import RestartBudget
from majula.supervision.child import Child
from majula.supervision.drain import StagedDrain
from majula.supervision.events import (
    AllDrained,
    AllStopped,
    ChildAnswered,
    ChildCreated,
    ChildDrained,
    ChildEscalated,
    ChildExited,
    ChildReady,
    CodeLoaded,
    Create,
    DrainRequested,
    Effect,
    Event,
    Kill,
    PingChild,
    RolesReceived,
    SendEscalation,
    SendReport,
    SendRoles,
    SendSettings,
    SendSubtree,
    SettingsReceived,
    StopChild,
    StopRequested,
    SubtreeReceived,
    SupervisorStarted,
    TimerFired,
)
from majula.supervision.registry import RoleRegistry
from majula.supervision.spec import SupervisorSettings, validate, with_settings

# A timer that is later than this shows that the supervisor itself has not run, as when the machine sleeps.
_MAX_TIMER_DELAY_S = 2.0

_SETTING_CHANGED = "a setting changed"

_REPORT_OF_END: dict[RoleState, Happening] = {
    "starting": "child.start_failed",
    "running": "child.died",
    "stopping": "child.stopped",
}

Mode = Literal["idle", "running", "draining", "drained", "given_up", "stopping", "stopped"]
"""The state of the supervisor itself. It starts children only while it is running, and never returns to that mode."""


class SupervisorCore:
    """One supervisor. Its actor passes each event with the time, and carries out the effects in order.

    Args:
        role: The supervisor's own role.
        entry: The root supervisor's own entry in the registry. Other supervisors pass None, because their parent lists them.
        may_create: Tells whether a child that is due can be created now. If not, the child waits, and `CodeLoaded` must follow.
    Raises:
        SpecError: The settings are invalid.
    """

    def __init__(
        self,
        *,
        role: Role,
        settings: SupervisorSettings,
        entry: RoleEntry | None = None,
        may_create: Callable[[ChildSpec], bool] = lambda spec: True,
    ) -> None:
        validate(settings)
        self._role = role
        self._settings = settings
        self._may_create = may_create
        self._mode: Mode = "idle"
        self._drain: StagedDrain | None = None

        # The order of this dict is the start order.
        self._children = {spec.role: Child(spec, settings) for spec in settings.children}
        # The children that must stop before any child starts. They are in start order, so the last one stops first.
        self._taking_down: list[Child] = []

        # `_registry` has the roles below this supervisor. `_roles` has those of the whole node, as the root has published them.
        self._registry = RoleRegistry(settings.incarnations)
        if entry is not None:
            self._registry.add(role, entry)
        self._registry_changed = False
        self._roles = Roles(version=0, entries={})

        self._ping_at = inf
        self._ping_sequence = 0
        self._effects: list[Effect] = []

    # --- interface

    def handle(self, event: Event, now: float) -> list[Effect]:
        """Apply an event, and return its effects. Events of earlier incarnations and of unknown roles are ignored."""
        self._excuse_standstill(now)
        match event:
            case SupervisorStarted():
                self._on_started(now)
            case CodeLoaded():
                pass  # `_advance` starts the children that have waited for their code.
            case ChildCreated():
                self._on_created(event)
            case ChildReady():
                self._on_ready(event, now)
            case ChildExited():
                self._on_exited(event, now)
            case ChildAnswered():
                self._on_answered(event, now)
            case ChildDrained():
                self._on_drained(event.role)
            case SubtreeReceived():
                self._on_subtree(event)
            case ChildEscalated():
                self._on_escalated(event, now)
            case RolesReceived():
                self._on_roles(event.roles)
            case SettingsReceived():
                self._on_settings(event, now)
            case DrainRequested():
                self._on_drain(event.deadline_s, now)
            case StopRequested():
                self._on_stop()
            case TimerFired():
                self._on_timer(event, now)
            case _:
                assert_never(event)

        self._advance(now)
        self._publish_registry()

        effects = self._effects
        self._effects = []
        return effects

    def next_deadline(self) -> float:
        """The time of the next `TimerFired`, or `inf` if no timer is needed."""
        deadlines = [child.timer_at for child in self._children.values()]
        deadlines.append(self._ping_at)
        if self._drain is not None:
            deadlines.append(self._drain.next_deadline())
        return min(deadlines)

    def awaited_pids(self) -> set[int]:
        """The processes whose activity the next `TimerFired` needs. These are the children that start or owe an answer."""
        pinged = [child for child in self._children.values() if child.is_pinged]
        return {child.pid for child in pinged if child.owes_answer or child.state == "starting"}

    @property
    def roles(self) -> Roles:
        """The newest version of the registry."""
        return self._roles

    def as_subtree(self) -> RoleSubtree:
        """The running roles below this supervisor."""
        return self._registry.as_subtree()

    def status(self, number: int, pid: int, now: float) -> Status:
        """The children in start order, for `majula status`. `number` is that of the request, and `pid` is the supervisor's."""
        # After a standstill, the request may come before the timer. The children must not look silent for all that time.
        self._excuse_standstill(now)
        children = tuple(child.status(now) for child in self._children.values())
        return Status(number=number, supervisor=self._role, pid=pid, children=children)

    # --- the work that follows each event

    def _advance(self, now: float) -> None:
        """Continue a drain and a takedown. Unless the takedown waits for a child, start the due children or finish the stop."""
        if self._drain is not None:
            self._advance_drain(self._drain, now)

        self._advance_takedown(now)
        if self._taking_down:
            return  # A child that started now would run beside siblings that still depend on its previous incarnation.

        if self._mode == "running":
            self._start_due_children(now)
        elif self._mode == "stopping":
            self._finish_stop()

    # --- starting children

    def _on_started(self, now: float) -> None:
        self._mode = "running"
        self._ping_at = self._settings.pings.next_at(now)
        # The root must publish its own entry. Any other supervisor must replace the subtree of its predecessor in its parent.
        self._registry_changed = True

    def _start_due_children(self, now: float) -> None:
        for child in self._children.values():
            if child.is_due and self._may_create(child.spec):
                self._create(child, now)
            if self._holds_back_later_children(child):
                return

    def _holds_back_later_children(self, child: Child) -> bool:
        if self._settings.strategy == "one_for_one":
            # The children are independent after their first start, so the restart of one must not delay that of another.
            return not child.is_settled
        # No restart is planned for a stopped child, so the later ones would wait for it forever.
        return child.state not in ("running", "stopped")

    def _create(self, child: Child, now: float) -> None:
        if child.state == "quarantined":
            child.budget.retried(now)

        # Only this start gets the changed isolation. So the child returns to the host when its failures are long past.
        spec = child.spec
        if spec.isolation == self._settings.optional_host and child.keeps_failing(now):
            spec = msgspec.structs.replace(spec, isolation="process")

        child.start(self._registry.next_incarnation(spec.role), now)
        self._effects.append(Create(spec=spec, incarnation=child.incarnation, incarnations=self._registry.incarnations()))

    def _on_created(self, event: ChildCreated) -> None:
        child = self._living_child(event.role, event.incarnation)
        if child is None:
            return
        child.address = event.address
        child.pid = event.pid

        # The child needs the registry during its start, but the next version may be published only when the child is ready.
        if self._roles.entries:
            self._effects.append(SendRoles(roles=self._roles, to=(event.role,)))

    def _on_ready(self, event: ChildReady, now: float) -> None:
        child = self._living_child(event.role, event.incarnation)
        # A child may get ready after it was told to stop. It must not count as running then, or its end would be a death.
        if child is None or child.state != "starting":
            return
        child.set_ready(event.pid, now)
        self._registry.add(event.role, RoleEntry(address=child.address, incarnation=child.incarnation, pid=child.pid))
        self._registry_changed = True
        self._report("child.started", child)

    def _living_child(self, role: Role, incarnation: int) -> Child | None:
        """The child that an event is about, or None if the event is late.

        The child may have been removed, restarted or put into quarantine since the event was caused.
        """
        child = self._children.get(role)
        if child is None or child.incarnation != incarnation or not child.is_alive:
            return None
        return child

    # --- timers and pings

    def _on_timer(self, event: TimerFired, now: float) -> None:
        # The pings come first, because they may move the deadline of a start.
        if now >= self._ping_at:
            self._ping_at = self._settings.pings.next_at(now)
            self._ping_sequence += 1
            for child in self._children.values():
                if child.is_pinged:
                    self._ping(child, event.activities.get(child.pid))

        for child in self._children.values():
            if now >= child.timer_at:
                self._on_child_deadline(child)

    def _ping(self, child: Child, activity: Activity | None) -> None:
        """Count the past interval for a child. Then ping it again, or kill it if it has missed too many pings."""
        if child.state == "starting":
            child.extend_start(activity)
        if child.owes_answer:
            child.ping_wait.miss(activity)

        if not child.ping_wait.is_spent:
            child.owes_answer = True
            self._effects.append(PingChild(role=child.spec.role, sequence=self._ping_sequence))
        elif not child.kill_reason:
            # A process that waits for a disk outlasts its kill. It must not be reported again in each interval.
            self._kill("child.hung", child, child.ping_wait.verdict(f"{self._settings.pings.misses} pings unanswered"))

    def _on_answered(self, event: ChildAnswered, now: float) -> None:
        child = self._children.get(event.role)
        # A late answer must not bring the statistics and findings of an ended process back into the status.
        if child is None or not child.is_active:
            return
        child.ping_wait.reset()
        child.owes_answer = False
        child.heard_at = now
        child.statistics = event.statistics
        child.queues = event.queues
        child.findings = event.findings

    def _on_child_deadline(self, child: Child) -> None:
        # The child may keep its state for a while, until its process ends or a sibling is ready. The timer must not spin then.
        child.timer_at = inf
        if child.state == "starting":
            self._kill("child.hung", child, child.start_wait.verdict(f"not ready within {child.spec.start_s:g} s"))
        elif child.state == "stopping":
            self._kill("child.killed", child, f"killed: did not stop within {child.spec.shutdown_s:g} s")
        else:
            child.is_due = True  # The delay of its restart, or its quarantine, is over.

    def _kill(self, context: Happening, child: Child, reason: str) -> None:
        child.kill_reason = reason
        self._report(context, child, reason=reason)
        self._effects.append(Kill(child.spec.role))

    def _excuse_standstill(self, now: float) -> None:
        """Renew the timeouts of the children if this supervisor has not run for a while.

        Its children have probably not run either, so that time must not count against them.
        """
        if now <= self.next_deadline() + _MAX_TIMER_DELAY_S:
            return
        for child in self._children.values():
            child.heard_at = now
            if child.timer_at == inf:
                continue  # A child whose timeout has fired must not get a new one, which would kill it again.
            if child.state == "starting":
                child.timer_at = now + child.spec.start_s
            elif child.state == "stopping":
                child.timer_at = now + child.spec.shutdown_s

    # --- children that end

    def _on_exited(self, event: ChildExited, now: float) -> None:
        child = self._living_child(event.role, event.incarnation)
        if child is None:
            return

        # If this supervisor has killed the child, the event only says "killed by SIGKILL", or that the child's host has ended.
        # The supervisor's own reason says more, and the child is to blame even if its host has ended too.
        if child.kill_reason:
            event = msgspec.structs.replace(event, reason=child.kill_reason, is_bystander=False)

        self._report(_REPORT_OF_END[child.state], child, reason=event.reason)
        child.set_ended()
        self._unregister(child)

        if child.is_leaving:
            child.set_stopped()  # A takedown may still list the child, and would wait for it forever.
            del self._children[event.role]
        elif child.state == "stopping":
            self._handle_stopped(child, event, now)
        else:
            self._handle_death(child, event, now)

    def _handle_stopped(self, child: Child, event: ChildExited, now: float) -> None:
        """Handle the end of a child that was told to stop. That is not a death, so it spends no restart budget."""
        if child.is_changing:
            cause = _SETTING_CHANGED
            if not event.normal:
                cause += f"; {event.reason}"
            child.planned_stops.appendleft((now, cause, child.incarnation))

        # While the supervisor runs, it stops a child only because of a sibling or a setting, and wants it back.
        if self._mode == "running" and child.spec.restart != "temporary":
            child.set_due()
        else:
            child.set_stopped()

    def _handle_death(self, child: Child, event: ChildExited, now: float) -> None:
        """Handle the end of a child that was not told to stop."""
        # If a setting has caused the start that failed, it no longer excuses the absence of the child.
        child.is_changing = False
        child.deaths.appendleft((now, event.reason, child.incarnation))

        has_finished = child.spec.restart == "transient" and event.normal
        if self._mode != "running" or child.spec.restart == "temporary" or has_finished:
            child.set_stopped()
        elif event.is_bystander:
            # Only the sibling that has ended the host spends its budget. Otherwise its crash loop would also spend the budget
            # of a vital child, and so end the node.
            child.set_due()
            self._report("child.restarting", child, reason=event.reason, in_s=0.0)
        else:
            self._handle_failure(child, event.reason, now)

    def _handle_failure(self, child: Child, reason: str, now: float) -> None:
        """Charge a death to the child's budget. Then restart the child, put it into quarantine, or give up."""
        child.failed_at.append(now)
        delay_s = child.budget.died(now)
        if delay_s is not None:
            self._plan_restart(child, reason, delay_s, now)
        elif self._is_vital(child):
            child.set_stopped()
            self._give_up(Escalate(offender=child.spec.role, reason=reason))
            return  # No sibling would restart, so the strategy must not take any down.
        else:
            self._quarantine(child, reason, now)
        self._take_down(self._dependents_of(child))

    def _plan_restart(self, child: Child, reason: str, delay_s: float, now: float) -> None:
        if delay_s == 0.0:
            child.set_due()
        else:
            child.state = "waiting"
            child.timer_at = now + delay_s
        self._report("child.restarting", child, reason=reason, in_s=delay_s)

    def _dependents_of(self, child: Child) -> list[Child]:
        """The siblings that the strategy restarts when this child fails."""
        children = list(self._children.values())
        match self._settings.strategy:
            case "one_for_one":
                return []
            case "rest_for_one":
                return children[children.index(child) + 1 :]
            case "one_for_all":
                return [sibling for sibling in children if sibling is not child]
            case unknown:
                assert_never(unknown)

    # --- quarantine and escalation

    def _is_vital(self, child: Child) -> bool:
        """Whether the child is vital itself, or no other member of its vital group runs or is about to start."""
        if not child.spec.vital_group:
            return child.spec.vital
        for sibling in self._children.values():
            is_other_member = sibling is not child and sibling.spec.vital_group == child.spec.vital_group
            if is_other_member and sibling.state in ("starting", "running", "waiting"):
                return False
        return True

    def _quarantine(self, child: Child, reason: str, now: float) -> None:
        retry_s = self._settings.budget.retry_s
        child.state = "quarantined"
        child.timer_at = now + retry_s
        # A child that never gets ready must not keep the later ones from their first start.
        child.is_settled = True
        self._report("child.quarantined", child, reason=reason, in_s=retry_s)

    def _on_escalated(self, event: ChildEscalated, now: float) -> None:
        """Handle a child supervisor that gives up. A vital child of it has spent its budget, so its own counts as spent too."""
        child = self._children.get(event.role)
        # The escalation is pointless if the child is ending anyway, or if this supervisor restarts no children any more.
        if child is None or not child.is_active or self._mode != "running":
            return
        if self._is_vital(child):
            self._give_up(event.escalate)
            return

        child.kill_reason = f"gave up: {event.escalate.offender}: {event.escalate.reason}"
        child.deaths.appendleft((now, child.kill_reason, child.incarnation))
        self._effects.append(Kill(event.role))

        # `_on_exited` ignores the end of a child in quarantine, so the process must be forgotten here.
        child.address = ""
        child.pid = 0
        self._unregister(child)
        self._quarantine(child, child.kill_reason, now)

    def _give_up(self, escalate: Escalate) -> None:
        """Restart no more children, and tell the parent. Running children continue until the parent ends this supervisor."""
        self._mode = "given_up"
        # The status must not announce restarts that will not happen. Living children keep the timeout of their start or stop.
        for child in self._children.values():
            if not child.is_alive:
                child.timer_at = inf

        report = Report(self._role, "child.escalated", escalate.offender, pid=0, incarnation=0, reason=escalate.reason)
        self._effects.append(SendReport(report))
        self._effects.append(SendEscalation(escalate))

    # --- changed settings

    def _on_settings(self, event: SettingsReceived, now: float) -> None:
        """Apply new settings. Every supervisor gets those of all roles."""
        if event.role != self._role:
            self._apply_role_settings(event.role, event.config)
        elif self._mode in ("idle", "running"):
            # In the other modes no child starts. A change could only stop children, and would cut their drain short.
            self._apply_children(msgspec.msgpack.decode(event.config, type=Children), now)

    def _apply_role_settings(self, role: Role, config: bytes) -> None:
        """Keep the settings of a role for its next start, and forward them if it is a child that runs."""
        # The role may also be below a child supervisor. That one must get the new settings in its spec, in case it restarts.
        for child in self._children.values():
            former_spec = child.spec
            (child.spec,) = with_settings((former_spec,), role, config)
            has_new_settings = child.spec.role == role and child.spec != former_spec
            if has_new_settings and child.address:
                self._effects.append(SendSettings(role))

    def _apply_children(self, wanted: Children, now: float) -> None:
        """Apply the versions of the fixed children. Then remove, replace and add children of the varying kinds."""
        for role, version in wanted.versions.items():
            child = self._children.get(role)
            if child is not None:
                self._replace_spec(child, msgspec.structs.replace(child.spec, version=version), now)

        wanted_specs = {spec.role: spec for spec in wanted.children}
        varying = [child for role, child in self._children.items() if roles.kind_of(role) in self._settings.varying]
        for child in varying:
            spec = wanted_specs.pop(child.spec.role, None)
            if spec is None:
                self._remove(child, now)
            else:
                self._replace_spec(child, spec, now)

        for spec in wanted_specs.values():
            child = Child(spec, self._settings)
            child.is_changing = True
            self._children[spec.role] = child

        # An invalid spec is a programming error. It must fail here with its name, before the child is created.
        specs = tuple(child.spec for child in self._children.values())
        validate(msgspec.structs.replace(self._settings, children=specs))

    def _remove(self, child: Child, now: float) -> None:
        child.is_leaving = True
        if child.is_active:
            child.is_changing = True
            self._stop(child, now)
        elif not child.is_alive:
            # No `ChildExited` will follow. A child that is stopping already is forgotten when it ends.
            del self._children[child.spec.role]

    def _replace_spec(self, child: Child, spec: ChildSpec, now: float) -> None:
        """Restart the child if its version has changed, or if it was removed before. Other changes reach it as settings."""
        must_restart = child.is_leaving or spec.version != child.spec.version
        child.spec = spec
        child.is_leaving = False
        if not must_restart:
            return

        # The change may have fixed the cause of earlier deaths. So they do not count, and a delay or quarantine ends now.
        child.budget = RestartBudget(self._settings.budget)
        if child.is_active:
            child.is_changing = True
            self._stop(child, now)
        elif not child.is_alive:
            child.set_due()

    # --- drain

    def _on_drain(self, deadline_s: float, now: float) -> None:
        if self._mode == "running":
            self._mode = "draining"
            self._drain = StagedDrain(self._settings.drain_stages, deadline_s, now)
        elif self._mode != "draining":
            # The actor waits for an answer, and no drain is in progress whose end would give it.
            self._effects.append(AllDrained())

    def _on_drained(self, role: Role) -> None:
        # The answer may come after the deadline of the drain, or after a stop has abandoned the drain.
        if self._drain is not None and self._drain.take_answer(role):
            self._report("child.drained", self._children[role])

    def _advance_drain(self, drain: StagedDrain, now: float) -> None:
        running = [role for role, child in self._children.items() if child.state == "running"]
        self._effects += drain.advance(running, now)
        if drain.is_over:
            self._drain = None
            self._mode = "drained"
            self._effects.append(AllDrained())

    # --- stopping children

    def _on_stop(self) -> None:
        if self._mode in ("stopping", "stopped"):
            return  # `AllStopped` must be sent only once.
        self._mode = "stopping"
        # From now on, `shutdown_s` limits a child that hangs.
        self._ping_at = inf
        # A drain that went on would tell children to drain while they stop, and its end would replace the mode.
        self._drain = None

        for child in self._children.values():
            if not child.is_alive:
                child.set_stopped()
        self._take_down(list(self._children.values()))

    def _take_down(self, children: list[Child]) -> None:
        """Add children to the takedown. `_advance_takedown` stops them."""
        # A child that is stopping because of a setting does not join, so that it delays no other child if it hangs.
        joining = [child for child in children if child.is_active]
        # An earlier takedown may be in progress, and both together must keep the start order.
        self._taking_down = [child for child in self._children.values() if child in joining or child in self._taking_down]

    def _advance_takedown(self, now: float) -> None:
        """Drop the last children of the takedown if they have ended, and stop the next one."""
        while self._taking_down:
            child = self._taking_down[-1]
            if child.is_active:
                self._stop(child, now)
            if child.is_alive:
                return  # The child may need the earlier ones until it has ended.
            self._taking_down.pop()

    def _stop(self, child: Child, now: float) -> None:
        child.state = "stopping"
        # A child without an address cannot get the message.
        if child.address and child.spec.shutdown_s > 0:
            child.timer_at = now + child.spec.shutdown_s
            self._effects.append(StopChild(child.spec.role))
        else:
            child.timer_at = inf  # The timeout of its start must not kill it again.
            self._effects.append(Kill(child.spec.role))

    def _finish_stop(self) -> None:
        # A child that stops because of a setting is not part of the takedown, and may outlast it.
        if any(child.is_alive for child in self._children.values()):
            return
        self._mode = "stopped"
        self._effects.append(AllStopped())

    # --- registry and reports

    def _on_subtree(self, event: SubtreeReceived) -> None:
        child = self._children.get(event.role)
        # The roles of a supervisor end with it. A late report would list them again, and nothing would remove them.
        if child is None or not child.is_alive:
            return
        if self._registry.replace_subtree(event.role, event.part):
            self._registry_changed = True

    def _on_roles(self, registry: Roles) -> None:
        # The parent may send a version twice, for example after its outbox was full.
        if registry.version > self._roles.version:
            self._roles = registry
            self._effects.append(SendRoles(roles=registry, to=self._reachable_roles()))

    def _unregister(self, child: Child) -> None:
        if self._registry.remove(child.spec.role):
            self._registry_changed = True

    def _publish_registry(self) -> None:
        """Send the registry if this event has changed it. The root sends it down the tree, and the others send theirs up."""
        if not self._registry_changed:
            return
        self._registry_changed = False
        if self._settings.is_root:
            self._roles = self._registry.as_roles()
            self._effects.append(SendRoles(roles=self._roles, to=self._reachable_roles(), to_watcher=True))
        else:
            self._effects.append(SendSubtree(self._registry.as_subtree()))

    def _reachable_roles(self) -> tuple[Role, ...]:
        """The children that can get a message. A child has an address from its creation until its end."""
        return tuple(role for role, child in self._children.items() if child.address)

    def _report(self, context: Happening, child: Child, *, reason: str = "", in_s: float = -1.0) -> None:
        report = Report(
            supervisor=self._role,
            context=context,
            offender=child.spec.role,
            pid=child.pid,
            incarnation=child.incarnation,
            reason=reason,
            in_s=in_s,
        )
        self._effects.append(SendReport(report))
