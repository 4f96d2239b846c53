"""Whole runs of a sick worker beside a healthy one, and of healthy workers that meet bad jobs."""

from math import inf

import pytest

from majula.store.workers import LONG_STREAK, MAX_BUSY_S, MAX_FIRST_BUSY_S
from tests.unit.store.crew import Worker, finish, work

GOOD = b"good"
BAD = b"bad"


def pair(store, *, job_s=3.0, sick_concurrency=4):
    """A sick worker, and a healthy one that has begun its first four jobs."""
    healthy = Worker(store, "healthy", job_s=job_s)
    store.append(*[GOOD] * 4)
    healthy.take()
    return Worker(store, "sick", is_sick=True, concurrency=sick_concurrency), healthy


@pytest.mark.parametrize("attempts", [2, 5])
@pytest.mark.parametrize(("jobs", "job_s", "concurrency"), [(40, 3, 4), (1, 240, 4), (2, 240, 1), (200, 1, 100)])
def test_sick_worker_buries_no_good_job(open_store, attempts, jobs, job_s, concurrency):
    store = open_store(attempts=attempts)
    sick, healthy = pair(store, job_s=job_s, sick_concurrency=concurrency)
    store.append(*[GOOD] * jobs)
    finish([sick, healthy])
    assert (sick.dead, len(healthy.done)) == ([], jobs + 4)


def test_with_one_attempt_only_the_first_failure_buries_a_job(open_store):
    store = open_store(attempts=1)
    sick, healthy = pair(store, sick_concurrency=100)
    store.append(*[GOOD] * 150)
    finish([sick, healthy])
    assert sick.dead == [5]


@pytest.mark.parametrize("jobs_per_life", [1, 4])
def test_sick_worker_that_is_restarted_in_a_loop_buries_no_good_job(open_store, jobs_per_life):
    store = open_store()
    _, healthy = pair(store, job_s=100)
    store.append(GOOD, GOOD)
    for life in range(300):
        sick = Worker(store, f"sick-{life}", is_sick=True, concurrency=jobs_per_life)
        work([sick, healthy], for_s=0.25)
        sick.leave()
        assert sick.dead == []


def test_healthy_worker_that_meets_bad_jobs_does_not_release_the_sick_one(open_store):
    store = open_store()
    sick, healthy = pair(store, job_s=20)
    bad = store.append(*[BAD] * 12)
    store.append(*[GOOD] * 12)
    finish([sick, healthy])
    assert (sick.dead, sorted(healthy.dead)) == ([], bad)


def test_healthy_worker_whose_first_jobs_are_bad_does_not_release_the_sick_one_for_long(open_store):
    store = open_store()
    healthy = Worker(store, "healthy", job_s=60)
    sick = Worker(store, "sick", is_sick=True)
    bad = store.append(*[BAD] * 4)
    store.append(*[GOOD] * 12)
    finish([healthy, sick])
    assert sorted(sick.dead + healthy.dead) == bad


@pytest.mark.parametrize("count", [1, 2, 3])
def test_healthy_workers_bury_a_run_of_bad_jobs_without_delay(open_store, count):
    store = open_store()
    workers = [Worker(store, f"w{number}") for number in range(count)]
    store.append(*[BAD] * 20)
    assert finish(workers) < 20  # the pauses of five attempts take 15 s
    assert max(sum(worker.runs[sequence] for worker in workers) for sequence in range(1, 21)) <= 5 + (count > 1)


def test_good_job_behind_bad_ones_does_not_wait_for_a_busy_worker(open_store):
    store = open_store()
    _, busy = pair(store, job_s=200)
    free = Worker(store, "free", concurrency=1)
    *_, good = store.append(*[BAD] * 100, GOOD)
    assert work([free, busy], until=lambda: good in free.done) < 30  # it takes four jobs a second


@pytest.mark.parametrize(("has_succeeded", "limit_s"), [(False, MAX_FIRST_BUSY_S), (True, MAX_BUSY_S)])
def test_worker_whose_handlers_hang_holds_another_back_only_for_a_time(open_store, has_succeeded, limit_s):
    store = open_store()
    hung = Worker(store, "hung", job_s=inf, concurrency=1)
    store.append(GOOD, GOOD)
    if has_succeeded:
        hung.settle(hung.fetch(1))
    hung.take()
    other = Worker(store, "other")
    store.append(*[BAD] * 10)
    assert limit_s < work([other, hung], until=lambda: len(other.dead) == 10) < limit_s + 20


def test_retry_of_a_good_job_gets_through_beside_a_worker_that_hangs(open_store):
    store = open_store()
    other, hung = pair(store, job_s=inf)
    *_, good = store.append(BAD, BAD, BAD, GOOD)
    work([other, hung], for_s=0.25)
    other.is_sick = False
    assert work([other, hung], until=lambda: good in other.done) < 30


def test_bad_job_with_long_pauses_does_not_run_as_a_trial_for_ever(open_store):
    store = open_store()
    sick, healthy = pair(store)
    sick.backoff_s = healthy.backoff_s = 10
    store.append(BAD)
    finish([sick, healthy])
    assert (sick.runs[5], healthy.runs[5], healthy.dead) == (3, 3, [5])


@pytest.mark.parametrize("jobs", [400, 2 * LONG_STREAK])
def test_worker_that_recovers_has_its_share_within_30_s(open_store, jobs):
    """The smaller backlog has only retries by then."""
    store = open_store()
    sick, healthy = pair(store, sick_concurrency=100)
    store.append(*[GOOD] * jobs)
    work([sick, healthy], for_s=100)
    assert sick.runs.total() < min(jobs, LONG_STREAK + 100) + 20
    sick.is_sick = False
    assert work([sick, healthy], until=lambda: len(sick.done) > 100) < 10
