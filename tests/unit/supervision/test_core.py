"""What a supervisor does when its children live and die."""

from __future__ import annotations

from math import inf

import pytest

from majula.findings import Finding
from majula.messages.supervision import Death, Escalate, Report, RoleEntry, Roles, RoleSubtree, Strategy
from majula.supervision.budget import BudgetLimits
from majula.supervision.drain import DrainStage
from majula.supervision.events import (
    AllDrained,
    AllStopped,
    ChildAnswered,
    ChildCreated,
    ChildDrained,
    ChildEscalated,
    ChildExited,
    ChildReady,
    DrainChild,
    DrainRequested,
    PingChild,
    RolesReceived,
    SendRoles,
    StopRequested,
    SubtreeReceived,
    TimerFired,
)

from .world import World, spec

ROOT = "supervisor:root"
THREE = (spec("one"), spec("two"), spec("three"))


# --- start and stop


def test_children_start_in_the_order_given() -> None:
    world = World(THREE).begin()
    assert world.log == ["one start", "two start", "three start"]


def test_child_waits_until_the_one_before_it_is_ready() -> None:
    world = World(THREE)
    world.slow.add("one")
    world.begin()
    assert world.log == ["one start"]
    world.ready("one")
    assert world.log == ["one start", "two start", "three start"]


def test_child_behind_one_that_cannot_be_started_starts_when_that_is_given_up() -> None:
    world = World(THREE)
    world.broken.add("one")
    world.begin()
    world.run_for(5.0)
    assert (world.state("one"), world.state("two")) == ("quarantined", "running")


def test_children_stop_in_reverse_order() -> None:
    world = World(THREE).begin()
    world.log.clear()
    world.feed(StopRequested())
    assert world.log == ["three stop", "two stop", "one stop"]
    assert world.is_stopped


def test_child_that_does_not_stop_in_time_is_killed_then_the_next_one_stops() -> None:
    world = World((spec("one"), spec("two", shutdown_s=3.0))).begin()
    world.stubborn.add("two")
    world.log.clear()
    world.feed(StopRequested())
    assert world.log == ["two stop"]
    world.run_for(3.0)
    assert world.log == ["two stop", "two kill", "one stop"]
    assert world.is_stopped


def test_child_without_shutdown_time_is_killed_at_once() -> None:
    world = World((spec("one", shutdown_s=0.0),)).begin()
    world.log.clear()
    world.feed(StopRequested())
    assert world.log == ["one kill"]


def test_supervisor_that_has_stopped_waits_for_nothing() -> None:
    world = World(THREE).begin()
    world.feed(StopRequested())
    assert world.core.next_deadline() == inf


def test_supervisor_without_children_stops_at_once() -> None:
    world = World(()).begin()
    world.feed(StopRequested())
    assert world.is_stopped


def test_child_that_dies_during_the_stop_is_not_started_again() -> None:
    world = World(THREE).begin()
    world.stubborn.add("three")
    world.feed(StopRequested())
    world.log.clear()
    world.die("one")
    world.run_for(10.0)
    assert "one start" not in world.log
    assert world.is_stopped


def test_child_that_is_not_ready_in_time_counts_as_hung() -> None:
    world = World((spec("one", start_s=2.0),))
    world.slow.add("one")
    world.begin()
    world.run_for(2.0)
    assert "child.hung" in world.said("one")
    assert world.reports[-1].reason == "hung: not ready within 2 s"


def test_child_waits_for_all_children_before_it_and_not_only_for_its_neighbour():
    # An exit with status 0 ends "two" for good, so "two" alone would not hold back "three".
    world = World((spec("one"), spec("two", restart="transient"), spec("three")), strategy="rest_for_one").begin()
    world.die("two", normal=True)
    world.slow.add("one")
    world.die("one")
    assert world.state("three") == "waiting"
    world.ready("one")
    assert world.state("three") == "running"


def test_child_that_ends_for_good_during_its_start_lets_the_next_one_start():
    world = World((spec("one", restart="temporary"), spec("two")))
    world.slow.add("one")
    world.begin().die("one")
    assert (world.state("one"), world.state("two")) == ("stopped", "running")


def test_child_without_an_address_gets_no_message_and_is_stopped_by_a_kill():
    world = World((spec("one"),), is_root=False)
    world.unborn.add("one")
    world.begin().run_for(5.0)
    assert not [effect for effect in world.effects if isinstance(effect, PingChild)]
    registry = Roles(1, {})
    assert world.feed(RolesReceived(registry)) == [SendRoles(registry, to=())]
    world.feed(StopRequested())
    assert world.log == ["one start", "one kill"]


