"""Delays and retries of the engine `sqlite`, and what wrong clocks do to them."""

from __future__ import annotations

import sqlite3

import pytest

from majula.errors import DiskFull
from majula.store.attempts import MAX_EXCUSED, SILENT
from majula.store.operations import MAX_UNSETTLED
from majula.store.tables import Tables
from tests.small_disk import mounted
from tests.unit.store.rig import attempts, unread

DAY_S = 86_400


@pytest.fixture
def opened(open_store):
    return open_store


def data(deliveries):
    return [one.record.data for one in deliveries]


def test_delayed_messages_come_when_they_are_due_in_that_order_and_once(opened):
    store = opened()
    store.append(b"late", delay_s=20)
    store.append(b"a")
    store.append(b"early", delay_s=10)
    store.append(b"b")
    store.now += 9.9
    found = store.fetch()
    assert data(found) == [b"a", b"b"]
    store.settle(found)
    assert store.ask(lambda tables: tables.consumers.fetch("c", 1, 1, "first")).due_in_s == pytest.approx(0.1, abs=1e-3)
    store.restart(15)
    store.append(b"c")
    found = store.fetch()
    assert data(found) == [b"early", b"late", b"c"]
    store.settle(found)
    contents = store.ask(Tables.contents)
    assert (store.fetch(), contents.messages, contents.delayed) == ([], 0, 0)


def test_delayed_message_is_old_from_when_it_is_due(opened):
    store = opened()
    store.append(b"a", delay_s=100)
    ages = []
    for _ in range(2):
        store.now += 60
        ages.append(store.ask(Tables.contents).oldest_s)
    store.fetch()
    assert [*ages, store.ask(Tables.contents).oldest_s] == [0, 20, 20]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["queue", "log"])
def test_retries_hold_up_no_new_message_however_many_wait(opened, kind):
    store = opened(kind=kind)
    store.append(*[b"failing"] * 3 * MAX_UNSETTLED)
    while found := store.fetch():
        store.settle(found, "retry", 600)
    store.append(b"new")
    store.restart()
    assert data(store.fetch()) == [b"new"]
    (line,) = store.ask(Tables.contents).consumers
    assert (line.backlog, line.unsettled, line.most_unsettled) == (3_001, 3_001, 4_000)


@pytest.mark.slow
def test_work_of_a_request_does_not_depend_on_what_waits(opened, monkeypatch):
    steps, connect = [], sqlite3.connect

    def counting(*arguments, **options):
        connection = connect(*arguments, **options)
        connection.set_progress_handler(lambda: steps.append(1), 1)
        return connection

    monkeypatch.setattr(sqlite3, "connect", counting)
    store, work = opened(max_age_s=DAY_S), []
    for more in (10, 3_000):
        store.append(*[b"failing"] * more)
        while found := store.fetch():
            store.settle(found, "retry", 600)
        store.append(*[b"delayed"] * more, delay_s=600)
        steps.clear()
        store.append(b"a")
        store.append(b"b", delay_s=1)
        store.now += 1
        store.settle(store.fetch(), "retry")
        store.settle(store.fetch())
        store.fetch()
        store.ask(Tables.contents)
        store.ask(Tables.expire)
        work.append(len(steps))
    assert 0 < work[1] <= work[0] * 1.05


def test_next_consumer_of_a_queue_gets_all_that_is_due_and_nothing_early(opened):
    store = opened()
    store.append(b"held", b"failed", delay_s=1)
    store.append(b"later", delay_s=60)
    store.append(b"plain")
    store.now += 1
    store.settle(store.fetch()[1:], "retry", 600)
    store.ask(lambda tables: tables.consumers.forget("c"))
    store.restart()
    assert attempts(store.fetch(consumer="next")) == [(1, 1), (2, 1), (4, 1)]


@pytest.mark.parametrize("kind", ["queue", "log"])
def test_waiting_messages_leave_with_their_rows(opened, kind):
    store = opened(kind=kind, max_age_s=60)
    store.append(b"expires", b"expires")
    store.now += 30
    store.append(b"deleted", b"deleted", b"purged", b"purged")
    store.append(b"purged", delay_s=(10 if kind == "queue" else 0))
    store.settle(store.fetch(6)[::2], "retry", 40)
    store.now += 30
    store.ask(Tables.expire)
    store.ask(lambda tables: tables.delete([3, 4, 99]))
    store.append(b"newer")
    assert store.ask(lambda tables: tables.purge(7)) == 3
    store.restart(10)
    assert (data(store.fetch_all()), unread(store)) == ([b"newer"], 2)


def test_silence_beside_others_spends_no_attempt(opened):
    store = opened(attempts=2)
    store.append(b"a")
    store.fetch()
    store.restart(30)
    for is_last in (False, True):
        dead = store.settle(store.fetch(), "retry", error="OSError")
        assert [one.cause_of_death for one in dead] == (["OSError"] if is_last else [])
    store.restart(5)  # its dead letter was not stored
    assert [(one.attempt, one.cause_of_death, one.life) for one in store.fetch()] == [(3, "OSError", dead[0].life)]


@pytest.mark.parametrize(("limit", "deliveries"), [(1, 3), (3, 3), (5, 5)])
def test_worker_that_announces_nothing_and_always_falls_silent_ends_its_job(opened, limit, deliveries):
    store = opened(attempts=limit)
    store.append(b"a")
    causes = []
    for _ in range(deliveries + 1):
        causes += [one.cause_of_death for one in store.fetch()]
        store.now += 30
    assert causes == [""] * deliveries + [SILENT]


