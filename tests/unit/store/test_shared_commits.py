"""Idle fetches join the commit of an append, so a job begins after one sync."""

import asyncio
import errno
import threading

import pytest

from majula.actors.store.fetches import Fetches
from majula.actors.store.functions import StoreFunctions
from majula.actors.store.sqlite import SqliteEngine
from majula.errors import DiskFull, Overloaded, Unavailable
from majula.store import workers
from majula.store.consumers import Consumers
from majula.store.engine import Record
from majula.store.file import StoreFile
from majula.store.operations import FetchRequest, Scan
from majula.store.schedules import ScheduleState
from majula.store.settings import StoreSettings
from majula.store.tables import Tables
from tests.unit.store.line import Line
from tests.unit.store.rig import attempts, fail_next_write
from tests.waiting import TIMEOUT_S, until

JOB = Record("t", 0, b"job")
HOUR_S = 3_600


class Commits:
    """Watches the commits of all stores. It can hold one that has changes just before its sync."""

    def __init__(self, monkeypatch):
        self.syncs = 0
        self.fetches = 0
        """How often the tables were asked for messages."""
        self.may_sync = threading.Event()
        self.may_sync.set()
        self.is_held = False
        has_changes = False
        save, commit, fetch = Tables.save, StoreFile.commit, Consumers.fetch

        def noting_save(tables):
            nonlocal has_changes
            has_changes = save(tables)
            return has_changes

        def counting_commit(file):
            if has_changes:
                self.is_held = not self.may_sync.is_set()
                self.may_sync.wait(TIMEOUT_S)
                self.syncs += 1
            commit(file)

        def counting_fetch(*arguments, **options):
            self.fetches += 1
            return fetch(*arguments, **options)

        monkeypatch.setattr(Tables, "save", noting_save)
        monkeypatch.setattr(StoreFile, "commit", counting_commit)
        monkeypatch.setattr(Consumers, "fetch", counting_fetch)

    async def hold(self, request):
        """Return the task of a request when its commit waits for `may_sync`."""
        self.may_sync.clear()
        task = asyncio.create_task(request)
        await until(lambda: self.is_held, poll_s=0.001)
        return task


@pytest.fixture
def commits(monkeypatch):
    return Commits(monkeypatch)


@pytest.fixture
def settings(request):
    return StoreSettings(name="jobs", **{"ack_s": HOUR_S} | getattr(request, "param", {}))


@pytest.fixture
async def line(tmp_path, settings, commits):
    made = Line(SqliteEngine(tmp_path / "jobs.sqlite3", settings))
    yield made
    commits.may_sync.set()
    await made.close()


@pytest.fixture
def idle(line, commits):
    """A function that returns the task of a fetch when it waits. The counts of `commits` begin anew then."""

    async def begin(name, **options):
        task = line.fetch(name, **{"wait_s": HOUR_S} | options)
        await line.until_idle()
        commits.syncs = commits.fetches = 0
        return task

    return begin


async def got(fetch):
    return attempts(await asyncio.wait_for(fetch, TIMEOUT_S))


of_a_log = pytest.mark.parametrize("settings", [{"kind": "log"}], indirect=True)


async def test_job_reaches_an_idle_worker_by_the_sync_of_its_append_and_not_before(line, idle, commits):
    ann = await idle("ann")
    await commits.hold(line.engine.append([JOB]))
    assert not ann.done()
    commits.may_sync.set()
    assert (await got(ann), commits.syncs) == ([(1, 1)], 1)


async def test_due_trial_gets_the_next_job_before_an_idle_worker_and_then_the_line_joins_again(line, idle, commits, monkeypatch):
    monkeypatch.setattr(workers, "FIRST_PAUSE_S", 0.0)
    await line.engine.append([JOB] * 3)
    jobs = await line.fetch("sick", limit=3)
    healthy = await idle("healthy")
    await line.settle(jobs, "retry", HOUR_S)
    sick = await idle("sick")
    await line.engine.append([JOB])
    assert await got(sick) == [(4, 1)]

    await line.until_idle()
    commits.syncs = 0
    await line.engine.append([JOB])
    assert (await got(healthy), commits.syncs) == ([(5, 1)], 1)


async def test_held_back_worker_without_a_due_trial_delays_no_job(line, idle, commits, monkeypatch):
    monkeypatch.setattr(workers, "FIRST_PAUSE_S", HOUR_S)
    await line.engine.append([JOB] * 3)
    jobs = await line.fetch("sick", limit=3)
    healthy = await idle("healthy")
    await line.settle(jobs, "retry", HOUR_S)
    await idle("sick")
    await line.engine.append([JOB])
    assert (await got(healthy), commits.syncs) == ([(4, 1)], 1)


