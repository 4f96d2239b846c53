"""Read and write files: the configuration, secrets beside it, the generated name of a node.

Writing is atomic: write a new file beside the old one, sync it, and rename it over the old one.
"""

from __future__ import annotations

import os
import re
import socket
import stat
from collections.abc import Mapping
from pathlib import Path, PureWindowsPath

import msgspec

from majula.config.document import ESCAPE_ADVICE, MAX_BYTES, quote
from majula.datadir import load_file, store_new_file
from majula.errors import ConfigError, Conflict, DiskFull
from majula.identity.settings import AUTHORITY_REGISTER, NODE_CERTIFICATE
from majula.storage import DISK_FAULTS, failed_write
from majula.system import FULL_DISK_ERRORS, HAS_WINDOWS_PATHS, files
from majula.system.files.atomic import NewFile
from majula.wire.saved_text import decode_saved, is_utf16

MAX_SECRET_BYTES = 4_096
_NAME = re.compile(r"[A-Za-z0-9._-]{1,128}")
_HOME = re.compile(rf"~([^/{re.escape(os.sep)}]*)")
_VARIABLE = re.compile(r"\$(?:([A-Za-z_][A-Za-z0-9_]*)|\{([^}]+)\})")
_PERCENT_VARIABLE = re.compile(r"%([A-Za-z_][\w()]*)%")
_CONTROL = re.compile(r"[\x00-\x1f]")


def read_limited(path: Path) -> bytes:
    """The file, but at most one byte more than the size limit, so that a device or an endless pipe cannot fill the memory.

    Raises:
        OSError: it cannot be read. ValueError: the path contains a NUL.
    """
    with path.open("rb") as file:
        return file.read(MAX_BYTES + 1)


