"""Which sockets of nginx's workers hold up a drain. A shell stands for the master, and `cat` for its worker."""

import socket
import subprocess
import sys
from contextlib import ExitStack, suppress

import pytest

from majula.actors.proxy.nginx import _has_requests

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")


def test_unsent_bytes_of_a_visitor_count_beside_a_target_that_is_not_awaited():
    with ExitStack() as stack:
        keep = stack.enter_context
        public, target = (keep(socket.create_server(("127.0.0.1", 0))) for _ in range(2))
        keep(socket.create_connection(public.getsockname()))  # a visitor who reads nothing
        to_visitor, to_target = keep(public.accept()[0]), keep(socket.create_connection(target.getsockname()))
        held = (to_visitor.fileno(), to_target.fileno())
        master = keep(subprocess.Popen(["sh", "-c", "cat; true"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, pass_fds=held))
        master.stdin.write(b"ready\n")
        master.stdin.flush()
        master.stdout.readline()
        ports = {public.getsockname()[1]}

        assert _has_requests(master.pid, ports, None)
        assert _has_requests(master.pid, ports, {target.getsockname()})
        assert not _has_requests(master.pid, ports, set())
        to_visitor.setblocking(False)
        with suppress(BlockingIOError):
            while True:
                to_visitor.send(bytes(1 << 16))
        assert _has_requests(master.pid, ports, set())
