"""`processes: single`: what restarts in place, what takes a new process, and what the watchdog keeps for that one."""

import asyncio
import json
import os
import resource
import secrets
import shutil
import signal
import sys
from pathlib import Path

import pytest
import pytest_asyncio

import majula
from majula.admin.machine import background
from majula.api.cli.control import ask
from majula.errors import Unauthorized
from majula.runner.exits import ALREADY_RUNNING, CANNOT_BIND, CRASHED
from majula.supervision.budget import BudgetLimits
from majula.testing import Node
from tests.cluster.rigs.faulty_node import MODULE, REASON, order_fault
from tests.cluster.rigs.node_rig import descendants, is_alive
from tests.cluster.rigs.raft_rig import when_led
from tests.crashes import provokes
from tests.waiting import POLL_S, TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

SINGLE = "processes: single"
TUNNEL = "tunnel: {expose: [{address: 127.0.0.1, ports: [9]}]}"
SECRET = secrets.token_hex(32)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def node():
    extra = f"{SINGLE}\n{TUNNEL}\ntoken: env:MESH_SECRET\nraft: [{{group: g, peers: [n1]}}]"
    async with Node(extra=extra, entry="auth: token", module=MODULE, environment={"MESH_SECRET": SECRET}) as started:
        yield started


async def fail(node, role, fault, event):
    """The first such event after the fault, once the node serves again."""
    provokes("told to fail")
    lines = len(node.events)
    order_fault(node.run_dir, role, fault)
    said = await node.until_said(event, after=lines)
    await node.wait_ready()
    assert not node.said("child.quarantined", after=lines)  # after `retry_s`, roles return from a quarantine too
    return said


async def test_node_is_a_watchdog_and_one_process_without_sockets_between_roles(node):
    status = await node.status()
    assert status["pid"] == node.process.pid
    assert {role["pid"] for role in status["roles"]} == descendants(node.process.pid) != set()
    assert len(descendants(node.process.pid)) == 1
    sockets = {path.name for path in node.run_dir.iterdir() if path.is_socket()}
    assert sockets == {"control.sock", f"native-{node.ports[0]}.sock", f"visitors-{node.ports[0]}.sock"}
    assert f"(pid {node.process.pid}," in node.out[0]


async def test_roles_share_as_many_descriptors_as_the_system_allows(node):
    soft, hard = resource.prlimit(await node.pid("router"), resource.RLIMIT_NOFILE)
    assert soft >= min(hard, 1 << 20)


async def test_secret_of_a_variable_is_in_neither_process(node):
    for pid in (node.process.pid, await node.pid("router")):
        for name in ("environ", "cmdline"):
            assert SECRET.encode() not in Path(f"/proc/{pid}/{name}").read_bytes()


@pytest.mark.parametrize(("role", "fault"), [("router", "raise"), ("raft_group:g", "raise"), ("rpc_broker", "callback")])
async def test_role_that_can_restarts_in_place(node, role, fault):
    pid, client = await node.pid(role), await node.connect()
    await when_led(lambda: client.raft("g").put("key", role))
    died = await fail(node, role, fault, "child.died")
    assert (died["role"], died["reason"], await node.pid(role)) == (role, REASON, pid)
    assert (await when_led(lambda: client.raft("g").get("key"))).value == role


async def test_role_with_sockets_takes_a_new_process_which_has_the_changes_and_not_the_unread_file(node):
    async with majula.connect(node.address()) as client:
        await client.change_config({"stores": [{"name": "jobs", "attempts": 0}]}, timeout_s=TIMEOUT_S)
        await client.store("jobs").append("t", 1, timeout_s=TIMEOUT_S)
    pid, text = await node.pid("router"), node.config.read_text()
    node.config.write_text("half: [an edit")
    died = await fail(node, "tunnel", "raise", "tree.died")
    node.config.write_text(text)
    roles = await node.roles()
    assert died["reason"] == f"tunnel: {REASON}" == roles["supervisor:root"]["deaths"][0]["reason"]
    assert roles["store:jobs"]["pid"] not in (0, pid)
    assert len(node.said("node.ready")) == 1
    async with majula.connect(node.address()) as client:
        assert await client.store("jobs").append("t", 2, timeout_s=TIMEOUT_S) == 2
    with pytest.raises(Unauthorized):
        async with majula.connect(node.url(), token="none"):
            pass


async def test_killed_process_is_replaced_and_the_directories_stay_locked_meanwhile(node):
    pid, lines = await node.pid("router"), len(node.events)
    os.kill(pid, signal.SIGKILL)
    command = [sys.executable, "-m", "majula.runner", str(node.config)]
    second = await asyncio.create_subprocess_exec(
        *command, env=os.environ | {"MESH_SECRET": SECRET}, stderr=asyncio.subprocess.PIPE
    )
    _, said = await second.communicate()
    assert (second.returncode, f"pid {node.process.pid}" in said.decode()) == (ALREADY_RUNNING, True)
    died = await node.until_said("tree.died", after=lines)
    assert died["reason"] == f"the node's process (pid {pid}) was killed by SIGKILL"
    await node.wait_ready()


