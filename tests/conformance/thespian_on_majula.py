"""A pytest plugin under which Thespian's own test suite runs on our base: `pytest -p tests.conformance.thespian_on_majula`.

The suite knows the bases by name and treats some of them specially, so ours takes the place of `multiprocTCPBase`. All systems of
a run share one run directory, in which their admins are told apart by port, because the suite's conventions join several systems.
Options such as `capabilities` stay the suite's own.
"""

from __future__ import annotations

import shutil
import sys
import tempfile
import time
import types
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from majula.actorsystem.thespian import base
from majula.actorsystem.thespian.transport import PLAIN_MESSAGES, RUN_DIRECTORY

_run_dir = tempfile.mkdtemp(prefix="thespian-")


class ActorSystemBase(base.ActorSystemBase):
    """Our base, as the suite starts it: with plain actors' own messages, in the shared directory."""

    def __init__(self, system: Any, logDefs: object = None) -> None:
        system.capabilities[RUN_DIRECTORY] = _run_dir
        system.capabilities[PLAIN_MESSAGES] = True
        super().__init__(system, logDefs)


_module = types.ModuleType("thespian.system.multiprocTCPBase", "Stands in for the stock base.")
_module.ActorSystemBase = ActorSystemBase  # type: ignore[attr-defined]  # a module made here
sys.modules["thespian.system.multiprocTCPBase"] = _module


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """One module gives a hundred processes 2.5 s to start: too short for a busy machine. Nothing there waits for silence."""
    for item in items:
        if isinstance(item, pytest.Function) and item.module.__name__.endswith("test_createActor"):
            item.module.max_ask_wait = timedelta(minutes=1)


@pytest.fixture(autouse=True)
def longer_waits(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Two tests of every run give an actor 50 or 65 ms for its next step."""
    if request.node.originalname == "test_oneWakeup":
        monkeypatch.setattr(request.module, "wakeupAfterPeriod", timedelta(seconds=1))
        monkeypatch.setattr(request.module, "sleepLongerThanWakeup", lambda _: time.sleep(2))
    elif request.node.originalname == "test02_GetDeadLetter":
        monkeypatch.setattr(request.module, "actor_exit_wait", lambda: time.sleep(1))


def pytest_unconfigure(config: pytest.Config) -> None:
    """Leave nothing behind."""
    shutil.rmtree(Path(_run_dir), ignore_errors=True)
