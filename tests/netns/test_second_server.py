"""Two servers lose power in turn. `home` is behind an ordinary NAT, `laptop` has no UDP, and `hotel` only port 443.

`pytest -s` shows how long the open ssh sessions have paused.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from shlex import quote
from threading import Event

import pytest

from tests.netns.administration import (
    JOIN,
    PROXY,
    SSHD,
    WITH_PROXY,
    Reader,
    echoes,
    invite,
    let_out,
    serve_ssh,
    set_hosts,
    tinyproxy,
    until_listed,
)
from tests.netns.machines import NETS, Machine, open_machines
from tests.netns.needs import missing
from tests.waiting import TIMEOUT_S

SERVERS = ("vps", "vps2")
HOSTS = "\n".join(["127.0.0.1 localhost", *(f"{NETS[name]}.2 {name}.example.org" for name in SERVERS)])
SITE = "photos.example.org"

PROVIDER = """
import sys, majula.sync
with majula.sync.connect() as client:
    client.register("greet", lambda: "hello", sync=True)
    print("ready", flush=True)
    sys.stdin.read()
"""

SILENCE = """
table inet dead {
    chain in { type filter hook input priority -10; iifname wan drop; }
    chain out { type filter hook output priority -10; oifname wan drop; }
}
"""


@contextmanager
def two_servers(*members: str) -> Iterator[dict[str, Machine]]:
    """The first server runs and offers port 443. The second one has only been installed."""
    if reason := missing():
        pytest.skip(reason)
    if not (SSHD.exists() and shutil.which("tinyproxy") and shutil.which("nginx", path="/usr/sbin")):
        pytest.skip("needs sshd, tinyproxy and nginx (Debian: openssh-server, tinyproxy-bin, nginx-light)")
    with open_machines(members, SERVERS) as made:
        for machine in made.values():
            set_hosts(machine, HOSTS)
        for name in SERVERS:
            made[name].space.run("sh", "-c", "echo 80 >/proc/sys/net/ipv4/ip_unprivileged_port_start")
            for rule in ("tcp dport { 80, 443 }", "ct state established"):
                made[name].space.run("nft", f"add rule ip firewall in {rule} accept")
        made["vps"].run("majula up --compact --public vps.example.org && majula proxies enable")
        yield made


def add_second_server(machines: dict[str, Machine]) -> None:
    Reader(machines, {"majula join": " --compact"}, guide="servers").follow("Add the server")


def lose_power(server: Machine) -> None:
    """Nothing tells the other machines."""
    pid = json.loads(server.run("majula status --json"))["pid"]
    server.space.run("nft", "-f", "-", stdin=SILENCE)
    server.run(f"kill -9 {pid}")


def boot(server: Machine) -> None:
    server.run("majula up")
    server.space.run("nft", "delete table inet dead")


def until_findings(machine: Machine, *expected: tuple[str, str]) -> list[str]:
    """Wait until the node has exactly these codes and subjects. Returns the texts."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        found = [one for one in json.loads(machine.run("majula status --json"))["findings"] if one["code"] != "disk_nearly_full"]
        if sorted((one["code"], one["subject"]) for one in found) == sorted(expected):
            return [one["text"] for one in found]
        assert time.monotonic() < deadline, found
        time.sleep(0.5)


def until_registered(machine: Machine, server: str) -> None:
    def is_registered(link: dict) -> bool:
        return (
            link["channel"] == "signaling"
            and f"//{server}.example.org" in link["address"]
            and link["state"] in ("up", "listening")
        )

    until_listed(machine, "links", is_registered)


@contextmanager
def typing_in(sessions: dict[str, subprocess.Popen[str]], occasion: str) -> Iterator[None]:
    """Let each session echo lines all the time, and print its longest pause."""
    has_ended = Event()

    def longest_pause_s(session: subprocess.Popen[str]) -> float:
        pauses_s = []
        while not has_ended.wait(0.05):
            sent_at = time.monotonic()
            assert echoes(session), f"a session has ended when {occasion}"
            pauses_s.append(time.monotonic() - sent_at)
        return max(pauses_s)

    with ThreadPoolExecutor() as pool:
        typists = {name: pool.submit(longest_pause_s, session) for name, session in sessions.items()}
        try:
            yield
        finally:
            has_ended.set()
        print(f"{occasion}:", ", ".join(f"{name} {typist.result():.1f} s" for name, typist in typists.items()))


