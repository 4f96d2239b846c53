"""`majula.testing`: nodes for users' own tests."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from majula.config import load_node_config
from majula.errors import InvalidRequest
from majula.testing import Node, SyncNode, free_ports
from majula.testing.processes import descendants, is_alive
from tests.waiting import POLL_S, until

REPOSITORY = Path(__file__).parents[3]


@pytest.fixture(autouse=True)
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:  # `tmp_path` is made before
    """Where temporary directories go during a test; pytest's own has too long a name for sockets."""
    with tempfile.TemporaryDirectory(prefix="mj") as folder:
        monkeypatch.setattr(tempfile, "tempdir", folder)
        yield Path(folder)


async def test_a_node_serves_clients_and_leaves_its_log_with_a_failure_and_no_process_and_no_file(temporary: Path) -> None:
    processes: set[int] = set()
    with pytest.raises(ZeroDivisionError) as raised:
        async with Node(node_id="named") as node:
            client = await node.connect()
            assert await client.call("whoami", provider="init") == {"id": "named"}
            processes = descendants(node.process.pid) | {node.process.pid}
            _ = 1 / 0
    (note,) = raised.value.__notes__
    assert "node named" in note
    assert "node.ready" in note
    assert processes and [pid for pid in processes if is_alive(pid)] == []
    assert list(temporary.iterdir()) == []


_THREAD_THAT_STAYS = """
import ctypes, sys, threading
threading.Thread(target=lambda: (sys.stdin.read(), ctypes.CDLL(None)._exit(0))).start()
ctypes.CDLL(None).pthread_exit(None)
"""


async def test_a_process_is_alive_until_its_last_thread_has_ended() -> None:
    with subprocess.Popen([sys.executable, "-c", _THREAD_THAT_STAYS], stdin=subprocess.PIPE) as process:
        await until(lambda: psutil.Process(process.pid).status() == psutil.STATUS_ZOMBIE)
        assert is_alive(process.pid)
        process.stdin.close()
        await until(lambda: not is_alive(process.pid))


def test_a_name_that_looks_like_a_number_is_a_name(tmp_path: Path) -> None:
    node = Node(tmp_path / "12", node_id="12")
    assert load_node_config(node.config, directory=tmp_path).config.node_id == "12"


_PROGRAM = """
import asyncio
from majula.testing import Node

async def main():
    async with Node() as node:
        print(node.process.pid, flush=True)
        await asyncio.Event().wait()

asyncio.run(main())
"""


async def test_a_node_ends_with_the_program_that_has_started_it_though_that_is_killed(temporary: Path) -> None:
    program = await asyncio.create_subprocess_exec(
        sys.executable, "-c", _PROGRAM, stdout=asyncio.subprocess.PIPE, env=os.environ | {"TMPDIR": str(temporary)}
    )
    assert program.stdout is not None
    async with asyncio.timeout(30):
        node = int(await program.stdout.readline())
        processes = descendants(node) | {node}
        program.kill()
        await program.wait()
        while any(map(is_alive, processes)):  # no children of ours: nobody tells us of their end
            await asyncio.sleep(POLL_S)


async def test_roles_are_killed_and_paused_by_name(tmp_path: Path) -> None:
    folder = tmp_path / ("x" * 100)  # too long for the paths of sockets
    async with Node(folder) as node:
        assert (folder / "node.yaml").exists()
        with pytest.raises(InvalidRequest, match="topic_manager"):
            await node.kill("topics")
        before = await node.pid("topic_manager")
        await node.kill("topic_manager")
        await node.wait_ready()
        assert await node.pid("topic_manager") != before
        client = await node.connect()
        await node.pause("rpc_broker")
        registering = asyncio.ensure_future(client.register("f", lambda: None, sync=True))
        assert await client.call("whoami", provider="init") == {"id": "n1"}
        assert not registering.done()
        await node.resume("rpc_broker")
        await registering


async def test_a_node_that_cannot_start_says_why_and_leaves_nothing(temporary: Path) -> None:
    with pytest.raises(AssertionError, match="no_such_key"):
        async with Node(extra="no_such_key: 1"):
            pass
    assert list(temporary.iterdir()) == []


async def test_a_port_that_was_taken_in_between_is_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    taken = await asyncio.start_server(lambda *_: None, "127.0.0.1", 0)
    free = free_ports(1)
    chosen = [free, [int(taken.sockets[0].getsockname()[1])]]
    monkeypatch.setattr("majula.testing.node.free_ports", lambda _number: chosen.pop())
    async with Node() as node:
        assert node.ports == free
    taken.close()


def test_the_same_without_an_event_loop(temporary: Path) -> None:
    with SyncNode(entry="auth: token") as node:
        assert "auth: token" in (node.folder / "node.yaml").read_text()
        client = node.connect()
        assert client.call("whoami", provider="init") == {"id": "n1"}
        before = node.pid("router")
        node.kill("router")
        node.wait_ready()
        assert node.pid("router") != before
    assert list(temporary.iterdir()) == []


TESTS = """
import pytest
@pytest.mark.asyncio
async def test_with_a_loop(majula_node):
    client = await majula_node.connect()
    assert await client.call('whoami', provider='init') == {'id': 'n1'}
def test_without_a_loop(majula_node_sync):
    assert majula_node_sync.connect().call('whoami', provider='init') == {'id': 'another'}
"""


def test_an_installed_package_brings_the_fixtures_along(tmp_path: Path) -> None:
    """As an installer lays it out. Named by its module, so that naming it once more does no harm."""
    distribution = tmp_path / "installed" / "majula-0.dist-info"
    distribution.mkdir(parents=True)
    (distribution / "METADATA").write_text("Metadata-Version: 2.1\nName: majula\nVersion: 0\n")
    (distribution / "entry_points.txt").write_text("[pytest11]\nmajula.testing.plugin = majula.testing.plugin\n")
    (tmp_path / "test_it.py").write_text(TESTS)
    environment = {"PYTHONPATH": f"{REPOSITORY}:{distribution.parent}", "PATH": "/usr/bin:/bin"}

    def run_pytest(*options: str) -> str:
        unused = ("-p", "no:cacheprovider", "-p", "no:schemathesis")
        command = [sys.executable, "-m", "pytest", *options, *unused, "-q", str(tmp_path)]
        done = subprocess.run(command, check=False, cwd=tmp_path, env=environment, capture_output=True, text=True)
        return done.stdout + done.stderr

    said = run_pytest()
    assert "1 failed, 1 passed" in said
    assert "log of majula_node_sync" in said
    assert "event=node.ready" in said
    assert "2 tests collected" in run_pytest("-p", "majula.testing.plugin", "--collect-only")
