"""Log and state of one member on disk: one SQLite file. All functions block; call them in one thread.

    store = Store(directory, group="orders")
    state = read_state(store)
    store.commit(write, state.take_changed())

Table `about` (name, data, crc) has the `_File`, the `_Saved` and, while a snapshot arrives, the `_Progress`. The others are logs
(`LogTable`): new rows are appended, the oldest are deleted. So all writes are sequential. A large one is several rows
in one transaction; see `pieces`.

    writes   `_Write`: its entries replace all former ones from the first one's index on
    rows     `_Rows`: what changed in the state. For each key the newest one counts
    ids      outcomes of writes, in their order
    new_rows, new_ids   of an unfinished snapshot

`data` is msgpack, `crc` the CRC-32 of the row. The version of the format is SQLite's `user_version`. A file has
format 1 until it gets an entry or a row that only format 2 has: leases, conditions, deletes by prefix.
"""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any, Final

import msgspec

from majula.errors import ConfigError, DiskFull
from majula.messages.base import DECODE_ERRORS, prepare_for_threads
from majula.raft.commands import decode_command
from majula.raft.effects import Stored, Write
from majula.raft.messages import COMMAND, Entry
from majula.raft.pieces import split
from majula.raft.rows import ROW_BYTES, Row, row_crc
from majula.raft.splits import SPLIT, VoterClaim
from majula.raft.sqlite import SPARE_BYTES, LogTable, free_bytes, shrink
from majula.raft.state import IDS_KEPT, Outcome, Remembered, State, StateWrite, Summary, Sweep, decode_part
from majula.sqlite_file import DAMAGE_CODES, SqliteFile, log_of, placed_crc
from majula.storage import not_stored, read_file, sync_directory, write_file
from majula.system import files
from majula.system.databases import close_file
from majula.system.memory import budget

FORMAT: Final = 2
FILE: Final = "raft.sqlite3"
"""The name of the file in the directory of a group."""
RETURNING: Final = "returning"
"""An empty file beside it, from `majula restore`: the member's former group had keys, so it founds no empty one."""

# After so many pages (8 MiB) or commits, SQLite's own log (`raft.sqlite3-wal`) is copied into the file, and then written again
# from its start. It is empty after each start, and a sync that makes it longer takes three times as long as one within it.
_CHECKPOINT_PAGES: Final = 2_000
_CHECKPOINT_COMMITS: Final = 200
_WAL_BYTES: Final = 16 << 20
# Applied entries take no more than the state, or than this. For a member that lacks more, a snapshot is the shorter way.
_LOG_BYTES: Final = 4 << 20
# A larger row of `rows` is read in pieces, which is slower.
_WHOLE_ROW_BYTES: Final = budget(64 << 20)

_NOT_ACCESSIBLE: Final = (sqlite3.SQLITE_CANTOPEN, sqlite3.SQLITE_READONLY, sqlite3.SQLITE_PERM)


class Damaged(ConfigError):
    """The file of a group is damaged. The message names no repair, as that depends on the other voters."""


class _File(msgspec.Struct, frozen=True, array_like=True):
    """What never changes in a file."""

    group: str
    member: int
    """The member's random id; a member that has lost its disk gets another one."""


class _Saved(msgspec.Struct, frozen=True, array_like=True):
    """The description of the state that the tables `rows` and `ids` make."""

    summary: Summary = Summary()
    sweep: Sweep = Sweep()
    ids: int = 0
    """How many ids of writes were ever stored."""


class _Progress(msgspec.Struct, frozen=True, array_like=True):
    """An unfinished snapshot, and how much of it is here."""

    summary: Summary
    position: int


class _Write(msgspec.Struct, frozen=True, array_like=True):
    term: int
    vote: str
    entries: tuple[Entry, ...]


class _Rows(msgspec.Struct, frozen=True, array_like=True):
    rows: tuple[Row, ...]
    removed: tuple[str, ...] = ()


_encode = msgspec.msgpack.Encoder().encode


