"""What a command answers to a call."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest

from majula.api.cli import reply
from majula.api.cli.reply import CommandFailed, run_command
from majula.errors import TooLarge


async def test_command_gets_the_payload_on_its_standard_input_and_prints_the_answer() -> None:
    assert await run_command(["tr", "a-z", "A-Z"], b"quiet; `touch x` $HOME\n") == b"QUIET; `TOUCH X` $HOME\n"


async def test_command_that_reads_nothing_of_a_large_payload_answers_all_the_same() -> None:
    assert await run_command(["echo", "$HOME"], b"x" * 1_000_000) == b"$HOME\n"


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ("echo first >&2; echo 'disk is full' >&2; echo >&2; exit 3", "disk is full"),
        ("exit 3", "exit code 3"),
        ("kill $$", "killed by SIGTERM"),
    ],
)
async def test_exit_code_is_an_error_with_the_last_line_of_standard_error(script: str, reason: str) -> None:
    with pytest.raises(CommandFailed) as failed:
        await run_command(["sh", "-c", script], b"")
    assert str(failed.value) == reason


async def test_answer_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reply, "_ANSWER_BYTES", 1_000)
    with pytest.raises(TooLarge):
        await run_command(["head", "-c", "1001", "/dev/zero"], b"")


async def test_cancelled_command_ends_with_the_processes_that_it_has_started(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    # Both hold the pipe open. The shell ignores SIGTERM, as a program may that is being ended.
    script = "trap '' TERM; exec 3>pipe; sleep 1000 & echo up >&3; wait"
    running = asyncio.ensure_future(run_command(["sh", "-c", f"cd {tmp_path}; {script}"], b""))
    with await asyncio.to_thread(open, tmp_path / "pipe") as held:
        assert await asyncio.to_thread(held.readline) == "up\n"
        running.cancel()
        assert await asyncio.to_thread(held.read) == ""  # until nobody holds it
    with pytest.raises(asyncio.CancelledError):
        await running
