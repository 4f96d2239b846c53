"""Nodes and roles at real NATS servers: the section of their file, the state of the bridge, and a first connection."""

from __future__ import annotations

import asyncio
import json
from contextlib import asynccontextmanager

from majula import errors
from majula.actors.io.nats import NatsConnection
from majula.nats.settings import NatsSettings
from tests.waiting import until


def section(urls, site, **more):
    return "nats: " + json.dumps({"servers": urls, "site": site, "export": ["both.>"], "import": ["both.>"], **more})


async def until_bridge(client, is_reached):
    """The state of the bridge, once it is as wanted."""
    transient = (errors.Unavailable, errors.NotFound, errors.ConnectionLost, errors.DeadlineExceeded)
    return await until(client.nats, is_reached, ignoring=transient, timeout_s=40)


async def on_duty(client):
    return await until_bridge(client, lambda shown: shown.on_duty)


async def take(subscription):
    return await asyncio.wait_for(anext(subscription), 30)


@asynccontextmanager
async def attempted(url, **settings):
    """A connection after its first attempt."""
    changed = asyncio.Event()
    connection = NatsConnection(NatsSettings(servers=(url,), site="a", **settings), name="test", on_change=changed.set)
    running = asyncio.create_task(connection.run())
    try:
        async with asyncio.timeout(40):
            await changed.wait()
            yield connection
    finally:
        running.cancel()
        await asyncio.wait([running])
