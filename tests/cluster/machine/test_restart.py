"""A node of `majula up` comes back from a restart: without its caller, after a change that fails, and on a full disk."""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from majula.admin.machine import background, commands, own_node, restart
from majula.config import load_node_config
from majula.config.changes.editing import edited
from majula.config.fallback import note_of
from majula.datadir import copy_of
from majula.runner.exits import ALREADY_RUNNING, BAD_CONFIG, CANNOT_BIND, CANNOT_WRITE, NOT_READY, USAGE, NodeExit
from majula.testing import free_ports
from majula.testing.processes import is_alive
from tests import small_disk
from tests.cluster.rigs.homes import JOIN, Home, public_address
from tests.waiting import TIMEOUT_S, block_until


@pytest.fixture(scope="module")
def vps(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Home]:
    with closing(Home(tmp_path_factory.mktemp("v"))) as made:
        made.run(f"majula up --public {public_address()} --name vps --compact --port $PORT")
        yield made


@pytest.fixture(scope="module")
def home(tmp_path_factory: pytest.TempPathFactory, vps: Home) -> Iterator[Home]:
    with closing(Home(tmp_path_factory.mktemp("h"))) as made:
        assert "has no node yet" in made.run("majula restart", code=USAGE)
        made.run(f"{JOIN} --compact", vps.invite("home"))
        yield made


def failure(home: Home, command: str, **options: object) -> NodeExit:
    """Of a command in this process, where a test can change its timeout."""
    with pytest.MonkeyPatch.context() as patch, pytest.raises(NodeExit) as failed:
        for name, value in home.variables.items():
            patch.setenv(name, value)
        commands.run([command, json.dumps(options)])
    return failed.value


def is_pending(pid: int, number: signal.Signals) -> bool:
    """Whether this signal waits for the process."""
    mask = Path(f"/proc/{pid}/status").read_text().partition("ShdPnd:")[2].split()[0]
    return bool(int(mask, 16) >> (number - 1) & 1)


def test_change_is_finished_after_its_command_and_all_of_its_session_were_killed(home: Home) -> None:
    former, (port,) = home.pid, free_ports(1)
    os.kill(former, signal.SIGSTOP)  # so the command is still waiting when it is killed
    line = ["sh", "-c", f"exec majula up --port {port}"]
    with subprocess.Popen(line, env=home.variables, stderr=subprocess.PIPE, start_new_session=True) as command:
        block_until(lambda: is_pending(former, signal.SIGTERM))  # On a busy machine, SIGSTOP may still be pending too.
        os.killpg(command.pid, signal.SIGKILL)
        assert b"this goes on if your connection ends" in command.stderr.read()
    assert "is under way" in home.run("majula down", code=ALREADY_RUNNING)
    os.kill(former, signal.SIGCONT)
    subprocess.run(["flock", home.folder / "state/majula/command", "true"], check=True)
    said = home.run("majula up")
    assert "is up already" in said and f":{port}/majula" in said and "is linked to vps" in said
    assert not is_alive(former)


