"""Which verdicts count on SQLite, and what its downtime does to leases."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

from majula.actors.store import sqlite
from majula.errors import MajulaError
from majula.store.attempts import SILENT, Attempts
from majula.store.engine import RECONNECT_S, Record
from majula.store.settings import FORWARDER, StoreSettings
from majula.store.tables import Tables
from tests.unit.store.rig import attempts


@pytest.fixture
def store(open_store):
    opened = open_store()
    opened.append(b"job")
    return opened


def test_no_returned_delivery_can_be_done_however_many_follow(store):
    returned = []
    for _ in range(20):
        returned += store.fetch()
        store.settle(returned[-1:], "postpone")
    store.restart()
    store.settle(returned, "done")
    assert attempts(store.fetch()) == [(1, 21)]


def test_late_done_of_a_silent_worker_counts_also_after_the_next_one_has_failed(store):
    slow = store.fetch()
    store.now += 30
    store.settle(store.fetch(), "retry")
    store.settle(slow, "done")
    assert store.ask(Tables.contents).messages == 0


def test_postponements_do_not_hasten_the_end_of_a_job_that_kills(store):
    for _ in range(10):
        store.settle(store.fetch(), "postpone")
    found = []
    for _ in range(6):
        found += store.fetch()
        store.now += 30
    assert [one.cause_of_death or one.is_suspect for one in found] == [False, False, True, True, True, SILENT]


def test_downtime_extends_only_the_leases_that_workers_still_had(store):
    store.append(b"held", b"failed")
    _, held, failed = store.fetch()
    store.now += 20
    store.settle([held], "working")
    store.now += 15
    store.settle([failed], "retry", delay_s=5)
    store.restart(100)
    store.skip_downtime()
    store.append(b"any write", delay_s=600)
    store.restart()
    due = store.fetch()
    assert attempts(due) == [(1, 2), (3, 2)]
    store.settle(due)
    store.now += 14
    assert store.fetch() == []
    store.now += 1
    assert attempts(store.fetch()) == [(2, 2)]


async def test_engine_that_was_frozen_or_stopped_ends_no_lease(tmp_path, monkeypatch):
    now = 1e9
    monkeypatch.setattr(sqlite, "clock", SimpleNamespace(now=lambda: now))
    monkeypatch.setattr(sqlite, "time", SimpleNamespace(time=lambda: now))

    @asynccontextmanager
    async def started():
        engine = sqlite.SqliteEngine(tmp_path / "jobs.sqlite3", StoreSettings(name="jobs"))
        running = asyncio.create_task(engine.run())
        try:
            yield engine
        finally:
            await engine.close()
            await running

    async def fetch(engine):
        return attempts(await engine.fetch("c", limit=1, limit_bytes=1_000, wait_s=0, start="first"))

    async with started() as engine:
        await engine.append([Record("t", 0, b"job")])
        assert await fetch(engine) == [(1, 1)]
        now += 100
        assert await fetch(engine) == []
    now += 100
    async with started() as engine:
        assert await fetch(engine) == []

        def fail(_):
            raise OSError("the disk is away")

        with monkeypatch.context() as failing:
            failing.setattr(Tables, "save", fail)
            now += 100
            with pytest.raises(MajulaError):
                await fetch(engine)
        assert await fetch(engine) == []


def test_lease_that_was_nearly_over_lasts_until_its_worker_can_have_reconnected(store):
    store.fetch()
    store.now += 29
    store.append(b"later", delay_s=600)
    store.restart(2)
    store.skip_downtime()
    store.now += RECONNECT_S - 1
    assert store.fetch() == []
    store.now += 1
    assert attempts(store.fetch()) == [(1, 2)]


def test_stalls_extend_the_lease_of_a_dead_worker_only_by_their_own_time(store):
    store.fetch()
    for step_s in [0, *[1] * 9, 4, *[1] * 9, 4, *[1] * 12]:
        assert store.fetch() == []
        store.now += step_s
        store.skip_downtime()
    assert attempts(store.fetch()) == [(1, 2)]


def test_disk_that_refuses_only_writes_ends_no_lease_and_can_be_read(store, monkeypatch):
    held, save = store.fetch(), Tables.save

    def refuse(tables):
        if save(tables):
            raise OSError("read-only")
        return False

    with monkeypatch.context() as failing:
        failing.setattr(Tables, "save", refuse)
        for _ in range(40):
            with pytest.raises(MajulaError):
                store.settle(held, "working")
            store.now += 1
            store.skip_downtime()
    assert store.fetch() == []


def test_downtime_extends_no_lease_of_the_forwarder(open_store):
    store = open_store(forward="central")
    store.append(b"job")
    store.fetch(consumer=FORWARDER)
    store.restart(100)
    store.skip_downtime()
    assert attempts(store.fetch(consumer=FORWARDER)) == [(1, 2)]


def test_history_of_a_job_does_not_grow_with_its_postponements():
    history = Attempts()
    for number in range(1, 100):
        history = history.delivered(announces=True).returned(number, "postpone", "", 5)
    assert len(history.returns) < 20
