"""How a store on SQLite keeps a reserve of disk space, spends it, and gives free pages back."""

from __future__ import annotations

import errno
import sqlite3
from pathlib import Path

import pytest

from majula.errors import DiskFull, NotFound, Unavailable
from majula.store import file
from majula.store.engine import Record
from majula.store.operations import MAX_UNSETTLED
from majula.store.progress import MAX_LEASES
from majula.store.tables import Tables
from majula.system import files
from tests.unit.store.crew import Worker
from tests.unit.store.rig import attempts, drain, fail_next_write, rows_of

MIB = 1 << 20
RESERVE = 4 * MIB


def reserve_bytes(store):
    path = store.path.with_suffix(".reserve")
    return path.stat().st_size if path.exists() else 0


def append(size_bytes):
    return lambda tables: tables.append([Record("t", 0, bytes(size_bytes))])


def use_up(disk, store):
    """Let the store learn that its disk is full."""
    disk.free_bytes = 0
    with pytest.raises(DiskFull):
        store.append(b"refused")


def sqlite_error(code):
    error = sqlite3.OperationalError("failed")
    error.sqlite_errorcode = code
    return error


@pytest.mark.parametrize(
    ("size_bytes", "free_bytes", "reserved"), [(1 << 30, 8 * MIB, RESERVE), (16 * MIB, 2 * MIB, MIB), (0, 0, RESERVE)]
)
def test_reserve_is_at_most_a_sixteenth_of_a_disk_that_reports_its_size(open_store, disk, size_bytes, free_bytes, reserved):
    disk.size_bytes = size_bytes
    disk.free_bytes = free_bytes
    store = open_store()
    store.append(b"a")
    assert (reserve_bytes(store), store.database.problem) == (reserved, "")


def test_store_without_space_for_twice_its_reserve_starts_full(open_store, disk):
    disk.free_bytes = 2 * RESERVE - 1
    store = open_store()
    with pytest.raises(DiskFull):
        store.append(b"a")
    assert reserve_bytes(store) == 0


def test_store_that_has_its_reserve_needs_no_space_for_another(open_store, disk):
    store = open_store()
    store.append(b"a")
    disk.free_bytes = RESERVE
    store.restart()
    assert store.append(b"b") == [2]


def test_appends_of_one_commit_share_the_free_space_and_the_next_commit_measures_it_again(open_store, disk):
    store = open_store()
    store.append(b"a")
    disk.free_bytes = RESERVE // 2 + 50_000
    assert [store.ask(append(10_000)) for _ in range(2)] == [[2], [3]]
    first, second = store.database.commit([append(10_000)] * 2, *store.clocks)
    assert (first, type(second)) == ([4], DiskFull)


def test_commit_that_has_failed_leaves_no_claim_on_the_free_space(open_store, disk, monkeypatch):
    store = open_store()
    store.append(b"a")
    disk.free_bytes = RESERVE // 2 + 50_000
    fail_next_write(monkeypatch, OSError(errno.EIO, "I/O error"))
    with pytest.raises(Unavailable, match="cannot be used: I/O error"):
        store.ask(append(10_000))
    assert store.ask(append(10_000)) == [2]


def test_first_delay_needs_space_for_the_index_of_all_other_messages(open_store, disk):
    store = open_store()
    store.append(*[b"a"] * 100)
    disk.free_bytes = RESERVE // 2 + 1_000
    store.append(b"plain")
    with pytest.raises(DiskFull):
        store.append(b"delayed", delay_s=1)


def test_full_disk_gets_the_reserve_and_takes_messages_again_when_twice_that_is_free(open_store, disk):
    store = open_store()
    store.append(b"a")
    use_up(disk, store)
    disk.free_bytes = 2 * RESERVE - 1
    store.tidy()
    assert (reserve_bytes(store), drain(store)) == (0, [b"a"])
    assert "is full" in store.database.problem
    disk.free_bytes = 2 * RESERVE
    store.tidy()
    assert (reserve_bytes(store), store.append(b"b"), store.database.problem) == (RESERVE, [2], "")


