"""The engine `sqlite` without a node: time, bounds, cost, and files that are damaged or have no room."""

from __future__ import annotations

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from majula.errors import Conflict, DiskFull, InvalidRequest, LimitReached, TooLarge, Unavailable
from majula.store.engine import Record
from majula.store.operations import MAX_CONSUMERS, MAX_UNSETTLED
from majula.store.shares import Fetched
from majula.store.tables import Tables
from tests.small_disk import fill, mounted
from tests.unit.store.rig import DAMAGE, attempts, rows_of, sql_edit, unread


def test_working_extends_a_lease_and_an_overtaken_worker_cannot_release_it(open_store):
    store = open_store(ack_s=30)
    store.append(b"a")
    first = store.fetch()
    store.now += 29
    store.settle(first, "working")
    store.now += 29
    assert store.fetch() == []
    store.now += 1
    assert attempts(store.fetch()) == [(1, 2)]
    store.settle(first, "retry")
    assert store.fetch() == []


def test_id_counts_for_two_minutes_also_across_a_restart_and_then_leaves_the_file(open_store):
    store = open_store()
    store.append(b"a", id="x")
    store.restart(119)
    store.ask(Tables.expire)
    assert store.append(b"a", id="x") == [1]
    store.now += 2
    assert store.append(b"a", id="x") == [2]
    store.now += 121
    store.ask(Tables.expire)
    store.database.close()
    with closing(sqlite3.connect(store.path)) as file:
        assert file.execute("SELECT count(*) FROM ids").fetchone() == (0,)


def test_id_counts_also_within_one_append_and_a_repeat_key_takes_its_place(open_store):
    store = open_store()
    assert store.append(b"a", b"b", id="x") == [1, 1]
    keyed = [Record("t", 0, b"c", id="x", repeat_key="key"), Record("t", 0, b"d", id="y", repeat_key="key")]
    assert store.ask(lambda tables: tables.append(keyed)) == [2, 2]
    writes = store.database.writes
    assert (store.append(b"e", id="key"), store.database.writes) == ([2], writes)


def test_ids_expire_in_steps_that_outpace_the_appends(open_store, monkeypatch):
    monkeypatch.setattr("majula.store.tables._EXPIRED", 2)
    store = open_store()
    for number in range(10):
        store.append(b"old", id=f"old {number}")
    store.ask(Tables.expire)
    store.now += 121
    for number in range(3):
        store.append(b"new", id=f"new {number}")
    store.ask(Tables.expire)
    assert rows_of(store, "SELECT min(sequence) FROM ids") == [(1 + 2 + 3,)]


def test_messages_of_one_commit_share_a_mark(open_store):
    store = open_store()
    store.database.commit([lambda tables: tables.append([Record("t", 0, b"a")])] * 2, *store.clocks)
    first, second = store.fetch()
    assert first.record.mark == second.record.mark != 0


def test_no_mark_is_zero_like_those_of_version_0_2(open_store, monkeypatch):
    monkeypatch.setattr("secrets.randbits", lambda _: 0)
    store = open_store()
    store.append(b"a")
    assert store.fetch()[0].record.mark != 0


@pytest.mark.parametrize(("limit_bytes", "sequences"), [(1, [1]), (2_500, [1, 2]), (9_000, [1, 2, 3])])
def test_peek_keeps_to_its_bytes_except_with_the_first_message(open_store, limit_bytes, sequences):
    store = open_store()
    store.append(*[bytes(1_000)] * 3)
    assert [one.sequence for one in store.ask(lambda tables: tables.peek(1, 9, limit_bytes))] == sequences


def test_leases_survive_a_restart_and_end_on_time_although_the_clock_went_back(open_store):
    store = open_store(ack_s=30)
    store.append(b"a", b"b")
    store.settle(store.fetch()[:1])
    store.restart()
    store.wall_error_s = -3_600
    assert store.fetch() == []
    store.now += 30
    assert attempts(store.fetch()) == [(2, 2)]


def test_consumer_at_its_limit_of_unsettled_messages_still_gets_redeliveries(open_store):
    store = open_store()
    store.append(*[b"a"] * (MAX_UNSETTLED + 1))
    found = [one for _ in range(5) for one in store.fetch()]
    assert len(found) == MAX_UNSETTLED
    store.settle(found[:1], "retry")
    again = store.fetch()
    assert attempts(again) == [(1, 2)]
    store.settle(again)
    assert attempts(store.fetch()) == [(MAX_UNSETTLED + 1, 1)]


