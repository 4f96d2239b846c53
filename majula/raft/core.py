"""The consensus of one member of a group: Raft.

The core has no clock, socket or disk. Its actor reports events and then calls `take` until it returns None:

    core.receive(node, message, now)        a message has arrived
    core.propose(data, now)                 a client writes
    core.written(number, now)               the disk has finished a write
    while (ready := core.take()) is not None:
        ...                                 send, write, apply, answer: see `Ready`

The actor also calls `on_timer(now)` at `next_deadline()`.

This module decides which messages count and when a term or a leadership ends. The rules of each role are in `elections`,
`follower` and `leader`. All four cite two sources:

- "paper": Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm (Extended Version)", 2014.
- "thesis": Ongaro, "Consensus: Bridging Theory and Practice", 2014.

Majula adds the founding of a group (`founding`), members that have lost their disks (`members`), and slow disks (`syncs`).
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from random import Random
from typing import Literal

from majula.raft.effects import Ready, Stored, Timing, Write
from majula.raft.elections import Elections
from majula.raft.follower import Follower
from majula.raft.founding import Founding
from majula.raft.groups import NotLeader
from majula.raft.leader import Leader
from majula.raft.member import Member
from majula.raft.messages import (
    AnyMessage,
    Append,
    AppendAnswer,
    Campaign,
    Entry,
    Hashes,
    Hello,
    HelloAnswer,
    Members,
    SnapshotHeader,
    Vote,
    VoteRequest,
)
from majula.raft.problems import Problem, problem_without_leader, start_empty
from majula.raft.progress import Progress
from majula.raft.syncs import Syncs

__all__ = ["Entry", "NotLeader", "RaftCore", "Ready", "Stored", "Timing", "Write"]

Role = Literal["leader", "follower", "candidate", "learner", "founding", "joining"]

# One `Ready` has at most so many committed entries, so that the actor can do other work in between.
MAX_APPLIED = 4_096
# They end with the one that reaches this size. Their values are in memory twice, until the log and the `Ready` have dropped them.
APPLY_BYTES = 4 << 20
# No group gets so many terms ahead of a member.
MAX_TERMS_AHEAD = 1 << 32


class RaftCore:
    """One member of a group.

    Args:
        me: its node.
        member: the random id of its file.
        peers: the nodes that found the group, as configured. If `me` is not among them, this member begins as a learner.
        is_returning: whether its machine was restored without the keys of the group; see `Member`.
    """

    def __init__(
        self,
        *,
        me: str,
        member: int,
        peers: tuple[str, ...],
        stored: Stored,
        timing: Timing,
        random: Random,
        now: float,
        is_returning: bool = False,
    ) -> None:
        self._timing = timing
        self._member = Member(me=me, id=member, peers=peers, stored=stored, syncs=Syncs(timing.election_s), now=now)
        self._member.is_returning = is_returning
        self._elections = Elections(self._member, timing, random, now)
        self._founding = Founding(self._member, self._elections, timing, random)
        self._follower = Follower(self._member)
        self._leader: Leader | None = None
        """The leadership of this member, while it leads."""

        self._has_news = True
        """Whether an event may have left something for `take`."""
        # The reads and the proposals that were open when this member ceased to lead. The next `Ready` reports them.
        self._lost: list[object] = []
        self._superseded = range(0)

        self._lives: dict[str, int] = {}
        """The last `life` that `path_changed` has reported for each node."""
        self._hello_at = now
        """When this member says hello again, if it has no leader then."""
        self._seeks_since: float | None = None
        """When this member began to say hello. It is None again as soon as there is a leader."""

        self.is_outvoted = False
        """Whether the state differs from that of the others, so that this member must not campaign. The actor sets it."""
        self.is_split = False
        """Whether this member is silent because it yields to another group, or looks for one; see `set_split`."""
        self.apart: frozenset[str] = frozenset()
        """The nodes that count as missing although they can be reached. The actor sets them; see `splits`."""
        self.ignored = 0
        """The number of received messages that no member of this group would send."""

        self._handlers: dict[type, Callable[..., None]] = {
            Hello: self._hello,
            HelloAnswer: self._founding.answered,
            VoteRequest: self._elections.answer,
            Vote: self._vote,
            Append: self._append,
            AppendAnswer: self._append_answer,
            Campaign: self._campaign,
        }

    # --- what others see

    @property
    def term(self) -> int:
        """The latest term that this member knows."""
        return self._member.term

    @property
    def leader(self) -> str:
        """The node that leads, or an empty string if this member knows no leader."""
        return self._member.leader

    @property
    def is_leader(self) -> bool:
        """Whether this member leads and knows all that is committed."""
        return self._leader is not None and self._leader.is_ready

    @property
    def role(self) -> Role:
        """What this member is at the moment."""
        member = self._member
        if self._leader is not None:
            return "leader" if self._leader.first else "founding"
        if member.is_learner:
            return "learner"
        # A member that hears a leader waits for no founding, even if its own log is still empty.
        if not member.is_founded and not member.leader:
            return "founding"
        if not member.is_listed:
            return "joining"
        if member.leader:
            return "follower"
        return "candidate"

    def members(self) -> dict[str, tuple[str, int | None]]:
        """The role of each other member, and how many entries it lacks.

        Only a leader knows that number, and only a leader lists the learners.
        A member is `missing` if it cannot be reached, or is `apart`.
        """
        member = self._member
        progresses: dict[str, Progress] = {}
        if self._leader is not None:
            progresses = self._leader.members

        others: dict[str, tuple[str, int | None]] = {}
        for node in dict.fromkeys((*member.others, *progresses)):
            progress = progresses.get(node)
            behind = None
            if progress is not None:
                behind = member.log.last_index - progress.match
            others[node] = (self._role_of(node, progress), behind)
        return others

    def _role_of(self, node: str, progress: Progress | None) -> str:
        member = self._member
        if not self._lives.get(node) or node in self.apart:
            return "missing"
        if node == member.leader:
            return "leader"

        is_voter = node in member.peers
        if progress is not None:
            if is_voter and progress.id != member.roster.last.ids.get(node):
                return "joining"
            if progress.is_stalled:
                return "stalled"
        return "follower" if is_voter else "learner"

    @property
    def peers(self) -> tuple[str, ...]:
        """The nodes that vote."""
        return self._member.peers

    @property
    def committed_peers(self) -> tuple[str, ...]:
        """The nodes that vote, without an uncommitted change. The tuple is empty before the founding."""
        if not self._member.is_founded:
            return ()
        return tuple(sorted(self._member.roster.settled.ids))

    @property
    def is_changing_members(self) -> bool:
        """Whether the log has a list of members that is not known to be committed."""
        return self._member.roster.is_changing

    @property
    def founding(self) -> Members:
        """The identity, version and predecessors of the group. Before the founding, its `group` is 0."""
        if not self._member.is_founded:
            return Members()
        return self._member.roster.last

    @property
    def lineage(self) -> Members:
        """The group's predecessors and the marks of `majula restore`, also before its founding."""
        if not self._member.is_founded:
            return self._member.lineage
        return self.founding

    @property
    def syncs(self) -> Syncs:
        """How long this member's disk takes."""
        return self._member.syncs

    @property
    def has_diverged(self) -> bool:
        """Whether this member has applied other entries than the group, or has come to another state."""
        return self.is_outvoted or self._follower.contradicts_leader

    def standing(self, now: float) -> tuple[object, ...] | None:
        """A value that changes when `problem`, the role, the voters or the founding do. It is cheaper to compare than those.

        Returns None while they may change at any time.
        """
        member = self._member
        if not member.leader or not member.is_bound:
            return None
        roster = member.roster
        is_stalled = member.syncs.is_stalled(now)
        return member.term, member.leader, self.is_leader, roster.last, roster.settled, self.has_diverged, is_stalled

    def trusts(self, node: str) -> bool:
        """Whether this node may lead or campaign.

        This is Majula's own rule. Raft listens to every server (thesis §4.1), but a learner must not be able to take over.
        """
        member = self._member
        # The leader may be a voter whose entry has not arrived here yet.
        if node == member.leader or node in member.peers:
            return True
        # A member without a leader may have missed changes of the members, so it also trusts the voters that others name.
        return not member.leader and node in self._founding.known

    def problem(self, now: float, *, name: str, path: str) -> Problem | None:
        """What keeps this member from working, if anything does.

        Args:
            name: the group's name.
            path: the group's directory at this node.
        """
        member = self._member
        if self.has_diverged:
            return Problem("diverged", f"the keys at {member.me} differ from those of the group: {start_empty(path)}")
        if member.syncs.is_stalled(now):
            return Problem("disk_stalled", f"the disk of {path} at {member.me} does not answer: check or replace it")
        if member.leader:
            return None

        problem = problem_without_leader(member, self._founding.answers, name=name, path=path)
        # The others get an election timeout to answer. Otherwise every election would be reported as a missing majority.
        has_waited = self._seeks_since is not None and now > self._seeks_since + self._timing.election_s
        if problem is not None and problem.kind == "no_majority" and not has_waited:
            return None
        return problem

    def older_nodes(self) -> list[str]:
        """The members and learners that may not understand all of `VERSION`. Only a leader knows any."""
        if self._leader is None:
            return []
        return self._leader.older_nodes()

    def hashes(self, hashes: tuple[tuple[int, int], ...]) -> list[tuple[str, Hashes]]:
        """The messages that tell the others these hashes of the state; see `comparison`."""
        member = self._member
        # Version 1 cannot decode `Hashes`. A leader knows the version of each node, and a follower only that of the whole group.
        nodes: list[str] = []
        if self._leader is not None:
            nodes = [node for node, progress in self._leader.members.items() if progress.version > 1]
        elif self.founding.version > 1 and not member.is_learner:
            nodes = list(member.others)
        return [(node, Hashes(member.group, member.id, member.term, hashes)) for node in nodes]

    def durable(self, index: int) -> int:
        """How many voters have this entry on disk. A member that does not lead returns 0."""
        if self._leader is None:
            return 0
        return self._leader.durable(index)

    @property
    def first_index(self) -> int:
        """The first entry of the log. The disk may drop earlier ones, once the state on disk includes them."""
        return self._member.log.before_index + 1

    # --- requests

    def propose(self, data: bytes, now: float) -> int:
        """Add a command to the log, and return its index.

        The command is done when `Ready.committed` has the entry with this index and the present term.

        Raises:
            NotLeader: this member does not lead, still founds the group, or is handing over.
            Overloaded: too many proposals are not committed yet.
        """
        self._event(now)
        if self._leader is None or not self._leader.first or self._leader.is_handing_over:
            raise self._not_leader()
        return self._leader.propose(data)

    def change_members(self, node: str, now: float, *, is_voter: bool) -> int:
        """Make a learner a voter, or remove a voter. Returns the index of that entry, or 0 if there is nothing to change.

        The change is done in the same way as a proposal.

        Raises:
            NotLeader: also if the leader itself is to be removed. It hands over, and its successor removes it.
            Unavailable: the change may succeed later, for example when the learner has caught up.
            Conflict, LimitReached: the change is refused.
        """
        self._event(now)
        # A leader first commits an entry of its own, because a former leader may have begun another change; see `membership`.
        if self._leader is None or not self._leader.is_ready or self._leader.is_handing_over:
            raise self._not_leader()
        index = self._leader.change_members(node, now, is_voter=is_voter)
        if index is None:
            raise self._not_leader()
        return index

    def read(self, token: object, now: float) -> None:
        """Begin a linearizable read (thesis §6.4).

        `Ready.readable` returns the token when the state has all that was committed before this call.

        Raises:
            NotLeader: this member does not lead.
        """
        self._event(now)
        if self._leader is None:
            raise self._not_leader()
        self._leader.reads.add(token, now)

    def hand_over(self, now: float, to: str = "") -> bool:
        """Begin to transfer the leadership to the member `to`, or by default to any other (thesis §3.10).

        Returns False if this member does not lead, or no such member is alive.
        """
        self._event(now)
        if self._leader is None:
            return False
        if to:
            return self._leader.hand_over(now, [to])
        return self._leader.hand_over(now)

    def _not_leader(self) -> NotLeader:
        """The error that sends a client to the leader (thesis §6.2)."""
        leader = self._member.leader
        if leader == self._member.me:
            leader = ""  # This leader refuses the request, so it must not name itself.
        return NotLeader(leader=leader, term=self._member.term)

    # --- events

    def _event(self, now: float) -> None:
        """Begin an event: note its time, and that `take` may find something."""
        self._has_news = True
        self._member.now = now

    def configure(self, peers: tuple[str, ...], now: float) -> None:
        """Apply changed `peers` of the configuration. Once the group is founded, they only say where to look for it."""
        self._event(now)
        if not self._member.is_founded:
            # A founding with the former peers must not go on, whether this member leads it already or still waits for its disk.
            self._end_leadership(now)
            self._elections.cancel(now)
        self._member.configured = peers

    def set_split(self, is_split: bool, now: float) -> None:
        """Silence this member, or end its silence. This is Majula's own; see `splits`.

        A member is silent while it yields to another group, or looks for one. To its own group it then seems to be down.
        """
        self._event(now)
        self.is_split = is_split
        if is_split:
            self._end_leadership(now)
            self._elections.cancel(now)  # A vote that arrives after the silence must not make this member the leader.
            # The search for a leader begins anew after the silence, because the answers will be outdated by then.
            self._founding.end()
            self._seeks_since = None

    def path_changed(self, node: str, life: int, now: float) -> None:
        """Note that another member's actor has started, or can no longer be reached.

        Args:
            life: a number that differs for each start of that actor, or 0 if it cannot be reached.
        """
        self._event(now)
        member = self._member
        former_life = self._lives.get(node, life)
        # Only voters are remembered as away. Learners come and go, and would make these collections grow.
        if life:
            self._lives[node] = life
            self._elections.away.discard(node)
        elif node in member.peers:
            self._lives[node] = 0
            self._elections.away.add(node)
        else:
            self._lives.pop(node, None)

        if self._leader is not None:
            self._leader.path_changed(node, life)
        elif node == member.leader and (not life or life != former_life):
            # Majula's own rule: a leader that is gone or has restarted leads no more, so nobody waits for the election timeout.
            member.leader = ""
            self._elections.start_soon(now)

        # The founding needs the answer of every member, and this may be the last one.
        if life and not member.is_founded:
            self._hello_at = now

    def written(self, number: int, now: float) -> None:
        """Note that the `Write` with this number is on disk."""
        self._event(now)
        member = self._member
        member.written(number)

        # A candidate's vote for itself has waited for this write, like any other vote. It does not travel over the network.
        own_messages = [message for node, message in member.outbox if node == member.me]
        if own_messages:
            member.outbox = [(node, message) for node, message in member.outbox if node != member.me]
            for message in own_messages:
                self.receive(member.me, message, now)

        # The leader's own disk may complete a majority (thesis §10.2.1).
        if self._leader is not None:
            self._leader.advance(now)

    # --- time

    def next_deadline(self) -> float:
        """When `on_timer` must be called."""
        if self.is_split:
            return inf
        if self._leader is not None:
            return self._leader.deadline
        if self._member.leader:
            return self._elections.deadline
        return min(self._elections.deadline, self._hello_at)

    def on_timer(self, now: float) -> None:
        """Do what is due: the heartbeats of a leader, an election, or the search for a leader."""
        if self.is_split:
            return
        self._event(now)
        if self._leader is not None:
            still_leads = self._leader.on_timer(now)
            if not still_leads:
                self._end_leadership(now)
            return

        member = self._member
        if self._elections.is_due(now):
            # The leader has been silent for an election timeout (paper §5.2). Clients must not be sent there (thesis §6.2).
            member.leader = ""
            if self._may_lead:
                self._elections.begin(now)
            else:
                self._elections.restart_timer(now)

        # Majula's own rule: a member without a leader says hello. That founds a group, finds a leader, or explains why not.
        if not member.leader and now >= self._hello_at:
            if self._seeks_since is None:
                self._seeks_since = now
            self._hello_at = now + self._timing.heartbeat_s
            self._founding.begin(now)

    # --- terms and leadership

    @property
    def _may_lead(self) -> bool:
        """Whether this member may campaign. These conditions are Majula's own."""
        member = self._member
        # Only the founding chooses the first leader; see `founding`.
        if not member.is_founded:
            return False
        # A learner or a newcomer does not count for a majority, so it must not lead one; see `members`.
        if not member.is_listed:
            return False
        # A snapshot is about to replace the log with which this member would be elected.
        if self._follower.is_installing:
            return False
        # A leader answers reads from its state, and copies that state to others.
        if self.has_diverged:
            return False
        # A stalled disk could not store the new term and the vote.
        return not member.syncs.is_stalled(member.now)

    def _follow(self, leader: str) -> None:
        """Note who leads, which may be this member, and end the search for a leader."""
        self._member.leader = leader
        self._seeks_since = None
        self._founding.end()

    def _end_leadership(self, now: float) -> None:
        """Forget who leads. If this member does, it steps down, and fails the requests that are open."""
        if self._leader is not None:
            self._lost += self._leader.reads.take_all()
            self._superseded = range(self._member.applied + 1, self._member.log.last_index + 1)
            self._leader = None
            # The election timer did not run during the leadership, so its deadline may have passed.
            self._elections.restart_timer(now)
        self._member.leader = ""

    # --- messages

    def receive(self, node: str, message: AnyMessage, now: float) -> None:
        """Handle a message from another node. This does not raise, whatever the message contains."""
        if self.is_split:
            return
        self._event(now)
        member = self._member
        handle = self._handlers.get(type(message))
        if handle is None or not self._is_admitted(node, message):
            self.ignored += 1
            return

        if message.term > member.term:
            is_to_be_handled = self._meet_later_term(node, message, now)
            if not is_to_be_handled:
                return
        # Messages of an earlier leadership are stale (paper §5.1). Those of elections check their terms themselves.
        if message.term < member.term and isinstance(message, Append | AppendAnswer | Campaign):
            if isinstance(message, Append):
                # The sender was deposed and does not know it. It steps down when it sees this member's term.
                member.send(node, member.answer(0, 0))
            return
        handle(node, message, now)

    def _is_admitted(self, node: str, message: AnyMessage) -> bool:
        """Whether a message concerns this group, and its sender may send it. These rules are Majula's own."""
        member = self._member
        # Each term is stored, so one invalid number could stop the group for good.
        if message.term > member.term + MAX_TERMS_AHEAD:
            return False
        # A learner needs only these two messages: it says hello, and it answers the leader.
        if isinstance(message, Hello):
            return True
        if not self.trusts(node):
            return isinstance(message, AppendAnswer)
        # An answer from another group is how this member finds out that there are two; see `problems`.
        if isinstance(message, HelloAnswer):
            return True
        if message.group == member.group:
            return True

        # A member that knows of no committed entry of its own group takes the log of whoever leads; see `founding`.
        if isinstance(message, Append) and message.group and not member.is_bound:
            # If this member is ahead, it was restored from a backup beside that group. Only the operator can choose between them.
            return message.commit >= member.commit
        # A member with an empty disk knows no group yet, so its answers name none. It counts for no majority.
        return message.group == 0 and isinstance(message, AppendAnswer | Vote)

    def _meet_later_term(self, node: str, message: AnyMessage, now: float) -> bool:
        """Enter the later term of a message (paper §5.1), unless an exception applies. Returns whether to handle the message."""
        # The sender may belong to another group, whose terms mean nothing here.
        if isinstance(message, Hello | HelloAnswer):
            return True

        if not self.trusts(node):
            # A learner must not choose the term or depose the leader. If need be, the leader begins the next term itself.
            is_same_group = message.group == self._member.group
            if self._leader is not None and is_same_group and self._leader.needs_later_term(node, now):
                self._end_leadership(now)
                self._elections.campaign(now, is_handed_over=True)
            return False

        if isinstance(message, VoteRequest):
            # A pre-vote only asks about a term that has not begun (thesis §9.6).
            if message.is_pre_vote:
                return True
            # A candidate must not depose a working leader, unless that leader has asked for the election (thesis §4.2.3).
            if self._elections.hears_leader(now) and not message.is_handed_over:
                return False

        self._end_leadership(now)
        self._member.enter(message.term)
        return True

    def _hello(self, node: str, message: Hello, now: float) -> None:
        self._founding.answer(node, message)
        if message.group:
            # A removed voter may not know of its removal. It has to become a learner, so that it gets that entry.
            is_learner = message.group == self._member.group
        else:
            is_learner = message.is_learner

        if not is_learner and not self.trusts(node):
            self.ignored += 1
        if self._leader is not None:
            self._leader.greeted(node, is_learner=is_learner, now=now)

    def _vote(self, node: str, message: Vote, now: float) -> None:
        # A candidate with the votes of a majority leads (paper §5.2).
        if self._leader is None and self._elections.count_vote(node, message, now):
            self._follow(self._member.me)
            self._leader = Leader(self._member, self._timing, now)

    def _append(self, node: str, message: Append, now: float) -> None:
        # A term has at most one leader (paper §5.2), so no correct member has sent this.
        if self._leader is not None:
            self.ignored += 1
            return

        member = self._member
        if message.group != member.group:
            # The entries of another founding may have the same indexes and terms, so the consistency check would accept them.
            member.cut(member.commit + 1)
        if node != member.leader:
            self._follow(node)
        self._elections.heard(now)
        self._follower.append(node, message)

    def _append_answer(self, node: str, message: AppendAnswer, now: float) -> None:
        if self._leader is not None:
            self._leader.answered(node, message, now)

    def _campaign(self, node: str, message: Campaign, now: float) -> None:
        # This election skips the timeout and the pre-vote, so only the leader may ask for it (thesis §3.10).
        if node == self._member.leader and self._may_lead:
            self._elections.campaign(now, is_handed_over=True)

    # --- snapshots (paper §7)

    def snapshot(self, node: str = "") -> SnapshotHeader:
        """The header of a snapshot of the present state.

        Args:
            node: the member in `Ready.snapshot_for` that gets the snapshot. The log after the snapshot is kept until that
                member has it, unless the log becomes very long.
        """
        member = self._member
        if self._leader is not None and node:
            self._leader.snapshot_begins(node)

        if member.is_bound:
            members = member.roster.settled
        else:
            # A restored founder sends its state before the founding entry is committed, so that state lists no members yet.
            members = Members(predecessors=member.lineage.predecessors)
        index_term = member.log.term_at(member.applied) or 0
        return SnapshotHeader(member.group, member.id, member.term, member.applied, index_term, members)

    def accepts(self, node: str, snapshot: SnapshotHeader, now: float) -> bool:
        """Whether a complete snapshot is of use. If so, the actor puts it in the place of the state, and calls `installed`.

        The log takes no entries until then. A snapshot contains only committed entries, so it outlasts a change of leader.
        """
        self._event(now)
        member = self._member
        # A leader never replaces its log (paper §5.3), and a silent member takes nothing from its group.
        if self._leader is not None or self.is_split:
            return False
        # A learner must not be able to replace the state of a member.
        if not self.trusts(node):
            return False
        # The state of another group would replace committed entries of this one.
        if snapshot.group != member.group and member.is_bound:
            return False
        if not self._follower.accepts(snapshot):
            return False

        # An election in progress must end, because its request describes a log that is about to be replaced.
        self._elections.cancel(now)
        return True

    def installed(self, snapshot: SnapshotHeader, now: float) -> None:
        """Note that an accepted snapshot is on disk."""
        self._event(now)
        self._follower.installed(snapshot)

    # --- what the actor has to do

    def take_messages(self) -> list[tuple[str, AnyMessage]]:
        """Take only the messages of the next `Ready`, so that the actor can send them before it does the rest."""
        member = self._member
        if self._leader is not None:
            self._leader.send()
        messages = member.outbox
        member.outbox = []
        return messages

    def take_readable(self) -> list[object]:
        """Take only the reads that wait for no entry to be applied, so that the actor can answer them before the rest."""
        if self._leader is None:
            return []
        return self._leader.reads.take()

    def take(self) -> Ready | None:
        """What the actor has to do now. After None, there is nothing to do until the next event."""
        if not self._has_news:
            return None
        member = self._member
        leader = self._leader
        log = member.log

        # A leader sends its entries while its own disk writes them (thesis §10.2.1).
        if leader is not None:
            leader.send()
        write = member.take_write()

        # The disk stores the state together with the log, so the state must not be ahead of the log that the disk was given.
        applicable = min(member.commit, log.handed)
        apply_until = min(applicable, member.applied + MAX_APPLIED)
        committed: tuple[Entry, ...] = ()
        # Superseded proposals fail first. Otherwise a client could get the result of another leader's entry at its index.
        if apply_until > member.applied and not self._superseded:
            committed = log.between_within(member.applied, apply_until, APPLY_BYTES)
            member.applied += len(committed)

        readable: list[object] = []
        snapshot_for: tuple[str, ...] = ()
        if leader is not None:
            readable = leader.reads.take()
            snapshot_for = leader.take_snapshots()

        # The next call has work without a further event if entries are left to apply, or another round of reads can begin.
        self._has_news = member.applied < applicable or bool(readable)
        has_work = member.outbox or write or committed or readable or self._lost or self._superseded or snapshot_for
        if not has_work:
            return None

        ready = Ready(
            tuple(member.outbox), write, committed, tuple(readable), tuple(self._lost), tuple(self._superseded), snapshot_for
        )
        member.outbox = []
        self._lost = []
        self._superseded = range(0)

        # An entry leaves the log only when it is applied and written (paper §7). Unless the log is very long, it also stays
        # while a member will need it after a snapshot.
        oldest_snapshot = inf
        if leader is not None:
            oldest_snapshot = leader.oldest_snapshot
        log.trim(min(member.applied, log.written), oldest_snapshot)
        return ready
