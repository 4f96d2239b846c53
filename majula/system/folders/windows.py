"""Files below a folder on Windows. `posix` and `linux` say what each function promises.

Symbolic links, junctions and mounted disks all count as links. Modes are 755 for a folder, and 644 or 444 for a file: a copy on
Linux must not be writable for all, as it would be with the 666 that Python reports.
"""

from __future__ import annotations

import sys

assert sys.platform == "win32"

import contextlib
import errno
import glob
import os
import re
import stat
from collections.abc import Iterator
from typing import Final

from majula.system.files.windows import descriptor_of, open_handle, retry_while
from majula.system.folders import windows_nt as nt
from majula.system.folders.names import problem_on_windows

HAS_SHARES: Final = False
HAS_LINKS: Final = False
"""Whether links are made. Only administrators and developers may make them, and they cannot say what a link of Linux says."""

ROOT_ALIASES: Final[tuple[str, ...]] = ()

_NAME_SURROGATE: Final = 0x20000000  # in the tag of a reparse point: it leads to another name
_ALSO_FOLDERS: Final = 0x02000000
_ACCESS_DENIED = 5
_SHARING_VIOLATION = 32
_NO_LINKS: Final = "links and junctions are not copied on Windows"
_READ_ONLY: Final = stat.FILE_ATTRIBUTE_READONLY
_EXTENDED: Final = re.compile(r"^\\\\\?\\(?:(?=[A-Za-z]:\\)|UNC(\\))")  # `\\?\C:\` and `\\?\UNC\`


# --- paths that the user has typed


def is_absolute(path: str) -> bool:
    r"""Whether a path is absolute. `\x` and `C:x` are not: they depend on the current directory of the node."""
    drive, rest = os.path.splitdrive(path)
    return drive.startswith(("\\\\", "//")) or (bool(drive) and rest.startswith(("\\", "/")))


def has_drive(word: str) -> bool:
    """Whether a word begins with a drive.

    One letter may also be the name of a node, so it is a drive only if that exists, or before a backslash.
    """
    return bool(re.match(r"[A-Za-z]:", word)) and (word[2:3] == "\\" or os.path.exists(word[:2] + "\\"))


def with_home(word: str) -> str:
    """The word with `~` expanded. The shells of Windows leave that to the program."""
    return os.path.expanduser(word) if word[:2] in ("~", "~/", "~\\") else word


def matching_paths(word: str) -> list[str]:
    """The paths that `*` and `?` in a word match. Brackets are ordinary characters."""
    has_wildcard = any(character in os.path.splitdrive(word)[1] for character in "*?")
    return (has_wildcard and sorted(glob.glob(word.replace("[", "[[]"), include_hidden=True))) or [word]


def split_root(path: str) -> tuple[str, str]:
    """Split a path into its root and the rest.

    The root is that of the drive, of the network share, or of a disk that is mounted in a folder.
    """
    if (whole := os.path.abspath(path)).startswith("\\\\.\\"):
        raise OSError(errno.EINVAL, "it is a device", path)
    root = real = _EXTENDED.sub(r"\1\1", _resolved(whole))
    while root != os.path.dirname(root) and not _is_mount(root):
        root = os.path.dirname(root)
    return os.path.join(root, ""), real[len(root) :].replace("\\", "/")


def _resolved(path: str) -> str:
    """The real path, as far as the system can tell, which may fail for a long path.

    A link in the rest is refused when it is opened.
    """
    folder, name = os.path.split(path)
    try:
        return os.path.realpath(path)
    except OSError:
        return os.path.join(_resolved(folder), name) if name else path


def _is_mount(path: str) -> bool:
    """Whether a disk is mounted at this resolved path.

    `realpath` has resolved all junctions, apart from those that are the only path of a disk.
    """
    folder, name = os.path.split(path)
    try:
        with _closing(open_root(folder)) as parent, _closing(nt.open_for_status(parent, os.fsencode(name))) as itself:
            return nt.reparse_tag(itself) == stat.IO_REPARSE_TAG_MOUNT_POINT
    except OSError:
        return False


# --- names in a folder


