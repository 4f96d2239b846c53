"""Which node a command is meant for."""

from __future__ import annotations

import configparser
import json
import os
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingUnixStreamServer
from threading import Thread

import msgspec
import pytest
from click.testing import CliRunner

from majula.api import folders, local_sockets
from majula.api.cli.control import find_control_socket
from majula.api.cli.main import main
from majula.api.local_sockets import SERVICE_ROOT, run_roots
from majula.api.node_status import ListenerLine
from majula.api.sdk.address import find_address
from majula.config.rundir import run_root
from majula.errors import Conflict, NotFound, Unavailable
from majula.runner.exits import CANNOT_BIND
from majula.runner.lock import DirectoryLock
from majula.storage import write_file
from majula.system.services.unit_file import unit_text
from tests.statuses import node_status


class Nodes:
    """Run directories with a control socket, alive or left behind."""

    def __init__(self, root: Path, stack: ExitStack) -> None:
        self.root, self._stack = root, stack

    def alive(self, name: str, *addresses: str) -> Path:
        """A node that listens at these addresses."""
        lines = [ListenerLine("http-1", "gateway:1", address) for address in addresses]
        status = json.dumps({"ok": True, "status": msgspec.to_builtins(node_status(addresses=lines))}).encode() + b"\n"

        class Answer(StreamRequestHandler):
            def handle(self) -> None:
                if self.rfile.readline():
                    self.wfile.write(status)

        server = self._stack.enter_context(ThreadingUnixStreamServer(str(self._path(name)), Answer))
        Thread(target=server.serve_forever, args=(0.01,)).start()
        self._stack.callback(server.shutdown)
        return self._path(name)

    def dead(self, name: str) -> None:
        with socket.socket(socket.AF_UNIX) as left:
            left.bind(str(self._path(name)))

    def _path(self, name: str) -> Path:
        (self.root / name).mkdir(parents=True, exist_ok=True)
        return self.root / name / "control.sock"


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    with ExitStack() as stack:
        yield Nodes(tmp_path, stack)


def test_only_node_is_found(nodes: Nodes) -> None:
    path = nodes.alive("n1")
    assert find_control_socket(None, roots=[nodes.root], environment={}) == path


def test_node_that_was_killed_is_not_counted(nodes: Nodes) -> None:
    nodes.dead("n0")
    path = nodes.alive("n1")
    assert find_control_socket(None, roots=[nodes.root], environment={}) == path


def test_node_is_preferred_to_a_signaling_server_and_that_of_up_to_all(nodes: Nodes) -> None:
    server = nodes.alive("server")
    local_sockets.mark_server(server.parent, is_server=True)
    assert find_control_socket(None, roots=[nodes.root], environment={}) == server
    node = nodes.alive("node")
    assert find_control_socket(None, roots=[nodes.root], environment={}) == node
    own = nodes.alive("own")
    for directory in (own.parent, folders.data_dir()):
        write_file(directory / local_sockets.LOCK, b"7\n")
    assert find_control_socket(None, roots=[nodes.root], environment={}) == own
    stopped = CliRunner().invoke(main, ["node", "stop"], env={"MAJULA_RUN_ROOT": str(nodes.root)})
    assert "several nodes run" in stopped.stderr


@pytest.mark.parametrize("leaves_sockets", [True, False])
def test_other_node_does_not_stand_in_while_the_process_of_that_of_up_restarts(nodes: Nodes, *, leaves_sockets: bool) -> None:
    other, own = nodes.alive("other").parent, nodes.root / "own"
    environment = {"MAJULA_RUN_ROOT": str(nodes.root)}
    with socket.socket(socket.AF_UNIX) as native, ExitStack() as watchdog:
        native.bind(str(other / "native-1.sock"))
        native.listen()
        for directory in (folders.data_dir(), own):
            watchdog.callback(DirectoryLock(directory).release)
        with pytest.raises(Unavailable, match="it starts or stops"):
            find_control_socket(None, roots=[nodes.root], environment={})
        if leaves_sockets:
            with socket.socket(socket.AF_UNIX) as left:
                left.bind(str(own / "native-2.sock"))
            assert find_address(environment, uid=os.getuid()).path == str(own / "native-2.sock")
        else:
            with pytest.raises(NotFound):
                find_address(environment, uid=os.getuid())
        watchdog.close()
        assert find_control_socket(None, roots=[nodes.root], environment={}).parent == other
        assert find_address(environment, uid=os.getuid()).path == str(other / "native-1.sock")


