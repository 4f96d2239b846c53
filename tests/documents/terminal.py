"""A terminal in which a document's commands run: one at a time, each line of output held against the document's."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
from collections.abc import Mapping
from pathlib import Path

from tests.documents.blocks import agrees, replaced
from tests.waiting import TIMEOUT_S

_CHANGES_SHELL = ("$ cd ", "$ export ", "$ umask ", "$ . ")


class Terminal:
    """A command that does not end by itself stays, and later blocks of the same terminal go on with its output. What changes the
    shell itself (`cd`, `export`, `umask`, `. FILE`) holds for all commands that follow.

    Args:
        folder: the working directory.
        environment: of the commands.
        replace: what stands in the document, and what is run and expected instead.
        timeout_s: guard against a hang.
    """

    def __init__(
        self, folder: Path, environment: Mapping[str, str], replace: Mapping[str, str], *, timeout_s: float = TIMEOUT_S
    ) -> None:
        self._folder, self._environment, self._replace = folder, environment, replace
        self._timeout_s = timeout_s
        self._shell = ""
        self._says_more = False
        self._process: asyncio.subprocess.Process | None = None

    async def play(self, block: str) -> None:
        """Run the block's commands (`$ `), compare their output, send `^C`.

        Raises:
            AssertionError: a line is not what the document says.
        """
        lines = block.splitlines()
        for at, line in enumerate(lines):
            if line.startswith("$ "):
                await self._end_of_output()
                command = self._shell + replaced(line[2:], self._replace)
                if line.startswith(_CHANGES_SHELL):
                    self._shell = command + " && "
                self._says_more = False
                self._process = await asyncio.create_subprocess_exec(
                    "bash",
                    "-c",
                    command,
                    stdin=asyncio.subprocess.DEVNULL,
                    stdout=asyncio.subprocess.PIPE,
                    stderr=asyncio.subprocess.STDOUT,
                    cwd=self._folder,
                    env=self._environment,
                    start_new_session=True,
                    limit=1 << 20,
                )
            elif line == "^C":
                self._signal(signal.SIGINT)
                await self._end_of_output()
            elif line == "…" and (at == len(lines) - 1 or lines[at + 1].startswith("$ ")):
                self._says_more = True  # how it goes on is another matter
            elif line != "…":
                said = await self._line(expected=line)
                while at and lines[at - 1] == "…" and not agrees(said, replaced(line, self._replace)):  # any lines, or none
                    said = await self._line(expected=line)
                assert agrees(said, replaced(line, self._replace)), f"the document says {line!r}, the command {said!r}"

    async def until_prompt(self) -> None:
        """Wait until the last command has ended."""
        if self._process is not None:
            async with asyncio.timeout(self._timeout_s):
                await self._process.wait()

    async def close(self) -> None:
        """End what is left."""
        if self._process is not None and self._process.returncode is None:
            self._signal(signal.SIGTERM)
            try:
                async with asyncio.timeout(self._timeout_s):
                    await self._process.communicate()
            except TimeoutError:
                self._signal(signal.SIGKILL)
                await self._process.wait()

    async def _line(self, *, expected: str) -> str:
        assert self._process is not None, "a block begins with output, but nothing runs in its terminal"
        assert self._process.stdout is not None
        try:
            async with asyncio.timeout(self._timeout_s):
                line = await self._process.stdout.readline()
        except TimeoutError:
            raise AssertionError(f"the command has not said {expected!r} in {self._timeout_s} s") from None
        assert line, f"the command ended before it had said {expected!r}"
        return line.decode().rstrip("\n")

    async def _end_of_output(self) -> None:
        """The command before has ended, and has said no more than the document says."""
        if self._process is None:
            return
        async with asyncio.timeout(self._timeout_s):
            rest, _ = await self._process.communicate()
        self._process = None
        assert rest == b"" or self._says_more, f"the command says more than the document: {rest.decode()}"

    def _signal(self, number: signal.Signals) -> None:
        assert self._process is not None
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._process.pid, number)
