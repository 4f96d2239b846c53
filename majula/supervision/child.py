"""One child: its state, as `SupervisorCore` knows it."""

from __future__ import annotations

from collections import deque
from math import inf

from majula.findings import Finding
from majula.hangs import Activity, Patience
from majula.messages.base import Address
from majula.messages.supervision import ChildSpec, ChildStatus, Death, Figure, RoleState
from majula.supervision.budget import RestartBudget
from majula.supervision.spec import PingSettings

# Much slower than what spends a restart budget, so that a child which fails each time it returns from quarantine counts too.
_REPEATED_FAILURES = 3
_REPEATED_WITHIN_S = 600.0


class Child:
    """One child."""

    def __init__(self, spec: ChildSpec, position: int, budget: RestartBudget, pings: PingSettings) -> None:
        self.spec = spec
        self.position = position
        self.budget = budget
        self.state: RoleState = "waiting"
        self.is_due = True  # waiting or quarantined, and may start now
        self.timer_at = inf  # the deadline of its present state
        self.incarnation = 0
        self.address: Address = ""
        self.pid = 0
        self.restarts = 0
        self.deaths: deque[tuple[float, str, int]] = deque(maxlen=8)
        self.planned_restarts = 0
        self.planned_stops: deque[tuple[float, str, int]] = deque(maxlen=8)
        self.is_changing = False  # it stops or starts because a setting has changed
        self.failed_at: deque[float] = deque(maxlen=_REPEATED_FAILURES)  # deaths that no sibling is known to have caused
        self.settled = False  # it was ready once, or is in quarantine: the next children may start
        self.ready_at = 0.0
        self.heard_at = 0.0
        self.ping_patience = pings.patience()
        self.start_patience = Patience(spec.start_s, pings.interval_s)
        self.asked = False  # a ping is unanswered
        self.verdict = ""  # reason for killing it; its exit would only show "killed by SIGKILL"
        self.is_leaving = False  # to be removed when it has ended
        self.statistics: dict[str, Figure] = {}
        self.queues: dict[Address, int] = {}
        self.findings: tuple[Finding, ...] = ()

    @property
    def is_alive(self) -> bool:
        return self.state in ("starting", "running", "stopping")

    @property
    def is_pinged(self) -> bool:
        # Also during its start: `start_s` is for a child that answers pings and never gets ready.
        return self.state in ("starting", "running") and bool(self.address)

    def keeps_failing(self, now: float) -> bool:
        return len(self.failed_at) == _REPEATED_FAILURES and now - self.failed_at[0] < _REPEATED_WITHIN_S

    def start(self, incarnation: int, now: float) -> None:
        """Record that the child's process is being created."""
        if self.incarnation:
            self.restarts += 1
            if self.is_changing:
                self.planned_restarts += 1
        self.incarnation = incarnation
        self.state = "starting"
        self.timer_at = now + self.spec.start_s
        self.verdict = ""
        self.start_patience.reset()
        self.ping_patience.reset()
        self.asked = False

    def extend_start(self, activity: Activity | None) -> None:
        """Count one interval of the start, and move its deadline by the time that is excused."""
        before_s = self.start_patience.excused_s
        self.start_patience.miss(activity)
        self.timer_at += self.start_patience.excused_s - before_s

    def set_ready(self, pid: int, now: float) -> None:
        """Record that the child's `on_start` has returned."""
        self.state = "running"
        self.timer_at = inf
        self.settled = True
        self.is_changing = False
        self.pid = pid or self.pid
        self.ready_at = self.heard_at = now
        self.ping_patience.reset()
        self.asked = False

    def set_ended(self) -> None:
        """Record that the child's process is gone; the supervisor sets the next state."""
        self.address = ""
        self.pid = 0
        self.verdict = ""
        self.statistics = {}
        self.queues = {}
        self.findings = ()
        self.timer_at = inf

    def status(self, now: float) -> ChildStatus:
        """The child's entry in `majula status`."""
        is_running = self.state == "running"
        is_timed = self.state in ("waiting", "quarantined") and self.timer_at < inf
        return ChildStatus(
            role=self.spec.role,
            state=self.state,
            pid=self.pid,
            address=self.address,
            incarnation=self.incarnation,
            restarts=self.restarts,
            deaths=tuple(Death(ago_s=now - at, reason=reason, incarnation=number) for at, reason, number in self.deaths),
            retry_in_s=max(0.0, self.timer_at - now) if is_timed else -1.0,
            up_s=now - self.ready_at if is_running else -1.0,
            silent_s=now - self.heard_at if is_running else -1.0,
            statistics=self.statistics,
            queues=self.queues,
            findings=self.findings,
            planned_restarts=self.planned_restarts,
            planned_stops=tuple(Death(now - at, reason, number) for at, reason, number in self.planned_stops),
            is_changing=self.is_changing and not self.verdict,  # a process that waits for a disk may outlast its kill
        )
