"""The signals that ask a program to stop, for all its clients together: see `Client.run_until_stopped`.

The handlers are those of `signal.signal`. `add_signal_handler` does not exist on Windows, serves one event loop, and does not
tell which handler it replaces.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Any

from majula.system.process import on_fork
from majula.system.terminal import SHUTDOWN_SIGNALS


class _Signals:
    """The handlers of the process, and who listens to them."""

    def __init__(self) -> None:
        self.count = 0  # signals since the handlers were installed
        self.catchers = 0
        self.listeners: set[Callable[[], None]] = set()
        self._former: dict[int, Any] = {}

    def install(self) -> bool:
        """Install the signal handlers. False: this is not the main thread."""
        try:
            for number in SHUTDOWN_SIGNALS:
                former = signal.signal(number, self._handle)
                if former != self._handle:
                    self._former[number] = signal.SIG_DFL if former is None else former  # None: it was not set by Python
        except ValueError:
            return False
        return True

    def restore(self) -> None:
        for number, former in list(self._former.items()):
            if signal.getsignal(number) == self._handle:  # else the program has set another since
                signal.signal(number, former)

    def forget(self) -> None:
        """This is a forked child: signals end it as they would have before, and do not concern its parent's clients."""
        self.restore()
        self.listeners.clear()
        self.count = self.catchers = 0

    def _handle(self, number: int, frame: FrameType | None) -> None:
        self.count += 1
        if self.count >= 2:
            self.restore()  # a third signal ends a program whose event loop is blocked
        for listener in list(self.listeners):
            listener()


_signals = _Signals()

on_fork(after_in_child=_signals.forget)


@contextmanager
def caught() -> Iterator[None]:
    """Catch the signals until the last such block ends. Outside the main thread it does nothing, because Python allows none."""
    if not _signals.install():
        yield
        return
    _signals.catchers += 1
    try:
        yield
    finally:
        _signals.catchers = max(0, _signals.catchers - 1)  # a fork has reset it
        if not _signals.catchers:
            _signals.restore()
            _signals.count = 0


def are_caught() -> bool:
    """Whether the main thread is in a block of `caught`."""
    return _signals.catchers > 0


@contextmanager
def listening() -> Iterator[list[asyncio.Future[None]]]:
    """Two futures of the running event loop, in any thread: for the first signal that is caught, and for the second."""
    loop = asyncio.get_running_loop()
    futures: list[asyncio.Future[None]] = [loop.create_future(), loop.create_future()]

    def resolve(count: int) -> None:
        for future in futures[:count]:
            if not future.done():
                future.set_result(None)

    def on_signal() -> None:
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(resolve, _signals.count)

    _signals.listeners.add(on_signal)
    try:
        resolve(_signals.count)
        yield futures
    finally:
        _signals.listeners.discard(on_signal)
