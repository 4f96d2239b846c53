"""The state of every role of the node, as its supervisor reports it, and the load of the node that follows.

`status.show`, `/metrics` and the control socket all use `role_line`, so that they cannot contradict each other.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import get_args

from majula import roles
from majula.findings import Finding, Level, joined
from majula.messages.base import Address, Role
from majula.messages.routing import Busy
from majula.messages.supervision import ChildStatus, Death, Status
from majula.messages.telemetry import TreeEnd
from majula.telemetry.operations import Ending, RoleLine

# A gateway whose timer is 100 ms late is as busy as one that uses a whole processor.
_FULL_LAG_MS = 100.0
# Lag counts if so many measurements in a row show it. A single late turn is no load.
_LAGS = 3
# A gateway that uses less than this share of a processor, and lags by less than this, only waits for its turn on a small machine.
# That varies each second, and every change of the load is reported to all nodes.
_IDLE_SHARE = 0.1
_IDLE_LAG_MS = 50.0


def insecure_paths(lines: Iterable[RoleLine]) -> tuple[str, ...]:
    """The sentence for `insecure` in a status, if the node has mapped paths."""
    return tuple(
        f"mapped paths ({count}): their pages can use the API of the gateways with auth: none; prefer `majula proxies set`"
        for line in lines
        if (count := line.statistics.get("mapped_paths"))
    )


def role_line(child: ChildStatus, *, supervisor: Role, names: Mapping[Address, Role], is_fresh: bool) -> RoleLine:
    """The status line of one role.

    Args:
        supervisor: the role's supervisor.
        names: the role at each address, to name the queues.
        is_fresh: False: the supervisor does not respond, and this is its last report.
    """
    return RoleLine(
        role=child.role,
        state=child.state,
        pid=child.pid,
        restarts=child.restarts,
        last_exit=child.deaths[0].reason if child.deaths else "",
        statistics=child.statistics and child.statistics | _as_figures(child.findings),
        supervisor=supervisor,
        is_fresh=is_fresh,
        address=child.address,
        incarnation=child.incarnation,
        up_s=child.up_s,
        silent_s=child.silent_s,
        retry_in_s=child.retry_in_s,
        deaths=_endings(child.deaths),
        queues={names.get(address, address): size for address, size in child.queues.items()},
        findings=child.findings,
        planned_restarts=child.planned_restarts,
        planned_stops=_endings(child.planned_stops),
        is_changing=child.is_changing,
    )


def _endings(ends: Iterable[Death]) -> tuple[Ending, ...]:
    return tuple(Ending(round(end.ago_s, 3), end.reason, end.incarnation) for end in ends)


def aged(tree_ends: Iterable[TreeEnd], now: float) -> tuple[Death, ...]:
    """The ends of former trees as deaths of the root supervisor."""
    return tuple(Death(now - end.at, end.reason, end.tree) for end in tree_ends)


def _as_figures(found: Sequence[Finding]) -> dict[str, str]:
    """The texts of a role's findings by level, as programs and consoles of version 0.2 read them."""
    return {level: joined([one.text for one in found if one.level == level]) for level in get_args(Level)}


class RoleStates:
    """The last report of each supervisor.

    Args:
        fresh_s: age from which a report counts as outdated.
    """

    def __init__(self, *, fresh_s: float) -> None:
        self._fresh_s = fresh_s
        self._reports: dict[Role, tuple[Status, float]] = {}

    def update(self, status: Status, now: float) -> None:
        """A supervisor has reported."""
        self._reports[status.supervisor] = (status, now)

    def woke(self, now: float) -> None:
        """The machine has slept, and no supervisor could report meanwhile."""
        self._reports = {role: (status, now) for role, (status, _) in self._reports.items()}

    def keep(self, supervisors: set[Role]) -> None:
        """Forget all other supervisors: the whole tree has restarted without them."""
        for role in self._reports.keys() - supervisors:
            del self._reports[role]

    def has_all(self, running: Iterable[Role], number: int) -> bool:
        """Whether each supervisor among these roles has answered the request with this number, or a later one."""
        supervisors = (role for role in running if role.startswith(roles.SUPERVISORS))
        return all(role in self._reports and self._reports[role][0].number >= number for role in supervisors)

    def lines(
        self, names: Mapping[Address, Role], now: float, *, trees: int = 1, root_deaths: Sequence[Death] = ()
    ) -> tuple[RoleLine, ...]:
        """Every role, grouped by supervisor; first the root, which the runner supervises.

        Args:
            trees: how often the tree of actors was started; the root's restarts follow from it.
            root_deaths: why the former trees have ended, newest first.
        """
        lines: list[RoleLine] = []
        for supervisor, (status, at) in sorted(
            self._reports.items(), key=lambda item: (item[0] != roles.ROOT_SUPERVISOR, item[0])
        ):
            is_fresh = now - at <= self._fresh_s
            if supervisor == roles.ROOT_SUPERVISOR:
                lines.append(
                    RoleLine(
                        role=roles.ROOT_SUPERVISOR,
                        state="running",
                        pid=status.pid,
                        restarts=trees - 1,
                        supervisor=roles.RUNNER,
                        is_fresh=is_fresh,
                        incarnation=trees,
                        last_exit=root_deaths[0].reason if root_deaths else "",
                        deaths=_endings(root_deaths),
                    )
                )
            lines += [role_line(child, supervisor=supervisor, names=names, is_fresh=is_fresh) for child in status.children]
        return tuple(lines)


class LoadMeter:
    """Measures the load of this node, by which other nodes distribute calls.

    Args:
        processors: how many processors this machine has.
    """

    def __init__(self, processors: int) -> None:
        self._processors = max(processors, 1)
        self._before: tuple[float, Mapping[Role, float]] | None = None
        self._lags_ms: deque[float] = deque(maxlen=_LAGS)

    def measure(self, lines: Sequence[RoleLine], cpu_s: Mapping[Role, float], *, clients: int, now: float) -> Busy | None:
        """The load since the last call; None: this is the first. cpu_s: processor seconds of each role's process."""
        before = self._before
        self._before = (now, cpu_s)
        if before is None or now <= before[0]:
            return None
        passed_s = now - before[0]
        used = {role: max(total - before[1].get(role, total), 0.0) / passed_s for role, total in cpu_s.items()}
        gateways = [line for line in lines if line.role.startswith(roles.GATEWAYS)]
        self._lags_ms.append(max((_number(line, "loop_lag_ms") for line in gateways), default=0.0))
        lag_ms = min(self._lags_ms)
        busiest = max((share for role, share in used.items() if role.startswith(roles.GATEWAYS)), default=0.0)
        is_idle = busiest < _IDLE_SHARE and lag_ms < _IDLE_LAG_MS
        processes = {line.role: line.pid for line in lines}
        by_process = {processes.get(role) or role: share for role, share in used.items()}  # roles may share one
        return Busy(
            # A gateway is one process with one loop, so one processor is its limit, however many the machine has.
            load=round(busiest if is_idle else max(busiest, lag_ms / _FULL_LAG_MS), 2),
            cpu=round(min(sum(by_process.values()) / self._processors, 1.0), 3),
            lag_ms=round(lag_ms, 1),
            queued_bytes=int(
                sum(_number(line, "private_waiting_bytes") + _number(line, "mesh_waiting_bytes") for line in gateways)
            ),
            calls=int(sum(_number(line, "calls") for line in gateways)),
            clients=clients,
        )


def _number(line: RoleLine, name: str) -> float:
    value = line.statistics.get(name, 0)
    return float(value) if isinstance(value, int | float) else 0.0
