"""The scheduler on a real engine, with a wall clock that the test sets."""

from __future__ import annotations

import asyncio
import shutil
import time
from contextlib import asynccontextmanager

import pytest

from majula.actors.store.scheduler import Scheduler
from majula.actors.store.sqlite import SqliteEngine
from majula.store.engine import Record
from majula.store.settings import FORWARDER, Schedule, StoreSettings
from majula.system import files
from tests.unit.store.rig import at
from tests.waiting import POLL_S, TIMEOUT_S

HOURLY = (Schedule(name="a", cron="@hourly", topic="t"),)


@pytest.fixture
def set_clock(monkeypatch):
    def set_to(text):
        wall = at(text if "-" in text else f"2027-01-01T{text}Z")
        monkeypatch.setattr(time, "time", lambda: wall)

    set_to("00:30")
    return set_to


@asynccontextmanager
async def started(folder, schedules=HOURLY, **options):
    engine = SqliteEngine(folder / "jobs.sqlite3", StoreSettings(name="jobs", max_bytes=1_024, schedules=schedules), **options)
    tidying = asyncio.create_task(engine.run())
    scheduler = Scheduler(engine, node="n1", record_bytes=4_096)
    try:
        await scheduler.load(schedules)
        await scheduler.look()
        yield engine, scheduler
    finally:
        await engine.close()
        await tidying


async def ids(engine):
    return [one.record.id for one in await engine.peek(1, limit=10, limit_bytes=1 << 20)]


def codes(scheduler):
    return [finding.code for finding in scheduler.findings()]


async def test_job_waits_with_a_finding_until_a_full_queue_has_room(tmp_path, set_clock):
    async with started(tmp_path) as (engine, scheduler):
        await engine.append([Record("t", 0, bytes(950))])
        set_clock("01:05")
        await scheduler.look()
        assert (codes(scheduler), scheduler.lines()[0].next_time) == (["queue_full"], "2027-01-01T01:00:00Z")
        await engine.purge()
        await scheduler.look()
        assert (codes(scheduler), await ids(engine)) == ([], ["a@2027-01-01T01:00:00Z"])


async def test_job_waits_until_a_full_disk_has_room(tmp_path, set_clock, monkeypatch):
    async with started(tmp_path) as (engine, scheduler):
        set_clock("01:05")
        with monkeypatch.context() as patch:
            full = files.disk_of(tmp_path)._replace(free_bytes=0)
            patch.setattr(files, "disk_of", lambda _: full)
            await scheduler.look()
            assert "is full" in engine.problem and await ids(engine) == []
            assert codes(scheduler) == []  # the store reports its disk
        async with asyncio.timeout(TIMEOUT_S):
            while engine.problem:
                await asyncio.sleep(POLL_S)
        await scheduler.look()
        assert await ids(engine) == ["a@2027-01-01T01:00:00Z"]


@pytest.mark.parametrize("is_new", [True, False])
async def test_start_in_1970_is_a_finding_and_gives_no_job_when_the_clock_is_set(tmp_path, set_clock, is_new):
    if not is_new:
        async with started(tmp_path):
            pass
    set_clock("1970-01-01T00:01Z")
    async with started(tmp_path) as (engine, scheduler):
        assert (codes(scheduler), scheduler.lines()[0].next_time) == (["store_failing"], "")
        set_clock("00:40")
        await scheduler.look()
        assert (codes(scheduler), await ids(engine), scheduler.lines()[0].next_time) == ([], [], "2027-01-01T01:00:00Z")


async def test_schedule_that_was_removed_is_new_when_it_returns(tmp_path, set_clock):
    for schedules in (HOURLY, ()):
        async with started(tmp_path, schedules):
            pass
    set_clock("05:30")
    async with started(tmp_path) as (engine, _):
        assert await ids(engine) == []


async def test_idle_schedule_writes_nothing(tmp_path, set_clock):
    async with started(tmp_path) as (_, scheduler):
        before = {path: path.read_bytes() for path in tmp_path.glob("*-wal")}
        for _ in range(3):
            await scheduler.look()
        assert before and before == {path: path.read_bytes() for path in before}


async def test_idle_schedule_does_not_write_the_deferred_progress_of_a_forwarder(tmp_path, set_clock):
    async with started(tmp_path, spares_disk=True) as (engine, scheduler):
        await engine.append([Record("t", 0, b"")])
        before = (tmp_path / "jobs.sqlite3-wal").read_bytes()
        await engine.fetch(FORWARDER, limit=1, limit_bytes=1_024, wait_s=0, start="first")
        await scheduler.look()
        assert (tmp_path / "jobs.sqlite3-wal").read_bytes() == before


async def test_job_is_on_disk_at_once_also_in_a_store_that_defers_commits(tmp_path, set_clock):
    running, crashed = tmp_path / "running", tmp_path / "crashed"
    running.mkdir()
    async with started(running, spares_disk=True) as (_, scheduler):
        set_clock("01:05")
        await scheduler.look()
        shutil.copytree(running, crashed)
    async with started(crashed, ()) as (engine, _):
        assert await ids(engine) == ["a@2027-01-01T01:00:00Z"]


async def test_new_schedule_gets_the_job_of_a_first_time_that_it_was_down_for(tmp_path, set_clock):
    async with started(tmp_path):
        pass
    set_clock("01:05")
    async with started(tmp_path) as (engine, _):
        assert await ids(engine) == ["a@2027-01-01T01:00:00Z"]


async def test_two_looks_at_once_add_one_job(tmp_path, set_clock):
    async with started(tmp_path) as (_, scheduler):
        set_clock("01:05")
        await asyncio.gather(scheduler.look(), scheduler.look())
        assert scheduler.added == 1


async def test_job_that_is_larger_than_its_queue_is_a_problem(tmp_path, set_clock):
    async with started(tmp_path, (Schedule(name="a", cron="@hourly", topic="t", payload="x" * 2_000),)) as (_, scheduler):
        set_clock("01:05")
        await scheduler.look()
        assert codes(scheduler) == ["store_failing"]
