"""`majula ssh`, and plain OpenSSH with the lines of `--config`, between real nodes and servers."""

from __future__ import annotations

import os
import pty
import re
import shlex
import signal
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import pytest_asyncio

import majula.sync
from majula.testing import Mesh
from majula.testing.processes import free_ports
from tests import openssh
from tests.cluster.rigs.mesh_rig import PATIENT
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.skipif(not openssh.SSHD, reason="needs OpenSSH")

ALARM = "REMOTE HOST IDENTIFICATION HAS CHANGED"


class World:
    """The node `home` exposes the servers `own` and `git`, and the node `Home` too. A server has its name in $SERVER."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.ports = dict(zip(("own", "git", "closed", "hidden"), free_ports(4), strict=True))
        exposed = [self.ports[name] for name in ("own", "git", "closed")]
        extra = f"{PATIENT}\nprocesses: compact\ntunnel: {{expose: [{{address: 127.0.0.1, ports: {exposed}}}]}}"
        self.mesh = Mesh(("laptop", "home", "Home"), shape="star", extra=extra)

    @contextmanager
    def server(self, name: str) -> Iterator[None]:
        (self.folder / name).mkdir()
        settings = {"SetEnv": f"SERVER={name}", "Subsystem": "sftp internal-sftp"}
        file, _ = openssh.configure(self.folder / name, self.ports[name], settings)
        with subprocess.Popen([openssh.SSHD, "-D", "-e", "-f", file], stderr=subprocess.PIPE, text=True) as process:
            try:
                assert "listening" in process.stderr.readline()
                yield
            finally:
                process.terminate()

    def host_key(self, name: str) -> str:
        return (self.folder / name / "host.pub").read_text().strip()


class User:
    """Has a configuration of ssh and a file of known hosts. In a command, `{own}` is the port of that server."""

    def __init__(self, world: World, folder: Path) -> None:
        self.world, self.folder = world, folder
        self.config, self.known = folder / "config", folder / "known"
        self.configure("")

    def configure(self, text: str) -> None:
        keys = "".join(f"IdentityFile {self.world.folder}/{name}/user\n" for name in ("own", "git"))
        usual = f"BatchMode yes\nUserKnownHostsFile {self.known}\nStrictHostKeyChecking accept-new\nLogLevel ERROR\n"
        self.config.write_text(f"{self._filled(text)}\nHost *\n{keys}{usual}KexAlgorithms curve25519-sha256\n")

    def _filled(self, text: str) -> str:
        return text.format(**self.world.ports, folder=self.folder)

    def command(self, line: str, *ours: str) -> list[str]:
        majula = [sys.executable, "-m", "majula.api.cli.start", "ssh", "-a", self.world.mesh.nodes["laptop"].address(), *ours]
        return [*majula, "-F", str(self.config), *shlex.split(self._filled(line))]

    def ssh(self, line: str, *ours: str, code: int = 0, given: str = "") -> str:
        return self._run(self.command(line, *ours), code, given, None)

    def plain(self, line: str, *, code: int = 0) -> str:
        """Run a shell's line without our variables, as an editor would."""
        return self._run(["/bin/sh", "-c", self._filled(line)], code, "", {"PATH": os.defpath})

    def _run(self, command: list[str], code: int, given: str, environment: dict[str, str] | None) -> str:
        with tempfile.TemporaryFile("w+") as output:  # ssh in the background would hold a pipe open
            streams = {"input": given.encode(), "stdout": output, "stderr": output}
            done = subprocess.run(command, **streams, cwd=self.folder, env=environment, timeout=TIMEOUT_S, check=False)
            output.seek(0)
            said = output.read().strip()
        assert done.returncode == code, said
        return said

    def shared_connections(self) -> list[Path]:
        return [path for path in self.folder.iterdir() if path.is_socket()]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def world(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[World]:
    found = World(tmp_path_factory.mktemp("sshd"))
    with ExitStack() as servers:
        for name in ("own", "git"):
            servers.enter_context(found.server(name))
        async with found.mesh:
            yield found


@pytest.fixture
def user(world: World) -> Iterator[User]:
    with tempfile.TemporaryDirectory() as folder:  # short, for sockets
        found = User(world, Path(folder))
        yield found
        for path in found.shared_connections():
            found.plain(f"ssh -F none -S {path} -O exit any")


def sharing(path: str) -> str:
    return f"Host *\n ControlMaster auto\n ControlPersist 60\n ControlPath {{folder}}/{path}\n"


def test_ssh_sees_name_and_port_of_the_node_whatever_way_the_file_gives(user: User) -> None:
    elsewhere = "HostName 127.0.0.1\n ProxyJump 127.0.0.1:{closed}\n HostKeyAlias other"
    user.configure(f"Host Home\n Port {{git}}\n RemoteCommand echo %h %n %p $SERVER\n {elsewhere}")
    port = user.world.ports["git"]
    assert user.ssh("Home") == f"home Home {port} git"
    assert user.known.read_text().startswith(f"[home]:{port} ")


def test_input_ends_before_the_output_and_the_exit_code_returns(user: User, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SHELL", "/usr/sbin/nologin")  # as for the account of a service
    assert user.ssh("home:{own} 'sort; exit 42'", given="b\na\n", code=42) == "a\nb"


def test_shared_connection_serves_only_its_own_server(user: User) -> None:
    user.configure("Host home\n HostName 127.0.0.1\n" + sharing("%n"))
    user.plain("ssh -F config -p {git} home true")  # an ordinary host of this name
    lines = ("home:{own}", "Home:{own}", "home:127.0.0.1:{own}", "home:{own}")
    first, twin, behind, again = (user.ssh(f"{line} 'echo $SERVER $SSH_CLIENT'") for line in lines)
    assert first.startswith("own") and first == again
    assert len({first, twin, behind}) == 3


def test_longest_control_path_still_fits_and_its_connection_can_be_ended(user: User) -> None:
    user.configure(sharing("x" * (89 - len(str(user.folder)))))
    user.ssh("home:{own} true")
    assert "Exit request sent" in user.ssh("-o LogLevel=INFO -O exit home:{own}")


def test_forwarding_in_the_background_outlives_the_command_and_its_tunnel(user: User) -> None:
    user.ssh("-fNM -S {folder}/master -L {hidden}:127.0.0.1:{git} home:{own}")
    assert user.plain("ssh -F config -S none -p {hidden} 127.0.0.1 'echo $SERVER'") == "git"
    assert user.shared_connections() == [user.folder / "master"]
    with majula.sync.connect(user.world.mesh.nodes["laptop"].address()) as client:
        assert client.tunnels() == ()


def test_ctrl_c_on_a_terminal_reaches_the_remote_command(user: User) -> None:
    ours, theirs = pty.openpty()
    # The program that waits must say "ready" itself. A signal just before bash's own `read` would not interrupt it.
    command = user.command("""-t home:{own} 'trap "exit 7" INT; echo ready | cat - /dev/tty'""")
    with subprocess.Popen(command, stdin=theirs, stdout=subprocess.PIPE) as process, open(ours, "wb", 0) as keyboard:
        os.close(theirs)
        assert process.stdout.readline() == b"ready\r\n"
        keyboard.write(b"\x03")
        assert process.wait(TIMEOUT_S) == 7


def test_signal_ends_ssh(user: User) -> None:
    with subprocess.Popen(user.command("home:{own} 'echo ready; cat'"), stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline() == b"ready\n"
        process.send_signal(signal.SIGTERM)
        assert process.wait(TIMEOUT_S) == 255


@pytest.mark.parametrize(
    ("destination", "name"), [("home", "home"), pytest.param("home:127.0.0.1", "home/127.0.0.1", marks=pytest.mark.long)]
)
def test_key_stored_by_the_last_release_stays_valid_beside_that_of_a_new_port(user: User, destination: str, name: str) -> None:
    user.known.write_text(f"{name} {user.world.host_key('own')}\n")
    user.plain("ssh-keygen -H -f known")
    assert user.ssh(f"-o StrictHostKeyChecking=yes {destination}:{{own}} 'echo $SERVER'") == "own"
    assert "home" not in user.known.read_text()
    assert user.world.host_key("own") in user.plain(f"ssh-keygen -f known -F '[{name}]:{{own}}'")
    assert user.ssh(f"{destination}:{{git}} 'echo $SERVER'") == "git"


@pytest.mark.parametrize("name", ["home", "[home]:{port}"])
def test_changed_key_raises_the_alarm(user: User, name: str) -> None:
    user.known.write_text(f"{name.format(port=user.world.ports['own'])} {user.world.host_key('git')}\n")
    assert ALARM in user.ssh("-o NoHostAuthenticationForLocalhost=yes home:{own} true", code=255)


@pytest.mark.parametrize(
    ("destination", "reason"),
    [("home:{hidden}", "majula expose .* --to laptop"), ("home:{closed}", "refused"), ("nobody", "no path .*nobody")],
)
def test_failure_of_the_mesh_is_named_also_with_shared_connections(user: User, destination: str, reason: str) -> None:
    user.configure(sharing("%C"))
    assert re.search(reason, user.ssh(destination, code=1))


def test_plain_programs_reach_a_node_with_the_printed_lines(user: User) -> None:
    user.configure(user.ssh("", "--config") + "\nHost home\n Port {own}")
    user.plain("git init -q origin && echo text >file")
    user.plain("scp -F config file home:{folder}/by-scp")
    user.plain("echo put file {folder}/by-sftp | sftp -F config -b - home")
    user.plain("rsync -e 'ssh -F config' file home:{folder}/by-rsync")
    user.plain("git -c core.sshCommand='ssh -F config' clone home:{folder}/origin clone")
    assert [path.read_text() for path in user.folder.glob("by-*")] == ["text\n"] * 3
    assert "does not expose" in user.plain("ssh -F config -p {hidden} home", code=255)


def test_plain_ssh_with_the_printed_lines_shares_the_connection(user: User) -> None:
    user.configure(user.ssh("home", "--config") + "\n" + sharing("%h-%p"))
    assert user.ssh("home:{own} 'echo $SSH_CLIENT'") == user.plain("ssh -F config -p {own} home 'echo $SSH_CLIENT'")
    assert [path.name for path in user.shared_connections()] == [f"home-{user.world.ports['own']}"]
