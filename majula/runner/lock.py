"""Allow one node for each directory, by flock: the kernel releases the lock whenever the process ends."""

from __future__ import annotations

import fcntl
import os
from contextlib import ExitStack, suppress
from pathlib import Path

from majula.api.local_sockets import LOCK, holder_of
from majula.runner.exits import ALREADY_RUNNING, NodeExit, unusable
from majula.storage import DISK_FAULTS


class DirectoryLock:
    """Creates `directory` if necessary, and locks it. Once its lock file exists, this needs no room on the disk.

    The lock file contains the pid of its holder, if that can be written. The directory itself gets a shared lock, which keeps
    systemd's cleaner of temporary files out of it (tmpfiles.d(5), "Age").

    Raises:
        NodeExit: another process holds the lock (ALREADY_RUNNING, with its pid), or as `unusable`.
    """

    def __init__(self, directory: Path) -> None:
        self.path = directory / LOCK
        with ExitStack() as opened:
            try:
                directory.mkdir(mode=0o700, parents=True, exist_ok=True)
                folder = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
                opened.callback(os.close, folder)
                with suppress(OSError):  # some network disks lock no directories
                    fcntl.flock(folder, fcntl.LOCK_SH)  # waits for a cleaner that is in it now
                self._file = _open(self.path)
                opened.callback(os.close, self._file)
                fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                holder = holder_of(directory) or os.pread(self._file, 32, 0).decode("ascii", "replace").strip() or "unknown"
                raise NodeExit(ALREADY_RUNNING, f"{directory} is in use by the node with pid {holder}") from None
            except OSError as error:
                raise unusable(self.path, error) from error
            self._opened = opened.pop_all()
        with suppress(OSError):  # `holder_of` asks the kernel then
            os.ftruncate(self._file, 0)
            os.pwrite(self._file, b"%d\n" % os.getpid(), 0)

    def release(self) -> None:
        """Release the lock. The file stays, because another process may have opened it already to lock it.

        So does the pid in it: a write would wait for a disk that stalls.
        """
        self._opened.close()


def _open(path: Path) -> int:
    """Without O_TRUNC: a process that does not get the lock reads the pid of its holder."""
    flags = os.O_CLOEXEC | os.O_NOFOLLOW
    try:
        return os.open(path, flags | os.O_RDWR | os.O_CREAT, 0o600)
    except OSError as error:
        if error.errno not in DISK_FAULTS or not path.exists():
            raise
        return os.open(path, flags | os.O_RDONLY)
