"""Runs the functions that this client offers, and answers their calls.

A call arrives in `Provider.receive`, and gets a `contextvars` context of its own. Then its way depends on the function:

- A plain function runs at once, in `_begin`.
- An `async def` function is queued for a *worker*, and runs in `_run`. A worker is a long-lived task, because a new task costs
  more than the rest of a call. A burst of calls wakes one worker. Others wake only if its handler waits while calls are left.
- A function that returns an iterator goes on in `streams`.

So the traceback of a handler's exception begins in `_begin` or `_run`. `fault_of` logs it, and turns it into the call's answer.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextvars import Context
from time import monotonic
from types import CoroutineType
from typing import Any

from majula.api.sdk.callbacks import callers, ends_task, error_text, handler_tasks, is_generator
from majula.api.sdk.contexts import within
from majula.api.sdk.functions import Function
from majula.api.sdk.incoming import arrival
from majula.api.sdk.payloads import Encode, decode_payload, encode_refusal_data, unwrap_bytes
from majula.api.sdk.streams import Oversized, Streams, is_opening
from majula.api.streams import HEADER as STREAM
from majula.errors import CallRefused, InvalidRequest, MajulaError, NoProvider, NotNow, Overloaded, RemoteError, TooLarge
from majula.wire.calls import BUSY, MAY_DECLINE
from majula.wire.frames import Body, encode_frame, result_frame
from majula.wire.headers import JSON, NOT_BEGUN, RAW, Call, Encoding, Fault, Result
from majula.wire.reserved import registered_name
from majula.wire.sizes import call_limit
from majula.wire.values import Encoded

_log = logging.getLogger("majula.sdk")

IDLE_WORKERS = 64
"""The number of idle workers that are kept. Further ones end when they find the queue empty."""

RETRY_AFTER_S = 0.1
"""The pause that a caller is asked to make after a refusal for load."""

_Job = tuple[int, Function, Coroutine[Any, Any, Any] | None, tuple[Any, ...], dict[str, Any], Context]
"""A queued call: its number, function, coroutine, arguments, keywords and context. The coroutine is None, unless a plain function
has run already and returned it. This is a plain tuple, because each call makes one."""


class Refusal(Exception):  # Like StopIteration, it is an answer and no error.
    """Raised by a handler of the node's own roles, so that the caller gets `error` with its code instead of `remote_error`.

    A bare MajulaError does not do that, because it may be the failure of a call that the handler itself made.
    """

    def __init__(self, error: MajulaError) -> None:
        super().__init__(error.message)
        fault_type = error.type if isinstance(error, RemoteError) else ""
        retry_after_s = error.retry_after_s if isinstance(error, NotNow) else 0.0
        self.fault = Fault(error.code, error_text(error), fault_type, retry_after_s)
        self.data = error.data if isinstance(error, InvalidRequest) else None


class Provider:
    """The functions of one client, and the calls that it is answering.

    Args:
        send: sends a frame of the current session.
        spawn: starts a task that the client ends when it closes.
        encode: encodes the results.
        concurrency: the limit for calls of async functions and streams at one time. Further callers get `overloaded`.
        on_end: is called when a call or stream has ended without a last frame.
    """

    def __init__(
        self,
        *,
        send: Callable[[bytes], None],
        spawn: Callable[..., asyncio.Task[None]],
        encode: Encode,
        concurrency: int,
        on_end: Callable[[], None] = lambda: None,
    ) -> None:
        self._send = send
        self._spawn = spawn
        self._encode = encode
        self._concurrency = concurrency
        self._on_end = on_end

        self.functions: dict[str, Function] = {}
        self.leaving: dict[str, Function] = {}
        """The functions that are being unregistered. They take calls, but begin no stream, which could not be read to its end."""
        self.retired: dict[str, Function] = {}
        """Copies of the functions of a client that drains. They take only the client's own calls."""
        self.lacks_thread: Callable[[int, int], bool] = lambda queued, concurrency: False
        """Tells whether a call would wait for a thread behind so many queued calls. The synchronous client sets it."""

        # Each session sets these three from the gateway's WELCOME.
        self.message_bytes = 1 << 20
        self.client_id = ""
        self.node_id = ""

        self.served = 0
        self.failed = 0
        self.cut_off = 0
        """The number of calls and streams that have ended with their session."""

        self._streams = Streams(self, spawn)
        self._open: dict[int, tuple[Function, asyncio.Task[None] | None]] = {}
        """The function and the worker of each async call without an answer. The worker is None while the call is queued."""
        self._openings: set[int] = set()
        """The calls of readers of streams. While such a call is in `_open`, its handler may still return an iterator."""
        self._call_ended: asyncio.Future[None] | None = None
        """What `next_end` waits for, or None if nobody waits."""

        self._queue: deque[_Job] = deque()
        self._idle: list[asyncio.Future[None]] = []
        """The future on which each idle worker waits."""
        self._worker_count = 0
        self._is_spread_scheduled = False
        self._is_closed = False

    @property
    def running(self) -> int:
        """The number of streams, and of calls without a result yet."""
        return len(self._open) + len(self._streams.tasks)

    # --- the arrival of a call

    def find(self, header: Call) -> Function | None:
        """Return the function that a call would run, or None if there is none or the call belongs to an open stream."""
        if header.headers is not None and STREAM in header.headers and not is_opening(header):
            return None
        if self.retired and header.function in self.retired and self._is_from_this_client(header):
            return self.retired[header.function]
        function = self.functions.get(header.function)
        if function is None:
            # The bridge to NATS registers one function for all subjects.
            function = self.functions.get(registered_name(header.function))
        return function

    def _is_from_this_client(self, header: Call) -> bool:
        # The node is empty if it is the gateway's own.
        return header.source == self.client_id and header.source_node in ("", self.node_id)

    def receive(self, header: Call, body: Body, function: Function | None = None) -> None:
        """Handle a CALL. An invalid one is answered with an error, and raises nothing here.

        Args:
            function: what `find` returned when the call arrived, if the call has waited since. The function runs even if it was
                withdrawn meanwhile, unless the call opens a stream.
        """
        opens_stream = False
        if header.headers is not None and STREAM in header.headers:
            if not is_opening(header):
                self._streams.follow(header)
                return
            opens_stream = True

        # The reader of a stream goes on calling its function, so that has to be registered still, and to remain so.
        if function is None or opens_stream:
            function = self.find(header)
        if function is None or (opens_stream and self.leaving.get(function.name) is function):
            self.send_fault(header.call, Fault(NoProvider.code, f"this client does not offer {header.function}", NOT_BEGUN))
            return
        # The first clause only spares an idle provider the call of `_is_full`.
        if (self._open or self._streams.tasks) and self._is_full() and self._would_last(function):
            self._refuse_for_load(header.call, has_begun=False)
            return
        # The gateway knows other providers, of which one may have a free thread.
        if function.threads and header.node == MAY_DECLINE and self.lacks_thread(len(self._queue), self._concurrency):
            self.send_fault(header.call, Fault(Overloaded.code, "all threads of the provider are busy", BUSY, RETRY_AFTER_S))
            return

        context = function.context.copy()
        context.run(self._begin, function, header, body, context)
        if opens_stream:
            self._openings.add(header.call)
            # Calls that have ended are removed here, so that the end of an ordinary call need not do it.
            self._openings = self._open.keys() & self._openings

    def _is_full(self) -> bool:
        occupied = len(self._open)
        if self._streams.tasks:
            occupied += self._streams.count(self._concurrency)
        return occupied >= self._concurrency

    def _would_last(self, function: Function) -> bool:
        """Whether a call of this function would count against `concurrency`."""
        if function.is_async or is_generator(function.call):
            return True
        # A plain function may return a coroutine or an iterator. Only its earlier calls tell.
        return any(running is function for running, _ in self._calls_and_streams())

    def _begin(self, function: Function, header: Call, body: Body, context: Context) -> None:
        """Decode the arguments, and run a plain function or queue an async one. This runs in `context`, the call's own."""
        number = header.call
        arrival.set((header, monotonic(), self.node_id))
        arguments: tuple[Any, ...]
        keywords: dict[str, Any]
        try:
            if function.takes_encoded:
                encoding, data = unwrap_bytes(header.encoding, bytes(body))
                arguments = (Encoded(encoding, data),)
                keywords = {}
            else:
                payload = decode_payload(header.encoding, body)
                arguments, keywords = function.bind(payload)
        except InvalidRequest as error:
            self.send_fault(number, Fault(error.code, error_text(error)), self._refusal_data(function, error.data))
            return
        except BaseException as error:
            # The conversion to an annotated type runs the program's own code.
            self._answer_with_error(number, function, error)
            return

        if function.is_async:
            self._enqueue((number, function, None, arguments, keywords, context))
            return

        try:
            value = function.call(*arguments, **keywords)
        except BaseException as error:
            self._answer_with_error(number, function, error)
            return
        if type(value) is not CoroutineType:
            self._answer(number, function, value)
            return

        # The function is a plain callable around an async one, such as a lambda.
        if self._is_full():
            value.close()
            self._refuse_for_load(number, has_begun=True)
        else:
            self._enqueue((number, function, value, (), {}, context))

    # --- workers

    def _enqueue(self, job: _Job) -> None:
        """Queue a call. The first call of a burst wakes one worker, which is enough for all unless a handler waits."""
        number, function, _, _, _, _ = job
        self._open[number] = (function, None)
        self._queue.append(job)
        if not self._is_spread_scheduled:
            self._is_spread_scheduled = True
            self._wake_worker()
            asyncio.get_running_loop().call_soon(self._spread)

    def _spread(self) -> None:
        """Wake a further worker for each call that is still queued. This runs right after the first step of the woken worker."""
        self._is_spread_scheduled = False
        for _ in range(len(self._queue)):
            if not self._wake_worker():
                return

    def _wake_worker(self) -> bool:
        """Wake an idle worker or start a new one. Return False if all are busy and no more are allowed."""
        while self._idle:
            wakeup = self._idle.pop()
            # The future is done if its worker was cancelled.
            if not wakeup.done():
                wakeup.set_result(None)
                return True
        if self._worker_count >= self._concurrency:
            return False
        self._worker_count += 1
        worker = self._spawn(self._work(), name="majula provider")
        handler_tasks.add(worker)
        return True

    async def _work(self) -> None:
        """Run queued calls one after the other, as the task of a worker."""
        worker = asyncio.current_task()
        assert worker is not None
        loop = asyncio.get_running_loop()
        try:
            # A busy worker takes its cancellation by the closing client for that of its call. So it looks at `_is_closed`.
            while not self._is_closed:
                while self._queue:
                    job = self._queue.popleft()
                    context = job[-1]
                    await within(context, self._run(job, worker))
                    del job, context  # An idle worker must not keep the arguments of its last call.
                if self._is_closed or len(self._idle) >= IDLE_WORKERS:
                    return
                wakeup: asyncio.Future[None] = loop.create_future()
                self._idle.append(wakeup)
                await wakeup
        finally:
            self._worker_count -= 1

    async def _run(self, job: _Job, worker: asyncio.Task[None]) -> None:
        """Await the handler of a queued call, and answer the call."""
        number, function, coroutine, arguments, keywords, _ = job
        # The call may have been cancelled in the queue.
        if number not in self._open:
            if coroutine is not None:
                coroutine.close()  # Otherwise Python warns that it was never awaited.
            return

        self._open[number] = (function, worker)
        try:
            if coroutine is None:
                value = await function.call(*arguments, **keywords)
            else:
                value = await coroutine
        except BaseException as error:
            if self._end_call(number, worker):
                self._answer_with_error(number, function, error)
            if ends_task(error, worker):
                raise
            return
        if self._end_call(number, worker):
            self._answer(number, function, value)

    def _end_call(self, number: int, worker: asyncio.Task[None]) -> bool:
        """Note that the handler of a call has ended, and return whether the caller still wants the answer."""
        if number not in self._open:
            # The cancellation was meant for the call, so the worker goes on.
            worker.uncancel()
            return False
        del self._open[number]
        # `on_end` is not needed here, because the answer follows as a last frame.
        if self._call_ended is not None:
            self.report_end()
        return True

    # --- answers

    def _answer(self, number: int, function: Function, value: object) -> None:
        """Answer a call with the value that its function has returned."""
        try:
            encoding, body = self._encode(value)
        except BaseException as error:  # It is an InvalidRequest, or whatever the value's own code raises.
            # No iterator can be encoded. Looking for one only here costs an ordinary result nothing.
            if isinstance(value, Iterator | AsyncIterator):
                self._open_stream(function, value)
            else:
                self._answer_with_error(number, function, error)
            return
        # No function has a lower limit than `message_bytes`, so the first clause spares most results the second.
        if len(body) > self.message_bytes and len(body) > call_limit(function.name, self.message_bytes):
            self._answer_with_error(number, function, Oversized("the result", len(body), self.message_bytes))
            return
        self.served += 1
        self._send(result_frame(number, encoding, body))

    def _open_stream(self, function: Function, items: Iterator[Any] | AsyncIterator[Any]) -> None:
        """Answer the call of the present context with a stream, if its caller can read one."""
        arrived = arrival.get()
        assert arrived is not None
        header, _, _ = arrived
        if not is_opening(header):
            text = f"{function.name} streams its result: use client.stream(), by HTTP the header `Accept: text/event-stream`"
            self.send_fault(header.call, Fault(InvalidRequest.code, text))
        elif self._is_full():
            self._refuse_for_load(header.call, has_begun=True)
        else:
            self._streams.open(function, items, arrived)

    def _answer_with_error(self, number: int, function: Function, error: BaseException) -> None:
        """Answer a call whose function has raised. SystemExit and KeyboardInterrupt are raised again, to end the program."""
        fault, data = self.fault_of(function, error)
        self.send_fault(number, fault, data)
        if isinstance(error, SystemExit | KeyboardInterrupt):
            raise error

    def _refuse_for_load(self, number: int, *, has_begun: bool) -> None:
        # With `NOT_BEGUN` the gateway tries another provider, which must not happen once any of the function's code has run.
        fault_type = "" if has_begun else NOT_BEGUN
        text = f"the provider is running {self._concurrency} calls already"
        self.send_fault(number, Fault(Overloaded.code, text, fault_type, RETRY_AFTER_S))

    def send_result(self, number: int, encoding: Encoding, body: bytes) -> None:
        """Answer a call with an encoded result."""
        self._send(result_frame(number, encoding, body))

    def send_fault(self, number: int, fault: Fault, data: bytes = b"") -> None:
        """Answer a call that has failed. A refusal may have `data`, which is JSON."""
        encoding = JSON if data else RAW
        self._send(encode_frame(Result(number, encoding, fault.cut()), data))

    def fault_of(self, function: Function, error: BaseException) -> tuple[Fault, bytes]:
        """Count and log what a function has raised. Return the fault and the data that its caller gets."""
        self.failed += 1
        # A refusal is an answer that the handler has chosen, so it is not logged.
        if isinstance(error, CallRefused):
            return Fault(InvalidRequest.code, error_text(error)), self._refusal_data(function, error.data)
        if isinstance(error, Refusal):
            return error.fault, self._refusal_data(function, error.data)
        if isinstance(error, Oversized):
            _log.warning("result.too_large function=%s error=%s", function.name, error)
            return Fault(TooLarge.code, str(error), TooLarge.__name__), b""

        error_type = type(error).__name__
        ends_program = isinstance(error, SystemExit | KeyboardInterrupt)
        level = logging.INFO if ends_program else logging.ERROR
        _log.log(level, "handler.failed function=%s error=%s", function.name, error_type, exc_info=error)
        return Fault(RemoteError.code, error_text(error), error_type), b""

    def _refusal_data(self, function: Function, data: object) -> bytes:
        """Encode the data of a refusal. Data that cannot be sent is logged and dropped, so that the refusal still arrives."""
        try:
            return encode_refusal_data(data, limit_bytes=self.message_bytes)
        except Exception as error:  # It is an InvalidRequest, or whatever the data's own code raises.
            _log.error("refusal.data_dropped function=%s error=%s", function.name, error_text(error))
            return b""

    # --- ending calls, and waiting for their end

    def cancel(self, number: int) -> None:
        """Drop a call without an answer. Its handler gets CancelledError, or never starts."""
        _, worker = self._open.pop(number, (None, None))
        if worker is not None:
            worker.cancel()
        self._streams.cancel(number)
        self.report_end()

    def end_session(self) -> None:
        """Cancel all handlers, because their callers cannot be answered any more. A handler that ends the session goes on."""
        # Looking for the present task needs a running event loop, so it is done only if something runs.
        own_tasks = _own_tasks() if self.running else set()
        for _, task in self._calls_and_streams():
            if task not in own_tasks:
                self.cut_off += 1
        self._streams.end_session()
        for number, (_, worker) in list(self._open.items()):
            if worker in own_tasks:
                del self._open[number]
            else:
                self.cancel(number)

    def close(self) -> None:
        """Drop all calls and streams. The client cancels the workers."""
        self._is_closed = True
        self._open.clear()
        self._streams.end_session()
        self.report_end()
        for _, _, coroutine, _, _, _ in self._queue:
            if coroutine is not None:
                coroutine.close()  # Otherwise Python warns that it was never awaited.
        self._queue.clear()

    def is_needed(self, name: str) -> bool:
        """Whether a function has to stay registered, because the readers of its streams go on calling it."""
        for number in self._open.keys() & self._openings:
            function, _ = self._open[number]
            if function.name == name:
                return True
        return any(function.name == name for function in self._streams.tasks.values())

    def running_functions(self) -> list[Function]:
        """Return each function that has calls or streams, even if it is withdrawn."""
        # A `Function` is not hashable, and its copy in `retired` counts as another one.
        by_identity = {id(function): function for function, _ in self._calls_and_streams()}
        return list(by_identity.values())

    async def finish(self, function: Function | None = None) -> None:
        """Wait until no call or stream of this function runs, or of any function if it is None.

        A handler that calls this does not wait for itself.
        """
        own_tasks = _own_tasks()

        def is_running() -> bool:
            tasks = (task for running, task in self._calls_and_streams() if function is None or running is function)
            return any(task not in own_tasks for task in tasks)

        while is_running():
            await self.next_end()

    async def next_end(self) -> None:
        """Wait until a call or stream has ended."""
        if self._call_ended is None:
            self._call_ended = asyncio.get_running_loop().create_future()
        # All waiters share the future, so one that is cancelled must not cancel it.
        await asyncio.shield(self._call_ended)

    def report_end(self) -> None:
        """Tell the waiters and the session that a call or stream has ended."""
        if self._call_ended is not None:
            self._call_ended.set_result(None)
            self._call_ended = None
        self._on_end()

    def _calls_and_streams(self) -> Iterator[tuple[Function, asyncio.Task[None] | None]]:
        """Yield the function and the task of each async call and each stream. A queued call has no task."""
        yield from self._open.values()
        for task, function in self._streams.tasks.items():
            yield function, task


def _own_tasks() -> set[asyncio.Task[Any] | None]:
    """Return the tasks that wait for the present code. None is left out, because it stands for the task of a queued call."""
    return callers() - {None}
