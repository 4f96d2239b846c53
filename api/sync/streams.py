"""Runs a generator of the synchronous client in a thread of its own.

Not in a callback thread, because it waits for its reader, and must not keep other calls waiting. In one thread from its beginning
to its `finally`, because connections to databases often belong to a thread.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import threading
from collections.abc import AsyncGenerator, Callable, Iterator
from contextvars import copy_context
from typing import Any

from majula.api.sdk.callbacks import callback_task
from majula.api.sdk.streams import BATCH_BYTES
from majula.wire.values import Encoded, encode_value

_ITEMS = 256
"""The thread waits at so many items or `BATCH_BYTES`, until the event loop has taken them."""


def generator_in_thread(function: Callable[..., Iterator[Any]]) -> Callable[..., AsyncGenerator[Encoded]]:
    """An async generator function with the signature and the items of a plain one."""

    @functools.wraps(function)
    async def run(*arguments: Any, **keywords: Any) -> AsyncGenerator[Encoded]:
        async with contextlib.aclosing(items_from_thread(lambda: function(*arguments, **keywords))) as items:
            async for item in items:
                yield item

    return run


async def items_from_thread(make: Callable[[], Iterator[Any]]) -> AsyncGenerator[Encoded]:
    """The items of the iterator that `make` returns. Closing this returns when that is closed, at its next item."""
    feed = _Feed()
    context = copy_context()
    context.run(callback_task.set, asyncio.current_task())
    threading.Thread(target=context.run, args=(feed.run, make), name="majula stream", daemon=True).start()
    try:
        while items := await feed.take():
            for item in items:
                yield item
    finally:
        await feed.close()
        if feed.error is not None:
            raise feed.error


def as_exception(error: BaseException) -> Exception:
    """What a thread has raised, in a form that the event loop can raise.

    SystemExit would end the loop, and a coroutine cannot raise StopIteration. In a thread they are exceptions like others, so the
    loop gets one of the same name.
    """
    if isinstance(error, Exception) and not isinstance(error, StopIteration):
        return error
    named: Exception = type(type(error).__name__, (Exception,), {})(*error.args)
    return named.with_traceback(error.__traceback__)


class _Feed:
    """Items on their way from the thread, which calls `run`, to the event loop."""

    def __init__(self) -> None:
        self.error: Exception | None = None
        self._loop = asyncio.get_running_loop()
        self._news = asyncio.Event()
        self._room = threading.Condition()
        self._items: list[Encoded] = []
        self._bytes = 0
        self._is_closed = self._has_ended = False

    def run(self, make: Callable[[], Iterator[Any]]) -> None:
        try:
            items = make()
            try:
                for item in items:
                    if not self._put(Encoded(*encode_value(item))):  # here, because the generator may use its buffer again
                        break
            finally:
                if (close := getattr(items, "close", None)) is not None:
                    close()
        except BaseException as error:
            self.error = as_exception(error)
        self._has_ended = True
        self._wake_loop()

    async def take(self) -> list[Encoded]:
        """The waiting items, or the next ones; none: the iterator has ended."""
        while True:
            self._news.clear()
            has_ended = self._has_ended
            with self._room:
                items = self._items
                self._items = []
                self._bytes = 0
                self._room.notify()
            if items or has_ended:
                return items
            await self._news.wait()

    async def close(self) -> None:
        with self._room:
            self._is_closed = True
            self._room.notify()
        while not self._has_ended:
            self._news.clear()
            await self._news.wait()

    def _put(self, item: Encoded) -> bool:
        with self._room:
            if not self._items:
                self._wake_loop()
            self._items.append(item)
            self._bytes += len(item.data)
            while (len(self._items) >= _ITEMS or self._bytes >= BATCH_BYTES) and not self._is_closed:
                self._room.wait()
            return not self._is_closed

    def _wake_loop(self) -> None:
        with contextlib.suppress(RuntimeError):  # the client is closed, and its loop with it
            self._loop.call_soon_threadsafe(self._news.set)
