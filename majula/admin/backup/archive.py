"""The archive of `majula backup`: an ordinary tar file. All functions block.

format          "majula backup 1", first, so that a later format is refused before anything else is read
majula.yaml     the node's file
config/...      the secret files and certificates that it names; below `restored`, by their whole path, those of other folders
data/...        the data directory
raft/GROUP      each Raft group, as `majula raft backup` writes it
manifest.json   the `Manifest`, last, with the checksum of a stored file
"""

from __future__ import annotations

import hashlib
import io
import os
import re
import secrets
import tarfile
import zlib
from collections.abc import Mapping
from importlib import import_module
from pathlib import Path, PurePath, PurePosixPath, PureWindowsPath
from typing import IO, Annotated, Any, Final

import msgspec

from majula.datadir import with_checksum, without_checksum
from majula.storage import sync_directory
from majula.system import NAME, files
from majula.system.folders import name_problem

FORMAT: Final = 1
NODE_FILE: Final = "majula.yaml"
CONFIG: Final = "config"
ELSEWHERE: Final = "restored"
DATA: Final = "data"
RAFT: Final = "raft"

_FORMAT_ENTRY: Final = "format"
_FORMAT_LINE: Final = re.compile(rb"majula backup ([0-9]{1,9})\n")
_MANIFEST: Final = "manifest.json"
_MANIFEST_BYTES: Final = 64 << 20
_PIECE_BYTES: Final = 1 << 20

_DECOMPRESSORS: Final = {b"\x1f\x8b": "gzip", b"BZh": "bz2", b"\xfd7zXZ": "lzma", b"\x5d\0\0": "lzma"}
"""Modules of the standard library, by the first bytes of their files. A build of Python may lack some."""
_OTHER_WRAPPERS: Final = {
    b"\x28\xb5\x2f\xfd": "zstd",
    b"\x04\x22\x4d\x18": "lz4",
    b"PK\3\4": "zip",
    b"age-encryption": "age",
    b"-----BEGIN ": "an encryption tool",
}

_NO_BACKUP: Final = "it is no archive of `majula backup`, or its beginning is damaged"


class BadArchive(Exception):
    """An archive cannot be used. The text says why."""


class NamedFile(msgspec.Struct, frozen=True):
    """A file that the configuration names."""

    place: tuple[str, ...]
    """The keys that lead to its name."""
    path: str
    """The path that the file had."""
    entry: str
    """The name of its entry in the archive."""


class Manifest(msgspec.Struct, kw_only=True):
    """What an archive has."""

    format: int = FORMAT
    majula: str
    """The version that wrote it."""
    node_id: str
    made_at: Annotated[int, msgspec.Meta(ge=0, le=253_402_300_799)]
    """When it was made, in seconds since 1970, up to the year 9999."""
    directory: str
    """Where the relative paths of the configuration began."""
    named_files: list[NamedFile] = []
    voters: dict[str, tuple[str, ...]] = {}
    """The voters of each Raft group in the archive, by its log."""
    missing: list[str] = []
    """A sentence for each thing that belongs in the archive, but could not be included."""
    left_out: list[str] = []
    """A sentence for each thing that the operator did not want in the archive."""
    sha256: dict[str, str] = {}
    """The digest of each entry, by its name."""


def path_of_origin(path: str) -> PurePath:
    """An absolute path of the machine that has made an archive, by the rules of its system."""
    return PurePosixPath(path) if path.startswith("/") else PureWindowsPath(path)


def entry_elsewhere(path: str) -> str:
    """The entry of a file that does not lie beside the node's file. A drive or a server becomes a folder."""
    if not path.startswith("/"):
        path = "/" + "/".join(re.findall(r"[^\\/:?]+", path))
    return f"{CONFIG}/{ELSEWHERE}{path}"


def secret_variables(given: Mapping[str, Any]) -> list[str]:
    """The secrets of a configuration that are `env:NAME`. An archive does not have them."""
    return list(stand_ins(given))


