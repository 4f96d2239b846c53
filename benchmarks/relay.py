"""A TCP relay that stands for the path between two machines, and can fall silent."""

from __future__ import annotations

import asyncio
from contextlib import suppress

_CHUNK_BYTES = 65_536


class Relay:
    """Listens at `port` and forwards to `target`, both on 127.0.0.1, until `cut`.

    Attributes:
        forwarded_bytes: both ways together.
    """

    def __init__(self, port: int, target: int) -> None:
        self.port = port
        self._target = target
        self._tasks: set[asyncio.Task[None]] = set()
        self._is_cut = False
        self.forwarded_bytes = 0

    async def __aenter__(self) -> Relay:
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", self.port, limit=_CHUNK_BYTES)
        return self

    async def __aexit__(self, *_: object) -> None:
        self._server.close()
        for task in list(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def cut(self) -> None:
        """From now on nothing passes, and no connection is closed."""
        self._is_cut = True

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await self._hang_if_cut()
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self._target, limit=_CHUNK_BYTES)
        for source, target in ((reader, far_writer), (far_reader, writer)):
            task = asyncio.create_task(self._copy(source, target))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _copy(self, source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            while chunk := await source.read(_CHUNK_BYTES):
                await self._hang_if_cut()
                self.forwarded_bytes += len(chunk)
                target.write(chunk)
                await target.drain()
        await self._hang_if_cut()
        target.close()

    async def _hang_if_cut(self) -> None:
        if self._is_cut:
            await asyncio.Event().wait()
