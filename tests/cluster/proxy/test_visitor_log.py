"""The access log of sites and public tunnels, and what fail2ban finds in it."""

import asyncio
import configparser
import contextlib
import re
import shutil
import socket
import subprocess

import pytest
import pytest_asyncio

from majula.config.operations import CHANGE, ConfigChangeRequest
from majula.proxy.operations import ProxyTarget
from majula.testing import Node, free_ports
from tests.cluster.rigs.proxy_rig import ProxyRig, Service, recipe, run_at
from tests.waiting import until

pytestmark = [
    pytest.mark.compact,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx"),
]

SITE_LINE = re.compile(r'127\.0\.0\.\d+ - - \[[^]]+\] "[^" ]+ [^" ]+ [^" ]+" \d{3} \d+ "-" "-" "[^" ]+" (-|login_failed)')


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def rig(tmp_path_factory):
    async with ProxyRig().running(tmp_path_factory.mktemp("log")) as rig, Service() as rig.service:
        await run_at(rig.node, f"config apply --set access_log.dir={rig.folder}/visitors")
        await until(lambda: len(list(rig.folder.glob("visitors/*.log"))) == 2)
        await rig.set("open", ProxyTarget(rig.service.url, "b"))
        await rig.set("closed", ProxyTarget(rig.service.url), password="pw")
        yield rig


async def send(port, visitor, path="/", *, host="open.test", headers="", method="GET"):
    reader, writer = await asyncio.open_connection("127.0.0.1", port, local_addr=(visitor, 0))
    with contextlib.closing(writer), contextlib.suppress(ConnectionResetError):
        writer.write(f"{method} {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{headers}\r\n".encode())
        await reader.read()


async def logged(rig, name, visitor, count):
    def lines():
        found = [line for line in text_of(rig, name).splitlines() if line.startswith(f"{visitor} ")]
        return len(found) >= count and found

    return await until(lines)


def text_of(rig, name):
    return (rig.folder / f"visitors/{name}.log").read_text("ascii")


async def found_by_fail2ban(rig, name, port=0):
    """The address of each line that the guide's jail counts."""
    jails = configparser.ConfigParser()
    jails.read_string(recipe("ini").replace("2222", str(port)))
    program = shutil.which("fail2ban-regex") or pytest.skip("needs fail2ban")
    command = [program, "--usedns=no", "--out=ip", rig.folder / f"visitors/{name}.log", jails[f"majula-{name}"]["failregex"]]
    return (await asyncio.to_thread(subprocess.check_output, command, text=True)).split()


async def test_nginx_has_a_changed_setting_when_the_change_is_answered(rig):
    for setting in (None, {"dir": f"{rig.folder}/visitors"}):
        await rig.client.ask(CHANGE, ConfigChangeRequest({"access_log": setting}))
        assert ("log_format visitors" in (await rig.client.nginx_config()).text) == bool(setting)


@pytest.mark.parametrize(("folder", "warns"), [("file", True), ("file/below", True), ("new/below", False), (".", False)])
async def test_change_warns_of_a_folder_that_cannot_be_written(rig, tmp_path, folder, warns):
    (tmp_path / "file").touch()
    said = await run_at(rig.node, f"config apply --set access_log.dir={tmp_path / folder}")
    await run_at(rig.node, f"config apply --set access_log.dir={rig.folder}/visitors")
    assert ("nothing is logged" in said) == warns


async def test_line_has_the_visitor_and_no_query_or_credentials(rig):
    headers = "".join(f"{name}: SECRET\r\n" for name in ("Cookie", "Referer", "User-Agent"))
    headers += "Authorization: Basic U0VDUkVUOlNFQ1JFVA==\r\nX-Forwarded-For: 203.0.113.9\r\n"
    for path in ("/a?token=SECRET", "/a;jsessionid=SECRET", "/a#SECRET", "http://open.test/a?SECRET"):
        await send(rig.http, "127.0.0.11", path, headers=headers)
    await send(rig.http, "127.0.0.12", "http://me:SECRET@open.test/")
    await send(rig.http, "127.0.0.12", host="me:SECRET@open.test")
    for line in await logged(rig, "sites", "127.0.0.11", 4):
        assert re.search(r'"GET /a HTTP/1.1" 200 \d+ "-" "-" "open.test" -$', line)
    await logged(rig, "sites", "127.0.0.12", 2)
    assert "secret" not in text_of(rig, "sites").lower()


