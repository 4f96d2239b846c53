"""What a node keeps of its own candidates, and of each election group. `core` changes them."""

from __future__ import annotations

from math import inf

from msgspec import Struct

from majula.election.lease import DRIFT, Lease
from majula.election.operations import Line
from majula.election.rows import Row, token_of

Name = tuple[str, str]
"""Node and name of a candidate."""


class Pause(Struct):
    """The standby after giving up."""

    ahead: set[Name]
    """The candidates that go first."""
    until: float = inf
    """When the pause ends at the latest; inf until the rules are applied."""


class Candidate(Struct):
    """A candidate of this node."""

    group: Group
    name: str
    """The candidate's name; empty: the node itself is the candidate, and needs no heartbeats."""
    row: Row
    heard_at: float
    busy_until: float
    """When the state `busy` ends; inf: the candidate is not busy."""
    lease: Lease | None = None
    pause: Pause | None = None
    line: Line = Line()
    """The waiting candidates, as the node of the former holder has passed them on."""
    awaited: int = 0
    """The number of its `Confirm` or `Ask`."""
    problem: str = ""
    """Why the Raft group has last refused."""
    heartbeats: int = 0
    state_changes: int = 0

    @property
    def expires_at(self) -> float:
        return self.heard_at + self.row.overtime_s if self.name else inf

    def valid_s(self, asked_at: float) -> float:
        """How long its duty lasts without another heartbeat, for a request that came at this time; 0: it has none."""
        until = min(self.expires_at, asked_at + self.row.overtime_s)
        if self.lease is not None:
            until = min(until, self.lease.valid_until)
        return round(max(0.0, DRIFT * (until - asked_at)), 4) if self.row.counter else 0.0


class Group:
    """One group, as this node sees it."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.rows: dict[Name, Row] = {}
        """The rows of the candidates of all nodes."""
        self.own: dict[str, Candidate] = {}
        """The candidates of this node, by name."""
        self.vanished: dict[str, float] = {}
        """Nodes that have become unreachable with a holder, and until when the others wait for it."""
        self.holder = ""
        """The full name of the candidate on duty."""
        self.warning = ""
        """The last warning about hidden candidates."""
        self.due = inf
        """When to apply the rules again."""

    def in_line(self) -> list[Name]:
        """All candidates in order: holders first, with the highest token in front; then the others by their places."""
        holders = [name for name, row in self.rows.items() if row.counter]
        holders.sort(key=self._strength, reverse=True)
        waiting = sorted((row.place, name) for name, row in self.rows.items() if not row.counter)
        return holders + [name for _, name in waiting]

    def _strength(self, holder: Name) -> tuple[bool, str]:
        row = self.rows[holder]
        # A merge can mix both modes. Then the holder without a lease has to yield, as the other one never does.
        return bool(row.backed_by), token_of(row.counter, *holder)