async def test_job_of_a_schedule_needs_one_sync(line, idle, commits):
    ann = await idle("ann")
    await line.engine.advance_schedule("nightly", ScheduleState(0, 0), [JOB])
    assert (await got(ann), commits.syncs) == ([(1, 1)], 1)


async def test_job_that_comes_during_another_commit_needs_one_further_sync(line, idle, commits):
    await line.engine.append([JOB])
    jobs = await line.fetch("ann")
    ann = await idle("ann")
    await commits.hold(line.settle(jobs, "done"))
    appending = asyncio.create_task(line.engine.append([JOB]))
    asyncio.get_running_loop().call_soon(commits.may_sync.set)
    assert (await appending, await got(ann), commits.syncs) == ([2], [(2, 1)], 2)


@pytest.mark.parametrize("settings", [{"ack_s": 1}], indirect=True)
async def test_lease_of_a_shared_commit_is_in_the_file(line, idle, settings, tmp_path):
    ann = await idle("ann")
    await line.engine.append([JOB])
    await got(ann)
    await line.engine.close()
    line.engine = SqliteEngine(tmp_path / "jobs.sqlite3", settings)
    assert await got(line.fetch("bob", wait_s=HOUR_S)) == [(1, 2)]


async def test_as_many_workers_join_as_the_jobs_need_and_the_oldest_first(line, idle, commits):
    ann = await idle("ann", limit=2)
    bob = await idle("bob")
    others = [await idle(f"other-{number}") for number in range(5)]
    await line.engine.append([JOB] * 3)
    assert (await got(ann), await got(bob), commits.syncs) == ([(1, 1), (2, 1)], [(3, 1)], 1)
    await line.until_idle()
    assert commits.fetches == 3  # the new head of the line learns when the leases end
    assert not any(other.done() for other in others)


async def test_idle_workers_take_turns(line, idle, commits):
    names = ["ann", "bob", "cy"]
    fetches = {name: await idle(name) for name in names}
    for sequence, name in enumerate(names * 2, start=1):
        await line.engine.append([JOB])
        assert (await got(fetches[name]), commits.syncs) == ([(sequence, 1)], 1)
        fetches[name] = await idle(name)


@of_a_log
@pytest.mark.parametrize(("consumers", "syncs"), [(16, 1), (17, 2)])
async def test_only_so_many_consumers_delay_an_append_and_the_others_share_the_next_commit(line, idle, commits, consumers, syncs):
    fetches = [await idle("ann", consumer=f"c{number}") for number in range(consumers)]
    await line.engine.append([JOB])
    assert [await got(fetch) for fetch in fetches] == [[(1, 1)]] * consumers
    assert commits.syncs == syncs


@of_a_log
async def test_follower_needs_no_sync_of_its_own(line, commits):
    options = {"message_bytes": 1 << 20, "stop": asyncio.Event()}
    await line.engine.append([JOB])
    page = await line.engine.scan(Scan("seek", limit=0), wait_s=0, **options)
    following = asyncio.create_task(line.engine.scan(Scan("forward", cursor=page.start), wait_s=HOUR_S, **options))
    await line.until_idle()
    commits.syncs = 0
    await line.engine.append([JOB])
    assert (len((await following).messages), commits.syncs) == (1, 1)


async def test_no_fetch_joins_the_append_of_a_delayed_job(line, idle, commits):
    await idle("ann")
    await line.engine.append([Record("t", 0, b"job", delay_s=HOUR_S)])
    await line.until_idle()
    assert commits.fetches == 1  # the head of the line learns when the job is due


async def test_worker_keeps_its_place_if_the_append_is_a_duplicate(line, idle, commits):
    job = Record("t", 0, b"job", id="once")
    await line.engine.append([job])
    await line.fetch("ann")
    ann = await idle("ann")
    await idle("bob")
    await line.engine.append([job])
    await line.until_idle()
    await line.engine.append([JOB])
    assert (await got(ann), commits.syncs) == ([(2, 1)], 1)


async def test_fetch_joins_only_one_of_two_commits_in_a_row(line, idle, commits):
    ann = await idle("ann")
    bob = await idle("bob")
    await commits.hold(line.engine.append([JOB]))
    appending = asyncio.create_task(line.engine.append([JOB]))
    asyncio.get_running_loop().call_soon(commits.may_sync.set)
    assert (await appending, await got(ann), await got(bob), commits.syncs) == ([2], [(1, 1)], [(2, 1)], 2)


async def test_fetch_that_is_asking_already_does_not_join_too(line, idle):
    await line.engine.append([JOB])
    jobs = await line.fetch("ann")
    ann = await idle("ann")
    await line.settle(jobs, "done")  # this change makes the head of the line ask
    await line.engine.append([JOB, JOB])
    assert (await got(ann), await got(line.fetch("bob"))) == ([(2, 1)], [(3, 1)])


