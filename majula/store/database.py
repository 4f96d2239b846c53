"""Queues and logs in the tables of a `StoreFile`. All functions block; call them in one thread.

    database = Database(path, settings)
    results = database.commit([lambda tables: tables.append(records), ...], now)

No request reads more rows than it returns or deletes, so its cost does not depend on the backlog.
"""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from itertools import takewhile
from math import inf
from pathlib import Path
from typing import Any, Final

import msgspec

from majula.errors import Conflict, DiskFull, InvalidRequest, LimitReached, MajulaError, TooLarge
from majula.raft.sqlite import placed_crc
from majula.store.engine import Contents, Delivery, Record
from majula.store.file import FAILURES, TOTALS, Corrupt, Damaged, StoreFile, Totals, about_row, checked_row
from majula.store.operations import DUPLICATES_S, MOST_CONSUMERS, ConsumerLine, How, Start
from majula.store.progress import Progress
from majula.store.salvage import salvage
from majula.store.settings import FORWARDER, StoreSettings

# Most messages that one transaction deletes for their age, as requests wait meanwhile.
_EXPIRED: Final = 20_000

_encode = msgspec.msgpack.Encoder().encode
_decode_record = msgspec.msgpack.Decoder(Record).decode


class Tables:
    """The requests to an open file, within a transaction of `Database`. A request that raises a MajulaError has changed nothing.

    The methods are those of `Engine`.
    """

    def __init__(self, file: StoreFile, connection: sqlite3.Connection, settings: StoreSettings) -> None:
        self._file, self._connection, self._settings = file, connection, settings
        self._run = connection.execute
        self._changed: set[str] = set()
        self._new_ids = 0
        rows = {name: checked_row(name, 0, data, crc) for name, data, crc in self._run("SELECT name, data, crc FROM about")}
        self.totals = msgspec.msgpack.decode(rows.pop(TOTALS, b""), type=Totals)
        self._consumers = {name: msgspec.msgpack.decode(data, type=Progress) for name, data in rows.items()}
        self.now = self.totals.clock

    def check(self) -> None:
        """Raises ValueError if rows are missing, and Damaged if the store has another kind."""
        (messages,) = self._run("SELECT count(*) FROM messages").fetchone()
        if (messages, len(self._consumers)) != (self.totals.messages, self.totals.consumers):
            raise ValueError("rows are missing")
        if self.totals.kind != self._settings.kind:
            raise Damaged(f"{self._file.path} has a {self.totals.kind}: set `kind: {self.totals.kind}`, or move the file away")

    def append(self, records: Sequence[Record]) -> list[int]:
        totals = self.totals
        sequences: list[int] = []
        rows: list[tuple[int, float, bytes, int]] = []
        ids: dict[str, int] = {}
        size = 0
        for record in records:
            sequence = record.id and (ids.get(record.id) or self._sequence_of(record.id))
            if not sequence:
                sequence = totals.last + len(rows) + 1
                data = _encode(record)
                size += len(data)
                rows.append((sequence, self.now, data, placed_crc(sequence, int(self.now), data)))
                if record.id:
                    ids[record.id] = sequence
            sequences.append(sequence)
        if rows:
            self._make_room(size)
            self._connection.executemany("INSERT INTO messages VALUES (?, ?, ?, ?)", rows)
            self._connection.executemany("REPLACE INTO ids VALUES (?, ?, ?)", [(at, self.now, id) for id, at in ids.items()])
            self._new_ids += len(ids)
            totals.last += len(rows)
            totals.messages += len(rows)
            totals.bytes += size
            self._changed.add(TOTALS)
        return sequences

    def _sequence_of(self, id: str) -> int:
        found = self._run("SELECT sequence FROM ids WHERE id = ? AND stored_at > ?", (id, self.now - DUPLICATES_S)).fetchone()
        return int(found[0]) if found else 0

    def _make_room(self, size: int) -> None:
        settings = self._settings
        excess = self.totals.bytes + size - settings.max_bytes
        if size > settings.max_bytes:
            raise TooLarge(f"these messages have {size} bytes, the store {settings.name} keeps {settings.max_bytes} in all")
        if excess > 0 and settings.kind == "queue":
            raise LimitReached(settings.queue_is_full(), limit="max_bytes")
        self._file.claim(size)
        if excess > 0:
            self._drop_oldest(lambda _, __, dropped_bytes: dropped_bytes < excess)

    def _drop_oldest(self, goes: Callable[[float, int, int], bool]) -> None:
        """goes: by the time of a message, and the number and bytes of those before it."""
        gone: list[int] = []
        size = 0
        with closing(self._run("SELECT sequence, stored_at, length(data) FROM messages ORDER BY sequence")) as rows:
            for sequence, stored_at, length in rows:
                if not isinstance(stored_at, float) or not isinstance(length, int):
                    raise ValueError(f"message {sequence} is malformed")
                if not goes(stored_at, len(gone), size):
                    break
                gone.append(sequence)
                size += length
        if gone:
            self._run("DELETE FROM messages WHERE sequence <= ?", (gone[-1],))
            self.totals.messages -= len(gone)
            self.totals.bytes -= size
            self._count_unread(gone)
            self._changed.add(TOTALS)

    def _count_unread(self, gone: Sequence[int]) -> None:
        """Count the deleted messages that a consumer has not finished. A log without consumers is kept for nobody."""
        without_consumers = 0 if self._settings.kind == "queue" else gone[-1]
        slowest = min((progress.cursor for progress in self._consumers.values()), default=without_consumers)
        unread = {sequence for sequence in gone if sequence > slowest}
        for name, progress in self._consumers.items():
            if not (name == FORWARDER and self._settings.forward):  # the forwarder has its batch in memory, and still sends it
                progress.drop_before(gone[0])
                unread.update(takewhile(lambda sequence: sequence <= gone[-1], progress.leases))
        if unread:
            self.totals.unread += len(unread)
            self.totals.unread_at = self.now

    def fetch(self, consumer: str, limit: int, limit_bytes: int, start: Start) -> tuple[list[Delivery], float]:
        """Also returns the seconds until the consumer's next lease ends."""
        progress = self._consumers.get(consumer) or self._add_consumer(consumer, start)
        progress.drop_before(self._first())
        found: list[Delivery] = []
        for sequence, stored_at, data, crc in self._next_rows(progress, limit):
            limit_bytes -= len(checked_row(sequence, stored_at, data, crc))
            if limit_bytes < 0 and found:
                break
            attempt = progress.deliver(sequence, self.now + self._settings.ack_s)
            receipt = f"{self.totals.file_id}.{consumer}.{sequence}.{attempt}"
            found.append(Delivery(sequence, attempt, receipt, _decode_record(data)))
            self._changed.add(consumer)
        return found, progress.next_due_at() - self.now

    def _next_rows(self, progress: Progress, limit: int) -> Iterator[Any]:
        """Messages that are due again, then new ones. They are read one by one, as each may be large."""
        due = progress.due(self.now)[:limit]
        for sequence in due:
            row = self._run("SELECT * FROM messages WHERE sequence = ?", (sequence,)).fetchone()
            if row is None:
                raise ValueError(f"message {sequence} is missing")
            yield row
        count = min(limit - len(due), progress.room)
        if count > 0 and progress.cursor < self.totals.last:
            query = "SELECT * FROM messages WHERE sequence > ? ORDER BY sequence LIMIT ?"
            with closing(self._run(query, (progress.cursor, count))) as rows:
                yield from rows

    def _first(self) -> int:
        """The oldest sequence that is kept, or else the next one."""
        return int(self._run("SELECT min(sequence) FROM messages").fetchone()[0] or self.totals.last + 1)

    def _add_consumer(self, consumer: str, start: Start) -> Progress:
        name = self._settings.name
        if self._settings.kind == "queue" and self._consumers:
            raise Conflict(f"the queue {name} has the consumer {next(iter(self._consumers))}: use that name, or forget it first")
        if len(self._consumers) >= MOST_CONSUMERS:
            raise LimitReached(f"the store {name} has {MOST_CONSUMERS} consumers: forget one", limit="consumers")
        cursor = 0
        if self._settings.kind == "log" and start != "first":
            cursor = self.totals.last if start == "new" else start - 1
        progress = self._consumers[consumer] = Progress(cursor)
        self._changed.add(consumer)
        return progress

    def settle(self, consumer: str, receipts: Sequence[str], how: How, delay_s: float) -> None:
        leases = [self._read_receipt(consumer, receipt) for receipt in receipts]
        progress = self._consumers.get(consumer)
        if progress is None or not leases:
            return
        self._changed.add(consumer)
        for sequence, attempt in leases:
            if how != "done":
                progress.postpone(sequence, attempt, self.now + (delay_s if how == "retry" else self._settings.ack_s))
            elif progress.finish(sequence) and self._settings.kind == "queue":
                self._delete(sequence)

    def _read_receipt(self, consumer: str, receipt: str) -> tuple[int, int]:
        match receipt[:256].split("."):
            case [self.totals.file_id, name, sequence, attempt] if name == consumer:
                if sequence.isdecimal() and attempt.isdecimal():
                    return int(sequence), int(attempt)
        raise InvalidRequest(f"{receipt[:64]!r} is not a receipt of the consumer {consumer} of the store {self._settings.name}")

    def _delete(self, sequence: int) -> None:
        found = self._run("SELECT length(data) FROM messages WHERE sequence = ?", (sequence,)).fetchone()
        if found:  # else it has expired
            self._run("DELETE FROM messages WHERE sequence = ?", (sequence,))
            self.totals.messages -= 1
            self.totals.bytes -= found[0]

    def forget(self, consumer: str) -> None:
        if self._consumers.pop(consumer, None) is not None:
            self._changed.add(consumer)

    def contents(self) -> Contents:
        totals, first = self.totals, self._first()
        newest = self._run("SELECT max(sequence) FROM messages").fetchone()[0] or 0  # later ones may have been damaged
        lines = []
        for name, progress in sorted(self._consumers.items()):
            progress.drop_before(first)
            unsettled = len(progress.leases)
            backlog = totals.messages if totals.kind == "queue" else unsettled + max(0, newest - progress.cursor)
            lines.append(ConsumerLine(name, backlog, unsettled, self._age_s(next(iter(progress.leases), progress.cursor + 1))))
        unread_s = self.now - totals.unread_at if totals.unread else inf
        return Contents(totals.messages, totals.bytes, totals.last, self._age_s(first), tuple(lines), totals.unread, unread_s)

    def _age_s(self, sequence: int) -> float:
        """Of the first message from this sequence on; 0: there is none."""
        row = self._run("SELECT * FROM messages WHERE sequence >= ? ORDER BY sequence LIMIT 1", (sequence,)).fetchone()
        if row is None:
            return 0.0
        checked_row(*row)
        return round(float(self.now - row[1]), 3)

    def expire(self) -> None:
        """Delete some of the messages beyond `max_age_s`, and of the ids that no longer count."""
        if max_age_s := self._settings.max_age_s:
            self._drop_oldest(lambda stored_at, count, _: stored_at <= self.now - max_age_s and count < _EXPIRED)
        oldest = self._run("SELECT sequence, stored_at < ? FROM ids ORDER BY sequence LIMIT 1", (self.now - DUPLICATES_S,))
        for sequence, is_expired in oldest.fetchall():
            if is_expired:
                # More than have come meanwhile, so that the table stays bounded at any rate of appends.
                before = sequence + _EXPIRED + self._new_ids
                self._run("DELETE FROM ids WHERE sequence < ? AND stored_at < ?", (before, self.now - DUPLICATES_S))
        self._new_ids = 0

    def save(self) -> bool:
        """Write the totals and the consumers, if requests have changed any."""
        if not self._changed:
            return False
        self.totals.consumers, self.totals.clock = len(self._consumers), self.now
        for name in self._changed | {TOTALS}:
            value = self.totals if name == TOTALS else self._consumers.get(name)
            if value is None:
                self._run("DELETE FROM about WHERE name = ?", (name,))
            else:
                self._run("REPLACE INTO about VALUES (?, ?, ?)", about_row(name, value))
        self._changed.clear()
        return True


