"""The log of a node on standard error: one line for each event, from all its processes.

`NodeLog` writes lines, and `LogBridge` turns records of Python's `logging` into lines. The main process creates them before the
first fork. Then each process limits its own lines (`majula.telemetry.lines.LineLimit`) and opens the descriptor itself.
"""

from __future__ import annotations

import asyncio
import logging
import os
import sys
import threading
import time
import traceback
from collections.abc import Callable

from majula import roles
from majula.actorsystem.process import own_title
from majula.runner.plain_lines import MAX_BYTES, timestamp
from majula.system.process import LogDescriptor
from majula.telemetry.events import Level
from majula.telemetry.lines import Format, LineLimit, is_event_name, render

_log = logging.getLogger(__name__)

_RANK: dict[Level, int] = {"debug": 10, "info": 20, "warning": 30, "error": 40}

_SUMMARY_S = 1.0
_REASON = 1_500


def wall_clock() -> float:
    return time.time()


class NodeLog:
    """Writes lines and never blocks. If the reader is too slow, lines are dropped, and the next line has their number in
    `lines_dropped`. Repeated lines, and those above the rate limit, are suppressed; `log.suppressed` has their number.

    Args:
        node: the node's id, for every line.
        level: the lowest that is written.
        clock: seconds since the epoch.
    """

    def __init__(
        self,
        *,
        node: str,
        format: Format,
        level: Level = "info",
        descriptor: int = 2,
        clock: Callable[[], float] = wall_clock,
        monotonic: Callable[[], float] = time.monotonic,
    ) -> None:
        self._node = node
        self._format = format
        self._rank = _RANK[level]
        self._target = LogDescriptor(descriptor)
        self._clock = clock
        self._monotonic = monotonic
        self._pid = os.getpid()
        self._cap = LineLimit(monotonic())
        self._is_summary_due = False
        self.dropped = 0

    def set_level(self, level: Level) -> None:
        """Write from this level on."""
        self._rank = _RANK[level]

    def close(self) -> None:
        """Close the own copy of the descriptor. The next line opens another."""
        self._target.close()

    def write(self, event: str, level: Level = "info", *, role: str, pid: int, reason: str = "", **fields: object) -> None:
        """Write a line. `event` is a fixed name, `thing.happened`; values are fields."""
        if _RANK[level] >= self._rank and self.admits(f"{event} {reason} {fields or ''}"):
            self.put(event, level, role=role, pid=pid, reason=reason, fields=fields)

    def write_report(self, event: str, level: Level, *, role: str, pid: int, reason: str, fields: dict[str, object]) -> None:
        """Write the start or end of a role outside the limits: many roles end together, and restart budgets bound how often."""
        if _RANK[level] >= self._rank:
            self.put(event, level, role=role, pid=pid, reason=reason, fields=fields)

    def admits(self, key: str) -> bool:
        """Whether the rate limit allows a line with this content now. Call it before an expensive line is formatted."""
        now = self._monotonic()
        if self._pid != os.getpid():  # forked: do not continue with the counts of the parent
            self._pid = os.getpid()
            self._cap = LineLimit(now)
            self._is_summary_due = False
            self.dropped = 0
        if self._cap.admits(key, now):
            self._summarise()
            return True
        self._arm_summary()
        return False

    def put(self, event: str, level: Level, *, role: str, pid: int, reason: str, fields: dict[str, object]) -> None:
        """Write a line that `admits` has allowed."""
        if self.dropped:
            fields = {**fields, "lines_dropped": self.dropped}
        line = self._line(event, level, reason[:2_000], fields, role=role, pid=pid)
        if len(line) >= MAX_BYTES:
            line = self._line(event, level, reason[:200], {"is_cut": True}, role=role, pid=pid)
        if self._target.write(line + b"\n"):
            self.dropped = 0
        else:
            self.dropped += 1

    def _line(self, event: str, level: Level, reason: str, fields: dict[str, object], *, role: str, pid: int) -> bytes:
        return render(
            self._format,
            stamp=timestamp(self._clock()),
            event=event,
            level=level,
            node=self._node,
            role=role,
            pid=pid,
            reason=reason,
            fields=fields,
        )

    def _arm_summary(self) -> None:
        """Write the summary later even if no line follows. Without a running event loop, the next line triggers it."""
        if self._is_summary_due or not self._cap.owes_summary():
            return
        try:
            asyncio.get_running_loop().call_later(_SUMMARY_S, self._summary_time)
        except RuntimeError:
            return
        self._is_summary_due = True

    def _summary_time(self) -> None:
        self._is_summary_due = False
        self._summarise()
        self._arm_summary()  # the rate limit may have suppressed the summary itself

    def _summarise(self) -> None:
        if (found := self._cap.summary(self._monotonic())) is not None:
            self.put("log.suppressed", "warning", role=own_role(self._node), pid=self._pid, reason="", fields={**found})


