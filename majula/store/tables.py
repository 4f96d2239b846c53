"""Queues and logs in the tables of a `StoreFile`: the requests within one transaction of a `Database`. All functions block.

This module stores, shows and deletes messages. `consumers` delivers them.

No request reads more rows than it returns or deletes, so its cost does not depend on the backlog. The exceptions are
scans and searches, which have bounds of their own, and the first append with a delay, which makes an index.
"""

from __future__ import annotations

import secrets
import sqlite3
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from math import inf
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from majula.errors import LimitReached, TooLarge
from majula.messages.base import prepare_for_threads
from majula.sqlite_file import placed_crc
from majula.store.attempts import Attempts
from majula.store.clock import StoreClock
from majula.store.consumers import Consumers
from majula.store.engine import Contents, Delivery, Record, Work
from majula.store.erasure import IS_ERASED, TOMBSTONE
from majula.store.file import TOTALS, Damaged, StoreFile, Totals, about_row, checked_row
from majula.store.log_pages import ScanAnswer
from majula.store.message_rows import MessageRows, as_shown
from majula.store.operations import DEAD, DeleteAnswer, EraseRequest, Scan, Selection
from majula.store.progress import Lease, Progress
from majula.store.recent_ids import RecentIds
from majula.store.records import has_id
from majula.store.scans import LogScanner
from majula.store.schedules import ScheduleState
from majula.store.settings import StoreSettings
from majula.store.topic_index import BLOCK_BYTES, MAX_UNINDEXED, TopicIndex
from majula.store.waiting import DELAYED, Waiting

# What one transaction deletes at most, as requests wait meanwhile. A purge must also fit into the reserve of a full disk.
_EXPIRED: Final = 20_000
_PURGED = 1_000
_PURGED_BYTES = 32 << 20

_encode = msgspec.msgpack.Encoder().encode


