"""Carry out a receiver's plan. A final name has the old file or the whole new one, at every moment."""

from __future__ import annotations

import contextlib
import os
import stat
from collections import defaultdict
from zlib import crc32

from blake3 import blake3
from msgspec import Struct

from majula.errors import Conflict, InvalidRequest, ProtocolError
from majula.system import REFUSED_ATTRIBUTE_ERRORS
from majula.system.folders import (
    BulkSync,
    can_read,
    make_folder,
    make_link,
    open_for_mode,
    read_umask,
    rename,
    set_folder_time,
    set_link_time,
    set_mode,
    status_of_open,
    sync_folder,
)
from majula.transfer.attributes import exact_mode, has_time, replacing_mode
from majula.transfer.comparing import ComparedFile
from majula.transfer.folders import cause_of, closing, open_plain, status_of, stops_all
from majula.transfer.partial import BackgroundSync, PartialFile, hidden_names, remove
from majula.transfer.planning import Plan, Step
from majula.transfer.protocol import (
    BLOCK_BYTES,
    PIECE_BYTES,
    SKIP,
    Block,
    Dropped,
    Hole,
    Pipe,
    Unchanged,
    WrongDigest,
    expect_any,
)
from majula.transfer.settings import Names, shown

_Sink = PartialFile | ComparedFile


class _Batch(Struct):
    """Files that have arrived, and wait for their sync."""

    files: list[tuple[Step, PartialFile]]
    folders: dict[Names, int]
    sync: BackgroundSync
    opened: contextlib.ExitStack
    """Closes the files and their folders."""


