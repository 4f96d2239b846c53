"""The SQLite file of one store: how it is made, checked, and kept usable on a full disk. All functions block.

    messages    sequence, stored_at, data: a `Record` or a tombstone (see `erasure`), is_delayed
    waiting     consumer, sequence, due_at, data: a `Lease`; see `Waiting`
    ids         sequence, stored_at, id: of the last two minutes, also of messages that are gone
    about       name, data: the `Totals` under the empty name, and the `Progress` of each consumer under its name
    topics      block, hash, sequence: only in a log that was followed; see `topic_index`

`data` is msgpack, `crc` the CRC-32 of the row. The version of the format is SQLite's `user_version`. Times are by the
store's own clock: see `Totals`.
"""

from __future__ import annotations

import os
import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from math import inf, isfinite
from pathlib import Path
from typing import Final

import msgspec

from majula.errors import DiskFull, MajulaError, Unavailable
from majula.sqlite_file import (
    FULL_SYNCS,
    HEADER_BYTES,
    PAGE_BYTES,
    SqliteFile,
    committed_headers,
    is_damage,
    log_of,
    open_read_only,
    placed_crc,
)
from majula.storage import not_stored, other_case_of, sync_directory
from majula.store.lineage import Counter, is_backup, is_foreign
from majula.store.operations import Kind, accept_command
from majula.store.progress import Progress
from majula.store.schedules import ScheduleState
from majula.system import files
from majula.system.databases import close_file

FORMAT: Final = 2
TOTALS: Final = ""
MESSAGES: Final = "SELECT sequence, stored_at, data, crc FROM messages"
"""The columns that `checked_row` takes. All formats have them."""

UNDELAYED_INDEX: Final = "CREATE INDEX undelayed ON messages (sequence) WHERE is_delayed IS NULL"
"""The index of the messages without a delay.

A file gets it with its first delay. So other stores do not pay for it, and a file of format 1 opens on a full disk.
"""

CLEAR_WRITTEN_PAGES: Final = "PRAGMA secure_delete=FAST"
"""Lets SQLite clear the space that a row leaves in a page that is written anyway. Else an erased message could have copies."""

_TO_FORMAT_2: Final = """
ALTER TABLE messages ADD COLUMN is_delayed INTEGER;
CREATE TABLE waiting (
    consumer TEXT, sequence INTEGER, due_at REAL, data BLOB, crc INTEGER, PRIMARY KEY (consumer, sequence)
) WITHOUT ROWID;
CREATE INDEX due ON waiting (consumer, due_at, sequence);
PRAGMA user_version=2;
"""
_SCHEMA: Final = f"""
{FULL_SYNCS};
{CLEAR_WRITTEN_PAGES};
PRAGMA auto_vacuum=INCREMENTAL;
BEGIN;
CREATE TABLE messages (sequence INTEGER PRIMARY KEY, stored_at REAL, data BLOB, crc INTEGER);
CREATE TABLE ids (sequence INTEGER PRIMARY KEY, stored_at REAL, id TEXT UNIQUE);
CREATE TABLE about (name TEXT PRIMARY KEY, data BLOB, crc INTEGER);
{_TO_FORMAT_2}
"""
_RESERVE_BYTES: Final = 4 << 20
_WAL_BYTES: Final = 8 << 20
_MAX_STOP_S: Final = 10 * 365 * 86_400.0  # a longer one shows that the clock was not set, before it or now
# Free pages that stay in the file for the next messages (16 MiB), and those that one step gives back, as requests wait meanwhile.
_SPARE_PAGES: Final = 4_096
_STEP_PAGES: Final = 4_096
# SQLite locks these bytes and stores nothing in them. Windows lets nobody read what is locked.
_LOCKED: Final = range(1 << 30, (1 << 30) + 512)


class Damaged(Unavailable):
    """The file of a store cannot be used until somebody replaces it."""


class Corrupt(Damaged):
    """The content of the file is invalid. `salvage` may find a part of it. The detail `damage` says what is wrong."""


