"""The queue of received private messages, which a callback or an async iterator takes."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextvars import Context
from typing import Any

from majula.api.sdk.callbacks import (
    AsyncCallback,
    awaiting,
    finish,
    is_async,
    lasting_context,
    must_be_awaited,
    wait_for_tasks,
)
from majula.api.sdk.contexts import within
from majula.api.sdk.message import PrivateMessage
from majula.errors import InvalidRequest
from majula.flow import headers_size

_log = logging.getLogger("majula.sdk")

MAX_QUEUED = 4_096
MAX_QUEUED_BYTES = 16 << 20
"""Limits of the queue, exceeded by one frame at most. A full queue stops the acknowledgements until it is half empty."""

Callback = Callable[[PrivateMessage], object] | Callable[[PrivateMessage], Awaitable[object]]

_TURN = 256
"""An async callback that never waits yields to the event loop after this many messages, so that reading goes on."""


def _size(message: PrivateMessage) -> int:
    return len(message.data) + headers_size(message.headers) if message.headers else len(message.data)


class Inbox:
    """The received private messages of one client, in order.

    Args:
        spawn: starts a task that ends with the client.
        on_room: called when a full queue is half empty.
    """

    def __init__(self, *, spawn: Callable[..., asyncio.Task[None]], on_room: Callable[[], None]) -> None:
        self.failures = 0
        """Number of exceptions of the callback. Each is logged; the next message follows."""
        self._spawn = spawn
        self._on_room = on_room
        self.is_full = False
        """Acknowledge no further message before `on_room` is called. True from reaching a limit until half of the messages are
        taken."""
        self._queue: deque[PrivateMessage] = deque()
        self._queued_bytes = 0
        self._callback: Callable[[PrivateMessage], Any] | None = None
        self._context = Context()  # in which the callback was set; each message gets a copy
        self._is_direct = False  # a plain callback: called as messages are read
        self._consumer: asyncio.Task[None] | None = None
        self._readers: deque[asyncio.Future[None]] = deque()
        self._is_complete = False  # no further message comes
        self._is_closed = False

    def __len__(self) -> int:
        return len(self._queue)

    @property
    def has_callback(self) -> bool:
        """Whether a callback is set. False: messages wait for an iterator."""
        return self._callback is not None

    @property
    def unhandled(self) -> int:
        """Number of received messages that the callback has not finished. 0 without a callback: an iterator still gets them."""
        if self._consumer is None:
            return 0
        is_busy = not self._consumer.done() and not self._readers
        unhandled = len(self._queue)
        if is_busy:
            unhandled += 1
        return unhandled

    def add(self, messages: list[PrivateMessage]) -> None:
        """Take received messages: call the callback, or queue them, even over the limit: they are acknowledged already."""
        for at, message in enumerate(messages):
            if not self._is_direct:  # the callback may have replaced itself during the message before
                self._put(messages[at:])
                return
            self._call(message)

    def set_callback(self, callback: Callback | None) -> None:
        """Set the callback, which gets the waiting messages first. None: messages wait for an iterator.

        Raises:
            InvalidRequest: it is not callable.
        """
        if callback is not None and not callable(callback):
            raise InvalidRequest("the callback is not callable")
        if self._consumer is not None:
            self._consumer = None  # it finishes its present message
            self._wake(len(self._readers))
        self._callback = callback
        self._context = lasting_context()
        self._is_direct = callback is not None and not is_async(callback)
        if self._is_direct:
            while self._queue and self._is_direct:
                self._call(self._pop())
        elif callback is not None:
            self._consumer = self._spawn(self._consume(callback), name="majula messages")

    async def next(self) -> PrivateMessage | None:
        """The next message; None: the client is closed and no message waits.

        Raises:
            InvalidRequest: a callback is set.
        """
        if self._callback is not None:
            raise InvalidRequest("this client has a callback for private messages; remove it with on_message(None) to iterate")
        while not self._queue:
            if self._is_closed:
                return None
            await self._arrival()
        return self._pop()

    async def finish(self) -> None:
        """No further message comes. Return when the callback has handled the waiting ones."""
        self._is_complete = True
        self._wake(len(self._readers))
        await wait_for_tasks([self._consumer] if self._consumer else [])

    def close(self) -> asyncio.Task[None] | None:
        """No further message comes. An iterator still gets the waiting ones.

        Returns the task of an async callback, which finishes its present message.
        """
        self._is_closed = True
        self._wake(len(self._readers))
        return self._consumer

    def _put(self, messages: list[PrivateMessage]) -> None:
        self._queue.extend(messages)
        for message in messages:
            self._queued_bytes += _size(message)
        self.is_full = self.is_full or len(self._queue) >= MAX_QUEUED or self._queued_bytes >= MAX_QUEUED_BYTES
        self._wake(len(messages))

    def _pop(self) -> PrivateMessage:
        message = self._queue.popleft()
        self._queued_bytes -= _size(message)
        if self.is_full and len(self._queue) <= MAX_QUEUED // 2 and self._queued_bytes <= MAX_QUEUED_BYTES // 2:
            self.is_full = False
            self._on_room()
        return message

    def _call(self, message: PrivateMessage) -> None:
        callback = self._callback
        context = self._context.copy()
        assert callback is not None
        try:
            if (result := context.run(callback, message)) is not None and must_be_awaited(result):
                task = self._spawn(self._go_on(callback, result, context), name="majula messages")
                if self._callback is callback:  # it has not replaced itself
                    self._is_direct = False
                    self._consumer = task
        except SystemExit, KeyboardInterrupt:
            raise
        except BaseException as error:
            context.run(self.failed, error)

    async def _go_on(self, callback: Callable[[PrivateMessage], Any], result: Awaitable[object], context: Context) -> None:
        """A plain callback has returned an awaitable. From now on it is treated as an async one."""
        await within(context, finish(result, self.failed))
        await self._consume(awaiting(callback))

    async def _consume(self, callback: Callable[[PrivateMessage], Any]) -> None:
        task = asyncio.current_task()
        awaited = AsyncCallback(callback, self._context, lambda _, error: self.failed(error))
        while not self._is_closed and self._consumer is task:
            if self._queue:
                await awaited.handle(self._turn(task))
                if self._queue:
                    await asyncio.sleep(0)
            elif self._is_complete:
                return
            else:
                await self._arrival()

    def _turn(self, task: asyncio.Task[Any] | None) -> Iterator[PrivateMessage]:
        """The waiting messages, as they are asked for, while they are for this task."""
        for _ in range(_TURN):
            if self._is_closed or self._consumer is not task or not self._queue:
                return
            yield self._pop()

    async def _arrival(self) -> None:
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._readers.append(waiter)
        try:
            await waiter
        except asyncio.CancelledError:
            if waiter.done() and not waiter.cancelled():
                self._wake(1)  # another reader takes the message instead
            raise
        finally:
            with contextlib.suppress(ValueError):
                self._readers.remove(waiter)

    def _wake(self, number: int) -> None:
        """Wake up to `number` readers, in the order in which they came."""
        while number > 0 and self._readers:
            waiter = self._readers.popleft()
            if not waiter.done():
                waiter.set_result(None)
                number -= 1

    def failed(self, error: BaseException) -> None:
        """Count and log what the program's code has raised for a message."""
        self.failures += 1
        _log.error("callback.failed messages", exc_info=error)
