"""Gives each worker of a test run a fork server, and lets `majula.testing.Node` use it."""

import asyncio
import os
import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from majula.testing import Node
from majula.testing.processes import send
from tests.forks import stand_in

REAL_STARTS = (
    # the main path, and installations
    "tests/cluster/test_main_path.py",
    "tests/cluster/node/test_layouts.py",
    "tests/documents/test_readme.py",
    "tests/documents/test_tutorial.py",
    "tests/installed/",
    "tests/netns/test_machines.py",
    "tests/systems/",
    "tests/unit/",
    "benchmarks/tests/unit/",
    # how processes start, are updated and end
    "tests/cluster/clients/test_commands_as_first_process.py",
    "tests/cluster/clients/test_cut_off_commands.py",
    "tests/cluster/store/test_command_workers.py",
    "tests/cluster/machine/test_machine.py",
    "tests/cluster/machine/test_nas.py",
    "tests/cluster/node/test_node_cli.py",
    "tests/cluster/node/test_node_lifecycle.py",
    "tests/cluster/machine/test_restart.py",
    "tests/cluster/faults/test_runner_faults.py",
    "tests/cluster/node/test_single.py",
    "tests/cluster/testing/test_testing_node.py",
    "tests/cluster/machine/test_update.py",
    "tests/cluster/machine/test_update_under_programs.py",
    # what /proc shows of a process: its arguments, environment and memory
    "tests/cluster/config/test_config_reload.py",
    "tests/cluster/identity/test_key_isolation.py",
    "tests/cluster/faults/test_out_of_memory.py",
    "tests/security/test_secrets_shown.py",
)
"""The files and folders that start a new Python for each node and command. So do all tests that are marked `long`."""


class Forks:
    """A pytest plugin. folder: for the server's socket and the command `majula`; it does not exist yet."""

    def __init__(self, folder: Path) -> None:
        self._socket = folder / "server.sock"
        self._server: subprocess.Popen | None = None
        self._patch = pytest.MonkeyPatch()
        spawn = Node._spawn

        async def fork_or_spawn(node: Node):
            match node._prefix:
                case []:
                    environment = node._environment
                case ["nsenter", "--target", pid, "--net", "--"]:
                    environment = node._environment | {stand_in.NETWORK: pid}
                case _:
                    return await spawn(node)
            return await Fork.start([node._module, str(node.config)], environment) or await spawn(node)

        self._patch.setattr(Node, "_spawn", fork_or_spawn)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        if item.config.getoption("--real-starts") or item.nodeid.startswith(REAL_STARTS) or item.get_closest_marker("long"):
            os.environ.pop(stand_in.SERVER, None)
            return
        if self._server is None:
            command = [sys.executable, "-m", "tests.forks.server", self._socket]
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            # Its own process group keeps Ctrl-C away: the server must live to end its forks.
            self._server = subprocess.Popen(command, cwd=Path(__file__).parents[2], process_group=0, **pipes)
            assert self._server.stdout.readline(), "the fork server has not started"
        os.environ[stand_in.SERVER] = str(self._socket)

    def pytest_unconfigure(self) -> None:
        self._patch.undo()
        if self._server is not None:
            self._server.communicate()


class Fork:
    """A fork of the server, with those members of `asyncio.subprocess.Process` that tests use."""

    def __init__(self, connection, pid: int, stdout: asyncio.StreamReader, stderr: asyncio.StreamReader) -> None:
        self.pid, self.stdout, self.stderr = pid, stdout, stderr
        self.returncode: int | None = None
        self._ending = asyncio.create_task(self._await_end(connection))

    @classmethod
    async def start(cls, words: list[str], environment: dict[str, str]):
        """Run a module with its arguments. Returns None if that needs a real start."""
        (stdout, their_stdout), (stderr, their_stderr) = await _pipe(), await _pipe()
        with open(os.devnull) as nothing, their_stdout, their_stderr:
            connection = stand_in.ask(words, environment, (nothing.fileno(), their_stdout.fileno(), their_stderr.fileno()))
        if connection is None:
            return None
        connection.setblocking(False)
        if pid := await asyncio.get_running_loop().sock_recv(connection, 16):
            return cls(connection, int(pid), stdout, stderr)
        connection.close()
        return None

    async def wait(self) -> int:
        return await asyncio.shield(self._ending)

    def send_signal(self, number: int) -> None:
        if self.returncode is not None:
            raise ProcessLookupError
        send(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    async def _await_end(self, connection) -> int:
        with closing(connection):
            self.returncode = int(await asyncio.get_running_loop().sock_recv(connection, 16))
        return self.returncode


async def _pipe():
    """A reader, and the file that writes to it."""
    reading, writing = map(open, os.pipe(), ("rb", "wb"), strict=True)
    reader = asyncio.StreamReader(limit=1 << 20)
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), reading)
    return reader, writing
