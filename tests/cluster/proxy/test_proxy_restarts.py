"""What visitors notice while the node of a service, or that of the proxy, stops and starts."""

import asyncio
import contextlib
import shutil
import ssl
from collections import Counter
from itertools import count

import pytest
import pytest_asyncio

from majula.proxy.operations import MAP, REMOVE, MappedPath, ProxyRemoveRequest, ProxyTarget
from tests.cluster.rigs.node_rig import free_ports
from tests.cluster.rigs.proxy_rig import ProxyRig, RawService, Service, read_status, visitor
from tests.waiting import until

pytestmark = [
    pytest.mark.compact,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx"),
]

ENDLESS_DRAIN = {"drain_s": 3_600}


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def rig(tmp_path_factory):
    async with ProxyRig().running(tmp_path_factory.mktemp("restarts")) as rig:
        yield rig


async def begin_stop(rig, name, settings=ENDLESS_DRAIN):
    await (await rig.mesh.client(name)).change_config(settings)
    rig.mesh.nodes[name].process.terminate()


async def until_stopped(rig, name):
    assert await rig.mesh.nodes[name].ended() == 0
    await rig.mesh.stop(name)


async def start(rig, name):
    await rig.mesh.restart(name)
    await rig.mesh.until_linked()
    if name == "a":
        rig.node, rig.client = rig.mesh.nodes["a"], await rig.mesh.client("a")


def server_tls(rig):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    rig.authority.issue_cert("127.0.0.1").configure_cert(tls)
    return tls


async def until_waiting(rig, visitors):
    async def is_reached():
        async with rig.session.get(f"{rig.node.url()}/metrics") as answer:
            lines = (await answer.text()).splitlines()
        return any(line.startswith("majula_tunnel_waiting_visitors") and line.endswith(f" {visitors}") for line in lines)

    await until(is_reached)


@contextlib.asynccontextmanager
async def tunnel_settings(rig, **settings):
    await rig.client.change_config({"tunnel": settings})
    try:
        yield
    finally:
        await rig.client.change_config({"tunnel": dict.fromkeys(settings)})


async def test_dense_orders_are_each_carried_out_once_and_idle_connections_hold_no_stop(rig):
    numbers, answers, is_over = count(), {}, asyncio.Event()

    async def order(name):
        while not is_over.is_set():
            path = f"/{next(numbers)}"
            async with rig.request(name, path, "POST", data=bytes(50_000)) as answer:
                answers[path] = (await answer.json())["size"] if answer.ok else answer.status

    (port,) = free_ports(1)
    async with Service() as plain, Service(server_tls(rig)) as safe:
        await rig.set("plain", ProxyTarget(plain.url, "b"), check="/health", check_interval_s=0.1)
        await rig.set("safe", ProxyTarget(safe.url, "b"), verify=False)
        rule = {"name": "login", "listen": f"127.0.0.1:{port}", "node": "b", "target": f"127.0.0.1:{plain.port}"}
        async with (
            tunnel_settings(rig, rules=[rule]),
            visitor(port, "login") as (login, _),
            rig.websocket("plain"),
            rig.request("plain", "/events"),
            asyncio.TaskGroup() as orders,
        ):
            assert await read_status(login) == "200"
            plain.seen.clear()
            for name in ("plain", "safe") * 3:
                orders.create_task(order(name))
            await until(lambda: plain.seen and safe.seen)
            await begin_stop(rig, "b")
            await until_stopped(rig, "b")
            await rig.until_down("plain")
            is_over.set()
            await start(rig, "b")
    assert set(answers.values()) == {50_000}
    assert sorted(plain.seen + safe.seen) == sorted(answers)


async def test_running_requests_finish_while_new_ones_wait_or_go_to_another_target(rig):
    async with RawService() as service, RawService() as other, Service() as chat, contextlib.AsyncExitStack() as stack:

        async def post(port, host, path):
            return (await stack.enter_async_context(visitor(port, host, path, "POST")))[0]

        await rig.set("lone", ProxyTarget(service.url, "b"))
        await rig.set("pair", ProxyTarget(service.url, "b"), ProxyTarget(other.url, "a"), check_failures=100)
        await rig.set("chat", ProxyTarget(chat.url, "b"))
        await rig.client.ask(MAP, MappedPath("/mapped", "b", service.url))
        running = await post(rig.http, "lone.test", "/held")
        await until(lambda: service.seen)
        async with rig.websocket("chat") as websocket:
            await begin_stop(rig, "b", {"drain_s": 10})
            await websocket.receive()  # its end: the proxy knows of the drain
        waiting = [await post(rig.http, "lone.test", "/new"), await post(rig.node.ports[0], "localhost", "/mapped")]
        assert [await read_status(await post(rig.http, "pair.test", "/pair")) for _ in range(4)] == ["200"] * 4
        service.release.set()
        assert await read_status(running) == "200"
        await until_stopped(rig, "b")
        assert service.seen == {("POST", "/held"): 1}
        await start(rig, "b")
        assert [await read_status(reader) for reader in waiting] == ["200", "200"]
        assert service.seen == {("POST", path): 1 for path in ("/held", "/new", "/mapped")}


