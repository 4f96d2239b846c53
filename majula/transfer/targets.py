"""Which transfer writes where. That is kept in memory, so no lock outlives its owner. Any thread may use it.

A note in the data directory says where a transfer may have left partial files, so that they are removed even if its node never
comes back. The file `targets.idle` says how long each note has been unchanged while the node ran. A wall clock, which may be
wrong, deletes nothing.
"""

from __future__ import annotations

import contextlib
import os
import stat
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from majula.errors import Conflict, DiskFull, MajulaError, Overloaded
from majula.messages.base import prepare_for_threads
from majula.storage import read_file, write_file
from majula.system import files
from majula.system.folders import name_problem, spelling
from majula.transfer.folders import Tree
from majula.transfer.partial import hidden_names, remove
from majula.transfer.protocol import Progress
from majula.transfer.settings import JOURNAL, PARTIAL, Names, shown

_FORMER_S: Final = 5.0  # for the thread of a former attempt to end
_OTHER_S: Final = 0.5  # for a transfer that was just cancelled to let go of its target


def owner_name(node: str, key: str) -> str:
    """A transfer's name, by the node that was asked. It names a file, and for Windows `con.KEY` would be a device."""
    name = f"{node}.{key}"
    return f"+{name}" if name_problem(name) else name


class Target(Struct, frozen=True):
    """A file or folder below a root."""

    root: str
    names: Names
    is_folder: bool

    @property
    def path(self) -> bytes:
        """The path in one spelling and with a final slash, so that it is a prefix of exactly the paths below it."""
        return spelling(os.path.join(os.fsencode(self.root), *self.names, b""))

    def overlaps(self, other: Target) -> bool:
        return self.path.startswith(other.path) or other.path.startswith(self.path)

    def remove_partial_files(self) -> None:
        with contextlib.suppress(FileNotFoundError, NotADirectoryError), contextlib.closing(Tree(self.root)) as tree:
            if not self.is_folder:
                remove(tree.folder(self.names[:-1]), *hidden_names(self.names[-1]))
                return
            for names, found in tree.walk(self.names):
                if names[-1].endswith((PARTIAL, JOURNAL)) and not stat.S_ISDIR(found.st_mode):
                    remove(tree.folder(names[:-1]), names[-1])


class _TargetClaim(Struct):
    target: Target
    progress: Progress
    peak_bytes: int = 0
    total_bytes: int = 0
    is_resumed: bool = False

    @property
    def reserved_bytes(self) -> int:
        return max(0, min(self.peak_bytes, self.total_bytes - self.progress.moved_bytes))


class _Idle(Struct, frozen=True, array_like=True):
    """How long a note has had no attempt."""

    modified_ns: int
    """The note's modification time, which only tells whether an attempt has touched it since."""
    idle_s: float


