"""The simulated disk of a member: what a commit has synced stays, what is under way at a crash may be lost."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from majula.raft.core import Stored, Write
from majula.raft.messages import Entry
from majula.raft.state import Part, Remembered, Row, State, StateWrite, Summary


class Log:
    """Entries without gaps. first_index, base_term: index of the first entry, and term of the one before it."""

    def __init__(self, first_index: int = 1, base_term: int = 0, entries: Iterable[Entry] = ()) -> None:
        self.first_index, self.base_term = first_index, base_term
        self.entries = list(entries)

    @property
    def last_index(self) -> int:
        return self.first_index + len(self.entries) - 1

    def term(self, index: int) -> int | None:
        """None: the log does not reach that far."""
        if index == self.first_index - 1:
            return self.base_term
        return self.entries[index - self.first_index].term if self.first_index <= index <= self.last_index else None

    def replace(self, entries: Iterable[Entry]) -> None:
        """They replace everything from the first one's index on."""
        entries = list(entries)
        if entries:
            del self.entries[entries[0].index - self.first_index :]
            self.entries += entries

    def drop_before(self, index: int) -> None:
        count = min(index, self.last_index + 1) - self.first_index
        if count > 0:
            self.base_term = self.entries[count - 1].term
            self.first_index += count
            del self.entries[:count]

    def copy(self) -> Log:
        return Log(self.first_index, self.base_term, self.entries)

    def __iter__(self) -> Iterator[Entry]:
        return iter(self.entries)


@dataclass
class Disk:
    """What has been synced. member: the random id of this file."""

    member: int
    term: int = 0
    vote: str = ""
    log: Log = field(default_factory=Log)
    summary: Summary = field(default_factory=Summary)
    rows: dict[str, Row] = field(default_factory=dict)
    ids: list[Remembered] = field(default_factory=list)

    def write(self, write: Write) -> None:
        self.term, self.vote = write.term, write.vote
        self.log.replace(write.entries)

    def save(self, changed: StateWrite, drop_before: int) -> None:
        self.summary = changed.summary
        self.rows.update((row.key, row) for row in changed.rows)
        for key in changed.removed:
            self.rows.pop(key, None)
        self.ids += changed.ids
        self.log.drop_before(min(drop_before, changed.summary.revision))

    def replace(self, snapshot: list[Part]) -> None:
        """The snapshot of another member's state takes the place of state and log."""
        self.summary = snapshot[0].summary
        self.rows = {row.key: row for part in snapshot for row in part.rows}
        self.ids = [remembered for part in snapshot for remembered in part.ids]
        self.log = Log(self.summary.revision + 1, self.summary.term)

    def load(self) -> tuple[Stored, State]:
        """What a member starts with."""
        log, summary = self.log, self.summary
        state = State(summary, self.ids)
        state.load(sorted(self.rows.values(), key=lambda row: row.key))
        state.load_changes(log)
        stored = Stored(self.term, self.vote, summary.revision, summary.members, log.first_index - 1, log.base_term, tuple(log))
        return stored, state

    def __str__(self) -> str:
        log = self.log
        return (
            f"disk {self.member % 10_000} (term {self.term}, entries {log.first_index} to {log.last_index}, "
            f"state {self.summary.revision})"
        )
