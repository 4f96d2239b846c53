"""The child processes of a worker with `processes=True`. `child` is their inside.

Each child has a `ProcessPoolExecutor` of its own. The children of one pool share a queue and its lock, so one that is killed
takes the others with it (decision 0025).

A child whose job must end is interrupted, and killed when its handler has ended or its time to clean up has passed. It gets no
further job, so a late interrupt cannot hit one. Nothing that its handler returns or raises changes the verdict.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import logging
import os
import pickle
import signal
import threading
import time
import typing
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from concurrent.futures.process import BrokenProcessPool, ProcessPoolExecutor
from contextlib import suppress
from math import inf
from multiprocessing.context import SpawnContext, SpawnProcess
from typing import Any
from weakref import WeakSet

from majula.api.sdk import child as inside
from majula.api.sdk import forks
from majula.api.sdk.callbacks import is_async
from majula.api.sdk.child import Failure
from majula.api.sdk.failures import NoChild, describe
from majula.api.sdk.jobs import PLAIN_ONLY, ChildDied, RetryLater, StoredMessage, overdue
from majula.api.sdk.subscription import DRAIN_S
from majula.errors import InvalidRequest
from majula.system.process import interrupt, read_stack
from majula.system.programs import KILL, signal_group

_log = logging.getLogger("majula.sdk")

START_S = 300.0
"""The time in which a child must be ready. An initializer may load a large model."""
CLEANUP_S = 5.0
"""The time from the interrupt of an overdue job to the kill of its child."""
STOP_CLEANUP_S = 2.0
"""The same when the worker stops. The whole stop must fit into the 5 s that the guide tells programs to leave for it."""
_EXIT_S = 1.0  # for an idle child to end by itself, and for a killed one to be gone
_RETIRE_S = 5.0  # for a child that has run its last job to end by itself
_WATCH_S = 1.0
_SIGNAL_S = 1.0  # for the worker to begin its drain, after a signal has reached a child
_POLL_S = 0.005
_SAME_PID_S = 5.0  # so soon after a process was seen alive, no other has its pid

_WHERE = (
    'define it at the top level of a module other than `__main__.py`, and start the worker below `if __name__ == "__main__":`'
)
_PROGRAM_ENDS = "the program's main thread has ended, and its child processes end with it"


class _Context(SpawnContext):
    """Keeps the process that a pool makes. The pool itself neither kills it nor tells its exit code."""

    process: SpawnProcess | None = None

    def Process(self, *arguments: Any, **keywords: Any) -> SpawnProcess:  # type: ignore[override]
        self.process = SpawnProcess(*arguments, **keywords)
        return self.process


class _Child:
    """One process. It starts at once, and loads the handler."""

    def __init__(self, setup: tuple[bytes, ...]) -> None:
        self.is_ready = False
        self.is_killed = False
        self.jobs_begun = 0
        self._is_interrupted = False
        self._seen_at = time.monotonic()
        self._ready_by = self._seen_at + START_S
        self._process: SpawnProcess | None = None
        self._lifeline: Any = None
        self._stack_pipe: Any = None
        self._spawned: Future[ProcessPoolExecutor] = Future()
        self.work: Future[Failure | None]
        _living.add(self)
        forks.register(self)
        try:
            # The pool's thread inherits `daemon`. As a daemon it could be cut off while it removes the pool's semaphores.
            threading.Thread(target=self._start, args=(setup,), name="majula child", daemon=False).start()
        except RuntimeError as error:
            self._spawned.set_exception(_not_started(error))

    def _start(self, setup: tuple[bytes, ...]) -> None:
        try:
            pool = self._spawn(setup)
        except Exception as error:  # a limit of the system, a daemonic process, or a script that a child has run again
            self._spawned.set_exception(_not_started(error))
        else:
            self._spawned.set_result(pool)

    def _spawn(self, setup: tuple[bytes, ...]) -> ProcessPoolExecutor:
        if _program_ends.is_set():
            raise NoChild(_PROGRAM_ENDS)
        context = _Context()
        lifeline, self._lifeline = context.Pipe(duplex=False)
        self._stack_pipe, stack_pipe = context.Pipe(duplex=False)
        with lifeline, stack_pipe:
            pool = ProcessPoolExecutor(1, context, inside.begin, (lifeline, stack_pipe, os.getpid()))
            self._results = vars(pool)["_result_queue"]._writer
            self.work = pool.submit(inside.load, *setup)
        _pool_threads.add(vars(pool)["_executor_manager_thread"])
        self._process = context.process
        return pool

    @property
    def pid(self) -> int | None:
        return self._process.pid if self._process else None

    async def wait_until_ready(self) -> None:
        """Raises: NoChild: it has not loaded the handler."""
        if self.is_ready:
            return
        try:
            if await self._wait(self._spawned, self._ready_by - time.monotonic()):
                self._spawned.result()
            if not (self._spawned.done() and await self._wait(self.work, self._ready_by - time.monotonic())):
                raise NoChild(f"a child process was not ready after {START_S:g} s")
            failure = self.work.result()
        except BrokenProcessPool:
            cause = await self._cause_of_death()
            hint = f": {_WHERE}" if self._process and self._process.exitcode == 1 else ""  # as after an exception at the import
            raise NoChild(f"a child process {cause} before it had the handler{hint}") from None
        if failure is not None:
            error = failure.exception()
            hint = f"; {_WHERE}" if isinstance(error, AttributeError) and "__m" in str(error) else ""
            raise NoChild(f"a child process cannot load the handler: {describe(error)}{hint}") from error
        self.is_ready = True

    def submit(self, message: bytes) -> bool:
        """Begin a job. False: the process has ended."""
        if not self._is_alive():
            return False
        try:
            self.work = self._spawned.result().submit(inside.run, message)
        except RuntimeError:  # the pool is broken, or the program ends
            return False
        self.jobs_begun += 1
        return True

    async def outcome(self, timeout_s: float) -> Failure | None:
        """The failure of the job; None: it has succeeded. Raises TimeoutError or ChildDied if it has not ended by itself."""
        if not await self._wait(self.work, timeout_s):
            await self.end_job(CLEANUP_S)
            raise self._with_place(overdue(timeout_s))
        if self._is_interrupted:
            raise NoChild(_PROGRAM_ENDS)
        try:
            return self.work.result()
        except BrokenProcessPool:
            if self.is_killed:
                raise NoChild(_PROGRAM_ENDS) from None
            raise ChildDied(f"the job's process {await self._cause_of_death()}") from None

    def interrupt(self) -> bool:
        """Raise `JobInterrupted` in the running handler, once. False: there is no cleanup to wait for."""
        if self.is_killed or self.work.done() or not (self.pid and self._is_alive()):
            return False
        if not self._is_interrupted:
            self._is_interrupted = True  # before the handler can end: another thread may await its outcome
            self._is_interrupted = interrupt(self.pid)
        return self._is_interrupted

    async def end_job(self, cleanup_s: float) -> None:
        """Interrupt the running handler, and wait for its end, for `cleanup_s` at most."""
        if self.interrupt():
            await self._wait(self.work, cleanup_s)

    def _with_place(self, error: TimeoutError) -> TimeoutError:
        """Give an error the traceback of the place at which the job was interrupted."""
        failure = self.work.result() if self.work.done() and not self.work.exception() else None
        if failure is not None and failure.name == inside.JobInterrupted.__name__:
            return error.with_traceback(inside.traceback_of_interrupt(failure))  # under gevent, the dump shows only the hub
        error.__cause__ = failure.exception() if failure else None  # as of a cleanup that has failed
        dump = "" if self._stack_pipe.closed else read_stack(self._stack_pipe.fileno())
        return error.with_traceback(inside.traceback_of_dump(dump))

    async def _wait(self, work: Future[Any], timeout_s: float) -> bool:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s
        done = loop.create_future()

        def wake(_: object) -> None:
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(done.set_result, None)

        work.add_done_callback(wake)
        while not work.done() and (left_s := deadline - loop.time()) > 0:
            await asyncio.wait([done], timeout=min(left_s, _WATCH_S))
            if self._process is not None and not work.done() and not self._is_alive():
                self._break_pool()
        return work.done()

    async def _cause_of_death(self) -> str:
        await self.wait_for_exit(_EXIT_S)
        code = self._process.exitcode if self._process else None
        if code is None or code >= 0:
            return "has ended" if code is None else f"has ended with exit code {code}"
        name = next((one.name for one in signal.Signals if one == -code), f"signal {-code}")
        return f"was killed by {name}" + (", perhaps for lack of memory" if name == "SIGKILL" else "")

    @property
    def is_gone(self) -> bool:
        return self._spawned.done() and not self._is_alive()

    async def wait_for_exit(self, timeout_s: float) -> None:
        """Return when the process has ended, or the time has passed."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s
        while not self.is_gone and loop.time() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(_POLL_S)  # only the pool's thread may wait for it

    def dismiss(self) -> None:
        """Let an idle process end as a program does, with its `atexit` functions."""
        self._spawned.result().shutdown(wait=False)

    def kill(self) -> None:
        """End the process and its group."""
        if not self.is_killed:
            self.is_killed = True
            self._spawned.add_done_callback(self._kill_spawned)

    def _kill_spawned(self, spawned: Future[ProcessPoolExecutor]) -> None:
        if self._process is not None:
            self._kill_group()
            self._process.kill()  # one that starts has no group yet
            self._break_pool()
            spawned.result().shutdown(wait=False)
        self._close_pipes()

    def _close_pipes(self) -> None:
        for pipe in (self._lifeline, self._stack_pipe):
            if pipe is not None:
                pipe.close()

    def _break_pool(self) -> None:
        """End the pool by a result that it cannot read. It misses a death for as long as forks of the child hold its pipes."""
        with suppress(OSError):
            self._results.send_bytes(b"")

    def _kill_group(self) -> None:
        if self.pid and (self._is_alive() or time.monotonic() < self._seen_at + _SAME_PID_S):
            with suppress(OSError):  # none of them is left
                signal_group(self.pid, KILL)

    def _is_alive(self) -> bool:
        if is_alive := self._process is not None and self._process.is_alive():
            self._seen_at = time.monotonic()
        return is_alive

    def abandon(self) -> None:
        """This is a fork of the worker, which must neither keep the child alive nor end it."""
        self.is_killed = True
        self._close_pipes()
        _living.discard(self)


