"""The machine sleeps for an hour, and the supervisor's clock jumps."""

from majula.supervision.events import StopRequested, TimerFired
from tests.unit.supervision.world import World, spec


def sleep(world):
    world.now += 3_600
    world.feed(TimerFired())


def test_child_that_starts_gets_its_time_again_and_no_more():
    world = World([spec("a", start_s=10.0)])
    world.slow.add("a")
    sleep(world.begin())
    world.run_for(9.9)
    assert "a kill" not in world.log
    world.run_for(0.2)
    assert "a kill" in world.log


def test_child_that_stops_gets_its_time_again_and_no_more():
    world = World([spec("a", shutdown_s=5.0)]).begin()
    world.stubborn.add("a")
    world.feed(StopRequested())
    sleep(world)
    world.run_for(4.9)
    assert "a kill" not in world.log
    world.run_for(0.2)
    assert "a kill" in world.log


def test_child_is_not_silent_for_the_time_of_the_sleep():
    world = World([spec("a")]).begin()
    (child,) = world.core.status(1, 1, world.now + 3_600).children
    assert (child.state, child.silent_s) == ("running", 0)


def test_quarantine_ends_during_the_sleep():
    world = World([spec("a")])
    world.broken.add("a")
    world.begin().run_for(5.0)
    assert world.state("a") == "quarantined"
    world.broken.clear()
    sleep(world)
    assert world.state("a") == "running"


def test_child_that_was_killed_before_the_sleep_is_not_killed_again():
    world = World([spec("a", start_s=1.0)])
    world.slow.add("a")
    world.unkillable.add("a")
    world.begin().run_for(1.0)
    sleep(world)
    world.run_for(10.0)
    assert world.log == ["a start", "a kill"]