@pytest.mark.parametrize(("shutdown_s", "log"), [(0.0, ["one kill"]), (3.0, ["one stop", "one kill"])])
def test_process_that_outlasts_its_kill_is_killed_once_and_waited_for(shutdown_s, log):
    world = World((spec("one", shutdown_s=shutdown_s),)).begin()
    world.stubborn.add("one")
    world.unkillable.add("one")
    world.log.clear()
    world.feed(StopRequested())
    world.run_for(60.0)
    assert (world.log, world.is_stopped) == (log, False)
    world.die("one")
    assert world.is_stopped


def test_child_that_a_stop_kills_during_its_start_is_not_killed_again_for_that_start():
    world = World((spec("one", shutdown_s=0.0),))
    world.slow.add("one")
    world.unkillable.add("one")
    world.begin().feed(StopRequested())
    world.run_for(60.0)
    assert world.log == ["one start", "one kill"]


def test_child_that_gets_ready_after_it_was_told_to_stop_is_not_listed():
    world = World((spec("one"),))
    world.slow.add("one")
    world.stubborn.add("one")
    world.begin().feed(StopRequested())
    world.ready("one")
    assert (world.log, world.roles.entries) == (["one start", "one stop"], {})


def test_kill_of_a_child_that_does_not_stop_is_reported_as_the_reason_of_its_end():
    world = World((spec("one", shutdown_s=3.0),)).begin()
    world.stubborn.add("one")
    world.feed(StopRequested())
    world.run_for(3.0)
    assert world.reports[1:] == [
        Report(ROOT, "child.killed", "one", 1001, 1, "killed: did not stop within 3 s"),
        Report(ROOT, "child.stopped", "one", 1001, 1, "killed: did not stop within 3 s"),
    ]


def test_stop_leaves_every_child_stopped_and_cancels_restarts():
    world = World(THREE).begin()
    crash_loop(world, "two")
    world.feed(StopRequested())
    assert {world.state(role) for role in ("one", "two", "three")} == {"stopped"}
    assert world.core.next_deadline() == inf


def test_end_of_a_stop_is_announced_once():
    world = World(THREE).begin()
    for event in (StopRequested(), TimerFired(), StopRequested()):
        world.feed(event)
    assert world.effects.count(AllStopped()) == 1


def test_supervisor_that_is_stopped_before_its_start_starts_no_child():
    world = World(THREE)
    world.feed(StopRequested())
    world.begin()
    assert (world.is_stopped, world.log) == (True, [])


# --- strategies


@pytest.mark.parametrize(
    ("strategy", "log"),
    [
        ("one_for_one", ["two died", "two start"]),
        ("rest_for_one", ["two died", "three stop", "two start", "three start"]),
        ("one_for_all", ["two died", "three stop", "one stop", "one start", "two start", "three start"]),
    ],
)
def test_strategy_decides_who_is_restarted(strategy: Strategy, log: list[str]) -> None:
    world = World(THREE, strategy=strategy).begin()
    world.log.clear()
    world.die("two")
    assert world.log == log


def test_rest_for_one_does_not_start_what_stands_behind_a_child_in_quarantine() -> None:
    world = World(THREE, strategy="rest_for_one").begin()
    world.broken.add("two")
    world.die("two")
    world.run_for(5.0)
    assert (world.state("one"), world.state("two"), world.state("three")) == ("running", "quarantined", "waiting")


def test_sibling_that_was_taken_down_spends_no_budget() -> None:
    world = World(THREE, strategy="one_for_all").begin()
    for _ in range(3):
        world.die("one")
        world.run_for(1.0)
        world.die("two")
        world.run_for(1.0)
    assert {world.state(role) for role in ("one", "two", "three")} == {"running"}


def test_temporary_child_is_never_started_again() -> None:
    world = World((spec("one", restart="temporary"),)).begin()
    world.die("one")
    world.run_for(100.0)
    assert world.state("one") == "stopped"


def test_transient_child_that_ended_normally_is_not_started_again() -> None:
    world = World((spec("one", restart="transient"),)).begin()
    world.die("one", "exit status 0", normal=True)
    assert world.state("one") == "stopped"


def test_transient_child_that_crashed_is_started_again() -> None:
    world = World((spec("one", restart="transient"),)).begin()
    world.die("one")
    assert world.state("one") == "running"


