"""`majula backup`: one archive of a node, running or stopped.

It takes every file of the data directory but `LEFT_OUT`. The node replaces these files as a whole, so each is consistent.
Stores, Raft groups and retained values are not like that: see `databases`. The command takes no lock,
so it never keeps a node from starting.
"""

from __future__ import annotations

import errno
import gzip
import io
import os
import secrets
import shutil
import stat
import sys
import time
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path
from tempfile import SpooledTemporaryFile, TemporaryDirectory
from typing import IO, Any, Final, cast

import msgspec
import psutil

import majula
from majula.admin.backup import archive
from majula.admin.backup.archive import ArchiveWriter, Manifest, NamedFile
from majula.admin.backup.databases import STORES, Databases
from majula.admin.machine import background
from majula.api import folders
from majula.api.local_sockets import LOCK
from majula.api.sdk.backup_file import why_of_a_node
from majula.config.changes.compare import NAMED_BY, entry_name
from majula.config.files import shown
from majula.config.load import LoadedConfig, Surroundings, read_file, read_node_config
from majula.config.plain import given_values
from majula.config.schema.signaling_server import ServerNode
from majula.config.stores import with_dead_letters
from majula.errors import DiskFull, MajulaError
from majula.identity.files import KEY, has_foreign_certificate
from majula.inventory import group_entry, store_entry
from majula.runner.exits import BAD_CONFIG, CANNOT_WRITE, INCOMPLETE, USAGE, NodeExit
from majula.runner.stored_files import damaged_files, missing_files
from majula.storage import not_stored
from majula.store.file import check_no_loss
from majula.store.operations import DEAD
from majula.system import files
from majula.system.files.atomic import NewFile
from majula.system.terminal import is_terminal
from majula.topics.retained_file import DAMAGED as DAMAGED_RETAINED_FILE
from majula.topics.retained_file import FILE as RETAINED_FILE

LEFT_OUT: Final = {
    LOCK: "it belongs to a process",
    "flight": "recordings of crashes",
    "transfers": "they belong to files that the archive does not have",
    "authority/stamp-*": "its absence tells the authority of the restore",
    "raft": "an old file would make a member forget its votes; the archive has the keys of each group",
    RETAINED_FILE: "the archive has a consistent copy under this name",
    f"{RETAINED_FILE}-*": "they are part of that copy",
    DAMAGED_RETAINED_FILE: "the node has taken from it what is readable",
    "stores/*.sqlite3": "the archive has a consistent copy under this name",
    "stores/*.sqlite3-wal": "it is part of that copy",
    "stores/*.reserve": "it only takes room",
    "stores/*.new": "it is not finished",
    "stores/*.new-journal": "it is not finished",
    ".*.[0-9]*.????????": "it is not finished",
    "*/.*.[0-9]*.????????": "it is not finished",
    ".restore": "it is not finished",
    "lost+found": "it belongs to the file system",
    "node.log*": "the log, if it has the same folder",
}
"""The files and folders of a data directory that are not copied, and why."""

_IN_MEMORY_BYTES: Final = 1 << 20
_GZIP_SUFFIXES: Final = (".gz", ".tgz")
_OTHER_SUFFIXES: Final = (".xz", ".txz", ".bz2", ".tbz2", ".zst", ".lz4", ".zip", ".7z", ".gpg", ".age", ".enc")
"""The suffixes that promise a compression or an encryption that the archive would not have."""


class BackupOptions(msgspec.Struct, frozen=True):
    """The options of the command line."""

    file: str
    """The path of the archive; `-` for standard output."""
    config: str | None = None
    without: tuple[str, ...] = ()
    """The names of the stores and Raft groups to leave out."""


