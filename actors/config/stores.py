"""What a change of `stores` must know of the running stores. Part of the config actor."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from majula import roles
from majula.actorsystem.actor import MajulaActor
from majula.errors import NotNow
from majula.messages.config import CountWaiting, WaitingCounted

_COUNT_S: Final = 4.0  # a store gives its engine less


class StoreQuestions:
    """Asks the stores. `count` blocks the thread that changes the configuration."""

    def __init__(self, actor: MajulaActor) -> None:
        self._actor = actor

    def count(self, names: Sequence[str]) -> list[WaitingCounted]:
        """Ask these stores how many messages wait."""
        counts = [asyncio.run_coroutine_threadsafe(self._count(name), self._actor.loop) for name in names]
        return [count.result() for count in counts]

    async def _count(self, name: str) -> WaitingCounted:
        try:
            return await self._actor.ask(roles.STORES + name, CountWaiting, WaitingCounted, _COUNT_S)
        except NotNow as error:
            return WaitingCounted(0, problem=error.message)
