"""Read and write files: the configuration, secrets beside it, the generated name of a node.

Writing is atomic: write a new file beside the old one, sync it, and rename it over the old one.
"""

from __future__ import annotations

import os
import re
import socket
import stat
from collections.abc import Mapping
from pathlib import Path

import msgspec

from majula.config.document import MAX_BYTES, quote
from majula.datadir import load_file, store_new_file
from majula.errors import ConfigError, Conflict, DiskFull
from majula.identity.settings import AUTHORITY_REGISTER, NODE_CERTIFICATE
from majula.storage import DISK_FAULTS, sync_directory
from majula.system import files

MAX_SECRET_BYTES = 4_096
_NAME = re.compile(r"[A-Za-z0-9._-]{1,128}")
_VARIABLE = re.compile(r"\$(?:([A-Za-z_][A-Za-z0-9_]*)|\{([^}]+)\})")
_FULL = (28, 122)  # ENOSPC, EDQUOT: numbers of Linux, where nodes run


def read_limited(path: Path) -> bytes:
    """The file, but at most one byte more than the size limit, so that a device or an endless pipe cannot fill the memory.

    Raises:
        OSError: it cannot be read. ValueError: the path contains a NUL.
    """
    with path.open("rb") as file:
        return file.read(MAX_BYTES + 1)


def read_secret(path: Path, *, is_wrapped: bool = False) -> str:
    """The first line of a file that only its owner can read. is_wrapped: all its lines.

    Raises:
        ValueError: it cannot be used. The text has the cause and the next step, and no content of the file.
    """
    name = shown(path)
    try:
        # Non-blocking: a pipe without a writer must not block the start.
        with os.fdopen(os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK), "rb") as file:
            found = os.fstat(file.fileno())
            if not stat.S_ISREG(found.st_mode):
                raise ValueError(f"{name} is not a regular file")
            if found.st_mode & 0o077:
                mode = stat.S_IMODE(found.st_mode)
                raise ValueError(f"other users have access to the secret in {name} (mode {mode:04o}): run chmod 600 on it")
            if found.st_uid not in (os.geteuid(), 0):
                raise ValueError(f"the secret in {name} belongs to another user (uid {found.st_uid})")
            data = file.read(MAX_SECRET_BYTES + 1)
    except OSError as error:
        raise ValueError(f"{name} cannot be read: {error.strerror}") from None
    line = data if is_wrapped else data.partition(b"\n")[0].rstrip(b"\r")
    try:
        text = line.decode("utf-8-sig")
    except UnicodeDecodeError:
        raise ValueError(f"{name} is not UTF-8 text") from None
    if not text or len(line) > MAX_SECRET_BYTES:
        raise ValueError(f"the first line of {name} is empty or too long for a secret")
    return text


def expanded(text: str, base: Path, environment: Mapping[str, str], uid: int) -> Path:
    """The absolute path that a path of the configuration means: `~` is the home directory, `$NAME` and `${NAME}` are environment
    variables, and a relative path begins at `base`.

    Earlier versions took all characters literally: what exists under the literal name stays in use.

    Raises:
        ValueError: a variable is not set, or there is no such user.
    """
    literal = base / text
    if not (text.startswith("~") or "$" in text) or os.path.lexists(literal):
        return literal
    begin, slash, rest = text.partition("/")
    if begin.startswith("~"):
        try:
            home = files.home_of(begin[1:], environment, uid)
        except KeyError:
            raise ValueError(f"{quote(begin)} is the home directory of a user who does not exist: write the whole path") from None
        text = home + slash + rest

    def value(found: re.Match[str]) -> str:
        name = found[1] or found[2]
        if not environment.get(name):
            raise ValueError(f"the environment variable {quote(name)} is not set or empty")
        return environment[name]

    return base / _VARIABLE.sub(value, text)


def file_signature(path: Path | None) -> tuple[int, int, int] | None:
    """A value that changes when the file is written or replaced; None: there is no file."""
    try:
        found = None if path is None else path.stat()
    except OSError:
        return None
    return None if found is None else (found.st_ino, found.st_mtime_ns, found.st_size)


def shown(path: Path) -> str:
    """A path for messages: whole, and without control characters, which could harm a terminal."""
    text = str(path)
    return text if text.isprintable() else ascii(text)


def is_private(path: Path) -> bool:
    """Whether only its owner can read the file. True if that cannot be checked."""
    try:
        return not path.stat().st_mode & 0o077
    except OSError:
        return True


