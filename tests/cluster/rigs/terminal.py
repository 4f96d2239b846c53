"""A person's terminal: runs `majula` commands, by themselves or against one node."""

from __future__ import annotations

import asyncio
import os
import subprocess
import termios
from collections.abc import Mapping
from contextlib import suppress

from click.testing import CliRunner

from majula.api.cli.main import main
from majula.testing import SyncNode
from tests.forks import MAJULA
from tests.waiting import TIMEOUT_S

from .node_rig import REPOSITORY


async def run_majula(*words: str, given: str = "") -> tuple[int, str, str]:
    """Exit code, standard output, standard error of a command as a process of its own."""
    process = await asyncio.create_subprocess_exec(
        *MAJULA,
        *words,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        cwd=REPOSITORY,
    )
    async with asyncio.timeout(TIMEOUT_S):
        out, error = await process.communicate(given.encode())
    assert process.returncode is not None
    return process.returncode, out.decode(), error.decode()


def run_on_terminal(*words: str, columns: int) -> str:
    """What a command that succeeds shows on a real terminal of this width."""
    screen, terminal = os.openpty()
    termios.tcsetwinsize(terminal, (24, columns))
    environment = {name: value for name, value in os.environ.items() if name != "COLUMNS"}
    shown = b""
    with subprocess.Popen(
        [*MAJULA, *words], stdin=subprocess.DEVNULL, stdout=terminal, stderr=terminal, cwd=REPOSITORY, env=environment
    ) as process:
        os.close(terminal)
        with suppress(OSError):  # EIO: the process has ended
            while chunk := os.read(screen, 1 << 16):
                shown += chunk
    os.close(screen)
    assert process.returncode == 0, shown
    return shown.decode().replace("\r\n", "\n")


class Terminal:
    """Commands find the node by MAJULA_ADDRESS. They run in this process: most of a command's time is the start of Python.

    Args:
        node: that runs.
    """

    def __init__(self, node: SyncNode) -> None:
        self.node = node
        self.address = node.address()

    def run(self, *words: str, given: str = "", environment: Mapping[str, str] | None = None) -> tuple[int, str, str]:
        """Exit code, standard output, standard error."""
        surroundings = {"MAJULA_ADDRESS": self.address, **(environment or {})}
        done = CliRunner().invoke(main, words, input=given, env=surroundings, catch_exceptions=False)
        return done.exit_code, done.stdout, done.stderr
