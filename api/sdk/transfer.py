"""`Transfer`: a file transfer that the node runs, as a program follows it."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Generator
from typing import Any

from majula.errors import ConnectionLost, InvalidRequest, NotBuilt, NotFound, NotNow
from majula.transfer.operations import (
    FILES,
    FINAL,
    LIST,
    FilesRequest,
    TransferLine,
    TransfersAnswer,
    TransfersRequest,
    failure_of,
)

_POLL_S = 5.0
_PAUSE_S = 0.2


class Transfer:
    """A file transfer. It is made by `client.upload`, `client.download` and `client.watch_transfer`.

    `await` returns its last `TransferLine`, and `async for` gives one at each change. Both raise the error of a transfer that has
    failed or was cancelled, and both outlast lost connections and restarts of the node. The transfer goes on if the program stops
    waiting; `client.cancel_transfer` ends it.
    """

    def __init__(
        self,
        first: Awaitable[TransferLine | TransfersAnswer],
        *,
        ask: Callable[..., Awaitable[Any]],
        until_connected: Callable[[], Awaitable[None]],
    ) -> None:
        self._first = first
        self._ask = ask
        self._until_connected = until_connected
        self._last: TransferLine | None = None

    async def start(self) -> TransferLine:
        """Start it without waiting for its end, and return the last known line. `await` and `async for` do this by themselves.

        Raises:
            NoSuchNode: no path leads to the other node.
            ConnectionLost: the node has not answered; `client.transfers` shows whether it has taken the transfer.
        """
        self._first = asyncio.ensure_future(self._first)  # one request, however many tasks wait
        return self._last or _line_of(await asyncio.shield(self._first))

    def __await__(self) -> Generator[Any, None, TransferLine]:
        return self._result().__await__()

    async def __aiter__(self) -> AsyncIterator[TransferLine]:
        line = await self.start()
        yield line
        while line.state not in FINAL:
            line = self._last = await self._change_of(line)
            yield line
        if line.state != "done":
            raise failure_of(line)

    async def _result(self) -> TransferLine:
        async for line in self:
            last = line
        return last

    async def _change_of(self, before: TransferLine) -> TransferLine:
        line = before
        while line == before:
            try:
                line = _line_of(await self._ask(LIST, TransfersRequest(before.peer, before.id, _POLL_S)))
            except ConnectionLost, NotNow:
                await asyncio.sleep(_PAUSE_S)
                await self._until_connected()
        return line


async def check_node_knows_options(ask: Callable[..., Awaitable[Any]]) -> None:
    """Raise NotBuilt at a node that would ignore the options of a transfer, and so really copy in a dry run.

    Such a node does not know `files.list` either. Any other refuses this request as invalid, without any work.
    """
    try:
        with contextlib.suppress(InvalidRequest):
            await ask(FILES, FilesRequest(""))
    except NotFound:
        raise NotBuilt(
            "this node runs a version of Majula without perms, outward_links, exclude, dry_run and id: upgrade and restart it"
        ) from None


def _line_of(answer: TransferLine | TransfersAnswer) -> TransferLine:
    if isinstance(answer, TransferLine):
        return answer
    if not answer.transfers:
        raise NotFound("this node has no channels, and therefore no transfers")
    return answer.transfers[0]
