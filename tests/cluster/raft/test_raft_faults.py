"""Members of a Raft group that die, hang, are cut off, have a full disk or a damaged file, under load: no acknowledged write is
lost, and what all clients have seen stays linearizable. Watches get every change.

The long run: python -m pytest tests/cluster/raft/test_raft_faults.py -m long; with -rP the tests show their figures.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from itertools import product
from pathlib import Path
from random import Random

import pytest
import pytest_asyncio

import majula
from majula.errors import Compacted, DiskFull, Unavailable
from tests import small_disk
from tests.cluster.rigs.mesh_rig import PATIENT
from tests.cluster.rigs.raft_load import GROUP, RaftLoad
from tests.cluster.rigs.raft_rig import ROLE, Group
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

DISK_KIB = 256 << 10
PROCESSES = ("gateway", "link", "router", "raft_group")


HARMS = (
    "process killed",
    "process paused",
    "node paused",
    "node killed",
    "node cut off",
    "node heard by nobody",
    "disk full",
    "byte changed",
)


@asynccontextmanager
async def started(folder: Path, names: Sequence[str], *, seed: int = 0) -> AsyncIterator[Group]:
    group = Group(folder, names, seed=seed)
    async with AsyncExitStack() as stack:
        for disk in group.disks.values():
            if os.geteuid():
                disk.mkdir()
            else:
                stack.enter_context(small_disk.mounted(disk, kib=DISK_KIB))
        await stack.enter_async_context(group.mesh)
        yield group


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def three(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Group]:
    async with started(tmp_path_factory.mktemp("three"), "abc") as group:
        yield group


@pytest.mark.parametrize("harm", HARMS)
async def test_history_is_linearizable_when_the_leader_fails(three: Group, harm: str) -> None:
    async with RaftLoad(three.mesh, "aabbcc") as load:
        await load.goes_on()
        async with three.harmed(await three.leader(), harm):
            await load.goes_on(100)
        await load.goes_on(100)
    await three.until_equal()


async def kill_under_load(group: Group, load: RaftLoad, name: str, kind: str) -> None:
    """Kill a process of a node, and wait until writes and watches go on."""
    node = group.mesh.nodes[name]
    await node.kill(next(one["role"] for one in (await node.status())["roles"] if one["role"].partition(":")[0] == kind))
    await node.wait_ready()
    await load.goes_on()
    await load.watches_catch_up()


async def test_watches_have_every_change_when_single_processes_of_the_leader_are_killed(three: Group) -> None:
    async with RaftLoad(three.mesh, "abc") as load, load.watched():
        for kind in PROCESSES:
            await kill_under_load(three, load, await three.leader(), kind)


async def test_quiet_watches_go_on_when_the_leader_moves_after_many_other_changes(three: Group) -> None:
    async with majula.connect(three.mesh.nodes["a"].address()) as client:
        group = client.raft(GROUP)
        start = (await group.write({"quiet/x": 0, "busy/0": 0})).revision
        changes = group.watch("quiet/", after=start)
        for value in ("handed over", "killed"):
            waiting = asyncio.ensure_future(anext(changes))
            for turn in range(11):
                await group.write({f"busy/{number}": turn for number in range(1_000)}, timeout_s=TIMEOUT_S)
            leader = await three.leader()
            if value == "killed":
                await three.mesh.nodes[leader].kill(ROLE)
            else:
                await group.lead(next(name for name in three.names if name != leader))
            await three.leader()
            await group.put("quiet/x", value)
            assert (await asyncio.wait_for(waiting, TIMEOUT_S)).value == value
        await changes.aclose()
        with pytest.raises(Compacted):
            await anext(group.watch("busy/", after=start))


async def test_group_whose_disks_are_full_says_so_and_goes_on_when_there_is_room(three: Group) -> None:
    async with majula.connect(three.mesh.nodes["a"].address()) as client:
        group = client.raft(GROUP)
        await group.put("full", "before")
        async with three.harmed("a", "disk full"), three.harmed("b", "disk full"):
            async with asyncio.timeout(TIMEOUT_S):
                with pytest.raises(DiskFull):
                    while True:  # what the disks have reserved takes some more
                        with suppress(Unavailable):  # a leader whose disk is full hands over
                            await group.put("full", "x" * 100_000)
            assert (await group.get("full", local=True)).value
        for name in three.names:  # a member tries its disk once a second, and an election may follow
            await three.status(name, lambda status: bool(status.leader) and not status.problem)
        await group.put("full", "after")
        assert (await group.get("full")).value == "after"


@pytest.mark.long
@pytest.mark.timeout(1_200)
@pytest.mark.parametrize("seed", range(2))
async def test_watches_have_every_change_while_single_processes_are_killed_again_and_again(tmp_path: Path, seed: int) -> None:
    kills = [*product("abc", PROCESSES)] * 3  # more would use up the restarts that a supervisor allows
    Random(seed).shuffle(kills)
    async with started(tmp_path, "abc", seed=seed) as group, RaftLoad(group.mesh, "abc", seed=seed) as load, load.watched():
        for name, kind in kills:
            await load.goes_on(200)
            await kill_under_load(group, load, name, kind)


@pytest.mark.long
@pytest.mark.timeout(1_800)
async def test_learner_a_million_keys_behind_catches_up_under_load(tmp_path: Path) -> None:
    group = Group(tmp_path, "abc", others="d", more=PATIENT)
    async with group.mesh as mesh, majula.connect(mesh.nodes["a"].address()) as client:
        keys = client.raft(GROUP)
        page = 0
        while page < 1_000:
            with suppress(Unavailable):  # an election on a busy machine
                await keys.write({f"{page}.{number}": os.urandom(128) for number in range(1_000)}, timeout_s=TIMEOUT_S)
                page += 1
        async with RaftLoad(mesh, "abc") as load:
            await load.goes_on()
            before, began = await keys.status(), time.monotonic()
            async with majula.connect(mesh.nodes["d"].address()) as learner:
                await learner.raft(GROUP).join(timeout_s=600)
            await group.status("d", lambda status: status.at > before.at, timeout_s=600)
            took_s, after = time.monotonic() - began, await keys.status()
            print(f"caught up in {took_s:.1f} s, beside {after.at - before.at} writes and {after.term - before.term} elections")
            await load.goes_on()
        group.names = "abcd"
        await group.until_equal()
        assert (await keys.status(node="d")).keys >= 1_000_000


@pytest.mark.long
@pytest.mark.timeout(1_200)
@pytest.mark.parametrize("seed", range(3))
async def test_history_of_five_members_is_linearizable_while_two_of_them_fail_again_and_again(tmp_path: Path, seed: int) -> None:
    chance = Random(seed)
    async with started(tmp_path, "abcde", seed=seed) as group:
        async with RaftLoad(group.mesh, "abcde", seed=seed) as load:
            for _ in range(30):
                first, second = chance.sample(group.names, 2)
                async with group.harmed(first, chance.choice(HARMS)), group.harmed(second, chance.choice(HARMS)):
                    await load.goes_on(100)
                await load.goes_on(100)
        await group.until_equal()
