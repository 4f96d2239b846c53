"""Backups of the engine `sqlite`, and files that come back from one."""

from __future__ import annotations

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from majula.errors import NotFound
from majula.store.file import Totals, about_row
from majula.store.records import revived
from majula.store.tables import Tables
from tests.small_disk import fill, mounted
from tests.unit.store.rig import backup, drain, kill


@pytest.fixture
def opened(open_store):
    return open_store


def stopped_copy(store):
    store.restart()
    return store.path.read_bytes()


def copy_of_the_running_file(store):
    backup(store)  # it has all commits then
    content = store.path.read_bytes()
    store.append(b"later")
    store.append(*[bytes(1_000)] * 2_000)  # beyond a checkpoint
    return content


@pytest.mark.slow
@pytest.mark.parametrize("copy", [backup, stopped_copy, copy_of_the_running_file])
@pytest.mark.parametrize("later", [1, 30])
def test_backup_that_finds_the_log_of_a_later_crash_is_whole(opened, copy, later):
    store = opened()
    saved = [b"saved %d" % number for number in range(500)]
    store.append(*saved)
    content = copy(store)
    for _ in range(later):
        store.append(*[bytes(1_000)] * 200)
    store.append(b"last")
    kill(store)
    store.path.write_bytes(content)
    assert drain(store) == saved
    assert Path(f"{store.path}-wal.foreign").exists()


def test_backup_behind_a_link_that_finds_the_log_of_a_later_crash_is_whole(opened, tmp_path):
    store = opened()
    store.append(b"saved")
    content = backup(store)
    store.append(b"later")
    kill(store)
    target = tmp_path / "on_another_disk"
    target.write_bytes(content)
    Path(f"{store.path}-wal").rename(f"{target}-wal")
    store.path.unlink()
    store.path.symlink_to(target)
    assert drain(store) == [b"saved"]


@pytest.mark.slow
def test_own_log_is_applied_after_a_crash_at_any_commit(opened):
    store, expected = opened(), 0
    for commits in range(1, 14):
        for _ in range(commits):
            expected += len(store.append(*[bytes(10_000)] * 20, id=""))
        store.now += 121
        store.ask(Tables.expire)
        store.database.tidy(store.clocks[0])
        kill(store)
        assert store.ask(Tables.contents).messages == expected
    assert not list(store.path.parent.glob("*.foreign"))


def test_commit_that_only_expires_ids_is_of_its_file(opened):
    store = opened()
    store.append(b"a", id="x")
    backup(store)  # the log is empty now
    store.now += 121
    store.ask(Tables.expire)
    kill(store)
    assert (drain(store), list(store.path.parent.glob("*.foreign"))) == ([b"a"], [])


def test_marks_and_receipts_differ_after_a_restore_and_stay_after_a_crash(opened):
    store = opened()
    store.append(b"saved")
    content = backup(store)
    store.append(b"old")
    before = store.fetch()
    kill(store)
    assert [one.record for one in store.ask(lambda tables: tables.peek(1, 9, 999))] == [one.record for one in before]
    kill(store)
    store.path.write_bytes(content)
    store.append(b"new")
    saved, new = store.fetch()
    assert (saved.record.mark == before[0].record.mark, new.record.mark == before[1].record.mark) == (True, False)
    store.settle(before, "retry")
    assert store.fetch() == []
    store.settle([new], "retry", 1)
    store.settle(before)
    store.now += 30
    assert drain(store) == [b"new"]


