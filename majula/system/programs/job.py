"""The parent process of the command of `majula elect join`: `python job.py [--mixed] SOCKET COMMAND...`.

It adopts the command's orphans, so it also finds descendants that have left their process group or session. It ends them all when
the command ends, when `join` sends a line, and at once when the socket closes because `join` was killed. They get SIGTERM, and
after a second SIGKILL. Each line from `join` replaces that time: it is the number of seconds that are left. With `--mixed`,
only the command gets SIGTERM, and the others get SIGKILL as soon as it has ended.

It sends `join` the pid of the command, or `failed`, an error number and its meaning. Then ` ended` follows if the command has
ended by itself. If `join` has named a time, the last word is ` killed` if SIGTERM was not enough, or else the command's exit
code. This process exits with that code as a shell does; after it has cut the command off, with that of SIGTERM.

After an update, a waiting `join` of an earlier release starts this file. So its path, arguments and words must stay.
"""

from __future__ import annotations

import sys

assert sys.platform != "win32"

import ctypes
import os
import select
import signal
import socket
import subprocess
import time
from contextlib import suppress

import psutil

_PR_SET_CHILD_SUBREAPER = 36
_GRACE_S = 1.0
_POLL_S = 0.02


def main(join: socket.socket, command: list[str], *, is_mixed: bool) -> int:
    """Run the command, and return when it and its descendants have ended."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    signals, wakeup = os.pipe()
    os.set_blocking(wakeup, False)
    signal.set_wakeup_fd(wakeup, warn_on_full_buffer=False)
    for number in (signal.SIGCHLD, signal.SIGTERM):
        signal.signal(number, lambda *_: None)
    if select.select([join], [], [], 0)[0]:
        return 1  # the duty has ended while this process started
    try:
        job = subprocess.Popen(command, start_new_session=True)  # noqa: S603 - the user's own command
    except OSError as error:
        join.sendall(f"failed {error.errno or 0} ({error.strerror})".encode())  # A `join` of 0.4.0 prints this as it is.
        return 1
    has_ended = False
    others: list[psutil.Process] = []
    try:
        with suppress(ConnectionError):  # `join` was killed
            join.sendall(b"%d" % job.pid)
            if has_ended := _wait(job, join, signals):
                join.sendall(b" ended")
            if is_mixed:  # macOS gives us no orphans, so those outside the command's group could not be found after its end.
                others = psutil.Process().children(recursive=True)
            _terminate(job, join, is_mixed=is_mixed)
    finally:
        _kill(job)
        for process in others:
            with suppress(psutil.Error):  # It has ended, or runs as another user.
                process.kill()
    return _shell_code(job.returncode if has_ended else -signal.SIGTERM)


def _shell_code(code: int) -> int:
    return code if code >= 0 else 128 - code


def _wait(job: subprocess.Popen[bytes], join: socket.socket, signals: int) -> bool:
    """Return True when the job has ended, False when it is to end. Raises ConnectionError if `join` is gone."""
    while job.returncode is None:
        if join.fileno() in select.select([join.fileno(), signals], [], [])[0]:
            if not join.recv(1, socket.MSG_PEEK):
                raise ConnectionResetError
            return False
        if signal.SIGTERM in os.read(signals, 4_096):
            return False
        _reap(job)
    return True


def _terminate(job: subprocess.Popen[bytes], join: socket.socket, *, is_mixed: bool) -> None:
    """Ask the command to end, and tell `join` whether it has in time. Raises ConnectionError if `join` is gone."""
    if not is_mixed:
        _signal_all(job, signal.SIGTERM)
    elif job.returncode is None:  # Otherwise its pid may be another's by now.
        with suppress(PermissionError):  # It runs as another user.
            os.kill(job.pid, signal.SIGTERM)
    _signal_all(job, signal.SIGCONT)  # a stopped process would never see it
    deadline = time.monotonic() + _GRACE_S
    has_named_time = False
    while True:
        is_running = _reap(job)
        if is_mixed:
            is_running = job.returncode is None
        for left_s in _read_times(join):
            deadline = time.monotonic() + left_s
            has_named_time = True
        if not is_running or time.monotonic() >= deadline:
            break
        select.select([join], [], [], _POLL_S)
    # A `join` of 0.4.0 names no time. After a last word, it would say that the command has not run.
    if has_named_time:
        join.sendall(b" killed" if is_running else b" %d" % _shell_code(job.returncode))


def _read_times(join: socket.socket) -> list[float]:
    """Return the seconds in the lines that have arrived; 0.4.0 sends an empty one. Raises ConnectionError if `join` is gone."""
    if not select.select([join], [], [], 0)[0]:
        return []
    received = join.recv(4_096)
    if not received:
        raise ConnectionResetError
    return [float(line) for line in received.split()]


def _kill(job: subprocess.Popen[bytes]) -> None:
    deadline = time.monotonic() + _GRACE_S
    _signal_all(job, signal.SIGKILL)
    while _reap(job):
        is_late = time.monotonic() > deadline
        pids = _signal_all(job, signal.SIGKILL)  # one may have forked meanwhile
        if is_late:
            sys.stderr.write(f"warning: processes {pids} of the command have not ended; they may belong to another user\n")
            return
        time.sleep(_POLL_S)


def _signal_all(job: subprocess.Popen[bytes], number: int) -> list[int]:
    """Send each descendant the signal once, and return their pids."""
    descendants = psutil.Process().children(recursive=True)
    with suppress(OSError):  # all have ended, or they run as another user
        os.killpg(job.pid, number)
    for process in descendants:
        with suppress(OSError, psutil.Error):
            if os.getpgid(process.pid) != job.pid:
                process.send_signal(number)
    return [process.pid for process in descendants]


def _reap(job: subprocess.Popen[bytes]) -> bool:
    """Collect the children that have ended. Returns whether others are left."""
    while True:
        try:
            pid, status = os.waitpid(-1, os.WNOHANG)
        except ChildProcessError:
            return False
        if not pid:
            return True
        if pid == job.pid:
            job.returncode = os.waitstatus_to_exitcode(status)


if __name__ == "__main__":
    words = sys.argv[1:]
    has_option = words[0] == "--mixed"
    if has_option:
        del words[0]
    sys.exit(main(socket.socket(fileno=int(words[0])), words[1:], is_mixed=has_option))
