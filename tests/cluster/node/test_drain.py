"""A node that stops finishes the work from outside first, and waits for nothing that is idle."""

import asyncio
import json
from contextlib import AsyncExitStack

import aiohttp
import nats
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from majula.api.http.sessions import SECRET_HEADER
from majula.testing import Mesh, Node
from tests.cluster.rigs.nats_rig import on_duty, section
from tests.nats_servers import NatsServers
from tests.waiting import POLL_S, TIMEOUT_S

ENDLESS = "drain_s: 3600\n"


@pytest.mark.parametrize("layout", ["separate", "compact", "single"])
async def test_bridge_refuses_new_calls_while_a_running_one_still_uses_the_node_and_nats(tmp_path, layout):
    has_begun, may_go_on = asyncio.Event(), asyncio.Event()

    async def order():
        has_begun.set()
        await may_go_on.wait()
        await client.publish("both.ordered", 1, ack=True)
        return await client.call("@nats.price")

    with NatsServers(tmp_path) as servers:
        extra = f"{ENDLESS}processes: {layout}\n{section(servers.urls, 'a', functions=['shop.*'])}"
        async with Node(extra=extra) as node, await nats.connect(servers.urls) as plain, asyncio.timeout(TIMEOUT_S):
            client = await node.connect()
            await client.register("shop.order", order)
            await client.register("shop.look", lambda: 1)
            await on_duty(client)
            exports, prices = await plain.subscribe("both.>"), await plain.subscribe("price")
            running = asyncio.create_task(plain.request("call.a.shop.order", timeout=TIMEOUT_S))
            await has_begun.wait()
            node.process.terminate()
            with pytest.raises(nats.errors.NoRespondersError):
                await look_until_refused(plain)
            may_go_on.set()
            await plain.publish((await prices.next_msg(TIMEOUT_S)).reply, b"7")
            assert (await running).data == b"7"
            assert (await exports.next_msg(TIMEOUT_S)).subject == "both.ordered"
            assert await node.ended() == 0
            drained = [event["role"] for event in node.said("child.drained")]
            assert drained[:2] == ["nats", f"gateway:{node.ports[0]}"]


async def look_until_refused(plain):
    while True:
        assert (await plain.request("call.a.shop.look", timeout=TIMEOUT_S)).data == b"1"


async def until_requests(node, count):
    while f'"http_in_flight": {count},' not in json.dumps(await node.status()):
        await asyncio.sleep(POLL_S)


@pytest.mark.compact
async def test_idle_connections_of_every_kind_do_not_prolong_the_stop():
    extra = ENDLESS + "raft: [{group: g, peers: [n1, n2]}]"
    async with Mesh(extra=extra) as mesh, AsyncExitStack() as stack, asyncio.timeout(TIMEOUT_S):
        node = mesh.nodes["n1"]
        http = await stack.enter_async_context(aiohttp.ClientSession(node.url()))
        holder, near, far = await mesh.connect("n2"), await node.connect(), await mesh.connect("n2")
        await holder.raft("g").put("key", 1)
        waiting = []

        async def lock(client, is_held):
            async with client.raft("g").lock("door"):
                is_held.set()
                await asyncio.Event().wait()

        is_held = asyncio.Event()
        for client in (holder, near, far):
            waiting.append(asyncio.create_task(lock(client, is_held)))
            await is_held.wait()
            waiting.append(asyncio.ensure_future(anext(client.raft("g").watch("quiet"))))
            await client.subscribe("quiet")
        for sent in (b"", b"GET /majula/hea"):
            _, writer = await asyncio.open_connection("127.0.0.1", node.ports[0])
            writer.write(sent)
            stack.callback(writer.close)
        await stack.enter_async_context(http.ws_connect("/majula/ws/idle"))
        await stack.enter_async_context(http.get("/majula/v1/topics/quiet/messages", raise_for_status=True))
        session = await (await http.post("/majula/v1/sessions", json={})).json()
        events = f"/majula/v1/sessions/{session['session']}/events"
        await stack.enter_async_context(http.get(events, headers={SECRET_HEADER: session["secret"]}, raise_for_status=True))
        polls = asyncio.gather(
            http.get("/majula/v1/raft/g/changes?after=0&prefix=quiet&wait_s=60"),
            http.post("/majula/v1/debug/roles/topic_manager/tap", json={"for_s": 60, "limit": 1024}),
            http.get("/majula/v1/transfers?wait_s=60"),
        )
        await until_requests(node, 5)
        await (await http.get("/majula/health")).read()  # its connection is kept alive
        node.process.terminate()
        assert [(await poll.json())["code"] for poll in await polls] == ["draining"] * 3
        assert await node.ended() == 0
        for task in waiting:
            task.cancel()
        await asyncio.gather(*waiting, return_exceptions=True)


@pytest.mark.compact
async def test_running_request_of_a_mapped_path_is_answered_and_its_endless_ones_are_not_waited_for():
    has_begun, may_answer = asyncio.Event(), asyncio.Event()
    body = bytes(8 << 20)

    async def serve(request):
        if request.path == "/shop/order":
            has_begun.set()
            await may_answer.wait()
            return web.Response(body=body)
        if request.method == "POST":
            events = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
            await events.prepare(request)
            await may_answer.wait()
            await events.write(b"data: done\n\n")
            return events
        events = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
        await (web.WebSocketResponse() if "Upgrade" in request.headers else events).prepare(request)
        return await asyncio.Future()

    async with RawTestServer(serve) as server, Mesh(extra=ENDLESS) as mesh, asyncio.timeout(TIMEOUT_S):
        node = mesh.nodes["n1"]
        await (await mesh.connect("n2")).expose(str(server.port))
        async with aiohttp.ClientSession(node.url(), raise_for_status=True) as http:
            await http.get("/majula/map/start", params={"remote_node": "n2", "url": str(server.make_url("/shop"))})
            async with http.ws_connect("/shop/socket"), http.get("/shop/events"):
                own_stream = await http.get("/majula/v1/topics/quiet/messages")
                order, chat = asyncio.ensure_future(http.get("/shop/order")), await http.post("/shop/chat")
                await has_begun.wait()
                node.process.terminate()
                await own_stream.read()  # it ends when the gateway drains
                may_answer.set()
                assert await (await order).read() == body
                assert await chat.read() == b"data: done\n\n"
                assert await node.ended() == 0
