"""Retries, delayed and new messages share the deliveries of the engine `sqlite`."""

from __future__ import annotations

from collections import Counter

import pytest

from majula.errors import DiskFull
from majula.store.operations import MAX_UNSETTLED
from majula.store.settings import FORWARDER
from tests.small_disk import mounted


def sequences(deliveries):
    return [one.sequence for one in deliveries]


def work(store, deliveries, *, limit, pause_s=0.0):
    """Count so many deliveries by the first byte of their data. Jobs with `p` postpone themselves; the others are done."""
    counts = Counter()
    while counts.total() < deliveries:
        found = store.fetch(limit)
        assert found
        counts.update(one.record.data[:1].decode() for one in found)
        store.settle([one for one in found if one.record.data.startswith(b"p")], "postpone", pause_s)
        store.settle([one for one in found if not one.record.data.startswith(b"p")])
        store.now += 2 * pause_s + 0.001
    return counts


def postpone_all(store, times=2):
    for _ in range(times):
        store.settle(store.fetch_all(), "postpone")


@pytest.mark.slow
@pytest.mark.parametrize("pause_s", [0, 30])
@pytest.mark.parametrize("limit", [1, 4, 256])
def test_each_kind_gets_a_quarter_with_100_000_waiting_jobs_and_100_that_always_postpone_themselves(open_store, limit, pause_s):
    store = open_store()
    store.append(*[b"p"] * 100)
    store.append(*[b"n"] * 100_000)
    for _ in range(3):  # also from the very first delivery on
        counts = work(store, 600, limit=limit, pause_s=pause_s)
        assert min(counts["p"], counts["n"]) >= counts.total() / 4


@pytest.mark.parametrize("limit", [1, 2, 3, 4, 10])
def test_retries_delayed_and_new_jobs_get_a_third_each(open_store, limit):
    store = open_store()
    store.append(*[b"p"] * 20)
    postpone_all(store)
    store.append(*[b"d"] * 200, delay_s=1)
    store.append(*[b"n"] * 200)
    store.now += 1
    assert work(store, 180, limit=limit) == {"p": 60, "d": 60, "n": 60}


def test_share_that_a_source_cannot_use_goes_to_the_others(open_store):
    store = open_store()
    store.append(b"p")
    postpone_all(store)
    store.append(b"later", delay_s=60)
    store.append(*[b"n"] * 50)
    assert work(store, 30, limit=30) == {"p": 1, "n": 29}


@pytest.mark.parametrize("size", [300_000, 600_000])
def test_messages_that_fill_a_fetch_by_their_size_share_it_too(open_store, size):
    store = open_store()
    store.append(*[b"p" * size] * 8)
    postpone_all(store)
    store.append(*[b"n" * size] * 12)
    counts = work(store, 12, limit=4)
    assert counts["p"] == counts["n"]


def test_all_kinds_together_keep_to_the_bytes_of_a_fetch(open_store):
    store = open_store()
    store.append(b"p" * 400_000)
    postpone_all(store)
    store.append(b"d" * 400_000, delay_s=1)
    store.append(b"n" * 400_000)
    store.now += 1
    assert [len(store.fetch()), len(store.fetch())] == [2, 1]


def test_retry_does_not_wait_for_the_backlog(open_store):
    store = open_store()
    store.append(*[b"n"] * 1_000)
    store.settle(store.fetch(1), "retry", 5)
    store.settle(store.fetch(1))
    store.now += 5
    assert sequences(store.fetch(1)) == [1]


def test_log_gives_new_messages_their_share_beside_those_that_always_postpone_themselves(open_store):
    store = open_store(kind="log")
    store.append(*[b"p"] * 5)
    postpone_all(store, times=9)
    store.append(*[b"n"] * 100)
    assert work(store, 40, limit=1) == {"p": 20, "n": 20}


@pytest.mark.parametrize(("kind", "times"), [("queue", 1), ("log", 8)])
@pytest.mark.parametrize("limit", [1, 3])
def test_messages_that_are_handed_back_keep_their_place_also_across_a_restart(open_store, kind, times, limit):
    store = open_store(kind=kind)
    store.append(*[b"n"] * 9)
    for _ in range(times):
        store.settle(store.fetch(6)[::-1], "postpone")
    store.restart()
    assert [sequence for _ in range(9 // limit) for sequence in sequences(store.fetch(limit))] == list(range(1, 10))


def test_failure_without_a_pause_does_not_keep_its_place(open_store):
    store = open_store()
    store.append(*[b"n"] * 8)
    store.settle(store.fetch(4), "retry")
    assert sequences(store.fetch(4)) == [1, 2, 5, 6]


def test_messages_of_a_silent_worker_come_before_all_others(open_store):
    store = open_store(ack_s=10)
    store.append(*[b"n"] * 9)
    store.settle(store.fetch(5)[:2], "retry")
    store.now += 10
    assert sequences(store.fetch(5)) == [3, 4, 5, 1, 6]


def test_forwarder_gets_its_batch_again_in_the_same_order(open_store):
    store = open_store(forward="server")
    store.append(*[b"d"] * 9, delay_s=1)
    store.append(*[b"n"] * 9)
    store.now += 1
    batch = sequences(store.fetch(6, FORWARDER))
    store.restart()
    store.ask(lambda tables: tables.consumers.reclaim(FORWARDER))
    assert sequences(store.fetch(6, FORWARDER)) == batch == [1, 2, 3, 10, 11, 12]


def test_shares_keep_to_the_limit_of_unsettled_messages(open_store):
    store = open_store()
    store.append(*[b"p"] * 700)
    store.settle(store.fetch_all(), "retry")
    store.append(*[b"d"] * 700, delay_s=1)
    store.append(*[b"n"] * 700)
    store.now += 1
    assert len(store.fetch_all()) == MAX_UNSETTLED


def test_postponed_jobs_do_not_keep_a_full_disk_from_being_emptied(open_store, tmp_path):
    with mounted(tmp_path / "disk", kib=16_384) as folder:
        store = open_store(folder)
        store.append(*[b"p"] * 5, *[b"n"] * 100)
        with pytest.raises(DiskFull):
            while True:
                store.append(b"n" * 200_000)
        work(store, 20, limit=1)
        assert work(store, 60, limit=3) == {"p": 30, "n": 30}
        assert work(store, 10, limit=10) == {"p": 5, "n": 5}
        store.database.close()
