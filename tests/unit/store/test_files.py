"""The files of a store on SQLite: how they are made, refused, read for a backup, closed and deleted."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from majula.errors import NotFound, Unavailable
from majula.store import closed_file, file
from majula.store.engine import Record
from majula.store.file import Corrupt, StoreFile
from majula.store.tables import Tables
from majula.system import files
from tests.unit.store.rig import backup, damaged, drain, kill, rows_of, sql_edit


def names_beside(store):
    return sorted(path.name for path in store.path.parent.iterdir())


def append(data):
    return lambda tables: tables.append([Record("t", 0, data)])


def fail(*_):
    raise OSError(errno.EIO, "I/O error")


@pytest.fixture
def synced(monkeypatch):
    """The folders that were synced."""
    folders = []
    monkeypatch.setattr(files, "sync_folder", folders.append)
    return folders


# --- new files


def test_new_file_is_private_and_outlasts_a_power_cut_with_its_new_folder(open_store, tmp_path, synced):
    store = open_store(tmp_path / "stores")
    store.append(b"a")
    assert synced[-2:] == [tmp_path / "stores", tmp_path]
    assert not files.exposure(store.path)


def test_file_that_a_crash_has_left_half_built_is_replaced(open_store, tmp_path):
    (tmp_path / "jobs.new").write_bytes(b"half" * 1_000)
    assert open_store().append(b"a") == [1]


def test_file_that_cannot_be_built_leaves_nothing_behind(tmp_path):
    with pytest.raises(OSError, match="I/O error"), StoreFile(tmp_path / "jobs.sqlite3").building():
        fail()
    assert list(tmp_path.iterdir()) == []


def test_salvaged_file_gets_no_log_of_the_damaged_one(open_store):
    store = open_store()
    store.append(b"a")
    kill(store)
    new = StoreFile(store.path)
    with new.building():
        pass
    new.install()
    assert names_beside(store) == ["jobs.reserve", "jobs.sqlite3"]


# --- files that are refused


def test_file_of_another_store_on_a_disk_that_ignores_case_is_neither_opened_nor_salvaged(open_store, monkeypatch):
    store = open_store()
    store.append(b"a")
    content = damaged(store, sql_edit("DELETE FROM messages"))
    monkeypatch.setattr(os, "listdir", lambda _: ["Jobs.sqlite3"])
    monkeypatch.setattr(files, "comparable", str.casefold)
    with pytest.raises(Unavailable, match="ignores case"):
        store.database.salvage(*store.clocks)
    store.restart()
    with pytest.raises(Unavailable, match="ignores case"):
        store.append(b"b")
    assert store.path.read_bytes() == content


def test_file_is_not_opened_in_a_folder_whose_new_files_others_can_read(open_store, monkeypatch):
    monkeypatch.setattr(files, "exposure_by_folder", lambda _: "(an inherited right)")
    with pytest.raises(Unavailable, match="other users have access"):
        open_store().append(b"a")


def test_database_of_another_program_is_refused_and_not_written(open_store):
    store = open_store()
    sql_edit("CREATE TABLE other (value)")(store.path)
    content = store.path.read_bytes()
    with pytest.raises(Corrupt, match="not the file of a store"):
        store.append(b"a")
    assert store.path.read_bytes() == content


def test_empty_file_is_not_advised_to_be_salvaged(open_store):
    store = open_store()
    store.path.touch()
    with pytest.raises(Corrupt, match="put a backup there; or move the file away"):
        store.append(b"a")


@pytest.mark.parametrize("change", ["stored_at = 'x'", "stored_at = 1e999", "data = NULL"])
def test_malformed_row_is_damage_for_a_fetch(open_store, change):
    store = open_store()
    store.append(b"a")
    damaged(store, sql_edit(f"UPDATE messages SET {change}"))


@pytest.mark.parametrize("change", ["stored_at = 'x'", "data = NULL"])
def test_malformed_row_is_damage_for_a_purge(open_store, change):
    store = open_store()
    store.append(b"a")
    store.restart()
    sql_edit(f"UPDATE messages SET {change}")(store.path)
    with pytest.raises(Corrupt, match="message 1 is malformed"):
        store.purge()


def test_lease_without_its_message_is_damage(open_store):
    store = open_store()
    store.append(b"a", b"b")
    store.fetch()
    store.now += 30
    damaged(store, sql_edit("UPDATE messages SET sequence = 3 WHERE sequence = 2"))


def test_busy_file_is_no_damage_and_is_used_once_it_is_free(open_store):
    store = open_store()
    store.append(b"a")
    other = open_store()
    with pytest.raises(Unavailable, match="cannot be used: database is locked"):
        other.fetch()
    store.database.close()
    assert drain(other) == [b"a"]


@pytest.mark.parametrize(("ask", "may_defer"), [(append(b"lost"), False), (Tables.contents, True)], ids=["append", "read"])
def test_request_to_a_file_that_was_replaced_meanwhile_fails(open_store, tmp_path, ask, may_defer):
    store = open_store()
    store.append(b"saved")
    (tmp_path / "backup").write_bytes(backup(store))
    (tmp_path / "backup").replace(store.path)
    (error,) = store.database.commit([ask], *store.clocks, may_defer=may_defer)
    assert "it was replaced while it was open" in error.message
    assert drain(store) == [b"saved"]


# --- transactions


def test_unexpected_error_undoes_its_transaction(open_store):
    store = open_store()
    with pytest.raises(ZeroDivisionError):
        store.database.commit([append(b"half done"), lambda _: 1 / 0], *store.clocks)
    assert drain(store) == []


def test_deferred_changes_are_committed_when_the_store_finishes(open_store):
    store = open_store()
    store.append(b"first")
    store.database.commit([append(b"deferred")], *store.clocks, may_defer=True)
    store.database.finish(*store.clocks)
    assert rows_of(store, "SELECT count(*) FROM messages") == [(2,)]


def test_finished_store_leaves_no_write_ahead_log_and_an_unused_one_no_file(open_store):
    store = open_store()
    store.database.finish(*store.clocks)
    assert names_beside(store) == []
    store.append(b"a")
    store.database.finish(*store.clocks)
    assert names_beside(store) == ["jobs.reserve", "jobs.sqlite3"]


@pytest.mark.parametrize("is_damaged", [False, True])
def test_closed_store_keeps_no_descriptor_of_its_file(open_store, monkeypatch, is_damaged):
    store = open_store()
    store.append(b"a")
    store.restart()
    if is_damaged:
        sql_edit("DELETE FROM messages")(store.path)
    descriptors = []
    open_to_read = files.open_to_read

    def recording(path):
        descriptors.append(open_to_read(path))
        return descriptors[-1]

    monkeypatch.setattr(files, "open_to_read", recording)
    store.database.commit([], *store.clocks)
    if not is_damaged:
        store.database.close()
    with pytest.raises(OSError):
        os.fstat(*descriptors)


def test_commit_after_a_failure_is_not_deferred(open_store):
    store = open_store()
    store.append(b"first")
    with pytest.raises(Unavailable):
        store.ask(fail)
    store.database.commit([append(b"second")], *store.clocks, may_defer=True)
    store.restart()
    assert drain(store) == [b"first", b"second"]


def test_requests_that_only_read_leave_the_file_and_its_log_as_they_are(open_store):
    store = open_store()
    store.append(b"a")
    store.fetch()
    store.database.close()
    store.now += 10
    store.skip_downtime()
    log = Path(f"{store.path}-wal")
    assert log.stat().st_size == 0
    store.append(b"b", delay_s=60)
    content = log.read_bytes()
    store.contents()
    store.fetch()
    assert log.read_bytes() == content


# --- backups


def read_part(store, copy):
    return store.database.backup(copy, 1, *store.clocks).part


def test_backup_goes_on_for_as_long_as_it_is_read_each_minute(open_store):
    store = open_store()
    store.append(bytes(1 << 19))
    copy = store.database.backup(0, 0, *store.clocks).copy
    for _ in range(2):
        store.now += 60
        store.tidy()
        assert read_part(store, copy)


def test_backup_ends_when_another_begins(open_store):
    store = open_store()
    store.append(bytes(1 << 19))
    first, second = (store.database.backup(0, 0, *store.clocks).copy for _ in range(2))
    with pytest.raises(NotFound, match="has ended"):
        read_part(store, first)
    assert read_part(store, second)


def test_backup_ends_with_its_last_part(open_store):
    store = open_store()
    copy = store.database.backup(0, 0, *store.clocks).copy
    with pytest.raises(NotFound, match="has ended"):
        read_part(store, copy)


def test_damaged_store_gives_no_backup(open_store):
    store = open_store()
    store.append(b"a")
    damaged(store, sql_edit("DELETE FROM messages"))
    with pytest.raises(Corrupt):
        backup(store)


def test_backup_that_cannot_be_read_fails_and_is_a_problem_of_the_store(open_store, monkeypatch):
    store = open_store()
    store.append(b"a")
    monkeypatch.setattr(files, "read_at", fail)
    with pytest.raises(Unavailable, match="I/O error"):
        backup(store)
    assert "I/O error" in store.database.problem


@pytest.mark.parametrize("start", [(256 << 10) - 600, (256 << 10) - 200, 256 << 10, (256 << 10) + 100])
def test_backup_has_zeros_for_the_bytes_that_sqlite_locks_wherever_its_parts_end(open_store, monkeypatch, start):
    store = open_store()
    store.append(b"x" * (1 << 19))
    whole = backup(store)
    monkeypatch.setattr(file, "_LOCKED", range(start, start + 512))
    after_header = slice(100, None)
    assert backup(store)[after_header] == (whole[:start] + bytes(512) + whole[start + 512 :])[after_header]


def test_backup_has_nothing_beyond_the_end_of_the_file(open_store, monkeypatch):
    store = open_store()
    store.append(bytes(1 << 19))
    first = store.database.backup(0, 0, *store.clocks)
    monkeypatch.setattr(file, "_LOCKED", range(first.size + 10, first.size + 522))
    assert store.database.backup(first.copy, first.size + 1, *store.clocks).part == b""


# --- the file of a store that does not run


@pytest.mark.parametrize("kind", ["queue", "log"])
def test_waiting_messages_are_counted_in_a_closed_file_of_either_kind(open_store, kind):
    store = open_store(kind=kind)
    store.append(b"done", b"held", b"new")
    store.settle(store.fetch(2)[:1])
    store.database.close()
    assert closed_file.count_waiting(store.path, *store.clocks) == 2


def test_deletion_takes_the_file_its_logs_and_its_reserve_and_outlasts_a_power_cut(open_store, tmp_path, synced):
    store = open_store()
    store.append(b"a")
    kill(store)
    for name in ("jobs.sqlite3-wal.foreign", "jobs.sqlite3.damaged-1"):
        (tmp_path / name).touch()
    synced.clear()
    closed_file.delete(store.path)
    assert (names_beside(store), synced) == (["jobs.sqlite3.damaged-1"], [tmp_path])
