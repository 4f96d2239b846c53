"""Channels that are added, changed and removed while their node runs: by API and by file, with traffic going on."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio

import majula
from majula.errors import ConfigError
from majula.testing import Node, free_ports
from tests.cluster.rigs.mesh_rig import PATIENT
from tests.waiting import POLL_S, TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

CLEAR = {"tcp": {"tls": "off"}}
TOKEN = "token: 5d5e0c7a7c7f4b1f9d8a1c3e5b7d9f0a5d5e0c7a7c7f4b1f9d8a1c3e5b7d9f0a"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def node(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Node]:
    """One for all tests here: each takes its channels away again."""
    async with Node(tmp_path_factory.mktemp("a"), node_id="a", extra=TOKEN) as found:
        yield found


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def client(node: Node) -> majula.Client:
    return await node.connect()


async def links(node: Node) -> set[str]:
    return {role for role in await node.roles() if role.startswith(("link:", "identity"))}


def can_connect(port: int) -> bool:
    try:
        socket.create_connection(("127.0.0.1", port), timeout=TIMEOUT_S).close()
    except ConnectionRefusedError:
        return False
    return True


async def until_reached(client: majula.Client, *nodes: str) -> None:
    async with asyncio.timeout(TIMEOUT_S):
        while {route.destination for route in await client.routes()} != set(nodes):
            await asyncio.sleep(POLL_S)


async def test_channel_is_there_when_the_change_is_answered_and_gone_when_its_removal_is(
    node: Node, client: majula.Client
) -> None:
    old, new = free_ports(2)
    gateway = await node.pid(f"gateway:{node.ports[0]}")
    await client.add_channel("server", f"127.0.0.1:{old}", options=CLEAR, dry_run=True)
    assert not can_connect(old)
    made = await client.add_channel("server", f"127.0.0.1:{old}", name="east", options=CLEAR)
    assert {item.effect for item in made.items} == {"applied"}
    assert await links(node) == {"identity", "link:east"} and can_connect(old)
    assert any(found["role"] == "link:east" for found in (await node.status())["addresses"])
    address = (await node.roles())["link:east"]["address"]
    await client.change_channel("east", {"weight": 3.0, "heartbeat_s": 0.2})  # which a link takes over
    assert (await node.roles())["link:east"]["address"] == address
    await client.change_channel("east", {"listen_addr": f"127.0.0.1:{new}"})
    assert can_connect(new) and not can_connect(old)
    await client.remove_channel("east")
    assert await links(node) == set() and not can_connect(new)
    assert await node.pid(f"gateway:{node.ports[0]}") == gateway
    async with asyncio.timeout(TIMEOUT_S):
        while (await client.status()).state != "serving":
            await asyncio.sleep(0.05)


async def test_change_for_which_a_port_cannot_be_bound_is_refused_as_a_whole(node: Node, client: majula.Client) -> None:
    before = await client.config()
    good, taken = free_ports(2)
    with socket.create_server(("127.0.0.1", taken)):
        entries = [{"type": "server", "listen_addr": f"127.0.0.1:{port}", **CLEAR} for port in (good, taken)]
        for dry_run in (True, False):
            with pytest.raises(ConfigError) as refused:
                await client.change_config({"channels": entries, "drain_s": 3}, dry_run=dry_run)
            assert f"127.0.0.1:{taken}: address in use" in refused.value.message
    assert (await client.config()).revision == before.revision
    assert await links(node) == set() and not can_connect(good)


async def test_two_nodes_that_were_alone_link_and_part_at_run_time_while_calls_go_on(
    node: Node, client: majula.Client, tmp_path: Path
) -> None:
    (port,) = free_ports(1)
    await client.register("double", lambda number: 2 * number)
    answers: list[Any] = []
    done = asyncio.Event()

    async def keep_calling() -> None:
        while not done.is_set():
            answers.append(await client.call("double", len(answers)))

    async with Node(tmp_path / "b", node_id="b", extra=f"{TOKEN}\n{PATIENT}") as other:
        calling = asyncio.create_task(keep_calling())
        there = await other.connect()
        # By its file, which is read again.
        text = node.config.read_text().replace("channels: []\n", "")  # what others have left
        node.config.write_text(f"{text}\nchannels: [{{type: server, listen_addr: '127.0.0.1:{port}', tcp: {{tls: 'off'}}}}]\n")
        await client.reload_config()
        await there.add_channel("client", f"127.0.0.1:{port}", name="west", options=CLEAR)
        await until_reached(client, "b")
        await client.register("half", lambda number: number // 2, sync=True)
        assert await there.call("half", 42) == 21
        await there.remove_channel("west")
        await until_reached(client)
        node.config.write_text(text)
        await client.reload_config()
        assert not can_connect(port)
        done.set()
        await calling
    assert answers == [2 * number for number in range(len(answers))]


async def test_channel_that_was_added_outlives_the_death_of_what_is_above_it(node: Node, client: majula.Client) -> None:
    (port,) = free_ports(1)
    await client.add_channel("server", f"127.0.0.1:{port}", name="east", options=CLEAR)
    for role in ("config", "supervisor:data", "supervisor:root"):
        former, lines = await node.pid("link:east"), len(node.events)
        os.kill(await node.pid(role), signal.SIGKILL)
        await node.until_said("tree.died" if role == "supervisor:root" else "child.died", after=lines)
        await node.wait_ready()
        assert await links(node) == {"identity", "link:east"} and can_connect(port)
        assert (await node.pid("link:east") == former) == (role == "config")