def unusable(path: Path, *, is_secret: bool) -> str:
    """Why a file that will be read later cannot be used; empty: it can."""
    name = shown(path)
    try:
        with path.open("rb") as file:
            mode = stat.S_IMODE(os.fstat(file.fileno()).st_mode)
    except OSError as error:
        return f"{name} cannot be read: {error.strerror}"
    if is_secret and mode & 0o077:
        return f"other users have access to the private key {name} (mode {mode:04o}): run chmod 600 on it"
    return ""


def generated_name() -> str:
    """A generated name: the host name and 24 random bits. Among a hundred nodes with one host name, two names are equal in one of
    3,400 meshes."""
    return f"{host_name()}-{os.urandom(3).hex()}"


def host_name() -> str:
    """The name of this host without its domain, as a valid name of a node."""
    return re.sub(r"[^A-Za-z0-9._-]+", "-", socket.gethostname().partition(".")[0])[:64].strip("-.") or "node"


def has_certificate(data_dir: str) -> bool:
    """Whether an authority has certified the node of this data directory."""
    return os.path.exists(Path(data_dir, NODE_CERTIFICATE))


class _Register(msgspec.Struct):
    members: dict[str, msgspec.Raw] = {}


def has_members(data_dir: str) -> bool:
    """Whether the node of this data directory is an authority that other nodes have joined."""
    try:
        return len(msgspec.json.decode(Path(data_dir, AUTHORITY_REGISTER).read_bytes(), type=_Register).members) > 1
    except FileNotFoundError:
        return False
    except (OSError, ValueError):  # it is an authority, and may have some
        return True


def stored_name(path: Path, *, makes: bool) -> str:
    """The name in the file `path`. Without a file: a new name, which is stored there if `makes`.

    Raises:
        ValueError: the file is damaged, or cannot be read or written.
        DiskFull: a new name cannot be stored now. That is no fault of the configuration.
    """
    try:
        name = load_file(path, _decode_name, or_copy=False)
        if name is None:
            name = generated_name()
            if makes and not store_new_file(path, f"{name}\n".encode()):
                return stored_name(path, makes=False)  # another start was faster: its name counts
    except ConfigError as error:
        raise ValueError(f"{error.message}. Or set node_id") from None
    except OSError as error:
        if error.errno in DISK_FAULTS:
            raise DiskFull(f"the node's name cannot be stored in {shown(path)}: {error.strerror}") from None
        raise ValueError(
            f"the node's name cannot be read from {shown(path)}, or written: {error.strerror}; set node_id"
        ) from None
    return name


def _decode_name(data: bytes) -> str:
    name = data.decode("ascii", "replace").strip()
    if not _NAME.fullmatch(name):
        raise ValueError("it contains no valid node name")
    return name


def replace_file(path: Path, data: bytes, *, mode: int | None = None) -> None:
    """Replace the file by `data`, synced to the disk; a link is followed.

    Args:
        mode: of the file; None keeps mode and owner of the old one.
    Raises:
        DiskFull: the disk is full. Conflict: it cannot be written.
    """
    target = Path(os.path.realpath(path))
    beside = target.with_name(f".{target.name[:200]}.{os.getpid()}")
    try:
        old = None if mode is not None else target.stat()
        try:
            _write(beside, data, mode if old is None or mode is not None else stat.S_IMODE(old.st_mode))
            if old is not None and (old.st_uid, old.st_gid) != (os.geteuid(), os.getegid()):
                os.chown(beside, old.st_uid, old.st_gid)
            beside.replace(target)
        except BaseException:
            beside.unlink(missing_ok=True)
            raise
        sync_directory(target.parent)
    except OSError as error:
        raise write_error(path, error) from error


def write_error(path: Path, error: OSError) -> DiskFull | Conflict:
    """The answer to a caller when a file cannot be written."""
    if error.errno in _FULL:
        return DiskFull(f"the disk is full, {shown(path)} was not written; nothing was changed")
    return Conflict(f"{shown(path)} cannot be written ({error.strerror}); nothing was changed", path=str(path))


def _write(path: Path, data: bytes, mode: int | None) -> None:
    path.unlink(missing_ok=True)  # left by a process with this pid that died
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC | os.O_NOFOLLOW
    with os.fdopen(os.open(path, flags, 0o600), "wb") as file:
        file.write(data)
        file.flush()
        if mode is not None:
            os.fchmod(file.fileno(), mode)
        os.fsync(file.fileno())
