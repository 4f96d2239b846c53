"""Open paths name by name from the descriptor of their root, without following links. So a link that is put in the way, at
whatever moment, leads nowhere."""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from majula.errors import Conflict, DiskFull, InternalError, InvalidRequest, MajulaError, NotFound, Overloaded, PermissionDenied
from majula.system import FULL_DISK_ERRORS
from majula.system.databases import close_file, is_open_database
from majula.system.folders import (
    ROOT_ALIASES,
    free_bytes,
    make_folder,
    names_in,
    open_file,
    open_folder,
    open_root,
    split_root,
    status_at,
    status_of_open,
    sync_folder,
    with_slashes,
)
from majula.transfer.own_files import OwnFiles, caseless
from majula.transfer.settings import MAX_LEVELS, Names, Place, Share, is_folder_path, names_of, shown

_ERRORS: Final[dict[int | None, type[MajulaError]]] = {
    errno.ENOENT: NotFound,
    errno.EISDIR: Conflict,
    **dict.fromkeys(FULL_DISK_ERRORS, DiskFull),
    errno.EFBIG: InvalidRequest,  # free space would not help this file
    **dict.fromkeys((errno.EACCES, errno.EPERM, errno.EROFS), PermissionDenied),
    **dict.fromkeys((errno.ENOTDIR, errno.ELOOP, errno.ENAMETOOLONG, errno.EINVAL, errno.EOVERFLOW), InvalidRequest),
    **dict.fromkeys((errno.EMFILE, errno.ENFILE, errno.ENOMEM), Overloaded),
}


class Tree:
    """The folders below one root. It keeps the last one open, as files come folder by folder. Methods raise OSError."""

    def __init__(self, root: str) -> None:
        self._root = open_root(root)
        self._last: tuple[Names, int] | None = None

    def close(self) -> None:
        self._forget()
        os.close(self._root)

    def folder(self, names: Names, *, creates: bool = False) -> int:
        """The descriptor of a folder, valid until the next call. It only serves to name files in it."""
        if self._last is not None and self._last[0] == names:
            return self._last[1]
        self._forget()
        found = os.dup(self._root)
        for name in names:
            with closing(found) as parent:
                if creates and status_of(parent, name) is None:
                    with contextlib.suppress(FileExistsError):  # another transfer was faster
                        make_folder(parent, name)
                    sync_folder(parent)
                found = open_folder(parent, name)
        self._last = (names, found)
        return found

    def status(self, names: Names) -> os.stat_result | None:
        """The status of a path from the root; None: there is nothing of this name."""
        try:
            return status_of(self.folder(names[:-1]), names[-1]) if names else status_of_open(self._root)
        except FileNotFoundError:
            return None

    def walk(self, names: Names) -> Iterator[tuple[Names, os.stat_result]]:
        """Everything below a folder that can be read, with its path from the root."""
        waiting = [names]
        while waiting:
            with contextlib.suppress(PermissionError, FileNotFoundError, InvalidRequest):
                for path, found in self.children(waiting.pop()):
                    if found is None:
                        continue
                    if stat.S_ISDIR(found.st_mode):
                        waiting.append(path)
                    yield path, found

    def children(self, names: Names) -> Iterator[tuple[Names, os.stat_result | None]]:
        """What is in a folder, with its path from the root. None: a 32-bit Python cannot hold the status, as after 2038."""
        if len(names) >= MAX_LEVELS:
            raise InvalidRequest(f"a path has at most {MAX_LEVELS} levels")
        with closing(os.dup(self.folder(names))) as folder:  # the caller may ask for other folders meanwhile
            for name in names_in(folder):
                try:
                    if found := status_of(folder, name):
                        yield (*names, name), found
                except OSError as error:
                    if error.errno != errno.EOVERFLOW:
                        raise
                    yield (*names, name), None

    def free_bytes(self, names: Names) -> int:
        """The free bytes of the disk on which this folder is, or would be."""
        while self.status(names) is None:
            names = names[:-1]
        free = free_bytes(self.folder(names))
        return 1 << 62 if free is None else free

    def _forget(self) -> None:
        if self._last is not None:
            os.close(self._last[1])
            self._last = None


@contextlib.contextmanager
def closing(descriptor: int) -> Iterator[int]:
    """Close a descriptor at the end of the block."""
    try:
        yield descriptor
    finally:
        close_file(descriptor)


def status_of(folder: int, name: bytes) -> os.stat_result | None:
    """The status of a name in a folder, without following a link. None: there is nothing of this name."""
    try:
        return status_at(folder, name)
    except FileNotFoundError:
        return None


def is_plain(found: os.stat_result, *, may_be_linked: bool = False) -> bool:
    """Whether it is a regular file. One with a second name may be a file from outside the root."""
    return stat.S_ISREG(found.st_mode) and (may_be_linked or found.st_nlink <= 1)


def open_plain(folder: int, name: bytes, flags: int, *, may_be_linked: bool = False) -> int:
    """Open a regular file. Raises InvalidRequest for anything else; a pipe does not block."""
    found = open_file(folder, name, flags)
    if not is_plain(os.fstat(found), may_be_linked=may_be_linked):
        close_file(found)
        raise not_plain((name,))
    return found


def not_plain(names: Names) -> InvalidRequest:
    """The refusal of a link or a special file."""
    return InvalidRequest(f"a link or a special file is neither copied nor replaced: {shown(names)}")


