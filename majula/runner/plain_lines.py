"""Text on standard error as lines of a JSON log, and back. The watchdog uses it, so it imports next to nothing.

Such text does not come through `node_log`: the reason of an exit, and what Python or a library prints by itself.
"""

import io
import json
import os
import sys
import time
from typing import Any, Final, TextIO

FAILED: Final = "node.failed"
"""The event of a line that begins with `majula: `: the reason of an exit."""
TEXT: Final = "log.text"
"""The event of any other line."""

MAX_BYTES: Final = 4_096
"""PIPE_BUF: writes to a pipe are atomic up to this size."""

# Standard error carries only text, so the beginning of a line marks its kind. The wording after it does not matter.
_REASON: Final = "majula: "
_EVENT: Final = '{"time": '


def timestamp(now: float) -> str:
    """Seconds since the epoch as the time of a line, RFC 3339."""
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(now)) + f".{int(now % 1 * 1000):03d}Z"


def as_events(line: str, node: str) -> list[str]:
    """The JSON lines for a line of standard error: none for an empty one, several for a long one. A line of the log stays."""
    if line.startswith(_EVENT):
        return [line]
    if not line.strip():
        return []
    head = {"time": timestamp(time.time()), "level": "error", "event": FAILED if line.startswith(_REASON) else TEXT}
    event = json.dumps(head | {"node": node, "role": "runner", "pid": os.getpid(), "reason": line.removeprefix(_REASON)})
    if len(event) < MAX_BYTES:
        return [event]
    half = len(line) // 2
    return [*as_events(line[:half], node), *as_events(line[half:], node)]


def text_of(event: dict[str, Any]) -> str | None:
    """The text of which `as_events` has made this event; None: it is another event."""
    if event.get("event") == FAILED:
        return f"{_REASON}{event['reason']}"
    return str(event["reason"]) if event.get("event") == TEXT else None


def plain_text(line: str) -> str | None:
    """As `text_of`, for a line of standard error in either format."""
    if not line.startswith("{"):
        return line
    try:
        return text_of(json.loads(line))
    except ValueError:  # the disk was full within it
        return None


class JsonLines(io.TextIOBase):
    """Stands in for `sys.stderr`, and writes each line to the target as JSON."""

    def __init__(self, target: TextIO, node: str) -> None:
        self.target = target
        self._node = node
        self._begun = ""

    def write(self, text: str) -> int:
        *lines, self._begun = (self._begun + text).split("\n")
        if len(self._begun) >= MAX_BYTES:
            lines = [*lines, self._begun]
            self._begun = ""
        for line in lines:
            self._write_line(line)
        return len(text)

    def flush(self) -> None:
        """Write a line that has no end yet: the process may be about to end."""
        begun = self._begun
        self._begun = ""
        self._write_line(begun)

    def fileno(self) -> int:
        return self.target.fileno()

    def _write_line(self, line: str) -> None:
        for event in as_events(line, self._node):
            self.target.write(f"{event}\n")
            self.target.flush()


def write_as_json(node: str) -> None:
    """From now on, turn all that this process and its forks write to `sys.stderr` into JSON lines."""
    sys.stderr = JsonLines(sys.stderr, node)


def redirect(target: TextIO) -> None:
    """Replace `sys.stderr`. It stays JSON if it is."""
    if isinstance(sys.stderr, JsonLines):
        sys.stderr.target = target
    else:
        sys.stderr = target


def is_json() -> bool:
    """Whether `write_as_json` was called."""
    return isinstance(sys.stderr, JsonLines)
