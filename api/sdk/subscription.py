"""A subscription, which passes its messages to the program's callback or to an async iterator.

The client hands each received message to `Subscription.take`. It reaches the program in one of four ways:

    the program has          the message is                   by
    a plain callback         handled at once                  `_call_directly`
    an async callback        queued, and handled in a task    `_await_each`
    a `RunCallback`          queued, and handled in a task    `_await_runs`
    no callback              queued until the program asks    `__anext__`

Each message passes these methods, so they avoid calls. `callbacks` has the rules for what the program's code may raise.
"""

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
    lasting_context,
    must_be_awaited,
    wait_for_tasks,
)
from majula.api.sdk.contexts import within
from majula.api.sdk.message import Message, typed
from majula.api.sdk.payloads import PayloadType
from majula.api.sdk.state import LOSS_REPORT_S
from majula.errors import ConnectionLost, DeadlineExceeded, InvalidRequest, MajulaError

_log = logging.getLogger("majula.sdk")

MAX_QUEUED = 65_536
"""The default limit for the number of messages in the queue of a subscription."""
MAX_QUEUED_RETAINED = MAX_QUEUED + 262_144
"""That default with `retained`. A gateway sends all stored values at once, faster than a loop of the program takes them."""
MAX_QUEUED_BYTES = 64 << 20
"""A queue with more bytes of payload takes no further message, whatever `max_queued` allows."""
DRAIN_S = 30.0
"""The default timeout of each `drain` of the client."""

_MAX_RUN = 256
"""A callback gets so many queued messages in a row. Its task then yields, so that reading goes on even if it never waits."""

Callback = Callable[[Message], object] | Callable[[Message], Awaitable[object]]
ErrorCallback = Callable[[Message, Any], object]
"""A callback for errors, which gets the message and the exception."""


