"""The thread for the event loop of a synchronous client, and the threads for the callbacks of the program.

A signal handler can interrupt the main thread after any call, and then raise, or use the client. So a caller never holds a lock
that the loop, another thread or the handler needs.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import copy
import functools
import importlib
import inspect
import logging
import os
import sys
import threading
import time
import weakref
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextvars import copy_context
from typing import Any

from majula.api.sdk import blocking
from majula.api.sdk.callbacks import callback_task, is_async, is_generator, must_be_awaited
from majula.api.sdk.consumer import OVERDUE
from majula.api.sdk.jobs import check_handler
from majula.api.sdk.message import Message
from majula.api.sdk.pool import Pool
from majula.api.sdk.subscription import RunCallback
from majula.api.sync import greenlets, loop_log
from majula.api.sync.futures import ThreadFutures
from majula.api.sync.streams import as_exception, generator_in_thread, items_from_thread
from majula.errors import ConnectionLost, InvalidRequest, MajulaError

_log = logging.getLogger("majula.sdk")

_PLAIN = "the synchronous client takes plain functions; use majula.connect for `async def`"
_STOP_S = 5.0
_WAIT_S = 0.2
"""The longest single wait of a thread. Python runs signal handlers only while the main thread is awake. A signal does not wake it
on Windows, nor if the signal comes just before the wait or goes to another thread. So a thread waits repeatedly."""

_LOOP_THREADS = 8
"""The number of threads for the loop's own calls that block: names of hosts, certificates, imports."""

_awaited_at_exit: weakref.WeakSet[Pool] = weakref.WeakSet()


class _Caller(threading.local):
    has_open_request = False
    """This thread has not seen the end of its last request, as after Ctrl-C. A direct write could overtake that request."""


