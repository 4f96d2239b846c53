"""A listener that cannot be opened at a start costs only itself, is never shown as open, and opens when its cause is gone."""

import asyncio
import json
import os
import secrets
import signal
import socket
import ssl
import subprocess
from pathlib import Path

import aiohttp
import psutil
import pytest
import trustme

import majula
from majula.admin.machine import machine_file
from majula.errors import ConfigError, Unavailable
from majula.proxy import operations as proxy
from majula.testing import free_ports
from majula.tunnel import operations as tunnel
from tests.cluster.rigs.findings_rig import Stage, until_passes
from tests.cluster.rigs.proxy_rig import Service
from tests.cluster.rigs.terminal import run_majula
from tests.cluster.telemetry.findings_of_proxies import nginx
from tests.waiting import TIMEOUT_S, until

EXPOSE = [{"address": "127.0.0.1", "ports": ["1024-65535"]}]


@pytest.fixture
async def stage(tmp_path_factory):
    async with Stage(tmp_path_factory.mktemp("l")) as found:
        yield found


def occupy(stage, port, kind=socket.SOCK_STREAM):
    """The socket of another program."""
    stranger = stage.enter_context(socket.socket(type=kind))
    stranger.bind(("127.0.0.1", port))
    if kind == socket.SOCK_STREAM:
        stranger.listen()
    stranger.setblocking(False)
    return stranger


def is_refused(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) != 0


def configure_gateways(node, *entries):
    head, _, rest = node.config.read_text().partition("majula_servers:\n")
    others = [line for line in rest.splitlines() if not line.startswith("  - {port")]
    node.config.write_text("\n".join([head, f"majula_servers: {json.dumps(entries, default=str)}", *others, ""]))


async def closed_of(node):
    """The texts of its findings, by address."""
    return {one["subject"]: one["text"] for one in (await node.status())["findings"] if one["code"] == "listener_closed"}


async def until_closed_are(node, *addresses):
    async def is_so():
        return (await closed_of(node)).keys() == set(addresses)

    await until(is_so)


async def tunnels_of(client):
    return {line.name: line for line in (await client.ask(tunnel.LIST, tunnel.TunnelsRequest())).tunnels}


async def get(url, **options):
    async with aiohttp.ClientSession() as session, session.get(url, allow_redirects=False, **options) as answer:
        return answer.status


class Certificate:
    """Files that are missing at first."""

    def __init__(self, folder):
        self._authority, self.key = trustme.CA(), folder / "tls.key"
        self.entry = {"cert_file": str(folder / "tls.crt"), "key_file": str(self.key)}
        self.trust = ssl.create_default_context()
        self._authority.configure_trust(self.trust)

    def issue(self, mode=0o600):
        made = self._authority.issue_cert("127.0.0.1", "safe.localhost")
        self.key.touch(mode)
        self.key.chmod(mode)
        made.private_key_pem.write_to_path(self.key)
        made.cert_chain_pems[0].write_to_path(self.entry["cert_file"])


