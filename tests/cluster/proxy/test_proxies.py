"""Proxies at one node with a real nginx, before services behind it and behind a linked node."""

import asyncio
import contextlib
import json
import os
import shutil
import signal
import ssl
import sys
import time
from collections import Counter
from datetime import UTC, datetime, timedelta
from pathlib import Path

import aiohttp
import psutil
import pytest
import pytest_asyncio

from majula.actors.proxy.nginx import Nginx
from majula.errors import DiskFull, InvalidRequest, Unavailable
from majula.proxy.operations import (
    CERTIFICATES,
    CONFIG,
    LIST,
    REMOVE,
    SET,
    ProxiesRequest,
    ProxyRemoveRequest,
    ProxySetRequest,
    ProxyTarget,
)
from majula.testing import Node
from majula.testing.processes import children, is_alive
from tests import small_disk
from tests.cluster.rigs.node_rig import free_ports, record_recovery
from tests.cluster.rigs.proxy_rig import ProxyRig, Service
from tests.statuses import undeclared
from tests.waiting import until

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx")]


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def rig(tmp_path_factory):
    """With the proxy `shop` before `rig.service`."""
    async with Service() as service, ProxyRig().running(tmp_path_factory.mktemp("proxies")) as rig:
        rig.service, rig.target = service, ProxyTarget(service.url)
        await rig.set("shop", rig.target)
        yield rig


async def echoes(socket):
    await socket.send_str("x")
    return (await socket.receive()).data == "x"


async def until_metric(rig, line):
    async def is_there():
        async with rig.session.get(f"http://127.0.0.1:{rig.node.ports[0]}/metrics") as answer:
            return line in (await answer.text()).replace('role="proxy_manager",', "")

    await until(is_there)


# --- changes and defaults


@pytest.mark.parametrize(("node", "strip", "path"), [("a", True, "/cart?id=1"), ("b", False, "/app/cart?id=1")])
async def test_service_is_served_by_host_and_path_as_soon_as_the_change_is_answered(rig, node, strip, path):
    await rig.set("app", ProxyTarget(rig.service.url, node), path="/app", strip=strip)
    assert (await rig.get("app", "/app/cart?id=1"))["path"] == path
    assert [await rig.get("app", other) for other in ("/", "/apple", "/nginx.conf", "/app../x")] == [404] * 4


async def test_removed_host_is_not_answered_but_its_websocket_stays(rig):
    await rig.set("gone", rig.target)
    async with rig.websocket("gone") as socket:
        await rig.client.ask(REMOVE, ProxyRemoveRequest("gone"))
        with pytest.raises(aiohttp.ClientConnectionError):
            await rig.get("gone")
        assert await echoes(socket)


async def test_connection_from_before_a_change_still_reaches_the_former_target(rig):
    await rig.set("moved", rig.target)
    reader, writer = await asyncio.open_connection("127.0.0.1", rig.http)
    with contextlib.closing(writer):
        writer.write(b"GET / HTTP/1.1\r\n")
        await rig.set("moved", ProxyTarget(rig.service.url, "b"))
        writer.write(b"Host: moved.test\r\n\r\n")
        assert await reader.readline() == b"HTTP/1.1 200 OK\r\n"


async def test_changes_that_come_together_are_all_in_force(rig):
    await asyncio.gather(*(rig.set(name, rig.target) for name in "wxyz"))
    assert [(await rig.get(name))["Host"] for name in "wxyz"] == [f"{name}.test" for name in "wxyz"]


async def test_event_streams_and_large_bodies_pass_unbuffered(rig):
    async def body():
        yield b"x"
        await until(lambda: "/upload" in rig.service.seen)
        yield bytes(8 << 20)

    async with rig.request("shop", "/events") as answer:
        assert await answer.content.readline() == b"data: 1\n"
    assert (await rig.get("shop", "/upload", "POST", data=body()))["size"] == 1 + (8 << 20)


