"""The authority is lost, and restored at a new address. Its members follow by way of a further server."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from majula.config.changes.editing import edited
from majula.config.plain import given_values
from majula.wire.addresses import link_address
from tests.cluster.rigs.homes import Home, public_address
from tests.cluster.rigs.servers import SINGLE_JOIN, Machines, printed_command, until_servers
from tests.waiting import block_until


@pytest.fixture
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machines]:
    with ExitStack() as stack:
        yield Machines(tmp_path_factory, stack)


def dialed(home: Home) -> str:
    channels = given_values(home.file.read_bytes())["channels"]
    return next(channel["remote_addr"] for channel in channels if channel["type"] == "client")


def backup_for(home: Home, address: str) -> Path:
    """A backup whose node listens only at this address. So it is not found at its former one, as on another machine."""
    change = {"public": {"bind": address.partition(":")[0]}, "channels": {"public": {"listen_addr": link_address(address)}}}
    file = home.file.with_name("elsewhere.yaml")
    file.touch(0o600)
    file.write_bytes(edited(home.file.read_bytes(), change))
    home.run(f"majula backup --config {file} node.tar")
    return home.folder / "node.tar"


@pytest.mark.parametrize("knows_server", [True, False], ids=["listed in the backup", "added after the backup"])
def test_members_follow_a_restored_authority_which_adopts_their_list(machines: Machines, knows_server: bool) -> None:
    first, second, third = public_address(), public_address(), public_address()
    moved = first.replace("127.0.0.1", "127.0.0.2")
    vps = machines.authority(address=first)
    home = machines.member(vps, "home")
    archive = None if knows_server else backup_for(vps, moved)
    vps2 = machines.empty()
    adding = printed_command(vps2.run(f"{SINGLE_JOIN} --public {second}", vps.invite("vps2")))
    vps.run(adding)
    archive = archive or backup_for(vps, moved)
    vps3 = machines.empty()
    vps.run(printed_command(vps3.run(f"{SINGLE_JOIN} --public {third}", vps.invite("vps3"))))
    vps.run("majula down")
    until_servers(home, {"vps2": second, "vps3": third})
    assert "Its relay does not lead" not in home.run("majula up")

    new = machines.empty()
    said = new.run(f"majula restore {archive} --port $PORT")
    assert ("the members follow by way of vps2" in said) == knows_server
    if not knows_server:
        assert "`majula servers add NAME ADDRESS`" in said
        assert "members follow after `majula servers add" in new.run(f"majula up --public {moved}")
        new.run(adding)
    said = new.run(f"majula up --public {moved}")
    assert "vps2" in said.partition("members that have the address:")[2].splitlines()[0]
    block_until(lambda: {dialed(one) for one in (home, vps2, vps3)} == {link_address(moved)})
    for one in (new, home, vps2):
        until_servers(one, {"vps": moved, "vps2": second, "vps3": third})
    assert "vps2 is linked to vps" in vps2.run("majula up")


def test_restored_further_server_is_told_the_steps_for_its_new_address(machines: Machines) -> None:
    first, second = public_address(), public_address()
    moved = second.replace("127.0.0.1", "127.0.0.2")
    vps = machines.authority(address=first)
    vps2 = machines.empty()
    vps.run(printed_command(vps2.run(f"{SINGLE_JOIN} --public {second}", vps.invite("vps2"))))
    archive = backup_for(vps2, moved)
    vps2.run("majula down")

    new = machines.empty()
    said = new.run(f"majula restore {archive} --port $PORT")
    assert "the line that it prints at the authority" in said and "cluster confirm" not in said
    vps.run(printed_command(new.run(f"majula up --public {moved}")))
    until_servers(vps, {"vps": first, "vps2": moved})
