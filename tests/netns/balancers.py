"""The site of docs/guides/balancer.md: two balancers, their web servers and a client in one LAN, and a public machine.

The machines have no systemd, so `Balancer.start` does what the guide's unit says.
"""

from __future__ import annotations

import configparser
import json
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

import psutil

from tests.documents.walking import document
from tests.netns.administration import JOIN, Reader, drop_incoming, invite, until_listed
from tests.netns.machines import Machine, join_lan, open_machines
from tests.netns.space import Space
from tests.waiting import TIMEOUT_S

FILES = {
    block.text.partition("\n")[0].removeprefix("# "): block.text
    for block in document("docs/guides/balancer.md")
    if block.language != "console"
}
"""The files of the guide, by name."""

UNIT = FILES["balancer.service"].replace("/usr/local/bin/majula", str(Path(sys.executable).with_name("majula")))
ADDRESS = "192.168.1.100"


class Balancer:
    """A machine with the files of the guide in its user's home directory."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.hardware_address = json.loads(machine.space.run("ip", "-json", "link", "show", "wan"))[0]["address"]
        self._started: subprocess.Popen[str] | None = None
        for name, text in FILES.items():
            machine.path(name).write_text(text)
            machine.path(name).chmod(0o644)

    def start(self) -> None:
        """Run the unit's command with its user, capabilities and environment."""
        unit = configparser.ConfigParser(interpolation=None)
        unit.read_string(UNIT.replace("DEVICE=eth0", "DEVICE=wan"))
        service = unit["Service"]
        capabilities = ",".join(f"+{name.removeprefix('CAP_').lower()}" for name in service["AmbientCapabilities"].split())
        user = f"--reuid={service['User']} --regid=$(id -g {service['User']}) --clear-groups --no-new-privs"
        rights = f"setpriv {user} --inh-caps={capabilities} --ambient-caps={capabilities}"
        environment = f"env PATH=/usr/sbin:/usr/bin {service['Environment']}"
        self._started = self.machine.start(f"exec {rights} {environment} {service['ExecStart']} >>journal 2>&1", as_root=True)

    @contextmanager
    def frozen_wrapper(self) -> Iterator[None]:
        wrapper = self.wrapper
        wrapper.suspend()
        try:
            yield
        finally:
            wrapper.resume()
            self._started.send_signal(signal.SIGCONT)  # nsenter stops with its child, and a machine cannot end without it

    def until_ended(self) -> int:
        """Wait for the end of the unit's command, and return its exit code."""
        return self._started.wait(TIMEOUT_S)

    @property
    def wrapper(self) -> psutil.Process:
        """The process of `majula elect join`."""
        (process,) = psutil.Process(self._started.pid).children()
        return process

    @property
    def haproxy(self) -> psutil.Process:
        (process,) = [process for process in self.wrapper.children(recursive=True) if _is_haproxy(process)]
        return process

    @property
    def has_address(self) -> bool:
        return bool(self.machine.space.run("ip", "address", "show", "to", ADDRESS))

    @property
    def journal(self) -> str:
        return self.machine.path("journal").read_text()

    def lose_power(self) -> None:
        self.machine.destroy()
        self.machine.space.run("ip", "address", "flush", "wan")


def _is_haproxy(process: psutil.Process) -> bool:
    try:
        return process.name() == "haproxy"
    except psutil.NoSuchProcess:  # a check has ended
        return False


class Client:
    """A host in the LAN of the balancers."""

    def __init__(self, space: Space) -> None:
        self._space = space

    def is_answered(self, timeout_s: float = 1.0) -> bool:
        """Whether a web server answers at the floating address."""
        with self._space.socket(socket.AF_INET, socket.SOCK_STREAM) as connection:
            connection.settimeout(timeout_s)
            try:
                connection.connect((ADDRESS, 80))
                connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
                return b" 200 " in connection.recv(1_024)
            except OSError:
                return False

    def would_send_to(self, balancer: Balancer) -> bool:
        """Whether its ARP cache has this machine for the floating address. Asking sends nothing."""
        return balancer.hardware_address in self._space.run("ip", "neighbour", "show", ADDRESS)


class Site(NamedTuple):
    vps: Machine
    balancers: tuple[Balancer, Balancer]
    client: Client

    @contextmanager
    def without_public_machine(self) -> Iterator[None]:
        """It falls silent without a word to anybody."""
        drop_incoming(self.vps, "")
        self.vps.space.run("nft", "add chain ip cut out { type filter hook output priority 0; oifname wan drop; }")
        yield
        drop_incoming(self.vps)


@contextmanager
def open_site() -> Iterator[Site]:
    """With the mesh and the Raft group of the guide. The balancers are not started."""
    with open_machines(behind_routers=(), in_one_lan=("lb1", "lb2")) as machines, ExitStack() as stack:
        vps, lb1, lb2 = machines.values()
        vps.run("majula up --compact --public vps.example.org")
        for machine in (lb1, lb2):
            machine.run(JOIN, typed=invite(vps))
        Reader(machines, guide="balancer").follow_all()
        until_listed(lb1, "links", lambda link: (link["peer"], link["state"], link["way"]) == ("lb2", "up", "direct"))

        web, client = stack.enter_context(Space()), stack.enter_context(Space())
        join_lan(client, lb1.router, "192.168.1.50")
        client.run("sh", "-c", "echo 1 >/proc/sys/net/ipv4/conf/wan/arp_accept")  # its cache may have dropped the address
        join_lan(web, lb1.router, "192.168.1.21")
        web.run("ip", "address", "add", "192.168.1.22/24", "dev", "wan")
        settings = "defaults\n mode http\n timeout client 30s\nfrontend web\n bind :8000\n http-request return status 200\n"
        vps.path("web.cfg").write_text(settings)
        server = stack.enter_context(subprocess.Popen([*web.prefix, "haproxy", "-db", "-f", vps.path("web.cfg")]))
        stack.callback(server.kill)
        yield Site(vps, (Balancer(lb1), Balancer(lb2)), Client(client))
