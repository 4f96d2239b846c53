"""A node whose configuration changes while it runs: real processes, a real file, the public API alone."""

from __future__ import annotations

import asyncio
import os
import pty
import signal
import sys
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import aiohttp
import psutil
import pytest
import pytest_asyncio

from tests.cluster.rigs.node_rig import REPOSITORY, NodeRig, descendants
from tests.cluster.rigs.transports import Api
from tests.local_gateway import RawWebSocket
from tests.waiting import POLL_S, TIMEOUT_S, until

pytestmark = pytest.mark.asyncio(loop_scope="module")

COMMENT = "drain_s: 8  # seconds, as the guide says"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def node(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[NodeRig]:
    """One for all tests here: each leaves the configuration that it found."""
    async with NodeRig(tmp_path_factory.mktemp("n"), module="tests.cluster.rigs.patient_node", gateways=2, extra=COMMENT) as rig:
        yield rig


async def until_status(node: NodeRig, condition: Callable[[dict[str, Any]], bool]) -> None:
    """Until `status` says so of the configuration; it has no event of its own to wait for."""
    await until(node.status, lambda status: condition(status["configuration"]))


async def test_wrong_file_at_sighup_leaves_the_old_one_and_status_shows_why(node: NodeRig) -> None:
    text, lines = node.config.read_text(), len(node.events)
    revision = (await Api(node).config())["revision"]
    node.config.write_text(text + "drain: 3\n")
    node.process.send_signal(signal.SIGHUP)
    assert "unknown key 'drain'" in (await node.until_said("config.refused", after=lines))["reason"]
    await until_status(node, lambda found: found["revision"] == revision and "unknown key 'drain'" in "".join(found["refused"]))
    node.config.write_text(text)
    node.process.send_signal(signal.SIGHUP)
    await until_status(node, lambda found: not found["refused"])


async def test_sighup_applies_the_file_and_leaves_clients_connected(node: NodeRig) -> None:
    client = await RawWebSocket.open(node.ports[0], "/majula/ws/ann")
    client.send_json({"method": "REGISTER_CLIENT", "args": {"client_id": "ann"}})
    text, lines = node.config.read_text(), len(node.events)
    node.config.write_text(text.replace(f"port: {node.ports[0]}", f"port: {node.ports[0]}, hosts: [cellar.local]"))
    node.process.send_signal(signal.SIGHUP)
    assert (await node.until_said("config.changed", after=lines))["keys"] == "majula_servers[0].hosts"
    assert await Api(node).serves("cellar.local") and not await Api(node, 1).serves("cellar.local")
    client.send_json({"method": "SUBSCRIBE", "topic": "a", "id": "once"})
    answer = await client.receive_json()
    while answer.get("id") != "once":
        answer = await client.receive_json()
    assert answer["method"] == "ACK"


async def test_limits_and_log_levels_hold_at_once(node: NodeRig) -> None:
    api, lines = Api(node), len(node.events)
    change = {"limits": {"message_bytes": "1 KiB"}, "log": {"level": "error"}}
    assert (await api.ask("PATCH", "/v1/config", {"change": change}))[0] == 200
    status, body = await api.ask("POST", "/v1/topics/a/messages", {"message": "x" * 5_000})
    assert (status, body["code"], body["detail"]) == (413, "too_large", {"limit_bytes": 1_024})
    _, back = await api.ask("POST", "/v1/config/rollback", {})
    # A change is only information: of the first one nothing was said.
    assert (await node.until_said("config.changed", after=lines))["revision"] == back["revision"]


async def test_raised_header_limit_admits_a_longer_request(node: NodeRig) -> None:
    api = Api(node)
    await api.ask("PATCH", "/v1/config", {"change": {"limits": {"header_bytes": "64 KiB"}}})
    async with aiohttp.request("GET", f"http://127.0.0.1:{api.port}/majula/health", headers={"X-Long": "x" * 40_000}) as response:
        status = response.status
    await api.ask("POST", "/v1/config/rollback", {})
    assert status == 200


async def test_change_is_not_answered_before_a_gateway_obeys_that_was_started_while_the_root_hangs(node: NodeRig) -> None:
    role = f"gateway:{node.ports[1]}"
    former, data = await node.pid(role), await node.pid("supervisor:data")
    await node.pause("supervisor:root")
    try:
        os.kill(former, signal.SIGKILL)
        async with asyncio.timeout(TIMEOUT_S):
            while not any(_is_gateway(pid, role) for pid in descendants(data) - {former}):
                await asyncio.sleep(0.002)  # its supervisor has started it; nobody can say so
        await Api(node, 1).set_hosts("attic.local")
        assert await Api(node, 1).serves("attic.local")
    finally:
        await node.resume("supervisor:root")
    await node.wait_ready()


def _is_gateway(pid: int, role: str) -> bool:
    try:
        return role in " ".join(psutil.Process(pid).cmdline())
    except psutil.NoSuchProcess:
        return False  # it has ended meanwhile


async def test_gateway_and_node_tree_that_die_keep_what_was_changed(node: NodeRig) -> None:
    api = Api(node)
    await api.set_hosts("garden.local")
    await node.harm(f"gateway:{node.ports[0]}", signal.SIGKILL)
    assert await api.serves("garden.local")
    await node.harm("supervisor:root", signal.SIGKILL)
    # A tree that is started anew begins with the configuration of the node's start; config tells what has changed since.
    async with asyncio.timeout(TIMEOUT_S):
        while not await api.serves("garden.local"):
            await asyncio.sleep(POLL_S)


async def test_host_that_is_added_by_api_is_served_at_once_and_after_a_restart(node: NodeRig) -> None:
    api = Api(node)
    revision = (await api.config())["revision"]
    change = {"majula_servers": {str(node.ports[0]): {"hosts": ["garage.local"]}}, "drain_s": 4}
    status, tried = await api.ask("PATCH", "/v1/config", {"change": change, "dry_run": True})
    assert (status, tried["revision"]) == (200, revision) and not await api.serves("garage.local")
    status, made = await api.ask("PATCH", "/v1/config", {"change": change, "revision": revision})
    assert (status, made["revision"], made["items"]) == (200, revision + 1, tried["items"])
    assert {(item["path"], item["effect"]) for item in made["items"]} == {
        ("majula_servers[0].hosts", "applied"),
        ("drain_s", "applied"),
    }
    assert await api.serves("garage.local")
    assert COMMENT.partition("#")[2] in node.config.read_text()
    lines = len(node.events)
    node.process.send_signal(signal.SIGTERM)
    assert await node.ended() == 0
    assert node.said("node.draining", after=lines)[0]["deadline_s"] == 4.0
    await node.start()
    await node.until_said("node.ready", after=lines)
    assert await api.serves("garage.local") and (await api.config())["revision"] == revision + 1


async def test_node_whose_terminal_goes_away_ends(tmp_path: Path) -> None:
    rig = NodeRig(tmp_path / "node", module="majula.runner")
    pid, terminal = pty.fork()
    if pid == 0:  # the child has the terminal as its own
        os.chdir(REPOSITORY)
        os.execv(sys.executable, [sys.executable, "-m", "majula.runner", str(rig.config)])
    try:
        loop = asyncio.get_running_loop()
        said = b""
        async with asyncio.timeout(TIMEOUT_S):
            while b"is ready" not in said:
                said += await loop.run_in_executor(None, os.read, terminal, 4_096)
        os.close(terminal)
        async with asyncio.timeout(TIMEOUT_S):
            _, status = await loop.run_in_executor(None, os.waitpid, pid, 0)
        assert os.waitstatus_to_exitcode(status) == 0
    except BaseException:
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)
        raise