async def test_every_kind_of_listener_waits_for_its_port_while_the_others_serve(stage):
    second, native, tcp, udp, free, link, kcp, public = free_ports(8)
    service, token = await stage.enter_async_context(Service()), secrets.token_hex(32)
    ports = {"tcp": (tcp, "tcp"), "udp": (udp, "udp"), "free": (free, "tcp")}
    rules = [
        {"name": name, "listen": f"127.0.0.1:{port}", "node": "a", "target": f"127.0.0.1:{service.port}", "protocol": protocol}
        for name, (port, protocol) in ports.items()
    ]
    channels = [
        {"name": "tcp", "type": "server", "listen_addr": f"127.0.0.1:{link}"},
        {"name": "kcp", "type": "server", "listen_addr": f"127.0.0.1:{kcp}", "protocol": "kcp"},
    ]
    node = stage.node(
        token=token, channels=channels, public={"address": f"127.0.0.1:{public}"}, tunnel={"rules": rules, "expose": EXPOSE}
    )
    configure_gateways(node, {"port": node.ports[0], "native": {"tcp": f"127.0.0.1:{native}"}}, {"port": second})
    roles = {
        native: f"gateway:{node.ports[0]}",
        second: f"gateway:{second}",
        tcp: "tunnel",
        link: "link:tcp",
        public: "signaling",
    }
    strangers = [occupy(stage, port) for port in roles] + [occupy(stage, port, socket.SOCK_DGRAM) for port in (udp, kcp, public)]
    taken = {f"127.0.0.1:{port}": role for port, role in roles.items()}
    taken |= {f"127.0.0.1:{port}/udp": role for port, role in ((udp, "tunnel"), (kcp, "link:kcp"), (public, "signaling"))}
    client = await (await stage.start(node)).connect()

    said = {address: f"{role} cannot listen on {address}: address in use by another program" for address, role in taken.items()}
    status = await node.status()
    assert (status["state"], await closed_of(node)) == ("serving", said)
    assert {line["reason"] for line in status["closed"]} == set(said.values())
    await node.until(lambda: any("stop with" in line for line in node.out))
    assert {line.removeprefix("  closed     ") for line in node.out if line.startswith("  closed")} == set(said.values())
    shown = [line["address"] for line in status["addresses"]] + [line for line in node.out if not line.startswith("  closed")]
    assert [text for text in shown for address in taken if address in text] == []
    lines = await tunnels_of(client)
    assert {name: line.state for name, line in lines.items()} == {"tcp": "waiting", "udp": "waiting", "free": "listening"}
    checked = await client.ask(tunnel.CHECK, tunnel.TunnelCheckRequest("tcp"))
    assert checked.error == lines["tcp"].error == said[f"127.0.0.1:{tcp}"]

    async def links_are(state):
        assert {line.channel: line.state for line in await client.links()} == {"tcp": state, "kcp": state}

    await until_passes(links_are, "waiting")
    session = await stage.enter_async_context(aiohttp.ClientSession())
    before = await stage.enter_async_context(session.ws_connect(f"http://127.0.0.1:{free}/ws"))

    for stranger in strangers:
        stranger.close()
    await until_closed_are(node)
    await until_passes(links_are, "listening")
    assert {line.state for line in (await tunnels_of(client)).values()} == {"listening"}
    for url in (f"{tcp}/", f"{second}/majula/health", f"{public}/api/health"):
        assert await get(f"http://127.0.0.1:{url}") == 200
    async with majula.connect(f"majula://127.0.0.1:{native}") as late:
        assert late.node_id == "a"
    dialers = [
        stage.node(protocol, token=token, channels=[{"type": "client", "remote_addr": f"127.0.0.1:{port}", "protocol": protocol}])
        for protocol, port in (("tcp", link), ("kcp", kcp))
    ]
    await stage.start(*dialers)
    for dialer in dialers:
        await dialer.until_said("node.joined")
    await before.send_str("still here")
    assert (await before.receive_str(), node.said("child.died")) == ("still here", [])


async def test_configuration_changes_and_the_tree_restarts_while_listeners_wait(stage):
    stays, moved, removed, new, free, other = free_ports(6)
    rules = [
        {"name": name, "listen": f"127.0.0.1:{port}", "node": "a", "target": "127.0.0.1:5432"}
        for name, port in (("stays", stays), ("moved", moved), ("removed", removed))
    ]
    strangers = {port: occupy(stage, port) for port in (stays, moved, removed, other)}
    node = await stage.start(stage.node(tunnel={"rules": rules}))
    client = await node.connect()

    both = {name: {**rules[0], "name": name, "listen": f"127.0.0.1:{port}"} for name, port in (("free", free), ("other", other))}
    with pytest.raises(ConfigError, match=f"cannot listen on 127.0.0.1:{other}"):
        await client.change_config({"tunnel": {"rules": both}})
    assert is_refused(free) and len(await closed_of(node)) == 3

    await client.change_config({"tunnel": {"rules": {"moved": {"listen": f"127.0.0.1:{new}"}, "removed": None}}})
    assert list(await closed_of(node)) == [f"127.0.0.1:{stays}"] and not is_refused(new)
    lines = len(node.events)
    node.config.write_text(f"{node.config.read_text()}\ndrain_s: 1\n")
    node.process.send_signal(signal.SIGHUP)
    await node.until_said("config.changed", after=lines)

    strangers[moved].close()
    strangers[removed].close()
    os.kill((await node.status())["admin_pid"], signal.SIGKILL)
    await node.until_said("tree.restarting")
    await node.wait_ready()
    assert list(await closed_of(node)) == [f"127.0.0.1:{stays}"]
    strangers[stays].close()
    await until_closed_are(node)
    assert [is_refused(port) for port in (stays, new, moved, removed)] == [False, False, True, True]


