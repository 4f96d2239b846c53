"""A command asks before it cuts the login in which it is typed. The owner logs in at `home`, by a port of `vps`."""

from __future__ import annotations

import json
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest

from majula.testing import free_ports
from tests import openssh
from tests.cluster.rigs.homes import JOIN, Home, public_address
from tests.forks import variables_for_shell
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.skipif(not openssh.SSHD, reason="needs OpenSSH")

QUESTION = "Go on? [y/N]"


class Owner:
    """Has logins at `home`. In a command, `$SSHD` is the port of its server."""

    def __init__(self, folder: Path, vps: Home, home: Home) -> None:
        self.vps, self.home = vps, home
        self.sshd_port, self.tunnel_port = free_ports(2)
        self.server_file, self._client_file = openssh.configure(folder, self.sshd_port)
        home.variables["SSHD"] = str(self.sshd_port)

    @contextmanager
    def log_in(self, line: str, *, port: int = 0, terminal: str = "-tt") -> Iterator[subprocess.Popen[str]]:
        """Commands are no forks here: they look at their ancestors."""
        variables = {name: value for name, value in self.home.variables.items() if name.startswith(("XDG", "MAJULA_RUN", "SSHD"))}
        variables |= variables_for_shell(None) | {"TERM": "xterm", "SHELL": "/bin/sh"}
        command = shlex.join(["exec", "env", *(f"{name}={value}" for name, value in variables.items()), "sh", "-c", line])
        ssh = [openssh.SSH, terminal, "-F", self._client_file, "-p", str(port or self.tunnel_port), "127.0.0.1", command]
        with subprocess.Popen(ssh, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as login:
            try:
                yield login
            finally:
                login.terminate()

    def types(self, line: str, *, answer: str = "n\n", port: int = 0, terminal: str = "-tt") -> str:
        with self.log_in(line, port=port, terminal=terminal) as login:
            return login.communicate(answer, timeout=TIMEOUT_S)[0]

    def revision(self) -> int:
        return json.loads(self.home.run("majula config show --json"))["revision"]


@pytest.fixture(scope="module")
def owner(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Owner]:
    with ExitStack() as stack:
        vps, home = (stack.enter_context(closing(Home(tmp_path_factory.mktemp(name)))) for name in "vh")
        vps.run(f"majula up --public {public_address()} --name vps --single --port $PORT")
        home.run(f"{JOIN} --single", vps.invite("home"))
        made = Owner(tmp_path_factory.mktemp("sshd"), vps, home)
        sshd = stack.enter_context(subprocess.Popen([openssh.SSHD, "-D", "-e", "-f", made.server_file], stderr=subprocess.PIPE))
        stack.callback(sshd.terminate)
        assert b"listening" in sshd.stderr.readline()
        home.run("majula expose $SSHD --to vps")
        vps.run(f"majula tunnels add {made.tunnel_port} home:{made.sshd_port} && majula allow home 'admin:*'")
        yield made


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("down", "nobody can log in through home"),
        ("node stop", "nobody can log in through home"),
        ("expose $SSHD --remove", "vps loses access"),
        ("expose $SSHD --to laptop", "vps loses access"),
        ("deny vps '*:*'", "vps loses access"),
        ("config rollback 1", "vps loses access"),
        ("config apply --set 'channels=[]'", "home ends its link to vps (channel public)"),
        ("channels remove public", "home ends its link to vps (channel public)"),
        ("nodes remove home --node vps", "it runs over home"),
    ],
)
def test_command_that_would_cut_its_login_asks_once_and_no_changes_nothing(owner: Owner, line: str, reason: str) -> None:
    before = owner.home.pid, owner.revision()
    said = owner.types(f"majula {line}")
    assert f"through a tunnel from vps: {reason}" in said and said.count(QUESTION) == 1 and "Aborted" in said
    assert (owner.home.pid, owner.revision()) == before


def test_file_that_lacks_the_port_of_the_login_is_applied_only_after_a_question(owner):
    owner.home.run("majula config show --given --revision 1 > first.yaml")
    before = owner.revision()
    said = owner.types(f"majula config apply {owner.home.folder}/first.yaml")
    assert "vps loses access" in said and "Aborted" in said
    assert owner.revision() == before


def test_changes_that_leave_the_login_ask_nothing(owner: Owner) -> None:
    before = owner.revision()
    lines = (
        "config apply --set log.level=warning",
        "config rollback",
        "expose $SSHD --to laptop --add",
        "expose $SSHD --remove --to laptop",
    )
    said = owner.types(" && ".join(f"majula {line}" for line in lines))
    assert QUESTION not in said and owner.revision() == before + len(lines)


@pytest.mark.parametrize("way", ["answer", "option", "no terminal", "plain ssh"])
def test_port_is_withdrawn_after_yes_or_where_nobody_is_asked(owner: Owner, way: str) -> None:
    try:
        with owner.log_in("echo in; cat") as other:  # the node carries another login all the while
            assert other.stdout.readline() == "in\n"
            line = "majula expose $SSHD --remove" + (" --yes" if way == "option" else "")
            port = owner.sshd_port if way == "plain ssh" else 0
            said = owner.types(line, answer="y\n", port=port, terminal="-T" if way == "no terminal" else "-tt")
            assert (QUESTION in said) == (way == "answer")
            assert other.wait(TIMEOUT_S) == 255
    finally:
        owner.home.run("majula expose $SSHD --to vps")


def test_command_asks_if_the_node_does_not_say_whether_it_carries_the_login(owner: Owner) -> None:
    owner.home.run("majula token create --scope admin:config --output token")
    connection = f"--address ws://127.0.0.1:{owner.home.port} --token file:{owner.home.folder}/token"
    said = owner.types(f"majula config rollback 1 {connection}")
    assert "does not say whether it carries it" in said and "Aborted" in said


def test_login_is_found_without_its_variable_as_under_sudo(owner: Owner) -> None:
    assert QUESTION in owner.types("env -u SSH_CONNECTION majula down; true")


def test_any_login_at_port_22_counts_if_no_ancestor_shows_the_variable(owner: Owner) -> None:
    code = "from majula.system.terminal.logins import *; print(logins_from_this_machine())"
    assert "{SshConnection(port=22, source_port=0)}" in owner.types(f"exec env -u SSH_CONNECTION python -c '{code}'")


@pytest.mark.skipif(not shutil.which("tmux"), reason="needs tmux")
def test_pane_of_tmux_that_is_older_than_the_login_asks(owner: Owner) -> None:
    tmux = f"tmux -f /dev/null -S {owner.home.folder}/tmux"
    screen = owner.home.folder / "screen"
    pane = f"{tmux} wait-for attached; {tmux} send-keys n Enter; majula down; {tmux} capture-pane -J -p > {screen}"
    owner.types(f"{tmux} new-session -d '{pane}'", port=owner.sshd_port, terminal="-T")
    try:
        owner.types(f"{tmux} attach \\; wait-for -S attached", answer="")
    finally:
        subprocess.run([*tmux.split(), "kill-server"], check=False, capture_output=True)
    assert "through a tunnel from vps" in screen.read_text()
