"""A mesh of real members, set up by the commands of the guides."""

from __future__ import annotations

import subprocess
import sysconfig
from pathlib import Path

import msgspec

from benchmarks.readings.cases import DEVICE_STORE, OTHERS_TOPIC, SERVER_STORE, TOPIC
from benchmarks.readings.network import DEVICE, SERVER, SERVER_ADDRESS
from benchmarks.readings.programs import READY
from benchmarks.readings.site import Site
from benchmarks.routine.mesh import TIMEOUT_S
from benchmarks.scope import StartFailed, python, tail
from majula.routing.operations import NodesAnswer

_MAJULA = str(Path(sysconfig.get_path("scripts"), "majula"))
_PROGRAMS = "benchmarks.readings.programs"


class MajulaSite(Site):
    """All members but the device are ordinary ones, which publish readings to the server in every case."""

    def start(self) -> None:
        others = [machine for machine in self.spaces if machine not in (SERVER, DEVICE)]
        self._run(SERVER, f"up --single --public {SERVER_ADDRESS} --name {SERVER}")
        self._join(DEVICE, "--metered" if self.case.is_metered else "")
        for machine in others:
            self._join(machine)
        if self.case.is_stored:
            self._run(SERVER, f"store create {SERVER_STORE} --kind log")
            self._run(DEVICE, f"store create {DEVICE_STORE} --local --forward {SERVER_STORE}")
        receiver = python(_PROGRAMS, "consume" if self.case.is_stored else "subscribe")
        self.spawn(SERVER, "receiver", receiver, says_when_ready=READY)
        if not self.case.is_idle:
            self._start_program(DEVICE, "append" if self.case.is_stored else "publish", TOPIC)
        for machine in others:
            self._start_program(machine, "publish", OTHERS_TOPIC)

    def link_problems(self) -> list[str]:
        """As the server sees them."""
        nodes = {line.node: line for line in msgspec.json.decode(self._run(SERVER, "nodes --json"), type=NodesAnswer).nodes}
        problems = []
        for machine in self.spaces:
            line = nodes.get(machine)
            if line is None or not line.is_reachable or line.hops > 1:
                problems.append(f"{machine} has no link to the server")
            elif line.health != "healthy":
                problems.append(f"{machine} is {line.health}: {line.reason}")
        return problems

    def _join(self, machine: str, options: str = "") -> None:
        self._run(machine, f"join --single {options} --token -", given=self._run(SERVER, f"invite {machine}"))

    def _start_program(self, machine: str, verb: str, topic: str) -> None:
        sender = self.start_sender(machine, topic, python(_PROGRAMS, verb, topic))
        self.wait_for_log(sender, self.log(machine, "sender"), READY)

    def _run(self, machine: str, words: str, given: str = "") -> str:
        """The output of `majula WORDS`. Raises StartFailed if it fails."""
        log = self.log(machine, "command")
        log.unlink(missing_ok=True)
        command = self.spawn_piped(machine, "command", [_MAJULA, *words.split()])
        what = f"{self.name}: `majula {words}` at {machine}"
        try:
            output = command.communicate(given.encode(), TIMEOUT_S)[0].decode()
        except subprocess.TimeoutExpired:
            raise StartFailed(f"{what} has not ended within {TIMEOUT_S:g} s: {tail(log)}") from None
        if command.returncode != 0:
            raise StartFailed(f"{what} has failed: {output}{tail(log)}")
        return output
