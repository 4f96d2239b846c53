"""Real processes that import code or wait for a processor for longer than their pings allow."""

import importlib
import os
import threading
import time
from contextlib import suppress
from pathlib import Path

import msgspec
import pytest

from majula.actorsystem import loading
from majula.messages.base import Message
from majula.messages.config import Settings
from majula.messages.supervision import Children, ChildSpec
from majula.supervision import PingSettings, SupervisorSettings
from tests.starving import import_slowly, starve
from tests.waiting import TIMEOUT_S, until

from .probe import ProbeActor
from .rig import SupervisorRig, probe

ROOT = "supervisor:root"
PINGS = PingSettings(interval_s=0.25)
HELD_S = 2.0
LATE = ChildSpec("link:late", "late_role.ProbeActor")


class HoldUp(Message, frozen=True, array_like=True, tag="probe.HoldUp"):
    """Block the loop, then send this back."""

    by: str
    folder: str = ""


class HeldProbe(ProbeActor):
    def receiveMessage(self, message, sender):
        if message.by == "import":
            import_slowly(Path(message.folder), HELD_S)
        if message.by == "load":
            starve(HELD_S)
        while message.by == "failing import":
            with suppress(ImportError):
                importlib.import_module("no_such_module")
            time.sleep(0.01)
        self.send(sender, message)


def rig_of(folder, *others, isolation="process"):
    child = ChildSpec("one", f"{__name__}.HeldProbe", isolation=isolation)
    return SupervisorRig(folder / "r", settings=SupervisorSettings((child, *others), varying=("link",), pings=PINGS))


def set_links(rig, *children):
    rig.act(ROOT, Settings(ROOT, msgspec.msgpack.encode(Children(children)), 2))


@pytest.fixture
def gate(tmp_path, monkeypatch):
    """The import of LATE blocks until this file exists."""
    path = tmp_path / "gate"
    code = f"import os, time\nwhile not os.path.exists({str(path)!r}): time.sleep(0.02)\nfrom {__name__} import ProbeActor"
    (tmp_path / "late_role.py").write_text(code)
    monkeypatch.syspath_prepend(tmp_path)
    return path


@pytest.mark.parametrize("by", ["import", "load"])
async def test_child_that_is_held_up_is_not_killed(tmp_path, by):
    async with rig_of(tmp_path) as rig:
        await rig.running("one")
        await rig.outside.ask(rig.roles["one"].address, HoldUp(by, str(tmp_path)), TIMEOUT_S)
        assert rig.said("one") == ["child.started"]


async def test_child_that_repeats_a_failing_import_has_no_excuse(tmp_path):
    async with rig_of(tmp_path) as rig:
        await rig.running("one")
        await rig.recovered("one", rig.act("one", HoldUp("failing import")))
        assert rig.reason("one") == "hung: 4 pings unanswered"


async def test_host_that_imports_is_not_killed_for_a_child_that_must_end(tmp_path):
    async with rig_of(tmp_path, probe("link:a", isolation="host:h", shutdown_s=0), isolation="host:h") as rig:
        await rig.running("one", "link:a")
        former = rig.act("one", HoldUp("import", str(tmp_path)))
        await until(lambda: list(tmp_path.glob("slow_*")))
        set_links(rig)
        await rig.until(lambda: "link:a" not in rig.roles)
        assert rig.roles.get("one") == former


async def test_supervisor_answers_during_an_import_and_forks_only_after_it(tmp_path, gate, monkeypatch):
    monkeypatch.setattr(loading, "MAX_MODULE_S", 2 * TIMEOUT_S)
    async with rig_of(tmp_path) as rig:
        await rig.running("one")
        set_links(rig, LATE)
        assert (await rig.status())[LATE.role].state == "waiting"
        rig.kill("one")
        await rig.until(lambda: "child.died" in rig.said("one"))
        assert (await rig.status())["one"].state == "waiting"
        gate.touch()
        await rig.running("one", LATE.role)
        await until(lambda: len(os.listdir(f"/proc/{rig.process.pid}/task")) == 1)


async def test_import_that_hangs_costs_only_its_role(tmp_path, gate, monkeypatch):
    monkeypatch.setattr(loading, "MAX_MODULE_S", 0.5)
    async with rig_of(tmp_path) as rig:
        await rig.running("one")
        set_links(rig, LATE)
        await rig.until(lambda: "child.quarantined" in rig.said(LATE.role))
        assert rig.reports[-1].reason == "ImportError: the import of late_role hangs"
        await rig.recovered("one", rig.kill("one"))


async def test_import_that_raises_fails_the_start_and_is_tried_again(tmp_path, gate):
    module = tmp_path / "late_role.py"
    module.write_text(f"open(__file__, 'w').write('from {__name__} import ProbeActor')\n1 / 0")
    async with rig_of(tmp_path) as rig:
        await rig.running("one")
        set_links(rig, LATE)
        await rig.running(LATE.role)
        (death,) = (await rig.status())[LATE.role].deaths
        assert death.reason == "ImportError: late_role: ZeroDivisionError: division by zero"


async def test_import_without_a_thread_fails_the_start(monkeypatch):
    def refuse(thread):
        raise RuntimeError("can't start new thread")

    loader = loading.ActorLoader()
    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", refuse)
        assert not loader.prepare(LATE.actor)
        await loader.idle()
    with pytest.raises(ImportError, match="can't start new thread"):
        loader.take(LATE.actor)
