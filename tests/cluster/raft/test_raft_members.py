"""Members of a Raft group that leave, cannot take part, or come with nothing: the others go on, and the member returns."""

from __future__ import annotations

import asyncio
import os
import sqlite3
from collections.abc import AsyncIterator, Callable
from contextlib import closing
from pathlib import Path

import pytest
import pytest_asyncio

import majula
from majula.errors import MajulaError
from majula.raft import operations as raft
from majula.raft.store import FILE
from tests.cluster.rigs.mesh_rig import PATIENT, MeshRig
from tests.cluster.rigs.raft_rig import NAMES, TRIANGLE, get, group_section, leader, put
from tests.waiting import POLL_S, TIMEOUT_S

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="module")]

PIECE = 1 << 20
"""A value. The log keeps 64 MiB of them."""


class World:
    """Nodes `a`, `b` and `c` have a group. `d` is linked to them.

    Attributes:
        more: lines of configuration, by node, from its next start on.
    """

    def __init__(self, mesh: MeshRig, more: dict[str, str], folder: Path) -> None:
        self.mesh, self.more, self.folder = mesh, more, folder

    async def status(self, node: str, condition: Callable[[raft.StatusAnswer], bool]) -> raft.StatusAnswer:
        """The first status of the member at a node for which it is true."""
        async with asyncio.timeout(TIMEOUT_S):
            client = await self.mesh.client(node)
            while True:
                try:
                    found: raft.StatusAnswer = await client.ask(raft.STATUS, raft.StatusRequest("orders"), node=node)
                except MajulaError:
                    pass  # the node knows of its group a moment after its start
                else:
                    if condition(found):
                        return found
                await asyncio.sleep(POLL_S)

    async def follower(self, client: majula.Client) -> str:
        """A node whose member does not lead."""
        return min(set(NAMES) - {await leader(client)})


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def world(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[World]:
    folder = tmp_path_factory.mktemp("raft")
    more = {"*": PATIENT} | {name: group_section(folder / name) for name in NAMES}
    dials = (*TRIANGLE, ("d", "a"), ("d", "b"), ("d", "c"))
    async with MeshRig(folder, dials, more=more) as mesh:
        mesh._more = more
        await leader(await mesh.client("d"))
        yield World(mesh, more, folder)


async def test_member_with_a_damaged_file_names_it_and_returns_once_it_is_moved_away(world: World) -> None:
    client = await world.mesh.client("d")
    await put(client, "before", 1)
    node = await world.follower(client)
    # The other two may have committed the write without it.
    await world.status(await leader(client), lambda found: (node, 0) in [(one.node, one.behind) for one in found.members])
    await world.mesh.stop(node)
    path = world.folder / node / "orders" / FILE
    with closing(sqlite3.connect(path)) as file, file:
        file.execute("UPDATE writes SET data = CAST(replace(data, x'6265666f7265', x'6265666f7266') AS BLOB)")  # before, beforf
    await world.mesh.restart(node)
    found = await world.status(node, lambda found: found.state == "stopped" and str(path) in found.problem)
    assert "damaged" in found.problem
    await put(client, "meanwhile", 2)
    for file in path.parent.iterdir():
        file.unlink()
    await world.status(node, lambda found: found.state == "follower")
    client = await world.mesh.client(node)
    await leader(client)
    assert await get(client, "meanwhile") == 2


async def test_member_with_other_peers_in_its_file_goes_by_the_log(world: World) -> None:
    client = await world.mesh.client("d")
    node = await world.follower(client)
    mine, world.more[node] = world.more[node], world.more[node].replace("a, b, c", f"{node}, d")
    await world.mesh.stop(node)
    await world.mesh.restart(node)
    found = await world.status(node, lambda found: found.state == "follower")
    assert [member.node for member in found.members] == ["a", "b", "c"]
    await put(client, "without", node)
    world.more[node] = mine
    await world.mesh.stop(node)
    await world.mesh.restart(node)
    await world.status(node, lambda found: found.state == "follower")


async def test_leader_that_stops_hands_over_first(world: World) -> None:
    client = await world.mesh.client("d")
    first = await leader(client)
    node = world.mesh.nodes[first]
    lines = {name: len(one.events) for name, one in world.mesh.nodes.items()}
    node.process.terminate()
    assert await node.ended() == 0
    await put(client, "after", first)
    second = await leader(client, but=first)
    began = await world.mesh.nodes[second].until_said("raft.leader", after=lines[second])
    assert began["time"] < node.said("node.stopped")[0]["time"]
    await world.mesh.stop(first)
    await world.mesh.restart(first)
    await world.status(first, lambda found: found.state == "follower")


async def test_frames_of_a_node_that_is_no_member_are_dropped_and_reported(world: World) -> None:
    world.more["d"] = f"raft: [{{group: orders, peers: [a, d], dbpath: '{world.folder}/d/other'}}]"
    await world.mesh.stop("d")
    await world.mesh.restart("d")
    await world.mesh.nodes["a"].until_said("raft.stranger")
    found = await world.status("d", lambda found: "members add" in found.problem)
    assert "at d are a, d, but those at a are a, b, c" in found.problem
    del world.more["d"]
    await world.mesh.stop("d")
    await world.mesh.restart("d")


async def test_node_joins_as_a_learner_gets_a_copy_of_what_the_log_has_no_more_and_leaves(world: World) -> None:
    client = await world.mesh.client("a")
    for at in range(70):
        await put(client, f"piece.{at % 4}", os.urandom(PIECE - 1_024))
    learner = await world.mesh.client("d")
    await leader(learner)  # its node has just restarted, and takes the peers from the group
    await learner.ask(raft.JOIN, raft.JoinRequest("orders"))
    far = await world.status(await leader(client), lambda found: True)
    near = await world.status("d", lambda found: found.at >= far.at)
    assert (near.state, near.hash, near.keys) == ("learner", far.hash, far.keys)
    answer = await learner.ask(raft.GET, raft.GetRequest("orders", "piece.1", local=True))
    assert len(answer.value) == PIECE - 1_024 and answer.at == near.at
    await learner.ask(raft.LEAVE, raft.LeaveRequest("orders"))
    async with asyncio.timeout(TIMEOUT_S):
        while "raft_group:orders" in await world.mesh.nodes["d"].roles():
            await asyncio.sleep(0.05)


async def test_learner_without_its_grant_gets_no_new_values_and_catches_up_when_it_has_it_again(world: World) -> None:
    learner = await world.mesh.client("d")
    await learner.ask(raft.JOIN, raft.JoinRequest("orders"))
    members = [await world.mesh.client(name) for name in NAMES]
    first = await leader(members[0])
    before = await world.status(first, lambda found: True)
    await world.status("d", lambda found: found.at >= before.at)
    for member in members:
        await member.change_config({"mesh": {"remote_policy": [{"nodes": ["*"], "allow": ["*:*"], "deny": ["raft:orders"]}]}})
    await put(members[0], "secret", 1)
    assert (await world.status("d", lambda found: not found.leader)).keys == before.keys
    for member in members:
        await member.change_config({"mesh": {"remote_policy": None}})
    await world.status("d", lambda found: found.keys > before.keys)
