"""Which closed listeners end a start, and what the node says of a port that it may not open."""

import errno
import socket
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from majula.admin.machine import machine_file
from majula.api import folders
from majula.config import load_node_config
from majula.runner import listeners
from majula.runner.exits import CANNOT_BIND, NodeExit
from majula.runner.first_listeners import open_at_start
from majula.runner.listeners import Listener, Listeners
from majula.runner.plan import make_plan
from majula.testing import free_ports


def start(file: Path, text: str, *taken: int) -> list[int]:
    """The ports of the closed listeners."""
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    loaded = load_node_config(file, directory=file.parent)
    with ExitStack() as stack, closing(Listeners(())) as opened:
        for port in taken:
            stack.enter_context(socket.create_server(("127.0.0.1", port)))
        open_at_start(opened, [one for one in make_plan(loaded.config).listeners if one.host], loaded)
        return [one.listener.port for one in opened.closed.values()]


@pytest.mark.parametrize("entry", ["", ", tls: {cert_file: gone.crt, key_file: gone.key}"])
def test_only_the_node_of_up_starts_without_any_gateway(tmp_path, monkeypatch, entry):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    (port,) = free_ports(1)
    text, taken = f"node_id: n\nmajula_servers: [{{port: {port}{entry}}}]", [] if entry else [port]
    assert start(folders.node_file(), text, *taken) == [port]
    with pytest.raises(NodeExit, match=f"gateway:{port} cannot listen on") as caught:
        start(tmp_path / "etc" / "majula" / "majula.yaml", text, *taken)
    assert caught.value.code == CANNOT_BIND


def test_marked_file_is_recognised_without_its_comments_and_the_variables_of_its_shell(tmp_path):
    (port,) = free_ports(1)
    folders.service_marker(file := tmp_path / "majula.yaml").touch()
    assert start(file, f"node_id: n\nmajula_servers: [{{port: {port}}}]", port) == [port]


def test_released_file_of_up_is_recognised_without_the_variables_of_its_shell(tmp_path):
    (port,) = free_ports(1)
    text = machine_file.with_port(machine_file.first_text("n", tmp_path / "data"), port).decode()
    assert start(tmp_path / "majula" / "majula.yaml", text, port) == [port]


def test_signaling_server_does_not_start_without_its_port(tmp_path):
    port, udp, metrics = free_ports(3)
    text = f"network: {{host: 127.0.0.1, http_port: {port}, udp_port: {udp}}}\nmonitoring: {{metrics_port: {metrics}}}"
    with pytest.raises(NodeExit, match=f"signaling cannot listen on 127.0.0.1:{port}") as caught:
        start(tmp_path / "signaling.yaml", text, port)
    assert caught.value.code == CANNOT_BIND


def test_forbidden_ports_get_one_command_and_the_advice_for_the_nginx_of_the_system(monkeypatch):
    def forbid(listener):
        raise OSError(errno.EACCES, "Permission denied")

    monkeypatch.setattr(listeners, "_bind_inet", forbid)
    monkeypatch.setattr(listeners, "_is_taken", lambda listener: listener.port == 80)
    with pytest.raises(NodeExit) as caught:
        Listeners(Listener(f"proxy@{port}", "proxy_manager", "::", port) for port in (443, 80))
    https, http = caught.value.reason.splitlines()
    assert "port_start=80 " in https and "port_start=80 " in http
    assert "disable --now nginx" in http and "in use" not in https
