"""Machines in networks that let only port 443 out, or only a proxy. Their routers drop everything else silently."""

from __future__ import annotations

import json
import os
import shutil
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from majula.identity.certificate import issue, read_certificate
from majula.identity.files import load_authority, load_certificates, load_keys, store_certificates
from tests.netns.administration import (
    JOIN,
    PROXY,
    SSHD,
    WITH_PROXY,
    echoes,
    expose_ssh,
    invite,
    let_out,
    set_hosts,
    tinyproxy,
    until_listed,
)
from tests.netns.machines import HOME, NETS, Machine, open_machines
from tests.netns.needs import missing

ENVELOPE = "wss://vps.example.org:443/majula/signaling/ws"
DATA = ".local/share/majula"


@pytest.fixture
def machines() -> Iterator[dict[str, Machine]]:
    if reason := missing():
        pytest.skip(reason)
    if not (SSHD.exists() and shutil.which("tinyproxy") and shutil.which("nginx", path="/usr/sbin")):
        pytest.skip("needs sshd, tinyproxy and nginx (Debian: openssh-server, tinyproxy-bin, nginx-light)")
    with open_machines() as made:
        vps = made["vps"]
        vps.space.run("sh", "-c", "echo 80 >/proc/sys/net/ipv4/ip_unprivileged_port_start")
        vps.space.run("nft", "add rule ip firewall in tcp dport 443 accept")
        vps.run("majula up --compact --public vps.example.org")
        yield made


def until_way(machine: Machine, peer: str, way: str) -> None:
    until_listed(machine, "links", lambda link: (link["peer"], link["state"], link["way"]) == (peer, "up", way))


def let_certificate_expire(machine: Machine, vps: Machine) -> Path:
    own, theirs = (Path(f"/proc/{one.init}/root{HOME}/{DATA}") for one in (machine, vps))
    authority, key = load_authority(theirs), load_keys(own, os.urandom).public
    names = {"node_id": "laptop", "key": key, "serial": key[:16], "issuer_node": "vps"}
    expired = issue(authority.certificate, authority.keys, **names, now_wall_s=time.time() - 100 * 86_400)
    store_certificates(own, expired, authority.certificate)
    assert machine.start(f"chown -R ada {HOME}", as_root=True).wait() == 0
    return own


def test_laptop_joins_by_port_443_and_its_session_outlasts_the_opening_and_closing_of_the_network(machines) -> None:
    vps, home, laptop = machines.values()
    let_out(laptop, "tcp dport 443 accept")
    token = invite(vps)
    refused = laptop.start(JOIN)
    print(token, file=refused.stdin, flush=True)
    assert "direct, by TCP" in home.run(JOIN, typed=invite(vps))
    assert "needs `majula proxies enable` at the server" in refused.communicate()[0]

    assert "machines also join and link by port 443" in vps.run("majula proxies enable")
    assert f"laptop is linked to vps: relayed, by {ENVELOPE};" in laptop.run(JOIN, typed=token)
    registered = {line["node"]: line["address"] for line in json.loads(vps.run("majula signaling nodes --json"))["nodes"]}
    assert registered.keys() == {"home", "laptop"} and registered["laptop"].startswith(f"{NETS['laptop']}.2")

    expose_ssh(home, laptop)
    expose_ssh(laptop, vps)
    session = laptop.start("majula ssh home cat")
    assert echoes(session)
    assert vps.run("majula ssh laptop hostname") == "laptop\n"
    until_listed(vps, "nodes", lambda node: (node["node"], node["way"], node["health"]) == ("laptop", "relayed", "healthy"))
    assert "(relayed: " in laptop.run("majula status")

    let_out(laptop, "accept")
    until_way(laptop, "vps", "direct")
    until_way(laptop, "home", "direct")
    assert echoes(session)

    let_out(laptop, "tcp dport 443 accept")
    until_way(laptop, "vps", "relayed")
    assert echoes(session)


def test_laptop_without_dns_joins_and_renews_through_a_proxy_and_links_without_it_elsewhere(machines) -> None:
    vps, _, laptop = machines.values()
    hosts, token = laptop.run("cat /etc/hosts"), invite(vps)
    set_hosts(laptop, "127.0.0.1 localhost")
    let_out(laptop, "drop")
    with tinyproxy(laptop, vps):
        refused = laptop.start(f"HTTPS_PROXY=http://ada:wrong@{PROXY}/ {JOIN}")
        print(token, file=refused.stdin, flush=True)
        vps.run("majula proxies enable")
        refusal = refused.communicate()[0]
        assert f"the proxy {PROXY} refuses the user or password" in refusal and "wrong" not in refusal
        said = laptop.run(f"{WITH_PROXY} {JOIN}", typed=token)
        assert f"laptop is linked to vps: relayed, by {ENVELOPE} through the proxy {PROXY};" in said
        expose_ssh(vps, laptop)
        assert laptop.run("majula ssh vps hostname") == "vps\n"
        disable = f"majula ssh -tt vps {sys.executable} -m majula.api.cli.start proxies disable"
        assert "vps closes its HTTPS port" in laptop.run(disable, typed="n\n", succeeds=False)

        assert "nothing was changed" in laptop.run(f"HTTPS_PROXY=ada:wrong@{PROXY} majula up", succeeds=False)
        laptop.run("majula down")
        data_dir = let_certificate_expire(laptop, vps)
        said += laptop.run("majula restart")
        until_way(laptop, "vps", "relayed")
        assert read_certificate(load_certificates(data_dir)[0]).expires_at > time.time()

    assert "s3cret" not in said
    assert laptop.run("grep -rls s3cret . $XDG_RUNTIME_DIR | xargs stat -c '%a %n'") == f"600 ./{DATA}/https_proxy.json\n"
    until_listed(laptop, "links", lambda link: f"the proxy {PROXY} cannot be reached" in link["reason"])
    set_hosts(laptop, hosts)
    let_out(laptop, "accept")
    until_way(laptop, "vps", "direct")
    assert "uses no proxy any more" in laptop.run("HTTPS_PROXY= majula up")
    laptop.run("grep -rs s3cret .", succeeds=False)
