"""Wait for an event with a timeout, or for the first of several things."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any


async def until_set(event: asyncio.Event, timeout_s: float | None) -> None:
    """Return when the event is set, or after `timeout_s`; None: there is no time limit."""
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await event.wait()


async def until_first(*coroutines: Coroutine[Any, Any, object]) -> None:
    """Run the coroutines until one returns or raises. Then cancel the others, and wait for their ends."""
    tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
