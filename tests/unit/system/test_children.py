"""The child processes of a worker, on each system."""

from __future__ import annotations

import asyncio
import socket
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from majula import GiveUp, StoredMessage
from majula.api.sdk.children import Children
from majula.api.sdk.jobs import ChildDied
from tests import child_jobs
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.slow

WORKER = """
import asyncio, sys
from majula import StoredMessage
from majula.api.sdk.children import Children
from tests.child_jobs import handle
job = StoredMessage("wait_for_test", int(sys.argv[1]), {}, "", 1, 1, "")
asyncio.run(Children(handle, None, None, count=1, timeout_s=None).run(job))
"""


@pytest.fixture(autouse=True)
def semaphores():
    """macOS has named semaphores without /dev/shm. Under `tests/systems/macos`, glibc needs that folder back for them."""
    if Path("/sys/dev/shm").exists():
        with suppress(FileExistsError):
            Path("/dev/shm").symlink_to("/sys/dev/shm")  # this /dev ends with the run


async def test_a_child_that_hangs_or_dies_is_replaced():
    children = Children(child_jobs.handle, None, None, count=1, timeout_s=3)
    try:
        await children.start()
        for topic, error in (("hang", TimeoutError), ("exit_at_once", ChildDied), ("tell_pid", GiveUp)):
            with pytest.raises(error):
                await children.run(StoredMessage(topic, 3, {}, "", 1, 1, ""))
    finally:
        await asyncio.wait_for(children.close(), TIMEOUT_S)


def test_a_busy_child_ends_with_its_killed_worker():
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(2 * TIMEOUT_S)
        command = [sys.executable, "-c", WORKER, str(server.getsockname()[1])]
        with subprocess.Popen(command, cwd=Path(child_jobs.__file__).parent.parent, stderr=subprocess.DEVNULL) as worker:
            try:
                connection, _ = server.accept()
                connection.settimeout(TIMEOUT_S)
                child = psutil.Process(int(connection.recv(64)))
            finally:
                worker.kill()
        with connection:
            if sys.platform == "win32":  # Wine never closes the socket of a process that is killed within `send`
                assert not psutil.wait_procs([child], TIMEOUT_S)[1]
            else:  # an orphan may stay a zombie
                assert connection.recv(1) == b""
