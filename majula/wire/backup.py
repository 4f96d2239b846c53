"""The bytes of a file with a backup of a Raft group.

    file   := "majula raft backup 1\\n" | record of a part * | record of "group NAME"          a part is that of `raft.backup`
    record := length u32 LE | crc32 u32 LE | content

The name stands last, where versions that write none do not look.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from zlib import crc32

from majula.errors import InvalidRequest

START = b"majula raft backup 1\n"
_GROUP = b"group "  # a part begins as an array of MessagePack
_PREFIX = struct.Struct("<II")


def pack_part(part: bytes) -> bytes:
    """A part, as it follows in the file."""
    return _PREFIX.pack(len(part), crc32(part)) + part


def pack_name(group: str) -> bytes:
    """The end of the file."""
    return pack_part(_GROUP + group.encode())


def read_backup(data: bytes) -> tuple[str, list[bytes]]:
    """The name of the group, empty in a file of an older version, and the parts.

    Raises:
        InvalidRequest: it is no backup, or damaged.
    """
    at = 0

    def read(size: int) -> bytes:
        nonlocal at
        at += size
        return bytes(data[at - size : at])

    records = list(_records(read))
    if records and records[-1].startswith(_GROUP):
        return records[-1].removeprefix(_GROUP).decode(errors="replace"), records[:-1]
    return "", records


def read_parts(read: Callable[[int], bytes]) -> Iterator[bytes]:
    """The parts one by one, by the `read` of an open file. Raises as `read_backup`."""
    return (record for record in _records(read) if not record.startswith(_GROUP))


def _records(read: Callable[[int], bytes]) -> Iterator[bytes]:
    if read(len(START)) != START:
        raise InvalidRequest(
            "this file is no backup of a Raft group: give the file that `majula raft backup` wrote, uncompressed, or the "
            "directory of a stopped member; `tar -xf ARCHIVE raft/GROUP` takes one out of an archive"
        )
    while prefix := read(_PREFIX.size):
        if len(prefix) < _PREFIX.size:
            raise InvalidRequest("this backup is truncated")
        length, checksum = _PREFIX.unpack(prefix)
        part = read(length)
        if len(part) < length or crc32(part) != checksum:
            raise InvalidRequest("this backup is damaged or truncated")
        yield part
