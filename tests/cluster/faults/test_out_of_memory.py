"""A process that gets no more memory is as one that was killed: it ends, its supervisor starts it again, and clients go on.

Here those that keep what clients send; each of the others is starved alone in tests/actors.
"""

from __future__ import annotations

import asyncio
import os
import resource
import time
from itertools import count
from pathlib import Path

import psutil
import pytest

import majula
from majula.errors import MajulaError
from tests.cluster.rigs.node_clients import GUARD_S, Load, running_node
from tests.cluster.rigs.node_rig import record_recovery
from tests.crashes import provokes
from tests.waiting import POLL_S


def starve(pid: int) -> None:
    """From now on the kernel gives it no more memory."""
    size = psutil.Process(pid).memory_info().vms
    resource.prlimit(pid, resource.RLIMIT_AS, (size, size))


async def test_role_without_memory_ends_and_is_started_again(tmp_path: Path, request: pytest.FixtureRequest) -> None:
    provokes("^(gateway|topic_manager)")  # a lack of memory comes as several kinds of exception
    async with running_node(tmp_path / "node") as clients, Load(clients) as load:
        node = clients.node
        roles = (f"gateway:{node.ports[1]}", "topic_manager")
        hungry = await clients.connect(0)
        lines = len(node.events)
        for role in roles:
            starve(await node.pid(role))
        feeding = asyncio.create_task(feed(hungry))
        try:
            for role in roles:
                await node.until_said("child.died", role, after=lines)
        finally:
            feeding.cancel()
            await asyncio.gather(feeding, return_exceptions=True)
        began = time.monotonic()
        await node.wait_ready()
        assert not node.said("child.quarantined", after=lines)  # after `retry_s`, roles return from a quarantine too
        await load.goes_on()
        record_recovery("gateway", "out of memory", time.monotonic() - began, request.node.nodeid)


async def feed(client: majula.Client) -> None:
    """Makes every gateway keep more and more retained values, and the topic manager more and more interest."""
    for number in count():
        try:
            async with asyncio.timeout(GUARD_S):
                await client.subscribe(f"hungry.{number}.{'x' * 200}")
                await client.publish(f"hungry.{number % 50}", os.urandom(200_000), retain=True, ack=True)
        except MajulaError, TimeoutError:
            await asyncio.sleep(POLL_S)  # who answers has just died