async def test_waiting_is_bounded_and_ends_with_its_visitor_or_its_site(rig):
    async with Service() as service, tunnel_settings(rig, connections=16), contextlib.AsyncExitStack() as stack:
        await rig.set("near", ProxyTarget(service.url, "b"))
        for name in ("full", "next"):
            await rig.set(name, ProxyTarget(service.url, "nowhere"))
        waiting = [await stack.enter_async_context(visitor(rig.http, "full.test")) for _ in range(2)]
        await until_waiting(rig, 2)
        assert await rig.get("full") == 502
        assert (await rig.get("near"))["path"] == "/"
        async with visitor(rig.http, "next.test"):
            await until_waiting(rig, 3)
        await until_waiting(rig, 2)
        await rig.client.ask(REMOVE, ProxyRemoveRequest("full"))
        for reader, _ in waiting:
            assert b"nginx" in await reader.readuntil(b"</html>")  # the answer after a whole wait is plain text


async def test_visitor_who_has_waited_in_vain_gets_an_error(rig):
    url = Service().url
    async with tunnel_settings(rig, no_path_s=1):
        await rig.set("vain", ProxyTarget(url, "nowhere"))
        await rig.set("vain-tls", ProxyTarget(url.replace("http", "https"), "nowhere"), verify=False)
        await rig.client.ask(MAP, MappedPath("/vain", "nowhere", url))
        async with visitor(rig.node.ports[0], "localhost", "/vain") as (mapped, _):
            found = await asyncio.gather(rig.get("vain"), rig.get("vain", "/", "POST", data=bytes(500_000)), rig.get("vain-tls"))
            assert (found, await read_status(mapped)) == ([502] * 3, "503")


async def test_target_that_stands_in_gets_a_dropped_get_once_for_each_target_and_a_post_once(rig):
    async with RawService() as service:
        await rig.set("three", *(ProxyTarget(service.url, node) for node in ("away", "gone", "b")), check_failures=100)
        for method in ("GET", "POST"):
            async with visitor(rig.http, "three.test", "/drop", method) as (reader, _):
                assert await read_status(reader) == "502"
        assert service.seen == {("GET", "/drop"): 3, ("POST", "/drop"): 1}


async def test_websockets_that_the_node_cannot_see_do_not_use_up_the_drain_of_the_proxy(rig):
    async with Service() as near, Service(server_tls(rig)) as safe:
        await rig.set("direct", ProxyTarget(near.url, "a"))
        await rig.set("opaque", ProxyTarget(safe.url, "b"), verify=False)
        async with rig.websocket("direct"), rig.websocket("opaque"):
            await begin_stop(rig, "a", {"drain_s": 8})
            await until_stopped(rig, "a")
    log = rig.node.log_text(1_000)
    await start(rig, "a")
    assert "not drained" not in log


async def test_running_request_outlasts_the_gateways_of_the_proxys_node(rig):
    async with RawService() as service:
        await rig.set("slow", ProxyTarget(service.url, "b"))
        async with visitor(rig.http, "slow.test", "/held", "POST") as (running, _):
            await until(lambda: service.seen)
            await begin_stop(rig, "a", {"drain_s": 8})
            await until(lambda: rig.client.state.name != "connected")  # half of the time is over
            service.release.set()
            assert await read_status(running) == "200"
    await until_stopped(rig, "a")
    await start(rig, "a")


async def test_proxy_stops_despite_idle_connections_and_its_first_visitors_wait_for_the_link(rig):
    async with Service() as service:
        await rig.set("early", ProxyTarget(service.url, "b"))
        _, silent = await asyncio.open_connection("127.0.0.1", rig.http)
        with contextlib.closing(silent):
            async with rig.websocket("early"), asyncio.timeout(45):  # nginx itself waits 60 s for a request
                await begin_stop(rig, "a")
                await until_stopped(rig, "a")
        await rig.mesh.stop("b")
        await rig.mesh.restart("a")
        rig.node, rig.client = rig.mesh.nodes["a"], await rig.mesh.client("a")
        async with visitor(rig.http, "early.test", "/first", "POST") as (first, _):
            async with visitor(rig.http, "early.test", "/left", "POST"):
                await until_waiting(rig, 2)
            await until_waiting(rig, 1)
            async with contextlib.AsyncExitStack() as stack:
                crowd = [(await stack.enter_async_context(visitor(rig.http, "early.test")))[0] for _ in range(150)]
                await start(rig, "b")
                assert {await read_status(reader) for reader in (first, *crowd)} == {"200"}
        assert Counter(service.seen) == {"/ws": 1, "/first": 1, "/": 150}
