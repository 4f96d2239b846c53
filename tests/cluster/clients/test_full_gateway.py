"""A full gateway of a real node: its owner gets in, and raises the limit as far as the descriptors allow."""

import asyncio
import os
import resource
from contextlib import ExitStack, closing
from secrets import token_hex

import pytest

from majula.admin.machine import background
from majula.testing import Node
from tests.local_gateway import RawWebSocket, exchange, request, status_of
from tests.waiting import TIMEOUT_S, until


async def fill(node, pages):
    """Open WebSockets until one is refused. Return how many got in."""
    count = 0
    while pages.enter_context(closing(await RawWebSocket.open(node.ports[0], f"/majula/ws/{token_hex(8)}"))).status == 101:
        count += 1
    return count


async def change(node, **sections):
    async with background.connect(node.address()) as command:
        return await command.change_config(sections, timeout_s=TIMEOUT_S)


async def check_monitoring(node, words):
    for path in ("/majula/health", "/metrics"):
        assert status_of(await exchange(node.ports[0], request("GET", path))) == 200
    await until(node.status, lambda status: any(words in one["text"] for one in status["findings"]))


@pytest.mark.parametrize("layout", ["separate", "compact", "single"])
async def test_a_raised_limit_is_in_force_or_the_answer_says_what_is_missing(layout):
    extra = f"processes: {layout}\nlimits: {{connections: 5}}"
    async with Node(extra=extra, prefix=("prlimit", "--nofile=128:400")) as node:
        with ExitStack() as pages:
            assert await fill(node, pages) == 5
            await check_monitoring(node, "limits.connections (5)")

            answer = await change(node, limits={"connections": 200})
            assert ({item.effect for item in answer.items}, answer.warnings) == ({"applied"}, ())
            assert await fill(node, pages) in (194, 195)  # the command may still be leaving

            answer = await change(node, limits={"connections": 1_000})
            assert {item.effect for item in answer.items} == {"limited"}
            assert "only 250 of 1000" in answer.warnings[0] and "ulimit -Hn" in answer.warnings[0]

        role = f"gateway:{node.ports[0]}"
        lines = len(node.events)
        await node.kill(role)
        await node.until_said("child.started", role, after=lines)
        with ExitStack() as pages:
            assert await fill(node, pages) == 250
            await check_monitoring(node, "400 file descriptors allow only 250")
            await change(node, limits={"connections": 250})


async def test_gateways_of_one_process_share_its_descriptors():
    async with Node(gateways=2, extra="processes: single", prefix=("prlimit", "--nofile=400:400")) as node:
        assert sum("only 125 of 10000" in line["reason"] for line in node.said("config.warning")) == 2
        with ExitStack() as pages:
            assert await fill(node, pages) == 125


async def test_a_store_and_the_metrics_work_at_a_gateway_that_is_full_and_overloaded():
    async with Node(extra="processes: single\nlimits: {connections: 1}") as node:
        client = await node.connect()
        await change(node, limits={"memory_bytes": "1 MiB"})
        await node.until_said("gateway.overloaded")
        await change(node, stores=[{"name": "jobs"}])
        assert await client.store("jobs").append("a", 1, timeout_s=TIMEOUT_S) == 1
        await check_monitoring(node, "limits.connections (1)")


async def test_probes_and_commands_get_in_when_the_process_has_no_descriptor_left():
    async with Node() as node:
        await change(node, limits={"connections": 500})
        await until(lambda: exchange(node.ports[0], request("GET", "/metrics")), lambda answer: status_of(answer) == 200)
        pid = await node.pid(f"gateway:{node.ports[0]}")
        few = len(await asyncio.to_thread(os.listdir, f"/proc/{pid}/fd")) + 20
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (few, few))
        with ExitStack() as pages:
            await fill(node, pages)
            await check_monitoring(node, "no file descriptor left")
            async with background.connect(node.address()) as command:
                assert await command.nodes()


async def test_a_raised_limit_names_the_gateway_that_keeps_its_own():
    async with Node(extra="processes: single") as node:
        await change(node, majula_servers=[{"port": node.ports[0], "limits": {"connections": 30}}])
        answer = await change(node, limits={"connections": 500})
        assert any("only 30 connections: raise majula_servers[0].limits.connections" in warning for warning in answer.warnings)
