"""The public node gets another address. The tests of a mesh run in their order, and each begins where the former one ended."""

from __future__ import annotations

import json
import shutil
import socket
from collections.abc import Iterator, Set
from contextlib import ExitStack, closing

import pytest

from majula.admin.machine import background, commands
from majula.config.changes.editing import edited
from majula.config.plain import given_values
from majula.errors import ConfigError
from majula.identity.invites import read_invitation
from majula.runner.exits import BAD_CONFIG, NOT_READY, NodeExit
from majula.testing import free_ports
from tests.cluster.rigs.homes import JOIN, Home, ask, public_address
from tests.releases import release_tree
from tests.waiting import block_until


def command(home: Home, name: str, /, **options: object) -> None:
    """In this process, which is quicker."""
    with pytest.MonkeyPatch.context() as patch:
        for variable, value in home.variables.items():
            patch.setenv(variable, value)
        commands.run([name, json.dumps(options)])


def join(home: Home, invite: str) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("INVITE", invite)
        command(home, "join", source="env:INVITE", port=home.port, compact=True)


def dialed(home: Home) -> tuple[str, str]:
    """The joining ports that the channel and the signaling client of a member's file belong to."""
    values = given_values(home.file.read_bytes())
    host, _, port = values["channels"][0]["remote_addr"].rpartition(":")
    return f"{host}:{int(port) - 1}", values["signaling_server"]["url"].removeprefix("ws://").removesuffix("/ws")


class Mesh:
    """`vps` with the member `home`. first: the address at which it was founded."""

    def __init__(self, folders: pytest.TempPathFactory, stack: ExitStack) -> None:
        self._folders, self._stack = folders, stack
        self.first = public_address()
        self.vps = self.new_home()
        command(self.vps, "up", public=self.first, name="vps", port=self.vps.port, compact=True)
        self.invite = ask(self.vps, "invite", node_id="home").invitation
        self.home = self.new_home()
        join(self.home, self.invite)
        self.until_reachable("home")

    def new_home(self) -> Home:
        return self._stack.enter_context(closing(Home(self._folders.mktemp("m"))))

    def links_to(self, member: str) -> set[str]:
        """Return the addresses of the server's open TCP links to a member. Their `since` can differ between two answers."""
        links = ask(self.vps, "links")
        return {link.address for link in links if (link.channel, link.peer, link.state) == ("public", member, "up")}

    def until_reachable(self, member: str, *, former_links: Set[str] = frozenset()) -> None:
        """Wait until the server reaches a member by a new link. A move does not wait for a member that is offline."""

        def is_reachable() -> bool:
            if not self.links_to(member) - former_links:
                return False
            return any(line.node == member and line.is_reachable for line in ask(self.vps, "nodes"))

        block_until(is_reachable)

    def move(self, address: str, capsys: pytest.CaptureFixture[str], code: int = 0) -> str:
        capsys.readouterr()
        found = 0
        try:
            command(self.vps, "up", public=address)
        except NodeExit as error:
            found = error.code
            print(error.reason)
        said = capsys.readouterr().out
        assert found == code, said
        return said


@pytest.fixture(scope="module")
def mesh(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Mesh]:
    with ExitStack() as stack:
        yield Mesh(tmp_path_factory, stack)


def test_member_follows_to_a_new_name_and_port_and_a_login_at_the_server_stays_open(mesh: Mesh, capsys) -> None:
    vps, home = mesh.vps, mesh.home
    with socket.create_server(("127.0.0.1", 0)) as service:
        port, (entrance,) = service.getsockname()[1], free_ports(1)
        ask(vps, "change_config", {"tunnel": {"expose": [{"address": "127.0.0.1", "ports": [str(port)], "nodes": ["home"]}]}})
        rule = {"name": "login", "listen": f"127.0.0.1:{entrance}", "node": "vps", "target": f"127.0.0.1:{port}"}
        ask(home, "change_config", {"tunnel": {"rules": [rule]}})
        with socket.create_connection(("127.0.0.1", entrance), 30) as near, service.accept()[0] as far:
            pids, new = (vps.pid, home.pid), public_address().replace("127.0.0.1", "localhost")
            assert "members that have the address: home\n" in mesh.move(new, capsys)
            far.sendall(b"still here")
            assert near.recv(100) == b"still here"
    assert (dialed(home), (vps.pid, home.pid)) == ((new, new), pids)
    assert ask(home, "netcheck").server == f"ws://{new}/ws"
    assert read_invitation(ask(vps, "invite").invitation).address == new
    assert any(entry.what == "cluster.announce" for entry in ask(vps, "audit"))

    join(home, mesh.invite)  # as a container does at each start
    assert (dialed(home), home.pid) == ((new, new), pids[1])


def test_member_stays_while_the_new_address_does_not_lead_to_the_server(mesh: Mesh, capsys) -> None:
    before, address = dialed(mesh.home), public_address()
    # The server listens on 127.0.0.1 only, so 127.0.0.2 is a name that leads elsewhere.
    ask(mesh.vps, "change_config", {"public": {"bind": "127.0.0.1"}})
    command(mesh.vps, "restart")
    mesh.until_reachable("home")
    said = mesh.move(address.replace("127.0.0.1", "127.0.0.2"), capsys, NOT_READY)
    assert "not home: it does not reach the address" in said
    assert f"open invites: {mesh.first}, {before[0]}" in said and "config apply" not in said
    assert dialed(mesh.home) == before
    assert "have the address: home\n" in mesh.move(before[0].upper(), capsys)


