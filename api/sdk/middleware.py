"""`connect(middleware=[...])`: the program's context managers around each call, handler and message.

The middleware of a step is entered and left in one private `contextvars` context. So a step may end in another task or thread
than it began in, as a future or a generator does, and `ContextVar.reset` still works.
"""

from __future__ import annotations

import asyncio
import inspect
import weakref
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Generator, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, aclosing, contextmanager
from contextvars import copy_context
from functools import partial
from types import TracebackType
from typing import Any, Literal

from msgspec import Struct
from msgspec.structs import replace

from majula.api.sdk.callbacks import awaited, is_async, is_generator, must_be_awaited
from majula.api.sdk.contexts import within
from majula.api.sdk.incoming import arrival, current_call
from majula.errors import InvalidRequest

Kind = Literal["call", "handle", "publish", "receive", "send", "receive_private", "append", "consume"]


class Step(Struct, frozen=True):
    """One outgoing or incoming call or message, with which a middleware is called.

    kind: An outgoing step is `call`, `publish`, `send` (a private message) or `append`. An incoming one is `handle`, `receive`,
        `receive_private` or `consume`.
    name: The function, or the topic of a publication or stored message. It is empty for a private message.
    headers: The headers. Change them before the `yield`. The receiver, or the handler or callback, gets the result.
    peer, peer_node: The client id and the node of the other side. They are empty if they are not known.
    store: The name of the store, for `append` and `consume`.
    subscription: The topic or pattern as it was subscribed, for `receive`.
    group: The queue group for `receive`, or the name of the consumer for `consume`.
    """

    kind: Kind
    name: str
    headers: dict[str, str]
    peer: str = ""
    peer_node: str = ""
    store: str = ""
    subscription: str = ""
    group: str = ""


Middleware = Callable[[Step], AbstractContextManager[object]]
"""A function that returns a context manager for a `Step`; usually one with `@contextlib.contextmanager`."""

_Manager = AbstractContextManager[object]
_NOT_ASYNC = "a middleware returns an ordinary context manager: write a plain function with @contextlib.contextmanager"
_END = object()


class Passed(dict[str, str]):
    """The headers of a step that is inside its middleware, or needs none. A method that gets them begins no further step."""


class OpenStep:
    """A step whose middleware has been entered. `end`, or the end of a `with` block, leaves it.

    Raises:
        BaseException: the refusal of a middleware. The outer ones have seen it.
    """

    def __init__(self, middleware: Iterable[Middleware], step: Step) -> None:
        self.context = copy_context()
        """A copy of the context in which the step began, with the variables that the middleware has set."""
        self._entered = self.context.run(_enter, middleware, step)
        self.headers = Passed(step.headers)
        """The headers as the middleware has left them."""

    def end(self, error: BaseException | None = None) -> None:
        """Leave the middleware, the innermost first; again does nothing. Raises what a middleware raises in place of `error`."""
        if error is None:
            self.context.run(self._entered.close)
        else:
            self.context.run(self._entered.__exit__, type(error), error, error.__traceback__)

    def __enter__(self) -> Passed:
        return self.headers

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.end(error)

    @contextmanager
    def starting(self) -> Iterator[Passed]:
        """A `with` block that ends the step only if it raises."""
        try:
            yield self.headers
        except BaseException as error:
            self.end(error)
            raise