def test_port_that_is_taken_during_the_restart_takes_the_change_back(home: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    before = home.file.read_bytes()
    monkeypatch.setattr(own_node, "not_free", lambda listener: "")
    with socket.create_server(("127.0.0.1", 0)) as other:
        failed = failure(home, "up", port=other.getsockname()[1])
    assert failed.code == CANNOT_BIND and failed.reason.endswith("home runs as before")
    assert failed.reason in (home.folder / "state/majula/node.log").read_text()
    assert home.file.read_bytes() == before
    assert "is up already" in home.run("majula up")


def test_edit_after_which_the_node_does_not_link_is_put_aside(home: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    before = home.file.read_bytes()
    edit = edited(before, {"mesh": {"auth": "token"}, "token": "0123456789abcdef" * 4})
    home.file.write_bytes(edit)
    home.await_status("waits for a restart")
    monkeypatch.setattr(restart, "RELINK_S", 1)
    failed = failure(home, "restart")
    assert failed.code == NOT_READY and "has not linked again" in failed.reason
    assert (home.file.read_bytes(), Path(f"{home.file}.failed").read_bytes()) == (before, edit)
    assert "is linked to vps" in home.run("majula up")


def test_node_that_would_not_start_again_is_not_stopped(home: Home) -> None:
    pid = home.pid
    key = home.data_dir / "identity.key"
    for damaged in ((home.file,), (key, copy_of(key))):
        good = damaged[0].read_bytes()
        for file in damaged:
            file.write_bytes(b"{ 1" + good)
        assert damaged[0].name in home.run("majula restart", code=BAD_CONFIG)
        for file in damaged:
            file.write_bytes(good)
    key.chmod(0o644)
    assert "chmod 600" in home.run("majula restart", code=BAD_CONFIG)
    key.chmod(0o600)
    assert "run_dir" in home.run(f"MAJULA_RUN_ROOT={key} majula restart", code=BAD_CONFIG)
    good = home.file.read_bytes()
    home.file.write_bytes(b"")
    assert home.file.name in home.run("majula restart", code=BAD_CONFIG)
    home.file.write_bytes(good)
    home.run("majula config reload")  # The node may have refused a damaged text, which the next test must not see.
    assert "runs already" in home.run("majula up --foreground --port $PORT", code=ALREADY_RUNNING)
    assert home.pid == pid


def test_node_that_has_refused_its_file_comes_back_with_its_last_revision(home: Home) -> None:
    good = home.file.read_bytes()
    home.file.write_bytes(wrong := b"{ 1" + good)
    home.await_status("denials included, are not in force")
    block_until(lambda: note_of(home.file))  # The status can tell of the refusal before the note is on disk.
    for command in ("restart", f"up --port {free_ports(1)[0]}"):
        assert "invalid YAML" in home.run(f"majula {command}", code=BAD_CONFIG)
    home.run("majula down")
    for name in ("identity.key", "identity/node.crt"):
        (home.data_dir / name).write_bytes(b"")
    said = home.run("majula up")  # it starts the node by the command of its service
    assert "denials included, are not in force" in said and "identity.key is damaged" in said
    assert background.link_of(load_node_config(home.file, text=good).config, "", TIMEOUT_S).state == "up"
    assert home.file.read_bytes() == wrong
    home.file.write_bytes(good)
    for name in ("identity.key", "identity/node.crt"):
        shutil.copy(copy_of(home.data_dir / name), home.data_dir / name)
    home.run("majula config reload")
    assert "problem" not in home.run("majula up")


def test_restart_cures_a_deleted_run_directory_and_a_node_that_hangs(home: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    pid = home.pid
    shutil.rmtree(home.folder / "r")
    assert "run `majula restart`" in home.run("majula up", code=NOT_READY)
    os.kill(pid, signal.SIGSTOP)
    home.file.write_bytes(edited(home.file.read_bytes(), {"drain_s": 0}))
    monkeypatch.setattr(restart, "_HUNG_S", 0)
    for name, value in home.variables.items():
        monkeypatch.setenv(name, value)
    commands.run(["restart", "{}"])
    assert not is_alive(pid)
    assert home.run("majula status").startswith("node home: serving")


def test_commands_work_on_a_full_disk_and_each_start_has_a_new_epoch(tmp_path: Path, vps: Home) -> None:
    def epoch() -> int:
        return next(one["boot_epoch"] for one in json.loads(full.run("majula nodes --json"))["nodes"] if one["is_self"])

    with small_disk.mounted(tmp_path / "d", kib=2_048) as disk, closing(Home(disk)) as full:
        full.run(f"{JOIN} --compact", vps.invite("full"))
        epochs = [epoch()]
        assert "is down" in full.run("majula down")
        small_disk.fill(disk / "filler")
        assert "is linked to vps" in full.run("majula up")
        epochs.append(epoch())
        assert "is full" in full.run("majula status")
        small_disk.fill(disk / "more")
        pid = full.pid
        assert "the disk is full" in full.run(f"majula up --port {free_ports(1)[0]}", code=CANNOT_WRITE)
        assert full.pid == pid
        assert "is linked to vps" in full.run("majula restart")
        epochs.append(epoch())
        assert len(set(epochs)) == 3
        assert "is down" in full.run("majula down")
        assert full.pid is None


def test_single_node_whose_founding_fails_runs_again_under_its_certified_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(own_node, "not_free", lambda listener: "")
    with closing(Home(tmp_path)) as lone, socket.create_server(("127.0.0.1", 0)) as other:
        lone.run("majula up --compact --port $PORT")
        failed = failure(lone, "up", name="other", public=public_address(), port=other.getsockname()[1])
        assert failed.reason.endswith("other runs as before")
        assert lone.run("majula status").startswith("node other: serving")
        assert [path.name for path in lone.file.parent.iterdir()] == ["majula.yaml"]


def test_down_finds_a_node_without_a_log_whose_file_names_another_data_directory(tmp_path: Path) -> None:
    with closing(Home(tmp_path)) as lone:
        (tmp_path / "state/majula/node.log").mkdir(parents=True)
        assert "runs without its log" in lone.run("majula up --compact --port $PORT")
        lone.file.write_bytes(edited(lone.file.read_bytes(), {"data_dir": str(tmp_path / "new")}))
        assert "its file names another" in failure(lone, "restart").reason
        assert "is down" in lone.run("majula down")
        assert lone.pid is None


def test_down_finds_a_node_whose_directories_are_both_deleted(tmp_path: Path) -> None:
    with closing(Home(tmp_path)) as lone:
        lone.run("majula up --compact --port $PORT")
        pid = lone.pid
        for folder in (lone.data_dir, lone.folder / "r"):
            shutil.rmtree(folder)
        assert "is down" in lone.run("majula down")
        assert not is_alive(pid)
