"""What a change of `stores` must know of the running stores and of other nodes. Part of the config actor."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import Final

from majula import roles
from majula.actorsystem.actor import MajulaActor
from majula.errors import NotNow
from majula.messages.config import CountWaiting, FindOffers, OffersFound, WaitingCounted
from majula.rpc.operations import Service

_COUNT_S: Final = 4.0  # a store gives its engine less
_FIND_S: Final = 2.0


class StoreQuestions:
    """Asks other roles. Its public methods block the thread that changes the configuration."""

    def __init__(self, actor: MajulaActor) -> None:
        self._actor = actor

    def count(self, names: Sequence[str]) -> list[WaitingCounted]:
        """Ask these stores how many messages wait."""
        counts = [asyncio.run_coroutine_threadsafe(self._count(name), self._actor.loop) for name in names]
        return [count.result() for count in counts]

    def find_offers(self, functions: tuple[str, ...]) -> list[Service]:
        """What other nodes offer of these functions. Without an answer of the broker, the stores report a conflict later."""
        request = partial(FindOffers, functions=functions)
        asking = self._actor.ask(roles.RPC_BROKER, request, OffersFound, _FIND_S, across_restarts=True)
        try:
            found = asyncio.run_coroutine_threadsafe(asking, self._actor.loop).result()
        except NotNow:
            return []
        return [Service(function, "", node, note) for function, node, note in found.offers]

    async def _count(self, name: str) -> WaitingCounted:
        try:
            return await self._actor.ask(roles.STORES + name, CountWaiting, WaitingCounted, _COUNT_S)
        except NotNow as error:
            return WaitingCounted(0, problem=error.message)
