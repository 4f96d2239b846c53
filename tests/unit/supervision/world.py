"""Fake children around one SupervisorCore: effects are carried out at once, the clock jumps from deadline to deadline."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from majula.hangs import Activity
from majula.messages.base import Role
from majula.messages.supervision import ChildSpec, ChildStatus, Escalate, Report, Roles, RoleSubtree, Strategy
from majula.supervision import SupervisorCore, SupervisorSettings
from majula.supervision.budget import BudgetLimits
from majula.supervision.drain import DrainStage
from majula.supervision.events import (
    AllDrained,
    AllStopped,
    ChildAnswered,
    ChildCreated,
    ChildDrained,
    ChildExited,
    ChildReady,
    Create,
    DrainChild,
    Effect,
    Event,
    Kill,
    PingChild,
    SendEscalation,
    SendReport,
    SendRoles,
    SendSubtree,
    StopChild,
    SupervisorStarted,
    TimerFired,
)
from tests.clocks import Progress


def spec(role: Role, **fields: object) -> ChildSpec:
    return ChildSpec(role=role, actor="majula.actors.probe.Probe", **fields)  # type: ignore[arg-type] # fields by name


class World:
    """A supervisor with children that behave well, unless a test adds their role to one of these sets.

    Attributes:
        frozen: they answer no ping.
        broken: they fail to start.
        stubborn: they ignore Stop.
        unkillable: their process outlasts a kill.
        busy: they never finish a drain.
        slow: they get ready only by `ready`.
        unborn: their creation is not reported, so they have no address.
    """

    def __init__(
        self,
        children: Sequence[ChildSpec],
        *,
        strategy: Strategy = "one_for_one",
        is_root: bool = True,
        incarnations: dict[Role, int] | None = None,
        budget: BudgetLimits | None = None,
        varying: tuple[str, ...] = (),
        drain_stages: tuple[DrainStage, ...] = (),
    ) -> None:
        self.now = 100.0
        settings = SupervisorSettings(
            children=tuple(children),
            strategy=strategy,
            is_root=is_root,
            incarnations=incarnations or {},
            budget=budget or BudgetLimits(),
            varying=varying,
            drain_stages=drain_stages,
            optional_host="host:optional",
        )
        self.core = SupervisorCore(role="supervisor:root", settings=settings, may_create=lambda _: not self.is_importing)
        self.is_importing = False
        self.activity: Callable[[], Activity] = Activity
        self.living: dict[Role, int] = {}
        self.frozen: set[Role] = set()
        self.broken: set[Role] = set()
        self.stubborn: set[Role] = set()
        self.unkillable: set[Role] = set()
        self.busy: set[Role] = set()
        self.slow: set[Role] = set()
        self.unborn: set[Role] = set()
        self.effects: list[Effect] = []
        self.log: list[str] = []
        self.reports: list[Report] = []
        self.roles = Roles(version=0, entries={})
        self.subtrees: list[RoleSubtree] = []
        self.escalations: list[Escalate] = []
        self.created_at: dict[Role, list[float]] = {}
        self.isolations: dict[Role, str] = {}
        self.is_stopped = self.is_drained = False
        self._inbox: list[Event] = []

    def begin(self) -> World:
        self.feed(SupervisorStarted())
        return self

    def feed(self, event: Event) -> list[Effect]:
        """Pass an event to the core, and then the children's reactions. Returns the effects of all of them."""
        earlier = len(self.effects)
        self._inbox.append(event)
        progress = Progress()
        while self._inbox:
            progress.check(self.now)
            for effect in self.core.handle(self._inbox.pop(0), self.now):
                self.effects.append(effect)
                self._carry_out(effect)
        return self.effects[earlier:]

    def die(self, role: Role, reason: str = "killed by SIGKILL", *, normal: bool = False) -> None:
        incarnation = self.living.pop(role)
        self.log.append(f"{role} died")
        self.feed(ChildExited(role=role, incarnation=incarnation, reason=reason, normal=normal))

    def ready(self, role: Role) -> None:
        self.feed(ChildReady(role=role, incarnation=self.living[role], pid=1000 + self.living[role]))

    def run_for(self, seconds: float, *, until: Callable[[], bool] = lambda: False) -> None:
        """Fires each timer exactly at its deadline, and asserts that the deadline then moved."""
        end = self.now + seconds
        progress = Progress()
        while (deadline := self.core.next_deadline()) <= end and not until():
            assert deadline >= self.now, f"deadline {deadline} lies before now {self.now}"
            self.now = progress.check(deadline)
            self.feed(TimerFired({pid: self.activity() for pid in self.core.awaited_pids()}))
            assert self.core.next_deadline() > self.now, "the timer spins"
        if not until():
            self.now = end

    def status(self, role: Role) -> ChildStatus:
        return next(child for child in self.core.status(0, 1, self.now).children if child.role == role)

    def state(self, role: Role) -> str:
        return self.status(role).state

    def said(self, role: Role) -> list[str]:
        return [report.context for report in self.reports if report.offender == role]

    def _carry_out(self, effect: object) -> None:
        match effect:
            case Create(spec=child, incarnation=incarnation):
                role = child.role
                assert role not in self.living, f"two lives of {role}"
                self.created_at.setdefault(role, []).append(self.now)
                self.isolations[role] = child.isolation
                self.log.append(f"{role} start")
                if role in self.broken:
                    self._inbox.append(ChildExited(role=role, incarnation=incarnation, reason="OSError: no luck"))
                    return
                self.living[role] = incarnation
                if role in self.unborn:
                    return
                self._inbox.append(ChildCreated(role=role, incarnation=incarnation, address=f"a{incarnation}", pid=1))
                if role not in self.slow:
                    self._inbox.append(ChildReady(role=role, incarnation=incarnation, pid=1000 + incarnation))
            case Kill(role=role):
                self.log.append(f"{role} kill")
                if role not in self.unkillable and role in self.living:
                    self._inbox.append(ChildExited(role=role, incarnation=self.living.pop(role), reason="killed by SIGKILL"))
            case StopChild(role=role):
                self.log.append(f"{role} stop")
                if role not in self.stubborn and role in self.living:
                    self._inbox.append(
                        ChildExited(role=role, incarnation=self.living.pop(role), reason="exit status 0", normal=True)
                    )
            case PingChild(role=role):
                if role not in self.frozen:
                    self._inbox.append(ChildAnswered(role=role, statistics={"n": 1}, queues={}))
            case DrainChild(role=role):
                if role not in self.busy:
                    self._inbox.append(ChildDrained(role=role))
            case SendReport(report=report):
                self.reports.append(report)
            case SendRoles(roles=roles):
                self.roles = roles
            case SendSubtree(part=part):
                self.subtrees.append(part)
            case SendEscalation(escalate=escalate):
                self.escalations.append(escalate)
            case AllDrained():
                self.is_drained = True
            case AllStopped():
                self.is_stopped = True
