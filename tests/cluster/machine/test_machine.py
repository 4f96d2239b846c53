"""`majula up`, `down`, `invite` and `join`, with a home directory for each machine."""

from __future__ import annotations

import json
import os
import re
import select
import shutil
import signal
import socket
import textwrap
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing

import pytest
from msgspec.structs import replace

import majula.sync
from majula.admin.machine import commands
from majula.config.changes.editing import edited
from majula.config.plain import given_values
from majula.identity import files
from majula.identity.invites import make_invite, read_invitation, write_invitation
from majula.runner.exits import ALREADY_RUNNING, BAD_CONFIG, CANNOT_BIND, NOT_READY
from majula.testing import free_ports
from majula.testing.processes import is_alive
from tests.cluster.rigs.homes import JOIN, Home, public_address
from tests.waiting import POLL_S, TIMEOUT_S, block_until


def altered(invite: str, **fields: str) -> str:
    return write_invitation(replace(read_invitation(invite), **fields))


@pytest.fixture(scope="module")
def vps(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Home]:
    with closing(Home(tmp_path_factory.mktemp("v"))) as made:
        made.run(f"majula up --public {public_address()} --name vps --port $PORT")
        yield made


@pytest.fixture
def home(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Home]:
    with closing(Home(tmp_path_factory.mktemp("h"))) as made:
        yield made


def test_single_node_is_left_alone_by_another_up_and_can_join_later(home: Home, vps: Home) -> None:
    with socket.create_server(("127.0.0.1", home.port)):
        assert "--port PORT" in home.run("majula up --port $PORT", code=CANNOT_BIND)
    assert not home.file.exists()
    home.run("majula up --port $PORT")
    home.file.write_text(home.file.read_text() + "drain_s: 0  # mine\n")
    before = home.pid, home.file.read_text()
    assert "is up already" in home.run("majula up --port $PORT")
    assert "majula up --public" in home.run("majula invite", code=6)
    assert (home.pid, home.file.read_text()) == before

    invite = textwrap.fill(vps.invite("later"), 40)
    assert "later is linked to vps" in home.run(JOIN, invite)
    assert "# mine" in home.file.read_text()
    before = home.pid, home.file.read_text()
    assert "later is linked to vps" in home.run(JOIN, invite)
    assert "cannot become other" in home.refusal(altered(invite, node_id="other")).reason
    refusal = home.refusal(altered(invite, authority="0000:0000")).reason
    assert "in another mesh" in refusal
    assert (home.pid, home.file.read_text()) == before

    home.run(refusal.splitlines()[-1])
    assert "used already" in home.refusal(invite).reason
    assert not home.file.exists()


