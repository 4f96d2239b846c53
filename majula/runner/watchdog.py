"""The first process of a node with `processes: single`. It starts the process of the actors, and starts it again when it dies or
hangs. It holds the node's locks, gets its signals and writes its log. It imports next to nothing, to stay small.

The two talk in lines over the child's standard input and output:

    to the child    first `PID RESTART_STATE REASON`: this pid, the last `keep`, and why the child before it ended. Then `stop`,
                    `hangup`, and the reason for which it will be killed at the next tick: it may note where it hangs
    from the child  `alive`, each second and with each module that it imports; `keep RESTART_STATE`, for the next child;
                    `notify STATE`, for systemd; `print TEXT`; `exit CODE`: whenever this child ends, the node ends with that code

The child ends when its input does. Time is counted in ticks, not read from a clock: a machine that has slept has missed none.
"""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from queue import Empty, Full, Queue, SimpleQueue
from threading import Thread
from typing import IO, Any

from majula.hangs import Activity, HangTimeout
from majula.runner import log_writer, plain_lines
from majula.system import systemd, terminal
from majula.system.scheduler import scheduling_of

TICK_S = 1.0

_STARTING_TICKS = 120  # imports on a small machine, beside a virus scanner
_FALSE_STARTS = 3
_CRASHED = 70
_LOG_LINES = 1_000
_LOG_LINE_BYTES = 8 << 10
_FLUSH_S = 2.0


