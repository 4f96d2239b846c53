"""The surroundings of the node's main process: its environment, and systemd."""

from __future__ import annotations

import asyncio
import logging
import os
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import majula
from majula.system import systemd
from majula.system.process import wipe_variables

_log = logging.getLogger(__name__)

LOG_FILE: Final = "MAJULA_LOG_FILE"
"""By this variable `majula up` tells the node which file its standard error appends to. The node keeps it short."""

_BUNDLE: Final = "SSL_CERT_FILE"


def forget_variables(names: Iterable[str]) -> None:
    """Remove environment variables that contained secrets, so that neither children nor /proc/PID/environ show them."""
    if found := [name for name in names if os.environ.pop(name, None) is not None]:
        wipe_variables(found)


def environment_for_python() -> dict[str, str]:
    """The environment in which `python -P` finds this Majula."""
    home = Path(majula.__file__).parents[1]
    if home != Path(sys.path[0]).resolve():
        return dict(os.environ)
    # `run_node.py` of a clone, beside which another version may be installed
    return os.environ | {"PYTHONPATH": os.pathsep.join(filter(None, [str(home), os.environ.get("PYTHONPATH")]))}


@contextmanager
def without_authorities() -> Iterator[None]:
    """Hide the system's bundle of certificate authorities from OpenSSL meanwhile.

    At its import aiohttp loads it twice, for its default TLS contexts: 2 MB and 50 ms of each start. An actor that dials with
    aiohttp passes its own context.
    """
    former = os.environ.get(_BUNDLE)
    os.environ[_BUNDLE] = os.devnull
    try:
        yield
    finally:
        if former is None:
            del os.environ[_BUNDLE]
        else:
            os.environ[_BUNDLE] = former


def notify_systemd(state: str) -> None:
    """Send a line of sd_notify(3), if systemd has started this process. It never waits; a failure is logged."""
    try:
        systemd.notify(state)
    except OSError as error:
        _log.warning("%s cannot be sent to NOTIFY_SOCKET (%s): %s", state, os.environ["NOTIFY_SOCKET"], error)


def feed_watchdog(loop: asyncio.AbstractEventLoop) -> None:
    """Tell systemd now and from now on that this loop runs, if the unit has `WatchdogSec`."""
    if timeout_s := systemd.watchdog_s():
        notify_systemd("WATCHDOG=1")
        # A quarter, not the usual half: the loop stands still while a tree is replaced.
        loop.call_later(timeout_s / 4, feed_watchdog, loop)
