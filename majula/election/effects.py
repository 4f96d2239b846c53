"""What `Elections` asks its actor to do."""

from __future__ import annotations

from msgspec import Struct

from majula.operations import Operation


class Put(Struct, frozen=True):
    """Set a row of this node's table; None: remove it."""

    key: str
    value: bytes | None


class Hurry(Struct, frozen=True):
    """Send the table to the other nodes without collecting more changes: the next candidate is at one of them."""


class Confirm(Struct, frozen=True):
    """Call `confirmed` if all reachable nodes have the table within this time."""

    number: int
    within_s: float


class AskRaft(Struct, frozen=True):
    """Send a request to a Raft group, and call `raft_answered`."""

    number: int
    operation: Operation
    request: Struct


class Wake(Struct, frozen=True):
    """A candidate's state or lease has changed: answer its waiting heartbeat."""

    group: str
    name: str


class ReportEvent(Struct, frozen=True):
    """An event for operators."""

    name: str
    fields: dict[str, str]


Effect = Put | Hurry | Confirm | AskRaft | Wake | ReportEvent
