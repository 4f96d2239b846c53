"""Two machines with one key.

The situations are those that users of Tailscale, ZeroTier, Nebula and MQTT report: an SD card that was cloned behind the same
address, an image that was made after joining, a migration whose old machine still runs.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import secrets
import shutil
import signal
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing

import aiohttp
import pytest

from majula.identity.files import init_authority
from majula.signaling import protocol
from majula.testing import Node, free_ports
from majula.testing.processes import descendants
from tests.cluster.rigs.findings_rig import Stage
from tests.cluster.rigs.homes import JOIN, Home, public_address
from tests.cluster.rigs.identity_rig import join
from tests.cluster.rigs.mesh_rig import MeshRig
from tests.cluster.rigs.node_rig import NodeRig
from tests.cluster.rigs.signaling_rig import SignalingRig
from tests.waiting import until

COMPACT = "processes: compact"


@asynccontextmanager
async def running_copy(mesh: MeshRig, name: str, *, at: str, over: str = "tcp") -> AsyncIterator[Node]:
    """A copy of the node `name`, which dials the node `at`; the mesh must have TLS.

    It provokes `duplicate_key` at both machines and `member_duplicated` at `at`. They end at most 20 s after the block.
    """
    first = mesh.nodes[name]
    channel = f"{{type: client, remote_addr: '127.0.0.1:{mesh.ports[at]}', protocol: {over}}}"
    extra = f"token: '{mesh.token}'\nchannels: [{channel}]\n{COMPACT}"
    async with _with_data(
        NodeRig(first.folder.with_name("copy"), module="majula.runner", node_id=name, extra=extra), first
    ) as copy:
        yield copy


async def until_finding(node: Node, code: str, *, is_open: bool = True) -> str:
    """Wait until the node has a finding with this code, and return its text; or until it has none."""
    async with asyncio.timeout(60):
        while True:
            texts = [one["text"] for one in (await node.status())["findings"] if one["code"] == code]
            if bool(texts) == is_open:
                return " ".join(texts)
            await asyncio.sleep(0.1)


def _with_data(copy: NodeRig, first: Node) -> NodeRig:
    shutil.copytree(first.data_dir, copy.data_dir, ignore=shutil.ignore_patterns(".*"))
    return copy


async def test_copy_at_another_node_is_refused_until_the_first_machine_stops_and_then_all_findings_end(tmp_path):
    more = {"*": f"{COMPACT}\nmesh: {{dead_after_s: 10}}"}
    async with MeshRig(tmp_path, (("b", "a"), ("c", "b")), protocol="kcp", more=more) as mesh:
        caller = await mesh.client("a")
        await (await mesh.client("c")).register("who", lambda: "first", sync=True)
        async with running_copy(mesh, "c", at="a", over="kcp") as copy:
            await (await copy.connect()).register("who", lambda: "copy")
            assert "this machine is refused" in await until_finding(copy, "duplicate_key")
            assert "this machine was there first" in await until_finding(mesh.nodes["c"], "duplicate_key")
            assert "two machines run as c" in await until_finding(mesh.nodes["a"], "member_duplicated")
            assert await caller.call("who") == "first"
            at_copy = await copy.connect()
            await until(at_copy.links, lambda links: any(link.reason_code == "duplicate_key" for link in links))
            assert not copy.said("link.up")

            await mesh.stop("c")
            await until_finding(copy, "duplicate_key", is_open=False)
            await until_finding(mesh.nodes["a"], "member_duplicated", is_open=False)
            assert await caller.call("who") == "copy"


async def test_frozen_machine_is_replaced_although_its_link_would_wait_for_ten_minutes(tmp_path):
    more = {"*": f"{COMPACT}\nmesh: {{dead_after_s: 600}}"}
    async with MeshRig(tmp_path, (("b", "a"),), is_encrypted=True, more=more) as mesh:
        for pid in {mesh.nodes["b"].process.pid, *descendants(mesh.nodes["b"].process.pid)}:
            os.kill(pid, signal.SIGSTOP)
        async with running_copy(mesh, "b", at="a") as restored:
            await restored.until_said("link.up")
            assert not restored.said("link.refused")


async def test_signaling_server_keeps_the_first_machine_and_replaces_a_silent_registration(tmp_path):
    async with (
        SignalingRig(tmp_path / "server") as server,
        server.node("a", COMPACT) as first,
        aiohttp.ClientSession() as session,
    ):
        await first.until_said("signaling.registered")
        copy = server.node("copy", COMPACT)
        copy.config.write_text(copy.config.read_text().replace("node_id: 'copy'", "node_id: 'a'"))
        async with _with_data(copy, first):
            assert "this machine is refused" in await until_finding(copy, "duplicate_key")
            assert "this machine was there first" in await until_finding(first, "duplicate_key")
            assert "two machines run as a" in await until_finding(server, "member_duplicated")
        assert not first.said("signaling.unreachable")

        silent = await server.register(session, server.trust("b"))  # it reads nothing, so it answers no ping
        again = await server.register(session, server.trust("b"))
        assert "run as b" not in await until_finding(server, "member_duplicated")
        await asyncio.gather(silent.close(), again.close())


async def test_copy_that_a_link_refuses_gives_its_registration_up(tmp_path):
    async with SignalingRig(tmp_path / "server") as server:
        address = f"127.0.0.1:{free_ports(1)[0]}"
        dials = f"{COMPACT}\nchannels: [{{type: client, remote_addr: '{address}'}}]"
        listens = f"{COMPACT}\nchannels: [{{type: server, listen_addr: '{address}'}}]"
        hub, first = (
            NodeRig(tmp_path / name, module="majula.runner", node_id=name, extra=f"token: '{server.token}'\n{more}")
            for name, more in (("hub", listens), ("a", dials))
        )
        copy = server.node("copy", dials)
        copy.config.write_text(copy.config.read_text().replace("node_id: 'copy'", "node_id: 'a'"))
        async with hub, first:
            await hub.until_said("node.joined")
            async with _with_data(copy, first):
                await server.until_said("signaling.offline")
                await copy.until(lambda: "has the place in the mesh" in str(copy.said("signaling.unreachable")))


async def test_node_of_an_earlier_version_keeps_its_registration_and_gets_no_message_that_it_does_not_know(tmp_path, monkeypatch):
    monkeypatch.setattr(protocol, "COPIES", "other.1")  # in the HELLO of this process
    async with SignalingRig(tmp_path / "server") as server, aiohttp.ClientSession() as session:
        first = await server.register(session, server.trust("a"))
        reading = asyncio.create_task(first.receive_bytes())  # so that it answers pings
        with pytest.raises(ConnectionRefusedError, match="same key"):
            await server.register(session, server.trust("a"))
        await first.send_bytes(protocol.encode(protocol.Lookup("b")))
        assert isinstance(protocol.decode(await reading), protocol.Nodes)


def test_copy_of_a_joined_machine_is_told_so_and_joins_by_the_cure_in_its_finding(tmp_path_factory):
    vps, home, twin = (Home(tmp_path_factory.mktemp("c")) for _ in range(3))
    with closing(vps), closing(home), closing(twin):
        vps.run(f"majula up --compact --public {public_address()} --name vps --port $PORT")
        home.run(f"{JOIN} --compact", vps.invite("home"))
        for folder in ("config", "data"):
            shutil.copytree(home.folder / folder, twin.folder / folder, ignore=shutil.ignore_patterns(".*"))
        twin.file.write_text(twin.file.read_text().replace(str(home.folder), str(twin.folder)))

        assert "home is not linked: another machine with the same key at 127.0.0.1" in twin.run("majula up --port $PORT")
        _await_text(home, "duplicate_key")
        _await_text(vps, "member_duplicated")
        (cure,) = re.findall("`(majula down)`, run `(.*?)`", _await_text(twin, "duplicate_key"))
        twin.run(" && ".join(cure))
        assert "twin is linked to vps" in twin.run(JOIN, vps.invite("twin"))
        for name in ("home", "twin"):
            vps.run(f"majula ping {name}")
        assert json.loads(twin.run("majula status --json"))["findings"] == []


async def test_two_machines_of_the_authority_and_their_witness_advise_only_to_stop_one(tmp_path):
    async with Stage(tmp_path) as stage:
        port, joining_port = free_ports(2)
        address = f"127.0.0.1:{port}"
        hub = stage.node("hub", mesh={"auth": "authority"}, channels=[{"type": "server", "listen_addr": address}])
        settings = {"mesh": {"auth": "authority"}, "channels": [{"type": "client", "remote_addr": address}]}
        vps = stage.node("vps", **settings, public={"address": f"127.0.0.1:{joining_port}"})
        vps.data_dir.mkdir(mode=0o700)
        init_authority(vps.data_dir, "vps", secrets.token_bytes, time.time())
        vps.client = await (await stage.start(vps)).connect()
        await join(vps, hub)
        await stage.start(hub)
        await hub.until_said("node.joined")

        (tmp_path / "restored").mkdir()
        restored = await stage.start(_with_data(stage.node("vps", parent=tmp_path / "restored", **settings), vps))
        for node, code in ((vps, "duplicate_key"), (restored, "duplicate_key"), (hub, "member_duplicated")):
            assert "A mesh has one authority" in await until_finding(node, code)


def _await_text(home: Home, code: str) -> str:
    for _ in range(60):  # each turn starts a command
        for one in json.loads(home.start("majula status --json").communicate()[0])["findings"]:
            if one["code"] == code:
                return one["text"]
    pytest.fail(f"no finding {code}")
