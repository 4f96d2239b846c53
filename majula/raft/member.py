"""What all parts of a member's core share: the state of a server in figure 2 of the Raft paper, and its outbox."""

from __future__ import annotations

from majula.raft.effects import Stored, Write
from majula.raft.log import Log
from majula.raft.members import Roster
from majula.raft.messages import MEMBERS, VERSION, AnyMessage, AppendAnswer, Entry, SnapshotHeader, decode_members
from majula.raft.syncs import Syncs


class Member:
    """One member as it sees itself.

    Args:
        me: its node.
        id: the random id of its file.
        peers: the nodes that found the group, as configured. Afterwards the log says which nodes vote.
    """

    def __init__(self, *, me: str, id: int, peers: tuple[str, ...], stored: Stored, syncs: Syncs, now: float) -> None:
        self.me = me
        self.id = id
        self.configured = peers
        self.lineage = stored.members
        """The group that it would found gets the `predecessors`, `unverified` and `restored_at` of these."""
        self.is_returning = False
        """Whether its machine was restored without the keys of the group, so an empty group would have lost them."""
        self.syncs = syncs
        self.now = now
        """The time of the last event."""
        self.term = stored.term
        self.vote = stored.vote
        self.leader = ""
        self.log = Log(stored.before_index, stored.before_term, stored.entries)
        self.commit = self.applied = stored.applied
        self.roster = Roster(stored.members, stored.applied)
        self._find_members([entry for entry in stored.entries if entry.index > stored.applied])

        self.outbox: list[tuple[str, AnyMessage]] = []
        self._after_next_write: list[tuple[str, AnyMessage]] = []
        self._after_this_write: list[tuple[str, AnyMessage]] = []
        self._saved = (self.term, self.vote)
        self._write: Write | None = None
        self._writes = 0

    # --- the group

    @property
    def peers(self) -> tuple[str, ...]:
        """The nodes that vote."""
        return self.roster.voters if self.is_founded else self.configured

    @property
    def others(self) -> tuple[str, ...]:
        """The other nodes that vote."""
        return tuple(node for node in self.peers if node != self.me)

    @property
    def quorum(self) -> int:
        """The size of a majority."""
        return len(self.roster.voters or self.configured) // 2 + 1

    @property
    def is_learner(self) -> bool:
        return self.me not in self.peers

    @property
    def is_restored(self) -> bool:
        """Whether its state is from a backup, and of no group yet."""
        return self.commit > 0 and not self.is_founded

    @property
    def group(self) -> int:
        """The random number of the founding; 0: this member knows of none."""
        return self.roster.last.group

    @property
    def is_founded(self) -> bool:
        """Whether the group may have committed something. The founder adds nothing to its entry until all members have it."""
        return 0 < self.roster.first < self.log.last_index or self.is_bound

    @property
    def is_bound(self) -> bool:
        """Whether this member knows that its group has committed something, so that it cannot go over to another one."""
        return 0 < self.roster.first <= self.commit

    @property
    def is_listed(self) -> bool:
        """Whether this member's own log lists it."""
        return self.roster.last.ids.get(self.me) == self.id

    # --- the log

    def append(self, entries: tuple[Entry, ...]) -> None:
        """Add entries after the last one."""
        self.log.extend(entries)
        self._find_members(entries)

    def cut(self, first: int) -> None:
        """Remove the entries from `first` on: another leader has others in their place."""
        self.log.cut(first)
        self.roster.cut(first)

    def restart_at(self, snapshot: SnapshotHeader) -> None:
        """The state on disk is a snapshot, and the log goes on after it."""
        self.log = Log(snapshot.index, snapshot.index_term, ())
        self.roster = Roster(snapshot.members, snapshot.index)
        self.lineage = snapshot.members
        self.commit = self.applied = snapshot.index

    def commit_to(self, index: int) -> None:
        """The entries up to `index` are committed."""
        self.commit = index
        if self.roster.is_changing:
            self.roster.committed(index)

    def _find_members(self, entries: tuple[Entry, ...] | list[Entry]) -> None:
        for entry in entries:
            if entry.kind == MEMBERS and (members := decode_members(entry.data)) is not None:
                self.roster.add(entry.index, members)

    # --- terms

    def enter(self, term: int) -> None:
        """A new term begins, without a vote and a leader."""
        self.term = term
        self.vote = ""
        self.leader = ""
        self.drop_waiting()

    # --- messages and the disk

    def answer(self, match: int, round: int, rejected: int | None = None, last: int = 0) -> AppendAnswer:
        """An answer for the leader."""
        sync_ms = int(1_000 * self.syncs.longest_s(self.now))
        is_stalled = self.syncs.is_stalled(self.now)
        return AppendAnswer(self.group, self.id, self.term, match, round, rejected, last, VERSION, sync_ms, is_stalled)

    def send(self, node: str, message: AnyMessage) -> None:
        """Send this at once."""
        self.outbox.append((node, message))

    def send_when_written(self, node: str, message: AnyMessage) -> None:
        """Send this as soon as all that this member knows now is on its disk."""
        if self._has_unwritten:
            self._after_next_write.append((node, message))
        elif self._write is not None:
            self._after_this_write.append((node, message))
        else:
            self.outbox.append((node, message))

    def drop_waiting(self) -> None:
        """Never send what waits for the disk. Entries that are acknowledged there may be replaced before they are written."""
        self._after_next_write = []
        self._after_this_write = []

    @property
    def _has_unwritten(self) -> bool:
        return self.log.handed < self.log.last_index or self._saved != (self.term, self.vote)

    def take_write(self) -> Write | None:
        """What the disk must get next. None: nothing, or the last write is not finished."""
        if self._write is not None or not self._has_unwritten:
            return None
        self._writes += 1
        self.syncs.began(self.now)
        log = self.log
        self._write = Write(self._writes, self.term, self.vote, log.between(log.handed, log.last_index))
        log.handed = log.last_index
        self._saved = (self.term, self.vote)
        self._after_this_write = self._after_next_write
        self._after_next_write = []
        return self._write

    def written(self, number: int) -> None:
        """A write is finished: send what waited for it."""
        write = self._write
        if write is None or write.number != number:
            return
        self._write = None
        self.syncs.ended(self.now)
        if write.entries:
            # Some of them may have been removed meanwhile.
            self.log.written = max(self.log.written, min(write.entries[-1].index, self.log.handed))
        self.outbox += self._after_this_write
        self._after_this_write = []
