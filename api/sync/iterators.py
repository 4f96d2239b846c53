"""How the items of the event loop reach the threads that iterate, so that a signal handler neither loses nor blocks any."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from typing import Any

from majula.api.sdk.follower import time_left_s
from majula.api.sync.thread import LoopThread, mark_seen
from majula.errors import ConnectionLost, DeadlineExceeded

type _Fetch[T] = Callable[[], Awaitable[Sequence[T]]]


async def next_in_loop[T](values: AsyncIterator[T]) -> T:
    """`anext` in the event loop. An async generator that is dropped is closed by the loop of the thread that first called it."""
    return await anext(values)


class Fetched[T]:
    """Items that have left the event loop, and wait for any thread. They stay here if the wait for them is interrupted.

    Args:
        subject: what an item is, for the error after a timeout.
    """

    def __init__(self, thread: LoopThread, subject: str) -> None:
        self._thread = thread
        self._subject = subject
        self._items: deque[T] = deque()
        self._turn = asyncio.Lock()  # a second fetch would go on waiting while the first has brought enough for both

    def __len__(self) -> int:
        return len(self._items)

    def take(self, fetch: _Fetch[T], timeout_s: float | None = None) -> T:
        """Return the next item. If none waits, await `fetch` in the loop, which must lose nothing when it is cancelled.

        Raises:
            DeadlineExceeded: no item came in time.
        """
        began_at = time.monotonic()
        while True:
            if not self._items:
                self._thread.wait(self._fill(fetch, time_left_s(timeout_s, began_at)))
            try:
                return self._items.popleft()
            except IndexError:  # another thread was faster
                continue

    async def _fill(self, fetch: _Fetch[T], timeout_s: float | None) -> None:
        try:
            async with asyncio.timeout(timeout_s), self._turn:
                if not self._items:
                    self._items.extend(await fetch())
        except TimeoutError:
            raise DeadlineExceeded(f"no {self._subject} in time") from None


class Watch[T](Iterator[T]):
    """The result of `RaftGroup.watch`. It ends with `close`, or when the program no longer refers to it."""

    def __init__(self, changes: AsyncIterator[T], thread: LoopThread) -> None:
        self._step: asyncio.Task[T] | None = None
        self._changes: AsyncIterator[T] | None = changes  # None: the watch is closed
        self._thread = thread
        self._fetched: Fetched[Any] = Fetched(thread, "change")  # with T, a watch would not be covariant as an iterator is

    def __next__(self) -> T:
        try:
            if self._changes is not None:
                change: T = self._fetched.take(self._fetch)
                return change
        except StopAsyncIteration:
            pass
        except ConnectionLost:
            if self._changes is not None:  # else the program has closed the watch, and then its client
                raise
        raise StopIteration

    def close(self) -> None:
        """End the watch and its iteration, from any thread or a signal handler."""
        self._changes = None  # the loop closes a generator that is dropped
        self._thread.call_soon(self._cancel_step)

    def __del__(self) -> None:
        if self._step is not None:
            self._thread.call_soon(self._step.cancel)

    def _cancel_step(self) -> None:
        if self._step is not None:
            self._step.cancel()

    async def _fetch(self) -> Sequence[T]:
        changes = self._changes
        if changes is None:
            raise StopAsyncIteration
        if self._step is None:
            # A task of its own outlasts an interrupted wait, whose cancellation would end the generator.
            self._step = asyncio.create_task(next_in_loop(changes))
            self._step.add_done_callback(mark_seen)
        step = self._step
        await asyncio.wait([step])
        self._step = None
        if step.cancelled():
            raise StopAsyncIteration
        return [step.result()]
