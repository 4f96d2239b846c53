"""Nodes on a 32-bit system, which `rigs/narrow` imitates, and on a system without systemd."""

import json
import re
import subprocess
import sys
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path

import psutil
import pytest
import trustme

from majula.testing import free_ports
from tests.cluster.rigs.homes import JOIN, Home, public_address
from tests.forks import stand_in, variables_for_shell
from tests.named import REPOSITORY
from tests.waiting import block_until

GUIDE = (REPOSITORY / "docs/guides/systems.md").read_text()
BOOT_LINES = re.findall(r"\| `([^`]*/majula up[^`]*)` \|", GUIDE)

# Both clients, and a forked child with a client of its own, call the other node.
PROGRAM = """
import os, majula, majula.sync

async def ask():
    async with majula.connect() as client:
        await client.ping("vps")

majula.run(ask())
with majula.sync.connect() as client:
    if (child := os.fork()) == 0:
        with majula.sync.connect() as own:
            own.ping("vps")
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0
    client.ping("vps")
"""


@pytest.fixture(scope="module")
def vps(tmp_path_factory):
    """An ordinary node, which also takes links by KCP at `kcp`."""
    with closing(Home(tmp_path_factory.mktemp("v"))) as made:
        made.run(f"majula up --single --public {public_address()} --name vps --port $PORT")
        made.kcp = f"127.0.0.1:{free_ports(1)[0]}"
        made.run(f"majula channels add server {made.kcp} --protocol kcp")
        yield made


@pytest.fixture
def board(tmp_path_factory):
    with closing(Home(tmp_path_factory.mktemp("b"))) as made:
        made.variables.pop(stand_in.SERVER, None)  # a fork would have imported uvloop already
        made.variables |= variables_for_shell(None) | {"PYTHONPATH": str(REPOSITORY / "tests/cluster/rigs/narrow")}
        yield made


def links_of(home):
    return [link for link in json.loads(home.run("majula links --json"))["links"] if link["state"] == "up"]


def test_certificate_of_a_site_that_lasts_beyond_2038_is_listed(board):
    issued = trustme.CA().issue_cert("localhost", not_after=datetime(2050, 1, 1, tzinfo=UTC))
    file = board.folder / "site.pem"
    file.touch(0o600)
    file.write_bytes(issued.private_key_and_cert_chain_pem.bytes())
    http, https = free_ports(2)
    board.run("majula up --single --name pi --port $PORT")
    board.run(f"majula proxies enable --http 127.0.0.1:{http} --https 127.0.0.1:{https} --yes")
    board.run(f"majula config apply --set 'proxy.certificates=[{{cert_file: {file}, key_file: {file}}}]'")
    block_until(lambda: "2050-01-01T00:00:00Z" in board.run("majula proxies certificates"))
    assert "OverflowError" not in (board.folder / "state/majula/node.log").read_text()


@pytest.mark.parametrize("layout", ["separate", "compact", "single"])
def test_node_and_clients_work_without_uvloop_and_setproctitle(board, vps, layout):
    option = "" if layout == "separate" else f"--{layout}"
    board.run(f"{JOIN} --name pi-{layout} {option}", vps.invite())
    assert [link["peer"] for link in links_of(board)] == ["vps"]
    (board.folder / "program.py").write_text(PROGRAM)
    board.run("python program.py")

    board.run(f"majula channels add client {vps.kcp} --protocol kcp")
    board.run("majula channels remove public --yes")
    block_until(lambda: [link["protocol"] for link in links_of(board)] == ["kcp"])
    board.run("python program.py")

    runner = psutil.Process(board.pid)
    loaded = "".join(Path(f"/proc/{one.pid}/maps").read_text() for one in (runner, *runner.children(recursive=True)))
    assert "/uvloop/" not in loaded and "/setproctitle/" not in loaded


def test_demo_runs_without_uvloop_and_setproctitle(board):
    assert "both nodes have drained and stopped (exit code 0)" in board.run("majula demo")


def test_guide_has_three_ways_to_start_at_boot():
    assert len(BOOT_LINES) == 3


@pytest.mark.parametrize("line", BOOT_LINES)
def test_line_for_the_boot_starts_the_node_in_an_empty_environment(line, tmp_path_factory):
    """cron and `su -` set HOME, and the test takes their place. A task scheduler may set nothing."""
    folder = tmp_path_factory.mktemp("u")
    command = folder / ".local/bin/majula"
    command.parent.mkdir(parents=True)
    command.symlink_to(Path(sys.executable).with_name("majula"))
    login = {"HOME": str(folder), "XDG_RUNTIME_DIR": str(tmp_path_factory.mktemp("r"))}
    inner = re.sub(r"^@reboot |^su - USER -c '|'$", "", line)
    at_boot = {} if inner == line else {"HOME": str(folder)}

    def run(words, environment):
        done = subprocess.run(["/bin/sh", "-c", words], env=environment, cwd="/", stdin=subprocess.DEVNULL, capture_output=True)
        assert done.returncode == 0, done
        return done.stdout.decode()

    try:
        run(f"{command} up --single --name nas --port {free_ports(1)[0]} && {command} down", login)
        run(inner.replace("~USER", str(folder)), at_boot)  # its pipes close, so the node holds none of them
        assert "node nas: serving" in run(f"{command} status", login)
    finally:
        run(f"{command} down", login)