def await_heartbeat(machine: Home, peer: str, seconds: tuple[float, float]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        lines = json.loads(machine.run(f"majula links --peer {peer} --json"))["links"]
        if [(line["heartbeat_s"], line["dead_after_s"]) for line in lines] == [seconds]:
            return
        assert time.monotonic() < deadline, lines
        time.sleep(POLL_S)


def test_metered_member_has_the_long_times_at_both_ends_until_it_takes_that_back(home: Home, vps: Home) -> None:
    assert "saver is linked to vps" in home.run(f"{JOIN} --single --metered", vps.invite("saver"))
    await_heartbeat(vps, "saver", (50, 60))
    await_heartbeat(home, "vps", (50, 60))
    assert "is up already" in home.run("majula up")
    nodes = json.loads(vps.run("majula nodes --json"))["nodes"]
    assert [line["cpu"] for line in nodes if line["node"] == "saver"] == [-1]
    home.run("majula up --no-metered")
    await_heartbeat(vps, "saver", (0.33, 1))


def test_refused_join_can_be_repeated_with_the_same_invite(home: Home, vps: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    assert "letters, digits" in vps.run("majula invite 'my laptop'", code=2)
    invite = vps.invite("--uses 2")
    unknown = altered(invite, secret=make_invite(bytes(32)))
    assert "cut short" in home.refusal(invite[:-9]).reason
    assert "has no address" in home.refusal(read_invitation(invite).secret).reason
    assert "another mesh than" in home.refusal(altered(unknown, authority="0000:0000")).reason
    assert "open its TCP port" in home.refusal(altered(invite, address=public_address())).reason
    assert "majula join --name" in home.refusal(invite, name="vps").reason
    assert "--name: expected" in home.refusal(invite, name="my laptop").reason
    assert "leave out --name" in home.refusal(altered(invite, node_id="a"), name="b").reason
    assert "has made the invite" in vps.refusal(invite).reason
    for wrong in (time.time() - 3_600, time.time() + 3_600):
        with monkeypatch.context() as patch:
            patch.setattr(time, "time", lambda now=wrong: now)
            assert "clock says" in home.refusal(invite, name="device").reason
    assert not home.file.exists()

    # A container's first start, and a later one with an invite that the authority has dropped.
    for given in (invite, unknown):
        with home.start(f"exec {JOIN} --name device --foreground") as process:
            print(given, file=process.stdin, flush=True)
            assert any(line.startswith("majula node device is ready") for line in process.stdout)
            pid = home.pid
            process.terminate()
        assert (process.pid, process.returncode) == (pid, 0)


def test_ctrl_c_names_the_next_step_and_writes_no_file(home: Home, vps: Home) -> None:
    address = public_address()
    with socket.create_server(("127.0.0.1", int(address.partition(":")[2]))) as silent, home.start(f"exec {JOIN}") as process:
        print(altered(vps.invite(), address=address), file=process.stdin, flush=True)
        with silent.accept()[0]:
            assert home.refusal("").code == ALREADY_RUNNING
            process.send_signal(signal.SIGINT)
            said = process.stdout.read()
    assert (process.returncode, said.strip()) == (130, "majula: interrupted: run the same `majula join` again to finish it")
    assert not home.file.exists()


@pytest.mark.parametrize("written", range(4))
def test_founding_that_was_killed_after_any_file_is_finished_by_the_same_command(
    home: Home, monkeypatch: pytest.MonkeyPatch, written: int
) -> None:
    begun = files.init_authority(home.data_dir, "vps", os.urandom, time.time())
    for name in (files.REGISTER, files.AUTHORITY_CERTIFICATE, files.NODE_CERTIFICATE)[written:]:
        (home.data_dir / name).unlink()
    for name, value in home.variables.items():
        monkeypatch.setenv(name, value)
    monkeypatch.chdir(home.folder)
    monkeypatch.setattr(os, "execv", lambda *_: None)
    commands.up(commands.Options(name="vps", port=home.port, public=public_address(), foreground=True))
    authority = files.load_authority(home.data_dir)
    assert (authority.keys.public, len(authority.register.members)) == (begun.keys.public, 1)
    assert all(files.load_certificates(home.data_dir))

    files.store_register(home.data_dir, authority.register.certified("member", "00" * 32, time.time()))
    (home.data_dir / files.NODE_CERTIFICATE).unlink()
    assert files.unfinished_authority(home.data_dir) is None  # one with members is never founded anew


def test_down_stops_a_node_whose_data_directory_is_gone(home: Home) -> None:
    home.run("majula up --compact --port $PORT")
    pid = home.pid
    home.data_dir.rename(home.folder / "moved")
    assert "is down" in home.run("majula down")
    assert not is_alive(pid)


def test_node_that_cannot_start_says_why(home: Home) -> None:
    home.variables["MAJULA_RUN_ROOT"] = str(home.folder / "file")
    (home.folder / "file").touch()
    assert "run_dir" in home.run("majula up --port $PORT", code=BAD_CONFIG)


def test_join_without_a_link_is_no_success(home: Home, vps: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    invite = vps.invite("cut-off")
    monkeypatch.setattr(commands, "JOIN_LINK_S", 1)
    vps.run("majula channels remove public")
    try:
        refusal = home.refusal(invite)
    finally:
        port = int(read_invitation(invite).address.partition(":")[2]) + 1
        vps.run(f"majula channels add server 127.0.0.1:{port} --name public")
    assert refusal.code == NOT_READY
    assert "has joined, but is not linked" in refusal.reason

    home.file.write_text("{ broken")
    assert "is down" in home.run("majula down")
    assert home.pid is None


def test_removed_machine_joins_again_by_the_printed_commands(home: Home, vps: Home) -> None:
    home.run(JOIN, vps.invite("found"))
    assert given_values(home.file.read_bytes())["signaling_server"]["peer_id"] == "vps"
    home.await_status("node found: serving")
    vps.run("majula nodes remove found")
    assert home.await_status("found was removed").startswith("node found: degraded")
    assert "put its files aside" in home.run("majula up")
    invite = vps.invite("found")
    home.run(home.refusal(invite).reason.splitlines()[-1])
    assert "found is linked to vps" in home.run(JOIN, invite)


def test_signaling_server_of_a_public_node_lists_what_each_node_offers(home: Home, vps: Home) -> None:
    home.run(f"{JOIN} --single", vps.invite("shop"))
    home.run("majula store create orders")
    names = [f"f{number:03}" for number in range(600)]  # more than one page

    def offers():
        lines = json.loads(vps.run("majula signaling nodes --json"))["nodes"]
        return {line["node"]: (line["functions"], line["stores"]) for line in lines}

    with majula.sync.connect(f"unix:{next(home.folder.glob('r/*/native*.sock'))}") as client:
        for name in names:
            client.register(name, lambda: None, sync=name == names[-1])
        block_until(lambda: len(offers().get("shop", ([], []))[1]) == 2)
        assert offers()["shop"] == (names, ["orders", "orders-dead"])
        assert re.search(
            r"^shop +online .* f000 (f... ){6}f007 and 592 more +orders orders-dead$",
            vps.run("majula signaling nodes"),
            re.MULTILINE,
        )


def test_name_finds_a_local_node_beside_that_of_up_unless_the_mesh_has_the_name(home: Home, vps: Home) -> None:
    home.run(f"{JOIN} --single", vps.invite("twin"))
    with ExitStack() as stack:
        for name, port in zip(("a", "twin"), free_ports(2), strict=True):
            settings = {"node_id": name, "processes": "single", "data_dir": name, "majula_servers": [{"port": port}]}
            (vps.folder / f"{name}.yaml").write_text(json.dumps(settings))
            node = stack.enter_context(vps.start(f"exec majula node run {name}.yaml"))
            stack.callback(node.terminate)
            assert any(line.startswith(f"majula node {name} is ready") for line in node.stdout)

        assert "router" in vps.run("majula actors --node a")
        assert json.loads(vps.run("majula call node_info --provider init --node a"))["id"] == "a"
        assert re.search("other nodes here are (a, twin|twin, a)\n.*no_such_node", vps.run("majula actors --node b", code=3))

        # A local node that hangs must not even be asked.
        (vps.folder / "r/hung").mkdir(0o700)
        stack.callback(shutil.rmtree, vps.folder / "r/hung")
        hung = stack.enter_context(socket.create_server(str(vps.folder / "r/hung/control.sock"), family=socket.AF_UNIX))
        assert [line["peer"] for line in json.loads(vps.run("majula links --node twin --json"))["links"]][:1] == ["vps"]
        assert select.select([hung], [], [], 0)[0] == []
        assert "r/hung that does not answer" in vps.run("majula actors --node b", code=3)


def test_commands_find_the_node_and_its_file_beside_a_signaling_server(vps: Home) -> None:
    http, udp, metrics = free_ports(3)
    network = f"network: {{host: 127.0.0.1, http_port: {http}, udp_port: {udp}}}"
    (vps.folder / "server.yaml").write_text(f"{network}\nmonitoring: {{metrics_port: {metrics}}}\n")
    with vps.start("exec majula signaling run server.yaml") as server:
        try:
            assert any(line.startswith("majula node ") for line in server.stdout)
            assert vps.run("majula status").startswith("node vps")
            assert json.loads(vps.run("majula node identity --json"))["node_id"] == "vps"
            assert json.loads(vps.run("majula signaling nodes --json"))["nodes"] == []
            assert f"{vps.file}: can be used" in vps.run("majula config check")
        finally:
            server.terminate()


def test_steps_that_init_and_cluster_init_print_lead_to_a_certificate(home: Home) -> None:
    home.run("majula init --node-id first --port $PORT")
    home.run("openssl req -x509 -newkey ed25519 -nodes -subj /CN=localhost -keyout own.key -out own.crt")
    file = home.folder / "majula.yaml"
    tls = {"cert_file": "own.crt", "key_file": "own.key"}
    file.write_bytes(edited(file.read_bytes(), {"majula_servers": {str(home.port): {"tls": tls}}}))
    (home.folder / "second.yaml").write_text("node_id: second\n")
    said = home.run("majula cluster init")
    assert "first is the authority" in said
    run, invite = (line.partition(":  ")[2] for line in said.splitlines()[-2:])
    with home.start(f"exec {run}") as process:
        try:
            assert any(line.startswith("majula node first is ready") for line in process.stdout)
            assert "second has a certificate" in home.run(f"{invite} | majula node join 127.0.0.1:$PORT second.yaml --token -")
            home.run(f"majula channels add server 0.0.0.0:{free_ports(1)[0]} --dry-run")
        finally:
            process.terminate()
