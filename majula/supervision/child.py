"""The state of one child, as `SupervisorCore` knows it."""

from __future__ import annotations

from collections import deque
from math import inf

from majula.findings import Finding
from majula.hangs import Activity, HangTimeout
from majula.messages.base import Address
from majula.messages.supervision import ChildSpec, ChildStatus, Death, Figure, RoleState
from majula.supervision.budget import RestartBudget
from majula.supervision.spec import SupervisorSettings

# A child keeps failing if it fails so often within this time. That rate is far below the one that spends a restart budget, so
# it includes a child that fails each time it returns from quarantine.
_REPEATED_FAILURES = 3
_REPEATED_WITHIN_S = 600.0


class Child:
    """The state of one supervised role. It lasts over the restarts of the role."""

    def __init__(self, spec: ChildSpec, settings: SupervisorSettings) -> None:
        self.spec = spec
        self.state: RoleState = "waiting"
        self.timer_at = inf  # The deadline of the present state.
        self.is_due = True  # The child is waiting or quarantined, and its delay is over.
        self.is_settled = False  # The child has been ready, quarantined or stopped, and delays no first start of others.
        self.is_changing = False  # The child stops or starts because a setting has changed.
        self.is_leaving = False  # The child is removed when it has ended.

        # The present incarnation.
        self.incarnation = 0
        self.address: Address = ""
        self.pid = 0
        self.ready_at = 0.0
        self.kill_reason = ""  # The reason why the supervisor has killed the child, if it has.
        self.start_wait = HangTimeout(spec.start_s, settings.pings.interval_s)

        # The pings, and the content of the last answer.
        self.ping_wait = settings.pings.hang_timeout()
        self.owes_answer = False
        self.heard_at = 0.0
        self.statistics: dict[str, Figure] = {}
        self.queues: dict[Address, int] = {}
        self.findings: tuple[Finding, ...] = ()

        # The earlier incarnations. A death and a planned stop each have a time, a reason and an incarnation.
        self.budget = RestartBudget(settings.budget)
        self.restarts = 0
        self.planned_restarts = 0
        self.deaths: deque[tuple[float, str, int]] = deque(maxlen=8)
        self.planned_stops: deque[tuple[float, str, int]] = deque(maxlen=8)
        self.failed_at: deque[float] = deque(maxlen=_REPEATED_FAILURES)  # Deaths that no sibling is known to have caused.

    @property
    def is_alive(self) -> bool:
        """Whether the supervisor expects a `ChildExited` of the child."""
        return self.state in ("starting", "running", "stopping")

    @property
    def is_active(self) -> bool:
        """Whether the child is alive, and was not told to stop."""
        return self.state in ("starting", "running")

    @property
    def is_pinged(self) -> bool:
        # Pings find a child that freezes during its start. `start_s` is for one that answers them and never gets ready.
        return self.is_active and bool(self.address)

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
        self.is_due = False
        self.timer_at = now + self.spec.start_s
        self.kill_reason = ""
        self.start_wait.reset()
        self.ping_wait.reset()
        self.owes_answer = False

    def extend_start(self, activity: Activity | None) -> None:
        """Count one interval of the start, and move its deadline by the time that is excused."""
        before_s = self.start_wait.excused_s
        self.start_wait.miss(activity)
        self.timer_at += self.start_wait.excused_s - before_s

    def set_ready(self, pid: int, now: float) -> None:
        """Record that the child's `on_start` has returned."""
        self.state = "running"
        self.timer_at = inf
        self.is_settled = True
        self.is_changing = False
        self.pid = pid or self.pid
        self.ready_at = now
        self.heard_at = now
        self.ping_wait.reset()
        self.owes_answer = False

    def set_ended(self) -> None:
        """Record that the child's process is gone. The supervisor then chooses the next state."""
        self.address = ""
        self.pid = 0
        self.kill_reason = ""
        self.statistics = {}
        self.queues = {}
        self.findings = ()

    def set_due(self) -> None:
        """Let the child start without a delay, as soon as its siblings allow it."""
        self.state = "waiting"
        self.timer_at = inf
        self.is_due = True

    def set_stopped(self) -> None:
        """Record that no restart is planned."""
        self.state = "stopped"
        self.timer_at = inf
        self.is_due = False
        self.is_settled = True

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
            # A process that waits for a disk may outlast its kill. A change does not excuse that.
            is_changing=self.is_changing and not self.kill_reason,
        )
