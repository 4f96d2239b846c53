"""Read the file of a running store as it was at one moment. All functions block.

SQLite writes commits to its log, and only a checkpoint changes the file itself. So a copy pauses the checkpoints and reads the
file. It needs no second copy on the node's disk, and no request waits for it.
"""

from __future__ import annotations

import secrets
from typing import Final

from majula.store.file import StoreFile
from majula.store.lineage import as_stranger
from majula.store.operations import BackupAnswer

_PART_BYTES: Final = 256 << 10
_IDLE_S: Final = 60.0


class Copy:
    """Of an open file, outside a transaction. messages: that it has now."""

    def __init__(self, file: StoreFile, messages: int, now: float) -> None:
        self.number = 1 + secrets.randbits(52)
        self._file, self._messages, self._read_at = file, messages, now
        self.size = file.freeze()

    def read(self, position: int, now: float) -> BackupAnswer:
        self._read_at = now
        part = self._file.read(position, _PART_BYTES)
        return BackupAnswer(self.number, part if position else as_stranger(part), self.size, self._messages)

    def must_end(self, now: float) -> bool:
        """Its reader is gone, or the log has grown so much that the disk could soon not hold the checkpoint."""
        return now > self._read_at + _IDLE_S or not self._file.has_space_for_its_log()