class Targets:
    """The targets of all transfers to this node. An owner is an `owner_name`."""

    def __init__(self, notes: Path) -> None:
        self._notes = notes
        self._idle_file = notes.with_suffix(".idle")
        self._idle: dict[str, _Idle] = {}
        self._claims: dict[str, _TargetClaim] = {}
        self._changed = threading.Condition()
        self._reserving: dict[str, threading.Lock] = {}  # by root, as a disk may hang

    @contextlib.contextmanager
    def claim(self, owner: str, target: Target, progress: Progress) -> Iterator[None]:
        """Own a target for the time of the block.

        Raises:
            Conflict: another transfer writes it, or a folder around it, or a file in it.
            Overloaded: a former attempt of this one has not ended.
        """

        def is_free() -> bool:
            return owner not in self._claims and not any(target.overlaps(other.target) for other in self._claims.values())

        if self._noted_target(owner) not in (None, target):  # `files` has changed, and the path leads elsewhere now
            with contextlib.suppress(Conflict, OSError):  # the old place is no reason to refuse the new one
                self.discard(owner)
        with self._changed:
            if not self._changed.wait_for(lambda: owner not in self._claims, _FORMER_S):
                raise Overloaded("the disk does not answer")
            if not self._changed.wait_for(is_free, _OTHER_S):
                raise Conflict(f"another transfer is writing {shown(target.names)}")
            self._claims[owner] = _TargetClaim(target, progress)
        try:
            yield
        finally:
            with self._changed:
                del self._claims[owner]
                self._changed.notify_all()

    def reserve(self, owner: str, needed_bytes: int, measure_room: Callable[[], int], *, total_bytes: int = 0) -> None:
        """Reserve a part of `limit_bytes` for as long as the owner's claim lasts. Raises DiskFull.

        Args:
            total_bytes: all that is written, if that is more than is needed at once, because replaced files make room.
        """
        claim = self._claims[owner]
        with self._reserving.setdefault(claim.target.root, threading.Lock()):
            # First the reservations, then the files: bytes that are written meanwhile count twice, instead of not at all.
            with self._changed:
                others = [other for other in self._claims.values() if other.target.root == claim.target.root]
                reserved = sum(other.reserved_bytes for other in others)
            room = max(0, measure_room() - reserved)
            if needed_bytes > room:
                raise DiskFull(f"{needed_bytes:,} bytes are needed, and limit_bytes of the target leaves {room:,}")
            claim.peak_bytes = needed_bytes
            claim.total_bytes = max(needed_bytes, total_bytes)

    @contextlib.contextmanager
    def noted(self, owner: str, target: Target) -> Iterator[None]:
        """Note the target while the block writes it. If the block fails, the note stays, with that time."""
        note = self._notes / owner
        self._claims[owner].is_resumed = note.exists()
        write_file(note, msgspec.msgpack.encode(target))
        try:
            yield
        except BaseException:
            note.touch()
            raise
        files.remove(note)

    def tidy(self, owner: str, target: Target) -> None:
        """Within `noted`, after the last file: remove what earlier attempts have begun of files that the source no longer has."""
        if self._claims[owner].is_resumed:
            target.remove_partial_files()

    def discard(self, owner: str) -> None:
        """Remove the partial files of a transfer. Raises as `claim`, and OSError."""
        with self._changed:
            self._changed.wait_for(lambda: owner not in self._claims, _FORMER_S)  # it may be about to write the note
        if target := self._noted_target(owner):
            with self.claim(owner, target, Progress()):
                target.remove_partial_files()
        files.remove(self._notes / owner)

    def _noted_target(self, owner: str) -> Target | None:
        try:
            return msgspec.msgpack.decode(read_file(self._notes / owner), type=Target)
        except FileNotFoundError, msgspec.DecodeError:
            return None

    def discard_abandoned(self, age_s: float, *, passed_s: float) -> None:
        """Remove the partial files of all transfers that have had no attempt while the node ran for `age_s`. One call at a time.

        Args:
            passed_s: the monotonic time since the last call, or since the start.
        """
        before = self._idle or self._stored_idle()
        self._idle = {}
        for note in self._notes.glob("*"):
            with contextlib.suppress(MajulaError, OSError):  # it is in use; the next call tries again
                modified_ns = note.stat().st_mtime_ns
                if note.name in self._claims:
                    continue
                known = before.get(note.name)
                idle_s = 0.0
                if known is not None and known.modified_ns == modified_ns:
                    idle_s = known.idle_s + passed_s
                self._idle[note.name] = _Idle(modified_ns, idle_s)
                if idle_s >= age_s:
                    self.discard(note.name)
                    del self._idle[note.name]
        with contextlib.suppress(OSError):  # then a restart delays the removal
            if self._idle:
                write_file(self._idle_file, msgspec.msgpack.encode(self._idle))
            else:
                self._idle_file.unlink(missing_ok=True)

    def _stored_idle(self) -> dict[str, _Idle]:
        try:
            return msgspec.msgpack.decode(read_file(self._idle_file), type=dict[str, _Idle])
        except OSError, ValueError:
            return {}


prepare_for_threads(Target, _Idle)
