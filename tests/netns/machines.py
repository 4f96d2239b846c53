"""Whole machines: a server with a firewall, and two machines behind Linux routers that masquerade.

    home -- router -- internet -- router -- laptop
                         |
                        vps

Each has its own host name, processes, /tmp, /dev/shm and /home, and a user without privileges. Its processes end with ours.
"""

from __future__ import annotations

import compileall
import os
import re
import stat
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from shlex import quote

import psutil

from tests.crashes import STATE_LOG, unwatch_log, watch_log
from tests.forks import own_server, variables_for_shell
from tests.named import REPOSITORY
from tests.netns.space import Space
from tests.waiting import TIMEOUT_S

HOME = "/home/ada"
SYSCTL_FOLDER = Path("/etc/sysctl.d")
_UID = 4242
_RUNTIME = f"/run/user/{_UID}"
_SERVER_NET = "198.51.100"
_SITE_NET = "198.18.1"
NETS = {
    "vps": _SERVER_NET,
    "vps2": "198.19.0",
    "home": "203.0.113",
    "laptop": "192.0.2",
    "spare": "198.18.0",
    "hotel": "198.19.1",
}
"""The public network of each machine."""

_NAMES = "vps.example.org photos.example.org"
_ETC = {
    "passwd": f"root:x:0:0::/root:/bin/sh\nsshd:x:99:99::/run/sshd:/bin/false\nada:*:{_UID}:{_UID}::{HOME}:/bin/sh",
    "hosts": f"127.0.0.1 localhost\n{_SERVER_NET}.2 {_NAMES}",
    "nsswitch.conf": "passwd: files\ngroup: files\nhosts: files",
}

_MASQUERADE = """
table ip router {
    chain out { type nat hook postrouting priority 100; oifname wan masquerade; }
}
"""

_FIREWALL = """
table ip firewall {
    chain in {
        type filter hook input priority 0; policy drop;
        iifname lo accept
        tcp dport { 18443, 18444 } accept
        udp dport { 18443, 18444 } accept
    }
}
"""


