"""A member whose DNS fails, or leads elsewhere now.

The rules are in `tests/actors/test_resolving.py` and `tests/unit/link/test_name_watch.py`.
"""

import asyncio
import json
import secrets
import time
from types import SimpleNamespace

import pytest

from majula.identity.files import init_authority
from majula.testing import Node, free_ports
from tests.cluster.rigs.findings_rig import Stage, start_again, until_passes
from tests.cluster.rigs.identity_rig import join

FAILURE = "DNS does not resolve vps.test (temporary failure in name resolution)"


@pytest.fixture
async def mesh(tmp_path):
    """The public node runs. `home` has joined, and is not started."""
    async with Stage(tmp_path) as stage:
        (port, link_port), records = free_ports(2), tmp_path / "records"
        records.write_text("127.0.0.1")
        channels, public = [{"type": "server", "listen_addr": f"127.0.0.1:{link_port}"}], {"address": f"127.0.0.1:{port}"}
        vps = stage.node("vps", mesh={"auth": "authority"}, channels=channels, public=public)
        settings = {
            "processes": "compact",
            "mesh": {"auth": "authority", "dead_after_s": 600},
            "channels": [{"name": "public", "type": "client", "remote_addr": f"vps.test:{link_port}"}],
            "signaling_server": {"enabled": True, "url": f"ws://vps.test:{port}/ws", "udp_port": port},
        }
        extra = "\n".join(f"{key}: {json.dumps(value)}" for key, value in settings.items())
        environment = {"DNS_RECORDS": str(records)}
        home = Node(tmp_path / "home", node_id="home", extra=extra, environment=environment, module="tests.cluster.rigs.dns_node")
        vps.data_dir.mkdir(mode=0o700)
        init_authority(vps.data_dir, "vps", secrets.token_bytes, time.time())
        vps.client = await (await stage.start(vps)).connect()
        await join(vps, home)
        yield SimpleNamespace(stage=stage, vps=vps, home=home, records=records)


def remembering(node):
    return {path.name.split(".")[1] for path in node.data_dir.glob("server_address.*.json")}


async def test_member_that_starts_without_dns_links_registers_and_says_so(mesh):
    async def has_stored():
        assert remembering(home) == {"public", "signaling"}

    async def has_findings(*expected):
        found = [one for one in (await home.status())["findings"] if FAILURE in one["text"]]
        assert {(one["role"], one["code"]) for one in found} == set(expected)

    home = await mesh.stage.start(mesh.home)
    await until_passes(has_stored)
    await home.stop()
    mesh.records.write_text("")
    await start_again(home)
    await until_passes(has_findings, ("link:public", "name_not_resolved"), ("link:signaling", "name_not_resolved"))
    client = await home.connect()
    assert ("public", "vps", "up") in [(line.channel, line.peer, line.state) for line in await client.links()]

    async def udp_passes():
        assert (await client.netcheck()).public.startswith("127.0.0.1:")

    await until_passes(udp_passes)

    await mesh.vps.stop()
    await until_passes(has_findings, ("router", "no_link"), ("link:signaling", "signaling_unreachable"))


async def test_server_that_does_not_prove_itself_is_not_remembered(mesh):
    """It is the mesh's, but the member expects another node there."""
    text = mesh.home.config.read_text().replace('"type": "client"', '"type": "client", "peer_id": "other"')
    mesh.home.config.write_text(text.replace('"enabled": true', '"enabled": true, "peer_id": "other"'))
    home = await mesh.stage.start(mesh.home)
    refusals = await asyncio.gather(home.until_said("link.refused"), home.until_said("signaling.unreachable"))
    assert all("wrong_peer" in str(one) for one in refusals), refusals
    await home.stop()
    assert remembering(home) == set()


@pytest.mark.parametrize("has_channel", [True, False], ids=["link and signaling", "only signaling"])
async def test_member_warns_once_that_the_name_has_moved_and_keeps_its_connections(mesh, has_channel):
    async def warns():
        texts = [one["text"] for one in (await home.status())["findings"] if one["code"] == "server_replaced"]
        assert len(texts) == 1 and "vps.test at 127.0.0.1, but that name now leads to 127.0.0.2" in texts[0]

    if not has_channel:
        lines = mesh.home.config.read_text().splitlines()
        mesh.home.config.write_text("\n".join(line for line in lines if not line.startswith("channels:")))
    home = await mesh.stage.start(mesh.home)
    await home.until_said("signaling.registered")
    if has_channel:
        await home.until_said("node.joined")
    before = len(home.events)
    mesh.records.write_text("127.0.0.2")
    await until_passes(warns)
    assert not {one["event"] for one in home.events[before:]} & {"link.down", "signaling.unreachable", "signaling.registered"}
