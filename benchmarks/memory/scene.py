"""One event at a new node, and what is measured before, during and after it."""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import msgspec

import majula
from benchmarks import cgroup, node, tunnel
from benchmarks.memory.events import Order
from benchmarks.memory.healthy import Programs, is_admitted, paused_ssh
from benchmarks.memory.limited import LimitedNode
from benchmarks.memory.table import COPY, COPY_MB, MARGIN_MIB, RECOVERY_S, SCENES, VALUES, Outcome
from benchmarks.scope import Scope, StartFailed, Worker, python

_TUNNEL_SCENES = ("downloads", "source")
_WARM_UP_S = 2.0
_SAMPLE_S = 0.1
_STATUS_PAUSE_S = 1.5
_POLL_S = 0.5
_EVENT_S = 180.0


class Scene:
    """Starts the nodes and the process of the event. `scale` multiplies the numbers of clients, values and copied bytes."""

    def __init__(self, scope: Scope, name: str, *, limit_mib: int, group: Path | None, scale: float, hold_s: float) -> None:
        self._outcome = Outcome(scene=name, limit_mib=limit_mib, is_enforced=group is not None)
        self._name = name
        self._directory = scope.directory
        self._scale = scale
        self._tunnel_port = node.free_port()
        source_port = node.free_port()
        # In `tunnel.settings`, n0 listens and n1 exposes the source.
        listening, exposing = tunnel.settings(self._tunnel_port, source_port).values()
        self._limited = LimitedNode(scope, "n1" if name == "source" else "n0", limit_mib=limit_mib, group=group)
        if name == "downloads":
            self._limited.link("n1", own=listening, of_peer=exposing)
        elif name == "source":
            self._limited.link("n0", own=exposing, of_peer=listening)
        elif name == COPY:
            _write_uncached(scope.directory / "large", round(COPY_MB * scale))
            (scope.directory / "share").mkdir()
            self._limited.link("n1", own="", of_peer=f"files: [{{path: '{scope.directory}/share', write: true}}]\n")
        self._clients = None if name == COPY else self._start_clients(scope, hold_s, source_port)

    def _start_clients(self, scope: Scope, hold_s: float, source_port: int) -> Worker:
        order = Order(
            event="downloads" if self._name in _TUNNEL_SCENES else self._name,
            clients=max(1, round(SCENES[self._name].clients * self._scale)),
            values=round(VALUES * self._scale) if self._name == "dashboards" else 0,
            hold_s=hold_s,
            port=self._limited.port,
            token_file=self._limited.token_file,
            tunnel_port=self._tunnel_port,
            source_port=source_port,
        )
        clients = scope.worker(python("benchmarks.memory.events", msgspec.json.encode(order).decode()), name="events")
        clients.line(_EVENT_S)
        return clients

    async def play(self) -> Outcome:
        """A scene that fails has an outcome too, which says how far it got."""
        outcome = self._outcome
        pids = self._limited.pids()
        outcome.processes = len(pids)
        try:
            await self._play_beside_programs()
        except* (majula.MajulaError, OSError, StartFailed) as errors:
            outcome.failure = repr(errors.exceptions[0])
        outcome.processes_gone = len(set(pids) - set(self._limited.pids()))
        if self._limited.group:
            outcome.oom_kills = cgroup.oom_kills(self._limited.group)
        await self._ask_status()
        outcome.shed = self._limited.shed()
        return outcome

    async def _play_beside_programs(self) -> None:
        outcome = self._outcome
        programs = Programs(self._limited)
        outcome.health = programs.health
        async with contextlib.AsyncExitStack() as stack:
            await stack.enter_async_context(programs.working())
            if self._name in _TUNNEL_SCENES:
                await stack.enter_async_context(paused_ssh(self._tunnel_port, programs.health))
            await asyncio.sleep(_WARM_UP_S)
            outcome.before_mib = self._limited.size_mib()
            await stack.enter_async_context(_repeated(self._sample, _SAMPLE_S))
            await stack.enter_async_context(_repeated(self._ask_status, _STATUS_PAUSE_S))
            began_at = time.monotonic()
            outcome.fates = await asyncio.to_thread(self._play_event)
            outcome.event_s = time.monotonic() - began_at
            admitted = _seconds_until(lambda: is_admitted(self._limited))
            returned = _seconds_until(self._has_returned)
            outcome.admitted_s, outcome.returned_s = await asyncio.gather(admitted, returned)
            outcome.after_mib = self._limited.size_mib()
            outcome.peak_mib = max(outcome.peak_mib, outcome.after_mib)

    def _play_event(self) -> dict[str, int]:
        if self._clients is None:
            return self._copy()
        return msgspec.json.decode(self._clients.next_line(_EVENT_S), type=dict[str, int])

    def _copy(self) -> dict[str, int]:
        """Copy the file to the peer and back."""
        local = self._directory / "large"
        size = local.stat().st_size
        self._limited.run("cp", str(local), "n1:", timeout_s=_EVENT_S)
        local.unlink()
        self._limited.run("cp", "n1:large", str(local), timeout_s=_EVENT_S)
        if local.stat().st_size != size:
            raise StartFailed(f"{local.stat().st_size} of {size} bytes have come back")
        return {"MB copied each way": size // 1_000_000}

    async def _has_returned(self) -> bool:
        size_mib = await asyncio.to_thread(self._limited.size_mib)
        return 0 < size_mib <= self._outcome.before_mib + MARGIN_MIB

    async def _sample(self) -> None:
        outcome = self._outcome
        outcome.peak_mib = max(outcome.peak_mib, await asyncio.to_thread(self._limited.size_mib))
        if self._limited.group:
            held_mib = cgroup.held_bytes(self._limited.group) / 2**20
            outcome.group_peak_mib = max(outcome.group_peak_mib or 0.0, held_mib)

    async def _ask_status(self) -> None:
        outcome = self._outcome
        status = await asyncio.to_thread(self._limited.status)
        outcome.status_asked += 1
        if status is None:
            return
        outcome.status_answered += 1
        outcome.findings = sorted({*outcome.findings, *(finding.code for finding in status.findings)})
        outcome.restarts = max(outcome.restarts, sum(role.restarts for role in status.roles))


def _write_uncached(path: Path, megabytes: int) -> None:
    """Write a file without holes, which a copy would skip. It leaves the page cache, so the reader's cgroup pays for that."""
    block = os.urandom(1_000_000)
    with path.open("wb") as file:
        file.writelines(block for _ in range(megabytes))
        file.flush()
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@contextlib.asynccontextmanager
async def _repeated(step: Callable[[], Awaitable[None]], pause_s: float) -> AsyncIterator[None]:
    """Repeat `step` meanwhile. The last one is awaited."""
    stop = asyncio.Event()

    async def repeat() -> None:
        while not stop.is_set():
            await step()
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(stop.wait(), pause_s)

    repeating = asyncio.create_task(repeat())
    try:
        yield
    finally:
        stop.set()
        await repeating


async def _seconds_until(is_true: Callable[[], Awaitable[bool]]) -> float | None:
    """None: it has not become true within `RECOVERY_S`."""
    began_at = time.monotonic()
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(RECOVERY_S):
            while True:
                if await is_true():
                    return time.monotonic() - began_at
                await asyncio.sleep(_POLL_S)
    return None