class RunCallback(ABC):
    """An async callback that takes several messages at a time because each call is expensive, as one to another thread is."""

    @abstractmethod
    async def __call__(self, message: Message) -> object:
        """Handle one message."""

    @abstractmethod
    async def take_run(self, messages: deque[Message], is_over: Callable[[], bool]) -> list[tuple[Message, BaseException]]:
        """Remove the messages in order, and handle each in a copy of the present context. Stop early if `is_over` is true.

        Return the messages that have failed, with their errors.
        """

    @abstractmethod
    def wrapped(self, wrap: Callable[[Callable[[Message], object]], Callable[[Message], object]]) -> RunCallback:
        """Return a copy of this callback, with `wrap` applied to the plain function that gets each message."""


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
        shape: PayloadType | None = None,  # This is the earlier name of `payload_type`.
        on_error: ErrorCallback | None = None,
        loop: asyncio.AbstractEventLoop | Callable[[], asyncio.AbstractEventLoop],
        follow: Callable[[object], None] | None = None,
        admit: Callable[[Message], Message] | None = None,
    ) -> None:
        if callback is not None and not callable(callback):
            raise InvalidRequest("the callback is not callable")
        if on_error is not None and (not callable(on_error) or is_async(on_error)):
            raise InvalidRequest("on_error must be a plain function, not an async one")

        self.topic = topic
        self.pattern = pattern
        self.queue = queue
        self.wants_retained = retained
        self.received = 0
        self.dropped = 0
        self.failures = 0
        self.enqueued = 0
        """The number of messages that have ever entered the queue."""
        self.is_draining = False
        self.serves_handler = is_in_handler()
        """Whether a function, a stream or a job has subscribed, or has read a message of the queue group."""
        self.is_cut_off = False
        """Whether the subscription has ended with its client."""

        self._owner = owner
        self._get_loop: Callable[[], asyncio.AbstractEventLoop]
        if isinstance(loop, asyncio.AbstractEventLoop):
            self._get_loop = lambda: loop
        else:
            self._get_loop = loop
        self._context = lasting_context()
        self._payload_type = payload_type or shape
        self._admit = admit
        """It passes a message through the middleware, if there is no callback that the middleware could wrap."""
        self._on_error = on_error
        self._follow = follow
        """It gets the result of `on_error`, which may have to be awaited."""

        self._queue: deque[Message] = deque()
        self._max_queued = max_queued
        self._queued_bytes = 0
        self._waiters: list[asyncio.Future[None]] = []

        self._is_slow = False
        """Whether a message was dropped since the program last emptied the queue."""
        self._unreported_drops = 0
        self._report_timer: asyncio.TimerHandle | None = None

        self._is_complete = False
        """Whether the last message has arrived. The callback still gets the queued ones."""
        self._has_ended = False
        """Whether the callback must not be called again. An iterator still gets the queued messages."""
        self._error: MajulaError | None = None

        self._callback: Callable[[Message], Any] | None = callback
        self._is_direct = callback is not None and not is_async(callback)
        """Whether `take` calls the callback itself, without the queue."""
        self._task: asyncio.Task[None] | None = None
        """The task that awaits the callback, if that is needed."""
        if callback is not None and not self._is_direct:
            if isinstance(callback, RunCallback):
                self._start_task(self._await_runs(callback))
            else:
                self._start_task(self._await_each(callback))

    # --- what the program uses

    @property
    def queued(self) -> int:
        """The number of waiting messages."""
        return len(self._queue)

    @property
    def has_callback(self) -> bool:
        """Whether a callback is set. Without one, the messages wait for an iterator."""
        return self._callback is not None

    @property
    def unhandled(self) -> int:
        """The number of received messages that the callback has not finished.

        It is 0 without a callback, because an iterator still gets them.
        """
        if self._task is None:
            return 0
        is_busy = not self._task.done() and not self._waiters
        unhandled = len(self._queue)
        if is_busy:
            unhandled += 1
        return unhandled

    def __aiter__(self) -> AsyncIterator[Message]:
        if self._callback is not None:
            raise InvalidRequest("this subscription has a callback; subscribe without a callback to iterate")
        return self

    async def __anext__(self) -> Message:
        """Return the next message.

        Raises:
            StopAsyncIteration: the subscription has ended, and no message waits.
            ConnectionLost: in a handler, if the subscription has ended with its client.
            MajulaError: the gateway withdrew the subscription.
        """
        # A client that drains leaves its queue groups early, except those that its handlers need.
        if self.queue and not self.serves_handler:
            self.serves_handler = is_in_handler()
        while not self._queue:
            if self._error is not None:
                raise self._error
            if self._has_ended:
                # A handler whose loop just ended would return as if its work were complete.
                if self.is_cut_off and is_in_handler():
                    raise ConnectionLost(f"the subscription to {self.topic} has ended with its client")
                raise StopAsyncIteration
            await self._wait_for_change()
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
        """Return up to `limit` waiting messages. If none waits, wait for the next one. The errors are those of `receive`."""
        try:
            async with asyncio.timeout(timeout_s):
                first = await anext(aiter(self))  # `aiter` refuses a subscription that has a callback.
        except TimeoutError:
            raise DeadlineExceeded(f"no message on {self.topic} in time") from None
        except StopAsyncIteration:
            raise ConnectionLost(f"the subscription to {self.topic} has ended") from None

        messages = [first]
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

        Without a callback, return when no further message comes. An iterator gets the queued ones, and then ends.

        Args:
            timeout_s: The seconds to wait for the callback.
        Raises:
            DeadlineExceeded: messages are left, which the callback does not get any more.
        """
        self.is_draining = True
        try:
            async with asyncio.timeout(timeout_s):
                await self._owner.stop_messages(self)
                self._is_complete = True
                self._wake_waiters()
                # Only now is it known whether there is a task: one of the last messages may have started it.
                if self._task is not None:
                    if self._task in callers():
                        return  # The callback cannot wait for itself. Its task goes on until the queue is empty.
                    await wait_for_tasks([self._task])
                self.end()
        except TimeoutError:
            unhandled = self.unhandled
            self.end()
            raise DeadlineExceeded(f"{unhandled} messages on {self.topic} were not handled in {timeout_s:g} s") from None

    # --- what the client calls

    def take(self, messages: list[Message]) -> None:
        """Pass received messages to a plain callback, or queue them. Drop those for which the queue has no room."""
        self.received += len(messages)
        if self._payload_type is not None:
            messages = self._convert(messages, typed, self._payload_type)
        if self._admit is not None:
            messages = self._convert(messages, _admitted, self._admit)

        if self._is_direct:
            shared_context = self._context.copy()
            remaining = shared_context.run(self._call_directly, messages, shared_context)
            if not remaining:
                return
            messages = remaining

        room = self._max_queued - len(self._queue)
        has_too_many_bytes = self._queued_bytes > MAX_QUEUED_BYTES
        if len(messages) > room or has_too_many_bytes:
            room = 0 if has_too_many_bytes else max(room, 0)
            self._count_drops(len(messages) - room)
            messages = messages[:room]

        self._queue.extend(messages)
        self.enqueued += len(messages)
        for message in messages:
            self._queued_bytes += len(message.data)
        if self._waiters:
            self._wake_waiters()

    def end(self, error: MajulaError | None = None) -> asyncio.Task[None] | None:
        """End the subscription without telling the gateway. An iterator raises `error` after the queued messages.

        Return the task of an async callback, which still finishes its present message, or None if there is no such task.
        """
        self._has_ended = True
        if self._error is None:
            self._error = error
        self._wake_waiters()
        self._report_drops()
        return self._task

    def forget_after(self, enqueued: int) -> None:
        """Discard the waiting messages that came after the attribute `enqueued` had this value."""
        arrived_later = self.enqueued - enqueued
        for _ in range(min(len(self._queue), arrived_later)):
            newest = self._queue.pop()
            self._queued_bytes -= len(newest.data)

    def cut_off(self, error: MajulaError | None) -> None:
        """End the subscription with its client. If the gateway has closed the client, `error` is its reason."""
        if not self._has_ended:
            self.is_cut_off = True
        self.end(error)

    # --- calling the program's code

    def _convert[T](self, messages: list[Message], convert: Callable[[Message, T], Message], argument: T) -> list[Message]:
        """Return `convert(message, argument)` for each message. Report and omit those for which it raises."""
        converted: list[Message] = []
        fresh_context = self._context.copy
        for message in messages:
            context = fresh_context()
            try:
                converted.append(context.run(convert, message, argument))
            except SystemExit, KeyboardInterrupt:
                raise
            except BaseException as error:  # Besides InvalidRequest, the type's own code or a middleware may raise anything.
                context.run(self._report_failure, message, error)
        return converted

    def _call_directly(self, messages: list[Message], shared_context: Context) -> list[Message] | None:
        """Call a plain callback for each message. The caller runs this method in `shared_context`.

        If the callback returns an awaitable, it counts as async from then on. Return the later messages, which must wait for it.
        """
        callback = self._callback
        assert callback is not None
        context = shared_context
        for message in messages:
            if self._has_ended:
                break
            try:
                # Each message needs a fresh copy of the context, which costs a tenth of a delivery. So the shared one
                # serves for as long as it is empty.
                if shared_context:
                    context = self._context.copy()
                    result = context.run(callback, message)
                else:
                    result = callback(message)
                # Most callbacks return None, which spares the call.
                if result is not None and must_be_awaited(result):
                    self._is_direct = False
                    self._start_task(self._continue_as_async(callback, message, result, context))
                    return _messages_after(message, messages)
            except SystemExit, KeyboardInterrupt:
                raise
            except BaseException as error:
                # It takes a copy, because the shared context cannot be entered a second time.
                context.copy().run(self._report_failure, message, error)
        return None

    def _start_task(self, coroutine: Coroutine[Any, Any, None]) -> None:
        self._task = self._owner.spawn(coroutine, name=f"majula subscription {self.topic}")

    async def _continue_as_async(
        self, callback: Callable[[Message], Any], message: Message, result: Awaitable[object], context: Context
    ) -> None:
        """Await the `result` that a plain callback has returned for `message`. Then treat the callback as an async one."""
        report_failure = partial(self._report_failure, message)
        await within(context, finish(result, report_failure))
        await self._await_each(awaiting(callback))

    async def _await_each(self, callback: Callable[[Message], Any]) -> None:
        """Await the callback for one queued message after the other, until the subscription has ended or is drained."""
        async_callback = AsyncCallback(callback, self._context, self._report_failure)
        while not self._has_ended:
            if self._queue:
                await async_callback.handle(self._next_run())
                if self._queue:
                    await asyncio.sleep(0)  # The callback may never have waited; see `_MAX_RUN`.
            elif self._is_complete:
                return
            else:
                await self._wait_for_change()

    async def _await_runs(self, callback: RunCallback) -> None:
        """Await the callback for one run of queued messages after the other, until the subscription has ended or is drained."""
        while not self._has_ended:
            if self._queue:
                length = min(len(self._queue), _MAX_RUN)
                run = deque(self._pop() for _ in range(length))
                failures = await callback.take_run(run, lambda: self._has_ended)
                for message, error in failures:
                    self._context.copy().run(self._report_failure, message, error)
                # If the subscription has ended meanwhile, the rest of the run counts as unhandled.
                self._queue.extendleft(reversed(run))
            elif self._is_complete:
                return
            else:
                await self._wait_for_change()

    def _report_failure(self, message: Message, error: BaseException) -> None:
        """Count a failed message, and pass it to `on_error`. Without that function, log it."""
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
            # The mistake is the publisher's, so a traceback would not help.
            _log.error("message.unfit topic=%s error=%s", message.topic, error)
        else:
            _log.error("callback.failed topic=%s", self.topic, exc_info=error)

    # --- the queue

    def _pop(self) -> Message:
        """Remove the oldest message, and return it. If the program has caught up with that, report its remaining losses."""
        message = self._queue.popleft()
        self._queued_bytes -= len(message.data)
        if self._is_slow and not self._queue:
            self._is_slow = False
            self._report_drops()
        return message

    def _next_run(self) -> Iterator[Message]:
        """Yield up to `_MAX_RUN` messages. Each stays in the queue until it is asked for."""
        queue = self._queue
        for _ in repeat(None, _MAX_RUN):
            if self._has_ended or not queue:
                return
            if self._is_slow:
                yield self._pop()
            else:
                # This is `_pop` without the cost of a call.
                message = queue.popleft()
                self._queued_bytes -= len(message.data)
                yield message

    async def _wait_for_change(self) -> None:
        """Wait until messages arrive, or the subscription is complete or has ended."""
        waiter = self._get_loop().create_future()
        self._waiters.append(waiter)
        try:
            await waiter
        finally:
            # A cancelled waiter is still listed. They would pile up if `receive` kept timing out.
            if waiter in self._waiters:
                self._waiters.remove(waiter)

    def _wake_waiters(self) -> None:
        waiters = self._waiters
        self._waiters = []
        for waiter in waiters:
            # It may be cancelled, and its task has not run since.
            if not waiter.done():
                waiter.set_result(None)

    def _count_drops(self, count: int) -> None:
        """Count dropped messages. The first are reported at once, and later ones as a sum when the program has caught up."""
        self.dropped += count
        self._unreported_drops += count
        if not self._is_slow:
            self._is_slow = True
            self._report_drops()
        elif self._report_timer is None:
            # The program may never catch up.
            self._report_timer = self._get_loop().call_later(LOSS_REPORT_S, self._report_drops)

    def _report_drops(self) -> None:
        """Tell the client how many messages were dropped since the last report, if any were."""
        if self._report_timer is not None:
            self._report_timer.cancel()
            self._report_timer = None
        count = self._unreported_drops
        self._unreported_drops = 0
        if count:
            self._owner.report_slow(self.topic, count)


def _admitted(message: Message, admit: Callable[[Message], Message]) -> Message:
    """Call `admit` with the order of arguments that `Subscription._convert` uses."""
    return admit(message)


def _messages_after(message: Message, messages: list[Message]) -> list[Message]:
    """Return the messages that follow this very object. `list.index` could stop at an earlier message that equals it."""
    position = next(index for index, candidate in enumerate(messages) if candidate is message)
    return messages[position + 1 :]
