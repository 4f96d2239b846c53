"""Changes that nginx takes or does not take: removals, certificates, authorities."""

import asyncio
import contextlib
import shutil
import ssl

import aiohttp
import psutil
import pytest
import pytest_asyncio
import trustme

from majula.actors.proxy.nginx import Nginx
from majula.config.operations import CHANGE, ConfigChangeRequest
from majula.errors import NotFound, Unavailable
from majula.proxy.operations import CERTIFICATES, ProxyTarget
from majula.testing import Node, free_ports
from tests.cluster.rigs.proxy_rig import ProxyRig, Service
from tests.waiting import until

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx")]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def rig(tmp_path_factory):
    async with ProxyRig().running(tmp_path_factory.mktemp("changes")) as made, Service() as made.service:
        yield made


async def test_removal_that_nginx_cannot_take_is_an_error_until_it_has(rig):
    await rig.set("gone", ProxyTarget(rig.service.url))
    (obstacle := rig.nginx / "tried.conf").unlink()
    obstacle.mkdir()  # no configuration can be written now
    for _ in range(2):
        with pytest.raises(Unavailable, match="nginx still serves it"):
            await rig.client.remove_proxy("gone")
    assert (await rig.get("gone"))["path"] == "/"
    obstacle.rmdir()
    with contextlib.suppress(NotFound):  # the node may have tried again by itself
        await rig.client.remove_proxy("gone")
    with pytest.raises(aiohttp.ClientConnectionError):
        await rig.get("gone")


async def test_ip_address_gets_its_certificate_and_unknown_names_get_none(rig):
    rig.issue("one", "127.0.0.1")
    rig.issue("two", "127.0.0.2")
    await rig.client.set_proxy("ip", ["127.0.0.1", "127.0.0.2"], rig.service.url)
    async with rig.session.get(f"https://127.0.0.1:{rig.https}/", ssl=rig.trust) as answer:
        assert answer.status == 200
    with pytest.raises(ssl.SSLError, match="UNRECOGNIZED_NAME"):
        await rig.handshake("unknown")
    first, second, _ = (await rig.ask(CERTIFICATES)).certificates
    assert (first.hosts, first.state, first.error) == (("127.0.0.1",), "valid", "")
    assert "put all IP addresses into one" in second.error


async def test_changed_file_of_authorities_decides_which_targets_are_trusted(rig):
    async def is_served():
        return await rig.get("inner") != 502

    own, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    own.create_child_ca().issue_cert("inner.test").configure_cert(context)
    others = b"".join(trustme.CA().cert_pem.bytes() for _ in range(3))
    async with Service(context) as service:
        (rig.folder / "ca.pem").write_bytes(others + own.cert_pem.bytes())
        await rig.set("inner", ProxyTarget(service.url), tls_name="inner.test")
        await until(is_served)
        (rig.folder / "ca.pem").write_bytes(others)
        await rig.set("inner", ProxyTarget(service.url), tls_name="inner.test")
        assert not await is_served()


async def test_compact_node_gives_up_the_port_that_the_proxy_has_left():
    first, second = free_ports(2)
    async with Node(extra=f"processes: compact\nproxy: {{http: '127.0.0.1:{first}'}}") as node:
        client = await node.connect()
        await node.until_said("proxy.started")
        events = len(node.events)
        await client.ask(CHANGE, ConfigChangeRequest({"proxy": {"http": f"127.0.0.1:{second}"}}))
        await node.until_said("proxy.started", after=events)
        host = psutil.Process(await node.pid("proxy_manager"))
        listening = {one.laddr.port for one in host.net_connections("tcp") if one.status == psutil.CONN_LISTEN}
        assert listening & {first, second} == {second}


async def test_old_nginx_is_refused_in_a_sentence(tmp_path, monkeypatch):
    (program := tmp_path / "old").write_text("#!/bin/sh\necho 'nginx version: nginx/1.18.0 (Ubuntu)' >&2\n")
    program.chmod(0o700)
    monkeypatch.setattr(shutil, "which", lambda *_, **__: str(program))
    with pytest.raises(Unavailable, match=r"is nginx 1\.18\.0, and proxies need 1\.19\.5 or newer"):
        await Nginx(tmp_path, [], asyncio.Event()).test("events {}")
