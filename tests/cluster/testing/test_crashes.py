"""`tests.crashes`: a crash that a test has not provoked fails it."""

import json
import os
import re
import subprocess
import sys

import pytest

from tests import crashes
from tests.named import REPOSITORY

TESTS = """
import asyncio, json, os, pathlib
import pytest
from majula.testing import Node
from tests.crashes import STATE_LOG, provokes

async def run_node():
    async with Node(module="tests.cluster.rigs.probe_node", environment={"PROBE_FAIL": "router"}):
        pass

def log(reason):
    path = pathlib.Path(os.environ["XDG_STATE_HOME"], STATE_LOG)
    path.parent.mkdir(parents=True)
    path.write_text(json.dumps({"event": "child.died", "node": "n1", "role": "tunnel", "reason": reason}) + "\\n")

@pytest.fixture
def late_crash():
    yield
    log("KeyError: 1")

def test_node():
    asyncio.run(run_node())

def test_provoked():
    provokes("tunnel: KeyError")
    log("KeyError: 1")

def test_same_in_the_next_test():
    log("KeyError: 1")

def test_other_than_provoked():
    provokes("router: KeyError")
    log("KeyError: 1")

def test_killed():
    log("killed by SIGKILL")

def test_fixture(late_crash):
    pass
"""


def test_only_tests_with_a_crash_that_they_have_not_provoked_fail(tmp_path):
    (tmp_path / "test_inner.py").write_text(TESTS)
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-p",
        "xdist.plugin",
        "-p",
        "tests.conftest",
        "-p",
        "no:cacheprovider",
        "-rA",
        "--rootdir",
        tmp_path,
        tmp_path,
    ]
    environment = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    said = subprocess.run(command, cwd=REPOSITORY, env=environment, capture_output=True, text=True, check=False).stdout
    outcomes = {name: outcome for outcome, name in re.findall(r"^(PASSED|FAILED|ERROR) \S*::test_(\w+)", said, re.MULTILINE)}
    assert outcomes == {
        "node": "FAILED",
        "provoked": "PASSED",
        "same_in_the_next_test": "FAILED",
        "other_than_provoked": "FAILED",
        "killed": "PASSED",
        "fixture": "ERROR",
    }, said
    assert "node n1, router: OSError: no luck" in said
    assert "probe_actors.py" in said  # the traceback


TRACEBACK = '  File "node.py", line 1, in run\n    queue.pop()\nIndexError: pop from an empty deque'


@pytest.mark.parametrize(
    ("event", "found"),
    [
        ({"event": "child.died", "reason": "ValueError: negative file descriptor"}, "ValueError: negative file descriptor"),
        ({"event": "child.died", "reason": "MemoryError"}, "MemoryError"),
        ({"event": "child.stopped", "reason": "Unavailable: in on_stop"}, "Unavailable: in on_stop"),
        ({"event": "child.died", "reason": "its host data ended: IndexError: 1"}, "its host data ended: IndexError: 1"),
        ({"event": "child.died", "reason": "its host d ended: link:a: KeyError"}, "its host d ended: link:a: KeyError"),
        ({"event": "log.error", "reason": "process 7 ends", "traceback": TRACEBACK}, "IndexError: pop from an empty deque"),
        ({"event": "log.error", "reason": "the runner ends", "traceback": TRACEBACK}, "IndexError: pop from an empty deque"),
        ({"event": "child.died", "reason": "its host data ended: killed by SIGKILL"}, None),
        ({"event": "child.died", "reason": "hung: 4 pings unanswered"}, None),
        ({"event": "child.stopped", "reason": "stopped"}, None),
        ({"event": "link.connection_failed", "reason": "", "traceback": TRACEBACK}, None),
    ],
)
def test_line_of_a_log_is_a_crash_if_an_exception_has_ended_a_role(event, found, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(crashes, "_crashes", read := [])
        crashes.read_line("a | " + json.dumps({"node": "a", "role": "r", **event}))
    assert [what for _, what, _ in read] == ([f"r: {found}"] if found else [])