class Chain(tuple[Middleware, ...]):
    """The middleware of one client, the outermost first. Without any it is false, and wraps nothing."""

    __slots__ = ()

    @classmethod
    def of(cls, middleware: Iterable[Middleware]) -> Chain:
        """Check a list of middleware, and make a chain of it.

        Raises:
            InvalidRequest: this is no list of middleware.
        """
        if not isinstance(middleware, Iterable):
            raise InvalidRequest("middleware is a list, also if there is only one")
        chain = cls(middleware)
        for one in chain:
            if not callable(one):
                raise InvalidRequest(f"the middleware {one!r:.80} is not callable")
            if is_async(one) or is_generator(one) or inspect.isasyncgenfunction(inspect.unwrap(one)):
                raise InvalidRequest(_NOT_ASYNC)
        return chain

    def begin(
        self, kind: Kind, name: str, headers: dict[str, str] | None, peer: str = "", peer_node: str = "", *, store: str = ""
    ) -> OpenStep:
        """Begin an outgoing step: `with chain.begin("call", function, headers) as headers`."""
        return OpenStep(self, Step(kind, name, dict(headers or ()), peer, peer_node, store))

    def around_handler(self, handler: Callable[..., Any]) -> Callable[..., Any]:
        """A function of the same kind as an offered one: plain, async, or a generator function of either sort.

        A step lasts as long as the awaitable or iterator that the function returns.
        """
        if not self:
            return handler

        def plain(*arguments: Any, **keywords: Any) -> Any:
            opened = self._begin_handling()
            with opened.starting():
                result = opened.context.run(handler, *arguments, **keywords)
            return _lasting(opened, result, _streamed) if must_be_awaited(result) else _streamed(opened, result)

        async def asynchronous(*arguments: Any, **keywords: Any) -> Any:
            opened = self._begin_handling()
            with opened.starting():
                result = await within(opened.context, opened.context.run(handler, *arguments, **keywords))
            return _streamed(opened, result)

        def generator(*arguments: Any, **keywords: Any) -> Generator[Any]:
            yield from plain(*arguments, **keywords)

        async def async_generator(*arguments: Any, **keywords: Any) -> AsyncGenerator[Any]:
            async with aclosing(plain(*arguments, **keywords)) as items:
                async for item in items:
                    yield item

        if is_generator(handler):
            return async_generator if any(map(inspect.isasyncgenfunction, (handler, type(handler).__call__))) else generator
        return asynchronous if is_async(handler) else plain

    def around_callback[M: Struct](self, callback: Callable[[M], Any], step_of: Callable[[M], Step]) -> Callable[[M], Any]:
        """A callback for messages of the same kind, plain or async. The client refuses what is not callable."""
        if not self or not callable(callback):
            return callback

        def plain(message: M) -> Any:
            opened, message = self._begin_message(message, step_of)
            with opened.starting():
                result = opened.context.run(callback, message)
            return _lasting(opened, result, _ended) if must_be_awaited(result) else _ended(opened, result)

        async def asynchronous(message: M) -> None:
            opened, message = self._begin_message(message, step_of)
            with opened:
                await within(opened.context, opened.context.run(callback, message))

        return asynchronous if is_async(callback) else plain

    def admit[M: Struct](self, message: M, step_of: Callable[[M], Step]) -> M:
        """Pass a message for an iterator through the middleware. Its step is empty: the body of the loop cannot be wrapped."""
        return _ended(*self._begin_message(message, step_of))

    def _begin_handling(self) -> OpenStep:
        call = current_call()
        opened = OpenStep(self, Step("handle", call.function, call.headers, call.source, call.source_node))
        _show_call(opened)
        return opened

    def _begin_message[M: Struct](self, message: M, step_of: Callable[[M], Step]) -> tuple[OpenStep, M]:
        step = step_of(message)
        opened = OpenStep(self, replace(step, headers=dict(step.headers)))  # the messages of a run share their headers
        return opened, message if opened.headers == step.headers else replace(message, headers=dict(opened.headers))


def _enter(middleware: Iterable[Middleware], step: Step) -> ExitStack:
    with ExitStack() as entered:
        for one in middleware:
            manager = one(step)
            if not hasattr(manager, "__enter__") or not hasattr(manager, "__exit__"):
                raise TypeError(f"{_NOT_ASYNC}; {one!r:.80} returned {type(manager).__name__}")
            manager.__enter__()
            entered.push(partial(_leave, manager))
        return entered.pop_all()


def _leave(manager: _Manager, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
    """Ignore the result of `__exit__`: a swallowed error would be a success without a result."""
    manager.__exit__(kind, error, trace)


def _show_call(opened: OpenStep) -> None:
    """Let `current_call()` in the handler return the present call, with the headers that the middleware has left."""
    arrived = arrival.get()
    if arrived is not None:
        opened.context.run(arrival.set, (replace(arrived[0], headers=dict(opened.headers)), *arrived[1:]))


def _lasting(opened: OpenStep, awaitable: Awaitable[object], end: Callable[[OpenStep, object], object]) -> Awaitable[object]:
    """What a plain function has left to await, as a part of its step. `end` gets its result."""

    async def rest() -> object:
        unstarted.detach()
        with opened.starting():
            result = await within(opened.context, awaited(awaitable))
        return end(opened, result)

    coroutine = rest()
    unstarted = _end_if_dropped(opened, coroutine, awaitable)
    return coroutine


def _ended[R](opened: OpenStep, result: R) -> R:
    opened.end()
    return result


def _streamed(opened: OpenStep, result: object) -> object:
    """End the step of a handler with its result. If that is an iterator, return a generator that ends the step when it ends."""

    def items(source: Iterator[object]) -> Generator[object]:
        unstarted.detach()
        _show_call(opened)  # its deadline is now that of the whole stream
        with opened:
            try:
                while (item := opened.context.run(next, source, _END)) is not _END:
                    yield item
            finally:
                if hasattr(source, "close"):
                    opened.context.run(source.close)

    async def async_items(source: AsyncIterator[object]) -> AsyncGenerator[object]:
        unstarted.detach()
        _show_call(opened)
        with opened:
            try:
                while (item := await within(opened.context, awaited(anext(source, _END)))) is not _END:
                    yield item
            finally:
                if hasattr(source, "aclose"):
                    await within(opened.context, awaited(source.aclose()))

    generator: object
    if isinstance(result, AsyncIterator):
        generator = async_items(result)
    elif isinstance(result, Iterator):
        generator = items(result)
    else:
        return _ended(opened, result)
    unstarted = _end_if_dropped(opened, generator, result)
    return generator


def _end_if_dropped(opened: OpenStep, wrapper: object, wrapped: object) -> weakref.finalize[[], object]:
    """End the step when `wrapper` is garbage collected.

    A coroutine or generator that is closed before its start runs no `finally`, as when a call is cancelled in the queue.
    """

    def end() -> None:
        if inspect.iscoroutine(wrapped):
            wrapped.close()
        opened.end(asyncio.CancelledError())

    return weakref.finalize(wrapper, end)
