"""The first start of a group, and what becomes of a member that has no log.

A new file knows nothing, so nobody can tell a new group from one that has lost its disks. So the first start needs all members:

1. A member without a leader says `Hello` to the others. The answers tell their ids, and whether they belong to a group.
2. When all others have answered that they do not, and have the same `peers`, the one with the first name writes the first entry:
   a random number as the group's identity, and the ids of all members. It leads the first term.
3. It adds nothing else until all members have this entry. So a member that has nothing after it can still say that it belongs to
   no group, and the founding can begin anew if the founder loses its disk on the way.

Members of one founding ignore those of another. But one that knows of no committed entry takes over the log of whoever leads.

A member that was restored from a backup has a state, but belongs to no group. It founds the new one, and the others get its
state. A member whose machine was restored returns empty, and founds nothing: if all do, their keys must come from a backup.

A member that was away may not know the present members. The answers name them, so that it listens to them too.
"""

from __future__ import annotations

from random import Random

from msgspec.structs import replace

from majula.raft.effects import Timing
from majula.raft.elections import Elections
from majula.raft.member import Member
from majula.raft.messages import VERSION, Hello, HelloAnswer

# Answers are repeated with each `Hello`. An older one may be of a member that has been restored since.
ANSWER_S = 2.0


class Founding:
    """The part of one member in the founding of its group."""

    def __init__(self, member: Member, elections: Elections, timing: Timing, random: Random) -> None:
        self._member = member
        self._elections = elections
        self._random = random
        self._answer_s = max(ANSWER_S, 2 * timing.heartbeat_s)
        self._answers: dict[str, tuple[HelloAnswer, float]] = {}

    @property
    def answers(self) -> dict[str, HelloAnswer]:
        """The recent answers, by node."""
        return {node: message for node, (message, _) in self._answers.items()}

    @property
    def known(self) -> set[str]:
        """The nodes that may be members: by the log, by the configuration, or by the answer of one of them."""
        member = self._member
        nodes = {*member.peers, *member.configured}
        for message, _ in self._answers.values():
            if message.group and (message.group == member.group or not member.is_bound):
                nodes.update(message.peers)
        return nodes

    def begin(self, now: float) -> None:
        """Say hello to all who may vote."""
        member = self._member
        self._answers = {node: answer for node, answer in self._answers.items() if answer[1] > now - self._answer_s}
        self._found(now)
        for node in sorted(self.known - {member.me}):
            member.send(node, Hello(self._group, member.id, 0, member.is_learner))

    def end(self) -> None:
        """There is a leader."""
        self._answers.clear()

    def answer(self, node: str, message: Hello) -> None:
        """Tell another node what this member knows."""
        member = self._member
        log = self._member.log
        restored = member.commit if member.is_restored else 0
        head = self._group, member.id, member.term
        member.send(node, HelloAnswer(*head, message.member, restored, VERSION, member.peers, log.last_index, log.last_term))

    def answered(self, node: str, message: HelloAnswer, now: float) -> None:
        """Another member has told what it knows."""
        if message.to == self._member.id and not self._member.leader:
            self._answers[node] = message, now
            self._found(now)

    @property
    def _group(self) -> int:
        return self._member.group if self._member.is_founded else 0

    def _found(self, now: float) -> None:
        """Found the group, if all members have agreed, and this is the one that does it."""
        member = self._member
        log = self._member.log
        if member.is_founded or member.leader or member.is_learner or log.written < log.last_index:
            return
        if member.is_returning and not member.is_restored:
            return
        answers = self.answers
        if answers.keys() != set(member.others) or not all(map(self._agrees, answers.values())):
            return
        version = min([VERSION, *(message.version for message in answers.values())])
        order = sorted(member.peers) if version > 1 else member.peers  # version 1 goes by the order in its file
        restored = {member.me: member.commit} | {node: message.restored for node, message in answers.items()}
        if member.me == max(order, key=lambda node: restored[node]):
            ids = {member.me: member.id} | {node: message.member for node, message in answers.items()}
            term = 1 + max([member.term, *(message.term for message in answers.values())])
            self._answers.clear()
            members = replace(member.lineage, group=1 + self._random.getrandbits(60), ids=ids, version=version)
            self._elections.found(members, term, now)

    def _agrees(self, message: HelloAnswer) -> bool:
        return not message.group and (message.version == 1 or set(message.peers) == set(self._member.peers))