def test_other_ways_to_change_the_address_name_the_command_which_carries_an_edit_out(mesh: Mesh, capsys) -> None:
    vps, new = mesh.vps, public_address()
    change = {"public": {"address": new}}
    with pytest.raises(ConfigError, match="majula up --public"):
        ask(vps, "change_config", change)
    vps.file.write_bytes(edited(vps.file.read_bytes(), change))
    vps.await_status("majula up --public")
    assert "majula up --public" in vps.run("majula restart", code=BAD_CONFIG)
    assert "have the address: home\n" in mesh.move(new, capsys)


def test_address_that_the_owner_has_written_stays_and_a_file_that_cannot_be_changed_is_named(mesh: Mesh, capsys) -> None:
    home, new = mesh.home, public_address()
    own = f"127.1:{dialed(home)[0].rpartition(':')[2]}"  # another spelling of loopback
    link = f"127.1:{int(own.rpartition(':')[2]) + 1}"
    former_links = mesh.links_to("home")
    ask(home, "change_config", {"channels": {"public": {"remote_addr": link}}})
    mesh.until_reachable("home", former_links=former_links)
    text = home.file.read_bytes()
    home.file.write_bytes(text + b"no_such_key: 1\n")
    assert "not home: it cannot store the address" in mesh.move(new, capsys, NOT_READY)
    home.file.write_bytes(text)
    assert f"not home: it keeps {link}" in mesh.move(new, capsys)
    assert dialed(home) == (own, new)


def test_member_of_the_last_release_stays_linked_and_follows_after_its_upgrade(mesh: Mesh, capsys) -> None:
    release = release_tree("0.2.0")
    old = mesh.new_home()
    old.variables["PYTHONPATH"] = str(release)
    invite = ask(mesh.vps, "invite", node_id="old").invitation
    before, new = read_invitation(invite).address, public_address()
    mesh.move(new, capsys)
    old.run(f"{JOIN} --compact", invite)  # the invite was open during the move
    mesh.until_reachable("old")
    said = mesh.move(new, capsys, NOT_READY)
    assert "not old: its version is too old" in said
    assert dialed(old) == (before, before)
    background.stop(old.data_dir)
    assert "not old: it is offline" in mesh.move(new, capsys)
    del old.variables["PYTHONPATH"]
    command(old, "up")
    mesh.until_reachable("old")
    assert "have the address: old\n" in mesh.move(new, capsys)
    assert dialed(old) == (new, new)


@pytest.mark.long
def test_restored_server_does_not_call_its_members_back(tmp_path_factory: pytest.TempPathFactory, capsys) -> None:
    with ExitStack() as stack:
        mesh = Mesh(tmp_path_factory, stack)
        vps, new = mesh.vps, mesh.first.replace("127.0.0.1", "localhost")
        text = vps.file.read_bytes()
        backup = shutil.copytree(vps.data_dir, vps.folder / "backup", ignore=shutil.ignore_patterns(".*"))
        mesh.move(new, capsys)
        background.stop(vps.data_dir)
        shutil.rmtree(vps.data_dir)
        backup.rename(vps.data_dir)
        vps.file.write_bytes(text)
        command(vps, "up")
        vps.await_status(f"the members were told {new}")
        assert dialed(mesh.home) == (new, new)
        assert "have the address: home\n" in mesh.move(mesh.first, capsys)
        assert dialed(mesh.home) == (mesh.first, mesh.first)


@pytest.mark.long
def test_member_that_has_missed_the_former_address_returns_by_the_printed_line(tmp_path_factory, capsys) -> None:
    with ExitStack() as stack:
        mesh, new = Mesh(tmp_path_factory, stack), public_address()
        background.stop(mesh.home.data_dir)
        lines = mesh.move(new, capsys).splitlines()
        mesh.vps.run(next(line for line in lines if "end it:" in line).partition(":  ")[2])
        assert "is not linked" in mesh.home.run("majula up")
        assert "is linked to vps" in mesh.home.run(next(line for line in lines if line.startswith("by hand")).partition(":  ")[2])
        assert "have the address: home\n" in mesh.move(new, capsys)


@pytest.mark.long
def test_command_finishes_an_edit_with_which_the_server_has_booted(tmp_path_factory, capsys) -> None:
    with ExitStack() as stack:
        mesh, new = Mesh(tmp_path_factory, stack), public_address()
        vps = mesh.vps
        background.stop(vps.data_dir)
        vps.file.write_bytes(edited(vps.file.read_bytes(), {"public": {"address": new}}))
        with vps.start(f"exec majula node run {vps.file}") as process:
            try:
                mesh.home.await_status(f"vps has moved to {new}")
                assert "have the address: home\n" in mesh.move(new, capsys)
            finally:
                process.terminate()