Request = Callable[[Tables], Any]


class Database:
    """Opens the file when it is needed, also after a failure, and commits requests together.

    Attributes:
        writes: how many commits have changed messages or consumers.
        loss: the file was deleted with its messages while the store ran, and nobody has accepted that; empty: it was not.
    """

    def __init__(self, path: Path, settings: StoreSettings) -> None:
        self._file, self._settings = StoreFile(path), settings
        self._open: tuple[sqlite3.Connection, Tables] | None = None
        self._failure: MajulaError | None = None
        self._stamp: tuple[int, int] | None = None
        self._ahead_s = 0.0
        self._messages = 0  # at the last commit
        self.writes = 0
        self.loss = ""

    @property
    def problem(self) -> str:
        """Why the store does not work; empty: it does. Any thread may ask."""
        failure = self._failure or (self._file.no_room() if self._file.is_full else None)
        return "" if failure is None else failure.message

    def commit(self, requests: Sequence[Request], now: float) -> list[Any]:
        """The result or MajulaError of each request. What they have changed is on disk.

        Args:
            now: seconds since 1970, by a clock that does not jump.
        """
        if isinstance(self._failure, Damaged) and self._file.stamp() == self._stamp:
            return [self._failure] * len(requests)
        had_reserve = not self._file.is_full
        try:
            results = self._transact(requests, now)
        except Damaged as error:
            failure: MajulaError = error
        except FAILURES as error:
            failure = self._file.explain(error)
        else:
            self._failure = None
            return results
        self._fail(failure)
        if isinstance(failure, DiskFull) and had_reserve:
            return self.commit(requests, now)  # now the appends are refused, and the others have room
        return [failure] * len(requests)

    def salvage(self, now: float) -> str:
        """Go on with what a damaged file still has. Returns what is lost, for people; empty: no damage or `loss` is known.

        Raises:
            MajulaError: the store stays as it is.
        """
        self.commit([], now)  # somebody may have replaced the file
        if not isinstance(self._failure, Corrupt):
            if self._failure is not None:
                raise self._failure.with_traceback(None)
            lost, self.loss = self.loss, ""
            return lost
        try:
            lost = salvage(self._file, self._settings.kind, now)
        except FAILURES as error:
            raise self._file.explain(error) from None
        self._failure = None
        return lost

    def tidy(self) -> None:
        """Give free room back, and notice that a full disk has room again."""
        if self._open is not None:
            try:
                self._file.shrink(self._open[0])
                self._file.restore_reserve()
            except FAILURES as error:
                self._fail(self._file.explain(error))

    def close(self) -> None:
        """Close the file; an open transaction is rolled back."""
        if self._open is not None:
            connection, self._open = self._open[0], None
            connection.close()

    def _fail(self, failure: MajulaError) -> None:
        """The tables in memory may be ahead of the file, so the next commit reads it anew."""
        if isinstance(failure, DiskFull):
            with suppress(OSError):  # then the next commit fails too, and says so
                self._file.spend_reserve()
        self.close()
        self._failure, self._stamp = failure, self._file.stamp()

    def _transact(self, requests: Sequence[Request], now: float) -> list[Any]:
        connection, tables = self._open or self._open_file(now)
        tables.now = now + self._ahead_s
        connection.execute("BEGIN")
        results = []
        for request in requests:
            try:
                results.append(request(tables))
            except MajulaError as error:
                results.append(error)
        has_written = tables.save()
        connection.execute("COMMIT")
        self._file.committed()
        self.writes += has_written
        self._messages = tables.totals.messages
        return results

    def _open_file(self, now: float) -> tuple[sqlite3.Connection, Tables]:
        if not self._file.path.exists():
            if self._messages and not isinstance(self._failure, Damaged):  # a damaged file may be moved away
                self.loss = f"{self._file.path} was deleted with {self._messages:,} messages, and the store has begun anew"
            self._messages = 0
            totals = Totals(os.urandom(8).hex(), self._settings.kind)
            with self._file.building() as new:
                new.execute("INSERT INTO about VALUES (?, ?, ?)", about_row(TOTALS, totals))
            self._file.install()
        was_full = self._file.is_full
        connection = self._file.open()
        try:
            if was_full:  # until `tidy` finds room
                self._file.spend_reserve()
            tables = Tables(self._file, connection, self._settings)
            tables.check()
        except BaseException:
            connection.close()
            raise
        self._ahead_s = max(0.0, tables.totals.clock - now)
        self._open = connection, tables
        return self._open
