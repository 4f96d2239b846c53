"""Asks the stores how many messages wait, for `majula.config.changes.engines`. Part of the config actor."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from itertools import count
from typing import Final

from majula import roles
from majula.actorsystem.actor import MajulaActor
from majula.messages.config import CountWaiting, WaitingCounted

_ANSWER_S: Final = 4.0  # a store gives its engine less


class StoreCounter:
    """The requests under way, one for each store that a change concerns."""

    def __init__(self, actor: MajulaActor) -> None:
        self._actor = actor
        self._numbers = count(1)
        self._awaited: dict[int, asyncio.Future[WaitingCounted]] = {}

    async def count(self, names: Sequence[str]) -> list[WaitingCounted]:
        """See `engines.Count`."""
        return await asyncio.gather(*(self._ask(roles.STORES + name) for name in names))

    def answered(self, message: WaitingCounted) -> None:
        if (answer := self._awaited.pop(message.number, None)) is not None:
            answer.set_result(message)

    async def _ask(self, role: str) -> WaitingCounted:
        number = next(self._numbers)
        if not self._actor.send_role(role, CountWaiting(number)):
            return WaitingCounted(number, problem=f"{role} does not run")
        answer = self._awaited[number] = self._actor.loop.create_future()
        await asyncio.wait([answer], timeout=_ANSWER_S)
        self._awaited.pop(number, None)
        return answer.result() if answer.done() else WaitingCounted(number, problem=f"{role} does not answer")
