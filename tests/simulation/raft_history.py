"""Everything that the members of a simulated group did, and what must hold of it at every step.

From the Raft paper (figure 3):

- *election safety*: a term has one leader, elected by a majority whose disks have the votes;
- *leader append-only*: a leader never replaces an entry of its log;
- *log matching*: entries with the same index and term are equal, and so is everything before them;
- *leader completeness*: a leader's log has every committed entry;
- *committing*: a leader commits earlier entries only together with one of its own term;
- *state machine safety*: all members apply the same entries in the same order, and none before a majority has synced it.

From chapter 4 of Ongaro's thesis:

- a majority is one of the members that the log lists;
- a leader adds a list only when the one before and an entry of its own term are committed;
- a new or readmitted member has the list before its own on disk.

For clients:

- each write is applied once, however often it was repeated, and all members give it the same answer;
- a key expires no sooner than its TTL after the put, the last renewal, and the election of the leader that proposes it;
- answers are linearizable: each fits the state at a point of the log that is not before anything that a client had seen when the
  request began.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sized
from dataclasses import dataclass, field

from majula.raft.commands import decode_command
from majula.raft.core import Write
from majula.raft.messages import COMMAND, MEMBERS, Entry, decode_members
from majula.raft.state import Outcome
from tests.simulation.raft_disk import Log
from tests.simulation.raft_model import Model


@dataclass
class _Written:
    """An entry as its leader wrote it. synced: ids of the members whose disks have had it."""

    entry: Entry
    previous_term: int
    synced: set[int] = field(default_factory=set)


def _key(entry: Entry) -> tuple[int, int, bytes]:
    """What names an entry. A founder that lost its disk may begin again in the same term; messages tell the foundings apart."""
    return entry.index, entry.term, entry.data if entry.index == 1 else b""


def _ids(entry: Entry) -> dict[str, int]:
    listed = decode_members(entry.data)
    assert listed is not None
    return listed.ids


def majority(members: Sized) -> int:
    return len(members) // 2 + 1


class History:
    """What is known from above.

    Args:
        fail: raises, with what is violated.
    """

    def __init__(self, fail: Callable[[str], None]) -> None:
        self.fail = fail
        self.committed: list[Entry] = []
        self._committed_in: list[int] = []
        """The terms in which they were."""
        self.members: dict[str, int] = {}
        """As committed: which disk of each member counts."""
        self.members_index = 0
        self.changes = 0
        """How often a node was added or removed."""
        self.proposed: list[tuple[int, dict[str, int]]] = []
        """Such changes that may still be committed, each with the index of its entry."""
        self._lists: dict[int, dict[str, int]] = {}
        """The committed ones, by index."""
        self.model = Model(fail)
        self.leaders: dict[int, str] = {}
        self.seen = 0
        """The latest entry whose effect a client has seen."""
        self._written: dict[tuple[int, int, bytes], _Written] = {}
        self._votes: dict[int, dict[int, str]] = {}

    # --- logs and votes

    def log_changed(self, name: str, log: Log, entries: tuple[Entry, ...], *, leads: bool) -> None:
        """A member puts entries into its log, which is still as it was."""
        if not entries:
            return
        first, last = entries[0].index, entries[-1].index
        if log.term(first - 1) is None:
            self.fail(f"{name} writes entry {first} after entry {log.last_index}")
        if leads and first <= log.last_index:
            self.fail(f"leader append-only: {name} leads and replaces its entry {first}")
        for index in range(first, min(log.last_index, len(self.committed)) + 1):
            term = self.committed[index - 1].term
            if log.term(index) == term and (index > last or entries[index - first].term != term):
                self.fail(f"{name} removes the committed entry {index}")

    def synced(self, name: str, member: int, log: Log, write: Write) -> None:
        """A member has this on its disk, whose log is still as it was."""
        votes = self._votes.setdefault(write.term, {})
        if write.vote and votes.setdefault(member, write.vote) != write.vote:
            self.fail(f"{name} votes for {write.vote} in term {write.term}, and has voted for {votes[member]}")
        previous = log.term(write.entries[0].index - 1) if write.entries else 0
        for entry in write.entries:
            written = self._written.setdefault(_key(entry), _Written(entry, previous or 0))
            if written.entry != entry or written.previous_term != previous:
                self.fail(f"log matching: {name} has another entry {entry.index} of term {entry.term} than others")
            written.synced.add(member)
            previous = entry.term

    def elected(self, title: str, name: str, term: int, log: Log) -> None:
        """A member begins to lead a term."""
        if self.leaders.setdefault(term, title) != title:
            self.fail(f"election safety: {title} and {self.leaders[term]} lead term {term}")
        # A late vote may elect the leader of a term that is over already. It need not know what was committed since.
        last = bisect_left(self._committed_in, term)
        if last and log.term(last) != self.committed[last - 1].term:
            self.fail(f"leader completeness: {title} leads term {term} without the committed entry {last}")
        if self.members:  # the founder leads term 1 without votes
            votes = self._votes.get(term, {})
            listed = self._last_list(log)
            voters = [peer for peer, member in listed.items() if votes.get(member) == name]
            if len(voters) < majority(listed):
                self.fail(f"election safety: {title} leads term {term}, but only the disks of {voters} have a vote that counts")

    def _last_list(self, log: Log) -> dict[str, int]:
        """The members for the owner of a log."""
        if uncommitted := self.uncommitted_lists(log):
            return uncommitted[-1]
        in_log = [_ids(entry) for entry in log if entry.kind == MEMBERS]
        return in_log[-1] if in_log else self._lists[self.list_index(log.first_index - 1)]

    def list_index(self, index: int) -> int:
        """The last committed entry up to this one that lists the members."""
        return max((at for at in self._lists if at <= index), default=0)

    def uncommitted_lists(self, log: Log) -> list[dict[str, int]]:
        return [self._counting(_ids(entry)) for entry in log if entry.kind == MEMBERS and entry.index > self.members_index]

    def _counting(self, uncommitted: dict[str, int]) -> dict[str, int]:
        """A readmission is committed without the member that it is about: no disk has the id 0."""
        return {peer: member if self.members.get(peer, member) == member else 0 for peer, member in uncommitted.items()}

    # --- commits

    def lists_members(self, title: str, term: int, uncommitted: list[Entry], committed_term: int) -> None:
        """A leader adds a list of members. uncommitted: entries of its log. committed_term: of the entry before them."""
        lists = [entry.index for entry in uncommitted if entry.kind == MEMBERS]
        if len(lists) > 1:
            self.fail(f"{title} lists members by the entries {lists}, though none of them is committed")
        if committed_term != term:
            self.fail(f"{title} lists members before it has committed an entry of its term {term}")

    def leader_commits(self, title: str, term: int, last: Entry) -> None:
        """A leader applies entries up to this one."""
        if last.index > len(self.committed) and last.term != term:
            self.fail(f"{title} leads term {term} and commits entry {last.index} of term {last.term} without one of its own")

    def applied(self, name: str, entry: Entry, term: int, now: float) -> None:
        """A member applies an entry. term: its own."""
        index = entry.index
        if index <= len(self.committed):
            if self.committed[index - 1] != entry:
                self.fail(f"state machine safety: {name} applies another entry {index} than others")
            return
        if index != len(self.committed) + 1:
            self.fail(f"{name} applies entry {index}, but nobody has applied entry {len(self.committed) + 1}")
        if entry.kind == MEMBERS:
            lists = [self._counting(_ids(entry))]
        else:  # a later list counts as soon as the leader has it
            lists = [self.members, *(listed for at, listed in self.proposed if at > index)]
        written = self._written.get(_key(entry))
        synced = written.synced if written is not None else set()
        if not any(len(synced.intersection(listed.values())) >= majority(listed) for listed in lists):
            holders = [peer for peer, member in lists[0].items() if member in synced]
            self.fail(f"{name} applies entry {index}, which only the disks of {holders or 'nobody'} have")
        if entry.kind == MEMBERS:
            if bool(self.members) and self.members.keys() != _ids(entry).keys():
                self.changes += 1
            self.members = self._lists[index] = _ids(entry)
            self.members_index = index
        self.proposed = [(at, listed) for at, listed in self.proposed if at > index]
        self.committed.append(entry)
        self._committed_in.append(max([term, *self._committed_in[-1:]]))
        if entry.kind == COMMAND:
            self.model.apply(entry, now)

    def has_outcome(self, name: str, entry: Entry, outcome: Outcome) -> None:
        """The state of a member has applied an entry."""
        if entry.kind == COMMAND and outcome != (right := self.model.outcomes[decode_command(entry.data).id]):
            self.fail(f"entry {entry.index} has {outcome} at {name}, but must have {right}")

    # --- clients

    def answered(self, what: str, index: int, seen_before: int) -> None:
        """A client got an answer that fits the state at this entry. seen_before: `seen` when the request began."""
        if index < seen_before:
            self.fail(f"{what} shows the state at entry {index}, though a client had seen entry {seen_before} before")
        self.seen = max(self.seen, index)
