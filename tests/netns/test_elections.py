"""Election groups in a network that splits: the plain mode puts two on duty, `backed_by` never does.

The long run, with its figures: python -m pytest tests/netns/test_elections.py -m long -s
"""

import asyncio
import signal
import statistics
import sys
import time
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import pairwise

import pytest
import pytest_asyncio

from majula.testing.processes import send
from tests.cluster.rigs.mesh_rig import TRIANGLE, MeshRig
from tests.cluster.rigs.node_rig import REPOSITORY, descendants
from tests.cluster.rigs.raft_rig import NAMES, group_section, until_states
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh(shared_network, tmp_path_factory):
    folder = tmp_path_factory.mktemp("elections")
    places = {name: (shared_network.host(name).prefix, shared_network.host(name).address) for name in NAMES}
    groups = {name: group_section(folder / name) for name in NAMES}
    async with MeshRig(folder, TRIANGLE, places=places, more=groups, is_encrypted=True) as mesh:
        yield mesh


class Resource:
    """Refuses a token that is lower than one that it has accepted."""

    highest = ""

    def accepts(self, duty):
        self.highest = max(self.highest, duty.token)
        return duty.token == self.highest


@pytest.mark.parametrize("partitions", [1, pytest.param(20, marks=pytest.mark.long)])
async def test_partition_puts_two_on_duty_and_the_higher_token_stays(network, mesh, partitions):
    clients = {name: await mesh.client(name) for name in NAMES}
    resource, doubled, seconds = Resource(), 0, []
    for number in range(partitions):
        alone, *others = NAMES[number % 3 :] + NAMES[: number % 3]
        near, far = clients[alone], clients[others[0]]
        await mesh.until_linked()
        async with near.election("plain") as old, AsyncExitStack() as stack:
            assert resource.accepts(old)
            successor = asyncio.create_task(stack.enter_async_context(far.election("plain")))
            await until_states(far, "plain", ["on_duty", "standby"])
            network.partition([alone], others)
            cut_at = time.monotonic()
            new = await successor
            takeover_s = time.monotonic() - cut_at
            if old.is_valid and new.is_valid:
                doubled += 1
            assert resource.accepts(new) and not resource.accepts(old)

            network.merge()
            merged_at = time.monotonic()
            await mesh.until_reached(alone, bool)
            routed_at = time.monotonic()
            assert await old.lost() == f"{others[0]}/{far.client_id} is on duty"
            seconds.append((takeover_s, time.monotonic() - merged_at, time.monotonic() - routed_at))
            assert new.is_valid
    assert doubled == partitions
    print(f"\n{partitions} partitions, {doubled} with two on duty")
    titles = ("cut to takeover", "merge to one holder", "first route to one holder")
    for title, found in zip(titles, zip(*seconds, strict=True), strict=True):
        print(f"{title}: median {statistics.median(found):.2f} s, worst {max(found):.2f} s")


class Holders:
    """A program at each node. All write to one file, and have the same monotonic clock."""

    def __init__(self, mesh, record):
        self._mesh, self._record, self.programs = mesh, record, {}
        record.touch()

    async def start(self, name):
        words = ("-m", "tests.netns.election_holder", self._mesh.nodes[name].address(), "1000", self._record)
        self.programs[name] = await asyncio.create_subprocess_exec(sys.executable, *words, cwd=REPOSITORY)

    async def kill(self, name):
        program = self.programs.pop(name)
        program.kill()
        await program.wait()

    def duties(self):
        """(token, began, end), by token. The end is the last `valid_until`, also if the holder was killed before it."""
        lines = map(str.split, self._record.read_text().split("\n")[:-1])
        return sorted({token: (token, float(began), float(end)) for token, began, end in lines}.values())

    async def on_duty(self, *, but=""):
        """Wait for a holder, and return its node."""
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                for token, _, end in self.duties():
                    name = token.partition("-")[2].partition("/")[0]
                    if end > time.monotonic() and name != but:
                        return name
                await asyncio.sleep(0.05)


@asynccontextmanager
async def harmed(name, harm, holders, mesh, network):
    runner = mesh.nodes[name].process.pid
    match harm:
        case "program killed":
            await holders.kill(name)
            yield
            await holders.start(name)
        case "node killed":
            await mesh.stop(name)
            yield
            await mesh.restart(name)
            await holders.kill(name)  # the node has another address now
            await holders.start(name)
        case "program paused" | "node paused":
            pids = [holders.programs[name].pid] if harm == "program paused" else [runner, *descendants(runner)]
            for pid in pids:
                send(pid, signal.SIGSTOP)
            yield
            for pid in pids:
                send(pid, signal.SIGCONT)
        case "partition":
            network.partition([name], set(NAMES) - {name})
            yield
            network.merge()


FEW = ("program paused", "program killed", "partition")
MANY = (*FEW, "node paused", "node killed") * 4


@pytest.mark.parametrize("harms", [FEW, pytest.param(MANY, marks=pytest.mark.long)], ids=len)
async def test_duties_that_a_raft_group_backs_never_overlap(network, mesh, tmp_path, harms):
    holders = Holders(mesh, tmp_path / "duties")
    try:
        for name in NAMES:
            await holders.start(name)
        for harm in harms:
            await mesh.until_linked()
            name = await holders.on_duty()
            async with harmed(name, harm, holders, mesh, network):
                await holders.on_duty(but=name)
    finally:
        for name in list(holders.programs):
            await holders.kill(name)
    duties = holders.duties()
    gaps_s = [began - end for (_, _, end), (_, began, _) in pairwise(duties)]
    assert len(duties) > len(harms)
    assert min(gaps_s) > 0, duties
    print(f"\n{len(harms)} faults, {len(duties)} duties, no overlap; the shortest gap: {min(gaps_s) * 1e3:.0f} ms")