class LoopThread:
    """An event loop in a thread of its own, for callers in other threads. Under gevent all these threads are greenlets.

    Args:
        name: the name of the thread.
        threads: limit for callbacks and functions that run at one time, and for the handlers of each worker of a store.
    """

    def __init__(self, name: str, *, threads: int) -> None:
        if threads < 1:
            raise InvalidRequest("threads must be at least 1")
        self._is_greenlet = greenlets.are_threads()
        self._lock_type: object = threading.Lock  # gevent replaces it
        self._loop = greenlets.new_loop() if self._is_greenlet else _new_loop()
        _set_default_executor(self._loop, Pool(f"{name} loop", threads=_LOOP_THREADS))
        blocking.leave_out(self._loop)
        self._pid = os.getpid()
        self._is_stopping = False
        self._has_stopped = False
        self._threads = threads
        self._caller = _Caller()
        self._thread = threading.Thread(target=self._run_as_greenlet if self._is_greenlet else self._run, name=name, daemon=True)
        self._workers = Pool(f"{name} callbacks", threads=threads)
        self._handlers = _HandlerPool(f"{name} handlers")
        # One thread for states and errors, to keep their order. It starts with the first.
        self._reporter = Pool(f"{name} reports", threads=1)
        self._futures = ThreadFutures(f"{name} futures", self._loop)
        self._thread.start()

    @property
    def is_stopping(self) -> bool:
        """Whether `stop` was called."""
        return self._is_stopping

    @property
    def is_usable(self) -> bool:
        """Whether the calling thread may `wait`."""
        try:
            self._check_caller()
        except MajulaError:
            return False
        return True

    def may_bypass(self) -> bool:
        """Whether the calling thread may write past the loop. Raises as `wait`."""
        self._check_caller()
        # A greenlet that never waited would keep the loop and all other greenlets from running.
        return not (self._is_greenlet or self._caller.has_open_request)

    def lacks_thread(self, queued: int, concurrency: int) -> bool:
        """Whether a function is better run elsewhere. Threads of cancelled calls count. queued: calls that ask for one first."""
        return self._workers.unfinished + queued >= min(self._threads, concurrency) and not self._workers.is_quick

    def wait[R](self, awaitable: Awaitable[R]) -> R:
        """Await something in the loop and return its result. Ctrl-C, or any other exception while waiting, cancels it.

        Raises:
            InvalidRequest: called in the loop's own thread, which would wait for itself; or after a fork, or a later patch by
                gevent.
            ConnectionLost: the thread has ended.
        """
        # Inside a wrapper that is cancelled before its first step, a coroutine would be left "never awaited".
        coroutine = awaitable if inspect.iscoroutine(awaitable) else _await(awaitable)
        try:
            self._check_caller()
            request = _Request(coroutine)
        except BaseException:  # Ctrl-C among them
            coroutine.close()
            raise
        try:
            self._caller.has_open_request = True
            self.call_soon(self._start, request)
            # A request that reaches the loop after its last turn never ends.
            while not self._loop.is_closed() and not request.pending.acquire(timeout=_WAIT_S):
                continue
        except BaseException:
            self._caller.has_open_request = True  # a request of the signal handler may have reset it
            self.call_soon(request.cancel)
            raise
        self._caller.has_open_request = False
        return request.result()

    def call[**P, R](self, function: Callable[P, R], /, *arguments: P.args, **keywords: P.kwargs) -> R:
        """Call a plain function in the loop and return its result."""
        return self.wait(_called(function, *arguments, **keywords))

    def call_soon[*A](self, function: Callable[[*A], object], *arguments: *A) -> None:
        """Let the loop call a plain function, and return at once. A loop that is closed does not call it."""
        try:
            self._loop.call_soon_threadsafe(function, *arguments)
        except RuntimeError:
            if not self._loop.is_closed():  # a signal handler has raised it
                raise

    def future[**P, R](
        self, function: Callable[P, asyncio.Future[R]], /, *arguments: P.args, **keywords: P.kwargs
    ) -> concurrent.futures.Future[R]:
        """Call a function that returns an asyncio future; return one for threads. Cancelling it cancels the other."""
        return self.call(lambda: self._futures.twin_of(function(*arguments, **keywords)))

    def in_thread(self, callback: Callable[..., Any]) -> Callable[..., Any]:
        """An async function that runs a plain callback in one of the callback threads, a generator in a thread of its own.

        Either runs in a copy of the awaiting code's context.

        Raises:
            InvalidRequest: the callback is async, or not callable.
        """
        check_plain(callback)
        if is_generator(callback):
            return generator_in_thread(callback)

        @functools.wraps(callback)
        async def run(*arguments: Any, **keywords: Any) -> Any:
            work = functools.partial(copy_context().run, _outcome, asyncio.current_task(), callback, arguments, keywords)
            value, error = await self._loop.run_in_executor(self._workers, work)
            if error is not None:
                raise error
            return items_from_thread(lambda: value) if isinstance(value, Iterator) else value

        vars(run)["majula_threads"] = self._threads  # for `describe`
        return run

    def in_handler_thread(self, handler: Callable[..., Any]) -> Callable[..., Any]:
        """An async function that runs the plain handler of a store's worker in a thread. It never waits for a thread, because
        another worker could run its job.

        Raises:
            InvalidRequest: the handler is async, a generator, or not callable.
        """
        check_handler(handler)
        check_plain(handler)

        async def run(*arguments: Any) -> object:
            value, error = await self._handlers.run(copy_context().run, _outcome, asyncio.current_task(), handler, arguments, {})
            if error is not None:
                raise error
            return value

        vars(run)["majula_threads"] = self._threads  # for `consume`
        return run

    def in_runs(self, callback: Callable[[Message], Any]) -> RunCallback:
        """Wrap a plain callback for messages, to run in the callback threads. It gets several at a time, because a change of
        threads costs as much as twenty.

        Raises:
            InvalidRequest: the callback is async, or not callable.
        """
        check_plain(callback)
        return _ThreadCallback(callback, self._loop, self._workers)

    def in_order(self, callback: Callable[..., object]) -> Callable[..., None]:
        """A function that runs a plain callback in the reporting thread, in the order of the calls, and returns at once."""
        check_plain(callback)

        def report(*arguments: Any) -> None:
            try:
                self._reporter.submit(copy_context().run, _guarded, callback, arguments)
            except RuntimeError:  # the client is closed
                _log.debug("callback.skipped callback=%r", callback)

        return report

    def stop(self) -> None:
        """End the loop and the threads. Running callbacks go on, and `join_callbacks` waits for them."""
        if os.getpid() != self._pid:
            return  # the threads are the parent's
        if not self._is_stopping:
            _awaited_at_exit.update((self._workers, self._handlers, self._reporter))
            self._is_stopping = True
        self.call_soon(self._stop_in_loop)  # each time, because a signal handler may have interrupted an earlier `stop`
        self._thread.join(_STOP_S)

    def abandon_callbacks(self) -> None:
        """After `stop`: the program may end while callbacks and functions still run."""
        _awaited_at_exit.difference_update((self._workers, self._handlers))

    def _start(self, request: _Request[Any]) -> None:
        if self._has_stopped:  # the loop would never finish a task that starts now
            request.pending.release()
        else:
            request.start(self._loop)

    def _stop_in_loop(self) -> None:
        if self._has_stopped:  # a second stop would cut `_close_loop` off
            return
        self._has_stopped = True
        self._reporter.shutdown(wait=False)
        self._workers.shutdown(wait=False, cancel_futures=True)
        self._handlers.shutdown(wait=False, cancel_futures=True)
        self._loop.stop()

    def _run(self) -> None:
        loop_log.protect_this_thread()
        try:
            self._loop.run_forever()
        finally:
            self._close_loop()

    def _run_as_greenlet(self) -> None:
        with greenlets.private_loop():
            try:
                greenlets.run_forever(self._loop)
            finally:
                if os.getpid() == self._pid:  # a child's end unwinds its copy of this greenlet
                    self._close_loop()

    def _close_loop(self) -> None:
        """Release the callers that still wait in other threads, and close the loop."""
        left = asyncio.all_tasks(self._loop)
        for task in left:
            task.cancel()
        if left:
            self._loop.run_until_complete(asyncio.gather(*left, return_exceptions=True))
        self._loop.run_until_complete(self._loop.shutdown_asyncgens())
        self._loop.close()
        self._futures.close()

    def _check_caller(self) -> None:
        if threading.current_thread() is self._thread:
            raise InvalidRequest("the synchronous client cannot be used inside its own event loop")
        if os.getpid() != self._pid:
            raise InvalidRequest("this client was made before the process forked; make one in each process")
        if threading.Lock is not self._lock_type and greenlets.are_threads():
            raise InvalidRequest("this client was made before gevent patched the program; patch first, then connect")
        if self._is_stopping:
            raise ConnectionLost("the client is closed")


