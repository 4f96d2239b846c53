"""An incomplete file: two hidden files beside its target, `.HASH.majula-part` and `.HASH.majula-journal`.

The journal is a sequence of MessagePack records. The first is `[1, origin, size, modification time]`. Then each verified block
adds its digest, and `true` says that all blocks so far are synced. So after a crash only the blocks behind the last `true` are
hashed before the copy goes on. The others may have been damaged meanwhile, so a thread hashes all while the rest arrives. A file
of one block has no journal.
"""

from __future__ import annotations

import contextlib
import functools
import os
import stat
import threading
import time
from collections.abc import Callable, Iterator
from itertools import groupby
from typing import Final
from zlib import crc32

import msgpack
from blake3 import blake3

from majula.errors import Conflict
from majula.system.databases import close_file
from majula.system.files import read_at, sync
from majula.system.folders import (
    BulkSync,
    create_file,
    release_cache,
    remove_file,
    rename,
    set_file_time,
    set_size,
    start_sync,
    sync_data,
    take_owner,
    try_mode,
)
from majula.transfer.folders import closing, open_plain, status_of
from majula.transfer.protocol import BLOCK_BYTES, PIECE_BYTES, Entry, Pipe, WrongDigest
from majula.transfer.settings import JOURNAL, PARTIAL, shown

_FORMAT: Final = 1
_SYNC_BYTES = 64 << 20
_SYNC_S = 1.0
_CACHED_BYTES: Final = 32 << 20
_RESET_S: Final = 0.1  # how soon a wait for the check notices that its stream was reset
_PAGE_BYTES: Final = 4_096


def hidden_names(name: bytes) -> tuple[bytes, bytes]:
    """The names of the partial file and of the journal. The target's own name may be too long to be extended."""
    stem = b"." + blake3(name).hexdigest(12).encode()
    return stem + PARTIAL, stem + JOURNAL


def remove(folder: int, *names: bytes) -> None:
    """Remove files, if they exist."""
    for name in names:
        with contextlib.suppress(FileNotFoundError):
            remove_file(folder, name)


def recover(folder: int, name: bytes, origin: bytes, entry: Entry) -> int:
    """How many bytes of an earlier attempt are good. Both files are cut to that."""
    with contextlib.ExitStack() as stack:
        data_name, journal_name = hidden_names(name)
        try:
            data = stack.enter_context(closing(open_plain(folder, data_name, os.O_RDWR)))
            journal = stack.enter_context(closing(open_plain(folder, journal_name, os.O_RDWR)))
        except FileNotFoundError, PermissionError:  # the latter: it already had the mode of a read-only target
            remove(folder, data_name, journal_name)
            return 0
        blocks, journal_end, unsynced = _read_journal(journal, _head(origin, entry))
        if os.fstat(data).st_size < min(blocks * BLOCK_BYTES, entry.size):
            # The journal names blocks that the file lacks, so none of it counts.
            blocks = journal_end = 0
            unsynced = []
        for digest, end in unsynced:
            if _digest_at(data, blocks * BLOCK_BYTES, entry.size) != digest:
                break
            blocks += 1
            journal_end = end
        offset = min(blocks * BLOCK_BYTES, entry.size)
        set_size(journal, journal_end)
        set_size(data, offset)
        return offset


def _head(origin: bytes, entry: Entry) -> list[object]:
    return [_FORMAT, origin, entry.size, entry.modified_ns]


def _read_journal(journal: int, head: list[object]) -> tuple[int, int, list[tuple[bytes, int]]]:
    """Synced blocks, where their records end, and the later digests with their ends."""
    blocks = end = 0
    unsynced: list[tuple[bytes, int]] = []
    for digest, record_end in _records(journal, head):
        if digest is None:
            blocks = blocks + len(unsynced)
            end = record_end
            unsynced = []
        else:
            unsynced.append((digest, record_end))
    return blocks, end, unsynced


def _records(journal: int, head: list[object]) -> Iterator[tuple[bytes | None, int]]:
    """Each digest, or None for a sync, and where its record ends. A torn record ends the journal."""
    with open(journal, "rb", closefd=False) as file, contextlib.suppress(ValueError, msgpack.UnpackException):
        records = msgpack.Unpacker(
            file, max_buffer_size=1 << 16, max_bin_len=32, max_array_len=len(head), max_str_len=0, max_map_len=0, max_ext_len=0
        )
        if next(records, None) != head:
            return
        for record in records:
            if record is not True and not isinstance(record, bytes):
                return
            yield None if record is True else record, records.tell()