class Writer:
    """Carries out a `Plan` at the target.

    Call its methods in their order. They raise MajulaError and OSError for what concerns the whole transfer.
    """

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._tree = plan.tree
        self._progress = plan.progress
        self._umask = read_umask()
        self._bulk = BulkSync()
        self._folders: list[Step] = []
        self._unsynced: set[Names] = {plan.top[:-1]}
        self._unnamed: _Batch | None = None

    def make_folders(self) -> None:
        """Make the folders of the copy. Until `finish`, the node may write in the copy of a read-only folder."""
        plan = self._plan
        self._tree.folder(plan.top[:-1], creates=True)
        for step in plan.folders:
            if not plan.is_in_omitted_folder(step):
                with plan.trying(step):
                    self._make_folder(step)
                    self._folders.append(step)

    def receive(self, pipe: Pipe, batches: list[list[Step]]) -> None:
        """Receive files, sync those of a batch together, and give them their names. A batch arrives while the last is synced."""
        try:
            for steps in batches:
                self._receive_batch(pipe, steps)
                if any(step.found is not None for step in steps):  # the space of replaced files was counted as free
                    self._name_batch(pipe)
            self._name_batch(pipe)
        finally:
            if self._unnamed is not None:
                self._unnamed.opened.close()

    def finish(self, pipe: Pipe) -> None:
        """Make the links, set modes and times, and put all names on the disk."""
        plan = self._plan
        for step in (*plan.links, *(step for step in plan.files if step.offset == SKIP and plan.needs_mode(step))):
            pipe.read(0)
            if not plan.is_in_omitted_folder(step):
                with plan.trying(step):
                    if step.entry.kind == "link":
                        self._make_link(step)
                    else:
                        self._set_file_mode(step)
        for step in reversed(self._folders):  # a folder's mode may shut the node out of what is in it
            pipe.read(0)
            self._finish_folder(step)
        self._sync_folders()

    def _make_folder(self, step: Step) -> None:
        plan = self._plan
        entry = step.entry
        name = step.names[-1]
        parent = self._tree.folder(step.names[:-1])
        if step.found is None:
            plan.check_spelling(step.names, status_of(parent, name))
            with contextlib.suppress(FileExistsError):  # whatever it is, the next line opens only a folder
                make_folder(parent, name, entry.usual_mode & 0o1777 | stat.S_IRWXU)
            self._unsynced.update((step.names[:-1], step.names))
        elif plan.request.is_resumed:
            self._unsynced.add(step.names)  # the attempt that has broken off has not synced its names
        folder = self._tree.folder(step.names)
        if step.found is not None and not plan.place.own.is_way(step.names):
            mode = stat.S_IMODE(step.found.st_mode)
            working = exact_mode(entry) | stat.S_IRWXU if plan.is_exact else mode | stat.S_IRWXU & ~entry.usual_mode
            if working != mode:
                _try_folder_mode(folder, working)  # what fails for a refusal is named later

    def _receive_batch(self, pipe: Pipe, steps: list[Step]) -> None:
        """Receive its files and begin their sync. Meanwhile the batch before gets its names."""
        folders: dict[Names, int] = {}
        whole: list[tuple[Step, PartialFile]] = []
        with contextlib.ExitStack() as stack:
            for step in steps:
                # A break loses the files that have no names yet. So they wait neither for this whole batch nor for a large file.
                if self._unnamed is not None and (not self._unnamed.sync.is_alive() or step.entry.size > BLOCK_BYTES):
                    self._name_batch(pipe)
                if step.is_compared:
                    self._compare(pipe, step)
                    continue
                file = None
                try:
                    if (parent := step.names[:-1]) not in folders:
                        folders[parent] = stack.enter_context(closing(os.dup(self._tree.folder(parent))))
                    file = PartialFile(folders[parent], step.names[-1], self._plan.offer.origin, step.entry, step.offset)
                    stack.callback(file.close)
                except (OSError, InvalidRequest) as error:
                    self._plan.give_up(step, error)
                if self._receive_file(pipe, step, file) and file:
                    file.verify(pipe)
                    with self._plan.setting_time(step):
                        file.complete()
                    whole.append((step, file))
                elif file:
                    file.discard()
            self._name_batch(pipe)
            sync = BackgroundSync([file for _, file in whole], list(folders.values()), self._bulk)
            sync.start()
            stack.callback(sync.join)  # the number of a closed descriptor may soon be that of another file
            self._unnamed = _Batch(whole, folders, sync, stack.pop_all())

    def _compare(self, pipe: Pipe, step: Step) -> None:
        """Skip a file if the target has its content, and else leave it out."""
        with contextlib.ExitStack() as stack:
            file = None
            with self._plan.trying(step):
                folder = self._tree.folder(step.names[:-1])
                name = step.names[-1]
                existing = open_plain(folder, name, os.O_RDONLY, may_be_linked=self._plan.place.is_trusted)
                file = ComparedFile(stack.enter_context(closing(existing)), step.names)
            if self._receive_file(pipe, step, file):
                step.offset = SKIP
                self._progress.files += 1
                self._progress.skipped += 1

    def _name_batch(self, pipe: Pipe) -> None:
        """If a batch has no names yet, wait for its sync and give them."""
        batch = self._unnamed
        self._unnamed = None
        if batch is None:
            return
        with batch.opened:
            batch.sync.wait()
            for step, file in batch.files:
                pipe.read(0)  # raises after a reset: the right to write may have ended while the disk was busy
                try:
                    self._put_in_place(step, file, batch.folders[step.names[:-1]])
                except (OSError, Conflict, InvalidRequest) as error:
                    self._plan.give_up(step, error)
                    file.discard()
            self._unsynced.update(batch.folders)

    def _receive_file(self, pipe: Pipe, step: Step, file: _Sink | None) -> bool:
        """Receive one file; False: it is left out. Without a file, its bytes are only read."""
        entry = step.entry
        for at in range(step.offset, entry.size, BLOCK_BYTES):
            size = min(BLOCK_BYTES, entry.size - at)
            message = expect_any(pipe, Block, Hole, Dropped)
            if isinstance(message, Dropped):
                return self._dropped(step, message, file)
            if isinstance(message, Hole):
                file = self._write(step, file, size)
            else:
                digest = blake3()
                for within in range(0, size, PIECE_BYTES):
                    piece = pipe.read(min(PIECE_BYTES, size - within))
                    digest.update(piece)
                    file = self._write(step, file, piece)
                if digest.digest() != message.digest:
                    # The sender fills up a block of a file that has changed, and says so next.
                    if entry.path and isinstance(after := expect_any(pipe, Block, Hole, Unchanged, Dropped), Dropped):
                        return self._dropped(step, after, file)
                    number = at // BLOCK_BYTES
                    block = f"{crc32(entry.path):08x}.{number}"
                    raise WrongDigest(f"block {number} arrives with a wrong digest: {shown(step.names)}", block=block)
                if file:
                    file.note_block(message.digest)
            self._progress.move(size)
        if isinstance(last := expect_any(pipe, Unchanged, Dropped), Dropped):
            return self._dropped(step, last, file)
        return file is not None

    def _write(self, step: Step, file: _Sink | None, content: bytes | int) -> _Sink | None:
        """Append a piece, or a hole of this size, and return the file.

        None: the file is left out, as one that is too large for this file system.
        """
        if file is None:
            return None
        try:
            if isinstance(content, int):
                file.append_hole(content)
            else:
                file.append(content)
        except (OSError, Conflict) as error:
            self._plan.give_up(step, error)
            return None
        return file

    def _dropped(self, step: Step, message: Dropped, file: _Sink | None) -> bool:
        if not step.entry.path:
            raise ProtocolError("the other node has dropped the only file")
        if file:  # else it is named already
            self._plan.leave_out(step, message.reason)
        return False

    def _put_in_place(self, step: Step, file: PartialFile, folder: int) -> None:
        plan = self._plan
        entry = step.entry
        found = status_of(folder, step.names[-1])  # it may have appeared meanwhile
        plan.check_spelling(step.names, found)
        plan.check_replaceable(step, found)
        mode = entry.usual_mode & 0o777 & ~self._umask
        if found is not None and stat.S_ISREG(found.st_mode):
            mode = replacing_mode(found, entry)
            if not file.take_owner(found):
                mode &= ~stat.S_IRWXG | (mode & stat.S_IRWXO) << 3  # another group gets no more than all users had
        if plan.is_exact:
            mode = exact_mode(entry)
        if file.rename(mode) != mode and plan.is_exact:
            self._progress.leave_out(plan.offer.path_of(entry), f"the disk of the target does not keep the mode {mode:o}")
        self._progress.files += 1

    def _make_link(self, step: Step) -> None:
        folder = self._tree.folder(step.names[:-1])
        name = step.names[-1]
        if step.offset == SKIP and step.found is not None:
            if has_time(step.found, step.entry):
                return
        else:
            found = status_of(folder, name)
            self._plan.check_spelling(step.names, found)
            self._plan.check_replaceable(step, found)
        hidden, _ = hidden_names(name)
        remove(folder, hidden)
        make_link(folder, hidden, step.entry.link)
        with self._plan.setting_time(step):
            set_link_time(folder, hidden, step.entry.modified_ns)
        rename(folder, hidden, name)
        self._unsynced.add(step.names[:-1])

    def _set_file_mode(self, step: Step) -> None:
        with closing(open_for_mode(self._tree.folder(step.names[:-1]), step.names[-1])) as file:
            found = os.fstat(file)
            if step.found is None or not stat.S_ISREG(found.st_mode) or not os.path.samestat(found, step.found):
                raise Conflict("another program has replaced it")
            _set_exact_mode(file, exact_mode(step.entry))
        self._unsynced.add(step.names[:-1])

    def _finish_folder(self, step: Step) -> None:
        plan = self._plan
        entry = step.entry
        if entry.mode < 0:  # the sender has not described it
            return
        try:
            folder = self._tree.folder(step.names)
            found = status_of_open(folder)
            mode = stat.S_IMODE(found.st_mode)
            if plan.is_exact:
                wanted = exact_mode(entry)
            elif step.found is None or plan.request.is_resumed:
                wanted = mode & ~(stat.S_IRWXU & ~entry.mode)
            else:
                wanted = stat.S_IMODE(step.found.st_mode)
            if not has_time(found, entry):
                self._unsynced.add(step.names)
                with plan.setting_time(step):
                    set_folder_time(folder, entry.modified_ns)
            if wanted != mode:
                if plan.place.own.is_way(step.names):
                    raise Conflict("the node's own files are in it")
                self._unsynced.add(step.names)
                if plan.is_exact:
                    _set_exact_mode(folder, wanted)
                else:
                    _try_folder_mode(folder, wanted)
        except (OSError, Conflict) as error:
            if stops_all(error):
                raise
            is_error = plan.is_exact or isinstance(error, FileNotFoundError | NotADirectoryError)
            reason = f"its time or mode cannot be set: {cause_of(error)}"
            self._progress.leave_out(plan.offer.path_of(entry), reason, is_error=is_error)

    def _sync_folders(self) -> None:
        disks: defaultdict[int, list[Names]] = defaultdict(list)
        for names in sorted(self._unsynced):
            # A folder whose mode now shuts the node out cannot be opened; its file system commits it with its parent.
            with contextlib.suppress(PermissionError):
                folder = self._tree.folder(names)
                if can_read(folder):
                    disks[os.fstat(folder).st_dev].append(names)
        for folders in disks.values():
            if not self._bulk.sync(self._tree.folder(folders[0]), len(folders)):
                for names in folders:
                    sync_folder(self._tree.folder(names))


def _try_folder_mode(folder: int, mode: int) -> None:
    """Set a mode, unless the disk has none or the folder is another user's."""
    try:
        set_mode(folder, mode)
    except OSError as error:
        if error.errno not in REFUSED_ATTRIBUTE_ERRORS:
            raise


def _set_exact_mode(descriptor: int, mode: int) -> None:
    set_mode(descriptor, mode)
    if stat.S_IMODE(status_of_open(descriptor).st_mode) != mode:
        raise Conflict(f"the disk of the target does not keep the mode {mode:o}")
