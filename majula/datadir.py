"""Files of the data directory. All functions block.

A stored file (`store_file`, `load_file`) carries a checksum, and a copy of it lies beside it, named `NAME.bak`:

- JSON begins with the member `"checksum"`: a whole file, the first line of a revision, each line of a log (`append_log`).
- Any other text ends with the line `checksum: ...`, after spaces if it is short.

The checksum is the CRC-32 of the rest of the file (in a log, of the line) as eight hexadecimal digits. A file without one is
valid: a former version has written it, or somebody has changed it by hand. It gets its checksum, and replaces its
copy, only after its content was found valid.

A file that has vanished reads as one that never existed, but `majula.inventory` keeps that as a loss.
"""

from __future__ import annotations

import codecs
import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final
from zlib import crc32

import msgspec

from majula.errors import ConfigError
from majula.inventory import FOLDER as INVENTORY
from majula.inventory import file_entry
from majula.storage import make_file, read_file, sync_directory, write_beside, write_file, write_synced
from majula.system import files

FORMAT: Final = 1
"""The `version` of the JSON files that this version of Majula writes, and the only one that it reads."""

FILES: Final = {
    "identity.key": "the node gets another key, which others refuse until they forget the old one",
    "node_id": "the node gets another name",
    "boot_epoch": "the node chooses a new number",
    "identity/*.crt": "run `majula node join` again",
    "identity/known.json": "the next key of each node is accepted, so compare them (`majula node identity`)",
    "identity/removed.json": "the node accepts removed nodes until it has linked to another member",
    "authority/authority.key": "the mesh needs a new authority",
    "authority/register.json": "open invites are invalid, no member renews, and the ids of all members are free",
    "auth/tokens.json": "every program needs a new token",
    "auth/audit*.jsonl": "its entries are lost, so rather delete only the damaged line",
    "config/*.revision": "there is no way back to this configuration",
    "proxies.json": "all proxies and mapped paths are gone",
    "flight/*.json": "nothing is lost for the node",
}
"""The stored files of a data directory, as patterns, and what follows if one is removed."""

_DISPENSABLE: Final = ("boot_epoch", "auth/audit*.jsonl", "config/*.revision", "flight/*.json")
"""Those of `FILES` whose damage keeps no node from starting, even without a good copy: no key or right depends on them."""

CACHES: Final = (
    "last_seen.json",
    "peer_addresses.json",
    "server_address.*.json",
    "identity/address.json",
    "identity/servers.json",
    "stores/*.stream.json",
)
"""Stored in the same way, but the node replaces a damaged one by itself."""

COPY: Final = ".bak"

_IN_JSON = re.compile(rb'\{\s*"checksum":\s*"([0-9a-f]{8})",')
_LAST_LINE = re.compile(rb"checksum: ([0-9a-f]{8})\n\Z")


class NewerFormat(ValueError):
    """A newer version of Majula has written the file."""


class Edited(bytes):
    """The content of a file without a checksum. It may have typos, so decoders check it more strictly."""


class _Versioned(msgspec.Struct):
    version: int | str = FORMAT  # a text in crash recordings: Majula's own version


def decode_stored[T](data: bytes, kind: type[T]) -> T:
    """The content of a JSON file with a field `version`.

    Raises:
        NewerFormat: its format is newer than `FORMAT`.
        ValueError: the file is damaged.
    """
    _check_version(data)
    try:
        value = msgspec.json.decode(data, type=kind)
        if isinstance(data, Edited):  # else an unknown field is that of a later version
            _check_fields(value, msgspec.json.decode(data))
    except RecursionError:
        raise ValueError("the JSON is nested too deeply") from None
    return value


def _check_fields(value: object, given: Any) -> None:
    """Raise ValueError for a field of the JSON `given` that decoding it to `value` has ignored."""
    if isinstance(value, msgspec.Struct):
        value = dict(zip(value.__struct_encode_fields__, msgspec.structs.astuple(value), strict=True))
    if isinstance(value, dict) and isinstance(given, dict):
        for name, inner in given.items():
            if name not in value and name != "checksum":
                raise ValueError(f"unknown field {name[:64]!r}; the fields there are {', '.join(value)}")
            _check_fields(value.get(name), inner)
    elif isinstance(value, list | tuple):
        for entry, inner in zip(value, given, strict=False):
            _check_fields(entry, inner)