def backup(options: BackupOptions) -> None:
    """Write the archive, and say what it has.

    Raises:
        NodeExit: INCOMPLETE after an archive was written; after any other code, none was.
    """
    file = _node_file(options.config)
    directory = _working_directory(file)
    loaded = _load(file, directory)
    config = loaded.config
    names = {store.name for store in with_dead_letters(config.stores)} | {group.group for group in config.raft}
    names |= _stored_names(Path(config.data_dir))
    if unknown := sorted(set(options.without) - names):
        raise NodeExit(USAGE, f"--without: {config.node_id} has no store or Raft group {unknown[0]!r}")
    manifest = Manifest(majula=majula.__version__, node_id=config.node_id, made_at=int(time.time()), directory=str(directory))

    def write(out: IO[bytes], scratch_parent: Path) -> None:
        with _scratch_folder(scratch_parent) as scratch:
            _Collector(loaded, file, manifest, ArchiveWriter(out, manifest), scratch).run(options.without)

    if options.file == "-":
        name = "standard output"
        _to_output(write)
    else:
        name = files.quoted(shown(_to_file(write, _target(options.file, file, loaded), manifest)))
    _report(manifest, loaded, name, sys.stderr if options.file == "-" else sys.stdout)


def named_files(given: Any, key: str = "", place: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], str]]:
    """The place and the path, as it is written, of each secret file, key and certificate that a configuration names."""
    if key == "payload":  # the value of an application, whose keys mean nothing here
        return
    if isinstance(given, dict):
        for name, inner in given.items():
            yield from named_files(inner, name, (*place, name))
    elif isinstance(given, list):
        for at, entry in enumerate(given):
            if isinstance(entry, dict):
                name = entry_name(key, entry, at) if key in NAMED_BY else at
                yield from named_files(entry, "", (*place, str(name)))
    elif isinstance(given, str) and given:
        if key.endswith("_file"):
            yield place, given
        elif key in ("token", "password", "key", "secret") and given.startswith("file:"):
            yield place, given.removeprefix("file:")


@contextmanager
def _scratch_folder(parent: Path) -> Iterator[Path]:
    """A private temporary folder. On Windows, not every Python makes a `TemporaryDirectory` private."""
    with TemporaryDirectory(prefix=".majula-backup-", dir=parent) as outer:
        scratch = Path(outer, secrets.token_hex(4))
        files.make_private_folder(scratch)
        yield scratch


# --- the node


def _node_file(given: str | None) -> Path:
    if given is not None:
        return Path(given).absolute()
    for file in (folders.node_file(), Path(folders.FILE_NAME).absolute()):
        if os.access(file, os.F_OK):  # not by `stat`, which a 32-bit system may refuse for a date after 2038
            return file
    raise NodeExit(USAGE, "this user has no node of `majula up` or `join`: name the file of another node with --config")


def _working_directory(file: Path) -> Path:
    """Where the relative paths of the file begin."""
    in_use = background.data_dir_in_use(file)
    if in_use is not None and (pid := background.pid_of(in_use)) is not None:
        with suppress(OSError, psutil.Error):
            if directory := psutil.Process(pid).cwd():
                return Path(directory)
    return file.parent if file == folders.node_file() else Path.cwd()


def _load(file: Path, directory: Path) -> LoadedConfig:
    text = read_file(file)
    # The node has its environment, and this command may have another one.
    stand_ins = archive.stand_ins(given_values(text))
    loaded = read_node_config(text, shown(file), replace(Surroundings.own(directory=directory), secrets=stand_ins))
    data_dir = Path(loaded.config.data_dir)
    in_use = background.data_dir_in_use(file)
    if isinstance(loaded.config, ServerNode):
        raise NodeExit(USAGE, f"{shown(file)} is of a stand-alone signaling server: copy it and {shown(data_dir)} with tar")
    if in_use is not None and os.path.realpath(in_use) != os.path.realpath(data_dir):
        raise NodeExit(BAD_CONFIG, f"the node runs with data_dir {shown(in_use)}, and its file names another: take that back")
    if not os.path.isdir(data_dir):
        raise NodeExit(BAD_CONFIG, f"there is no {shown(data_dir)}: run this as the node's user, and in its working directory")
    return loaded


