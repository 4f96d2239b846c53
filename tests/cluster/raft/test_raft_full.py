"""A Raft group reaches its `limit_bytes`."""

from functools import partial

import pytest

from majula.errors import LimitReached
from tests.cluster.rigs.findings_rig import until_passes
from tests.cluster.rigs.mesh_rig import PATIENT, MeshRig
from tests.cluster.rigs.store_rig import command
from tests.waiting import until

pytestmark = pytest.mark.compact


async def test_every_member_reports_a_refusal_and_the_named_command_makes_room(tmp_path):
    async def is_full(node):
        return "raft_full" in [finding["code"] for finding in (await node.status())["findings"]]

    async def has_room(node):
        return not await is_full(node)

    async with MeshRig(
        tmp_path, more={"*": f"{PATIENT}\nraft: [{{group: results, peers: [a, b], limit_bytes: 64 KiB}}]"}
    ) as mesh:
        results = (await mesh.client("a")).raft("results")
        await until_passes(results.put, "first", bytes(40_000))
        with pytest.raises(LimitReached):
            await results.put("second", bytes(30_000))
        for node in mesh.nodes.values():
            await until(partial(is_full, node))

        for node in mesh.nodes.values():
            assert (await command(node, "raft", "configure", "results", "--limit-bytes", "1000000")).exit_code == 0
            await until(partial(has_room, node))
        await until_passes(results.put, "second", bytes(30_000))