def target_exists(names: Names) -> Conflict:
    """The refusal to replace a file or link."""
    return Conflict(f"the target exists, and overwrite is not given: {shown(names)}")


def check_not_database(names: Names, found: os.stat_result) -> None:
    """Raise InvalidRequest for a file of a store or Raft group that runs in this process."""
    if is_open_database(found):
        raise InvalidRequest(f"the node has this database open, so use `majula backup` or `majula restore`: {shown(names)}")


def own_place(path: str) -> Place:
    """An absolute path that the node's own user has named. It may lead through links."""
    if "\0" in path:
        raise InvalidRequest("a path cannot contain NUL")
    name = os.fsencode(os.path.basename(os.path.normpath(path)))
    root, below = split_root(path)
    names = names_of(below)
    return Place(root, names, is_folder_path(with_slashes(path)) or not names, is_trusted=True, name=name)


def shared_place(place: Place, *private: str, own_paths: Sequence[str] = (), shares: Sequence[Share] = ()) -> Place:
    """A place of `files` with the real path of its root, so that a target has only one spelling, and without `own_paths`.

    Args:
        shares: all entries of `files`; a link on the way to one would move it.
    Raises:
        InvalidRequest: the root is or contains a private folder of the node, or lies within one of `own_paths`.
    """
    root = os.path.realpath(place.root)
    if any(_names_below(root, os.path.realpath(folder)) is not None for folder in private):
        raise InvalidRequest("this entry of `files` contains the node's data_dir or run_dir: share a folder that does not")
    paths = set()
    inodes = set()
    for path in own_paths:
        if _names_below(path, root) is not None:
            raise InvalidRequest("this entry of `files` lies in the node's data_dir, run_dir or a dbpath: share another folder")
        folder, name = os.path.split(path)
        # If it is a link, copies may lie beside either end.
        for spelling in (os.path.realpath(path), os.path.join(os.path.realpath(folder), name)):
            if names := _names_below(root, spelling):
                paths.add(names)
        if inode := _inode(path):
            inodes.add(inode)
    ways = _ways_below(root, own_paths)
    share_ways = _ways_below(root, [share.path for share in shares])
    return replace(place, root=root, own=OwnFiles(frozenset(paths), frozenset(inodes), ways, share_ways))


def _ways_below(root: str, paths: Sequence[str]) -> frozenset[Names]:
    """Each name below the root that the system looks up when it opens one of the paths, also within the links on the way."""
    waiting = list(paths)
    steps = set()
    while waiting:
        folder = "/"
        for name in waiting.pop().split("/"):
            step = os.path.normpath(os.path.join(folder, name))
            if step not in steps:
                steps.add(step)
                with contextlib.suppress(OSError):  # it is no link
                    waiting.append(os.path.join(folder, os.readlink(step)))
            folder = os.path.realpath(step)
    ways = ((_names_below(root, os.path.dirname(step)), os.path.basename(step)) for step in steps - {"/"})
    return frozenset(tuple(map(caseless, (*above, os.fsencode(name)))) for above, name in ways if above is not None)


def _names_below(folder: str, path: str) -> Names | None:
    """The names that lead from a folder to an absolute path, which need not exist; None: it is not within the folder."""
    wanted = _inode(folder)
    for alias in ("", *ROOT_ALIASES):
        names = os.fsencode(alias + path).split(b"/")
        for level in range(1, len(names) + 1):
            if wanted is not None and _inode(b"/".join(names[:level]) or b"/") == wanted:
                return tuple(names[level:])
    return None


def _inode(path: str | bytes) -> tuple[int, int] | None:
    try:
        found = os.stat(path)
    except FileNotFoundError, NotADirectoryError, PermissionError:
        return None
    return found.st_dev, found.st_ino


def is_own(place: Place, names: Names, found: os.stat_result | None) -> bool:
    """Whether a path from the root is one of the node's own files. found: its status; None: it does not exist."""
    return place.own.has_path(names) or (found is not None and (found.st_dev, found.st_ino) in place.own.inodes)


def check_not_own(place: Place, names: Names, found: os.stat_result | None) -> None:
    """Raise InvalidRequest if the path is one of the node's own files."""
    if is_own(place, names, found):
        raise InvalidRequest(f"a node's own configuration, keys and data are neither copied nor replaced: {shown(names)}")


def stops_all(error: Exception) -> bool:
    """Whether the next file would fail as well, as the node lacks room, memory or descriptors."""
    return isinstance(error, OSError) and _ERRORS.get(error.errno) in (DiskFull, Overloaded)


def cause_of(error: OSError | MajulaError) -> str:
    """The words for a report or a refusal."""
    if isinstance(error, MajulaError):
        return error.message
    if error.errno == errno.EOVERFLOW:
        return "its status is too large for a 32-bit system (if its time is after 2038, `touch` it)"
    return "a link or a file is in the way" if error.errno in (errno.ENOTDIR, errno.ELOOP) else str(error.strerror)


def refusal_of(error: OSError, node: str) -> MajulaError:
    """What a client is told."""
    name = f": {shown((os.fsencode(error.filename),))}" if isinstance(error.filename, str | bytes) else ""
    return _ERRORS.get(error.errno, InternalError)(f"at node {node}: {cause_of(error)}{name}")
