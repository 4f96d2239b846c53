"""`join --public` and `up --public` at a member. The tests of the mesh run in their order."""

from __future__ import annotations

import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack

import pytest
from msgspec.structs import replace

from majula.admin.machine import address_change, commands
from majula.config.plain import given_values
from majula.identity.certificate import read_certificate
from majula.identity.files import load_certificates
from majula.identity.invites import make_invite, read_invitation, write_invitation
from majula.runner.exits import NOT_READY, USAGE, NodeExit
from majula.wire.addresses import link_address
from tests.cluster.rigs.homes import Home, public_address
from tests.cluster.rigs.servers import SINGLE_JOIN, Machines, printed_command, servers_at, until_servers
from tests.waiting import block_until


class Mesh:
    """`vps` with the further server `vps2`, which is not listed yet. said: the output of its `join`."""

    def __init__(self, machines: Machines) -> None:
        self.first = public_address()
        self.vps = machines.authority(address=self.first)
        self.invite = self.vps.invite("vps2")
        self.second = public_address()
        self.vps2 = machines.empty()
        self.join = f"{SINGLE_JOIN} --public {self.second}"
        self.said = self.vps2.run(self.join, self.invite)


@pytest.fixture(scope="module")
def mesh(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Mesh]:
    with ExitStack() as stack:
        yield Mesh(Machines(tmp_path_factory, stack))


@pytest.fixture
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machines]:
    with ExitStack() as stack:
        yield Machines(tmp_path_factory, stack)


def expiry_of(home: Home) -> float:
    return read_certificate(load_certificates(home.data_dir)[0]).expires_at


def test_server_reports_its_link_and_prints_the_command_until_it_is_listed(mesh: Mesh) -> None:
    assert "vps2 is linked to vps" in mesh.said
    assert printed_command(mesh.vps2.run("majula up")) == printed_command(mesh.said)
    mesh.vps.run(printed_command(mesh.said))
    for line in ("majula up", "majula restart", f"majula up --public {mesh.second}"):
        said = mesh.vps2.run(line)
        assert "vps2 is linked to vps" in said and "servers add" not in said


def test_further_server_leaves_invites_to_the_authority(mesh: Mesh) -> None:
    assert "only the mesh's authority does this: run `majula invite nas` at vps" in mesh.vps2.run("majula invite nas", code=6)


def test_container_repeats_its_join_with_a_void_invite_after_the_authority_has_moved(mesh: Mesh) -> None:
    vps2 = mesh.vps2
    mesh.first = public_address()
    assert "have the address: vps2\n" in mesh.vps.run(f"majula up --public {mesh.first}")
    before = vps2.pid, vps2.file.read_text()
    assert "is up already" in vps2.run(mesh.join, mesh.invite)
    assert (vps2.pid, vps2.file.read_text()) == before

    vps2.run("majula down")
    void = write_invitation(replace(read_invitation(mesh.invite), secret=make_invite(bytes(32))))
    with vps2.start(f"exec {mesh.join} --foreground") as process:
        try:
            print(void, file=process.stdin, flush=True)
            assert any(line.startswith("majula node vps2 is ready") for line in process.stdout)
            until_servers(vps2, {"vps": mesh.first, "vps2": mesh.second})
        finally:
            process.terminate()
    assert vps2.file.read_text() == before[1]


def test_server_with_another_address_prints_the_command_again(mesh: Mesh) -> None:
    mesh.second = public_address()
    mesh.vps.run(printed_command(mesh.vps2.run(f"majula up --public {mesh.second}")))
    assert servers_at(mesh.vps) == {"vps": mesh.first, "vps2": mesh.second}


def test_running_server_becomes_a_plain_member_and_a_server_again(mesh: Mesh) -> None:
    vps2 = mesh.vps2
    said = vps2.run("majula up --no-public")
    assert "vps2 is linked to vps" in said and "public" not in given_values(vps2.file.read_bytes())
    mesh.vps.run(printed_command(said))
    assert servers_at(mesh.vps) == {"vps": mesh.first}
    assert "servers remove" not in vps2.run("majula up --no-public")
    assert "stays its first server" in mesh.vps.run("majula up --no-public", code=USAGE)

    said = vps2.run(f"majula up --public {mesh.second}")
    assert "restarting" in said and "vps2 is linked to vps" in said
    mesh.vps.run(printed_command(said))


def test_server_that_has_missed_a_move_of_the_authority_returns_by_the_printed_line(mesh: Mesh, monkeypatch, capsys) -> None:
    mesh.vps2.run("majula down")
    mesh.first = public_address()
    monkeypatch.setattr(address_change, "ANSWERS_S", 0.5)
    for name, value in mesh.vps.variables.items():
        monkeypatch.setenv(name, value)
    commands.up(commands.Options(public=mesh.first))
    line = capsys.readouterr().out.partition("at a further server instead:")[2].splitlines()[0]
    mesh.vps.run("majula config apply --set public.former=null")
    mesh.vps2.run(f"majula up && {line}")
    assert given_values(mesh.vps2.file.read_bytes())["channels"][0]["remote_addr"] == link_address(mesh.first)


def test_server_without_a_link_to_the_authority_is_no_success(mesh: Mesh, monkeypatch: pytest.MonkeyPatch) -> None:
    mesh.vps.run("majula down")
    monkeypatch.setattr(commands, "JOIN_LINK_S", 0.5)
    for name, value in mesh.vps2.variables.items():
        monkeypatch.setenv(name, value)
    with pytest.raises(NodeExit, match="vps2 is public, but is not linked"):
        commands.up(commands.Options(public=mesh.second))
    failed = mesh.vps2.refusal(mesh.invite, public=mesh.second)
    assert failed.code == NOT_READY and "vps2 has joined, but is not linked" in failed.reason


def test_member_that_has_joined_by_ipv6_becomes_a_server(machines: Machines) -> None:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("loopback has no IPv6")
    first = public_address().replace("127.0.0.1", "[::1]")
    vps = machines.authority(address=first)
    vps2 = machines.member(vps, "vps2")
    second = public_address().replace("127.0.0.1", "[::1]")
    vps.run(printed_command(vps2.run(f"majula up --public '{second}'")))
    assert servers_at(vps2) == {"vps": first, "vps2": second}


def test_server_with_an_expired_certificate_renews_at_the_joining_port(machines: Machines) -> None:
    vps = machines.authority()
    vps.run("majula config apply --set mesh.certificate_s=8 && majula restart")
    vps2 = machines.empty()
    vps2.run(f"{SINGLE_JOIN} --public {public_address()}", vps.invite("vps2"))
    vps2.run("majula down")
    expired_at = expiry_of(vps2)
    block_until(lambda: time.time() > expired_at)
    vps2.run("majula up")
    block_until(lambda: expiry_of(vps2) > expired_at)
    block_until(lambda: "vps2 is linked to vps" in vps2.run("majula up"))
