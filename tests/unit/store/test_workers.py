"""When a worker is held back, what it then gets, and how many leases it may hold."""

import asyncio

import pytest

from majula.actors.store import sqlite
from majula.actors.store.sqlite import SqliteEngine
from majula.store import workers
from majula.store.engine import HeldBack, Record
from majula.store.operations import MAX_UNSETTLED
from majula.store.progress import MAX_LEASES
from majula.store.records import fetched
from majula.store.settings import StoreSettings
from majula.store.worker_ids import identify
from majula.store.workers import GRACE_S, REPORTED_S, RESTART_S
from tests.unit.store.crew import Worker, work
from tests.unit.store.line import Line
from tests.unit.store.rig import attempts
from tests.waiting import TIMEOUT_S


def fail(worker, count=3, how="retry"):
    """Let so many new jobs fail, whose retries are due in an hour."""
    worker.store.now += 1 / 64
    worker.store.append(*[b"job"] * count)
    jobs = worker.fetch(count)
    assert len(jobs) == count
    for job in jobs:
        worker.settle([job], how, 3_600)
    return jobs


def hold(worker):
    worker.store.now += 1 / 64
    worker.store.append(b"job")
    (job,) = worker.fetch(1)
    return [job]


def succeed(worker):
    worker.settle(hold(worker))


def is_held_back(worker):
    return worker.ask().is_restricted


@pytest.fixture
def store(open_store):
    return open_store()


@pytest.fixture
def ann(store):
    return Worker(store, "ann")


@pytest.fixture
def bob(store):
    return Worker(store, "bob")


# --- who is held back


@pytest.mark.parametrize(("limit", "failures"), [(0, 3), (1, 2), (2, 3), (3, 3)])
def test_worker_is_held_back_from_its_third_failure_or_from_its_second_at_a_last_attempt(open_store, limit, failures):
    store = open_store(attempts=limit)
    ann = Worker(store, "ann")
    hold(Worker(store, "bob"))
    fail(ann, failures - 1)
    assert not is_held_back(ann)
    fail(ann, 1)
    assert is_held_back(ann)


def test_lone_worker_is_never_held_back(ann):
    fail(ann, 200)
    assert not is_held_back(ann)


@pytest.mark.parametrize("how", ["postpone", "give_up"])
def test_other_verdicts_are_no_failures_of_a_worker(ann, bob, how):
    hold(bob)
    fail(ann, how=how)
    assert not is_held_back(ann)


def test_repeated_verdict_is_one_failure(ann, bob):
    hold(bob)
    ann.settle(fail(ann, 2), "retry")
    assert not is_held_back(ann)


def test_success_ends_a_streak(ann, bob):
    hold(bob)
    fail(ann)
    succeed(ann)
    fail(ann, 2)
    assert not is_held_back(ann)


def test_late_success_does_not_clear_the_worker_that_has_the_job_now(store, ann, bob):
    late = hold(bob)
    store.now += 31
    assert ann.fetch()
    hold(bob)
    fail(ann)
    bob.settle(late)
    assert is_held_back(ann)


@pytest.mark.parametrize("has_succeeded_since", [False, True])
def test_failing_worker_is_better_only_if_it_has_succeeded_since_the_streak_began(ann, bob, has_succeeded_since):
    succeed(ann)
    succeed(bob)
    fail(ann)
    if has_succeeded_since:
        succeed(bob)
    fail(bob)
    assert (is_held_back(ann), is_held_back(bob)) == (has_succeeded_since, False)


@pytest.mark.parametrize("failure_s", [0, 5])
def test_worker_is_not_failing_while_a_job_outlasts_its_failures(store, ann, bob, failure_s):
    of_former_streak = hold(bob)
    store.now += 20
    bob.settle(of_former_streak, "retry", 3_600)
    succeed(bob)
    job = hold(bob)
    store.now += failure_s
    bob.settle(job, "retry", 3_600)
    fail(bob)
    hold(bob)
    fail(ann)
    store.now += 2 * failure_s + 0.75
    assert not is_held_back(ann)
    store.now += 0.5
    assert is_held_back(ann)


def test_job_that_fails_at_two_workers_gets_exactly_its_attempts(store, ann, bob):
    store.append(b"bad")
    dead = [worker.settle(worker.fetch(), "retry") for worker in (ann, bob, ann, bob, ann)]
    assert list(map(len, dead)) == [0, 0, 0, 0, 1]


