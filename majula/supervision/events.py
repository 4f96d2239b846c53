"""The events and effects of `SupervisorCore`."""

from __future__ import annotations

from msgspec import Struct

from majula.findings import Finding
from majula.hangs import Activity
from majula.messages.base import Address, Role
from majula.messages.supervision import ChildSpec, Escalate, Figure, Report, Roles, RoleSubtree


class SupervisorStarted(Struct, frozen=True):
    """Event: the supervisor has started, and starts its children."""


class CodeLoaded(Struct, frozen=True):
    """Event: an import has ended, so the children that `may_create` has held back may start."""


class ChildCreated(Struct, frozen=True):
    """Event: the child was created, but is not ready."""

    role: Role
    incarnation: int
    address: Address
    pid: int


class ChildReady(Struct, frozen=True):
    """Event: the child is ready."""

    role: Role
    incarnation: int
    pid: int


class ChildExited(Struct, frozen=True):
    """Event: the child has ended, or could not be created."""

    role: Role
    incarnation: int
    reason: str
    normal: bool = False
    """Whether the child stopped with status 0."""
    is_bystander: bool = False
    """The crash of a sibling has ended the host of both."""


class ChildAnswered(Struct, frozen=True):
    """Event: the child answered a ping."""

    role: Role
    statistics: dict[str, Figure]
    queues: dict[Address, int]
    findings: tuple[Finding, ...] = ()


class ChildDrained(Struct, frozen=True):
    """Event: the child has finished its work in flight."""

    role: Role


class SubtreeReceived(Struct, frozen=True):
    """Event: a child supervisor reports the roles below it."""

    role: Role
    part: RoleSubtree


class ChildEscalated(Struct, frozen=True):
    """Event: a child supervisor gives up."""

    role: Role
    escalate: Escalate


class SettingsReceived(Struct, frozen=True):
    """Event: the configuration of a role has changed. For this supervisor itself, `config` has the `Children` of varying
    kinds."""

    role: Role
    config: bytes


class RolesReceived(Struct, frozen=True):
    """Event: the parent sent a new version of the registry."""

    roles: Roles


class DrainRequested(Struct, frozen=True):
    """Event: finish the work in flight within this time."""

    deadline_s: float


class StopRequested(Struct, frozen=True):
    """Event: stop all children in reverse order, then the supervisor."""


class TimerFired(Struct, frozen=True):
    """Event: the deadline is reached. An early or repeated one has no effect."""

    activities: dict[int, Activity] = {}
    """The activity of each process of `SupervisorCore.awaited_pids`."""


Event = (
    SupervisorStarted
    | CodeLoaded
    | ChildCreated
    | ChildReady
    | ChildExited
    | ChildAnswered
    | ChildDrained
    | SubtreeReceived
    | ChildEscalated
    | RolesReceived
    | SettingsReceived
    | DrainRequested
    | StopRequested
    | TimerFired
)


class Create(Struct, frozen=True):
    """Effect: create this child. ChildCreated and ChildReady follow, or ChildExited."""

    spec: ChildSpec
    incarnation: int
    incarnations: dict[Role, int]
    """The highest known incarnation of each role, if the child is a supervisor."""


class Kill(Struct, frozen=True):
    """Effect: kill the child. ChildExited follows."""

    role: Role


class PingChild(Struct, frozen=True):
    """Effect: send a Ping."""

    role: Role
    sequence: int


class StopChild(Struct, frozen=True):
    """Effect: send a Stop."""

    role: Role


class DrainChild(Struct, frozen=True):
    """Effect: send a Drain to a child, or to another role of the registry."""

    role: Role
    deadline_s: float
    only_quiesces: bool = False


class SendSettings(Struct, frozen=True):
    """Effect: forward the new settings to the child, because their sender may not know its address yet."""

    role: Role


class SendRoles(Struct, frozen=True):
    """Effect: send the registry to these children, and to the watcher if `to_watcher`."""

    roles: Roles
    to: tuple[Role, ...]
    to_watcher: bool = False


class SendSubtree(Struct, frozen=True):
    """Effect: send the parent the roles below this supervisor."""

    part: RoleSubtree


class SendReport(Struct, frozen=True):
    """Effect: send the watcher a report about a child."""

    report: Report


class SendEscalation(Struct, frozen=True):
    """Effect: report to the parent (for the root, to the watcher) that a vital child has spent its budget."""

    escalate: Escalate


class AllDrained(Struct, frozen=True):
    """Effect: the drain has ended; answer the request."""


class AllStopped(Struct, frozen=True):
    """Effect: all children have ended, so the supervisor ends."""


Effect = (
    Create
    | Kill
    | PingChild
    | StopChild
    | DrainChild
    | SendSettings
    | SendRoles
    | SendSubtree
    | SendReport
    | SendEscalation
    | AllDrained
    | AllStopped
)
