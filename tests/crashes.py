"""A test fails if a role of a real node has ended by an exception that the test did not provoke.

`tests/plugin.py` registers `CrashCheck`. It reads the log of every `majula.testing.Node`, and so of every mesh and rig, and
that of `majula up` in the test's own folders. A rig that starts nodes in another way calls `watch_log` or `read_line`. A test
that wants a crash calls `provokes`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Generator
from contextlib import suppress
from pathlib import Path

import pytest

from majula.testing import Node
from tests.node_starts import READY, count_start

STATE_LOG = "majula/node.log"
"""The log of `majula up`, below XDG_STATE_HOME."""

_REPORTS = ("child.died", "child.start_failed", "child.stopped")
# The name of a class, alone or after that of a host or role. Signals, hangs and orderly ends are in lower case.
_EXCEPTION = re.compile(r"(its host \S+ ended: )?(\S+: )?_?[A-Z]\w*(: |$)")
# What a process says of itself. No supervisor reports the runner, the root supervisor or Thespian's admin.
_LAST_WORDS = re.compile(r"(process \d+|the runner|(?P<role>\S+) \(\S+\)) ends")

_crashes: list[tuple[str, str, str]] = []  # node, `ROLE: Exception: text`, traceback
_provoked: list[str] = []
_read_bytes: dict[Path, int] = {}


def provokes(pattern: str) -> None:
    """The running test causes crashes whose `ROLE: Exception: text` contains this regular expression. Others still fail it."""
    _provoked.append(pattern)


def read_line(line: str) -> None:
    """Take a line of a node's log, in JSON. Other lines, and text before the JSON, are ignored."""
    count_start(line)
    try:
        event = json.loads(line[line.index("{") :])
        name, node, role, reason = event["event"], event["node"], event["role"], event["reason"]
    except ValueError, KeyError:
        return
    if name in _REPORTS and _EXCEPTION.match(reason):
        _crashes.append((node, f"{role}: {reason}", ""))
    elif "traceback" in event and (said := _LAST_WORDS.fullmatch(reason)):
        exception = next((line for line in event["traceback"].splitlines()[1:] if not line.startswith(" ")), event["traceback"])
        _crashes.append((node, f"{said['role'] or role}: {exception}", event["traceback"]))


def watch_log(path: Path) -> None:
    """Read this log file after each test. It need not exist yet."""
    _read_bytes.setdefault(path, 0)


def unwatch_log(path: Path) -> None:
    """Read the file for the last time. Call it before the file disappears."""
    _read_log(path)
    del _read_bytes[path]


def _read_log(path: Path) -> None:
    with suppress(OSError):  # no node has run there, or the test has damaged the folder
        if path.is_file():
            with path.open("rb") as log:
                offset = _read_bytes[path] if _read_bytes[path] <= path.stat().st_size else 0  # else it was rotated
                log.seek(offset)
                lines = log.read().rpartition(b"\n")[0]
            _read_bytes[path] = offset + len(lines)
            for line in lines.decode(errors="replace").splitlines():
                read_line(line)


class CrashCheck:
    """A pytest plugin. It judges after a test and after its fixtures. A shared node counts for the test that runs."""

    def __init__(self) -> None:
        self._patch = pytest.MonkeyPatch()
        take_error = Node._take_error

        def take_and_read(node: Node, line: str) -> None:
            take_error(node, line)
            if " ends" in line or '"child.' in line or READY in line:
                read_line(line)

        self._patch.setattr(Node, "_take_error", take_and_read)

    def pytest_unconfigure(self) -> None:
        self._patch.undo()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self) -> Generator[None]:
        yield  # if the test fails by itself, its crashes are reported after its fixtures
        _judge()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_teardown(self) -> Generator[None]:
        try:
            yield
        finally:
            try:
                _judge()
            finally:
                _provoked.clear()


def take_crashes() -> list[str]:
    """The crashes since the last call that nobody has provoked, in words."""
    for path in list(_read_bytes):
        _read_log(path)
    found = [crash for crash in dict.fromkeys(_crashes) if not any(re.search(pattern, crash[1]) for pattern in _provoked)]
    _crashes.clear()
    return [f"node {node}, {what}\n{traceback}".strip() for node, what, traceback in found]


def _judge() -> None:
    if lines := take_crashes():
        advice = "If the test causes this on purpose, it says so by tests.crashes.provokes."
        pytest.fail("\n".join(["A role has ended by an exception:", *lines, advice]), pytrace=False)