def test_job_that_has_failed_before_a_success_does_not_excuse_the_next_worker(store, ann, bob):
    ann.fetch()
    job = hold(bob)
    bob.settle(job, "retry", 1)
    succeed(bob)
    fail(ann, 2)
    store.now += 1
    ann.settle(ann.fetch(), "retry", 3_600)
    assert is_held_back(ann)


def test_workers_of_other_consumers_are_not_compared(open_store):
    log = open_store(kind="log")
    hold(Worker(log, "bob", consumer="other"))
    ann = Worker(log, "ann")
    fail(ann)
    assert not is_held_back(ann)


@pytest.mark.parametrize(("sign", "present_s"), [("fetch", GRACE_S), ("open fetch", 10 + GRACE_S), ("lease", 30)])
def test_worker_is_held_back_for_as_long_as_the_better_one_is_present(store, ann, bob, sign, present_s):
    fail(ann)
    if sign == "lease":
        hold(bob)
    else:
        bob.ask(wait_s=10 if sign == "open fetch" else 0)
    store.now += present_s - 0.5
    assert ann.ask() == ([], pytest.approx(0.5, abs=1e-3), True, True)
    store.now += 0.501
    assert not is_held_back(ann)


def test_worker_is_held_back_until_the_last_of_the_better_ones_has_left(store, ann, bob):
    fail(ann)
    bob.ask(wait_s=10)
    Worker(store, "eve").ask(wait_s=20)
    store.now += 5
    assert ann.ask().due_in_s == pytest.approx(15 + GRACE_S, abs=1e-3)


def test_worker_is_present_between_its_verdict_and_its_next_fetch(store, ann, bob):
    job = hold(bob)
    fail(ann)
    store.now += 20
    bob.settle(job)
    assert is_held_back(ann)


def test_fetch_that_has_got_a_job_is_no_longer_open(store, ann, bob):
    fail(ann)
    bob.ask(wait_s=10)
    succeed(bob)
    store.now += GRACE_S
    assert not is_held_back(ann)


def test_worker_that_has_finished_before_another_came_is_not_present_for_it(ann, bob):
    succeed(bob)
    fail(ann)
    assert not is_held_back(ann)


def test_worker_that_ends_its_fetch_has_left(ann, bob):
    fail(ann)
    bob.ask(wait_s=10)
    bob.leave()
    assert not is_held_back(ann)


def test_busy_worker_is_present_after_a_restart_of_the_store(store, ann, bob):
    hold(bob)
    store.restart()
    fail(ann)
    store.now += 10
    assert is_held_back(ann)


@pytest.mark.parametrize(("between", "expected"), [("nothing", True), ("a long time", False), ("a sound newcomer", False)])
def test_new_worker_continues_a_streak_that_has_broken_off(store, ann, bob, between, expected):
    fail(ann, 2)
    if between == "a long time":
        store.now += RESTART_S
    elif between == "a sound newcomer":
        succeed(Worker(store, "cid"))
    hold(bob)
    restarted = Worker(store, "ann-2")
    assert not is_held_back(restarted)
    fail(restarted, 1)
    assert is_held_back(restarted) == expected


def test_streak_is_reported_across_restarts_whatever_older_workers_do(store, ann, bob):
    succeed(bob)
    fail(ann, 2)
    store.now += 20
    succeed(bob)
    hold(bob)
    restarted = Worker(store, "ann-2")
    fail(restarted, 1)
    assert store.contents().held_back == (HeldBack("c", "ann-2 at home", 3, pytest.approx(20, abs=0.1)),)


def test_new_worker_does_not_continue_the_streak_of_one_that_fails_on(ann, bob):
    fail(ann)
    fail(bob, 1)
    fail(ann, 1)
    assert (is_held_back(ann), is_held_back(bob)) == (True, False)


def test_workers_without_leases_are_forgotten_first(store, ann, bob, monkeypatch):
    monkeypatch.setattr(workers, "MAX_WORKERS", 3)
    hold(bob)
    fail(ann)
    succeed(Worker(store, "cid"))
    Worker(store, "dan").fetch()
    assert not is_held_back(ann)
    store.now += GRACE_S
    fail(ann)
    assert is_held_back(ann)


# --- what it gets


def test_failures_of_a_worker_that_is_held_back_do_not_count(store, ann, bob):
    hold(bob)
    fail(ann, 4)
    assert [job.failures for job in store.ask(lambda tables: tables.peek(2, 4, 999))] == [1, 1, 0, 0]


def test_job_that_is_not_marked_as_the_last_attempt_is_not_buried_after_the_release(open_store):
    store = open_store(attempts=1)
    ann = Worker(store, "ann")
    fail(ann)
    Worker(store, "bob").fetch()
    (job,) = hold(ann)
    store.now += GRACE_S
    assert (is_held_back(ann), fetched(job, 1).is_last_attempt, ann.settle([job], "retry")) == (False, False, [])


