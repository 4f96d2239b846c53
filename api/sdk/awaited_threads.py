"""Which work in threads or processes a task awaits. Cancelling the task does not end that work.

asyncio has no public way to ask. So this module alone reads the attributes that its own `repr` shows, and finds nothing where
they are missing.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
from collections.abc import Iterator
from contextvars import Context
from typing import Any

Work = concurrent.futures.Future[Any]


def awaited_threads(task: asyncio.Task[Any]) -> Iterator[tuple[Work, Context]]:
    """The work that a task awaits by `to_thread`, `run_in_executor` or `wrap_future`, also in a `gather`, with the context of
    that call."""
    awaited = getattr(task, "_fut_waiter", None)
    for future in getattr(awaited, "_children", [awaited]):
        if isinstance(future, asyncio.Task):
            yield from awaited_threads(future)
        for callback, context in getattr(future, "_callbacks", None) or ():
            if getattr(callback, "__module__", "") != asyncio.futures.__name__:
                continue
            for cell in getattr(callback, "__closure__", None) or ():  # of the callback that passes a cancellation on
                if isinstance(cell.cell_contents, concurrent.futures.Future):
                    yield cell.cell_contents, context
