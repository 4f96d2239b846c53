"""`Row`: one key of a group, as it is kept in memory, on disk and in snapshots."""

from __future__ import annotations

from typing import Final
from zlib import crc32

import msgspec

from majula.messages.base import DECODE_ERRORS
from majula.raft.commands import Put
from majula.wire.headers import Encoding

ROW_BYTES: Final = 16
"""What an encoded row takes beside its key and value, roughly."""


class Leased(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The form of a row that expires. renewed: the index of the entry that wrote or renewed it last."""

    encoding: Encoding
    ttl_ms: int
    renewed: int


class Row(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One key of the state.

    form: the encoding of the value, with the lease if there is one. So a row without a lease has the bytes and the checksum of
        format 1, and a reader of that format refuses one with a lease. It would ignore a further field.
    revision: the index of the entry that wrote the value.
    """

    key: str
    value: bytes
    form: Encoding | Leased
    revision: int

    @property
    def encoding(self) -> Encoding:
        return self.form.encoding if isinstance(self.form, Leased) else self.form

    @property
    def lease(self) -> Leased | None:
        return self.form if isinstance(self.form, Leased) else None


class Removed(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A key was deleted by the entry with this index."""

    key: str
    revision: int


class _Duty(msgspec.Struct, frozen=True):
    """The value that an election writes. counter: the fencing counter; 0 in the first write, whose revision it becomes."""

    counter: int


_encode = msgspec.msgpack.Encoder().encode
_decode_duty = msgspec.msgpack.Decoder(_Duty).decode


def row_crc(row: Row) -> int:
    """Checksum of a row: on disk, and its part of the state's hash."""
    return crc32(_encode(row))


def size_of(row: Row | Put) -> int:
    """The bytes of key and value."""
    key = row.key
    return (len(key) if key.isascii() else len(key.encode())) + len(row.value)


def fencing_counter(row: Row) -> int | None:
    """The counter of the duty that this row records. None: it records no duty."""
    try:
        return _decode_duty(row.value).counter or row.revision
    except DECODE_ERRORS:
        return None
