"""Event streams and HTTP sessions at node b, between a node of this version (a) and one of 0.4.0 (c)."""

import asyncio

import aiohttp
import pytest
import pytest_asyncio

from majula.topics import operations as topics
from tests.cluster.rigs.mesh_rig import LINE, PATIENT, MeshRig
from tests.releases import release_tree
from tests.unit.http.clients import HttpClient, following, package
from tests.waiting import until

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.compact, pytest.mark.parametrize("node", ["a", "c"])]

HEADERS = {"trace": "7"}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh(tmp_path_factory):
    places = {"c": (("env", "-C", "/", f"PYTHONPATH={release_tree('0.4.0')}"), "127.0.0.1")}
    async with MeshRig(tmp_path_factory.mktemp("mesh"), LINE, more={"*": PATIENT}, places=places) as rig:
        yield rig


@pytest_asyncio.fixture(loop_scope="module")
async def web(mesh):
    async with aiohttp.ClientSession(mesh.nodes["b"].url()) as session:
        yield session


async def test_live_retained_and_private_messages_keep_their_headers(mesh, web, node):
    sender = await mesh.client(node)
    async with web.get(f"/majula/v1/topics/{node}/messages?sync=true") as stream:
        await sender.publish(node, 1, headers=HEADERS, retain=True, ack=True)
        assert (await package(stream))["headers"] == HEADERS
    async with web.get(f"/majula/v1/topics/{node}/messages?retained=true") as stream:
        assert await package(stream) == {"method": "PUBLISH", "topic": node, "retained": True, "headers": HEADERS, "args": 1}
    session = await HttpClient.open(web, client=f"of-{node}")
    async with session.events() as events, web.get(f"/majula/v1/clients/of-{node}/messages") as stream:
        await sender.send(f"of-{node}", 1, node="b", headers=HEADERS)
        assert (await package(stream))["headers"] == (await package(events))["headers"] == HEADERS


@pytest.mark.parametrize("protocols", [[], ["majula.v1.json"]], ids=["go", "v1"])
async def test_plain_websocket_removes_a_retained_value_at_all_nodes(mesh, web, node, protocols):
    topic = f"lamp.{node}"
    reader = await mesh.client(node)

    async def is_retained():
        answer = await reader.ask(topics.LIST, topics.TopicsRequest())
        return any(line.topic == topic and line.retained_bytes for line in answer.topics)

    async with web.ws_connect(f"/majula/ws/lamp-{node}-{len(protocols)}", protocols=protocols) as socket:
        await socket.send_json({"method": "PUBLISH", "topic": topic, "retain": True, "args": {"on": True}})
        await until(is_retained)
        await socket.send_json({"method": "PUBLISH", "topic": topic, "retain": True, "args": {"base64": ""}})
        await until(is_retained, lambda found: not found)


async def test_session_without_a_reader_is_passed_by_and_can_be_resumed(mesh, web, node):
    function = f"price-{node}"
    caller, healthy = await mesh.client(node), await mesh.client("b")
    await healthy.register(function, lambda: "healthy", sync=True)
    session = await HttpClient.open(web, client=function)
    async with session.events() as stream:
        await session.send({"method": "REGISTER_RPC", "fun": function, "id": 1, "sync": True})
        last, _ = await following(stream)
    await session.send({"method": "HEARTBEAT"})  # The gateway sees the end of the stream before it answers this.
    await until(lambda: caller.services(function=function), lambda services: len(services) == 2)
    assert [await caller.call(function) for _ in range(20)] == 20 * ["healthy"]

    async def answer():
        async with session.events(last=last) as resumed:
            while True:
                call = await package(resumed)
                await session.send({"method": "RETURN_RESULT", "invokeid": call["invokeid"], "result": "session"})

    async with asyncio.TaskGroup() as tasks:
        named = tasks.create_task(caller.call(function, provider=function))
        assert await caller.call(function) == "healthy"
        answering = tasks.create_task(answer())
        assert await named == "session"
        await until(lambda: caller.call(function), lambda result: result == "session")
        answering.cancel()