def test_sessions_calls_and_sites_go_on_while_each_server_loses_power_in_turn() -> None:
    with two_servers("home", "laptop", "hotel") as machines:
        vps, vps2, home, laptop, hotel = machines.values()
        members = (home, laptop, hotel)
        let_out(laptop, "meta l4proto tcp accept")
        let_out(hotel, "tcp dport 443 accept")
        for member in members:
            member.run(JOIN, typed=invite(vps))
        add_second_server(machines)

        # The spare is of no use to the hotel yet, and it says so.
        (warning,) = until_findings(hotel, ("server_unreachable", "vps2"))
        assert "`majula proxies enable`" in warning
        vps2.run("majula proxies enable")

        serve_ssh(home, laptop, hotel)
        home.run("majula expose 22 --to laptop --to hotel")
        service = home.start("echo photos >index.html && exec python -u -m http.server 3000 --bind 127.0.0.1 2>/dev/null")
        assert "Serving" in service.stdout.readline()
        for name in SERVERS:
            machines[name].run(f"majula allow home serve:{SITE}")
            home.run(f"majula serve 3000 --at {name} --host {SITE}")
        provider = home.start(f"python -c {quote(PROVIDER)}")
        assert provider.stdout.readline() == "ready\n"
        sessions = {name: machines[name].start("majula ssh home cat") for name in ("laptop", "hotel")}
        assert all(map(echoes, sessions.values()))
        until_findings(hotel)

        for lost, left in (SERVERS, SERVERS[::-1]):
            with typing_in(sessions, f"{lost} loses power"):
                lose_power(machines[lost])
                for machine in (*members, machines[left]):
                    (warning,) = until_findings(machine, ("server_away", lost))
                    assert f"start {lost}" in warning
            for member in (laptop, hotel):
                assert "hello" in member.run("majula call greet")
            assert laptop.run(f"curl -sSf --resolve {SITE}:80:{NETS[left]}.2 http://{SITE}/") == "photos\n"

            with typing_in(sessions, f"{lost} returns"):
                boot(machines[lost])
                for member in members:
                    until_registered(member, "vps")
                for machine in machines.values():
                    until_findings(machine)


def test_member_behind_a_proxy_returns_after_a_reboot_while_the_first_server_is_away() -> None:
    with two_servers("home", "laptop") as machines:
        vps, vps2, home, laptop = machines.values()
        set_hosts(laptop, "127.0.0.1 localhost")
        let_out(laptop, "drop")
        with tinyproxy(laptop, vps):
            home.run(JOIN, typed=invite(vps))
            laptop.run(f"{WITH_PROXY} {JOIN}", typed=invite(vps))
            add_second_server(machines)
            vps2.run("majula proxies enable")
            for member in (home, laptop):
                member.run("majula down")
            lose_power(vps)
            set_hosts(home, "127.0.0.1 localhost")  # its DNS has failed too

            for member in (home, laptop):
                member.run("majula up")
            until_listed(laptop, "routes", lambda route: route["path"] == ["laptop", "vps2", "home"])
            (link,) = (link for link in json.loads(laptop.run("majula links --json"))["links"] if link["peer"] == "vps2")
            assert link["address"] == f"wss://vps2.example.org:443/majula/signaling/ws through the proxy {PROXY}"


def test_status_does_not_blame_the_network_for_the_only_server() -> None:
    with two_servers("home") as machines:
        vps, _, home = machines.values()
        home.run(JOIN, typed=invite(vps))
        lose_power(vps)
        deadline = time.monotonic() + TIMEOUT_S
        while "port 443: it does not answer" not in (status := home.run("sleep 0.5; majula status")):
            assert time.monotonic() < deadline, status
        assert "see whether the server is running" in status
        assert "proxies enable" not in status and "HTTPS_PROXY" not in status