class Watchdog:
    """Runs one child after the other.

    Args:
        order: the child's `command` and first `state`; `hung_ticks`; `stop_signals`; `reload_signals`; `log_file`, or empty;
            `json_node`: the node's id, if all lines of the log must be JSON.
    """

    def __init__(self, order: dict[str, Any]) -> None:
        self._order = order
        self._state: bytes = order["state"].encode()
        self._log = _Log(order["log_file"], order.get("json_node", ""))
        # Both are short: the child says little and waits for no answer, and signals that come together count once.
        self._events: SimpleQueue[bytes] = SimpleQueue()
        self._to_child: SimpleQueue[bytes] = SimpleQueue()
        self._code: int | None = None
        self._has_kept = False

    def run(self) -> int:
        """Run until the node ends. Returns its exit code."""
        for number in (*self._order["stop_signals"], *self._order["reload_signals"]):
            if signal.getsignal(number) != signal.SIG_IGN:  # nohup, or a job in the background
                signal.signal(number, self._on_signal)
        terminal.release_shutdown_signals()
        reason = ""
        false_starts = 0
        while self._code is None:
            self._has_kept = False
            reason = self._watch_child(reason)
            # A child keeps its state once it has counted the death before it. One that has not cannot end a loop of crashes.
            false_starts = 0 if self._has_kept else false_starts + 1
            if self._code is None and false_starts == _FALSE_STARTS:
                os.write(self._log.entrance, f"majula: the node's process does not start: {reason}\n".encode())
                self._code = _CRASHED
        self._log.finish()
        return self._code

    def _on_signal(self, number: int, frame: object) -> None:
        self._events.put(b"stop" if number in self._order["stop_signals"] else b"hangup")

    def _watch_child(self, former_reason: str) -> str:
        """Run one child. Returns why it has ended."""
        try:
            with terminal.held_interrupts():  # else Ctrl-C during its imports prints a traceback
                child = subprocess.Popen(  # noqa: S603 - our own interpreter
                    self._order["command"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._log.entrance
                )
        except OSError as error:
            return str(error)
        self._to_child = SimpleQueue()
        self._to_child.put(b"%d %s %s" % (os.getpid(), self._state, former_reason.encode()))
        _begin(_write_lines, self._to_child, child.stdin)
        _begin(_read_lines, child.stdout, self._events)
        limit_s = _STARTING_TICKS * TICK_S
        hang_timeout = HangTimeout(limit_s, TICK_S)
        is_killed = False
        reason = ""
        while (line := self._next_event()) != b"":
            if os.getpid() == 1:
                _reap_orphans(child.pid)
            if line == b"alive":
                limit_s = self._order["hung_ticks"] * TICK_S
                hang_timeout = HangTimeout(limit_s, TICK_S)
                continue
            if line is not None:
                self._take(line)
                continue
            if not hang_timeout.is_spent:
                # A healthy child often misses one tick, since it speaks only once a tick.
                hang_timeout.miss(Activity(scheduling_of(child.pid)) if hang_timeout.missed else None)
                if hang_timeout.is_spent:
                    reason = hang_timeout.verdict(f"no answer for {limit_s:g} s")
                    self._to_child.put(reason.encode())
            elif not is_killed:
                child.kill()
                is_killed = True
            elif self._code is not None:
                return reason  # a thread of it waits for a stalled disk. It runs no more code
        self._to_child.put(b"")
        status = child.wait()
        return f"the node's process (pid {child.pid}) {reason or _words_for(status)}"

    def _next_event(self) -> bytes | None:
        """A line of the child, or the word for a signal. Empty: the child has ended. None: a tick has passed."""
        if systemd.watchdog_s():
            self._notify("WATCHDOG=1")
        try:
            return self._events.get(timeout=TICK_S)
        except Empty:
            return None

    def _take(self, line: bytes) -> None:
        word, _, rest = line.partition(b" ")
        if word == b"keep":
            self._state = rest
            self._has_kept = True
        elif word == b"notify":
            self._notify(rest.decode())
        elif word == b"print":
            _begin(_print, json.loads(rest))  # nobody may read it
        elif word == b"exit":
            self._code = int(rest)
        else:
            self._to_child.put(word)
            if word == b"stop" and self._code is None:
                self._code = 0

    def _notify(self, state: str) -> None:
        with suppress(OSError):  # systemd is busy or gone, and its own timeout tells the operator
            systemd.notify(state)


class _Log:
    """Copies what children write to `entrance`. One thread always reads it; only the other one waits for the disk or a reader."""

    def __init__(self, path: str, json_node: str) -> None:
        self._json_node = json_node
        self._lines: Queue[tuple[bytes, int] | None] = Queue(_LOG_LINES)
        source, self.entrance = os.pipe()
        _begin(self._read, source)
        self._writer = _begin(self._write, path)

    def finish(self) -> None:
        """Wait until the log is written. Whoever sees this process end finds its last line in the log, unless the disk stalls."""
        os.close(self.entrance)
        self._writer.join(_FLUSH_S)

    def _read(self, source: int) -> None:
        lost = 0
        with open(source, "rb") as lines:
            while line := lines.readline(_LOG_LINE_BYTES):
                try:
                    self._lines.put_nowait((line.rstrip(b"\r\n"), lost))
                    lost = 0
                except Full:
                    lost += 1
        self._lines.put(None)

    def _write(self, path: str) -> None:
        target = 2
        with suppress(OSError):  # there is no such file, so standard error is all there is
            target = os.open(path, os.O_WRONLY | os.O_APPEND)  # on Windows an inherited descriptor does not append
        writer = log_writer.LineWriter(target)
        while entry := self._lines.get():
            with suppress(OSError):  # no such file, or the disk is too full for its copy
                log_writer.rotate(path)
            line, lost = entry
            for written in self._in_format(line):
                writer.write(written, lost)
                lost = 0

    def _in_format(self, line: bytes) -> list[bytes]:
        if not self._json_node:
            return [line]
        return [event.encode() for event in plain_lines.as_events(line.decode(errors="replace"), self._json_node)]


def _begin(work: Callable[..., None], *arguments: object) -> Thread:
    thread = Thread(target=work, args=arguments, daemon=True)
    thread.start()
    return thread


def _read_lines(source: IO[bytes], events: SimpleQueue[bytes]) -> None:
    with source:
        for line in source:
            if line.endswith(b"\n"):  # else the child died within it
                events.put(line[:-1])
    events.put(b"")


def _write_lines(lines: SimpleQueue[bytes], target: IO[bytes]) -> None:
    with suppress(OSError), target:  # the child has ended, which its output reports
        while line := lines.get():
            target.write(line + b"\n")
            target.flush()


def _print(text: str) -> None:
    with suppress(OSError):  # standard output is closed
        os.write(1, f"{text}\n".encode())


def _reap_orphans(child: int) -> None:
    """Collect the orphans that have ended. The first process of a container adopts them."""
    from majula.system.process import reap_others  # noqa: PLC0415 - it stays small elsewhere

    reap_others(child)


def _words_for(status: int) -> str:
    names = {-number: number.name for number in signal.Signals}
    return f"was killed by {names[status]}" if status in names else f"ended with status {status}"


def main() -> None:
    """Read the order from standard input, and run."""
    order = json.load(sys.stdin)
    if node := order.get("json_node"):
        plain_lines.write_as_json(node)
    with open(os.devnull, "rb") as nothing:
        os.dup2(nothing.fileno(), 0)
    sys.exit(Watchdog(order).run())