def test_permanent_child_that_ended_normally_is_started_again() -> None:
    world = World((spec("one"),)).begin()
    world.die("one", "exit status 0", normal=True)
    assert world.state("one") == "running"


def test_temporary_child_that_was_taken_down_is_not_started_again():
    world = World((spec("one"), spec("two", restart="temporary")), strategy="one_for_all").begin()
    world.die("one")
    assert (world.state("one"), world.state("two")) == ("running", "stopped")


def test_siblings_stop_in_reverse_order_also_after_two_deaths():
    world = World((*THREE, spec("four")), strategy="rest_for_one").begin()
    world.stubborn.add("four")
    world.log.clear()
    world.die("three")
    world.die("one")
    assert world.log == ["three died", "four stop", "one died"]
    world.die("four")
    assert world.log[4:] == ["two stop", "one start", "two start", "three start", "four start"]


# --- budget


def crash_loop(world: World, role: str) -> None:
    world.broken.add(role)
    world.die(role, "ValueError: bad")
    world.run_for(5.0)


def test_restarts_follow_the_back_off() -> None:
    world = World(THREE).begin()
    at = world.now
    crash_loop(world, "two")
    assert [round(moment - at, 3) for moment in world.created_at["two"][1:]] == [0.0, 0.0, 0.1, 0.3, 0.7]


def test_child_that_spends_its_budget_is_quarantined_and_others_go_on() -> None:
    world = World(THREE).begin()
    crash_loop(world, "two")
    assert (world.state("one"), world.state("two"), world.state("three")) == ("running", "quarantined", "running")


def test_quarantine_ends_when_the_try_after_sixty_seconds_lives() -> None:
    world = World(THREE).begin()
    crash_loop(world, "two")
    world.broken.clear()
    world.run_for(60.0)
    assert world.state("two") == "running"


def test_failed_try_from_quarantine_costs_one_start_a_minute() -> None:
    world = World(THREE).begin()
    crash_loop(world, "two")
    before = len(world.created_at["two"])
    world.run_for(600.0)
    assert len(world.created_at["two"]) - before == 10


def test_vital_child_that_spends_its_budget_escalates() -> None:
    world = World((spec("one"), spec("two", vital=True))).begin()
    crash_loop(world, "two")
    assert world.escalations == [Escalate(offender="two", reason="OSError: no luck")]


def test_nothing_is_restarted_after_an_escalation() -> None:
    world = World((spec("one"), spec("two", vital=True))).begin()
    crash_loop(world, "two")
    world.log.clear()
    world.die("one")
    world.run_for(100.0)
    assert world.log == ["one died"]


def test_last_member_of_a_vital_group_escalates() -> None:
    world = World((spec("one", vital_group="g"), spec("two", vital_group="g"))).begin()
    crash_loop(world, "one")
    assert (world.state("one"), world.escalations) == ("quarantined", [])
    crash_loop(world, "two")
    assert [escalate.offender for escalate in world.escalations] == ["two"]


def test_child_supervisor_that_gives_up_makes_its_vital_parent_give_up() -> None:
    world = World((spec("supervisor:data", vital=True),)).begin()
    world.feed(ChildEscalated("supervisor:data", Escalate("gateway:1", "OSError: no")))
    assert world.escalations == [Escalate("gateway:1", "OSError: no")]


def test_child_supervisor_that_gives_up_and_is_not_vital_is_quarantined_at_once() -> None:
    world = World((spec("supervisor:groups"),)).begin()
    world.feed(ChildEscalated("supervisor:groups", Escalate("raft_storage", "OSError: no")))
    assert (world.state("supervisor:groups"), world.log[-1]) == ("quarantined", "supervisor:groups kill")


def test_every_death_is_in_the_status_with_its_reason() -> None:
    world = World((spec("one"),)).begin()
    world.die("one", "ValueError: bad topic")
    world.run_for(2.0)
    (child,) = world.core.status(0, 1, world.now).children
    assert [(death.reason, death.incarnation, death.ago_s) for death in child.deaths] == [("ValueError: bad topic", 1, 2.0)]
    assert child.restarts == 1


def test_status_keeps_the_last_eight_deaths_only() -> None:
    world = World((spec("one"),), budget=BudgetLimits(deaths=100)).begin()
    for _ in range(20):
        world.die("one")
        world.run_for(10.0)
    assert len(world.core.status(0, 1, world.now).children[0].deaths) == 8


