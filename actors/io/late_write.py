"""A write that must not hold up its change: nobody waits long for it, and it is repeated until the disk takes it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from math import inf

from majula.actors.io.waiting import until_set
from majula.actorsystem.actor import MajulaActor
from majula.errors import MajulaError, Unavailable
from majula.storage import failed_write, reason_of

# A synced write takes milliseconds, and up to a second on a busy SD card. An operation has 10 s, and may wait for several.
WRITE_TIMEOUT_S = 2.0
RETRY_S = 2.0


class LateWrite:
    """Runs `write`, one call at a time. write: stores the state as it is at that moment, or raises a MajulaError."""

    def __init__(self, actor: MajulaActor, write: Callable[[], Awaitable[None]], *, name: str) -> None:
        self._loop = actor.loop
        self._write = write
        self._is_due = asyncio.Event()
        self._next: asyncio.Future[MajulaError | None] = self._loop.create_future()
        self._began_at = inf
        self._failure: MajulaError | None = None
        self._writing = actor.spawn(self._keep_writing(), name=name)

    @property
    def is_done(self) -> bool:
        """Whether all that was asked for is on disk."""
        return self._failure is None and self._began_at == inf and not self._is_due.is_set()

    @property
    def has_failed(self) -> bool:
        """Whether the last write that has ended has failed."""
        return self._failure is not None

    @property
    def is_stalled(self) -> bool:
        """Whether the present write takes too long."""
        return self._loop.time() - self._began_at >= WRITE_TIMEOUT_S

    def problem(self, *, after_s: float = 0.0) -> str:
        """Why the state is not on disk: the last write has failed, or the present one takes longer than `after_s`."""
        if self.is_stalled and self._loop.time() - self._began_at > after_s:
            return reason_of(_stalled())
        return "" if self._failure is None else reason_of(self._failure)

    def close(self) -> None:
        """Make no further writes."""
        self._writing.cancel()

    def begin(self) -> None:
        """The state has changed."""
        self._is_due.set()

    async def wait(self, timeout_s: float = 0.0) -> MajulaError | None:
        """Write the present state, and return why it is not on disk. Of all who meet a stall, only the first ones wait."""
        self.begin()
        written = self._next
        now = self._loop.time()
        await asyncio.wait([written], timeout=max(0.0, min(now, self._began_at) + (timeout_s or WRITE_TIMEOUT_S) - now))
        return written.result() if written.done() else _stalled()

    async def _keep_writing(self) -> None:
        while True:
            await until_set(self._is_due, None if self._failure is None else RETRY_S)
            self._is_due.clear()
            written = self._next
            self._next = self._loop.create_future()
            self._began_at = self._loop.time()
            try:
                await self._write()
            except MajulaError as error:
                self._failure = error.with_traceback(None)
            else:
                self._failure = None
            self._began_at = inf
            written.set_result(self._failure)


def _stalled() -> Unavailable:
    return failed_write(Unavailable, "the disk does not answer", retry_after_s=5.0)
