"""Transactions on the file of a store, and what happens after a failure. All functions block; call them in one thread.

database = Database(path, settings)
results = database.commit([lambda tables: tables.append(records), ...], clock.now(), time.time())
"""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from majula.errors import DiskFull, MajulaError, NotFound
from majula.inventory import Entry
from majula.sqlite_file import FAILURES
from majula.store.backup import Copy, verify_tables
from majula.store.file import TOTALS, Corrupt, Damaged, StoreFile, Totals, about_row, describe_loss, unaccepted_loss
from majula.store.operations import BackupAnswer
from majula.store.salvage import salvage
from majula.store.settings import StoreSettings
from majula.store.tables import Tables

Request = Callable[[Tables], Any]


class Database:
    """Opens the file when it is needed, also after a failure, and commits requests together.

    Args:
        entry: the store's entry in the node's inventory; None: a file that is missing at the start counts as a new store.
    """

    def __init__(self, path: Path, settings: StoreSettings, entry: Entry | None = None) -> None:
        self._file = StoreFile(path)
        self._settings = settings
        self._entry = entry
        self._open: tuple[sqlite3.Connection, Tables] | None = None
        self._failure: MajulaError | None = None
        self._stamp: tuple[int, int] | None = None
        self._ahead_s = 0.0  # The offset of the store's clock from the monotonic clock.
        self._saved_at: tuple[str, float] | None = None  # the file that `_ahead_s` is for, and its time
        self._copy: Copy | None = None
        self._takes_writes = False  # else deferred changes would be undone again and again
        self._messages = 0  # at the last commit
        self._lost: int | None = 0  # `Totals.lost` at the last commit
        self.writes = 0
        """How many commits have changed messages or consumers."""

    @property
    def loss(self) -> str:
        """The file has vanished with its messages, and nobody has accepted that; empty: it has not. Any thread may ask."""
        return describe_loss(self._file.path, self._lost)

    @property
    def problem(self) -> str:
        """Why the store does not work; empty: it does. Any thread may ask."""
        failure = self._failure or (self._file.no_room() if self._file.is_full else None)
        return "" if failure is None else failure.message

    def commit(self, requests: Sequence[Request], now: float, wall: float, *, may_defer: bool = False) -> list[Any]:
        """The result or MajulaError of each request. What they have changed is on disk.

        Args:
            now: seconds by a clock that does not jump.
            wall: seconds since 1970.
            may_defer: the changes may wait for the next commit without this flag. Later requests see them; a crash undoes them.
        """
        if isinstance(self._failure, Damaged) and self._file.stamp() == self._stamp:
            return [self._failure] * len(requests)
        had_reserve = not self._file.is_full
        try:
            results = self._transact(requests, now, wall, may_defer=may_defer)
        except Damaged as error:
            failure: MajulaError = error
        except FAILURES as error:
            failure = self._file.explain(error)
        except BaseException:
            self.close()  # else the next commit would take the half-done transaction for a deferred one
            raise
        else:
            self._failure = None
            return results
        self._fail(failure)
        if isinstance(failure, DiskFull) and had_reserve:
            return self.commit(requests, now, wall)  # now the appends are refused, and the others have space
        return [failure] * len(requests)

    def salvage(self, now: float, wall: float) -> str:
        """Go on with what a damaged file still has. Returns what is lost, for people; empty: no damage or `loss` is known.

        Raises:
            MajulaError: the store stays as it is.
        """
        self.close()  # somebody may have replaced the file, and SQLite's cache may hide damage
        self.commit([self._verify], now, wall)
        if not isinstance(self._failure, Corrupt):
            lost = self.loss
            if lost and self._failure is None:
                self.commit([Tables.accept_loss], now, wall)
            if self._failure is not None:
                raise self._failure.with_traceback(None)
            return lost
        try:
            lost = salvage(self._file, self._settings.kind, wall)
        except FAILURES as error:
            raise self._file.explain(error) from None
        self._failure = None
        self._lost = 0
        return lost

    def backup(self, copy: int, position: int, now: float, wall: float) -> BackupAnswer:
        """Read a part of a backup; copy 0 begins a new one. See `Engine.backup`."""
        if not copy:
            self.commit([], now, wall)
            if self._failure is not None:
                raise self._failure.with_traceback(None)
            if self.loss:
                raise unaccepted_loss(self._file.path, self.loss)
        try:
            if not copy:
                self._copy = Copy(self._file, self._messages, now)
            elif self._copy is None or self._copy.number != copy:
                causes = "another has begun, it was not read for a minute, the disk is nearly full, or the store has restarted"
                raise NotFound(f"this backup of the store {self._settings.name} has ended: {causes}")
            assert self._copy is not None
            answer = self._copy.read(position, now)
            if position + len(answer.part) >= answer.size:
                self._end_copy()
        except FAILURES as error:
            self._fail(failure := self._file.explain(error))
            raise failure from None
        return answer

    def wipe(self, now: float, wall: float) -> bool:
        """Remove what commits have overwritten from the file and its write-ahead log. Raises MajulaError.

        Returns:
            False while a backup reads the file, which must not change then.
        """
        self.commit([], now, wall)
        if self._failure is not None:
            raise self._failure.with_traceback(None)
        if self._copy is not None:
            return False
        try:
            self._file.empty_log()
        except FAILURES as error:
            self._fail(failure := self._file.explain(error))
            raise failure from None
        return True

    def _verify(self, _: Tables) -> None:
        """A request that reads every row. Others find damage only in the rows that they use."""
        assert self._open is not None
        verify_tables(self._open[0])

    def _end_copy(self) -> None:
        self._copy = None
        self._file.thaw()

    def tidy(self, now: float) -> None:
        """Give free space back, and notice that a full disk has space again."""
        if self._open is not None:
            try:
                if self._copy is not None and self._copy.must_end(now):
                    self._end_copy()
                self._file.shrink(self._open[0])
                self._file.restore_reserve()
            except FAILURES as error:
                self._fail(self._file.explain(error))

    def finish(self, now: float, wall: float) -> None:
        """Commit what is deferred, and close the file."""
        if self._open is not None and self._open[0].in_transaction:
            self.commit([], now, wall)
        self.close()

    def close(self) -> None:
        """Close the file; an open transaction is rolled back."""
        self._open = self._copy = None
        self._file.close()

    def _fail(self, failure: MajulaError) -> None:
        """Note a failure and close the file. The tables in memory may be ahead of the file, so the next commit reads it anew."""
        if isinstance(failure, DiskFull):
            with suppress(OSError):  # then the next commit fails too, and says so
                self._file.spend_reserve()
        self.close()
        self._stamp = self._file.stamp()
        self._failure = failure
        self._takes_writes = False

    def _transact(self, requests: Sequence[Request], now: float, wall: float, *, may_defer: bool) -> list[Any]:
        connection, tables = self._open or self._open_file(now, wall)
        tables.set_time(now + self._ahead_s, wall)
        if not connection.in_transaction:
            connection.execute("BEGIN")
        results = []
        for request in requests:
            try:
                results.append(request(tables))
            except MajulaError as error:
                results.append(error)
        has_written = tables.save()
        if not (may_defer and self._takes_writes and self._file.may_stay_open()):
            self._file.commit()
            self._takes_writes |= has_written
            self._saved_at = tables.totals.file_id, tables.totals.clock
        if has_written:
            self.writes += 1
        self._messages = tables.totals.messages
        self._lost = tables.totals.lost
        return results

    def _open_file(self, now: float, wall: float) -> tuple[sqlite3.Connection, Tables]:
        if not self._file.path.exists():
            totals = Totals(os.urandom(8).hex(), self._settings.kind, lost=self._count_lost())
            with self._file.building() as new:
                new.execute("INSERT INTO about VALUES (?, ?, ?)", about_row(TOTALS, totals))
            self._file.install()
        if self._entry is not None:
            self._entry.add()  # also for a damaged file
        was_full = self._file.is_full
        connection = self._file.open()
        if was_full:  # until `tidy` finds room
            self._file.spend_reserve()
        tables = Tables(self._file, connection, self._settings)
        tables.check()
        if self._saved_at != (tables.totals.file_id, tables.totals.clock):  # else it is opened again after a failure
            self._ahead_s = tables.totals.time_at_start(wall) - now
        self._open = connection, tables
        return self._open

    def _count_lost(self) -> int | None:
        """The messages that are lost because there is no file; None: their number is unknown."""
        if self._saved_at is not None and not isinstance(self._failure, Damaged):  # it was deleted while the store used it
            return None if self._lost is None else self._lost + self._messages
        return None if self._entry is not None and self._entry.exists() else 0
