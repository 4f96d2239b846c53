"""The node of `majula up` under a memory limit, and a peer without one."""

from __future__ import annotations

import contextlib
import os
import secrets
import subprocess
import sys
from pathlib import Path

import msgspec

from benchmarks import cgroup, machine, node
from benchmarks.scope import ROOT, Scope, StartFailed, wait_until
from majula.system.memory import VARIABLE

_MAIN = "from majula.api.cli.start import main; main()"
_START_S = 60.0
_COMMAND_S = 10.0
_SCOPES = ("publish:>", "subscribe:>", "call:>", "register:>")
_LISTENING = "token: '{token}'\nchannels: [{{type: server, protocol: tcp, listen_addr: '127.0.0.1:{port}'}}]\n"
_DIALLING = "token: '{token}'\nchannels: [{{type: client, protocol: tcp, remote_addr: '127.0.0.1:{port}', peer_id: {peer}}}]\n"


class _Finding(msgspec.Struct):
    code: str


class _Role(msgspec.Struct):
    restarts: int


class Status(msgspec.Struct):
    """The fields of `majula status --json` that a scene reads."""

    findings: list[_Finding]
    roles: list[_Role]


class LimitedNode:
    """A running node with a home of its own in the scope.

    Attributes:
        group: its cgroup. With None, the node is only told its limit.
        port, websocket: of its gateway. token_file: has a token for programs, which have none of the owner's privileges.
    """

    def __init__(self, scope: Scope, name: str, *, limit_mib: int, group: Path | None) -> None:
        self.group = group
        self.port = node.free_port()
        self.websocket = f"ws://127.0.0.1:{self.port}"
        self._scope = scope
        self._name = name
        self._home = scope.directory / name
        self._home.mkdir(mode=0o700)
        self._variables = [f"PATH={os.environ['PATH']}", f"HOME={self._home}", f"XDG_RUNTIME_DIR={self._home}"]
        if group is None:
            self._variables.append(f"{VARIABLE}={limit_mib}")
        self._process = self._start()
        self.token_file = str(self._home / "token")
        self.run("token", "create", *(f"--scope={right}" for right in _SCOPES), "--output", self.token_file)

    def link(self, peer: str, *, own: str, of_peer: str) -> None:
        """Start a peer outside the cgroup, and restart this node with a link to it. Each gets further lines of configuration."""
        channel = {"token": secrets.token_hex(32), "port": node.free_port(), "peer": peer}
        node.start(self._scope, name=peer, more=_LISTENING.format_map(channel) + of_peer)
        self._scope.end([self._process])
        with (self._home / ".config/majula/majula.yaml").open("a") as config:
            config.write(_DIALLING.format_map(channel) + own)
        self._process = self._start()
        log = self._scope.log(self._name)
        wait_until(lambda: self._reaches(peer), self._process, log, timeout_s=_START_S, poll_s=0.2)

    def run(self, *words: str, timeout_s: float = _COMMAND_S) -> str:
        """Run a command of the node's owner outside the cgroup, and return its output.

        Raises:
            StartFailed: it has failed, or did not end in time.
        """
        done = self._run(words, timeout_s)
        if done.returncode:
            raise StartFailed(f"`majula {words[0]}` has failed: {done.stderr.strip()}")
        return done.stdout

    def status(self) -> Status | None:
        """None: `majula status` got no answer. Its exit code also tells of findings, so only its output counts."""
        with contextlib.suppress(StartFailed, msgspec.DecodeError):
            return msgspec.json.decode(self._run(("status", "--json"), _COMMAND_S).stdout, type=Status)
        return None

    def shed(self) -> dict[str, int] | None:
        """None: `majula metrics` got no answer."""
        with contextlib.suppress(StartFailed):
            return node.shed_counts(self.run("metrics"))
        return None

    def pids(self) -> list[int]:
        """All its processes; none if the node has ended."""
        if self._process.poll() is not None:
            return []
        return [self._process.pid, *machine.descendants(self._process.pid)]

    def size_mib(self) -> float:
        return machine.pss_mb(self.pids())

    def _start(self) -> subprocess.Popen[bytes]:
        command = self._command("up", "--foreground", "--name", self._name, "--port", str(self.port))
        process = self._scope.spawn(cgroup.inside(self.group, command) if self.group else command, name=self._name)
        wait_until(lambda: node.is_ready(self.port), process, self._scope.log(self._name), timeout_s=_START_S, poll_s=0.05)
        return process

    def _reaches(self, peer: str) -> bool:
        return self._run(("ping", "--count", "1", peer), _START_S).returncode == 0

    def _run(self, words: tuple[str, ...], timeout_s: float) -> subprocess.CompletedProcess[str]:
        try:
            return subprocess.run(self._command(*words), capture_output=True, text=True, timeout=timeout_s, check=False, cwd=ROOT)
        except subprocess.TimeoutExpired:
            raise StartFailed(f"`majula {words[0]}` did not end within {timeout_s:g} s") from None

    def _command(self, *words: str) -> list[str]:
        # No variable of the user may lead a command to another node.
        return ["env", "-i", *self._variables, sys.executable, "-c", _MAIN, *words]
