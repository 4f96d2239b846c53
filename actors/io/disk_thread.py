"""The thread in which a store or a member of a Raft group uses its file."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from threading import Thread


class DiskThread:
    """Runs blocking jobs in order. A ThreadPoolExecutor would add two futures and a turn of the loop to each."""

    def __init__(self, name: str) -> None:
        self._loop = asyncio.get_running_loop()
        self._jobs: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        Thread(target=self._work, name=name, daemon=True).start()

    @property
    def has_waiting(self) -> bool:
        """Whether a job has not begun yet."""
        return not self._jobs.empty()

    def post(self, job: Callable[[], None]) -> None:
        """Do a job after all others. It must not raise, and the loop does not learn of its end."""
        self._jobs.put(job)

    def run[T](self, job: Callable[[], T], done: Callable[[T | Exception], None]) -> None:
        """Do a job after all others. `done` gets its result or error in the loop."""
        self._jobs.put(partial(self._do, job, done))

    def submit[T](self, job: Callable[[], T]) -> asyncio.Future[T]:
        """The future of what a job returns or raises. A job whose future is cancelled before its turn does not run."""
        future: asyncio.Future[T] = self._loop.create_future()

        def begin() -> None:
            if not future.cancelled():
                self._do(job, finish)

        def finish(outcome: T | Exception) -> None:
            if future.cancelled():
                return
            if isinstance(outcome, Exception):
                future.set_exception(outcome)
            else:
                future.set_result(outcome)

        self._jobs.put(begin)
        return future

    def close(self) -> None:
        """End the thread after the jobs that it has now."""
        self._jobs.put(None)

    # --- in the thread

    def _work(self) -> None:
        while (job := self._jobs.get()) is not None:
            job()

    def _do[T](self, job: Callable[[], T], done: Callable[[T | Exception], None]) -> None:
        outcome: T | Exception
        try:
            outcome = job()
        except Exception as error:
            outcome = error
        with suppress(RuntimeError):  # the loop is closed, so nobody waits
            self._loop.call_soon_threadsafe(done, outcome)