def test_each_restart_and_the_quarantine_are_reported_with_their_delay():
    world = World((spec("one"),)).begin()
    crash_loop(world, "one")
    assert [(report.context, report.in_s) for report in world.reports if report.in_s >= 0] == [
        *(("child.restarting", delay_s) for delay_s in (0.0, 0.0, 0.1, 0.2, 0.4)),
        ("child.quarantined", 60.0),
    ]


def test_escalation_is_reported_and_leaves_no_restart_planned():
    world = World((spec("one"), spec("two", vital=True))).begin()
    crash_loop(world, "one")
    assert world.status("one").retry_in_s > 0
    crash_loop(world, "two")
    assert world.reports[-1] == Report(ROOT, "child.escalated", "two", 0, 0, "OSError: no luck")
    assert (world.status("one").retry_in_s, world.state("two")) == (-1, "stopped")


def test_children_outside_a_vital_group_do_not_stand_in_for_its_last_member():
    world = World((spec("one", vital_group="g"), spec("two", vital_group="h"), spec("three"))).begin()
    crash_loop(world, "one")
    assert [escalate.offender for escalate in world.escalations] == ["one"]


def test_child_supervisor_in_quarantine_is_gone_before_its_process_has_ended():
    world = World((spec("supervisor:groups"),)).begin()
    world.unkillable.add("supervisor:groups")
    world.feed(ChildEscalated("supervisor:groups", Escalate("raft_storage", "OSError: no")))
    child = world.status("supervisor:groups")
    assert (child.address, child.pid, world.roles.entries) == ("", 0, {})
    assert child.deaths == (Death(0.0, "gave up: raft_storage: OSError: no", 1),)


def test_child_supervisor_that_returns_from_quarantine_dies_for_its_own_reason():
    world = World((spec("supervisor:groups"),)).begin()
    world.feed(ChildEscalated("supervisor:groups", Escalate("raft_storage", "OSError: no")))
    world.run_for(60.0)
    world.die("supervisor:groups", "ValueError")
    assert world.status("supervisor:groups").deaths[0].reason == "ValueError"


def test_escalation_during_a_drain_is_ignored():
    world = World((spec("supervisor:data", vital=True),)).begin()
    world.busy.add("supervisor:data")
    world.feed(DrainRequested(deadline_s=10.0))
    assert world.feed(ChildEscalated("supervisor:data", Escalate("gateway:1", "OSError: no"))) == []


# --- hung children


def test_frozen_child_is_found_within_three_seconds_and_restarted() -> None:
    world = World(THREE).begin()
    world.run_for(10.2)
    frozen_at = world.now
    world.frozen.add("two")
    world.run_for(10.0, until=lambda: "two kill" in world.log)
    assert 1.5 <= world.now - frozen_at <= 3.0
    assert world.state("two") == "running"
    assert next(r.reason for r in world.reports if r.context == "child.died") == "hung: 4 pings unanswered"


def test_child_that_is_frozen_while_it_starts_is_found_as_fast() -> None:
    world = World((spec("one", start_s=60.0),))
    world.slow.add("one")
    world.frozen.add("one")
    world.begin()
    world.run_for(3.0)
    assert "child.hung" in world.said("one")


@pytest.mark.parametrize("since_start", [True, False])
def test_child_is_hung_after_four_unanswered_pings_and_not_before(since_start: bool) -> None:
    world = World((spec("one"),))
    if since_start:
        world.frozen.add("one")
    world.begin()
    if not since_start:
        world.run_for(10.0)
        world.frozen.add("one")
    frozen_at = world.now
    world.run_for(10.0, until=lambda: "child.hung" in world.said("one"))
    # A ping each half second, from the first tick on; the verdict comes with the one that would be the fifth.
    assert world.now - frozen_at == pytest.approx(5 * 0.5)


def test_child_that_answers_is_never_killed() -> None:
    world = World(THREE).begin()
    world.run_for(1_000.0)
    assert not [entry for entry in world.log if "kill" in entry]


def test_supervisor_that_was_itself_frozen_kills_nobody() -> None:
    world = World(THREE).begin()
    world.run_for(1.0)
    world.now += 600.0
    world.feed(TimerFired())
    world.run_for(10.0)
    assert not [entry for entry in world.log if "kill" in entry]


def test_pings_are_numbered_and_end_when_the_child_is_told_to_stop():
    world = World((spec("one"), spec("two")), strategy="one_for_all").begin()
    world.stubborn.add("two")
    world.run_for(1.0)
    world.die("one")
    world.run_for(4.0)
    pings = [effect for effect in world.effects if isinstance(effect, PingChild) and effect.role == "two"]
    assert [ping.sequence for ping in pings] == [1, 2]