async def test_listeners_without_a_certificate_stay_closed_until_its_files_are_right(stage):
    (second, native, link, moved, added), files, token = free_ports(5), Certificate(stage.folder), secrets.token_hex(32)
    channel = {"name": "in", "type": "server", "listen_addr": f"127.0.0.1:{link}", "tcp": {"tls": files.entry}}
    node = stage.node(token=token, channels=[channel])
    configure_gateways(
        node, {"port": node.ports[0]}, {"port": second, "tls": files.entry, "native": {"tcp": f"127.0.0.1:{native}"}}
    )
    client = await (await stage.start(node)).connect()
    assert all(map(is_refused, (second, native, link)))
    assert [str(stage.folder) in text for text in (await closed_of(node)).values()] == [True] * 3

    await client.reload_config()
    await client.change_config({"channels": {"in": {"listen_addr": f"127.0.0.1:{moved}"}}}, timeout_s=TIMEOUT_S)
    with pytest.raises(ConfigError, match=r"tls\.crt cannot be read"):
        await client.change_config({"channels": {"more": {**channel, "name": "more", "listen_addr": f"127.0.0.1:{added}"}}})

    async def all_name(words):
        assert [words in text for text in (await closed_of(node)).values()] == [True] * 3

    files.issue(mode=0o644)
    await until_passes(all_name, "mode 0644")
    assert all(map(is_refused, (second, native, link, moved)))
    files.key.chmod(0o600)
    await until_closed_are(node)
    assert await get(f"https://127.0.0.1:{second}/majula/health", ssl=files.trust) == 200
    for port in (native, moved):
        (await asyncio.open_connection("127.0.0.1", port, ssl=files.trust))[1].close()

    files.key.write_text("")  # a renewal has failed: the roles keep their certificate until they restart
    with pytest.raises(ConfigError, match="cannot be used"):
        await client.reload_config()
    await node.kill("link:in")
    await until_passes(all_name, "cannot be used")
    await node.wait_ready()
    assert all(map(is_refused, (second, native, moved)))


async def test_nginx_serves_one_port_while_the_other_is_taken_and_keeps_its_connections(stage):
    nginx()
    (http, https), files = free_ports(2), Certificate(stage.folder)
    files.issue()
    stranger, service = occupy(stage, http), await stage.enter_async_context(Service())
    settings = {"http": f"127.0.0.1:{http}", "https": f"127.0.0.1:{https}", "certificates": [files.entry]}
    node = await stage.start(stage.node(proxy=settings, tunnel={"expose": EXPOSE}))
    client = await node.connect()
    await client.set_proxy("safe", "safe.localhost", service.url, timeout_s=TIMEOUT_S)
    with pytest.raises(Unavailable, match=f"stored, but not served yet: .*{http}: address in use"):
        await client.set_proxy("plain", "plain.localhost", service.url, timeout_s=TIMEOUT_S)
    listed = await client.ask(proxy.LIST, proxy.ProxiesRequest())
    assert {line.name: line.urls for line in listed.proxies} == {"plain": (), "safe": (f"https://safe.localhost:{https}/",)}
    assert f"127.0.0.1:{http}: address in use" in listed.problem
    session = await stage.enter_async_context(aiohttp.ClientSession(headers={"Host": "safe.localhost"}))
    connecting = session.ws_connect(f"https://127.0.0.1:{https}/ws", ssl=files.trust, server_hostname="safe.localhost")
    before = await stage.enter_async_context(connecting)
    (former,) = (int(file.read_text()) for file in (node.run_dir / "nginx").glob("nginx.pid*"))

    stranger.close()
    await until_closed_are(node)
    assert await get(f"http://127.0.0.1:{http}/", headers={"Host": "plain.localhost"}) == 200
    await before.send_str("still here")
    assert await before.receive_str() == "still here"
    await client.remove_proxy("plain", timeout_s=TIMEOUT_S)
    assert (await client.ask(proxy.LIST, proxy.ProxiesRequest())).problem == ""

    await client.change_config({"tunnel": {"expose": None}}, timeout_s=TIMEOUT_S)  # this reaches the former master too
    assert (await before.receive()).type != aiohttp.WSMsgType.TEXT
    await until(lambda: not psutil.pid_exists(former))
    assert psutil.pid_exists(int((node.run_dir / "nginx" / "nginx.pid").read_text()))


