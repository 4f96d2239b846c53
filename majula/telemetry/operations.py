"""The operations that show and change the state of a node."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any, Literal

import msgspec

from majula import roles
from majula.findings import Finding
from majula.operations import ListLimit, ListOffset, Operation, PatternText, Seconds

Level = Literal["debug", "info", "warning", "error"]


class StatusRequest(msgspec.Struct, frozen=True):
    """A request for `status.show`. It has no parameters."""


class Ending(msgspec.Struct, frozen=True):
    """One past end of a role. It says how many seconds ago the role ended, why, and which of its starts that was."""

    ago_s: float
    reason: str
    incarnation: int


class RoleLine(msgspec.Struct, frozen=True):
    """One role, as its supervisor sees it.

    state: One of `starting`, `running`, `waiting`, `quarantined`, `stopping` and `stopped`.
    last_exit: The reason why the role last ended.
    statistics: The figures that the role reports.
    is_fresh: Whether this line is current. It is false if the role's supervisor does not respond.
    up_s: The seconds for which the role has been running. It is negative if the role does not run.
    retry_in_s: The seconds until its restart. It is negative if no restart is planned.
    deaths: Its last 8 deaths, the newest first.
    queues: The bytes that wait for each other role.
    findings: The findings that the role itself reports.
    planned_restarts: The number of `restarts` that a changed setting has caused. They are not faults.
    planned_stops: The last 8 stops for a changed setting, the newest first.
    is_changing: Whether the role is stopping or starting because a setting has changed.
    """

    role: str
    state: str
    pid: int
    restarts: int
    last_exit: str = ""
    statistics: dict[str, int | float | str] = {}
    supervisor: str = ""
    is_fresh: bool = True
    address: str = ""
    incarnation: int = 0
    up_s: float = -1.0
    silent_s: float = -1.0
    retry_in_s: float = -1.0
    deaths: tuple[Ending, ...] = ()
    queues: dict[str, int] = {}
    findings: tuple[Finding, ...] = ()
    planned_restarts: int = 0
    planned_stops: tuple[Ending, ...] = ()
    is_changing: bool = False


class SlowClient(msgspec.Struct, frozen=True):
    """A client that does not read fast enough, with the bytes that wait for it and the number of dropped messages."""

    client: str
    gateway: str
    waiting_bytes: int
    dropped_messages: int


class SlowPeer(msgspec.Struct, frozen=True):
    """A linked node that does not read fast enough, with the channel, the bytes that wait for it and the number of dropped
    frames."""

    peer: str
    channel: str
    waiting_bytes: int
    dropped_frames: int


class StatusAnswer(msgspec.Struct, frozen=True):
    """The state of a node, its roles and its problems.

    state: One of `starting`, `serving`, `degraded`, `recovering`, `draining` and `stopping`. It is `degraded` while a role is in
        quarantine.
    insecure: The listeners that lack a protection that they could have.
    slow_clients: The clients that do not read fast enough, at most 64.
    slow_peers: The linked nodes that do not read fast enough, at most 64.
    peers: The nodes that have a link to this one.
    findings: Everything that is wrong, the most severe first.
    problem: The problems among the findings, as one text. The node may have problems while it is `serving`. The text is empty if
        the node is healthy.
    warnings: The other findings, as texts.
    """

    node: str
    version: str
    state: str
    uptime_s: float
    roles: tuple[RoleLine, ...]
    insecure: tuple[str, ...] = ()
    slow_clients: tuple[SlowClient, ...] = ()
    peers: tuple[str, ...] = ()
    slow_peers: tuple[SlowPeer, ...] = ()
    problem: str = ""
    warnings: tuple[str, ...] = ()
    findings: tuple[Finding, ...] = ()


class InfoRequest(msgspec.Struct, frozen=True):
    """A request for `node.info`. It has no parameters."""


class InfoAnswer(msgspec.Struct, frozen=True):
    """The version, protocol, transports and limits of a node, which a client needs to know."""

    node: str
    version: str
    protocol: int
    gateway: str
    surfaces: tuple[str, ...]
    limits: dict[str, int | float]


class EventsRequest(msgspec.Struct, frozen=True):
    """A request for the last events, the newest last.

    name: The name of an event, such as `client.connected`, or a pattern such as `client.*`. By default, all events are listed.
    after: List the first events that have a higher number. By default, the newest events are listed.
    limit: The maximum number of events, up to 1,024.
    """

    name: PatternText = ""
    after: ListOffset = 0
    limit: ListLimit = 256


class EventLine(msgspec.Struct, frozen=True):
    """One event. It is also published on the topic `$SYS.<name>`."""

    number: int
    at: str
    name: str
    role: str
    fields: dict[str, Any] = {}


COMMAND_AGENT = "majula-cli/"
"""How the agent of a command begins."""


def is_about_command(name: str, fields: Mapping[str, object]) -> bool:
    """Whether the event says that a command has connected or left. Lists omit it: every command would add two."""
    return name in ("client.connected", "client.disconnected") and str(fields.get("agent")).startswith(COMMAND_AGENT)


class EventsAnswer(msgspec.Struct, frozen=True):
    events: tuple[EventLine, ...]


class FlightRequest(msgspec.Struct, frozen=True):
    """A request for the events and figures of the last minutes."""


class FlightAnswer(msgspec.Struct, frozen=True):
    """The events and figures of the last minutes.

    seconds: The number of seconds that they cover.
    file: The path of the written file on the node. The file has the mode 0600.
    """

    seconds: float
    events: tuple[EventLine, ...]
    file: str = ""


class MetricsRequest(msgspec.Struct, frozen=True):
    """A request for `metrics.show`. It has no parameters."""


class MetricsAnswer(msgspec.Struct, frozen=True):
    """The metrics of a node.

    text: The metrics in the Prometheus text format.
    """

    text: str


class LevelRequest(msgspec.Struct, frozen=True):
    """A request for the operation `log.level`.

    role: The role whose level is set. `*` stands for all roles.
    level: The lowest level that is logged.
    for_s: The seconds after which the former level returns. By default, the new level stays.
    """

    role: str
    level: Level
    for_s: Seconds = 0.0


class RoleRequest(msgspec.Struct, frozen=True):
    """A request for the operation `debug.stacks`, `debug.tasks` or `debug.queues`.

    role: The role to inspect.
    """

    role: str


class StacksAnswer(msgspec.Struct, frozen=True):
    """The present stack of each thread in the role's process."""

    role: str
    pid: int
    threads: tuple[str, ...]


