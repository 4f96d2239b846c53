"""Names the function that blocks an event loop, in the log of the program.

One thread for all event loops of the process asks each loop for an answer twice a second. If a loop does not answer for a second,
the stack of its thread shows what it runs.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import sys
import threading
import weakref
from types import CodeType, FrameType

from majula.system.process import on_fork

_log = logging.getLogger("majula.sdk")

_INTERVAL_S = 0.5
_MISSED = 2

_LIBRARIES = {"majula", "asyncio", "uvloop", "winloop", "aiohttp", "concurrent", "threading"}
"""What calls the program's functions, and is not to blame."""


class _Watched:
    """One event loop. Made in its thread."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = weakref.ref(loop)
        self._is_asked = True
        loop.call_soon(self._answer)
        self._missed = 0
        self.thread = threading.get_ident()
        self._below: CodeType | None = None  # runs below everything that the loop calls

    def check(self) -> bool:
        """Look for the answer, and ask again. False: the loop is closed."""
        loop = self.loop()
        if loop is None or loop.is_closed():
            return False
        if not self._is_asked:
            self._is_asked = True
            self._missed = 0
            try:
                loop.call_soon_threadsafe(self._answer)
            except RuntimeError:
                return False  # closed meanwhile
        elif loop.is_running():
            self._missed += 1
            if self._missed == _MISSED:
                self._report()
        return True

    def _answer(self) -> None:
        self._is_asked = False
        self.thread = threading.get_ident()
        self._below = sys._getframe(1).f_code

    def _report(self) -> None:
        frame = sys._current_frames().get(self.thread)
        running: list[FrameType] = []
        while frame is not None and frame.f_code is not self._below:
            running.append(frame)
            frame = frame.f_back
        if frame is None or not running:
            return  # the loop runs nothing: the machine is busy
        own = [one for one in running if str(one.f_globals.get("__name__")).partition(".")[0] not in _LIBRARIES]
        culprit = own[-1] if own else running[0]
        code = culprit.f_code
        text = "loop.blocked function=%s at=%s:%d: nothing else runs meanwhile; use asyncio.to_thread for calls that block"
        _log.warning(text, code.co_qualname, code.co_filename, culprit.f_lineno)


class _Watch:
    """The event loops that are watched, and their thread, which ends with the last of them."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._watched: list[_Watched] = []
        self._thread: threading.Thread | None = None
        self._pausing = threading.Event()

    def add(self, loop: asyncio.AbstractEventLoop) -> None:
        with self._lock:
            if not any(one.loop() is loop for one in self._watched):
                self._watched.append(_Watched(loop))
        self.start()

    def start(self) -> None:
        """Start the thread, if there is something to watch."""
        with self._lock:
            if self._watched and self._thread is None:
                self._pausing = threading.Event()
                self._thread = threading.Thread(target=self._run, args=(self._pausing,), name="majula loop watch", daemon=True)
                self._thread.start()

    def pause(self) -> None:
        """End the thread for now, because Python warns of a fork beside other threads."""
        with self._lock:
            thread = self._thread
            self._thread = None
        if thread is not None:
            self._pausing.set()
            thread.join(_INTERVAL_S)

    def resume(self) -> None:
        """Start the thread again in the next turn of a loop. Python looks for threads after the fork."""
        for one in self._watched:
            loop = one.loop()
            with contextlib.suppress(RuntimeError):  # closed
                if loop is not None:
                    if one.thread == threading.get_ident():
                        loop.call_soon(self.start)
                    else:
                        loop.call_soon_threadsafe(self.start)

    def _run(self, pausing: threading.Event) -> None:
        while not pausing.wait(_INTERVAL_S):
            closed = [one for one in list(self._watched) if not one.check()]  # without the lock, because this may log
            with self._lock:
                self._watched = [one for one in self._watched if one not in closed]
                if not self._watched and not pausing.is_set():
                    self._thread = None
                    return


_watch = _Watch()
_private: weakref.WeakSet[asyncio.AbstractEventLoop] = weakref.WeakSet()


def watch(loop: asyncio.AbstractEventLoop) -> None:
    """Log the functions that block the running event loop, until it is closed."""
    if loop not in _private:
        _watch.add(loop)


def leave_out(loop: asyncio.AbstractEventLoop) -> None:
    """Do not watch this event loop: it runs no code of the program."""
    _private.add(loop)


on_fork(before=_watch.pause, after_in_parent=_watch.resume, after_in_child=_watch.__init__)  # type: ignore[misc]  # starts anew
