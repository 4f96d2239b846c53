"""Single jobs of the engine `sqlite`: their states, the search for running and failing ones, and their deletion."""

from __future__ import annotations

import asyncio
import sqlite3
from types import SimpleNamespace

import pytest

from majula.actors.store.functions import StoreFunctions
from majula.actors.store.sqlite import SqliteEngine
from majula.store import job_states, records
from majula.store.engine import Record
from majula.store.operations import DeleteAnswer, FetchRequest, SettleRequest
from majula.store.settings import FORWARDER, StoreSettings
from majula.store.tables import Tables


def shown(store):
    """The state of each job, its failures, and the seconds until it is due."""
    found = map(records.fetched, store.ask(lambda tables: tables.peek(1, 256, 1 << 20)))
    return [(one.state, one.failures, one.due_at and round(one.due_at - store.clocks[1])) for one in found]


def find(store, only, start=1, limit=256):
    found, following = store.ask(lambda tables: tables.find(only, start, limit, 1 << 20))
    return [one.sequence for one in found], following


def delete(store, sequence, id=None):
    return store.ask(lambda tables: tables.delete_job(sequence, id))


@pytest.fixture
def busy(open_store):
    """A queue with jobs that run (1, 2), wait for a retry (3, 4), were handed back (5), are delayed (6) and are new (7)."""
    store = open_store(ack_s=100)
    store.append(*[b"job"] * 5)
    store.settle(store.fetch()[1:3], "retry")
    again = store.fetch()
    store.settle(again[1:], "retry", 60)
    store.now += 100
    _, _, fourth, fifth = sorted(store.fetch(4), key=lambda one: one.sequence)
    store.settle(store.fetch(), "postpone", 60)
    store.settle([fourth], "postpone", 30)
    store.append(b"delayed", delay_s=20)
    store.append(b"new")
    store.settle([fifth], "postpone")
    return store


def test_peek_shows_what_each_job_is_doing_also_after_a_restart(busy):
    wanted = [("running", 0, 0), ("running", 1, 0), ("delayed", 2, 60), ("delayed", 0, 30)]
    wanted += [("waiting", 0, 0), ("delayed", 0, 20), ("waiting", 0, 0)]
    assert shown(busy) == wanted
    busy.restart()
    assert shown(busy) == wanted


def test_job_waits_once_its_time_has_come_or_its_worker_has_fallen_silent(busy):
    busy.now += 100
    assert [state for state, _, _ in shown(busy)] == ["waiting"] * 7
    assert [failures for _, failures, _ in shown(busy)] == [0, 1, 2, 0, 0, 0, 0]
    assert find(busy, "running") == ([], 0)


def test_times_follow_the_wall_clock_when_that_is_set(busy):
    before = shown(busy)
    busy.wall_error_s = 3_600
    assert shown(busy) == before


def test_delay_ends_on_time_and_a_job_that_was_handed_back_gets_no_due_time_when_the_wall_clock_is_set(open_store):
    store = open_store()
    store.append(b"handed back")
    store.settle(store.fetch(), "postpone")
    store.append(b"delayed", delay_s=20)
    store.wall_error_s = 3_600
    store.now += 20
    assert shown(store) == [("waiting", 0, 0)] * 2


def test_job_that_runs_alone_has_failed_only_once_its_worker_has_fallen_silent(open_store):
    store = open_store()
    store.append(b"job")
    store.settle(store.fetch(), "alone")
    assert shown(store) == [("running", 0, 0)]
    store.now += 30
    assert shown(store) == [("waiting", 1, 0)]


def test_job_that_was_handed_back_has_no_due_time(open_store):
    store = open_store()
    store.append(b"job")
    store.settle(store.fetch(), "postpone")
    assert shown(store) == [("waiting", 0, 0)]


def test_job_whose_dead_letter_is_not_stored_is_given_up(open_store):
    store = open_store(attempts=1)
    store.append(b"job")
    store.settle(store.fetch(), "retry")
    assert shown(store) == [("given_up", 1, 0)]