def _stored_names(data_dir: Path) -> set[str]:
    """The stores that have a file, also if they are not configured any more."""
    return {path.stem for path in (data_dir / STORES).glob("*.sqlite3")}


class _Collector:
    """Puts the parts of a node into an archive, and what it cannot read into `Manifest.missing`."""

    def __init__(self, loaded: LoadedConfig, file: Path, manifest: Manifest, writer: ArchiveWriter, scratch: Path) -> None:
        self._loaded = loaded
        self._file = file
        self._manifest = manifest
        self._writer = writer
        self._scratch = scratch
        self._config = loaded.config
        self._data_dir = Path(loaded.config.data_dir)

    def run(self, without: tuple[str, ...]) -> None:
        status = background.status_of(self._config)
        self._writer.add(archive.NODE_FILE, io.BytesIO(self._loaded.text))
        self._add_named_files()
        # Run directory and groups may lie in the data directory, under any name.
        others = (str(self._file), self._config.run_dir, *(group.dbpath for group in self._config.raft))
        # A restored node does not miss what is left out on purpose.
        entries = [store_entry(self._data_dir, name + suffix) for name in without for suffix in ("", DEAD)]
        entries += [group_entry(self._data_dir, name) for name in without]
        others += tuple(str(entry.path) for entry in entries)
        self._add_folder(self._data_dir, "", {os.path.realpath(path) for path in others})
        self._manifest.missing += missing_files(self._data_dir)
        self._manifest.missing += damaged_files(self._data_dir, self._config.node_id)
        if has_foreign_certificate(self._data_dir):
            self._manifest.missing.append(f"its key: the certificate is of another key. Put the former {KEY} back, or join again")
        if status is not None:
            self._manifest.missing += [f"changes that the node has only in memory: {one.text}" for one in status.unstored]
        databases = Databases(self._config, status)
        self._add_retained(databases)
        self._add_stores(databases, without)
        self._add_groups(databases, without)
        self._writer.finish()

    def _add_named_files(self) -> None:
        around = Surroundings.own(directory=Path(self._manifest.directory))
        entries: dict[Path, str] = {}
        for place, text in named_files(self._loaded.given):
            path = Path(os.path.abspath(around.path(text)))
            if path not in entries:
                # A restore puts it beside the node's file, where its whole former path keeps it apart from others.
                if path.is_relative_to(self._file.parent):
                    entries[path] = f"{archive.CONFIG}/{path.relative_to(self._file.parent).as_posix()}"
                else:
                    entries[path] = archive.entry_elsewhere(str(path))
                self._add_file(path, entries[path])
            if entries[path] in self._manifest.sha256:
                self._manifest.named_files.append(NamedFile(place, str(path), entries[path]))

    def _add_folder(self, folder: Path, prefix: str, skipped: set[str]) -> None:
        """Add the files below a folder. Links are followed, as the node follows them. skipped: real paths."""
        skipped = skipped | {os.path.realpath(folder)}  # a link to a folder above would never end
        try:
            names = sorted(os.listdir(folder))
        except OSError as error:
            self._manifest.missing.append(f"{shown(folder)}: {error.strerror}")
            return
        for name in names:
            path = folder / name
            relative = prefix + name
            if any(fnmatchcase(relative, pattern) for pattern in LEFT_OUT) or os.path.realpath(path) in skipped:
                continue
            if os.path.isdir(path):
                self._add_folder(path, f"{relative}/", skipped)
            else:
                self._add_file(path, f"{archive.DATA}/{relative}", may_vanish=not os.path.islink(path))

    def _add_file(self, path: Path, entry: str, *, may_vanish: bool = False) -> None:
        """Add a file by a copy, as the header has the size and a log may grow or shrink."""
        with SpooledTemporaryFile(_IN_MEMORY_BYTES, dir=str(self._scratch)) as copy:
            try:
                if not entry.isprintable():
                    raise OSError(0, "its name is not printable")
                if may_vanish and stat.S_ISSOCK(path.stat().st_mode):
                    return
                if not stat.S_ISREG(path.stat().st_mode):
                    raise OSError(0, "it is not a regular file")
                with open(files.open_to_read(path), "rb") as source:
                    shutil.copyfileobj(source, copy)
            except OSError as error:
                if isinstance(not_stored(error), DiskFull):
                    raise
                if not (may_vanish and isinstance(error, FileNotFoundError)):
                    self._manifest.missing.append(f"{shown(path)}: {error.strerror}")
                return
            self._writer.add(entry, copy)

    def _add_retained(self, databases: Databases) -> None:
        if not self._config.retained_on_disk:
            return
        if failure := databases.save_retained():
            self._manifest.missing.append(f"the retained values that the node has only in memory: {failure}")
        if os.path.exists(self._data_dir / RETAINED_FILE):
            with self._copying("the retained values", f"{archive.DATA}/{RETAINED_FILE}") as copy:
                if damage := databases.copy_retained(copy):
                    self._manifest.missing.append(f"some retained values: {damage}")

    def _add_stores(self, databases: Databases, without: tuple[str, ...]) -> None:
        configured = {store.name: store.engine for store in with_dead_letters(self._config.stores)}
        stored = _stored_names(self._data_dir)
        # A store comes before its dead letters: a message that moves there meanwhile is in both, never in neither.
        for name in sorted(stored | configured.keys()):
            if name in without or (name.removesuffix(DEAD) in without and name in configured):
                self._manifest.left_out.append(f"the store {name}")
                continue
            if configured.get(name) == "nats":
                advice = f"use `nats stream backup` for it, and `--without {name.removesuffix(DEAD)}` here"
                self._manifest.missing.append(f"the store {name}: it is on JetStream; {advice}")
            if name in stored or configured[name] == "sqlite":
                with self._copying(f"the store {name}", f"{archive.DATA}/{STORES}/{name}.sqlite3") as copy:
                    if damage := databases.copy_store(name, copy):
                        self._manifest.missing.append(f"the store {name}: {damage}")
                    elif configured.get(name) == "sqlite":
                        check_no_loss(copy, self._data_dir / STORES / copy.name)

    def _add_groups(self, databases: Databases, without: tuple[str, ...]) -> None:
        for group in self._config.raft:
            if group.group in without:
                self._manifest.left_out.append(f"the Raft group {group.group}")
            elif not group.learner:  # its copy belongs to the backups of the voters
                with self._copying(f"the Raft group {group.group}", f"{archive.RAFT}/{group.group}") as copy:
                    self._manifest.voters[group.group], damage = databases.copy_group(group, copy)
                    if damage:
                        self._manifest.missing.append(f"the Raft group {group.group}: {damage}")

    @contextmanager
    def _copying(self, what: str, entry: str) -> Iterator[Path]:
        """Add the file that the block makes. So a database that fails midway leaves no part, and a slow pipe holds none up."""
        with TemporaryDirectory(dir=self._scratch) as folder:
            copy = Path(folder, Path(entry).name)
            try:
                yield copy
            except MajulaError as error:
                self._manifest.missing.append(f"{what}: {error.message}")
                return
            with copy.open("rb") as content:
                self._writer.add(entry, content)


