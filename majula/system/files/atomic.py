"""Replace a file as a whole or not at all: write beside it, sync, rename. All methods block, and raise OSError.

with NewFile(target) as new:
    new.out.write(content)
    new.commit()
"""

from __future__ import annotations

import errno
import os
import sys
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import BinaryIO, Final, Self

from majula.system import files

# Some shared folders cannot be synced, and a folder that may only be written cannot be opened for it.
_CANNOT_SYNC: Final = (errno.EINVAL, errno.ENOSYS, errno.ENOTSUP, errno.EBADF, errno.EACCES, errno.EPERM)


class NewFile:
    """A private file under a hidden, random name beside `target`. It is deleted at the end of the block unless it is committed.

    Args:
        target: a symbolic link stays one, and the file that it leads to is replaced.
        opener: `files.open_private` or `files.create_secret`.
    """

    out: BinaryIO

    def __init__(self, target: Path | str, opener: Callable[[str, int], int] = files.open_private) -> None:
        self.target = Path(os.path.realpath(target))
        """The name that `commit` gives. It may be changed to another one in the same folder."""
        self.path = self.target.parent / f".{self.target.name[:50]}.{os.urandom(4).hex()}.part"
        self._opener = opener
        self._cleanup = ExitStack()

    def __enter__(self) -> Self:
        try:
            self.open()
        except BaseException:
            self.discard()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.discard()

    def open(self) -> None:
        """Make the file. Without a `with` block, call `discard` in any case."""
        self._cleanup.callback(files.remove, self.path)
        self.out = self._cleanup.enter_context(open(self.path, "xb", opener=self._opener))  # noqa: SIM115

    def close(self) -> None:
        """Sync and close the file, so that it can be read back from `path`. On Linux that reads the disk, not the cache."""
        if not self.out.closed:
            self.out.flush()
            files.sync(self.out.fileno())
            if sys.platform == "linux":
                os.posix_fadvise(self.out.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            self.out.close()

    def commit(self, *, in_any_folder: bool = False) -> None:
        """Give the file its name, and sync the folder.

        Args:
            in_any_folder: accept a folder that does not support a sync. A sync that fails is still an error.
        """
        self.close()
        files.replace(self.path, self.target)
        try:
            files.sync_folder(self.target.parent)
        except OSError as error:
            if not (in_any_folder and error.errno in _CANNOT_SYNC):
                raise

    def discard(self) -> None:
        """Delete the file, unless it is committed."""
        with suppress(OSError):  # a full disk fails once more when the file is closed
            self._cleanup.close()
