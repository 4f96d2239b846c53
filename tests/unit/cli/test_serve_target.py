"""What people give `majula serve` as the service."""

import socket

import pytest

from majula.api.cli.serve_target import Target, find_service, other_commands, parse_target


@pytest.mark.parametrize(
    "text", ["3000", " 3000/", ":3000", "http://3000", "LocalHost:3000", "http://localhost:3000/", "0.0.0.0:3000", "[::]:3000"]
)
def test_spellings_of_a_local_port(text):
    assert parse_target(text) == Target("http", "localhost", 3000, has_path=False)


@pytest.mark.parametrize("text", ["", "0", "65536", "localhost", "10.0.0.7", "ftp://nas:21", "a b:80"])
def test_target_without_a_valid_port_is_refused(text):
    with pytest.raises(ValueError, match="expected the port"):
        parse_target(text)


@pytest.mark.slow
async def test_localhost_is_ipv6_only_if_the_nodes_own_machine_has_no_other_listener():
    with socket.socket() as ipv4:
        ipv4.bind(("127.0.0.1", 0))
        port = ipv4.getsockname()[1]
        target = parse_target(str(port))
        with socket.create_server(("::1", port), family=socket.AF_INET6):
            assert await find_service(target, None) == f"[::1]:{port}"
            assert await find_service(target, "ws://127.0.0.2:1") == f"127.0.0.1:{port}"
            assert await find_service(parse_target(f"127.0.0.1:{port}"), None) == f"127.0.0.1:{port}"
            ipv4.listen()
            assert await find_service(target, None) == f"127.0.0.1:{port}"


def advice(text, service):
    lines = other_commands(parse_target(text), service, host="nas.test", node="home", at="vps", flags=["--password"])
    return [line.strip().replace('"', "") for line in lines]  # Windows quotes a comma


def test_commands_for_a_name_have_its_address(monkeypatch):
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: [("", ("fd00::7", 0, 0, 0)), ("", ("10.0.0.7", 0))])
    assert [line for line in advice("nas.lan:8080", "nas.lan:8080") if line.startswith("majula")] == [
        "majula serve 10.0.0.7:8080 --at vps --host nas.test --password",
        "majula expose 10.0.0.7:8080 --to vps --add",
        "majula proxies set nas.test --host nas.test --to http://nas.lan:8080,node=home --password",
    ]


def test_unknown_name_leaves_a_gap_for_its_address(monkeypatch):
    def unknown(*_, **__):
        raise socket.gaierror

    monkeypatch.setattr(socket, "getaddrinfo", unknown)
    assert advice("nas.lan:8080", "nas.lan:8080")[-1].startswith("Replace IP: no address of nas.lan")


def test_url_with_a_path_leads_to_the_command_without_it():
    lines = advice("http://localhost:8888/lab?token=secret", "127.0.0.1:8888")
    assert lines == ["This publishes it:", "majula serve 127.0.0.1:8888 --at vps --host nas.test --password"]
