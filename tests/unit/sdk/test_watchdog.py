"""`majula.run(main(), watchdog=True)`, with a socket in the place of systemd."""

from __future__ import annotations

import asyncio
import os
import secrets
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

import majula
from majula.api.sdk import watchdog
from tests import waiting
from tests.waiting import until

VARIABLES = ("INVOCATION_ID", "NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID")
FIRST = "READY=1\nWATCHDOG=1"
FEED = "WATCHDOG=1"
TIMEOUT_S = 0.02
HOUR_US = "3600000000"


class FakeSystemd:
    """The socket to which a service sends its notifications."""

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock

    async def receive(self) -> str:
        """Wait for the next notification."""
        async with asyncio.timeout(waiting.TIMEOUT_S):
            datagram = await asyncio.get_running_loop().sock_recv(self._socket, 100)
        return datagram.decode()

    def take_all(self) -> list[str]:
        """Return the notifications that have arrived."""
        notifications = []
        with suppress(BlockingIOError):
            while True:
                notifications.append(self._socket.recv(100).decode())
        return notifications


def datagram_socket() -> socket.socket:
    return socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)


@pytest.fixture
def systemd(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeSystemd]:
    """This process is the main one of a unit with a short `WatchdogSec`. The socket is abstract."""
    name = f"majula-test-{secrets.token_hex(8)}"
    monkeypatch.setenv("INVOCATION_ID", "1")
    monkeypatch.setenv("NOTIFY_SOCKET", f"@{name}")
    monkeypatch.setenv("WATCHDOG_USEC", str(round(TIMEOUT_S * 1e6)))
    monkeypatch.setenv("WATCHDOG_PID", str(os.getpid()))
    with datagram_socket() as sock:
        sock.bind(f"\0{name}")
        yield FakeSystemd(sock)


async def answer() -> int:
    return 42


@pytest.mark.parametrize("has_uvloop", [True, False])
def test_the_loop_reports_its_start_once_and_goes_on_feeding(
    systemd: FakeSystemd, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, has_uvloop: bool
) -> None:
    if not has_uvloop:
        monkeypatch.setitem(sys.modules, "uvloop", None)

    async def main() -> list[str]:
        return [await systemd.receive() for _ in range(3)]

    assert majula.run(main(), watchdog=True) == [FIRST, FEED, FEED]
    assert caplog.messages == []


