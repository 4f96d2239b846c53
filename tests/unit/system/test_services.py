"""The job of `majula up --service` on macOS and Windows, with a stand-in for its manager. Linux tests that of macOS."""

from __future__ import annotations

import json
import os
import socket
import sys
from pathlib import Path

import pytest

from majula.admin.machine import background, commands
from majula.admin.machine.service import Service
from majula.api import folders
from majula.api.local_sockets import holder_of
from majula.runner.exits import NodeExit
from majula.system import NAME
from majula.system.clock import lasts
from majula.system.services import Launch, LoginJob
from majula.testing import free_ports
from tests.unit.system import managers

PROGRAM = """
import os, socket, sys, time
print("said", file=sys.stderr, flush=True)
with socket.create_connection(("127.0.0.1", int(os.environ["PORT"]))) as test:
    test.sendall(os.getcwd().encode() + b"\\n")
    time.sleep(600)
"""


@pytest.fixture(autouse=True)
def manager(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    managers.install(tmp_path / "manager", monkeypatch)
    monkeypatch.setenv("PATH", f"{tmp_path / 'manager'}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setenv("HOME", str(tmp_path))
    for name, folder in (("CONFIG", "R & ü"), ("DATA", "data"), ("STATE", "state")):
        monkeypatch.setenv(f"XDG_{name}_HOME", str(tmp_path / folder))
    monkeypatch.setattr("majula.admin.machine.service.HAS_SYSTEMD", False)
    return tmp_path / "manager"


def test_job_runs_in_its_folder_with_its_log_and_ends_at_a_stop_or_a_new_start(tmp_path: Path) -> None:
    (tmp_path / "program.py").write_text(PROGRAM)
    file, log = folders.node_file(), tmp_path / "log"
    file.parent.mkdir(parents=True)
    with socket.create_server(("127.0.0.1", 0)) as server:
        paths = os.pathsep.join([str(tmp_path), os.environ.get("PYTHONPATH", "")])
        job = LoginJob(
            Launch(Path(sys.executable), "program", file, log, {"PORT": str(server.getsockname()[1]), "PYTHONPATH": paths})
        )
        job.path.parent.mkdir(parents=True)
        job.path.write_bytes(job.wanted_text().encode())
        job.register()
        try:
            job.start()
            for ending in (job.start, job.stop):
                with server.accept()[0] as connection, connection.makefile("rb") as lines:
                    assert Path(lines.readline().decode().strip()) == file.parent and job.is_running
                    ending()
                    assert lines.read() == b""
        finally:
            job.stop()
    assert not job.is_running
    assert log.read_text().split().count("said") == 2


def test_job_needs_no_administrator_and_is_stopped_by_neither_time_nor_batteries(manager: Path) -> None:
    service = Service(folders.node_file())
    service.install()
    if NAME == "Windows":
        wanted = [
            "LeastPrivilege",
            "<LogonTrigger><UserId>S-1-",
            "Limit>PT0S",
            "IfOnBatteries>false",
            "GoingOnBatteries>false",
            "pythonw",
        ]
        assert all(part in (manager / "job").read_text("utf-8") for part in wanted)
    else:
        assert "Library/LaunchAgents" in str(service.job.path) and "<key>RunAtLoad</key>\n\t<true/>" in service.job.text
    service.write("")
    assert not service.is_installed and not service.job.is_name_taken and not service.job.path.exists()


def test_job_of_another_node_is_not_overwritten(tmp_path: Path) -> None:
    Service(tmp_path / "other" / "majula.yaml").install()
    with pytest.raises(NodeExit, match="of another node"):
        commands.up(commands.Options(service=True))
    assert not folders.node_file().exists()
    is_task = LoginJob.KIND == "scheduled task"
    with pytest.raises(NodeExit, match="in the Task Scheduler" if is_task else "starts another file"):
        commands.down(commands.Options(disable=True))


def test_job_follows_a_moved_interpreter(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "pythonw.exe").touch()
    with monkeypatch.context() as patch:
        patch.setattr(sys, "executable", str(tmp_path / "python.exe"))
        Service(folders.node_file()).install()
    (tmp_path / "pythonw.exe").unlink()
    service = Service(folders.node_file())
    with pytest.raises(NodeExit, match="which is gone: `majula up --service`"):
        service.check_installed()
    service.install()
    service.check_installed()


def test_refusal_of_the_manager_is_told(manager: Path) -> None:
    (manager / "refuses").touch()
    service = Service(folders.node_file())
    with pytest.raises(NodeExit, match=r"has failed \((FEHLER: Ungültiger|Bootstrap failed)"):
        service.install()
        service.start(None)


def test_without_a_login_at_the_screen_nothing_is_written(monkeypatch: pytest.MonkeyPatch) -> None:
    if NAME == "Windows":
        monkeypatch.setattr("majula.system.services.windows.kernel32.ProcessIdToSessionId", lambda pid, session: 0)
    else:
        monkeypatch.setattr("majula.system.services.macos.succeeds", lambda *command: False)
    with pytest.raises(NodeExit, match="needs a login at the screen"):
        commands.up(commands.Options(service=True))
    assert not folders.config_home().exists()


@pytest.mark.long
def test_job_takes_over_once_and_restart_and_down_go_through_it(manager: Path, capsys: pytest.CaptureFixture[str]) -> None:
    def run(command: str, **options: object) -> int | None:
        commands.run([command, json.dumps(options)])
        return holder_of(folders.data_dir())

    def service() -> Service:
        return Service(folders.node_file())

    try:
        assert run("up", single=True, port=free_ports(1)[0]) != (taken := run("up", service=True))
        assert service().is_active and run("up", service=True) == run("up") == taken
        assert run("restart") not in (taken, None) and service().is_active
        assert run("down") is None and not service().is_active
        assert "so does the next login" in capsys.readouterr().out
        assert run("up") and service().is_active
        assert run("down", disable=True) is None and not service().job.is_name_taken
        assert not lasts(lambda: (manager / "job").exists(), 30)
        assert folders.log_file().read_text().count('"node.ready"') == 4
    finally:
        background.stop(folders.data_dir())
