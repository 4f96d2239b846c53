"""The commands that start, show and stop a node."""

from __future__ import annotations

import asyncio
import json
import os
import signal
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from majula.testing.processes import children, is_alive
from tests.cluster.rigs.node_rig import REPOSITORY, NodeRig
from tests.cluster.rigs.terminal import MAJULA, run_majula


@pytest.fixture
def full_pipe() -> Iterator[int]:
    """The writing end of a pipe that nobody reads."""
    reading, writing = os.pipe()
    os.set_blocking(writing, False)
    with suppress(BlockingIOError):
        while True:
            os.write(writing, bytes(4_096))
    os.set_blocking(writing, True)
    yield writing
    os.close(reading)
    os.close(writing)


async def test_node_run_is_the_node_itself_which_status_shows_and_stop_ends(tmp_path: Path, full_pipe: int) -> None:
    node = NodeRig(tmp_path / "n")
    # Nobody takes what it prints, and its standard input is closed: it serves all the same.
    process = await asyncio.create_subprocess_exec(
        *("sh", "-c", 'exec "$@" <&-', "sh", *MAJULA, "node", "run", str(node.config)),
        stdout=full_pipe,
        stderr=full_pipe,
        cwd=REPOSITORY,
    )
    where = ("--run-dir", str(node.run_dir))
    try:
        status = await node.wait_ready()
        assert status["pid"] == process.pid
        _, out, _ = await run_majula("status", "--json", *where)
        assert json.loads(out)["addresses"] == status["addresses"]
        killed = await node.pid("router")
        os.kill(killed, signal.SIGKILL)
        while await node.pid("router") == killed:
            await asyncio.sleep(0.05)
        await node.wait_ready()
        code, out, _ = await run_majula("status", *where)
        assert (code, "ago  router: killed by SIGKILL" in out) == (0, True)
        for role, found in (await node.roles()).items():
            assert any(line.split()[:3] == [role, "running", str(found["pid"])] for line in out.splitlines())
        assert (await run_majula("node", "stop", *where))[0] == 0
        assert await process.wait() == 0
    finally:
        if process.returncode is None:
            process.terminate()
            await process.wait()


async def start_demo(folder: Path) -> asyncio.subprocess.Process:
    """The demo guards itself against a hang. folder: with a short name, as sockets lie below it."""
    pipes = {"stdout": asyncio.subprocess.PIPE, "stderr": asyncio.subprocess.PIPE}
    environment = os.environ | {"TMPDIR": str(folder)}
    return await asyncio.create_subprocess_exec(*MAJULA, "demo", cwd=REPOSITORY, env=environment, start_new_session=True, **pipes)


async def test_demo_shows_its_traffic_and_leaves_nothing(tmp_path_factory: pytest.TempPathFactory) -> None:
    folder = tmp_path_factory.mktemp("d")
    process = await start_demo(folder)
    out, error = (text.decode() for text in await process.communicate())
    assert (process.returncode, error) == (0, "")
    assert "reader got weather.oslo: {'celsius': -3}" in out
    assert "convert(celsius=28) -> {'fahrenheit': 82.4}" in out
    assert "invalid_request: -300.0 is below absolute zero" in out
    assert all(words in out for words in ("with TLS", "hello -> HELLO", "it is back as pid", "still there: unit=celsius"))
    assert "both nodes have drained and stopped (exit code 0)" in out
    assert list(folder.iterdir()) == []


async def test_ctrl_c_ends_the_demo_and_leaves_nothing(tmp_path_factory: pytest.TempPathFactory) -> None:
    folder = tmp_path_factory.mktemp("d")
    process = await start_demo(folder)
    while len(nodes := children(process.pid)) < 2:  # from then on it has seconds to go
        assert process.returncode is None
        await asyncio.sleep(0.01)
    os.killpg(process.pid, signal.SIGINT)
    _, error = await process.communicate()
    assert (process.returncode, error, list(folder.iterdir())) == (-signal.SIGINT, b"", [])
    assert not any(map(is_alive, nodes))
