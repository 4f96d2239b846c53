"""Elections: section 5.2 of the Raft paper, with the pre-vote of section 9.6 of Ongaro's thesis.

A member that hears no leader first asks whether it would be elected (a pre-vote). Members that hear a leader refuse. So one that
was cut off does not end the leadership of another when it returns.
"""

from __future__ import annotations

from random import Random

from majula.raft.effects import Timing
from majula.raft.member import Member
from majula.raft.messages import MEMBERS, Entry, Members, Vote, VoteRequest, encode_members

# When the leader is known to be gone, or an election has failed, the next one begins after at most this time. It is longer than
# members need to exchange their requests, so they rarely split the votes. Doubled with each attempt.
SOON_S = 0.05
# So many pre-votes are repeated within a heartbeat if answers are missing. A member that has just restarted answers none while
# it reads its file, and a pre-vote disturbs nobody.
_QUICK_ATTEMPTS = 3


class Elections:
    """The votes that one member gives and gets."""

    def __init__(self, member: Member, timing: Timing, random: Random, now: float) -> None:
        self._member, self._timing, self._random = member, timing, random
        self._heard_at = now
        self._attempts = 0
        self._was_late = False
        self._asked: VoteRequest | None = None
        """The election in progress."""
        self._granted: set[str] = set()
        self._refused: set[str] = set()
        self.away: set[str] = set()
        """Members that cannot be reached, so no election waits for their votes."""
        self.deadline = now
        """When this member tries to become the leader."""
        if member.quorum > 1:
            self.wait(now)

    def wait(self, now: float) -> None:
        """Leave the others time for an election, or the leader for a heartbeat."""
        self._was_late, self.deadline = False, now + self._timing.election_s * (1 + self._random.random())

    def _wait_for_votes(self, now: float) -> None:
        """Leave time for an election, which takes two writes to disk, one after the other."""
        self.wait(now + 2 * self._member.syncs.shortest_s)

    def is_due(self, now: float) -> bool:
        """Whether it is time to look for another leader."""
        if now > self.deadline + self._timing.heartbeat_s and not self._was_late:
            # This process or the whole machine stood still. The leader's messages may be about to be read, or to be sent.
            self._was_late, self.deadline = True, now + self._timing.heartbeat_s
        return now >= self.deadline

    def soon(self, now: float) -> None:
        """There is no leader: begin after a short random time."""
        most = min(SOON_S * 2 ** min(self._attempts, 10), self._timing.election_s)
        self.deadline = min(self.deadline, now + self._random.uniform(0, most))

    def heard(self, now: float) -> None:
        """The leader has sent something."""
        self._heard_at, self._attempts, self._asked = now, 0, None
        self.wait(now)

    def hears_leader(self, now: float) -> bool:
        """Whether there is a leader, so that no other is needed."""
        leader = self._member.leader
        return leader == self._member.me or (bool(leader) and now < self._heard_at + self._timing.election_s)

    # --- as a candidate

    def begin(self, now: float) -> None:
        """Find out whether this member would be elected; if so, it campaigns."""
        member = self._member
        if member.quorum == 1:
            self.campaign(now)
            return
        self.wait(now)
        self._attempts += 1
        if self._attempts <= _QUICK_ATTEMPTS:
            self.deadline = now + self._timing.heartbeat_s * (1 + self._random.random()) / 2
        request = self._ask(member.term + 1, is_pre_vote=True)
        for node in member.others:
            member.send(node, request)
        self._count(member.me, member.id, is_granted=True)

    def campaign(self, now: float, *, is_handed_over: bool = False) -> None:
        """Begin a term and ask for votes."""
        member = self._member
        self._wait_for_votes(now)
        member.enter(member.term + 1)
        request = self._ask(member.term, is_handed_over=is_handed_over)
        self._vote_for_itself()
        for node in member.others:
            member.send_when_written(node, request)

    def found(self, members: Members, term: int, now: float) -> None:
        """Begin the first term of a group. The others have agreed already, so only the own vote is missing."""
        member = self._member
        self.wait(now)
        member.enter(term)
        member.cut(member.commit + 1)
        member.append((Entry(member.commit + 1, term, MEMBERS, encode_members(members)),))
        self._ask(term)
        self._granted.update(member.others)
        self._vote_for_itself()

    def counts(self, node: str, message: Vote, now: float) -> bool:
        """Count the answer to a request. Returns whether this member now leads."""
        member, asked = self._member, self._asked
        if asked is None or asked.term != member.term + asked.is_pre_vote:
            return False
        if (message.of_term, message.is_pre_vote) != (asked.term, asked.is_pre_vote):
            return False
        self._count(node, message.member, message.is_granted)
        if len(self._granted) >= member.quorum:
            self._asked = None
            if not asked.is_pre_vote:
                return True
            self.campaign(now)
        elif len((self._refused | self.away).intersection(member.peers)) > len(member.peers) - member.quorum:
            self._asked = None
            self.soon(now)
        return False

    def _ask(self, term: int, *, is_pre_vote: bool = False, is_handed_over: bool = False) -> VoteRequest:
        member, log = self._member, self._member.log
        self._granted, self._refused = set(), set()
        self._asked = VoteRequest(member.group, member.id, term, log.last_index, log.last_term, is_pre_vote, is_handed_over)
        return self._asked

    def _vote_for_itself(self) -> None:
        """Vote for this member. Like every vote, it counts when it is on disk."""
        member = self._member
        member.vote = member.me
        member.send_when_written(member.me, Vote(member.group, member.id, member.term, member.term, True))

    def _count(self, node: str, id: int, is_granted: bool) -> None:
        if self._member.roster.counted.get(node) == id:
            (self._granted if is_granted else self._refused).add(node)

    # --- as a voter

    def answer(self, node: str, request: VoteRequest, now: float) -> None:
        """Answer a RequestVote.

        The receiver has entered the candidate's term already, if it was later and this is no pre-vote.
        """
        member, log = self._member, self._member.log
        # Learners and newcomers vote too: the entry that lists them may not be here yet, and the candidate knows who counts.
        may_vote = request.group == member.group
        is_complete = (request.last_term, request.last_index) >= (log.last_term, log.last_index)
        if request.is_pre_vote:
            is_granted = may_vote and is_complete and request.term > member.term and not self.hears_leader(now)
            if is_granted:
                self.deadline = max(self.deadline, now + 2 * SOON_S)
            elif may_vote and not is_complete and member.leader and not self.hears_leader(now):
                self.soon(now)  # A spare misses the leader first, and cannot win.
            member.send(node, Vote(member.group, member.id, member.term, request.term, is_granted, True))
            return
        is_granted = may_vote and is_complete and request.term == member.term and member.vote in ("", node)
        if is_granted:
            member.vote = node
            self._wait_for_votes(now)
        member.send_when_written(node, Vote(member.group, member.id, member.term, request.term, is_granted))
