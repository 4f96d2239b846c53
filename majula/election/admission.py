"""Which rows of other nodes count: those that are well formed, and that `mesh.remote_policy` allows."""

from __future__ import annotations

from collections.abc import Iterable

from majula.auth.remote_policy import RemotePolicy
from majula.election.hidden import HiddenCandidates
from majula.election.rows import LogicalClock, Row, decode_clock, decode_row
from majula.errors import InvalidRequest
from majula.messages.base import DECODE_ERRORS
from majula.wire.headers import check_name


class RowAdmission:
    """Checks the rows of other nodes, and moves this node's clock up to the numbers in those that it admits."""

    def __init__(self, policy: RemotePolicy, clock: LogicalClock) -> None:
        self._clock = clock
        self.policy = policy
        self.hidden = HiddenCandidates()
        self.refused = 0
        """The number of rows that were malformed, or that the policy or the clock has refused."""

    def admit_candidate(self, node: str, key: str, value: bytes | None) -> Row | None:
        """Return the present row of a candidate, or None if the row was removed or is refused."""
        group, separator, name = key.partition("\n")
        self.hidden.discard(group, node, name)
        if value is None:
            return None
        row = self._read(node, group, name, value) if separator else None
        if row is None:
            self.refused += 1
        return row

    def _read(self, node: str, group: str, name: str, value: bytes) -> Row | None:
        try:
            check_name(group)
            check_name(name, may_be_empty=True)
            row = decode_row(value)
        except (*DECODE_ERRORS, InvalidRequest):
            return None
        rights = self.policy.rights(node)
        if not rights.grants.allows("elect", group) or rights.missing_for_reserved(group):
            self.hidden.add(group, node, name)
            return None
        # Each duty has a token, and no other state has one.
        if (row.state == "on_duty") != bool(row.counter):
            return None
        # The counter of a lease is a revision of its Raft group, and no number of this clock.
        counter = 0 if row.backed_by else row.counter
        if not self._clock.witness(max(row.place, counter)):
            return None
        return row

    def admit_clock(self, node: str, value: bytes, groups: Iterable[str]) -> None:
        """Follow the row `CLOCK` of a node, if that node may have candidates in all groups, or in one of these."""
        grants = self.policy.rights(node).grants
        may_elect = grants.allows("elect", "") or any(grants.allows("elect", group) for group in groups)
        if not may_elect:
            return
        try:
            is_accepted = self._clock.witness(decode_clock(value))
        except DECODE_ERRORS:
            is_accepted = False
        if not is_accepted:
            self.refused += 1
