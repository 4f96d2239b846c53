"""What a store concludes from workers that die before their first success."""

from math import inf

import pytest

from majula.store.deaths import Death, Deaths
from majula.store.worker_ids import identify
from tests.unit.store.crew import Worker


def die(store, life, *, jobs=1):
    """Let a new life of the program `crasher` take new jobs, and fall silent."""
    store.now += 1
    worker = Worker(store, "crasher")
    worker.id = identify(f"life-{life}", "crasher", "home")
    store.append(*[b"job"] * jobs)
    assert len(worker.fetch(jobs)) == jobs


def notice_deaths(store, healthy):
    """Let the leases lapse. The healthy worker does those jobs, and waits for more."""
    store.now += store.settings.ack_s
    healthy.settle(healthy.fetch_all())
    healthy.ask(wait_s=60)


@pytest.fixture
def store(open_store):
    return open_store()


@pytest.fixture
def healthy(store):
    worker = Worker(store, "healthy")
    store.append(b"job")
    worker.settle(worker.fetch())
    return worker


@pytest.fixture
def crash_loop(store, healthy):
    for life in range(3):
        die(store, life)
    notice_deaths(store, healthy)
    store.now += 1


def reported(store):
    return [held.label for held in store.contents().held_back]


def test_crashing_program_is_reported_only_while_a_proven_worker_is_present(store, healthy, crash_loop):
    assert reported(store) == ["crasher at home"]
    healthy.leave()
    assert reported(store) == []


def test_first_success_of_a_new_worker_ends_the_crash_loop(store, crash_loop):
    repaired = Worker(store, "crasher")
    assert repaired.ask().is_restricted
    store.now += 1
    store.append(b"job")
    repaired.settle(repaired.fetch())
    assert (reported(store), Worker(store, "next").ask().is_restricted) == ([], False)


def test_worker_that_dies_with_several_jobs_has_died_once(store, healthy):
    die(store, 0, jobs=5)
    notice_deaths(store, healthy)
    store.now += 1
    assert (reported(store), Worker(store, "next").ask().is_restricted) == ([], False)


def test_only_the_latest_deaths_are_kept():
    deaths = Deaths()
    for second in reversed(range(300)):
        deaths.add(Death(second, "crasher", second))
    assert [death.at for death in deaths.between(-inf, inf)] == list(range(44, 300))
