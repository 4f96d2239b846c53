"""What visitors notice while the line to a service stalls, and when a lone target is checked."""

import asyncio
import contextlib
import shutil

import pytest
import pytest_asyncio

from majula.proxy.operations import MAP, MappedPath, ProxyTarget
from tests.cluster.rigs.mesh_rig import PAIR
from tests.cluster.rigs.proxy_rig import ProxyRig, RawService, Service, read_status, visitor
from tests.waiting import TIMEOUT_S, until

pytestmark = [
    pytest.mark.compact,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx"),
]

NEVER = {"check_interval_s": 3_600, "check_failures": 1}
"""Only an event causes a further check."""


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def rig(tmp_path_factory):
    async with ProxyRig().running(tmp_path_factory.mktemp("stalls"), relays=PAIR) as rig:
        yield rig


async def until_passed(rig, name):
    async def has_passed():
        return all(target.has_passed and target.state == "up" for target in (await rig.line(name)).targets)

    await until(has_passed)


@pytest.mark.parametrize("link_ends", [False, True])
async def test_running_and_new_requests_outlast_a_stall_in_which_the_checks_fail(rig, link_ends):
    relay = rig.mesh.relays[PAIR[0]]
    async with RawService() as service, contextlib.AsyncExitStack() as stack, asyncio.timeout(TIMEOUT_S):

        async def post(port, host, path):
            return (await stack.enter_async_context(visitor(port, host, path, "POST")))[0]

        await rig.set("lone", ProxyTarget(service.url, "b"), check="/health", check_interval_s=0.1, check_timeout_s=0.2)
        await rig.client.ask(MAP, MappedPath(f"/{link_ends}", "b", service.url))
        answers = [await post(rig.http, "lone.test", "/held")]
        await until(lambda: "/held" in service.writers)
        relay.freeze()
        service.release.set()
        await rig.until_down("lone")
        answers += [await post(rig.http, "lone.test", "/new"), await post(rig.node.ports[0], "localhost", f"/{link_ends}")]
        if link_ends:
            relay.cut()
            await rig.mesh.until_reached("a", lambda routes: not routes)
            relay.mend()
        relay.flow()
        assert [await read_status(answer) for answer in answers] == ["200"] * 3


async def test_visitor_goes_to_another_target_while_the_link_outlasts_a_stall(rig):
    relay = rig.mesh.relays[PAIR[0]]
    async with RawService() as far, RawService() as near, asyncio.timeout(TIMEOUT_S):
        targets = ProxyTarget(far.url, "b"), ProxyTarget(near.url.replace("127.0.0.1", "localhost"), "a")
        await rig.set("pair", *targets, strategy="round_robin", check_failures=100)
        relay.freeze()
        try:
            for _ in range(4):
                async with visitor(rig.http, "pair.test", "/", "POST") as (answer, _):
                    assert await read_status(answer) == "200"
        finally:
            relay.flow()
        assert (far.seen, near.seen) == ({}, {("POST", "/"): 4})


async def test_lone_service_that_is_back_serves_its_next_visitor_and_is_up_again(rig):
    service = Service()
    await rig.set("back", ProxyTarget(service.url, "b"), **NEVER)
    await rig.until_down("back")
    async with service:
        assert (await rig.get("back"))["path"] == "/"
        await until_passed(rig, "back")


async def test_target_is_checked_when_its_node_goes_and_when_it_returns(rig):
    relay = rig.mesh.relays[PAIR[0]]
    async with Service() as service:
        await rig.set("rare", ProxyTarget(service.url, "b"), **NEVER)
        await until_passed(rig, "rare")
        relay.cut()
        try:
            assert "no path leads" in await rig.until_down("rare")
        finally:
            relay.mend()
        await until_passed(rig, "rare")
