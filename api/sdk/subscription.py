"""A subscription, which passes its messages to a callback or an async iterator."""

from __future__ import annotations

import asyncio
import logging
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextvars import Context
from functools import partial
from itertools import repeat
from types import TracebackType
from typing import Any, Protocol

from majula.api.sdk.callbacks import (
    AsyncCallback,
    awaiting,
    callers,
    finish,
    is_async,
    is_in_handler,
    is_left,
    lasting_context,
    wait_for_tasks,
)
from majula.api.sdk.contexts import within
from majula.api.sdk.message import Message, typed
from majula.api.sdk.payloads import PayloadType
from majula.api.sdk.state import LOSS_REPORT_S
from majula.errors import ConnectionLost, DeadlineExceeded, InvalidRequest, MajulaError

_log = logging.getLogger("majula.sdk")


Callback = Callable[[Message], object] | Callable[[Message], Awaitable[object]]
ErrorCallback = Callable[[Message, Any], object]
"""A callback for errors, which gets the message and the exception."""


class RunCallback(ABC):
    """An async callback for several messages at a time, where each call is expensive, as from thread to thread."""

    @abstractmethod
    async def __call__(self, message: Message) -> object:
        """Handle one message."""

    @abstractmethod
    async def take_run(self, messages: deque[Message], is_over: Callable[[], bool]) -> list[tuple[Message, BaseException]]:
        """Take and handle the messages in order, each in a copy of the present context, until `is_over`.

        Returns those that failed, with their errors.
        """

    @abstractmethod
    def wrapped(self, wrap: Callable[[Callable[[Message], object]], Callable[[Message], object]]) -> RunCallback:
        """A copy of this callback, with `wrap` applied to the plain function that gets each message."""


MAX_QUEUED = 65_536
MAX_QUEUED_BYTES = 64 << 20

DRAIN_S = 30.0

_TURN = 256
"""An async callback that never waits yields to the event loop after this many messages, so that reading goes on."""


def _admitted(message: Message, admit: Callable[[Message], Message]) -> Message:
    return admit(message)


class Owner(Protocol):
    """What a subscription needs from its client."""

    def spawn(self, coroutine: Coroutine[Any, Any, None], *, name: str) -> asyncio.Task[None]: ...

    def report_slow(self, topic: str, dropped: int) -> None: ...

    async def end_subscription(self, subscription: Subscription) -> None: ...

    async def stop_messages(self, subscription: Subscription) -> None: ...


