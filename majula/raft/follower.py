"""A follower's part of log replication (paper §5.3) and of InstallSnapshot (paper §7).

`core` names the paper and the thesis.
"""

from __future__ import annotations

from majula.raft.member import Member
from majula.raft.messages import Append, Entry, SnapshotHeader


class Follower:
    """Takes the leader's entries, or a snapshot of its state if the leader's log no longer reaches back."""

    def __init__(self, member: Member) -> None:
        self._member = member
        self._snapshot: SnapshotHeader | None = None
        """The snapshot that is being written to disk. Meanwhile the log takes no entries."""
        self._round = 0
        """The last round of heartbeats that this member has answered."""
        self.contradicts_leader = False
        """Whether the leader has another entry in the place of one that is committed here.

        Raft rules that out (paper §5.4.3), but it can happen when a member comes back with an old copy of its disk.
        """

    # --- entries

    def append(self, leader: str, message: Append) -> None:
        """Handle an AppendEntries of this term's leader (paper §5.3, and the receiver's steps in figure 2)."""
        if self._snapshot is not None:
            # The log is about to be replaced. The answer acknowledges nothing, but the leader must hear that this member lives.
            self._answer(leader, message, 0)
            return

        member = self._member
        log = member.log
        previous = message.previous_index
        entries = message.entries
        if previous < log.before_index and member.is_bound:
            # The entries that have left this log are committed, so the leader has the same (paper §5.4.3). That does not hold
            # for a state from a backup, which is of no group yet.
            entries = entries[log.before_index - previous :]
            previous = log.before_index
        elif log.term_at(previous) != message.previous_term:
            # The consistency check: two logs that have the same term at an index are equal up to that index (paper §5.3).
            self._reject(leader, message)
            return

        if entries:
            # No leader has an entry of a term after its own. With such an entry, this log would count as the most recent one.
            if entries[-1].term > message.term:
                return
            if not self._take(previous, entries):
                return

        # This log now equals the leader's up to `last`. Later entries may be stale, so they are not committed or acknowledged.
        last = previous + len(entries)
        if last >= member.commit:
            self.contradicts_leader = False
        if message.commit > member.commit:
            # A late message may end before the entries that are already committed.
            member.commit_to(max(member.commit, min(message.commit, last)))

        # Only entries that are on disk are acknowledged, because the leader counts them for a commit (thesis §3.8).
        if last <= log.written:
            self._answer(leader, message, last)
            return
        if not entries or message.round != self._round:
            # The leader needs this answer to stay in office and to answer reads (thesis §6.2, §6.4). Neither waits for the disk.
            self._answer(leader, message, min(previous, log.written))
        if entries:
            member.send_when_written(leader, member.answer(last, message.round))

    def _reject(self, leader: str, message: Append) -> None:
        """Tell the leader that its message does not fit this log, and up to which entry the logs may be equal."""
        member = self._member
        log = member.log
        previous = message.previous_index
        # A state from a backup is of no group yet, so it contradicts no leader.
        if previous <= member.commit and member.is_bound:
            self.contradicts_leader = True

        if log.last_index < previous:
            last = log.last_index
        else:
            # The leader skips the whole conflicting term, which saves a round trip for each of its entries (paper §5.3).
            last = max(member.commit, log.first_of_term_at(previous) - 1)
        self._answer(leader, message, 0, rejected=previous, last=last)

    def _answer(self, leader: str, message: Append, match: int, rejected: int | None = None, last: int = 0) -> None:
        """Answer at once. The arguments are the fields of `AppendAnswer`."""
        member = self._member
        self._round = message.round
        member.send(leader, member.answer(match, message.round, rejected, last))

    def _take(self, previous: int, entries: tuple[Entry, ...]) -> bool:
        """Add the entries that the log does not have yet. Returns False if no correct leader would send these entries."""
        member = self._member
        log = member.log
        # The log finds an entry by its position, so it must have no gaps.
        first = previous + 1
        if [entry.index for entry in entries] != list(range(first, first + len(entries))):
            return False

        # Only a conflict removes entries (paper §5.3). A late message would otherwise remove some that were acknowledged.
        known_count = 0
        for entry in entries[: log.last_index - previous]:
            if log.term_at(entry.index) != entry.term:
                if entry.index <= member.commit:
                    # The state may have applied this entry, and cannot undo that.
                    self.contradicts_leader = member.is_bound
                    return False
                member.cut(entry.index)
                break
            known_count += 1

        if known_count < len(entries):
            member.append(entries[known_count:])
        return True

    # --- snapshots

    @property
    def is_installing(self) -> bool:
        """Whether a snapshot is being written to disk."""
        return self._snapshot is not None

    def accepts(self, snapshot: SnapshotHeader) -> bool:
        """Whether a complete snapshot is of use. If so, the log takes no entries until `installed`."""
        member = self._member
        log = member.log
        # The state must never go back.
        if snapshot.index <= member.commit:
            return False
        # The log already has all that the snapshot contains. Later entries may be acknowledged, and must stay (paper §7).
        if log.term_at(snapshot.index) == snapshot.index_term:
            return False

        self._snapshot = snapshot
        # The snapshot replaces the log, so no more of that log is written or acknowledged.
        log.handed = log.last_index
        member.drop_waiting()
        return True

    def installed(self, snapshot: SnapshotHeader) -> None:
        """Continue the log after a snapshot that is now on disk."""
        # If another snapshot was accepted since, the log goes on waiting for that one.
        if snapshot is not self._snapshot:
            return
        self._snapshot = None

        member = self._member
        member.restart_at(snapshot)
        # Without this answer, the leader would send the next entries only after its next heartbeat.
        if member.leader:
            member.send(member.leader, member.answer(snapshot.index, 0))
