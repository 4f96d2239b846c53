"""Stores on JetStream under kills: no confirmed append is lost, and none is stored twice."""

from __future__ import annotations

import asyncio
import itertools

import pytest

import majula
from majula.testing import Node
from tests.nats_servers import NatsServers
from tests.waiting import POLL_S, TIMEOUT_S

STEP = 50


class Producers:
    """Append numbers without a pause, each until it is confirmed, also across restarts of the node."""

    def __init__(self, node, store):
        self.confirmed = []
        self._node, self._store = node, store
        self._numbers = itertools.count()
        self._is_ending = False

    async def __aenter__(self):
        self._client = await majula.connect(self._node.address()).__aenter__()
        self._tasks = [asyncio.create_task(self._produce()) for _ in range(8)]
        return self

    async def __aexit__(self, kind, *_):
        self._is_ending = True
        try:
            async with asyncio.timeout(0 if kind else TIMEOUT_S):
                await asyncio.gather(*self._tasks)
        finally:
            await self._client.close()

    async def go_on(self):
        goal = len(self.confirmed) + STEP
        async with asyncio.timeout(TIMEOUT_S):
            while len(self.confirmed) < goal:
                for task in self._tasks:
                    assert not task.done(), task.exception()
                await asyncio.sleep(POLL_S)

    async def _produce(self):
        while not self._is_ending:
            number = next(self._numbers)
            await self._client.store(self._store).append("n", number, timeout_s=TIMEOUT_S)
            self.confirmed.append(number)
            await asyncio.sleep(0.005)


def configuration(servers, kind):
    return f"""
nats: {{servers: {servers.urls}, site: test}}
stores:
  - {{name: events, kind: {kind}, engine: nats, replicas: {len(servers.urls)}, max_bytes: 67108864, ack_s: 2}}
  - {{name: outbox, forward: events}}
"""


async def stored(node, count):
    """The payloads in `events` by sequence, when `count` different ones have come and no further one waits."""
    client = await node.connect()
    store = client.store("events")
    found = {}
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            messages = await store.fetch("reader", limit=256, timeout_s=TIMEOUT_S)
            await store.settle("reader", messages, timeout_s=TIMEOUT_S)
            found.update({message.sequence: message.payload for message in messages})
            if not messages and len(set(found.values())) >= count:
                return list(found.values())


async def survive(folder, servers, store, kind):
    node = Node(folder, extra=configuration(servers, kind))
    async with node:
        async with Producers(node, store) as producers:
            await producers.go_on()
            await node.kill(f"store:{store}")
            await producers.go_on()
            if len(servers.urls) > 1:
                await (await node.connect()).store("events").fetch("reader", timeout_s=TIMEOUT_S)
                leader = servers.leader_of("events")
                leader.kill()
                await producers.go_on()
                leader.start()
            await node.stop()
            await node.start()
            await producers.go_on()
            servers.kill()
            if store == "outbox":
                await producers.go_on()
            await asyncio.to_thread(servers.start)
            await producers.go_on()
        assert sorted(await stored(node, len(producers.confirmed))) == sorted(producers.confirmed)


@pytest.mark.parametrize("store", ["events", "outbox"])
async def test_confirmed_appends_survive_kills_of_actor_node_and_server(tmp_path, store):
    with NatsServers(tmp_path, jetstream=True) as servers:
        await survive(tmp_path / "node", servers, store, "log")


@pytest.mark.long
@pytest.mark.parametrize(("store", "kind"), [("events", "log"), ("events", "queue"), ("outbox", "log")])
async def test_confirmed_appends_survive_kills_of_actor_node_leader_and_all_servers(tmp_path, store, kind):
    with NatsServers(tmp_path, 3, jetstream=True) as servers:
        await survive(tmp_path / "node", servers, store, kind)