async def test_visitor_can_forge_neither_a_line_nor_a_field(rig):
    paths = ["/%0a203.0.113.9%20-", '/"\\', "/\u2028\x85", "/a\r203.0.113.9", '/" login_failed', "/|500|1|||", "/" + "ä" * 20_000]
    for path in paths:
        await send(rig.http, "127.0.0.13", path)
    for host in ('a"login_failed', "unknown.test", "a" * 50_000):
        await send(rig.http, "127.0.0.13", host=host)
    await send(rig.http, "127.0.0.13", method="A" * 50_000)
    assert len(await logged(rig, "sites", "127.0.0.13", len(paths) + 4)) == len(paths) + 4
    for line in text_of(rig, "sites").splitlines():
        assert SITE_LINE.fullmatch(line) and len(line) < 5_000


async def test_fail2ban_counts_a_wrong_password_but_no_other_401(rig):
    await send(rig.http, "127.0.0.14", host="closed.test")
    await send(rig.http, "127.0.0.14", host="closed.test", headers="Authorization: Basic Z3Vlc3Q6cHc=\r\n")
    await send(rig.http, "127.0.0.14", host="closed.test", headers="Authorization: token of-jupyter\r\n")
    await send(rig.http, "127.0.0.15", host="closed.test", headers="Authorization: Basic Z3Vlc3Q6bm8=\r\n")
    await logged(rig, "sites", "127.0.0.14", 3)
    await logged(rig, "sites", "127.0.0.15", 1)
    assert await found_by_fail2ban(rig, "sites") == ["127.0.0.15"]
    assert (await rig.line("closed")).traffic.requests == {"2xx": 1, "4xx": 3}


async def test_only_public_tunnels_are_logged(rig):
    private, public = free_ports(2)
    for name, listen, protocol in (("own", private, "tcp"), ("web", f":{public}", "tcp"), ("game", f":{public}", "udp")):
        await run_at(rig.node, f"tunnels add {listen} b:{rig.service.port}/{protocol} --name {name}")
    with socket.socket(type=socket.SOCK_DGRAM) as player:
        player.bind(("127.0.0.17", 0))
        for _ in range(3):
            player.sendto(b"move", ("127.0.0.1", public))
    await logged(rig, "tunnels", "127.0.0.17", 1)
    for port in (rig.http, private, public):
        await send(port, "127.0.0.16")
    await logged(rig, "tunnels", "127.0.0.16", 1)
    assert re.sub(r" - - \[.*?\]", "", text_of(rig, "tunnels")).splitlines() == [
        f'127.0.0.17 "UDP 0.0.0.0:{public}" "game"',
        f'127.0.0.16 "TCP 0.0.0.0:{public}" "web"',
    ]
    assert await found_by_fail2ban(rig, "tunnels", public) == ["127.0.0.16"]


async def test_node_writes_its_last_lines_when_it_stops(tmp_path):
    http, public = free_ports(2)
    extra = f"proxy: {{http: '127.0.0.1:{http}'}}\naccess_log: {{dir: {tmp_path}}}"
    async with Node(extra=extra) as node, Service() as service:
        await run_at(node, f"serve {service.port} --host open.test")
        await run_at(node, f"tunnels add :{public} {node.node_id}:{service.port}")
        for port in (http, public) * 2:
            await send(port, "127.0.0.18")
        node.process.terminate()
        await node.ended()
    assert [(tmp_path / name).read_text().count("127.0.0.18 ") for name in ("sites.log", "tunnels.log")] == [2, 2]
