"""Duties outlive the public node, because candidates link beforehand."""

import asyncio
import secrets
import time

from majula.identity.files import init_authority
from majula.raft.member_operations import LEAD, MemberRequest
from majula.testing import free_ports
from tests.cluster.rigs.findings_rig import Stage, cancel, until_passes
from tests.cluster.rigs.identity_rig import join
from tests.cluster.rigs.raft_rig import leader, until_states
from tests.cluster.rigs.signaling_rig import until_way

OVERTIME_MS = 60_000
"""No load of the machine ends a duty with this timeout."""


async def start_mesh(stage, members, *, voters):
    """Start the public node `vps` and its members, configured as by `up` and `join`. Returns them by name."""
    port, link_port = free_ports(2)
    link = f"127.0.0.1:{link_port}"

    def node(name, **settings):
        if name in voters:
            settings["raft"] = [{"group": "orders", "peers": voters}]
        return stage.node(name, mesh={"auth": "authority", "auto_connect": "traffic"}, **settings)

    vps = node(
        "vps", channels=[{"name": "public", "type": "server", "listen_addr": link}], public={"address": f"127.0.0.1:{port}"}
    )
    vps.data_dir.mkdir(mode=0o700)
    init_authority(vps.data_dir, "vps", secrets.token_bytes, time.time())
    vps.client = await (await stage.start(vps)).connect()
    signaling = {"enabled": True, "url": f"ws://127.0.0.1:{port}/ws", "udp_port": port, "peer_id": "vps"}
    channels = [{"name": "public", "type": "client", "remote_addr": link}]
    nodes = {name: node(name, channels=channels, signaling_server=signaling) for name in members}
    for member in nodes.values():
        await join(vps, member)
    await stage.start(*nodes.values())
    return nodes | {"vps": vps}


async def test_candidates_that_do_not_vote_keep_duty_keys_and_each_other_when_the_leading_public_node_dies(tmp_path):
    async with Stage(tmp_path) as stage:
        nodes = await start_mesh(stage, "abcd", voters=["a", "b", "vps"])
        a, c, d, vps = [await nodes[name].connect() for name in ("a", "c", "d", "vps")]
        await until_passes(vps.raft("orders").put, "key", 1)
        first_leader = await nodes[await leader(vps)].connect()
        await until_passes(first_leader.ask, LEAD, MemberRequest("orders", "vps"))

        async def stand_by():
            async with d.election("reports", base_overtime_ms=OVERTIME_MS):
                pass

        async with c.election("balancer", backed_by="orders", base_overtime_ms=OVERTIME_MS) as backed:
            async with c.election("reports", base_overtime_ms=OVERTIME_MS) as plain:
                await until_states(d, "reports", ["on_duty"])
                second = asyncio.create_task(stand_by())
                stage.push_async_callback(cancel, second)
                for client, peer in ((c, "a"), (c, "b"), (c, "d"), (d, "c"), (a, "b")):
                    await until_way(client, peer, "direct")
                assert {line.peer for line in await d.links() if line.peer} == {"c", "vps"}

                await nodes["vps"].stop()
                await leader(c, but="vps")
                await until_passes(c.raft("orders").put, "key", 2)
                await until_states(d, "reports", ["on_duty", "standby"])
                assert backed.is_valid and plain.is_valid and not second.done()
            await second
