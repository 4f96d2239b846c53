"""The figures of a store on SQLite: its bytes, backlogs and ages, its due jobs, and the messages that it has deleted unread."""

from __future__ import annotations

from math import inf

import pytest

from majula.store import tables
from majula.store.engine import Contents, Work, waiting_in
from majula.store.operations import MAX_UNSETTLED, ConsumerLine
from majula.store.settings import FORWARDER
from majula.store.tables import Tables
from tests.unit.store.rig import unread


def test_due_jobs_are_those_that_a_fetch_would_get(open_store):
    store = open_store(ack_s=30)
    store.append(*[b"fetched"] * 15)
    held = store.fetch()
    store.settle(held[:1], "retry", 10)
    store.settle(held[1:3], "retry", 600)
    store.append(*[b"soon"] * 16, delay_s=10)
    store.append(*[b"later"] * 32, delay_s=600)
    store.append(*[b"new"] * 64)
    assert store.contents().work == Work(due=64, has_worker=True)
    store.now += 20
    store.settle(held[3:7], "working")
    store.now += 10
    assert store.contents().work == Work(due=1 + 8 + 16 + 64, has_worker=True)
    store.now += 20
    assert store.contents().work == Work(due=1 + 12 + 16 + 64, has_worker=False)
    assert len(store.fetch()) == 1 + 12 + 16 + 64


@pytest.mark.parametrize(("kind", "due"), [("queue", 2), ("log", 0)])
def test_only_a_queue_has_due_jobs_before_its_first_consumer(open_store, kind, due):
    store = open_store(kind=kind)
    store.append(b"a", b"b")
    assert store.contents().work == Work(due)


def test_each_consumer_of_a_log_has_its_own_backlog_and_age(open_store):
    log = open_store(kind="log", ack_s=600)
    for _ in range(4):
        log.append(b"a")
        log.now += 10
    log.settle(log.fetch(consumer="done"), consumer="done")
    log.settle(log.fetch(2, "behind"), consumer="behind")
    log.settle(log.fetch(3, "holding")[:1], consumer="holding")
    log.settle(log.fetch(2, "failing")[:1], "retry", 600, consumer="failing")
    assert log.contents().consumers == (
        ConsumerLine("behind", backlog=2, unsettled=0, oldest_s=20),
        ConsumerLine("done", backlog=0, unsettled=0, oldest_s=0),
        ConsumerLine("failing", backlog=4, unsettled=2, oldest_s=40, most_unsettled=MAX_UNSETTLED + 1),
        ConsumerLine("holding", backlog=3, unsettled=2, oldest_s=30),
    )


def test_consumer_that_starts_beyond_the_end_of_a_log_has_no_backlog(open_store):
    log = open_store(kind="log")
    log.ask(lambda tables: tables.consumers.fetch("c", 1, 1, 10))
    assert log.contents().consumers == (ConsumerLine("c", 0, 0),)


def test_age_of_a_consumer_is_that_of_its_longest_overdue_job(open_store):
    store = open_store(ack_s=600)
    store.append(b"delayed", delay_s=10)
    store.append(b"held", delay_s=5)
    store.now += 5
    store.fetch()
    assert store.contents().consumers[0].oldest_s == 0
    store.now += 30
    assert store.contents().consumers[0].oldest_s == 30


def test_job_is_not_old_while_it_waits_for_its_delay_also_after_a_restart(open_store):
    store = open_store()
    store.append(b"delayed", delay_s=100)
    store.now += 10
    store.append(b"plain")
    store.restart(20)
    assert store.contents().oldest_s == 20


@pytest.mark.parametrize(
    "remove",
    [
        lambda store: store.settle(store.fetch(2)),
        lambda store: store.ask(lambda tables: tables.delete([1, 2])),
        lambda store: store.ask(lambda tables: tables.purge(2)),
        lambda store: store.ask(Tables.expire),
    ],
    ids=["done", "deleted", "purged", "expired"],
)
def test_messages_and_bytes_are_those_that_the_store_still_has(open_store, remove):
    store = open_store(max_age_s=60)
    store.append(bytes(1_000), bytes(1_000))
    before = store.contents().bytes
    store.now += 60
    store.append(bytes(100))
    size_bytes = store.contents().bytes - before
    remove(store)
    store.restart()
    contents = store.contents()
    assert 100 < size_bytes < 130
    assert (contents.messages, contents.bytes, contents.last_sequence) == (1, size_bytes, 3)


@pytest.mark.parametrize(("kind", "backlogs", "waiting"), [("queue", [1], 9), ("log", [2, 5, 3], 5), ("log", [], 9)])
def test_messages_of_a_log_wait_until_its_slowest_consumer_has_finished_them(kind, backlogs, waiting):
    consumers = tuple(ConsumerLine(f"c{backlog}", backlog, 0) for backlog in backlogs)
    assert waiting_in(Contents(messages=9, consumers=consumers), kind) == waiting


# --- messages that are deleted unread


def expire(store):
    store.now += 60
    store.ask(Tables.expire)


def test_expired_message_of_a_log_is_a_loss_unless_its_consumer_has_finished_it(open_store):
    log = open_store(kind="log", max_age_s=60, ack_s=600)
    log.append(b"done", b"failed", b"held")
    log.now += 30
    log.append(b"kept and failed", b"kept and held")
    held = log.fetch()
    log.settle(held[:1])
    log.settle([held[1], held[3]], "retry", 600)
    assert log.contents().unread_deleted_ago_s == inf
    log.now += 30
    log.ask(Tables.expire)
    assert unread(log) == 2


def test_message_that_a_worker_holds_is_lost_only_once(open_store):
    log = open_store(kind="log", max_age_s=60, ack_s=600)
    log.append(b"first")
    log.now += 60
    log.append(b"second")
    log.fetch()
    log.ask(Tables.expire)
    expire(log)
    assert unread(log) == 2


def test_expired_jobs_that_the_forwarder_of_a_queue_holds_are_no_loss(open_store):
    store = open_store(max_age_s=60, forward="central")
    store.append(b"held", b"held", b"waiting")
    store.fetch(2, FORWARDER)
    expire(store)
    assert unread(store) == 1


def test_consumer_with_the_name_of_the_forwarder_is_an_ordinary_one_in_a_store_that_does_not_forward(open_store):
    store = open_store(max_age_s=60)
    store.append(b"held")
    store.fetch(consumer=FORWARDER)
    expire(store)
    assert unread(store) == 1


def test_deletion_of_finished_messages_does_not_renew_the_time_of_a_loss(open_store):
    log = open_store(kind="log", max_age_s=60)
    log.fetch()
    log.append(b"lost")
    expire(log)
    log.append(b"read")
    log.settle(log.fetch())
    expire(log)
    contents = log.contents()
    assert (contents.messages, contents.unread_deleted, contents.unread_deleted_ago_s) == (0, 1, 60)


def test_messages_expire_in_steps(open_store, monkeypatch):
    monkeypatch.setattr(tables, "_EXPIRED", 2)
    store = open_store(max_age_s=60)
    store.append(b"a", b"b", b"c")
    expire(store)
    assert store.contents().messages == 1
