"""Programs of the system: find them, run them to their end, or keep one running."""

from __future__ import annotations

import asyncio
import os
import shutil
import socket
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from tests.waiting import POLL_S, TIMEOUT_S


def program(name: str) -> str:
    """The path of a program; without it the test is skipped."""
    found = shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin:/sbin")
    return found or pytest.skip(f"{name} is not installed")


def run(*command: str | Path) -> str:
    """What a program prints; it must end well."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@asynccontextmanager
async def running(*command: str | Path) -> AsyncIterator[None]:
    """A server in the foreground, until the end of the block."""
    process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.DEVNULL, stderr=asyncio.subprocess.PIPE)
    try:
        yield
    finally:
        if process.returncode is None:
            process.terminate()
        _, said = await process.communicate()
        assert process.returncode in (0, 143, -15), said.decode()  # HAProxy ends with 143


async def until_open(port: int) -> None:
    """Wait until a server listens at this port of 127.0.0.1."""
    async with asyncio.timeout(TIMEOUT_S):
        while not _is_open(port):  # another process opens it
            await asyncio.sleep(POLL_S)


def _is_open(port: int) -> bool:
    with socket.socket() as tried:
        return tried.connect_ex(("127.0.0.1", port)) == 0
