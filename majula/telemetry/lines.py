"""The lines of the log, as JSON or as text, and the limits of their number.

A line may contain data from a peer. That never ends the line, and a terminal gets only printable characters.
"""

from __future__ import annotations

import json
import re
from collections import OrderedDict
from collections.abc import Mapping
from typing import Final, Literal

from majula.rates import Bucket
from majula.telemetry.events import Level

Format = Literal["json", "console"]

_EVENT_NAME = re.compile(r"[a-z][a-z0-9_]{0,63}(\.[a-z][a-z0-9_]{0,63}){1,3}")
_CUT: Final = 200


def is_event_name(text: str) -> bool:
    """Whether a text is an event name of the form `thing.happened`."""
    return _EVENT_NAME.fullmatch(text) is not None


def render(
    format: Format,
    *,
    stamp: str,
    event: str,
    level: Level,
    node: str,
    role: str,
    pid: int,
    reason: str,
    fields: Mapping[str, object],
) -> bytes:
    """Format a line, without the line break.

    Args:
        stamp: time, RFC 3339.
        fields: further fields. In JSON, one with the name of a standard field gets the prefix `event_`.
    """
    if format == "json":
        head = {"time": stamp, "level": level, "event": event, "node": node, "role": role, "pid": pid, "reason": reason}
        own = {f"event_{name}" if name in head else name: value for name, value in fields.items()}
        # Everything but printable ASCII is escaped, U+009B and DEL included.
        return json.dumps(head | own, ensure_ascii=True, default=str).encode()
    text = f"{stamp[11:-1]} {level:7} {event:18} {role} (pid {pid})"
    text += f": {reason}" if reason else ""
    text += "".join(f" {name}={value}" for name, value in fields.items())
    return visible(text).encode("utf-8", "replace")


def visible(text: str) -> str:
    """The text on one line, with line breaks, terminal escapes and marks for the writing direction made visible."""
    return text if text.isprintable() else "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)


class LineLimit:
    """Limits the lines that a process writes.

    The same line is written at most five times in ten seconds. All lines together are limited to 60 a second with a burst of 40,
    so to 100 within any second. Omitted lines are counted, and `summary` reports them.

    Args:
        now: monotonic seconds.
        per_s, burst: limit of all lines together.
        same, window_s: limit of one line.
    """

    KEYS: Final = 256
    """Different lines that are remembered. Beyond it the oldest is forgotten."""

    def __init__(self, now: float, *, per_s: float = 60.0, burst: int = 40, same: int = 5, window_s: float = 10.0) -> None:
        self._same = same
        self._window_s = window_s
        self._bucket = Bucket(per_s, burst)
        self._seen: OrderedDict[str, list[float]] = OrderedDict()  # [start of its window, count]
        self._omitted = 0
        self._first_omitted = ""
        self._summed_at = now

    def admits(self, key: str, now: float) -> bool:
        """Whether to write this line. key: its content without time and process."""
        seen = self._seen.get(key)
        if seen is None or now - seen[0] >= self._window_s:
            self._seen[key] = seen = [now, 0]
            self._seen.move_to_end(key)
            if len(self._seen) > self.KEYS:
                self._seen.popitem(last=False)
        seen[1] += 1
        if seen[1] > self._same or not self._bucket.try_take(now):
            self._omitted += 1
            self._first_omitted = self._first_omitted or key
            return False
        return True

    def owes_summary(self) -> bool:
        """Whether omitted lines were not reported yet."""
        return self._omitted > 0

    def summary(self, now: float) -> dict[str, int | str] | None:
        """The lines that were omitted since the last summary, at most once a second; None: there are none, or the limit does not
        allow even this line."""
        if not self._omitted or now - self._summed_at < 1.0 or not self._bucket.try_take(now):
            return None
        self._summed_at = now
        found: dict[str, int | str] = {"lines": self._omitted, "first": self._first_omitted[:_CUT]}
        self._omitted = 0
        self._first_omitted = ""
        return found