@pytest.mark.parametrize("how", ["retry", "postpone"])
def test_worker_that_is_held_back_gets_first_deliveries_and_no_others(store, ann, bob, how):
    hold(bob)
    fail(ann)
    bob.settle(hold(bob), how)
    delayed = store.append(b"delayed", delay_s=0.25)
    assert ann.ask() == ([], pytest.approx(0.25), True, False)
    new = store.append(b"new")
    store.now += 0.25
    assert sorted(job.sequence for job in ann.fetch()) == delayed + new


@pytest.mark.parametrize("has_succeeded", [False, True])
def test_new_job_is_left_to_an_idle_worker_that_has_succeeded(store, ann, bob, has_succeeded):
    fail(ann)
    if has_succeeded:
        succeed(bob)
    bob.ask(wait_s=10)
    store.append(b"first", b"second")
    assert len(ann.fetch(1)) == (not has_succeeded)
    bob.fetch(1)
    assert len(ann.fetch(1)) == has_succeeded


def test_new_job_is_left_to_an_idle_worker_also_beside_a_busy_one(store, ann, bob):
    cid = Worker(store, "cid")
    fail(ann)
    succeed(bob)
    succeed(cid)
    hold(cid)
    bob.ask(wait_s=10)
    store.append(b"job")
    assert ann.fetch(1) == []


def test_new_job_waits_for_an_idle_worker_only_until_its_fetch_ends(store, ann, bob):
    fail(ann)
    succeed(bob)
    bob.ask(wait_s=0.5)
    assert ann.ask() == ([], 0.5, True, False)


def test_new_job_is_not_left_to_a_worker_that_is_held_back_too(store, ann, bob):
    hold(Worker(store, "cid"))
    fail(ann)
    succeed(bob)
    fail(bob)
    bob.ask(wait_s=10)
    assert hold(ann)


def test_trials_are_single_jobs_after_growing_pauses(open_store):
    store = open_store(ack_s=600)
    ann = Worker(store, "ann")
    store.append(*[b"job"] * 9)
    ann.settle(ann.fetch(), "retry")
    assert Worker(store, "bob").fetch(1)
    pauses = []
    for _ in range(6):
        pauses.append(ann.ask().due_in_s)
        store.now += pauses[-1]
        (trial,) = ann.fetch()
        ann.settle([trial], "retry")
    assert pauses == [1, 2, 4, 8, 8, 8]
    succeed(ann)
    ann.settle(ann.fetch(), "retry")
    store.now += ann.ask().due_in_s
    ann.settle(ann.fetch(), "retry")
    assert ann.ask().due_in_s == 2


def test_jobs_of_a_lone_worker_are_no_trials(store, ann, bob):
    fail(ann)
    store.now += 2
    fail(ann, 1)
    hold(bob)
    store.append(b"first", b"second")
    assert len(ann.fetch()) == 1


def test_trial_leaves_a_retry_to_the_others_for_a_second(store, ann, bob):
    hold(bob)
    job = hold(bob)
    fail(ann)
    store.now += 5
    bob.settle(job, "retry")
    assert ann.ask() == ([], 1, True, True)
    store.now += 1
    assert attempts(ann.fetch()) == [(2, 2)]


# --- reports


def test_worker_is_reported_while_it_is_present_has_failed_lately_and_another_is_sound(open_store):
    store = open_store(ack_s=600)
    ann = Worker(store, "ann")
    bob = Worker(store, "bob")
    fail(ann)
    assert store.contents().held_back == ()
    succeed(bob)
    hold(bob)
    store.now += 10
    assert store.contents().held_back == ()
    fail(ann, 1)
    assert store.contents().held_back == (HeldBack("c", "ann at home", 4, pytest.approx(10, abs=0.1)),)
    store.now += REPORTED_S
    assert (is_held_back(ann), store.contents().held_back) == (True, ())
    fail(ann, 1)
    fail(bob)
    assert (is_held_back(ann), store.contents().held_back) == (True, ())


