"""The program's own code, called by the client: callbacks, functions, types of payloads; and the tasks that run it.

Whatever it raises, CancelledError included, concerns one message or one call. SystemExit and KeyboardInterrupt end the program,
as everywhere in asyncio.
"""

from __future__ import annotations

import asyncio
import inspect
import logging
from collections.abc import Awaitable, Callable, Collection, Coroutine, Generator, Iterable
from contextvars import Context, ContextVar, copy_context
from time import monotonic
from types import CoroutineType, coroutine
from typing import Any, Final, TypeGuard
from weakref import WeakSet

from majula.api.sdk.incoming import arrival
from majula.errors import InvalidRequest

_log = logging.getLogger("majula.sdk")


def is_async(callback: Callable[..., object]) -> bool:
    """Whether a callback has to be awaited: an `async def`, or an object whose `__call__` is one."""
    return inspect.iscoroutinefunction(callback) or inspect.iscoroutinefunction(getattr(callback, "__call__", None))  # noqa: B004  # the method is inspected, not tested for


def is_generator(function: Callable[..., object]) -> bool:
    """Whether a function is written with `yield`, plain or async, also if it is the `__call__` of an object."""
    kinds = (inspect.isgeneratorfunction, inspect.isasyncgenfunction)
    return any(kind(one) for kind in kinds for one in (function, type(function).__call__))


def must_be_awaited(result: object) -> TypeGuard[Awaitable[object]]:
    """Whether a plain callback has left the client something to await, as `lambda message: client.publish("b")` does.

    A task or another future runs by itself. The program may have started it to handle several messages at one time.
    """
    return type(result) is CoroutineType or (inspect.isawaitable(result) and not isinstance(result, asyncio.Future))


def awaiting(callback: Callable[[Any], object]) -> Callable[[Any], Coroutine[Any, Any, None]]:
    """An async callback out of a plain one that may leave something to await."""

    async def call(message: Any) -> None:
        result = callback(message)
        if must_be_awaited(result):
            await result

    return call


async def finish(result: Awaitable[object], on_error: Callable[[BaseException], None]) -> None:
    """Await what a plain callback has left."""
    task = asyncio.current_task()
    try:
        await result
    except BaseException as error:
        if ends_task(error, task):
            raise
        on_error(error)


_HANDLED: Final = object()


class AsyncCallback:
    """Awaits a callback in the present task for one message after the other, each in a fresh copy of `context`.

    One generator awaits them all, and is resumed in the context of the present message. `contexts.within` would make a generator
    and a StopIteration for each message, which costs a fifth of its way from the publisher.
    """

    def __init__(
        self, callback: Callable[[Any], Awaitable[object]], context: Context, on_error: Callable[[Any, BaseException], None]
    ) -> None:
        self._context = context
        self._steps: Any = _each_sent(callback, on_error, asyncio.current_task())
        self._steps.send(None)

    @coroutine
    def handle(self, messages: Iterable[object]) -> Generator[Any, Any]:
        """Handle the messages, each after the one before. Await the result."""
        send = self._steps.send
        fresh_context = self._context.copy
        for message in messages:
            context = fresh_context()
            waited_for = context.run(send, message)
            while waited_for is not _HANDLED:
                try:
                    step = send
                    sent = yield waited_for
                except BaseException as error:  # the task is cancelled, or its coroutine closed
                    step = self._steps.throw
                    sent = error
                waited_for = context.run(step, sent)


@coroutine
def _each_sent(
    callback: Callable[[Any], Any], on_error: Callable[[Any, BaseException], None], task: asyncio.Task[Any] | None
) -> Generator[Any, Any]:
    while True:
        message = yield _HANDLED
        try:
            result: Any = callback(message)
            if type(result) is not CoroutineType:
                result = awaited(result)
            yield from result
        except BaseException as error:
            if ends_task(error, task):
                raise
            on_error(message, error)


async def awaited(awaitable: Awaitable[object]) -> object:
    """A coroutine out of any awaitable."""
    return await awaitable


def ends_task(error: BaseException, task: asyncio.Task[Any] | None) -> bool:
    """Whether an error of awaited code ends `task`, which awaited it: it ends the program, or the task was cancelled.

    A CancelledError alone does not: it may come from another task or future that the code waited for. Nor does a GeneratorExit
    that the code raised. Python raises one, too, to end the coroutine of a forgotten task, which is not running then.
    """
    if isinstance(error, GeneratorExit):
        try:
            return asyncio.current_task() is not task
        except RuntimeError:  # no event loop is running
            return True
    return isinstance(error, SystemExit | KeyboardInterrupt) or bool(task and task.cancelling())