@pytest.mark.parametrize("sign_of_life", ["answer", "ready", "restart"])
def test_count_of_unanswered_pings_begins_again_after_a_sign_of_life(sign_of_life):
    world = World((spec("one"),))
    world.slow.add("one")
    world.frozen.add("one")
    world.begin().run_for(2.0)
    if sign_of_life == "answer":
        world.feed(ChildAnswered("one", {}, {}))
    elif sign_of_life == "ready":
        world.ready("one")
    else:
        world.die("one")
    world.run_for(2.4)
    assert "one kill" not in world.log
    world.run_for(0.2)
    assert "one kill" in world.log


# --- status


FINDING = Finding("slow", "the role is slow", "warning")


def test_status_shows_the_last_answer_of_a_child_and_its_age():
    world = World((spec("one"),)).begin()
    world.frozen.add("one")
    world.run_for(1.0)
    assert world.status("one").silent_s == 1.0
    world.feed(ChildAnswered("one", {"clients": 3}, {"a9": 70}, (FINDING,)))
    world.run_for(0.5)
    child = world.status("one")
    assert (child.statistics, child.queues, child.findings) == ({"clients": 3}, {"a9": 70}, (FINDING,))
    assert (child.up_s, child.silent_s) == (1.5, 0.5)


def test_status_shows_nothing_of_a_process_that_has_ended():
    world = World((spec("one", restart="temporary"),)).begin()
    world.feed(ChildAnswered("one", {"clients": 3}, {"a9": 70}, (FINDING,)))
    world.die("one")
    child = world.status("one")
    assert (child.address, child.pid, child.statistics, child.queues, child.findings) == ("", 0, {}, {}, ())


def test_status_shows_the_time_until_a_restart_only_if_one_is_planned():
    world = World((spec("one"), spec("two")), budget=BudgetLimits(immediate=0, first_delay_s=1.0))
    world.slow.add("one")
    world.begin()
    assert [(world.state(role), world.status(role).retry_in_s) for role in ("one", "two")] == [("starting", -1), ("waiting", -1)]
    world.die("one")
    world.run_for(0.25)
    assert world.status("one").retry_in_s == 0.75
    world.now += 1.0  # The timer is late.
    assert world.status("one").retry_in_s == 0


@pytest.mark.parametrize(("reported", "shown"), [(77, 77), (0, 1)])
def test_pid_that_a_ready_child_reports_replaces_that_of_its_creation(reported, shown):
    world = World((spec("one"),))
    world.slow.add("one")
    world.begin().feed(ChildReady("one", 1, pid=reported))
    assert world.status("one").pid == world.roles.entries["one"].pid == shown


# --- registry


def test_registry_lists_children_that_are_ready() -> None:
    world = World(THREE)
    world.slow.add("three")
    world.begin()
    assert set(world.roles.entries) == {"one", "two"}


def test_registry_drops_a_dead_child_and_lists_its_next_life() -> None:
    world = World((spec("one"),)).begin()
    version = world.roles.version
    world.slow.add("one")
    world.die("one")
    assert (world.roles.entries, world.roles.version) == ({}, version + 1)
    world.ready("one")
    assert world.roles.entries["one"].incarnation == 2


def test_root_lists_what_a_child_supervisor_has_below_it() -> None:
    world = World((spec("supervisor:control"),)).begin()
    router = RoleEntry("a9", 1, 9)
    world.feed(SubtreeReceived("supervisor:control", RoleSubtree({"router": router}, {"router": 1})))
    assert world.roles.entries["router"] == router
    world.die("supervisor:control")
    assert "router" not in world.roles.entries


def test_supervisor_below_the_root_sends_its_subtree_to_its_parent() -> None:
    world = World((spec("one"),), is_root=False).begin()
    assert set(world.subtrees[-1].entries) == {"one"}


def test_registry_of_an_older_version_is_ignored() -> None:
    world = World((spec("one"),), is_root=False).begin()
    world.feed(RolesReceived(Roles(5, {})))
    world.feed(RolesReceived(Roles(4, {"router": RoleEntry("a1", 1, 1)})))
    assert world.roles.version == 5


def test_end_of_a_former_life_is_ignored() -> None:
    world = World((spec("one"),)).begin()
    former = world.living["one"]
    world.die("one")
    world.feed(ChildExited(role="one", incarnation=former, reason="late"))
    assert world.state("one") == "running"
    assert world.said("one").count("child.died") == 1