class Store:
    """The file of one member.

    Args:
        directory: where the file lies; it is made if it does not exist.
        group: name of the group; empty: any.
    Raises:
        Damaged: the file is damaged.
        ConfigError: the file belongs to another group, is in use or not accessible, or was written by a newer version.
        DiskFull
    """

    def __init__(self, directory: Path, *, group: str = "") -> None:
        self.path = directory / FILE
        self._pages = self._commits = 0  # written since the last checkpoint
        self._logged_bytes = 0  # since the state was saved
        self.has_old_rows = False
        """Most stored rows are outdated. Save the state again soon, with a longer sweep, even if it has not changed."""
        self.has_free_pages = False
        """Another save of the state would shrink the file."""
        with self._explained():
            files.make_private_folder(directory)
            if group and (exposure := files.exposure_by_folder(directory)):
                raise ConfigError(f"other users have access to new files in {directory} {exposure}")
            # SQLite would let others read it. The file may be a link to another disk.
            close_file(files.open_private(os.path.realpath(self.path), os.O_RDWR | os.O_CREAT))
            self.is_returning = (directory / RETURNING).exists()
            self.claim = _read_claim(directory / SPLIT)
            """Why this member had stopped, as recorded when the file was opened; see `set_claim`."""
            self._database = SqliteFile(self.path)
        self._connection = self._database.connection
        self._run = self._connection.execute
        self._writes: LogTable[_Write] = LogTable(self._run, "writes", _Write)
        self._rows: LogTable[_Rows] = LogTable(self._run, "rows", _Rows)
        self._ids: LogTable[tuple[Remembered, ...]] = LogTable(self._run, "ids", tuple[Remembered, ...])
        self._new_rows: LogTable[_Rows] = LogTable(self._run, "new_rows", _Rows)
        self._new_ids: LogTable[tuple[Remembered, ...]] = LogTable(self._run, "new_ids", tuple[Remembered, ...])
        self._lasting_logs: tuple[LogTable[Any], ...] = (self._writes, self._rows, self._ids)
        self._logs: tuple[LogTable[Any], ...] = (*self._lasting_logs, self._new_rows, self._new_ids)
        try:
            with self._explained():
                self._open(group)
                self._load()
                self._database.record_log()
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self._database.close()

    # --- open

    def _open(self, group: str) -> None:
        if not self.path.stat().st_size:
            self._run("PRAGMA auto_vacuum=INCREMENTAL")
        self._database.use_log(limit_bytes=_WAL_BYTES)
        self._run("PRAGMA wal_autocheckpoint=0")  # it would ignore a disk that fails
        version = self._database.read_format(newest=FORMAT, refusal=ConfigError)
        if version == 0:
            self._create(group)
        else:
            self._database.check(version)
        self._format = version or 1
        self.file = self._about("file", _File)
        if group and self.file.group != group:
            raise ConfigError(f"{self.path} belongs to the group {self.file.group!r}: give {group!r} a `dbpath` of its own")

    def _create(self, group: str) -> None:
        with self._transaction():
            self._run("CREATE TABLE about (name TEXT PRIMARY KEY, data BLOB, crc INTEGER)")
            for log in self._lasting_logs:
                log.create()
            self._set_about("file", _File(group, int.from_bytes(os.urandom(8)) >> 2 or 1))
            self._set_about("state", _Saved())
            self._run("PRAGMA user_version=1")
        self._run("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
        sync_directory(self.path.parent)
        sync_directory(self.path.parent.parent)

    def _load(self) -> None:
        """Read all but rows and ids."""
        for log in self._lasting_logs:
            log.open()
            log.measure()
        self.was_outvoted = self._has_about("outvoted")
        """Whether the keys differed from those of the group, as recorded when the file was opened; see `set_outvoted`."""
        self._saved = self._about("state", _Saved)
        self.summary = self._saved.summary
        self.sweep = self._saved.sweep
        self._term = 0
        self._vote = ""
        entries = self._replay_writes()
        self._last = entries[-1].index if entries else 0

        applied = self.summary.revision
        before = applied, self.summary.term  # index and term of the entry before `entries`
        if entries:
            oldest = entries[0]
            if not oldest.index - 1 <= applied <= self._last:
                raise ValueError("entries of the log are missing")
            if oldest.index == 1:
                before = 0, 0
            elif oldest.index <= applied:  # it is kept for its term only
                before = oldest.index, oldest.term
                del entries[0]
        self.stored = Stored(self._term, self._vote, applied, self.summary.members, *before, tuple(entries))

    def _replay_writes(self) -> list[Entry]:
        """The entries that the stored writes leave in the log. Takes the term and the vote from the last write."""
        entries: list[Entry] = []
        for _, write in self._writes.read():
            self._term = write.term
            self._vote = write.vote
            if write.entries:
                # It may begin before the oldest row that is left, and then replaces all.
                kept = max(0, write.entries[0].index - entries[0].index) if entries else 0
                if kept > len(entries):
                    raise ValueError("entries of the log are missing")
                entries[kept:] = write.entries
        return entries

    def take_stored(self) -> Stored:
        """Return `stored` and forget it, so that each entry is freed when the core drops it."""
        stored = self.stored
        self.stored = Stored()
        return stored

    def ids(self) -> list[Remembered]:
        """The outcomes of the last writes."""
        outcomes: list[Remembered] = []
        with self._explained():
            for _, ids in self._ids.read():
                outcomes += ids
            if len(outcomes) < self.summary.ids:
                raise ValueError("rows of `ids` are missing")
        return outcomes[len(outcomes) - self.summary.ids :]

    def read_rows(self) -> Iterator[list[Row]]:
        """The rows of the state in slices, in no order. Take each slice in the thread of this store.

        Raises:
            Damaged
        """
        seen: set[str] = set()
        count = total = 0
        with self._explained():
            for _, changed in self._rows.read("DESC", whole_bytes=_WHOLE_ROW_BYTES):
                seen.update(changed.removed)
                rows = [row for row in changed.rows if row.key not in seen]
                seen.update(row.key for row in rows)
                count += len(rows)
                total += sum(map(row_crc, rows))
                yield rows
            if (count, total) != (self.summary.rows, self.summary.hash):
                raise ValueError("keys are missing")

    # --- writes

    def commit(self, write: Write | None, changed: StateWrite | None = None, drop_before: int = 0) -> None:
        """Store a write of the core, what entries have changed in the state, or both. It is on disk when this returns.

        Args:
            drop_before: entries before this one are not needed any more. They are deleted together with a `changed`.
        Raises:
            DiskFull: nothing was written. Try again with the same arguments.
            sqlite3.Error: the disk has failed. What is on it is unknown, so the member must stop.
        """
        self.stored = Stored()  # the core has it now
        with self._explained():
            self._checkpoint()
            if self._format < FORMAT and write is not None and not _are_plain(write.entries):
                self._raise_format()
            writes = _split_write(write)
            if changed is None:
                # One statement commits by itself.
                with self._transaction() if len(writes) > 1 else nullcontext():
                    self._append(writes)
                return
            saved = _Saved(changed.summary, changed.sweep, self._saved.ids + len(changed.ids))
            with self._transaction():
                self._append(writes)
                # In an idle group, rows are repeated at the revision that this round of the sweep makes obsolete.
                last = max(changed.summary.revision, self._saved.sweep.since + 1)
                for rows in _split_rows(changed):
                    self._pages += self._rows.append(last, rows)
                self._rows.drop(changed.sweep.obsolete + 1)
                if changed.ids:
                    self._pages += self._ids.append(saved.ids, changed.ids)
                    self._ids.drop(saved.ids - IDS_KEPT + 1)
                drop_before = max(drop_before, self._writes.first_within(max(changed.live_bytes, _LOG_BYTES)))
                self._writes.drop(min(drop_before, changed.summary.revision) - 1)  # the one before is needed for its term
                self._set_about("state", saved)
            self._saved = saved
        self._reclaim(changed)

    def set_outvoted(self, is_outvoted: bool) -> None:
        """Record whether the keys differ from those of the group. Raises as `commit`."""
        with self._explained():
            if is_outvoted:
                self._set_about("outvoted", self.summary)
            else:
                self._run("DELETE FROM about WHERE name = 'outvoted'")

    def set_claim(self, claim: VoterClaim | None) -> None:
        """Record why this member has stopped. It has a file of its own, which the operator can delete.

        Raises:
            OSError
        """
        path = self.path.with_name(SPLIT)
        if claim is None:
            files.remove(path)
            sync_directory(path.parent)
        else:
            write_file(path, msgspec.json.encode(claim))

    def _reclaim(self, changed: StateWrite) -> None:
        is_swept = changed.sweep.obsolete == changed.summary.revision
        self.has_old_rows = not is_swept and self._rows.size_bytes > 3 * changed.live_bytes + SPARE_BYTES
        self.has_free_pages = False
        with suppress(DiskFull), self._explained():  # the commit is stored, and the next one tries again
            shrink(self._connection, needed_bytes=3 * self._logged_bytes, live_bytes=changed.live_bytes)
            self.has_free_pages = free_bytes(self._connection, live_bytes=changed.live_bytes) > 0
        self._logged_bytes = 0

    def _raise_format(self) -> None:
        """Mark the file with the present format. Call it before a write that format 1 cannot express."""
        self._run(f"PRAGMA user_version={FORMAT}")
        self._format = FORMAT

    def _append(self, writes: list[_Write]) -> None:
        for write in writes:
            last = write.entries[-1].index if write.entries else self._last
            before = self._writes.size_bytes
            self._pages += self._writes.append(last, write)
            self._logged_bytes += self._writes.size_bytes - before
            self._term = write.term
            self._vote = write.vote
            self._last = last

    def _checkpoint(self) -> None:
        """Checkpoint the write-ahead log if it is long.

        Call it before a write, never after: it can fill the disk, and `DiskFull` promises that nothing was written.
        """
        self._commits += 1
        if self._pages > _CHECKPOINT_PAGES or self._commits > _CHECKPOINT_COMMITS:
            self._run("PRAGMA wal_checkpoint(PASSIVE)").fetchone()
            self._pages = self._commits = 0

    # --- snapshots

    def add_part(self, data: bytes) -> int:
        """Store a part of another member's `Snapshot`. Returns the position of the part that is wanted next: not the end of
        this one, if parts are missing, or here already from an earlier attempt.

        With the last part the snapshot replaces log and state. `summary.revision` is then its own: read all as after opening.

        Raises:
            ValueError: the part is malformed. DiskFull, sqlite3.Error: as with `commit`.
        """
        try:
            part = decode_part(data)
        except DECODE_ERRORS as error:
            raise ValueError(f"a part of a snapshot is malformed: {error}") from None
        with self._explained():
            position = self.position_in(part.summary)
            if part.position != position:
                return position
            if self._format < FORMAT and any(row.lease for row in part.rows):
                self._raise_format()
            self._checkpoint()
            with self._transaction():
                for log in (self._new_rows, self._new_ids):
                    if not position:
                        log.create()  # deletes any other snapshot
                    log.open()
                self._pages += self._new_rows.append(part.summary.revision, _Rows(part.rows))
                self._pages += self._new_ids.append(part.end - part.summary.rows, part.ids)
                self._set_about("copy", _Progress(part.summary, part.end))
                if part.is_last:
                    self._replace_state(part.summary)
            if part.is_last:
                self._load()
        return part.end

    def position_in(self, summary: Summary) -> int:
        """How much of that snapshot is here."""
        with self._explained():
            if not self._has_about("copy"):
                return 0
            progress = self._about("copy", _Progress)
        return progress.position if progress.summary == summary else 0

    def _replace_state(self, summary: Summary) -> None:
        """The new tables take the place of the old ones, and the log is empty but for the term and the vote."""
        self._new_rows.replace("rows")
        self._new_ids.replace("ids")
        self._run("DELETE FROM about WHERE name = 'copy'")
        self._set_about("state", _Saved(summary, Sweep(since=summary.revision), summary.ids))
        self._writes.create()
        self._writes.open()
        self._writes.append(0, _Write(self._term, self._vote, ()))

    # --- details

    def _has_about(self, name: str) -> bool:
        return self._run("SELECT 1 FROM about WHERE name = ?", (name,)).fetchone() is not None

    def _about[T](self, name: str, kind: type[T]) -> T:
        row = self._run("SELECT data, crc FROM about WHERE name = ?", (name,)).fetchone()
        if row is None or row[1] != placed_crc(name, 0, row[0]):
            raise ValueError(f"row {name} of `about` is missing or has another checksum")
        return msgspec.msgpack.decode(row[0], type=kind)

    def _set_about(self, name: str, value: msgspec.Struct) -> None:
        data = _encode(value)
        self._run("INSERT OR REPLACE INTO about VALUES (?, ?, ?)", (name, data, placed_crc(name, 0, data)))

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        self._run("BEGIN IMMEDIATE")
        ends = [(log.next, log.size_bytes) for log in self._logs]
        try:
            yield
            self._run("COMMIT")
        except BaseException:
            for log, end in zip(self._logs, ends, strict=True):
                log.next, log.size_bytes = end
            if self._connection.in_transaction:
                self._run("ROLLBACK")
            raise

    @contextmanager
    def _explained(self) -> Iterator[None]:
        """Translate the errors of the block into those that the methods document."""
        try:
            yield
        except (ValueError, *DECODE_ERRORS) as error:
            raise self._damaged(str(error)) from error
        except OSError as error:
            if isinstance(not_stored(error), DiskFull):
                raise self._full() from error
            raise ConfigError(f"{self.path} cannot be opened: {error.strerror}") from error
        except sqlite3.Error as error:
            code = getattr(error, "sqlite_errorcode", 0)
            if code == sqlite3.SQLITE_FULL or (code == sqlite3.SQLITE_IOERR_WRITE and self._is_full()):
                raise self._full() from error
            if code & 0xFF in DAMAGE_CODES:
                raise self._damaged(str(error)) from error
            if code & 0xFF == sqlite3.SQLITE_BUSY:
                raise ConfigError(f"{self.path} is in use by another process") from error
            if code & 0xFF in _NOT_ACCESSIBLE:
                raise ConfigError(f"{self.path} cannot be written: {error}") from error
            error.add_note(str(self.path))
            raise

    def _is_full(self) -> bool:
        """Whether a write has failed because of a quota, or the limit of a file's size: SQLite does not tell."""
        try:
            with TemporaryFile(dir=self.path.parent) as file:
                files.write_at(file.fileno(), bytes(64 << 10), log_of(self.path).stat().st_size)
        except OSError as error:
            return isinstance(not_stored(error), DiskFull)
        return False

    def _full(self) -> DiskFull:
        return DiskFull(f"the disk of {self.path} is full; nothing was changed")

    def _damaged(self, cause: str) -> Damaged:
        return Damaged(f"{self.path} is damaged ({cause})")


def read_state(store: Store, former: State | None = None) -> State:
    """The state in a store that was just opened, or has got a snapshot.

    Args:
        former: the state that the snapshot replaces. Both share their equal rows, which would else be in memory twice.
    """
    state = State(store.summary, store.ids(), store.sweep)
    for rows in store.read_rows():
        state.load(rows if former is None else [_shared(row, former) for row in rows])
    state.load_changes(store.stored.entries)
    return state


def _shared(row: Row, former: State) -> Row:
    known = former.get(row.key)
    return known if known is not None and known == row else row


def _split_write(write: Write | None) -> list[_Write]:
    if write is None:
        return []
    sizes = [len(entry.data) for entry in write.entries]
    return [_Write(write.term, write.vote, entries) for entries in split(write.entries, sizes)]


def _split_rows(changed: StateWrite) -> list[_Rows]:
    """The changes as rows of the table `rows`. No key is in two of them, so their order means nothing."""
    sizes = [len(row.key) + len(row.value) + ROW_BYTES for row in changed.rows]
    pieces = [_Rows(rows) for rows in split(changed.rows, sizes)]
    if changed.removed:
        sizes = [len(key) for key in changed.removed]
        pieces += [_Rows((), keys) for keys in split(changed.removed, sizes)]
    return pieces


def _read_claim(path: Path) -> VoterClaim | None:
    data = read_file(path)
    try:
        return msgspec.json.decode(data, type=VoterClaim) if data else None
    except DECODE_ERRORS:
        raise ConfigError(f"{path} is damaged: delete it") from None


def _are_plain(entries: Iterable[Entry]) -> bool:
    try:
        return all(decode_command(entry.data).is_plain for entry in entries if entry.kind == COMMAND)
    except DECODE_ERRORS:
        return False  # the member stops when it applies that one


prepare_for_threads(_File, _Saved, _Progress, _Write, _Rows, Outcome, VoterClaim)
