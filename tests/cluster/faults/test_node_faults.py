"""Processes that die again and again: a node goes on without those that it can do without, and ends with the reason otherwise."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
from pathlib import Path

from majula.errors import MajulaError
from majula.testing import Node
from majula.tunnel import operations as tunnel
from tests.cluster.rigs.node_clients import Load, running_node
from tests.cluster.rigs.node_rig import NodeRig


async def spend_budget(node: NodeRig, role: str) -> None:
    """Kills it until it is not started again."""
    for number in range(6):
        lines = len(node.events)
        os.kill(await node.pid(role), signal.SIGKILL)
        if number < 5:
            await node.until_said("child.started", role, after=lines)


async def test_traffic_goes_on_by_the_last_table_while_control_actors_are_in_quarantine(tmp_path: Path) -> None:
    roles = ("router", "topic_manager", "rpc_broker")
    async with running_node(tmp_path / "node") as clients:
        async with Load(clients) as load:
            await asyncio.gather(*(spend_budget(clients.node, role) for role in roles))
            for role in roles:
                await clients.node.until_said("child.quarantined", role)
            await load.goes_on()
            newcomer = await clients.connect(0)
            assert await newcomer.call("add", {"a": 1, "b": 2}, provider="init") == {"sum": 3}
            assert (await clients.node.status())["state"] == "degraded"
        assert load.received == list(range(len(load.received)))
        assert set(load.outcomes) == {"answer"}


async def test_change_is_pending_only_if_it_concerns_the_role_in_quarantine(tmp_path):
    async with running_node(tmp_path / "node") as clients:
        node, (absent, running) = clients.node, clients.node.ports
        client = await clients.connect(1)
        await spend_budget(node, f"gateway:{absent}")
        await node.until_said("child.quarantined", f"gateway:{absent}")
        for port, effect in ((absent, "pending"), (running, "applied")):
            answer = await client.change_config({"majula_servers": {str(port): {"hosts": ["a.example"]}}})
            assert [item.effect for item in answer.items] == [effect]


async def test_temporary_tunnels_do_not_wait_for_a_role_in_quarantine(tmp_path):
    async with running_node(tmp_path / "node") as clients:
        client = await clients.connect(0)
        await client.ask(tunnel.OPEN, tunnel.TunnelOpenRequest(client.node_id, "22", name="first"))  # starts the two roles
        await spend_budget(clients.node, "proxy_manager")
        await clients.node.until_said("child.quarantined", "proxy_manager")
        await client.ask(tunnel.OPEN, tunnel.TunnelOpenRequest(client.node_id, "22", name="login"))
        answer = await client.ask(tunnel.REMOVE, tunnel.TunnelRemoveRequest("login"))
        assert [item.effect for item in answer.items] == ["applied"]


async def test_node_serves_by_its_other_gateway_and_ends_with_its_reason_when_the_last_cannot_be_kept(tmp_path: Path) -> None:
    async with running_node(tmp_path / "node") as clients:
        node, (first, last) = clients.node, [f"gateway:{port}" for port in clients.node.ports]
        client = await clients.connect(1)
        await spend_budget(node, first)
        await node.until_said("child.quarantined", first)
        assert await client.call("add", {"a": 1, "b": 2}, provider="init") == {"sum": 3}
        reader, writer = await asyncio.open_connection("127.0.0.1", node.ports[0])
        assert await reader.read() == b""  # closed at once, not left to wait
        writer.close()
        calls = [client.start_call("nobody") for _ in range(10)]
        await spend_budget(node, last)
        assert await node.ended() == 70
        assert node.errors[-1] == f"majula: {last} cannot be kept alive: killed by SIGKILL"
        calls += [client.start_call("nobody") for _ in range(10)]
        await client.close()
        ends = await asyncio.gather(*calls, return_exceptions=True)
        assert all(isinstance(end, MajulaError) for end in ends), ends


async def test_tree_that_dies_again_and_again_ends_the_node_with_its_reason(tmp_path: Path) -> None:
    async with NodeRig(tmp_path / "n") as node:
        for number in range(6):
            await node.wait_ready()
            lines = len(node.events)
            os.kill(await node.pid("supervisor:root"), signal.SIGKILL)
            if number < 5:
                await node.until_said("tree.restarting", after=lines)
                await node.until_said("child.started", "supervisor:data", after=lines)
        assert await node.ended() == 70
        assert "the root supervisor (pid " in node.errors[-1]


async def test_node_whose_run_directory_was_deleted_stops_in_order() -> None:
    async with Node() as node:
        shutil.rmtree(node.run_dir)
        node.process.send_signal(signal.SIGTERM)
        assert (await node.ended(), node.errors) == (0, [])
        assert not node.said("child.died")
