"""Keep the findings of the machine up to date. The main process does this, because it answers while every role is down."""

from __future__ import annotations

import asyncio
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import majula
from majula import findings, roles
from majula.config import NodeConfig
from majula.config.watched import watched_paths
from majula.findings import Finding
from majula.runner import machine_checks as checks
from majula.runner.next_start import StartCheck, installed_paths, try_imports

_TICK_S: Final = 3.0
# The pause after a look grows with its cost, so that a long audit takes a thousandth of a core.
_PAUSE_FACTOR: Final = 1_000
_MAX_PAUSE_S: Final = 600.0
_FILES_PAUSE_S: Final = 30.0
_INSTALLATION_PAUSE_S: Final = 5.0
_ANSWER_S: Final = 1.5  # that a status waits for the disk
_STALLED_S: Final = 10.0


class MachineWatch:
    """The findings of the machine.

    Args:
        report: gets the findings every few seconds, and at each change.
        modules: that a start of the node imports.
        secret_files: the files with secrets, as `LoadedConfig` lists them.
        is_successor: this process replaces one that was killed.
    """

    def __init__(
        self,
        config: NodeConfig,
        report: Callable[[tuple[Finding, ...]], None],
        modules: Sequence[str] = (),
        secret_files: tuple[str, ...] = (),
        *,
        is_successor: bool = False,
    ) -> None:
        self.paths = watched_paths(config, secret_files)
        """The paths to check, by the configuration in force."""
        self._data_dir = Path(config.data_dir)
        self._run_dir = Path(config.run_dir)
        self._running = checks.installation()._replace(version=majula.__version__)
        self._next_start = StartCheck(partial(try_imports, sys.executable, modules), installed_paths())
        self._kills = checks.MemoryKills(is_successor=is_successor)
        self._send = report
        self._mounted: set[str] = set()
        self._ticking: asyncio.TimerHandle | None = None
        # Apart, so that a share on a network mount that hangs hides no full disk.
        self._looks = (
            _Look("its own files", self._own_files, self._report),
            _Look("a shared folder", self._shares, self._report),
            _Look("its own files", lambda: checks.stored_files(self._data_dir, config.node_id), self._report, _FILES_PAUSE_S),
            _Look("", self._next_start.findings, self._report, _INSTALLATION_PAUSE_S),
        )

    def start(self) -> None:
        """Begin to look by itself, unless it does already. Call it after the first fork: it starts threads."""
        if self._ticking is None:
            self._tick()

    async def read(self) -> tuple[Finding, ...]:
        """Look now. Where a disk does not answer soon, its last findings count."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_ANSWER_S):
                await asyncio.gather(*(look.refresh() for look in self._looks))
        return self._report()

    def _own_files(self) -> Iterator[Finding]:
        yield from checks.directories(self._data_dir, self._run_dir)
        yield from checks.disks(self.paths.disks)
        yield from checks.keys(self._data_dir, self.paths)
        yield from checks.lost_files(self._data_dir)
        yield from self._kills.findings()
        if not self._next_start.problem:  # else the advice to restart would keep the node down
            yield from checks.version(self._running, checks.installation())

    def _shares(self) -> Iterator[Finding]:
        paths = self.paths
        yield from checks.shares(paths, self._mounted)
        if paths.written_shares:  # a disk keeps the name that `_own_files` gives it
            yield from checks.disks((*paths.disks, *paths.written_shares))

    def _tick(self) -> None:
        self._ticking = asyncio.get_running_loop().call_later(_TICK_S, self._tick)
        for look in self._looks:
            if time.monotonic() >= look.due_at:
                look.begin()
        self._report()

    def _report(self) -> tuple[Finding, ...]:
        distinct: dict[tuple[str, str], Finding] = {}
        for look in self._looks:
            for finding in look.findings():
                distinct[finding.code, finding.subject or finding.text] = finding
        reported = findings.of_role(roles.RUNNER, distinct.values())
        self._send(reported)
        return reported


class _Look:
    """One blocking check, of which at most one run is under way. Its thread is a daemon, so a disk that hangs keeps neither other
    checks nor the end of the process waiting.

    Args:
        place: on the disk that a slow run waits for; empty: the check may be slow for other reasons.
    """

    def __init__(
        self, place: str, check: Callable[[], Iterable[Finding]], on_done: Callable[[], object], pause_s: float = 0.0
    ) -> None:
        self._place = place
        self._check = check
        self._on_done = on_done
        self._pause_s = pause_s
        self._found: tuple[Finding, ...] = ()
        self._is_idle = asyncio.Event()
        self._is_idle.set()
        self._began_at = self.due_at = 0.0

    def findings(self) -> Iterator[Finding]:
        yield from self._found
        if self._place and self._running_s() > _STALLED_S:
            text = f"the node has waited for the disk of {self._place} for more than {_STALLED_S:g} s"
            yield findings.DISK_STALLED(text, subject=self._place)

    async def refresh(self) -> None:
        """Return after a run that has begun after this call; at once if one is overdue."""
        if self._running_s() < _ANSWER_S:
            await self._is_idle.wait()
            self.begin()
            await self._is_idle.wait()

    def begin(self) -> None:
        if self._is_idle.is_set():
            with suppress(RuntimeError):  # the system has no thread to spare: the next tick tries again
                threading.Thread(target=self._run, args=(asyncio.get_running_loop(),), name="look", daemon=True).start()
                self._is_idle.clear()
                self._began_at = time.monotonic()

    def _running_s(self) -> float:
        return 0.0 if self._is_idle.is_set() else time.monotonic() - self._began_at

    def _run(self, loop: asyncio.AbstractEventLoop) -> None:
        found = self._found
        try:
            found = tuple(self._check())
        finally:
            with suppress(RuntimeError):  # the node has stopped meanwhile
                loop.call_soon_threadsafe(self._done, found, time.thread_time())

    def _done(self, found: tuple[Finding, ...], cost_s: float) -> None:
        self._found = found
        self.due_at = self._began_at + min(max(self._pause_s, _PAUSE_FACTOR * cost_s), _MAX_PAUSE_S)
        self._is_idle.set()
        self._on_done()