def test_ready_of_a_former_life_is_ignored() -> None:
    world = World((spec("one"),)).begin()
    world.slow.add("one")
    world.die("one")
    world.feed(ChildReady(role="one", incarnation=1, pid=5))
    assert world.state("one") == "starting"


def test_new_supervisor_replaces_the_subtree_of_its_predecessor_before_any_child_is_ready():
    world = World((spec("one"),), is_root=False)
    world.slow.add("one")
    world.begin()
    assert [subtree.entries for subtree in world.subtrees] == [{}]


def test_child_gets_the_registry_while_it_starts():
    world = World((spec("one"), spec("two")))
    world.slow.add("two")
    world.begin()
    assert set(world.roles.entries) == {"one"}
    assert world.effects[-1] == SendRoles(world.roles, to=("two",))


def test_subtree_that_is_reported_again_is_not_published_again():
    world = World((spec("supervisor:control"),)).begin()
    report = SubtreeReceived("supervisor:control", RoleSubtree({"router": RoleEntry("a9", 1, 9)}, {}))
    assert world.feed(report) == [SendRoles(world.roles, to=("supervisor:control",), to_watcher=True)]
    assert world.feed(report) == []


# --- late events


@pytest.mark.parametrize("role", ["ended", "unknown"])
@pytest.mark.parametrize(
    ("kind", "fields"),
    [
        (ChildCreated, (1, "a7", 7)),
        (ChildReady, (1, 7)),
        (ChildAnswered, ({"clients": 3}, {})),
        (ChildDrained, ()),
        (ChildEscalated, (Escalate("router", "OSError"),)),
        (SubtreeReceived, (RoleSubtree({"router": RoleEntry("a9", 1, 9)}, {}),)),
        (ChildExited, (1, "late")),
    ],
)
def test_event_of_a_child_that_has_ended_or_is_unknown_changes_nothing(role, kind, fields):
    world = World((spec("ended", restart="temporary"),)).begin()
    world.die("ended")
    before = world.status("ended")
    assert world.feed(kind(role, *fields)) == []
    assert world.status("ended") == before


def test_creation_of_a_former_life_is_ignored():
    world = World((spec("one"),)).begin()
    world.die("one")
    world.feed(ChildCreated("one", incarnation=1, address="a1", pid=5))
    assert world.status("one").address == "a2"


# --- drain


def test_drain_is_over_when_every_child_said_so() -> None:
    world = World(THREE).begin()
    world.feed(DrainRequested(deadline_s=10.0))
    assert world.is_drained


def test_drain_is_over_at_its_deadline_whoever_is_still_busy() -> None:
    world = World(THREE).begin()
    world.busy.add("two")
    world.feed(DrainRequested(deadline_s=10.0))
    assert not world.is_drained
    world.run_for(11.0)
    assert world.is_drained


def test_child_that_dies_while_it_drains_is_not_waited_for() -> None:
    world = World(THREE).begin()
    world.busy.add("two")
    world.feed(DrainRequested(deadline_s=10.0))
    world.die("two")
    assert world.is_drained


def test_child_that_dies_during_a_drain_stays_stopped():
    world = World(THREE).begin()
    world.busy.add("one")
    world.feed(DrainRequested(deadline_s=10.0))
    world.die("two")
    assert (world.state("two"), world.said("two")[-1]) == ("stopped", "child.died")


def test_child_is_reported_as_drained_once():
    world = World(THREE).begin()
    world.busy.add("one")
    world.feed(DrainRequested(deadline_s=10.0))
    world.feed(ChildDrained("two"))
    assert world.said("two").count("child.drained") == 1


def test_second_request_joins_a_drain_and_one_after_its_end_is_answered_at_once():
    world = World(THREE).begin()
    world.busy.add("one")
    world.feed(DrainRequested(deadline_s=10.0))
    assert world.feed(DrainRequested(deadline_s=60.0)) == []
    world.run_for(20.0)
    assert world.effects.count(AllDrained()) == 1
    assert world.feed(DrainRequested(deadline_s=60.0)) == [AllDrained()]


def test_stop_abandons_a_drain():
    world = World(THREE, drain_stages=(DrainStage(0.0, drains=("three",)),)).begin()
    world.busy.add("three")
    world.feed(DrainRequested(deadline_s=10.0))
    effects = world.feed(StopRequested())
    assert not [effect for effect in effects if isinstance(effect, DrainChild | AllDrained)]
    assert world.is_stopped
