"""The guides to Raft groups and elections are true."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.cluster.node_rig import free_ports
from tests.documents.blocks import replaced
from tests.documents.walking import document, environment_of, put_commands, walk
from tests.named import REPOSITORY

pytestmark = pytest.mark.skipif(shutil.which("curl") is None, reason="a command of the documents is curl")


@pytest.mark.parametrize("guides", [("raft", "raft-operations", "raft-backups"), ("elections",)], ids=["raft", "elections"])
async def test_the_guide_to_groups_is_true(tmp_path: Path, here: Path, guides: tuple[str, ...]) -> None:
    layout = here / "cluster_configs" / "raft"
    shutil.copytree(REPOSITORY / "cluster_configs" / "raft", layout)
    used = ["18181", "18182", "18183", "29181", "29182"]
    replace = dict(zip(used, map(str, free_ports(len(used))), strict=True))
    for path in layout.iterdir():
        path.write_text(replaced(path.read_text(), replace))
    blocks = [block for guide in guides for block in document(f"docs/guides/{guide}.md")]
    await walk(blocks, here, environment_of(put_commands(tmp_path / "bin")), replace)