@pytest.mark.parametrize("kind", ["queue", "log"])
def test_expired_messages_leave_no_lease_behind(open_store, kind):
    store = open_store(kind=kind, max_age_s=60)
    store.append(b"old", b"old")
    fetched = store.fetch(1)
    store.now += 50
    store.append(b"new")
    store.now += 10
    store.ask(Tables.expire)
    store.settle(fetched)
    contents = store.ask(Tables.contents)
    assert [(one.backlog, one.unsettled, one.oldest_s) for one in contents.consumers] == [(1, 0, 10)]
    assert attempts(store.fetch()) == [(3, 1)]


def test_refused_request_changes_nothing_and_those_of_the_same_commit_succeed(open_store):
    store = open_store(max_bytes=1_024)
    batches = ([b"a" * 600], [b"b", b"c" * 600], [b"d" * 2_000], [b"e"])
    requests = [lambda tables, batch=batch: tables.append([Record("t", 0, one) for one in batch]) for batch in batches]
    first, full, large, last = store.database.commit(requests, *store.clocks)
    assert (first, type(full), type(large), last) == ([1], LimitReached, TooLarge, [2])
    assert store.database.writes == 1


def test_consumers_are_bounded(open_store):
    store = open_store(kind="log")
    requests = [lambda tables, at=at: tables.consumers.fetch(f"c{at}", 1, 1, "new") for at in range(MAX_CONSUMERS + 1)]
    assert [type(result) for result in store.database.commit(requests, *store.clocks)[-2:]] == [Fetched, LimitReached]


def test_receipt_of_a_former_file_settles_nothing(open_store):
    store = open_store()
    store.append(b"old")
    old = store.fetch()
    store.database.close()
    store.path.unlink()
    store.append(b"new")
    store.fetch()
    with pytest.raises(InvalidRequest, match="not a receipt"):
        store.settle(old)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["queue", "log"])
def test_work_of_a_request_does_not_depend_on_the_backlog(open_store, kind, monkeypatch):
    steps, connect = [], sqlite3.connect

    def counting(*arguments, **options):
        connection = connect(*arguments, **options)
        connection.set_progress_handler(lambda: steps.append(1), 1)
        return connection

    monkeypatch.setattr(sqlite3, "connect", counting)
    store, work = open_store(kind=kind, max_age_s=3_600), []
    for more in (300, 5_000):
        store.ask(lambda tables, more=more: tables.append([Record("t", 0, b"a", None, f"{more}.{at}") for at in range(more)]))
        steps.clear()
        store.append(b"a", id=str(more))
        store.settle(store.fetch(100))
        store.ask(Tables.contents)
        store.ask(Tables.expire)
        work.append(len(steps))
    assert 0 < work[1] <= work[0] * 1.05


@pytest.mark.slow
def test_file_shrinks_when_its_messages_are_done(open_store):
    store = open_store()
    store.append(*[bytes(500_000)] * 60)
    while found := store.fetch():
        store.settle(found)
    store.database.tidy(store.clocks[0])
    assert store.path.stat().st_size < 18 << 20


def test_full_disk_refuses_appends_lets_consumers_go_on_and_loses_nothing(open_store, tmp_path):
    with mounted(tmp_path / "disk", kib=8_192) as disk:
        store = open_store(disk)
        confirmed = store.append(*[bytes(1_000)] * 100)
        fill(disk / "filler")
        with pytest.raises(DiskFull, match=r"jobs\.sqlite3"):
            for _ in range(1_000):
                confirmed += store.append(bytes(1_000))
        store.database.tidy(store.clocks[0])
        assert "is full" in store.database.problem
        done = []
        while found := store.fetch(1):
            store.settle(found)
            done += [one.sequence for one in found]
        assert done == confirmed
        (disk / "filler").unlink()
        store.database.tidy(store.clocks[0])
        assert (store.append(b"a"), store.database.problem) == ([confirmed[-1] + 1], "")