def error_text(error: BaseException) -> str:
    """The message of an exception, short enough for a header and valid UTF-8. A program's own `__str__` may raise."""
    try:
        return str(error)[:8_000].encode("utf-8", "replace").decode()
    except BaseException:
        return "(its __str__ raised an exception)"


def end_program(error: SystemExit | KeyboardInterrupt) -> None:
    """Raise `error` in a turn of the event loop of its own.

    Raised through a connection, uvloop would only close that connection.
    """
    asyncio.get_running_loop().call_soon(_raise, error)


def _raise(error: BaseException) -> None:
    raise error


def is_usable(loop: asyncio.AbstractEventLoop) -> bool:
    """Whether a client of this event loop, which is not running, may be used. False: the loop is closed.

    Raises:
        InvalidRequest: another event loop runs instead.
    """
    if loop.is_closed():
        return False
    if asyncio._get_running_loop() is not None:
        text = "this client belongs to another event loop: connect one in this loop, or use asyncio.run_coroutine_threadsafe"
        raise InvalidRequest(text)
    return True


callback_task: ContextVar[asyncio.Task[Any] | None] = ContextVar("callback_task", default=None)
"""The task of the callback that called the client from another thread or task."""


def callers() -> set[asyncio.Task[Any] | None]:
    """The tasks that wait for the present code, so that it cannot wait for them."""
    return {asyncio.current_task(), callback_task.get()}


handler_tasks: WeakSet[asyncio.Task[Any]] = WeakSet()
"""The tasks in which any client runs functions."""

parent_handler: ContextVar[asyncio.Task[Any] | None] = ContextVar("parent_handler", default=None)
"""The task of a stream or job. The tasks that it starts are part of it while it runs."""


def is_in_handler() -> bool:
    """Whether the present code is a function, a stream or a job, in its task or its thread, or a task that it has started.

    The end of a call is not known here, so the tasks of a function count until the call's deadline.
    """
    if (parent := parent_handler.get()) is not None and not parent.done():
        return True
    if parent is None and (call := arrival.get()) is not None and monotonic() < call[1] + call[0].timeout_ms / 1e3:
        return True
    task = asyncio.current_task() if asyncio._get_running_loop() is not None else None
    return task in handler_tasks or callback_task.get() in handler_tasks


def lasting_context() -> Context:
    """A copy of the present context for code that runs later. It is no part of the handler or callback that runs now."""
    context = copy_context()
    for variable in (arrival, callback_task, parent_handler):
        if variable.get() is not None:  # else the context may stay empty, which is faster
            context.run(variable.set, None)
    return context


class Tasks:
    """The running tasks of one client, which end with it."""

    def __init__(self) -> None:
        self._running: set[asyncio.Task[Any]] = set()
        self._finishing: set[asyncio.Task[Any]] = set()

    def start(self, coroutine: Coroutine[Any, Any, None], *, name: str, may_finish: bool = False) -> asyncio.Task[None]:
        """Start a task in the running event loop. What it raises is logged. may_finish: `cancel` leaves it out."""
        context = copy_context()
        context.run(arrival.set, None)  # the task may outlast the handler that causes it
        task = asyncio.get_running_loop().create_task(coroutine, name=name, context=context)
        self._running.add(task)
        if may_finish:
            self._finishing.add(task)
        task.add_done_callback(self._ended)
        return task

    def cancel(self) -> None:
        """Cancel all tasks except the present one."""
        own = asyncio.current_task() if self._running else None
        for task in self._running - self._finishing:
            if task is not own:
                task.cancel()

    async def wait(self, *, timeout_s: float) -> None:
        """Wait until all tasks have ended. A callback or handler may swallow its cancellation; that is logged."""
        await wait_for_tasks(self._running, timeout_s=timeout_s)
        for task in self._running - callers():
            _log.warning("task.stuck name=%s", task.get_name())

    def forget(self) -> None:
        """The tasks belong to another process."""
        self._running.clear()
        self._finishing.clear()

    def _ended(self, task: asyncio.Task[Any]) -> None:
        self._running.discard(task)
        self._finishing.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None and not isinstance(error, SystemExit | KeyboardInterrupt):
            _log.error("task.failed name=%s", task.get_name(), exc_info=error)


async def wait_for_tasks(tasks: Collection[asyncio.Task[Any]], *, timeout_s: float | None = None) -> None:
    """Return when all tasks but `callers` have ended, or after `timeout_s`. They are not cancelled."""
    others = set(tasks) - callers()
    if others:
        await asyncio.wait(others, timeout=timeout_s)
