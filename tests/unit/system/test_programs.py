"""Other processes are started, outlived and ended alike on every system."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import subprocess
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path
from subprocess import PIPE

import psutil
import pytest

from majula.api.cli.reply import run_command
from majula.system import programs

TIDY = """
import os, signal, sys, time
for number in (signal.SIGINT, signal.SIGTERM):
    signal.signal(number, lambda *_: sys.exit(print("tidy")))
print(os.getpid(), flush=True)
for _ in range(6_000):  # Python handles a signal that comes just before a sleep only after that sleep
    time.sleep(0.1)
"""


def python(code: str, folder: Path) -> subprocess.Popen[str]:
    program = f"import os, subprocess, sys\nfrom pathlib import Path\nfrom majula.system import programs\n{code}"
    paths = os.pathsep.join([str(folder), os.environ.get("PYTHONPATH", "")])
    return subprocess.Popen(
        [sys.executable, "-c", program], stdin=PIPE, stdout=PIPE, text=True, env=os.environ | {"PYTHONPATH": paths}
    )


def test_child_tidies_up_when_its_parent_is_killed(tmp_path: Path) -> None:
    (tmp_path / "tidy.py").write_text(TIDY)
    with python("subprocess.call(programs.child_command('tidy', []), stdout=sys.stdout)", tmp_path) as parent:
        parent.stdout.readline()
        parent.kill()
        assert parent.stdout.read() == "tidy\n"


def test_program_that_takes_over_gets_the_arguments_and_a_free_lock_and_gives_the_exit_code(tmp_path: Path) -> None:
    successor = (
        "import pathlib, sys\nfrom majula.system.programs import exclusive_lock\n"
        "with exclusive_lock(pathlib.Path(sys.argv[1])): sys.exit(7)"
    )
    (tmp_path / "successor.py").write_text(successor)
    (folder := tmp_path / "Zoë Müller").mkdir()
    with python(
        f"with programs.exclusive_lock(Path({str(folder)!r})): programs.hand_over('successor', [{str(folder)!r}])", tmp_path
    ) as one:
        assert one.wait() == 7


def test_detached_work_keeps_the_turn_and_goes_on_when_its_command_is_killed(tmp_path: Path) -> None:
    (tmp_path / "work.py").write_text(
        "import socket\ndef work(port):\n    with socket.create_connection(('127.0.0.1', port)) as test:\n"
        "        test.sendall(test.recv(1))\n    return b''"
    )
    with socket.create_server(("127.0.0.1", 0)) as server:
        work = f"functools.partial(work.work, {server.getsockname()[1]})"
        code = f"import functools, work\nwith programs.exclusive_lock(Path({str(tmp_path)!r})): programs.run_detached({work})"
        with python(code, tmp_path) as command, server.accept()[0] as worker:
            command.kill()
            command.wait()
            with pytest.raises(BlockingIOError), programs.exclusive_lock(tmp_path):
                pass
            worker.sendall(b"x")
            assert worker.recv(1) == b"x"


def test_detached_work_gives_its_result_and_none_if_it_dies() -> None:
    assert programs.run_detached(partial(bytes, b"\r\n\x1a\n")) == b"\r\n\x1a\n"
    assert programs.run_detached(partial(os._exit, 1)) == b""


@pytest.mark.parametrize("answers", [True, False])
def test_program_that_does_not_stop_is_killed(tmp_path: Path, answers: bool) -> None:
    with python(
        "import signal; signal.signal(signal.SIGTERM, signal.SIG_IGN); print(os.getpid(), flush=True); input()", tmp_path
    ) as deaf:
        pid = int(deaf.stdout.readline())
        stop = partial(programs.stop_program, pid, is_meant=lambda: deaf.poll() is None, ask=lambda: answers)
        if answers:
            assert not stop(kill_after_s=None, timeout_s=0)
        assert stop(kill_after_s=0, timeout_s=60)


@pytest.mark.skipif(not programs.HAS_SIGNALS, reason="Windows has no SIGSTOP")
def test_program_that_was_suspended_tidies_up_and_ends(tmp_path: Path) -> None:
    with python(TIDY, tmp_path) as job:
        try:
            pid = int(job.stdout.readline())
            os.kill(pid, signal.SIGSTOP)
            os.waitpid(pid, os.WUNTRACED)
            is_meant = lambda: job.poll() is None  # noqa: E731
            assert programs.stop_program(pid, is_meant=is_meant, ask=lambda: False, kill_after_s=None, timeout_s=20)
            assert job.stdout.read() == "tidy\n"
        finally:
            job.kill()


def test_program_that_is_killed_at_once_takes_its_hung_child_along(tmp_path: Path) -> None:
    hung = [sys.executable, "-IS", "-c", "import os, time; print(os.getpid(), flush=True); time.sleep(600)"]
    with python(f"print(os.getpid(), flush=True); subprocess.call({hung!r}, stdout=sys.stdout)", tmp_path) as watchdog:
        pid, child = int(watchdog.stdout.readline()), psutil.Process(int(watchdog.stdout.readline()))
        try:
            is_meant = lambda: watchdog.poll() is None  # noqa: E731
            assert programs.stop_program(pid, is_meant=is_meant, ask=lambda: False, kill_after_s=None, timeout_s=60)
            assert programs.HAS_SIGNALS or not child.is_running()  # a signal leaves the child to the program
        finally:
            with suppress(psutil.NoSuchProcess):
                child.kill()


def test_child_appends_to_a_log_that_was_emptied(tmp_path: Path) -> None:
    (log := tmp_path / "log").write_bytes(b"former\n")
    code = "import os; os.write(2, b'a'); print(flush=True); input(); os.write(2, b'b')"
    with open(programs.open_log(log), "ab") as output:
        child = programs.start_detached([sys.executable, "-IS", "-c", code], stdin=PIPE, stdout=PIPE, stderr=output)
    with child:
        child.stdout.readline()
        assert log.read_bytes() == b"former\na"
        os.truncate(log, 0)
        child.communicate(b"\n")
    assert log.read_bytes() == b"b"


async def test_cancelled_command_of_reply_ends_with_its_children() -> None:
    connections: asyncio.Queue[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = asyncio.Queue()
    async with await asyncio.start_server(lambda *ends: connections.put_nowait(ends), "127.0.0.1", 0) as server:
        inner = f"import socket; socket.create_connection({server.sockets[0].getsockname()!r}).recv(1)"
        outer = f"import subprocess, sys; subprocess.call([sys.executable, '-IS', '-c', {inner!r}])"
        running = asyncio.ensure_future(run_command([sys.executable, "-IS", "-c", outer], b""))
        reader, writer = await connections.get()
        running.cancel()
        await asyncio.gather(running, reader.read(), return_exceptions=True)  # a reset is an end too
        writer.close()
    assert running.cancelled()


if sys.platform == "win32":

    def test_program_that_this_process_may_not_kill_is_asked_to_stop(monkeypatch: pytest.MonkeyPatch) -> None:
        def refuse(*_: object) -> None:
            raise OSError(0, "Access is denied", None, 5)

        monkeypatch.setattr("_winapi.OpenProcess", refuse)
        stop = partial(programs.stop_program, os.getpid(), kill_after_s=None, timeout_s=0)
        assert stop(is_meant=lambda: False, ask=lambda: True)
        assert not stop(is_meant=lambda: True, ask=lambda: True)
        with pytest.raises(PermissionError):
            stop(is_meant=lambda: True, ask=lambda: False)
