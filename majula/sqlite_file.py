"""Open, check and close the SQLite file of a Raft member, of a store, or of the retained values. All functions block.

    file = SqliteFile(path)
    version = file.read_format(newest=2, refusal=ConfigError)
    file.use_log(limit_bytes=8 << 20)
    file.check(version)
    file.record_log()

The version of a file's format is SQLite's `user_version`. It is 0 in a file without tables, and -1 in one that has lost commits.

After a crash, SQLite ignores its write-ahead log from the first frame on whose checksum is wrong, as the rest of a write that was
not finished. But each commit is synced before the next one begins. So if there are further commits after that frame, the disk has
damaged what it had stored. To find that, this module reads the log itself (https://sqlite.org/fileformat2.html, section 4).

The owner of a file decides when checkpoints run, what a file without tables means, and what an error tells the operator.
"""

from __future__ import annotations

import os
import sqlite3
import struct
from collections.abc import Iterator
from contextlib import ExitStack, closing
from itertools import count
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple
from zlib import crc32

from majula.errors import MajulaError
from majula.system.databases import OpenDatabase

FULL_SYNCS: Final = "PRAGMA fullfsync=ON"
"""The statement without which a commit on macOS ends in the cache of the drive. Other systems ignore it."""

DAMAGE_CODES: Final = (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_ERROR)
"""The results of SQLite which mean that the content of a file is invalid. With the last one it says "no such table"."""

FAILURES: Final = (sqlite3.Error, OSError, ValueError)
"""What the use of a file raises. ValueError: its content is invalid."""

PAGE_BYTES: Final = 4_096
HEADER_BYTES: Final = 100
"""The header of a database is the start of its first page."""

_HAS_LOST_COMMITS: Final = -1
_WRITE_VERSION: Final = slice(18, 19)

_LOG_HEADER = struct.Struct(">4I8s8s")  # magic, version, size of a page, number of the checkpoint, salts, checksum
_LOG_MAGICS: Final = (0x377F0682, 0x377F0683)  # its last bit is the byte order of the checksums
_FRAME_HEADER = struct.Struct(">2I8s8s")  # page, size of the database after a commit or 0, salts, checksum


class SqliteFile:
    """A connection that has an existing file for itself. Its statements commit by themselves, unless they follow a `BEGIN`.

    The constructor and all methods may raise OSError and sqlite3.Error.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        with ExitStack() as on_failure:
            self._record = on_failure.enter_context(closing(OpenDatabase(path)))
            self.connection = on_failure.enter_context(closing(sqlite3.connect(path, isolation_level=None, timeout=0)))
            self.connection.execute("PRAGMA locking_mode=EXCLUSIVE")
            self.connection.execute(FULL_SYNCS)
            self._closing = on_failure.pop_all()

    def read_format(self, *, newest: int, refusal: type[MajulaError]) -> int:
        """The version of the file's format. Raises `refusal` if it is above `newest`."""
        version: int = self.connection.execute("PRAGMA user_version").fetchone()[0]
        if version > newest:
            raise refusal(
                f"{self._path} was written by a newer version of Majula (it has format {version}, this one reads {newest}): "
                "start that version"
            )
        return version

    def use_log(self, *, limit_bytes: int) -> None:
        """Write commits to the write-ahead log, and sync each. SQLite cuts the log back to the limit when it reuses it."""
        run = self.connection.execute
        run("PRAGMA journal_mode=WAL")
        run(f"PRAGMA journal_size_limit={limit_bytes}")
        run("PRAGMA synchronous=FULL")
        run("PRAGMA secure_delete=OFF")  # on Debian it is on: deleted rows would be overwritten

    def check(self, version: int, *, has_lost_commits: bool = False) -> None:
        """Look for damage in a file with tables and in its log. Call it after `use_log`, and before the first write.

        Args:
            has_lost_commits: the caller has seen commits that the file now lacks.
        Raises:
            ValueError: the file is damaged.
        """
        run = self.connection.execute
        if version > 0:
            _, valid_frames, _ = run("PRAGMA wal_checkpoint(PASSIVE)").fetchone()
            if has_lost_commits or _has_lost_commits(log_of(self._path), valid_frames):
                # SQLite deletes the log when the file is closed, so the next opening would find nothing wrong.
                version = _HAS_LOST_COMMITS
                run(f"PRAGMA user_version={version}")
        if version < 0:
            raise ValueError("the last writes are lost")
        if run("PRAGMA quick_check(1)").fetchone()[0] != "ok":
            raise ValueError("its structure is broken")

    def record_log(self) -> None:
        """Let other roles of this process know the log as they know the file: see `OpenDatabase`. Call it when the log exists."""
        self._record.add_log()

    def close(self) -> None:
        """Close the file; an open transaction is rolled back."""
        self._closing.close()


def open_read_only(path: Path) -> sqlite3.Connection:
    """A connection to a file that nobody changes meanwhile. It takes no lock, makes no file, and ignores a write-ahead log.

    Raises:
        ValueError: its header would keep SQLite from writing to it, which such a connection does not notice.
    """
    with path.open("rb") as file:
        if file.read(HEADER_BYTES)[_WRITE_VERSION] > b"\2":
            raise ValueError("its header is broken")
    return sqlite3.connect(f"{uri_of(path.absolute())}?mode=ro&immutable=1", uri=True)


def uri_of(path: Path) -> str:
    """The URI of an absolute path. SQLite accepts no host, so the server of a Windows share becomes a part of the path."""
    uri = path.as_uri()
    return uri if uri.startswith("file:///") else uri.replace("file://", "file:////", 1)