@pytest.mark.parametrize("step_s", [14 * DAY_S, -14 * DAY_S])
@pytest.mark.parametrize("restarts", [False, True])
def test_step_of_the_wall_clock_ends_nothing_early_and_stamps_follow_it(opened, step_s, restarts):
    store = opened(max_age_s=100, ack_s=30)
    store.wall_error_s = -step_s
    store.append(b"held")
    store.append(b"delayed", delay_s=40, id="x")
    store.fetch()
    appended_at = store.now
    store.wall_error_s = 0
    store.now += 20
    store.ask(Tables.expire)
    if restarts:
        store.restart(5)
    store.ask(Tables.expire)
    assert (store.fetch(), store.append(b"again", id="x")) == ([], [2])
    assert [one.stored_at for one in store.ask(lambda tables: tables.peek(1, 9, 999))] == [appended_at] * 2
    store.now = appended_at + 40
    assert data(store.fetch_all()) == [b"held", b"delayed"]
    store.now = appended_at + 100
    store.ask(Tables.expire)
    assert store.ask(Tables.contents).messages == 0


def test_start_without_a_clock_battery_costs_nothing_when_the_clock_is_set_after_the_stop(opened):
    store = opened(max_age_s=100)
    store.append(b"before")
    store.restart(10)
    store.wall_error_s = -store.now
    store.append(b"in 1970")
    store.restart(10)
    store.wall_error_s = 0
    store.ask(Tables.expire)
    assert data(store.fetch()) == [b"before", b"in 1970"]


def test_clock_that_was_a_day_behind_and_is_corrected_during_the_stop_adds_only_the_real_downtime(opened):
    store = opened()
    store.append(b"before")
    store.restart()
    store.wall_error_s = -DAY_S
    store.append(b"behind")
    store.restart(10)
    store.wall_error_s = 0
    assert store.contents().oldest_s == 10


def test_store_that_has_run_in_1970_for_long_loses_nothing_when_it_starts_with_the_right_time(opened):
    store = opened(max_age_s=DAY_S)
    store.wall_error_s = -store.now
    store.append(b"first")
    store.now += 7_200
    store.append(b"second")
    store.restart(10)
    store.wall_error_s = 0
    store.ask(Tables.expire)
    assert data(store.fetch()) == [b"first", b"second"]
    store.restart(DAY_S)
    store.ask(Tables.expire)
    assert store.ask(Tables.contents).messages == 0


def test_new_store_begins_at_the_wall_clock_and_has_nothing_to_write(opened):
    store = opened()
    store.ask(Tables.expire)
    assert store.database.writes == 0


def test_stop_before_a_run_in_1970_does_not_age_the_messages_of_that_run(opened):
    store = opened(max_age_s=DAY_S)
    store.append(b"old")
    store.restart(8 * DAY_S)
    store.wall_error_s = -store.now
    store.append(b"new")
    store.restart(10)
    store.wall_error_s = 0
    store.ask(Tables.expire)
    assert b"new" in data(store.fetch())


@pytest.mark.parametrize("is_stopped", [False, True])
def test_clock_that_was_once_ahead_takes_nothing_from_a_later_downtime(opened, is_stopped):
    store = opened()
    store.wall_error_s = 2 * DAY_S
    store.append(b"first")
    if is_stopped:
        store.restart()
    store.wall_error_s = 0
    store.ask(Tables.expire)
    store.now += 3_601 if is_stopped else 1
    store.append(b"delayed", delay_s=DAY_S)
    store.restart(2.5 * DAY_S)
    assert store.ask(Tables.contents).oldest_s > 2.5 * DAY_S
    assert data(store.fetch()) == [b"delayed", b"first"]


def test_wall_clock_that_is_behind_at_the_start_is_believed_after_an_hour_with_a_single_write(opened):
    store = opened()
    store.append(b"a")
    store.restart()
    store.wall_error_s = -DAY_S
    writes = []
    for step_s in (0, 3_600, 1, 1):
        store.now += step_s
        store.ask(Tables.expire)
        writes.append(store.database.writes)
    assert writes == [1, 1, 2, 2]


def test_file_that_is_opened_again_after_a_failure_keeps_its_clock(opened):
    store = opened(max_age_s=100)
    store.append(b"a")
    store.database.close()
    store.wall_error_s = DAY_S
    store.ask(Tables.expire)
    assert data(store.fetch()) == [b"a"]


def test_job_that_kills_its_workers_before_they_say_a_word_ends_too(opened):
    store = opened()
    store.append(b"a")
    causes = []
    for _ in range(MAX_EXCUSED + 2):
        causes += [bool(one.cause_of_death) for one in store.fetch(announces=True)]
        store.now += 30
    assert causes == [False] * (MAX_EXCUSED + 1) + [True]


def test_many_dead_letters_that_are_refused_leave_time_for_other_messages(opened):
    store = opened(attempts=1)
    store.append(*[b"bad"] * 2_000)
    while found := store.fetch():
        store.settle(found, "retry")
    store.append(b"good")
    store.now += 10
    assert data(store.fetch())[-1] == b"good"


@pytest.mark.slow
def test_retries_on_a_full_disk_leave_the_reserve_to_the_consumer(opened, tmp_path):
    with mounted(tmp_path / "disk", kib=8_192) as disk:
        store = opened(disk, attempts=1)
        with pytest.raises(DiskFull):
            while True:
                store.append(*[bytes(200)] * 100)
        while found := store.fetch(50):
            store.settle(found, "retry", error="x" * 100)
        assert store.ask(Tables.contents).consumers[0].unsettled == MAX_UNSETTLED
        assert store.ask(lambda tables: tables.purge(1 << 40))
        store.database.close()
