"""The streams and signals of a command."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import subprocess
import sys
from subprocess import DEVNULL, PIPE

import pytest

from majula.api.sync.thread import LoopThread
from majula.system import NAME, terminal

BEGUN = "import sys\nfrom majula.api.cli.start import *\nbegin()\n"


def test_pipes_carry_utf_8() -> None:
    environment = {name: value for name, value in os.environ.items() if name not in ("PYTHONUTF8", "PYTHONIOENCODING")}
    code = f"{BEGUN}text = input()\nprint(len(text), text, end='')\nprint(text, end='', file=sys.stderr)"
    done = subprocess.run(
        [sys.executable, "-c", code], input="ü日本\n".encode(), capture_output=True, env=environment | {"LC_ALL": "C.UTF-8"}
    )
    assert (done.stdout.decode(), done.stderr.decode()) == ("3 ü日本", "ü日本")


def test_command_whose_reader_has_left_ends_without_a_word() -> None:
    code = f"{BEGUN}with output_errors():\n    while True: print('x' * 1000)"
    with subprocess.Popen([sys.executable, "-c", code], stdin=DEVNULL, stdout=PIPE, stderr=PIPE) as process:
        process.stdout.close()
        assert (process.stderr.read(), process.wait()) == (b"", 141)


@pytest.mark.parametrize("mode", ["r", "w"])
def test_null_device_is_no_terminal(mode: str) -> None:
    with open(os.devnull, mode) as nothing:
        assert not terminal.is_terminal(nothing)


def test_command_asks_the_null_device_for_no_password() -> None:
    code = f"{BEGUN}from majula.api.cli.passwords import read_password\nread_password()"
    done = subprocess.run([sys.executable, "-c", code], stdin=DEVNULL, capture_output=True, timeout=120)
    assert b"standard input is empty" in done.stderr


def test_interrupt_waits_for_the_end_of_the_block() -> None:
    former, steps = signal.signal(signal.SIGINT, signal.default_int_handler), []
    try:
        with pytest.raises(KeyboardInterrupt), terminal.held_interrupts():
            signal.raise_signal(signal.SIGINT)
            steps.append("stored")
    finally:
        signal.signal(signal.SIGINT, former)
    assert steps == ["stored"]


@pytest.mark.parametrize("number", terminal.SHUTDOWN_SIGNALS)
def test_loop_hears_a_signal_to_stop(number: int) -> None:
    async def listen() -> int:
        heard = asyncio.get_running_loop().create_future()
        terminal.on_stop_signals(asyncio.get_running_loop(), heard.set_result, [number])
        signal.raise_signal(number)
        return await heard

    former, loop = signal.getsignal(number), asyncio.new_event_loop()
    try:
        assert loop.run_until_complete(listen()) == number
    finally:
        loop.close()
        signal.signal(number, former)


def test_blocking_client_leaves_the_program_its_socket_for_signals() -> None:
    with socket.socket() as own:
        own.setblocking(False)
        former = signal.set_wakeup_fd(own.fileno())
        LoopThread("client", threads=1).stop()
        assert signal.set_wakeup_fd(former) == own.fileno()


def test_hint_is_quoted_for_the_shell_of_the_system() -> None:
    line = terminal.command_line(["majula", "me@home", "a b", "x&y"])
    assert line == ('majula me@home "a b" "x&y"' if NAME == "Windows" else "majula me@home 'a b' 'x&y'")


def test_folder_with_a_space_does_not_escape_its_closing_quote():
    assert terminal.shell_word("D:\\my files\\") == ('"D:\\my files\\\\"' if NAME == "Windows" else "'D:\\my files\\'")