def _check_version(data: bytes) -> None:
    """Check the version before the rest is decoded: a newer format may have other fields. Raises as `decode_stored`."""
    try:
        version = msgspec.json.decode(data, type=_Versioned).version
    except RecursionError:
        raise ValueError("the JSON is nested too deeply") from None
    if isinstance(version, int) and version > FORMAT:
        raise NewerFormat(f"it has format {version}, this version of Majula reads format {FORMAT}")
    if isinstance(version, int) and version < FORMAT:
        raise ValueError(f"there is no format {version}")


# --- stored files


def copy_of(path: Path) -> Path:
    """Where the copy of a stored file lies."""
    return path.with_name(path.name + COPY)


def effect_of_loss(path: Path) -> str:
    """What follows if a stored file is removed."""
    return next((effect for pattern, effect in FILES.items() if path.match(pattern)), "its content is lost")


def with_checksum(content: bytes) -> bytes:
    """The content as it is stored: a JSON object with a member more, any other text with a line more."""
    if content.startswith(b"{"):
        return b'{"checksum":"%08x",' % crc32(content) + content[1:]
    # Versions without checksums read the node's name from the first 256 bytes of its file.
    content = content.ljust(256) + b"\n" if len(content) < 256 else content
    return content + b"checksum: %08x\n" % crc32(content)


def without_checksum(data: bytes) -> tuple[bytes, bool]:
    """The reverse of `with_checksum`, and whether there was a checksum.

    Raises:
        ValueError: the checksum is that of another content.
    """
    if found := _IN_JSON.match(data):
        content = b"{" + data[found.end() :]
    elif not data.startswith(b"{") and (found := _LAST_LINE.search(data)):
        content = data[: found.start()]
    else:
        return data, False
    if int(found[1], 16) != crc32(content):
        raise ValueError("its checksum is wrong; after a change by hand, delete the checksum")
    return content, True


def store_file(path: Path, content: bytes) -> None:
    """Replace a stored file and its copy atomically; both are on disk when this returns. Modes as with `write_file`.

    Raises:
        OSError: the file could not be written; the old one is unchanged.
    """
    replace_stored_file(path, content)
    sync_directory(path.parent)


def replace_stored_file(path: Path, content: bytes) -> None:
    """Replace a stored file and its copy, without syncing the folder: after a power cut the old file may be there."""
    data = with_checksum(content)
    with _inventoried(path, data):
        _replace(path, data)


def store_new_file(path: Path, content: bytes) -> bool:
    """Store a file unless there is one: then return False and leave it unchanged, whoever made it.

    Raises:
        OSError: the file could not be written.
    """
    data = with_checksum(content)
    with _inventoried(path, data):
        if not make_file(path, data):
            return False
    with suppress(OSError):  # `load_file` makes it later
        write_file(copy_of(path), data)
    return True


def load_file[T](
    path: Path, decode: Callable[[bytes], T], *, or_copy: bool = True, on_copy: Callable[[str], object] | None = None
) -> T | None:
    """What `decode` makes of a stored file's content; None: there is no file.

    Args:
        decode: raises ValueError if it cannot use the content.
        or_copy: take the copy if the file is damaged. The file stays as it is until the next write, so `find_damage` reports it.
        on_copy: gets the reason if the copy is taken. For files that `find_damage` does not report.
    Raises:
        ConfigError: the file is damaged or of a newer version. The message names it and says what to do.
        OSError: it cannot be read.
    """
    entry = file_entry(path)
    was_there = entry is not None and entry.exists()  # first: another process may be making the file
    copied = _read_copy(path)
    try:
        data = files.read_bytes(path)
    except FileNotFoundError:
        if entry is not None and was_there:
            entry.note_missing(copied)
        return None
    try:
        content, has_checksum = _checked(path, data, copied)
        value = decode(content)
    except ValueError as error:
        good = _substitute(path, data, copied, decode)
        if not or_copy or good is None or isinstance(error, NewerFormat):
            raise _unusable(path, error, has_copy=good is not None) from error
        if on_copy is not None:
            on_copy(f"the last good copy of {path.name} is used, as the file is damaged: {error}")
        return decode(good)
    if entry is not None:
        entry.note_read(data)
    if not (has_checksum and copied == data):
        with suppress(OSError):  # a disk that is full or read-only does not keep the node from reading
            if files.owner_of(path) == files.user_id():  # else root would take the file away from the node's user
                store_file(path, content)
    return value