def test_intact_reserve_is_not_written_again(open_store, monkeypatch):
    store = open_store()
    store.append(b"a")
    monkeypatch.setattr(files, "allocate", lambda *_: pytest.fail("the reserve was written"))
    store.tidy()


@pytest.mark.parametrize(
    "error", [OSError(errno.ENOSPC, "No space left"), sqlite_error(sqlite3.SQLITE_FULL)], ids=["system", "SQLite"]
)
def test_commit_that_finds_the_disk_full_is_repeated_with_the_reserve_and_without_its_appends(open_store, monkeypatch, error):
    store = open_store()
    store.append(b"a")
    fail_next_write(monkeypatch, error)
    refused, (fetched, *_) = store.database.commit(
        [append(1), lambda tables: tables.consumers.fetch("c", 9, 999, "first")], *store.clocks
    )
    assert (type(refused), attempts(fetched), reserve_bytes(store)) == (DiskFull, [(1, 1)], 0)


def test_commit_fails_if_the_reserve_is_spent_already(open_store, disk, monkeypatch):
    store = open_store()
    store.append(b"a")
    use_up(disk, store)
    fail_next_write(monkeypatch, OSError(errno.ENOSPC, "No space left"))
    with pytest.raises(DiskFull):
        store.fetch()


def test_commit_is_not_deferred_on_a_full_disk(open_store, disk):
    store = open_store()
    store.append(b"a")
    use_up(disk, store)
    store.database.commit([lambda tables: tables.consumers.fetch("c", 1, 999, "first")], *store.clocks, may_defer=True)
    store.restart()
    assert store.contents().consumers


# --- retries on a full disk


@pytest.fixture
def failed(open_store, disk):
    """A store whose disk was full when its only job failed. The retry is due in a minute."""
    store = open_store(ack_s=10)
    store.append(b"job")
    use_up(disk, store)
    store.held = store.fetch()
    store.settle(store.held, "retry", 60)
    return store


def test_retry_on_a_full_disk_takes_no_row_and_still_keeps_its_pause_and_its_failure(failed):
    assert rows_of(failed, "SELECT * FROM waiting") == []
    failed.now += 59
    assert failed.fetch() == []
    failed.now += 1
    assert [(one.attempt, one.failures) for one in failed.fetch()] == [(2, 1)]


def test_retry_on_a_full_disk_is_changed_neither_by_a_late_heartbeat_nor_by_a_downtime(failed):
    failed.settle(failed.held, "working")
    failed.restart(59)
    failed.skip_downtime()
    assert failed.fetch() == []
    failed.now += 1
    assert attempts(failed.fetch()) == [(1, 2)]


def test_retry_on_a_full_disk_is_no_running_job(failed):
    contents = failed.contents()
    assert (contents.work.due, contents.work.has_worker, contents.consumers[0].most_unsettled) == (0, False, MAX_UNSETTLED)


def test_retries_from_before_and_since_the_disk_was_full_come_once_in_the_order_of_their_times(open_store, disk):
    store = open_store()
    store.append(*[b"job"] * 4)
    first, second, third, fourth = store.fetch()
    store.settle([second], "retry", 2)
    use_up(disk, store)
    for job, pause_s in ((first, 4), (third, 1), (fourth, 3)):
        store.settle([job], "retry", pause_s)
    disk.free_bytes = disk.size_bytes
    store.tidy()
    store.append(b"new")
    store.now += 4
    assert [one.sequence for one in store.fetch(4)] == [3, 2, 5, 4]


