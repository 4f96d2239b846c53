"""A node that starts from an old copy of its data directory works with the nodes that have kept running."""

from __future__ import annotations

import asyncio
import shutil

import pytest

from majula.datadir import store_file
from majula.election import operations as election
from majula.testing import Mesh

pytestmark = pytest.mark.compact

FAR_AHEAD = 1 << 42
"""An epoch beside which today's clock is behind."""


async def test_node_works_after_each_restore_with_the_same_a_lower_and_no_stored_epoch(tmp_path):
    (tmp_path / "letter").write_text("dear")
    async with Mesh(2, extra=f"mesh: {{dead_after_s: 10}}\nfiles: [{{path: '{tmp_path}', write: true}}]") as mesh:
        node = mesh.nodes["n2"]
        near = await mesh.connect("n1", client_id="near")
        backup = shutil.copytree(node.data_dir, node.folder / "backup", ignore=shutil.ignore_patterns("boot_epoch*", ".*"))
        for start, stored in enumerate((FAR_AHEAD, FAR_AHEAD, None)):
            node.process.terminate()
            await node.ended()
            shutil.rmtree(node.data_dir)
            shutil.copytree(backup, node.data_dir)
            if stored:
                store_file(node.data_dir / "boot_epoch", b"%d\n" % stored)
            await node.start()
            await node.wait_ready()
            await mesh.wait_linked()
            far = await mesh.connect("n2", client_id=f"far{start}")
            await far.register("double", lambda number: 2 * number, sync=True)

            async with asyncio.timeout(45):  # streams forget a silent start after a minute
                assert [await near.call("double", number) for number in range(50)] == list(range(0, 100, 2))
                assert await far.send("near", start, node="n1") == "delivered"
                async with await near.subscribe("news", sync=True) as messages:
                    await far.publish("news", start)
                    assert (await anext(messages)).payload == start
                await near.upload("n2", tmp_path / "letter", f"copy{start}")
                await far.ask(election.JOIN, election.ElectionJoinRequest(f"door{start}"))
                while [(line.group, line.node) for line in (await near.elections()).candidates] != [(f"door{start}", "n2")]:
                    await asyncio.sleep(0.05)
            assert (tmp_path / f"copy{start}").read_text() == "dear"
            await far.close()