def test_forwarder_holds_its_batch_throughout_an_outage(open_store):
    store = open_store(forward="server")
    store.append(b"a", b"b")
    store.fetch(1, FORWARDER)
    store.now += 3_600
    assert shown(store) == [("running", 0, 0), ("waiting", 0, 0)]


def test_messages_of_a_log_have_no_state(open_store):
    store = open_store(kind="log")
    store.append(b"a")
    store.fetch()
    assert shown(store) == [("", 0, 0)]


def test_running_and_failing_jobs_are_found_in_pages(busy):
    assert [find(busy, only)[0] for only in ("running", "failing")] == [[1, 2], [2, 3]]
    assert [find(busy, only, limit=1)[0] for only in ("running", "failing")] == [[1], [2]]
    assert [find(busy, only, start=3)[0] for only in ("running", "failing")] == [[], [3]]


def test_expired_job_is_not_found_although_a_worker_has_it(open_store):
    store = open_store(max_age_s=5)
    store.append(b"job")
    store.fetch()
    store.now += 5
    store.ask(Tables.expire)
    assert find(store, "running") == ([], 0)


def test_search_among_many_postponed_jobs_goes_in_steps_and_skips_none(open_store, monkeypatch):
    monkeypatch.setattr(job_states, "MAX_SEARCHED_ROWS", 3)
    store = open_store()
    store.append(*[b"job"] * 9)
    jobs = store.fetch()
    store.settle(jobs[:3] + jobs[4:8], "postpone", 60)
    store.settle([jobs[3]], "retry", 60)
    store.settle([jobs[8]], "retry")
    store.fetch()
    assert [find(store, "failing", start) for start in (1, 4, 7)] == [([], 4), ([4], 7), ([9], 0)]


@pytest.mark.slow
def test_search_and_deletion_do_not_read_the_backlog(open_store, monkeypatch):
    steps, connect = [], sqlite3.connect

    def counting(*arguments, **options):
        connection = connect(*arguments, **options)
        connection.set_progress_handler(lambda: steps.append(1), 1)
        return connection

    monkeypatch.setattr(sqlite3, "connect", counting)
    store, work = open_store(), []
    store.append(b"failing", b"running")
    store.settle(store.fetch()[:1], "retry", 600)
    for more in (10, 5_000):
        store.append(*[b"delayed"] * more, delay_s=600)
        *_, last = store.append(*[b"new"] * more)
        steps.clear()
        assert (find(store, "failing"), find(store, "running"), delete(store, last).deleted) == (([1], 0), ([2], 0), True)
        work.append(len(steps))
    assert 0 < work[1] <= work[0] * 1.05


@pytest.mark.parametrize("sequence", range(1, 8))
def test_job_in_any_state_is_deleted_alone_and_for_good(busy, sequence):
    assert delete(busy, sequence) == DeleteAnswer(deleted=True, was_running=sequence <= 2)
    assert delete(busy, sequence) == DeleteAnswer(deleted=False)
    busy.restart(1_000)  # it checks the counts
    others = [one for one in range(1, 8) if one != sequence]
    assert sorted(one.sequence for one in busy.fetch_all()) == others
    contents = busy.ask(Tables.contents)
    assert (contents.messages, contents.delayed, contents.unread_deleted) == (6, 0, 0)


@pytest.mark.parametrize("how", ["done", "retry", "postpone", "give_up", "working"])
def test_verdict_on_a_deleted_job_neither_brings_it_back_nor_buries_it(open_store, how):
    store = open_store(attempts=1)
    store.append(b"job")
    held = store.fetch()
    delete(store, 1)
    assert store.settle(held, how) == []
    store.now += 1_000
    assert (store.fetch(), store.ask(Tables.contents).bytes) == ([], 0)


