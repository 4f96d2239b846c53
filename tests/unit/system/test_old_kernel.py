"""What stands in for the calls and the files that Linux 4.4 lacks."""

import errno
import io
import os
import select
import signal
import socket
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from majula.actors.proxy.direct_dials import Withdrawal
from majula.config import load_node_config
from majula.config.template import first_node_file
from majula.system import linux, programs
from majula.system.folders import linux as linux_folders
from majula.testing import Node
from tests.waiting import TIMEOUT_S

DEAF = "import signal, sys; signal.signal(signal.SIGTERM, signal.SIG_IGN); print(flush=True); sys.stdin.read()"
PIPES = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}


@pytest.fixture(autouse=True, params=[errno.ENOSYS, errno.EPERM], ids=errno.errorcode.get)
def old_kernel(monkeypatch, request):
    def refuse(*_):
        raise OSError(request.param, os.strerror(request.param))

    for name in ("pidfd_open", "pidfd_send_signal", "pidfd_getfd"):
        monkeypatch.setattr(linux, name, refuse)
    monkeypatch.setattr(os, "memfd_create", refuse, raising=False)


def stop(pid, *, kill_after_s=None, timeout_s=TIMEOUT_S):
    return programs.stop_program(pid, is_meant=lambda: True, ask=lambda: False, kill_after_s=kill_after_s, timeout_s=timeout_s)


def test_paused_program_is_stopped_and_counts_as_ended_before_it_is_reaped():
    with subprocess.Popen(["cat"], **PIPES) as child:
        child.send_signal(signal.SIGSTOP)
        has_ended = stop(child.pid)
        child.kill()  # a paused one would keep this test waiting
        assert (has_ended, child.wait()) == (True, -signal.SIGTERM)
    assert stop(child.pid)


def test_deaf_program_is_killed_only_on_request():
    with subprocess.Popen([sys.executable, "-c", DEAF], **PIPES) as child:
        child.stdout.readline()
        assert not stop(child.pid, timeout_s=0)
        assert stop(child.pid, kill_after_s=0)
        assert child.wait() == -signal.SIGKILL


def test_next_owner_of_a_pid_gets_no_signal(monkeypatch):
    with subprocess.Popen(["cat"], **PIPES) as child:
        handle = linux.ProcessHandle(child.pid)
    sent = []
    monkeypatch.setattr(os, "kill", lambda *arguments: sent.append(arguments))  # as if a stranger had the pid
    with closing(handle), pytest.raises(ProcessLookupError):
        handle.send_signal(signal.SIGKILL)
    assert not sent


def test_end_of_a_child_is_reported_while_its_pid_is_still_its_own():
    with subprocess.Popen(["cat"], **PIPES) as child, open(linux.watch_child(child.pid), "rb") as watched:
        child.stdin.write(b"alive\n")
        child.stdin.flush()
        child.stdout.readline()
        assert not select.select([watched], [], [], 0)[0]
        child.kill()
        assert select.select([watched], [], [], TIMEOUT_S)[0]
        assert Path(f"/proc/{child.pid}").exists() and child.wait() == -signal.SIGKILL


async def test_worker_of_nginx_with_a_withdrawn_connection_is_ended(tmp_path):
    master = "import os, sys; os.wait() if os.fork() else print() or sys.stdin.read()"
    with socket.create_server(("127.0.0.1", 0)) as service:
        with socket.create_connection(service.getsockname()) as dialled:
            process = subprocess.Popen([sys.executable, "-uc", master], pass_fds=[dialled.fileno()], **PIPES)
        with process:
            process.stdout.readline()
            await Withdrawal(tmp_path / "permit", [service.getsockname()]).carry_out([process.pid])
            assert process.wait(TIMEOUT_S) == 0


def test_file_in_memory_needs_no_memfd():
    with open(linux.memfd_create("test"), "wb", buffering=0) as file:
        file.write(b"key")
        assert Path(f"/proc/self/fd/{file.fileno()}").read_bytes() == b"key"


def test_umask_is_found_without_its_line_in_proc(monkeypatch):
    monkeypatch.setattr(linux_folders, "open", lambda *_: io.BytesIO(b"Name:\tpython\nState:\tR\n"), raising=False)
    former = os.umask(0o027)
    try:
        assert linux_folders.read_umask() == 0o027
    finally:
        os.umask(former)


@pytest.mark.parametrize("is_server", [False, True])
def test_built_in_configurations_have_one_process(tmp_path, is_server):
    assert load_node_config(directory=tmp_path, is_server=is_server).config.processes == "single"


def test_first_file_of_a_node_has_one_process():
    assert '\nprocesses: "single"\n' in first_node_file()


@pytest.mark.parametrize(("extra", "layout"), [("", "single"), ("drain_s: 0\nprocesses: compact", "compact")])
def test_node_of_a_test_has_one_process_unless_the_test_names_a_layout(tmp_path, extra, layout):
    assert load_node_config(Node(tmp_path, extra=extra).config).config.processes == layout
