"""Which file a node of a layout runs by."""

from __future__ import annotations

from pathlib import Path

import pytest

from majula.admin.local_cluster_files import prepare
from majula.errors import ConfigError
from majula.testing import free_ports


@pytest.fixture
def layout(tmp_path: Path) -> Path:
    """The file of a layout's one node."""
    (port,) = free_ports(1)
    path = tmp_path / "layout" / "a.yaml"
    path.parent.mkdir()
    path.write_text(f"node_id: a\nmajula_servers: [{{port: {port}}}]\n")
    return path


def test_a_node_runs_by_a_copy_that_nobody_else_reads(layout: Path, tmp_path: Path) -> None:
    (member,) = prepare((layout,), tmp_path / "data")
    assert member.file != layout and member.file.read_bytes() == layout.read_bytes()
    assert member.file.stat().st_mode & 0o777 == 0o600


def test_what_was_changed_in_the_copy_lasts_until_the_layout_changes(layout: Path, tmp_path: Path) -> None:
    (member,) = prepare((layout,), tmp_path / "data")
    changed = member.file.read_text() + "drain_s: 3\n"
    member.file.write_text(changed)
    assert prepare((layout,), tmp_path / "data")[0].file.read_text() == changed
    layout.write_text(layout.read_text() + "drain_s: 4\n")
    assert prepare((layout,), tmp_path / "data")[0].file.read_text() == layout.read_text()


def test_what_is_wrong_in_a_layout_is_told_of_its_own_file(layout: Path, tmp_path: Path) -> None:
    layout.write_text("node_id: a\nno_such_key: 1\n")
    with pytest.raises(ConfigError, match=str(layout)):
        prepare((layout,), tmp_path / "data")
