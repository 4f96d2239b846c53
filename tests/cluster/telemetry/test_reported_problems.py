"""`majula status` names a store, bridge or proxy that runs and cannot work, and the command that it prints helps."""

from __future__ import annotations

import asyncio
import re
import shutil
import socket
import sqlite3
from contextlib import closing

import pytest

from majula.errors import NotFound
from majula.testing import Node
from majula.testing.processes import free_ports
from tests.cluster.rigs.findings_rig import problem_when
from tests.cluster.rigs.terminal import run_majula
from tests.nats_servers import NatsServers
from tests.waiting import TIMEOUT_S


async def printed(node, *words):
    code, output, errors = await run_majula(*words, "--address", node.address())
    assert code == 0, errors
    return output


async def test_losses_while_the_node_was_down_are_problems_until_they_are_accepted(tmp_path):
    stores = "[{name: jobs, attempts: 0}, {name: events, engine: nats, replicas: 1, attempts: 0, max_bytes: 1 MiB}]"
    with NatsServers(tmp_path, jetstream=True) as servers:
        node = Node(tmp_path / "node", extra=f"nats: {{servers: {servers.urls}, site: a}}\nstores: {stores}\nprocesses: compact")
        async with node:
            client = await node.connect()
            for name, payload in (("events", b"gone"), ("jobs", b"first payload"), ("jobs", b"second payload")):
                await client.store(name).append("t", payload, timeout_s=TIMEOUT_S)
            servers.kill()
            await problem_when(node, lambda problem: all(f"{role}: " in problem for role in ("nats", "store:events")))
        shutil.rmtree(servers[0].folder / "jetstream")
        await asyncio.to_thread(servers.start)
        with closing(sqlite3.connect(node.data_dir / "stores" / "jobs.sqlite3", isolation_level=None)) as file:
            file.execute("UPDATE messages SET data = x'00' WHERE sequence = 1")
        node.events.clear()
        async with node:
            problem = await problem_when(node, lambda problem: problem.count("accept-loss") == 2)
            await node.until(lambda: "was deleted or wiped" in str(node.said("store.problem", "store:events")))
            said = [await printed(node, *words.split()) for words in sorted(re.findall(r"`majula (.*?)`", problem))]
            assert "was deleted or wiped" in said[0] and "messages kept: 1; lost: 1" in said[1]
            await problem_when(node, lambda problem: not problem)
            client = await node.connect()
            assert [one.payload for one in await client.store("jobs").fetch("c", timeout_s=TIMEOUT_S)] == [b"second payload"]
            with pytest.raises(NotFound, match="no store job;"):
                await client.accept_store_loss("job")


@pytest.mark.skipif(shutil.which("nginx") is None, reason="needs nginx")
async def test_target_is_never_shown_up_before_it_has_answered_and_its_proxy_becomes_a_problem():
    with socket.socket() as service:
        service.bind(("127.0.0.1", 0))
        port = service.getsockname()[1]
        extra = f"proxy: {{http: '127.0.0.1:{free_ports(1)[0]}'}}\ntunnel: {{expose: [{{address: 127.0.0.1, ports: [{port}]}}]}}"
        async with Node(extra=f"{extra}\nprocesses: compact") as node:
            await printed(node, "proxies", "set", "shop", "--host", "localhost", "--to", f"http://127.0.0.1:{port}")
            assert re.search(rf":{port} +(pending|down)", await printed(node, "proxies", "list"))
            await problem_when(node, lambda problem: "all targets of the proxy shop are down" in problem)
            service.listen()
            await problem_when(node, lambda problem: not problem)
