"""A healthy mesh under load has no finding. MAJULA_MINUTES chooses another length than ten minutes."""

from __future__ import annotations

import asyncio
import os
import shutil
from collections import Counter

import aiohttp
import pytest
from aiohttp import web

from majula import NewMessage
from majula.proxy.operations import ProxyTarget
from majula.testing import Mesh
from majula.testing.processes import free_ports
from tests.nats_servers import NatsServers
from tests.waiting import TIMEOUT_S

MINUTES = float(os.environ.get("MAJULA_MINUTES", "10"))
BATCH = 50
STORES = [
    {"name": f"{kind}-{engine}", "kind": kind, "engine": engine, "replicas": 1, "max_bytes": 1 << 20, "max_age_s": 30}
    for kind in ("queue", "log")  # the logs are full after seconds, and delete what was read
    for engine in ("sqlite", "nats")
]


async def findings_of(mesh):
    """Whoever runs this test may be root."""
    listed = {name: (await node.status())["findings"] for name, node in mesh.nodes.items()}
    return {name: found for name, its in listed.items() if (found := [one for one in its if one["code"] != "nginx_as_root"])}


async def until_healthy(mesh):
    async with asyncio.timeout(TIMEOUT_S):
        while await findings_of(mesh):
            await asyncio.sleep(0.1)


async def start_service():
    async def answer(request):
        return web.Response(body=bytes(50_000))

    runner = web.ServerRunner(web.Server(answer))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    return runner


async def uses_of(mesh, http, folder, service_port, nats_urls):
    """One use of each feature, from n1 to n3. Each returns when its work is done."""
    near, far, (proxy_port,) = await mesh.connect("n1"), await mesh.connect("n3"), free_ports(1)
    await near.change_config({"proxy": {"http": f"127.0.0.1:{proxy_port}"}})
    await near.change_config({"nats": {"servers": nats_urls, "site": "a"}, "stores": STORES})
    await far.expose(str(service_port))
    await far.change_config({"files": [{"path": str(folder / "inbox"), "write": True}]})
    await far.register("twice", lambda value: value * 2, sync=True)
    readings = await far.subscribe("readings", sync=True)
    tunnel = await near.open_tunnel("n3", str(service_port), for_s=None)
    await near.set_proxy("shop", "localhost", ProxyTarget(f"http://127.0.0.1:{service_port}", "n3"))

    async def get(url):
        async with http.get(url, raise_for_status=True) as answer:
            await answer.read()

    async def publish():
        for _ in range(BATCH):
            await near.publish("readings", bytes(1_000))
        for _ in range(BATCH):
            await anext(readings)

    async def copy():
        (folder / "file").write_bytes(os.urandom(1 << 20))
        await near.upload("n3", folder / "file", f"{folder}/inbox/file", overwrite=True)

    def work_through(name):
        async def use():
            await far.store(name).append_many([NewMessage("job", bytes(1_000))] * BATCH)
            left = BATCH
            while left:
                found = await far.store(name).fetch("workers", limit=BATCH, wait_s=5)
                again = [one for one in found if one.attempt == 1 and one.sequence % 20 == 0]
                await far.store(name).settle("workers", again, "retry")
                await far.store(name).settle("workers", [one for one in found if one not in again])
                left -= len(found) - len(again)

        return use

    return {
        "topics": publish,
        "calls": lambda: asyncio.gather(*(near.call("twice", number) for number in range(BATCH))),
        "raft": lambda: asyncio.gather(*(near.raft("g").put(f"k{number}", bytes(100)) for number in range(BATCH))),
        "tunnel": lambda: get(f"http://{tunnel.listen}/"),
        "proxy": lambda: get(f"http://localhost:{proxy_port}/"),
        "files": copy,
        **{store["name"]: work_through(store["name"]) for store in STORES},
    }


@pytest.mark.long
@pytest.mark.timeout(60 * (MINUTES + 5))
@pytest.mark.skipif(shutil.which("nginx") is None, reason="needs nginx")
async def test_healthy_mesh_under_load_has_no_finding(tmp_path):
    (tmp_path / "inbox").mkdir()
    rounds = Counter()

    async def repeat(name, use):
        while True:
            await use()
            rounds[name] += 1

    service = await start_service()
    with NatsServers(tmp_path, jetstream=True) as servers:
        # In a ring of four, n1 reaches n3 through another node, and the majority depends on none.
        ring = Mesh(4, shape="ring", tls=True, extra="raft: [{group: g, peers: [n1, n2, n3, n4]}]")
        async with ring as mesh, aiohttp.ClientSession() as http:
            uses = await uses_of(mesh, http, tmp_path, service.addresses[0][1], servers.urls)
            await until_healthy(mesh)
            lines = {name: len(node.events) for name, node in mesh.nodes.items()}
            async with asyncio.TaskGroup() as load:
                users = [load.create_task(repeat(*use)) for use in uses.items()]
                for _ in range(round(60 * MINUTES)):
                    await asyncio.sleep(1)
                    assert await findings_of(mesh) == {}
                for user in users:
                    user.cancel()
            started = [one for name, node in mesh.nodes.items() for one in node.said("finding.started", after=lines[name])]
            assert [one for one in started if one["code"] != "nginx_as_root"] == []
    await service.cleanup()
    print(f"rounds in {MINUTES:g} min: {dict(rounds)}")
    assert rounds.keys() == uses.keys()
