"""Compare an arriving file with the one that the target has, where times cannot tell whether they are the same."""

from __future__ import annotations

from majula.system.files import read_at
from majula.transfer.folders import target_exists
from majula.transfer.protocol import PIECE_BYTES
from majula.transfer.settings import Names


class ComparedFile:
    """Takes the bytes in place of a `PartialFile`, and writes none. Methods raise Conflict at a difference, and OSError.

    Args:
        existing: the descriptor of the file at the target.
    """

    def __init__(self, existing: int, names: Names) -> None:
        self._existing = existing
        self._names = names
        self._offset = 0

    def append(self, piece: bytes) -> None:
        if read_at(self._existing, len(piece), self._offset) != piece:
            raise target_exists(self._names)
        self._offset += len(piece)

    def append_hole(self, size: int) -> None:
        for at in range(0, size, PIECE_BYTES):
            self.append(bytes(min(PIECE_BYTES, size - at)))

    def note_block(self, digest: bytes) -> None:
        """Do nothing: a comparison is not resumed."""