async def test_the_next_feed_is_due_after_a_quarter_of_the_timeout(systemd: FakeSystemd, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WATCHDOG_USEC", HOUR_US)
    loop = asyncio.get_running_loop()
    call_later = loop.call_later
    delays_s = []

    def note_delay(delay_s: float, callback: Callable[[], None]) -> asyncio.TimerHandle:
        delays_s.append(delay_s)
        return call_later(delay_s, callback)

    with monkeypatch.context() as patch:
        patch.setattr(loop, "call_later", note_delay)
        await watchdog.run_watched(answer())
    assert delays_s == [900]


def test_a_blocked_loop_does_not_feed(systemd: FakeSystemd) -> None:
    async def main() -> None:
        systemd.take_all()
        time.sleep(2 * TIMEOUT_S)  # This is the hang.
        assert systemd.take_all() == []
        assert await systemd.receive() == FEED

    majula.run(main(), watchdog=True)


def test_a_program_that_cancels_all_other_tasks_is_still_fed(systemd: FakeSystemd) -> None:
    async def main() -> str:
        for task in asyncio.all_tasks() - {asyncio.current_task()}:
            task.cancel()
        systemd.take_all()
        return await systemd.receive()

    assert majula.run(main(), watchdog=True) == FEED


async def test_the_end_of_the_main_coroutine_brings_a_last_feed_although_the_loop_goes_on(systemd: FakeSystemd) -> None:
    await watchdog.run_watched(answer())
    await asyncio.sleep(TIMEOUT_S)  # The loop runs its timers in order, so one that was left would come before this one.
    assert systemd.take_all() == [FIRST, FEED]


def test_an_error_of_the_program_is_raised_and_a_second_run_feeds_again(systemd: FakeSystemd) -> None:
    async def fail() -> None:
        raise KeyError("mine")

    with pytest.raises(KeyError, match="mine"):
        majula.run(fail(), watchdog=True)
    systemd.take_all()
    assert majula.run(systemd.receive(), watchdog=True) == FIRST


def test_without_the_option_systemd_hears_nothing(systemd: FakeSystemd) -> None:
    assert majula.run(answer()) == 42
    assert systemd.take_all() == []


# --- other processes


def test_a_child_process_inherits_no_variable_of_the_watchdog(systemd: FakeSystemd) -> None:
    async def main() -> list[str]:
        lines = subprocess.check_output(["env"], text=True, errors="replace").splitlines()
        return [line.partition("=")[0] for line in lines]

    inherited = majula.run(main(), watchdog=True)
    assert [name for name in VARIABLES if name in inherited] == ["INVOCATION_ID"]


def test_a_forked_child_that_runs_the_loop_does_not_feed(systemd: FakeSystemd, monkeypatch: pytest.MonkeyPatch) -> None:
    child_pid = os.getpid() + 1

    async def main() -> list[str]:
        systemd.take_all()
        with monkeypatch.context() as patch:
            patch.setattr(os, "getpid", lambda: child_pid)
            await asyncio.sleep(TIMEOUT_S)  # The timer of the next feed comes before this one.
        return systemd.take_all()

    assert majula.run(main(), watchdog=True) == []


def test_a_program_below_the_watched_process_warns_and_sends_nothing(
    systemd: FakeSystemd, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setenv("WATCHDOG_PID", str(os.getppid()))
    assert majula.run(answer(), watchdog=True) == 42
    assert systemd.take_all() == []
    (warning,) = caplog.messages
    assert warning.startswith(f"watchdog.inactive reason=systemd watches process {os.getppid()},")


def test_a_watchdog_that_names_no_process_is_fed(systemd: FakeSystemd, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("WATCHDOG_PID")
    assert majula.run(systemd.receive(), watchdog=True) == FIRST


# --- without a watchdog


@pytest.mark.parametrize(
    ("missing", "notifications"),
    [
        pytest.param(["WATCHDOG_USEC", "WATCHDOG_PID"], ["READY=1"], id="Type=notify"),
        pytest.param(["WATCHDOG_USEC", "WATCHDOG_PID", "NOTIFY_SOCKET"], [], id="Type=simple"),
        pytest.param(["NOTIFY_SOCKET"], [], id="no socket"),
    ],
)
def test_a_unit_without_a_watchdog_starts_and_gets_a_warning(
    systemd: FakeSystemd,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    missing: list[str],
    notifications: list[str],
) -> None:
    for name in missing:
        monkeypatch.delenv(name)
    assert majula.run(answer(), watchdog=True) == 42
    assert systemd.take_all() == notifications
    assert caplog.messages == ["watchdog.inactive reason=systemd does not watch this process: set WatchdogSec in its unit"]


@pytest.mark.parametrize("timeout_us", ["", "0", "-1", "30s"])
def test_an_invalid_timeout_counts_as_none(
    systemd: FakeSystemd, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, timeout_us: str
) -> None:
    monkeypatch.setenv("WATCHDOG_USEC", timeout_us)
    assert majula.run(answer(), watchdog=True) == 42
    assert systemd.take_all() == ["READY=1"]
    assert "watchdog.inactive" in caplog.text


def test_outside_systemd_the_option_is_silent(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    for name in VARIABLES:
        monkeypatch.delenv(name, raising=False)
    assert majula.run(answer(), watchdog=True) == 42
    assert caplog.messages == []


def test_other_systems_ignore_the_variables(systemd: FakeSystemd, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watchdog, "HAS_SYSTEMD", False)
    assert majula.run(answer(), watchdog=True) == 42
    assert systemd.take_all() == []


# --- a socket that fails


def test_each_outage_of_the_socket_is_logged_once_and_the_start_is_reported_after_it(
    systemd: FakeSystemd, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, tmp_path: Path
) -> None:
    monkeypatch.chdir(tmp_path)  # The whole path may be too long for a socket.
    monkeypatch.setenv("NOTIFY_SOCKET", "notify")

    async def main() -> None:
        await asyncio.sleep(TIMEOUT_S)  # The timer of the second attempt comes before this one.
        (warning,) = caplog.messages
        assert warning.startswith("watchdog.not_fed socket=notify error=")

        with datagram_socket() as sock:
            sock.bind("notify")
            assert await FakeSystemd(sock).receive() == FIRST
        await until(lambda: len(caplog.messages) == 2)

    majula.run(main(), watchdog=True)


def test_a_full_socket_does_not_block_the_loop(systemd: FakeSystemd, caplog: pytest.LogCaptureFixture) -> None:
    address = os.environ["NOTIFY_SOCKET"].replace("@", "\0")
    # Each datagram has a sender of its own, so that the queue of the receiver fills up, and not the buffer of a sender.
    with suppress(BlockingIOError):
        while True:
            with datagram_socket() as sender:
                sender.sendto(b"STATUS=busy", address)

    assert majula.run(answer(), watchdog=True) == 42
    assert "watchdog.not_fed" in caplog.text
