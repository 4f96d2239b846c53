"""A file of the access log. The proxy manager and the tunnel actor have one each, so no two processes rotate one file."""

from __future__ import annotations

import asyncio
import math
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from majula import findings
from majula.actorsystem.actor import MajulaActor
from majula.findings import Finding
from majula.system.files import open_private
from majula.tunnel.settings import AccessLogSettings

_WRITE_S = 0.5  # between two writes
_WAITING_BYTES = 16 << 20
_STALLED_S = 10.0
_LOSS_SHOWN_S = 10.0
_STOP_S = 1.0


class AccessFile:
    """Collects lines, and writes them beside the event loop. No visitor waits for the disk: lines are lost instead."""

    def __init__(self, actor: MajulaActor, name: str, settings: AccessLogSettings | None) -> None:
        self._actor = actor
        self._name = name
        self._waiting = bytearray()
        self._is_due = asyncio.Event()
        self._writing = asyncio.Lock()
        self._writing_since = math.inf
        self._overflowed_at = -math.inf
        self._error = ""
        self.apply_settings(settings)
        actor.spawn(self._keep_writing(), name="access_log.write")

    def apply_settings(self, settings: AccessLogSettings | None) -> None:
        """Create the file at once, because fail2ban does not start without it. None turns the log off."""
        self._settings = settings
        self._is_due.set()

    def add(self, lines: bytes) -> None:
        """Write these whole lines soon."""
        if not lines:
            return
        if len(self._waiting) > _WAITING_BYTES:
            self._overflowed_at = self._actor.loop.time()
            return
        self._waiting += lines
        self._is_due.set()

    async def flush(self) -> None:
        """Write the waiting lines before the actor stops."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_STOP_S):
                await self._write()

    def findings(self) -> Iterator[Finding]:
        if self._settings is None:
            return
        now = self._actor.loop.time()
        is_behind = now > self._writing_since + _STALLED_S or now < self._overflowed_at + _LOSS_SHOWN_S
        reason = "its disk does not keep up" if is_behind else self._error
        if reason:
            path = Path(self._settings.dir, self._name)
            yield findings.ACCESS_LOG_FAILING(f"the access log {path} cannot be written: {reason}", subject=self._name)

    async def _keep_writing(self) -> None:
        while True:
            await self._is_due.wait()
            self._is_due.clear()
            await self._write()
            await asyncio.sleep(_WRITE_S)

    async def _write(self) -> None:
        async with self._writing:
            settings = self._settings
            if settings is None:
                self._waiting.clear()
                self._error = ""
                return
            self._writing_since = self._actor.loop.time()
            try:
                lines = bytes(self._waiting)
                await asyncio.to_thread(append_lines, Path(settings.dir, self._name), lines, settings.limit_bytes)
            except OSError as error:
                self._error = error.strerror or str(error)
                self._is_due.set()
            else:
                self._error = ""
                del self._waiting[: len(lines)]
            finally:
                self._writing_since = math.inf


def append_lines(path: Path, lines: bytes, limit_bytes: int) -> None:
    """Append all lines or none. If they do not fit, the file becomes NAME.1 first. It blocks, and raises OSError.

    Of more lines than a file takes, the newest are kept. The file is opened each time, so logrotate may move it too.
    """
    if len(lines) > limit_bytes:
        lines = lines[-limit_bytes:].partition(b"\n")[2]
    path.parent.mkdir(0o700, parents=True, exist_ok=True)
    with suppress(FileNotFoundError):
        if path.stat().st_size + len(lines) > limit_bytes:
            path.replace(f"{path}.1")
    with open(open_private(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND), "ab", buffering=0) as file:
        size = file.tell()
        rest = memoryview(lines)
        try:
            while rest:
                rest = rest[file.write(rest) :]
        except OSError:
            file.truncate(size)  # the next line would continue a torn one
            raise
