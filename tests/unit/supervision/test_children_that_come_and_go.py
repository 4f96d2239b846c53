"""Children of some kinds are added, changed and removed while their supervisor runs."""

from __future__ import annotations

from math import inf

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula.messages.supervision import Children, ChildSpec, Report
from majula.runner.plan import DATA_DRAIN
from majula.supervision import SpecError, SupervisorSettings, validate, with_settings
from majula.supervision.events import ChildDrained, DrainRequested, SettingsReceived, StopRequested

from .world import World, spec

STAYS = (spec("gateway:1", vital=True),)
A, B = spec("link:a"), spec("link:b")


def world(*links: ChildSpec, **fields: object) -> World:
    made = World((*STAYS, *links), varying=("link",), **fields)  # type: ignore[arg-type] # fields by name
    made.begin()
    made.log.clear()
    return made


def have(found: World, *links: ChildSpec) -> None:
    settings = msgspec.msgpack.encode(Children(links))
    found.feed(SettingsReceived(role="supervisor:root", config=settings))


def test_new_child_is_started_and_the_others_notice_nothing() -> None:
    found = world(A)
    have(found, A, B)
    assert found.log == ["link:b start"]
    assert found.roles.entries.keys() >= {"link:a", "link:b"}


def test_child_that_is_not_wanted_any_more_is_stopped_and_forgotten() -> None:
    found = world(A, B)
    have(found, B)
    assert found.log == ["link:a stop"]
    assert "link:a" not in found.roles.entries
    assert [child.role for child in found.core.status(0, 1, found.now).children] == ["gateway:1", "link:b"]


def test_the_same_children_again_change_nothing() -> None:
    found = world(A, B)
    have(found, A, B)
    assert found.log == []


def test_child_of_another_version_is_stopped_and_started_with_the_new_one() -> None:
    found = world(A)
    have(found, spec("link:a", version="2", config=b"\x80"))
    assert found.log == ["link:a stop", "link:a start"]
    assert found.living["link:a"] == 2


def test_child_with_other_settings_of_the_same_version_runs_on() -> None:
    found = world(A)
    have(found, spec("link:a", config=b"\x81\xa1a\x01"))
    assert found.log == []


def test_child_that_stays_is_started_anew_where_it_has_another_version() -> None:
    found = world(A)
    new = msgspec.msgpack.encode(Children((A,), {"gateway:1": "2"}))
    for _ in range(2):
        found.feed(SettingsReceived(role="supervisor:root", config=new))
    assert found.log == ["gateway:1 stop", "gateway:1 start"]


def test_children_of_other_kinds_are_not_touched() -> None:
    found = world(A)
    have(found)
    assert found.living.keys() == {"gateway:1"}


def test_one_that_does_not_stop_is_killed_and_holds_up_nobody_meanwhile() -> None:
    found = world(spec("link:a", shutdown_s=3.0), B)
    found.stubborn.add("link:a")
    have(found, B)
    found.die("gateway:1")
    assert found.living.keys() >= {"gateway:1"}  # it is back at once
    found.run_for(3.0)
    assert "link:a kill" in found.log and "link:a" not in found.living


def test_one_that_dies_while_it_is_to_leave_does_not_come_back() -> None:
    found = world(A)
    found.stubborn.add("link:a")
    have(found)
    found.die("link:a")
    found.run_for(120.0)
    assert "link:a start" not in found.log


def test_one_that_is_wanted_again_while_it_leaves_comes_back() -> None:
    found = world(spec("link:a", shutdown_s=1.0))
    found.stubborn.add("link:a")
    have(found)
    have(found, A)
    found.run_for(1.0)
    assert found.living["link:a"] == 2 and found.state("link:a") == "running"


def test_one_that_waits_for_its_restart_is_removed_at_once() -> None:
    found = world(A)
    for _ in range(3):
        found.die("link:a")
    assert found.state("link:a") == "waiting"
    have(found)
    found.run_for(120.0)
    assert "link:a" not in found.living


def test_new_version_ends_a_quarantine() -> None:
    found = world()
    found.broken.add("link:a")
    have(found, A)
    found.run_for(5.0)
    assert found.state("link:a") == "quarantined"
    found.broken.clear()
    have(found, spec("link:a", version="2"))
    assert found.state("link:a") == "running"


def test_one_that_is_killed_while_it_starts_is_started_again() -> None:
    found = world()
    found.slow.add("link:a")
    have(found, A)
    found.slow.clear()
    found.die("link:a")
    assert found.state("link:a") == "running"


def test_incarnations_grow_over_a_removal() -> None:
    found = world(A)
    have(found)
    have(found, A)
    assert found.living["link:a"] == 2


def test_supervisor_that_drains_or_stops_starts_nobody_new() -> None:
    found = world(A)
    found.feed(DrainRequested(deadline_s=1.0))
    have(found, A, B)
    found.feed(StopRequested())
    have(found, A, B)
    found.run_for(30.0)
    assert "link:b start" not in found.log and found.is_stopped
    assert found.core.next_deadline() == inf


