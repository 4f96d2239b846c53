"""The meshes with a home line. `ssh -R` and a leaf node of NATS use the same line.

    home -- line -- vps, laptop

Each side is a network namespace. The line is their only connection, so no packet of `home` can take another path.
An event begins only when `majula links` at `home` lists exactly the links that its mesh should have.

`ssh -R` carries the same visitors as Majula, at the same time and with the same timeouts. Each kind has a row of its own: GET,
POST, the tunnel, a WebSocket and a login. The WebSocket is an upgraded connection that echoes. The login is a real `ssh` from
`laptop` to `home`. It is idle from a second before each event until its end, so its longest pause is the length of the event.

A nats-server at `home` is a leaf node of one at `vps`. A nats-py client at each machine publishes and subscribes; the client at
`laptop` uses the server at `vps`.
"""

from __future__ import annotations

import json
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from typing import ClassVar

from msgspec.structs import replace

from benchmarks.peers.variants import nats_server
from benchmarks.routine.features import BY_NATS, FEATURES, MACHINES, MAJULA, NATS, SSH, VISITS
from benchmarks.routine.mesh import TIMEOUT_S, Mesh, Program, comes_true
from benchmarks.scope import Scope, StartFailed, wait_until
from majula.config.values import PUBLIC_PORT
from majula.testing import free_ports
from tests import openssh
from tests.netns import needs
from tests.netns.path import Impairment
from tests.netns.space import Space
from tests.netns.wire import Wire

_DOWNLINK = Impairment(delay_ms=10)
_UPLINK = replace(_DOWNLINK, rate_bit_s=4e6, queue_bytes=750_000)  # a full queue takes 1.5 s
_HOME = "10.78.0.1"
_SERVER = "10.78.0.2"
_SSHD_PORT = 22
_LEAF_PORT = 7422
_NATS_ADDRESS = "127.0.0.1:4222"  # in each of the two namespaces
_UPLOADS = 6
_LEAVE_S = 1.0  # for the last echo of a login, and its acknowledgement


