"""Messages between supervisors, their children and the runner. They are few and small, and never on the path of a client's
message.

    supervisor -> child          Start, Roles, Ping, Drain, Stop
    child -> supervisor          Started or StartFailed, Pong, Drained
    supervisor -> parent         RoleSubtree (the running roles below it), Escalate (a vital child cannot be kept alive)
    supervisor -> runner         Report (one lifecycle event), Roles, Status (the answer to a StatusRequest)
    creator -> host process      HostActor, EndHosted
    host process -> creator      HostedEnded

A supervisor starts each child from a `ChildSpec`.
"""

from __future__ import annotations

from typing import Literal

import msgspec

from majula.findings import Finding
from majula.messages.base import Address, Message, Role

Strategy = Literal["one_for_one", "rest_for_one", "one_for_all"]
"""Who is restarted when one child dies: it alone; it and all started after it; all."""

Restart = Literal["permanent", "transient", "temporary"]
"""Whether a child that ended is started again: always; only when it ended abnormally; never."""

Happening = Literal[
    "child.started",
    "child.start_failed",
    "child.died",
    "child.hung",
    "child.restarting",
    "child.quarantined",
    "child.escalated",
    "child.drained",
    "child.stopped",
    "child.killed",
]
"""The lifecycle events, under the names that logs use."""

RoleState = Literal["starting", "running", "waiting", "quarantined", "stopping", "stopped"]
"""The state of a supervised role.

`waiting`: it died and its restart is due later, or it waits for a sibling that starts before it.
"""

Figure = int | float | str
"""One value of an actor's statistics."""


SHUTDOWN_S = 5.0
"""The usual time limit for stopping a child."""


class ChildSpec(msgspec.Struct, frozen=True):
    """How one child is started, watched and ended. Checked by `majula.supervision.spec.validate`.

    Args:
        role: what it is to the others, `router` or `gateway:18080`; unique in the node.
        actor: dotted path of its class, a MajulaActor: `majula.actors.router.RouterActor`.
        config: its typed configuration, the msgpack of the class's `config_type`.
        isolation: `process` (a process of its own) or `host:NAME` (a mailbox in the host process of that name).
        restart: whether it is started again when it ends.
        vital: its supervisor gives up (escalates) when this child spends its restart budget; otherwise the child is quarantined.
        vital_group: members of one group are vital together: the last one that runs escalates, the others are quarantined.
        shutdown_s: seconds between Stop and the kill; 0 kills at once.
        start_s: seconds from Start within which it must be Started; later it counts as hung.
        sockets: names of the listening sockets that the runner holds for it.
        version: a spec of another version under the same role is another child: the one that runs is stopped, then this started.
    """

    role: Role
    actor: str
    config: bytes = b"\x80"
    isolation: str = "process"
    restart: Restart = "permanent"
    vital: bool = False
    vital_group: str = ""
    shutdown_s: float = SHUTDOWN_S
    start_s: float = 10.0
    sockets: tuple[str, ...] = ()
    version: str = ""


class Children(msgspec.Struct, frozen=True):
    """The settings of a supervisor that runs: from now on these are its children of the kinds that come and go. What it has of
    those kinds and is not among them is stopped, what is new is started.

    Args:
        children: the children of the kinds that come and go.
        versions: the versions of other children; one that has another version is started anew, with its newest settings.
    """

    children: tuple[ChildSpec, ...]
    versions: dict[Role, str] = {}


class RoleEntry(msgspec.Struct, frozen=True, array_like=True):
    """Where a role runs.

    Args:
        address: the actor's address.
        incarnation: grows with each start of this role since the node started, not always by one.
        pid: the pid of its process; 0: not known yet.
    """

    address: Address
    incarnation: int
    pid: int


# --- supervisor -> child


class Start(Message, frozen=True, array_like=True, tag="supervision.Start"):
    """The first message to a child: be this role, with this configuration. Answered by Started or StartFailed."""

    role: Role
    node_id: str
    incarnation: int
    config: bytes


class Roles(Message, frozen=True, array_like=True, tag="supervision.Roles"):
    """The complete role registry. A role that is not in it is away. The root supervisor makes it, and each supervisor passes
    it down.

    Args:
        version: grows by one with each change. A registry whose version is not higher than the one held is ignored.
        entries: every running role.
    """

    version: int
    entries: dict[Role, RoleEntry]


class Ping(Message, frozen=True, array_like=True, tag="supervision.Ping"):
    """Is the event loop running? The actor answers at once."""

    sequence: int


class Drain(Message, frozen=True, array_like=True, tag="supervision.Drain"):
    """Accept no new work, and finish what is in flight within `deadline_s` seconds. The answer is Drained."""

    deadline_s: float
    only_quiesces: bool = False
    """Whether only work from outside the mesh is meant; another Drain follows."""


class Stop(Message, frozen=True, array_like=True, tag="supervision.Stop"):
    """End now: run `on_stop`, then exit with status 0. After `shutdown_s` the process is killed.

    Args:
        awaits_start: let a start that is under way finish, and handle the messages that wait for it first. This is the typed
            form of Thespian's `ActorExitRequest`. A supervisor cancels the start instead.
    """

    awaits_start: bool = False


# --- child -> supervisor


