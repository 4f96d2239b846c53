"""When a new node gets `processes: single`."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from majula.admin.machine import commands, first_layout
from majula.runner.exits import WRONG_SYSTEM, NodeExit
from majula.system import CAN_FORK_ROLES
from majula.system.memory import VARIABLE

pytestmark = pytest.mark.skipif(not CAN_FORK_ROLES, reason="other systems have only one layout")


@pytest.mark.parametrize(("memory_mib", "is_single"), [(512, True), (513, False)])
def test_single_is_chosen_up_to_512_mib(monkeypatch, memory_mib: int, is_single: bool) -> None:
    monkeypatch.setenv(VARIABLE, str(memory_mib))
    assert bool(first_layout.reason_for_single()) == is_single


@pytest.mark.parametrize("memory_mib", [480, 8_192])
def test_kernel_without_pidfd_gets_single_and_no_advice_that_would_fail(monkeypatch, memory_mib: int) -> None:
    monkeypatch.setenv(VARIABLE, str(memory_mib))
    monkeypatch.setattr("majula.system.linux.kernel_problem", lambda: "it has no pidfd")
    reason = first_layout.reason_for_single()
    assert "it has no pidfd" in reason and "processes=separate" not in reason


@pytest.mark.parametrize("command", ["up", "join"])
def test_compact_is_refused_without_pidfd_before_anything_is_written(tmp_path: Path, monkeypatch, command: str) -> None:
    for name in ("CONFIG", "DATA", "STATE"):
        monkeypatch.setenv(f"XDG_{name}_HOME", str(tmp_path / "home"))
    monkeypatch.setattr("majula.system.linux.kernel_problem", lambda: "it has no pidfd")
    with pytest.raises(NodeExit, match=r"--compact.*it has no pidfd") as refused:
        commands.run([command, json.dumps({"compact": True})])
    assert refused.value.code == WRONG_SYSTEM and not (tmp_path / "home").exists()
