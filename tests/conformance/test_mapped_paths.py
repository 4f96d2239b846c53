"""A program of the Go API maps paths of its gateway to a service behind another node."""

import asyncio
import json

import aiohttp
import pytest
import pytest_asyncio
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from majula.testing import Mesh
from tests.cluster.rigs.mesh_rig import PATIENT
from tests.conformance.seed_client import SeedClient

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="module")]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh():
    async with Mesh(extra=PATIENT) as found:
        yield found


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def service(mesh):
    async def echo(request):
        if "Expect" in request.headers:
            request.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        if "Upgrade" not in request.headers:
            return web.Response(body=await request.content.read() or request.raw_path.encode())
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        async for message in socket:
            await socket.send_str(message.data)
        return socket

    async with RawTestServer(echo) as server:
        await (await mesh.connect("n2")).expose(str(server.port))
        yield f"127.0.0.1:{server.port}"


@pytest_asyncio.fixture(loop_scope="module")
async def http(mesh):
    async with aiohttp.ClientSession(mesh.nodes["n1"].url()) as session:
        yield session


async def get(http, path, **parameters):
    async with http.get(path, params=parameters) as response:
        return response.status, await (response.json() if response.content_type == "application/json" else response.text())


@pytest.mark.parametrize(("start", "stop"), [("start", "stop"), ("add", "remove")])
async def test_path_is_served_for_its_arguments_until_it_is_stopped(mesh, http, service, start, stop):
    given, local = {"remote_node": "n2", "url": f"http://{service}/shop"}, f"127.0.0.1:{mesh.nodes['n1'].ports[0]}"
    assert await get(http, f"/majula/map/{start}", **given, v="2") == (200, {"ok": True, "local": local})
    assert await get(http, "/shop/cart", v="2") == (200, "/shop/cart?v=2")
    assert (await get(http, "/shop/cart"))[0] == (await get(http, "/shopping", v="2"))[0] == 404
    line = {"schema": "http", "host_addr": service, "local_addr": local, "mapped_addr": "/shop", "args": {"v": "2"}}
    assert line in (await get(http, "/majula/map/list"))[1]
    assert (await get(http, f"/majula/map/{stop}", **given))[0] == 400
    assert await get(http, f"/majula/map/{stop}", **given, v="2") == (200, {"ok": True})
    assert (await get(http, "/shop/cart", v="2"))[0] == 404


@pytest.mark.parametrize("extra", ["null", "", json.dumps({"v": "2"})])
async def test_packages_map_and_unmap_a_path(mesh, http, service, extra):
    program = await SeedClient.connect(mesh.nodes["n1"].ports[0], "program")
    args = {"mapped_path": "/app", "remote_node": "n2", "remote_url": f"http://{service}", "extra_args": extra}
    for method, status in (("REGISTER_NGINX_FRP_AND_RUN", 200), ("UNREGISTER_NGINX_FRP", 404)):
        program.send(method, args=args, id=1)
        await program.expect("ACK")
        assert (await get(http, "/app", v="2"))[0] == status
    await program.close()


async def test_websockets_and_bodies_beyond_the_limit_pass(http, service):
    await get(http, "/majula/map/start", remote_node="n2", url=f"http://{service}/echo")
    async with http.ws_connect("/echo") as socket:
        await socket.send_str("hello")
        assert await socket.receive_str() == "hello"
    body = bytes(range(256)) * 20_000

    async def pieces():
        yield body

    for headers in ({}, {"Content-Length": str(len(body))}):
        async with http.post("/echo", data=pieces(), headers=headers, expect100=True) as response:
            assert await response.read() == body


async def test_status_calls_mapped_paths_insecure(mesh, http, service):
    await get(http, "/majula/map/start", remote_node="n2", url=f"http://{service}/echo")
    client = await mesh.connect("n1")
    while not (lines := [line for line in (await client.status()).insecure if "mapped" in line]):
        await asyncio.sleep(0.05)
    assert "majula proxies set" in lines[0]


@pytest.mark.parametrize(
    ("action", "url", "said"),
    [
        ("begin", "", "list, start or stop"),
        ("start", "http://{}/majula/v1", "itself"),
        ("start", "ftp://{}/a", "url: expected"),
        ("start", "http://127.0.0.1:1/a", "majula expose 127.0.0.1:1"),
    ],
)
async def test_mistake_is_400_with_a_bare_string(http, service, action, url, said):
    status, text = await get(http, f"/majula/map/{action}", remote_node="n2", url=url.format(service))
    assert status == 400 and said in text
