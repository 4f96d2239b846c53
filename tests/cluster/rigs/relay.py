"""A TCP relay between two nodes: what a test needs to cut, freeze, kill, record or forge what passes. It needs no root. It cannot
lose or reorder packets; `tests.netns` does that."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from types import TracebackType
from typing import Literal, Self

from tests.waiting import until_notified

Direction = Literal["there", "back"]
"""`there`: from who connected to the target; `back`: the other way."""

_CHUNK_BYTES = 65_536
_RECORDED_BYTES = 64 << 20


class Relay:
    """Listens on 127.0.0.1 and connects to `target` for whoever connects. Use it as an async context manager.

    Args:
        target: port on 127.0.0.1.
        port: where it listens; 0: any.

    Attributes:
        connections: accepted so far.
        recorded: the first 64 MiB of either direction, all connections behind each other.
        forge: if set, what passes is what it returns for each chunk and its direction.
        refuses: new connections are closed at once.
    """

    def __init__(self, target: int, *, port: int = 0) -> None:
        self._target, self.port = target, port
        self._flowing = {"there": asyncio.Event(), "back": asyncio.Event()}
        self._serving: set[asyncio.Task[None]] = set()
        self._writers: set[asyncio.StreamWriter] = set()
        self._changed = asyncio.Event()
        self.connections = 0
        self.recorded: dict[Direction, bytearray] = {"there": bytearray(), "back": bytearray()}
        self.passed: dict[Direction, int] = {"there": 0, "back": 0}
        self.forge: Callable[[bytes, Direction], bytes] | None = None
        self.refuses = False
        self.flow()

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", self.port)
        self.port = self._server.sockets[0].getsockname()[1]
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self._server.close()
        self.kill()
        for task in list(self._serving):
            task.cancel()
        await asyncio.gather(*self._serving, return_exceptions=True)

    # --- harm

    def freeze(self, *directions: Direction) -> None:
        """Nothing passes any more in these directions (none named: both), and nobody is told: half-open, or a cut cable."""
        for direction in directions or ("there", "back"):
            self._flowing[direction].clear()

    def flow(self) -> None:
        """All passes again, what was held too."""
        for event in self._flowing.values():
            event.set()

    def kill(self) -> int:
        """Reset all connections; how many ends there were."""
        killed = len(self._writers)
        for writer in list(self._writers):
            writer.transport.abort()
        return killed

    def cut(self) -> None:
        """Reset all connections and refuse new ones, until `mend`."""
        self.refuses = True
        self.kill()

    def mend(self) -> None:
        """New connections pass again."""
        self.refuses = False

    def retarget(self, target: int) -> None:
        """New connections go to another port."""
        self._target = target

    # --- looking

    @property
    def ends(self) -> int:
        """How many ends of connections are open: two each."""
        return len(self._writers)

    async def until(self, condition: Callable[[], bool]) -> None:
        """Wait for the connection or the chunk that makes it true."""
        await until_notified(self._changed, condition, timeout_s=None)

    # --- inside

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._serving.add(task)
        try:
            # Cancelled at the end of the test; the callback of asyncio's streams would only log that.
            with suppress(asyncio.CancelledError):
                await self._serve(reader, writer)
        finally:
            self._serving.discard(task)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self.refuses:
            writer.transport.abort()
            return
        self.connections += 1
        self._writers.add(writer)
        self._changed.set()
        try:
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self._target)
        except OSError:
            self._forget(writer)
            return
        self._writers.add(far_writer)
        try:
            async with asyncio.TaskGroup() as pumps:
                pumps.create_task(self._pump(reader, far_writer, "there"))
                pumps.create_task(self._pump(far_reader, writer, "back"))
        finally:
            self._forget(writer)
            self._forget(far_writer)

    def _forget(self, writer: asyncio.StreamWriter) -> None:
        self._writers.discard(writer)
        writer.transport.abort()

    async def _pump(self, source: asyncio.StreamReader, target: asyncio.StreamWriter, direction: Direction) -> None:
        with suppress(OSError):
            while True:
                await self._flowing[direction].wait()
                chunk = await source.read(_CHUNK_BYTES)
                await self._flowing[direction].wait()  # frozen while it waited for this one
                if not chunk:
                    break
                self.passed[direction] += len(chunk)
                recorded = self.recorded[direction]
                recorded += chunk[: _RECORDED_BYTES - len(recorded)]
                target.write(self.forge(chunk, direction) if self.forge is not None else chunk)
                await target.drain()
                self._changed.set()
        with suppress(OSError, RuntimeError):
            target.write_eof()
