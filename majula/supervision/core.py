"""The decisions of one supervisor: `handle(event, now) -> effects`.

The states of a child, as `status` shows them:

    waiting --Create--> starting --ready--> running
       ^                   |  |               |  |
       |                   |  +--- dies ------+  +- Stop -> stopping -> waiting (a sibling's death took it down) or stopped
       +--- restart is due +--- budget spent -> quarantined -> (60 s) -> starting, on probation

A `waiting` child starts when its delay is over, no other child is being stopped, and the children before it are ready.
one_for_one requires the last condition at the first start only, rest_for_one and one_for_all always. Children stop in reverse
order, one after the other.

Children of a varying kind (`SupervisorSettings.varying`) depend on the configuration. If a change removes or replaces one, it
stops independently of this order, so that it delays no other child if it hangs. A removed one is forgotten when it has ended.

A child of `SupervisorSettings.optional_host` that keeps failing starts in a process of its own, where it ends no sibling. If the
host is killed or hangs, nobody knows the culprit: then all its children count as failing, and so all move out before their
budgets are spent.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Literal, assert_never

import msgspec

from majula import roles
from majula.hangs import Activity
from majula.messages.base import Role
from majula.messages.supervision import Children, ChildSpec, Escalate, Happening, Report, RoleEntry, Roles, RoleSubtree, Status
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

# A timer that is late by so much shows that the supervisor itself has not run, as when the machine sleeps.
_STOOD_STILL_S = 2.0

_SETTING_CHANGED = "a setting changed"

Mode = Literal["idle", "running", "draining", "drained", "given_up", "stopping", "stopped"]


class SupervisorCore:
    """One supervisor. Its actor passes each event with the time, and carries out the effects in order.

    Args:
        role: the supervisor's role.
        entry: the root supervisor's own entry, for the registry; None for others.
        may_create: whether a child that is due can be created now. If not, it keeps waiting, and CodeLoaded must follow.
    Raises:
        SpecError: invalid settings.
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
        self._registry = RoleRegistry(settings.incarnations)
        if entry is not None:
            self._registry.add(role, entry)
        self._roles = Roles(version=0, entries={})
        self._children = {
            spec.role: Child(spec, position, RestartBudget(settings.budget), settings.pings)
            for position, spec in enumerate(settings.children)
        }
        self._taking_down: list[Child] = []  # in start order; the last one stops first
        self._tick_at = inf
        self._sequence = 0
        self._drain: StagedDrain | None = None
        self._mode: Mode = "idle"
        self._effects: list[Effect] = []
        self._registry_changed = False

    # --- interface

    def next_deadline(self) -> float:
        """The time for the next TimerFired; inf: none."""
        drain_at = inf if self._drain is None else self._drain.next_deadline()
        return min(self._tick_at, drain_at, min((c.timer_at for c in self._children.values()), default=inf))

    def awaited_pids(self) -> set[int]:
        """The processes whose activity the next TimerFired needs: those of the children that start or owe an answer."""
        return {child.pid for child in self._children.values() if child.is_pinged and (child.asked or child.state == "starting")}

    def handle(self, event: Event, now: float) -> list[Effect]:
        """The effects of an event. Events of earlier incarnations and of unknown roles have none."""
        self._excuse_standstill(now)
        match event:
            case SupervisorStarted():
                self._mode = "running"
                self._tick_at = self._settings.pings.next_at(now)
                # Publish the entry of the root, or replace the subtree of this supervisor's previous incarnation in its parent.
                self._registry_changed = True
            case CodeLoaded():
                pass  # `_advance` starts the children.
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
                if event.roles.version > self._roles.version:
                    self._roles = event.roles
                    self._effects.append(SendRoles(roles=self._roles, to=self._running()))
            case SettingsReceived():
                self._on_settings(event, now)
            case DrainRequested():
                self._on_drain(event.deadline_s, now)
            case StopRequested():
                self._on_stop(now)
            case TimerFired():
                self._on_timer(event, now)
            case _:
                assert_never(event)
        self._advance(now)
        self._publish()
        effects, self._effects = self._effects, []
        return effects

    @property
    def roles(self) -> Roles:
        """The newest version of the registry."""
        return self._roles

    def as_subtree(self) -> RoleSubtree:
        """The running roles below this supervisor."""
        return self._registry.as_subtree()

    def status(self, number: int, pid: int, now: float) -> Status:
        """The children in start order, for `majula status`. pid: the supervisor's process id."""
        self._excuse_standstill(now)
        return Status(
            number=number,
            supervisor=self._role,
            pid=pid,
            children=tuple(child.status(now) for child in self._children.values()),
        )

    # --- events

    def _on_created(self, event: ChildCreated) -> None:
        child = self._children.get(event.role)
        if child is not None and child.incarnation == event.incarnation and child.is_alive:
            child.address, child.pid = event.address, event.pid
            if self._roles.entries:
                # It needs the registry during its start, and gets the next version after it.
                self._effects.append(SendRoles(roles=self._roles, to=(event.role,)))

    def _on_ready(self, event: ChildReady, now: float) -> None:
        child = self._children.get(event.role)
        if child is None or child.incarnation != event.incarnation or child.state != "starting":
            return
        child.set_ready(event.pid, now)
        self._registry.add(event.role, RoleEntry(address=child.address, incarnation=child.incarnation, pid=child.pid))
        self._registry_changed = True
        self._report("child.started", child)

    def _on_subtree(self, event: SubtreeReceived) -> None:
        child = self._children.get(event.role)
        if child is not None and child.is_alive and self._registry.replace_subtree(event.role, event.part):
            self._registry_changed = True

    def _on_settings(self, event: SettingsReceived, now: float) -> None:
        """Apply new settings. Every supervisor gets those of all roles."""
        if event.role == self._role:
            if self._mode in ("idle", "running"):
                self._set_varying(msgspec.msgpack.decode(event.config, type=Children), now)
            return
        for child in self._children.values():
            before = child.spec
            (child.spec,) = with_settings((child.spec,), event.role, event.config)
            if child.spec != before and child.spec.role == event.role and child.is_alive and child.address:
                self._effects.append(SendSettings(event.role))

    def _set_varying(self, new: Children, now: float) -> None:
        """Replace the children of varying kinds."""
        for role, version in new.versions.items():
            if (stays := self._children.get(role)) is not None:
                self._replace_spec(stays, msgspec.structs.replace(stays.spec, version=version), now)
        wanted = {spec.role: spec for spec in new.children}
        for child in [found for found in self._children.values() if roles.kind_of(found.spec.role) in self._settings.varying]:
            spec = wanted.pop(child.spec.role, None)
            if spec is None:
                self._remove(child, now)
            else:
                self._replace_spec(child, spec, now)
        for spec in wanted.values():
            added = Child(spec, self._next_position(), RestartBudget(self._settings.budget), self._settings.pings)
            added.is_changing = True
            self._children[spec.role] = added
        validate(msgspec.structs.replace(self._settings, children=tuple(child.spec for child in self._children.values())))

    def _remove(self, child: Child, now: float) -> None:
        child.is_leaving = True
        if child.state in ("starting", "running"):
            child.is_changing = True
            self._stop(child, now)
        elif not child.is_alive:
            self._forget(child)

    def _replace_spec(self, child: Child, spec: ChildSpec, now: float) -> None:
        """Restart the child if the version of its spec has changed. Other changes reach a running child as settings."""
        must_restart = child.is_leaving or spec.version != child.spec.version
        child.spec = spec
        child.is_leaving = False
        if not must_restart:
            return
        child.budget = RestartBudget(self._settings.budget)
        if child.state in ("starting", "running"):
            child.is_changing = True
            self._stop(child, now)
        elif not child.is_alive:
            child.state = "waiting"
            child.is_due = True
            child.timer_at = inf

    def _stop(self, child: Child, now: float) -> None:
        child.state, child.timer_at = "stopping", now + child.spec.shutdown_s
        if child.address and child.spec.shutdown_s > 0:
            self._effects.append(StopChild(child.spec.role))
        else:
            child.timer_at = inf
            self._effects.append(Kill(child.spec.role))

    def _forget(self, child: Child) -> None:
        del self._children[child.spec.role]
        if self._registry.remove(child.spec.role):
            self._registry_changed = True

    def _next_position(self) -> int:
        return max((child.position for child in self._children.values()), default=-1) + 1

    def _on_answered(self, event: ChildAnswered, now: float) -> None:
        child = self._children.get(event.role)
        if child is not None and child.state in ("starting", "running"):
            child.ping_patience.reset()
            child.asked = False
            child.heard_at = now
            child.statistics = event.statistics
            child.queues = event.queues
            child.findings = event.findings

    def _on_exited(self, event: ChildExited, now: float) -> None:
        child = self._children.get(event.role)
        if child is None or child.incarnation != event.incarnation or not child.is_alive:
            return
        former_state = child.state
        pid = child.pid
        reason = child.verdict or event.reason
        if child.is_changing and former_state == "stopping":
            cause = _SETTING_CHANGED if event.normal else f"{_SETTING_CHANGED}; {reason}"
            child.planned_stops.appendleft((now, cause, child.incarnation))
        is_bystander = event.is_bystander and not child.verdict
        child.set_ended()
        if self._registry.remove(event.role):
            self._registry_changed = True
        if child.is_leaving:
            self._report("child.stopped", child, pid=pid, reason=reason)
            child.state = "stopped"  # `_taking_down` may still list it, and would wait for it forever.
            self._forget(child)
            return
        if former_state == "stopping":
            self._report("child.stopped", child, pid=pid, reason=reason)
            # Stopped because of a sibling or a setting: it restarts, unless it is temporary.
            comes_back = self._mode == "running" and child.spec.restart != "temporary"
            child.state = "waiting" if comes_back else "stopped"
            child.is_due = comes_back
            if not comes_back:
                child.settled = True
            return
        child.is_changing = False
        child.deaths.appendleft((now, reason, child.incarnation))
        self._report("child.start_failed" if former_state == "starting" else "child.died", child, pid=pid, reason=reason)
        if self._mode != "running":
            child.state = "stopped"
        elif child.spec.restart == "temporary" or (child.spec.restart == "transient" and event.normal):
            child.state = "stopped"
            child.settled = True
        elif is_bystander:
            # Only the budget of the sibling counts, so that it goes into quarantine and does not take a vital child with it.
            child.state = "waiting"
            child.is_due = True
            self._report("child.restarting", child, reason=reason, in_s=0.0)
        else:
            self._restart(child, reason, now)

    def _on_drained(self, role: Role) -> None:
        child = self._children.get(role)
        if child is not None and self._drain is not None and self._drain.take_answer(role):
            self._report("child.drained", child)

    def _on_escalated(self, event: ChildEscalated, now: float) -> None:
        """A child supervisor gives up, because a vital child of its own has spent its budget. So its own budget counts as spent
        too."""
        child = self._children.get(event.role)
        if child is None or child.state not in ("starting", "running") or self._mode != "running":
            return
        if self._is_vital(child):
            self._give_up(event.escalate)
            return
        child.verdict = f"gave up: {event.escalate.offender}: {event.escalate.reason}"
        child.deaths.appendleft((now, child.verdict, child.incarnation))
        self._effects.append(Kill(event.role))
        self._quarantine(child, child.verdict, now)

    def _on_drain(self, deadline_s: float, now: float) -> None:
        if self._mode != "running":
            if self._mode != "draining":
                self._effects.append(AllDrained())
            return
        self._mode = "draining"
        self._drain = StagedDrain(self._settings.drain_stages, deadline_s, now)

    def _on_stop(self, now: float) -> None:
        if self._mode in ("stopping", "stopped"):
            return
        self._mode = "stopping"
        self._tick_at = inf
        self._drain = None
        for child in self._children.values():
            if not child.is_alive:
                child.state, child.timer_at = "stopped", inf
        self._take_down([child for child in self._children.values() if child.state in ("starting", "running")])

    def _on_timer(self, event: TimerFired, now: float) -> None:
        if now >= self._tick_at:
            self._tick_at = self._settings.pings.next_at(now)
            self._sequence += 1
            for child in self._children.values():
                if child.is_pinged:
                    self._watch(child, event.activities.get(child.pid))
        for child in self._children.values():
            if now < child.timer_at:
                continue
            if child.state == "starting":
                child.timer_at = inf
                self._hung(child, child.start_patience.verdict(f"not ready within {child.spec.start_s:g} s"))
            elif child.state == "stopping":
                child.timer_at = inf
                child.verdict = f"killed: did not stop within {child.spec.shutdown_s:g} s"
                self._report("child.killed", child, reason=child.verdict)
                self._effects.append(Kill(child.spec.role))
            elif child.state in ("waiting", "quarantined"):
                # Clear the timer: the child may have to wait for a sibling, and the timer must not fire until then.
                child.is_due, child.timer_at = True, inf

    # --- decisions

    def _excuse_standstill(self, now: float) -> None:
        """Renew the children's deadlines after a standstill.

        If this supervisor has not run, its children have probably not either, so that time does not count against them.
        """
        if now <= self.next_deadline() + _STOOD_STILL_S:
            return
        for child in self._children.values():
            child.heard_at = now
            if child.state in ("starting", "stopping") and child.timer_at < inf:
                child.timer_at = now + (child.spec.start_s if child.state == "starting" else child.spec.shutdown_s)

    def _watch(self, child: Child, activity: Activity | None) -> None:
        if child.state == "starting":
            child.extend_start(activity)
        if child.asked:
            child.ping_patience.miss(activity)
        if child.ping_patience.is_spent:
            if not child.verdict:
                self._hung(child, child.ping_patience.verdict(f"{self._settings.pings.misses} pings unanswered"))
            return
        child.asked = True
        self._effects.append(PingChild(role=child.spec.role, sequence=self._sequence))

    def _hung(self, child: Child, verdict: str) -> None:
        child.verdict = verdict
        self._report("child.hung", child, reason=verdict)
        self._effects.append(Kill(child.spec.role))

    def _restart(self, child: Child, reason: str, now: float) -> None:
        child.failed_at.append(now)
        delay_s = child.budget.died(now)
        if delay_s is None:
            if self._is_vital(child):
                child.state = "stopped"
                self._give_up(Escalate(offender=child.spec.role, reason=reason))
                return
            self._quarantine(child, reason, now)
        else:
            child.state = "waiting"
            child.is_due, child.timer_at = (True, inf) if delay_s == 0.0 else (False, now + delay_s)
            self._report("child.restarting", child, reason=reason, in_s=delay_s)
        match self._settings.strategy:
            case "one_for_one":
                pass
            case "rest_for_one":
                self._take_down([c for c in self._children.values() if c.position > child.position])
            case "one_for_all":
                self._take_down([c for c in self._children.values() if c is not child])
            case never:
                assert_never(never)

    def _is_vital(self, child: Child) -> bool:
        """Whether the child is vital itself, or all other members of its vital group are in quarantine or stopped."""
        if child.spec.vital or not child.spec.vital_group:
            return child.spec.vital
        return not any(
            other.state in ("starting", "running", "waiting")
            for other in self._children.values()
            if other is not child and other.spec.vital_group == child.spec.vital_group
        )

    def _quarantine(self, child: Child, reason: str, now: float) -> None:
        retry_s = self._settings.budget.retry_s
        child.state = "quarantined"
        child.settled = True
        child.is_due = False
        child.timer_at = now + retry_s
        child.address = ""
        child.pid = 0
        if self._registry.remove(child.spec.role):
            self._registry_changed = True
        self._report("child.quarantined", child, reason=reason, in_s=retry_s)

    def _give_up(self, escalate: Escalate) -> None:
        """Restart no more children. Running ones continue until the parent ends this supervisor."""
        self._mode = "given_up"
        for child in self._children.values():
            if not child.is_alive:
                child.timer_at = inf
        self._effects.append(SendReport(Report(self._role, "child.escalated", escalate.offender, 0, 0, reason=escalate.reason)))
        self._effects.append(SendEscalation(escalate))

    def _take_down(self, children: list[Child]) -> None:
        self._taking_down += [c for c in children if c.state in ("starting", "running") and c not in self._taking_down]
        self._taking_down.sort(key=lambda c: c.position)

    def _advance(self, now: float) -> None:
        """Continue the present work: drain, stop the next child, or else start those that are due."""
        if self._drain is not None:
            self._advance_drain(self._drain, now)
        while self._taking_down:
            child = self._taking_down[-1]
            if child.state in ("starting", "running"):
                self._stop(child, now)
            if child.state == "stopping":
                return
            self._taking_down.pop()
        if self._mode == "running":
            self._start_those_due(now)
        elif self._mode == "stopping" and not any(c.is_alive for c in self._children.values()):
            self._mode = "stopped"
            self._effects.append(AllStopped())

    def _advance_drain(self, drain: StagedDrain, now: float) -> None:
        self._effects += drain.advance([role for role, child in self._children.items() if child.state == "running"], now)
        if drain.is_over:
            self._drain = None
            self._mode = "drained"
            self._effects.append(AllDrained())

    def _start_those_due(self, now: float) -> None:
        earlier_are_ready = True
        for child in self._children.values():
            if child.state in ("waiting", "quarantined") and child.is_due and earlier_are_ready and self._may_create(child.spec):
                self._create(child, now)
            if self._settings.strategy == "one_for_one":
                earlier_are_ready = earlier_are_ready and child.settled
            else:
                earlier_are_ready = earlier_are_ready and child.state in ("running", "stopped")

    def _create(self, child: Child, now: float) -> None:
        if child.state == "quarantined":
            child.budget.retried(now)
        spec = child.spec
        if spec.isolation == self._settings.optional_host and child.keeps_failing(now):
            spec = msgspec.structs.replace(spec, isolation="process")
        child.start(self._registry.next_incarnation(spec.role), now)
        self._effects.append(Create(spec=spec, incarnation=child.incarnation, incarnations=self._registry.incarnations()))

    # --- reports and registry

    def _running(self) -> tuple[Role, ...]:
        return tuple(role for role, child in self._children.items() if child.is_alive and child.address)

    def _publish(self) -> None:
        if not self._registry_changed:
            return
        self._registry_changed = False
        if self._settings.is_root:
            self._roles = self._registry.as_roles()
            self._effects.append(SendRoles(roles=self._roles, to=self._running(), to_watcher=True))
        else:
            self._effects.append(SendSubtree(self._registry.as_subtree()))

    def _report(self, context: Happening, child: Child, *, pid: int | None = None, reason: str = "", in_s: float = -1.0) -> None:
        report = Report(
            supervisor=self._role,
            context=context,
            offender=child.spec.role,
            pid=child.pid if pid is None else pid,
            incarnation=child.incarnation,
            reason=reason,
            in_s=in_s,
        )
        self._effects.append(SendReport(report))
