"""A leader's part of Raft: log replication (paper §5.3), commits (paper §5.4.2), changes of members (thesis §4.1), and
leadership transfer (thesis §3.10), which Majula calls a handover.

`core` names the paper and the thesis.
"""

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

# The size of the entries in one message. A larger entry travels alone.
MESSAGE_BYTES = 256 << 10
# Followers hear of a commit with the next entries, or after this time. A message for each commit would double the messages.
COMMIT_S = 0.02
# A leader takes no further learner while it sends its log to so many nodes, voters included.
MAX_LEARNERS = 64
# Followers whose disks stall still answer heartbeats. So the leader stays in office, and its log would grow without this limit.
UNCOMMITTED_BYTES = budget(128 << 20)

# A learner is forgotten after so many election timeouts of silence. If it returns, it says hello again.
_LEARNER_SILENCE_TIMEOUTS = 10
# If a learner's later term were that of another leader, this one would lose its majority within so many election timeouts.
_LATER_TERM_TIMEOUTS = 3

_match = attrgetter("match")
_heard_at = attrgetter("heard_at")


class Leader:
    """One leadership. The object exists as long as this member leads."""

    def __init__(self, member: Member, timing: Timing, now: float) -> None:
        self._member = member
        self._timing = timing

        # A new leader assumes that each member has its whole log, and steps back when a member rejects that (paper §5.3).
        next_index = member.log.last_index + 1
        self.members = {node: Progress(next_index, now) for node in member.others}
        """The nodes that get the log: the other voters, and the learners."""
        self.has_to_send = True
        """Whether `send` may find something. Most answers of members leave nothing to be sent."""
        self.reads = Reads(member, self.members)
        self._spares = Spares(member, self.members)
        self._uncommitted_bytes = member.log.data_bytes(member.commit, member.log.last_index)
        self._invited = ""
        """The node that is to be added. It gets the log even if its configuration does not make it a learner."""

        self._listening_since = now
        """The time from which the silence of members counts."""
        self._heartbeat_at = now + timing.heartbeat_s
        self._commit_at_heartbeat = member.commit
        """A learner that has this entry has caught up. Under steady writes it may never have the very last one."""
        self._tell_commit_at = inf
        """When the members that have not heard of `_commit_to_tell` get a message for that alone."""
        self._commit_to_tell = 0

        self._needs_snapshot: set[str] = set()
        self._pending_snapshots: dict[str, int] = {}
        """The index of the snapshot that is on its way to a member. That member needs the log from there on."""

        self._transferee = ""
        """The member that is to take over. It is empty outside a handover."""
        self._transferee_until = 0.0
        self._is_transferee_asked = False
        self._last_transferee = ""
        """The last member that was asked to take over and did not. Others are asked first."""

        self.first = 0
        """The index of this leader's first entry, or 0 while the group is being founded."""
        if member.is_founded or not member.others:
            # A leader knows what is committed only when an entry of its own term is, so it begins with an empty one (paper §8).
            self.first = self._append(NOOP, b"")
        else:
            # A founder adds nothing until all members have the founding entry; see `founding`.
            for progress in self.members.values():
                progress.next = member.log.last_index

    # --- requests

    @property
    def is_handing_over(self) -> bool:
        """Whether a handover is in progress. The log must not grow then, or the successor might never catch up (thesis §3.10)."""
        return bool(self._transferee)

    @property
    def is_ready(self) -> bool:
        """Whether this leader's first entry is committed. From then on it knows all that is committed (paper §8)."""
        return 0 < self.first <= self._member.commit

    def propose(self, data: bytes) -> int:
        """Add a command to the log, and return its index.

        Raises:
            Overloaded: too many commands are not committed yet.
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
        """Begin a handover to the living voter that has the most of the log (thesis §3.10). Returns whether there is one.

        Args:
            to: the members to choose from; by default, all.
        """
        candidates = [node for node in self._voting(now) if to is None or node in to]
        if not candidates:
            return False
        # A member can answer heartbeats and still refuse to campaign, for example because its state has diverged.
        untried = [node for node in candidates if node != self._last_transferee]
        if untried:
            candidates = untried

        self._transferee = max(candidates, key=lambda node: (self.members[node].match, self.members[node].heard_at))
        self._transferee_until = now + self._timing.election_s
        self._is_transferee_asked = False
        self.has_to_send = True
        return True

    def change_members(self, node: str, now: float, *, is_voter: bool) -> int | None:
        """Add or remove one voter (thesis §4.1), and return the index of that entry.

        Returns 0 if there is nothing to change, and None if the next leader has to make the change.

        Raises:
            Conflict, LimitReached, Unavailable: the change is refused; see also `membership`.
        """
        member = self._member
        # Two changes at once could have majorities that do not overlap (thesis §4.1).
        if member.roster.is_changing:
            raise Conflict("another change of this group's members is under way: repeat this one after it")
        if is_voter == (node in member.peers):
            return 0

        # The rules of `membership` would take a member for dead only because its first answer is still on its way.
        is_new_in_office = now < self._listening_since + self._timing.election_s
        has_heard_all = all(self.members[other].id for other in member.others)
        if is_new_in_office and not has_heard_all:
            raise Unavailable("the leader does not know yet which members are alive", retry_after_s=self._timing.heartbeat_s)

        if is_voter:
            return self._add_voter(node, now)
        return self._remove_voter(node, now)

    def _add_voter(self, node: str, now: float) -> int:
        member = self._member
        # The invitation outlasts a refusal, so that the node can catch up before the request is repeated.
        self._invited = node
        # A voter that is far behind would hold up commits (thesis §4.2.1). It must also have the present list of members.
        caught_up_at = max(self._commit_at_heartbeat, member.roster.first)
        members = membership.with_member(member, self._living(now), node, caught_up_at=caught_up_at)
        return self._append_members(members)

    def _remove_voter(self, node: str, now: float) -> int | None:
        member = self._member
        members = membership.without_member(member, self._living(now), node)
        if node == member.me:
            # A leader does not remove itself. It hands over, and its successor removes it (thesis §4.2.2).
            self.hand_over(now)
            return None
        # If the node got this entry before the others, it would refuse them its vote, and could not lead itself.
        self._forget(node)
        return self._append_members(members)

    def older_nodes(self) -> list[str]:
        """The members and learners that may not understand all of `VERSION`."""
        answering = {node: progress for node, progress in self.members.items() if progress.id}
        return membership.older_nodes(self._member, answering, self._member.roster.last)

    # --- members

    def _living(self, now: float) -> dict[str, Progress]:
        """The members and learners that answer, and whose disks work."""
        silent_since = now - self._timing.election_s
        living = {}
        for node, progress in self.members.items():
            # Until a node's first answer brings its id, `heard_at` is only the time at which this leader began to send to it.
            has_answered = progress.id != 0 and progress.heard_at > silent_since
            if has_answered and not progress.is_stalled and not progress.is_away:
                living[node] = progress
        return living

    def _voting(self, now: float) -> dict[str, Progress]:
        """The living members that count for a majority."""
        counted = self._member.roster.counted
        return {node: progress for node, progress in self._living(now).items() if counted.get(node) == progress.id}

    def _append_members(self, members: Members) -> int:
        index = self._append(MEMBERS, encode_members(members))
        # A list of members applies as soon as it is in the log, not when it is committed (thesis §4.1).
        self._member.roster.add(index, members)
        return index

    def _forget(self, node: str) -> None:
        """Send nothing more to a node, and keep nothing for it."""
        del self.members[node]
        self._pending_snapshots.pop(node, None)
        self._needs_snapshot.discard(node)

    def answered(self, node: str, message: AppendAnswer, now: float) -> None:
        """Handle a member's answer to an `Append`."""
        progress = self.members.get(node)
        if progress is None:
            return  # The node was removed or forgotten, or is a stranger.
        member = self._member
        last = member.log.last_index
        progress.answered(message, last, now)

        # The answer may have opened the member's window, or shown that the transferee has the whole log.
        if progress.next <= last or self._transferee:
            self.has_to_send = True
        if progress.match >= self._pending_snapshots.get(node, inf):
            del self._pending_snapshots[node]
        # The member lacks entries that have left this log, so only a snapshot can help it (paper §7).
        if message.rejected is not None and progress.next <= member.log.before_index:
            self._needs_snapshot.add(node)

        if not self.first:
            if all(self._has_founding_entry(other) for other in member.others):
                self.first = self._append(NOOP, b"")
        elif progress.match > member.commit:
            self.advance(now)

        if progress.id != member.roster.last.ids.get(node):
            self._readmit(node, progress)

    def _has_founding_entry(self, node: str) -> bool:
        """Whether a member has the founding entry, on the disk that this entry lists."""
        progress = self.members[node]
        return progress.match >= self._member.log.last_index and progress.id == self._member.roster.last.ids.get(node)

    def _readmit(self, node: str, newcomer: Progress) -> None:
        """List the new id of a voter that has lost its disk, once it has caught up. This is Majula's own; see `members`."""
        member = self._member
        # A learner is not listed either, but only an operator makes it a voter.
        if node not in member.peers:
            return
        # The lost disk may have acknowledged any committed entry, so the new one must have them all.
        if not self.is_ready or newcomer.match < member.commit:
            return
        # Newcomers are readmitted one at a time, so that the others are a majority without the one that is changing.
        if member.roster.is_changing:
            return
        # An entry that cannot be committed would also shut out the old disk, which may only be unmounted.
        living_voters = 1 + len(self._voting(member.now))
        if living_voters < member.quorum:
            return

        members = member.roster.last
        self._append_members(replace(members, ids={**members.ids, node: newcomer.id}))

    def greeted(self, node: str, *, is_learner: bool, now: float) -> None:
        """Handle the `Hello` of a node that has no leader. A new learner gets the log from now on."""
        is_welcome = is_learner or node == self._invited
        # A voter that is being removed must not get that entry before the others have it; see `_remove_voter`.
        is_leaving = node in self._member.roster.previous.ids
        is_full = len(self.members) >= MAX_LEARNERS
        if node not in self.members and is_welcome and not is_leaving and not is_full:
            self.members[node] = Progress(self._member.log.last_index + 1, now)

        # The node learns who leads at once, and not with the next heartbeat.
        if node in self.members:
            self.members[node].must_send = True
            self.has_to_send = True

    def needs_later_term(self, learner: str, now: float) -> bool:
        """Note that a learner has answered with a later term. Returns whether the group must begin a new term to reach it.

        This is Majula's own rule. Usually the learner follows a later leader, and this one soon loses its majority. But if the
        majority stays, the learner has campaigned while it was a voter, and would refuse this leader for ever.
        """
        progress = self.members.get(learner)
        if progress is None:
            return False  # A stranger must not cause elections.
        if progress.ahead_since is None:
            progress.ahead_since = now
        majority_heard_at = reached(self._member, self.members, _heard_at, now)
        return majority_heard_at > progress.ahead_since + _LATER_TERM_TIMEOUTS * self._timing.election_s

    def path_changed(self, node: str, life: int) -> None:
        """Handle the start of a node's actor, or the loss of its path (`life` is 0)."""
        if not life:
            # The log must not grow for a member that may never return.
            self._pending_snapshots.pop(node, None)
        progress = self.members.get(node)
        if progress is None:
            return

        progress.is_away = not life
        # Messages that were on their way may be lost, and their answers would never open the window again.
        progress.probe(progress.next)
        progress.must_send = True
        self.has_to_send = True

    # --- commits

    def durable(self, index: int) -> int:
        """How many members that count have this entry on disk."""
        member = self._member
        counted = member.roster.counted
        count = sum(1 for node, progress in self.members.items() if counted.get(node) == progress.id and progress.match >= index)
        if member.log.written >= index:
            count += 1
        return count

    def advance(self, now: float) -> None:
        """Commit the entries that a majority has on disk (paper §5.3)."""
        member = self._member
        # The leader writes to its disk while it replicates, so it counts only with the entries that it has written
        # (thesis §10.2.1).
        index = int(reached(member, self.members, _match, member.log.written))
        if index <= member.commit:
            return
        # Another leader could still replace an entry of an earlier term, even if a majority has it. So such entries are committed
        # only together with one of this term (paper §5.4.2).
        if not 0 < self.first <= index:
            return

        was_changing = member.roster.is_changing
        self._uncommitted_bytes -= member.log.data_bytes(member.commit, index)
        member.commit_to(index)
        self._spares.committed(index)

        # A timer that already runs stays, or steady commits would postpone it for ever.
        if self._tell_commit_at == inf:
            self._tell_commit_at = now + COMMIT_S
            self._commit_to_tell = index
        if was_changing and not member.roster.is_changing:
            # Until the others know of this commit, they cannot elect a readmitted member, and do not count its vote.
            self._tell_commit(index, now)

    def _tell_commit(self, index: int, now: float) -> None:
        """Send a message to each member that has not heard that this entry is committed."""
        for progress in self.members.values():
            if progress.commit_sent < index:
                progress.must_send = True
                self.has_to_send = True

        # Later commits wait for another period, because the next entries may carry them.
        commit = self._member.commit
        self._commit_to_tell = commit
        if commit > index:
            self._tell_commit_at = now + COMMIT_S
        else:
            self._tell_commit_at = inf

    # --- snapshots

    def snapshot_begins(self, node: str) -> None:
        """Note that a member gets a snapshot of the present state. It will need the log from there on."""
        self._pending_snapshots[node] = self._member.applied

    @property
    def oldest_snapshot(self) -> float:
        """The index of the oldest snapshot that is on its way, or infinity."""
        return min(self._pending_snapshots.values(), default=inf)

    def take_snapshots(self) -> tuple[str, ...]:
        """The members that have turned out to need a snapshot since the last call."""
        nodes = tuple(self._needs_snapshot)
        self._needs_snapshot = set()
        return nodes

    # --- messages

    def send(self) -> None:
        """Send each member the entries that it lacks, in batches and without waiting for answers (thesis §10.2.2).

        Members that are equally far get the same message object, so that the actor encodes it once.
        """
        # Before its first commit, a leader's commit index may be too low for a read (thesis §6.4).
        if self.is_ready and self.reads.begin():
            self.has_to_send = True
        if not self.has_to_send:
            return
        self.has_to_send = False

        member = self._member
        log = member.log
        last = log.last_index
        commit = member.commit
        batches: dict[int, tuple[Append, int]] = {}  # each message and its size, by the index of its first entry
        for node, progress in self.members.items():
            must_send = progress.must_send
            # The entries of a spare wait, unless it gets a message anyway; see `spares`.
            if node in self._spares.held and not must_send:
                continue

            while log.before_index < progress.next <= last and progress.has_room:
                batch = batches.get(progress.next)
                if batch is None:
                    entries, size = log.batch(progress.next, MESSAGE_BYTES)
                    batch = (self._message(progress.next - 1, entries), size)
                    batches[progress.next] = batch
                message, size = batch
                member.send(node, message)
                progress.sent(message.entries[-1].index, size)
                # A message with entries also serves as a heartbeat.
                must_send = False
                progress.must_send = False
                progress.commit_sent = commit

            if must_send:
                # A member that is behind the start of this log is asked about that start. If it rejects, it gets a snapshot.
                previous = max(progress.next - 1, log.before_index)
                member.send(node, self._message(previous, ()))
                progress.must_send = False
                progress.commit_sent = commit

        # The transferee can win only with the whole log. It then gets a TimeoutNow, once (thesis §3.10).
        if self._transferee and not self._is_transferee_asked and self.members[self._transferee].match == last:
            self._is_transferee_asked = True
            member.send(self._transferee, Campaign(member.group, member.id, member.term))

    def _message(self, previous: int, entries: tuple[Entry, ...]) -> Append:
        member = self._member
        previous_term = member.log.term_at(previous) or 0
        return Append(member.group, member.id, member.term, previous, previous_term, member.commit, self.reads.round, entries)

    # --- time

    @property
    def deadline(self) -> float:
        """When `on_timer` is due."""
        return min(self._heartbeat_at, self._tell_commit_at, self.reads.deadline, self._spares.deadline)

    def on_timer(self, now: float) -> bool:
        """Do what is due. Returns whether this member still leads."""
        if now >= self._tell_commit_at:
            self._tell_commit(self._commit_to_tell, now)
        if now >= self.reads.deadline and self.reads.on_timer(now):
            self.has_to_send = True
        if now >= self._spares.deadline:
            self._spares.release()
            self.has_to_send = True
        if now < self._heartbeat_at:
            return True

        self._begin_heartbeat(now)
        self._forget_silent_learners(now)
        if self._transferee and now >= self._transferee_until:
            # The handover has failed, so this leader takes proposals again (thesis §3.10).
            self._last_transferee = self._transferee
            self._transferee = ""

        if not self.first:
            # A lost disk never acknowledges the founding entry that lists it, so the founding must begin anew.
            if self._has_member_lost_disk():
                return False
        elif not self._transferee:
            self._record_version()
            self._leave_slow_disk(now)
        return self._hears_majority(now)

    def _begin_heartbeat(self, now: float) -> None:
        """Let the next `send` reach every member, so that none of them begins an election (paper §5.2)."""
        if now > self._heartbeat_at + self._timing.heartbeat_s:
            # This process stood still. The answers may be about to be read, so the silence until now does not count.
            self._listening_since = now
        self._heartbeat_at = now + self._timing.heartbeat_s
        self._commit_at_heartbeat = self._member.commit
        self._spares.end()

        for progress in self.members.values():
            progress.must_send = True
        self.has_to_send = True

    def _forget_silent_learners(self, now: float) -> None:
        silent_since = now - _LEARNER_SILENCE_TIMEOUTS * self._timing.election_s
        for node, progress in list(self.members.items()):
            if node not in self._member.peers and progress.heard_at < silent_since:
                self._forget(node)

    def _has_member_lost_disk(self) -> bool:
        """Whether a member has answered with another id than the one in the founding entry."""
        listed_ids = self._member.roster.last.ids
        return any(self.members[node].id not in (0, listed_ids.get(node)) for node in self._member.others)

    def _hears_majority(self, now: float) -> bool:
        """Whether a majority has answered within the election timeout.

        Without one, this leader cannot commit, and another may lead already. It steps down, so that its clients go elsewhere
        (thesis §6.2).
        """
        silent_since = now - self._timing.election_s
        if self._listening_since > silent_since:
            return True
        return reached(self._member, self.members, _heard_at, now) > silent_since

    def _record_version(self) -> None:
        """Put into the log that all voters are updated. Later leaders then know that also of the voters that are down."""
        member = self._member
        roster = member.roster
        if roster.last.version >= VERSION:
            return
        # The entry is a list of members, so it follows the rules for a change; see `membership`.
        if roster.is_changing or not self.is_ready:
            return
        if all(self.members[node].version >= VERSION for node in member.others):
            self._append_members(replace(roster.last, version=VERSION))

    def _leave_slow_disk(self, now: float) -> None:
        """Hand over if this member's disk is stalled or very slow. This is Majula's own rule; see `syncs`."""
        member = self._member
        own_ms = 1_000 * member.syncs.slow_s(now)
        if not own_ms:
            return

        # A member's last writes say little about its disk while it lacks the entries that this disk is writing.
        faster = [
            node
            for node, progress in self._voting(now).items()
            if progress.match >= member.log.handed and FASTER * progress.sync_ms < own_ms
        ]
        # Unless the faster members are a majority, the commits of another leader would wait for a slow disk too.
        if len(faster) >= member.quorum:
            self.hand_over(now, faster)
