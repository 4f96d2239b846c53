"""The file of a Raft group, used in a thread of its own, because a synced write takes its time. Part of the actor of a group."""

from __future__ import annotations

import asyncio
import gc
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from threading import Lock
from weakref import WeakValueDictionary

from majula.actors.io.disk_thread import DiskThread
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.process import freeze
from majula.errors import ConfigError
from majula.inventory import Entry
from majula.raft.settings import RaftGroupSettings
from majula.raft.state import State
from majula.raft.store import FILE, Damaged, Store, read_state
from majula.system.terminal import shell_word

# How often to look whether a file that cannot be opened has changed.
_LOOK_S = 1.0

# All groups of a node share a process. When an actor has ended and starts again, its thread waits until the old one has closed
# the file.
_in_use: WeakValueDictionary[Path, Lock] = WeakValueDictionary()


class RaftDisk:
    """The file of one member.

    Args:
        entry: the group's entry in the node's inventory; None: a missing file always counts as that of a new member.
    """

    def __init__(self, actor: MajulaActor, settings: RaftGroupSettings, entry: Entry | None = None) -> None:
        self._settings = settings
        self._path = Path(settings.path)
        self._entry = entry
        self._voters: tuple[str, ...] = ()
        self._thread = DiskThread(actor.role)
        self._store: Store | None = None
        self._path_lock = _in_use.setdefault(self._path, Lock())
        self._lock: Lock | None = None
        """Held while the file is open."""
        self.file_bytes = 0
        """The size of the files, as last measured."""
        self.is_unlinked = False
        """The open file was deleted or replaced, so the next start will not find what is written to it."""
        self._inode = 0

    async def open(self, *, is_sole: bool = False) -> tuple[Store, State]:
        """Open the file and read everything.

        A sole voter whose file has vanished gets no new one. An empty group would deny its keys, grant locks that are held, and
        use fencing tokens again; its learners, which may have the last copy, would be told to give that up.

        Args:
            is_sole: `peers` has only this node.
        Raises:
            ConfigError, DiskFull: see `Store`; or the file has vanished. The message names the repair.
        """
        return await self._thread.submit(partial(self._open, is_sole=is_sole))

    def note_voters(self, voters: tuple[str, ...]) -> None:
        """Keep the group in the node's inventory while no other voter has a copy.

        Args:
            voters: the voters that the group has committed; empty: it is not founded yet.
        """
        if voters and voters != self._voters:
            self._voters = voters
            self._thread.post(partial(self._set_inventoried, voters == (self._settings.node_id,)))

    def run[T](self, job: Callable[[Store], T], done: Callable[[T | Exception], None]) -> None:
        """Do a job in the thread, after all others. `done` gets its result or error in the loop."""
        assert self._store is not None
        self._thread.run(partial(job, self._store), done)

    def measure(self) -> None:
        """Update `file_bytes` and `is_unlinked`, unless other jobs wait. On a disk that hangs, stat() would block the loop."""
        if not self._thread.has_waiting:
            self._thread.post(self._measure)

    async def changed(self) -> None:
        """Wait until the file, which could not be opened, is gone or another one."""
        before = now = await self._thread.submit(self._stamp)
        while now == before:
            await asyncio.sleep(_LOOK_S)
            now = await self._thread.submit(self._stamp)

    def close(self) -> None:
        """Close the file after the last job, and end the thread."""
        self._thread.post(self._close)
        # `_frozen_state` has frozen the actor too, which would keep its state as long as the process lives.
        self._thread.post(gc.unfreeze)
        self._thread.close()

    # --- in the thread

    def _open(self, *, is_sole: bool) -> tuple[Store, State]:
        settings = self._settings
        self._lock = self._path_lock
        self._lock.acquire()
        try:
            if is_sole and self._has_vanished():
                raise ConfigError(f"{self._path / FILE} has vanished or is empty. {self._repair_of_sole_voter()}")
            store = self._store = Store(self._path, group=settings.group)
            self._inode = store.path.stat().st_ino
            self._measure()
            return store, _frozen_state(store)
        except Damaged as error:
            self._close()
            if not is_sole:
                raise Damaged(f"{error.message}: move it away, and this member gets a copy from the others") from error
            self._set_inventoried(True)  # it may be damaged since before the node had an inventory
            raise Damaged(f"{error.message}. {self._repair_of_sole_voter()}") from error
        except BaseException:
            self._close()
            raise

    def _has_vanished(self) -> bool:
        if self._entry is None or not self._entry.exists():
            return False
        try:
            return not (self._path / FILE).stat().st_size  # SQLite would take an empty file for a new one
        except OSError as error:
            return isinstance(error, FileNotFoundError)  # `Store` explains the others

    def _repair_of_sole_voter(self) -> str:
        group = shell_word(self._settings.group)
        return (
            f"This node is the group's only voter. Put the file back, or mount its disk; or stop the node, move {self._path} away"
            f" if it exists, and run `majula raft restore {group} BACKUP CONFIG`. To give up the keys, run"
            f" `majula raft destroy {group}`, and create the group again"
        )

    def _set_inventoried(self, is_sole: bool) -> None:
        if self._entry is None:
            return
        if is_sole:
            self._entry.add()
        else:
            with suppress(OSError):  # the entry counts only while `peers` has no other node
                self._entry.remove()

    def _measure(self) -> None:
        stamp = self._stamp()
        self.is_unlinked = stamp is None or stamp[0] != self._inode
        with suppress(OSError):  # the next write reports a disk that fails
            self.file_bytes = sum(path.stat().st_size for path in self._path.glob(f"{FILE}*"))

    def _stamp(self) -> tuple[int, int] | None:
        try:
            status = (self._path / FILE).stat()
        except OSError:
            return None
        return status.st_ino, status.st_mtime_ns

    def _close(self) -> None:
        if self._store is not None:
            self._store.close()
        if self._lock is not None:
            self._lock.release()
        self._store = self._lock = None


def load_state(store: Store, former: State | None = None) -> State:
    """Read the state again, after a snapshot has replaced the former one."""
    # The last `freeze` has also caught what else the process held then, such as connections that have ended since.
    gc.unfreeze()
    return _frozen_state(store, former)


def _frozen_state(store: Store, former: State | None = None) -> State:
    """Read the state. The garbage collector leaves it alone: a pass over a million keys takes 50 ms."""
    state = read_state(store, former)
    freeze()
    return state
