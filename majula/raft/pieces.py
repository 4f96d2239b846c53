"""Large writes to the file of a member, in pieces. Pure.

A row of SQLite is in memory three times while it is written or read. So `store` writes much data as several rows, and reads a
large row, which an earlier version may have written, piece by piece.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

PIECE_BYTES: Final = 1 << 20
"""A piece ends with the item that reaches this size."""

# The first bytes of values in msgpack (https://github.com/msgpack/msgpack/blob/master/spec.md#formats).
_FIXARRAY: Final = range(0x90, 0xA0)
_FIXSTR: Final = range(0xA0, 0xC0)
_FIXINT: Final = range(0x80)
_EMPTY_ARRAY: Final = b"\x90"
_ARRAY_32: Final = b"\xdd"
# For each of these first bytes, the size of the number that follows: an integer, or the length of an array, a string or bytes.
_INTEGERS: Final = {0xCC: 1, 0xCD: 2, 0xCE: 4, 0xCF: 8}
_ARRAYS: Final = {0xDC: 2, 0xDD: 4}
_STRINGS: Final = {0xC4: 1, 0xC5: 2, 0xC6: 4, 0xD9: 1, 0xDA: 2, 0xDB: 4}

Read = Callable[[int], bytes]


def split[T](items: tuple[T, ...], sizes: list[int]) -> list[tuple[T, ...]]:
    """The items of these sizes as pieces, in their order. There is at least one piece, which may be empty."""
    if sum(sizes) <= PIECE_BYTES:
        return [items]

    pieces: list[tuple[T, ...]] = []
    start = piece_bytes = 0
    for end, size in enumerate(sizes, start=1):
        piece_bytes += size
        if piece_bytes >= PIECE_BYTES or end == len(items):
            pieces.append(items[start:end])
            start = end
            piece_bytes = 0
    return pieces


def split_encoded(read: Read) -> Iterator[bytes]:
    """Read the msgpack of an array of arrays, and yield pieces of the same shape. Each has some items of one inner array.

    The items may consist of arrays, strings, bytes and unsigned integers. msgspec cannot decode a stream.

    Raises:
        ValueError: the data is malformed.
    """
    header = bytearray()
    arrays = _copy_token(read, header)
    for before in range(arrays):
        after = arrays - before - 1
        left = _copy_token(read, bytearray())
        while left:
            count, items = _read_items(read, left)
            left -= count
            yield b"".join((header, _EMPTY_ARRAY * before, _ARRAY_32, count.to_bytes(4), items, _EMPTY_ARRAY * after))


def _read_items(read: Read, maximum: int) -> tuple[int, bytearray]:
    """The number of items in the next piece, and their bytes."""
    items = bytearray()
    count = 0
    while count < maximum and len(items) < PIECE_BYTES:
        tokens = 1
        while tokens:
            tokens += _copy_token(read, items) - 1
        count += 1
    return count, items


def _copy_token(read: Read, to: bytearray) -> int:
    """Copy a plain value and return 0, or copy the header of an array and return its length."""
    first = read(1)
    if not first:
        raise ValueError("a row ends too early")
    to += first

    kind = first[0]
    if kind in _FIXARRAY:
        return kind - _FIXARRAY.start
    if kind in _ARRAYS:
        return _copy_number(read, to, _ARRAYS[kind])
    if kind in _FIXSTR:
        to += read(kind - _FIXSTR.start)
    elif kind in _STRINGS:
        length = _copy_number(read, to, _STRINGS[kind])
        to += read(length)
    elif kind in _INTEGERS:
        to += read(_INTEGERS[kind])
    elif kind not in _FIXINT:
        raise ValueError(f"a row has a value of the unknown kind {kind}")
    return 0


def _copy_number(read: Read, to: bytearray, size_bytes: int) -> int:
    data = read(size_bytes)
    to += data
    return int.from_bytes(data)