@pytest.mark.parametrize(
    ("command", "is_here", "last_word", "note"),
    [
        ("node run", True, "majula.runner", "to use majula.yaml, name it"),
        ("node run", False, "majula.runner", "built-in"),
        ("cluster init", True, "majula.yaml", "using ./majula.yaml"),
        ("cluster init", False, "authority", "built-in"),
        ("node join ADDRESS", False, "ADDRESS", "built-in"),
    ],
)
def test_command_without_a_file_leaves_the_node_of_up_alone_and_says_what_it_takes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, command: str, is_here: bool, last_word: str, note: str
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setattr(os, "execv", lambda _, words: print(words[-1]))
    write_file(tmp_path / folders.FILE_NAME if is_here else folders.node_file(), b"node_id: other\n")
    ended = CliRunner().invoke(main, command)
    assert ended.stdout.strip() == last_word
    assert note in ended.stderr


def test_several_nodes_are_refused_and_listed(nodes: Nodes) -> None:
    one, two = nodes.alive("n1"), nodes.alive("n2")
    with pytest.raises(Conflict) as caught:
        find_control_socket(None, roots=[nodes.root], environment={})
    assert str(one.parent) in caught.value.message
    assert str(two.parent) in caught.value.message


def test_no_node_is_an_error_that_says_where_it_looked(nodes: Nodes) -> None:
    with pytest.raises(NotFound, match=str(nodes.root)):
        find_control_socket(None, roots=[nodes.root], environment={})


def test_run_directory_that_is_named_is_taken_though_others_run(nodes: Nodes) -> None:
    nodes.alive("n1")
    path = nodes.alive("n2")
    assert find_control_socket(path.parent, roots=[nodes.root]) == path


def test_node_whose_native_socket_the_environment_names_is_taken_though_others_run(nodes: Nodes) -> None:
    nodes.alive("n1")
    path = nodes.alive("n2")
    environment = {"MAJULA_ADDRESS": f"unix:{path.parent}/native-18080.sock"}
    assert find_control_socket(None, roots=[nodes.root], environment=environment) == path


@pytest.mark.parametrize(
    "address",
    [
        "unix:/elsewhere/n2.sock",
        "unix:///elsewhere/n2.sock",
        "ws://127.0.0.1:18081",
        "http://localhost:18081/majula",
        "majula://10.0.0.7:18091",
    ],
)
def test_node_that_listens_at_the_address_in_the_environment_is_taken_though_others_run(nodes: Nodes, address: str) -> None:
    nodes.alive("n1", "http://127.0.0.1:18080/majula")
    path = nodes.alive("n2", "unix:/elsewhere/n2.sock", "http://0.0.0.0:18081/majula", "majula://10.0.0.7:18091")
    assert find_control_socket(None, roots=[nodes.root], environment={"MAJULA_ADDRESS": address}) == path


@pytest.mark.parametrize(
    "address",
    ["unix:/elsewhere/n0.sock", "ws://far.example:18081", "ws://10.0.0.8:18081", "ws://127.0.0.1:18082", "ws://127.0.0.1:x", "x"],
)
def test_only_node_is_not_taken_for_another_one_that_the_environment_names(nodes: Nodes, address: str) -> None:
    nodes.alive("n1", "http://0.0.0.0:18081/majula")
    assert find_control_socket(None, roots=[nodes.root], environment={"MAJULA_ADDRESS": address}) is None


