"""Whole runs of a sick worker beside a healthy one, and of healthy workers that meet bad jobs."""

from math import inf

import pytest

from majula.store.workers import LONG_STREAK, MAX_BUSY_S, MAX_EXTRA_RUNS, MAX_FIRST_BUSY_S, REPORTED_S
from tests.unit.store.crew import Program, Worker, finish, work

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
    assert max(sum(worker.runs[sequence] for worker in workers) for sequence in range(1, 21)) <= (6 if count > 1 else 5)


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


# --- several sick workers


def proven(store, *, job_s):
    """A healthy worker that has finished one job, and has begun another."""
    healthy = Worker(store, "healthy", job_s=job_s, concurrency=1)
    store.append(GOOD, GOOD)
    healthy.settle(healthy.fetch(1))
    healthy.take()
    return healthy


@pytest.mark.parametrize("take_turns", [False, True])
@pytest.mark.parametrize(("count", "attempts"), [(3, 5), (2, 3), (2, 2), (8, 5)])
def test_several_sick_workers_do_not_bury_a_lone_job(open_store, count, attempts, take_turns):
    store = open_store(attempts=attempts)
    healthy = proven(store, job_s=200)
    sick = [Worker(store, f"sick-{number}", is_sick=True) for number in range(count)]
    work(sick, for_s=0.25)
    (good,) = store.append(GOOD)
    while store.contents().messages:
        if take_turns:
            sick.sort(key=lambda worker: worker.runs[good])
        work([*sick, healthy], for_s=1)
    assert good in healthy.done


@pytest.mark.parametrize(("have_succeeded", "runs"), [(True, 5), (False, 5 + MAX_EXTRA_RUNS)])
def test_bad_job_does_not_visit_each_worker_of_a_fleet(store, have_succeeded, runs):
    fleet = [Worker(store, f"w{number}") for number in range(20)]
    for worker in fleet if have_succeeded else fleet[-1:]:
        store.append(GOOD)
        worker.settle(worker.fetch())
    work(fleet, for_s=0.25)
    (bad,) = store.append(BAD)
    while store.contents().messages:
        fleet.sort(key=lambda worker: worker.runs[bad])
        work(fleet, for_s=0.25)
        store.now += 2
    assert sum(worker.runs[bad] for worker in fleet) == runs


# --- a long streak


@pytest.mark.slow
@pytest.mark.parametrize(("bad_jobs", "concurrency"), [(LONG_STREAK + 200, 32), (4_500, 250)])
def test_good_job_behind_very_many_bad_ones_does_not_wait_for_a_busy_worker(store, bad_jobs, concurrency):
    busy = proven(store, job_s=600)
    store.now += 1
    free = Worker(store, "free", concurrency=concurrency)
    *_, good = store.append(*[BAD] * bad_jobs, GOOD)
    assert work([free, busy], until=lambda: good in free.done) < 15
    assert free.dead == []


@pytest.mark.slow
@pytest.mark.parametrize("attempts", [2, 5])
def test_sick_worker_with_a_long_streak_stays_held_back_and_buries_no_job(open_store, attempts):
    store = open_store(attempts=attempts)
    busy = proven(store, job_s=600)
    store.now += 1
    sick = Worker(store, "sick", is_sick=True, concurrency=100)
    jobs = store.append(*[GOOD] * 2 * LONG_STREAK)
    work([sick, busy], for_s=60)
    assert sorted(sick.runs) == jobs
    assert sick.runs.total() <= len(jobs) + 10  # the trials
    assert (sick.dead, [held.label for held in store.contents().held_back]) == ([], ["sick at home"])


# --- workers that crash


@pytest.fixture
def store(open_store):
    return open_store()


@pytest.mark.parametrize("attempts", [1, 5])
@pytest.mark.parametrize(("jobs", "job_s"), [(20, 10), (1, 1_200)])
def test_worker_that_crashes_on_each_job_buries_none(open_store, attempts, jobs, job_s):
    store = open_store(attempts=attempts)
    healthy = proven(store, job_s=job_s)
    store.append(*[GOOD] * jobs)
    finish([Program(store, "crasher", crashes=True), healthy])
    assert len(healthy.done) == jobs + 1


def test_worker_that_crashes_buries_no_job_during_the_first_job_of_another(store):
    _, healthy = pair(store, job_s=250)
    store.append(GOOD)
    finish([Program(store, "crasher", crashes=True), healthy])
    assert len(healthy.done) == 5


def test_program_that_crashes_is_named_for_a_time_and_a_newcomer_is_not(store):
    healthy = proven(store, job_s=1_000)
    store.append(*[GOOD] * 40)
    work([Program(store, "crasher", crashes=True), healthy], for_s=100)
    Worker(store, "newcomer").fetch(1)
    assert [(held.label, held.failing_s > 10) for held in store.contents().held_back] == [("crasher at home", True)]
    work([healthy], for_s=REPORTED_S)
    assert store.contents().held_back == ()


@pytest.mark.parametrize("ack_s", [1, 10, 400])
@pytest.mark.parametrize("poisons", [1, 3])
@pytest.mark.parametrize(("count", "good"), [(1, 0), (3, 0), (1, 20), (3, 20)])
def test_job_that_kills_every_worker_becomes_a_dead_letter(open_store, count, good, poisons, ack_s):
    store = open_store(ack_s=ack_s)
    programs = [Program(store, f"p{number}", job_s=1) for number in range(count)]
    store.append(*[GOOD] * good)
    poisoned = store.append(*[b"poison"] * poisons)
    while store.contents().messages:
        work(programs, for_s=ack_s)
        assert sum(program.deaths for program in programs) <= poisons * (5 + MAX_EXTRA_RUNS)
    assert {job for program in programs for job in program.dead} >= set(poisoned)


def test_job_that_kills_a_lone_worker_gets_exactly_its_attempts(open_store):
    store = open_store(ack_s=0.25)
    store.append(b"poison", GOOD)
    for life in range(5):
        worker = Worker(store, f"life-{life}")
        _poison, *others = worker.fetch()
        worker.settle(others)
        store.now += 0.5
    assert Worker(store, "last").fetch()[0].cause_of_death


def test_success_of_its_successor_does_not_excuse_the_death_of_a_worker(open_store):
    store = open_store(attempts=3)
    store.append(b"poison")
    for life in range(3):
        store.now += 31
        assert Worker(store, f"life-{life}").fetch()
    store.now += 2
    successor = proven(store, job_s=100)
    work([successor], for_s=30)
    assert successor.fetch()[0].cause_of_death


@pytest.mark.parametrize(("deaths", "is_held_back"), [(1, False), (3, True)])
def test_program_is_held_back_from_its_third_death_until_its_first_success(store, deaths, is_held_back):
    healthy = proven(store, job_s=1_000)
    program = Program(store, "program", crashes=True)
    store.append(*[GOOD] * 4)
    work([program, healthy], until=lambda: program.deaths == deaths)
    program.crashes = False
    work([healthy], for_s=31)
    healthy.settle(healthy.fetch(1))  # the store learns of the last death
    store.append(GOOD)
    assert program.life.ask(1).deliveries[0].is_excused == is_held_back
    assert work([program, healthy], until=lambda: len(program.done) == 3) < 5
