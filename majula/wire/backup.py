"""The bytes of a file with a backup of a Raft group.

file := "majula raft backup 1\\n" | (length u32 LE | crc32 u32 LE | part) *          a part is that of `raft.backup`
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from zlib import crc32

from majula.errors import InvalidRequest

START = b"majula raft backup 1\n"
_PREFIX = struct.Struct("<II")


def pack_part(part: bytes) -> bytes:
    """A part, as it follows in the file."""
    return _PREFIX.pack(len(part), crc32(part)) + part


def split_parts(data: bytes | memoryview) -> Iterator[bytes]:
    """The parts of a file.

    Raises:
        InvalidRequest: it is no backup, or damaged.
    """
    if data[: len(START)] != START:
        raise InvalidRequest(
            "this file is no backup of a Raft group: give the file that `majula raft backup` wrote, uncompressed, or the "
            "directory of a stopped member"
        )
    at = len(START)
    while at < len(data):
        if at + _PREFIX.size > len(data):
            raise InvalidRequest("this backup is truncated")
        length, checksum = _PREFIX.unpack_from(data, at)
        at += _PREFIX.size
        part = bytes(data[at : at + length])
        if len(part) < length or crc32(part) != checksum:
            raise InvalidRequest("this backup is damaged or truncated")
        yield part
        at += length
