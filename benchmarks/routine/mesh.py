"""Three machines on loopback, set up by the commands of the guides, and their programs."""

from __future__ import annotations

import json
import os
import queue
import signal
import subprocess
import sysconfig
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from typing import ClassVar

import msgspec

from benchmarks.routine.features import MACHINES, MAJULA, ON_LOOPBACK, WITH_A_COPY
from benchmarks.routine.journal import Told
from benchmarks.routine.routes import Rerouted
from benchmarks.scope import Scope, StartFailed, python, tail
from majula.testing import free_ports
from tests.netns.long_run.features import GROUP, SITE, STORE
from tests.netns.long_run.records import Idle, Record

TIMEOUT_S = 90.0
_POLL_S = 0.1
_MAJULA = str(Path(sysconfig.get_path("scripts"), "majula"))
_decode = msgspec.json.Decoder(Record | Rerouted | Told).decode


def comes_true(is_true: Callable[[], object], within_s: float = TIMEOUT_S) -> bool:
    give_up_at = time.monotonic() + within_s
    while not is_true():
        if time.monotonic() > give_up_at:
            return False
        time.sleep(_POLL_S)
    return True


class Program:
    """A process of `programs`. A thread passes its records on, each with its time."""

    def __init__(self, mesh: Mesh, kind: str, machine: str, *arguments: object, carrier: str = MAJULA) -> None:
        self.kind = kind
        self.machine = machine
        self.carrier = carrier
        name = f"{kind}-{machine}"
        command = mesh.at(machine, python("benchmarks.routine.programs", kind, machine, *map(str, arguments)))
        self._process = mesh.scope.worker(command, name=name).process
        self._log = mesh.scope.log(name)
        self._records = mesh.records
        self._is_idle = threading.Event()
        threading.Thread(target=self._read, daemon=True).start()

    def order(self, order: str) -> None:
        assert self._process.stdin is not None
        if self._process.poll() is not None:
            raise self._failure("has ended")
        os.write(self._process.stdin.fileno(), f"{order}\n".encode())

    def wait_until_idle(self) -> None:
        comes_true(lambda: self._is_idle.is_set() or self._process.poll() is not None)
        if not self._is_idle.is_set():
            raise self._failure("has ended or hangs")
        self._is_idle.clear()

    def terminate(self) -> None:
        self._process.terminate()
        if self._process.wait(TIMEOUT_S) != 0:
            raise self._failure("has not drained")

    @contextmanager
    def frozen(self) -> Iterator[None]:
        """Meanwhile the process stands still, and its connections stay open."""
        self._process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._process.send_signal(signal.SIGCONT)

    def _failure(self, what: str) -> StartFailed:
        return StartFailed(f"the {self.kind} at {self.machine} {what}: {tail(self._log)}")

    def _read(self) -> None:
        assert self._process.stdout is not None
        with open(os.dup(self._process.stdout.fileno()), "rb") as lines:  # the scope closes the original at any time
            for record in map(_decode, lines):
                if isinstance(record, Idle):
                    self._is_idle.set()
                else:
                    self._records.put((self, record, time.monotonic()))


