"""The mesh with a home line, and `ssh -R` beside it on the same line.

    home -- line -- vps, laptop

Each side is a network namespace. The line is their only connection, so no packet of `home` can take another way.
"""

from __future__ import annotations

import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from typing import ClassVar

from msgspec.structs import replace

from benchmarks.routine.features import FEATURES, MACHINES, MAJULA, SSH, VISITS
from benchmarks.routine.mesh import PATIENCE_S, Mesh, Program, comes_true
from benchmarks.scope import Scope, StartFailed, wait_until
from majula.testing import free_ports
from tests import openssh
from tests.netns import needs
from tests.netns.path import Impairment
from tests.netns.space import Space
from tests.netns.wire import Wire

_DOWNLINK = Impairment(delay_ms=10)
_UPLINK = replace(_DOWNLINK, rate_bit_s=4e6, queue_bytes=750_000)  # a full queue takes 1.5 s
_HOME, _SERVER = "10.78.0.1", "10.78.0.2"
_SSHD_PORT = 22
_LEAVE_S = 1.0  # for the last echo of a login, and its acknowledgement


class LineMesh(Mesh):
    """ssh has its default settings, like Majula."""

    name = "line"
    features: ClassVar = {MAJULA: tuple(FEATURES), SSH: VISITS}

    @staticmethod
    def missing() -> str:
        return needs.missing() or ("" if openssh.SSH and openssh.SSHD else "needs ssh and sshd")

    def __init__(self, scope: Scope) -> None:
        super().__init__(scope)
        self._sshd_file, self._ssh_file = openssh.configure(scope.directory, _SSHD_PORT, {"ListenAddress": "0.0.0.0"})
        with ExitStack() as stack:
            home, server = stack.enter_context(Space()), stack.enter_context(Space())
            self._wire = stack.enter_context(
                closing(Wire(home, server, name="line", seed="", addresses=(_HOME, _SERVER), mtu=1500))
            )
            # CUBIC is the default of Linux, macOS and Windows. This kernel's may be BBR, which fills no queue.
            for space, other in ((home, _SERVER), (server, _HOME)):
                space.run("ip", "route", "replace", other, "dev", "line", "congctl", "cubic")
            self._set_loss(0.0)
            self._spaces = dict.fromkeys(MACHINES, server) | {"home": home}
            self._network = stack.pop_all()

    def close(self) -> None:
        self._network.close()

    def at(self, machine: str, command: list[str]) -> list[str]:
        return [*self._spaces[machine].prefix, *super().at(machine, command)]

    def lose_all(self, seconds: float) -> None:
        """The line loses every packet in both directions, and tells nobody."""
        self._set_loss(1.0)
        time.sleep(seconds)
        self._set_loss(0.0)

    def upload(self, seconds: float) -> None:
        """Send from `home` by TCP until the modem's queue overflows, and then for so long."""
        overflowed = self._wire.counts()[0].overflowed
        with ExitStack() as stack:
            ends = (self._spaces[machine].socket(socket.AF_INET, socket.SOCK_STREAM) for machine in ("home", "vps"))
            sender, listener = map(stack.enter_context, ends)
            listener.bind((_SERVER, 0))
            listener.listen()
            sender.connect(listener.getsockname())
            receiver = stack.enter_context(listener.accept()[0])
            for source, sink in ((stack.enter_context(open("/dev/zero", "rb")), sender), (receiver, subprocess.DEVNULL)):
                stack.callback(stack.enter_context(subprocess.Popen(["cat"], stdin=source, stdout=sink)).kill)
            if not comes_true(lambda: self._wire.counts()[0].overflowed > overflowed):
                raise StartFailed("the upload has not filled the modem's queue")
            time.sleep(seconds)

    @contextmanager
    def idle_logins(self) -> Iterator[None]:
        """Meanwhile nobody types."""
        for user in self.users:
            user.order("leave")
        time.sleep(_LEAVE_S)
        yield
        for user in self.users:
            user.order("return")

    def _public_address(self) -> str:
        return _SERVER

    def _start_users(self, tunnel: int, http: int, timeout_s: int) -> list[Program]:
        for machine in ("home", "vps"):
            self._start(machine, [openssh.SSHD, "-D", "-e", "-f", str(self._sshd_file)], f"sshd-{machine}", "listening")
        (login,) = free_ports(1)
        self.run("home", f"expose {_SSHD_PORT} --to laptop")
        self.run("laptop", f"tunnels add {login} home:{_SSHD_PORT} --name login")
        users = [Program(self, "user", machine, tunnel, http, timeout_s, *self._login(login)) for machine in MACHINES]
        return [*users, *self._start_users_of_ssh()]

    def _start_users_of_ssh(self) -> list[Program]:
        """They have services of their own at home, so that no record counts for the wrong side."""
        echo, web, tunnel, http, login = free_ports(5)
        Program(self, "services", "home", echo, web, carrier=SSH).wait_until_idle()
        forwards = [f"-R{port}:127.0.0.1:{target}" for port, target in ((tunnel, echo), (http, web), (login, _SSHD_PORT))]
        self._start("home", self._ssh("-N", "-v", *forwards, _SERVER), "ssh", f"success for: listen {login},")
        return [
            Program(self, "visitor", machine, tunnel, http, *self._login(login), carrier=SSH) for machine in ("vps", "laptop")
        ]

    def _start(self, machine: str, command: list[str], name: str, says_when_ready: str) -> None:
        process, log = self.scope.spawn(self.at(machine, command), name=name), self.scope.log(name)
        wait_until(lambda: says_when_ready in log.read_text(), process, log, timeout_s=PATIENCE_S)

    def _login(self, port: int) -> list[str]:
        return self._ssh("-p", str(port), "127.0.0.1", "cat")

    def _ssh(self, *arguments: str) -> list[str]:
        return [openssh.SSH, "-F", str(self._ssh_file), *arguments]

    def _set_loss(self, loss: float) -> None:
        for direction, impairment in enumerate((_UPLINK, _DOWNLINK)):
            self._wire.impair(replace(impairment, loss=loss), direction=direction)
