"""The futures that `start_call` and `send_nowait` return to the threads of a synchronous program."""

from __future__ import annotations

import asyncio
import contextlib
import sys
import time
from collections import deque
from concurrent.futures import Future
from functools import partial
from typing import Any

from majula.api.sdk.pool import Pool

_STUCK_S = 0.2
"""If results still wait after this time, a further thread takes them."""


class ThreadFutures:
    """Gives the futures of an event loop twins for other threads. Its methods run in the thread of that loop.

    The loop never completes a twin itself. That takes locks which a signal handler may have interrupted the main thread with,
    or has left taken for good by an exception.
    """

    def __init__(self, name: str, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._pool = Pool(name, threads=sys.maxsize)  # a thread starts only if the others are busy or stuck
        self._twins: dict[asyncio.Future[Any], Future[Any]] = {}
        self._ended: deque[tuple[asyncio.Future[Any], Future[Any]]] = deque()
        self._timer: asyncio.TimerHandle | None = None

    def twin_of[R](self, original: asyncio.Future[R]) -> Future[R]:
        """Return a future that ends as `original` does. Cancelling it cancels the original."""
        twin: Future[R] = Future()
        twin.add_done_callback(partial(self._pass_on_cancellation, original))
        self._twins[original] = twin
        original.add_done_callback(self._on_done)
        return twin

    def close(self) -> None:
        """Complete all twins, after the last turn of the loop. Those whose originals are still open are cancelled."""
        self._ended.extend(self._twins.items())
        if self._ended:
            self._pool.submit(self._complete_ended)
        self._pool.shutdown(wait=False)
        self._pool.join(time.monotonic() + _STUCK_S)

    def _pass_on_cancellation(self, original: asyncio.Future[Any], twin: Future[Any]) -> None:
        if twin.cancelled():
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(original.cancel)

    def _on_done(self, original: asyncio.Future[Any]) -> None:
        self._ended.append((original, self._twins.pop(original)))
        if len(self._ended) == 1:  # otherwise a thread is on its way
            self._pool.submit(self._complete_ended)
        if self._timer is None:
            self._timer = self._loop.call_later(_STUCK_S, self._check_progress)

    def _check_progress(self) -> None:
        self._timer = None
        if self._ended:
            self._pool.submit(self._complete_ended)
            self._timer = self._loop.call_later(_STUCK_S, self._check_progress)

    def _complete_ended(self) -> None:
        """Complete the twins that wait for it. This runs in a thread of the pool."""
        while True:
            try:
                original, twin = self._ended.popleft()
            except IndexError:
                return
            _complete(twin, original)


def _complete[R](twin: Future[R], original: asyncio.Future[R]) -> None:
    if original.cancelled() or not original.done():
        twin.cancel()
    if not twin.set_running_or_notify_cancel():
        return
    error = original.exception()
    if error is None:
        twin.set_result(original.result())
    else:
        twin.set_exception(error)