async def test_fetch_behind_the_head_of_the_line_asks_once_and_wakes_nobody_at_its_deadline(line, idle, commits):
    await idle("ann")
    await line.fetch("bob", wait_s=0.1)
    await line.until_idle()
    assert commits.fetches == 1


async def test_worker_that_drains_asks_no_more(idle, commits):
    calls = asyncio.Event()
    ann = await idle("ann", calls=calls)
    calls.set()
    assert (await got(ann), commits.fetches) == ([], 0)


async def test_append_that_is_refused_at_once_lets_no_fetch_join(line, idle, commits, monkeypatch):
    await idle("ann")
    with monkeypatch.context() as patch, pytest.raises(Overloaded):
        patch.setattr("majula.actors.store.sqlite._WAITING_REQUESTS", 0)
        await line.engine.append([JOB])
    await line.until_idle()
    assert commits.fetches == 0


@pytest.mark.parametrize("end", ["drains", "dies"])
async def test_fetch_that_ends_just_before_the_commit_leaves_the_job_to_the_next(line, idle, commits, end):
    calls = asyncio.Event()
    ann = await idle("ann", calls=calls)
    bob = await idle("bob")
    asyncio.get_running_loop().call_soon(calls.set if end == "drains" else ann.cancel)
    await line.engine.append([JOB])
    assert (await got(bob), commits.syncs) == ([(1, 1)], 1)


async def test_worker_that_drains_during_the_commit_gets_its_job(line, idle, commits):
    calls = asyncio.Event()
    ann = await idle("ann", calls=calls)
    await commits.hold(line.engine.append([JOB]))
    calls.set()
    commits.may_sync.set()
    assert await got(ann) == [(1, 1)]


@pytest.mark.parametrize("settings", [{"ack_s": 1}], indirect=True)
async def test_job_of_a_fetch_that_is_cancelled_during_the_commit_comes_again_when_its_lease_ends(line, idle, commits):
    ann = await idle("ann")
    bob = await idle("bob")
    appending = await commits.hold(line.engine.append([JOB]))
    ann.cancel()
    commits.may_sync.set()
    (job,) = await asyncio.wait_for(bob, TIMEOUT_S)
    assert (await appending, job.attempt, job.failures) == ([1], 2, 0)


async def test_job_of_a_numbered_fetch_that_is_cancelled_during_the_commit_is_handed_back(line, idle, commits, settings):
    fetches = Fetches(StoreFunctions(settings, line.engine, message_bytes=1 << 20, bury=None))
    ann = asyncio.create_task(fetches.fetch(FetchRequest("c", wait_s=20, worker="ann"), "1 0"))
    await line.until_idle()
    bob = await idle("bob")
    await commits.hold(line.engine.append([JOB]))
    ann.cancel()
    await asyncio.wait([ann])
    commits.may_sync.set()
    (job,) = await asyncio.wait_for(bob, TIMEOUT_S)
    assert (job.attempt, job.failures, job.is_suspect) == (2, 0, False)


@pytest.mark.parametrize(("code", "refusal"), [(errno.EIO, Unavailable), (errno.ENOSPC, DiskFull)])
async def test_failed_commit_delivers_nothing_and_the_worker_waits_on(line, idle, monkeypatch, code, refusal):
    ann = await idle("ann")
    fail_next_write(monkeypatch, OSError(code, "the disk fails"))
    with pytest.raises(refusal):
        await line.engine.append([Record("t", 0, b"lost")])
    running = asyncio.create_task(line.engine.run())  # it notices that the disk has room
    await until(lambda: line.engine.append([JOB]), ignoring=DiskFull)
    (job,) = await asyncio.wait_for(ann, TIMEOUT_S)
    assert (job.record.data, job.sequence, job.attempt) == (b"job", 1, 1)
    running.cancel()


async def test_closing_store_refuses_its_idle_fetches(line, idle):
    ann = await idle("ann")
    await line.engine.close()
    with pytest.raises(Unavailable, match="stopping"):
        await got(ann)


async def test_closing_store_answers_the_shared_commit_and_refuses_the_rest_of_the_line(line, idle, commits):
    ann, *others = [await idle(name) for name in ("ann", "bob", "cy")]
    await commits.hold(line.engine.append([JOB]))
    asyncio.get_running_loop().call_soon(commits.may_sync.set)
    await line.engine.close()
    assert await got(ann) == [(1, 1)]
    for other in others:
        with pytest.raises(Unavailable, match="stopping"):
            await got(other)
