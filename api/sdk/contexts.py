"""Gives each call and message a `contextvars` context of its own, without the cost of a task."""

from __future__ import annotations

from collections.abc import Awaitable, Generator
from contextvars import Context
from types import CoroutineType, coroutine
from typing import Any


@coroutine
def within[R](context: Context, awaitable: Awaitable[R]) -> Generator[Any, Any, R]:
    """Await something in the present task, but with every step of it in `context`."""
    steps: Any = awaitable if type(awaitable) is CoroutineType else awaitable.__await__()
    run = context.run
    step = steps.send
    sent = None
    while True:
        try:
            waited_for = run(step, sent)
        except StopIteration as end:
            result: R = end.value
            return result
        try:
            step = steps.send
            sent = yield waited_for
        except BaseException as error:  # the task is cancelled, or its coroutine closed
            step = steps.throw
            sent = error
