"""The way from a real nginx and from mapped paths to a target: resets, bursts, checks, repeats and withdrawals."""

import asyncio
import contextlib
import os
import re
import shutil
import sys
from collections import Counter

import aiohttp
import pytest
import pytest_asyncio

from majula.proxy.operations import CONFIG, MAP, REMOVE, MappedPath, ProxyRemoveRequest, ProxyTarget
from majula.tunnel.operations import EXPOSE, ExposeRequest
from tests.cluster.rigs.proxy_rig import ProxyRig, RawService, Service, read_status, visitor
from tests.waiting import until

pytestmark = [
    pytest.mark.compact,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx"),
]


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def rig(tmp_path_factory):
    async with ProxyRig().running(tmp_path_factory.mktemp("targets")) as rig:
        yield rig


@pytest.mark.parametrize("node", "ab")
async def test_download_that_breaks_off_is_an_error(rig, node):
    async with RawService() as service:
        await rig.set("broken", ProxyTarget(service.url, node))
        async with rig.request("broken", "/part") as answer:
            assert await answer.content.readexactly(4) == b"part"
            service.reset("/part")
            with pytest.raises(aiohttp.ClientPayloadError):
                await answer.read()


async def test_download_at_a_mapped_path_ends_as_the_service_ends_it(rig):
    async with RawService() as service:
        await rig.client.ask(MAP, MappedPath("/part", "b", service.url))
        async with visitor(rig.node.ports[0], "localhost", "/part") as (reader, _):
            await reader.readuntil(b"part")
            service.writers["/part"].close()
            assert await reader.read() == b""
        async with visitor(rig.node.ports[0], "localhost", "/part") as (reader, _):
            await reader.readuntil(b"part")
            service.reset("/part")
            with pytest.raises(ConnectionResetError):
                await reader.read()


@pytest.mark.long
@pytest.mark.parametrize("node", "ab")
async def test_burst_waits_and_is_answered(rig, node):
    async with RawService() as service, contextlib.AsyncExitStack() as stack:
        await rig.set("burst", ProxyTarget(service.url, node))
        visitors = [await stack.enter_async_context(visitor(rig.http, "burst.test", end="")) for _ in range(3_000)]
        for _, writer in visitors:
            writer.write(b"\r\n")
        assert Counter([await read_status(reader) for reader, _ in visitors]) == {"200": 3_000}


@pytest.mark.skipif(os.geteuid() != 0, reason="needs a second user")
async def test_socket_of_a_target_serves_no_other_user(rig):
    async with RawService() as service:
        await rig.set("private", ProxyTarget(service.url, "b"))
        host, port = re.search(r"upstream private-\w+ {\s+server ([\d.]+):(\d+)", (await rig.ask(CONFIG)).text).groups()
        for user, is_served in ((0, True), (65_534, False)):
            code = f"import os, socket; os.setuid({user}); one = socket.socket(); one.connect((b'{host}', {port}))\n"
            code += f"one.send(b'GET /{user} HTTP/1.1\\r\\n\\r\\n'); assert one.recv(1)"
            process = await asyncio.create_subprocess_exec(sys.executable, "-c", code, stderr=asyncio.subprocess.DEVNULL)
            assert (await process.wait() == 0) == is_served
        assert service.seen == {("GET", "/0"): 1}
        await until(lambda: "not user 65534" in str(rig.node.events))


async def test_late_target_keeps_its_request_and_gets_new_ones(rig):
    async with RawService() as service:
        options = {"check": "/check-held", "check_interval_s": 0.1, "check_timeout_s": 0.2, "check_failures": 3}
        await rig.set("busy", ProxyTarget(service.url, "b"), **options)
        async with visitor(rig.http, "busy.test", "/held", "POST") as (running, _):
            assert await rig.until_down("busy") == "no answer within 0.2 s"
            async with rig.request("busy") as answer:
                assert answer.status == 200
            service.release.set()
            assert await read_status(running) == "200"
        await rig.client.ask(REMOVE, ProxyRemoveRequest("busy"))