def read_secret(path: Path, *, is_wrapped: bool = False) -> str:
    """The first line of a file that other users cannot read. is_wrapped: all its lines.

    Raises:
        ValueError: it cannot be used. The text has the cause and the next step, and no content of the file.
    """
    name = shown(path)
    try:
        with os.fdopen(files.open_to_read(path), "rb") as file:
            if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
                raise ValueError(f"{name} is not a regular file")
            if exposure := files.exposure_of_secret(path, file.fileno(), shown=name):
                raise ValueError(f"other users have access to the secret in {name} {exposure}")
            if (owner := files.owner_of(file.fileno())) not in (files.user_id(), 0):
                raise ValueError(f"the secret in {name} belongs to another user (uid {owner})")
            data = file.read(2 * (MAX_SECRET_BYTES + 2))  # UTF-16 has a mark, and takes two bytes for one
    except OSError as error:
        raise ValueError(f"{name} cannot be read: {error.strerror}") from None
    try:
        if is_utf16(data):
            data = decode_saved(data).encode()
        line = data if is_wrapped else data.partition(b"\n")[0].rstrip(b"\r")
        text = decode_saved(line)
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
        ValueError: a variable is not set, there is no such user, or as `_check_for_windows`.
    """
    literal = base / text
    if HAS_WINDOWS_PATHS:
        _check_for_windows(text, literal, environment)
    if not (text.startswith("~") or "$" in text) or os.path.lexists(literal):
        return literal
    home = ""
    if begin := _HOME.match(text):
        try:
            home = files.home_of(begin[1], environment, uid)
        except KeyError:
            raise ValueError(
                f"{quote(begin[0])} is the home directory of a user who does not exist: write the whole path"
            ) from None
        text = text[begin.end() :]

    def value(found: re.Match[str]) -> str:
        name = found[1] or found[2]
        if not environment.get(name):
            raise ValueError(f"the environment variable {quote(name)} is not set or empty")
        return environment[name]

    return base / (home + _VARIABLE.sub(value, text))


def _check_for_windows(text: str, literal: Path, environment: Mapping[str, str]) -> None:
    """Raise ValueError for a Windows path that would lead elsewhere than its author means."""
    written = PureWindowsPath(text)
    has_no_root = bool(written.drive) and not written.root  # Windows keeps a working directory for each drive
    if _CONTROL.search(text) or (has_no_root and not text.isprintable()):
        raise ValueError(f"expected a path, got {quote(text)}; {ESCAPE_ADVICE}")
    if has_no_root:
        raise ValueError(f"{quote(text)} has no backslash after its drive: write the whole path")
    for found in _PERCENT_VARIABLE.finditer(text):
        is_variable = found.start() == 0 or found[1].upper() in environment  # else it may be a name, as in `caf%C3%A9`
        if is_variable and not os.path.lexists(literal):
            raise ValueError(f"{quote(found[0])} is not replaced in this file: write {quote('${' + found[1] + '}')}")


def file_signature(path: Path | None) -> tuple[int, int, int] | None:
    """A value that changes when the file is written or replaced; None: there is no file."""
    try:
        found = None if path is None else path.stat()
    except OSError:
        return None
    return None if found is None else (found.st_ino, found.st_mtime_ns, found.st_size)


def secret_signature(path: str) -> tuple[object, ...]:
    """As `file_signature`, but a change of the rights counts too. On Windows, `st_ctime` shows no change at all."""
    try:
        found = os.stat(path)
        return found.st_ctime_ns, found.st_mtime_ns, found.st_ino, found.st_size, files.exposure(path)
    except OSError:  # the read says why
        return ()


def shown(path: Path) -> str:
    """A path for messages: whole, and without control characters, which could harm a terminal."""
    text = str(path)
    return text if text.isprintable() else ascii(text)


def exposure_of(path: Path) -> files.Exposure | None:
    """How other users have access to the file. None also if that cannot be checked."""
    try:
        return files.exposure(path)
    except OSError:
        return None


def unusable(path: Path, *, is_secret: bool) -> str:
    """Why a file that will be read later cannot be used; empty: it can."""
    name = shown(path)
    try:
        with path.open("rb") as file:
            exposure = files.exposure_of_secret(path, file.fileno(), shown=name) if is_secret else None
    except OSError as error:
        return f"{name} cannot be read: {error.strerror}"
    return f"other users have access to the private key {name} {exposure}" if exposure else ""


def read_unless_pipe(file: str) -> bytes:
    """Read a file as `read_limited` does. Raises OSError, and ValueError for a pipe: reading one would wait for its writer."""
    path = Path(file)
    if path.is_fifo():
        raise ValueError(f"{path.name} is a pipe, not a file")
    return read_limited(path)


def can_write_in(folder: Path) -> bool:
    """Whether the node may make files in this folder, and the folder itself if it is missing."""
    nearest = next(filter(os.path.lexists, (folder, *folder.parents)), folder)
    return os.path.isdir(nearest) and os.access(nearest, os.W_OK | os.X_OK)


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
        return len(msgspec.json.decode(files.read_bytes(Path(data_dir, AUTHORITY_REGISTER)), type=_Register).members) > 1
    except FileNotFoundError:
        return False
    except OSError, ValueError:  # it is an authority, and may have some
        return True


def stored_name(path: Path, *, makes: bool) -> str:
    """The name in the file `path`. Without a file: a new name, which is stored there if `makes`.

    Raises:
        ValueError: the file is damaged, or cannot be read or written.
        DiskFull: a new name cannot be stored now. That is no fault of the configuration.
    """
    try:
        name = load_file(path, _decode_name)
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
        mode: the file's permissions; None keeps mode and owner of the old one.
    Raises:
        DiskFull: the disk is full. Conflict: it cannot be written.
    """
    try:
        with NewFile(path) as new:
            new.out.write(data)
            new.out.flush()
            if mode is None:
                files.copy_access(new.target, new.path, new.out.fileno())
            else:
                files.set_mode(new.out.fileno(), mode)
            new.commit()
    except OSError as error:
        raise write_error(path, error) from error


def write_error(path: Path, error: OSError) -> DiskFull | Conflict:
    """The answer to a caller when a file cannot be written."""
    if error.errno in FULL_DISK_ERRORS:
        return failed_write(DiskFull, f"the disk is full, {shown(path)} was not written")
    return failed_write(Conflict, f"{shown(path)} cannot be written ({error.strerror})", path=str(path))