@pytest.mark.slow
def test_backup_has_its_first_moment_while_the_store_goes_on(opened, tmp_path):
    store = opened()
    saved = [b"%d" % number + bytes(5_000) for number in range(1_000)]
    store.append(*saved)

    def work():
        store.settle(store.fetch(50))
        store.append(*[bytes(5_000)] * 100)
        store.database.tidy(store.clocks[0])

    (tmp_path / "other").mkdir()
    (tmp_path / "other" / "jobs.sqlite3").write_bytes(backup(store, work))
    assert drain(opened(tmp_path / "other")) == saved
    for _ in range(2):
        store.append(b"a")
    assert Path(f"{store.path}-wal").stat().st_size <= 8 << 20


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["another", "idle", "restart", "disk"])
def test_backup_that_has_ended_gives_no_further_part(opened, tmp_path, cause):
    with mounted(tmp_path / "disk", kib=32_768) as disk:
        store = opened(disk)
        store.append(*[bytes(5_000)] * 200)
        first = store.database.backup(0, 0, *store.clocks)
        if cause == "another":
            store.database.backup(0, 0, *store.clocks)
        elif cause == "restart":
            store.restart()
        for _ in range(24 if cause == "disk" else 0):
            store.append(bytes(500_000))
        store.now += 61 if cause == "idle" else 0
        store.database.tidy(store.clocks[0])
        with pytest.raises(NotFound, match="has ended"):
            store.database.backup(first.copy, len(first.part), *store.clocks)
        store.append(b"a")
        store.database.close()


def test_files_of_a_killed_node_of_0_2_open_with_leases_retries_and_dead_letters(opened, tmp_path):
    shutil.copytree(Path(__file__).parents[2] / "stored" / "store1" / "killed", tmp_path, dirs_exist_ok=True)
    store = opened()
    assert [(one.record.data, one.attempt) for one in store.fetch()] == [(b"new", 1)]
    file_id = store.ask(lambda tables: tables.totals.file_id)
    store.ask(lambda tables: tables.consumers.settle("c", [f"{file_id}.c.2.1"], "done", 0))
    kill(store)
    store.now += 600
    assert [(one.record.data, one.attempt) for one in store.fetch_all()] == [(b"silent", 2), (b"failed", 2), (b"new", 2)]
    (letter,) = opened(name="jobs-dead").fetch()
    job = revived(letter, is_log=False)
    assert (job.topic, job.data, job.headers, job.id) == ("t", b"dead", None, "")


def test_own_log_mends_a_header_that_a_crash_has_torn(opened):
    store = opened()
    store.append(b"a")
    kill(store)
    with store.path.open("r+b") as file:
        file.write(bytes(512))
    assert drain(store) == [b"a"]


@pytest.mark.slow
def test_large_file_of_format_1_opens_on_a_full_disk_and_keeps_the_log_of_0_2(opened, tmp_path):
    """Its counter is set, as a conversion leaves it that was cut off."""
    with mounted(tmp_path / "disk", kib=8_192) as disk:
        path = Path(shutil.copy(Path(__file__).parents[2] / "stored" / "store1" / "jobs.sqlite3", disk))
        store = opened(disk)
        with closing(sqlite3.connect(path, isolation_level=None)) as old:
            totals = msgspec.msgpack.decode(old.execute("SELECT data FROM about WHERE name = ''").fetchone()[0], type=Totals)
            totals.messages += 150_000
            old.execute("BEGIN")
            old.executemany("INSERT INTO messages VALUES (?, 0.0, x'', 0)", [(at,) for at in range(10, 150_010)])
            old.execute("REPLACE INTO about VALUES (?, ?, ?)", about_row("", totals))
            old.executescript("PRAGMA application_id=77; PRAGMA wal_checkpoint(TRUNCATE)")
            totals.last = 200_000
            old.execute("REPLACE INTO about VALUES (?, ?, ?)", about_row("", totals))
            log = Path(f"{path}-wal").read_bytes()
            content = path.read_bytes()
        path.write_bytes(content)
        Path(f"{path}-wal").write_bytes(log)
        (disk / "jobs.reserve").write_bytes(bytes(512 << 10))
        fill(disk / "filler")
        assert store.ask(lambda tables: tables.totals.last) == 200_000
        store.database.close()


def test_files_of_format_2_open(opened, tmp_path):
    shutil.copytree(Path(__file__).parents[2] / "stored" / "store2", tmp_path, dirs_exist_ok=True)
    store = opened()
    assert drain(store) == [b"new"]
    store.now += 600
    found = [(one.record.data, one.attempt, one.is_suspect) for one in store.fetch_all()]
    assert found == [(b"held", 2, False), (b"silent", 2, False), (b"failed", 2, False), (b"delayed", 1, False)]
    assert drain(opened(name="jobs-dead")) == [b"dead"]
