"""The guide to schedules, on a node that has its configuration."""

from __future__ import annotations

from pathlib import Path

from majula.config import load_node_config
from majula.testing import Node
from tests.documents.walking import document, environment_of, put_commands, walk


async def test_the_guide_to_schedules_is_true(tmp_path: Path) -> None:
    configuration, *blocks, replicas = document("docs/guides/schedules.md")
    async with Node(extra=configuration.text) as node:
        await walk(blocks, tmp_path, environment_of(put_commands(tmp_path / "bin"), MAJULA_ADDRESS=node.address()), {})
        (jobs, _) = (await (await node.connect()).stores()).stores
        assert [(schedule.name, schedule.cron) for schedule in jobs.schedules] == [("invoices", "30 4 * * MON-FRI")]
    (tmp_path / "replica.yaml").write_text(f"node_id: n1\n{replicas.text}")
    assert not [line for line in load_node_config(tmp_path / "replica.yaml").warnings if "for the schedule" in line]
