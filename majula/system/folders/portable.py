"""What macOS and Windows do without the calls of Linux. `linux` says what each function promises."""

from __future__ import annotations

from typing import Final

from majula.system.files import read_at
from majula.system.folders.names import folded

_PIECE_BYTES: Final = 256 << 10


class BulkSync:
    """Leaves each sync to the caller: no call here syncs a whole file system and reports its errors."""

    def sync(self, folder: int, count: int) -> bool:
        return False


def spelling(name: bytes) -> bytes:
    return folded(name)


def is_hole(file: int, offset: int, end: int) -> bool:
    """Whether a range has only zeros, by reading: if a disk called data a hole, the copy would be wrong and nobody would know."""
    sizes = ((at, min(_PIECE_BYTES, end - at)) for at in range(offset, end, _PIECE_BYTES))
    return all(read_at(file, size, at) == bytes(size) for at, size in sizes)


def release_cache(file: int, offset: int, size: int) -> None:
    """Do nothing: the system manages its cache."""
