"""Keeps the topic manager's table `retained` in its file.

Nothing waits for the disk but the start and the stop. A change is written at once if the last write is `SAVE_S` ago, and else
with all others when it is. Whatever fails, the node goes on from memory, and has a finding.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path

from majula import findings
from majula.actors.io.waiting import until_set
from majula.errors import Unavailable
from majula.findings import Finding
from majula.sqlite_file import FAILURES, is_damage
from majula.tables.gathering import Changes
from majula.tables.publisher import TablePublisher
from majula.topics.retained_file import DAMAGED, FILE, RetainedFile, Saved

SAVE_S = 5.0
"""The time between two writes. A power cut loses as much, and a card that is written all the time takes 17,000 commits a day."""

# Keys that have left the table, and wait to be deleted from the file. Beyond this, the whole table is written instead.
_MAX_STALE_KEYS = 500_000

# The process has one thread for the file. So an actor that has crashed has closed it before its successor reads it.
_DISK = ThreadPoolExecutor(1, "retained")


class RetainedSaver:
    """Call `read`, fill the table, and then spawn `run` and `note` each change.

    Args:
        on_findings: is called when the findings have changed.
    """

    def __init__(self, data_dir: Path, table: TablePublisher, on_findings: Callable[[], None]) -> None:
        self._file = RetainedFile(data_dir / FILE)
        self._damaged_path = data_dir / DAMAGED
        self._table = table
        self._on_findings = on_findings
        self._loop = asyncio.get_running_loop()
        self._began_at = self._loop.time()

        self._unsaved: Changes = {}
        self._needs_whole = False  # the file lacks more than `_unsaved`
        self._is_due = asyncio.Event()
        self._writing = asyncio.Lock()

        self._read_failure = ""
        self._write_failure = ""
        self._has_damaged_file = False

    async def read(self) -> Saved:
        """Return what the file has. A damaged file is set aside."""
        saved = Saved()
        try:
            saved = await self._in_thread(self._file.read)
            if saved.damage:
                self._needs_whole = True
                await self._in_thread(self._file.set_aside)
        except (*FAILURES, Unavailable) as error:
            self._read_failure = str(error)
        await self._look_for_damaged_file()
        return saved

    def note_differences(self, saved: Saved) -> None:
        """Note how the filled table differs from what `read` has returned."""
        changes: Changes = {key: value for key, value in self._table.items() if saved.records.get(key) != value}
        changes |= {key: None for key in saved.records if self._table.get(key) is None}
        self.note(changes)

    def note(self, changes: Changes) -> None:
        """Note changes that the table has got."""
        self._unsaved |= changes
        if len(self._unsaved) > len(self._table) + _MAX_STALE_KEYS:
            self._unsaved = {}
            self._needs_whole = True
        if self._unsaved or self._needs_whole:
            self._is_due.set()

    async def run(self) -> None:
        """Write the changes until cancelled."""
        while True:
            # The finding of a damaged file ends when somebody deletes that file.
            await until_set(self._is_due, SAVE_S if self._has_damaged_file else None)
            if self._has_damaged_file:
                await self._look_for_damaged_file()
            if self._is_due.is_set():
                await self.save()
                await asyncio.sleep(SAVE_S)

    async def save(self) -> str:
        """Write all changes now. Return why that has failed, or an empty text."""
        async with self._writing:
            if self._is_due.is_set():
                self._set_write_failure(await self._write())
        return self._write_failure

    def close(self) -> asyncio.Future[None]:
        """Close the file after the write that is under way."""
        return self._in_thread(self._file.close)

    def findings(self) -> Iterator[Finding]:
        path = self._file.path
        if self._read_failure:
            yield findings.RETAINED_NOT_SAVED(
                f"the retained values in {path} could not be read ({self._read_failure}): remove the cause, and restart the node"
            )
        elif self._write_failure:
            yield findings.RETAINED_NOT_SAVED(
                f"retained values are only in memory, because {path} cannot be written ({self._write_failure})"
            )
        if self._has_damaged_file:
            yield findings.RETAINED_FILE_DAMAGED(
                f"the file of retained values was damaged, so some may be missing or old: publish them again, "
                f"and delete {self._damaged_path}"
            )

    async def _write(self) -> str:
        changes = self._unsaved
        is_whole = self._needs_whole
        self._unsaved = {}
        self._needs_whole = False
        self._is_due.clear()
        if is_whole:
            changes = dict(self._table.items())

        running_s = self._loop.time() - self._began_at
        try:
            await self._in_thread(partial(self._file.write, changes, is_whole=is_whole, running_s=running_s))
        except (*FAILURES, Unavailable) as error:
            self._needs_whole |= is_whole
            self._unsaved = changes | self._unsaved
            self._is_due.set()
            is_lost = isinstance(error, FileNotFoundError) or (not isinstance(error, Unavailable) and is_damage(error))
            if is_whole or not is_lost:
                return str(error)
            # There is no file yet, or it has been damaged since the start. The memory has all that it had.
            self._needs_whole = True
            with suppress(OSError):  # The write reports it.
                await self._in_thread(self._file.remove)
            return await self._write()
        return ""

    def _set_write_failure(self, failure: str) -> None:
        if failure != self._write_failure:
            self._write_failure = failure
            self._on_findings()

    async def _look_for_damaged_file(self) -> None:
        self._has_damaged_file = await self._in_thread(partial(os.path.exists, self._damaged_path))
        self._on_findings()

    def _in_thread[T](self, job: Callable[[], T]) -> asyncio.Future[T]:
        return self._loop.run_in_executor(_DISK, job)


async def remove_file(data_dir: Path) -> None:
    """Delete the file of a node that keeps its values only in memory. Otherwise they would return when that is turned back."""
    for name in (FILE, DAMAGED):
        with suppress(OSError):  # The next start tries again.
            await asyncio.get_running_loop().run_in_executor(_DISK, RetainedFile(data_dir / name).remove)
