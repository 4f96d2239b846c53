"""The calls of Linux on a Python that was built without them."""

import os
import re
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from majula.system import linux, sockets

LACKING = ("pidfd_open", "P_PIDFD", "pidfd_send_signal", "memfd_create", "MFD_CLOEXEC", "TCP_NOTSENT_LOWAT")


@pytest.fixture(autouse=True)
def old_headers(monkeypatch):
    for name in LACKING:
        for module in (os, signal, socket):
            monkeypatch.delattr(module, name, raising=False)


def test_process_is_signalled_and_reaped_by_its_descriptor():
    assert linux.kernel_problem() == ""
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        pidfd = linux.pidfd_open(child.pid)
        linux.pidfd_send_signal(pidfd, signal.SIGKILL)
        assert os.waitid(linux.P_PIDFD, pidfd, os.WEXITED).si_status == signal.SIGKILL
        with pytest.raises(ProcessLookupError):
            linux.pidfd_send_signal(pidfd, signal.SIGKILL)
        os.close(pidfd)


def test_file_in_memory_is_read_by_its_path_and_not_inherited():
    with open(linux.memfd_create("test"), "wb", buffering=0) as file:
        file.write(b"key")
        assert Path(f"/proc/self/fd/{file.fileno()}").read_bytes() == b"key"
        assert not os.get_inheritable(file.fileno())


def test_unsent_bytes_of_a_connection_are_limited():
    with socket.socket() as connection:
        sockets.limit_unsent(connection, 4_096)
        assert connection.getsockopt(socket.IPPROTO_TCP, 25) == 4_096


def test_no_other_module_needs_these_calls_of_python():
    direct = re.compile(rf"\b(os|signal|socket)\.({'|'.join(LACKING)})")
    files = (file for folder in ("majula", "actors", "api") for file in (Path(__file__).parents[3] / folder).rglob("*.py"))
    assert {file.name for file in files if "node_modules" not in file.parts and direct.search(file.read_text())} == {"linux.py"}