@pytest.mark.slow
def test_queue_that_has_filled_its_disk_takes_messages_again_when_it_was_emptied(open_store, tmp_path):
    with mounted(tmp_path / "disk", kib=16_384) as disk:
        store, confirmed = open_store(disk), []
        with pytest.raises(DiskFull):
            while True:
                confirmed += store.append(*[bytes(10_000)] * 10)
        done = []
        while found := store.fetch(10):
            store.settle(found)
            done += [one.sequence for one in found]
        assert done == confirmed
        for _ in range(30):
            store.database.tidy(store.clocks[0])
        store.append(b"a")


@pytest.mark.parametrize("damage", DAMAGE.values(), ids=DAMAGE)
def test_damaged_file_is_named_takes_no_message_and_is_replaced_by_its_backup(open_store, damage):
    store = open_store()
    store.append(*(b"payload %d." % number for number in range(1, 100)))
    store.settle(store.fetch(1))
    store.database.close()
    backup = shutil.copy(store.path, store.path.with_name("backup"))
    damage(store.path)
    for request in (store.fetch, lambda: store.append(b"a")):
        with pytest.raises(Unavailable, match=r"jobs\.sqlite3 is damaged"):
            request()
    Path(backup).replace(store.path)
    assert (len(store.fetch()), store.database.problem) == (98, "")


def test_damage_in_the_write_ahead_log_is_not_taken_for_its_end(open_store, tmp_path):
    store = open_store()
    for number in range(10):
        store.append(b"payload %d." % number)
    crashed = Path(shutil.copytree(tmp_path, tmp_path / "crashed"))
    log = crashed / "jobs.sqlite3-wal"
    log.write_bytes(log.read_bytes().replace(b"payload 3.", b"payload x.", 1))
    for _ in range(2):
        with pytest.raises(Unavailable, match="the last writes are lost"):
            open_store(crashed).fetch()


def test_append_to_a_deleted_file_is_not_confirmed(open_store):
    store = open_store()
    store.append(b"a")
    store.path.unlink()
    with pytest.raises(Unavailable):
        store.append(b"b")


def test_file_of_another_kind_or_a_newer_format_is_refused(open_store):
    store = open_store()
    store.append(b"a")
    store.database.close()
    with pytest.raises(Unavailable, match="set `kind: queue`"):
        open_store(kind="log").fetch()
    sql_edit("PRAGMA user_version=3")(store.path)
    with pytest.raises(Unavailable, match="newer version"):
        store.fetch()


def test_file_of_format_1_opens(open_store, tmp_path):
    shutil.copy(Path(__file__).parents[2] / "stored" / "store1" / "jobs.sqlite3", tmp_path)
    store = open_store()
    assert store.append(b"again", id="first") == [1]
    store.now += 30
    assert [(one.sequence, one.attempt, one.record) for one in store.fetch_all()] == [
        (2, 2, Record("photos.resize", 1, b"\x81\xa5photo\x07", {"a": "b"}, "second")),
        (3, 1, Record("t", 0, b"third")),
    ]


def test_log_counts_each_message_that_it_deletes_before_a_consumer_has_finished_it(open_store):
    store = open_store(kind="log", max_bytes=10_000)
    store.append(*[bytes(981)] * 10)
    store.settle(store.fetch(4)[:2])  # 3 and 4 stay with a worker
    store.fetch(1, "other")
    store.ask(lambda tables: tables.consumers.forget("other"))
    store.append(*[bytes(981)] * 2)
    assert unread(store) == 0
    for _ in range(5):
        store.append(bytes(981))
    assert (unread(store), store.fetch()[0].sequence) == (5, 8)


def test_log_counts_for_its_slowest_consumer(open_store):
    store = open_store(kind="log", max_bytes=10_000)
    store.fetch(consumer="idle")
    store.append(*[bytes(981)] * 10)
    store.settle(store.fetch())
    store.append(*[bytes(981)] * 3)
    assert unread(store) == 3


def test_message_that_two_consumers_have_missed_counts_once(open_store):
    store = open_store(kind="log", max_bytes=10_000)
    store.append(*[bytes(981)] * 10)
    store.fetch(2), store.fetch(3, "other")
    store.append(*[bytes(981)] * 4)
    assert unread(store) == 4


@pytest.mark.parametrize(("kind", "lost"), [("queue", 2), ("log", 0)])
def test_without_a_consumer_only_a_queue_loses_what_expires(open_store, kind, lost):
    store = open_store(kind=kind, max_age_s=60)
    store.append(b"a", b"b")
    store.now += 60
    store.ask(Tables.expire)
    assert unread(store) == lost


