"""All features at once, with heavy traffic in both directions, while nodes stall. No role raises, nothing arrives wrong, and
every feature works again afterwards. MAJULA_SEED and MAJULA_MINUTES choose another long run."""

from __future__ import annotations

import asyncio
import os
import secrets
import shutil
import signal
import time
from contextlib import AsyncExitStack, asynccontextmanager
from random import Random

import pytest

from majula.testing.processes import descendants, free_ports, send
from tests.cluster.rigs.heavy_load import HeavyLoad
from tests.cluster.rigs.mesh_load import Stream
from tests.cluster.rigs.mesh_rig import LINE, MeshRig
from tests.cluster.rigs.raft_load import GROUP, RaftLoad
from tests.netns.long_run import services
from tests.netns.long_run.ledger import Ledger
from tests.waiting import TIMEOUT_S

MINUTES = float(os.environ.get("MAJULA_MINUTES", "2"))
LAYOUTS = {"default": "", "compact": "processes: compact", "links_in_gateway": "mesh: {links_in: gateway}"}

pytestmark = pytest.mark.skipif(shutil.which("nginx") is None, reason="needs nginx")


class BusyMesh:
    """The line a - b - c, with every feature in use from a to c and from c to a."""

    def __init__(self, mesh, loads, streams, raft):
        self.mesh, self._loads, self._streams, self._raft = mesh, loads, streams, raft

    def processes(self, name):
        pid = self.mesh.nodes[name].process.pid
        return [pid, *sorted(descendants(pid))]

    async def stall(self, pids, seconds):
        """Stop these processes for a time, then wait until messages and writes pass again."""
        try:
            for pid in pids:
                send(pid, signal.SIGSTOP)
            await asyncio.sleep(seconds)
        finally:
            for pid in pids:
                send(pid, signal.SIGCONT)
        await asyncio.gather(self._raft.goes_on(1), *(stream.goes_on(1) for stream in self._streams))

    async def goes_on(self):
        """Wait until a use of each feature that begins from now on has worked."""
        now = time.monotonic()
        while late := [(load.near, name) for load in self._loads for name, began_at in load.done.items() if began_at < now]:
            assert time.monotonic() < now + TIMEOUT_S, (late, [dict(load.errors) for load in self._loads])
            await asyncio.sleep(0.02)


@asynccontextmanager
async def busy_mesh(folder, layout, **options):
    more = {"*": f"{LAYOUTS[layout]}\nraft: [{{group: {GROUP}, peers: [a, b, c]}}]"}
    ledger, ways, (echo_port, web_port) = Ledger(), ("ac", "ca"), free_ports(2)
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(services.echo_and_web(echo_port, web_port))
        mesh = await stack.enter_async_context(MeshRig(folder, LINE, more=more, **options))
        loads = [HeavyLoad(mesh, near, far, ledger, echo_port=echo_port, web_port=web_port) for near, far in ways]
        await asyncio.gather(*(load.prepare() for load in loads))
        async with AsyncExitStack() as running:
            streams = [await running.enter_async_context(Stream(mesh, near, far, pace_s=0.05)) for near, far in ways]
            busy = BusyMesh(mesh, loads, streams, await running.enter_async_context(RaftLoad(mesh, "ac")))
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(load.run()) for load in loads]
                await busy.goes_on()
                yield busy
                await busy.goes_on()
                for load in loads:
                    load.end()
                async with asyncio.timeout(TIMEOUT_S):
                    await asyncio.wait(tasks)
        for load in loads:
            print(
                f"from {load.near}: rounds {dict(load.rounds)}, errors { {name: dict(one) for name, one in load.errors.items()} }"
            )
        events = [event for node in mesh.nodes.values() for event in node.events]
        assert [event for event in events if "traceback" in event] == []  # also those that have ended only a connection
        assert ledger.violations() == []
        deaths = [(event["node"], event["role"], event["reason"]) for event in events if event["event"].endswith(".died")]
        print(f"deaths: {deaths}", *{event["reason"] for event in events if event["event"] == "tunnel.failed"}, sep="\n")
        for load in loads:
            load.errors["files"].pop("no_such_node", None)  # a copy cannot begin while the link is down
        if not deaths:  # a role or a tree that is killed as hung takes its connections with it
            assert [dict(load.errors[name]) for load in loads for name in ("tcp", "short_tcp", "files")] == [{}] * 6
            for stream in streams:
                assert stream.received == list(range(stream.sent))


@pytest.mark.parametrize("layout", LAYOUTS)
async def test_every_feature_outlasts_stalls_under_heavy_traffic(tmp_path, layout):
    async with busy_mesh(tmp_path, layout, is_encrypted=True) as busy:
        # Unnoticed, longer than links wait, and longer than supervisors and dials wait.
        for name, seconds in (("c", 0.2), ("a", 1.6), ("b", 5.0)):
            await busy.stall(busy.processes(name), seconds)


@pytest.mark.long
@pytest.mark.timeout(60 * (MINUTES + 10))
@pytest.mark.parametrize("links", ["tls", "plain", "kcp"])
@pytest.mark.parametrize("layout", LAYOUTS)
async def test_every_feature_outlasts_random_stalls_of_nodes_and_of_single_processes(tmp_path, layout, links):
    seed = int(os.environ.get("MAJULA_SEED", secrets.randbits(32)))
    print(f"MAJULA_SEED={seed}")
    random = Random(seed)
    async with busy_mesh(tmp_path, layout, is_encrypted=links == "tls", protocol="kcp" if links == "kcp" else "tcp") as busy:
        ends_at = time.monotonic() + 60 * MINUTES
        while time.monotonic() < ends_at:
            names = random.sample("abc", random.choice((1, 1, 2)))
            pids, seconds = [pid for name in names for pid in busy.processes(name)], 0.2 * 25 ** random.random()
            if random.random() < 0.4:
                pids = random.sample(pids, 2)
            print(f"{len(pids)} processes of {names} stall for {seconds:.1f} s")
            await busy.stall(pids, seconds)
            if random.random() < 0.2:
                await busy.goes_on()
