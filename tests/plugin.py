"""The hooks and fixtures of every test, in `tests` and in `benchmarks/tests`. The `conftest.py` of each loads this plugin."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

from majula.testing import node
from tests.compact import CompactNodes
from tests.crashes import STATE_LOG, CrashCheck, unwatch_log, watch_log
from tests.forks.plugin import Forks
from tests.node_starts import NodeStarts
from tests.parts import Parts
from tests.repeats import FailureNotes
from tests.skips import SkipCheck
from tests.systems.selection import Selection
from tests.waiting import TIMEOUT_S
from tests.workers import Workers

# The assertions of rigs show their values too.
pytest.register_assert_rewrite("tests.actors", "tests.cluster", "tests.installed", "tests.netns", "tests.security", "tests.unit")

# A shell starts a background job with Ctrl-C and SIGQUIT ignored, `nohup` one with SIGHUP, and a node respects what it inherits:
# tests that send these would wait for ever. Handlers are not inherited by other programs, so theirs is the default again.
if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)
if sys.platform != "win32":
    for _ignored in (signal.SIGHUP, signal.SIGQUIT):
        if signal.getsignal(_ignored) == signal.SIG_IGN:
            signal.signal(_ignored, lambda *_: None)

# Hundreds of processes are started. Without bytecode files each would compile the package anew, which takes longer than its test.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False

os.environ.pop("NOTIFY_SOCKET", None)  # if a service runs the tests, their nodes must not speak for it
os.environ.setdefault("MAJULA_MEMORY_MIB", "8192")  # the usual budgets and layout, also on a small machine

node.PATIENCE_S = TIMEOUT_S

# The short profile gives a commit the same verdict in every run; `--hypothesis-profile=long` looks further, at random.
# How long an example takes depends on what else runs, so no time is judged.
settings.register_profile("short", max_examples=25, derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("long", settings.get_profile("short"), max_examples=1_000, derandomize=False)
settings.load_profile("short")

# Paths of sockets are short. /tmp is a link on macOS.
_ROOT = Path(tempfile.mkdtemp(prefix="mj-", dir=None if sys.platform == "win32" else "/tmp")).resolve()
os.environ.setdefault("TESTS_SHARED_FOLDER", str(_ROOT))  # workers inherit that of the main process
_numbers = count()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--quick-half", action="store_true", help="run only the tests of `make check` (tests/parts.py)")
    parser.addoption("--real-starts", action="store_true", help="start a new Python for each node and command, and fork none")


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    config.option.basetemp = str(_ROOT / "t")  # `tmp_path` and what modules share lie there too
    config.pluginmanager.register(CrashCheck())
    config.pluginmanager.register(Workers())
    config.pluginmanager.register(Parts())
    config.pluginmanager.register(NodeStarts(is_shown=bool(os.environ.pop("NODE_STARTS", ""))))
    config.pluginmanager.register(CompactNodes())
    if sys.platform == "linux":
        config.pluginmanager.register(Forks(_ROOT / "forks"))
    else:
        config.pluginmanager.register(Selection())
    if os.environ.pop("CHECK_SKIPS", ""):  # workers, and runs that a test starts, must not inherit it
        config.pluginmanager.register(SkipCheck())
    if folder := os.environ.pop("FAILED_TESTS", ""):  # nor this
        config.pluginmanager.register(FailureNotes(Path(folder)))


def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    """Single files need no workers. Each worker collects all tests, so unit tests get few; the others mostly wait for nodes."""
    folders = [name for name in config.args if "::" not in name and not name.endswith(".py")]
    cores = os.cpu_count() or 1
    if not folders:
        return 0
    return min(cores, 8) if all(name.startswith(("tests/unit", "benchmarks/tests/unit")) for name in folders) else 2 * cores


def pytest_unconfigure() -> None:
    """Leave nothing behind."""
    shutil.rmtree(_ROOT, ignore_errors=True)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item):
    """Add the logs of a stage's nodes to the report of a failed test. A fixture never sees the test's exception."""
    report = yield
    if report.failed and report.when == "call":
        stage = getattr(item, "funcargs", {}).get("stage")
        report.sections += [(f"log of {one.node_id}", one.log_text()) for one in getattr(stage, "nodes", ())]
    return report


@pytest.fixture(autouse=True)
def own_surroundings(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Each test finds no other nodes than its own, whatever else this user runs."""
    root = _ROOT / str(next(_numbers))
    monkeypatch.setenv("MAJULA_RUN_ROOT", str(root))
    for name in ("CONFIG", "DATA", "STATE"):
        monkeypatch.setenv(f"XDG_{name}_HOME", str(root / name.lower()))
    if sys.platform == "win32":
        monkeypatch.setenv("APPDATA", str(root / "roaming"))
        monkeypatch.setenv("LOCALAPPDATA", str(root / "local"))
    for name in ("MAJULA_ADDRESS", "MAJULA_TOKEN", "MAJULA_CA", "MAJULA_PLAINTEXT"):
        monkeypatch.delenv(name, raising=False)
    watch_log(root / "state" / STATE_LOG)
    yield
    unwatch_log(root / "state" / STATE_LOG)
    shutil.rmtree(root, ignore_errors=True)


@pytest.fixture
async def steady_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    """The clock of the test's event loop moves only while the loop has nothing to do. So where both ends of a connection run in
    this loop, neither a busy machine nor the garbage collector lets a deadline pass or refills a rate."""
    loop = asyncio.get_running_loop()
    now, select = loop.time(), loop._selector.select

    def wait(timeout_s):
        nonlocal now
        if (ready := select(0)) or timeout_s == 0:
            return ready
        began = time.monotonic()
        ready = select(timeout_s)
        waited_s = time.monotonic() - began
        now += waited_s if timeout_s is None else min(waited_s, timeout_s)
        return ready

    monkeypatch.setattr(loop, "time", lambda: now)
    monkeypatch.setattr(loop._selector, "select", wait)