class TaskLine(msgspec.Struct, frozen=True):
    name: str
    state: str
    where: str


class TasksAnswer(msgspec.Struct, frozen=True):
    """The tasks of a role, and where each waits.

    of: The total number of tasks.
    """

    role: str
    tasks: tuple[TaskLine, ...]
    of: int


class QueueLine(msgspec.Struct, frozen=True):
    """One bounded queue, with its target, its content and its limit."""

    name: str
    bytes: int
    messages: int
    limit_bytes: int


class QueuesAnswer(msgspec.Struct, frozen=True):
    """The bounded queues of a role."""

    role: str
    queues: tuple[QueueLine, ...]


class TapRequest(msgspec.Struct, frozen=True):
    """A request for the operation `debug.tap`.

    role: The role whose messages are shown.
    for_s: The seconds to listen, at most 60.
    limit: The maximum number of messages to show, up to 1,024.
    """

    role: str
    for_s: Annotated[float, msgspec.Meta(ge=0, le=60)] = 5.0
    limit: ListLimit = 256


class TapLine(msgspec.Struct, frozen=True):
    """One message between actors, without its payload."""

    at_s: float
    direction: str
    peer: str
    message: str
    bytes: int


class TapAnswer(msgspec.Struct, frozen=True):
    role: str
    lines: tuple[TapLine, ...]
    skipped: int


STATUS = Operation(
    name="status.show",
    summary="Show what is wrong with the node, and list every role with its process, its restarts and its figures.",
    request=StatusRequest,
    answer=StatusAnswer,
    method="GET",
    sdk="status",
    cli="status",
    role=roles.TELEMETRY,
)

INFO = Operation(
    name="node.info",
    summary="Show what a client needs to know of this node.",
    request=InfoRequest,
    answer=InfoAnswer,
    scope_field="=info",
    path="/info",
    method="GET",
    sdk="info",
)

EVENTS = Operation(
    name="events.list",
    summary="List the last events of the node.",
    request=EventsRequest,
    answer=EventsAnswer,
    method="GET",
    sdk="events",
    cli="events",
    role=roles.TELEMETRY,
)

METRICS = Operation(
    name="metrics.show",
    summary="Show the node's figures in the Prometheus text format.",
    request=MetricsRequest,
    answer=MetricsAnswer,
    method="GET",
    sdk="metrics",
    cli="metrics",
    role=roles.TELEMETRY,
)

FLIGHT = Operation(
    name="debug.flight",
    summary="Write the flight recorder to a file, and show it. It has the events of the last minutes.",
    request=FlightRequest,
    answer=FlightAnswer,
    idempotent=True,
    sdk="flight",
    cli="debug flight",
    role=roles.TELEMETRY,
)

LEVEL = Operation(
    name="log.level",
    summary="Set the log level of a role at run time.",
    request=LevelRequest,
    example='{"role": "router", "level": "debug", "for_s": 60}',
    answer=None,
    scope_field="=debug",
    path="/debug/roles/{role}/log-level",
    method="PUT",
    sdk="log_level",
    cli="log level",
    role=roles.TELEMETRY,
    audit_fields=("role", "level", "for_s"),
)

STACKS = Operation(
    name="debug.stacks",
    summary="Show the stacks of a role's process.",
    request=RoleRequest,
    example='{"role": "router"}',
    answer=StacksAnswer,
    scope="admin",
    path="/debug/roles/{role}/stacks",
    method="GET",
    sdk="debug_stacks",
    cli="debug stacks",
    role=roles.TELEMETRY,
)

TASKS = Operation(
    name="debug.tasks",
    summary="List the tasks of a role.",
    request=RoleRequest,
    example='{"role": "router"}',
    answer=TasksAnswer,
    scope="admin",
    path="/debug/roles/{role}/tasks",
    method="GET",
    sdk="debug_tasks",
    cli="debug tasks",
    role=roles.TELEMETRY,
)

QUEUES = Operation(
    name="debug.queues",
    summary="List the queues of a role.",
    request=RoleRequest,
    example='{"role": "router"}',
    answer=QueuesAnswer,
    scope="admin",
    path="/debug/roles/{role}/queues",
    method="GET",
    sdk="debug_queues",
    cli="debug queues",
    role=roles.TELEMETRY,
)

TAP = Operation(
    name="debug.tap",
    summary="Show the messages of a role for some seconds, without their payloads.",
    request=TapRequest,
    example='{"role": "router"}',
    answer=TapAnswer,
    idempotent=True,
    path="/debug/roles/{role}/tap",
    sdk="debug_tap",
    cli="debug tap",
    role=roles.TELEMETRY,
    wait_field="for_s",
)

OPERATIONS = (STATUS, INFO, EVENTS, METRICS, FLIGHT, LEVEL, STACKS, TASKS, QUEUES, TAP)