@pytest.mark.parametrize("jobs", [1, 2, 3])
def test_worker_is_reported_only_for_failures_of_three_different_jobs(store, ann, bob, jobs):
    hold(bob)
    store.append(*[b"bad"] * jobs)
    work([ann], for_s=20)
    assert (is_held_back(ann), len(store.contents().held_back)) == (True, jobs // 3)


def test_worker_that_has_moved_is_reported_at_its_new_node(ann, bob):
    hold(bob)
    fail(ann)
    ann.id = identify("ann", "ann", "vps")
    ann.fetch()
    assert [held.label for held in ann.store.contents().held_back] == ["ann at vps"]


def test_dead_job_names_its_last_worker_also_when_its_burial_is_repeated(open_store):
    store = open_store(attempts=2)
    bob = Worker(store, "bob")
    ann = Worker(store, "ann")
    ann.settle(hold(ann), "retry")
    (dead,) = bob.settle(bob.fetch(), "retry")
    succeed(ann)
    store.restart(10)
    assert [job.last_worker for job in (dead, *ann.fetch())] == ["bob at home"] * 2


def test_job_that_dies_by_silence_names_the_silent_worker_also_after_a_restart(open_store):
    store = open_store(attempts=1)
    store.append(b"poison")
    for name in ("ann", "bob", "cid", "dan"):
        (job,) = Worker(store, name).fetch()
        store.restart(31)
    assert (bool(job.cause_of_death), job.last_worker) == (True, "cid at home")


@pytest.mark.parametrize(
    ("first", "second", "is_same", "label"),
    [
        (("w", "client-0123456789ab", "a"), ("w", "mailer", "b"), True, "client-0123456789ab at a"),
        (("w", "ann.0123456789ab", "a"), ("v", "ann.0123456789ab", "a"), False, "ann.0123456789ab at a"),
        (("", "client-0123456789ab", "a"), ("", "client-ba9876543210", "a"), False, "client-0123456789ab at a"),
        (("", "mailer", "a"), ("", "mailer", "b"), False, "mailer at a"),
        (("", "http-0123456789ab", "a"), ("", "http-ba9876543210", "a"), True, "http-* at a"),
        (("w", "http-0123456789ab", "a"), ("v", "http-0123456789ab", "a"), False, "http-* at a"),
        (("", "ann.0123456789ab", "a"), ("", "ann.ba9876543210", "a", "\n"), True, "ann.* at a"),
        (("w", "ann.0123456789ab", "a", "::1"), ("w", "ann.ba9876543210", "a", "::1"), True, "ann.* from ::1 at a"),
        (("", "http-0123456789ab", "a", "10.0.0.7"), ("", "http-0123456789ab", "a", "::1"), False, "http-* from 10.0.0.7 at a"),
    ],
)
def test_worker_is_known_by_its_name_or_else_by_what_its_requests_share(first, second, is_same, label):
    assert (identify(*first).number == identify(*second).number, identify(*first).label) == (is_same, label)


# --- leases


@pytest.mark.parametrize("restarts", [False, True])
def test_each_worker_has_its_own_limit_of_leases_under_a_total(store, restarts):
    store.append(*[b"job"] * (MAX_LEASES + 1))
    for count in range(1, MAX_LEASES // MAX_UNSETTLED + 1):
        worker = Worker(store, f"w{count}")
        assert len(worker.fetch_all()) == MAX_UNSETTLED
        if restarts:
            store.restart()
        (line,) = store.contents().consumers
        assert (worker.fetch(), line.unsettled, line.most_unsettled) == ([], count * MAX_UNSETTLED, count * MAX_UNSETTLED)
    assert Worker(store, "last").ask()[:2] == ([], 30)


def test_worker_at_its_limit_leaves_lapsed_leases_to_others(store, ann, bob):
    hold(bob)
    store.now += 10
    store.append(*[b"job"] * MAX_UNSETTLED)
    held = ann.fetch_all()
    store.now += 21
    assert ann.ask(wait_s=60) == ([], 9, True, False)
    ann.settle(held[:1], "postpone", 3_600)
    assert attempts(ann.fetch()) == [(1, 2)]


def test_lapsed_leases_do_not_count_against_the_limit_of_their_worker(store, ann):
    store.append(*[b"job"] * MAX_UNSETTLED)
    ann.fetch_all()
    store.now += 31
    assert attempts(ann.fetch(1)) == [(1, 2)]


def test_fetches_of_a_worker_at_its_limit_are_no_sign_that_it_works(open_store):
    store = open_store(ack_s=3_600)
    hung = Worker(store, "hung")
    ann = Worker(store, "ann")
    store.append(*[b"job"] * MAX_UNSETTLED)
    hung.fetch_all()
    fail(ann)
    store.now += workers.MAX_FIRST_BUSY_S
    hung.ask(wait_s=10)
    assert not is_held_back(ann)


# --- the line of idle fetches


@pytest.fixture
async def line(tmp_path, monkeypatch):
    """An engine with four jobs, in which no trial comes and no worker ceases to be present by time."""
    monkeypatch.setattr(workers, "FIRST_PAUSE_S", 3_600)
    monkeypatch.setattr(workers, "GRACE_S", 3_600)
    made = Line(SqliteEngine(tmp_path / "jobs.sqlite3", StoreSettings(name="jobs", ack_s=3_600)))
    await made.engine.append([Record("t", 0, b"job")] * 4)
    yield made
    await made.close()


@pytest.fixture
def allowances(monkeypatch):
    """The allowance of each request that a fetch has made."""
    given = []
    allowance = workers.Workers.allowance

    def noting(*arguments):
        given.append(allowance(*arguments))
        return given[-1]

    monkeypatch.setattr(workers.Workers, "allowance", noting)
    return given


async def test_worker_that_is_held_back_at_the_head_of_the_line_keeps_no_retry_from_the_next_and_rests(line, allowances):
    jobs = await line.fetch("sick", limit=4)
    sick = line.fetch("sick", wait_s=3_600)
    await line.until_idle()
    healthy = line.fetch("healthy", wait_s=3_600)
    await line.until_idle()
    await line.settle(jobs, "retry")
    assert attempts(await asyncio.wait_for(healthy, TIMEOUT_S)) == [(1, 2)]
    await line.until_idle()
    allowances.clear()
    await line.until_idle()
    assert (allowances, sick.done()) == ([], False)


async def test_commits_do_not_wake_each_worker_that_is_held_back(line, allowances, monkeypatch):
    monkeypatch.setattr(sqlite, "_REST_S", 3_600, raising=False)
    await line.fetch("healthy", limit=4)
    names = [f"sick-{number}" for number in range(5)]
    for name in names:
        await line.engine.append([Record("t", 0, b"job")] * 3)
        await line.settle(await line.fetch(name, limit=3), "retry", 3_600)
    calls = asyncio.Event()
    fetches = [line.fetch(name, wait_s=3_600, calls=calls) for name in names]
    await line.until_idle()
    allowances.clear()
    await line.engine.append([Record("t", 0, b"job", delay_s=3_600)])
    await line.until_idle()
    assert allowances == []
    calls.set()
    assert await asyncio.wait_for(asyncio.gather(*fetches), TIMEOUT_S) == [[]] * 5


async def test_workers_that_are_held_back_get_the_jobs_that_came_during_their_rest(line):
    await line.fetch("healthy", limit=4)
    for name in ("ann", "bob"):
        await line.engine.append([Record("t", 0, b"job")] * 3)
        await line.settle(await line.fetch(name, limit=3), "retry", 3_600)
    fetches = [line.fetch(name, wait_s=3_600) for name in ("ann", "bob")]
    await line.until_idle()
    await line.engine.append([Record("t", 0, b"job")] * 2)
    assert all(await asyncio.wait_for(asyncio.gather(*fetches), TIMEOUT_S))


async def test_fetch_of_a_worker_that_is_held_back_ends_at_its_deadline(line, allowances):
    jobs = await line.fetch("sick", limit=4)
    line.fetch("healthy", wait_s=3_600)
    await line.settle(jobs, "retry", 3_600)
    assert await asyncio.wait_for(line.fetch("sick", wait_s=0.2), TIMEOUT_S) == []
    assert any(allowance.is_held_back for allowance in allowances)


@pytest.mark.parametrize("end", ["drains", "dies"])
async def test_open_fetch_is_released_when_the_better_worker_leaves(line, allowances, end):
    jobs = await line.fetch("sick", limit=4)
    calls = asyncio.Event()
    healthy = line.fetch("healthy", wait_s=3_600, calls=calls)
    await line.settle(jobs, "retry", 3_600)
    sick = line.fetch("sick", wait_s=3_600)
    await line.until_idle()
    assert allowances[-1].is_held_back
    if end == "drains":
        calls.set()
    else:
        healthy.cancel()
    await line.until_idle()
    assert (sick.done(), allowances[-1].is_held_back) == (False, False)


def test_single_attempt_is_not_repeated_only_because_its_worker_is_new(open_store):
    store = open_store(attempts=1)
    bob = Worker(store, "bob")
    succeed(bob)
    hold(bob)
    ann = Worker(store, "ann")
    assert len(ann.settle(hold(ann), "retry")) == 1


def test_jobs_of_an_earlier_streak_do_not_get_a_worker_reported(store, ann, bob):
    fail(ann)
    succeed(ann)
    hold(bob)
    store.append(b"bad")
    work([ann], for_s=20)
    assert (is_held_back(ann), store.contents().held_back) == (True, ())
