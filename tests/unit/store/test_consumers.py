"""Consumers of a store on SQLite: where they start, which receipts they honour, and what of them outlasts a restart."""

from __future__ import annotations

from math import inf

import pytest
from msgspec.structs import replace

from majula.errors import Conflict
from majula.store.attempts import MAX_EXCUSED, NO_REASON
from majula.store.engine import BURY_AGAIN_S
from majula.store.settings import FORWARDER
from tests.unit.store.rig import attempts, backup


def fetch(store, start="first", limit_bytes=1 << 20):
    """The deliveries, and the seconds until a further one is due."""
    return store.ask(lambda tables: tables.consumers.fetch("c", 256, limit_bytes, start))[:2]


def consumers_of(store):
    return [(one.name, one.unsettled) for one in store.contents().consumers]


@pytest.mark.parametrize(
    ("kind", "start", "expected"),
    [("log", "first", [1, 2, 3]), ("log", 2, [2, 3]), ("log", "new", [3]), ("queue", 2, [1, 2, 3]), ("queue", "new", [1, 2, 3])],
)
def test_only_the_consumer_of_a_log_chooses_its_start_and_only_once(open_store, kind, start, expected):
    store = open_store(kind=kind)
    store.append(b"a", b"b")
    first, _ = fetch(store, start)
    store.restart()
    store.append(b"c")
    assert [one.sequence for one in first + store.fetch()] == expected


def test_queue_has_one_consumer_until_that_is_forgotten(open_store):
    store = open_store()
    store.fetch()
    with pytest.raises(Conflict, match="has the consumer c"):
        store.fetch(consumer="other")
    store.ask(lambda tables: tables.consumers.forget("c"))
    store.restart()
    store.fetch(consumer="other")
    assert consumers_of(store) == [("other", 0)]


def test_log_that_forwards_takes_other_consumers_and_those_count_their_attempts(open_store):
    log = open_store(kind="log", forward="central", attempts=1)
    log.append(b"a")
    log.fetch(consumer=FORWARDER)
    log.settle(log.fetch(), "alone")
    log.now += 30
    assert [bool(one.cause_of_death) for one in log.fetch()] == [True]


def test_requests_for_an_unknown_consumer_or_without_receipts_write_nothing(open_store):
    store = open_store()
    store.append(b"a")
    held = store.fetch()
    store.settle(held)
    writes = store.database.writes
    store.settle([])
    store.ask(lambda tables: tables.consumers.reclaim("c"))
    store.ask(lambda tables: tables.consumers.reclaim("unknown"))
    store.ask(lambda tables: tables.consumers.forget("unknown"))
    store.ask(lambda tables: tables.delete([1]))
    assert store.database.writes == writes
    store.ask(lambda tables: tables.consumers.forget("c"))
    assert (store.settle(held, "retry"), consumers_of(store)) == ([], [])


def test_consumer_that_is_forgotten_and_comes_back_has_no_history(open_store):
    store = open_store()
    store.append(b"failing")
    store.settle(store.fetch(), "retry", 600)
    store.ask(lambda tables: tables.consumers.forget("c"))
    store.restart()
    assert attempts(store.fetch()) == [(1, 1)]


def test_empty_fetch_says_when_the_next_lease_retry_or_delay_ends(open_store):
    store = open_store(ack_s=30)
    assert fetch(store) == ([], inf)
    store.append(b"a", b"b", b"c")
    held, due_in_s = fetch(store)
    assert due_in_s == 0
    store.now += 1
    store.settle(held[:1], "working")
    assert fetch(store) == ([], 29)
    store.settle(held[1:2], "retry", 20)
    assert fetch(store) == ([], 20)
    store.append(b"d", delay_s=10)
    assert fetch(store) == ([], 10)


def test_messages_of_silent_workers_keep_to_the_bytes_of_a_fetch(open_store):
    store = open_store()
    store.append(bytes(1_000), bytes(1_000), b"small")
    store.fetch()
    store.now += 30
    assert attempts(fetch(store, limit_bytes=1_500)[0]) == [(1, 2)]


def test_purge_ends_only_the_leases_of_its_messages(open_store):
    store = open_store()
    store.append(b"purged", b"kept")
    store.fetch()
    store.ask(lambda tables: tables.purge(1))
    store.now += 30
    assert attempts(store.fetch()) == [(2, 2)]


def test_suspect_is_not_joined_by_new_messages(open_store):
    store = open_store()
    store.append(b"suspect")
    for _ in range(2):
        store.fetch()
        store.now += 30
    store.append(b"new")
    assert [(one.sequence, one.is_suspect) for one in store.fetch()] == [(1, True)]


def test_message_that_was_returned_after_a_silence_is_no_suspect(open_store):
    store = open_store()
    store.append(b"a")
    store.fetch()
    store.now += 30
    store.settle(store.fetch(), "retry")
    assert [(one.is_suspect, one.failures) for one in store.fetch()] == [(False, 1)]


def test_first_and_repeated_deliveries_have_the_time_of_their_append_by_the_wall_clock(open_store):
    store = open_store()
    store.append(b"a")
    store.wall_error_s = 500
    stored_at = store.now + 500
    assert [one.stored_at for one in store.fetch()] == [stored_at]
    store.now += 30
    assert [one.stored_at for one in store.fetch()] == [stored_at]


# --- verdicts


