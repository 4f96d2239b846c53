"""A follower's part of replication: section 5.3 of the Raft paper."""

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
        """The last round of heartbeats that was answered."""
        self.contradicts_leader = False
        """The leader has another entry in the place of a committed one: a member has come back with an old copy of its disk."""

    @property
    def is_installing(self) -> bool:
        """Whether a snapshot is being written to disk."""
        return self._snapshot is not None

    def append(self, leader: str, message: Append) -> None:
        """Handle an AppendEntries of this term's leader."""
        member, log = self._member, self._member.log
        previous, entries = message.previous_index, message.entries
        if self._snapshot is not None:
            self._answer(leader, message, 0)
            return
        if previous < log.before_index and member.is_bound:
            # Those are committed, so they are the same here.
            entries = entries[log.before_index - previous :]
            previous = log.before_index
        elif log.term_at(previous) != message.previous_term:
            if previous <= member.commit and member.is_bound:
                self.contradicts_leader = True
            # If this log is not too short, it has entries that were never committed: the whole term may be wrong.
            last = log.last_index if log.last_index < previous else max(member.commit, log.first_of_term_at(previous) - 1)
            self._answer(leader, message, 0, rejected=previous, last=last)
            return
        if entries and (entries[-1].term > message.term or not self._take(previous, entries)):
            return
        last = previous + len(entries)
        if last >= member.commit:
            self.contradicts_leader = False
        if message.commit > member.commit:
            member.commit_to(max(member.commit, min(message.commit, last)))
        if last <= log.written:
            self._answer(leader, message, last)
            return
        if not entries or message.round != self._round:
            # Reads at the leader wait for this answer, so it does not wait for the disk.
            self._answer(leader, message, min(previous, log.written))
        if entries:
            member.send_when_written(leader, member.answer(last, message.round))

    def _answer(self, leader: str, message: Append, match: int, rejected: int | None = None, last: int = 0) -> None:
        member, self._round = self._member, message.round
        member.send(leader, member.answer(match, message.round, rejected, last))

    def _take(self, previous: int, entries: tuple[Entry, ...]) -> bool:
        """Add the entries that the log does not have yet. False: no leader sends such entries."""
        member, log = self._member, self._member.log
        if [entry.index for entry in entries] != list(range(previous + 1, previous + 1 + len(entries))):
            return False
        known = 0
        for entry in entries[: log.last_index - previous]:
            if log.term_at(entry.index) != entry.term:
                if entry.index <= member.commit:
                    self.contradicts_leader = member.is_bound
                    return False
                member.cut(entry.index)
                break
            known += 1
        if known < len(entries):
            member.append(entries[known:])
        return True

    def accepts(self, snapshot: SnapshotHeader) -> bool:
        """Whether a complete snapshot is of use. If so, the log takes no entries until `installed`."""
        member, log = self._member, self._member.log
        if snapshot.index <= member.commit or log.term_at(snapshot.index) == snapshot.index_term:
            return False
        self._snapshot = snapshot
        # The snapshot replaces the log, so nothing of it is written or acknowledged any more.
        log.handed = log.last_index
        member.drop_waiting()
        return True

    def installed(self, snapshot: SnapshotHeader) -> None:
        """The snapshot is on disk."""
        if snapshot is not self._snapshot:
            return
        self._snapshot = None
        member = self._member
        member.restart_at(snapshot)
        if member.leader:
            member.send(member.leader, member.answer(snapshot.index, 0))