@pytest.fixture
async def dying(tmp_path):
    """The functions of a queue whose one job is about to be given up. Its burial waits for `may_bury`."""
    settings = StoreSettings(name="jobs")
    engine = SqliteEngine(tmp_path / "jobs.sqlite3", settings)
    queue = SimpleNamespace(letters=[], is_burying=asyncio.Event(), may_bury=asyncio.Event(), engine=engine)

    async def bury(letter):
        queue.is_burying.set()
        await queue.may_bury.wait()
        queue.letters.append(letter)

    queue.functions = StoreFunctions(settings, engine, message_bytes=1 << 20, bury=bury)
    await engine.append([Record("t", 0, b"job")])
    (job,) = (await queue.functions.fetch(FetchRequest("c"))).messages
    queue.give_up = lambda: queue.functions.settle(SettleRequest("c", [job.receipt], "give_up"))
    yield queue
    await engine.close()


async def test_job_that_is_deleted_in_the_commit_of_its_last_verdict_gets_no_dead_letter(dying):
    dying.may_bury.set()
    _, answer = await asyncio.gather(dying.give_up(), dying.functions.delete_job(1, None))
    assert (answer.deleted, dying.letters) == (True, [])


async def test_job_whose_dead_letter_is_on_its_way_is_not_there_for_a_deletion(dying):
    giving_up = asyncio.create_task(dying.give_up())
    await dying.is_burying.wait()
    deleting = asyncio.create_task(dying.functions.delete_job(1, None))
    await dying.engine.contents()  # a deletion that did not wait would be in this commit
    dying.may_bury.set()
    await giving_up
    assert ((await deleting).deleted, len(dying.letters)) == (False, 1)


async def test_job_is_buried_although_another_one_was_deleted(dying):
    dying.may_bury.set()
    await dying.functions.delete_job(2, None)
    await dying.give_up()
    assert len(dying.letters) == 1


async def test_job_that_is_deleted_while_its_forwarder_sends_it_gets_no_dead_letter(dying):
    dying.may_bury.set()
    (job,) = await dying.engine.peek(1, limit=1, limit_bytes=0)
    await dying.functions.delete_job(1, None)
    await dying.functions.bury(FORWARDER, job)
    assert (dying.letters, dying.functions.dead_letters) == ([], 0)


def test_id_must_match_if_it_is_given(open_store):
    store = open_store()
    store.append(b"job", id="visit-1")
    assert [delete(store, 1, id).deleted for id in ("visit-2", "", "visit-1")] == [False, False, True]


def test_id_of_a_deleted_job_can_be_appended_again_at_once(open_store):
    store = open_store()
    store.append(b"kept", id="visit-1")
    store.append(b"at nine", id="visit-2")
    delete(store, 2)
    assert [store.append(b"at ten", id=id) for id in ("visit-1", "visit-2", "visit-2")] == [[1], [3], [3]]


def append(store, **fields):
    return store.ask(lambda tables: tables.append([Record("t", 0, b"", **fields)]))


def test_repeat_of_a_forwarder_does_not_bring_a_deleted_job_back(open_store):
    store = open_store()
    append(store, id="visit-1", repeat_key="of the forwarder")
    delete(store, 1)
    assert (append(store, id="visit-1", repeat_key="of the forwarder"), shown(store)) == ([1], [])


def test_repeat_of_a_burial_does_not_bring_a_deleted_letter_back(open_store):
    letters = open_store(name="jobs-dead")
    append(letters, id="key of the burial")
    delete(letters, 1)
    assert (append(letters, id="key of the burial"), shown(letters)) == ([1], [])


@pytest.mark.parametrize(("is_first_gone", "sequence"), [(True, 3), (False, 1)])
def test_deleted_job_from_the_dead_letters_frees_its_id_unless_another_job_has_that(open_store, is_first_gone, sequence):
    store = open_store()
    append(store, id="visit-1")
    if is_first_gone:
        store.settle(store.fetch(), "drop")
    append(store, id="visit-1", repeat_key="of the retry")
    delete(store, 2)
    assert append(store, id="visit-1") == [sequence]


def test_only_a_dead_letter_has_the_id_of_its_header():
    letter = Record("t", 0, b"", {records.CONSUMER: "c", records.ID: "job"}, "own")
    plain = Record("t", 0, b"", {records.ID: "job"}, "own")
    assert [records.has_id(letter, id) for id in ("job", "own", "other")] == [True, True, False]
    assert not records.has_id(plain, "job")
