"""The first start of a group, and what becomes of a member that has no log.

A new file knows nothing, so nobody can tell a new group from one that has lost its disks. So the first start needs all members:

1. A member without a leader says `Hello` to the others. The answers tell their ids, and whether they belong to a group.
2. When all others have answered that they do not, the first of `peers` writes the first entry: a random number for the group, and
   the ids of all members. It leads the first term.
3. It adds nothing else until all members have this entry. So a member that has nothing after it can still say that it belongs to
   no group, and the founding can begin anew if the founder loses its disk on the way.

Members of one founding ignore those of another. But one that knows of no committed entry takes over the log of whoever leads.

A member that was restored from a backup has a state, but belongs to no group. It founds the new one, and the others get its
state.
"""

from __future__ import annotations

from random import Random

from majula.raft.elections import Elections
from majula.raft.member import Member
from majula.raft.messages import Hello, HelloAnswer

# Answers are repeated with each `Hello`. An older one may be of a member that has been restored since.
ANSWER_S = 2.0


class Founding:
    """The part of one member in the founding of its group."""

    def __init__(self, member: Member, elections: Elections, random: Random) -> None:
        self._member, self._elections, self._random = member, elections, random
        self._answers: dict[str, tuple[HelloAnswer, float]] = {}

    @property
    def missing(self) -> tuple[str, ...]:
        """Members that have not answered that they belong to no group."""
        return tuple(node for node in self._member.others if node not in self._answers)

    def begin(self, now: float) -> None:
        """Say hello to all who vote."""
        member = self._member
        self._answers = {node: answer for node, answer in self._answers.items() if answer[1] > now - ANSWER_S}
        self._found(now)
        for node in member.others:
            member.send(node, Hello(0, member.id, 0, member.is_learner))

    def answer(self, node: str, message: Hello) -> None:
        """Tell another member what this one knows."""
        member = self._member
        group = member.group if member.is_founded else 0
        member.send(node, HelloAnswer(group, member.id, member.term, message.member, 0 if group else member.commit))

    def answered(self, node: str, message: HelloAnswer, now: float) -> None:
        """Another member has told what it knows."""
        if message.to != self._member.id:
            return
        if message.group:
            self._answers.pop(node, None)
        else:
            self._answers[node] = message, now
            self._found(now)

    def _found(self, now: float) -> None:
        """Found the group, if all members have agreed, and this is the one that does it."""
        member, log = self._member, self._member.log
        if member.is_founded or member.leader or member.is_learner or self.missing or log.written < log.last_index:
            return
        answers = {node: message for node, (message, _) in self._answers.items()}
        restored = {member.me: member.commit} | {node: message.restored for node, message in answers.items()}
        if member.me == max(member.peers, key=lambda node: restored[node]):
            ids = {member.me: member.id} | {node: message.member for node, message in answers.items()}
            term = 1 + max([member.term, *(message.term for message in answers.values())])
            self._answers.clear()
            self._elections.found(1 + self._random.getrandbits(60), ids, term, now)
