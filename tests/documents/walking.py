"""Documents are walked through: files are saved, commands and programs run, in order, and what they print is compared."""

from __future__ import annotations

import asyncio
import os
import re
import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from tests.documents.blocks import Block, blocks_of, replaced
from tests.documents.terminal import Terminal
from tests.forks import MAJULA, write_program
from tests.named import REPOSITORY
from tests.waiting import TIMEOUT_S

_END = Block("", "", "")
_PROMPTS = ("", "shell")
"""Terminals whose commands all end by themselves: as a reader does, the walk waits for that before it goes on."""


class Place(NamedTuple):
    """Where commands run."""

    folder: Path
    environment: Mapping[str, str]


def document(name: str) -> list[Block]:
    """What is run of a document."""
    return [block for block in blocks_of((REPOSITORY / name).read_text()) if not block.not_run]


def section(name: str, heading: str) -> list[Block]:
    """The blocks of a document between this heading and the next one."""
    parts = re.split(r"^##+ ", (REPOSITORY / name).read_text(), flags=re.MULTILINE)
    (text,) = [part for part in parts if part.startswith(f"{heading}\n")]
    return blocks_of(text)


def chapter(name: str, heading: str) -> list[Block]:
    """The blocks of a document below this heading of the second level, with those of its sections."""
    (text,) = [part for part in (REPOSITORY / name).read_text().split("\n## ") if part.startswith(f"{heading}\n")]
    return blocks_of(text)


def put_commands(folder: Path) -> Path:
    """What an installation would put there, but of this source tree and for the interpreter of this test."""
    folder.mkdir(parents=True, exist_ok=True)
    write_program(folder / "python", [sys.executable])
    write_program(folder / "majula", MAJULA)
    return folder


def environment_of(commands: Path, **more: str) -> dict[str, str]:
    """Of all that is run: where `majula` is, and what else is named."""
    path = f"{commands}:{os.environ['PATH']}"
    return {**os.environ, "PATH": path, "PYTHONPATH": str(REPOSITORY), "COLUMNS": "200", **more}


async def walk(
    blocks: Sequence[Block],
    folder: Path,
    environment: Mapping[str, str],
    replace: Mapping[str, str],
    *,
    machines: Mapping[str, Place] | None = None,
    timeout_s: float = TIMEOUT_S,
    then: Callable[[], Awaitable[None]] | None = None,
) -> None:
    """Save each file in the folder, run each command there, and each program whose output stands below it.

    Args:
        replace: what stands in the document, and what is run and expected instead.
        machines: by name. A block with `terminal=NAME` runs there, and its commands end by themselves. `terminal=NAME-ANY` is a
            further terminal of that machine, for a command that stays.
        timeout_s: guard against a hang.
        then: runs after the last block, before the commands that stay are ended.

    Raises:
        AssertionError: a line is not what the document says.
    """
    machines = machines or {}
    terminals: dict[str, Terminal] = {}
    try:
        for block, after in pairwise([*blocks, _END]):
            place = machines.get(block.terminal.partition("-")[0], Place(folder, environment))
            if block.file_name:
                (place.folder / block.file_name).write_text(replaced(block.text, replace))
            elif block.language == "console":
                if block.terminal not in terminals:
                    terminals[block.terminal] = Terminal(*place, replace, timeout_s=timeout_s)
                await terminals[block.terminal].play(block.text)
                if block.terminal in _PROMPTS or block.terminal in machines:
                    await terminals[block.terminal].until_prompt()
            elif block.language == "python":
                said = await said_by(*place, "-c", replaced(block.text, replace))
                assert said == (0, after.text), f"{block.text}{said}"
        if then is not None:
            await then()
    finally:
        for terminal in reversed(terminals.values()):
            await terminal.close()


async def said_by(folder: Path, environment: Mapping[str, str], *arguments: str) -> tuple[int | None, str]:
    """What Python prints with these arguments, and its exit code."""
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        *arguments,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        cwd=folder,
        env=environment,
    )
    said, _ = await process.communicate()
    return process.returncode, said.decode()


def django_project():
    """The blocks of the guide to web services that are files of its Django project."""
    return [block for block in document("docs/guides/web-services.md") if block.file_name.startswith(("shop/", "conftest.py"))]
