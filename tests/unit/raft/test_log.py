"""The entries that a member keeps in memory."""

from math import inf

import pytest

from majula.raft import log as log_module
from majula.raft.log import ENTRY_BYTES, Log
from majula.raft.messages import COMMAND, MAX_ENTRIES, Entry

SIZE = 100
"""What each entry of these tests takes in memory."""


def entries(first, *terms):
    return [Entry(index, term, COMMAND, bytes(SIZE - ENTRY_BYTES)) for index, term in enumerate(terms, start=first)]


def log_of(count):
    """A log in which the term of each entry is its index."""
    return Log(0, 0, entries(1, *range(1, count + 1)))


def test_log_knows_the_terms_from_the_entry_before_its_first_one_to_its_last_one():
    log = Log(10, 1, entries(11, 2, 2, 3))
    assert [log.term_at(index) for index in range(9, 15)] == [None, 1, 2, 2, 3, None]
    assert [log.first_of_term_at(index) for index in range(9, 14)] == [11, 11, 11, 11, 13]


def test_size_follows_the_entries_that_are_added_and_removed():
    log = log_of(1)
    log.append(*entries(2, 1))
    assert log.size_bytes == 2 * SIZE
    log.extend(entries(3, 1, 1))
    assert log.size_bytes == 4 * SIZE
    log.cut(2)
    assert (log.size_bytes, log.last_index) == (SIZE, 1)


@pytest.mark.parametrize(("first", "on_disk"), [(2, 1), (5, 3)])
def test_entries_that_are_cut_no_longer_count_as_on_disk(first, on_disk):
    log = log_of(3)
    log.extend(entries(4, 3, 3))
    log.cut(first)
    assert (log.written, log.handed) == (on_disk, on_disk)


@pytest.mark.parametrize(("limit_bytes", "count"), [(1, 1), (3 * SIZE - 1, 2), (3 * SIZE, 3), (100 * SIZE, 4)])
def test_batch_has_as_many_entries_as_fit_and_at_least_one(limit_bytes, count):
    batch, size = log_of(5).batch(2, limit_bytes)
    assert ([entry.index for entry in batch], size) == (list(range(2, 2 + count)), count * SIZE)


def test_batch_has_no_more_entries_than_a_receiver_accepts():
    batch, _ = log_of(MAX_ENTRIES + 1).batch(1, 1 << 30)
    assert len(batch) == MAX_ENTRIES


@pytest.mark.parametrize("limit", [("KEEP_ENTRIES", 3), ("KEEP_BYTES", 3 * SIZE)])
@pytest.mark.parametrize(("count", "to", "dropped"), [(6, 6, 0), (7, 7, 4), (7, 2, 2)])
def test_log_that_exceeds_twice_a_limit_drops_its_oldest_entries_down_to_that_limit(monkeypatch, limit, count, to, dropped):
    monkeypatch.setattr(log_module, *limit)
    log = log_of(count)
    log.trim(to, inf)
    assert (log.before_index, log.before_term, log.size_bytes) == (dropped, dropped, (count - dropped) * SIZE)


@pytest.mark.parametrize(("count", "dropped"), [(9, 1), (10, 7)])
def test_entries_are_held_for_a_snapshot_only_up_to_a_size(monkeypatch, count, dropped):
    monkeypatch.setattr(log_module, "KEEP_ENTRIES", 3)
    monkeypatch.setattr(log_module, "HOLD_BYTES", 10 * SIZE)
    log = log_of(count)
    log.trim(count, 1)
    assert log.before_index == dropped
