"""The exit code of `majula cluster up`."""

from __future__ import annotations

from pathlib import Path

import pytest

from majula.admin import local_cluster
from majula.admin.local_cluster_files import Member


async def test_a_node_that_was_stopped_before_it_heard_signals_is_no_failure(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(local_cluster, "child_command", lambda *_: ("sleep", "60"))
    running = local_cluster._Cluster((Member(tmp_path / "a.yaml", "a", "http://127.0.0.1:1"),), tmp_path)
    running._on_signal()
    assert await running.run() == 0
