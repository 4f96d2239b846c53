"""An incomplete file: two hidden files beside its target, `.HASH.majula-part` and `.HASH.majula-journal`.

The journal is a sequence of MessagePack records. The first is `[1, origin, size, modification time]`. Then each verified block
adds its digest, and `true` says that all blocks so far are synced. So after a crash only the blocks behind the last `true` are
hashed again. A file of one block has no journal.
"""

from __future__ import annotations

import contextlib
import os
import time
from typing import Final

import msgpack
from blake3 import blake3

from majula.errors import Conflict
from majula.transfer.folders import closing, open_plain, status_of
from majula.transfer.protocol import BLOCK_BYTES, Entry
from majula.transfer.settings import JOURNAL, PARTIAL, shown

_FORMAT: Final = 1
_SYNC_BYTES, _SYNC_S = 64 << 20, 1.0
_CACHED_BYTES: Final = 32 << 20
_NEW: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND


def hidden_names(name: bytes) -> tuple[bytes, bytes]:
    """Of the partial file and of the journal. The target's own name may be too long to be extended."""
    stem = b"." + blake3(name).hexdigest(12).encode()
    return stem + PARTIAL, stem + JOURNAL


def remove(folder: int, *names: bytes) -> None:
    """Remove files, if they exist."""
    for name in names:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(name, dir_fd=folder)


def recover(folder: int, name: bytes, origin: bytes, entry: Entry) -> int:
    """How many bytes of an earlier attempt are good. Both files are cut to that."""
    with contextlib.ExitStack() as stack:
        try:
            data, journal = [stack.enter_context(closing(open_plain(folder, one, os.O_RDWR))) for one in hidden_names(name)]
        except (FileNotFoundError, PermissionError):  # the latter: it already had the mode of a read-only target
            remove(folder, *hidden_names(name))
            return 0
        blocks, journal_end, unsynced = _read_journal(journal, _head(origin, entry))
        if os.fstat(data).st_size < min(blocks * BLOCK_BYTES, entry.size):
            blocks, journal_end, unsynced = 0, 0, []
        for digest, end in unsynced:
            if blake3(os.pread(data, BLOCK_BYTES, blocks * BLOCK_BYTES)).digest() != digest:
                break
            blocks, journal_end = blocks + 1, end
        offset = min(blocks * BLOCK_BYTES, entry.size)
        os.ftruncate(journal, journal_end)
        os.ftruncate(data, offset)
        return offset


def _head(origin: bytes, entry: Entry) -> list[object]:
    return [_FORMAT, origin, entry.size, entry.modified_ns]


def _read_journal(journal: int, head: list[object]) -> tuple[int, int, list[tuple[bytes, int]]]:
    """Synced blocks, where their records end, and the later digests with their ends. A torn record ends the journal."""
    blocks = end = 0
    unsynced: list[tuple[bytes, int]] = []
    with open(journal, "rb", closefd=False) as file, contextlib.suppress(ValueError, msgpack.UnpackException):
        records = msgpack.Unpacker(
            file, max_buffer_size=1 << 16, max_bin_len=32, max_array_len=len(head), max_str_len=0, max_map_len=0, max_ext_len=0
        )
        for record in records if next(records, None) == head else ():
            if record is True:
                blocks, end, unsynced = blocks + len(unsynced), records.tell(), []
            elif isinstance(record, bytes):
                unsynced.append((record, records.tell()))
            else:
                break
    return blocks, end, unsynced


class PartialFile:
    """A file that is being received. Methods raise OSError.

    Args:
        folder: of the target; it stays open for as long as this.
        offset: from `recover`; 0: begin anew.
    """

    def __init__(self, folder: int, name: bytes, origin: bytes, entry: Entry, offset: int) -> None:
        self._folder, self.name, self._entry, self._offset = folder, name, entry, offset
        self._names = data, journal = hidden_names(name)
        self._synced, self._synced_at = offset, time.monotonic()
        self._journal: int | None = None
        self._replaced = status_of(folder, name)
        with contextlib.ExitStack() as stack:
            if offset:
                self._data = stack.enter_context(closing(open_plain(folder, data, os.O_WRONLY | os.O_APPEND)))
                self._journal = stack.enter_context(closing(open_plain(folder, journal, os.O_WRONLY | os.O_APPEND)))
            else:
                remove(folder, journal, data)
                usual_mode = 0o777 if entry.is_executable else 0o666
                mode = 0o600 if self._replaced else usual_mode  # the old file may be private
                self._data = stack.enter_context(closing(os.open(data, _NEW, mode, dir_fd=folder)))
                if entry.size > BLOCK_BYTES:
                    self._journal = stack.enter_context(closing(os.open(journal, _NEW, 0o600, dir_fd=folder)))
                    _write(self._journal, msgpack.packb(_head(origin, entry)))
            self.close = stack.pop_all().close

    def append(self, piece: bytes) -> None:
        """Add a piece of a block. Until `note_block`, `recover` would cut it off."""
        _write(self._data, piece)
        self._offset += len(piece)

    def note_block(self, digest: bytes) -> None:
        """The pieces since the last call are a verified block."""
        # Linux begins to write the new pages, so a sync is short. It frees the written ones, so a copy does not fill the cache.
        os.posix_fadvise(self._data, max(0, self._offset - _CACHED_BYTES), 0, os.POSIX_FADV_DONTNEED)
        if self._journal is None:
            return
        _write(self._journal, msgpack.packb(digest))
        if self._offset - self._synced >= _SYNC_BYTES or time.monotonic() - self._synced_at >= _SYNC_S:
            os.fdatasync(self._data)
            _write(self._journal, msgpack.packb(True))
            os.fdatasync(self._journal)
            self._synced, self._synced_at = self._offset, time.monotonic()

    def complete(self) -> None:
        """Set its time. It keeps the permissions of a file that it replaces, apart from the executable bits."""
        if self._replaced:
            mode = self._replaced.st_mode & 0o666
            readers_execute = (mode & 0o444) >> 2
            os.fchmod(self._data, mode | readers_execute if self._entry.is_executable else mode)
        os.utime(self._data, ns=(time.time_ns(), self._entry.modified_ns))

    def sync(self) -> None:
        os.fsync(self._data)

    def rename(self) -> None:
        """Give it its final name, after `sync`. The caller syncs the folder.

        Raises:
            Conflict: another program has replaced or extended it, such as a second node that shares the folder.
        """
        named = status_of(self._folder, self._names[0])
        if named is None or not os.path.samestat(named, os.fstat(self._data)) or named.st_size != self._entry.size:
            raise Conflict(f"another program has changed the partial file of {shown((self.name,))}")
        os.rename(self._names[0], self.name, src_dir_fd=self._folder, dst_dir_fd=self._folder)
        if self._journal is not None:
            remove(self._folder, self._names[1])


def _write(descriptor: int, data: bytes) -> None:
    rest = memoryview(data)
    while rest:
        rest = rest[os.write(descriptor, rest) :]
