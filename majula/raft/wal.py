"""Read SQLite's write-ahead log, and find damage in it (https://sqlite.org/fileformat2.html, section 4).

After a crash SQLite ignores everything from the first frame on whose checksum is wrong, as the rest of a write that was not
finished. But each commit is synced before the next one begins. So if there are further commits after that frame, the disk has
damaged what it had stored.
"""

from __future__ import annotations

import struct
from itertools import count
from pathlib import Path

_HEADER = struct.Struct(">6I8s")  # magic, version, size of a page, number of the checkpoint, two salts; checksum
_FRAME = struct.Struct(">2I8s8s")  # page, size of the database after a commit or 0, salts; checksum


def has_lost_commits(path: Path, frames: int) -> bool:
    """Whether the log contains commits that SQLite ignores.

    Args:
        path: of the write-ahead log.
        frames: how many of it SQLite has found valid.
    """
    try:
        file = path.open("rb")
    except FileNotFoundError:
        return False
    with file:
        header = file.read(_HEADER.size)
        if len(header) < _HEADER.size:
            return False
        if not _is_whole(header):
            return True
        page_size = _HEADER.unpack(header)[2]
        commits = 0
        for number in count(frames):
            file.seek(_HEADER.size + number * (_FRAME.size + page_size))
            frame = file.read(_FRAME.size)
            if len(frame) < _FRAME.size:
                return commits > 1
            _, is_commit, salts, _ = _FRAME.unpack(frame)
            commits += bool(is_commit and salts == header[16:24])  # frames with other salts are older than the log
    return False


def committed_headers(path: Path) -> list[bytes] | None:
    """Each version of the database's header, its first 100 bytes, that the log has. None: it has no commit, or is damaged."""
    try:
        file = path.open("rb")
    except FileNotFoundError:
        return None
    with file:
        header = file.read(_HEADER.size)
        if len(header) < _HEADER.size or not _is_whole(header):
            return None
        page_size = _HEADER.unpack(header)[2]
        found, has_commit = [], False
        for number in count():
            file.seek(_HEADER.size + number * (_FRAME.size + page_size))
            frame = file.read(_FRAME.size + 100)
            if len(frame) < _FRAME.size + 100:
                break
            page, is_commit, salts, _ = _FRAME.unpack_from(frame)
            if salts == header[16:24]:
                has_commit |= bool(is_commit)
                if page == 1:
                    found.append(frame[_FRAME.size :])
    return found if has_commit else None


def _is_whole(header: bytes) -> bool:
    magic, *_, checksum = _HEADER.unpack(header)
    return bool(_checksum(header[:24], "big" if magic & 1 else "little") == checksum)


def _checksum(data: bytes, order: str) -> bytes:
    """Section 4.2 of the file format."""
    first = second = 0
    words = struct.unpack(f"{'<' if order == 'little' else '>'}{len(data) // 4}I", data)
    for one, two in zip(words[::2], words[1::2], strict=True):
        first = (first + one + second) & 0xFFFFFFFF
        second = (second + two + first) & 0xFFFFFFFF
    return struct.pack(">2I", first, second)
