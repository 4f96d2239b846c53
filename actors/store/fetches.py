"""The fetches of workers: messages whose answer has not arrived are delivered again at once, and not at the end of their lease.

A worker numbers its fetches, and names the last one that was answered (`FETCH_HEADER`). A store that stops answers its open
fetches first, because its next start would not know what they had taken.
"""

from __future__ import annotations

import asyncio
import re
from collections import OrderedDict
from contextlib import suppress

from msgspec import Struct

from majula.actors.store.functions import StoreFunctions
from majula.errors import Cancelled, Draining, MajulaError
from majula.store.operations import FetchAnswer, FetchRequest, SettleRequest
from majula.store.worker_ids import UNKNOWN, WorkerId

_WORKERS = 1_024  # whose last fetch is remembered
_NUMBERS = re.compile(r"([0-9]{1,15}) ([0-9]{1,15})")


class _Fetch(Struct, eq=False):
    request: FetchRequest
    worker: WorkerId
    number: int
    receipts: list[str] = []
    is_abandoned: bool = False


class Fetches:
    """Remembers the last fetch of each worker of one store."""

    def __init__(self, functions: StoreFunctions) -> None:
        self._functions = functions
        self._last: OrderedDict[str, _Fetch] = OrderedDict()
        self._open: dict[_Fetch, asyncio.Task[FetchAnswer]] = {}
        self._is_finishing = False

    async def fetch(self, request: FetchRequest, header: str, worker: WorkerId = UNKNOWN) -> FetchAnswer:
        """Serve a fetch. header: the value of `FETCH_HEADER`; without it, nothing is remembered."""
        if self._is_finishing and not request.peek:
            raise Draining("the node of this store is stopping; fetch again")
        numbers = _NUMBERS.fullmatch(header)
        if numbers is None or not request.worker or request.peek:
            return await self._functions.fetch(request, worker)
        fetch = _Fetch(request, worker, int(numbers[1]))
        last = self._last.get(request.worker)
        if last is not None and last.number >= fetch.number:
            raise Cancelled("this worker has made a later fetch")
        self._last[request.worker] = fetch
        self._last.move_to_end(request.worker)
        if len(self._last) > _WORKERS:
            self._last.popitem(last=False)
        lost = last if last is not None and last.number > int(numbers[2]) else None
        task = self._open[fetch] = asyncio.create_task(self._serve(fetch, lost))
        try:
            return await asyncio.shield(task)  # a cancelled engine might not say what it has taken
        except asyncio.CancelledError:
            await self._abandon(fetch)
            raise

    async def finish(self) -> None:
        """Take no more fetches, and return when the open ones have their answers."""
        self._is_finishing = True
        for fetch in self._open:
            self._functions.end_fetch(fetch.request.worker)
        if self._open:
            await asyncio.wait(self._open.values())

    async def _serve(self, fetch: _Fetch, lost: _Fetch | None) -> FetchAnswer:
        try:
            if lost is not None:
                await self._abandon(lost)
            answer = await self._functions.fetch(fetch.request, fetch.worker)
        finally:
            del self._open[fetch]
        fetch.receipts = [message.receipt for message in answer.messages]
        if fetch.is_abandoned:
            await self._abandon(fetch)
            return FetchAnswer([], answer.ack_s)
        return answer

    async def _abandon(self, fetch: _Fetch) -> None:
        """End a fetch whose worker does not get the answer, and hand its messages back."""
        fetch.is_abandoned = True
        if fetch in self._open:
            self._functions.end_fetch(fetch.request.worker)
        receipts = fetch.receipts
        fetch.receipts = []
        if receipts:
            with suppress(MajulaError):  # then their lease ends by itself
                await self._functions.settle(SettleRequest(fetch.request.consumer, receipts, "postpone"))
