"""Children that share a process, and the pings of a compact node."""

import pytest

from majula.supervision import PingSettings
from majula.supervision.events import ChildExited

from .world import World, spec


def test_child_that_keeps_ending_its_host_is_quarantined_and_a_vital_neighbour_lives_on():
    world = World((spec("gateway:1", vital=True), spec("transfer"))).begin()
    for _ in range(20):
        world.feed(ChildExited("gateway:1", world.living.pop("gateway:1"), "its host data ended", is_bystander=True))
        assert world.state("gateway:1") == "running"
        world.die("transfer", "ValueError")
        if world.state("transfer") == "quarantined":
            break
        world.run_for(30, until=lambda: "transfer" in world.living)
    assert (world.state("transfer"), world.escalations) == ("quarantined", [])


def sharing(isolation="host:optional"):
    return World((spec("tunnel", isolation=isolation), spec("link:a", isolation=isolation))).begin()


@pytest.mark.parametrize(
    ("isolation", "pause_s", "then"),
    [("host:optional", 1, "process"), ("host:optional", 290, "process"), ("host:optional", 310, ""), ("host:data", 1, "")],
)
def test_child_that_ends_an_optional_host_three_times_in_ten_minutes_leaves_it_alone(isolation, pause_s, then):
    world = sharing(isolation)
    for _ in range(3):
        assert set(world.isolations.values()) == {isolation}
        world.feed(ChildExited("link:a", world.living.pop("link:a"), "its host ended", is_bystander=True))
        world.die("tunnel", "ValueError")
        world.run_for(pause_s)
    assert world.isolations == {"tunnel": then or isolation, "link:a": isolation}


def test_child_that_keeps_killing_an_optional_host_unnamed_is_the_only_one_in_quarantine():
    world = sharing()
    for _ in range(1_500):
        if "tunnel" in world.living:
            if world.isolations["tunnel"] == world.isolations["link:a"] == "host:optional":
                world.die("link:a")
            world.die("tunnel")
        world.run_for(0.5)
    assert (world.state("tunnel"), world.state("link:a")) == ("quarantined", "running")
    assert world.said("link:a").count("child.died") == 3


def test_child_that_was_killed_as_hung_is_no_bystander():
    world = World((spec("transfer"),)).begin()
    world.frozen.add("transfer")
    for _ in range(20):
        incarnation = world.living.pop("transfer")  # so the world does not report its end
        hangs = world.said("transfer").count("child.hung")
        world.run_for(30, until=lambda hangs=hangs: world.said("transfer").count("child.hung") > hangs)
        world.feed(ChildExited("transfer", incarnation, "its host data ended", is_bystander=True))
        if world.state("transfer") == "quarantined":
            break
        world.run_for(30, until=lambda: "transfer" in world.living)
    assert world.state("transfer") == "quarantined"


@pytest.mark.parametrize(("now", "next_at"), [(6.999, 8.0), (7.0, 8.0), (7.4, 8.0), (7.99, 9.0), (67.6, 69.0)])
def test_aligned_pings_fall_on_whole_intervals_and_leave_at_least_half_of_one(now, next_at):
    assert PingSettings(interval_s=1.0, is_aligned=True).next_at(now) == next_at


def test_bystander_is_reported_to_restart_at_once():
    world = World((spec("transfer"),)).begin()
    world.feed(ChildExited("transfer", world.living.pop("transfer"), "its host data ended", is_bystander=True))
    assert [(report.context, report.reason, report.in_s) for report in world.reports[1:3]] == [
        ("child.died", "its host data ended", -1.0),
        ("child.restarting", "its host data ended", 0.0),
    ]
