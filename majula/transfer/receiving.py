"""The end of a transfer that writes the files. A final name has the old file or the whole new one, at every moment."""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterator
from typing import Final

from blake3 import blake3

from majula.errors import Conflict, DiskFull, LimitReached, ProtocolError
from majula.transfer.folders import Tree, not_plain, status_of, sync_folder
from majula.transfer.partial import PartialFile, recover
from majula.transfer.protocol import (
    BLOCK_BYTES,
    MOST_FILES,
    MOST_PATH_BYTES,
    SKIP,
    Block,
    Done,
    Entries,
    Entry,
    Offer,
    Pipe,
    Progress,
    Request,
    Unchanged,
    Wanted,
    WrongDigest,
    expect,
    put,
)
from majula.transfer.settings import Names, Place, checked, shown
from majula.transfer.targets import Target, Targets

# Small files are synced together, which takes hardly longer than syncing one. A break loses such a batch.
_BATCH_FILES, _BATCH_BYTES = 128, 2 << 20
_LEAST_BYTES: Final = 4_096  # that a file takes on a disk
_SECOND_NS: Final = 10**9


def receive(pipe: Pipe, place: Place, progress: Progress, *, request: Request, owner: str, targets: Targets) -> None:
    """Receive a file or folder. Everything that can be refused is, before the first byte. Raises MajulaError and OSError."""
    offer = expect(pipe, Offer)
    entries = _read_entries(pipe, offer)
    with contextlib.closing(Tree(place.root)) as tree:
        found = tree.status(place.names)
        # A folder that exists is the copy of a folder, unless the path ends with a slash: so the same request copies the rest.
        is_inside = place.is_inside or (not offer.is_folder and found is not None and stat.S_ISDIR(found.st_mode))
        target = Target(place.root, checked((*place.names, offer.name)) if is_inside else place.names, offer.is_folder)
        with targets.claim(owner, target, progress):
            files = _Files(tree, target, offer, request)
            offsets = [files.offset_of(entry) for entry in entries]
            wanted = [(entry, offset) for entry, offset in zip(entries, offsets, strict=True) if offset != SKIP]
            needed = sum(max(entry.size, _LEAST_BYTES) - offset for entry, offset in wanted)
            room, where = files.room(place.limit_bytes)
            with targets.admitting:
                room = max(0, room - (targets.promised_bytes(place.root) if place.limit_bytes else 0))
                if needed > room:
                    raise DiskFull(f"{needed:,} bytes are needed, and {where} of the target leaves {room:,}")
                progress.agree(offer, entries, offsets)
            with targets.noted(owner, target):
                put(pipe, Wanted(offsets))
                tree.folder(target.names if offer.is_folder else target.names[:-1], creates=True)
                for batch in _batches(wanted):
                    files.receive(pipe, batch, progress)
    put(pipe, Done())


def _read_entries(pipe: Pipe, offer: Offer) -> list[Entry]:
    entries: list[Entry] = []
    path_bytes = 0
    while len(entries) < offer.files:
        if offer.files > MOST_FILES or path_bytes > MOST_PATH_BYTES:
            raise LimitReached(
                f"a transfer has at most {MOST_FILES:,} files, with {MOST_PATH_BYTES >> 20} MiB of paths", limit="files"
            )
        page = expect(pipe, Entries).entries
        path_bytes += sum(len(entry.path) for entry in page)
        entries += page
    paths = {entry.path for entry in entries}
    if not len(paths) == len(entries) == offer.files or (b"" in paths if offer.is_folder else paths != {b""}):
        raise ProtocolError("the list of files does not fit its offer")
    return entries


def _batches(wanted: list[tuple[Entry, int]]) -> Iterator[list[tuple[Entry, int]]]:
    """The files of a batch are in one folder."""
    batch: list[tuple[Entry, int]] = []
    size = 0
    for entry, offset in wanted:
        if batch and (
            len(batch) == _BATCH_FILES or size + entry.size > _BATCH_BYTES or entry.names[:-1] != batch[0][0].names[:-1]
        ):
            yield batch
            batch, size = [], 0
        batch.append((entry, offset))
        size += entry.size
    if batch:
        yield batch


class _Files:
    """The files of one target."""

    def __init__(self, tree: Tree, target: Target, offer: Offer, request: Request) -> None:
        self._tree, self._target, self._offer, self._request = tree, target, offer, request

    def offset_of(self, entry: Entry) -> int:
        """From where the file is wanted, or `SKIP`."""
        names = checked(self._target.names + entry.names)
        found = self._tree.status(names)
        # A resumed transfer may have broken off between its last rename and `Done`.
        if found is not None and (self._offer.is_folder or self._request.is_resumed) and _is_copy(found, entry):
            return SKIP
        self._check_replaceable(names, found)
        if entry.size <= BLOCK_BYTES or self._tree.status(names[:-1]) is None:
            return 0
        return recover(self._tree.folder(names[:-1]), names[-1], self._offer.origin, entry)

    def room(self, limit_bytes: int) -> tuple[int, str]:
        """How many bytes may be written, and what limits them."""
        free = (self._tree.free_bytes(self._target.names if self._offer.is_folder else self._target.names[:-1]), "the disk")
        if not limit_bytes:
            return free
        used = sum(max(found.st_size, _LEAST_BYTES) for _, found in self._tree.walk(()))
        return min(free, (limit_bytes - used, "limit_bytes"))

    def receive(self, pipe: Pipe, batch: list[tuple[Entry, int]], progress: Progress) -> None:
        folder = self._tree.folder((self._target.names + batch[0][0].names)[:-1], creates=True)
        files: list[PartialFile] = []
        try:
            for entry, offset in batch:
                names = self._target.names + entry.names
                files.append(PartialFile(folder, names[-1], self._offer.origin, entry, offset))
                for at in range(offset, entry.size, BLOCK_BYTES):
                    digest, block = expect(pipe, Block).digest, pipe.read(min(BLOCK_BYTES, entry.size - at))
                    if blake3(block).digest() != digest:
                        raise WrongDigest(f"block {at // BLOCK_BYTES} arrives with a wrong digest: {shown(names)}")
                    files[-1].append(block, digest)
                    progress.move(len(block))
                expect(pipe, Unchanged)
                replaced = status_of(folder, names[-1])
                self._check_replaceable(names, replaced)  # it may have appeared meanwhile
                files[-1].complete(replaced)
            for file in files:
                file.sync()
            for file in files:
                file.rename()
            sync_folder(folder)
            progress.files += len(files)
        finally:
            for file in files:
                file.close()

    def _check_replaceable(self, names: Names, found: os.stat_result | None) -> None:
        if found is None:
            return
        if stat.S_ISDIR(found.st_mode):
            raise Conflict(f"the target is a folder: {shown(names)}")
        if not stat.S_ISREG(found.st_mode):
            raise not_plain(names)
        if not self._request.overwrite:
            raise Conflict(f"the target exists, and overwrite is not given: {shown(names)}")


def _is_copy(found: os.stat_result, entry: Entry) -> bool:
    """Some file systems keep whole seconds only, FAT only even ones."""
    slack_ns = 1 if found.st_mtime_ns % _SECOND_NS or not entry.modified_ns % _SECOND_NS else 2 * _SECOND_NS
    return stat.S_ISREG(found.st_mode) and found.st_size == entry.size and 0 <= entry.modified_ns - found.st_mtime_ns < slack_ns