class Started(Message, frozen=True, array_like=True, tag="supervision.Started"):
    """`on_start` has returned: the role is ready.

    Args:
        incarnation: the one of the Start that this answers.
        pid: the process that the actor lives in.
        statistics, findings: the same fields as in Pong, so that a role is never shown as running without them.
    """

    incarnation: int
    pid: int
    statistics: dict[str, Figure] = msgspec.field(default_factory=dict)
    findings: tuple[Finding, ...] = ()


class StartFailed(Message, frozen=True, array_like=True, tag="supervision.StartFailed"):
    """`on_start` raised; the actor ends. `reason` is one line, `OSError: address in use`."""

    incarnation: int
    reason: str


class Pong(Message, frozen=True, array_like=True, tag="supervision.Pong"):
    """The answer to Ping, with what `status` shows.

    Args:
        sequence: the number of the Ping; 0: there was none, but the findings have changed.
        statistics, findings: what the actor's methods of these names return.
        queues: bytes waiting in its outboxes, by the target's address; the 16 fullest.
    """

    sequence: int
    statistics: dict[str, Figure] = msgspec.field(default_factory=dict)
    queues: dict[Address, int] = msgspec.field(default_factory=dict)
    findings: tuple[Finding, ...] = ()


class Drained(Message, frozen=True, array_like=True, tag="supervision.Drained"):
    """Nothing is in flight any more, or the deadline has passed."""


# --- supervisor -> parent, runner


class RoleSubtree(Message, frozen=True, array_like=True, tag="supervision.RoleSlice"):
    """All running roles below this supervisor. Replaces its last message. Sent to its parent at each change.

    Args:
        entries: the running roles, as in Roles.
        incarnations: the highest incarnation of every role below it, running or not, so that later starts get higher ones.
    """

    entries: dict[Role, RoleEntry]
    incarnations: dict[Role, int]


class Escalate(Message, frozen=True, array_like=True, tag="supervision.Escalate"):
    """This supervisor gives up, because a vital child cannot be kept alive. If the supervisor is vital to its parent, the
    parent escalates too.

    Args:
        offender: the role that has used up its restart budget.
        reason: the cause of its last death.
    """

    offender: Role
    reason: str


class Report(Message, frozen=True, array_like=True, tag="supervision.Report"):
    """One lifecycle event of one child, always with the same fields; the runner logs it.

    Args:
        supervisor: the role of who says it.
        context: what happened.
        offender: the child's role.
        pid: the pid of the child, 0 where it has none.
        incarnation: the incarnation of the child.
        reason: why, in words; empty where there is nothing to say.
        in_s: seconds until the restart that follows; 0 is at once, negative means none is planned.
    """

    supervisor: Role
    context: Happening
    offender: Role
    pid: int
    incarnation: int
    reason: str = ""
    in_s: float = -1.0


class StatusRequest(Message, frozen=True, array_like=True, tag="supervision.StatusRequest"):
    """Asks one supervisor for the Status of its own children. `number` comes back in the answer."""

    number: int


class Death(msgspec.Struct, frozen=True, array_like=True):
    """One past end of a child: how many seconds ago, why, and which incarnation."""

    ago_s: float
    reason: str
    incarnation: int


class ChildStatus(msgspec.Struct, frozen=True):
    """One child as its supervisor sees it.

    Args:
        pid, address: 0 and empty while it does not run.
        restarts: how often it was started again in this supervisor's life.
        deaths: the last 8, newest first.
        retry_in_s: seconds until the next start is tried; negative where none is planned.
        up_s: seconds since it was ready; negative where it does not run.
        silent_s: seconds since its last sign of life.
        statistics, queues, findings: the contents of its last Pong.
        planned_restarts, planned_stops: how many of the restarts a changed setting has caused, and the last 8 of these ends.
        is_changing: it stops or starts because a setting has changed.
    """

    role: Role
    state: RoleState
    pid: int
    address: Address
    incarnation: int
    restarts: int
    deaths: tuple[Death, ...]
    retry_in_s: float
    up_s: float
    silent_s: float
    statistics: dict[str, Figure] = msgspec.field(default_factory=dict)
    queues: dict[Address, int] = msgspec.field(default_factory=dict)
    findings: tuple[Finding, ...] = ()
    planned_restarts: int = 0
    planned_stops: tuple[Death, ...] = ()
    is_changing: bool = False


class Status(Message, frozen=True, array_like=True, tag="supervision.Status"):
    """The answer to StatusRequest: the supervisor's children in start order."""

    number: int
    supervisor: Role
    pid: int
    children: tuple[ChildStatus, ...]


class HostActor(Message, frozen=True, array_like=True, tag="actorsystem.HostActor"):
    """Create an actor in this host process. Its Start follows, addressed to it.

    Args:
        local_id: the part of its address after `#`; chosen by the creator, and never used twice in one host.
        actor: dotted path of its class.
    """

    local_id: int
    actor: str


class EndHosted(Message, frozen=True, array_like=True, tag="actorsystem.EndHosted"):
    """End this actor now, without `on_stop`: the equivalent of SIGKILL for a process."""

    local_id: int


class HostedEnded(Message, frozen=True, array_like=True, tag="actorsystem.HostedEnded"):
    """This actor has ended. `reason`: in words, as for a process. `ends_host`: the process ends because of it."""

    local_id: int
    reason: str
    ends_host: bool = False
