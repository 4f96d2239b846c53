"""What can be wrong with the machine of a node: disks, directories, keys, stored files, memory, the installed version. All
functions block, and none writes."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import Final, NamedTuple

import majula
from majula import findings
from majula.api.local_sockets import LOCK
from majula.datadir import copy_of
from majula.findings import Finding
from majula.inventory import find_losses
from majula.messages.config import WatchedPaths
from majula.runner.control import NAME as CONTROL_SOCKET
from majula.runner.stored_files import damaged_files, describe_lost_file
from majula.system import files, memory

# A disk is low if it is below both limits: the share suits small disks, the size large ones.
_FULL_SHARE = 0.01
_FULL_BYTES = 1 << 20
_LOW_SHARE = 0.1
_LOW_BYTES = 5 << 30
_LOW_INODES: Final = 0.01

_KILL_FINDING_S: Final = 3_600.0

_OWN_KEYS: Final = ("identity.key", "authority/authority.key")
_ACME_KEYS: Final = ("acme/*/account.key", "acme/*/*.pem")
_VERSION: Final = re.compile(r'^__version__ = "(.{1,64})"', re.MULTILINE)


def directories(data_dir: Path, run_dir: Path) -> Iterator[Finding]:
    """Whether the node still has its two directories."""
    try:
        os.stat(data_dir / LOCK)  # roles make a missing directory anew, but not this file
    except FileNotFoundError:
        yield findings.DATA_DIR_UNUSABLE(f"the data directory {data_dir} is gone, or was emptied while the node ran")
    except OSError as error:
        yield findings.DATA_DIR_UNUSABLE(f"the data directory {data_dir} cannot be read: {error.strerror}")
    else:
        if not os.access(data_dir, os.W_OK):
            yield findings.DATA_DIR_UNUSABLE(f"the data directory {data_dir} is read-only, by its disk or by its mode")
    if not os.path.exists(run_dir / CONTROL_SOCKET):
        yield findings.RUN_DIR_GONE(f"the run directory {run_dir} is gone, or its sockets are: restart the node")


def disks(folders: Iterable[str]) -> Iterator[Finding]:
    """One finding for each disk that lacks room, named by the first of its folders."""
    seen = set()
    for folder in folders:
        with suppress(OSError):  # a missing folder is made when it is needed, or has a finding of its own
            device = os.stat(folder).st_dev
            if device not in seen:
                seen.add(device)
                yield from room(folder, files.disk_of(folder))


def room(folder: str, disk: files.Disk) -> Iterator[Finding]:
    """Judge one disk. Blocks that are reserved for root count as used, as in `df`: stores do not take them either."""
    size_bytes = disk.size_bytes
    free_bytes = disk.free_bytes
    # Some file systems report no size, or no inodes. Then no comparison holds.
    if free_bytes < min(size_bytes * _FULL_SHARE, _FULL_BYTES):
        yield findings.DISK_FULL(f"the disk of {folder} is full", subject=folder)
    elif disk.inodes and not disk.free_inodes:
        yield findings.DISK_FULL(f"the disk of {folder} is full: it has no inode left", subject=folder)
    elif free_bytes < min(size_bytes * _LOW_SHARE, _LOW_BYTES):
        left = f"{free_bytes / (1 << 20):,.1f} of {size_bytes / (1 << 20):,.0f} MiB are free"
        yield findings.DISK_NEARLY_FULL(f"the disk of {folder} is nearly full: {left}", subject=folder)
    elif disk.free_inodes < disk.inodes * _LOW_INODES:
        yield findings.DISK_NEARLY_FULL(
            f"the disk of {folder} is nearly full: {disk.free_inodes} inodes are free", subject=folder
        )


def keys(data_dir: Path, paths: WatchedPaths) -> Iterator[Finding]:
    """Private keys to which other users have access."""
    own: list[str] = []
    for name in _OWN_KEYS:
        own += [str(data_dir / name), str(copy_of(data_dir / name))]
    with suppress(OSError):  # `directories` names that
        own += sorted(str(path) for pattern in _ACME_KEYS for path in data_dir.glob(pattern))
    is_for_group = dict.fromkeys(paths.group_keys, True)
    is_for_group |= dict.fromkeys((*own, *paths.keys), False)  # a key of both kinds gets the stricter check
    for path, allows_group in is_for_group.items():
        with suppress(OSError):  # whoever needs the key says why it cannot be read
            if exposure := files.exposure(path, allows_group=allows_group):
                yield findings.KEY_READABLE(f"other users can read or change the key {path} {exposure}", subject=path)


def lost_files(data_dir: Path) -> Iterator[Finding]:
    """Files of the data directory that the node has had, and has no more."""
    for loss in find_losses(data_dir):
        yield findings.FILE_LOST(describe_lost_file(data_dir, loss), subject=str(data_dir / loss.name))


def shares(paths: WatchedPaths, mounted: set[str]) -> Iterator[Finding]:
    """Shared folders that cannot be used. mounted: those that were seen as mount points; the caller keeps it."""
    mounted.intersection_update(paths.shares)
    for folder in paths.shares:
        if problem := _share_problem(folder, mounted, is_written=folder in paths.written_shares):
            yield findings.SHARE_GONE(f"the shared folder {folder} {problem}", subject=folder)


def _share_problem(folder: str, mounted: set[str], *, is_written: bool) -> str:
    try:
        os.scandir(folder).close()
        is_read_only = is_written and files.disk_of(folder).is_read_only
    except FileNotFoundError:
        return "is gone"
    except OSError as error:
        return f"cannot be read: {error.strerror}"
    if os.path.ismount(folder):
        mounted.add(folder)
    elif folder in mounted:
        return "was unmounted"
    return "has `write: true`, but its disk is read-only" if is_read_only else ""


def stored_files(data_dir: Path, node_id: str) -> Iterator[Finding]:
    """The findings of damaged files. It reads all files."""
    try:
        yield from map(findings.FILE_DAMAGED, damaged_files(data_dir, node_id))
    except OSError as error:
        yield findings.DATA_DIR_UNUSABLE(f"a folder of the data directory {data_dir} cannot be listed: {error.strerror}")


class MemoryKills:
    """Notices the processes of the node's control group that the kernel kills for lack of memory.

    Args:
        is_successor: this process replaces one that was killed.
        root: the root of the file system; tests give another.
    """

    def __init__(self, *, is_successor: bool, root: Path = Path("/")) -> None:
        self._counter = memory.kill_counter(root)
        self._noticed_at = -inf
        # A group without a limit is often a whole login, whose earlier kills say nothing about this node.
        self._kills = 0
        if not is_successor and not memory.is_contained(root):
            self._kills = memory.read_count(self._counter, "oom_kill")

    def findings(self, clock: Callable[[], float] = time.monotonic) -> Iterator[Finding]:
        kills = memory.read_count(self._counter, "oom_kill")
        if kills > self._kills:
            self._kills = kills
            self._noticed_at = clock()
        if clock() - self._noticed_at < _KILL_FINDING_S:
            processes = "a process" if self._kills == 1 else f"{self._kills} processes"
            yield findings.MEMORY_KILLED(f"the kernel has killed {processes} of the node's control group for lack of memory")


class Installation(NamedTuple):
    """Majula as it lies on disk."""

    version: str
    build: int
    """A number that tells two builds of one version apart; 0: a checkout, which has no list of its files."""


def installation(package: Path = Path(majula.__file__).parent) -> Installation:
    """What a node would run if it started now. The version is empty if the package is gone."""
    version = ""
    listed = []
    with suppress(OSError):
        found = _VERSION.search((package / "__init__.py").read_text("utf-8", "replace"))
        version = found[1] if found else ""
        for record in package.parent.glob("majula-*.dist-info/RECORD"):  # it has the hash of each file
            listed += [line for line in record.read_bytes().splitlines() if line.startswith(b"majula/") and b".py," in line]
    return Installation(version, hash(frozenset(listed)) if listed else 0)


def version(running: Installation, installed: Installation) -> Iterator[Finding]:
    """A finding if the installation is not the one that runs: roles that restart would load a mixture of both."""
    if not installed.version:
        yield findings.VERSION_OUTDATED(f"the node runs version {running.version}, which is not installed any more")
    elif installed.version != running.version:
        yield findings.other_version(running.version, installed.version)
    elif installed.build != running.build:
        yield findings.VERSION_OUTDATED(f"another build of version {running.version} is installed: restart the node")
