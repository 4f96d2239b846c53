"""What `Elections` asks its actor to do."""

from __future__ import annotations

from msgspec import Struct

from majula.operations import Operation


class Put(Struct, frozen=True):
    """Set a row of this node's table; None: remove it."""

    key: str
    value: bytes | None


class Announce(Struct, frozen=True):
    """Give the other nodes the rows that were put since the last time."""


class Confirm(Struct, frozen=True):
    """Call `confirmed` if all reachable nodes have the table within this time."""

    number: int
    within_s: float


class Ask(Struct, frozen=True):
    """Send a request to a Raft group, or to this node of the mesh, and call `answered`."""

    number: int
    operation: Operation
    request: Struct
    node: str = ""


class Wake(Struct, frozen=True):
    """A candidate's state or lease has changed: answer its waiting heartbeat."""

    group: str
    name: str


class ReportEvent(Struct, frozen=True):
    """An event for operators."""

    name: str
    fields: dict[str, str]


Effect = Put | Announce | Confirm | Ask | Wake | ReportEvent