def stand_ins(given: Mapping[str, Any]) -> dict[str, str]:
    """A value for each `env:NAME`, with which the configuration can be read outside the node's environment."""
    nats = given.get("nats")
    issuers = given.get("token_issuers")
    values: list[tuple[object, str]] = []
    if isinstance(issuers, list):
        values += [(entry.get("key"), "") for entry in issuers if isinstance(entry, dict)]  # no text fits all algorithms
    if isinstance(tokens := given.get("tokens"), list):
        values += [(entry.get("secret"), secrets.token_hex(32)) for entry in tokens if isinstance(entry, dict)]
    values.append((given.get("token"), secrets.token_hex(32)))
    if isinstance(nats, dict):
        values.append((nats.get("password"), secrets.token_hex(32)))
    return {name: value for name, value in values if isinstance(name, str) and name.startswith("env:")}


class ArchiveWriter:
    """Writes an archive to a stream. Without `finish` it has no manifest, and is refused as cut."""

    def __init__(self, out: IO[bytes], manifest: Manifest) -> None:
        self._out = out
        self._manifest = manifest
        self._written = 0
        self._write(_FORMAT_ENTRY, io.BytesIO(b"majula backup %d\n" % FORMAT))

    def add(self, name: str, content: IO[bytes]) -> None:
        """Add an entry. content: a file that nobody changes meanwhile."""
        self._manifest.sha256[name] = self._write(name, content)

    def finish(self) -> None:
        self._write(_MANIFEST, io.BytesIO(with_checksum(msgspec.json.format(msgspec.json.encode(self._manifest)))))
        self._put(bytes(2 * tarfile.BLOCKSIZE))
        self._put(bytes(-self._written % tarfile.RECORDSIZE))
        self._out.flush()

    def _write(self, name: str, content: IO[bytes]) -> str:
        # Not by a TarFile: after a failure, its finalizer would write to the stream again.
        header = tarfile.TarInfo(name)
        header.size = content.seek(0, os.SEEK_END)
        header.mode = 0o600
        header.mtime = self._manifest.made_at
        self._put(header.tobuf())
        digest = hashlib.sha256()
        content.seek(0)
        while piece := content.read(_PIECE_BYTES):
            digest.update(piece)
            self._put(piece)
        self._put(bytes(-header.size % tarfile.BLOCKSIZE))
        return digest.hexdigest()

    def _put(self, data: bytes) -> None:
        self._out.write(data)
        self._written += len(data)


def unpack(source: io.BufferedReader, folder: Path) -> Manifest:
    """Write the entries of an archive, which may be compressed, into an empty folder, synced, and check them all.

    Raises:
        BadArchive, OSError: the folder may have some entries.
    """
    plain = _decompressed(source)
    try:
        tar = tarfile.open(fileobj=plain, mode="r|")  # noqa: SIM115 - its error has another meaning than later ones
    except tarfile.TarError:
        raise BadArchive(_NO_BACKUP) from None
    try:
        with tar:
            manifest = _unpack(tar, folder)
    except tarfile.TarError as error:
        raise BadArchive(f"it is cut or damaged ({error})") from None
    for inner, _, _ in os.walk(folder):
        sync_directory(Path(inner))
    return manifest


class _Decompressing(io.RawIOBase):
    """Reads through a module of `_DECOMPRESSORS`. `tarfile` itself would check no checksum, and read only the first stream."""

    def __init__(self, module: Any, source: IO[bytes]) -> None:
        self._file = module.open(source)
        self._failures = (EOFError, OSError, zlib.error, getattr(module, "LZMAError", EOFError))

    def readinto(self, buffer: Any) -> int:
        try:
            return int(self._file.readinto(buffer))
        except self._failures as error:
            if isinstance(error, OSError) and error.errno is not None:  # of the disk, not of the content
                raise
            raise BadArchive(f"it is cut or damaged ({error})") from None


def _decompressed(source: io.BufferedReader) -> Any:
    head = source.peek()
    advice = "unpack it, also into a pipe to `majula restore -`"
    for magic, tool in _OTHER_WRAPPERS.items():
        if head.startswith(magic):
            raise BadArchive(f"it is packed by {tool}: {advice}")
    for magic, module in _DECOMPRESSORS.items():
        if head.startswith(magic):
            try:
                return _Decompressing(import_module(module), source)
            except ImportError:
                raise BadArchive(f"it is compressed, and this Python lacks the module {module}: {advice}") from None
    return source


