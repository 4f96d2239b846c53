"""The state of a group: writes to it, by hand or drawn by hypothesis, and a member that stores it on disk."""

from __future__ import annotations

import shutil
from contextlib import closing
from pathlib import Path

from hypothesis import strategies as st

from majula.raft.commands import Command, Delete, Put, Step, encode_command
from majula.raft.effects import Stored, Write
from majula.raft.messages import COMMAND, Entry
from majula.raft.state import CHANGES_KEPT, Outcome, State
from majula.raft.store import Store, read_state
from majula.system import files

LIMIT = 1 << 20
KEYS = st.sampled_from([f"k{number}" for number in range(30)])
EXPECTED = st.none() | st.integers(0, 40)
CHANGES = st.builds(Put, KEYS, st.binary(max_size=9), st.just(0), EXPECTED) | st.builds(Delete, KEYS, EXPECTED)
WRITES = st.lists(st.tuples(st.lists(CHANGES, min_size=1, max_size=4, unique_by=lambda change: change.key), st.booleans()))


def write(state: State, *changes: Step, id: bytes = b"", limit_bytes: int = LIMIT) -> Outcome:
    """Apply the next entry of a log."""
    revision = state.revision + 1
    data = encode_command(Command(id or b"%d" % revision, changes, limit_bytes))
    return state.apply(Entry(revision, 1, COMMAND, data))


def filled(*keys: str) -> State:
    state = State()
    for key in keys:
        write(state, Put(key, key.encode()))
    return state


def burst(state: State, name: str = "busy/{}", count: int = CHANGES_KEPT + 1_000) -> None:
    for first in range(0, count, 1_000):
        write(state, *(Put(name.format(number), b"") for number in range(first, first + 1_000)), limit_bytes=1 << 30)


class Member:
    """A store with its state, which writes and applies entries."""

    def __init__(self, directory: Path) -> None:
        self.store = Store(directory, group="orders")
        self.stored = self.store.stored
        self.state = read_state(self.store)
        self.last = max([self.stored.applied, *(entry.index for entry in self.stored.entries)])

    def write(self, *changes: Put | Delete, term: int = 1) -> None:
        """Log, commit and apply one write."""
        self.log(*changes, term=term)
        self.apply(Entry(self.last, term, COMMAND, self.data))

    def log(self, *changes: Put | Delete, term: int = 1) -> None:
        self.last += 1
        self.data = encode_command(Command(b"%d" % self.last, changes, 1 << 30))
        self.store.commit(Write(1, term, "n1", (Entry(self.last, term, COMMAND, self.data),)))

    def apply(self, *entries: Entry) -> None:
        for entry in entries:
            self.state.apply(entry)

    def save(self, drop_before: int = 0) -> None:
        self.store.commit(None, self.state.take_changed(), drop_before)


def content(directory: Path) -> tuple[Stored, State]:
    """What a member starts with, and its state when it has applied its whole log."""
    with closing(Store(directory, group="orders")) as store:
        stored, state = store.stored, read_state(store)
    for entry in stored.entries:
        if entry.index > stored.applied:
            state.apply(entry)
    return stored, state


def assert_equal(one: State, other: State) -> None:
    assert one.summary == other.summary
    assert one.scan(limit=1 << 30) == other.scan(limit=1 << 30)


def killed(directory: Path, to: Path) -> Path:
    """The files as they are now: what a member leaves that is killed."""
    shutil.rmtree(to, ignore_errors=True)
    return shutil.copytree(directory, to)


def synced_folders(monkeypatch) -> dict[Path, set[str]]:
    """From now on, the names that each folder had at its last sync. A power cut may undo any later change of them."""
    synced: dict[Path, set[str]] = {}
    monkeypatch.setattr(files, "sync_folder", lambda folder: synced.update({folder: {path.name for path in folder.iterdir()}}))
    return synced
