"""What a source consists of, and what of it is left out."""

from __future__ import annotations

import errno
import os
import stat

from blake3 import blake3

from majula.errors import InvalidRequest, LimitReached
from majula.system.databases import close_file
from majula.system.folders import read_link, stored_bytes
from majula.transfer.exclusions import Exclusions
from majula.transfer.folders import (
    Tree,
    cause_of,
    check_not_database,
    check_not_own,
    is_own,
    is_plain,
    not_plain,
    open_plain,
    stops_all,
)
from majula.transfer.protocol import MAX_FILES, MAX_OTHERS, VERSION, Entry, Offer, Options, Progress, Request
from majula.transfer.settings import JOURNAL, NAME_BYTES, PARTIAL, Names, Place, shown

_TIMES_NS = range(-(1 << 63), 1 << 63)  # that an `Entry` can carry


class Listing:
    """Reads a source's names at once. Raises MajulaError and OSError if the source itself cannot be copied."""

    def __init__(self, tree: Tree, source: Place, request: Request, progress: Progress) -> None:
        self._tree = tree
        self._source = source
        self._progress = progress
        self._options = request.options or Options()
        self._can_report = request.options is not None
        self.may_be_linked = source.is_trusted or source.hard_links
        self.files: list[Entry] = []
        """The files of the source, folder by folder."""
        self.others: list[Entry] = []
        """Folders and links; the first is the source, if it is a folder."""
        found = tree.status(source.names)
        check_not_own(source, source.names, found)
        path = os.path.join(os.fsencode(source.root), *source.names)
        if found is None:
            raise FileNotFoundError(
                errno.ENOENT, os.strerror(errno.ENOENT), shown((path,) if source.is_trusted else source.names)
            )
        self._name = source.name or os.path.basename(path)
        is_folder = stat.S_ISDIR(found.st_mode)
        has_namesake = is_folder and bool(self._options.exclude and tree.status((*source.names, self._name)))
        self._exclusions = Exclusions(self._options.exclude, self._name, has_namesake=has_namesake, is_local=True)
        # In a download the receiver reports that, so both must come to the same answer.
        for_source = self._exclusions if request.action == "receive" else Exclusions(self._options.exclude)
        self.is_excluded = for_source.excludes_source(self._name, is_folder=is_folder)
        """A pattern matches the source itself."""
        if is_folder and not self.is_excluded:
            self._walk(found)
        elif is_plain(found, may_be_linked=self.may_be_linked):
            self._add_file(source.names, found)
        elif not is_folder and not (self.is_excluded and request.action == "receive"):  # such an upload offers nothing
            raise not_plain(source.names)
        origin = blake3(b"%d %s" % (found.st_ino, path)).digest(16)
        left_out = 0 if self._can_report else progress.left_out + len(self.beyond_files())
        self.offer = Offer(self._name, origin, is_folder, len(self.files), left_out, VERSION, len(self.others))

    def beyond_files(self) -> list[Entry]:
        """The links, and the folders with no file below them: a receiver of 0.1.0 gets neither."""
        parents = {entry.names[:-1] for entry in self.files}
        above_files: set[tuple[bytes, ...]] = set()
        for names in parents:
            above_files.update(names[:level] for level in range(len(names) + 1))
        return [entry for entry in self.others[1:] if entry.names not in above_files]

    def _walk(self, top: os.stat_result) -> None:
        waiting = [(self._source.names, top)]
        while waiting:
            folder, status = waiting.pop()
            self.others.append(Entry(self._path(folder), 0, status.st_mtime_ns, False, stat.S_IMODE(status.st_mode), "folder"))
            known = len(self.files), len(self.others), len(waiting)
            try:
                for names, found in self._tree.children(folder):
                    if found is None:
                        self._lacks_status(names)
                    elif self._add(names, found):
                        waiting.append((names, found))
                    if len(self.files) > MAX_FILES or len(self.others) + len(waiting) > MAX_OTHERS:
                        raise LimitReached(
                            f"a transfer has at most {MAX_FILES:,} files, and {MAX_OTHERS:,} folders and links: "
                            "copy the folders in it one by one",
                            limit="files",
                        )
            except (OSError, InvalidRequest) as error:
                if folder == self._source.names:
                    raise
                self._cannot_read(folder, error)
                if known == (len(self.files), len(self.others), len(waiting)):  # else its mode has to protect what was found
                    self.others.pop()

    def _add(self, names: Names, found: os.stat_result) -> bool:
        """List a file or link, or leave it out. Returns whether the path is a folder to enter."""
        is_folder = stat.S_ISDIR(found.st_mode)
        if self._exclusions.excludes(names[len(self._source.names) :], is_folder=is_folder):
            return False
        try:
            if names[-1].endswith((PARTIAL, JOURNAL)):
                self._leave_out(names, "it is a partial file of a transfer", is_error=False)
            elif is_own(self._source, names, found):
                self._leave_out(names, "it belongs to the node's own configuration, keys and data", is_error=False)
            elif found.st_mtime_ns not in _TIMES_NS:
                self._leave_out(names, "its time is not between the years 1678 and 2261: `touch` it")
            elif len(names[-1]) > NAME_BYTES:  # Windows and macOS count characters
                self._leave_out(names, f"its name has more than {NAME_BYTES} bytes")
            elif is_folder:
                return True
            elif stat.S_ISLNK(found.st_mode):
                link = read_link(self._tree.folder(names[:-1]), names[-1])
                self.others.append(Entry(self._path(names), 0, found.st_mtime_ns, False, kind="link", link=link))
            elif is_plain(found, may_be_linked=self.may_be_linked):
                self._add_file(names, found)
            elif stat.S_ISREG(found.st_mode):
                self._leave_out(names, "it has several hard links, and its entry of `files` has no hard_links: true")
            else:
                self._leave_out(names, "it is a socket, a pipe or a device", is_error=False)
        except (OSError, InvalidRequest) as error:
            self._cannot_read(names, error)
        return False

    def _add_file(self, names: Names, found: os.stat_result) -> None:
        check_not_database(names[-1:], found)
        if self._options.dry_run:  # a real copy learns it when it sends the file
            close_file(open_plain(self._tree.folder(names[:-1]), names[-1], os.O_RDONLY, may_be_linked=self.may_be_linked))
        mode = stat.S_IMODE(found.st_mode)
        holes = max(0, found.st_size - stored_bytes(found))
        self.files.append(
            Entry(self._path(names), found.st_size, found.st_mtime_ns, bool(mode & stat.S_IXUSR), mode, hole_bytes=holes)
        )

    def _lacks_status(self, names: Names) -> None:
        """Leave out a path of unknown kind, unless a pattern excludes it as one kind or the other."""
        below = names[len(self._source.names) :]
        if not any(self._exclusions.excludes(below, is_folder=is_folder) for is_folder in (False, True)):
            self._cannot_read(names, OSError(errno.EOVERFLOW, os.strerror(errno.EOVERFLOW)))

    def _cannot_read(self, names: Names, error: OSError | InvalidRequest) -> None:
        if stops_all(error) or not self._can_report:  # a node of 0.1.0 would call the rest `done`
            raise error
        self._leave_out(names, f"it cannot be read: {cause_of(error)}")

    def _leave_out(self, names: Names, reason: str, *, is_error: bool = True) -> None:
        self._progress.leave_out(shown((self._name, *names[len(self._source.names) :])), reason, is_error=is_error)

    def _path(self, names: Names) -> bytes:
        return b"/".join(names[len(self._source.names) :])