def _digest_at(data: int, offset: int, size: int) -> bytes:
    """The digest of the block at this offset, in a file that is to have this size."""
    digest = blake3()
    end = min(offset + BLOCK_BYTES, size)
    for at in range(offset, end, PIECE_BYTES):
        digest.update(read_at(data, min(PIECE_BYTES, end - at), at))
    return digest.digest()


class _ResumedBlocks(threading.Thread):
    """Compares the blocks of earlier attempts with the journal. When it has ended, the first `good_bytes` are verified, and their
    records end at `journal_end`."""

    def __init__(self, data: int, journal: int, head: list[object], resumed_bytes: int) -> None:
        super().__init__(name="transfer.check", daemon=True)  # it may hang on a disk
        self._data = data
        self._journal = journal
        self._head = head
        self._resumed_bytes = resumed_bytes
        self._is_wanted = True
        self.good_bytes = self.journal_end = 0

    def run(self) -> None:
        with contextlib.suppress(OSError):  # a block that cannot be read is damaged, too
            for digest, end in _records(self._journal, self._head):
                if not self._is_wanted or self.good_bytes >= self._resumed_bytes:
                    return
                if digest is not None:
                    if _digest_at(self._data, self.good_bytes, self._resumed_bytes) != digest:
                        return
                    release_cache(self._data, self.good_bytes, BLOCK_BYTES)
                    self.good_bytes += BLOCK_BYTES
                self.journal_end = end

    @property
    def has_found_damage(self) -> bool:
        return not self.is_alive() and self.good_bytes < self._resumed_bytes

    def stop(self) -> None:
        self._is_wanted = False
        self.join()


