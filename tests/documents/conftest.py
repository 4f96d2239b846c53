"""What a document that begins with nothing is given."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cluster.rigs.node_rig import free_ports

PORTS = ("18080", "18081", "29090", "18088", "18090", "18091", "18092")


@pytest.fixture
def here(tmp_path: Path) -> Path:
    (tmp_path / "here").mkdir()
    return tmp_path / "here"


@pytest.fixture
def ports() -> dict[str, str]:
    """Those of the documents, and free ones to use instead."""
    return dict(zip(PORTS, map(str, free_ports(len(PORTS))), strict=True))
