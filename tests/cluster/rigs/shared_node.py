"""What makes one node do for all tests of a module: the next test begins when nothing of the one before is left at it."""

from __future__ import annotations

import asyncio

import majula
from majula.testing import SyncNode
from tests.waiting import POLL_S, TIMEOUT_S

_LOOKS = "zz-looks"


async def until_deserted(node: SyncNode) -> None:
    """Until nobody is attached, subscribes or offers a function. What a client then does with `sync` comes after that at every
    gateway. Retained values stay."""
    async with asyncio.timeout(TIMEOUT_S), majula.connect(node.address(), client_id=_LOOKS) as client:
        while not await _is_deserted(client):
            await asyncio.sleep(POLL_S)


async def _is_deserted(client: majula.Client) -> bool:
    attached = [line.client for line in (await client.clients()).clients]
    wanted = [line.topic for line in (await client.topics()).topics if line.subscribers or line.queues]
    offered = [service.name for service in await client.services() if service.provider != "init"]
    return attached == [_LOOKS] and not wanted and not offered