# --- the output

_Write = Callable[[IO[bytes], Path], None]


def _target(given: str, file: Path, loaded: LoadedConfig) -> Path:
    target = Path(os.path.realpath(given))  # a symbolic link stays one
    if given.endswith(("/", os.sep)) or (
        os.path.exists(given or ".") and not os.path.isfile(given)
    ):  # renaming would replace a device
        raise NodeExit(USAGE, f"{shown(Path(given))} is not a regular file: give the name of one, or - for a pipe")
    if (suffix := target.suffix.lower()) in _OTHER_SUFFIXES:
        raise NodeExit(USAGE, f"the command writes .tar and .tar.gz, not {suffix}: pipe `majula backup -` to the tool for that")
    for own in (str(file), *loaded.own_paths):
        if target.is_relative_to(os.path.realpath(own)):
            raise NodeExit(USAGE, f"{shown(target)} would lie among the node's own files: give another place")
    if reason := why_of_a_node(Path(given)):
        raise NodeExit(USAGE, f"{shown(target)} {reason}: give another place")
    return target


def _to_output(write: _Write) -> None:
    if is_terminal(sys.stdout):
        raise NodeExit(USAGE, "the archive has keys, and is not written to a terminal: give a FILE, or use a pipe")
    is_file = stat.S_ISREG(os.fstat(1).st_mode)
    try:
        if is_file:
            with suppress(PermissionError):  # the shell of another user has opened it, as before `sudo -u`
                files.set_mode(1, 0o600)
        write(sys.stdout.buffer, files.large_temporary_folder())
        if is_file:
            files.sync(1)
    except OSError as error:
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)  # Python flushes it once more at the end
        raise NodeExit(CANNOT_WRITE, f"{error.filename or 'the archive'} cannot be written: {error.strerror}") from error