async def test_enable_names_all_that_is_missing_and_ports_stay_closed_until_nginx_is_installed(stage):
    program, (http, https) = stage.folder / "bin" / "nginx", free_ports(2)
    program.parent.mkdir()
    real = nginx()
    node = stage.node(environment={"ONLY_PROGRAMS_IN": str(program.parent)})
    client = await (await stage.start(node)).connect()
    enable = ("proxies", "enable", "--http", f"127.0.0.1:{http}", "--https", f"127.0.0.1:{https}", "--acme", "me@example.org")
    enable += ("--acme-directory", f"https://127.0.0.1:{https}/directory", "--address", node.address())
    with occupy(stage, http), occupy(stage, https):
        code, _, errors = await run_majula(*enable)
    assert code != 0 and all(
        words in errors for words in (f"{http}, 127.0.0.1:{https}: address in use", "no nginx", "extra `acme`")
    )

    code, _, errors = await run_majula(*enable)
    assert code != 0 and all(words in errors for words in ("settings are stored", "no nginx", "extra `acme`"))
    assert ["no nginx" in text for text in (await closed_of(node)).values()] == [True, True]
    assert is_refused(http) and is_refused(https)

    program.symlink_to(real)
    await until_closed_are(node)
    assert f"listen 127.0.0.1:{http}" in (await until_passes(client.ask, proxy.CONFIG, proxy.ProxiesRequest())).text


async def test_address_that_comes_later_and_a_forbidden_port_are_opened_by_themselves(stage):
    if os.geteuid() != 0:
        pytest.skip("needs root")
    addresses = {"later": "192.0.2.7:8080", "low": "127.0.0.1:80", "high": "127.0.0.1:443"}
    rules = [{"name": name, "listen": listen, "node": "a", "target": "127.0.0.1:5432"} for name, listen in addresses.items()]
    script = 'ip link set lo up && exec setpriv --bounding-set -net_bind_service "$@"'
    node = await stage.start(stage.node(tunnel={"rules": rules}, prefix=("unshare", "--net", "sh", "-c", script, "sh")))
    closed = await closed_of(node)
    assert closed.pop("192.0.2.7:8080").endswith("no interface of this machine has that address")
    assert ["ip_unprivileged_port_start=80 " in text for text in closed.values()] == [True, True]

    cure = "ip address add 192.0.2.7/32 dev lo && echo 80 > /proc/sys/net/ipv4/ip_unprivileged_port_start"
    await asyncio.to_thread(subprocess.run, ["nsenter", "--net", "--target", str(node.process.pid), "sh", "-c", cure], check=True)
    await until_closed_are(node)


async def test_node_of_up_links_without_its_gateway_port_and_commands_tell_the_stranger_nothing(stage, monkeypatch):
    monkeypatch.setenv("MAJULA_RUN_ROOT", str(stage.folder / "home"))
    address, token = f"127.0.0.1:{free_ports(1)[0]}", secrets.token_hex(32)
    peer = stage.node("peer", token=token, channels=[{"type": "server", "listen_addr": address}])
    node = stage.node("home", token=token, channels=[{"type": "client", "remote_addr": address}])
    configure_gateways(node, {"port": node.ports[0], "auth": "token"})
    # As under a unit, which does not know the XDG_CONFIG_HOME of the shell.
    text, node.config = node.config.read_bytes(), stage.folder / "majula" / "majula.yaml"
    node.config.parent.mkdir()
    node.config.write_bytes(machine_file.first_text("home", Path()).splitlines(keepends=True)[0] + text)
    stranger = occupy(stage, node.ports[0])
    await stage.start(peer, node)
    await node.until_said("node.joined")

    async def run_all(*commands):
        return await asyncio.gather(*(run_majula(*command.split()) for command in commands))

    exposed, console = await run_all("expose 2222", "console --no-browser")
    assert exposed[0] == 0
    assert (console[1], "address in use" in console[2]) == ("", True)
    monkeypatch.setenv("MAJULA_ADDRESS", f"ws://localhost:{node.ports[0]}")
    monkeypatch.setenv("MAJULA_TOKEN", "secret")
    status, listed = await run_all("status", "tunnels list")
    assert "node home: degraded" in status[1]
    assert "node home is not at" in listed[2]
    with pytest.raises(BlockingIOError):
        stranger.accept()

    stranger.close()
    await until_closed_are(node)
    assert await get(f"{node.url()}/majula/health") == 200