def open_root(path: str) -> int:
    return descriptor_of(open_handle(path, nt.TRAVERSE | nt.ALWAYS, flags=_ALSO_FOLDERS))


def open_folder(parent: int, name: bytes) -> int:
    return _open(parent, name, nt.TRAVERSE, nt.FOLDER)


def open_file(folder: int, name: bytes, flags: int) -> int:
    """Open a file that exists. Other programs can go on writing, renaming and deleting it."""
    rights = nt.READ | nt.WRITE if flags & os.O_RDWR else nt.WRITE if flags & os.O_WRONLY else nt.READ
    return _open(folder, name, rights, nt.NO_FOLDER, flags)


def open_for_mode(folder: int, name: bytes) -> int:
    return _open(folder, name, nt.WRITE_ATTRIBUTES, nt.NO_FOLDER)


def _open(folder: int, name: bytes, rights: int, kind: int, flags: int = 0) -> int:
    """Open a name in a folder. Raises ELOOP for a link."""
    with _closing(nt.open_at(folder, name, rights, kind | nt.NO_FOLLOW, flags)) as itself:
        if not (tag := nt.reparse_tag(itself)):
            return os.dup(itself)
        # Other reparse points are files of OneDrive, or deduplicated ones. They have their content only if they are followed.
        if not tag & _NAME_SURROGATE:
            with _closing(nt.open_at(folder, name, rights, kind, flags)) as followed:
                if os.path.samestat(os.fstat(followed), os.fstat(itself)):
                    return os.dup(followed)
    raise OSError(errno.ELOOP, "it is a link or a junction", name.decode(errors="replace"))


def make_folder(parent: int, name: bytes, mode: int = 0o777) -> None:
    """Make a folder. A mode that gives others nothing makes it private. Else it inherits the ACL of its parent."""
    security = None if mode & 0o077 else nt.private_security(is_folder=True)
    os.close(nt.create_at(parent, _allowed(name), 0, nt.FOLDER, security=security))


def create_file(folder: int, name: bytes, *, final_name: bytes = b"", final_mode: int = 0o600) -> int:
    """Make a file. It gets its final ACL at once: that of the file which it will replace, else as in `make_folder`."""
    security = None if final_mode & 0o077 else nt.private_security(is_folder=False)
    if final_name:
        with contextlib.suppress(FileNotFoundError), _closing(nt.open_at(folder, final_name, nt.READ_ACL, nt.NO_FOLLOW)) as old:
            security = nt.security_of(old)
    return nt.create_at(folder, _allowed(name), nt.WRITE, nt.NO_FOLDER, security=security)


def _allowed(name: bytes) -> bytes:
    """Return the name, or raise OSError for one that the kernel would make, but other programs could neither open nor delete."""
    if problem := problem_on_windows(name.decode(errors="surrogateescape")):
        raise OSError(errno.EINVAL, problem, name.decode(errors="replace"))
    return name


def names_in(folder: int) -> Iterator[bytes]:
    with _closing(_open(folder, b"", nt.LIST, nt.FOLDER)) as readable:
        yield from nt.names_in(readable)


def can_read(folder: int) -> bool:
    # No mode shuts the owner out.
    return True


def status_at(folder: int, name: bytes) -> os.stat_result:
    with _closing(nt.open_for_status(folder, name)) as itself:
        return status_of_open(itself)


def remove_file(folder: int, name: bytes) -> None:
    with _writable(folder, name), _closing(_open_to_delete(folder, name)) as file:
        nt.delete(file)


def rename(folder: int, name: bytes, new_name: bytes) -> None:
    """Rename a file. It waits briefly for programs that have either file open, as virus scanners do."""
    with _closing(_open_to_delete(folder, name)) as file, _writable(folder, _allowed(new_name)):
        try:
            retry_while(lambda: nt.rename(file, folder, new_name), _ACCESS_DENIED, _SHARING_VIOLATION)
        except PermissionError as error:
            raise PermissionError(errno.EACCES, "another program has it open, or access is denied", error.filename) from None


def _open_to_delete(folder: int, name: bytes) -> int:
    return retry_while(lambda: nt.open_at(folder, name, nt.DELETE, nt.NO_FOLDER | nt.NO_FOLLOW), _SHARING_VIOLATION)


