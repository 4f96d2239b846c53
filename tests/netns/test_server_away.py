"""Members restart while their public node is away. `spare` shares a network with `home`, and reaches `laptop` only through it.

spare -- home -- router -- internet -- router -- laptop
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from shlex import quote

import pytest

from tests.netns.administration import SSHD, drop_incoming, serve_ssh, until_listed
from tests.netns.machines import HOME, NETS, Machine, open_machines
from tests.netns.needs import missing

ADDRESSES = f"{HOME}/.local/share/majula/peer_addresses.json"

PROVIDER = """
import majula.sync
with majula.sync.connect() as client:
    client.register("greet", lambda: "hello", sync=True)
    news = client.subscribe("news", sync=True)
    print("ready", flush=True)
    print(next(news).payload, flush=True)
"""


@pytest.fixture
def machines() -> Iterator[dict[str, Machine]]:
    """The mesh, in which `laptop` and `spare` have had a direct way to `home`."""
    if reason := missing():
        pytest.skip(reason)
    if not SSHD.exists():
        pytest.skip("needs sshd (Debian: openssh-server)")
    with open_machines(("home", "laptop", "spare")) as made:
        vps, home, laptop, spare = made.values()
        home.space.run("ip", "link", "add", "lan", "type", "veth", "peer", "name", "lan", "netns", str(spare.space.pid))
        for machine, address in ((home, "192.168.7.2"), (spare, "192.168.7.3")):
            machine.space.run("ip", "-batch", "-", stdin=f"addr add {address}/24 dev lan\nlink set lan up\n")
        drop_incoming(spare, f"ip saddr {NETS['home']}.2", f"ip saddr {NETS['laptop']}.2")
        vps.run("majula up --compact --public vps.example.org")
        invite = re.findall(r"mjj_\w+\n", vps.run("majula invite --uses 3"))[0]
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda machine: machine.run("majula join --compact", typed=invite), (home, laptop, spare)))
        serve_ssh(home, laptop, spare)
        home.run("majula expose 22 --to laptop --to spare")
        for machine in (laptop, spare):
            assert machine.run("majula ssh home hostname") == "home\n"
        for machine, peer in ((laptop, "home"), (spare, "home"), (home, "laptop"), (home, "spare")):
            until_linked(machine, peer)
        yield made


def until_linked(machine: Machine, peer: str) -> None:
    until_listed(machine, "links", lambda link: (link["peer"], link["state"], link["way"]) == (peer, "up", "direct"))


def until_routed(machine: Machine, *path: str) -> None:
    until_listed(machine, "routes", lambda route: route["path"] == list(path))


def on_all(line: str, *machines: Machine) -> list[str]:
    with ThreadPoolExecutor() as pool:
        return list(pool.map(lambda machine: machine.run(line), machines))


def forget_mappings(machine: Machine) -> None:
    """As after a long time. Linux drops what it has masqueraded when the interface goes down."""
    gateway = machine.router.run("ip", "route", "show", "default").split()[2]
    machine.router.run("ip", "-batch", "-", stdin=f"link set wan down\nlink set wan up\nroute add default via {gateway}\n")


def test_members_that_restart_while_the_server_is_away_reach_each_other(machines: dict[str, Machine]) -> None:
    vps, home, laptop, spare = machines.values()

    # The server is stopped, and one member restarts.
    vps.run("majula down")
    assert "spare is linked to home (direct), but not by its channel to the public node" in spare.run("majula restart")
    assert spare.run("majula ssh home hostname") == "home\n"
    until_listed(spare, "links", lambda link: (link["channel"], link["state"]) == ("signaling", "waiting"))

    # The server drops all packets, all members were off for long, and nobody asks `home` for anything.
    on_all("majula down", home, laptop, spare)
    drop_incoming(vps, "")
    for machine in (home, laptop):
        machine.router.run("nft", "add table ip own; add chain ip own in { type filter hook input priority 0; policy drop; }")
        forget_mappings(machine)
    on_all("majula up", home, laptop, spare)
    until_routed(laptop, "laptop", "home", "spare")
    until_routed(spare, "spare", "home", "laptop")
    assert on_all("majula ssh home hostname", laptop, spare) == ["home\n"] * 2
    provider = spare.start(f"python -c {quote(PROVIDER)}")
    assert provider.stdout.readline() == "ready\n"
    assert "hello" in laptop.run("majula call greet")
    laptop.run("majula pub news rain")
    assert provider.stdout.readline() == "rain\n"
    nodes = {line["node"]: line for line in json.loads(laptop.run("majula nodes --all --json"))["nodes"]}
    assert (nodes["vps"]["health"], nodes["home"]["way"]) == ("unreachable", "direct")
    assert "laptop - home - spare" in laptop.run("majula why spare")

    # The server is back. A link that has begun without it can take its relay, and a removed member is forgotten.
    drop_incoming(vps)
    vps.run("majula up")
    for name in ("home", "spare"):
        until_listed(vps, "links", lambda link, name=name: link["peer"] == name)
        until_listed(machines[name], "nodes", lambda node: node["is_self"] and node["health"] == "healthy")
    (before,) = (link for link in json.loads(spare.run("majula links --json"))["links"] if link["peer"] == "home")
    home.space.run("ip", "link", "set", "lan", "down")
    until_listed(spare, "links", lambda link: link["since"] == before["since"] and "answers by UDP" in link["reason"])
    assert "home" in vps.run("majula nodes remove laptop").partition("confirmed by")[2]
    home.run("majula down")
    assert list(json.loads(home.run(f"cat {ADDRESSES}"))["peers"]) == ["spare"]


@pytest.mark.long
def test_members_behind_linux_routers_without_an_input_filter_find_each_other_in_minutes(machines: dict[str, Machine]) -> None:
    vps, home, laptop, _ = machines.values()
    on_all("majula down", vps, home, laptop)
    for machine in (home, laptop):
        forget_mappings(machine)
    home.run("majula up")  # its datagrams come too early at the other router
    laptop.run("majula up")
    deadline = time.monotonic() + 900
    while not json.loads(laptop.run("sleep 3; majula routes --json"))["routes"]:
        assert time.monotonic() < deadline
    assert laptop.run("majula ssh home hostname") == "home\n"
