"""How requests reach the thread of a store on SQLite, and how its results come back."""

from __future__ import annotations

import asyncio
import threading
from contextlib import closing

import pytest

from majula.actors.io.disk_thread import DiskThread
from majula.actors.store.sqlite import SqliteEngine
from majula.store.engine import Record
from majula.store.settings import StoreSettings
from majula.store.tables import Tables
from tests.waiting import TIMEOUT_S

JOB = Record("t", 0, b"job")


@pytest.fixture
async def engine(tmp_path):
    made = SqliteEngine(tmp_path / "jobs.sqlite3", StoreSettings(name="jobs"))
    yield made
    await made.close()


async def test_cancelled_job_does_not_run_and_a_failed_one_does_not_end_the_thread():
    may_go_on, ran = threading.Event(), []
    with closing(DiskThread("test")) as thread:
        thread.submit(may_go_on.wait)
        thread.submit(lambda: ran.append("cancelled")).cancel()
        failed = thread.submit(lambda: 1 / 0)
        last = thread.submit(lambda: ran.append("last"))
    may_go_on.set()
    await last
    assert isinstance(failed.exception(), ZeroDivisionError)
    assert ran == ["last"]


async def test_requests_of_one_turn_of_the_loop_share_a_commit(engine):
    await asyncio.gather(*(engine.append([JOB]) for _ in range(3)))
    assert len({one.record.mark for one in await engine.peek(1, limit=3, limit_bytes=1_000)}) == 1


async def test_unexpected_error_of_a_commit_ends_the_engine(engine, monkeypatch):
    monkeypatch.setattr(Tables, "expire", lambda _: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        await engine.run()


async def test_request_that_comes_during_a_commit_gets_the_next_without_a_timer(engine):
    async def one_turn_later():
        return await asyncio.create_task(engine.append([JOB]))

    async with asyncio.timeout(TIMEOUT_S):
        assert await asyncio.gather(engine.append([JOB]), one_turn_later()) == [[1], [2]]


async def test_stop_after_an_unexpected_error_commits_nothing_of_the_half_done_request(engine, tmp_path, monkeypatch):
    def fail_after_deleting(tables, gone):
        raise MemoryError

    await engine.append([JOB, JOB])
    with monkeypatch.context() as patch:
        patch.setattr(Tables, "expire", lambda tables: tables._drop_oldest(lambda *_: True))
        patch.setattr(Tables, "_count_unread", fail_after_deleting)
        with pytest.raises(MemoryError):
            await engine.run()
    await engine.close()
    restarted = SqliteEngine(tmp_path / "jobs.sqlite3", StoreSettings(name="jobs"))
    try:
        assert (await restarted.contents()).messages == 2
    finally:
        await restarted.close()