class Totals(msgspec.Struct, array_like=True):
    """The counts and the clock of a whole store.

    The store has a clock of its own, which all stored times refer to. While the store runs, that is the machine's steady clock,
    so a step of the wall clock changes only `offset_s`. Across a stop it goes on by what the wall clock says.
    """

    file_id: str
    """The file's random id; sequences of another file with the same name are other messages."""
    kind: Kind
    last: int = 0
    """The newest sequence ever."""
    messages: int = 0
    bytes: int = 0
    consumers: int = 0
    clock: float = 0.0
    """The store's time at the last write. It never goes back."""
    unread: int = 0
    """Messages that were deleted before they were consumed."""
    unread_at: float = 0.0
    """When a message was last deleted before it was consumed."""
    delayed: int = 0
    """Rows of `Waiting` under no consumer."""
    offset_s: float = 0.0
    """What the wall clock was ahead of `clock`."""
    highest_offset_s: float = 0.0
    """The highest `offset_s`. It is above the present one while the wall clock is in doubt, because it was behind at a start."""
    lost: int | None = 0
    """The messages of the vanished file that this one replaces, until that loss is accepted; None: their number is unknown."""
    schedules: dict[str, ScheduleState] = {}
    """By name. Earlier versions skip this field and the later ones, and drop them. So the format of the file is the same."""
    epoch: int = 0
    """16 bits that change when a backup is opened. Cursors have them, so that readers learn of the restore."""
    dropped_at: float = 0.0
    """When the message before the oldest one was stored; 0: unknown. A reader whose cursor has it has missed nothing."""
    indexed: int = 0
    """The sequence up to which `TopicIndex` has the topics of the messages. While it is 0, the table may not exist."""
    prefixes_indexed: int = 0
    """The sequence up to which it also has their prefixes. Version 0.5.0 adds none, and drops this field."""
    erasures: int = 0
    """The steps of erasures so far. A gateway learns by it that the pages which it keeps are outdated."""

    def note_time(self, now: float, offset_s: float) -> None:
        self.clock = now
        self.offset_s = offset_s
        self.highest_offset_s = max(offset_s, self.highest_offset_s)

    def time_at_start(self, wall: float) -> float:
        """The store's time after a stop.

        A wall clock that had fallen behind, as without a battery, may have been corrected meanwhile. That step is no downtime.
        """
        is_new = not self.clock
        if not is_new and wall - self.offset_s > self.clock + _MAX_STOP_S:
            return self.clock
        if wall - self.highest_offset_s >= self.clock:
            return wall - self.highest_offset_s
        return max(wall - self.offset_s, self.clock)


