"""Members of a Raft group that die, hang, are cut off, have a full disk or a damaged file, under load: no acknowledged write is
lost, and what all clients have seen stays linearizable. Watches get every change.

The long run: python -m pytest tests/cluster/raft/test_raft_faults.py -m long; with -rP the tests show their figures.
"""

from __future__ import annotations

import asyncio
import os
import signal
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from itertools import combinations, product
from pathlib import Path
from random import Random

import pytest
import pytest_asyncio

import majula
from majula.errors import Compacted, DeadlineExceeded, DiskFull, MajulaError, Unavailable
from majula.raft.operations import StatusAnswer
from majula.testing.processes import send
from tests import small_disk
from tests.cluster.rigs.mesh_rig import PATIENT, MeshRig
from tests.cluster.rigs.node_rig import descendants
from tests.cluster.rigs.raft_load import GROUP, RaftLoad
from tests.patience import PATIENCE_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

ROLE = f"raft_group:{GROUP}"
DISK_KIB = 256 << 10
PROCESSES = ("gateway", "link", "router", "raft_group")


def votes(status: StatusAnswer) -> bool:
    """It takes part. A member with a new file does so only when the others have agreed on that."""
    return status.state in ("follower", "leader", "candidate")


class Group:
    """Nodes that are linked each to each, all members of one group. Who may mount has each database on a small disk of its own.

    Args:
        others: further nodes, which are no members.
        more: lines of configuration for all nodes.
    """

    def __init__(self, folder: Path, names: Sequence[str], *, others: Sequence[str] = (), more: str = "", seed: int = 0) -> None:
        self.names, self._random = names, Random(seed)
        dials = [(dialer, dialed) for dialed, dialer in combinations([*names, *others], 2)]
        self.disks = {name: folder / f"disk-{name}" for name in names}
        entry = f"group: {GROUP}, peers: [{', '.join(names)}]"
        groups = {name: f"raft: [{{{entry}, dbpath: '{self.disks[name]}/db'}}]" for name in names}
        self.mesh = MeshRig(folder, dials, relays=dials, more={"*": more, **groups})

    # --- looking

    async def status(
        self, name: str, condition: Callable[[StatusAnswer], bool] = lambda status: True, *, timeout_s: float = PATIENCE_S
    ) -> StatusAnswer:
        """The first status of a member for which it is true."""
        async with asyncio.timeout(timeout_s):
            while True:
                try:
                    async with majula.connect(self.mesh.nodes[name].address()) as client:
                        while not condition(found := await client.raft(GROUP).status(node=name)):
                            await asyncio.sleep(0.05)
                        return found
                except MajulaError:  # the member starts
                    await asyncio.sleep(0.05)

    async def statuses(self) -> list[StatusAnswer]:
        return list(await asyncio.gather(*map(self.status, self.names)))

    async def leader(self) -> str:
        """After a cut there may be two for a moment: the one with the highest term."""
        async with asyncio.timeout(PATIENCE_S):
            while not (leading := [status for status in await self.statuses() if status.state == "leader"]):
                await asyncio.sleep(0.05)
        return max(leading, key=lambda status: status.term).node

    async def until_equal(self) -> None:
        """All members have applied the same writes, and have the same keys and values."""
        async with asyncio.timeout(PATIENCE_S):
            found = await self.statuses()
            while len({status.at for status in found}) > 1:
                await asyncio.sleep(0.05)
                found = await self.statuses()
        assert len({status.hash for status in found}) == 1

    # --- harm

    @asynccontextmanager
    async def harmed(self, name: str, harm: str) -> AsyncIterator[None]:
        """Harm a member, and let it recover at the end of the block."""
        print(f"{name}: {harm}")
        node = self.mesh.nodes[name]
        relays = [relay for dial, relay in self.mesh.relays.items() if name in dial]
        match harm:
            case "process killed":
                await node.kill(ROLE)
                yield
            case "process paused":
                await node.pause(ROLE)
                yield
                await node.resume(ROLE)
            case "node paused":  # as a virtual machine that is moved
                processes = [node.process.pid, *descendants(node.process.pid)]
                for pid in processes:
                    send(pid, signal.SIGSTOP)
                yield
                for pid in processes:  # a supervisor may replace a child that is slow to follow
                    send(pid, signal.SIGCONT)
            case "node killed":
                await self.mesh.stop(name)
                yield
                await self.mesh.restart(name)
            case "node cut off":
                for relay in relays:
                    relay.freeze()
                yield
                for relay in relays:
                    relay.flow()
            case "node heard by nobody":
                for dial, relay in self.mesh.relays.items():
                    if name in dial:
                        relay.freeze("there" if dial[0] == name else "back")
                yield
                for relay in relays:
                    relay.flow()
            case "disk full":
                if not self.disks[name].is_mount():
                    pytest.skip("needs root, to mount a small disk")
                filler = self.disks[name] / "filler"
                await asyncio.to_thread(small_disk.fill, filler)
                await self._write_until_full(name)
                yield
                filler.unlink()
            case "byte changed":
                await self.mesh.stop(name)
                self._change_byte(name)
                yield
                await self.mesh.restart(name)
                found = await self.status(name, lambda status: votes(status) or "damaged" in status.problem)
                if not votes(found):
                    print(f"{name}: {found.problem}")
                    for file in (self.disks[name] / "db").iterdir():
                        file.unlink()
                    await self.status(name, votes)
            case _:
                raise ValueError(harm)

    async def _write_until_full(self, name: str) -> None:
        """SQLite uses the space within its files again, so a member may not notice a full disk for thousands of small writes."""
        async with asyncio.timeout(PATIENCE_S), majula.connect(self.mesh.nodes[name].address()) as client:
            while "full" not in (await self.status(name)).problem:
                with suppress(DeadlineExceeded, DiskFull, Unavailable):  # another member is harmed, too
                    await client.raft(GROUP).put(os.urandom(8).hex(), bytes(100_000))

    def _change_byte(self, name: str) -> None:
        """One of all bytes in the member's files."""
        files = sorted((self.disks[name] / "db").iterdir())
        at = self._random.randrange(sum(file.stat().st_size for file in files))
        for path in files:
            size = path.stat().st_size
            if at < size:
                with path.open("r+b") as file:
                    file.seek(at)
                    before = file.read(1)[0]
                    file.seek(at)
                    file.write(bytes([before ^ 1 << self._random.randrange(8)]))
                return
            at -= size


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
                await group.write({f"busy/{number}": turn for number in range(1_000)}, timeout_s=PATIENCE_S)
            leader = await three.leader()
            if value == "killed":
                await three.mesh.nodes[leader].kill(ROLE)
            else:
                await group.lead(next(name for name in three.names if name != leader))
            await three.leader()
            await group.put("quiet/x", value)
            assert (await asyncio.wait_for(waiting, PATIENCE_S)).value == value
        await changes.aclose()
        with pytest.raises(Compacted):
            await anext(group.watch("busy/", after=start))


async def test_group_whose_disks_are_full_says_so_and_goes_on_when_there_is_room(three: Group) -> None:
    async with majula.connect(three.mesh.nodes["a"].address()) as client:
        group = client.raft(GROUP)
        await group.put("full", "before")
        async with three.harmed("a", "disk full"), three.harmed("b", "disk full"):
            async with asyncio.timeout(PATIENCE_S):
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
                await keys.write({f"{page}.{number}": os.urandom(128) for number in range(1_000)}, timeout_s=PATIENCE_S)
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
