"""A leader's part of replication: sections 5.3 and 5.4 of the Raft paper."""

from __future__ import annotations

from collections.abc import Collection
from math import inf
from operator import attrgetter

from msgspec.structs import replace

from majula.errors import Conflict, Overloaded, Unavailable
from majula.raft import membership
from majula.raft.effects import Timing
from majula.raft.member import Member
from majula.raft.messages import COMMAND, MEMBERS, NOOP, VERSION, Append, AppendAnswer, Campaign, Entry, Members, encode_members
from majula.raft.progress import Progress, reached
from majula.raft.reads import Reads
from majula.raft.spares import Spares
from majula.raft.syncs import FASTER
from majula.system.memory import budget

# Entries in one message.
MESSAGE_BYTES = 256 << 10
# Followers hear of a commit with the next entries, or after this time. A message for each commit would double their number.
COMMIT_S = 0.02
LEARNERS_MAX = 64
# Followers whose disks stall still answer heartbeats, so the leader stays, and its log would grow without limit.
UNCOMMITTED_BYTES = budget(128 << 20)

_match = attrgetter("match")
_heard_at = attrgetter("heard_at")


class Leader:
    """One leadership: it exists as long as this member leads."""

    def __init__(self, member: Member, timing: Timing, now: float) -> None:
        self._member, self._timing = member, timing
        self._since = now
        """The time from which the silence of members counts."""
        self._heartbeat_at = now + timing.heartbeat_s
        self._commit_at = inf
        self._commit_to_tell = 0
        self._commit_at_heartbeat = member.commit
        """A learner that has this entry has caught up. Under steady writes it may never have the very last one."""
        self._uncommitted_bytes = member.log.data_bytes(member.commit, member.log.last_index)
        next = member.log.last_index + 1
        self.members = {node: Progress(next, now) for node in member.others}
        """Who gets the log, learners too."""
        self.has_to_send = True
        """Whether `send` may find something. Most answers of members leave nothing to be sent."""
        self.reads = Reads(member, self.members)
        self._spares = Spares(member, self.members)
        self._needs_snapshot: set[str] = set()
        self._pending_snapshots: dict[str, int] = {}
        """Members that get a snapshot, and its index. They need the log from there on."""
        self._transferee = ""
        self._transferee_until = 0.0
        self._is_transferee_asked = False
        self._last_transferee = ""
        """The last member that was asked to take over and did not, so others are asked first."""
        self._invited = ""
        """The node that is to be added. It gets the log, also if its file does not make it a learner."""
        self.first = 0
        """The leader's first entry.

        Earlier ones are committed with it, never alone (section 5.4.2). 0: the group is being founded.
        """
        if member.is_founded or not member.others:
            self.first = self._append(NOOP, b"")
        else:
            for progress in self.members.values():
                progress.next = member.log.last_index

    # --- requests

    @property
    def is_handing_over(self) -> bool:
        """Whether another member is to lead, so that the log must come to an end here."""
        return bool(self._transferee)

    @property
    def is_ready(self) -> bool:
        """Whether it knows all that is committed."""
        return 0 < self.first <= self._member.commit

    def propose(self, data: bytes) -> int:
        """Add a command to the log.

        Raises:
            Overloaded: too many are not committed yet.
        """
        if self._uncommitted_bytes >= UNCOMMITTED_BYTES:
            raise Overloaded("too many writes to this group wait for the disks of its members", retry_after_s=0.25)
        index = self._append(COMMAND, data)
        self._spares.proposed(index)
        return index

    def _append(self, kind: int, data: bytes) -> int:
        log = self._member.log
        index = log.last_index + 1
        log.append(Entry(index, self._member.term, kind, data))
        self._uncommitted_bytes += len(data)
        self.has_to_send = True
        return index

    def hand_over(self, now: float, to: Collection[str] | None = None) -> bool:
        """Let the member lead that has the most of the log. to: one of these. False: none of them can."""
        transferees = [node for node in self._voting(now) if to is None or node in to]
        transferees = [node for node in transferees if node != self._last_transferee] or transferees
        if transferees:
            self._transferee = max(transferees, key=lambda node: (self.members[node].match, self.members[node].heard_at))
            self._transferee_until = now + self._timing.election_s
            self._is_transferee_asked = False
            self.has_to_send = True
        return bool(transferees)

    def change_members(self, node: str, now: float, *, is_voter: bool) -> int | None:
        """Add or remove a voter. Returns the index of the entry; 0: there is nothing to change; None: another leader will do it.

        Raises:
            Conflict, LimitReached, Unavailable: the rules of `membership` refuse the change.
        """
        member, living = self._member, self._living(now)
        if member.roster.is_changing:
            raise Conflict("another change of this group's members is under way: repeat this one after it")
        if is_voter == (node in member.peers):
            return 0
        if now < self._since + self._timing.election_s and any(not self.members[other].id for other in member.others):
            raise Unavailable("the leader does not know yet which members are alive", retry_after_s=self._timing.heartbeat_s)
        if is_voter:
            self._invited = node
            caught_up_at = max(self._commit_at_heartbeat, member.roster.first)
            return self._list(membership.with_member(member, living, node, caught_up_at=caught_up_at))
        members = membership.without_member(member, living, node)
        if node == member.me:
            self.hand_over(now)
            return None
        # If it got the entry before the others, it would refuse them its vote, and could not lead itself.
        self._forget(node)
        return self._list(members)

    def older_nodes(self) -> list[str]:
        """The members and learners that may not understand all of `VERSION`."""
        answering = {node: progress for node, progress in self.members.items() if progress.id}
        return membership.older_nodes(self._member, answering, self._member.roster.last)

    # --- members

    def _living(self, now: float) -> dict[str, Progress]:
        """The members and learners that answer, and whose disks work."""
        since = now - self._timing.election_s
        return {
            node: progress
            for node, progress in self.members.items()
            if progress.id and progress.heard_at > since and not progress.is_stalled and not progress.is_away
        }

    def _voting(self, now: float) -> dict[str, Progress]:
        """The living members that count."""
        counted = self._member.roster.counted
        return {node: progress for node, progress in self._living(now).items() if counted.get(node) == progress.id}

    def _list(self, members: Members) -> int:
        index = self._append(MEMBERS, encode_members(members))
        self._member.roster.add(index, members)
        return index

    def _forget(self, node: str) -> None:
        del self.members[node]
        self._pending_snapshots.pop(node, None)
        self._needs_snapshot.discard(node)

    def answered(self, node: str, message: AppendAnswer, now: float) -> None:
        """A member has answered an `Append`."""
        progress = self.members.get(node)
        if progress is None:
            return
        member, last = self._member, self._member.log.last_index
        progress.answered(message, last, now)
        if progress.next <= last or self._transferee:
            self.has_to_send = True
        if progress.match >= self._pending_snapshots.get(node, inf):
            del self._pending_snapshots[node]
        if message.rejected is not None and progress.next <= member.log.before_index:
            self._needs_snapshot.add(node)
        if not self.first:
            if all(self._has_founding_entry(node) for node in member.others):
                self.first = self._append(NOOP, b"")
        elif progress.match > member.commit:
            self.advance(now)
        if progress.id != member.roster.last.ids.get(node):
            self._readmit(node, progress)

    def _has_founding_entry(self, node: str) -> bool:
        progress = self.members[node]
        return progress.match >= self._member.log.last_index and progress.id == self._member.roster.last.ids.get(node)

    def _readmit(self, node: str, newcomer: Progress) -> None:
        """List the id of a newcomer that has everything. One at a time, so that the others are a majority without it."""
        member = self._member
        is_due = node in member.peers and self.is_ready and newcomer.match >= member.commit and not member.roster.is_changing
        # An entry that cannot be committed would also shut out the old disk, which may only be unmounted.
        if is_due and 1 + len(self._voting(member.now)) >= member.quorum:
            last = member.roster.last
            self._list(replace(last, ids={**last.ids, node: newcomer.id}))

    def greeted(self, node: str, *, is_learner: bool, now: float) -> None:
        """A member without a leader has said hello."""
        is_welcome = is_learner or node == self._invited
        is_leaving = node in self._member.roster.previous.ids
        has_room = len(self.members) < LEARNERS_MAX
        if node not in self.members and is_welcome and has_room and not is_leaving:
            self.members[node] = Progress(self._member.log.last_index + 1, now)
        if node in self.members:
            self.members[node].must_send = self.has_to_send = True

    def needs_later_term(self, learner: str, now: float) -> bool:
        """A learner has answered with a later term. Returns whether it stays shut out unless the group begins another one.

        Usually it follows a later leader, and this one soon loses its majority. Else it has campaigned while it was a member.
        """
        progress = self.members.get(learner)
        if progress is None:
            return False
        if progress.ahead_since is None:
            progress.ahead_since = now
        return reached(self._member, self.members, _heard_at, now) > progress.ahead_since + 3 * self._timing.election_s

    def path_changed(self, node: str, life: int) -> None:
        """What was on its way to a member may be lost."""
        if not life:
            self._pending_snapshots.pop(node, None)
        progress = self.members.get(node)
        if progress is not None:
            progress.is_away = not life
            progress.probe(progress.next)
            progress.must_send = self.has_to_send = True

    # --- commits

    def durable(self, index: int) -> int:
        """How many members that count have an entry on disk."""
        member = self._member
        counted = member.roster.counted
        count = sum(1 for node, progress in self.members.items() if counted.get(node) == progress.id and progress.match >= index)
        if member.log.written >= index:
            count += 1
        return count

    def advance(self, now: float) -> None:
        """Commit what a majority has on disk."""
        member = self._member
        index = int(reached(member, self.members, _match, member.log.written))
        if 0 < self.first <= index and index > member.commit:
            was_changing = member.roster.is_changing
            self._uncommitted_bytes -= member.log.data_bytes(member.commit, index)
            member.commit_to(index)
            self._spares.committed(index)
            if self._commit_at == inf:
                self._commit_at, self._commit_to_tell = now + COMMIT_S, index
            if was_changing and not member.roster.is_changing:
                # Until the others know this too, they could not elect the newcomer, nor with its vote.
                self._tell_commit(index, now)

    def snapshot_begins(self, node: str) -> None:
        """A member gets a snapshot as it is now, and then needs the log from there on."""
        self._pending_snapshots[node] = self._member.applied

    @property
    def oldest_snapshot(self) -> float:
        """The index of the oldest snapshot under way."""
        return min(self._pending_snapshots.values(), default=inf)

    def take_snapshots(self) -> tuple[str, ...]:
        """Members that need a snapshot."""
        nodes = tuple(self._needs_snapshot)
        self._needs_snapshot = set()
        return nodes

    # --- messages

    def send(self) -> None:
        """Send to each member what it lacks. Messages to members that are equally far are the same object."""
        if self.is_ready and self.reads.begin():
            self.has_to_send = True
        if not self.has_to_send:
            return
        self.has_to_send = False
        member, log = self._member, self._member.log
        last = log.last_index
        commit = member.commit
        batches: dict[int, tuple[Append, int]] = {}  # message and size, by the index of the first entry
        for node, progress in self.members.items():
            must_send = progress.must_send
            if node in self._spares.held and not must_send:
                continue
            while log.before_index < progress.next <= last and progress.has_room:
                batch = batches.get(progress.next)
                if batch is None:
                    entries, size = log.batch(progress.next, MESSAGE_BYTES)
                    batch = batches[progress.next] = self._message(progress.next - 1, entries), size
                message, size = batch
                member.send(node, message)
                progress.sent(message.entries[-1].index, size)
                must_send = False
                progress.must_send = False
                progress.commit_sent = commit
            if must_send:
                member.send(node, self._message(max(progress.next - 1, log.before_index), ()))
                progress.must_send = False
                progress.commit_sent = commit
        if self._transferee and not self._is_transferee_asked and self.members[self._transferee].match == last:
            self._is_transferee_asked = True
            member.send(self._transferee, Campaign(member.group, member.id, member.term))

    def _message(self, previous: int, entries: tuple[Entry, ...]) -> Append:
        member = self._member
        term = member.log.term_at(previous) or 0
        return Append(member.group, member.id, member.term, previous, term, member.commit, self.reads.round, entries)

    # --- time

    @property
    def deadline(self) -> float:
        """When `on_timer` is due."""
        return min(self._heartbeat_at, self._commit_at, self.reads.deadline, self._spares.deadline)

    def on_timer(self, now: float) -> bool:
        """Send heartbeats. Returns whether this member still leads."""
        if now >= self._commit_at:
            self._tell_commit(self._commit_to_tell, now)
        if now >= self.reads.deadline and self.reads.on_timer(now):
            self.has_to_send = True
        if now >= self._spares.deadline:
            self._spares.release()
            self.has_to_send = True
        if now < self._heartbeat_at:
            return True
        if now > self._heartbeat_at + self._timing.heartbeat_s:
            self._since = now  # This process stood still, and answers may be about to be read.
        self._heartbeat_at = now + self._timing.heartbeat_s
        self.has_to_send = True
        self._spares.end()
        for node, progress in list(self.members.items()):
            progress.must_send = True
            if node not in self._member.peers and progress.heard_at < now - 10 * self._timing.election_s:
                self._forget(node)
        if self._transferee and now >= self._transferee_until:
            self._last_transferee = self._transferee
            self._transferee = ""
        self._commit_at_heartbeat = self._member.commit
        if self.first and not self._transferee:
            self._record_version()
            self._leave_slow_disk(now)
        listed = self._member.roster.last.ids
        if not self.first and any(self.members[node].id not in (0, listed.get(node)) for node in self._member.others):
            return False  # A member has lost its disk during the founding, which must begin anew.
        # A leader that hears no majority cannot commit, and another may lead already (section 6.2 of Ongaro's thesis).
        silent_since = now - self._timing.election_s
        return self._since > silent_since or reached(self._member, self.members, _heard_at, now) > silent_since

    def _record_version(self) -> None:
        """Put into the log that all members are updated, so that later leaders know it also of those that are dead by then."""
        member, roster = self._member, self._member.roster
        if roster.last.version >= VERSION or roster.is_changing or not self.is_ready:
            return
        if all(self.members[node].version >= VERSION for node in member.others):
            self._list(replace(roster.last, version=VERSION))

    def _leave_slow_disk(self, now: float) -> None:
        """Hand over if this disk has stalled or crawls, and a majority is much faster without it."""
        member = self._member
        own_ms = 1_000 * member.syncs.slow_s(now)
        if not own_ms:
            return
        faster = [
            node
            for node, progress in self._voting(now).items()
            if progress.match >= member.log.handed and FASTER * progress.sync_ms < own_ms
        ]
        if len(faster) >= member.quorum:
            self.hand_over(now, faster)

    def _tell_commit(self, index: int, now: float) -> None:
        """Let all members know that this entry is committed, and look later whether they know of those after it."""
        commit = self._member.commit
        self._commit_at, self._commit_to_tell = (now + COMMIT_S if commit > index else inf), commit
        for progress in self.members.values():
            if progress.commit_sent < index:
                progress.must_send = self.has_to_send = True
