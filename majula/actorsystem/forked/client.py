"""Send messages to actors from a process without actors: the node's main process, a test, a benchmark."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from types import TracebackType
from typing import Self

from majula.actorsystem.address import outside_name
from majula.actorsystem.asker import Asker
from majula.actorsystem.forked.connection import listen
from majula.actorsystem.forked.endpoint import Endpoint
from majula.messages.base import Address, Message


class ActorClient(Asker):
    """An `Asker` with a socket in the run directory of a node. An async context manager."""

    def __init__(self, run_dir: Path | str, on_message: Callable[[Message, Address], None] | None = None) -> None:
        super().__init__(on_message)
        self._run_dir = str(run_dir)

    async def __aenter__(self) -> Self:
        name = outside_name()
        self.attach(Endpoint(asyncio.get_running_loop(), self._run_dir, name, listen(self._run_dir, name)))
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        assert isinstance(self._endpoint, Endpoint)
        await self._endpoint.flushed(1.0)
        self._endpoint.close()
