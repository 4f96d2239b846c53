"""After pip has updated the installation, its commands work on the node of any release that still runs."""

import json
import os
import signal
import subprocess
import sys
from contextlib import closing, suppress

import msgspec
import pytest

import majula
from majula.admin.machine import machine_file
from majula.api.cli.control import CONTROL, ask
from majula.api.cli.status import render
from majula.api.node_status import read_status
from majula.errors import Unavailable
from majula.system.clock import lasts
from tests.cluster.rigs.homes import Home
from tests.releases import RELEASES, release_tree
from tests.waiting import POLL_S, TIMEOUT_S


@pytest.fixture(params=RELEASES)
def home(request, tmp_path_factory):
    """A user whose node of a release is starting. The first releases have no `majula up`."""
    with closing(Home(tmp_path_factory.mktemp("h"))) as home:
        home.file.parent.mkdir(parents=True)
        home.file.write_bytes(machine_file.with_port(machine_file.first_text("old", home.data_dir), home.port))
        with home.file.open("a") as file:
            print(f"run_dir: {home.folder}/r/old", file=file)
        (home.folder / "r").mkdir(mode=0o700)
        variables = home.variables | {"PYTHONPATH": str(release_tree(request.param))}
        with subprocess.Popen([sys.executable, "-P", "-m", "majula.runner", home.file], cwd=home.folder, env=variables) as node:
            yield home
            node.terminate()


def keeps(read, sent):
    """Whether the values that were read have all that was sent."""
    if isinstance(sent, dict):
        return all(keeps(read[key], value) for key, value in sent.items())
    if isinstance(sent, list):
        return all(keeps(*pair) for pair in zip(read, sent, strict=True))
    return read == sent


def read_until(home, is_wanted):
    """The first status that is wanted. All before it must be readable too."""
    seen = []

    def is_missing():
        sent = None
        with suppress(Unavailable):
            sent = ask(home.folder / "r/old" / CONTROL, {"command": "status"})["status"]
        if sent is None:
            return True
        seen.append(status := read_status(sent))
        assert keeps(msgspec.to_builtins(status), sent) and render(status).startswith("node old: ")
        return not is_wanted(status)

    assert not lasts(is_missing, TIMEOUT_S, pause_s=POLL_S)
    return seen[-1]


def test_commands_read_the_node_and_restart_it(home):
    old = read_until(home, lambda status: status.state == "serving")
    assert f"(pid {old.pid}," in home.run("majula status")
    assert f"old is up already\n  gateway  http://127.0.0.1:{home.port}/majula" in home.run("majula up")
    home.run("majula backup archive")
    home.run("majula restart")
    new = json.loads(home.run("majula status --json"))
    assert new["version"] == majula.__version__ and new["pid"] != old.pid


def test_node_is_read_while_it_recovers_and_then_stopped(home):
    old = read_until(home, lambda status: status.state == "serving")
    os.kill(old.admin_pid, signal.SIGKILL)
    read_until(home, lambda status: status.state == "serving" and status.admin_pid != old.admin_pid)
    assert "old is down" in home.run("majula down")
    assert home.pid is None