async def test_silent_websocket_is_cut_after_the_idle_timeout_of_its_proxy(rig):
    command = f"proxies set brief --host brief.test --to {rig.service.url} --idle-timeout 1s"
    async with program(Path(sys.executable).with_name("majula"), *command.split(), MAJULA_ADDRESS=rig.node.address()) as majula:
        assert await majula.wait() == 0
    async with rig.websocket("shop") as patient, rig.websocket("brief") as brief:
        # nginx's own `proxy_read_timeout` is 60 s.
        assert (await brief.receive(45)).type in (aiohttp.WSMsgType.CLOSED, aiohttp.WSMsgType.ERROR)
        assert await echoes(patient)


# --- bad input


async def test_refused_changes_and_dry_runs_change_nothing(rig):
    before = (rig.node.data_dir / "proxies.json").read_bytes(), await rig.ask(CONFIG)
    await rig.set("new", rig.target, dry_run=True)
    with pytest.raises(InvalidRequest, match=f"majula expose 127.0.0.2:{rig.service.port} --to a"):
        await rig.set("new", ProxyTarget(f"http://127.0.0.2:{rig.service.port}", "b"))
    with pytest.raises(InvalidRequest, match="never reach"):
        await rig.set("new", ProxyTarget(f"http://127.0.0.1:{rig.http}"))
    away = (rig.folder / "ca.pem").rename(rig.folder / "away")
    try:
        with pytest.raises(InvalidRequest, match=r"nothing was changed: .*ca.pem cannot be used: No such file"):
            await rig.set("new", ProxyTarget(f"https://127.0.0.1:{rig.service.port}"), tls_name="inner.test")
    finally:
        away.rename(rig.folder / "ca.pem")
    assert ((rig.node.data_dir / "proxies.json").read_bytes(), await rig.ask(CONFIG)) == before


@pytest.mark.parametrize(("host", "status", "text"), [("x;}", 400, "hosts: "), ("shop.test", 409, "the proxy shop")])
async def test_a38_invalid_or_taken_host_is_refused_by_http(rig, host, status, text):
    entry = {"hosts": [host], "targets": [{"url": rig.service.url}]}
    async with rig.session.put(f"http://127.0.0.1:{rig.node.ports[0]}/majula/v1/proxies/new", json=entry) as answer:
        assert (answer.status, text in await answer.text()) == (status, True)


async def test_a39_dot_segments_are_refused_in_any_spelling(rig):
    paths = ["/x/../app", "/x/..%2fapp/", "/x/%2E%2e/app", "/x/%252e%252e%252fapp", "/x\\..\\app", "/x/..;/app", "/x/..", "/x%00"]
    assert {path: await rig.get("shop", path) for path in paths} == dict.fromkeys(paths, 400)
    for harmless in ("/a..b?next=/../", "/s..%2f", "//other.test/"):
        assert (await rig.get("shop", harmless))["path"] == harmless


async def test_a39_forwarding_headers_are_set_anew(rig):
    wanted = {
        "X-Forwarded-For": "127.0.0.1",
        "X-Real-IP": "127.0.0.1",
        "X-Forwarded-Proto": "http",
        "X-Forwarded-Host": "shop.test",
    }
    wanted |= dict.fromkeys(("Forwarded", "X-Forwarded-Prefix", "X_Forwarded_For", "Upgrade", "Connection"))
    seen = await rig.get("shop", headers=dict.fromkeys(wanted, "h2c") | {"Connection": "close, X-Real-IP"})
    assert {name: seen.get(name) for name in wanted} == wanted


async def test_a39_networks_judge_the_address_and_no_header(rig):
    await rig.set("inner", rig.target, networks=("127.0.0.2",))
    assert await rig.get("inner", headers={"X-Forwarded-For": "127.0.0.2"}) == 403
    await rig.set("inner", rig.target, networks=("127.0.0.0/8",))
    assert (await rig.get("inner"))["path"] == "/"


HIDDEN = b"GET /hidden HTTP/1.1\r\nHost: shop.test\r\n\r\n"


