"""Proxies at one node with a real nginx, before services behind it and behind a linked node."""

import shutil

import aiohttp
import pytest
import pytest_asyncio
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from majula.proxy import operations as proxies
from majula.proxy.operations import ProxySetRequest, ProxyTarget
from tests.cluster.mesh_rig import PATIENT, MeshRig
from tests.cluster.node_rig import free_ports

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx")]


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def rig(tmp_path_factory):
    async def echo(request):
        return web.json_response({"path": request.raw_path, "for": request.headers["X-Forwarded-For"]})

    (port,) = free_ports(1)
    async with RawTestServer(echo) as service:
        more = {
            "*": f"{PATIENT}\ntunnel: {{expose: [{{address: 127.0.0.1, ports: ['{service.port}']}}]}}",
            "a": f"proxy: {{http: '127.0.0.1:{port}'}}",
        }
        async with MeshRig(tmp_path_factory.mktemp("proxies"), more=more) as mesh:
            yield mesh, port, f"http://127.0.0.1:{service.port}"


@pytest.mark.parametrize("node", ["a", "b"])
async def test_service_is_served_by_host_and_path_as_soon_as_the_change_is_answered(rig, node):
    mesh, port, url = rig
    client = await mesh.client("a")
    await client.ask(proxies.SET, ProxySetRequest(node, ("shop.test",), (ProxyTarget(url, node),), path=f"/{node}", strip=True))
    headers = {"Host": "shop.test", "X-Forwarded-For": "192.0.2.1"}
    async with aiohttp.request("GET", f"http://127.0.0.1:{port}/{node}/cart?id=1", headers=headers) as answer:
        assert await answer.json() == {"path": "/cart?id=1", "for": "127.0.0.1"}
