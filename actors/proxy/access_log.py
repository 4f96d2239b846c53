"""The access log of nginx. Part of the proxy manager."""

from __future__ import annotations

import mmap
import os
import threading

from majula.system import linux

_PIECE_BYTES = 256 << 10
_LINE_BYTES = 64 << 10  # the size of nginx's buffer; its lines are far shorter


class AccessLog:
    """A file in memory, which is nginx's standard output. What has been read is freed, so it fills no folder.

    A pipe would stop nginx whenever the reader is late.
    """

    def __init__(self) -> None:
        self.descriptor = linux.memfd_create("nginx-access-log")
        self._offset = 0
        self._freed = 0
        self._in_use = threading.Lock()  # a closed descriptor may soon be that of another file

    def read(self) -> bytes:
        """The new whole lines. It blocks, and raises OSError.

        A huge line is cut. Copying it whole would hold up the event loop until the supervisor ends the actor.
        """
        with self._in_use:
            return self._read() if self.descriptor >= 0 else b""

    def close(self) -> None:
        """Close the file. It blocks until a `read` has ended."""
        with self._in_use:
            os.close(self.descriptor)
            self.descriptor = -1

    def _read(self) -> bytes:
        whole_lines = []
        rest = b""  # the start of a line whose end has not been read
        offset = self._offset
        size = os.fstat(self.descriptor).st_size
        while offset < size and (piece := os.pread(self.descriptor, min(_PIECE_BYTES, size - offset), offset)):
            offset += len(piece)
            lines, end, rest = (rest[-_LINE_BYTES:] + piece).rpartition(b"\n")
            whole_lines.append(lines + end)
        self._offset = offset - len(rest)
        self._free()
        return b"".join(whole_lines)

    def _free(self) -> None:
        """Punch a hole. Truncating the file would lose what nginx writes meanwhile."""
        end = self._offset - self._offset % mmap.ALLOCATIONGRANULARITY
        if end > self._freed:
            with mmap.mmap(self.descriptor, end - self._freed, offset=self._freed) as pages:
                pages.madvise(mmap.MADV_REMOVE)
            self._freed = end
