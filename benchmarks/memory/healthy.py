"""The programs that work beside an event, and a new one that asks to be admitted. All come by WebSocket with a token."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable

import majula
from benchmarks.memory.events import ECHO, LARGE
from benchmarks.memory.limited import LimitedNode
from benchmarks.memory.sockets import SlowSocket
from benchmarks.memory.table import Health

_SMALL_PAUSE_S = 0.1
_LARGE_PAUSE_S = 1.0
_ADMISSION_S = 3.0
_ECHO_S = 10.0
_UNREAD_BYTES = 100_000


class Programs:
    """A provider, a subscriber and two callers. One caller makes small calls and publishes; the other makes large calls."""

    def __init__(self, limited: LimitedNode) -> None:
        self.health = Health()
        self._limited = limited
        self._is_working = True
        self._unheard: set[int] = set()

    @contextlib.asynccontextmanager
    async def working(self) -> AsyncIterator[None]:
        """`health` is complete when this is left."""
        async with contextlib.AsyncExitStack() as stack:
            provider = await self._connect("provider", stack)
            await provider.register("echo", _echo, sync=True)
            subscriber = await self._connect("subscriber", stack)
            await subscriber.subscribe("beat", lambda message: self._unheard.discard(message.payload), sync=True)
            small = await self._connect("caller", stack)
            large = await self._connect("large caller", stack)
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._repeat(self._call_small, small, _SMALL_PAUSE_S))
                tasks.create_task(self._repeat(self._publish, small, _SMALL_PAUSE_S))
                tasks.create_task(self._repeat(self._call_large, large, _LARGE_PAUSE_S))
                yield
                self._is_working = False
            with contextlib.suppress(majula.MajulaError):
                await subscriber.flush()
            await asyncio.sleep(_SMALL_PAUSE_S)
            self.health.messages_lost = len(self._unheard)

    async def _connect(self, name: str, stack: contextlib.AsyncExitStack) -> majula.Client:
        def note(state: majula.State) -> None:
            if state.name == "disconnected" and name not in self.health.cut_off:
                self.health.cut_off.append(name)

        client = await majula.connect(self._limited.websocket, token=f"file:{self._limited.token_file}", on_state=note)
        stack.push_async_callback(client.close)
        return client

    async def _repeat(self, step: Callable[[majula.Client], Awaitable[None]], client: majula.Client, pause_s: float) -> None:
        while self._is_working:
            await step(client)
            await asyncio.sleep(pause_s)

    async def _call_small(self, client: majula.Client) -> None:
        self.health.small_calls += 1
        if not await _is_echoed(client, "x"):
            self.health.small_calls_failed += 1

    async def _call_large(self, client: majula.Client) -> None:
        self.health.large_calls += 1
        if not await _is_echoed(client, LARGE):
            self.health.large_calls_failed += 1

    async def _publish(self, client: majula.Client) -> None:
        self.health.messages += 1
        self._unheard.add(self.health.messages)
        with contextlib.suppress(majula.MajulaError):  # the message stays unheard
            await client.publish("beat", self.health.messages, ack=True)


def _echo(text: str) -> str:
    return text


async def _is_echoed(client: majula.Client, text: str) -> bool:
    try:
        return bool(await client.call("echo", {"text": text}) == text)
    except majula.MajulaError:
        return False


async def is_admitted(limited: LimitedNode) -> bool:
    """Whether a new program can connect and publish."""
    try:
        async with (
            asyncio.timeout(_ADMISSION_S),
            majula.connect(limited.websocket, token=f"file:{limited.token_file}", wait=False) as client,
        ):
            await client.publish("hello", 1, ack=True)
    except majula.MajulaError, TimeoutError:
        return False
    return True


@contextlib.asynccontextmanager
async def paused_ssh(port: int, health: Health) -> AsyncIterator[None]:
    """Two connections through the tunnel pause meanwhile: one is idle, and one has unread output. Both must work afterwards."""
    with contextlib.closing(SlowSocket()) as idle, contextlib.closing(SlowSocket()) as unread:
        async with asyncio.timeout(_ECHO_S):
            for connection in (idle, unread):
                await connection.connect(port)
                await connection.send(ECHO + b"before")
                await connection.read_until(b"before")
            await unread.send(bytes(_UNREAD_BYTES))
        yield
        health.has_ssh_survived = await _resumes(idle, 0) and await _resumes(unread, _UNREAD_BYTES)


async def _resumes(connection: SlowSocket, unread_bytes: int) -> bool:
    with contextlib.suppress(OSError):
        async with asyncio.timeout(_ECHO_S):
            await connection.send(b"after")
            await connection.read_until(b"after")
    return connection.received == b"before" + bytes(unread_bytes) + b"after"