def check_structure(connection: sqlite3.Connection) -> None:
    """Check a file's integrity. Raises ValueError if a page is malformed or lost, or an index differs from its table."""
    if connection.execute("PRAGMA integrity_check(1)").fetchone()[0] != "ok":
        raise ValueError("its structure is broken")


def is_damage(error: Exception) -> bool:
    """Whether one of `FAILURES` means that the content of the file is invalid."""
    code = getattr(error, "sqlite_errorcode", 0) & 0xFF
    # Without a code: the module itself refuses a value, such as text that is not UTF-8.
    return code in DAMAGE_CODES or (not code and not isinstance(error, OSError))


def placed_crc(key: object, last: int, data: bytes) -> int:
    """The checksum of a row. It includes the row's place, which the two other columns give."""
    return crc32(data, crc32(f"{key} {last}".encode()))


# --- the write-ahead log


def log_of(path: Path) -> Path:
    """Where SQLite has the write-ahead log of a file. If the path is a symbolic link, that is beside its target."""
    return Path(f"{os.path.realpath(path)}-wal")


def committed_headers(log: Path) -> list[bytes] | None:
    """Each version of the database's header that a log has. None: the log has no commit, or is damaged."""
    with _open_log(log) as file:
        log_header = file.read(_LOG_HEADER.size)
        if len(log_header) < _LOG_HEADER.size or not _is_whole(log_header):
            return None
        headers = []
        has_commit = False
        for frame in _frames(file, log_header, first=0, start_bytes=HEADER_BYTES):
            if frame.is_commit:
                has_commit = True
            if frame.page == 1:
                headers.append(frame.start)
    return headers if has_commit else None


def has_broken_end(log: Path) -> bool:
    """Whether SQLite would ignore a part of what was last written to a log.

    That is a commit which a crash has interrupted, or a confirmed one which the disk has damaged: they look the same.
    """
    with _open_log(log) as file:
        log_header = file.read(_LOG_HEADER.size)
        if len(log_header) < _LOG_HEADER.size or not _is_whole(log_header):
            return bool(log_header)
        magic, _, page_bytes, _, log_salts, checksum = _LOG_HEADER.unpack(log_header)
        is_in_commit = False
        while len(frame := file.read(_FRAME_HEADER.size + page_bytes)) >= _FRAME_HEADER.size:
            page, pages_after_commit, salts, stored_checksum = _FRAME_HEADER.unpack_from(frame)
            if page and salts[:4] != log_salts[:4] and salts[4:] != log_salts[4:]:
                return is_in_commit  # this frame is left over from before the log was reused
            if salts != log_salts or len(frame) < _FRAME_HEADER.size + page_bytes:
                return True
            checksum = _checksum(frame[:8] + frame[_FRAME_HEADER.size :], magic, checksum)
            if checksum != stored_checksum:
                return True
            is_in_commit = not pages_after_commit
    return is_in_commit or bool(frame)


def _open_log(log: Path) -> BinaryIO:
    """Open a log for reading. One that does not exist reads as an empty one."""
    try:
        return log.open("rb")
    except FileNotFoundError:
        return open(os.devnull, "rb")


def _has_lost_commits(log: Path, valid_frames: int) -> bool:
    """Whether a log has commits beyond the frames that SQLite has found valid."""
    with _open_log(log) as file:
        log_header = file.read(_LOG_HEADER.size)
        if len(log_header) < _LOG_HEADER.size:
            return False
        if not _is_whole(log_header):
            return any(log_header) or bool(file.read(1))  # a power cut may leave zeros, but no frame follows before a sync
        ignored_commits = sum(1 for frame in _frames(file, log_header, first=valid_frames, start_bytes=0) if frame.is_commit)
    return ignored_commits > 1  # one may be the write that a crash has interrupted


class _Frame(NamedTuple):
    """One page in the log."""

    page: int
    is_commit: bool
    start: bytes
    """The first bytes of the page."""


def _frames(file: BinaryIO, log_header: bytes, *, first: int, start_bytes: int) -> Iterator[_Frame]:
    """The frames of a log from number `first` on, whatever their checksums are."""
    _, _, page_bytes, _, log_salts, _ = _LOG_HEADER.unpack(log_header)
    wanted_bytes = _FRAME_HEADER.size + start_bytes
    for number in count(first):
        file.seek(_LOG_HEADER.size + number * (_FRAME_HEADER.size + page_bytes))
        data = file.read(wanted_bytes)
        if len(data) < wanted_bytes:
            return
        page, pages_after_commit, salts, _ = _FRAME_HEADER.unpack_from(data)
        if salts == log_salts:  # frames with other salts are left over from before the log was reused
            yield _Frame(page, pages_after_commit > 0, data[_FRAME_HEADER.size :])


def _is_whole(log_header: bytes) -> bool:
    magic, *_, checksum = _LOG_HEADER.unpack(log_header)
    return magic in _LOG_MAGICS and _checksum(log_header[: -len(checksum)], magic) == checksum


def _checksum(data: bytes, magic: int, before: bytes = bytes(8)) -> bytes:
    """The checksum in a write-ahead log (section 4.2 of the file format). before: the checksum that this one continues."""
    first, second = struct.unpack(">2I", before)
    for even, odd in struct.iter_unpack(">2I" if magic & 1 else "<2I", data):
        first = (first + even + second) & 0xFFFFFFFF
        second = (second + odd + first) & 0xFFFFFFFF
    return struct.pack(">2I", first, second)
