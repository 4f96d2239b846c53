"""The HTTPS port of a public node that is known by its IP address: members reach the signaling server there, beside the sites."""

import secrets
import socket
import time

import aiohttp
import pytest
import pytest_asyncio
import trustme

from majula.identity.files import init_authority
from majula.identity.operations import JOIN
from majula.proxy import operations
from majula.proxy.installation import find_nginx
from majula.proxy.operations import ProxySetRequest, ProxyTarget
from majula.signaling.approaches import OWN_PATH, PREFIX
from tests.cluster.rigs.node_rig import NodeRig, free_ports
from tests.cluster.rigs.proxy_rig import Service

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.skipif(not find_nginx(), reason="needs nginx")]

HOST = "127.0.29.1"  # of these tests alone, so that the next port is free too


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def public(tmp_path_factory):
    folder, (port, https) = tmp_path_factory.mktemp("public"), free_ports(2)
    extra = f"""
processes: compact
mesh: {{auth: authority}}
public: {{address: '{HOST}:{port}'}}
tunnel: {{expose: [{{address: 127.0.0.1, ports: [1024-65535]}}]}}
proxy: {{https: '{HOST}:{https}', certificates: [{{cert_file: {folder}/site.pem, key_file: {folder}/site.pem}}]}}"""
    node = NodeRig(folder, module="majula.runner", node_id="vps", extra=extra)
    node.data_dir.mkdir(mode=0o700, exist_ok=True)
    init_authority(node.data_dir, "vps", secrets.token_bytes, time.time())
    async with node:
        await node.until(lambda: node.said("proxy.started"))
        yield node, f"https://{HOST}:{https}", f"http://{HOST}:{port}"


def visitor(address):
    return aiohttp.ClientSession(connector=aiohttp.TCPConnector(local_addr=(address, 0), ssl=False, family=socket.AF_INET))


async def test_node_without_a_certificate_passes_the_route_and_nothing_else(public):
    _, https, plain = public
    async with visitor("127.0.29.2") as web:
        await (await web.ws_connect(f"{https}{PREFIX}/ws")).close()
        for url in (f"{https}{PREFIX}{OWN_PATH}", f"{plain}{OWN_PATH}"):
            assert (await web.get(url, headers={"X-Real-IP": ""})).status == 404
        with pytest.raises(aiohttp.ClientConnectionError):
            await web.get(f"{https}/api/health")


async def test_limits_count_the_address_of_the_visitor_whatever_it_claims(public):
    _, https, plain = public
    path, claims = f"{PREFIX}/majula/v1{JOIN.path}", {"X-Real-IP": "127.0.29.4", "X-Forwarded-For": "127.0.29.4"}
    async with visitor("127.0.29.3") as eager, visitor("127.0.29.4") as other:
        for base in (https, plain):
            while (answer := await eager.post(base + path, headers=claims)).status == 400:
                await answer.read()
            assert "127.0.29.3 makes too many requests" in await answer.text()
        assert (await other.post(https + path)).status == 400


@pytest.mark.parametrize("path", ["/", f"{PREFIX}/api/health"])
async def test_site_at_the_host_of_the_node_does_not_take_the_route(public, path):
    node, https, _ = public
    trustme.CA().issue_cert(HOST).private_key_and_cert_chain_pem.write_to_path(node.folder / "site.pem")
    async with Service() as service, visitor("127.0.29.5") as web:
        await (await node.connect()).ask(operations.SET, ProxySetRequest("site", (HOST,), (ProxyTarget(service.url),), path=path))
        assert (await (await web.get(f"{https}{PREFIX}/api/health")).json())["status"] == "ok"
        assert (await web.get(f"{https}/photos")).status == (200 if path == "/" else 404)
