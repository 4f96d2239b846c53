"""The machines of docs/guides/devices.md, each with a copy of examples/sensors, set up by the guide's own commands."""

from __future__ import annotations

import queue
import re
import shutil
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from shlex import quote

import pytest

from tests.documents.blocks import Block, agrees
from tests.documents.walking import section
from tests.named import REPOSITORY
from tests.netns.administration import Reader
from tests.netns.machines import Machine, open_machines
from tests.netns.needs import missing
from tests.waiting import TIMEOUT_S

EXAMPLE = REPOSITORY / "examples/sensors"
GUIDE = "docs/guides/devices.md"
_HOSTS = {"sensor-1": "home", "sensor-2": "spare", "laptop": "laptop"}


class Program:
    """A command that stays. lines: what it has printed, as far as that was read."""

    def __init__(self, machine: Machine, command: str) -> None:
        self.process = machine.start(f"exec {command}")
        self.lines: list[str] = []
        self._unread: queue.Queue[str | None] = queue.Queue()
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        for line in self.process.stdout:
            self._unread.put(line.rstrip("\n"))
        self._unread.put(None)

    def mark(self) -> int:
        """The number of lines so far."""
        while not self._unread.empty():
            self._take(TIMEOUT_S)
        return len(self.lines)

    def until_printed(self, expected: str, *, after: int = 0, count: int = 1) -> None:
        """Wait for such lines behind a mark. `…` stands for any text."""
        deadline = time.monotonic() + 2 * TIMEOUT_S  # a metered link notices a cut after 80 s
        at = after
        while count:
            if at == len(self.lines):
                assert time.monotonic() < deadline, f"no {expected!r} in {self.lines[after:][-20:]}"
                self._take(2 * TIMEOUT_S)
            count -= agrees(self.lines[at], expected)
            at += 1

    def _take(self, timeout_s: float) -> None:
        line = self._unread.get(timeout=timeout_s)
        assert line is not None, f"the program has ended: {self.lines[-20:]}"
        self.lines.append(line)


class Site:
    """machines: by the name of their node. programs: `server.py` and each `device.py`, likewise."""

    def __init__(self, machines: dict[str, Machine]) -> None:
        self.machines = machines
        self.programs: dict[str, Program] = {}

    def follow(self, heading: str, device: str = "sensor-1") -> None:
        """Type a section of the guide, with this device as its `sensor-1`."""
        for block in section(GUIDE, heading):
            terminal, _, is_program = block.terminal.partition("-")
            name = device if terminal == "sensor" else terminal
            text = block.text.replace("sensor-1", device)
            if not is_program:
                Reader(self.machines).run([Block("console", name, text)])
                continue
            for line in text.splitlines():
                if line.startswith("$ "):
                    self.programs[name] = Program(self.machines[name], line[2:])
                else:
                    self.programs[name].until_printed(line)

    def add_device(self, name: str) -> None:
        self.machines[name].run(f"umask 077; echo {quote(self.machines['vps'].path('invite').read_text())} > invite")
        self.follow("Provision devices from one image", name)

    def add_laptop(self) -> None:
        (invite,) = re.findall(r"mjj_\w+\n", self.machines["vps"].run("majula invite laptop"))
        self.machines["laptop"].run("majula join --single", typed=invite)

    def set_interval(self, device: str, interval_s: float) -> None:
        self.machines["vps"].run(f"majula call sensors.set_interval device={device} interval_s={interval_s}")


@contextmanager
def open_site(*members: str) -> Iterator[Site]:
    """`vps` and these of `sensor-1`, `sensor-2` and `laptop`. All programs run, and a reading of each device has arrived."""
    if reason := missing():
        pytest.skip(reason)
    with open_machines([_HOSTS[name] for name in members]) as machines:
        site = Site({"vps": machines["vps"]} | {name: machines[_HOSTS[name]] for name in members})
        for machine in machines.values():
            for file in EXAMPLE.glob("*.*"):
                shutil.copyfile(file, machine.path(file.name))
                machine.path(file.name).chmod(0o644)
        site.follow("Prepare the server")
        with ThreadPoolExecutor() as pool:
            joins = [pool.submit(site.add_laptop) if name == "laptop" else pool.submit(site.add_device, name) for name in members]
        for join in joins:
            join.result()
        for name in members:
            if name != "laptop":
                site.follow("Readings", name)
        yield site