class PartialFile:
    """A file that is being received. Methods raise OSError.

    Args:
        folder: the descriptor of the target's folder; it stays open for as long as this file.
        offset: the bytes that `recover` has found good; 0: begin anew.
    """

    def __init__(self, folder: int, name: bytes, origin: bytes, entry: Entry, offset: int) -> None:
        self._folder = folder
        self.name = name
        self._entry = entry
        self._offset = offset
        self._names = data, journal = hidden_names(name)
        self._synced = offset
        self._synced_at = time.monotonic()
        self._journal: int | None = None
        self._resumed: _ResumedBlocks | None = None
        self.close: Callable[[], object]
        if not offset and entry.size <= BLOCK_BYTES:
            self._data = self._create_small()
            self.close = functools.partial(close_file, self._data)
            return
        with contextlib.ExitStack() as stack:
            if offset:
                self._data = stack.enter_context(closing(open_plain(folder, data, os.O_WRONLY | os.O_APPEND)))
                self._journal = stack.enter_context(closing(open_plain(folder, journal, os.O_WRONLY | os.O_APPEND)))
                blocks, digests = [stack.enter_context(closing(open_plain(folder, one, os.O_RDONLY))) for one in self._names]
                try_mode(self._data, 0o600)
                self._resumed = _ResumedBlocks(blocks, digests, _head(origin, entry), offset)
                self._resumed.start()
                stack.callback(self._resumed.stop)
            else:
                remove(folder, journal, data)
                self._data = stack.enter_context(closing(self._create_hidden(data)))
                self._journal = stack.enter_context(closing(self._create_hidden(journal)))
                _write(self._journal, msgpack.packb(_head(origin, entry)))
            self.close = stack.pop_all().close

    def _create_small(self) -> int:
        data, journal = self._names
        try:
            return self._create_hidden(data)
        except FileExistsError:  # of an earlier attempt
            remove(self._folder, journal, data)
            return self._create_hidden(data)

    def _create_hidden(self, name: bytes) -> int:
        return create_file(self._folder, name, final_name=self.name, final_mode=self._entry.usual_mode)

    def append(self, piece: bytes) -> None:
        """Add a piece of a block. Until `note_block`, `recover` would cut it off. In a sparse file, zeros become holes."""
        if not self._entry.hole_bytes:
            _write(self._data, piece)
            self._offset += len(piece)
            return
        pages = (piece[at : at + _PAGE_BYTES] for at in range(0, len(piece), _PAGE_BYTES))
        for is_hole, run in groupby(pages, key=lambda page: page == bytes(len(page))):
            content = b"".join(run)
            self._offset += len(content)
            if is_hole:
                set_size(self._data, self._offset)
            else:
                _write(self._data, content)

    def append_hole(self, size: int) -> None:
        """Add a whole block of zeros, and note it."""
        self._offset += size
        self._synced += size  # it adds nothing to sync
        set_size(self._data, self._offset)
        self.note_block(_digest_of_zeros(size))

    def note_block(self, digest: bytes) -> None:
        """The pieces since the last call are a verified block. Raises as `verify`, as soon as the damage is known."""
        if self._journal is None:
            return
        self._refuse_damage()
        # Linux begins to write the new pages, so a sync is short. It frees the written ones, so a copy does not fill the cache.
        release_cache(self._data, max(0, self._offset - _CACHED_BYTES), 0)
        _write(self._journal, msgpack.packb(digest))
        if self._offset - self._synced >= _SYNC_BYTES or time.monotonic() - self._synced_at >= _SYNC_S:
            sync_data(self._data)
            _write(self._journal, msgpack.packb(True))
            sync_data(self._journal)
            self._synced = self._offset
            self._synced_at = time.monotonic()

    def verify(self, pipe: Pipe) -> None:
        """Wait until the blocks of earlier attempts are checked, or the pipe is reset. Call it before `complete`.

        Raises:
            WrongDigest: one is damaged. The next attempt begins with it.
        """
        while self._resumed is not None and self._resumed.is_alive():
            pipe.read(0)
            self._resumed.join(_RESET_S)
        self._refuse_damage()

    def _refuse_damage(self) -> None:
        if self._resumed is None or self._journal is None or not self._resumed.has_found_damage:
            return
        set_size(self._journal, self._resumed.journal_end)
        number = self._resumed.good_bytes // BLOCK_BYTES
        block = f"{crc32(self._entry.path):08x}.{number}"
        raise WrongDigest(f"block {number} of the partial file was damaged on the disk: {shown((self.name,))}", block=block)

    def complete(self) -> None:
        """Set its time. Also raises OverflowError."""
        set_file_time(self._data, self._entry.modified_ns)

    def discard(self) -> None:
        """Remove it, if the folder still allows that."""
        with contextlib.suppress(PermissionError):
            remove(self._folder, *self._names)

    def take_owner(self, replaced: os.stat_result) -> bool:
        """Take owner and group of a file, as far as the node may. False: the group is another one."""
        return take_owner(self._data, replaced)

    def start_sync(self) -> None:
        """Let the system begin to write it, so that the `sync` of several files waits only once."""
        start_sync(self._data)

    def sync(self) -> None:
        sync(self._data)

    def rename(self, mode: int) -> int:
        """Give it its mode and final name, after `sync`. Returns the mode that the disk has kept. The caller syncs the folder.

        Raises:
            Conflict: another program has replaced or extended it, such as a second node that shares the folder.
        """
        try_mode(self._data, mode)
        named = status_of(self._folder, self._names[0])
        if named is None or not os.path.samestat(named, os.fstat(self._data)) or named.st_size != self._entry.size:
            raise Conflict(f"another program has changed the partial file of {shown((self.name,))}")
        rename(self._folder, self._names[0], self.name)
        if self._journal is not None:
            remove(self._folder, self._names[1])
        return stat.S_IMODE(named.st_mode)


class BackgroundSync(threading.Thread):
    """Syncs whole files together. Until it has ended, nothing else may use or close them, or the descriptors of their folders."""

    def __init__(self, files: list[PartialFile], folders: list[int], bulk: BulkSync) -> None:
        super().__init__(name="transfer.sync", daemon=True)  # it may hang on a disk
        self._files = files
        self._folders = folders
        self._bulk = bulk
        self._error: Exception | None = None

    def run(self) -> None:
        try:
            disks = {os.fstat(folder).st_dev: folder for folder in self._folders}
            if not all(self._bulk.sync(folder, len(self._files)) for folder in disks.values()):
                for file in self._files:
                    file.start_sync()
                for file in self._files:
                    file.sync()
        except Exception as error:  # `wait` raises it
            self._error = error

    def wait(self) -> None:
        """When this returns, the files are on the disk. Raises OSError."""
        self.join()
        if self._error is not None:
            raise self._error


@functools.lru_cache(maxsize=2)
def _digest_of_zeros(size: int) -> bytes:
    return blake3(bytes(size)).digest()


def _write(descriptor: int, data: bytes) -> None:
    rest = memoryview(data)
    while rest:
        rest = rest[os.write(descriptor, rest) :]