def find_damage(
    data_dir: Path, check: Callable[[Path, bytes], object] = lambda path, content: None, *, only_fatal: bool = False
) -> tuple[str, ...]:
    """A sentence for each stored file that is damaged or of a newer version: its name, the cause, what to do. Changes nothing.

    Args:
        check: raises ValueError if the content of a file is invalid.
        only_fatal: only the files with which a node cannot start.
    """
    found: list[str] = []
    for path in (path for pattern in FILES for path in sorted(data_dir.glob(pattern))):
        copied = _read_copy(path)  # first: of a file that is just being written, it is never the newer one
        with suppress(OSError):  # whoever needs the file says why it cannot be read
            data = files.read_bytes(path)
            try:
                check(path, _checked(path, data, copied)[0])
            except ValueError as error:
                has_copy = _substitute(path, data, copied, partial(check, path)) is not None
                is_fatal = isinstance(error, NewerFormat) or not (has_copy or any(map(path.match, _DISPENSABLE)))
                if is_fatal or not only_fatal:
                    found.append(_unusable(path, error, has_copy=has_copy).message)
    return tuple(found)


def remove_unfinished(data_dir: Path) -> None:
    """Remove new files whose writers were killed before they renamed them. Needs the lock of the directory."""
    for pattern in map(Path, (*FILES, *CACHES, f"{INVENTORY}/*")):
        for path in data_dir.glob(str(pattern.with_name(f".{pattern.name}.*"))):
            with suppress(OSError):  # they only take room
                path.unlink()


# --- logs


def open_log(path: Path) -> None:
    """Make a log ready for `append_log`: restore a damaged one from its copy, and make a missing copy.

    A log that lacks lines of its copy is completed. It is not damaged: a backup of a running node may be like this.

    Raises:
        OSError: it cannot be read.
    """
    copied = _read_copy(path)
    data = read_file(path)
    if not path.exists():
        return
    good = _good(path, copied) or b""
    try:
        whole, _ = _checked(path, data)
        lacks_lines = len(whole) < len(good) and good.startswith(whole)
    except ValueError:
        whole = data[: data.rfind(b"\n") + 1]  # without a copy, its readers omit the damaged lines
        lacks_lines = bool(good)
    with suppress(OSError):  # a full disk does not keep the node from reading
        if lacks_lines:
            write_file(path, good)
            whole = good
        if copied != whole:
            write_file(copy_of(path), whole)


def append_log(path: Path, lines: bytes) -> None:
    """Append lines to a log and its copy; the log is on disk when this returns. Each line has its own checksum.

    Raises:
        OSError: a part may be written; the caller cuts it off.
    """
    if not path.exists():  # in one step: a log is never empty, so that one which was emptied is noticed
        _replace(path, lines)
        sync_directory(path.parent)
        return
    write_synced(path, lines, os.O_APPEND)
    with open(copy_of(path), "ab", opener=files.open_private) as copy:  # not synced: after a power cut it is made anew
        copy.write(lines)


def cut_log(path: Path, size: int) -> None:
    """Cut off what a log has beyond `size` bytes. Needs no room on the disk.

    Raises:
        OSError: it cannot be written.
    """
    for target in (copy_of(path), path):  # the copy first: it never has more than the log
        if target.exists() and target.stat().st_size > size:
            if not size:
                files.remove(target)
                continue
            with target.open("r+b") as file:
                file.truncate(size)
                files.sync(file.fileno())


