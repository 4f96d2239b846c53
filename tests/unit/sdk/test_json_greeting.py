"""The greeting on a JSON WebSocket of 0.1.0, which makes an id for a client and acknowledges only that one."""

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from majula import connect
from majula.api.sdk.websocket import PROTOCOLS
from majula.errors import Conflict


async def serve(request):
    socket = web.WebSocketResponse(protocols=[PROTOCOLS["json"]])
    await socket.prepare(request)
    async for message in socket:
        package = message.json()
        answer = {"method": "ACK", "result": {"client_id": "client-1", "secret": "s", "node_id": "old"}}
        if package["method"] == "REGISTER_CLIENT" and package["args"]["client_id"] != "client-1":
            answer = {"method": "ERROR", "code": "conflict", "error": "one id", "detail": {"client_id": "client-1"}}
        if "id" in package:
            await socket.send_json(answer | {"id": package["id"]})
    return socket


@pytest.fixture
async def address():
    async with RawTestServer(serve) as server:
        yield f"ws://127.0.0.1:{server.port}"


async def test_client_without_an_id_takes_the_one_of_the_gateway(address):
    async with connect(address, encoding="json") as client:
        assert (client.client_id, client.node_id) == ("client-1", "old")


async def test_client_with_an_id_takes_no_other(address):
    with pytest.raises(Conflict):
        await connect(address, encoding="json", client_id="mine")
