"""Handlers whose progress the test controls: in the event loop, in a thread, or in a child process."""

from __future__ import annotations

import asyncio
import threading
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from typing import Any

import pytest

from tests.waiting import TIMEOUT_S


class Handler:
    """Each message waits until the test lets it return."""

    def __init__(self, *, is_stubborn=False):
        self.begun = asyncio.Queue()
        self.cancelled = asyncio.Queue()
        self.finish = defaultdict(asyncio.Event)
        self.is_stubborn = is_stubborn

    async def __call__(self, message):
        self.begun.put_nowait(message.sequence)
        try:
            await self.finish[message.sequence].wait()
        except asyncio.CancelledError:
            self.cancelled.put_nowait(message.sequence)
            if not self.is_stubborn:
                raise
            await self.finish[message.sequence].wait()


class Slow:
    """An async callback or handler that waits for `go`."""

    def __init__(self) -> None:
        self.begun: list[object] = []
        self.finished: list[object] = []
        self.has_begun = asyncio.Event()
        self.go = asyncio.Event()

    async def __call__(self, message: Any) -> object:
        payload = message.payload if hasattr(message, "payload") else message
        self.begun.append(payload)
        self.has_begun.set()
        await self.go.wait()
        self.finished.append(payload)
        return payload


@pytest.fixture
def pool():
    with ThreadPoolExecutor(1) as made:
        yield made


@pytest.fixture
async def blocking(pool):
    """A function for a thread, with the events `begun` and `finish`."""
    loop = asyncio.get_running_loop()

    def work():
        loop.call_soon_threadsafe(work.begun.set)
        work.finish.wait(TIMEOUT_S)

    work.begun, work.finish = asyncio.Event(), threading.Event()
    yield work
    work.finish.set()


def raising(error):
    def handler(*_):
        raise error

    return handler


@asynccontextmanager
async def meeting():
    """A port, and a function that waits for a job to connect to it, and returns its pid and both streams."""
    connections, writers = asyncio.Queue(), []

    async def meet():
        reader, writer = await connections.get()
        writers.append(writer)
        return int(await reader.readline()), reader, writer

    async with await asyncio.start_server(lambda *streams: connections.put_nowait(streams), "127.0.0.1") as server:
        try:
            yield server.sockets[0].getsockname()[1], meet
        finally:
            for writer in writers:
                writer.close()
