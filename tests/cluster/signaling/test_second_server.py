"""A mesh with two servers, on loopback. Its tests run in their order, and each begins where the former one ended."""

import json
import socket
from contextlib import ExitStack, closing, suppress

import pytest

from majula.admin.machine import background
from majula.errors import Conflict, InvalidRequest, MajulaError, NotFound
from majula.testing import free_ports
from tests.cluster.rigs.homes import JOIN, Home, ask, public_address
from tests.releases import release_tree
from tests.waiting import block_until


def second_address():
    """By IPv6, if this machine has it."""
    with suppress(OSError), socket.create_server(("::1", 0), family=socket.AF_INET6):
        return public_address().replace("127.0.0.1", "[::1]")
    return public_address()


class Mesh:
    def __init__(self, folders, stack):
        self._folders, self._stack = folders, stack
        self.addresses = {"vps": public_address(), "vps2": second_address()}
        self.vps = self.new_home()
        self.vps.run(f"majula up --single --name vps --port $PORT --public {self.addresses['vps']}")
        self.vps2 = self.join("vps2", f"--public '{self.addresses['vps2']}'")
        self.home = self.join("home")

    def new_home(self):
        return self._stack.enter_context(closing(Home(self._folders.mktemp("m"))))

    def join(self, name, options="", release=None):
        member = self.new_home()
        if release:
            member.variables["PYTHONPATH"] = str(release_tree(release))
        member.run(f"{JOIN} --single {options}", ask(self.vps, "invite", node_id=name).invitation)
        return member


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    with ExitStack() as stack:
        yield Mesh(tmp_path_factory, stack)


def linked(member):
    return {link.peer: link.channel for link in ask(member, "links") if link.state == "up"}


def states(member):
    return {line.node: line.state for line in ask(member, "servers").servers}


def until_pinged(member, peer):
    def answers():
        with suppress(MajulaError):
            return ask(member, "ping", peer)

    block_until(answers)


def until_registered(server, *members):
    def online():
        return {
            line["node"] for line in json.loads(server.run("majula signaling nodes --json"))["nodes"] if line["state"] == "online"
        }

    block_until(lambda: online() == set(members))


def list_second_server(mesh):
    ask(mesh.vps, "add_server", "vps2", mesh.addresses["vps2"])
    block_until(lambda: not ask(mesh.vps, "servers").unconfirmed)


def test_only_the_authority_lists_a_server_and_only_one_that_is_there(mesh):
    address = mesh.addresses["vps2"]
    with pytest.raises(Conflict, match=r"run `majula servers add vps2 .*` at vps"):
        ask(mesh.home, "add_server", "vps2", address)
    with pytest.raises(Conflict, match=r"what answers there is not home"):
        ask(mesh.vps, "add_server", "home", address)
    with pytest.raises(Conflict, match=r"refused.*Give the address that vps2 has got by `--public`"):
        ask(mesh.vps, "add_server", "vps2", f"127.0.0.1:{free_ports(1)[0]}")
    with pytest.raises(NotFound, match="no member has the name VPS2"):
        ask(mesh.vps, "add_server", "VPS2", address)
    with pytest.raises(Conflict, match="vps is the authority"):
        ask(mesh.vps, "add_server", "vps", address)
    with pytest.raises(InvalidRequest, match="expected HOST or HOST:PORT"):
        ask(mesh.vps, "add_server", "vps2", "https://vps2/")
    with pytest.raises(NotFound, match="vps2 is not a further server"):
        ask(mesh.vps, "remove_server", "vps2")
    assert states(mesh.home) == {"vps": "up"}


def test_members_learn_of_the_server_also_if_they_were_off_or_join_later(mesh):
    mesh.laptop = mesh.join("laptop")
    mesh.laptop.run("majula down")
    list_second_server(mesh)
    assert "servers.add" in mesh.vps.run("majula audit")
    mesh.laptop.run("majula up")
    mesh.sensor = mesh.join("sensor", "--metered")
    for member in (mesh.home, mesh.laptop):
        block_until(lambda member=member: linked(member) == {"vps": "public", "vps2": "auto"})
    for member in (mesh.vps, mesh.vps2, mesh.home, mesh.sensor):
        block_until(lambda member=member: states(member) == {"vps": "up", "vps2": "up"})
        assert {line.node: line.address for line in ask(member, "servers").servers} == mesh.addresses
    assert linked(mesh.sensor) == {"vps": "public"}


def test_member_of_the_last_release_works_and_is_named(mesh):
    mesh.old = mesh.join("old", release="0.5.0")
    for peer in ("vps2", "home"):
        until_pinged(mesh.old, peer)
    assert "not stored yet at: old; a member that is older than" in mesh.vps.run("majula servers")
    assert "warning" not in mesh.old.run("majula status | grep -v disk")
    mesh.old.run("majula down")


def test_members_that_have_never_talked_get_a_direct_link_through_the_second_server(mesh):
    mesh.vps.run("majula down")
    mesh.laptop.run("majula restart")
    until_registered(mesh.vps2, "home", "laptop", "sensor")
    mesh.laptop.run("majula connect home")
    block_until(lambda: [link.way for link in ask(mesh.laptop, "links", peer="home")] == ["direct"])
    block_until(lambda: linked(mesh.sensor) == {"vps2": "auto"})
    assert states(mesh.home) == {"vps": "away", "vps2": "up"}


def test_members_return_to_the_first_server(mesh):
    mesh.vps.run("majula up")
    until_registered(mesh.vps, "home", "laptop", "sensor")
    until_registered(mesh.vps2)
    block_until(lambda: linked(mesh.sensor) == {"vps": "public"})


def test_authority_warns_of_a_listed_node_that_is_no_longer_public(mesh):
    mesh.vps2.run("majula up --no-public")
    mesh.vps.await_status("vps2 is listed as a server, but is not public: run `majula servers remove vps2`")
    assert states(mesh.vps) == {"vps": "up", "vps2": "not_public"}
    mesh.vps2.run(f"majula up --public '{mesh.addresses['vps2']}'")
    block_until(lambda: states(mesh.vps) == {"vps": "up", "vps2": "up"})


def test_server_that_is_taken_off_stays_a_member(mesh):
    assert "vps2 is no longer a server" in mesh.vps.run("majula servers remove vps2")
    block_until(lambda: "vps2" not in linked(mesh.home))
    assert states(mesh.home) == {"vps": "up"}
    until_pinged(mesh.home, "vps2")


def test_removed_node_leaves_the_list(mesh):
    list_second_server(mesh)
    assert "vps2" in states(mesh.home)
    assert "home" in ask(mesh.vps, "remove_node", "vps2").confirmed
    background.stop(mesh.home.data_dir)
    mesh.home.run("majula up")
    for member in (mesh.vps, mesh.home):
        assert states(member) == {"vps": "up"}
    with pytest.raises(NotFound, match="no member has the name vps2"):
        ask(mesh.vps, "add_server", "vps2", mesh.addresses["vps2"])
