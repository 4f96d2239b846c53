"""The commands that run those of the user, as the first process of a container."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from asyncio.subprocess import PIPE
from pathlib import Path

import psutil
import pytest
import pytest_asyncio

from majula.testing import Node
from tests.netns.needs import missing
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.asyncio(loop_scope="module")

MAJULA = Path(sys.executable).with_name("majula")
CONTAINER = ("unshare", "--pid", "--fork", "--kill-child", "--mount-proc")
# It makes an orphan that ends with 9, and prints a line. Then it ends with the code that it reads from the pipe `code`.
SCRIPT = "(sh -c 'read word < orphan; exit 9' >/dev/null 2>&1 &); echo begun >&2; read code < code; exit $code"
JOB = ("sh", "-c", SCRIPT)


class Container:
    """Runs one command as process 1."""

    def __init__(self, node, folder):
        self._environment = os.environ | {"MAJULA_ADDRESS": node.address()}
        self._folder = folder
        self.process = None
        self.first_process = None
        for name in ("orphan", "code"):
            os.mkfifo(folder / name)

    async def start(self, *words):
        self.process = await asyncio.create_subprocess_exec(
            *CONTAINER, MAJULA, *words, stderr=PIPE, cwd=self._folder, env=self._environment, start_new_session=True
        )
        (self.first_process,) = await until(psutil.Process(self.process.pid).children)  # `unshare` forks it after its own start.

    async def until_said(self, text):
        await asyncio.wait_for(self.process.stderr.readuntil(text), TIMEOUT_S)

    async def write(self, pipe, line):
        descriptor = await until(lambda: _open_if_read(self._folder / pipe))
        os.write(descriptor, line)
        os.close(descriptor)

    async def assert_orphan_is_reaped(self):
        (orphan,) = await until(lambda: [child for child in self.first_process.children() if child.name() == "sh"])
        await self.write("orphan", b"end\n")
        await until(lambda: not orphan.is_running())  # For psutil, a zombie still runs.

    async def exit_code(self):
        return await asyncio.wait_for(self.process.wait(), TIMEOUT_S)


def _open_if_read(pipe):
    try:
        return os.open(pipe, os.O_WRONLY | os.O_NONBLOCK)
    except OSError:  # It has no reader yet.
        return None


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def node():
    if reason := missing():
        pytest.skip(reason)
    async with Node(extra="processes: single") as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def container(node, tmp_path):
    made = Container(node, tmp_path)
    yield made
    if made.process is not None:
        if made.process.returncode is None:
            made.process.kill()
        await made.process.communicate()


async def begin_job(node, container, name, *options):
    client = await node.connect()
    await client.create_store(name, attempts=1)
    await client.store(name).append("t", b"")
    await container.start("store", "consume", name, "workers", *options, "--", *JOB)
    await container.until_said(b"begun")


@pytest.mark.parametrize(("job_code", "worker_code"), [(0, 0), (3, 1)])
async def test_worker_reaps_an_orphan_and_gets_the_exit_code_of_its_job(node, container, job_code, worker_code):
    await begin_job(node, container, f"codes{job_code}", "--count", "1")
    await container.assert_orphan_is_reaped()
    await container.write("code", b"%d\n" % job_code)
    assert await container.exit_code() == worker_code


@pytest.mark.parametrize(
    ("number", "code"), [(signal.SIGTERM, 0), (signal.SIGINT, 130), (signal.SIGHUP, 129), (signal.SIGQUIT, 131)]
)
async def test_stop_signal_reaches_the_worker_and_lets_its_job_finish(node, container, number, code):
    await begin_job(node, container, f"signal{int(number)}")
    container.first_process.send_signal(number)
    await container.until_said(b"stopping")
    await container.write("code", b"0\n")
    assert await container.exit_code() == code
    client = await node.connect()
    assert await client.store(f"signal{int(number)}").peek() == []


async def test_signals_of_the_terminal_reach_only_the_first_process(node, container):
    await begin_job(node, container, "terminal")
    first = container.first_process
    assert [child for child in first.children(recursive=True) if os.getsid(child.pid) == os.getsid(first.pid)] == []


async def test_reply_reaps_an_orphan(node, container):
    await container.start("reply", "work", "--", *JOB)
    await container.until_said(b"offering")
    client = await node.connect()
    call = asyncio.create_task(client.call("work", timeout_s=TIMEOUT_S))
    await container.assert_orphan_is_reaped()
    await container.write("code", b"0\n")
    await call


async def test_elect_join_reaps_an_orphan_of_its_check(container):
    # The check does not end, so no second one makes another orphan that reads the same pipe.
    await container.start("elect", "join", "duty", "--check", SCRIPT, "--check-timeout=1h", "--", "sleep", "infinity")
    await container.assert_orphan_is_reaped()