@contextlib.contextmanager
def _writable(folder: int, name: bytes) -> Iterator[None]:
    """Make a file writable for the block.

    Windows neither deletes nor replaces a read-only file. If the block fails, the file is read-only again.
    """

    def set_mode_by_name(mode: int) -> None:
        with _closing(open_for_mode(folder, name)) as file:  # not across the block: an open file cannot be replaced
            set_mode(file, mode)

    try:
        is_read_only = not status_at(folder, name).st_mode & stat.S_IWUSR
    except FileNotFoundError:
        is_read_only = False
    if is_read_only:
        set_mode_by_name(0o644)
    try:
        yield
    except OSError:
        if is_read_only:
            set_mode_by_name(0o444)
        raise


def read_link(folder: int, name: bytes) -> bytes:
    raise OSError(errno.EINVAL, _NO_LINKS, name.decode(errors="replace"))


def make_link(folder: int, name: bytes, target: bytes) -> None:
    raise OSError(errno.EINVAL, _NO_LINKS, name.decode(errors="replace"))


def set_link_time(folder: int, name: bytes, modified_ns: int) -> None:
    raise OSError(errno.EINVAL, _NO_LINKS, name.decode(errors="replace"))


# --- what is open


def status_of_open(descriptor: int) -> os.stat_result:
    found = os.fstat(descriptor)
    if nt.reparse_tag(descriptor) & _NAME_SURROGATE:
        mode = stat.S_IFLNK | 0o777
    elif stat.S_ISDIR(found.st_mode):
        mode = stat.S_IFDIR | 0o755  # Explorer uses the read-only attribute of a folder for other purposes
    else:
        mode = found.st_mode & ~0o133
    names = ("st_atime_ns", "st_mtime_ns", "st_ctime_ns", "st_file_attributes")
    return os.stat_result((mode, *found[1:]), {name: getattr(found, name) for name in names})


def stored_bytes(found: os.stat_result) -> int:
    # The status does not tell how much of a sparse file is stored.
    return 0 if found.st_file_attributes & stat.FILE_ATTRIBUTE_SPARSE_FILE else found.st_size


def free_bytes(folder: int) -> int | None:
    return nt.free_bytes(folder)


def set_size(file: int, size: int) -> None:
    if size > os.fstat(file).st_size:
        nt.allow_holes(file)
    nt.set_size(file, size)


def set_file_time(file: int, modified_ns: int) -> None:
    nt.set_basics(file, modified_ns=modified_ns)


def set_folder_time(folder: int, modified_ns: int) -> None:
    with _closing(_open(folder, b"", nt.WRITE_ATTRIBUTES, nt.FOLDER)) as writable:
        nt.set_basics(writable, modified_ns=modified_ns)


def set_mode(descriptor: int, mode: int) -> None:
    """Set only whether a file is read-only."""
    found = os.fstat(descriptor)
    wanted = found.st_file_attributes & ~_READ_ONLY | (0 if mode & stat.S_IWUSR else _READ_ONLY)
    if wanted != found.st_file_attributes and not stat.S_ISDIR(found.st_mode):
        nt.set_basics(descriptor, attributes=wanted or stat.FILE_ATTRIBUTE_NORMAL)


def try_mode(file: int, mode: int) -> None:
    set_mode(file, mode)


def take_owner(file: int, replaced: os.stat_result) -> bool:
    # `create_file` has copied the ACL.
    return True


def read_umask() -> int:
    return 0


def start_sync(file: int) -> None:
    """Do nothing: Windows has no such call."""


def sync_data(file: int) -> None:
    os.fsync(file)


def sync_folder(folder: int) -> None:
    """Sync a folder if possible.

    NTFS commits its log for this. Other file systems refuse, and so does a folder in which the user may make only folders.
    """
    try:
        with _closing(_open(folder, b"", nt.ADD_FILE, nt.FOLDER)) as writable:
            nt.flush(writable)
    except OSError as error:
        if error.errno != errno.EACCES:
            raise


@contextlib.contextmanager
def _closing(descriptor: int) -> Iterator[int]:
    try:
        yield descriptor
    finally:
        os.close(descriptor)
