"""What a member needs beside its keys and values does not grow with them."""

from __future__ import annotations

import sqlite3
import tracemalloc
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

from majula.actors.raft.member import RaftMember
from majula.raft.commands import Command, Delete, DeletePrefix, Put, PutLeased, encode_command
from majula.raft.effects import Write
from majula.raft.messages import COMMAND, Entry
from majula.raft.settings import RaftGroupSettings
from majula.raft.state import State
from majula.raft.store import FILE, Damaged, Store, read_state
from tests.unit.raft.states import Member, assert_equal, burst, content, write

pytestmark = pytest.mark.slow

MIB = 1 << 20
VALUE = bytes(MIB // 2)
VALUES = 80
"""So many values are 40 MiB."""
LIMIT = 1 << 30


@contextmanager
def traced() -> Iterator[None]:
    tracemalloc.start()
    try:
        yield
    finally:
        tracemalloc.stop()


def used_bytes() -> int:
    return tracemalloc.get_traced_memory()[0]


def transient_bytes() -> int:
    """How far the peak was above what is still in use."""
    used, peak = tracemalloc.get_traced_memory()
    return peak - used


def put(number: int) -> Command:
    return Command(b"%d" % number, (Put(f"k{number}", VALUE),), LIMIT)


def large_entries() -> tuple[Entry, ...]:
    return tuple(Entry(index, 1, COMMAND, encode_command(put(index))) for index in range(1, VALUES + 1))


# --- the file


def test_large_write_and_large_save_take_little_memory(tmp_path: Path) -> None:
    member = Member(tmp_path)
    entries = large_entries()
    member.apply(*entries)
    with closing(member.store), traced():
        member.store.commit(Write(1, 1, "", entries))
        member.save()
        assert transient_bytes() < 4 * MIB
    stored, state = content(tmp_path)
    assert stored.entries == entries
    assert_equal(state, member.state)


def test_write_of_several_rows_is_stored_as_a_whole_or_not_at_all(tmp_path: Path) -> None:
    Store(tmp_path, group="orders").close()
    with closing(sqlite3.connect(tmp_path / FILE)) as connection:
        connection.execute("CREATE TRIGGER fault BEFORE INSERT ON writes WHEN new.number = 2 BEGIN SELECT raise(ABORT, ''); END")
    with closing(Store(tmp_path)) as store, pytest.raises(sqlite3.IntegrityError):
        store.commit(Write(1, 1, "", large_entries()))
    assert content(tmp_path)[0].entries == ()


@pytest.fixture
def state_in_one_row(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> State:
    """A state whose last save is one row in the file, as earlier versions write it."""
    monkeypatch.setattr("majula.raft.store._WHOLE_ROW_BYTES", MIB)
    member = Member(tmp_path)
    with closing(member.store), monkeypatch.context() as patch:
        patch.setattr("majula.raft.pieces.PIECE_BYTES", LIMIT)
        write(member.state, Put("gone", b""))
        member.save()
        for number in range(VALUES):
            write(member.state, Put(f"k{number}", VALUE), limit_bytes=LIMIT)
        write(member.state, Delete("gone"), PutLeased("ü" * 40, b"v", ttl_ms=70_000), limit_bytes=LIMIT)
        member.save()
    return member.state


def test_large_row_of_an_earlier_version_is_read_with_little_memory(tmp_path: Path, state_in_one_row: State) -> None:
    with closing(Store(tmp_path)) as store, traced():
        state = read_state(store)
        assert transient_bytes() < 8 * MIB
    assert_equal(state, state_in_one_row)


@pytest.mark.usefixtures("state_in_one_row")
def test_damage_in_a_large_row_is_found(tmp_path: Path) -> None:
    with closing(sqlite3.connect(tmp_path / FILE, isolation_level=None)) as connection:
        connection.execute("UPDATE rows SET crc = crc + 1 WHERE length(data) > ?", (MIB,))
    with pytest.raises(Damaged, match="another checksum"):
        content(tmp_path)


def test_state_of_a_snapshot_shares_only_equal_rows_with_the_former_one(tmp_path: Path) -> None:
    member = Member(tmp_path)
    member.write(Put("same", b"1"), Put("changed", b"1"))
    member.save()
    member.store.close()
    former = member.state
    write(former, Put("changed", b"2"))
    with closing(Store(tmp_path)) as store:
        state = read_state(store, former)
    assert state.get("same") is former.get("same")
    assert [row.value for row in state.scan()] == [b"1", b"1"]


# --- a member


class SoleVoter:
    """Actor, transport and disk thread of a member. Its clock stands still once it leads."""

    node_id = "a"

    def __init__(self, store: Store) -> None:
        self.store = store
        self.now = 0.0
        self.loop = SimpleNamespace(call_soon=lambda call: call())
        settings = RaftGroupSettings(node_id="a", boot_epoch=1, group="orders", peers=("a",), path="")
        state = read_state(store)
        self.member = RaftMember(self, settings, store=store, state=state, disk=self, transport=self, on_applied=lambda _: None)
        while not self.member.core.is_leader:
            self.now += 0.05
            self.member.core.on_timer(self.now)
            self.member.turn()

    def put_all(self) -> None:
        for number in range(VALUES):
            self.member.write(put(number), lambda _: None)
            self.member.turn()

    def run(self, job, done):
        done(job(self.store))

    def turn_or_crash(self):
        self.member.turn()

    def wake(self):
        return self.now

    def flush(self):
        pass

    def notice_wake(self):
        pass


def test_member_saves_its_state_after_a_budget_of_bytes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("majula.actors.raft.member._SAVE_BYTES", 4 * MIB)
    with closing(Store(tmp_path, group="orders")) as store:
        SoleVoter(store).put_all()
    stored, _ = content(tmp_path)
    assert sum(len(entry.data) for entry in stored.entries if entry.index > stored.applied) < 4 * MIB


def test_replay_frees_each_entry_soon_after_it_is_applied(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("majula.actors.raft.member._SAVE_BYTES", LIMIT)
    monkeypatch.setattr("majula.raft.log.KEEP_BYTES", MIB)
    with closing(Store(tmp_path, group="orders")) as store:
        SoleVoter(store).put_all()
    with traced(), closing(Store(tmp_path)) as store:
        state = SoleVoter(store).member.state
        assert transient_bytes() < 16 * MIB
        assert used_bytes() < state.size_bytes + 4 * MIB
    assert len(state) == VALUES


# --- deleted keys


def test_state_keeps_no_room_for_deleted_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("majula.raft.state.CHANGES_KEPT", 10)
    monkeypatch.setattr("majula.raft.forgotten.BATCHES", 1)
    monkeypatch.setattr("majula.raft.forgotten.BATCH_BYTES", 50_000)
    with traced():
        state = State()
        burst(state, count=30_000)
        while len(state):
            write(state, DeletePrefix("busy/"))
        state.take_changed()
        assert used_bytes() < MIB // 2
