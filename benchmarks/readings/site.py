"""A server and its device, whichever system carries the readings.

A sender sends each line of its standard input as a reading. The receiver at the server writes a line `TOPIC READING` for each.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Mapping
from pathlib import Path

from benchmarks.readings.cases import READING, Case
from benchmarks.readings.network import DEVICE, INTERFACE, SERVER
from benchmarks.routine.mesh import TIMEOUT_S, comes_true
from benchmarks.scope import Scope, StartFailed, tail, wait_until
from tests.netns.space import Space

_ARRIVAL_S = 15.0


def prepare_captures(folder: Path) -> None:
    """Make the folder for `Site.capture`. Raises StartFailed if this machine lacks tcpdump."""
    if shutil.which("tcpdump") is None:
        raise StartFailed("there is no tcpdump: install the package tcpdump")
    folder.mkdir(parents=True, exist_ok=True)


class Site(ABC):
    """Each machine is a namespace, and a home directory in the scope. The scope ends all processes."""

    def __init__(self, name: str, case: Case, scope: Scope, spaces: Mapping[str, Space]) -> None:
        self.name = name
        self.case = case
        self.scope = scope
        self.spaces = spaces
        self._senders: dict[str, tuple[str, subprocess.Popen[bytes]]] = {}
        self._sent: Counter[str] = Counter()
        for machine in spaces:
            self.home(machine).mkdir(mode=0o700, parents=True)

    @abstractmethod
    def start(self) -> None:
        """Returns when a reading would arrive. Raises StartFailed."""

    @abstractmethod
    def link_problems(self) -> list[str]:
        """A sentence for each machine that is not linked and healthy."""

    def send_readings(self) -> None:
        """One from each sender."""
        for topic, sender in self._senders.values():
            assert sender.stdin is not None
            with contextlib.suppress(BrokenPipeError):  # `reading_problems` tells how it has ended
                os.write(sender.stdin.fileno(), f"{READING}\n".encode())
            self._sent[topic] += 1

    def reading_problems(self) -> list[str]:
        """A sentence for each sender that has ended, and for each topic that lacks readings."""
        comes_true(lambda: not self._missing(), _ARRIVAL_S)
        ended = [
            f"the sender at {machine} has ended: {tail(self.log(machine, 'sender'))}"
            for machine, (_, sender) in self._senders.items()
            if sender.poll() is not None
        ]
        missing = [f"the topic {topic} lacks {count} of {self._sent[topic]} readings" for topic, count in self._missing().items()]
        return [*ended, *missing]

    def capture(self, folder: Path) -> None:
        """Write the packets of the device to FOLDER/NAME.pcap, until the scope ends."""
        file = folder.absolute() / f"{self.name}.pcap"
        command = ["tcpdump", "-Z", "root", "--immediate-mode", "-i", INTERFACE, "-w", str(file), "ip"]
        self.spawn(DEVICE, "tcpdump", command, says_when_ready="listening on")

    def home(self, machine: str) -> Path:
        return self.scope.directory / self.name / machine

    def log(self, machine: str, program: str) -> Path:
        return self.scope.log(self._log_name(machine, program))

    def spawn(self, machine: str, program: str, command: list[str], *, says_when_ready: str = "") -> subprocess.Popen[bytes]:
        """Start a program whose output goes to its log."""
        process = self.scope.spawn(self._at(machine, command), name=self._log_name(machine, program))
        self.wait_for_log(process, self.log(machine, program), says_when_ready)
        return process

    def spawn_piped(self, machine: str, program: str, command: list[str]) -> subprocess.Popen[bytes]:
        """Start a program with pipes for its input and output. Its errors go to its log."""
        return self.scope.worker(self._at(machine, command), name=self._log_name(machine, program)).process

    def start_sender(self, machine: str, topic: str, command: list[str]) -> subprocess.Popen[bytes]:
        sender = self.spawn_piped(machine, "sender", command)
        self._senders[machine] = (topic, sender)
        return sender

    @staticmethod
    def wait_for_log(process: subprocess.Popen[bytes], log: Path, text: str) -> None:
        wait_until(lambda: text in log.read_text(), process, log, timeout_s=TIMEOUT_S, poll_s=0.05)

    def _missing(self) -> Counter[str]:
        lines = self.log(SERVER, "receiver").read_text().splitlines()
        return self._sent - Counter({topic: lines.count(f"{topic} {READING}") for topic in self._sent})

    def _log_name(self, machine: str, program: str) -> str:
        return f"{self.name}-{machine}-{program}"

    def _at(self, machine: str, command: list[str]) -> list[str]:
        """The command as that machine runs it. It inherits no variable that could lead it to the user's own node."""
        home = self.home(machine)
        variables = [f"PATH={os.environ['PATH']}", f"HOME={home}", f"XDG_RUNTIME_DIR={home}"]
        return [*self.spaces[machine].prefix, "env", "-i", *variables, *command]
