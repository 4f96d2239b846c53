"""Replace the damaged file of a store by one with all that can still be read. All functions block.

A row counts if its checksum is right. The damaged file is kept under another name.
"""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing, suppress
from itertools import chain
from typing import Any, Final, Literal

import msgspec

from majula.store.attempts import Attempts
from majula.store.engine import Record
from majula.store.file import MESSAGES, TOTALS, UNDELAYED_INDEX, Damaged, StoreFile, Totals, about_row, checked_row
from majula.store.operations import DUPLICATES_S, Kind
from majula.store.progress import Lease, Progress
from majula.store.waiting import DELAYED, Waiting, lease_of

_ONWARDS: Final = f"{MESSAGES} WHERE sequence >= ? ORDER BY sequence LIMIT ?"
_BACKWARDS: Final = f"{MESSAGES} WHERE sequence <= ? ORDER BY sequence DESC LIMIT ?"
_LAST_SEQUENCE: Final = 1 << 53
_FAILURES_A_STRIDE: Final = 250  # a page has fewer rows


def salvage(file: StoreFile, kind: Kind, wall: float) -> str:
    """Replace a damaged file by one with what is still readable, and return what is lost, in words.

    Args:
        kind: the kind of the store, in case the file has lost its own.
    Raises:
        Damaged: not even the table of messages is found.
        sqlite3.Error, OSError: the damaged file is still in its place.
    """
    file.check_place()
    with closing(sqlite3.connect(file.path, isolation_level=None, timeout=0)) as old:
        old.text_factory = lambda text: text.decode(errors="replace")
        try:
            old.execute("PRAGMA locking_mode=EXCLUSIVE")
            old.execute("PRAGMA writable_schema=ON")  # else SQLite refuses a file that is cut off
            old.execute(f"{MESSAGES} LIMIT 0")
        except (sqlite3.DatabaseError, UnicodeDecodeError) as error:
            raise Damaged(f"nothing in {file.path} can be read ({error}): put a backup in its place, or move it away") from None
        about = _about(old)
        former = msgspec.msgpack.decode(about.pop(TOTALS), type=Totals) if TOTALS in about else None
        has_last_writes = old.execute("PRAGMA user_version").fetchone()[0] > 0
        # Another id, because the sequences of lost writes are used again.
        totals = Totals(os.urandom(8).hex(), kind)
        if former is not None:
            totals.kind = former.kind
            totals.last = former.last
            totals.clock = former.clock
            totals.offset_s = former.offset_s
            totals.highest_offset_s = former.highest_offset_s
            totals.schedules = former.schedules
        consumers = {name: msgspec.msgpack.decode(data, type=Progress) for name, data in about.items()}
        with file.building() as new:
            _copy_messages(old, new, totals)
            if former is None:  # ages count from the newest message, so none is too high
                totals.note_time(totals.clock, wall - totals.clock)
            for name, progress in consumers.items():
                _copy_consumer(old, new, name, progress, totals)
            _copy_delays(new, consumers, totals)
            new.execute("INSERT INTO about VALUES (?, ?, ?)", about_row(TOTALS, totals))
    kept = file.set_aside(f"damaged-{wall:.0f}")
    file.install()
    lost = "unknown"
    if former is not None and has_last_writes:
        lost = f"{max(former.messages - totals.messages, 0)}, and the progress of {former.consumers - totals.consumers} consumers"
    return f"messages kept: {totals.messages}; lost: {lost}. The damaged file is now {kept}"


def _about(old: sqlite3.Connection) -> dict[str, bytes]:
    whole_rows: dict[str, bytes] = {}
    with suppress(sqlite3.DatabaseError):  # the caller counts what is missing
        rows = old.execute("SELECT name, data, crc FROM about")
        whole_rows.update((name, data) for name, data, crc in rows if _is_whole(name, 0, data, crc))
    return whole_rows


