"""Reads without entries in the log: ReadIndex, section 6.4 of Ongaro's thesis.

A leader may answer a read when a majority has confirmed, after the read came in, that it still leads. One round of heartbeats
confirms all reads that waited when it began; those that come meanwhile share the next one.
"""

from __future__ import annotations

from collections.abc import Mapping
from math import inf
from operator import attrgetter

from majula.raft.member import Member
from majula.raft.progress import Progress, reached

# A round asks only as many members as it needs. If it takes longer than this, it asks all.
ROUND_S = 0.02

_round = attrgetter("round")
_round_in_time = attrgetter("round_in_time")


class Reads:
    """The reads that wait at a leader.

    Args:
        members: who gets the log.
    """

    def __init__(self, member: Member, members: Mapping[str, Progress]) -> None:
        self._member = member
        self._members = members
        self.round = 0
        """The number of the last round that has begun."""
        self.deadline = inf
        self._round_to_check = 0
        """The round that takes too long if it is not over at the deadline."""
        self._waiting: list[object] = []
        self._asked: list[object] = []
        self._index = 0

    def add(self, token: object, now: float) -> None:
        """A read has come in."""
        self._waiting.append(token)
        if self.deadline == inf:
            self.deadline = now + ROUND_S
            self._round_to_check = self.round + 1

    def begin(self) -> bool:
        """Begin a round, if reads wait and none is under way. Returns whether there is something to be sent."""
        if self._asked or not self._waiting:
            return False
        member = self._member
        self.round += 1
        self._asked = self._waiting
        self._waiting = []
        self._index = member.commit  # All of this must be in the answers.
        counted = member.roster.counted
        members = [progress for node, progress in self._members.items() if counted.get(node) == progress.id]
        members.sort(key=_round_in_time, reverse=True)
        for progress in members[: member.quorum - 1]:
            progress.must_send = True
        return True

    def take(self) -> list[object]:
        """Reads that may be answered now."""
        if not self._asked or self._member.applied < self._index:
            return []
        if reached(self._member, self._members, _round, inf) < self.round:
            return []
        for progress in self._members.values():
            if progress.round == self.round:
                progress.round_in_time = self.round
        readable = self._asked
        self._asked = []
        return readable

    def take_all(self) -> list[object]:
        """All that wait: this member does not lead any more."""
        lost = self._asked + self._waiting
        self._asked = []
        self._waiting = []
        return lost

    def on_timer(self, now: float) -> bool:
        """Ask all members if a round takes long. Returns whether there is something to be sent."""
        if not self._asked and not self._waiting:
            self.deadline = inf
            return False
        is_late = bool(self._asked) and self.round <= self._round_to_check
        self.deadline = now + ROUND_S
        self._round_to_check = self.round
        if is_late:
            for progress in self._members.values():
                progress.must_send = progress.must_send or progress.round < self.round
        return is_late
