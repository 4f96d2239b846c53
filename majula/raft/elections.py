"""Leader election (paper §5.2), with the election restriction (paper §5.4.1) and pre-vote (thesis §9.6).

A member that hears no leader first asks the others whether they would elect it. That pre-vote changes no term, and members that
hear a leader refuse it. So a member that was cut off does not depose the leader when it returns.

`core` names the paper and the thesis.
"""

from __future__ import annotations

from random import Random

from majula.raft.effects import Timing
from majula.raft.member import Member
from majula.raft.messages import MEMBERS, Entry, Members, Vote, VoteRequest, encode_members

# When the leader is known to be gone, or an election has failed, the next election begins within this time. Members need less
# to exchange their requests, so they rarely split the votes. The time doubles with each attempt, up to the election timeout.
SOON_S = 0.05
# Attempts are counted for as long as there is no leader. Without this limit, the power of two would overflow a float.
_MAX_DOUBLINGS = 10
# So many pre-votes are repeated within a heartbeat if answers are missing. A member that has just restarted does not answer
# while it reads its file, and a pre-vote disturbs nobody.
_QUICK_ATTEMPTS = 3


class Elections:
    """The election timer of one member, and the votes that it gives and gets."""

    def __init__(self, member: Member, timing: Timing, random: Random, now: float) -> None:
        self._member = member
        self._timing = timing
        self._random = random

        self.deadline = now
        """When this member tries to become the leader."""
        self._heard_at = now
        self._attempts = 0
        """The pre-votes that this member has begun since it last heard a leader."""
        self._was_late = False
        """Whether the deadline was already postponed because the timer fired late."""

        self._asked: VoteRequest | None = None
        """The request of the election or pre-vote in progress."""
        self._granted: set[str] = set()
        self._refused: set[str] = set()
        self.away: set[str] = set()
        """The members that cannot be reached. No election waits for their votes."""

        # The only voter of a group has no leader to wait for.
        if member.quorum > 1:
            self.restart_timer(now)

    # --- the election timer

    def restart_timer(self, now: float) -> None:
        """Restart the election timer. The timeout is random, so that members rarely campaign together (paper §5.2)."""
        self._was_late = False
        self.deadline = now + self._timing.election_s * (1 + self._random.random())

    def _wait_for_votes(self, now: float) -> None:
        """Restart the timer, and add the time of two writes: the candidate stores its vote, and then each voter does.

        Without that time, members with slow disks would interrupt every election.
        """
        self.restart_timer(now + 2 * self._member.syncs.shortest_s)

    def is_due(self, now: float) -> bool:
        """Whether it is time to look for another leader."""
        is_late = now > self.deadline + self._timing.heartbeat_s
        if is_late and not self._was_late:
            # Majula's own rule: this process or its machine stood still, so the leader's messages may be about to be read or
            # sent. The member waits only once, or a machine whose timers are always late would never campaign.
            self._was_late = True
            self.deadline = now + self._timing.heartbeat_s
        return now >= self.deadline

    def start_soon(self, now: float) -> None:
        """Bring the deadline forward, because there is no leader. This is Majula's own rule: Raft waits for the timeout."""
        backoff_s = SOON_S * 2 ** min(self._attempts, _MAX_DOUBLINGS)
        max_delay_s = min(backoff_s, self._timing.election_s)
        self.deadline = min(self.deadline, now + self._random.uniform(0, max_delay_s))

    def heard(self, now: float) -> None:
        """Note that the leader has sent something. This ends an election in progress (paper §5.2)."""
        self._heard_at = now
        self._attempts = 0
        self._asked = None
        self.restart_timer(now)

    def cancel(self, now: float) -> None:
        """End an election in progress, and wait for a whole timeout, as if a leader had been heard."""
        self.heard(now)

    def hears_leader(self, now: float) -> bool:
        """Whether this member leads, or has heard its leader within the shortest election timeout (thesis §4.2.3)."""
        leader = self._member.leader
        if not leader:
            return False
        return leader == self._member.me or now < self._heard_at + self._timing.election_s

    # --- as a candidate

    def begin(self, now: float) -> None:
        """Begin a pre-vote (thesis §9.6). If a majority grants it, `count_vote` begins the election."""
        member = self._member
        if member.quorum == 1:
            # The only voter would get no answer, and only an answer ends a pre-vote.
            self.campaign(now)
            return

        self.restart_timer(now)
        self._attempts += 1
        if self._attempts <= _QUICK_ATTEMPTS:
            self.deadline = now + self._timing.heartbeat_s * (1 + self._random.random()) / 2

        request = self._ask(member.term + 1, is_pre_vote=True)
        for node in member.others:
            member.send(node, request)
        self._count(member.me, member.id, is_granted=True)

    def campaign(self, now: float, *, is_handed_over: bool = False) -> None:
        """Begin a term, and ask for votes (paper §5.2).

        Args:
            is_handed_over: the leader wants this election, so members vote although they hear it (thesis §4.2.3).
        """
        member = self._member
        self._wait_for_votes(now)
        member.enter(member.term + 1)
        request = self._ask(member.term, is_handed_over=is_handed_over)
        self._vote_for_itself()
        # The term and the vote must be on disk first. After a restart, this member could otherwise vote twice (thesis §3.8).
        for node in member.others:
            member.send_when_written(node, request)

    def found(self, members: Members, term: int, now: float) -> None:
        """Begin the first term of a group, whose first entry lists its members. This is Majula's own; see `founding`."""
        member = self._member
        self.restart_timer(now)
        member.enter(term)

        # The log may still have the entry of an abandoned founding.
        first_index = member.commit + 1
        member.cut(first_index)
        member.append((Entry(first_index, term, MEMBERS, encode_members(members)),))

        # The others have agreed by their answers to `Hello`, so only this member's vote is missing.
        self._ask(term)
        self._granted.update(member.others)
        self._vote_for_itself()

    def count_vote(self, node: str, message: Vote, now: float) -> bool:
        """Count the answer to a request. Returns whether this member has won the election."""
        member = self._member
        asked = self._asked
        if asked is None or not self._is_current(asked):
            return False
        # A late answer to an earlier request promises nothing, and a granted pre-vote is not a vote.
        if message.of_term != asked.term or message.is_pre_vote != asked.is_pre_vote:
            return False

        self._count(node, message.member, message.is_granted)
        if len(self._granted) >= member.quorum:
            self._asked = None
            if not asked.is_pre_vote:
                return True
            self.campaign(now)
        elif self._is_lost():
            # Majula's own rule: Raft would wait for the timeout before it tries again.
            self._asked = None
            self.start_soon(now)
        return False

    def _is_current(self, request: VoteRequest) -> bool:
        """Whether this member is still in the term in which it made this request."""
        if request.is_pre_vote:
            return request.term == self._member.term + 1
        return request.term == self._member.term

    def _is_lost(self) -> bool:
        """Whether so many voters have refused or cannot be reached that the others are no majority."""
        member = self._member
        possible_voters = [node for node in member.peers if node not in self._refused and node not in self.away]
        return len(possible_voters) < member.quorum

    def _ask(self, term: int, *, is_pre_vote: bool = False, is_handed_over: bool = False) -> VoteRequest:
        """Begin a new count of votes, and return its request."""
        member = self._member
        log = member.log
        self._granted = set()
        self._refused = set()
        self._asked = VoteRequest(member.group, member.id, term, log.last_index, log.last_term, is_pre_vote, is_handed_over)
        return self._asked

    def _vote_for_itself(self) -> None:
        """Vote for this member. Like every vote, it is a message that waits for the disk (thesis §3.8)."""
        member = self._member
        member.vote = member.me
        member.send_when_written(member.me, Vote(member.group, member.id, member.term, member.term, is_granted=True))

    def _count(self, node: str, member_id: int, is_granted: bool) -> None:
        # Majula's own rule: a member with a new disk may have voted in this term with its old one. See `members`.
        if self._member.roster.counted.get(node) != member_id:
            return
        if is_granted:
            self._granted.add(node)
        else:
            self._refused.add(node)

    # --- as a voter

    def answer(self, node: str, request: VoteRequest, now: float) -> None:
        """Answer a RequestVote of this group. If the candidate has begun a later term, the core has already entered it.

        Learners and newcomers answer too, once they know the group (thesis §4.1). The entry that lists them may not have arrived
        yet, and the candidate knows whose votes count.
        """
        log = self._member.log
        # The election restriction (paper §5.4.1): a candidate whose log is behind might lack a committed entry.
        is_up_to_date = (request.last_term, request.last_index) >= (log.last_term, log.last_index)
        if request.is_pre_vote:
            self._answer_pre_vote(node, request, now, is_up_to_date=is_up_to_date)
        else:
            self._answer_vote(node, request, now, is_up_to_date=is_up_to_date)

    def _answer_pre_vote(self, node: str, request: VoteRequest, now: float, *, is_up_to_date: bool) -> None:
        """Say whether this member would vote for the candidate (thesis §9.6). That binds nobody, so nothing is stored."""
        member = self._member
        needs_leader = not self.hears_leader(now)
        is_granted = needs_leader and is_up_to_date and request.term > member.term
        if is_granted:
            # The candidate is about to campaign. A campaign of this member at the same time would split the votes.
            self.deadline = max(self.deadline, now + 2 * SOON_S)
        elif needs_leader and not is_up_to_date and member.leader:
            # A spare (see `spares`) misses the leader first, but cannot win. So this member does not wait for its own timer.
            self.start_soon(now)
        member.send(node, Vote(member.group, member.id, member.term, request.term, is_granted, is_pre_vote=True))

    def _answer_vote(self, node: str, request: VoteRequest, now: float, *, is_up_to_date: bool) -> None:
        member = self._member
        # A member votes for one candidate in a term (paper §5.2). That candidate gets the vote again if it asks again.
        has_free_vote = member.vote in ("", node)
        is_granted = is_up_to_date and request.term == member.term and has_free_vote
        if is_granted:
            member.vote = node
            self._wait_for_votes(now)
        # The vote must be on disk first. After a restart, this member could otherwise vote twice (thesis §3.8).
        member.send_when_written(node, Vote(member.group, member.id, member.term, request.term, is_granted))