def _copy_messages(old: sqlite3.Connection, new: sqlite3.Connection, totals: Totals) -> None:
    """Copy the readable messages. Ids come from the messages, so that a lost message can be appended again."""
    for row in chain(_readable_messages(old, 1), _readable_messages(old, -1)):
        sequence, stored_at, data, _ = row
        record = msgspec.msgpack.decode(data, type=Record)
        is_delayed = 1 if record.delay_s else None
        inserted = new.execute("INSERT OR IGNORE INTO messages VALUES (?, ?, ?, ?, ?)", (*row, is_delayed)).rowcount
        if not inserted:  # the scan in the other direction has found it too
            continue
        totals.last = max(totals.last, sequence)
        totals.clock = max(totals.clock, stored_at)
        totals.messages += 1
        totals.bytes += len(data)
        if stored_at > totals.clock - DUPLICATES_S and (id := record.repeat_key or record.id):
            new.execute("REPLACE INTO ids VALUES (?, ?, ?)", (sequence, stored_at, id))


def _copy_consumer(old: sqlite3.Connection, new: sqlite3.Connection, name: str, progress: Progress, totals: Totals) -> None:
    """Copy a consumer, unless it has lost one of its retries: it would never get that message."""
    waiting = Waiting(new)
    progress.leases = {sequence: lease for sequence, lease in progress.leases.items() if _has_message(new, sequence)}
    totals.last = max(totals.last, progress.cursor)
    missing_retries = progress.retries
    progress.retries = 0
    with suppress(sqlite3.DatabaseError, ValueError):  # then some are missing; format 1 has no such table, and misses none
        for row in old.execute("SELECT * FROM waiting WHERE consumer = ?", (name,)):
            lease = lease_of(*row)
            sequence = row[1]
            missing_retries -= 1
            if _has_message(new, sequence):
                waiting.add(name, [(sequence, lease)])
                progress.retries += 1
    if missing_retries:
        waiting.remove(name, 0, _LAST_SEQUENCE)
        progress.leases = {}
    else:
        new.execute("INSERT INTO about VALUES (?, ?, ?)", about_row(name, progress))
        totals.consumers += 1


def _has_message(connection: sqlite3.Connection, sequence: int) -> bool:
    return connection.execute("SELECT 1 FROM messages WHERE sequence = ?", (sequence,)).fetchone() is not None


def _copy_delays(new: sqlite3.Connection, consumers: dict[str, Progress], totals: Totals) -> None:
    """Rebuild the delays from the messages. A message that the consumer has fetched has had its delay."""
    waiting = Waiting(new)
    if new.execute(f"{MESSAGES} WHERE is_delayed LIMIT 1").fetchone():
        new.execute(UNDELAYED_INDEX)
    for sequence, stored_at, data, _ in new.execute(f"{MESSAGES} WHERE is_delayed"):
        if not any(sequence in progress.leases or waiting.find(name, sequence) for name, progress in consumers.items()):
            record = msgspec.msgpack.decode(data, type=Record)
            waiting.add(DELAYED, [(sequence, Lease(Attempts(), stored_at + record.delay_s, record.mark))])
            totals.delayed += 1


def _readable_messages(old: sqlite3.Connection, direction: Literal[1, -1]) -> Iterator[Any]:
    """The whole rows that a scan finds. It ends at a damaged page, and begins again a stride further on.

    A queue may have long gaps between its sequences, so strides grow. The scan in the other direction finds what they skip.
    """
    query = _ONWARDS if direction > 0 else _BACKWARDS
    at = 0 if direction > 0 else _LAST_SEQUENCE
    failures = 0
    while 0 <= at <= _LAST_SEQUENCE:
        began_at = at
        for limit in (-1, 1):  # a cursor reads one row ahead, so its error hides the last whole row
            try:
                for row in old.execute(query, (at, limit)):
                    if _is_whole(*row):
                        at = row[0] + direction
                        yield row
            except sqlite3.DatabaseError:
                continue
            if limit < 0:
                return
        if (at - began_at) * direction > 0:
            failures = 0
        else:
            failures += 1
            at = began_at + (direction << failures // _FAILURES_A_STRIDE)


def _is_whole(key: object, stored_at: object, data: object, crc: object) -> bool:
    try:
        checked_row(key, stored_at, data, crc)
    except ValueError:
        return False
    return True