@pytest.mark.parametrize(
    "rest",
    [
        b"Content-Length: %d\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n%b" % (len(HIDDEN) + 5, HIDDEN),
        b"X: y\nContent-Length: %d\n\n%b" % (len(HIDDEN), HIDDEN),
        b"Transfer-Encoding: chunked\r\n\r\n%x;a\n%b\r\n0\r\n\r\n" % (len(HIDDEN), HIDDEN),
    ],
    ids=["two lengths", "bare line feeds", "chunk extension"],
)
async def test_a11_service_sees_no_request_too_many(rig, rest):
    reader, writer = await asyncio.open_connection("127.0.0.1", rig.http)
    with contextlib.closing(writer):
        writer.write(b"POST / HTTP/1.1\r\nHost: shop.test\r\nConnection: close\r\n" + rest)
        answer = await reader.read()
    assert answer.startswith(b"HTTP/1.1 400") or b'"size": %d' % len(HIDDEN) in answer
    assert "/hidden" not in rig.service.seen


async def test_a41_dead_target_answers_502_with_its_reason_listed_and_harms_no_other_proxy(rig):
    await rig.set("lost", ProxyTarget(rig.service.url, "nowhere"))
    await rig.set("dead", ProxyTarget(Service().url))
    assert [await rig.get(name) for name in ("dead", "dead")] == [502] * 2
    assert "connection refused" in await rig.until_down("dead")
    assert "no path leads" in await rig.until_down("lost")
    await rig.client.change_config({"tunnel": {"no_path_s": 1}})
    try:
        assert await rig.get("lost") == 502
    finally:
        await rig.client.change_config({"tunnel": {"no_path_s": None}})
    assert (await rig.get("shop"))["path"] == "/"


async def test_missing_nginx_is_named_with_its_package(tmp_path, monkeypatch):
    monkeypatch.setattr(shutil, "which", lambda *_, **__: None)
    (tmp_path / "nginx").mkdir()
    with pytest.raises(Unavailable, match="nginx-light"):
        await Nginx(tmp_path, [], asyncio.Event()).apply("events {}", "1")


# --- balancing and health


async def shares(rig, name, method="GET"):
    return Counter([(await rig.get(name, "/", method))["port"] for _ in range(12)])


async def test_each_strategy_divides_requests_by_its_rule(rig):
    async with Service() as other:
        await rig.set("two", rig.target, ProxyTarget(other.url, weight=3), strategy="round_robin")
        assert await shares(rig, "two") == {rig.service.port: 3, other.port: 9}
        await rig.set("two", rig.target, ProxyTarget(other.url), strategy="client")
        assert len(await shares(rig, "two")) == 1
        await rig.set("two", rig.target, ProxyTarget(other.url, weight=3))
        async with rig.websocket("two"):  # keeps the heavier one busy
            assert (await shares(rig, "two")).most_common(1)[0][0] == rig.service.port


async def test_dead_target_costs_no_get_and_is_taken_out(rig):
    async with Service() as other:
        await rig.set("pair", ProxyTarget(other.url, "b"), rig.target)
        assert len(await shares(rig, "pair")) == 2
    assert await shares(rig, "pair") == {rig.service.port: 12}
    assert "connection refused" in await rig.until_down("pair")


async def test_target_that_fails_its_checks_keeps_its_connections_and_gets_no_request_until_it_passes(rig):
    async def is_back():
        return other.port in await shares(rig, "ill")

    async with Service() as other:
        await rig.set("ill", ProxyTarget(other.url, weight=2), rig.target, check="/health")
        async with rig.websocket("ill") as socket:
            other.health = 503
            assert "status 503" in await rig.until_down("ill")
            assert await echoes(socket)
        assert await shares(rig, "ill", "POST") == {rig.service.port: 12}
        other.health = 200
        await until(is_back)


# --- TLS


