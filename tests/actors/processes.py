"""Processes that are nobody's children here."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterable

from majula.system import linux


async def ended(pids: Iterable[int]) -> None:
    """Waits until all of these have ended."""
    loop = asyncio.get_running_loop()
    for pid in pids:
        try:
            descriptor = linux.pidfd_open(pid)
        except ProcessLookupError:
            continue
        has_ended = asyncio.Event()
        loop.add_reader(descriptor, has_ended.set)
        await has_ended.wait()
        loop.remove_reader(descriptor)
        os.close(descriptor)
