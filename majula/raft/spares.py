"""Followers that a commit does not need get their entries a moment later, many at once.

A majority is enough for a commit. Each further member costs the leader two messages for each write, and its own node a synced
write. So one entry is a trial, which all members get at once. If it is committed quickly, the voters that do not have it by then
are *spares* until the next heartbeat, or until a commit waits for them. On slow paths and disks there are none.

This only delays messages, as any network may, so no guarantee depends on it.
"""

from __future__ import annotations

from collections.abc import Mapping
from math import inf
from typing import Final

from majula.raft.member import Member
from majula.raft.progress import Progress

HOLD_S: Final = 0.02
"""How long entries wait for a spare, and so one write if a needed member fails. News of a commit may wait as long."""
# With slower commits the saving is small, and one more member would hide the delays of the others.
_QUICK_S: Final = 0.005


class Spares:
    """The spares of one leader.

    Args:
        members: who gets the log.
    """

    def __init__(self, member: Member, members: Mapping[str, Progress]) -> None:
        self._member = member
        self._members = members
        self._nodes: tuple[str, ...] = ()
        self.held: tuple[str, ...] = ()
        """The members whose entries wait until `deadline`."""
        self.deadline = inf
        self._first_held = 0
        self._trial = 0
        """The index of the entry whose commit shows which members are spares; 0: no trial is under way."""
        self._trial_until = 0.0

    def proposed(self, index: int) -> None:
        """The log has a new command."""
        if self._nodes and not self.held:
            self.held = self._nodes
            self.deadline = self._member.now + HOLD_S
            self._first_held = index
        elif not self._nodes and not self._trial:
            self._trial = index
            self._trial_until = self._member.now + _QUICK_S

    def committed(self, index: int) -> None:
        """The entries up to this one are committed."""
        if not 0 < self._trial <= index:
            return
        if self._member.now < self._trial_until:
            # Learners and newcomers are never spares: they become voters only when they are up to date.
            counted = self._member.roster.counted
            late = [(node, progress.id) for node, progress in self._members.items() if progress.match < self._trial]
            self._nodes = tuple(node for node, id in late if counted.get(node) == id)
        self._trial = 0

    def release(self) -> None:
        """The deadline has come. If a commit has waited so long, the spares may be the faster members now."""
        if self._member.commit < self._first_held:
            self._nodes = ()
        self.held = ()
        self.deadline = inf

    def end(self) -> None:
        """Hold nothing back until another trial is over."""
        self._nodes = ()
        self.held = ()
        self.deadline = inf