@pytest.mark.parametrize(
    ("words", "printed"),
    [
        (["node", "stop"], "ws://127.0.0.1:1, named by MAJULA_ADDRESS, is no node"),
        (["status"], "no connection to ws://127.0.0.1:1"),
    ],
)
def test_command_for_a_node_that_is_not_here_leaves_the_one_here_alone(nodes: Nodes, words: list[str], printed: str) -> None:
    nodes.alive("n1", "http://0.0.0.0:18080/majula")
    ended = CliRunner().invoke(main, words, env={"MAJULA_ADDRESS": "ws://127.0.0.1:1", "MAJULA_RUN_ROOT": str(nodes.root)})
    assert ended.exit_code == 3
    assert ended.stderr.startswith(f"Error: {printed}")


def test_run_directory_without_a_node_is_an_error(nodes: Nodes) -> None:
    nodes.dead("n1")
    with pytest.raises(NotFound):
        find_control_socket(nodes.root / "n1")


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a directory away")
def test_directory_of_another_user_is_not_looked_into(nodes: Nodes) -> None:
    os.chown(nodes.alive("evil").parent, 12345, 12345)
    path = nodes.alive("n1")
    assert find_control_socket(None, roots=[nodes.root], environment={}) == path


def test_runtime_directory_of_the_session_is_looked_in_first() -> None:
    assert run_roots({"XDG_RUNTIME_DIR": "/run/user/7"}, 7) == [
        Path("/run/user/7/majula"),
        Path("/tmp/majula-7"),
        Path("/dev/shm/majula-7"),
        SERVICE_ROOT,
    ]


def test_relative_runtime_directory_is_ignored() -> None:
    assert run_roots({"XDG_RUNTIME_DIR": "here"}, 7) == [Path("/tmp/majula-7"), Path("/dev/shm/majula-7"), SERVICE_ROOT]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a directory away")
def test_root_finds_the_node_of_the_service_unless_it_runs_one_itself(nodes: Nodes, monkeypatch: pytest.MonkeyPatch) -> None:
    service, own = nodes.root / "service", nodes.root / "own"
    monkeypatch.setattr(local_sockets, "SERVICE_ROOT", service)
    found = nodes.alive("service/n1")
    os.chown(found.parent, 12345, 12345)
    assert find_control_socket(None, roots=[own, service], environment={}) == found
    found = nodes.alive("own/n2")
    assert find_control_socket(None, roots=[own, service], environment={}) == found


def test_root_finds_the_nodes_of_all_units(nodes: Nodes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(local_sockets, "SERVICE_ROOT", nodes.root / "majula/majula")
    found = [nodes.alive("majula/majula/a"), nodes.alive("majula-b/majula/b")]
    nodes.alive("lock/majula/c")
    assert local_sockets.find_sockets(run_roots({}, 0, temporary=nodes.root), 0, "control.sock") == found


def test_service_has_its_nodes_where_commands_look() -> None:
    unit = configparser.ConfigParser(strict=False, interpolation=None)
    unit.read_string(unit_text(Path("/opt/majula/bin/python"), Path("/etc/majula/node.yaml"), "majula"))
    name, _, value = unit["Service"]["Environment"].partition("=")
    assert run_root({name: value.replace("%N", "majula")}, 990) == str(SERVICE_ROOT)
    assert value == f"/run/{unit['Service']['RuntimeDirectory']}"
    # It goes on trying while the machine has no address yet.
    assert (unit["Unit"]["Wants"], unit["Unit"]["StartLimitIntervalSec"]) == ("network-online.target", "0")
    assert str(CANNOT_BIND) not in unit["Service"]["RestartPreventExitStatus"].split()


def test_run_root_of_its_own_is_the_only_place() -> None:
    assert run_roots({"MAJULA_RUN_ROOT": "/r", "XDG_RUNTIME_DIR": "/run/user/7"}, 7) == [Path("/r")]
