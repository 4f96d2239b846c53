"""Allow one node for each directory. The kernel releases the lock whenever the process ends."""

from __future__ import annotations

import os
from contextlib import ExitStack
from pathlib import Path

from majula.api.local_sockets import LOCK, holder_of
from majula.runner.exits import ALREADY_RUNNING, NodeExit, unusable
from majula.storage import DISK_FAULTS
from majula.system import files, holders


class DirectoryLock:
    """Creates `directory` if necessary, and locks it. Once its lock file exists, this needs no room on the disk.

    The lock file contains the pid of its holder, if that can be written.

    Raises:
        NodeExit: another process holds the lock (ALREADY_RUNNING, with its pid), or as `unusable`.
    """

    def __init__(self, directory: Path) -> None:
        self.path = directory / LOCK
        with ExitStack() as opened:
            try:
                files.make_private_folder(directory)
                of_folder = opened.enter_context(holders.kept_from_cleaner(directory))
                self._file = _open(self.path)
                opened.callback(os.close, self._file)
                files.lock(self._file)
            except BlockingIOError:
                noted = files.read_at(self._file, 32, 0).partition(b"\n")[0].decode("ascii", "replace")
                holder = holder_of(directory) or noted or "unknown"
                raise NodeExit(ALREADY_RUNNING, f"{directory} is in use by the node with pid {holder}") from None
            except OSError as error:
                raise unusable(self.path, error) from error
            opened.enter_context(holders.announced(self.path, self._file))
            self.descriptors = (*of_folder, self._file)
            """The descriptors that hold the lock."""
            self._opened = opened.pop_all()

    def release(self) -> None:
        """Release the lock. The file stays, because another process may have opened it already to lock it.

        So does the pid in it: a write would wait for a disk that stalls.
        """
        self._opened.close()


def _open(path: Path) -> int:
    """Open the lock file, without O_TRUNC: a process that does not get the lock reads the pid of its holder."""
    try:
        return files.open_private(path, os.O_RDWR | os.O_CREAT)
    except OSError as error:
        if error.errno not in DISK_FAULTS or not path.exists():
            raise
        return files.open_private(path, os.O_RDONLY)
