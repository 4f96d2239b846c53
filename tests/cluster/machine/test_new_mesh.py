"""`majula join --new-mesh`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack

import pytest
from msgspec.structs import replace

from majula.admin.machine import commands, restart
from majula.config.plain import given_values
from majula.identity.invites import make_invite, read_invitation, write_invitation
from majula.runner.exits import NOT_READY, USAGE
from tests.cluster.rigs.homes import Home, public_address
from tests.cluster.rigs.servers import SINGLE_JOIN, Machines, answer, printed_command, servers_at, until_servers

NEW_MESH = f"{SINGLE_JOIN} --new-mesh"


@pytest.fixture
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machines]:
    with ExitStack() as stack:
        yield Machines(tmp_path_factory, stack)


def state_of(home: Home) -> tuple[object, ...]:
    return home.pid, home.file.read_bytes(), [path.read_bytes() for path in sorted(home.data_dir.glob("identity/*.crt"))]


def test_member_and_further_server_keep_their_data_and_forget_the_former_mesh(machines: Machines) -> None:
    former = machines.authority()
    home = machines.member(former, "home")
    home.run("majula store create orders && majula store append orders orders.new 4711 && majula expose 5432 --to laptop")
    home.run("majula pub own 1 --retain")
    former.run("majula pub foreign 1 --retain")
    home.run("majula sub foreign --retained --count 1")
    machines.member(former, "laptop").run("majula down")
    former.run("majula nodes remove laptop")
    second = public_address()
    vps2 = machines.empty()
    former.run(printed_command(vps2.run(f"{SINGLE_JOIN} --public {second}", former.invite("vps2"))))
    first = public_address()
    new = machines.authority(address=first)
    invite = new.invite("home")

    before = state_of(home)
    assert home.refusal(invite).reason.split("`")[1] == "majula join --new-mesh"
    assert "get an invite from `majula invite home`" in home.refusal(new.invite("other"), new_mesh=True).reason
    void = write_invitation(replace(read_invitation(invite), secret=make_invite(bytes(32))))
    assert "is void" in home.refusal(void, new_mesh=True).reason
    assert state_of(home) == before
    for options in ({}, {"new_mesh": True}):
        refusal = former.refusal(invite, **options)
        assert refusal.code == USAGE and "is its authority" in refusal.reason and "--new-mesh" not in refusal.reason

    said = home.run(NEW_MESH, invite)  # while it is linked in the former mesh
    assert "home is linked to vps" in said and "laptop: the exposed port 5432" in said
    assert sum(store["messages"] for store in answer(home, "store list")["stores"]) == 1
    assert [line["topic"] for line in answer(home, "topics")["topics"] if line.get("retained_bytes")] == ["own"]
    assert servers_at(home) == {"vps": first}
    assert {line["node"] for line in answer(home, "nodes --all")["nodes"]} == {"home", "vps"}
    assert "is up already" in home.run(NEW_MESH, invite)

    new.run(printed_command(vps2.run(NEW_MESH, new.invite("vps2"))))
    until_servers(home, {"vps": first, "vps2": second})


def test_member_that_does_not_link_stays_in_the_new_mesh(machines: Machines, monkeypatch: pytest.MonkeyPatch) -> None:
    home = machines.member(machines.authority(), "home")
    new = machines.authority("new")
    invite = new.invite("home")
    new.run("majula channels remove public")
    monkeypatch.setattr(commands, "JOIN_LINK_S", 0.5)
    monkeypatch.setattr(restart, "RELINK_S", 0.5)
    monkeypatch.setattr("majula.admin.uplink._RELAY_S", 0.5)
    failed = home.refusal(invite, new_mesh=True)
    assert failed.code == NOT_READY and "home has joined, but is not linked" in failed.reason
    assert given_values(home.file.read_bytes())["signaling_server"]["peer_id"] == "new"
