"""docs/guides/backups.md: the server is destroyed, and comes back from one archive at another address."""

from __future__ import annotations

import json
import secrets
import shutil
from collections.abc import Iterator

import msgspec
import pytest

from majula.identity.certificate import key_of
from majula.identity.files import load_certificates, load_keys
from majula.identity.operations import RENEW
from majula.identity.renewal import renew_request
from majula.proxy.installation import find_nginx
from tests.netns.administration import SSHD, Reader, expose_ssh, until_listed
from tests.netns.machines import Machine, open_machines
from tests.netns.needs import missing
from tests.waiting import block_until

HOST = "photos.example.org"


@pytest.fixture
def machines() -> Iterator[dict[str, Machine]]:
    if reason := missing():
        pytest.skip(reason)
    if not find_nginx():
        pytest.skip("needs nginx")
    if not SSHD.exists():
        pytest.skip("needs sshd (Debian: openssh-server)")
    with open_machines(("home", "laptop", "spare"), servers=("vps", "vps2")) as made:
        yield made


def renewal(machine: Machine, name: str) -> str:
    """The server's answer to the request that this member will send at half of its certificate's life."""
    data_dir = machine.path(".local/share/majula")
    keys = load_keys(data_dir, secrets.token_bytes)
    request = msgspec.json.encode(renew_request(name, keys, key_of(load_certificates(data_dir)[1]), secrets.token_bytes(32)))
    url = f"http://vps.example.org:18443/majula/v1{RENEW.path}"
    return machine.run(f"curl -s -H 'Content-Type: application/json' -d '{request.decode()}' {url}")


def back_up_over_ssh(reader: Reader, vps: Machine, home: Machine) -> None:
    """The guide's line needs no PATH at the server. If it fails, it says so by its exit code, and keeps the last archive."""
    expose_ssh(vps, home)
    vps.run('mkdir -p .local/bin && ln -s "$(command -v majula)" .local/bin/')
    (line,) = reader.follow("Back up from another machine")
    archive = home.path("vps.tar")
    whole = archive.read_bytes()
    assert archive.stat().st_mode & 0o777 == 0o600

    vps.run("rm .local/bin/majula")
    assert "not found" in home.run(line, succeeds=False)
    for script in ("cat vps.tar; exit 66", "echo Welcome; cat vps.tar"):  # a part is missing; the login shell prints a line
        vps.run(f"echo '{script}' >.local/bin/majula && chmod +x .local/bin/majula")
        home.run(line, succeeds=False)
    assert archive.read_bytes() == whole


def test_destroyed_server_returns_at_a_new_address_with_its_site_and_no_command_at_a_member(machines: dict[str, Machine]) -> None:
    vps, new, home, laptop, stolen = machines.values()
    reader = Reader(machines, guide="backups")
    for server in (vps, new):
        server.space.run("nft", "add rule ip firewall in tcp dport 80 accept")
        server.space.run("sh", "-c", "echo 80 >/proc/sys/net/ipv4/ip_unprivileged_port_start")

    def join(machine: Machine, invite: str) -> None:
        machine.run("majula join --compact", typed=invite)

    def invite(name: str) -> str:
        return json.loads(vps.run(f"majula invite {name} --json"))["invitation"] + "\n"

    vps.run("majula up --public vps.example.org --compact")
    join(home, invite("home"))
    join(stolen, invite("spare"))
    vps.run(f"majula proxies enable && majula allow home serve:{HOST}")
    service = home.start("echo photos >index.html && exec python -u -m http.server 3000 --bind 127.0.0.1 2>/dev/null")
    assert "Serving" in service.stdout.readline()
    home.run(f"majula serve 3000 --at vps --host {HOST}")
    for_laptop = invite("laptop")

    reader.follow("Back up")
    back_up_over_ssh(reader, vps, home)
    reader.follow("Check an archive")
    shutil.copy(home.path("vps.tar"), new.path("vps.tar"))
    shutil.chown(new.path("vps.tar"), new.path("").stat().st_uid)
    join(laptop, for_laptop)
    vps.run("majula nodes remove spare")
    vps.destroy()

    reader.follow("Restore")
    for machine in (new, home, laptop, stolen):
        machine.resolve_names_to("vps2")
    block_until(lambda: laptop.run(f"curl -sfm 2 http://{HOST}/ || true") == "photos\n")
    for name in ("home", "laptop"):
        until_listed(new, "signaling nodes", lambda line, name=name: line["node"] == name)
    block_until(lambda: "laptop" in new.run("majula cluster confirm"))
    assert "spare" not in new.run("majula cluster confirm")
    block_until(lambda: "spare" not in new.run("majula routes"))

    assert "not confirmed" in renewal(laptop, "laptop")
    reader.follow("What goes back in time")
    assert not reader.unread
    assert "BEGIN CERTIFICATE" in renewal(home, "home")
    assert "BEGIN CERTIFICATE" in renewal(laptop, "laptop")
    assert "removed" in renewal(stolen, "spare")
    assert "void" in stolen.run(
        "export HOME=$HOME/second && mkdir $HOME && majula join --port 18090", typed=for_laptop, succeeds=False
    )