@pytest.mark.parametrize("character", ["e", "€"])
def test_all_leases_fit_into_the_reserve_when_they_are_given_up_with_long_errors(open_store, disk, character):
    store = open_store()
    store.append(*[b"job"] * MAX_LEASES)
    held = [Worker(store, f"w{number}").fetch_all() for number in range(MAX_LEASES // MAX_UNSETTLED)]
    use_up(disk, store)
    for jobs in held:
        dead = store.settle(jobs, "give_up", error=character * 1_000)
        assert dead[0].cause_of_death == character * 1_000
    ((size_bytes,),) = rows_of(store, "SELECT length(data) FROM about WHERE name = 'c'")
    assert size_bytes < RESERVE // 4


def test_jobs_that_are_handed_back_on_a_full_disk_keep_their_place(open_store, disk):
    store = open_store()
    store.append(*[b"job"] * 4)
    use_up(disk, store)
    store.settle(store.fetch(2), "postpone")
    assert attempts(store.fetch(2)) == [(1, 2), (2, 2)]


def test_dead_job_that_has_a_row_keeps_only_that_row_when_its_verdict_is_repeated_on_a_full_disk(open_store, disk):
    store = open_store(attempts=1)
    store.append(b"job")
    held = store.fetch()
    store.settle(held, "retry")
    use_up(disk, store)
    assert attempts(store.settle(held, "retry")) == [(1, 1)]
    assert store.contents().consumers[0].unsettled == 1


# --- free pages


def pages_of(store):
    return store.path.stat().st_size // 4_096


@pytest.fixture
def emptied(open_store, disk):
    """A store whose file has about 250 free pages."""
    store = open_store()
    store.append(bytes(MIB))
    drain(store)
    store.restart()
    store.contents()
    return store


def test_file_keeps_some_free_pages_for_the_next_messages(emptied):
    before = pages_of(emptied)
    emptied.tidy()
    assert pages_of(emptied) == before > 250


def test_file_gives_the_other_free_pages_back_in_steps(emptied, monkeypatch):
    monkeypatch.setattr(file, "_SPARE_PAGES", 100)
    monkeypatch.setattr(file, "_STEP_PAGES", 100)
    before = pages_of(emptied)
    emptied.tidy()
    assert pages_of(emptied) == before - 100
    for _ in range(2):
        emptied.tidy()
    assert rows_of(emptied, "PRAGMA freelist_count") == [(100,)]


def test_full_disk_gets_all_free_pages_back_in_steps_that_fit_the_reserve(emptied, disk):
    use_up(disk, emptied)
    before = pages_of(emptied)
    emptied.tidy()
    assert pages_of(emptied) == before - 64
    for _ in range(4):
        emptied.tidy()
    assert rows_of(emptied, "PRAGMA freelist_count") == [(0,)]


def test_failure_while_tidying_is_a_problem_until_the_next_commit(open_store, disk, monkeypatch):
    store = open_store()
    store.append(b"a")
    use_up(disk, store)
    disk.free_bytes = disk.size_bytes

    def fail(*_):
        raise OSError(errno.EIO, "I/O error")

    with monkeypatch.context() as failing:
        failing.setattr(files, "allocate", fail)
        store.tidy()
    assert "cannot be used: I/O error" in store.database.problem


# --- the write-ahead log


def log_bytes(store):
    return Path(f"{store.path}-wal").stat().st_size


@pytest.mark.parametrize("after_backup", [False, True])
def test_write_ahead_log_stays_smaller_than_the_reserve(open_store, disk, after_backup):
    disk.size_bytes = 4 * MIB
    store = open_store()
    if after_backup:
        store.database.backup(0, 0, *store.clocks)
    for _ in range(20):
        store.append(bytes(20_000))
    assert log_bytes(store) < reserve_bytes(store) * 2 // 3


def test_backup_ends_when_the_disk_could_not_take_twice_the_write_ahead_log(open_store, disk):
    store = open_store()
    store.append(bytes(MIB))
    copy = store.database.backup(0, 0, *store.clocks).copy
    store.append(b"meanwhile")
    disk.free_bytes = 2 * log_bytes(store) + 1
    store.tidy()
    store.database.backup(copy, 1, *store.clocks)
    disk.free_bytes -= 1
    store.tidy()
    with pytest.raises(NotFound, match="has ended"):
        store.database.backup(copy, 1, *store.clocks)


def test_index_of_topics_waits_while_it_would_fill_the_disk_and_while_the_disk_is_full(open_store, disk):
    log = open_store(kind="log")
    log.post(*["a"] * 256)
    disk.free_bytes = 44 * MIB
    assert not log.ask(Tables.needs_indexing)
    disk.free_bytes += 1
    assert log.ask(Tables.needs_indexing)
    use_up(disk, log)
    disk.free_bytes = disk.size_bytes
    assert not log.ask(Tables.needs_indexing)
