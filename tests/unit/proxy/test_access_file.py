"""The files of the access log stay within their limit, and have only whole lines."""

import asyncio
import errno
import io
from datetime import UTC, datetime

import pytest

from majula.actors.io.access_file import AccessFile, append_lines
from majula.tunnel.settings import AccessLogSettings, Rule
from majula.tunnel.visitor_log import visitor_line


def test_full_file_replaces_its_predecessor(tmp_path):
    for number in range(7):
        append_lines(tmp_path / "sites.log", b"line %d\n" % number, limit_bytes=20)
    files = {path.name: path.read_bytes() for path in tmp_path.iterdir()}
    assert files == {"sites.log.1": b"line 4\nline 5\n", "sites.log": b"line 6\n"}


def test_of_more_lines_than_a_file_takes_the_newest_whole_ones_stay(tmp_path):
    append_lines(tmp_path / "sites.log", b"line 1\nline 2\nline 3\n", limit_bytes=18)
    assert (tmp_path / "sites.log").read_bytes() == b"line 2\nline 3\n"


def test_name_of_a_tunnel_cannot_begin_a_line():
    rule = Rule(name='a"\nb', listen="[::]:22", node="home", target="127.0.0.1:22")
    line = visitor_line(rule, "2001:db8::1", datetime(2027, 1, 2, tzinfo=UTC))
    assert line == b'2001:db8::1 - - [02/Jan/2027:00:00:00 +0000] "TCP [::]:22" "a%22%0Ab"\n'


class FileOnFullDisk(io.FileIO):
    def __init__(self, descriptor, mode, buffering):
        super().__init__(descriptor, mode)

    def write(self, data):
        super().write(data[:3])
        raise OSError(errno.ENOSPC, "No space left on device")


def test_full_disk_leaves_no_torn_line(tmp_path, monkeypatch):
    append_lines(tmp_path / "sites.log", b"line 1\n", limit_bytes=100)
    monkeypatch.setattr("majula.actors.io.access_file.open", FileOnFullDisk, raising=False)
    with pytest.raises(OSError, match="No space"):
        append_lines(tmp_path / "sites.log", b"line 2\n", limit_bytes=100)
    assert (tmp_path / "sites.log").read_bytes() == b"line 1\n"


class IdleActor:
    """It runs no task, so all lines wait."""

    def __init__(self):
        self.loop = asyncio.get_running_loop()

    def spawn(self, coroutine, name):
        coroutine.close()


async def test_lines_beyond_the_bound_in_memory_give_a_finding(tmp_path):
    log = AccessFile(IdleActor(), "sites.log", AccessLogSettings(str(tmp_path), limit_bytes=100))
    log.add(b"\n" * (17 << 20))
    assert list(log.findings()) == []
    log.add(b"lost\n")
    assert [finding.code for finding in log.findings()] == ["access_log_failing"]