async def test_hangup_reloads_the_file(node):
    lines = len(node.events)
    node.config.write_text(node.config.read_text() + "\ndrain_s: 7\n")
    node.process.send_signal(signal.SIGHUP)
    await node.until_said("config.changed", after=lines)


async def test_signal_to_both_processes_counts_once_so_the_node_drains(node):
    lines = len(node.events)
    os.kill(await node.pid("router"), signal.SIGTERM)
    node.process.send_signal(signal.SIGTERM)
    assert (await node.ended(), node.errors) == (0, [])
    assert node.said("node.draining", after=lines)[0]["deadline_s"] == 7
    assert node.events[-1]["event"] == "node.stopped"
    assert not node.said("node.killed") + node.said("node.not_drained")


async def test_killed_watchdog_takes_its_process_along_even_if_that_is_stopped():
    async with Node(extra=SINGLE) as node:
        pid = await node.pid("router")
        os.kill(pid, signal.SIGSTOP)
        node.process.kill()
        async with asyncio.timeout(TIMEOUT_S):
            while is_alive(pid):
                await asyncio.sleep(POLL_S)


async def test_role_that_blocks_the_loop_is_named_with_the_place():
    async with Node(extra=SINGLE, module=MODULE, environment={"HUNG_S": "3"}) as node:
        lines = len(node.events)
        order_fault(node.run_dir, "router", "hang")
        died = await node.until_said("tree.died", after=lines)
        assert died["reason"].startswith("router: hung: no answer for 3 s, in Condition.wait (threading, line ")
        await node.wait_ready()


async def test_owner_raises_the_memory_limit_that_the_process_has_passed():
    async with Node(extra=f"{SINGLE}\nlimits: {{memory_bytes: 1 MiB}}") as node:
        await node.until_said("gateway.overloaded")
        async with background.connect(node.address()) as command:
            await command.change_config({"limits": {"memory_bytes": "1 GiB"}}, timeout_s=TIMEOUT_S)
        await node.until_said("gateway.relieved")


async def test_clone_runs_its_own_package_in_the_process_too(tmp_path):
    """Another one is installed: that of these tests."""
    shutil.copytree(Path(majula.__file__).parent, tmp_path / "majula", ignore=shutil.ignore_patterns("node_modules"))
    shutil.copy(Path(__file__).parents[3] / "run_node.py", tmp_path)
    (tmp_path / "majula/runner/single_node.py").write_text("raise SystemExit('the clone')")
    (tmp_path / "node.yaml").write_text(f"{SINGLE}\nrun_dir: {tmp_path}/r\n")
    clone = await asyncio.create_subprocess_exec(
        sys.executable, "run_node.py", "node.yaml", cwd=tmp_path, stderr=asyncio.subprocess.PIPE
    )
    try:
        assert json.loads(await clone.stderr.readline())["reason"] == "the clone"
    finally:
        clone.terminate()
        await clone.wait()


async def test_start_that_fails_is_not_repeated_and_has_its_exit_code():
    node = Node(extra=SINGLE)
    async with await asyncio.start_server(lambda *_: None, "127.0.0.1", node.ports[0]):
        await node.start()
        assert await node.ended() == CANNOT_BIND
    await node.__aexit__(None, None, None)
    (line,) = node.errors
    assert "address in use" in line


@pytest.mark.long
async def test_stop_by_the_control_socket_is_no_death():
    async with Node(extra=SINGLE) as node:
        await asyncio.to_thread(ask, node.run_dir / "control.sock", {"command": "stop"})
        assert await node.ended() == 0
        assert not node.said("tree.died")


@pytest.mark.long
@pytest.mark.parametrize(("fault", "reason"), [("raise", REASON), ("callback", REASON), ("hang", "hung: no answer for 10 s")])
async def test_role_that_ends_the_process_again_and_again_goes_into_quarantine_and_the_rest_serves(fault, reason):
    provokes("told to fail")
    async with Node(extra=f"{SINGLE}\n{TUNNEL}", module=MODULE) as node:
        async with majula.connect(node.address()) as client:  # each new process hears of this change again
            await client.change_config({"stores": [{"name": "jobs", "attempts": 0}]}, timeout_s=TIMEOUT_S)
        order_fault(node.run_dir, "tunnel", f"always {fault}")
        for _ in range(BudgetLimits().deaths):
            await node.until_said("tree.died", after=len(node.events))
        await node.until_said("child.quarantined", "tunnel")
        async with asyncio.timeout(TIMEOUT_S):
            while (status := await node.status())["state"] != "degraded":  # the roles behind it start now
                await asyncio.sleep(POLL_S)
        assert "tunnel" in status["problem"]
        assert (await node.roles())["tunnel"]["deaths"][0]["reason"].startswith(reason)
        client = await node.connect()
        await client.register("same", lambda value: value, sync=True)
        assert await client.call("same", 1) == 1


@pytest.mark.long
async def test_process_that_dies_again_and_again_ends_the_node_with_its_reason():
    async with Node(extra=SINGLE) as node:
        for _ in range(BudgetLimits().deaths):
            await node.wait_ready()
            lines = len(node.events)
            os.kill(await node.pid("router"), signal.SIGKILL)
            await node.until_said("tree.died", after=lines)
        assert await node.ended() == CRASHED
        assert node.errors[-1].endswith("was killed by SIGKILL")
