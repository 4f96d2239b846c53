"""The engine `nats` without a node: a connection to real servers, records, and an outbox that forwards to a stream."""

from __future__ import annotations

import asyncio
import contextlib

from majula.actors.io.nats import NatsConnection
from majula.actors.store.forward import Forwarder
from majula.actors.store.forward_targets import StreamTarget
from majula.actors.store.sqlite import SqliteEngine
from majula.errors import Unavailable
from majula.nats.settings import NatsSettings
from majula.store.engine import Record
from majula.store.settings import StoreSettings
from majula.wire.headers import RAW
from tests.waiting import POLL_S, TIMEOUT_S


@contextlib.asynccontextmanager
async def connection_to(servers, **settings):
    connection = NatsConnection(NatsSettings(servers=tuple(servers.urls), site="test", **settings), name="test")
    running = asyncio.create_task(connection.run())
    try:
        async with asyncio.timeout(TIMEOUT_S):
            await connection.connected()
        yield connection
    finally:
        running.cancel()
        await asyncio.wait([running])


def record(data=b"x", **more):
    return Record("a.b", RAW, data, **more)


async def fetch(engine, consumer="c", limit=256, limit_bytes=1 << 20):
    return await engine.fetch(consumer, limit=limit, limit_bytes=limit_bytes, wait_s=60, start="first")


async def fetch_all(engine, number, **options):
    found = []
    while len(found) < number:
        found += await fetch(engine, **options)
    return found


class Outbox:
    """A store on SQLite that forwards to the stream `target`. dead: its dead letters; None: it has no store for them."""

    def __init__(self, path, target, connection, **settings):
        self.settings = StoreSettings(name="outbox", forward=target, **settings)
        self.engine = SqliteEngine(path, self.settings)
        self.forwarder = Forwarder(self.settings, self.engine, StreamTarget(target, connection), self._bury)
        self.dead = None
        self._tasks = []

    async def __aenter__(self):
        self._tasks.append(asyncio.create_task(self.engine.run()))
        return self

    async def __aexit__(self, *_):
        for task in self._tasks:
            task.cancel()
        await asyncio.wait(self._tasks)
        await self.engine.close()

    def start(self):
        self._tasks.append(asyncio.create_task(self.forwarder.run()))

    async def drained(self):
        async with asyncio.timeout(TIMEOUT_S):
            while [line.backlog for line in (await self.engine.contents()).consumers] != [0]:
                await asyncio.sleep(POLL_S)

    async def _bury(self, consumer, delivery):
        if self.dead is None:
            raise Unavailable("no store for dead letters")
        self.dead.append(delivery.sequence)