def test_they_drain_when_the_others_have() -> None:
    found = world(A, drain_stages=DATA_DRAIN)
    found.busy.add("gateway:1")
    found.feed(DrainRequested(deadline_s=5.0))
    assert found.said("link:a") == ["child.started"]
    found.feed(ChildDrained(role="gateway:1"))
    assert found.said("link:a") == ["child.started", "child.drained"] and found.is_drained


def test_a_kind_drains_before_those_that_it_needs() -> None:
    found = World((*STAYS, A, spec("tunnel")), varying=("link", "tunnel"), drain_stages=DATA_DRAIN[1:])
    found.begin()
    found.busy.add("tunnel")
    found.feed(DrainRequested(deadline_s=10.0))
    assert found.said("link:a") == ["child.started"]
    found.feed(ChildDrained(role="tunnel"))
    assert found.said("link:a") == ["child.started", "child.drained"] and found.is_drained


def test_drain_is_over_at_its_deadline_whoever_is_still_busy() -> None:
    found = world(A)
    found.busy |= {"gateway:1", "link:a"}
    found.feed(DrainRequested(deadline_s=5.0))
    found.run_for(5.25)
    assert found.is_drained and found.core.next_deadline() < inf


def test_bad_spec_is_refused_by_name() -> None:
    with pytest.raises(SpecError, match="link:b"):
        have(world(), spec("link:b", shutdown_s=-1.0))


@pytest.mark.slow
@given(st.lists(st.tuples(st.sets(st.sampled_from("abcd")), st.sampled_from(["", "kill", "wait"])), max_size=12))
def test_after_any_changes_and_deaths_those_run_that_are_wanted(rounds: list[tuple[set[str], str]]) -> None:
    found = world()
    wanted: set[str] = set()
    for names, fault in rounds:
        wanted = {f"link:{name}" for name in names}
        have(found, *(spec(role) for role in sorted(wanted)))
        if fault == "kill" and (alive := sorted(found.living.keys() & wanted)):
            found.die(alive[0])
        elif fault == "wait":
            found.run_for(40.0)
    found.run_for(120.0)
    assert {role for role in found.living if role.startswith("link:")} == wanted


def test_settings_of_a_supervisor_below_are_its_children_that_come_and_go() -> None:
    below = msgspec.msgpack.encode(SupervisorSettings(children=(*STAYS, A), varying=("link",)))
    data = spec("supervisor:data", config=below, shutdown_s=11.0)
    (changed,) = with_settings((data,), "supervisor:data", msgspec.msgpack.encode(Children((B, spec("link:c", shutdown_s=2.0)))))
    settings = msgspec.msgpack.decode(changed.config, type=SupervisorSettings)
    validate(settings)
    assert [child.role for child in settings.children] == ["gateway:1", "link:b", "link:c"]
    assert changed.shutdown_s == 5.0 + 5.0 + 2.0 + 1.0


def test_added_child_stops_before_all_that_were_there():
    found = world(A, B)
    have(found, A, B, spec("link:c"))
    found.log.clear()
    found.feed(StopRequested())
    assert found.log == ["link:c stop", "link:b stop", "link:a stop", "gateway:1 stop"]


def test_removed_child_is_reported_as_stopped():
    found = world(A)
    have(found)
    assert found.reports[-1] == Report("supervisor:root", "child.stopped", "link:a", 1001, 1, "exit status 0")


def test_removed_child_that_hangs_delays_only_the_end_of_a_stop():
    found = world(A)
    found.stubborn.add("link:a")
    have(found)
    found.feed(StopRequested())
    assert (found.log, found.is_stopped) == (["link:a stop", "gateway:1 stop"], False)
    found.die("link:a")
    assert found.is_stopped


def test_new_version_gets_a_full_restart_budget_without_probation():
    found = world(A)
    found.broken.add("link:a")
    found.die("link:a")
    found.run_for(5.0)
    assert found.state("link:a") == "quarantined"
    found.log.clear()
    have(found, spec("link:a", version="2"))
    found.run_for(5.0)
    assert found.log == ["link:a start"] * 6


def test_child_that_is_wanted_again_while_it_leaves_gets_a_full_restart_budget():
    found = world(A)
    found.die("link:a")
    found.die("link:a")
    found.stubborn.add("link:a")
    have(found)
    have(found, A)
    found.run_for(5.0)
    found.die("link:a")
    assert found.state("link:a") == "running"


def test_new_version_cancels_the_delay_of_a_restart():
    found = world(A)
    for _ in range(3):
        found.die("link:a")
    assert found.status("link:a").retry_in_s > 0
    found.is_importing = True
    have(found, spec("link:a", version="2"))
    assert found.status("link:a").retry_in_s == -1


def test_child_that_is_removed_while_it_is_taken_down_blocks_neither_restarts_nor_the_stop():
    found = world(A, strategy="rest_for_one")
    found.stubborn.add("link:a")
    found.die("gateway:1")
    have(found)
    found.die("link:a")
    assert found.state("gateway:1") == "running"
    found.feed(StopRequested())
    assert found.is_stopped


def test_temporary_child_that_is_replaced_before_it_is_ready_holds_back_no_later_child():
    found = world()
    found.slow.add("link:a")
    have(found, spec("link:a", restart="temporary"), B)
    have(found, spec("link:a", restart="temporary", version="2"), B)
    assert (found.state("link:a"), found.state("link:b")) == ("stopped", "running")