class StoreFile:
    """One file, and beside it a reserve of disk space. A fetch writes too, so without the reserve nobody could empty a queue that
    has filled its disk.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.is_full = False
        """The reserve is spent; no messages may be added."""
        self.is_restored = False
        """A backup was opened, and has had no commit yet."""
        self._new = path.with_suffix(".new")
        self._reserve = path.with_suffix(".reserve")
        self._inode = 0
        self._open: tuple[sqlite3.Connection, Counter] | None = None
        self._last_counter: Counter | None = None  # it outlasts `close`
        self._descriptor = -1  # to close any descriptor of a file ends the locks of the process, so this one lasts as they do
        self._closing = ExitStack()
        self._is_frozen = self._is_empty = False
        self._changes = 0
        self._reserve_bytes = _RESERVE_BYTES
        self._room_bytes: float | None = None  # within a transaction

    @contextmanager
    def building(self) -> Iterator[sqlite3.Connection]:
        """Fill the tables of a new file. `install` gives it its name when it is whole, so an empty file is a damaged one."""
        files.make_private_folder(self.path.parent)
        for left_over in (self._new, self._new.with_name(f"{self._new.name}-journal")):
            files.remove(left_over)
        os.close(files.open_private(self._new, os.O_WRONLY | os.O_CREAT))  # SQLite would let others read it
        try:
            with closing(sqlite3.connect(self._new, isolation_level=None)) as connection:
                connection.executescript(_SCHEMA)
                yield connection
                connection.execute("COMMIT")
        except BaseException:
            files.remove(self._new)  # it may have filled the disk
            raise

    def install(self) -> None:
        """Put the file of `building` in place."""
        log = log_of(self.path)
        if not self.path.exists() and committed_headers(log):  # the former file may come back
            files.replace(log, foreign_log_of(self.path))
        files.remove(log)
        files.replace(self._new, self.path)
        sync_directory(self.path.parent)
        sync_directory(self.path.parent.parent)

    def set_aside(self, suffix: str) -> Path:
        """Give the closed file a second name. It keeps the first, because a store without a file starts empty."""
        kept = self.path.with_name(f"{self.path.name}.{suffix}")
        for source, target in ((self.path, kept), (log_of(self.path), log_of(kept))):
            if source.exists():
                try:
                    os.link(source, target)
                except OSError:  # some file systems have no hard links
                    shutil.copy(source, target)
        return kept

    def check_place(self) -> None:
        """Raise Unavailable if the file is that of another store, or others could read SQLite's log beside it."""
        if other := other_case_of(self.path):
            raise Unavailable(
                f"{self.path} would be the file {other} of another store, as the disk ignores case: rename one of them"
            )
        if exposure := files.exposure_by_folder(self.path.parent):
            raise Unavailable(f"other users have access to new files in {self.path.parent} {exposure}", retry_after_s=1.0)

    def open(self) -> sqlite3.Connection:
        """A connection that has the file for itself, and syncs each commit."""
        self.check_place()
        status = self.path.stat()
        self._is_empty = not status.st_size
        if self._is_empty:
            raise ValueError("it is empty")
        self._inode = status.st_ino
        self._room_bytes = None
        with ExitStack() as on_failure:
            descriptor = files.open_to_read(self.path)
            on_failure.callback(close_file, descriptor)
            header = files.read_at(descriptor, HEADER_BYTES, 0)
            self._choose_log(header)
            self.is_restored |= is_backup(header)
            database = on_failure.enter_context(closing(SqliteFile(self.path)))
            version = self._check(database)
            connection = database.connection
            connection.execute(CLEAR_WRITTEN_PAGES)
            connection.execute("PRAGMA temp_store=MEMORY")  # to make an index; the node may have no folder for temporary files
            self._reserve_bytes = min(_RESERVE_BYTES, files.disk_of(self.path.parent).size_bytes // 16) or _RESERVE_BYTES
            self._resume_checkpoints(connection)
            counter = Counter(connection)
            if version == 1:
                connection.executescript(f"BEGIN; {_TO_FORMAT_2}")
                counter.step()
                connection.execute("COMMIT")
            # In one step: the status reads it from another thread, and a new store has no reserve yet.
            self.is_full = not (self._reserve.exists() or self._make_reserve())
            self._closing = on_failure.pop_all()
        self._open = (connection, counter)
        self._last_counter = counter
        self._descriptor = descriptor
        self._changes = connection.total_changes
        return connection

    def _choose_log(self, header: bytes) -> None:
        """Let SQLite find no log of another file (see `lineage`), and the file's own if that was put aside in its absence."""
        log = log_of(self.path)
        aside = foreign_log_of(self.path)
        if committed_headers(aside) and not is_foreign(aside, header):
            files.replace(aside, log)
        elif is_foreign(log, header):
            files.replace(log, aside)

    def close(self) -> None:
        """Close the file; an open transaction is rolled back."""
        self._open = None
        self._closing.close()

    def _check(self, database: SqliteFile) -> int:
        """Returns the format. A file that is not a store's is refused before anything is written to it."""
        version = database.read_format(newest=FORMAT, refusal=Damaged)
        if version == 0:
            raise ValueError("it is not the file of a store")
        database.use_log(limit_bytes=_WAL_BYTES)
        has_gone_back = self._last_counter is not None and self._last_counter.has_gone_back(database.connection)
        database.check(version, has_lost_commits=has_gone_back)
        database.record_log()
        return version

    def commit(self) -> None:
        """Commit the open transaction.

        Raises OSError if the open file was deleted or replaced: what was written to it would be gone at the next start.
        """
        assert self._open is not None
        connection, counter = self._open
        if connection.total_changes != self._changes:
            counter.step()
        connection.execute("COMMIT")
        counter.note_commit()
        self.is_restored = False
        self._changes = connection.total_changes
        self._room_bytes = None
        if self.path.stat().st_ino != self._inode:
            raise OSError(0, "it was replaced while it was open")

    def may_stay_open(self) -> bool:
        """Whether the open transaction has changes, and neither `shrink` nor a backup would wait for its end."""
        assert self._open is not None
        connection, _ = self._open
        if connection.total_changes == self._changes or self.is_full or self._is_frozen:
            return False
        return bool(connection.execute("PRAGMA freelist_count").fetchone()[0] <= _SPARE_PAGES)

    def empty_log(self) -> None:
        """Write all commits to the open file, and cut its write-ahead log to nothing. Not within a transaction."""
        assert self._open is not None
        self._open[0].execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()

    def freeze(self) -> int:
        """Let the open file have all commits, and then stay as it is until `thaw`. Returns its size."""
        assert self._open is not None
        self.empty_log()
        self._open[0].execute("PRAGMA wal_autocheckpoint=0")
        self._is_frozen = True
        return os.fstat(self._descriptor).st_size

    def read(self, position: int, size: int) -> bytes:
        """Read bytes of the frozen file."""
        size = max(0, min(size, os.fstat(self._descriptor).st_size - position))
        locked_start = max(position, _LOCKED.start)
        locked_end = min(position + size, _LOCKED.stop)
        if locked_start >= locked_end:
            return files.read_at(self._descriptor, size, position)
        before = files.read_at(self._descriptor, locked_start - position, position) if locked_start > position else b""
        after = files.read_at(self._descriptor, position + size - locked_end, locked_end)
        return before + bytes(locked_end - locked_start) + after

    def has_space_for_its_log(self) -> bool:
        """Whether the disk could take a checkpoint of twice the present log."""
        return 2 * log_of(self.path).stat().st_size < self._free_bytes()

    def thaw(self) -> None:
        assert self._open is not None
        self._resume_checkpoints(self._open[0])

    def _resume_checkpoints(self, connection: sqlite3.Connection) -> None:
        # The reserve has to hold SQLite's log, and the copy of it in the file.
        connection.execute(f"PRAGMA wal_autocheckpoint={1 + self._reserve_bytes // 3 // PAGE_BYTES}")
        self._is_frozen = False

    def stamp(self) -> tuple[int, int] | None:
        """A value that changes when the file does; None: its status cannot be read."""
        try:
            status = self.path.stat()
        except OSError:
            return None
        return status.st_ino, status.st_mtime_ns

    def spend_reserve(self) -> None:
        """The disk is full."""
        self.is_full = True
        files.remove(self._reserve)

    def restore_reserve(self) -> None:
        """Take messages again if the disk has room for the reserve, and as much beside it."""
        if self.is_full and self._make_reserve():
            self.is_full = False

    def _make_reserve(self) -> bool:
        if self._free_bytes() < 2 * self._reserve_bytes:
            return False
        with self._reserve.open("wb") as file:
            files.allocate(file.fileno(), self._reserve_bytes)
        return True

    def claim(self, size_bytes: int) -> None:
        """Note that the open transaction adds so much. A commit that fits SQLite's log, but not the file, would block both.

        Raises:
            DiskFull
        """
        if self._room_bytes is None:
            self._room_bytes = self._free_bytes() - self._reserve_bytes // 2
        # Pages may be half empty, and each is written to the log and to the file.
        self._room_bytes -= 4 * size_bytes
        if self._room_bytes < 0:
            self.spend_reserve()
        if self.is_full:
            raise self.no_room()

    def can_spare(self, size_bytes: int) -> bool:
        """Whether work that can wait may write so much: the disk would not fill up, and no backup lets SQLite's log grow."""
        return not (self.is_full or self._is_frozen) and self._free_bytes() > 4 * size_bytes + self._reserve_bytes

    def _free_bytes(self) -> float:
        disk = files.disk_of(self.path.parent)
        return disk.free_bytes if disk.size_bytes else inf  # some file systems report nothing

    def shrink(self, connection: sqlite3.Connection) -> None:
        """Give some free pages back to the file system. Not within a transaction."""
        surplus = connection.execute("PRAGMA freelist_count").fetchone()[0] - (0 if self.is_full else _SPARE_PAGES)
        if surplus > 0 and not self._is_frozen:
            # `execute` would stop after the first page. On a full disk the step must fit into the reserve.
            connection.executescript(f"PRAGMA incremental_vacuum({min(surplus, 64 if self.is_full else _STEP_PAGES)})")
            connection.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchone()

    def no_room(self) -> DiskFull:
        """The error while the disk is full."""
        return DiskFull(f"the disk of {self.path} is full: make room; nothing was stored", retry_after_s=5.0)

    def explain(self, error: Exception) -> MajulaError:
        """What clients and the status say about one of `FAILURES`."""
        code = getattr(error, "sqlite_errorcode", 0) & 0xFF
        if code == sqlite3.SQLITE_FULL or (isinstance(error, OSError) and isinstance(not_stored(error), DiskFull)):
            return self.no_room()
        if is_damage(error):
            command = accept_command(self.path.stem)
            advice = f"`{command}` keeps all that is readable; or put a backup there"
            if self._is_empty:
                advice = f"put a backup there; or move the file away, and run `{command}`"
            return Corrupt(f"{self.path} is damaged ({error}): {advice}", damage=str(error))
        reason = error.strerror if isinstance(error, OSError) else error
        return Unavailable(f"{self.path} cannot be used: {reason}", retry_after_s=1.0)


def foreign_log_of(path: Path) -> Path:
    """Where `StoreFile.open` puts a write-ahead log that does not continue the file."""
    return Path(f"{log_of(path)}.foreign")


def describe_loss(path: Path, messages: int | None) -> str:
    """Describe `Totals.lost` of the file at this path in a sentence; empty: nothing is lost."""
    if messages is None:
        return f"{path} has vanished, and the store has begun anew"
    return f"{path} was deleted with {messages:,} messages, and the store has begun anew" if messages else ""


def unaccepted_loss(path: Path, loss: str) -> Unavailable:
    """The refusal of a backup, which would take the place of one that has the lost messages."""
    return Unavailable(
        f"{loss}: stop the node and put a backup in its place, or accept the loss by `{accept_command(path.stem)}`", loss=loss
    )


def check_no_loss(copy: Path, original: Path) -> None:
    """Raise Unavailable if a closed, checked copy of a store's file has a loss that nobody has accepted."""
    with closing(open_read_only(copy)) as connection:
        (data,) = connection.execute("SELECT data FROM about WHERE name = ?", (TOTALS,)).fetchone()
    if loss := describe_loss(original, msgspec.msgpack.decode(data, type=Totals).lost):
        raise unaccepted_loss(original, loss)


def about_row(name: str, value: Totals | Progress) -> tuple[str, bytes, int]:
    """A row of the table `about`."""
    data = msgspec.msgpack.encode(value)
    return name, data, placed_crc(name, 0, data)


def checked_row(key: object, stored_at: object, data: object, crc: object) -> bytes:
    """The data of a row. Raises ValueError if the row is damaged."""
    if not (isinstance(data, bytes) and isinstance(stored_at, (float, int)) and isfinite(stored_at)):
        raise ValueError(f"row {key!r} is malformed")
    if crc != placed_crc(key, int(stored_at), data):
        raise ValueError(f"row {key!r} has another checksum")
    return data
