"""No process waits for standard error, whatever that is; a healthy file still gets every line, in order."""

import json
import os
import socket
import subprocess
import sys
from contextlib import ExitStack

import pytest

from majula.runner.log_writer import LOG_BYTES, LineWriter, copy_lines
from tests import small_disk
from tests.waiting import TIMEOUT_S

BEGIN = """
import asyncio, logging, os, signal, sys
from majula.runner import log_relay
from majula.runner.node_log import NodeLog
log_relay._RESTART_S = 0.0
log = NodeLog(node="n1", format="json")
relay = log_relay.LogRelay(log)
relay.start()
def say(reason):
    log.write_report("child.died", "error", role="router", pid=7, reason=reason, fields={})
"""

FLOOD = """
log_relay._FLUSH_S = 0.1
has_dropped = False
for number in range(2_000):
    say("x" * 1_000)
    has_dropped |= log.dropped > 0  # the count begins anew when a writer that starts late takes its first lines
logging.basicConfig()  # as a library may do
logging.error("x" * 10_000)
print("majula: the reason", file=sys.stderr)
sys.exit(70 if has_dropped else 1)
"""


def run(program, output):
    return subprocess.run([sys.executable, "-c", BEGIN + program], stderr=output, timeout=TIMEOUT_S, check=False).returncode


def reasons(path):
    return [json.loads(line)["reason"] if line.startswith("{") else line for line in path.read_text().splitlines()]


@pytest.mark.slow
def test_file_has_the_last_lines_of_a_killed_child_and_of_the_exit_when_the_process_has_ended(tmp_path):
    program = """
say("first")
if not os.fork():
    say("of the child")
    os.kill(os.getpid(), signal.SIGKILL)
os.wait()
for number in range(500):
    say(str(number))
sys.exit("majula: the reason")
"""
    with (tmp_path / "log").open("ab") as output:
        run(program, output)
    assert reasons(tmp_path / "log") == ["first", "of the child", *map(str, range(500)), "majula: the reason"]


@pytest.mark.slow
def test_killed_writer_is_replaced(tmp_path):
    program = """
async def main():
    relay.watch(asyncio.get_running_loop())
    def children():
        return set(open(f"/proc/self/task/{os.getpid()}/children").read().split())
    (first,) = children()
    os.kill(int(first), signal.SIGKILL)
    os.wait()
    say("meanwhile")
    while not children():
        await asyncio.sleep(0.01)
asyncio.run(main())
"""
    with (tmp_path / "log").open("ab") as output:
        assert run(program, output) == 0
    assert reasons(tmp_path / "log") == ["meanwhile"]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["file", "pipe", "socket", "terminal"])
def test_process_whose_standard_error_stalls_drops_lines_and_ends_with_its_code(tmp_path, kind):
    with ExitStack() as stack:
        if kind == "file":
            disk = stack.enter_context(small_disk.freezable(tmp_path / "disk"))
            ends = [os.open(disk / "log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)]
            stack.enter_context(small_disk.frozen(disk))
        elif kind == "socket":
            ends = [end.detach() for end in socket.socketpair()]
        else:
            ends = os.pipe() if kind == "pipe" else os.openpty()
        for end in ends:
            stack.callback(os.close, end)
        assert run(FLOOD, ends[-1]) == 70


@pytest.mark.parametrize(
    ("line", "counted"),
    [
        (b'{"event": "a"}', b'{"event": "a", "lines_dropped": 2}'),
        (b'{"event": "a", "lines_dropped": 5}', b'{"event": "a", "lines_dropped": 7}'),
        (b"info a lines_dropped=5", b"info a lines_dropped=7"),
    ],
)
def test_lines_that_a_full_disk_refuses_are_counted_in_the_next_whole_one(tmp_path, line, counted):
    with small_disk.mounted(tmp_path / "disk", kib=64) as disk, (disk / "log").open("ab") as output:
        writer = LineWriter(output.fileno())
        writer.write(b"x" * 4_000)
        small_disk.fill(disk / "filler")
        writer.write(b"torn" * 20_000)
        writer.write(b"lost")
        (disk / "filler").unlink()
        writer.write(line)
        writer.write(b"last")
        assert (disk / "log").read_bytes().splitlines()[-2:] == [counted, b"last"]


def test_long_log_is_put_aside(tmp_path):
    log, (reading, writing) = tmp_path / "node.log", os.pipe()
    os.write(writing, b"new\n")
    os.close(writing)
    with log.open("ab") as output, open(reading, "rb") as source:
        output.truncate(LOG_BYTES + 1)
        copy_lines(source.fileno(), output.fileno(), str(log))
    assert log.read_bytes() == b"new\n"
    assert (tmp_path / "node.log.1").stat().st_size == LOG_BYTES + 1
