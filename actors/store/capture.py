"""Append ordinary publications to a store. Their publishers do not wait, so what cannot be stored is lost, and counted."""

from __future__ import annotations

import asyncio
import secrets
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import count
from math import inf
from typing import Final

from majula.api.sdk.client import Client
from majula.api.sdk.message import Message
from majula.api.sdk.payloads import unwrap_bytes
from majula.api.sdk.state import State
from majula.errors import LimitReached, MajulaError, NotNow, TooLarge
from majula.store import records
from majula.store.engine import Record
from majula.store.operations import MAX_MESSAGES, PREFIX
from majula.store.settings import StoreSettings

_WAITING_BYTES: Final = 16 << 20
_OVERHEAD_BYTES: Final = 256  # of a record in memory
_BATCH_BYTES: Final = 1 << 20
_AGAIN_S: Final = 0.5
_PROBLEM_S: Final = 60.0  # for so long a loss is a finding in the node's status


class Capture:
    """Stores the publications on a store's topics. The owner spawns `listen` and `write`.

    Args:
        store: appends records, like `Engine.append`.
    """

    def __init__(self, settings: StoreSettings, store: Callable[[list[Record]], Awaitable[object]], *, record_bytes: int) -> None:
        self._settings = settings
        self._store = store
        self._record_bytes = record_bytes
        self._loop = asyncio.get_running_loop()
        self._ids = map(f"{secrets.token_urlsafe(9)}.{{:012}}".format, count())  # an append may have to be repeated
        self._waiting: deque[Record] = deque()
        self._waiting_bytes = 0
        self._has_work = asyncio.Event()
        self._is_idle = asyncio.Event()
        self._lost_at = -inf
        self._reason = ""  # of the last loss
        self._gap_at = -inf
        self._deaf = ""  # why it has no subscription just now
        self.has_listened = asyncio.Event()
        self.stored = 0
        """Publications that were stored since the start."""
        self.lost = 0
        """Publications that were lost since the start."""
        self.gaps = 0
        """Notices of a loss between nodes since the start."""

    @property
    def problem(self) -> str:
        """Why publications are lost, or were within the last minute."""
        is_recent = self._loop.time() - self._lost_at < _PROBLEM_S
        return self._deaf or (f"captured messages were lost: {self._reason}" if is_recent else "")

    @property
    def warning(self) -> str:
        """A loss between nodes, if one was reported within the last minute."""
        if self._loop.time() - self._gap_at >= _PROBLEM_S:
            return ""
        # One outage can cause several notices, so the number of the last one would be too low.
        return "captured messages may be missing: a loss between nodes was reported, on the captured topics or on others"

    def note_loss(self, loss: State) -> None:
        """Take the state `slow` of the store's client."""
        if loss.between_nodes:
            # Every subscriber gets this notice, so the messages may all belong to other topics.
            self.gaps += 1
            self._gap_at = self._loop.time()
        else:
            self._lose(loss.dropped, "they came faster than the store read them")

    def _lose(self, messages: int, reason: str) -> None:
        """Count publications that are not stored."""
        self.lost += messages
        self._lost_at = self._loop.time()
        self._reason = reason

    async def listen(self, client: Client) -> None:
        """Subscribe until cancelled. Of the nodes that offer one stream, one is elected, which keeps the order."""
        while True:
            try:
                if self._settings.engine == "sqlite":
                    async with self._subscribed(client, queue=""):
                        await asyncio.Event().wait()
                group = PREFIX + self._settings.name
                async with client.election(group, candidate=client.node_id) as duty, self._subscribed(client, queue=group):
                    await duty.lost()
            except MajulaError as error:
                self._deaf = f"nothing is captured: {error.message}"
                await asyncio.sleep(_AGAIN_S)
                self._deaf = ""

    @asynccontextmanager
    async def _subscribed(self, client: Client, *, queue: str) -> AsyncIterator[None]:
        async with AsyncExitStack() as stack:
            for pattern in self._settings.capture:
                subscription = await client.subscribe(pattern, self._take, queue=queue)
                stack.push_async_callback(subscription.unsubscribe)
            self.has_listened.set()
            yield

    def _take(self, publication: Message) -> None:
        if self._waiting_bytes > _WAITING_BYTES:
            self._lose(1, "they came faster than the store took them")
            return
        encoding, data = unwrap_bytes(publication.encoding, publication.data)
        message = records.message_of(publication.topic, encoding, data, publication.headers, next(self._ids))
        try:
            record = records.record_of(message, self._record_bytes)
        except MajulaError as error:
            self._lose(1, error.message)
            return
        self._waiting.append(record)
        self._waiting_bytes += _size(record)
        self._is_idle.clear()
        self._has_work.set()

    async def write(self) -> None:
        """Append what waits, in order, until cancelled."""
        while True:
            while self._waiting:
                await self._append(self._next_batch())
            self._is_idle.set()
            self._has_work.clear()
            await self._has_work.wait()

    async def flush(self) -> None:
        """Return when nothing waits."""
        await self._is_idle.wait()

    def _next_batch(self) -> list[Record]:
        batch: list[Record] = []
        size = 0
        while self._waiting and len(batch) < MAX_MESSAGES and size < _BATCH_BYTES:
            batch.append(self._waiting.popleft())
            size += _size(batch[-1])
        self._waiting_bytes -= size
        return batch

    async def _append(self, batch: list[Record]) -> None:
        while True:
            try:
                await self._store(batch)
            except NotNow:  # the store has a finding
                await asyncio.sleep(_AGAIN_S)
                continue
            except MajulaError as error:
                if len(batch) > 1 and isinstance(error, TooLarge | LimitReached):  # some of them may fit
                    await self._append(batch[: len(batch) // 2])
                    await self._append(batch[len(batch) // 2 :])
                else:
                    self._lose(len(batch), error.message)
            else:
                self.stored += len(batch)
            return


def _size(record: Record) -> int:
    headers = sum(len(name) + len(value) for name, value in record.headers.items()) if record.headers else 0
    return len(record.data) + len(record.topic) + headers + _OVERHEAD_BYTES
