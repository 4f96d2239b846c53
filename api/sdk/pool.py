"""Threads for calls that block, which work for as long as the program lives.

`ThreadPoolExecutor` refuses all work once the main thread has ended, although other threads go on. It also keeps a program from
ending for as long as one of its calls blocks.
"""

from __future__ import annotations

import os
import threading
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import partial
from typing import Any

_QUICK_S = 0.01


class Pool(Executor):
    """An executor of daemon threads, which start when they are needed. Its users bound the number of waiting jobs.

    Args:
        name: the name of the threads.
        threads: limit for jobs that run at one time.
    """

    def __init__(self, name: str, *, threads: int) -> None:
        self._name = name
        self._limit = threads
        self._pid = os.getpid()
        self._lock = threading.Lock()
        self._jobs: deque[tuple[Future[Any], Callable[[], Any]]] = deque()
        self._threads: list[threading.Thread] = []
        self._idle: list[threading.Lock] = []  # each idle thread waits for a lock of its own
        self._is_shut_down = False
        self._running: set[Future[Any]] = set()
        self._quick_until = 0.0

    @property
    def unfinished(self) -> int:
        """Number of jobs that run or wait."""
        with self._lock:
            return len(self._running) + len(self._jobs)

    @property
    def is_quick(self) -> bool:
        """Whether a short job has just ended, so that the next one will hardly wait."""
        return time.monotonic() < self._quick_until

    def submit[**P, R](self, function: Callable[P, R], /, *arguments: P.args, **keywords: P.kwargs) -> Future[R]:
        """Run a function in one of the threads.

        Raises:
            RuntimeError: the pool is shut down, or not even one thread can be started.
        """
        future: Future[R] = Future()
        with self._lock:
            if self._is_shut_down:
                raise RuntimeError(f"the threads {self._name!r} have ended")
            if self._idle:
                self._idle.pop().release()
            elif len(self._threads) < self._limit:
                self._start_thread()
            self._jobs.append((future, partial(function, *arguments, **keywords)))
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Take no more jobs. The threads end after the last one."""
        with self._lock:
            self._is_shut_down = True
            while self._idle:
                self._idle.pop().release()
            dropped = [self._jobs.popleft() for _ in range(len(self._jobs))] if cancel_futures else []
        for future, _ in dropped:
            future.cancel()
        if wait:
            for thread in self._threads:
                thread.join()

    def join(self, until: float) -> bool:
        """After `shutdown`: wait for the threads, at most until this `time.monotonic()`. False: some still run."""
        if os.getpid() != self._pid:
            return True
        for thread in self._threads:
            thread.join(max(0.0, until - time.monotonic()))
        return not any(thread.is_alive() for thread in self._threads)

    def _start_thread(self) -> None:
        thread = threading.Thread(target=self._work, name=f"{self._name}_{len(self._threads)}", daemon=True)
        try:
            thread.start()
        except RuntimeError:  # a limit of the system, or the interpreter is ending: the job waits for a busy thread
            if not self._threads:
                raise
        else:
            self._threads.append(thread)

    def _work(self) -> None:
        woken = threading.Lock()
        woken.acquire()
        while True:
            if os.getpid() != self._pid:
                woken.acquire()  # for good: the threads of gevent outlast a fork, and these jobs are the parent's
            with self._lock:
                job = self._jobs.popleft() if self._jobs else None
                if job is None:
                    if self._is_shut_down:
                        return
                    self._idle.append(woken)
                else:
                    self._running.add(job[0])
            if job is None:
                woken.acquire()
            else:
                self._run(*job)

    def _run[R](self, future: Future[R], function: Callable[[], R]) -> None:
        began_at = time.monotonic()
        try:
            try:
                if not future.set_running_or_notify_cancel():
                    return
                result = function()
            finally:
                self._running.discard(future)  # before its result, which may cause the next job
        except BaseException as error:
            future.set_exception(error)
        else:
            if time.monotonic() < began_at + _QUICK_S:
                self._quick_until = began_at + _QUICK_S
            future.set_result(result)
