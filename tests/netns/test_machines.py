"""docs/guides/machines.md and the guides that go on from it, typed on three machines."""

from __future__ import annotations

import json
import re

from tests.named import REPOSITORY
from tests.netns.administration import Reader, drop_incoming, echoes, machines, open_port, serve_ssh, until_listed
from tests.netns.machines import Machine
from tests.waiting import TIMEOUT_S

__all__ = ["machines"]  # a fixture

TOLD_S = 15  # less than `tunnel.no_path_s`, after which a connection ends anyway


def test_three_machines_link_in_five_commands_and_a_stolen_one_is_removed_in_one(machines: dict[str, Machine]) -> None:
    vps, home, laptop = machines.values()
    reader = Reader(machines)
    assert {machine.run("id -un && ls -A") for machine in machines.values()} == {"ada\n"}

    commands = reader.follow("Make the mesh")
    assert len(commands) == 5
    assert commands == re.findall(r"^\w+\$ +(majula .*?) *(?:#.*)?$", (REPOSITORY / "README.md").read_text(), re.MULTILINE)

    vps.run("rm -rf ${XDG_RUNTIME_DIR:?}/majula")  # as at logout

    serve_ssh(home, laptop, vps)
    reader.follow("Log in at home")
    session = laptop.start("majula ssh home cat")
    assert echoes(session)
    until_listed(laptop, "links", lambda link: (link["peer"], link["state"], link["way"]) == ("home", "up", "direct"))
    until_listed(laptop, "routes", lambda route: route["path"] == ["laptop", "home"])
    assert echoes(session)

    open_port(vps, "udp", 18445)
    for guide in ("signaling", "mesh", "identity", "links"):
        Reader(machines, guide=guide).follow_all()
    until_listed(home, "links", lambda link: (link["channel"], link["state"], link["protocol"]) == ("public", "up", "kcp"))
    # With the guide's weight of 2, this link costs about as much as the two through the laptop.
    home.run("majula channels change public --set weight=1")
    until_listed(home, "routes", lambda route: (route["destination"], route["channel"]) == ("vps", "public"))
    assert re.search(r"^kcp-server-18445 +home +up +from ", home.run("majula links --node vps"), re.MULTILINE)
    assert re.search(r"^authority +vps$", home.run("majula node identity"), re.MULTILINE)

    reader.follow("A sensor that only publishes")
    rule = json.loads(home.run("majula deny cellar --json"))["rules"][0]
    assert (rule["allow"], rule["deny"]) == (["publish:cellar.>"], ["register:*", "send:*", "raft:*"])

    reader.follow("The laptop is stolen")
    assert session.wait(TIMEOUT_S) != 0

    for machine in (laptop, vps):
        machine.run("majula down")
    vps.run("majula up")
    reader.follow("Stop and start")
    Reader(machines, guide="systems").follow_all()
    assert "laptop is not linked" in laptop.run("majula up")
    assert not reader.unread

    until_listed(laptop, "links", lambda link: "removed" in link["reason"])
    laptop.run("majula ssh home hostname", succeeds=False)
    assert json.loads(laptop.run("majula routes --json"))["routes"] == []
    home.run("majula expose 22 --to vps")
    assert vps.run("majula ssh home hostname") == "home\n"


def test_session_outlasts_each_change_of_its_way_and_a_removal_ends_it_over_the_relay(machines: dict[str, Machine]) -> None:
    vps, home, laptop = machines.values()
    Reader(machines).follow("Make the mesh")
    serve_ssh(home, laptop)
    home.run("majula expose 22 --to laptop")
    drop_incoming(laptop, "ip saddr 203.0.113.2")
    session = laptop.start("majula ssh home cat")
    assert echoes(session)
    until_listed(laptop, "routes", lambda route: route["path"] == ["laptop", "vps", "home"])

    drop_incoming(laptop)
    until_listed(laptop, "routes", lambda route: route["path"] == ["laptop", "home"])
    assert echoes(session)

    drop_incoming(laptop, "ip protocol udp", "tcp sport 18444")
    for peer in ("home", "vps"):
        until_listed(laptop, "links", lambda link, peer=peer: (link["peer"], link["way"]) == (peer, "relayed"))
    assert echoes(session)

    assert "confirmed by: home, vps\n" in vps.run("majula nodes remove laptop")
    assert session.wait(TOLD_S) != 0
