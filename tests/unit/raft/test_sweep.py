"""Each save repeats some old rows, so that the oldest part of a member's file can be deleted."""

import sqlite3
from contextlib import closing

import pytest

from majula.raft.commands import Delete, Put, PutLeased, Renew
from majula.raft.effects import Write
from majula.raft.messages import NOOP, Entry
from majula.raft.rows import ROW_BYTES, Row
from majula.raft.state import State, Summary, Sweep
from majula.raft.store import FILE
from tests.unit.raft.states import Member, assert_equal, content, write

MIB = 1 << 20
VALUE = bytes(128 - len("k00") - ROW_BYTES)
"""With this value a row takes 128 bytes. A save passes at least 1 KiB, so the ninth row ends it."""


@pytest.fixture
def state():
    """A stored state of revision 5, with the keys k00 to k29."""
    state = State(Summary(revision=5))
    state.load([Row(f"k{number:02}", VALUE, 0, 1) for number in range(30)])
    return state


def saved(state, sweep_bytes=0):
    return [int(row.key[1:]) for row in state.take_changed(sweep_bytes).rows]


def test_sweep_passes_as_many_bytes_as_have_changed_and_a_kibibyte_more(state):
    assert saved(state) == [*range(9)]
    write(state, Put("k99", VALUE))
    assert saved(state) == [99, *range(9, 19)]
    assert saved(state, sweep_bytes=128) == [*range(19, 29)]


def test_sweep_skips_rows_that_were_written_in_this_round(state):
    write(state, Put("k12", VALUE))
    assert saved(state) == [12, *range(10)]
    assert saved(state) == [10, 11, *range(13, 19)]


def test_renewed_row_is_saved_once():
    state = State()
    write(state, PutLeased("k00", b"", ttl_ms=500))
    saved(state)
    write(state, Renew("k00"))
    assert saved(state) == [0]


def test_end_of_a_round_makes_the_writes_before_its_start_obsolete(state):
    write(state, Put("k00", VALUE))
    assert state.take_changed().sweep == Sweep("k09", since=5, obsolete=0)
    assert state.take_changed(MIB).sweep == Sweep("", since=6, obsolete=5)


def test_save_tells_what_all_rows_take_on_disk(state):
    assert state.take_changed().live_bytes == 30 * 128


# --- the file


@pytest.fixture
def member(tmp_path):
    """A member whose sweep takes three saves."""
    member = Member(tmp_path)
    write(member.state, *(Put(key, bytes(2_000)) for key in "abc"))
    member.save()
    yield member
    member.store.close()


def files_mib(directory):
    return sum(path.stat().st_size for path in directory.iterdir()) // MIB


@pytest.mark.parametrize("idle_saves", range(8))
def test_rows_that_an_idle_group_has_repeated_outlast_its_next_writes(tmp_path, member, idle_saves):
    for _ in range(idle_saves):
        member.save()
    write(member.state, Put("d", b""))
    member.save()
    member.store.close()
    assert_equal(content(tmp_path)[1], member.state)


def test_file_with_mostly_old_rows_asks_for_saves_until_they_are_gone_also_after_a_restart(tmp_path, member):
    assert not member.store.has_old_rows
    write(member.state, Put("large", bytes(3 * MIB)), limit_bytes=9 * MIB)
    member.save()
    assert not member.store.has_old_rows
    member.store.close()

    member = Member(tmp_path)
    with closing(member.store):
        write(member.state, Delete("large"))
        asks = []
        for _ in range(3):
            member.save()
            asks.append(member.store.has_old_rows)
        assert (asks, files_mib(tmp_path)) == ([True, True, False], 0)


def test_idle_group_asks_for_no_save_that_could_delete_nothing(member):
    write(member.state, Put("large", bytes(MIB)), limit_bytes=9 * MIB)
    for _ in range(8):
        member.store.commit(None, member.state.take_changed(2 * MIB))
    assert not member.store.has_old_rows


def test_file_keeps_free_space_while_the_log_is_busy_and_shrinks_when_it_is_quiet(tmp_path, member):
    entries = [Entry(index, 1, NOOP, bytes(5 * MIB if index == 2 else 0)) for index in (2, 3, 4)]
    for entry in entries:
        member.store.commit(Write(1, 1, "", (entry,)))
    member.apply(*entries)
    member.save(drop_before=4)
    assert member.store.has_free_pages and files_mib(tmp_path) >= 5
    member.save()
    assert (member.store.has_free_pages, files_mib(tmp_path)) == (False, 0)


def test_file_keeps_only_the_ids_that_the_state_remembers(tmp_path, member, monkeypatch):
    for module in ("state", "store"):
        monkeypatch.setattr(f"majula.raft.{module}.IDS_KEPT", 3)
    for _ in range(9):
        write(member.state, Delete("a"))
        member.save()
    member.store.close()
    with closing(sqlite3.connect(tmp_path / FILE)) as connection:
        assert connection.execute("SELECT count(*) FROM ids").fetchone() == (3,)
    assert write(content(tmp_path)[1], Put("a", b""), id=b"8").revision == 8
