"""What an administrator does at the machines of `machines.py`: type a guide, invite a node, serve SSH, and set firewalls."""

from __future__ import annotations

import json
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from shlex import quote

import pytest

from tests.documents.blocks import Block, blocks_of
from tests.named import REPOSITORY
from tests.netns.machines import HOME, Machine, open_machines
from tests.netns.needs import missing
from tests.waiting import TIMEOUT_S

SSHD = Path("/usr/sbin/sshd")
JOIN = "majula join --compact --token -"
PROXY = "192.168.1.1:3128"
PASSWORD = "s3cret.word"
WITH_PROXY = f"https_proxy=ada:s3cret%2Eword@{PROXY}"


def pattern_of(line: str) -> str:
    """Of a line of output in a guide. `…` stands for any text, or alone for any lines. Columns may have any width."""
    if line == "…":
        return "(?:.*\n)*"
    columns = [re.escape(column).replace("…", ".*") for column in re.split(" {2,}", line)]
    return " {2,}".join(columns) + " *\n"


class Reader:
    """Types the commands of the guide, and carries invites from one machine to the other.

    options: are added to the commands that begin with their key.
    """

    def __init__(self, machines: dict[str, Machine], options: dict[str, str] | None = None, guide: str = "machines") -> None:
        self._machines = machines
        self._options = options or {}
        self._invite = ""
        parts = (REPOSITORY / f"docs/guides/{guide}.md").read_text().split("\n## ")
        self.unread: dict[str, list[Block]] = {}
        for part in parts:
            if blocks := [block for block in blocks_of(part) if block.terminal in machines]:
                self.unread[part.partition("\n")[0]] = blocks

    def follow_all(self) -> None:
        """Run every section that has commands for these machines."""
        assert self.unread
        for heading in list(self.unread):
            self.follow(heading)

    def follow(self, heading: str) -> list[str]:
        """Run a section, compare the output, and return its commands."""
        return self.run(self.unread.pop(heading))

    def run(self, blocks: list[Block]) -> list[str]:
        """Run each block on its machine, compare the output, and return the commands."""
        commands = []
        for block in blocks:
            for step in re.split(r"^\$ ", block.text, flags=re.MULTILINE)[1:]:
                command, *expected = step.splitlines()
                more = "".join(text for start, text in self._options.items() if command.startswith(start))
                said = self._machines[block.terminal].run(command + more, typed=self._invite)
                assert re.fullmatch("".join(map(pattern_of, expected)), said), f"{command}:\n{said}"
                self._invite = "".join(re.findall(r"mjj_\w+\n", said))
                commands.append(command)
        return commands


@pytest.fixture
def machines() -> Iterator[dict[str, Machine]]:
    if reason := missing():
        pytest.skip(reason)
    if not SSHD.exists():
        pytest.skip("needs sshd (Debian: openssh-server)")
    with open_machines() as made:
        yield made


def serve_ssh(server: Machine, *clients: Machine) -> None:
    """The clients know the host key under the name `home` alone."""
    host_key = server.run("ssh-keygen -q -t ed25519 -N '' -f /tmp/host && cat /tmp/host.pub").strip()
    for client in clients:
        key = client.run("mkdir .ssh && ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519 && cat .ssh/id_ed25519.pub").strip()
        client.run(f"echo 'home {host_key}' >.ssh/known_hosts && umask 077 && echo 'BatchMode yes' >.ssh/config")
        server.run(f"umask 077 && echo '{key}' >>keys")
    options = f"-h /tmp/host -o ListenAddress=127.0.0.1 -o AuthorizedKeysFile={HOME}/keys"
    assert "listening" in server.start(f"{SSHD} -D -e -f /dev/null {options}", as_root=True).stdout.readline()


def echoes(session: subprocess.Popen[str]) -> bool:
    print("hello", file=session.stdin, flush=True)
    return session.stdout.readline() == "hello\n"


def until_listed(machine: Machine, what: str, is_wanted: Callable[[dict], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not any(map(is_wanted, lines := json.loads(machine.run(f"majula {what} --json"))[what.rsplit(maxsplit=1)[-1]])):
        assert time.monotonic() < deadline, lines
        time.sleep(0.5)


def drop_incoming(machine: Machine, *matches: str) -> None:
    """Replace the machine's firewall."""
    rules = "".join(f"iifname wan {match} drop; " for match in matches)
    machine.space.run(
        "nft", f"flush ruleset; add table ip cut; add chain ip cut in {{ type filter hook input priority 0; {rules}}}"
    )


def open_port(server: Machine, protocol: str, port: int) -> None:
    """Let this port pass the firewall that a server has from its start."""
    server.space.run("nft", f"add rule ip firewall in {protocol} dport {port} accept")


def let_out(machine: Machine, rule: str) -> None:
    """Replace the filter of the machine's router. The rule says what may leave."""
    chain = f"type filter hook forward priority 0; policy drop; iifname wan accept; {rule};"
    machine.router.run("nft", f"add table ip narrow; delete table ip narrow; table ip narrow {{ chain out {{ {chain} }}; }}")


def invite(vps: Machine) -> str:
    return json.loads(vps.run("majula invite --json"))["invitation"] + "\n"


def expose_ssh(server: Machine, client: Machine) -> None:
    key = client.run("mkdir -p .ssh && ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519 && cat .ssh/id_ed25519.pub").strip()
    client.run("umask 077 && printf 'BatchMode yes\nStrictHostKeyChecking no\nLogLevel error\n' >.ssh/config")
    server.run(f"ssh-keygen -q -t ed25519 -N '' -f /tmp/host && umask 077 && echo '{key}' >keys")
    options = f"-h /tmp/host -o ListenAddress=127.0.0.1 -o AuthorizedKeysFile={HOME}/keys"
    assert "listening" in server.start(f"{SSHD} -D -e -f /dev/null {options}", as_root=True).stdout.readline()
    server.run(f"majula expose 22 --to {client.run('hostname').strip()}")


def set_hosts(machine: Machine, text: str) -> None:
    assert machine.start(f"echo {quote(text)} >/etc/hosts", as_root=True).wait() == 0


@contextmanager
def tinyproxy(machine: Machine, resolver: Machine) -> Iterator[None]:
    """On the machine's router, with the files of the other machine."""
    settings = f"Port 3128\nBasicAuth ada {PASSWORD}\nConnectPort 443\nLogLevel Info"
    resolver.run(f"echo {quote(settings)} >/tmp/tinyproxy.conf")
    enter = ["nsenter", f"--net=/proc/{machine.router.pid}/ns/net", f"--mount=/proc/{resolver.init}/ns/mnt"]
    with subprocess.Popen([*enter, "tinyproxy", "-d", "-c", "/tmp/tinyproxy.conf"], stdout=subprocess.PIPE, text=True) as proxy:
        try:
            assert any("Accepting connections" in line for line in proxy.stdout)
            yield
        finally:
            proxy.kill()