class Subscription:
    """The result of `Client.subscribe`.

    A plain callback is called as messages are read, so it must not block. An `async def` callback, or one that returns an
    awaitable, is awaited for one message after the other. Without a callback, iterate: `async for message in subscription`. In
    the last two cases up to `max_queued` messages wait. Further ones are dropped, counted in `dropped`, and reported to
    `on_state` as `slow`. Each message is handled in a fresh copy of the `contextvars` context in which the program subscribed.

    Attributes:
        topic, pattern, queue: The values that the program subscribed with.
        received: The number of messages, including dropped ones.
        dropped: The number of messages that were dropped because the queue of this subscription was full.
        failures: The number of exceptions of the callback, and of messages that do not fit the type. The subscription goes on.
    """

    def __init__(
        self,
        owner: Owner,
        topic: str,
        callback: Callback | None,
        *,
        pattern: bool,
        queue: str,
        retained: bool,
        max_queued: int,
        payload_type: PayloadType | None = None,
        shape: PayloadType | None = None,  # the earlier name of `payload_type`
        on_error: ErrorCallback | None = None,
        loop: asyncio.AbstractEventLoop | Callable[[], asyncio.AbstractEventLoop],
        follow: Callable[[object], None] | None = None,  # gets what `on_error` returns
        admit: Callable[[Message], Message] | None = None,  # the middleware, if there is no callback that it could wrap
    ) -> None:
        if callback is not None and not callable(callback):
            raise InvalidRequest("the callback is not callable")
        if on_error is not None and (not callable(on_error) or is_async(on_error)):
            raise InvalidRequest("on_error must be a plain function, not an async one")
        self.topic = topic
        self.pattern = pattern
        self.queue = queue
        self.wants_retained = retained
        self.received = self.dropped = self.failures = 0
        self._owner = owner
        self._payload_type = payload_type or shape
        self._admit = admit
        self._on_error = on_error
        self._loop: Callable[[], asyncio.AbstractEventLoop]
        self._loop = (lambda: loop) if isinstance(loop, asyncio.AbstractEventLoop) else loop
        self._follow = follow
        self._context = lasting_context()
        self._max_queued = max_queued
        self._queue: deque[Message] = deque()
        self._queued_bytes = 0
        self.enqueued = 0
        """How many messages have ever entered the queue."""
        self._unreported = 0  # dropped since the last report
        self._is_slow = False
        self._report_timer: asyncio.TimerHandle | None = None
        self._waiters: list[asyncio.Future[None]] = []
        self.is_draining = False
        self.serves_handler = is_in_handler()
        """A function, stream or job has subscribed, or has read a message of the queue group."""
        self.is_cut_off = False
        """Whether the subscription has ended with its client."""
        self._is_complete = False  # no further message comes
        self._ended = False  # the callback is not called again
        self._error: MajulaError | None = None
        self._consumer: asyncio.Task[None] | None = None
        self._callback: Callable[[Message], Any] | None = callback
        self._is_direct = callback is not None and not is_async(callback)
        if callback is not None and not self._is_direct:
            self._start(self._consume_runs(callback) if isinstance(callback, RunCallback) else self._consume(callback))

    @property
    def queued(self) -> int:
        """The number of waiting messages."""
        return len(self._queue)

    @property
    def has_callback(self) -> bool:
        """Whether a callback is set. False: messages wait for an iterator."""
        return self._callback is not None

    @property
    def unhandled(self) -> int:
        """The number of received messages that the callback has not finished. It is 0 without a callback, because an iterator
        still gets them."""
        if self._consumer is None:
            return 0
        is_busy = not self._consumer.done() and not self._waiters
        return len(self._queue) + is_busy

    def __aiter__(self) -> AsyncIterator[Message]:
        if self._callback is not None:
            raise InvalidRequest("this subscription has a callback; subscribe without a callback to iterate")
        return self

    async def __anext__(self) -> Message:
        """The next message.

        Raises:
            StopAsyncIteration: the subscription has ended, and no message waits.
            ConnectionLost: in a handler, if the subscription has ended with its client.
            MajulaError: the gateway withdrew the subscription.
        """
        if self.queue and not self.serves_handler:
            self.serves_handler = is_in_handler()
        while not self._queue:
            if self._error is not None:
                raise self._error
            if self._ended:
                if self.is_cut_off and is_in_handler():
                    raise ConnectionLost(f"the subscription to {self.topic} has ended with its client")
                raise StopAsyncIteration
            await self._arrival()
        return self._pop()

    async def receive(self, *, timeout_s: float | None = None) -> Message:
        """Return the next message, without a loop.

        Args:
            timeout_s: The seconds to wait. With None, there is no limit.
        Raises:
            DeadlineExceeded: no message came in time.
            ConnectionLost: the subscription has ended, and no message waits.
            MajulaError: the gateway withdrew the subscription.
        """
        (message,) = await self.receive_some(1, timeout_s=timeout_s)
        return message

    async def receive_some(self, limit: int, *, timeout_s: float | None = None) -> list[Message]:
        """Return the waiting messages, at most `limit`; if none waits, the next one. Raises what `receive` raises."""
        try:
            async with asyncio.timeout(timeout_s):
                messages = [await anext(aiter(self))]
        except TimeoutError:
            raise DeadlineExceeded(f"no message on {self.topic} in time") from None
        except StopAsyncIteration:
            raise ConnectionLost(f"the subscription to {self.topic} has ended") from None
        while self._queue and len(messages) < limit:
            messages.append(self._pop())
        return messages

    async def __aenter__(self) -> Subscription:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        await self.unsubscribe()

    async def unsubscribe(self) -> None:
        """End the subscription. An iterator still gets the queued messages.

        An async callback finishes its present message, and is not called again. With `drain` it handles the queued ones too.
        """
        await self._owner.end_subscription(self)

    async def drain(self, *, timeout_s: float = DRAIN_S) -> None:
        """End the subscription after its last message: no new ones come, and the callback handles those that have come.

        Without a callback, return when no further message comes. An iterator gets the queued ones, then it ends.

        Args:
            timeout_s: The seconds to wait for the callback.
        Raises:
            DeadlineExceeded: messages are left; the callback does not get them any more.
        """
        self.is_draining = True
        try:
            async with asyncio.timeout(timeout_s):
                await self._owner.stop_messages(self)
                self._is_complete = True
                self._wake()
                consumer = self._consumer  # it may have started with the last messages
                if consumer is None or consumer not in callers():
                    await wait_for_tasks([consumer] if consumer else [])
                    self.end()
        except TimeoutError:
            count = self.unhandled
            self.end()
            raise DeadlineExceeded(f"{count} messages on {self.topic} were not handled in {timeout_s:g} s") from None

    def take(self, messages: list[Message]) -> None:
        """Take received messages: call the callback, or queue them."""
        self.received += len(messages)
        if self._payload_type is not None:
            messages = self._convert(messages, typed, self._payload_type)
        if self._admit is not None:
            messages = self._convert(messages, _admitted, self._admit)
        if self._is_direct:
            shared = self._context.copy()
            left = shared.run(self._call_directly, messages, shared)
            if not left:
                return
            messages = left
        room = self._max_queued - len(self._queue)
        if len(messages) > room or self._queued_bytes > MAX_QUEUED_BYTES:
            room = max(room, 0) if self._queued_bytes <= MAX_QUEUED_BYTES else 0
            self._drop(len(messages) - room)
            messages = messages[:room]
        self._queue.extend(messages)
        self.enqueued += len(messages)
        for message in messages:
            self._queued_bytes += len(message.data)
        if self._waiters:
            self._wake()

    def end(self, error: MajulaError | None = None) -> asyncio.Task[None] | None:
        """End without a word to the gateway. Returns the task of an async callback, which finishes its present message."""
        self._ended = True
        self._error = self._error or error
        self._wake()
        self._report()
        return self._consumer

    def forget_after(self, enqueued: int) -> None:
        """Drop the waiting messages that came after so many had entered the queue."""
        for _ in range(min(len(self._queue), self.enqueued - enqueued)):
            self._queued_bytes -= len(self._queue.pop().data)

    def cut_off(self, error: MajulaError | None) -> None:
        """End with the client. error: the error by which the gateway has closed the client."""
        self.is_cut_off = self.is_cut_off or not self._ended
        self.end(error)

    def _call_directly(self, messages: list[Message], shared: Context) -> list[Message] | None:
        """Call a plain callback. Returns the messages that must wait, because it has left something to await.

        This runs in `shared`. While that has no variable it is as good as a fresh copy, which costs a tenth of a delivery.
        """
        callback = self._callback
        context = shared
        assert callback is not None
        for message in messages:
            if self._ended:
                break
            try:
                result = (context := self._context.copy()).run(callback, message) if shared else callback(message)
                if result is not None and is_left(result):
                    self._is_direct = False
                    self._start(self._go_on(callback, message, result, context))
                    return messages[[one is message for one in messages].index(True) + 1 :]
            except SystemExit, KeyboardInterrupt:
                raise
            except BaseException as error:
                context.copy().run(self._failed, message, error)
        return None

    def _start(self, consuming: Coroutine[Any, Any, None]) -> None:
        self._consumer = self._owner.spawn(consuming, name=f"majula subscription {self.topic}")

    async def _go_on(
        self, callback: Callable[[Message], Any], message: Message, result: Awaitable[object], context: Context
    ) -> None:
        """A plain callback has returned an awaitable for `message`. From now on it is treated as an async one."""
        await within(context, finish(result, partial(self._failed, message)))
        await self._consume(awaiting(callback))

    async def _consume(self, callback: Callable[[Message], Any]) -> None:
        awaited = AsyncCallback(callback, self._context, self._failed)
        while not self._ended:
            if self._queue:
                await awaited.handle(self._turn())
                if self._queue:
                    await asyncio.sleep(0)
            elif self._is_complete:
                return
            else:
                await self._arrival()

    def _turn(self) -> Iterator[Message]:
        """The waiting messages, as they are asked for. This is `_pop` without the cost of a call."""
        queue = self._queue
        for _ in repeat(None, _TURN):
            if self._ended or not queue:
                return
            if self._is_slow:
                yield self._pop()
            else:
                message = queue.popleft()
                self._queued_bytes -= len(message.data)
                yield message

    async def _consume_runs(self, callback: RunCallback) -> None:
        while not self._ended:
            if not self._queue:
                if self._is_complete:
                    return
                await self._arrival()
                continue
            run = deque(self._pop() for _ in range(min(len(self._queue), _TURN)))
            for message, error in await callback.take_run(run, lambda: self._ended):
                self._context.copy().run(self._failed, message, error)
            self._queue.extendleft(reversed(run))

    def _pop(self) -> Message:
        message = self._queue.popleft()
        self._queued_bytes -= len(message.data)
        if self._is_slow and not self._queue:
            self._is_slow = False
            self._report()
        return message

    async def _arrival(self) -> None:
        waiter = self._loop().create_future()
        self._waiters.append(waiter)
        try:
            await waiter
        finally:
            if waiter in self._waiters:
                self._waiters.remove(waiter)

    def _wake(self) -> None:
        waiters = self._waiters
        self._waiters = []
        for waiter in waiters:
            if not waiter.done():
                waiter.set_result(None)

    def _drop(self, count: int) -> None:
        """Report the first drop, and the rest once the program has caught up: not every message."""
        self.dropped += count
        self._unreported += count
        if not self._is_slow:
            self._is_slow = True
            self._report()
        elif self._report_timer is None:
            # The program may never catch up.
            self._report_timer = self._loop().call_later(LOSS_REPORT_S, self._report)

    def _report(self) -> None:
        if self._report_timer is not None:
            self._report_timer.cancel()
            self._report_timer = None
        count = self._unreported
        self._unreported = 0
        if count:
            self._owner.report_slow(self.topic, count)

    def _convert[T](self, messages: list[Message], convert: Callable[[Message, T], Message], by: T) -> list[Message]:
        converted: list[Message] = []
        fresh_context = self._context.copy
        for message in messages:
            context = fresh_context()
            try:
                converted.append(context.run(convert, message, by))
            except SystemExit, KeyboardInterrupt:
                raise
            except BaseException as error:  # InvalidRequest, or what the type's own code or a middleware raises
                context.run(self._failed, message, error)
        return converted

    def _failed(self, message: Message, error: BaseException) -> None:
        self.failures += 1
        if self._on_error is not None:
            try:
                result = self._on_error(message, error)
                if self._follow is not None:
                    self._follow(result)
            except SystemExit, KeyboardInterrupt:
                raise
            except BaseException:
                _log.exception("callback.failed topic=%s", self.topic)
        elif isinstance(error, InvalidRequest):
            _log.error("message.unfit topic=%s error=%s", message.topic, error)  # no traceback: the publisher's mistake
        else:
            _log.error("callback.failed topic=%s", self.topic, exc_info=error)
