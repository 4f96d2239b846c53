"""Somebody who knows only the answers of the nodes makes a tunnel, a proxy and a transfer by HTTP."""

from __future__ import annotations

import json
import re
import shutil
import socket
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import pytest_asyncio
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from majula.testing import Mesh, free_ports
from tests.cluster.rigs.mesh_rig import PATIENT
from tests.conformance.seed_client import SeedClient

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="module")]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh() -> AsyncIterator[Mesh]:
    async with Mesh(extra=PATIENT) as found:
        yield found


@pytest_asyncio.fixture(loop_scope="module")
async def service() -> AsyncIterator[str]:
    """The port of a web service that no node exposes."""

    async def greet(request: web.BaseRequest) -> web.Response:
        return web.Response(text="hello")

    async with RawTestServer(greet, port=free_ports(1)[0]) as server:
        yield str(server.port)


async def ask(mesh: Mesh, request: str, body: object = None, *, node: str = "n1", status: int = 200) -> Any:
    method, path = request.split()
    async with aiohttp.request(method, f"http://127.0.0.1:{mesh.nodes[node].ports[0]}{path}", json=body) as response:
        assert response.status == status, await response.text()
        return await response.json()


async def follow(mesh: Mesh, refusal: Any, own_values: dict[str, str]) -> Any:
    """Send the steps of a refusal with the user's own values, and return the last answer."""
    values = {"OTHER_NODE": "n2", **own_values}
    steps = json.loads(re.sub("|".join(values), lambda found: values[found[0]], json.dumps(refusal["detail"]["example"])))
    answers = [await ask(mesh, step["request"], step["body"], node=step["at_gateway_of"]) for step in steps]
    return answers[-1]


async def page(address: str) -> str:
    async with aiohttp.request("GET", f"http://{address}/", headers={"Host": "localhost"}) as response:
        return await response.text()


async def test_second_try_makes_a_tunnel(mesh: Mesh, service: str) -> None:
    (port,) = free_ports(1)
    answer = await follow(mesh, await ask(mesh, "GET /majula/tunnel", status=404), {"8000": service, "9000": str(port)})
    assert answer["warnings"] == []
    assert await page(f"127.0.0.1:{port}") == "hello"


@pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx")
async def test_second_try_makes_a_proxy(mesh: Mesh, service: str) -> None:
    (port,) = free_ports(1)
    await follow(mesh, await ask(mesh, "POST /majula/v1/proxies", {}, status=405), {"8000": service, "8080": str(port)})
    assert await page(f"127.0.0.1:{port}") == "hello"


async def test_second_try_makes_a_transfer(mesh: Mesh, tmp_path: Path) -> None:
    (tmp_path / "in").mkdir()
    (tmp_path / "out").mkdir()
    (tmp_path / "out/report.pdf").write_text("hello")
    answer = await follow(mesh, await ask(mesh, "POST /majula/v1/transfers", {}, status=400), {"/srv": str(tmp_path)})
    await (await mesh.connect("n1")).watch_transfer(answer["id"])
    assert (tmp_path / "in/report.pdf").read_text() == "hello"


async def test_frp_keeps_its_tunnel_and_says_how_to_expose_the_service(mesh: Mesh, service: str) -> None:
    request = f"GET /majula/frp?local_addr={free_ports(1)[0]}&remote_node=n2&remote_addr={service}"
    answer = await ask(mesh, request)
    assert answer["status"] == "ok" and "reaches" not in answer["message"]
    command, by_http, *_ = re.findall("`(.*?)`", answer["message"])
    assert command == f"majula expose 127.0.0.1:{service} --to n1"
    await ask(mesh, by_http, node="n2")
    assert await page(answer["local_addr"]) == "hello"
    assert "reaches" in (await ask(mesh, request))["message"]


@pytest.mark.parametrize("node", ["n1", "n2"])
async def test_frp_does_not_use_up_a_service_that_takes_one_connection(mesh: Mesh, node: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as debugger:
        debugger.setblocking(False)
        port = debugger.getsockname()[1]
        await ask(mesh, f"POST /majula/v1/tunnels/expose?target={port}&to=n1", node=node)
        answer = await ask(mesh, f"GET /majula/frp?local_addr=127.0.0.1:0&remote_node={node}&remote_addr={port}")
        assert "reaches" in answer["message"]
        with pytest.raises(BlockingIOError):
            debugger.accept()


async def test_unknown_node_is_named(mesh: Mesh, service: str) -> None:
    opened = await ask(mesh, f"GET /majula/frp?local_addr=127.0.0.1:0&remote_node=far&remote_addr={service}")
    mapped = await ask(mesh, f"GET /majula/map/start?remote_node=far&url=http://127.0.0.1:{service}/shop")
    assert "majula why far" in opened["message"] and "majula why far" in mapped["warning"]


async def test_rest_api_warns_of_a_service_that_is_not_exposed_unless_it_may_not_check(mesh: Mesh, service: str) -> None:
    added = await ask(mesh, "POST /majula/v1/tunnels", {"listen": str(free_ports(1)[0]), "target": f"n2:{service}/udp"})
    assert "majula expose" in added["warnings"][-1]
    body = {"to": "n2", "target": service}
    assert "majula expose" in (await ask(mesh, "POST /majula/v1/tunnels/open", body))["warning"]
    assert not (await ask(mesh, "POST /majula/v1/tunnels/open", {**body, "check": False}))["warning"]


async def test_packages_warn_of_a_service_that_is_not_exposed(mesh: Mesh, service: str) -> None:
    program = await SeedClient.connect(mesh.nodes["n1"].ports[0], "forwarder")
    args = {"code": "web", "local_addr": str(free_ports(1)[0]), "remote_node": "n2", "remote_addr": service}
    for method in ("REGISTER_FRP", "START_FRP_LISTENER_WITH_REGISTRATION"):
        program.send(method, args=args, id=1)
        assert "majula expose" in (await program.expect("ACK"))["result"]["warning"]
    await program.close()


async def test_upload_says_that_the_other_node_refuses_it(mesh: Mesh, tmp_path: Path) -> None:
    (tmp_path / "note").touch()
    await ask(mesh, "POST /majula/v1/config/share", {"path": str(tmp_path)})
    args = {"remote_node": "n2", "local_path": str(tmp_path / "note"), "remote_path": str(tmp_path / "copy")}
    answer = await ask(mesh, "POST /majula/upload", args)
    assert answer["status"] == "upload dispatched" and "majula share" in answer["warning"]
    program = await SeedClient.connect(mesh.nodes["n1"].ports[0], "uploader")
    program.send("UPLOAD_FILE", args=args, id=1)
    assert "majula share" in (await program.expect("ERROR"))["error"]
    await program.close()
