"""A role that stops and starts for a changed setting is no finding, until that fails."""

import msgspec
import pytest

from majula.messages.supervision import Children, Death, Report, RoleEntry
from majula.runner.readiness import Readiness
from majula.supervision import SupervisorSettings
from majula.supervision.core import SupervisorCore
from majula.supervision.events import ChildExited, ChildReady, Event, SettingsReceived, SupervisorStarted, TimerFired
from majula.telemetry.health import node_findings
from majula.telemetry.roles import role_line
from tests.clocks import Progress

from .world import World, spec

ROOT = "supervisor:root"


def test_restart_for_a_setting_is_a_finding_only_when_the_start_fails() -> None:
    core = SupervisorCore(role=ROOT, settings=SupervisorSettings(children=(spec("link:a"),), varying=("link",)))

    def after(event: Event) -> tuple[str, int, int, list[str]]:
        core.handle(event, 0.0)
        line = role_line(core.status(0, 1, 0.0).children[0], supervisor=ROOT, names={}, is_fresh=True)
        return line.state, line.restarts, line.planned_restarts, [finding.code for finding in node_findings("serving", [line])]

    after(SupervisorStarted())
    after(ChildReady("link:a", 1, 7))
    assert after(SettingsReceived(ROOT, msgspec.msgpack.encode(Children((spec("link:a", version="2"),))))) == (
        "stopping",
        0,
        0,
        [],
    )
    assert after(ChildExited("link:a", 1, "stopped", normal=True)) == ("starting", 1, 1, [])
    assert after(ChildExited("link:a", 2, "ValueError")) == ("starting", 2, 1, ["role_down"])


def test_node_recovers_only_when_the_start_fails() -> None:
    readiness = Readiness(["a"])
    readiness.on_registry({"a": RoleEntry(address="x", incarnation=1, pid=7)})
    readiness.set_roles(["a", "added"])
    readiness.on_report(Report(ROOT, "child.stopped", "a", 7, 1))
    readiness.on_registry({})
    assert readiness.lacks_only_changing()
    readiness.on_report(Report(ROOT, "child.start_failed", "a", 8, 2))
    assert not readiness.lacks_only_changing()


def with_added_link() -> SupervisorCore:
    core = SupervisorCore(role=ROOT, settings=SupervisorSettings(children=(spec("router"),), varying=("link",)))
    added = SettingsReceived(ROOT, msgspec.msgpack.encode(Children((spec("link:a"),))))
    for event in (SupervisorStarted(), ChildReady("router", 1, 7), added):
        core.handle(event, 0.0)
    return core


def test_role_that_hangs_is_a_finding_even_if_its_process_outlasts_the_kill() -> None:
    core = with_added_link()
    progress = Progress()
    while (now := core.next_deadline()) < 60.0:
        core.handle(TimerFired(), progress.check(now))
    line = role_line(core.status(0, 1, now).children[-1], supervisor=ROOT, names={}, is_fresh=True)
    assert [finding.code for finding in node_findings("serving", [line])] == ["role_down"]


def test_added_role_is_changing_until_it_is_ready() -> None:
    core = with_added_link()
    link = core.status(0, 1, 0.0).children[-1]
    assert link.is_changing
    core.handle(ChildReady(link.role, link.incarnation, 8), 0.0)
    assert not core.status(0, 1, 0.0).children[-1].is_changing


def test_change_excuses_no_role_that_was_up_since_or_whose_tree_has_ended() -> None:
    readiness = Readiness([])
    readiness.set_roles(["a"])
    readiness.on_registry({"a": RoleEntry(address="x", incarnation=1, pid=7)})
    readiness.on_registry({})
    assert not readiness.lacks_only_changing()
    readiness.set_roles(["b"])
    readiness.tree_ended()
    assert not readiness.lacks_only_changing()


def change_version(world, version):
    world.feed(SettingsReceived(ROOT, msgspec.msgpack.encode(Children((spec("link:a", version=version),)))))


def with_link(**fields):
    return World((spec("router"), spec("link:a")), varying=("link",), **fields).begin()


@pytest.mark.parametrize(
    ("is_stubborn", "stop"),
    [(False, Death(6.0, "a setting changed", 1)), (True, Death(1.0, "a setting changed; killed: did not stop within 5 s", 1))],
)
def test_stop_for_a_setting_is_listed_with_its_cause_and_is_no_death(is_stubborn, stop):
    world = with_link()
    if is_stubborn:
        world.stubborn.add("link:a")
    change_version(world, "2")
    world.run_for(6.0)
    link = world.status("link:a")
    assert (link.state, link.planned_stops, link.deaths) == ("running", (stop,), ())


def test_failed_start_after_a_change_is_a_death_and_no_planned_stop():
    world = with_link()
    world.slow.add("link:a")
    change_version(world, "2")
    world.die("link:a", "ValueError")
    link = world.status("link:a")
    assert link.planned_stops == (Death(0.0, "a setting changed", 1),)
    assert link.deaths == (Death(0.0, "ValueError", 2),)


def test_stop_for_the_death_of_a_sibling_is_not_planned():
    world = with_link(strategy="one_for_all")
    world.die("router")
    link = world.status("link:a")
    assert (link.restarts, link.planned_restarts, link.planned_stops) == (1, 0, ())


def test_removed_role_is_changing_while_it_stops():
    world = with_link()
    world.stubborn.add("link:a")
    world.feed(SettingsReceived(ROOT, msgspec.msgpack.encode(Children(()))))
    link = world.status("link:a")
    assert (link.state, link.is_changing) == ("stopping", True)


def test_role_that_had_to_be_killed_is_changing_again_once_its_process_has_ended():
    world = with_link()
    world.stubborn.add("link:a")
    world.unkillable.add("link:a")
    world.is_importing = True
    change_version(world, "2")
    world.run_for(5.0)
    assert not world.status("link:a").is_changing
    world.die("link:a")
    link = world.status("link:a")
    assert (link.state, link.is_changing) == ("waiting", True)