class Machine:
    """Made by `open_machines`.

    space: its network. router: that of its router; for `vps` the internet. init: the id that its process 1 has for us.
    """

    def __init__(self, name: str, space: Space, router: Space, stack: ExitStack) -> None:
        self.space, self.router = space, router
        self._stack = stack
        private = ["unshare", "--mount", "--propagation=private", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"]
        command = [*space.prefix, *private, "sh", "-ec", _boot_script(name)]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        holder = stack.enter_context(subprocess.Popen(command, **pipes, cwd="/", start_new_session=True))
        assert holder.stdout.readline() == b"up\n", f"{name} has not booted"
        self._holder = holder
        self.init = psutil.Process(holder.pid).children()[0].pid
        self._fork_server = None
        if own_server():  # a fork cannot enter the machine, so that needs a server of its own
            path = "/tmp/forks/server.sock"
            server = self.start(f"cd {quote(str(REPOSITORY))} && exec python -m tests.forks.server {path}")
            assert server.stdout.readline() == "\n", f"the fork server of {name} has not started"
            self._fork_server = path

    def start(self, line: str, *, stdin: int = subprocess.PIPE, as_root: bool = False) -> subprocess.Popen[str]:
        """Start a command line in the user's home directory. Its standard error goes to its standard output."""
        enter = ["nsenter", f"--target={self.init}", "--net", "--mount", "--uts", "--pid"]
        user = [] if as_root else [f"--setuid={_UID}", f"--setgid={_UID}"]
        environment = {"HOME": HOME, "XDG_RUNTIME_DIR": _RUNTIME, **variables_for_shell(None if as_root else self._fork_server)}
        environment["MAJULA_MEMORY_MIB"] = "8192"
        process = subprocess.Popen(
            [*enter, *user, "sh", "-c", f"cd && {line}"],
            env=environment,
            stdin=stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,  # as a login has; our terminal and its Ctrl-C are not the machine's
        )
        self._stack.enter_context(process)
        self._stack.callback(self._holder.stdin.close)  # ends the machine, before the stack waits for this process
        return process

    def destroy(self) -> None:
        """Its address falls silent without a word to anybody, and then its processes end."""
        self.space.run("ip", "link", "set", "wan", "down")
        self._holder.stdin.close()
        self._holder.wait()

    def path(self, name: str) -> Path:
        """For us, of a path in the machine."""
        return Path(f"/proc/{self.init}/root", Path(HOME, name).relative_to("/"))

    def resolve_names_to(self, server: str) -> None:
        """As after a change in DNS."""
        self.path("/run/hosts").write_text(f"127.0.0.1 localhost\n{NETS[server]}.2 {_NAMES}\n")

    def run(self, line: str, *, typed: str = "", succeeds: bool = True) -> str:
        """Run a command line and return what it says. typed: waits at its terminal."""
        keyboard, terminal = os.openpty()
        try:
            os.write(keyboard, typed.encode())
            process = self.start(line, stdin=terminal)
            said = process.communicate(timeout=TIMEOUT_S)[0]
        finally:
            os.close(keyboard)
            os.close(terminal)
        assert (process.returncode == 0) == succeeds, f"{line}: exit code {process.returncode}\n{said}"
        return said


@contextmanager
def open_machines(
    behind_routers: Sequence[str] = ("home", "laptop"), servers: Sequence[str] = ("vps",), in_one_lan: Sequence[str] = ()
) -> Iterator[dict[str, Machine]]:
    """These of `NETS`. `vps` is vps.example.org and photos.example.org to all.

    in_one_lan: further machines of any name. They share a router and its switch, and have the addresses from 192.168.1.2 on.
    """
    for folder in ("majula", "actors", "api"):
        compileall.compile_dir(REPOSITORY / folder, quiet=1, rx=re.compile("node_modules"))  # the user cannot store bytecode
    with ExitStack() as stack:
        internet = stack.enter_context(Space())
        spaces = {name: stack.enter_context(Space()) for name in (*servers, *behind_routers, *in_one_lan)}
        routers = dict.fromkeys(servers, internet)
        for name in servers:
            _attach(spaces[name], internet, NETS[name])
            spaces[name].run("nft", "-f", "-", stdin=_FIREWALL)
        for name in behind_routers:
            router = routers[name] = stack.enter_context(Space())
            _attach(router, internet, NETS[name])
            _attach(spaces[name], router, "192.168.1")  # as so often, all have the same private address
            router.run("nft", "-f", "-", stdin=_MASQUERADE)
        if in_one_lan:
            router = stack.enter_context(Space())
            _attach(router, internet, _SITE_NET)
            _open_lan(router)
            for number, name in enumerate(in_one_lan, 2):
                routers[name] = router
                join_lan(spaces[name], router, f"192.168.1.{number}")
        machines = {name: Machine(name, space, routers[name], stack) for name, space in spaces.items()}
        with ExitStack() as logs:  # they end with the machines
            for machine in machines.values():
                log = Path(f"/proc/{machine.init}/root{HOME}/.local/state/{STATE_LOG}")
                watch_log(log)
                logs.callback(unwatch_log, log)
            yield machines


def _attach(host: Space, router: Space, net: str) -> None:
    """Connect the interface `wan` of the host, NET.2, to its router, NET.1."""
    port = f"to{host.pid}"
    router.run("sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward")
    router.run("ip", "link", "add", port, "type", "veth", "peer", "name", "wan", "netns", str(host.pid))
    router.run("ip", "-batch", "-", stdin=f"addr add {net}.1/24 dev {port}\nlink set {port} up\n")
    host.run("ip", "-batch", "-", stdin=f"addr add {net}.2/24 dev wan\nlink set wan up\nroute add default via {net}.1\n")


def _open_lan(router: Space) -> None:
    router.run("sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward")
    router.run("ip", "-batch", "-", stdin="link add lan type bridge\naddr add 192.168.1.1/24 dev lan\nlink set lan up\n")
    router.run("nft", "-f", "-", stdin=_MASQUERADE)


def join_lan(host: Space, router: Space, address: str) -> None:
    """Connect the interface `wan` of the host to the switch of the machines `in_one_lan`."""
    port = f"to{host.pid}"
    router.run("ip", "link", "add", port, "type", "veth", "peer", "name", "wan", "netns", str(host.pid))
    router.run("ip", "link", "set", port, "master", "lan", "up")
    host.run("ip", "-batch", "-", stdin=f"addr add {address}/24 dev wan\nlink set wan up\nroute add default via 192.168.1.1\n")


def _boot_script(name: str) -> str:
    """Python and Majula may lie below folders that only root may enter. Empty ones cover these, and show only what is needed."""
    needed = sorted({Path(path).resolve() for path in (sys.base_prefix, sys.prefix, REPOSITORY)})
    closed = {parent for path in needed for parent in path.parents if not parent.stat().st_mode & stat.S_IXOTH}
    lines = ["umask 022", "mount -n -t tmpfs -o mode=755 none /run", "mkdir /run/sshd"]
    lines += [f"mkdir /run/{at}; mount -n --rbind {quote(str(path))} /run/{at}" for at, path in enumerate(needed)]
    for folder in sorted({"/tmp", "/dev/shm", "/home", *map(str, closed)}, reverse=True):
        lines.append(f"mount -n -t tmpfs -o mode={1777 if folder in ('/tmp', '/dev/shm') else 755} none {quote(folder)}")
    lines += [f"mkdir -p {quote(str(path))}; mount -n --rbind /run/{at} {quote(str(path))}" for at, path in enumerate(needed)]
    lines += [f"echo {quote(text)} >/run/{file}; mount -n --bind /run/{file} /etc/{file}" for file, text in _ETC.items()]
    if SYSCTL_FOLDER.is_dir():
        lines.append(f"mount -n -t tmpfs -o mode=755 none {SYSCTL_FOLDER}")  # what its root writes there stays in the machine
    lines += [f"install -d -o {_UID} -g {_UID} -m 700 {HOME} {_RUNTIME}", f"hostname {name}", "echo up"]
    return "\n".join([*lines, "cat", "exit"])  # the shell stays as process 1, and reaps orphans
