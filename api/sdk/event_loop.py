"""`run`, which runs a program's main coroutine on the fastest event loop that is installed."""

from __future__ import annotations

import asyncio
import importlib
import sys
from collections.abc import Coroutine
from types import TracebackType
from typing import Any

from majula.api.sdk.watchdog import run_watched


def run[R](main: Coroutine[Any, Any, R], *, watchdog: bool = False) -> R:
    """Run a coroutine as `asyncio.run` does, but on uvloop if that is installed. uvloop halves the cost of small writes.

    Ctrl-C raises KeyboardInterrupt. If the program does not catch it, it ends without a traceback.

    Args:
        main: The program's main coroutine.
        watchdog: Tell systemd that the program has started, and feed its watchdog from the event loop until `main` ends. A unit
            with `WatchdogSec` then restarts the program if its loop hangs. It does not notice a handler that awaits forever, or
            hangs in a thread. Outside systemd, the option does nothing. Guide: docs/guides/sdk.md.
    """
    if watchdog:
        main = run_watched(main)
    try:
        try:
            uvloop = importlib.import_module("uvloop")
        except ImportError:
            return asyncio.run(main)
        result: R = uvloop.run(main)
        return result
    except KeyboardInterrupt as interrupt:
        _hide_traceback(interrupt)
        raise


def _hide_traceback(interrupt: KeyboardInterrupt) -> None:
    """Print nothing if this very exception ends the program."""
    previous_hook = sys.excepthook

    def show_other_errors(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
        if error is not interrupt:
            previous_hook(kind, error, trace)

    sys.excepthook = show_other_errors
