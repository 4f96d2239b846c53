"""The program that copies a node's log from standard input to standard output: `python -I -S log_writer.py [FILE]`.

It alone waits for the disk of the log. It imports next to nothing, to stay small, and ends when its input does.
"""

import os
import sys

LOG_BYTES = 16 << 20
"""Above this size FILE, to which standard output appends, is copied to `FILE.1` and emptied."""

_CHUNK_BYTES = 64 << 10
_JSON_COUNT = b', "lines_dropped": '
_TEXT_COUNT = b" lines_dropped="


class LineWriter:
    """Writes lines. Those that the descriptor refuses are dropped, and the next line has their number."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._dropped = 0
        self._is_torn = False

    def write(self, line: bytes, lost: int = 0) -> None:
        """Write a line. line: without its line break. lost: lines that were dropped before it."""
        line, dropped = _without_count(line)
        self._dropped += dropped + lost
        data = _with_count(line, self._dropped) + b"\n"
        if self._is_torn:
            data = b"\n" + data
        try:
            while data:
                written = os.write(self._descriptor, data)
                self._is_torn = not data[:written].endswith(b"\n")
                data = data[written:]
        except OSError:
            self._dropped += 1
        else:
            self._dropped = 0


def _without_count(line: bytes) -> tuple[bytes, int]:
    """Take the last field `lines_dropped` from a line."""
    # The field is part of the log's format. This program gets only finished lines, and must add its own losses to their count.
    mark, end = (_JSON_COUNT, b"}") if line.startswith(b"{") else (_TEXT_COUNT, b"")
    head, found, count = line.removesuffix(end).rpartition(mark)
    return (head + end, int(count)) if found and count.isdigit() and len(count) < 20 else (line, 0)


def _with_count(line: bytes, count: int) -> bytes:
    if not count:
        return line
    return line[:-1] + _JSON_COUNT + b"%d}" % count if line.startswith(b"{") else line + _TEXT_COUNT + b"%d" % count


def rotate(path: str) -> None:
    """Shorten a log that is too long. It cannot be renamed, because the node has it open. Raises OSError."""
    if os.stat(path).st_size > LOG_BYTES:
        import shutil  # noqa: PLC0415 - a megabyte that most nodes never need

        try:
            shutil.copy(path, f"{path}.1")
        finally:
            os.truncate(path, 0)  # all the more if the disk is full


def copy_lines(source: int, target: int, path: str = "") -> None:
    """Copy until the source ends. path: the file of the target, if it is to be kept short."""
    writer = LineWriter(target)
    rest = b""
    while chunk := os.read(source, _CHUNK_BYTES):
        *lines, rest = (rest + chunk).split(b"\n")
        if len(rest) >= _CHUNK_BYTES:
            lines = [*lines, rest]
            rest = b""
        try:
            if path:
                rotate(path)
        except OSError:
            pass  # the file is gone, or the disk had no room for its copy
        for line in lines:
            writer.write(line)
    if rest:
        writer.write(rest)


if __name__ == "__main__":
    copy_lines(0, 1, *sys.argv[1:])
