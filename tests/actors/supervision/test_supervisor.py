"""Supervisors with real child processes: what happens when one of them dies, hangs, does not start, or is to come and go."""

from __future__ import annotations

import asyncio
import os
import signal
import time
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest
import pytest_asyncio

from majula.messages.config import Settings
from majula.messages.supervision import Children, ChildSpec, Drain, Drained, Escalate, Pong, RoleSubtree, Started, Stop
from majula.supervision import SupervisorSettings
from tests.actors.processes import ended

from .fragile import FragileSupervisor
from .probe import KillsInVain, Obeys, OutOfProcesses, ProbeConfig, Spin
from .rig import FAULTS, MANY_DEATHS, SupervisorRig, probe, record_recovery, supervisor

pytestmark = pytest.mark.asyncio(loop_scope="module")

BELOW = ("two", "three")
HOSTED = ("hosted:0", "hosted:1", "hosted:2")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def rig(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[SupervisorRig]:
    """One child, a supervisor with two, three that share a process, and place for others."""
    hosted = (probe(role, isolation="host:h") for role in HOSTED)
    children = (probe("one"), supervisor("supervisor:a", *map(probe, BELOW)), *hosted)
    settings = SupervisorSettings(children=children, varying=("link",), budget=MANY_DEATHS)
    async with SupervisorRig(tmp_path_factory.mktemp("tree") / "r", settings=settings) as rig:
        await rig.running("one", *BELOW, *HOSTED)
        yield rig


@pytest.mark.parametrize("fault", FAULTS)
async def test_a_child_that_dies_is_restarted_alone_and_its_reason_is_kept(
    rig: SupervisorRig, fault: str, request: pytest.FixtureRequest
) -> None:
    others = {role: entry for role, entry in rig.roles.items() if role != "one"}
    former = rig.harm("one", fault)
    record_recovery("child", fault, await rig.recovered("one", former), request.node.nodeid)
    assert rig.roles["one"].incarnation == former.incarnation + 1
    assert {role: entry for role, entry in rig.roles.items() if role != "one"} == others
    assert len({entry.pid for entry in rig.roles.values()} | {os.getpid()}) == 7  # those in the host are one
    assert (await rig.status())["one"].deaths[0].reason.startswith(FAULTS[fault])


@pytest.mark.parametrize("fault", FAULTS)
async def test_children_of_a_supervisor_that_dies_end_with_it_and_live_again(
    rig: SupervisorRig, fault: str, request: pytest.FixtureRequest
) -> None:
    began, former, names = time.monotonic(), dict(rig.roles), len(list(rig.run_dir.iterdir()))
    rig.harm("supervisor:a", fault)
    for role in BELOW:
        await rig.recovered(role, former[role])
    record_recovery("supervisor", fault, time.monotonic() - began, request.node.nodeid)
    await ended(former[role].pid for role in BELOW)
    assert rig.roles["one"] == former["one"]
    assert len(list(rig.run_dir.iterdir())) == names, "nothing is left of the sockets of those who died"


async def test_a_hosted_child_that_raises_is_restarted_alone_and_one_that_spins_costs_its_host(rig: SupervisorRig) -> None:
    former = dict(rig.roles)
    await rig.recovered(HOSTED[1], rig.harm(HOSTED[1], "exception in handler"))
    assert [rig.roles[role] for role in HOSTED if role != HOSTED[1]] == [former[role] for role in HOSTED if role != HOSTED[1]]
    former = dict(rig.roles)
    rig.act(HOSTED[0], Spin())
    for role in HOSTED:
        await rig.recovered(role, former[role])


async def test_settings_are_told_to_a_child_and_survive_it_and_the_supervisor_above(rig: SupervisorRig) -> None:
    config = msgspec.msgpack.encode(ProbeConfig(reports_to=rig.outside.address, drain_s=7.0))
    for role in ("one", "two"):
        rig.act("supervisor:root", Settings(role=role, settings=config, revision=2))
    await rig.until(lambda: rig.obeys == [Obeys("one", 7.0, changed=True)])
    await rig.recovered("one", rig.kill("one"))
    await rig.until(lambda: rig.obeys[1:] == [Obeys("one", 7.0, changed=False)])
    rig.kill("supervisor:a")
    await rig.until(lambda: rig.obeys[2:] == [Obeys("two", 7.0, changed=False)])


async def test_every_actor_learns_where_a_restarted_role_lives(rig: SupervisorRig) -> None:
    config = msgspec.msgpack.encode(ProbeConfig(reports_to=rig.outside.address))
    rig.act("supervisor:root", Settings(role="one", settings=config, revision=3))
    await rig.until(lambda: bool(rig.obeys) and rig.obeys[-1] == Obeys("one", 0.0, changed=True))
    await rig.running("two")
    rig.saw.clear()
    moved = rig.kill("two").incarnation + 1
    await rig.until(lambda: any((saw.by, saw.role, saw.incarnation) == ("one", "two", moved) for saw in rig.saw))
    assert [saw.address != "" for saw in rig.saw if (saw.by, saw.role) == ("one", "two")][-2:] == [False, True]


async def test_child_has_its_figures_as_soon_as_it_runs(rig: SupervisorRig) -> None:
    await rig.running("one", *BELOW)
    killed = rig.kill("one").incarnation
    while (child := (await rig.status())["one"]).incarnation == killed or child.state != "running":
        await asyncio.sleep(0.05)
    assert child.statistics["answer"] == 42


async def test_message_of_a_stranger_changes_nothing(rig: SupervisorRig) -> None:
    await rig.running("one", *BELOW)
    before = dict(rig.roles)
    for message in (Escalate("one", "nonsense"), RoleSubtree({}, {"one": 9}), Started(1, 1), Pong(1), Drained()):
        rig.outside.send(rig.address, message)
    await rig.status()  # it is answered after them
    assert (rig.roles, rig.escalations) == (before, [])


async def test_children_come_and_go_while_the_others_go_on(rig: SupervisorRig) -> None:
    def have(*children: ChildSpec) -> None:
        rig.act("supervisor:root", Settings("supervisor:root", msgspec.msgpack.encode(Children(children)), 2))

    one = rig.roles["one"]
    have(probe("link:a"), probe("link:b", shutdown_s=0.2))
    await rig.running("link:a", "link:b")
    former = rig.roles["link:a"]
    stopped = rig.kill("link:b", signal.SIGSTOP)
    have(probe("link:a", version="2"))
    await rig.recovered("link:a", former)
    assert rig.roles["link:a"].pid != former.pid
    await ended([stopped.pid])
    have()
    await rig.until(lambda: not {"link:a", "link:b"} & set(rig.roles))
    assert rig.roles["one"] == one and rig.said("link:a")[-1] == "child.stopped"


# --- trees that end, or do not come up


async def test_child_whose_start_fails_is_quarantined_and_the_others_run(tmp_path: Path) -> None:
    children = (probe("bad", ProbeConfig(fail_start="no luck")), probe("good"))
    async with SupervisorRig(tmp_path / "r", settings=SupervisorSettings(children=children)) as rig:
        await rig.until(lambda: "child.quarantined" in rig.said("bad"))
        await rig.running("good")
        bad = (await rig.status())["bad"]
        assert (bad.state, bad.deaths[0].reason) == ("quarantined", "OSError: no luck")


async def test_escalation_below_a_vital_supervisor_reaches_the_watcher(tmp_path: Path) -> None:
    bad = probe("bad", ProbeConfig(fail_start="no luck"), vital=True)
    async with SupervisorRig(tmp_path / "r", supervisor("supervisor:data", bad, vital=True)) as rig:
        await rig.until(lambda: bool(rig.escalations))
        assert (rig.escalations[0].offender, rig.escalations[0].reason) == ("bad", "OSError: no luck")


async def test_actor_class_that_does_not_exist_fails_the_start_of_its_supervisor(tmp_path: Path) -> None:
    async with SupervisorRig(tmp_path / "r", ChildSpec(role="one", actor="majula.actors.nothing.Nothing")) as rig:
        await ended([rig.process.pid])
        assert "majula.actors.nothing" in rig.process.reap()


async def test_start_that_fails_for_want_of_processes_is_tried_again(tmp_path: Path) -> None:
    async with SupervisorRig(tmp_path / "r", probe("one"), cls=OutOfProcesses) as rig:
        await rig.running("one")
        assert rig.said("one")[:2] == ["child.start_failed", "child.restarting"]
        assert (await rig.status())["one"].deaths[0].reason.endswith("Resource temporarily unavailable")


async def test_a_tree_is_drained_by_its_slowest_child_and_stopped_with_those_that_ignore_it(tmp_path: Path) -> None:
    slow, stubborn = probe("one", ProbeConfig(drain_s=0.3)), probe("two", ProbeConfig(ignore_stop=True), shutdown_s=0.3)
    async with SupervisorRig(tmp_path / "r", supervisor("supervisor:a", slow), stubborn) as rig:
        await rig.running("one", "two")
        began = time.monotonic()
        assert isinstance(await rig.outside.ask(rig.address, Drain(600.0), 600.0), Drained)
        assert time.monotonic() - began >= 0.299  # the timers of the loop count whole milliseconds
        rig.outside.send(rig.address, Stop())
        await ended([rig.process.pid, *rig.pids])
        assert rig.process.reap() == "stopped"


async def test_stop_does_not_wait_for_a_killed_child_that_stays(tmp_path: Path) -> None:
    stubborn = probe("one", ProbeConfig(ignore_stop=True), shutdown_s=0)
    async with SupervisorRig(tmp_path / "r", stubborn, cls=KillsInVain) as rig:
        await rig.running("one")
        rig.outside.send(rig.address, Stop())
        await ended([rig.process.pid])
        assert rig.process.reap() == "stopped"


@pytest.mark.parametrize("fault", ["SIGKILL", "exception in handler"])
async def test_nothing_is_left_below_a_root_supervisor_that_dies(
    tmp_path: Path, fault: str, request: pytest.FixtureRequest
) -> None:
    children = (supervisor("supervisor:a", probe("one")), probe("two"))
    async with SupervisorRig(tmp_path / "r", *children, cls=FragileSupervisor) as rig:
        await rig.running("one", "two")
        rig.kill("two", signal.SIGSTOP)
        began = time.monotonic()
        rig.harm("supervisor:root", fault)
        await ended(rig.pids)
        record_recovery("supervisor:root", fault, time.monotonic() - began, request.node.nodeid)
