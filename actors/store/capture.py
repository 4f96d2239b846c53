"""Append ordinary publications to a store. Most publishers do not wait, so what cannot be stored is lost, and counted."""

from __future__ import annotations

import asyncio
import secrets
from collections import deque
from collections.abc import Awaitable, Callable
from itertools import count
from math import inf
from typing import Final

from majula.api.sdk.message import Message
from majula.api.sdk.payloads import unwrap_bytes
from majula.api.sdk.state import State
from majula.errors import LimitReached, MajulaError, NotNow, TooLarge
from majula.store import records
from majula.store.engine import Record
from majula.store.operations import MAX_MESSAGES

_WAITING_BYTES: Final = 16 << 20
_BEHIND_BYTES: Final = _WAITING_BYTES // 4  # the rest is for publications that the gateways have confirmed already
_OVERHEAD_BYTES: Final = 256  # of a record in memory
_BATCH_BYTES: Final = 1 << 20
_AGAIN_S: Final = 0.5
_PROBLEM_S: Final = 60.0  # for so long a loss is a finding in the node's status


class Capture:
    """Stores the publications on a store's topics. The owner spawns `write`, and a `Listener` calls `take`.

    Args:
        store: appends records, like `Engine.append`.
    """

    def __init__(self, store: Callable[[list[Record]], Awaitable[object]], *, record_bytes: int) -> None:
        self._store = store
        self.record_bytes = record_bytes
        self._loop = asyncio.get_running_loop()
        self._ids = map(f"{secrets.token_urlsafe(9)}.{{:012}}".format, count())  # an append may have to be repeated
        self._waiting: deque[Record] = deque()
        self._waiting_bytes = 0
        self._has_work = asyncio.Event()
        self._is_idle = asyncio.Event()
        self._has_taken_batch = asyncio.Event()
        self._lost_at = -inf
        self._reason = ""  # of the last loss
        self._gap_at = -inf
        self.deafness = ""
        """Why the store has no subscription just now."""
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
        return self.deafness or (f"captured messages were lost: {self._reason}" if is_recent else "")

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

    def take(self, publication: Message) -> None:
        """Queue a publication for `write`."""
        if self._waiting_bytes > _WAITING_BYTES:
            self._lose(1, "they came faster than the store took them")
            return
        encoding, data = unwrap_bytes(publication.encoding, publication.data)
        message = records.message_of(publication.topic, encoding, data, publication.headers, next(self._ids))
        try:
            record = records.record_of(message, self.record_bytes)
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

    async def catch_up(self) -> None:
        """Return when little waits."""
        while self._waiting_bytes > _BEHIND_BYTES:
            self._has_taken_batch.clear()
            await self._has_taken_batch.wait()

    def _next_batch(self) -> list[Record]:
        batch: list[Record] = []
        size = 0
        while self._waiting and len(batch) < MAX_MESSAGES and size < _BATCH_BYTES:
            batch.append(self._waiting.popleft())
            size += _size(batch[-1])
        self._waiting_bytes -= size
        self._has_taken_batch.set()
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
