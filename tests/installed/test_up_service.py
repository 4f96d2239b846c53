"""`majula up --service`, with a fake systemd and temporary folders."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from majula.admin.machine import background, commands
from majula.admin.machine.commands import Options
from majula.admin.machine.service import Service
from majula.api import folders
from majula.api.local_sockets import holder_of
from majula.runner.exits import NodeExit
from majula.system import files
from majula.system.services import linux
from majula.testing import free_ports

ANALYZE = shutil.which("systemd-analyze")

FAKE = """
import pathlib, re, shlex, subprocess, sys
here = pathlib.Path(sys.argv[0]).parent
with (here / "calls").open("a") as calls:
    print(*sys.argv[1:], file=calls)
if "start" in sys.argv:
    line = re.search('ExecStart=(.*)', next(here.rglob("majula.service")).read_text())[1].replace(":", "", 1)
    subprocess.Popen(shlex.split(line), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL).stdout.readline()
    (here / "active").touch()
if "stop" in sys.argv:
    (here / "active").unlink(missing_ok=True)
sys.exit("is-active" in sys.argv and not (here / "active").exists())
"""


@pytest.fixture(autouse=True)
def fake_systemd(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, own_surroundings: None) -> None:
    for name in ("systemctl", "loginctl"):
        (tmp_path / name).write_text(f"#!{sys.executable} -S{FAKE}")
        (tmp_path / name).chmod(0o700)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "my config"))
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "data"))
    monkeypatch.setattr(linux, "SYSTEM_UNITS", tmp_path / "system")


def service_of_user(uid: int) -> Service:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(files, "user_id", lambda: uid)
        return Service(folders.node_file())


def time_out(monkeypatch: pytest.MonkeyPatch, verbs: list[str]) -> None:
    """Let a command with each of these verbs in turn reach its timeout. The list keeps those that have not come."""
    real_run = subprocess.run

    def run(command, *, timeout, **options):
        if verbs and verbs[0] in command:
            raise subprocess.TimeoutExpired(verbs.pop(0), timeout)
        return real_run(command, timeout=timeout, **options)

    monkeypatch.setattr(subprocess, "run", run)


def test_long_drain_is_awaited_while_systemd_answers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "active").touch()
    time_out(monkeypatch, verbs := ["stop"] * 3)
    Service(folders.node_file()).stop()
    assert not verbs and not (tmp_path / "active").exists()


def test_file_is_marked_before_the_unit_starts(monkeypatch: pytest.MonkeyPatch) -> None:
    folders.node_file().parent.mkdir(parents=True, exist_ok=True)
    service, seen = Service(folders.node_file()), []
    monkeypatch.setattr(service.job, "start", lambda: seen.append(folders.service_marker(folders.node_file()).exists()))
    service.start(None)
    assert seen == [True]


def test_installed_unit_is_not_usable_while_systemd_does_not_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    service = Service(folders.node_file())
    service.install()
    assert service.is_usable
    time_out(monkeypatch, ["show-environment"])
    assert not service.is_usable


def test_systemd_that_hangs_ends_the_command(monkeypatch: pytest.MonkeyPatch) -> None:
    time_out(monkeypatch, ["stop", "show-environment"])
    with pytest.raises(NodeExit, match="systemctl has not answered within 120 s"):
        Service(folders.node_file()).stop()


def test_service_takes_over_from_the_background_once_and_down_stops_it(tmp_path: Path) -> None:
    pids = []
    try:
        for options in (f'{{"port": {free_ports(1)[0]}}}', '{"service": true}', '{"service": true}'):
            commands.run(["up", options])
            pids.append(holder_of(folders.data_dir()))
        assert pids[0] != pids[1] == pids[2]
        assert (tmp_path / "active").exists()
        commands.down(Options())
        assert holder_of(folders.data_dir()) is None
        assert not (tmp_path / "active").exists()
    finally:
        background.stop(folders.data_dir())


@pytest.mark.skipif(not ANALYZE, reason="needs Debian's systemd")
def test_user_gets_a_unit_that_needs_no_privileges_and_outlasts_the_login(tmp_path: Path) -> None:
    service_of_user(4242).install()
    calls = [line for line in (tmp_path / "calls").read_text().splitlines() if "show" not in line]
    assert calls == ["--user daemon-reload", "--user enable majula.service", "--no-ask-password enable-linger 4242"]
    unit = tmp_path / "my config/systemd/user/majula.service"
    settings = dict(line.partition("=")[::2] for line in unit.read_text().splitlines())
    assert settings["WantedBy"] == "default.target"
    assert not settings.keys() & {"User", "AmbientCapabilities", "ProtectSystem", "ReadWritePaths"}
    done = subprocess.run([ANALYZE, "verify", unit], capture_output=True, text=True)
    assert done.returncode == 0 and unit.name not in done.stderr, done.stderr


def test_user_is_told_if_the_service_would_end_at_logout(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "loginctl").unlink()
    service_of_user(4242).install()
    assert "sudo loginctl enable-linger 4242" in capsys.readouterr().err


def test_user_without_a_manager_has_no_service(tmp_path: Path) -> None:
    (tmp_path / "systemctl").unlink()
    assert not service_of_user(4242).is_usable


def test_unit_of_another_node_is_not_overwritten() -> None:
    Service(folders.node_file().with_name("other.yaml")).install()
    with pytest.raises(NodeExit, match="unit of another node"):
        commands.up(Options(service=True))


def test_without_systemd_nothing_is_written(tmp_path: Path) -> None:
    (tmp_path / "systemctl").unlink()
    with pytest.raises(NodeExit, match="leave out --service"):
        commands.up(Options(service=True))
    assert not folders.config_home().exists()


def test_unit_follows_a_moved_interpreter_and_keeps_the_operators_lines(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    unit = Service(folders.node_file())
    with monkeypatch.context() as patch:
        patch.setattr(sys, "executable", str(tmp_path / "100% gone/python"))
        Service(folders.node_file()).install()
    unit.job.path.write_text(unit.job.path.read_text() + "# mine\n")
    with pytest.raises(NodeExit, match="100% gone/python, which is gone: `majula up --service`"):
        commands.up(Options())
    unit.install()
    text = unit.job.path.read_text()
    assert f'ExecStart=":{sys.executable}"' in text and "# mine" in text and "% gone" not in text
    unit.install()
    assert unit.job.text == text
