"""What a node remembers of a store's stream, so that it notices a loss also after it was down."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from functools import partial
from math import inf
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from majula.datadir import decode_stored, load_file, store_file
from majula.errors import ConfigError
from majula.operations import rfc3339
from majula.storage import not_stored
from majula.store import streams

_SEQUENCE_S: Final = 60.0  # between two writes for which only the sequence has changed


class _Known(msgspec.Struct, frozen=True):
    """The content of the file. identity: the result of `streams.identity_of`; empty: no stream was seen yet."""

    identity: str = ""
    last_sequence: int = 0
    loss: str = ""
    version: int = 1
    is_running: bool = False


class StreamMemory:
    """The file `NAME.stream.json`.

    Attributes:
        last_sequence: the highest that the stream is known to have reached.
        has_crashed: the store's last run at this node has not ended in good order.
        problem: why the file is not up to date; empty: it is.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._known = self._stored = _Known()
        self._stored_at = -inf
        self._writing = asyncio.Lock()
        self.last_sequence = 0
        self.has_crashed = False
        self.problem = ""

    @property
    def loss(self) -> str:
        """What has happened to the stream, until somebody accepts it; empty: nothing."""
        return self._known.loss

    async def load(self) -> None:
        try:
            found = await asyncio.to_thread(load_file, self._path, partial(decode_stored, kind=_Known))
            self._known = self._stored = found or _Known()
        except ConfigError, OSError:
            self._known = _Known(loss=f"{self._path.name} cannot be read, so messages may have been lost unnoticed")
        self.last_sequence = self._known.last_sequence
        self.has_crashed = self._known.is_running

    async def compare(self, stream: Mapping[str, Any], reached: int) -> None:
        """Note an answer to `STREAM.INFO`. reached: `last_sequence` before the request."""
        identity = streams.identity_of(stream)
        last = stream["state"]["last_seq"]
        loss = ""
        if self._known.identity not in ("", identity):
            loss = "its stream was deleted or wiped, with all messages"
        elif last < reached:
            loss = f"its stream has lost the messages {last + 1} to {reached}"
        self.last_sequence = last if loss else max(last, self.last_sequence)
        loss = f"{loss} (noticed {rfc3339(time.time())})" if loss else self.loss
        self._known = replace(self._known, identity=identity, loss=loss, is_running=True)
        if self._known != self._stored or time.monotonic() - self._stored_at > _SEQUENCE_S:
            await self.save()

    async def accept(self) -> str:
        """Returns the loss, and forgets it. Raises DiskFull, Unavailable."""
        async with self._writing:
            loss = self.loss
            try:
                await self._write(replace(self._known, loss=""))
            except OSError as error:
                raise not_stored(error) from None
            if self.loss == loss:  # else a further one was noticed meanwhile
                self._known = replace(self._known, loss="")
        return loss

    async def close(self) -> None:
        self._known = replace(self._known, is_running=False)
        await self.save()

    async def save(self) -> None:
        """Write the file. A store works without this file, so a failure is only a `problem`."""
        async with self._writing:
            self._known = replace(self._known, last_sequence=self.last_sequence)
            try:
                await self._write(self._known)
                self.problem = ""
            except OSError as error:
                self.problem = f"{self._path} cannot be written ({error.strerror}), so a loss of its stream may go unnoticed"

    async def _write(self, known: _Known) -> None:
        if known != self._stored:
            await asyncio.to_thread(store_file, self._path, msgspec.json.encode(known))
            self._stored = known
            self._stored_at = time.monotonic()
