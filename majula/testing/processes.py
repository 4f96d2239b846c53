"""Processes and free ports of this machine."""

from __future__ import annotations

import contextlib
import os
import random
import signal
import socket
from collections import deque

import psutil

from majula.system.programs import claim_name

_PORTS = range(10_100, 32_768, 2)
"""The ports that `free_ports` chooses from.

Below the range for outgoing connections, so that none of them takes a port before the node has bound it. Every second one,
because a public node also takes the port after its own. Above 10080, the highest of the ports that browsers refuse.
"""

_KEPT_CLAIMS = 128
_claims: deque[int] = deque()  # descriptors


def free_ports(number: int) -> list[int]:
    """Some TCP ports of 127.0.0.1 that are free now. On Linux, no other call in any process gets the last 128 ports of this one,
    so tests that run side by side do not take a port before its node has bound it, or while that restarts."""
    found: list[int] = []
    with contextlib.ExitStack() as stack:
        while len(found) < number:
            port = random.choice(_PORTS)  # noqa: S311  # not a secret
            with contextlib.suppress(OSError):
                _claim(port)
                stack.enter_context(socket.create_server(("127.0.0.1", port)))
                found.append(port)
    return found


def _claim(port: int) -> None:
    """Keep others from choosing the port, at most until this process ends.

    Raises:
        OSError: it is claimed already.
    """
    if (claim := claim_name(f"majula-test-port-{port}")) is not None:
        _claims.append(claim)
        if len(_claims) > _KEPT_CLAIMS:
            os.close(_claims.popleft())


def is_alive(pid: int) -> bool:
    """Whether the process exists and has not ended."""
    try:
        process = psutil.Process(pid)
        # It shows as a zombie when its first thread has ended, but keeps its files, locks and ports until the last one has.
        return process.status() != psutil.STATUS_ZOMBIE or process.num_threads() > 1
    except psutil.NoSuchProcess:
        return False


def children(pid: int) -> list[int]:
    """Pids of the direct children, zombies included; empty if the process has ended."""
    try:
        return [child.pid for child in psutil.Process(pid).children()]
    except psutil.NoSuchProcess:
        return []


def descendants(pid: int) -> set[int]:
    """Pids of all children, their children and so on."""
    try:
        return {child.pid for child in psutil.Process(pid).children(recursive=True)}
    except psutil.NoSuchProcess:
        return set()


def send(pid: int, number: signal.Signals) -> None:
    """Send a signal to a process, which may have ended."""
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)
