"""Users with a home directory each, for `majula up` and `majula join`."""

from __future__ import annotations

import asyncio
import json
import socket
import subprocess
import time
from contextlib import suppress
from pathlib import Path

import pytest

from majula.admin.machine import background, commands
from majula.api.local_sockets import holder_of
from majula.runner.exits import NodeExit
from majula.testing import free_ports
from tests.crashes import STATE_LOG, watch_log
from tests.forks import own_server, variables_for_shell
from tests.waiting import TIMEOUT_S

JOIN = "majula join --token - --port $PORT"


class Home:
    """A user's folders. `$PORT` is a free port for the gateway."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.file = folder / "config/majula/majula.yaml"
        self.data_dir = folder / "data/majula"
        watch_log(folder / "state" / STATE_LOG)
        (self.port,) = free_ports(1)
        self.variables = {f"XDG_{name.upper()}_HOME": str(folder / name) for name in ("config", "data", "state")}
        self.variables |= {"MAJULA_RUN_ROOT": str(folder / "r"), "PORT": str(self.port), "MAJULA_MEMORY_MIB": "8192"}
        self.variables |= variables_for_shell(own_server())

    @property
    def pid(self) -> int | None:
        return holder_of(self.data_dir)

    def start(self, line: str) -> subprocess.Popen[str]:
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.Popen(["sh", "-c", line], cwd=self.folder, env=self.variables, text=True, **pipes)

    def run(self, line: str, given: str = "", code: int = 0) -> str:
        process = self.start(line)
        said = process.communicate(given)[0]
        assert process.returncode == code, said
        return said

    def await_status(self, words: str) -> str:
        deadline = time.monotonic() + TIMEOUT_S
        while words not in (said := self.run("majula status")):
            assert time.monotonic() < deadline, said
            time.sleep(0.5)
        return said

    def invite(self, words: str = "") -> str:
        return json.loads(self.run(f"majula invite --json {words}"))["invitation"]

    def refusal(self, invite: str, **options: str) -> NodeExit:
        """Of `join` in this process, which is quicker and lets a test set the clock."""
        with pytest.MonkeyPatch.context() as patch:
            for name, value in (self.variables | {"INVITE": invite}).items():
                patch.setenv(name, value)
            with pytest.raises(NodeExit) as refused:
                commands.run(["join", json.dumps({"source": "env:INVITE", "port": self.port, **options})])
        return refused.value

    def close(self) -> None:
        background.stop(self.data_dir)


def public_address() -> str:
    """On loopback, with a free port after it."""
    while True:
        (port,) = free_ports(1)
        with suppress(OSError), socket.create_server(("127.0.0.1", port + 1)):
            return f"127.0.0.1:{port}"


def configure(home: Home, name: str, **more: object) -> None:
    values = {"node_id": name, "data_dir": str(home.data_dir), "processes": "compact", "drain_s": 0}
    home.file.parent.mkdir(parents=True)
    home.file.touch(0o600)
    home.file.write_text(json.dumps(values | {"majula_servers": [{"port": home.port}]} | more))


def ask(home: Home, method: str, *arguments: object, **options: object):
    async def asking():
        async with background.connect(f"unix:{next((home.folder / 'r').rglob('native*.sock'))}") as client:
            return await getattr(client, method)(*arguments, **options)

    return asyncio.run(asking())
