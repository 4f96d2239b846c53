"""What the router's core asks its actor to do."""

from __future__ import annotations

from typing import Any

from msgspec import Struct

from majula.errors import MajulaError
from majula.messages.base import Message, Role
from majula.tables.effects import CompleteVersion


class SendToRole(Struct, frozen=True):
    """Send `message` to `role`. If it is refused or lost, a later message makes up for it."""

    role: Role
    message: Message


class SendFrames(Struct, frozen=True):
    """Send a batch of frames to a link."""

    role: Role
    frames: bytes


class Put(Struct, frozen=True):
    """Set a key of a table that the router publishes; None: remove it."""

    table: str
    key: str
    value: bytes | None


class Flush(Struct, frozen=True):
    """Send the changes of a table at once, because other nodes will soon rely on them."""

    table: str


class OpenTables(Struct, frozen=True):
    """The other nodes and their tables are known. Open the tables that were published closed, except `mesh.interest`."""


class OpenInterest(Struct, frozen=True):
    """The gateways know which nodes are reachable. Open `mesh.interest`."""


class AwaitAcknowledgement(Struct, frozen=True):
    """Call `acknowledged(token)` when all holders of a table have acknowledged its present version. If they do not in time, call
    `unacknowledged(token)`."""

    table: str
    token: int


class SetAcknowledged(Struct, frozen=True):
    """Every reachable node has acknowledged this version of a held table `node.X`."""

    complete: CompleteVersion


class ReportEvent(Struct, frozen=True):
    """Report an event for operators."""

    name: str
    fields: dict[str, int | float | str]


class Answer(Struct, frozen=True):
    """The answer to `asker`, or an error. `asker` is the object that was given to `ping` or `trace`."""

    asker: Any
    answer: Struct | MajulaError


Effect = (
    SendToRole
    | SendFrames
    | Put
    | Flush
    | OpenTables
    | OpenInterest
    | AwaitAcknowledgement
    | SetAcknowledged
    | ReportEvent
    | Answer
)