async def test_each_host_gets_its_certificate_with_http2_and_a_redirect(rig):
    end = datetime.now(UTC).replace(microsecond=0) + timedelta(days=13)
    first, second = rig.issue("one", "first.test"), rig.issue("two", "*.wild.test", not_after=end)
    _, line = await asyncio.gather(rig.set("first", rig.target), rig.set("any.wild", rig.target))
    assert [await rig.handshake(name) for name in ("first", "any.wild")] == [(first, "h2"), (second, "h2")]
    with pytest.raises(ssl.SSLError, match="UNRECOGNIZED_NAME"):
        await rig.handshake("unknown")
    async with rig.request("first", "/a?b") as answer:
        assert (answer.status, answer.headers["Location"]) == (308, f"https://first.test:{rig.https}/a?b")
    assert datetime.fromisoformat(line.certificate_expires) == end
    assert "two.crt" in str(await rig.node.until_said("proxy.certificate_expiring"))
    await until_metric(rig, f'majula_proxy_certificate_expiry_seconds{{file="{rig.folder}/two.crt"}} {end.timestamp()}')


async def test_renewal_drops_no_connection_and_half_of_one_changes_nothing(rig):
    old = rig.issue("one", "renewed.test")
    await rig.set("renewed", rig.target)  # each change looks at the files
    copies = len(list(rig.nginx.glob("*.pem")))
    options = {"headers": {"Host": "renewed.test"}, "server_hostname": "renewed.test", "ssl": rig.trust}
    async with rig.session.ws_connect(f"https://127.0.0.1:{rig.https}/ws", **options) as socket:
        rig.authority.private_key_pem.write_to_path(rig.folder / "one.key")
        await rig.set("renewed", rig.target, timeout_s=500)
        assert "another certificate" in (await rig.ask(CERTIFICATES)).certificates[0].problem
        assert (await rig.handshake("renewed"))[0] == old
        new = rig.issue("one", "renewed.test")
        await rig.set("renewed", rig.target)
        assert (await rig.handshake("renewed"))[0] == new
        assert await echoes(socket)
    assert len(list(rig.nginx.glob("*.pem"))) == copies


@pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl")
async def test_certificate_with_a_weak_key_blocks_no_change(rig):
    command = "openssl req -x509 -newkey rsa:512 -nodes -subj /CN=weak -addext subjectAltName=DNS:weak.test"
    async with program(*command.split(), "-out", rig.folder / "two.crt", "-keyout", rig.folder / "two.key") as openssl:
        assert await openssl.wait() == 0
    await rig.set("weak", rig.target)
    assert "KEY_TOO_SMALL" in (await rig.ask(CERTIFICATES)).certificates[1].problem


async def test_certificate_of_a_target_is_verified_unless_its_entry_says_otherwise(rig):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    rig.authority.issue_cert("inner.test").configure_cert(context)
    cases = {"right": {"tls_name": "inner.test"}, "wrong": {"tls_name": "other.test"}, "trusting": {"verify": False}}
    async with Service(context) as service:
        await asyncio.gather(*(rig.set(name, ProxyTarget(service.url), **options) for name, options in cases.items()))
        assert [await rig.get(name, f"/{name}") == 502 for name in cases] == [False, True, False]
        assert service.seen == ["/right", "/trusting"]


@contextlib.asynccontextmanager
async def program(*command, ports=(), **environment):
    """It runs meanwhile, and listens on these ports."""
    process = await asyncio.create_subprocess_exec(*command, env={"PATH": os.environ["PATH"], **environment})

    def listens():
        return not ports or {one.laddr.port for one in psutil.Process(process.pid).net_connections()} >= set(ports)

    try:
        await until(listens)
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


