"""Clients of a real node on each transport: the Python client, a raw WebSocket, and plain HTTP requests."""

from __future__ import annotations

from typing import Any

import aiohttp
import pytest

import majula
from majula.testing import Node
from tests.cluster.rigs.node_clients import GUARD_S
from tests.cluster.rigs.node_rig import NodeRig
from tests.local_gateway import RawWebSocket
from tests.waiting import TIMEOUT_S

WAYS = ("native", "websocket", "json", "http")
each_way = pytest.mark.parametrize("way", WAYS)


def attached(node: Node, way: str, gateway: int) -> majula.Client:
    """A client of that gateway, `near-json` or `far-json`."""
    client_id = f"{('near', 'far')[gateway]}-{way}"
    encoding = "json" if way == "json" else "msgpack"
    return majula.connect(address_of(node, way, gateway), client_id=client_id, encoding=encoding, timeout_s=GUARD_S)


def address_of(node: Node, way: str, gateway: int) -> str:
    url = node.url(gateway)
    return {"native": node.address(gateway), "http": url}.get(way, url.replace("http", "ws"))


async def register_by_token(port, token, **args):
    socket = await RawWebSocket.open(port, protocols=f"majula.v1.json, majula.bearer.{token}")
    socket.send_json({"method": "REGISTER_CLIENT", "args": args, "id": 1})
    return socket, await socket.receive_json()


class Api:
    """The API of one gateway, asked under a host name."""

    def __init__(self, node: NodeRig, gateway: int = 0) -> None:
        self.port = node.ports[gateway]

    async def ask(self, method: str, path: str, body: Any = None, *, host: str = "") -> tuple[int, Any]:
        headers = {"Host": host} if host else {}
        url = f"http://127.0.0.1:{self.port}/majula{path}"
        async with (
            aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(TIMEOUT_S)) as web,
            web.request(method, url, json=body, headers=headers) as response,
        ):
            return response.status, await response.json()

    async def config(self) -> dict[str, Any]:
        status, body = await self.ask("GET", "/v1/config")
        assert status == 200
        assert isinstance(body, dict)
        return body

    async def set_hosts(self, *hosts: str) -> int:
        """The names under which this gateway is served besides its own; the new revision."""
        status, made = await self.ask("PATCH", "/v1/config", {"change": {"majula_servers": {str(self.port): {"hosts": hosts}}}})
        assert status == 200, made
        return int(made["revision"])

    async def serves(self, host: str) -> bool:
        return (await self.ask("GET", "/info", host=host))[0] == 200
