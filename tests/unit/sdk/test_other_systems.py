"""The client and the command line on systems that lack what Linux has. Their absence is made here."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.local_gateway import Served, serve_http

REPOSITORY = Path(__file__).parents[3]


# What Windows' Python does not have, of the modules that a client might reach for. The loop and libraries that are right for such
# a system are there; those of this system were loaded, with what they need, before it is taken away.
ELSEWHERE = """
import asyncio, os, signal, socket, subprocess, sys
import aiohttp, click, msgspec, msgspec.json, msgspec.msgpack, ssl, tempfile
loop = asyncio.new_event_loop()
for name in "fcntl grp pwd resource termios tty pty uvloop psutil setproctitle thespian".split():
    sys.modules[name] = None
for module, names in {
    os: "fork getuid geteuid getgid kill killpg pidfd_open register_at_fork sched_getaffinity chown getpgid setsid wait4 "
        "posix_spawn eventfd memfd_create sendfile",
    signal: "SIGKILL SIGSTOP SIGCONT SIGHUP SIGUSR1 SIGCHLD setitimer pthread_sigmask sigwait",
    socket: "AF_UNIX SO_PEERCRED SCM_RIGHTS CMSG_LEN MSG_DONTWAIT SO_REUSEPORT send_fds recv_fds",
}.items():
    for name in names.split():
        if hasattr(module, name):
            delattr(module, name)
os.process_cpu_count = os.cpu_count  # as Python defines it where `sched_getaffinity` is missing
"""

USED = """
sys.platform = "darwin"
import majula
from majula.errors import InvalidRequest, MajulaError
async def main():
    async with majula.connect({address!r}) as client:
        subscription = await client.subscribe("t")
        await client.publish("t", 1, ack=True)
        assert (await subscription.receive()).payload == 1
        assert await client.call("echo", {{"a": 1}}, provider="init") == {{"echo": {{"a": 1}}}}
    try:
        await majula.connect("unix:/run/x.sock")
    except InvalidRequest as error:
        print(error)
    try:
        majula.connect()
    except MajulaError as error:
        print(error)
loop.run_until_complete(main())
"""


def run(program: str) -> subprocess.CompletedProcess[str]:
    environment = {name: value for name, value in os.environ.items() if not name.startswith("MAJULA_")}
    return subprocess.run(
        [sys.executable, "-c", program], cwd=REPOSITORY, env=environment, capture_output=True, text=True, timeout=60, check=False
    )


@pytest.fixture
async def served() -> AsyncIterator[Served]:
    async with serve_http() as one:
        yield one


@pytest.mark.parametrize("scheme", ["ws", "http"])
async def test_a_client_runs_and_says_what_is_not_there(served: Served, scheme: str) -> None:
    done = await asyncio.to_thread(run, ELSEWHERE + USED.format(address=f"{scheme}://127.0.0.1:{served.port}"))
    assert done.stderr == ""
    unix, none = done.stdout.splitlines()
    assert "no Unix sockets" in unix
    assert "MAJULA_ADDRESS" in none


@pytest.mark.parametrize("statement", ["import majula; majula.sync.connect", "import majula.api.cli.main"])
def test_it_can_be_imported(statement: str) -> None:
    done = run(ELSEWHERE + statement)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize("command", [["--help"], ["call", "--help"], ["token", "--help"], ["node", "--help"]])
def test_the_command_line_explains_itself(command: list[str]) -> None:
    done = run(ELSEWHERE + f"sys.argv = ['majula', *{command!r}]\nfrom majula.api.cli.main import main\nmain()")
    assert (done.returncode, done.stderr) == (0, "")
    assert "Usage:" in done.stdout


def test_a_node_says_in_one_sentence_that_it_needs_linux() -> None:
    program = "import sys\nsys.platform = 'darwin'\nimport runpy\nrunpy.run_module('majula.runner', run_name='__main__')"
    done = run(program)
    assert done.returncode == 71
    (sentence,) = done.stderr.splitlines()
    assert "needs Linux" in sentence


def test_the_pytest_plugin_and_every_command_can_be_loaded() -> None:
    program = """
import majula.testing.plugin
sys.modules["psutil"] = psutil
from majula.testing import Mesh, Node, SyncNode
from majula.api.cli.reference import render
render()
"""
    done = run("import psutil, pytest" + ELSEWHERE + program)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize("command", [["status"], ["status", "--run-dir", "x"], ["node", "stop"], ["demo"]])
def test_commands_for_a_local_node_say_that_it_needs_linux(command: list[str]) -> None:
    done = run(ELSEWHERE + f"sys.platform = 'darwin'\nfrom majula.api.cli.main import main\nmain({command!r})")
    assert done.returncode == 3
    assert "needs Linux" in done.stderr


def test_a_command_serves_on_a_loop_without_signal_handlers() -> None:
    program = """
type(loop).add_signal_handler = asyncio.AbstractEventLoop.add_signal_handler
from majula.api.cli.requests import on_stop_signals
async def main():
    on_stop_signals(print)
loop.run_until_complete(main())
"""
    done = run(ELSEWHERE + program)
    assert (done.returncode, done.stderr) == (0, "")


def test_a_node_refuses_an_old_kernel_in_one_sentence() -> None:
    program = """
import errno, os, runpy, sys
def waitid(*arguments):
    raise OSError(errno.EINVAL, "Invalid argument")  # as Linux 5.3 answers P_PIDFD
os.waitid = waitid
sys.argv.append("missing.yaml")
runpy.run_module("majula.runner", run_name="__main__")
"""
    done = run(program)
    assert done.returncode == 71
    (sentence,) = done.stderr.splitlines()
    assert "needs Linux 5.4" in sentence
