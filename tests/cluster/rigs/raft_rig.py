"""The Raft group `orders` on linked nodes: its configuration, requests, members under faults, and the elections that it backs."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from itertools import combinations
from pathlib import Path
from random import Random

import pytest

import majula
from majula.errors import DeadlineExceeded, DiskFull, MajulaError, Unavailable
from majula.raft import operations as raft
from majula.raft.operations import StatusAnswer
from majula.testing.processes import send
from tests import small_disk
from tests.cluster.rigs.mesh_rig import MeshRig
from tests.cluster.rigs.node_rig import NodeRig, descendants
from tests.cluster.rigs.raft_load import GROUP
from tests.waiting import POLL_S, TIMEOUT_S, until

NAMES = ("a", "b", "c")
TRIANGLE = (("b", "a"), ("c", "a"), ("c", "b"))
ROLE = f"raft_group:{GROUP}"
TRUSTING = "mesh: {remote_policy: [{nodes: ['*'], allow: ['admin:raft', 'raft:*']}]}"


def group_section(folder: Path) -> str:
    return f"raft: [{{group: orders, peers: [{', '.join(NAMES)}], dbpath: '{folder}/orders'}}]"


async def put(client: majula.Client, key: str, value: object) -> int:
    answer: raft.WriteAnswer = await client.ask(raft.PUT, raft.PutRequest("orders", key, value))
    return answer.revision


async def get(client: majula.Client, key: str) -> object:
    answer: raft.GetAnswer = await client.ask(raft.GET, raft.GetRequest("orders", key))
    return answer.value


async def listed(client: majula.Client, condition: Callable[[raft.GroupLine], bool]) -> raft.GroupLine:
    """The group as the client's node knows it, once the condition is true."""
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            for line in (await client.ask(raft.LIST, raft.GroupsRequest())).groups:
                if line.group == "orders" and condition(line):
                    return line
            await asyncio.sleep(POLL_S)


async def leader(client: majula.Client, *, but: str = "") -> str:
    """The first leader that the client's node knows of. A request waits only 2 s for one."""
    return (await listed(client, lambda line: line.leader not in ("", but))).leader


async def when_led(request):
    """A group refuses requests while it has no leader."""
    return await until(request, lambda _: True, ignoring=Unavailable)


async def until_states(client, name, states):
    while [line.state for line in (await client.elections()).candidates if line.group == name] != states:
        await asyncio.sleep(POLL_S)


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
        self, name: str, condition: Callable[[StatusAnswer], bool] = lambda status: True, *, timeout_s: float = TIMEOUT_S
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
        async with asyncio.timeout(TIMEOUT_S):
            while not (leading := [status for status in await self.statuses() if status.state == "leader"]):
                await asyncio.sleep(0.05)
        return max(leading, key=lambda status: status.term).node

    async def until_equal(self) -> None:
        """All members have applied the same writes, and have the same keys and values."""
        async with asyncio.timeout(TIMEOUT_S):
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
        async with asyncio.timeout(TIMEOUT_S), majula.connect(self.mesh.nodes[name].address()) as client:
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


class LastingMesh(MeshRig):
    """Its nodes restart with their files as they are."""

    def run_with(self, name: str, *paths: Path) -> None:
        """The PYTHONPATH of a node, from its next start on."""
        self._places[name] = ("env", f"PYTHONPATH={':'.join(map(str, paths))}"), "127.0.0.1"

    def _make(self, name: str) -> NodeRig:
        former = self.nodes.get(name)
        if former is None:
            return super()._make(name)
        text = former.config.read_text()
        node = super()._make(name)
        node.config.write_text(text.replace(f"port: {former.ports[0]}", f"port: {node.ports[0]}"))
        return node


def linked(folder: Path, names: str, more: dict[str, str]) -> tuple[Group, LastingMesh]:
    group = Group(folder, names)
    group.mesh = mesh = LastingMesh(folder, group.mesh.dials, relays=group.mesh.dials, more=more)
    return group, mesh
