"""Children that are silent because they wait for a processor or import code, beside those that hang."""

import pytest

from majula.hangs import MAX_EXCUSED_S, Activity
from majula.supervision.events import CodeLoaded, StopRequested
from majula.system.scheduler import Scheduling
from tests.unit.supervision.world import World, spec


def computing(share):
    """It never sleeps, and gets this share of a core. The kernel has not added up its waits."""
    return lambda at: Activity(Scheduling(at, True, 0, ran_s=share * at, waited_s=0.0))


def napping(waiting_share):
    return lambda at: Activity(Scheduling(at, True, int(100 * at), ran_s=0.0, waited_s=waiting_share * at))


def stopped(at):
    return Activity(Scheduling(at, False, 0, ran_s=0.0, waited_s=500.0))


def importing(until_s, module_s=0.1):
    return lambda at: Activity(imports=int(min(at, until_s) / module_s))


def seconds_until_kill(world, activity):
    began_at = world.now
    world.activity = lambda: activity(world.now - began_at)
    world.log.clear()
    world.run_for(1_000, until=lambda: "a kill" in world.log)
    return world.now - began_at


def silent_child():
    world = World([spec("a")]).begin()
    world.frozen.add("a")
    return world


@pytest.mark.parametrize(
    ("activity", "seconds"),
    [
        pytest.param(stopped, 2.5, id="stopped"),
        pytest.param(computing(0.95), 2.5, id="spins on an idle machine"),
        pytest.param(napping(0.0), 2.5, id="polls on an idle machine"),
        pytest.param(lambda at: Activity(), 2.5, id="the system tells nothing"),
        pytest.param(lambda at: computing(0.0)(0.0), 2.5, id="the clock has not moved"),
        pytest.param(computing(0.2), 9.5, id="a fifth of a core"),
        pytest.param(napping(0.8), 9.5, id="waits between naps"),
        pytest.param(computing(0.0), 2.5 + MAX_EXCUSED_S, id="one endless wait"),
        pytest.param(importing(30.0, module_s=1.5), 32.0, id="an import that hangs after 30 s"),
        pytest.param(importing(1_000.0), 2.5 + MAX_EXCUSED_S, id="endless imports"),
    ],
)
def test_only_its_own_time_counts_against_a_silent_child(activity, seconds):
    assert seconds_until_kill(silent_child(), activity) == seconds


@pytest.mark.parametrize(
    ("activity", "seconds"),
    [(stopped, 10.0), (computing(0.2), 49.0), (importing(30.0), 40.0), (computing(0.0), 10.0 + MAX_EXCUSED_S)],
)
def test_only_its_own_time_counts_against_each_start(activity, seconds):
    world = World([spec("a", start_s=10.0)])
    world.slow.add("a")
    world.begin()
    assert [seconds_until_kill(world, activity) for _ in range(2)] == [seconds, seconds]


def test_verdict_at_the_bound_names_the_load():
    world = silent_child()
    seconds_until_kill(world, computing(0.0))
    (reason,) = (report.reason for report in world.reports if report.context == "child.hung")
    assert reason == "hung: 4 pings unanswered, after 60 s of waiting for a processor or importing code"


def test_excuses_end_with_an_answer():
    world = silent_child()
    world.activity = lambda: computing(0.0)(world.now)
    world.run_for(50)
    world.frozen.clear()
    world.run_for(0.5)
    world.frozen.add("a")
    assert seconds_until_kill(world, stopped) == 2.5


def test_wait_that_began_earlier_excuses_only_the_present_interval():
    assert Scheduling(1.0, True, 1, 0.0, waited_s=9.0).waiting_share(Scheduling(0.0, True, 0, 0.0, 0.0)) == 1.0


def test_nobody_looks_at_a_child_that_answers():
    world = World([spec("a")]).begin()
    world.activity = lambda: pytest.fail("the supervisor has looked")
    world.run_for(10)


def test_child_waits_for_its_code_without_blame():
    world = World([spec("a")])
    world.is_importing = True
    world.begin().run_for(100)
    assert (world.state("a"), world.said("a")) == ("waiting", [])
    world.is_importing = False
    world.feed(CodeLoaded())
    assert world.said("a") == ["child.started"]


def test_supervisor_looks_only_at_the_processes_that_it_pings():
    world = World([spec("a")])
    world.unborn.add("a")
    world.begin()
    assert world.core.awaited_pids() == set()

    world = silent_child()
    world.stubborn.add("a")
    world.run_for(0.5)
    assert world.core.awaited_pids() == {world.status("a").pid}
    world.feed(StopRequested())
    assert world.core.awaited_pids() == set()