async def test_target_that_holds_a_request_gets_no_more_until_it_has_answered(rig):
    async def ask(path, times):
        for _ in range(times):  # each on a new connection, which any worker of nginx may accept
            async with visitor(rig.http, "loaded.test", path, end="Connection: close\r\n\r\n") as (reader, _):
                assert (await reader.read()).endswith(b"ok")

    async with RawService() as first, RawService() as second:
        await rig.set("loaded", ProxyTarget(first.url, "a"), ProxyTarget(second.url, "b"))
        async with visitor(rig.http, "loaded.test", "/held", end="Connection: close\r\n\r\n") as (held, _):
            await until(lambda: first.seen or second.seen)
            busy, idle = (first, second) if first.seen else (second, first)
            await ask("/during", 20)
            busy.release.set()
            assert (await held.read()).endswith(b"ok")
        await ask("/after", 20)
        assert (busy.seen["GET", "/during"], idle.seen["GET", "/during"]) == (0, 20)
        assert (busy.seen["GET", "/after"], idle.seen["GET", "/after"]) == (10, 10)


async def test_request_at_which_the_service_drops_its_connection_arrives_at_most_twice(rig):
    async with RawService() as service:
        await rig.set("fragile", ProxyTarget(service.url))
        for method in ("GET", "DELETE", "POST"):
            service.release.clear()
            async with contextlib.AsyncExitStack() as stack:
                path = f"/{method}-held"
                visitors = [await stack.enter_async_context(visitor(rig.http, "fragile.test", path)) for _ in range(20)]
                await until(lambda path=path: service.seen["GET", path] == 20)  # so each has its own connection
                service.release.set()
                for reader, _ in visitors:
                    await reader.readuntil(b"\r\n\r\nok")
                reader, writer = visitors[10]
                writer.write(f"{method} /drop HTTP/1.1\r\nHost: fragile.test\r\n\r\n".encode())
                assert await read_status(reader) == "502"
        assert [service.seen[method, "/drop"] for method in ("GET", "DELETE", "POST")] == [2, 2, 1]


async def test_nginx_closes_an_idle_connection_before_the_service_would(rig):
    async with RawService() as service:
        await rig.set("idle", ProxyTarget(service.url, "b"))
        assert "keepalive_timeout 1s" in (await rig.ask(CONFIG)).text
        async with visitor(rig.http, "idle.test") as (reader, _):
            assert await read_status(reader) == "200"
            async with asyncio.timeout(45):  # nginx's own `keepalive_timeout` is 60 s
                await until(service.writers["/"].is_closing)


async def test_withdrawn_service_loses_what_nginx_carried_and_others_keep_theirs(rig):
    async with RawService("127.0.0.2") as service, Service() as other:
        await rig.client.ask(EXPOSE, ExposeRequest(service.address))
        await asyncio.gather(rig.set("lost", ProxyTarget(service.url)), rig.set("kept", ProxyTarget(other.url)))
        assert f"server {service.address} " in (await rig.ask(CONFIG)).text
        async with (
            rig.websocket("kept") as kept,
            visitor(rig.http, "lost.test", "/slow", end="") as (slow_answer, slow),
            visitor(rig.http, "lost.test", "/held") as (waiting, _),
            rig.request("lost", "/part") as download,
        ):
            await until(lambda: "/held" in service.writers)
            await rig.client.ask(EXPOSE, ExposeRequest(service.address, remove=True))
            assert service.address not in (await rig.ask(CONFIG)).text
            slow.write(b"\r\n")
            with contextlib.suppress(ConnectionResetError):
                assert not (await slow_answer.read(12)).endswith(b"200")
            assert await rig.get("lost", "/new") == 502
            assert await read_status(waiting) == "502"
            with pytest.raises(aiohttp.ClientPayloadError):
                await download.read()
            assert service.writers.keys() == {"/part", "/held"}
            await kept.send_str("x")
            assert (await kept.receive()).data == "x"
        assert "does not expose" in await rig.until_down("lost")
        await rig.client.ask(EXPOSE, ExposeRequest(service.address))
        async with rig.request("lost") as answer:
            assert answer.status == 200
