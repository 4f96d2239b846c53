"""The unit as systemd reads it, and what a node tells systemd. No service is started."""

import asyncio
import os
import re
import shutil
import socket
import subprocess
import sys
from contextlib import suppress

import pytest
from click.testing import CliRunner

from majula.api.cli.main import main
from majula.runner.process import notify_systemd
from tests.cluster.rigs.node_rig import NodeRig


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs Debian's systemd")
@pytest.mark.parametrize("name", ["plain", "my nodes; 100% %h $HOME ${USER} "])
def test_systemd_accepts_the_unit_and_reads_its_paths_as_text(tmp_path, monkeypatch, name):
    folder, unit = tmp_path / name, tmp_path / "majula-b.service"
    folder.mkdir()
    (folder / "node.yaml").write_text("data_dir: /srv/node\nraft: [{group: a, dbpath: ../disk}, {group: b}]")
    (folder / "python").symlink_to(sys.executable)
    monkeypatch.setattr(sys, "executable", str(folder / "python"))
    monkeypatch.chdir(folder)
    unit.write_text(CliRunner().invoke(main, ["node", "unit", "node.yaml", "--user", "mesh"]).stdout)

    def verify(level):
        environment = os.environ | {"SYSTEMD_LOG_LEVEL": level}
        return subprocess.run(["systemd-analyze", "verify", unit], env=environment, capture_output=True, text=True)

    done = verify("info")
    assert done.returncode == 0 and unit.name not in done.stderr, done.stderr
    read = {line.lstrip() for line in re.sub(r"\\(?=\$)", "", verify("debug").stdout).replace('"', "").splitlines()}
    assert read >= {
        "Type: notify",
        "User: mesh",
        "RuntimeDirectory: majula-b",
        "Environment: XDG_RUNTIME_DIR=/run/majula-b",
        "WatchdogSec: 1min",
        *(f"RequiresMountsFor: {path} (origin-file)" for path in (folder, "/srv/node", tmp_path / "disk")),
        "AmbientCapabilities: cap_net_bind_service",
        f"Command Line: {folder}/python -P -m majula.runner {folder}/node.yaml",
        f"WorkingDirectory: {folder}",
        f"ReadWritePaths: {folder}",
    }
    assert '\nExecStart=":' in unit.read_text()  # `$` is expanded only at the start, so systemd does not show this
    # What shared folders, tunnels and nginx need.
    assert read >= {"ProtectSystem: full", "ProtectHome: no", "PrivateTmp: no", "PrivateNetwork: no"}


@pytest.mark.parametrize(
    ("name", "user", "reason"),
    [(name, "majula", "a unit cannot name") for name in ("a\nUser=root", 'a"b', "a\\", "a\udcff")]
    + [("a", user, "--user") for user in ("", "%u", "majula\n")],
)
def test_text_that_would_change_the_unit_is_refused(tmp_path, name, user, reason):
    (tmp_path / name).touch()
    done = CliRunner().invoke(main, ["node", "unit", str(tmp_path / name), "--user", user])
    assert (done.exit_code, done.stdout) == (2, "") and reason in done.stderr


@pytest.fixture
def systemd():
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listening:
        listening.setblocking(False)
        yield listening


async def test_node_says_ready_when_it_serves_and_stopping_when_it_drains(tmp_path, monkeypatch, systemd):
    systemd.bind(str(tmp_path / "notify"))
    monkeypatch.setenv("NOTIFY_SOCKET", systemd.getsockname())
    loop, is_called = asyncio.get_running_loop(), asyncio.Event()
    node = NodeRig(tmp_path / "n", module="majula.runner")

    async def until_notified():
        is_called.set()
        return (await loop.sock_recv(systemd, 100)).decode()

    async def first_notice():
        return await loop.sock_recv(systemd, 100), (await node.status())["state"]

    first = asyncio.create_task(first_notice())
    async with node:
        assert await first == (b"READY=1", "serving")
        client = await node.connect()
        await client.register("wait", until_notified)
        call = asyncio.ensure_future(client.call("wait"))
        await is_called.wait()
        node.process.terminate()
        assert await call == "STOPPING=1"
        assert await node.ended() == 0


async def test_node_feeds_the_watchdog_again_and_again(tmp_path, monkeypatch, systemd):
    systemd.bind(str(tmp_path / "notify"))
    monkeypatch.setenv("NOTIFY_SOCKET", systemd.getsockname())
    monkeypatch.setenv("WATCHDOG_USEC", "400000")
    monkeypatch.delenv("WATCHDOG_PID", raising=False)
    async with NodeRig(tmp_path / "n", module="majula.runner"), asyncio.timeout(30):
        with suppress(BlockingIOError):
            while systemd.recv(100):  # what it has sent while it started
                pass
        for _ in range(3):
            assert await asyncio.get_running_loop().sock_recv(systemd, 100) == b"WATCHDOG=1"


def test_socket_of_systemd_may_be_abstract(monkeypatch, systemd):
    systemd.bind("")  # Linux chooses the name
    monkeypatch.setenv("NOTIFY_SOCKET", "@" + systemd.getsockname()[1:].decode())
    notify_systemd("READY=1")
    assert systemd.recv(100) == b"READY=1"


def test_missing_socket_of_systemd_is_only_a_warning(tmp_path, monkeypatch, caplog):
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "gone"))
    notify_systemd("READY=1")
    assert "NOTIFY_SOCKET" in caplog.text