@pytest.mark.skipif(not (shutil.which("lego") and shutil.which("pebble")), reason="needs lego and pebble")
async def test_certificate_that_lego_gets_through_the_node_is_served_without_a_restart(rig):
    ports, folder = free_ports(4), rig.folder
    acme, roots, dns, unused = (f"127.0.0.1:{port}" for port in ports)
    rig.issue("pebble", "127.0.0.1")
    pebble = {"listenAddress": acme, "managementListenAddress": roots, "httpPort": rig.http, "tlsPort": rig.https}
    pebble |= {"certificate": f"{folder}/pebble.crt", "privateKey": f"{folder}/pebble.key"}
    (folder / "pebble.json").write_text(json.dumps({"pebble": pebble}))
    await rig.set("acme", rig.target)
    master = (rig.nginx / "nginx.pid").read_text()
    names = f"pebble-challtestsrv -dns01={dns} -management={unused} -http01= -https01= -tlsalpn01= -defaultIPv6="
    authority = f"pebble -config={folder}/pebble.json -dnsserver={dns}"
    client = f"lego -a -m a@acme.test -d acme.test -s https://{acme}/dir --path {folder}/lego --http --http.webroot {folder} run"
    async with (
        program(*names.split(), ports=ports[2:]),
        program(*authority.split(), ports=ports[:2], PEBBLE_VA_NOSLEEP="1", PEBBLE_WFE_NONCEREJECT="0"),
        program(*client.split(), LEGO_CA_CERTIFICATES=f"{folder}/ca.pem") as lego,
        rig.session.get(f"https://{roots}/roots/0", ssl=rig.trust) as root,
    ):
        trust = ssl.create_default_context(cadata=await root.text())
        assert await lego.wait() == 0

    async def served():
        options = {"headers": {"Host": "acme.test"}, "server_hostname": "acme.test", "ssl": trust}
        with contextlib.suppress(aiohttp.ClientConnectorSSLError):  # the files were not looked at yet
            return await (await rig.session.get(f"https://127.0.0.1:{rig.https}/", **options)).json()

    assert (await until(served))["X-Forwarded-Proto"] == "https"
    assert (rig.nginx / "nginx.pid").read_text() == master


# --- traffic


async def test_requests_are_counted_across_a_reload(rig):
    await rig.set("0", rig.target)  # a name that nginx takes for false
    await rig.get("0")
    await rig.set("0", rig.target, timeout_s=500)
    await rig.get("0")
    await until_metric(rig, f'majula_proxy_target_requests_total{{proxy="0",node="a",url="{rig.service.url}",status="2xx"}} 2')
    assert (await rig.line("0")).traffic.requests == {"2xx": 2}
    assert undeclared(line for line in (await rig.client.status()).roles if line.role == "proxy_manager") == []


# --- faults


@pytest.mark.parametrize(("who", "fault"), [("nginx", "SIGKILL"), ("proxy_manager", "SIGKILL"), ("proxy_manager", "SIGSTOP")])
async def test_nginx_is_started_anew_and_no_connection_is_refused(rig, who, fault, request):
    master = int((rig.nginx / "nginx.pid").read_text())
    old, lines, began = [master, *children(master)], len(rig.node.events), time.monotonic()
    os.kill(master if who == "nginx" else await rig.node.pid(who), signal.Signals[fault])
    await until(lambda: not any(map(is_alive, old)))
    assert (await rig.get("shop"))["path"] == "/"
    record_recovery(who, fault, time.monotonic() - began, request.node.nodeid)
    await rig.node.until_said("proxy.started", after=lines)


async def test_new_tunnel_actor_opens_the_sockets_again(rig):
    async def served():
        return (seen := await rig.get("far")) != 502 and seen

    await rig.set("far", ProxyTarget(rig.service.url, "b"))
    await rig.node.kill("tunnel")
    assert (await until(served))["path"] == "/"


async def test_change_on_a_full_disk_is_refused_and_reported(rig, tmp_path):
    extra = f"proxy: {{http: '127.0.0.1:{free_ports(1)[0]}'}}\n"
    extra += f"tunnel: {{expose: [{{address: 127.0.0.1, ports: [{rig.service.port}]}}]}}"
    with small_disk.mounted(tmp_path / "data", kib=512) as disk:
        async with Node(tmp_path, extra=extra) as node:
            client = await node.connect()
            await client.ask(SET, ProxySetRequest("shop", ("old.test",), (rig.target,)))
            small_disk.fill(disk / "filler")
            with pytest.raises(DiskFull):
                await client.ask(SET, ProxySetRequest("shop", ("new.test",), (rig.target,)))
            await node.until_said("proxy.failed")
            assert (await client.ask(LIST, ProxiesRequest())).proxies[0].entry.hosts == ("old.test",)
