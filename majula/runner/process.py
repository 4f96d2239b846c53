"""Linux calls for the node's main process: environment, limits, age, terminal, children, systemd."""

from __future__ import annotations

import asyncio
import ctypes
import logging
import os
import socket
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

_log = logging.getLogger(__name__)

LOG_FILE: Final = "MAJULA_LOG_FILE"
"""By this variable `majula up` tells the node which file its standard error appends to. The node keeps it short."""

_BUNDLE: Final = "SSL_CERT_FILE"

_PR_SET_CHILD_SUBREAPER: Final = 36

# Fields 22, 50 and 51 of /proc/PID/stat (proc(5)), as indexes of `_stat`. psutil does not offer the last two.
_START_TIME: Final = 19
_ENVIRONMENT_START: Final = 47
_ENVIRONMENT_END: Final = 48


# Python must not run between fork and exec of a process with threads. So a small program of its own asks the kernel for SIGTERM
# when the parent's thread ends, and then becomes the wanted process.
_CHILD: Final = """
import ctypes, os, signal, sys
ctypes.CDLL(None).prctl(1, signal.SIGTERM, 0, 0, 0)  # PR_SET_PDEATHSIG
if os.getppid() == int(sys.argv[1]):
    os.execv(sys.argv[2], sys.argv[2:])
"""


def child_command(module: str, arguments: Sequence[str]) -> list[str]:
    """The command for `python -m MODULE ARGUMENTS` as a process that gets SIGTERM when this process ends."""
    safe = ["-P"] if module.startswith("majula.") else []  # a folder `majula` in the working directory is not the package
    return [sys.executable, "-I", "-S", "-c", _CHILD, str(os.getpid()), sys.executable, *safe, "-m", module, *arguments]


def forget_variables(names: Iterable[str]) -> None:
    """Remove environment variables that contained secrets, so that neither children nor /proc/PID/environ show them.

    Unsetting a variable leaves its text in the memory that the kernel prepared for the process, and forked children copy that
    memory. So the text is overwritten too.
    """
    wanted = {os.fsencode(name) for name in names if os.environ.pop(name, None) is not None}
    if not wanted:
        return
    fields = _stat()
    start, end = int(fields[_ENVIRONMENT_START]), int(fields[_ENVIRONMENT_END])
    at = start
    for entry in ctypes.string_at(start, end - start).split(b"\0") if start else ():
        if entry.partition(b"=")[0] in wanted:
            ctypes.memset(at, 0, len(entry))
        at += len(entry) + 1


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
    address = os.environ.get("NOTIFY_SOCKET", "")
    if not address:
        return
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as sender:
            sender.sendto(state.encode(), "\0" + address[1:] if address.startswith("@") else address)
    except OSError as error:
        _log.warning("%s cannot be sent to NOTIFY_SOCKET (%s): %s", state, address, error)


def feed_watchdog(loop: asyncio.AbstractEventLoop) -> None:
    """Tell systemd now and from now on that this loop runs, if the unit has `WatchdogSec` (sd_watchdog_enabled(3))."""
    timeout_us = os.environ.get("WATCHDOG_USEC", "")
    is_watched = os.environ.get("WATCHDOG_PID") in (None, str(os.getpid()))
    if is_watched and timeout_us.isdecimal() and int(timeout_us):
        notify_systemd("WATCHDOG=1")
        # A quarter, not the usual half: the loop stands still while a tree is replaced.
        loop.call_later(int(timeout_us) / 1e6 / 4, feed_watchdog, loop)


def raise_descriptor_limit(wanted: int) -> int:
    """Raise the soft limit of open descriptors to `wanted`, or to the hard limit if that is lower. Children inherit it.

    Returns:
        the limit that applies now.
    """
    import resource  # noqa: PLC0415  # Windows lacks it, and `majula.testing.Node` imports this module there too

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY or soft >= wanted:
        return wanted if soft == resource.RLIM_INFINITY else soft
    allowed = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
    resource.setrlimit(resource.RLIMIT_NOFILE, (allowed, hard))
    return allowed


def process_age_s() -> float:
    """Seconds since this process began, including the start of the interpreter. Accurate to one clock tick (10 ms)."""
    began_at = int(_stat()[_START_TIME]) / os.sysconf("SC_CLK_TCK")
    return max(0.0, time.clock_gettime(time.CLOCK_BOOTTIME) - began_at)


def has_terminal() -> bool:
    """Whether this process has a controlling terminal that is still open.

    The kernel sends SIGHUP when the terminal closes, and operators send it for a reload; this tells the two apart.
    """
    try:
        os.close(os.open("/dev/tty", os.O_RDWR | os.O_NOCTTY | os.O_CLOEXEC))
    except OSError:
        return False
    return True


def adopt_orphans() -> None:
    """Make this process the parent of orphaned descendants, so that it can reap them. Not every process 1 (of a container)
    does."""
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def _stat() -> list[str]:
    """The fields of /proc/self/stat from the third one on; the second, the name, may contain spaces."""
    return Path("/proc/self/stat").read_text().rpartition(") ")[2].split()
