"""Runs the functions that this client offers.

Plain functions run at once. `async def` functions run in long-lived worker tasks, because a new task costs more than the rest of
a call. A burst of calls wakes one worker. Others are woken only when its handler waits while calls are left. Each call has a
context of its own all the same. A function that returns an iterator goes on in `streams`.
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
"""How many idle workers are kept."""

RETRY_AFTER_S = 0.1

_Job = tuple[int, Function, Coroutine[Any, Any, Any] | None, tuple[Any, ...], dict[str, Any], Context]


class Refusal(Exception):  # an answer, as StopIteration is
    """Raised by a handler of the node's own roles: the caller gets `error` with its code, instead of `remote_error`.

    A bare MajulaError does not do that, because it may be the failure of a call that the handler itself made.
    """

    def __init__(self, error: MajulaError) -> None:
        super().__init__(error.message)
        kind = error.type if isinstance(error, RemoteError) else ""
        self.fault = Fault(error.code, error_text(error), kind, error.retry_after_s if isinstance(error, NotNow) else 0.0)
        self.data = error.data if isinstance(error, InvalidRequest) else None


class Provider:
    """The functions of one client, and the calls that it is answering.

    Args:
        send: sends a frame of the current session.
        spawn: starts a task that the client ends when it closes.
        encode: encodes the results.
        concurrency: limit for calls of async functions and streams at one time; further callers get `overloaded`.
        on_end: called when a call or stream has ended without a last frame.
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
        self.functions: dict[str, Function] = {}
        self.leaving: dict[str, Function] = {}
        """The functions that are being unregistered. They take calls, but begin no stream, which could not be read to its end."""
        self.retired: dict[str, Function] = {}
        """While the client drains: copies of its functions, which take only its own calls."""
        self.lacks_thread: Callable[[int, int], bool] = lambda queued, concurrency: False
        """Whether a call would wait for a thread, behind so many queued ones. The synchronous client sets it."""
        self.message_bytes = 1 << 20
        self.client_id = self.node_id = ""
        self.served = self.failed = 0
        self.cut_off = 0
        """Calls and streams that have ended with their session."""
        self._send = send
        self._spawn = spawn
        self._encode = encode
        self._concurrency = concurrency
        self._on_end = on_end
        self._streams = Streams(self, spawn)
        self._queue: deque[_Job] = deque()
        self._open: dict[int, tuple[Function, asyncio.Task[None] | None]] = {}  # without a task: waits in the queue
        self._openings: set[int] = set()  # calls of readers of streams: a handler in `_open` may still return an iterator
        self._call_ended: asyncio.Future[None] | None = None  # `finish` waits for it
        self._idle: list[asyncio.Future[None]] = []
        self._workers = 0
        self._is_spreading = False
        self._is_closed = False

    @property
    def running(self) -> int:
        """Number of calls without a result yet, and of streams."""
        return len(self._open) + len(self._streams.tasks)

    def find(self, header: Call) -> Function | None:
        """The function that a call would run. None: there is none, or the call belongs to a stream that is open."""
        if header.headers is not None and STREAM in header.headers and not is_opening(header):
            return None
        if self.retired and header.function in self.retired and self._is_own(header):
            return self.retired[header.function]
        return self.functions.get(header.function) or self.functions.get(registered_name(header.function))

    def receive(self, header: Call, body: Body, function: Function | None = None) -> None:
        """A CALL came. An invalid one is answered with an error, and never raises here.

        Args:
            function: the function of a call that has waited. It runs also if it was withdrawn since, unless its stream could not
                be read.
        """
        opens = header.headers is not None and STREAM in header.headers
        if opens and not is_opening(header):
            self._streams.follow(header)
            return
        if function is None or opens:
            function = self.find(header)
        if function is None or (opens and self.leaving.get(function.name) is function):
            self.send_fault(header.call, Fault(NoProvider.code, f"this client does not offer {header.function}", NOT_BEGUN))
        elif (self._open or self._streams.tasks) and self._is_full() and self._lasts(function):
            self._refuse_for_load(header.call, NOT_BEGUN)
        elif function.threads and header.node == MAY_DECLINE and self.lacks_thread(len(self._queue), self._concurrency):
            self.send_fault(header.call, Fault(Overloaded.code, "all threads of the provider are busy", BUSY, RETRY_AFTER_S))
        else:
            context = function.context.copy()
            context.run(self._begin, function, header, body, context)
            if opens:
                self._openings = self._open.keys() & {*self._openings, header.call}

    def cancel(self, number: int) -> None:
        """The caller cancelled: its handler gets CancelledError, or never starts."""
        _, task = self._open.pop(number, (None, None))
        if task is not None:
            task.cancel()
        self._streams.cancel(number)
        self.report_end()

    def end_session(self) -> None:
        """The session is over, and its callers cannot be answered: cancel their handlers, except one that ends the session."""
        own = callers() if self.running else set()
        self.cut_off += sum(task not in own for _, task in self._work_in_hand())
        self._streams.end_session()
        for number, (_, task) in list(self._open.items()):
            if task is not None and task in own:
                del self._open[number]
            else:
                self.cancel(number)

    def is_needed(self, name: str) -> bool:
        """Whether a function has to stay registered for its streams: their readers go on calling it."""
        opening = (self._open[number][0] for number in self._open.keys() & self._openings)
        return any(function.name == name for function in (*opening, *self._streams.tasks.values()))

    def running_functions(self) -> list[Function]:
        """Each function that has calls or streams, withdrawn ones too."""
        return list({id(function): function for function, _ in self._work_in_hand()}.values())

    async def finish(self, function: Function | None = None) -> None:
        """Return when no call or stream of this function runs, except one that is waiting here. None: of any function."""
        own = callers()
        while any((function is None or function is running) and task not in own for running, task in self._work_in_hand()):
            await self.next_end()

    async def next_end(self) -> None:
        """Return when a call or stream has ended."""
        self._call_ended = self._call_ended or asyncio.get_running_loop().create_future()
        await asyncio.shield(self._call_ended)

    def report_end(self) -> None:
        """A call or stream has ended."""
        if self._call_ended is not None:
            self._call_ended.set_result(None)
            self._call_ended = None
        self._on_end()

    def close(self) -> None:
        """Drop all calls. The client cancels the workers."""
        self._is_closed = True
        self._open.clear()
        self._streams.end_session()
        self.report_end()
        for _, _, coroutine, *_ in self._queue:
            if coroutine is not None:
                coroutine.close()
        self._queue.clear()

    def _work_in_hand(self) -> Iterator[tuple[Function, asyncio.Task[None] | None]]:
        yield from self._open.values()
        yield from ((function, task) for task, function in self._streams.tasks.items())

    def _is_own(self, header: Call) -> bool:
        return header.source == self.client_id and header.source_node in ("", self.node_id)

    def _is_full(self) -> bool:
        return len(self._open) + (self._streams.count(self._concurrency) if self._streams.tasks else 0) >= self._concurrency

    def _lasts(self, function: Function) -> bool:
        """Whether a call counts against `concurrency`. Of a plain callable around an async one, only its earlier calls tell."""
        return function.is_async or is_generator(function.call) or any(one is function for one, _ in self._work_in_hand())

    def _begin(self, function: Function, header: Call, body: Body, context: Context) -> None:
        """Begin a call. This runs in `context`, the call's own."""
        number = header.call
        arrival.set((header, monotonic(), self.node_id))
        arguments: tuple[Any, ...]
        keywords: dict[str, Any]
        try:
            if function.takes_encoded:
                arguments = (Encoded(*unwrap_bytes(header.encoding, bytes(body))),)
                keywords = {}
            else:
                arguments, keywords = function.bind(decode_payload(header.encoding, body))
        except InvalidRequest as error:
            self.send_fault(number, Fault(error.code, error_text(error)), self._refusal_data(function, error.data))
            return
        except BaseException as error:  # of the code of an annotated type
            self._raised(number, function, error)
            return
        if function.is_async:
            self._accept((number, function, None, arguments, keywords, context))
            return
        try:
            value = function.call(*arguments, **keywords)
        except BaseException as error:
            self._raised(number, function, error)
            return
        if type(value) is not CoroutineType:
            self._answer(number, function, value)
        elif not self._is_full():
            self._accept((number, function, value, (), {}, context))  # a plain callable around an async one
        else:
            value.close()
            self._refuse_for_load(number, "")

    def _accept(self, job: _Job) -> None:
        self._open[job[0]] = (job[1], None)
        self._queue.append(job)
        if not self._is_spreading:
            self._is_spreading = True
            self._wake_one()
            asyncio.get_running_loop().call_soon(self._spread)

    def _spread(self) -> None:
        """Wake further workers for the calls that are still queued. This runs right after the first step of the woken one."""
        self._is_spreading = False
        for _ in range(len(self._queue)):
            if not self._wake_one():
                return

    def _wake_one(self) -> bool:
        while self._idle:
            waiter = self._idle.pop()
            if not waiter.done():
                waiter.set_result(None)
                return True
        if self._workers < self._concurrency:
            self._workers += 1
            handler_tasks.add(self._spawn(self._work(), name="majula provider"))
            return True
        return False

    async def _work(self) -> None:
        task = asyncio.current_task()
        assert task is not None
        loop = asyncio.get_running_loop()
        try:
            while not self._is_closed:
                while self._queue:
                    await within(self._queue[0][-1], self._run(self._queue.popleft(), task))
                if self._is_closed or len(self._idle) >= IDLE_WORKERS:
                    return
                waiter: asyncio.Future[None] = loop.create_future()
                self._idle.append(waiter)
                await waiter
        finally:
            self._workers -= 1

    async def _run(self, job: _Job, task: asyncio.Task[None]) -> None:
        number, function, coroutine, arguments, keywords, _ = job
        if number not in self._open:
            if coroutine is not None:
                coroutine.close()
            return
        self._open[number] = (function, task)
        try:
            value = await (function.call(*arguments, **keywords) if coroutine is None else coroutine)
        except BaseException as error:
            if self._still_wanted(number, task):
                self._raised(number, function, error)
            if ends_task(error, task):
                raise
            return
        if self._still_wanted(number, task):
            self._answer(number, function, value)

    def _still_wanted(self, number: int, task: asyncio.Task[None]) -> bool:
        if number in self._open:
            del self._open[number]
            if self._call_ended is not None:
                self.report_end()
            return True
        task.uncancel()  # the caller cancelled; the worker goes on
        return False

    def _answer(self, number: int, function: Function, value: object) -> None:
        try:
            encoding, body = self._encode(value)
        except BaseException as error:  # InvalidRequest, or what the value's own code raises
            if isinstance(value, Iterator | AsyncIterator):
                self._stream(function, value)
            else:
                self._raised(number, function, error)
            return
        if len(body) > self.message_bytes and len(body) > call_limit(function.name, self.message_bytes):
            self._raised(number, function, Oversized("the result", len(body), self.message_bytes))
            return
        self.served += 1
        self._send(result_frame(number, encoding, body))

    def _stream(self, function: Function, items: Iterator[Any] | AsyncIterator[Any]) -> None:
        arrived = arrival.get()
        assert arrived is not None
        header = arrived[0]
        if not is_opening(header):
            text = f"{function.name} streams its result: use client.stream(), by HTTP the header `Accept: text/event-stream`"
            self.send_fault(header.call, Fault(InvalidRequest.code, text))
        elif self._is_full():
            self._refuse_for_load(header.call, "")
        else:
            self._streams.open(function, items, arrived)

    def send_result(self, number: int, encoding: Encoding, body: bytes) -> None:
        """Answer a call."""
        self._send(result_frame(number, encoding, body))

    def send_fault(self, number: int, fault: Fault, data: bytes = b"") -> None:
        """Answer a call that has failed. data: the data of a refusal, as JSON."""
        self._send(encode_frame(Result(number, JSON if data else RAW, fault.cut()), data))

    def fault_of(self, function: Function, error: BaseException) -> tuple[Fault, bytes]:
        """Count and log what a function has raised. Returns what its caller is told."""
        self.failed += 1
        if isinstance(error, CallRefused):
            return Fault(InvalidRequest.code, error_text(error)), self._refusal_data(function, error.data)
        if isinstance(error, Refusal):
            return error.fault, self._refusal_data(function, error.data)
        if isinstance(error, Oversized):
            _log.warning("result.too_large function=%s error=%s", function.name, error)
            return Fault(TooLarge.code, str(error), TooLarge.__name__), b""
        level = logging.INFO if isinstance(error, SystemExit | KeyboardInterrupt) else logging.ERROR
        _log.log(level, "handler.failed function=%s error=%s", function.name, type(error).__name__, exc_info=error)
        return Fault(RemoteError.code, error_text(error), type(error).__name__), b""

    def _refusal_data(self, function: Function, data: object) -> bytes:
        try:
            return encode_refusal_data(data, limit_bytes=self.message_bytes)
        except Exception as problem:  # InvalidRequest, or what the data's own code raises
            _log.error("refusal.data_dropped function=%s error=%s", function.name, error_text(problem))
            return b""

    def _raised(self, number: int, function: Function, error: BaseException) -> None:
        """Answer a call whose function raised. Raises SystemExit and KeyboardInterrupt again."""
        self.send_fault(number, *self.fault_of(function, error))
        if isinstance(error, SystemExit | KeyboardInterrupt):
            raise error

    def _refuse_for_load(self, number: int, kind: str) -> None:
        text = f"the provider is running {self._concurrency} calls already"
        self.send_fault(number, Fault(Overloaded.code, text, kind, RETRY_AFTER_S))
