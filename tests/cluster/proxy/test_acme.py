"""Automatic HTTPS, with a real nginx and pebble."""

import asyncio
import os
import signal
import stat
from pathlib import Path
from types import SimpleNamespace

import aiohttp
import pytest
import pytest_asyncio
from cryptography import x509

from majula.testing import Node, free_ports
from tests.cluster.rigs.acme_rig import Pebble, age, needs_pebble
from tests.cluster.rigs.proxy_rig import Service
from tests.waiting import until

pytestmark = [needs_pebble, pytest.mark.asyncio(loop_scope="module")]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def rig(tmp_path_factory):
    folder, (http, https) = tmp_path_factory.mktemp("acme"), free_ports(2)
    async with Pebble().running(folder, http) as pebble, Service() as service:
        proxy = {"http": f"127.0.0.1:{http}", "https": f"127.0.0.1:{https}", "acme": pebble.settings}
        extra = f"proxy: {proxy}\ntunnel: {{expose: [{{address: 127.0.0.1, ports: [{service.port}]}}]}}\n"
        async with Node(extra=extra) as node, aiohttp.ClientSession() as session:
            client = await node.connect()
            yield SimpleNamespace(
                pebble=pebble, service=service, node=node, client=client, session=session, http=http, https=https
            )


async def line_when(rig, host, holds):
    async def look():
        return next((one for one in (await rig.client.certificates()).certificates if host in one.hosts and holds(one)), None)

    return await until(look)


async def get(rig, host):
    options = {"headers": {"Host": host}, "server_hostname": host, "ssl": rig.pebble.trust}
    async with rig.session.get(f"https://127.0.0.1:{rig.https}/", **options) as answer:
        return answer.status


async def served(rig, host):
    await rig.client.set_proxy(host, host, rig.service.url)
    line = await line_when(rig, host, lambda one: one.state != "pending")
    assert (line.state, line.error) == ("valid", "")
    return line


async def problem(rig):
    return next(one for one in (await rig.client.status()).roles if one.role == "proxy_manager").statistics["problem"]


async def test_host_gets_a_certificate_whose_files_are_private(rig):
    folder = Path((await served(rig, "shop.test")).file).parent
    assert await get(rig, "shop.test") == 200
    assert (f"https://shop.test:{rig.https}/",) in [one.urls for one in (await rig.client.proxies()).proxies]
    assert {stat.S_IMODE(one.stat().st_mode) & 0o077 for one in (folder.parent, folder, *folder.iterdir())} == {0}


async def test_renewal_under_load_needs_no_reload_and_loses_no_request(rig):
    async def visit(headers):
        options = {"headers": {"Host": "busy.test", **headers}, "server_hostname": "busy.test", "ssl": False}
        while not is_done.is_set():
            async with rig.session.post(f"https://127.0.0.1:{rig.https}/", data=b"x", **options) as answer:
                assert (await answer.json())["size"] == 1

    file, is_done = Path((await served(rig, "busy.test")).file), asyncio.Event()
    configuration, events = (rig.node.run_dir / "nginx/nginx.conf").read_text(), len(rig.node.events)
    async with asyncio.TaskGroup() as visitors:
        for headers in ({}, {"Connection": "close"}):
            visitors.create_task(visit(headers))
        age(file, "busy.test")
        await rig.client.set_proxy("busy.test", "busy.test", rig.service.url)  # each change looks at the files
        await until(lambda: x509.load_pem_x509_certificate(file.read_bytes()).serial_number != 1)
        await rig.client.set_proxy("busy.test", "busy.test", rig.service.url)
        is_done.set()
    assert await get(rig, "busy.test") == 200
    assert (rig.node.run_dir / "nginx/nginx.conf").read_text() == configuration
    assert "proxy.certificate_refused" not in str(rig.node.events[events:])


async def test_failure_is_listed_outlasts_a_restart_and_ends_when_the_proxy_is_set_again(rig):
    await rig.pebble.resolve("late.test", fails=True)
    await rig.client.set_proxy("late.test", ["late.test", "*.late.test"], rig.service.url)
    line = await line_when(rig, "late.test", lambda one: one.state == "failed")
    assert "port 80 of late.test must lead" in line.error
    assert "wildcard" in (await line_when(rig, "*.late.test", lambda one: one.state == "unobtainable")).error

    async def is_in_status():
        return "certificate of late.test: the authority" in await problem(rig)

    await until(is_in_status)
    assert f"the next order is at {line.next_order}: a pause after a failed order" in await problem(rig)
    await rig.node.until_said("proxy.order_failed")
    events = len(rig.node.events)
    os.kill(await rig.node.pid("proxy_manager"), signal.SIGKILL)
    await rig.node.until_said("proxy.started", after=events)
    again = await line_when(rig, "late.test", bool)
    assert (again.state, again.next_order >= line.next_order) == ("failed", True)
    await rig.pebble.resolve("late.test", fails=False)
    await served(rig, "late.test")


@pytest.mark.long
async def test_certificates_of_ninety_seconds_are_renewed_five_times_and_none_expires(tmp_path):
    http, https = free_ports(2)
    async with Pebble().running(tmp_path, http, lifetime_s=90) as pebble, Service() as service:
        proxy = {"http": f"127.0.0.1:{http}", "https": f"127.0.0.1:{https}", "acme": pebble.settings}
        extra = f"proxy: {proxy}\ntunnel: {{expose: [{{address: 127.0.0.1, ports: [{service.port}]}}]}}\n"
        connector = aiohttp.TCPConnector(force_close=True)  # each visit verifies the certificate
        async with Node(extra=extra) as node, aiohttp.ClientSession(connector=connector) as session:
            rig = SimpleNamespace(pebble=pebble, service=service, client=await node.connect(), session=session, https=https)
            await served(rig, "short.test")
            while len(node.said("proxy.certificate_obtained")) < 6:
                assert await get(rig, "short.test") == 200
                await asyncio.sleep(0.5)


async def test_nobody_is_asked_for_a_password_by_http_while_the_certificate_is_missing(rig):
    async def visit(host, path):
        async with rig.session.get(f"http://127.0.0.1:{rig.http}{path}", headers={"Host": host}, allow_redirects=False) as answer:
            return answer.status

    await rig.pebble.resolve("secret.test", fails=True)
    await rig.client.set_proxy("open", "secret.test", rig.service.url)
    await line_when(rig, "secret.test", lambda one: one.state == "failed")
    secret = {"path": "/admin", "password": "open sesame"}
    line = await rig.client.set_proxy("secret", ["secret.test", "*.secret.test"], rig.service.url, **secret)
    assert line.urls == (f"http://*.secret.test:{rig.http}/admin",)  # nothing is ordered for a wildcard
    assert [await visit("secret.test", path) for path in ("/", "/admin", "/admin/x")] == [200, 503, 503]
    assert await visit("a.secret.test", "/admin") == 401

    await line_when(rig, "secret.test", lambda one: one.state == "failed")
    await rig.pebble.resolve("secret.test", fails=False)
    await rig.client.set_proxy("secret", "secret.test", rig.service.url, **secret)
    await line_when(rig, "secret.test", lambda one: one.state == "valid")
    assert await visit("secret.test", "/admin") == 308
