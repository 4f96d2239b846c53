"""Messages to and from the actor `telemetry`. No other actor waits for it, so it may be away at any time.

    any role -> telemetry      Event, EventsLost; a supervisor answers its StatusRequest with Status
    runner -> telemetry        NodeFacts
    telemetry -> any role      Look (stacks, tasks, queues or a tap, for debugging; answered by Looked), SetLevel
    telemetry -> a gateway     AwaitRoutes and PublishEvents (answered by ReadyForEvents), ReportClients (answered by
                               ClientFigures), WaitsFor

All these messages are `droppable`: what telemetry cannot take is lost. None of them contains tokens or payloads of clients.
"""

from __future__ import annotations

from typing import ClassVar, Literal

import msgspec

from majula.findings import Finding
from majula.messages.base import Message, Role
from majula.messages.supervision import Figure

What = Literal["stacks", "tasks", "queues", "tap"]


class Event(Message, frozen=True, array_like=True, tag="telemetry.Event"):
    """One happening. Sent by `MajulaActor.event`, which logs it under the same name.

    Args:
        name: `thing.happened`, declared in `majula.telemetry.events`.
        role: where it happened.
        pid: the pid of that role's process.
        at: seconds since 1970.
        fields: plain values; text of a peer is cut to 200 characters.
    """

    droppable: ClassVar[bool] = True

    name: str
    role: Role
    pid: int
    at: float
    fields: dict[str, Figure] = msgspec.field(default_factory=dict)


class EventsLost(Message, frozen=True, array_like=True, tag="telemetry.EventsLost"):
    """The sender's outbox has refused events. `counts` has their number for each name."""

    droppable: ClassVar[bool] = True

    counts: dict[str, int]


class ClientFigure(msgspec.Struct, frozen=True, array_like=True):
    """One session of a gateway.

    Args:
        number: the session's number in its gateway's life; never used again.
        token: on whose behalf: a token's id, `uid:1000`, or empty.
        since: seconds since 1970.
        received_messages, sent_messages: how many the gateway has received from it, and sent to it, since it came.
        received_per_s, sent_per_s: their rates between the last two checks.
    """

    number: int
    client_id: str
    surface: str
    agent: str = ""
    token: str = ""
    since: float = 0.0
    subscriptions: int = 0
    functions: int = 0
    received_messages: int = 0
    sent_messages: int = 0
    received_per_s: float = 0.0
    sent_per_s: float = 0.0
    waiting_bytes: int = 0
    dropped_messages: int = 0
    is_slow: bool = False


class ReportClients(Message, frozen=True, array_like=True, tag="telemetry.ReportClients"):
    """Report the next few clients that have arrived, left or changed.

    Args:
        is_first: telemetry knows no client of this gateway.
        checked_before: a loop time, which is the same in all processes. Clients that were last checked before it are due.
    """

    droppable: ClassVar[bool] = True

    number: int
    is_first: bool
    checked_before: float


class ClientFigures(Message, frozen=True, array_like=True, tag="telemetry.ClientFigures"):
    """The answer to ReportClients.

    Args:
        changed: clients that are new, or whose figures have changed since their last report.
        gone: numbers of sessions that have ended.
        has_more: further clients are due, or have left.
    """

    droppable: ClassVar[bool] = True

    number: int
    changed: tuple[ClientFigure, ...]
    gone: tuple[int, ...] = ()
    has_more: bool = False


class TreeEnd(msgspec.Struct, frozen=True, array_like=True):
    """The end of a whole tree of actors: at which monotonic second, why, and the number of that tree."""

    at: float
    reason: str
    tree: int


class NodeFacts(Message, frozen=True, array_like=True, tag="telemetry.NodeFacts"):
    """What only the runner knows. Sent when telemetry comes up and whenever it changes.

    Args:
        state: the node's state, as `majula status` shows it.
        began_at: monotonic seconds (the same clock in all processes of a machine) of the node's start.
        pid: the pid of the runner.
        trees: how many trees of actors there were.
        data_dir: where the flight recorder may write.
        insecure: what is served without the protection that it should have, a sentence each.
        findings: what is wrong with the machine.
        tree_ends: the last 8, newest first.
    """

    droppable: ClassVar[bool] = True

    state: str
    version: str
    began_at: float
    pid: int
    trees: int
    data_dir: str
    insecure: tuple[str, ...] = ()
    findings: tuple[Finding, ...] = ()
    tree_ends: tuple[TreeEnd, ...] = ()


class WaitsFor(Message, frozen=True, array_like=True, tag="telemetry.WaitsFor"):
    """What the node lacks to be ready, in words; empty: nothing. It is repeated each second until the node is ready."""

    droppable: ClassVar[bool] = True

    lacking: tuple[str, ...]


class SetLevel(Message, frozen=True, array_like=True, tag="telemetry.SetLevel"):
    """Log from this level on: `debug`, `info`, `warning` or `error`. It applies to the whole process of the receiver."""

    droppable: ClassVar[bool] = True

    level: str


class Look(Message, frozen=True, array_like=True, tag="telemetry.Look"):
    """Show something of yourself. Answered by the base of every actor, at once (`tap`: after `for_s` seconds).

    Args:
        number: comes back in the answer.
        for_s, limit: how long a `tap` listens, and how many messages it records.
    """

    droppable: ClassVar[bool] = True

    number: int
    what: What
    for_s: float = 0.0
    limit: int = 0


class Looked(Message, frozen=True, array_like=True, tag="telemetry.Looked"):
    """The answer to Look. `answer`: the msgpack of what `debug.<what>` declares as its answer."""

    droppable: ClassVar[bool] = True

    number: int
    answer: bytes


class EventBatch(msgspec.Struct, frozen=True, array_like=True):
    """Events for their topics, which begin with `$SYS.`.

    Args:
        gaps: for each topic, the number of events that were lost before these.
        events: the topic and the JSON of each event, oldest first.
    """

    gaps: dict[str, int]
    events: tuple[tuple[str, bytes], ...]


class AwaitRoutes(Message, frozen=True, array_like=True, tag="telemetry.AwaitRoutes"):
    """Answer as soon as you know the subscribers at other gateways and nodes."""

    droppable: ClassVar[bool] = True

    number: int


class PublishEvents(Message, frozen=True, array_like=True, tag="telemetry.PublishEvents"):
    """Tell the subscribers in the mesh of the batch's gaps, publish its events, and answer."""

    droppable: ClassVar[bool] = True

    number: int
    batch: EventBatch


class ReadyForEvents(Message, frozen=True, array_like=True, tag="telemetry.ReadyForEvents"):
    """The answer to AwaitRoutes and PublishEvents: the gateway can take the next batch."""

    droppable: ClassVar[bool] = True

    number: int