class Mesh:
    """Each machine is a home directory in the scope, which also ends the nodes."""

    name = "loopback"
    features: ClassVar[dict[str, tuple[str, ...]]] = {MAJULA: ON_LOOPBACK}
    """The features that each carrier is tried with."""

    @staticmethod
    def missing() -> str:
        """Why this machine cannot have such a mesh; empty: it can."""
        return ""

    def __init__(self, scope: Scope) -> None:
        self.scope = scope
        self.records: queue.SimpleQueue[tuple[Program, Record | Rerouted | Told, float]] = queue.SimpleQueue()
        self.users: list[Program] = []
        self.workers: list[Program] = []
        self.echo_port = self.web_port = 0  # of the services at home

    def close(self) -> None:
        """End what the scope does not own."""

    def set_up(self, timeout_s: int = 0) -> None:
        """timeout_s: of retried calls, appends and keys; 0: their defaults."""
        self._join()
        echo, web, tunnel, http, https = free_ports(5)
        self.echo_port = echo
        self.web_port = web
        Program(self, "services", "home", echo, web).wait_until_idle()
        self.run("vps", f"raft create {GROUP} {' '.join(MACHINES)}")
        self.run("vps", f"proxies enable --http 127.0.0.1:{http} --https 127.0.0.1:{https}")
        self.run("vps", f"allow home serve:{SITE}")
        self.run("home", f"serve {web} --at vps --host {SITE}")
        self.run("home", f"store create {STORE}")
        self.run("home", f"expose {echo} --to laptop")
        self.run("laptop", f"tunnels add {tunnel} home:{echo}")
        self.workers = [Program(self, "provider", "home"), Program(self, "consumer", "laptop")]
        self.workers += [Program(self, "copy", machine) for machine in WITH_A_COPY]
        self.users = self._start_users(tunnel, http, timeout_s)
        for program in (*self.workers, *self.users):
            program.wait_until_idle()

    def wait_for_links(self) -> list[str]:
        """The links over the home line in words, once they are as this mesh needs them. On loopback there is no line."""
        return []

    def wait_until_held_back(self) -> None:
        """Return when `majula services` at `home` lists a provider as held back."""

        def is_listed() -> bool:
            services = json.loads(self.run("home", "services --json"))["services"]
            return any(service["held_back"] for service in services)

        if not comes_true(is_listed):
            raise StartFailed("no provider is held back")

    def _start_users(self, tunnel: int, http: int, timeout_s: int) -> list[Program]:
        return [Program(self, "user", machine, tunnel, http, timeout_s) for machine in MACHINES]

    def _public_address(self) -> str:
        from tests.cluster.rigs.homes import public_address  # noqa: PLC0415 - it needs the extra `test`

        return public_address()

    def _join(self) -> None:
        for machine in MACHINES:
            (self.scope.directory / machine).mkdir(mode=0o700)
        self.run("vps", f"up --public {self._public_address()} --name vps --port {free_ports(1)[0]}")
        for machine in MACHINES[1:]:
            invite = self.run("vps", f"invite {machine}")
            self.run(machine, f"join --token - --port {free_ports(1)[0]}", given=invite)
            self.run(machine, "allow vps admin:raft")

    def at(self, machine: str, command: list[str]) -> list[str]:
        """The command as that machine runs it. It inherits no variable that could lead it to the user's own node."""
        home = self.scope.directory / machine
        return ["env", "-i", f"PATH={os.environ['PATH']}", f"HOME={home}", f"XDG_RUNTIME_DIR={home}", *command]

    def start(self, machine: str, words: str) -> subprocess.Popen[bytes]:
        """Begin `majula WORDS`."""
        return self.scope.worker(self.at(machine, [_MAJULA, *words.split()]), name="commands").process

    def finish(self, command: subprocess.Popen[bytes], given: str = "") -> str:
        """The output of a command. Raises StartFailed if it fails."""
        output = command.communicate(given.encode(), TIMEOUT_S)[0].decode()
        if command.returncode != 0:
            raise StartFailed(f"{command.args!r} has failed: {output}{tail(self.scope.log('commands'))}")
        return output

    def run(self, machine: str, words: str, given: str = "") -> str:
        return self.finish(self.start(machine, words), given)

    def log(self, machine: str) -> Path:
        return self.scope.directory / machine / ".local/state/majula/node.log"

    def wait_for_log(self, machine: str, event: str, since: float) -> float:
        """When the node first logs this event after `since`, both by the monotonic clock."""

        def times() -> list[float]:
            offset_s = time.time() - time.monotonic()
            *lines, _unfinished = self.log(machine).read_text().split("\n")
            stamps = [json.loads(line)["time"] for line in lines if f'"event": "{event}"' in line]
            return [at for stamp in stamps if (at := datetime.fromisoformat(stamp).timestamp() - offset_s) > since]

        if not comes_true(times):
            raise StartFailed(f"{machine} has not logged {event}: {tail(self.log(machine))}")
        return times()[0]