class LineMesh(Mesh):
    """`home` has a link to `vps`, and its traffic brings about one to `laptop`. Majula, ssh and NATS have default settings."""

    name = "two-links"
    features: ClassVar = {MAJULA: tuple(FEATURES), SSH: VISITS, NATS: BY_NATS}
    links: ClassVar = ["laptop (kcp, direct)", "vps (tcp, direct)"]

    @staticmethod
    def missing() -> str:
        try:
            nats_server()
        except StartFailed as error:
            return str(error)
        return needs.missing() or ("" if openssh.SSH and openssh.SSHD else "needs ssh and sshd")

    def __init__(self, scope: Scope) -> None:
        super().__init__(scope)
        self._sshd_file, self._ssh_file = openssh.configure(scope.directory, _SSHD_PORT, {"ListenAddress": "0.0.0.0"})
        with ExitStack() as stack:
            home = stack.enter_context(Space())
            server = stack.enter_context(Space())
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

    def wait_for_links(self) -> list[str]:
        if not comes_true(lambda: self._links_of_home() == self.links):
            raise StartFailed(f"home has the links {self._links_of_home()} instead of {self.links}")
        return self.links

    def lose(self, share: float, seconds: float) -> None:
        """The line loses this share of the packets in each direction, and tells nobody."""
        self._set_loss(share)
        time.sleep(seconds)
        self._set_loss(0.0)

    def reset_after(self, seconds: float) -> None:
        """The line loses all packets for so long, and then `home` loses its TCP connections. Their other ends are not told.

        A link by KCP only stalls. `ssh -R` keeps its connection, because it would never dial again.
        """
        self._set_loss(1.0)
        time.sleep(seconds)
        ended = self._spaces["home"].run("ss", "--kill", "--tcp", "--no-header", f"dst {_SERVER} and dport != {_SSHD_PORT}")
        self._set_loss(0.0)
        if not ended.strip():
            raise StartFailed("`ss --kill` has ended no connection: it needs a kernel with CONFIG_INET_DIAG_DESTROY")

    def upload(self, seconds: float) -> None:
        """Send from `home` by several TCP connections until the modem's queue overflows, and then for so long."""
        overflowed = self._wire.counts()[0].overflowed
        with ExitStack() as stack:
            zeros = stack.enter_context(open("/dev/zero", "rb"))
            connections = [stack.enter_context(self._connection()) for _ in range(_UPLOADS)]
            for sender, receiver in connections:
                for source, sink in ((zeros, sender), (receiver, subprocess.DEVNULL)):
                    copier = stack.enter_context(subprocess.Popen(["cat"], stdin=source, stdout=sink))
                    stack.callback(copier.kill)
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

    @contextmanager
    def _connection(self) -> Iterator[tuple[socket.socket, socket.socket]]:
        """The ends of a TCP connection at `home` and at `vps`."""
        with ExitStack() as stack:
            ends = (self._spaces[machine].socket(socket.AF_INET, socket.SOCK_STREAM) for machine in ("home", "vps"))
            sender, listener = map(stack.enter_context, ends)
            listener.bind((_SERVER, 0))
            listener.listen()
            sender.connect(listener.getsockname())
            yield sender, stack.enter_context(listener.accept()[0])

    def _links_of_home(self) -> list[str]:
        links = json.loads(self.run("home", "links --json"))["links"]
        return sorted(f"{link['peer']} ({link['protocol']}, {link['way'] or 'direct'})" for link in links if link["peer"])

    def _public_address(self) -> str:
        return _SERVER

    def _start_users(self, tunnel: int, http: int, timeout_s: int) -> list[Program]:
        for machine in ("home", "vps"):
            self._start(machine, [openssh.SSHD, "-D", "-e", "-f", str(self._sshd_file)], f"sshd-{machine}", "listening")
        (login,) = free_ports(1)
        self.run("home", f"expose {_SSHD_PORT} --to laptop")
        self.run("laptop", f"tunnels add {login} home:{_SSHD_PORT} --name login")
        users = [Program(self, "user", machine, tunnel, http, timeout_s, *self._login(login)) for machine in MACHINES]
        return [*users, *self._start_users_of_ssh(), *self._start_users_of_nats()]

    def _start_users_of_ssh(self) -> list[Program]:
        """They have services of their own at home, so that no record counts for the wrong side."""
        echo, web, tunnel, http, login = free_ports(5)
        Program(self, "services", "home", echo, web, carrier=SSH).wait_until_idle()
        forwards = [f"-R{port}:127.0.0.1:{target}" for port, target in ((tunnel, echo), (http, web), (login, _SSHD_PORT))]
        self._start("home", self._ssh("-N", "-v", *forwards, _SERVER), "ssh", f"success for: listen {login},")
        return [
            Program(self, "visitor", machine, tunnel, http, *self._login(login), carrier=SSH) for machine in ("vps", "laptop")
        ]

    def _start_users_of_nats(self) -> list[Program]:
        """The server at `home` is a leaf node of that at `vps`. The program at `laptop` is a client of the latter."""
        hub = f"{_SERVER}:{_LEAF_PORT}"
        for machine, leafnodes in (("vps", {"listen": hub}), ("home", {"remotes": [{"url": f"nats://{hub}"}]})):
            file = self.scope.directory / f"nats-{machine}.conf"
            file.write_text(json.dumps({"listen": _NATS_ADDRESS, "leafnodes": leafnodes}, indent=1))
            self._start(machine, [nats_server(), "-c", str(file)], f"nats-server-{machine}", "Server is ready")
        return [Program(self, "nats-user", machine, f"nats://{_NATS_ADDRESS}", carrier=NATS) for machine in MACHINES]

    def _start(self, machine: str, command: list[str], name: str, says_when_ready: str) -> None:
        process = self.scope.spawn(self.at(machine, command), name=name)
        log = self.scope.log(name)
        wait_until(lambda: says_when_ready in log.read_text(), process, log, timeout_s=TIMEOUT_S)

    def _login(self, port: int) -> list[str]:
        return self._ssh("-p", str(port), "127.0.0.1", "cat")

    def _ssh(self, *arguments: str) -> list[str]:
        return [openssh.SSH, "-F", str(self._ssh_file), *arguments]

    def _set_loss(self, loss: float) -> None:
        for direction, impairment in enumerate((_UPLINK, _DOWNLINK)):
            self._wire.impair(replace(impairment, loss=loss), direction=direction)


class OneLinkMesh(LineMesh):
    """Once `home` has joined, its firewall refuses UDP and the signaling server. Without UDP alone, it gets a relayed link."""

    name = "one-link"
    links: ClassVar = ["vps (tcp, direct)"]

    def _join(self) -> None:
        super()._join()
        rules = f"""
            add table inet firewall
            add chain inet firewall out {{ type filter hook output priority 0; }}
            add rule inet firewall out oifname line meta l4proto udp drop
            add rule inet firewall out oifname line tcp dport {PUBLIC_PORT} reject with tcp reset
        """
        self._spaces["home"].run("nft", "-f", "-", stdin=rules)
