"""How long tests wait, and the functions by which they wait for a condition."""

from __future__ import annotations

import asyncio
import inspect
import time
from collections.abc import Callable
from typing import Any

TIMEOUT_S = 120
"""The guard against a hang. It promises no speed.

If a timer of the product would bring the awaited result too, make that timer longer than this, or give the wait a shorter limit.
"""

POLL_S = 0.05
"""The pause between two questions about a state that no event reports. Each question takes CPU from the other tests."""


async def until(
    ask: Callable[[], Any],
    is_wanted: Callable[[Any], object] = bool,
    *,
    ignoring: type[Exception] | tuple[type[Exception], ...] = (),
    timeout_s: float = TIMEOUT_S,
    poll_s: float = POLL_S,
) -> Any:
    """Call `ask` until its answer is wanted, and return that answer. By default, any true answer is wanted.

    `ask` may return an awaitable. If it raises one of the errors in `ignoring`, it is called again.

    Raises:
        TimeoutError: no answer was wanted. A note names the condition and the last answer.
    """
    answer = None
    try:
        async with asyncio.timeout(timeout_s):
            while True:
                try:
                    answer = ask()
                    if inspect.isawaitable(answer):
                        answer = await answer
                except ignoring as error:
                    answer = error
                else:
                    if is_wanted(answer):
                        return answer
                await asyncio.sleep(poll_s)
    except TimeoutError as error:
        condition = ask if is_wanted is bool else is_wanted
        error.add_note(f"waited in vain for {_describe(condition)}; the last answer was {answer!r}")
        raise


async def until_notified(changed: asyncio.Event, condition: Callable[[], object], *, timeout_s: float | None) -> None:
    """Wait until the condition is true, without polling. Whatever changes its outcome must set `changed`."""
    try:
        async with asyncio.timeout(timeout_s):
            while not condition():
                changed.clear()
                await changed.wait()
    except TimeoutError as error:
        error.add_note(f"waited in vain for {_describe(condition)}")
        raise


def block_until(ask: Callable[[], Any], *, what: str = "", timeout_s: float = TIMEOUT_S, poll_s: float = 0.2) -> Any:
    """Call `ask` until its answer is true, and return that answer. This is `until` for tests without an event loop.

    The pause is longer than `POLL_S`, because most of these questions start a process.

    Raises:
        AssertionError: no answer was true. The message names `what`, or else the function `ask`.
    """
    deadline = time.monotonic() + timeout_s
    while not (answer := ask()):
        if time.monotonic() >= deadline:
            raise AssertionError(f"waited in vain for {what or _describe(ask)}")
        time.sleep(poll_s)
    return answer


def _describe(function: Callable[..., object]) -> str:
    code = getattr(function, "__code__", None)
    if code is None:
        return repr(function)
    return f"{code.co_name} at {code.co_filename}:{code.co_firstlineno}"