class Children:
    """Runs a handler in child processes. The worker gives it at most `count` jobs at one time.

    Raises:
        InvalidRequest: the handler, the initializer or a class of the payload's type cannot be sent to a child.
    """

    def __init__(
        self,
        handler: Callable[..., object],
        initializer: object,
        payload_type: Any,
        *,
        count: int,
        timeout_s: float | None,
        jobs_per_child: int | None = None,
    ) -> None:
        if initializer is not None and not callable(initializer):
            raise InvalidRequest("the initializer is not callable")
        if is_async(handler) or (initializer is not None and is_async(initializer)):
            raise InvalidRequest(PLAIN_ONLY)
        parts = {"initializer": initializer, "handler": handler, "type": list(_classes_in(payload_type))}
        self._setup = tuple(_pickled(value, what) for what, value in parts.items())
        self._count = count
        self._timeout_s = inf if timeout_s is None else timeout_s
        self._jobs_per_child = jobs_per_child
        self.is_ending = asyncio.Event()
        """Set by the worker when it drains or stops."""
        self._children: set[_Child] = set()  # also those that are killed, until the next one starts
        self._idle: deque[_Child] = deque()  # the last one has run a job most recently; those that start come first
        self._retiring: dict[_Child, asyncio.Task[None]] = {}
        self._freed: asyncio.Future[None] | None = None  # done when the next child becomes idle

    async def start(self) -> None:
        """Return when all children are ready. The first one starts alone, so that an error is printed once.

        Raises:
            InvalidRequest: a child cannot be started, or cannot load the handler.
        """
        try:
            for wanted in (1, self._count):
                while len(self._idle) < wanted:
                    self._idle.append(self._new_child())
                for child in self._idle:
                    await child.wait_until_ready()
        except NoChild as error:
            raise InvalidRequest(str(error)) from error.__cause__

    async def run(self, message: StoredMessage) -> None:
        """Run a job, and raise what its handler has raised. Its time limit begins when a child has it.

        If it is cancelled, the handler is interrupted, and the child is killed within `STOP_CLEANUP_S`.

        Raises:
            TimeoutError, ChildDied: the handler has not ended.
            NoChild: the job was not run.
        """
        child = await self._hand_over(pickle.dumps(message))
        try:
            failure = await child.outcome(self._timeout_s)
        except asyncio.CancelledError:
            try:
                await child.end_job(STOP_CLEANUP_S)
            finally:
                child.kill()
            raise
        except BaseException as error:
            child.kill()
            if isinstance(error, TimeoutError | ChildDied):
                self._idle.appendleft(self._new_child())
            raise
        self._take_back(child)
        if failure is None:
            return
        if failure.follows_signal and not failure.is_give_up:
            # The signal that stops a service also ends the programs that its jobs have started. But a job may signal itself.
            with suppress(TimeoutError):
                await asyncio.wait_for(self.is_ending.wait(), _SIGNAL_S)
                raise RetryLater(0)
        raise failure.exception()

    @property
    def cleanup_s(self) -> float:
        """The longest time that `run` takes after it is cancelled."""
        return STOP_CLEANUP_S

    def _take_back(self, child: _Child) -> None:
        """Keep a child for the next job, or replace it after its last one."""
        if child.jobs_begun == self._jobs_per_child:
            child.dismiss()
            self._retiring[child] = asyncio.create_task(self._retire(child), name="majula retiring child")
            if not self.is_ending.is_set():
                self._idle.appendleft(self._new_child())
            return
        self._idle.append(child)
        if self._freed is not None:
            self._freed.set_result(None)
            self._freed = None

    async def _retire(self, child: _Child) -> None:
        try:
            await child.wait_for_exit(_RETIRE_S)
        finally:
            child.kill()  # also the programs that its jobs have left
            del self._retiring[child]

    async def _hand_over(self, message: bytes) -> _Child:
        """Give a job to a child. One that has died while it was idle is no fault of the job."""
        while self._idle:
            child = self._idle.pop()
            try:
                return await self._begin(child, message)
            except NoChild as error:
                if self.is_ending.is_set() or _program_ends.is_set():
                    raise
                _log.warning("child.lost pid=%s error=%s", child.pid, error)
        return await self._begin(self._new_child(), message)

    async def _begin(self, child: _Child, message: bytes) -> _Child:
        try:
            if not child.is_ready:
                child = await self._first_ready(child)
            if not child.submit(message):
                raise NoChild(_PROGRAM_ENDS if _program_ends.is_set() else "a child process has ended while it had no job")
        except BaseException:
            child.kill()
            raise
        return child

    async def _first_ready(self, starting: _Child) -> _Child:
        """Wait for a child that starts. If another one finishes its job sooner, take that one in exchange."""
        loading = asyncio.create_task(starting.wait_until_ready(), name="majula starting child")
        try:
            while not loading.done():
                if self._idle and self._idle[-1].is_ready:
                    self._idle.appendleft(starting)
                    return self._idle.pop()
                self._freed = self._freed or asyncio.get_running_loop().create_future()
                await asyncio.wait([loading, self._freed], return_when=asyncio.FIRST_COMPLETED)
        finally:
            loading.cancel()
        loading.result()
        return starting

    def _new_child(self) -> _Child:
        child = _Child(self._setup)
        self._children = {child, *(other for other in self._children if not (other.is_killed and other.is_gone))}
        return child

    async def close(self) -> None:
        """End all children, and return when they are gone."""
        idle = [child for child in self._idle if child.is_ready]
        try:
            for child in idle:
                child.dismiss()
            await asyncio.gather(*(child.wait_for_exit(_EXIT_S) for child in (*idle, *self._retiring)))
        finally:
            self.kill()
        await asyncio.gather(*(child.wait_for_exit(_EXIT_S) for child in self._children))

    def kill(self) -> None:
        """End all children now."""
        self._idle.clear()
        for task in self._retiring.values():
            task.cancel()
        for child in self._children:
            child.kill()