def _unpack(tar: tarfile.TarFile, folder: Path) -> Manifest:
    """Unpack the entries, and return the manifest.

    An archive that was extracted and packed again has its entries in any order, and also folders.
    """
    digests: dict[str, str] = {}
    manifest = None
    has_format = False
    while not (has_format and manifest is not None and len(digests) >= len(manifest.sha256)):
        if (entry := tar.next()) is None:
            break
        name = entry.name.removeprefix("./")
        if entry.isdir():
            continue
        if name == _FORMAT_ENTRY:
            _check_format(_content(tar, entry).read(64))
            has_format = True
        elif name == _MANIFEST:
            manifest = _decode_manifest(_content(tar, entry).read(min(entry.size, _MANIFEST_BYTES)))
        elif _is_entry_name(name):
            if any(map(name_problem, name.split("/"))):
                raise BadArchive(f"it has the entry {name!r}, and {NAME} has no file of such a name")
            try:
                digests[name] = _store(_content(tar, entry), folder, name)
            except FileExistsError, NotADirectoryError:
                raise BadArchive(f"it has the entry {name!r} twice") from None
        else:
            raise BadArchive(f"it has the entry {name!r}, which `majula backup` does not write")
    if not has_format:
        raise BadArchive(_NO_BACKUP)
    if manifest is None:
        raise BadArchive("it is cut or damaged: its manifest is missing")
    _check_entries(manifest, digests)
    _check_end(tar)
    return manifest


def _check_format(line: bytes) -> None:
    if not (found := _FORMAT_LINE.fullmatch(line)):
        raise BadArchive(_NO_BACKUP)
    if int(found[1]) != FORMAT:
        raise BadArchive(f"it has format {int(found[1])}, and this version of Majula reads format {FORMAT}: update Majula")


def _is_entry_name(name: str) -> bool:
    first, *rest = name.split("/")
    if not rest:
        return name == NODE_FILE
    return first in (CONFIG, DATA, RAFT) and name.isprintable() and not {"", ".", ".."}.intersection(rest)


def _content(tar: tarfile.TarFile, entry: tarfile.TarInfo) -> IO[bytes]:
    content = tar.extractfile(entry) if entry.type == tarfile.REGTYPE else None
    if content is None:
        raise BadArchive(f"its entry {entry.name!r} is not a regular file")
    return content


def _store(content: IO[bytes], folder: Path, name: str) -> str:
    for parent in reversed(Path(name).parents):
        files.make_private_folder(folder / parent)
    digest = hashlib.sha256()
    with open(folder / name, "xb", opener=files.open_private) as out:
        while piece := content.read(_PIECE_BYTES):
            digest.update(piece)
            out.write(piece)
        out.flush()
        files.sync(out.fileno())
    return digest.hexdigest()


def _decode_manifest(data: bytes) -> Manifest:
    try:
        content, has_checksum = without_checksum(data)
        manifest = msgspec.json.decode(content, type=Manifest) if has_checksum else None
    except ValueError:
        manifest = None
    if manifest is None:
        raise BadArchive("its manifest is damaged")
    return manifest


def _check_entries(manifest: Manifest, digests: dict[str, str]) -> None:
    for name in sorted(manifest.sha256.keys() | digests.keys()):
        if manifest.sha256.get(name) != digests.get(name):
            raise BadArchive(f"it is damaged: the entry {name!r} differs from its manifest")
    named = [file.entry for file in manifest.named_files]
    is_in_place = all(entry.startswith(f"{CONFIG}/") for entry in named)
    if not is_in_place or not digests.keys() >= {NODE_FILE, *named, *(f"{RAFT}/{group}" for group in manifest.voters)}:
        raise BadArchive("its manifest is damaged")


def _check_end(tar: tarfile.TarFile) -> None:
    """Check that only zeros follow the manifest, up to the end of a record."""
    assert tar.fileobj is not None
    while piece := tar.fileobj.read(tarfile.RECORDSIZE):
        if any(piece):
            raise BadArchive("its end is damaged, or something was appended to it")
    if tar.fileobj.tell() % tarfile.RECORDSIZE:
        raise BadArchive("its end is cut off")
