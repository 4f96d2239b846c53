"""A group in which candidates of this node wait, and nobody is on duty: since when, and why.

Some waits belong to the rules, and may take a whole timeout: for a former holder, for the links of a node that has started or
slept, for the end of a pause, and for the first in line at another node. They do not count, however long the timeout is. A
vacancy is overdue `OVERDUE_S` after its beginning, or after the end of the last such wait.
"""

from __future__ import annotations

from math import inf
from typing import Final

from majula.election.candidates import Candidate, Name
from majula.election.operations import duty_key
from majula.election.rows import Row, full_name

OVERDUE_S: Final = 10.0


class Vacancy:
    """The time without a holder in one group."""

    def __init__(self, now: float) -> None:
        self.reason = ""
        """Why nobody gets the duty, if the vacancy is overdue."""
        self._since = now
        self._waits_until = -inf
        self._first: tuple[Name, Row] | None = None
        self._first_since = now
        self._problem = ""  # the last one, as reads that succeed may alternate with writes that fail

    def is_overdue(self, now: float) -> bool:
        return now >= max(self._since, self._waits_until) + OVERDUE_S

    def update(self, candidate: Candidate, first: Name, now: float, *, is_first: bool, is_unconfirmed: bool) -> None:
        """The rules have been applied.

        Args:
            candidate: the first one of this node.
            first: the first one of all nodes.
            is_unconfirmed: the candidate awaits the answer to its `Confirm`.
        """
        group = candidate.group
        first_row = group.rows[first]
        if self._first != (first, first_row):
            self._first = (first, first_row)
            self._first_since = now
        self._since = max(self._since, min(self._waits_until, now))
        self._problem = candidate.problem or self._problem

        if candidate.pause is not None:
            self._waits_until = candidate.pause.until
        elif candidate.lease is not None:
            self._waits_until = candidate.lease.waits_until(is_next=is_first)
            self.reason = self._why_no_key(candidate, is_foreign=candidate.lease.is_foreign)
        elif not is_first:
            self._waits_until = max([self._first_since + first_row.overtime_s, *group.vanished.values()])
            self.reason = _why_not_taken(candidate, first)
        elif candidate.row.state == "busy":
            self._waits_until = -inf if is_unconfirmed else candidate.busy_until
            self.reason = "not all reachable nodes have acknowledged the first candidate, so it stays busy for its timeout"
        else:
            self._waits_until = max(group.vanished.values(), default=-inf)
            self.reason = "the router has not told this node the candidates of the others"

    def _why_no_key(self, candidate: Candidate, *, is_foreign: bool) -> str:
        row = candidate.row
        if is_foreign and not candidate.problem:
            why = f"something other than a candidate has written the key {duty_key(candidate.group.name)!r}"
        else:
            why = self._problem or f"that Raft group does not answer within the timeout of {row.overtime_s:g} s"
        return f"it is backed_by {row.backed_by!r}, and {why}"


def _why_not_taken(candidate: Candidate, first: Name) -> str:
    """Why the first in line, at another node, may leave the duty alone."""
    group = candidate.group
    why = f"{full_name(*first)} is first in line, and does not take the duty: see the status of {first[0]}"
    if backed_by := group.rows[first].backed_by:
        why += f". It has backed_by {backed_by!r}, and the candidates here have none"
    return f"{why}. {group.warning}" if group.warning else why
