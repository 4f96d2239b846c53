"""A role that stops and starts for a changed setting is no finding, until that fails."""

import msgspec

from majula.messages.supervision import Children, Report, RoleEntry
from majula.runner.readiness import Readiness
from majula.supervision import SupervisorSettings
from majula.supervision.core import SupervisorCore
from majula.supervision.events import ChildExited, ChildReady, Event, SettingsReceived, SupervisorStarted, TimerFired
from majula.telemetry.health import node_findings
from majula.telemetry.roles import role_line

from .world import spec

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
    while (now := core.next_deadline()) < 60.0:
        core.handle(TimerFired(), now)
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