def _not_started(error: Exception) -> NoChild:
    return NoChild(f"no child process can be started: {' '.join(str(error).split())}")


def _classes_in(annotation: Any) -> Iterator[type]:
    if isinstance(annotation, type):
        yield annotation
    for argument in typing.get_args(annotation):
        yield from _classes_in(argument)


def _pickled(value: object, what: str) -> bytes:
    try:
        return pickle.dumps(value)
    except Exception as error:
        raise InvalidRequest(f"the {what} cannot be sent to a child process ({error}): {_WHERE}") from None


_living: WeakSet[_Child] = WeakSet()
_pool_threads: WeakSet[threading.Thread] = WeakSet()
_program_ends = threading.Event()


def _end_with_program() -> None:
    """Give the jobs of a client that was not closed the time of a drain. The pools would wait for them without a limit."""
    _program_ends.set()
    children = [child for child in list(_living) if not child.is_killed]
    ready = [child for child in children if child.is_ready]
    for child in ready:
        child.dismiss()
    concurrent.futures.wait([child.work for child in ready], DRAIN_S)
    concurrent.futures.wait([child.work for child in ready if child.interrupt()], STOP_CLEANUP_S)
    for child in children:
        child.kill()

    # Python wakes the pools next, without a lock. One that closes its pipe at that moment would cause a traceback.
    deadline = time.monotonic() + _RETIRE_S
    for thread in list(_pool_threads):
        thread.join(max(0.0, deadline - time.monotonic()))


# Functions of `atexit` run only after the pools have waited. This is where the pools register, and later ones run first.
vars(threading)["_register_atexit"](_end_with_program)
