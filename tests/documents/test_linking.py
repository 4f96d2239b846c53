"""The guides to linking nodes are true."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.documents.walking import document, environment_of, put_commands, walk

pytestmark = pytest.mark.skipif(shutil.which("curl") is None, reason="a command of the documents is curl")


@pytest.mark.parametrize("guide", ["identity", "mesh"])
async def test_the_guide_is_true(tmp_path: Path, here: Path, ports: dict[str, str], guide: str) -> None:
    await walk(document(f"docs/guides/{guide}.md"), here, environment_of(put_commands(tmp_path / "bin")), ports)