class _Request[R]:
    """A coroutine that a thread waits for. Unlike a `concurrent.futures.Future`, it has no lock for which the loop could wait."""

    def __init__(self, coroutine: Coroutine[Any, Any, R]) -> None:
        self.pending = threading.Lock()  # the loop releases it at the end
        self.pending.acquire()
        self._coroutine = coroutine
        self._task: asyncio.Task[R] | None = None

    def start(self, loop: asyncio.AbstractEventLoop) -> None:
        self._task = loop.create_task(self._coroutine)
        self._task.add_done_callback(self._on_done)

    def cancel(self) -> None:
        if self._task is None:
            self._coroutine.close()
        else:
            self._task.cancel()

    def result(self) -> R:
        """Return or raise the outcome, in the thread that has waited."""
        if self._task is None:
            self._coroutine.close()
        if self._task is None or self._task.cancelled():
            raise ConnectionLost("the client was closed in the meantime")
        return self._task.result()

    def _on_done(self, task: asyncio.Task[R]) -> None:
        mark_seen(task)
        self.pending.release()


def mark_seen(task: asyncio.Task[Any]) -> None:
    """Keep asyncio from logging the error of a task that has ended. A thread whose wait was interrupted never asks for it."""
    if not task.cancelled():
        task.exception()


def join_callbacks(until: float) -> None:
    """Wait for the callbacks of closed clients that still run, at most until this `time.monotonic()`."""
    for pool in list(_awaited_at_exit):
        if not pool.join(until):
            _log.warning("callback.cut_off reason=the program ends, and a callback or function has not returned")