def _to_file(write: _Write, target: Path, manifest: Manifest) -> Path:
    """Write the archive to disk, and return the path of its file."""
    try:
        with NewFile(target) as new:
            if files.exposure(new.path, new.out.fileno()):
                raise NodeExit(USAGE, f"the disk of {shown(target)} lets other users read keys: {files.PRIVATE_DISK_ADVICE}")
            is_compressed = target.suffix.lower() in _GZIP_SUFFIXES
            with gzip.GzipFile("", "wb", compresslevel=6, fileobj=new.out) if is_compressed else nullcontext(new.out) as out:
                written = _Checksummed(cast("IO[bytes]", out))
                write(cast("IO[bytes]", written), target.parent)
            new.close()
            if _read_checksum(new.path, is_compressed=is_compressed) != written.checksum:
                raise OSError(errno.EIO, "its disk returns other bytes than were written")
            if manifest.missing and target.exists():  # that may be the last whole one
                new.target = target.with_name(f"{target.name}.incomplete")
            new.commit()
    except OSError as error:
        raise NodeExit(CANNOT_WRITE, f"{shown(target)} cannot be written: {error.strerror}; nothing was changed") from error
    return new.target


class _Checksummed:
    """Writes to a stream, and keeps the CRC-32 of all that it has written."""

    def __init__(self, out: IO[bytes]) -> None:
        self._out = out
        self.checksum = 0

    def write(self, data: bytes) -> int:
        self.checksum = zlib.crc32(data, self.checksum)
        return self._out.write(data)

    def flush(self) -> None:
        self._out.flush()


def _read_checksum(path: Path, *, is_compressed: bool) -> int | None:
    """The CRC-32 of a file's content; None: it cannot be decompressed."""
    checksum = 0
    try:
        with gzip.open(path) if is_compressed else path.open("rb") as file:
            while piece := file.read(_IN_MEMORY_BYTES):
                checksum = zlib.crc32(piece, checksum)
    except EOFError, gzip.BadGzipFile, zlib.error:
        return None
    return checksum


def _report(manifest: Manifest, loaded: LoadedConfig, name: str, out: IO[str]) -> None:
    if manifest.missing:
        lines = [f"the archive of {manifest.node_id} in {name} is INCOMPLETE. It lacks:", *manifest.missing]
        raise NodeExit(INCOMPLETE, "\n  ".join(lines))
    stores = [Path(entry).stem for entry in manifest.sha256 if fnmatchcase(entry, f"{archive.DATA}/{STORES}/*.sqlite3")]
    elsewhere = [f"the shared folder {shown(Path(share.path))}" for share in loaded.config.files]
    elsewhere += [f"the secret {variable}" for variable in archive.secret_variables(loaded.given)]
    say = partial(print, file=out)
    say(f"{manifest.node_id} is backed up to {name}")
    for label, names in (("stores", stores), ("groups", manifest.voters), ("without", manifest.left_out + elsewhere)):
        if names:
            say(f"  {label:<8} {', '.join(names)}")
    say("it has the node's keys: keep it on another machine, where nobody else can read it")