@pytest.mark.parametrize(
    ("how", "error", "cause"),
    [
        ("retry", "broken", "broken"),
        ("retry", "", NO_REASON),
        ("give_up", "broken", "broken"),
        ("give_up", "", "its worker gave it up, and gave no reason"),
    ],
)
def test_dead_job_has_the_error_of_its_worker_and_comes_again_until_it_is_dropped(open_store, how, error, cause):
    store = open_store(attempts=1 if how == "retry" else 5)
    store.append(b"a")
    assert [one.cause_of_death for one in store.settle(store.fetch(), how, 600, error)] == [cause]
    assert fetch(store) == ([], BURY_AGAIN_S)
    store.now += BURY_AGAIN_S
    (again,) = store.fetch()
    assert (again.attempt, again.cause_of_death) == (1, cause)
    store.settle([again], "drop")
    assert store.contents().messages == 0


def test_pause_of_a_dead_job_begins_anew_when_its_verdict_is_repeated(open_store):
    store = open_store()
    store.append(b"a")
    held = store.fetch()
    store.settle(held, "give_up")
    store.now += 1
    assert attempts(store.settle(held, "give_up")) == [(1, 1)]
    assert fetch(store) == ([], BURY_AGAIN_S)


def test_job_with_unlimited_attempts_survives_any_number_of_failures_and_silences(open_store):
    store = open_store(attempts=0)
    store.append(b"a")
    assert store.settle(store.fetch(), "retry") == []
    for announces in [True] * (MAX_EXCUSED + 2) + [False] * 2:
        assert [one.cause_of_death for one in store.fetch(announces=announces)] == [""]
        store.now += 30


def test_job_whose_worker_answers_at_last_is_not_given_up_for_its_many_silences(open_store):
    store = open_store()
    store.append(b"a")
    for _ in range(MAX_EXCUSED):
        store.fetch(announces=True)
        store.now += 30
    assert store.settle(store.fetch(announces=True), "retry") == []


@pytest.mark.parametrize(("signs", "is_dead"), [(["alone"], True), (["alone", "working"], True), (["alone", "beside"], False)])
def test_silence_is_a_failure_only_while_the_job_runs_alone(open_store, signs, is_dead):
    store = open_store(attempts=1)
    store.append(b"a")
    held = store.fetch(announces=True)
    for how in signs:
        store.settle(held, how)
    store.now += 30
    (again,) = store.fetch()
    assert (bool(again.cause_of_death), again.is_suspect) == (is_dead, False)


@pytest.mark.parametrize("how", ["retry", "postpone", "give_up", "done"])
def test_first_verdict_on_a_delivery_stands(open_store, how):
    store = open_store()
    store.append(b"a")
    held = store.fetch()
    store.settle(held, "retry", 60)
    assert store.settle(held, how) == []
    assert fetch(store) == ([], 60)
    store.now += 60
    assert [(one.attempt, one.failures) for one in store.fetch()] == [(2, 1)]


def test_late_done_counts_if_its_worker_was_silent_between_many_returns(open_store):
    store = open_store()
    store.append(b"a")
    store.settle(store.fetch(), "postpone")
    silent = store.fetch()
    store.now += 30
    for _ in range(7):
        store.settle(store.fetch(), "postpone")
    store.settle(silent)
    assert store.contents().messages == 0


@pytest.mark.parametrize("how", ["done", "give_up"])
def test_verdict_on_a_message_from_before_a_restore_does_not_touch_its_successor(open_store, how):
    store = open_store()
    empty = backup(store)
    store.append(b"lost")
    (lost,) = store.fetch()
    store.restore(empty)
    store.append(b"successor")
    (successor,) = store.fetch()
    with_same_turn = f"{lost.receipt.rpartition('.')[0]}.{successor.receipt.rpartition('.')[2]}"
    assert store.settle([lost, replace(lost, receipt=with_same_turn)], how) == []
    assert consumers_of(store) == [("c", 1)]


def test_message_that_dies_again_after_a_restore_is_another_dead_letter(open_store):
    store = open_store()
    store.append(b"a")
    saved = backup(store)
    (first,) = store.settle(store.fetch(), "give_up")
    store.restore(saved)
    (second,) = store.settle(store.fetch(), "give_up")
    assert first.life != second.life


# --- restarts


@pytest.mark.parametrize(
    ("change", "unsettled", "again"),
    [
        (lambda log, held: log.settle(held), 0, []),
        (lambda log, held: log.settle(held, "retry"), 1, [(1, 2)]),
        (lambda log, held: log.ask(lambda tables: tables.consumers.reclaim("c")), 1, [(1, 2)]),
        (lambda log, held: log.ask(lambda tables: tables.delete([1])), 0, []),
    ],
    ids=["done", "retry", "reclaim", "delete"],
)
def test_end_of_a_lease_outlasts_a_restart(open_store, change, unsettled, again):
    log = open_store(kind="log")
    log.append(b"older", b"newer")
    log.fetch(consumer="other")
    first, second = log.fetch()
    log.settle([second])
    change(log, [first])
    log.restart()
    assert (consumers_of(log)[0], attempts(log.fetch())) == (("c", unsettled), again)


def test_first_and_repeated_leases_outlast_a_restart(open_store):
    store = open_store()
    store.fetch()
    store.append(b"a")
    for attempt in (1, 2):
        assert attempts(store.fetch()) == [(1, attempt)]
        store.restart(29)
        assert store.fetch() == []
        store.now += 1


def test_lease_that_a_downtime_has_extended_is_saved_with_the_next_write(open_store):
    store = open_store(ack_s=30)
    store.append(b"a")
    store.fetch()
    store.restart(100)
    store.skip_downtime()
    store.append(b"any write", delay_s=600)
    store.restart()
    assert fetch(store) == ([], 30)


def test_short_lease_lasts_after_a_downtime_for_as_long_again_as_the_store_was_away(open_store):
    store = open_store(ack_s=1)
    store.append(b"a")
    store.fetch()
    store.restart(4)
    store.skip_downtime()
    assert fetch(store) == ([], 1 + 4)
