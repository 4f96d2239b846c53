"""Feeds systemd's watchdog from a program's event loop, for `majula.run(main(), watchdog=True)`.

The protocol is that of sd_notify(3) and sd_watchdog_enabled(3). A timer of the loop sends each notification, so they end when
the loop hangs. It is not a task, because a program may cancel all its tasks, or wait for them.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, Final

from majula.system import HAS_SYSTEMD, systemd

_log = logging.getLogger("majula.sdk")

_VARIABLES: Final = ("NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID")
# systemd recommends 2. With 4, the loop may stand still for three quarters of the timeout, and a lost notification does no harm.
_FEEDS_PER_TIMEOUT: Final = 4


async def run_watched[R](main: Coroutine[Any, Any, R]) -> R:
    """Await the main coroutine, and feed the watchdog meanwhile. Outside systemd, only await it."""
    if not _is_under_systemd():
        return await main

    if systemd.is_another_watched():
        _log.warning(
            "watchdog.inactive reason=systemd watches process %s, not this one: start Python directly in ExecStart, or by exec",
            os.environ["WATCHDOG_PID"],
        )
        return await main

    address = os.environ.get("NOTIFY_SOCKET", "")
    timeout_s = systemd.watchdog_s()
    if not address or not timeout_s:
        _log.warning("watchdog.inactive reason=systemd does not watch this process: set WatchdogSec in its unit")
    if not address:
        return await main

    feeder = _Feeder(address, timeout_s)
    with _hidden_variables():
        feeder.start()
        try:
            return await main
        finally:
            # The loop goes on turning while it waits for leftover tasks and threads. If one of those hangs, the program serves
            # nothing and never exits, so the watchdog must end it.
            feeder.stop()


def _is_under_systemd() -> bool:
    # A unit with neither `Type=notify` nor `WatchdogSec` gets only INVOCATION_ID.
    return HAS_SYSTEMD and any(name in os.environ for name in ("INVOCATION_ID", *_VARIABLES))


@contextmanager
def _hidden_variables() -> Iterator[None]:
    """Keep systemd's variables from child processes. A node among them would report its own start and stop as the service's."""
    hidden: dict[str, str] = {}
    for name in _VARIABLES:
        if name in os.environ:
            hidden[name] = os.environ.pop(name)
    try:
        yield
    finally:
        os.environ.update(hidden)  # The program may call `run` again.


class _Feeder:
    """Tells systemd that the event loop runs. If `timeout_s` is 0, the unit has no watchdog, and hears only of the start."""

    def __init__(self, address: str, timeout_s: float) -> None:
        self._address = address
        self._timeout_s = timeout_s
        self._pid = os.getpid()
        self._timer: asyncio.TimerHandle | None = None
        self._has_reported_ready = False
        self._is_failing = False

    def start(self) -> None:
        """Send the first notification at once. A unit with `Type=notify` waits for it, even without a watchdog."""
        if self._timeout_s:
            self._feed()
        else:
            self._notify()

    def stop(self) -> None:
        """Send the last notification, so that the program has the whole timeout for its exit."""
        if self._timer is not None:
            self._timer.cancel()
            self._notify()

    def _feed(self) -> None:
        self._notify()
        self._timer = asyncio.get_running_loop().call_later(self._timeout_s / _FEEDS_PER_TIMEOUT, self._feed)

    def _notify(self) -> None:
        # A forked child inherits the timer, and must not vouch for a parent that hangs.
        if os.getpid() != self._pid:
            return

        lines = []
        if not self._has_reported_ready:
            lines.append("READY=1")
        if self._timeout_s:
            lines.append("WATCHDOG=1")
        try:
            systemd.notify_at(self._address, "\n".join(lines))
        except OSError as error:
            # The next notification may succeed. If none does, this line explains the restart.
            if not self._is_failing:
                _log.warning("watchdog.not_fed socket=%s error=%s", self._address, error)
            self._is_failing = True
        else:
            self._has_reported_ready = True
            self._is_failing = False