def test_batch_that_the_forwarder_holds_is_not_lost_with_its_rows(open_store):
    store = open_store(kind="log", max_bytes=10_000, forward="central")
    store.append(*[bytes(981)] * 10)
    store.fetch(3, "forward")
    store.append(*[bytes(981)] * 5)
    assert unread(store) == 2


def test_second_consumer_of_an_outbox_is_not_advised_to_displace_the_forwarder(open_store):
    store = open_store(forward="central")
    store.fetch(consumer="forward")
    with pytest.raises(Conflict, match="consume them from central"):
        store.fetch()


def test_loss_and_its_age_are_known_after_a_restart(open_store):
    store = open_store(max_age_s=60)
    store.append(b"a")
    store.now += 60
    store.ask(Tables.expire)
    store.restart(100)
    contents = store.ask(Tables.contents)
    assert (contents.unread_deleted, contents.unread_deleted_ago_s) == (1, 100)


def test_file_that_is_deleted_with_its_messages_is_a_loss_until_that_is_accepted(open_store):
    store = open_store()
    store.append(b"a", b"b")
    store.path.unlink()
    with pytest.raises(Unavailable):
        store.fetch()
    assert store.append(b"c") == [1]
    assert "was deleted with 2 messages" in store.database.loss
    assert (store.database.loss, "") == (store.database.salvage(*store.clocks), store.database.loss)


def test_settle_with_gaps_and_repetitions_deletes_and_counts_only_its_messages(open_store):
    store = open_store()
    for _ in range(4):  # each commit has another mark
        store.append(b"a", b"bb")
    held = {one.sequence: one for one in store.fetch()}
    assert len({one.record.mark for one in held.values()}) == 4
    store.settle([held[sequence] for sequence in (8, 2, 1, 5, 2, 3)])
    store.restart()
    assert [one.sequence for one in store.ask(lambda tables: tables.peek(1, 10, 1_000))] == [4, 6, 7]
    store.ask(lambda tables: tables.delete(range(1, 10)))
    contents = store.ask(Tables.contents)
    assert (contents.messages, contents.bytes) == (0, 0)


@pytest.mark.parametrize("form", ["x{}", "{}.0", "{}x"])
def test_malformed_receipt_after_a_valid_one_settles_nothing(open_store, form):
    store = open_store()
    store.append(b"a", b"b")
    first, second = store.fetch()
    with pytest.raises(InvalidRequest, match="is not a receipt"):
        store.ask(lambda tables: tables.consumers.settle("c", [first.receipt, form.format(second.receipt)], "done", 0))
    assert store.ask(Tables.contents).messages == 2


@pytest.mark.parametrize(("limit", "limit_bytes"), [(2, 10_000), (10, 2_500)])
def test_repeated_and_new_messages_share_the_limits_of_a_fetch(open_store, limit, limit_bytes):
    store = open_store()
    store.append(*[bytes(1_000)] * 3)
    store.settle(store.fetch(1), "retry")
    assert attempts(store.ask(lambda tables: tables.consumers.fetch("c", limit, limit_bytes, "first"))[0]) == [(1, 2), (2, 1)]


def deferred_fetch_is_on_disk(store):
    store.database.commit([lambda tables: tables.consumers.fetch("c", 1, 1 << 20, "first")], *store.clocks, may_defer=True)
    store.restart()
    return bool(store.ask(Tables.contents).consumers)


def test_commit_is_deferred_only_on_a_disk_that_has_taken_one(open_store):
    store = open_store()
    store.append(b"1")
    assert not deferred_fetch_is_on_disk(store)
    assert deferred_fetch_is_on_disk(store)


def test_commit_is_not_deferred_during_a_backup(open_store):
    store = open_store()
    store.append(bytes(1 << 19))
    store.database.backup(0, 0, *store.clocks)
    assert deferred_fetch_is_on_disk(store)


def test_commit_is_not_deferred_while_the_file_has_pages_to_give_back(open_store, monkeypatch):
    monkeypatch.setattr("majula.store.file._SPARE_PAGES", 1)
    store = open_store()
    store.append(bytes(1 << 19), b"2")
    store.ask(lambda tables: tables.delete([1]))
    assert deferred_fetch_is_on_disk(store)
