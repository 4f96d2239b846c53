"""Rules of the engine `sqlite` that only rare receipts, orders and crashes show."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from majula.errors import InvalidRequest, Unavailable
from majula.store import consumers, file, lineage, tables
from majula.store.operations import MAX_UNSETTLED
from majula.store.settings import FORWARDER
from majula.store.tables import Tables
from tests.unit.store.rig import attempts, backup, damaged, drain, kill, sql_edit


@pytest.fixture
def opened(open_store):
    return open_store


def test_receipt_with_a_sequence_beyond_64_bits_is_invalid(opened):
    store = opened()
    store.append(b"a")
    (one,) = store.fetch()
    store.settle([one], "retry", 60)  # so the sequence would be looked up in the file
    with pytest.raises(InvalidRequest):
        store.settle([replace(one, receipt=one.receipt.replace(".c.1.", f".c.{1 << 64}."))])


def test_heartbeat_that_comes_after_the_retry_changes_nothing(opened):
    store = opened()
    store.append(b"a")
    found = store.fetch()
    store.settle(found, "retry", 60)
    store.settle(found, "working")
    store.now += 59
    assert store.fetch() == []


def test_last_failure_of_an_expired_message_is_no_damage(opened):
    store = opened(attempts=1, max_age_s=10)
    store.append(b"a")
    found = store.fetch()
    store.now += 10
    store.ask(Tables.expire)
    assert store.settle(found, "retry") == []


def test_consumer_at_its_limit_is_not_woken_by_messages_that_it_cannot_get(opened):
    store = opened(ack_s=30)
    store.append(*[b"held"] * MAX_UNSETTLED)
    store.append(b"due", delay_s=1)
    store.fetch_all()
    store.now += 2
    assert store.ask(lambda tables: tables.consumers.fetch("c", 1, 99, "first"))[:2] == ([], 28)


def test_dead_messages_beyond_the_bytes_of_a_settle_come_with_the_next_fetch(opened, monkeypatch):
    monkeypatch.setattr(consumers, "DEAD_BYTES", 10)
    store = opened(attempts=1)
    store.append(bytes(10), bytes(10))
    assert attempts(store.settle(store.fetch(), "retry", 60, "no")) == [(1, 1)]
    assert [(one.sequence, one.cause_of_death) for one in store.fetch()] == [(2, "no")]


def test_outages_of_the_forwarder_are_no_attempts(opened):
    store = opened(attempts=1, forward="events")
    store.append(b"a", b"b")
    for attempt in range(1, 5):
        found = store.fetch(consumer=FORWARDER)
        assert [(one.attempt, one.cause_of_death) for one in found] == [(attempt, "")] * 2
        store.ask(lambda tables: tables.consumers.reclaim(FORWARDER))


@pytest.mark.parametrize(("bound", "value"), [("_PURGED", 2), ("_PURGED_BYTES", 200)])
def test_purge_deletes_in_steps(opened, monkeypatch, bound, value):
    monkeypatch.setattr(tables, bound, value)
    store = opened()
    store.append(*[bytes(100)] * 3)
    assert [store.ask(lambda tables: tables.purge(3)) for _ in range(3)] == [2, 1, 0]


def test_own_log_is_applied_when_the_counter_wraps(opened, monkeypatch):
    monkeypatch.setattr(lineage, "_random", lambda: (1 << 31) - 2)  # the opening takes the last number
    store = opened()
    store.append(b"a")
    kill(store)
    assert drain(store) == [b"a"]


def test_log_of_format_1_does_not_continue_a_backup(opened, tmp_path):
    store = opened()
    store.append(b"saved")
    content = backup(store)
    store.restart()
    store.path.write_bytes(content)
    log = (Path(__file__).parents[2] / "stored" / "store1" / "killed" / "jobs-dead.sqlite3-wal").read_bytes()
    Path(f"{store.path}-wal").write_bytes(log)
    assert drain(store) == [b"saved"]


def test_salvage_keeps_a_corrected_clock(opened):
    store = opened(max_age_s=100)
    store.wall_error_s = -86_400
    store.append(b"a", b"damaged")
    store.wall_error_s = 0
    store.ask(Tables.expire)
    damaged(store, sql_edit("UPDATE messages SET data = x'00' WHERE sequence = 2"))
    store.database.salvage(*store.clocks)
    store.ask(Tables.expire)
    assert drain(store) == [b"a"]


def test_suspect_comes_alone_also_behind_a_message_with_one_silence(opened):
    store = opened()
    store.append(b"once", b"twice")
    once, _ = store.fetch()
    store.now += 20
    store.settle([once], "working")
    store.now += 10
    store.fetch()
    store.now += 30
    assert [attempts(store.fetch()) for _ in range(2)] == [[(2, 3)], [(1, 2)]]


def test_log_without_its_first_frame_is_damaged_and_not_foreign(opened):
    store = opened()
    for _ in range(3):
        store.append(b"a")
    kill(store)
    with Path(f"{store.path}-wal").open("r+b") as log:
        log.seek(32)
        log.write(bytes(512))
    with pytest.raises(Unavailable, match="the last writes are lost"):
        store.fetch()


def test_file_does_not_shrink_under_its_backup(opened, monkeypatch):
    monkeypatch.setattr(file, "_SPARE_PAGES", 0)
    store = opened()
    store.append(*[bytes(5_000)] * 200)
    first = store.database.backup(0, 0, *store.clocks)
    drain(store)
    store.database.tidy(store.clocks[0])
    assert store.path.stat().st_size == first.size