_OWN_FIELDS = {*vars(logging.makeLogRecord({})), "message", "asctime", "taskName", "fields"} | {
    "event",
    "level",
    "node",
    "role",
    "pid",
    "time",
    "traceback",
    "logger",
    "lines_dropped",
}


def own_role(node: str) -> str:
    """The role of this process, from its title `majula NODE ROLE`, which the process of an actor sets at its start."""
    title = own_title()
    if not title.startswith("majula "):
        return roles.RUNNER
    title = title.removeprefix("majula ")
    # Thespian's admin has no role. Its title is `admin /run/dir`.
    return title.removeprefix(f"{node} ") if title.startswith(f"{node} ") else title.partition(" ")[0]


class LogBridge(logging.Handler):
    """Writes records of Python's `logging` to the node's log. Installed before the first fork, so every process of the node has
    it.

    If the whole message of a record is an event name (`client.slow`, with values in `extra`), the line has that event. Else the
    event is `log.<level>` and the message its reason. The root logger filters by level, so that the level can change.
    """

    def __init__(self, log: NodeLog, node: str) -> None:
        super().__init__()
        self._log = log
        self._node = node
        self._runner_pid = os.getpid()

    def emit(self, record: logging.LogRecord) -> None:
        if record.name == "root" and record.levelno < logging.WARNING:
            return  # only Thespian's start messages use the root logger
        try:
            reason = record.getMessage()[:_REASON]
            fields = _fields(record)
            # Before the traceback, which does not count for repeated lines and is expensive to format.
            if not self._log.admits(f"{record.name} {reason} {fields or ''}"):
                return
            if record.exc_info and record.exc_info[0] is not None:
                fields["traceback"] = _traceback(record.exc_info[1])
            level: Level = "error" if record.levelno >= logging.ERROR else "warning"
            if record.levelno < logging.WARNING:
                level = "info" if record.levelno >= logging.INFO else "debug"
            event = f"log.{level}"
            if not record.args and is_event_name(reason):
                event = reason
                reason = str(fields.pop("reason", ""))
            if record.name != "majula.event":
                fields = {"logger": record.name, **fields}
            role = roles.RUNNER if os.getpid() == self._runner_pid else own_role(self._node)
            role = str(fields.pop("actor_role", "")) or role  # an event names its actor, which may share the process
            self._log.put(event, level, role=role, pid=os.getpid(), reason=reason, fields=fields)
        except Exception:
            self.handleError(record)

    @classmethod
    def install(cls, log: NodeLog, node: str, level: Level) -> None:
        """Send all records of this level and above to the log, and also warnings and uncaught exceptions, which Python would
        print as several lines and with blocking writes."""
        root = logging.getLogger()
        root.handlers[:] = [cls(log, node)]
        root.setLevel(level.upper())
        logging.captureWarnings(True)
        sys.unraisablehook = _unraisable
        threading.excepthook = _thread_failed


def _unraisable(found: sys.UnraisableHookArgs) -> None:
    """Log an exception that no caller can catch, such as one in `__del__`."""
    _log.error("%s", found.err_msg or "an exception that nobody could catch", exc_info=found.exc_value)


def _thread_failed(found: threading.ExceptHookArgs) -> None:
    if found.exc_type is not SystemExit:
        _log.error("the thread %s ends", found.thread.name if found.thread else "?", exc_info=found.exc_value)


def _fields(record: logging.LogRecord) -> dict[str, object]:
    """The values that the caller gave as `extra`, such as a trace id, or the fields of an event."""
    found: dict[str, object] = {}
    for name, value in vars(record).items():
        if name not in _OWN_FIELDS:
            found[name] = value if isinstance(value, int | float) else str(value)[:200]
    given = getattr(record, "fields", None)
    if isinstance(given, dict):
        found.update(given)
    return found


def _traceback(error: BaseException | None) -> str:
    """The traceback, cut at its start, as the exception is at its end. The text of the exception is limited too: it may contain
    long input of a peer."""
    if error is None:
        return ""
    frames = "".join(traceback.format_tb(error.__traceback__, limit=-20))
    return (frames + f"{type(error).__name__}: {str(error)[:500]}")[-_REASON:]