class Tables:
    """The SQLite tables of one store. This class and its `consumers` have the methods of `Engine`.

    A request that raises a MajulaError has changed nothing.
    """

    def __init__(self, file: StoreFile, connection: sqlite3.Connection, settings: StoreSettings) -> None:
        self._file = file
        self._connection = connection
        self._settings = settings
        self._run = connection.execute
        self._must_save_totals = False
        """Whether the totals must be saved even if no consumer has changed."""
        self._mark = 0
        """The mark of the messages of one commit. It is 0 before the first append of that commit."""

        rows = {name: checked_row(name, 0, data, crc) for name, data, crc in self._run("SELECT name, data, crc FROM about")}
        self.totals = msgspec.msgpack.decode(rows.pop(TOTALS, b""), type=Totals)
        progress = {name: msgspec.msgpack.decode(data, type=Progress) for name, data in rows.items()}

        self._clock = StoreClock(self.totals)
        self._waiting = Waiting(connection)
        self._ids = RecentIds(connection)
        self._topics = TopicIndex(connection, self.totals)
        self._messages = MessageRows(file, connection, self.totals)
        self.erasure = self._messages.erasure
        self.consumers = Consumers(
            progress,
            settings=settings,
            file=file,
            totals=self.totals,
            clock=self._clock,
            messages=self._messages,
            waiting=self._waiting,
        )
        if file.is_restored and self.totals.kind == "log":
            self.totals.epoch ^= 1 + secrets.randbelow(0xFFFF)
            self._must_save_totals = True

    def check(self) -> None:
        """Raise ValueError if rows are missing, and Damaged if the store has another kind."""
        totals = self.totals
        messages, waiting = self._run("SELECT (SELECT count(*) FROM messages), (SELECT count(*) FROM waiting)").fetchone()
        expected_waiting = totals.delayed + self.consumers.count_retries()
        if (messages, waiting, len(self.consumers)) != (totals.messages, expected_waiting, totals.consumers):
            raise ValueError("rows are missing")
        if totals.kind != self._settings.kind:
            raise Damaged(f"{self._file.path} has a {totals.kind}: set `kind: {totals.kind}`, or move the file away")

    def set_time(self, now: float, wall: float) -> None:
        """Set the time of the next requests, by the store's clock and by the wall clock."""
        self._must_save_totals |= self._clock.set(now, wall)
        self._mark = 0

    # --- appends

    def append(self, records: Sequence[Record]) -> list[int]:
        """Store the records, and return their sequences. A repetition is not stored, and gets the sequence of its original."""
        if not self._mark:
            self._mark = secrets.randbits(32) or 1  # 0 is the mark of a message that version 0.2 has stored.
        totals = self.totals
        now = self._clock.now
        mark = self._mark
        sequences: list[int] = []
        rows: list[tuple[int, float, bytes, int, int | None]] = []
        delayed: list[tuple[int, Lease]] = []
        ids: dict[str, int] = {}
        size = 0
        for record in records:
            id = record.repeat_key or record.id
            sequence = 0
            if id:
                sequence = ids.get(id) or self._ids.sequence_of(id, now)
            if not sequence:
                sequence = totals.last + len(rows) + 1
                data = _encode(replace(record, mark=mark))
                size += len(data)
                rows.append((sequence, now, data, placed_crc(sequence, int(now), data), 1 if record.delay_s else None))
                if id:
                    ids[id] = sequence
                if record.delay_s:
                    delayed.append((sequence, Lease(Attempts(), now + record.delay_s, mark)))
            sequences.append(sequence)
        if rows:
            if delayed:
                self._messages.allow_delays()
            self._make_space(size)
            self._connection.executemany("INSERT INTO messages VALUES (?, ?, ?, ?, ?)", rows)
            self._ids.add(ids, now)
            if delayed:
                self._waiting.add(DELAYED, delayed)
            totals.last += len(rows)
            totals.messages += len(rows)
            totals.delayed += len(delayed)
            totals.bytes += size
            self._must_save_totals = True
        return sequences

    def _make_space(self, size: int) -> None:
        settings = self._settings
        excess = self.totals.bytes + size - settings.max_bytes
        if size > settings.max_bytes:
            raise TooLarge(f"these messages have {size} bytes, the store {settings.name} keeps {settings.max_bytes} in all")
        if excess > 0 and settings.kind == "queue":
            raise LimitReached(settings.queue_is_full(), limit="max_bytes")
        self._file.claim(size)
        if excess > 0:
            self._drop_oldest(lambda _, __, dropped_bytes: dropped_bytes < excess)

    # --- schedules

    def advance_schedule(self, name: str, state: ScheduleState, jobs: Sequence[Record]) -> None:
        """Append the jobs of a schedule and note its state: both or neither."""
        self.append(jobs)
        self.totals.schedules[name] = state
        self._must_save_totals = True

    def forget_removed_schedules(self) -> None:
        """Delete the states of the schedules that the settings no longer have."""
        for name in self.totals.schedules.keys() - {schedule.name for schedule in self._settings.schedules}:
            del self.totals.schedules[name]
            self._must_save_totals = True

    # --- looking

    def peek(self, start: int, limit: int, limit_bytes: int) -> list[Delivery]:
        """Return the messages from the sequence `start` on, and take none."""
        with closing(self._messages.onwards(start, limit)) as rows:
            return self._described(rows, limit_bytes)

    def find(self, only: Selection, start: int, limit: int, limit_bytes: int) -> tuple[list[Delivery], int]:
        """A `peek` of some jobs of a queue. If it finds none, it may also return a sequence at which to go on."""
        sequences, following = self.consumers.job_states().find(only, start, limit)
        return self._described(map(self._messages.row, sequences), limit_bytes), following

    def _described(self, rows: Iterable[Any], limit_bytes: int) -> list[Delivery]:
        """Return the messages of the rows that fit into `limit_bytes`, and at least the first. Jobs have their states."""
        offset_s = self._clock.offset_s
        shown: list[Delivery] = []
        for row in rows:
            limit_bytes -= len(checked_row(*row))
            if limit_bytes < 0 and shown:
                break
            shown.append(as_shown(row, offset_s))
        # Each consumer of a log would have states of its own.
        if self._settings.kind == "log":
            return shown
        return list(map(self.consumers.job_states().describe, shown))

    def contents(self) -> Contents:
        """Return what the store keeps now."""
        totals = self.totals
        now = self._clock.now
        overdue_s = 0.0
        if totals.delayed:
            overdue_s = max(round(now - self._waiting.next_due_at(DELAYED), 3), 0.0)
        lines = self.consumers.lines(overdue_s)
        undelayed_s = self._messages.age_s(self._messages.first(), now, skips_delayed=True)
        erased = self.erasure.count()
        return Contents(
            messages=totals.messages - erased,
            bytes=totals.bytes - erased * len(TOMBSTONE),
            last_sequence=totals.last,
            oldest_s=max(undelayed_s, overdue_s, *(line.oldest_s for line in lines)),
            consumers=lines,
            unread_deleted=totals.unread,
            unread_deleted_ago_s=now - totals.unread_at if totals.unread else inf,
            delayed=totals.delayed,
            work=self.consumers.work() if totals.kind == "queue" else Work(),
            held_back=self.consumers.held_back(),
        )

    # --- followers

    def scan(self, scan: Scan, message_bytes: int) -> ScanAnswer:
        """Read one page of a log; see `LogScanner`."""
        first = self._messages.first()
        offset_s = self._clock.offset_s
        scanner = LogScanner(self._connection, self.totals, first=first, offset_s=offset_s, message_bytes=message_bytes)
        return scanner.scan(scan)

    def needs_indexing(self, unindexed: int = MAX_UNINDEXED) -> bool:
        """Whether the index lacks so many messages, and the disk has space for them."""
        return self.totals.last - self.totals.prefixes_indexed >= unindexed and self._file.can_spare(BLOCK_BYTES)

    def index_topics(self) -> None:
        """Add some of the messages to the index of topics, if that is needed."""
        if self.needs_indexing():
            self._topics.extend()
            self._must_save_totals = True

    # --- deleting

    def delete(self, sequences: Sequence[int]) -> None:
        """Delete those of these messages that exist, whoever holds them."""
        self._must_save_totals |= self._messages.delete(sequences)
        self.consumers.withdraw(sequences)

    def erase(self, request: EraseRequest, start: int, last: int) -> tuple[int, int]:
        """Erase some of the messages from `start` to `last`. Return their number, and the next `start`, or 0 at the end."""
        rows, following = self.erasure.find(request, start, last)
        if rows and not request.dry_run:
            self.erasure.overwrite(rows)
            self.consumers.withdraw([row[0] for row in rows])
            self._must_save_totals = True
        return len(rows), following

    def delete_job(self, sequence: int, id: str | None) -> DeleteAnswer:
        found = self.peek(sequence, 1, 0)
        if not found or found[0].sequence != sequence or not has_id(found[0].record, id):
            return DeleteAnswer(deleted=False)
        self.delete([sequence])
        # A program that moves a job deletes it, and appends it again under the same id. That is no repetition.
        # A dead letter keeps its id, because its queue repeats the append if the confirmation was lost.
        if not self._settings.name.endswith(DEAD):
            self._ids.free(found[0].record.id)
        return DeleteAnswer(deleted=True, was_running=found[0].state == "running")

    def purge(self, last: int) -> int:
        """Delete some of the messages and tombstones up to this sequence. Return their number, or 0 if none is left."""
        return self._drop_oldest(lambda _, count, size: count < _PURGED and size < _PURGED_BYTES, last=last, is_loss=False)

    def expire(self) -> None:
        """Delete some of the messages beyond `max_age_s`, and of the ids and rows of the index that no longer count."""
        if self.totals.indexed and self._file.can_spare(BLOCK_BYTES):
            self._topics.trim(self._messages.first())
        if self._settings.max_age_s:
            expired_until = self._clock.now - self._settings.max_age_s
            self._drop_oldest(lambda stored_at, count, _: stored_at <= expired_until and count < _EXPIRED)
        self._ids.expire(_EXPIRED, self._clock.now)

    def _drop_oldest(self, goes: Callable[[float, int, int], bool], *, last: float = inf, is_loss: bool = True) -> int:
        """Delete the oldest messages, and return their number.

        goes: decides whether a message is deleted, by its time and by the number and bytes of those before it.
        """
        gone: list[tuple[int, int]] = []
        messages: list[int] = []  # those of them that are no tombstones
        size = 0
        query = f"SELECT sequence, stored_at, length(data), {IS_ERASED} FROM messages ORDER BY sequence"  # noqa: S608 - a constant
        with closing(self._run(query)) as rows:
            for sequence, stored_at, length, is_erased in rows:
                if not isinstance(stored_at, float) or not isinstance(length, int):
                    raise ValueError(f"message {sequence} is malformed")
                if sequence > last or not goes(stored_at, len(gone), size):
                    break
                gone.append((sequence, length))
                if not is_erased:
                    messages.append(sequence)
                self.totals.dropped_at = stored_at
                size += length
        if gone:
            self.totals.messages -= len(gone)
            self.totals.bytes -= size
            if is_loss and messages:
                self._count_unread(messages)
            self.erasure.drop_oldest(gone)
            self.consumers.stop_waiting(0, gone[-1][0])
            self._must_save_totals = True
        return len(gone)

    def _count_unread(self, gone: Sequence[int]) -> None:
        """Add the deleted messages that a consumer has not finished to the totals."""
        unread = self.consumers.count_unread(gone)
        if unread:
            self.totals.unread += unread
            self.totals.unread_at = self._clock.now

    def accept_loss(self) -> None:
        """Forget that this file replaces a vanished one."""
        self.totals.lost = 0
        self._must_save_totals = True

    # --- the end of a transaction

    def save(self) -> bool:
        """Write the totals and the consumers if requests have changed any, and return whether they have."""
        changes = self.consumers.take_changes(saves_anyway=self._must_save_totals)
        if not changes and not self._must_save_totals:
            return False
        for consumer, progress in changes.items():
            if progress is None:
                self._run("DELETE FROM about WHERE name = ?", (consumer,))
                continue
            if self._file.is_full:
                progress.shorten_errors()
            self._write_about(consumer, progress)

        self.totals.consumers = len(self.consumers)
        self.totals.note_time(self._clock.now, self._clock.offset_s)
        self._write_about(TOTALS, self.totals)
        self._must_save_totals = False
        return True

    def _write_about(self, name: str, value: Totals | Progress) -> None:
        row = about_row(name, value)
        _, data, crc = row
        # REPLACE would also write the page of the index.
        updated = self._run("UPDATE about SET data = ?, crc = ? WHERE name = ?", (data, crc, name)).rowcount
        if not updated:
            self._run("INSERT INTO about VALUES (?, ?, ?)", row)


prepare_for_threads(Totals, Progress)