class _HandlerPool(Pool):
    """The threads for the handlers of stores. Each worker bounds its own handlers."""

    def __init__(self, name: str) -> None:
        super().__init__(name, threads=sys.maxsize)
        self._awaited: set[concurrent.futures.Future[Any]] = set()  # those that run, and are not past their timeout

    async def run[R](self, function: Callable[..., R], /, *arguments: Any) -> R:
        """Run a function in a thread. Cancelled at the handler's timeout, it still waits for the thread, to keep its slot."""
        job = self.submit(function, *arguments)
        self._awaited.add(job)
        job.add_done_callback(self._awaited.discard)
        result = asyncio.wrap_future(job)
        try:
            return await asyncio.shield(result)
        except asyncio.CancelledError as cancelled:
            if cancelled.args != (OVERDUE,):
                result.cancel()
                raise
        self._awaited.discard(job)
        return await result

    def join(self, until: float) -> bool:
        """Wait for the handlers, except those whose attempt has failed. False: some still run at `until`."""
        if os.getpid() != self._pid:
            return True
        return not concurrent.futures.wait(self._awaited.copy(), max(0.0, until - time.monotonic())).not_done


class _ThreadCallback(RunCallback):
    """Runs a plain callback for messages in the callback threads."""

    def __init__(
        self, callback: Callable[[Message], Any], loop: asyncio.AbstractEventLoop, workers: concurrent.futures.Executor
    ) -> None:
        self._callback = callback
        self._loop = loop
        self._workers = workers

    async def __call__(self, message: Message) -> object:
        return await self._loop.run_in_executor(self._workers, copy_context().run, self._callback, message)

    async def take_run(self, messages: deque[Message], is_over: Callable[[], bool]) -> list[tuple[Message, BaseException]]:
        work = functools.partial(copy_context().run, self._each, asyncio.current_task(), messages, is_over)
        return await self._loop.run_in_executor(self._workers, work)

    def wrapped(self, wrap: Callable[[Callable[[Message], object]], Callable[[Message], object]]) -> RunCallback:
        other = copy.copy(self)
        other._callback = wrap(lambda message: check_result(self._callback(message)))
        return other

    def _each(
        self, task: asyncio.Task[Any] | None, messages: deque[Message], is_over: Callable[[], bool]
    ) -> list[tuple[Message, BaseException]]:
        callback_task.set(task)
        failed: list[tuple[Message, BaseException]] = []
        while messages and not is_over():
            message = messages.popleft()
            try:
                if (result := copy_context().run(self._callback, message)) is not None:
                    check_result(result)
            except BaseException as error:
                failed.append((message, error))
        return failed


async def _await[R](awaitable: Awaitable[R]) -> R:
    return await awaitable


async def _called[**P, R](function: Callable[P, R], /, *arguments: P.args, **keywords: P.kwargs) -> R:
    return function(*arguments, **keywords)


def _outcome(
    task: asyncio.Task[Any] | None,
    callback: Callable[..., Any],
    arguments: tuple[Any, ...],
    keywords: dict[str, Any],
) -> tuple[Any, Exception | None]:
    """Result and exception of a callback. It is returned, because a future changes some exceptions, and does not take others."""
    callback_task.set(task)
    try:
        return check_result(callback(*arguments, **keywords)), None
    except BaseException as error:
        return None, as_exception(error)


def _guarded(callback: Callable[..., object], arguments: tuple[Any, ...]) -> None:
    try:
        check_result(callback(*arguments))
    except BaseException:
        _log.exception("callback.failed callback=%r", callback)


def check_result[R](result: R) -> R:
    """Refuse what a plain callback leaves to await, as a lambda around an async function does."""
    if result is not None and must_be_awaited(result):
        if inspect.iscoroutine(result):
            result.close()
        raise TypeError(_PLAIN)
    return result


def check_plain(callback: Callable[..., Any]) -> None:
    if not callable(callback):
        raise InvalidRequest("the callback is not callable")
    if is_async(callback) or inspect.isasyncgenfunction(callback):
        raise InvalidRequest(_PLAIN)


def _set_default_executor(loop: Any, pool: Pool) -> None:
    if isinstance(loop, asyncio.BaseEventLoop):
        vars(loop)["_default_executor"] = pool  # its setter insists on a ThreadPoolExecutor
    else:
        loop.set_default_executor(pool)


def _new_loop() -> asyncio.AbstractEventLoop:
    try:
        uvloop = importlib.import_module("uvloop")
    except ImportError, RuntimeError:  # the latter: it cannot be imported once the main thread has ended
        # Made in the main thread, the loop of Windows would take the program's `signal.set_wakeup_fd`, and leave it closed.
        with Pool("majula new loop", threads=1) as pool:
            return pool.submit(asyncio.new_event_loop).result()
    loop: asyncio.AbstractEventLoop = uvloop.new_event_loop()
    return loop
