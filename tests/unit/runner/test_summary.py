"""What a node prints when it is ready."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from majula.api.sdk.address import parse_address
from majula.runner.listeners import Listener
from majula.runner.status import find_program, summary


def test_summary_can_be_pasted_into_a_shell(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MAJULA_RUN_ROOT", "/run/my nodes")
    listeners = (
        Listener("native-1", "gateway:1", path="/run/my nodes/n1/native-1.sock"),
        Listener("http-1", "gateway:1", host="::", port=1, has_tls=True),
    )

    def lines(run_dir: str) -> list[list[str]]:
        text = summary(
            node_id="n1",
            pid=7,
            source="my file.yaml",
            data_dir="/my data",
            run_dir=run_dir,
            running={},
            listeners=listeners,
            ready_s=1,
        )
        return [shlex.split(line) for line in text.splitlines()]

    usual = lines("/run/my nodes/n1")
    assert usual[1:3] == [["data", "/my data"], ["run", "/run/my nodes/n1"]]
    assert parse_address(usual[3][1]).path == "/run/my nodes/n1/native-1.sock"
    assert parse_address(usual[4][2]).url == "https://[::]:1"
    assert usual[5][:2] == ["console", "https://[::1]:1/majula/console"]
    assert usual[-1][-4:] == ["majula", "status", "--run-dir", "/run/my nodes/n1"]
    assert lines("/my run")[-1][-4:] == ["majula", "status", "--run-dir", "/my run"]


def test_signaling_server_prints_the_command_that_lists_its_nodes() -> None:
    listeners = (Listener("native-1", "gateway:1", path="/my run/native-1.sock"),)
    text = summary(
        node_id="s",
        pid=7,
        source="",
        data_dir="/d",
        run_dir="/my run",
        running={},
        listeners=listeners,
        ready_s=1,
        is_server=True,
    )
    assert shlex.split(text.split("`")[1]) == ["majula", "signaling", "nodes", "--address", "unix:/my run/native-1.sock"]


def test_program_is_named_by_its_path_unless_the_shell_finds_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("majula", "majula.exe"):
        (tmp_path / name).touch(0o700)
    monkeypatch.setattr("sys.executable", str(tmp_path / "python"))
    monkeypatch.setenv("PATH", str(tmp_path / "other"))
    assert Path(find_program()).parent == tmp_path
    monkeypatch.setenv("PATH", str(tmp_path))
    assert find_program() == "majula"
