"""Load between clients of two nodes: topics and calls (`node_clients.Load`), and reliable messages."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import pairwise
from typing import Any, Self

import majula
from majula.errors import Overloaded
from tests.cluster.rigs.mesh_rig import MeshRig
from tests.cluster.rigs.node_clients import Clients
from tests.waiting import TIMEOUT_S

CLEAR = {"answer", "provider_lost", "no_provider", "no_such_node", "unavailable", "overloaded"}
"""How a call may end while its path breaks: none of them waits for its deadline."""


class Ends(Clients):
    """Clients of two nodes of a mesh: gateway 0 is that of the near one, -1 that of the far one."""

    def __init__(self, rig: MeshRig, near: str, far: str, stack: AsyncExitStack) -> None:
        super().__init__(rig.nodes[near], stack)
        self._nodes = {0: rig.nodes[near], -1: rig.nodes[far]}

    async def connect(self, gateway: int = 0, **options: Any) -> majula.Client:
        self.node = self._nodes[gateway]
        return await super().connect(0, **options)


@asynccontextmanager
async def ends(rig: MeshRig, near: str, far: str) -> AsyncIterator[Ends]:
    """Clients of these two nodes, closed at the end."""
    async with AsyncExitStack() as stack:
        yield Ends(rig, near, far, stack)


class Stream:
    """Reliable messages 0, 1, 2 ... from client `ann` of one node to client `bob` of another. `async with` runs it; afterwards
    every message has its verdict, and `outcomes` counts them.

    Args:
        pace_s: between two bursts of ten. limit: messages in all; None: until the block ends.
    """

    BURST = 10

    def __init__(self, rig: MeshRig, near: str, far: str, *, pace_s: float = 0.01, limit: int | None = None) -> None:
        self._rig, self._near, self._far, self._pace_s, self._limit = rig, near, far, pace_s, limit
        self.sent = 0
        self.received: list[int] = []
        self.received_at: list[float] = []
        self.outcomes: Counter[str] = Counter()
        self._futures: list[asyncio.Future[str]] = []
        self._news = asyncio.Event()
        self._clients = AsyncExitStack()
        self._is_over = False

    async def __aenter__(self) -> Self:
        self._ann = await self._clients.enter_async_context(
            majula.connect(self._rig.nodes[self._near].address(), client_id="ann")
        )
        bob = await self._clients.enter_async_context(majula.connect(self._rig.nodes[self._far].address(), client_id="bob"))
        bob.on_message(self._take)
        await self._ann.send("bob", -1, node=self._far)
        self.received.clear()
        self._sending = asyncio.create_task(self._send())
        return self

    async def __aexit__(self, *_: object) -> None:
        self._is_over = True
        async with self._clients, asyncio.timeout(TIMEOUT_S):
            await self._sending
            self.outcomes.update(await asyncio.gather(*self._futures))

    async def until_sent(self, number: int) -> None:
        """The messages are the clock of a paced run."""
        await self._until_at_least(number, received=False)

    async def goes_on(self, messages: int = 50) -> None:
        """Returns when so many more have come."""
        await self._until_at_least(len(self.received) + messages, received=True)

    async def _until_at_least(self, number: int, *, received: bool) -> None:
        async with asyncio.timeout(TIMEOUT_S):
            while (len(self.received) if received else self.sent) < number:
                self._news.clear()
                await self._news.wait()

    def silence_s(self, began_at: float) -> float:
        """The longest time after `began_at` in which none came."""
        points = [began_at, *(at for at in self.received_at if at > began_at)]
        return max((later - earlier for earlier, later in pairwise(points)), default=0.0)

    def _take(self, message: majula.PrivateMessage) -> None:
        self.received.append(message.payload)
        self.received_at.append(time.monotonic())
        self._news.set()

    async def _send(self) -> None:
        began, bursts = time.monotonic(), 0
        while not self._is_over and self.sent != self._limit:
            for _ in range(self.BURST):
                try:
                    self._futures.append(self._ann.send_nowait("bob", self.sent, node=self._far, ttl_s=TIMEOUT_S))
                except Overloaded:
                    break  # the rest of this burst: nobody acknowledges now
                self.sent += 1
                if self.sent == self._limit:
                    break
            self._news.set()
            bursts += 1
            await asyncio.sleep(max(0.0, began + bursts * self._pace_s - time.monotonic()))
