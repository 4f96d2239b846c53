"""Messages that wait in the engine which a store no longer uses.

A running node refuses such a change (`majula.config.changes.engines`). But the node's file may be edited while it is stopped, and
a store may be removed and added again. Then the store starts, and reports what it hides.

A file of SQLite is opened and counted. The servers of a stream may be unknown by then, so a store on JetStream notes its count
when it stops. The note `NAME.left-in-ENGINE` has that number, or 0 once the operator has given these messages up.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from majula.errors import MajulaError, Unavailable
from majula.messages.config import WaitingCounted
from majula.storage import not_stored, read_file, write_file
from majula.store.closed_file import count_waiting
from majula.store.engine import Engine, waiting_in
from majula.store.operations import accept_command
from majula.store.settings import StoreSettings
from majula.system import clock

_COUNT_S: Final = 3.0
_COUNT_AT_STOP_S: Final = 1.0
_SUFFIXES: Final = {"sqlite": "sqlite3", "nats": "stream.json"}


class OtherEngine:
    """The messages of a store in the engine that it does not use. folder: where its files are. engine: the one in use."""

    def __init__(self, folder: Path, store: StoreSettings, engine: Engine) -> None:
        self._folder = folder
        self._store = store
        self._engine = engine
        self._other = "nats" if store.engine == "sqlite" else "sqlite"
        self._hidden = ""

    @property
    def problem(self) -> str:
        """Which messages are hidden, and what to do; empty: none are."""
        accept = accept_command(self._store.name)
        return (
            self._hidden and f"{self._hidden}: set `engine: {self._other}` again and consume them, or give them up by `{accept}`"
        )

    async def look(self) -> None:
        """Find `problem`. Call it at the start."""
        if not await asyncio.to_thread(self._begin):
            return
        waiting = await asyncio.to_thread(self._noted)
        if waiting is None and self._other == "sqlite":
            waiting = await asyncio.to_thread(count_waiting, self._file("sqlite"), clock.now(), time.time())
        place = self._file("sqlite") if self._other == "sqlite" else f"the stream {self._store.name} of JetStream"
        if waiting is None:
            self._hidden = f"the change of `engine` may have left messages in {place}, which could not be counted"
        elif waiting:
            noun = "messages" if waiting > 1 else "message"
            self._hidden = f"the change of `engine` has left {waiting:,} waiting {noun} in {place}"

    async def accept(self) -> str:
        """End `problem` for good, and return what is given up; empty: nothing. Raises DiskFull, Unavailable."""
        if self._hidden:
            try:
                await asyncio.to_thread(write_file, self._note(self._other), b"0")
            except OSError as error:
                raise not_stored(error) from None
        hidden = self._hidden
        self._hidden = ""
        return hidden

    async def count(self, number: int) -> WaitingCounted:
        """The answer to `CountWaiting`: what a change of the engine would hide."""
        try:
            return WaitingCounted(number, await self._waiting(_COUNT_S))
        except MajulaError as error:
            # An engine that has never worked has no messages, and such a mistake must be easy to undo.
            has_worked = await asyncio.to_thread(self._has_used, self._store.engine)
            return WaitingCounted(number, problem=error.message if has_worked else "")

    async def leave(self) -> None:
        """Leave a note of how many messages wait in a stream.

        Call it when the store takes no more messages, before its engine is closed.
        """
        if self._store.engine == "nats":
            with suppress(MajulaError, OSError):  # without a note, the messages count as unknown
                await asyncio.to_thread(write_file, self._note("nats"), b"%d" % await self._waiting(_COUNT_AT_STOP_S))

    async def _waiting(self, timeout_s: float) -> int:
        try:
            async with asyncio.timeout(timeout_s):
                return waiting_in(await self._engine.contents(), self._store.kind)
        except TimeoutError:
            raise Unavailable(f"its engine has not answered within {timeout_s:g} s") from None

    # --- files; these block

    def _begin(self) -> bool:
        """Remove the note of the engine in use, whose count will change. Returns whether the store has ever used the other."""
        with suppress(OSError):  # a disk that takes no writes is a finding of the engine
            self._note(self._store.engine).unlink(missing_ok=True)
        return self._has_used(self._other)

    def _has_used(self, engine: str) -> bool:
        try:
            return self._file(engine).exists()
        except OSError:
            return True

    def _noted(self) -> int | None:
        try:
            return int(read_file(self._note(self._other)))
        except OSError, ValueError:
            return None

    def _file(self, engine: str) -> Path:
        return self._folder / f"{self._store.name}.{_SUFFIXES[engine]}"

    def _note(self, engine: str) -> Path:
        return self._folder / f"{self._store.name}.left-in-{engine}"
