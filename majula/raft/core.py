"""The consensus of one member of a group: Raft, as in the paper "In Search of an Understandable Consensus Algorithm".

The core has no clock, socket or disk. Its actor reports events and then calls `take` until it returns None:

    core.receive(node, message, now)         a message has arrived
    core.propose(data, now)                 a client writes
    core.written(number, now)               the disk has finished a write
    while (ready := core.take()) is not None:
        ...                                 send, write, apply, answer: see `Ready`

It calls `on_timer(now)` at `next_deadline()`.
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
from majula.raft.syncs import Syncs

__all__ = ["Entry", "NotLeader", "RaftCore", "Ready", "Stored", "Timing", "Write"]

Role = Literal["leader", "follower", "candidate", "learner", "founding", "joining"]

# What the state applies in one go.
APPLY_MAX = 4_096
# No group gets so far ahead of a member. Each term is stored, so one invalid number could stop a group for good.
TERMS_AHEAD_MAX = 1 << 32


class RaftCore:
    """One member.

    Args:
        me: its node.
        member: the random id of its file.
        peers: the nodes that found the group, as configured. If `me` is none of them, it begins as a learner.
        is_returning: its machine was restored without the keys of the group; see `Member`.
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
        self._has_news = True
        """Whether an event may have left something to be done."""
        self._lost: list[object] = []
        self._superseded = range(0)
        self._lives: dict[str, int] = {}
        self._hello_at = now
        self._seeks_since: float | None = None
        """When it has begun to say hello; None: it has a leader."""
        self.is_outvoted = False
        """Set by the actor: the state differs from that of the others, so this member does not campaign."""
        self.is_split = False
        """Whether this member is silent because it yields to another group, or looks for one; see `set_split`."""
        self.apart: frozenset[str] = frozenset()
        """Set by the actor: nodes that count as missing although they can be reached; see `splits`."""
        self.ignored = 0
        """Messages that no member of this group sends."""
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
        """The latest leadership that this member knows."""
        return self._member.term

    @property
    def leader(self) -> str:
        """The node that leads; "": none is known."""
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
        if not member.is_founded and not member.leader:
            return "founding"
        if not member.is_listed:
            return "joining"
        return "follower" if member.leader else "candidate"

    def members(self) -> dict[str, tuple[str, int | None]]:
        """The other members: what each is (`missing`: unreachable or `apart`), and how many entries it is known to lack."""
        member = self._member
        known = self._leader.members if self._leader is not None else {}
        others: dict[str, tuple[str, int | None]] = {}
        for node in dict.fromkeys((*member.others, *known)):
            progress = known.get(node)
            role = "follower" if node in member.peers else "learner"
            if not self._lives.get(node) or node in self.apart:
                role = "missing"
            elif node == member.leader:
                role = "leader"
            elif progress is not None and node in member.peers and progress.id != member.roster.last.ids.get(node):
                role = "joining"
            elif progress is not None and progress.is_stalled:
                role = "stalled"
            behind = member.log.last_index - progress.match if progress is not None else None
            others[node] = (role, behind)
        return others

    @property
    def peers(self) -> tuple[str, ...]:
        """The nodes that vote."""
        return self._member.peers

    @property
    def committed_peers(self) -> tuple[str, ...]:
        """The nodes that vote, without a change that is under way; empty before the founding."""
        return tuple(sorted(self._member.roster.settled.ids)) if self._member.is_founded else ()

    @property
    def is_changing_members(self) -> bool:
        return self._member.roster.is_changing

    @property
    def founding(self) -> Members:
        """Identity, version and predecessors of the group; its `group` is 0 before the founding."""
        return self._member.roster.last if self._member.is_founded else Members()

    @property
    def lineage(self) -> Members:
        """The group's predecessors and the marks of `majula restore`, also before its founding."""
        return self.founding if self._member.is_founded else self._member.lineage

    @property
    def syncs(self) -> Syncs:
        """How long this member's disk takes."""
        return self._member.syncs

    @property
    def has_diverged(self) -> bool:
        """Whether this member has applied something else than the group."""
        return self.is_outvoted or self._follower.contradicts_leader

    def standing(self, now: float) -> tuple[object, ...] | None:
        """A value that changes with `problem`, the role, the members and the founding. None: they may change at any time."""
        member, roster = self._member, self._member.roster
        if not member.leader or not member.is_bound:
            return None
        is_stalled = member.syncs.is_stalled(now)
        return member.term, member.leader, self.is_leader, roster.last, roster.settled, self.has_diverged, is_stalled

    def trusts(self, node: str) -> bool:
        """Whether this node may lead or campaign. A member without a leader may have missed changes of the members."""
        member = self._member
        return node == member.leader or node in member.peers or (not member.leader and node in self._founding.known)

    def problem(self, now: float, *, name: str, path: str) -> Problem | None:
        """What keeps this member from working. name: the group's name. path: its directory at this node."""
        member = self._member
        if self.has_diverged:
            return Problem("diverged", f"the keys at {member.me} differ from those of the group: {start_empty(path)}")
        if member.syncs.is_stalled(now):
            return Problem("disk_stalled", f"the disk of {path} at {member.me} does not answer: check or replace it")
        if member.leader:
            return None
        problem = problem_without_leader(member, self._founding.answers, name=name, path=path)
        has_waited = self._seeks_since is not None and now > self._seeks_since + self._timing.election_s
        if problem is not None and problem.kind == "no_majority" and not has_waited:  # the others may still answer
            return None
        return problem

    def older_nodes(self) -> list[str]:
        """The members and learners that may not understand all of `VERSION`, as this leader knows."""
        return self._leader.older_nodes() if self._leader is not None else []

    def hashes(self, hashes: tuple[tuple[int, int], ...]) -> list[tuple[str, Hashes]]:
        """The messages that tell the others these hashes of the state."""
        member = self._member
        if self._leader is not None:
            nodes = [node for node, progress in self._leader.members.items() if progress.version > 1]
        else:
            nodes = list(member.others) if self.founding.version > 1 and not member.is_learner else []
        return [(node, Hashes(member.group, member.id, member.term, hashes)) for node in nodes]

    def durable(self, index: int) -> int:
        """How many voting members have an entry on disk, as this leader knows."""
        return self._leader.durable(index) if self._leader is not None else 0

    @property
    def first_index(self) -> int:
        """Entries before this one are not needed on disk any more, once the state on disk includes them."""
        return self._member.log.before_index + 1

    # --- events

    def _event(self, now: float) -> None:
        self._has_news = True
        self._member.now = now

    def configure(self, peers: tuple[str, ...], now: float) -> None:
        """The configured peers have changed. Once the group is founded, they only say where to look for it."""
        self._event(now)
        if not self._member.is_founded:
            self._end_leadership(now)
            self._elections.heard(now)  # ends a founding that waits for the disk
        self._member.configured = peers

    def set_split(self, is_split: bool, now: float) -> None:
        """Silence this member, or end its silence.

        While it yields to another group, or looks for one, this member is silent: to its own group it seems to be down.
        """
        self._event(now)
        self.is_split = is_split
        if is_split:
            self._end_leadership(now)
            self._elections.heard(now)  # ends a campaign
            self._founding.end()
            self._seeks_since = None

    def receive(self, node: str, message: AnyMessage, now: float) -> None:
        """A message from another member. Whatever it contains, this does not raise."""
        if self.is_split:
            return
        self._event(now)
        member = self._member
        handle = self._handlers.get(type(message))
        if handle is None or not self._is_admitted(node, message):
            self.ignored += 1
            return
        if message.term > member.term and not self._enter(node, message, now):
            return
        if message.term < member.term and isinstance(message, Append | AppendAnswer | Campaign):
            if isinstance(message, Append):
                # A leader that was cut off: it steps down when it sees this term.
                member.send(node, member.answer(0, 0))
            return
        handle(node, message, now)

    def _is_admitted(self, node: str, message: AnyMessage) -> bool:
        """Whether a message concerns this group, and the sender may send it."""
        member = self._member
        if message.term > member.term + TERMS_AHEAD_MAX:
            return False
        if isinstance(message, Hello):
            return True
        if not self.trusts(node):
            return isinstance(message, AppendAnswer)
        if isinstance(message, HelloAnswer):
            return True
        if message.group == member.group:
            return True
        if isinstance(message, Append) and message.group and not member.is_bound:
            return message.commit >= member.commit  # else this member was restored beside that group
        return message.group == 0 and isinstance(message, AppendAnswer | Vote)

    def _enter(self, node: str, message: AnyMessage, now: float) -> bool:
        """Enter a later term than the own one, if this message begins it. Returns whether the message is to be handled."""
        if isinstance(message, Hello | HelloAnswer):
            return True
        if not self.trusts(node):
            if self._leader is not None and message.group == self._member.group and self._leader.needs_later_term(node, now):
                self._end_leadership(now)
                self._elections.campaign(now, is_handed_over=True)
            return False  # A learner does not choose the term.
        if isinstance(message, VoteRequest):
            if message.is_pre_vote:
                return True
            if self._elections.hears_leader(now) and not message.is_handed_over:
                return False
        self._end_leadership(now)
        self._member.enter(message.term)
        return True

    def _end_leadership(self, now: float) -> None:
        if self._leader is not None:
            self._lost += self._leader.reads.take_all()
            self._superseded = range(self._member.applied + 1, self._member.log.last_index + 1)
            self._leader = None
            self._elections.wait(now)
        self._member.leader = ""

    def path_changed(self, node: str, life: int, now: float) -> None:
        """Another member's actor has started, or can no longer be reached.

        Args:
            life: which start of it; 0: it is away.
        """
        self._event(now)
        was = self._lives.get(node, life)
        self._lives[node] = life
        if not life and node not in self._member.peers:
            del self._lives[node]
        if life:
            self._elections.away.discard(node)
        elif node in self._member.peers:
            self._elections.away.add(node)
        if self._leader is not None:
            self._leader.path_changed(node, life)
        elif node == self._member.leader and (not life or life != was):
            self._member.leader = ""
            self._elections.soon(now)
        if life and not self._member.is_founded:
            self._hello_at = now

    def propose(self, data: bytes, now: float) -> int:
        """Add a command to the log. It is done when `Ready.committed` has the entry with this index and the present term.

        Raises:
            NotLeader: another member leads, or none.
            Overloaded: too many proposals are not committed yet.
        """
        self._event(now)
        if self._leader is None or not self._leader.first or self._leader.is_handing_over:
            raise self._not_leader()
        return self._leader.propose(data)

    def change_members(self, node: str, now: float, *, is_voter: bool) -> int:
        """Let a learner vote, or remove a member. It is done as a proposal is. Returns its index; 0: there is nothing to change.

        Raises:
            NotLeader: also if the leader itself is to be removed. It hands over, and its successor does that.
            Unavailable: not yet; the learner is catching up. Conflict, LimitReached: the change is refused.
        """
        self._event(now)
        if self._leader is None or not self._leader.is_ready or self._leader.is_handing_over:
            raise self._not_leader()
        index = self._leader.change_members(node, now, is_voter=is_voter)
        if index is None:
            raise self._not_leader()
        return index

    def read(self, token: object, now: float) -> None:
        """Ask for a time at which the state has all that was committed before this call. `Ready.readable` has the token then.

        Raises:
            NotLeader: another member leads, or none.
        """
        self._event(now)
        if self._leader is None:
            raise self._not_leader()
        self._leader.reads.add(token, now)

    def _not_leader(self) -> NotLeader:
        leader = self._member.leader
        return NotLeader(leader="" if leader == self._member.me else leader, term=self._member.term)

    def written(self, number: int, now: float) -> None:
        """A write is on disk."""
        self._event(now)
        member = self._member
        member.written(number)
        own = [message for node, message in member.outbox if node == member.me]
        if own:
            member.outbox = [(node, message) for node, message in member.outbox if node != member.me]
            for message in own:
                self.receive(member.me, message, now)
        if self._leader is not None:
            self._leader.advance(now)

    def hand_over(self, now: float, to: str = "") -> bool:
        """Let this member lead, or any other. False: no such member is alive, or this one does not lead."""
        self._event(now)
        return self._leader is not None and self._leader.hand_over(now, [to] if to else None)

    def next_deadline(self) -> float:
        """When `on_timer` must be called."""
        if self.is_split:
            return inf
        if self._leader is not None:
            return self._leader.deadline
        return self._elections.deadline if self._member.leader else min(self._elections.deadline, self._hello_at)

    def on_timer(self, now: float) -> None:
        """Time has passed."""
        if self.is_split:
            return
        self._event(now)
        member = self._member
        if self._leader is not None:
            if not self._leader.on_timer(now):
                self._end_leadership(now)
            return
        if self._elections.is_due(now):
            member.leader = ""
            if self._may_lead:
                self._elections.begin(now)
            else:
                self._elections.wait(now)
        if not member.leader and now >= self._hello_at:
            if self._seeks_since is None:
                self._seeks_since = now
            self._hello_at = now + self._timing.heartbeat_s
            self._founding.begin(now)

    @property
    def _may_lead(self) -> bool:
        member = self._member
        is_fit = not (self._follower.is_installing or self.has_diverged or member.syncs.is_stalled(member.now))
        return member.is_founded and member.is_listed and is_fit

    def _follow(self, leader: str) -> None:
        self._member.leader = leader
        self._seeks_since = None
        self._founding.end()

    # --- messages

    def _hello(self, node: str, message: Hello, now: float) -> None:
        self._founding.answer(node, message)
        # A member that was removed learns that from the log, as a learner.
        is_learner = message.group == self._member.group if message.group else message.is_learner
        if not is_learner and not self.trusts(node):
            self.ignored += 1
        if self._leader is not None:
            self._leader.greeted(node, is_learner=is_learner, now=now)

    def _vote(self, node: str, message: Vote, now: float) -> None:
        if self._leader is None and self._elections.counts(node, message, now):
            self._follow(self._member.me)
            self._leader = Leader(self._member, self._timing, now)

    def _append(self, node: str, message: Append, now: float) -> None:
        member = self._member
        if self._leader is not None:
            self.ignored += 1
            return
        if message.group != member.group:
            member.cut(member.commit + 1)
        if node != member.leader:
            self._follow(node)
        self._elections.heard(now)
        self._follower.append(node, message)

    def _append_answer(self, node: str, message: AppendAnswer, now: float) -> None:
        if self._leader is not None:
            self._leader.answered(node, message, now)

    def _campaign(self, node: str, message: Campaign, now: float) -> None:
        if node == self._member.leader and self._may_lead:
            self._elections.campaign(now, is_handed_over=True)

    # --- snapshots

    def snapshot(self, node: str = "") -> SnapshotHeader:
        """The header of a snapshot as it is now, for a member in `Ready.snapshot_for`. The log is kept from there on until
        the member has it, unless it becomes very long."""
        member, index = self._member, self._member.applied
        if self._leader is not None and node:
            self._leader.snapshot_begins(node)
        members = member.roster.settled if member.is_bound else Members(predecessors=member.lineage.predecessors)
        return SnapshotHeader(member.group, member.id, member.term, index, member.log.term_at(index) or 0, members)

    def accepts(self, node: str, snapshot: SnapshotHeader, now: float) -> bool:
        """Whether a complete snapshot is of use. If so, put it in the place of the state, and then call `installed`.

        The log takes no entries until then. A snapshot stays valid when the leader changes: it contains committed entries only.
        """
        self._event(now)
        member = self._member
        is_ours = self.trusts(node) and (snapshot.group == member.group or not member.is_bound)
        if self._leader is not None or self.is_split or not is_ours or not self._follower.accepts(snapshot):
            return False
        self._elections.heard(now)
        return True

    def installed(self, snapshot: SnapshotHeader, now: float) -> None:
        """The snapshot is on disk."""
        self._event(now)
        self._follower.installed(snapshot)

    # --- what is to be done

    def take_messages(self) -> list[tuple[str, AnyMessage]]:
        """The messages of the next `take`, for an actor that sends them before it does the rest."""
        member = self._member
        if self._leader is not None:
            self._leader.send()
        messages, member.outbox = member.outbox, []
        return messages

    def take_readable(self) -> list[object]:
        """The reads of the next `take` that wait for no entry to be applied, for an actor that answers them before the rest."""
        return self._leader.reads.take() if self._leader is not None else []

    def take(self) -> Ready | None:
        """What the actor has to do now. None: nothing, until the next event."""
        if not self._has_news:
            return None
        member, leader = self._member, self._leader
        log = member.log
        if leader is not None:
            leader.send()
        write = member.take_write()
        committed: tuple[Entry, ...] = ()
        # The disk gets the state together with the log, so the state must not be ahead of it.
        apply_until = min(member.commit, log.handed, member.applied + APPLY_MAX)
        # Who waits for a proposal must not take the entry in its place for it.
        if apply_until > member.applied and not self._superseded:
            committed = log.between(member.applied, apply_until)
            member.applied = apply_until
        readable: list[object] = []
        snapshot_for: tuple[str, ...] = ()
        if leader is not None:
            readable = leader.reads.take()
            snapshot_for = leader.take_snapshots()
        # More entries can be applied, or the next round of reads can begin.
        self._has_news = member.applied < min(member.commit, log.handed) or bool(readable)
        if not (member.outbox or write or committed or readable or self._lost or self._superseded or snapshot_for):
            return None
        ready = Ready(
            tuple(member.outbox), write, committed, tuple(readable), tuple(self._lost), tuple(self._superseded), snapshot_for
        )
        member.outbox = []
        self._lost = []
        self._superseded = range(0)
        oldest_snapshot = leader.oldest_snapshot if leader is not None else inf
        log.trim(min(member.applied, log.written), oldest_snapshot)
        return ready