# --- checks


def _checked(path: Path, data: bytes, copied: bytes = b"") -> tuple[bytes, bool]:
    """The content of a stored file, and whether it had a checksum. Raises ValueError if it is damaged."""
    if not data:
        raise ValueError("it is empty")
    if not any(data):
        raise ValueError("it has only zero bytes")
    if path.suffix == ".jsonl":
        return _checked_log(data), True
    if path.suffix == ".json" and data.startswith((codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        data = data.decode("utf-8-sig" if data.startswith(codecs.BOM_UTF8) else "utf-16").encode()  # saved on Windows
    content, has_checksum = without_checksum(data)
    if path.suffix == ".json":
        _check_version(content)
    if has_checksum:
        return content, True
    if path.suffix == ".revision":
        _check_version(content.partition(b"\n")[0])
    elif path.suffix != ".json":  # a PEM block, or one word
        text = content.strip()
        if not text.endswith(b"-----") if text.startswith(b"-----BEGIN") else b"\n" in text:
            raise ValueError("its end is damaged")
    whole = (_good(path, copied) or b"").rstrip()
    if len(content.rstrip()) < len(whole) and whole.startswith(content):
        raise ValueError("it is cut off")
    return Edited(content), False


def _checked_log(data: bytes) -> bytes:
    """The whole lines of a log: a crash may leave a part of the last one."""
    whole = data[: data.rfind(b"\n") + 1]
    for number, line in enumerate(whole.splitlines(), 1):
        try:
            if not without_checksum(line)[1]:
                _check_version(line)
        except ValueError as error:
            raise ValueError(f"line {number}: {error}") from None
    return whole


def _read_copy(path: Path) -> bytes:
    try:
        return files.read_bytes(copy_of(path))
    except OSError:
        return b""


def _good(path: Path, copied: bytes, decode: Callable[[bytes], object] = bytes) -> bytes | None:
    """The content of a file's copy; None: there is none, or it is damaged too."""
    try:
        content, has_checksum = _checked(path, copied)
        decode(content)
    except ValueError:
        return None
    return content if has_checksum else None


def _substitute(path: Path, damaged: bytes, copied: bytes, decode: Callable[[bytes], object]) -> bytes | None:
    """The content of a damaged file's copy; None: it has no good one, or one of another write, which may lack a revocation.

    A node never leaves an older copy (`_replace`), but somebody may have put one there.
    """
    own, of_copy = (_IN_JSON.match(data) for data in (damaged, copied))
    is_of_another_write = own and of_copy and own[1] != of_copy[1] and damaged[own.end() :] != copied[of_copy.end() :]
    return None if is_of_another_write else _good(path, copied, decode)


@contextmanager
def _inventoried(path: Path, data: bytes) -> Iterator[None]:
    """Tell the inventory of the write that the block makes."""
    entry = file_entry(path)
    if entry is not None:
        entry.note_writing(data)
    yield
    if entry is not None and not entry.exists():
        with suppress(OSError):  # the writer's own sync reports that
            sync_directory(path.parent)  # after a power cut, no entry is without its file
            entry.add()


def _replace(path: Path, data: bytes) -> None:
    """Replace a file and its copy. The copy first, so that it is never older than the file."""
    copy = copy_of(path)
    new_copy = write_beside(copy, data)
    try:
        new = write_beside(path, data)
        try:
            files.replace(new_copy, copy)
            files.replace(new, path)
        finally:
            files.remove(new)
    finally:
        files.remove(new_copy)


def _unusable(path: Path, error: ValueError, *, has_copy: bool) -> ConfigError:
    """What the operator is told about a file that cannot be used."""
    if isinstance(error, NewerFormat):
        return ConfigError(
            f"{path} was written by a newer version of Majula ({error}): start that version, or restore the file from a backup"
        )
    if has_copy:
        repair = f"`{files.command_for('copy', copy_of(path), path)}` restores its last good copy"
    else:
        repair = f"restore it from a backup, or remove it: then {effect_of_loss(path)}"
    return ConfigError(f"{path} is damaged ({error}): {repair}")
