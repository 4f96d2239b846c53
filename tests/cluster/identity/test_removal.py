"""A stolen laptop is removed from a mesh of real nodes, and a lost machine is replaced."""

import asyncio
import os
import secrets
import shutil
import time
from contextlib import suppress

import pytest
from click.testing import CliRunner

from majula.api.cli.mesh import nodes as nodes_command
from majula.datadir import copy_of
from majula.errors import Cancelled, Conflict, MajulaError, Unauthorized, Unavailable
from majula.identity.boot_epoch import count_boot
from majula.identity.certificate import issue
from majula.identity.files import REGISTER, REMOVED, init_authority, load_keys, store_certificates
from majula.identity.invites import join_request
from majula.identity.operations import JOIN
from majula.testing import free_ports
from majula.transfer.operations import START, TransferStartRequest
from tests.cluster.rigs.identity_rig import Machines, join, until_event, until_reached
from tests.cluster.rigs.raft_rig import listed
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.compact


@pytest.fixture
async def machines(tmp_path):
    made = Machines(tmp_path)
    async with made.stack:
        yield made


async def until_registered(server, *nodes):
    """At the signaling server, which a node dials on a schedule of its own."""
    for node in nodes:
        await until_event(server, "signaling.online", id=node.node_id)
        await node.until_said("signaling.registered")


async def until_ended(reader):
    with suppress(ConnectionResetError):
        assert await asyncio.wait_for(reader.read(), TIMEOUT_S) == b""


async def test_removed_node_loses_all_it_had_and_stays_out(machines, tmp_path):
    accepted = asyncio.Queue()
    service = await asyncio.start_server(lambda *ends: accepted.put_nowait(ends), "127.0.0.1", 0)
    machines.stack.callback(service.close)
    port = str(service.sockets[0].getsockname()[1])

    async def connect_to_home():
        opened = await laptop.client.open_tunnel("home", port)
        ends = [await asyncio.open_connection(*opened.listen.split(":")), await asyncio.wait_for(accepted.get(), TIMEOUT_S)]
        for _, writer in ends:
            machines.stack.callback(writer.close)
        ends[1][1].write(b"hello")
        assert await ends[0][0].readexactly(5) == b"hello"
        return [reader for reader, _ in ends]

    shared = tmp_path / "shared"
    shared.mkdir()
    (shared / "report").write_text("figures")
    (public,) = free_ports(1)
    common = {"mesh": {"remote_policy": [{"nodes": ["*"], "allow": ["*:*"]}]}, "tunnel": {"no_path_s": 600}}
    common["mesh"]["auth"] = "authority"
    signaling = {"enabled": True, "url": f"ws://127.0.0.1:{public}/ws", "udp_port": public}
    vps = machines.make("vps", [], public={"address": f"127.0.0.1:{public}"}, **common)
    home = machines.make("home", ["vps"], signaling_server=signaling, files=[{"path": str(shared)}], **common)
    laptop = machines.make(
        "laptop", ["vps", "away"], signaling_server=signaling, files=[{"path": str(shared), "write": True}], **common
    )
    away = machines.make("away", ["home"], **common)
    vps.data_dir.mkdir(mode=0o700)
    init_authority(vps.data_dir, "vps", secrets.token_bytes, time.time())
    await machines.start(vps)
    for node in (home, laptop, away):
        await join(vps, node)
    backup = shutil.copytree(vps.data_dir, tmp_path / "backup", ignore=shutil.ignore_patterns(".*"))
    await machines.start(home, laptop)
    await until_reached(laptop, "vps", "home")
    await until_reached(home, "vps", "laptop")
    await until_registered(vps, home, laptop)
    await laptop.client.connect_to_node("home")
    await home.client.raft("orders").create(["home", "laptop"])
    await home.client.expose(port)
    await laptop.client.open_tunnel("vps", "1", name="left", for_s=None, node="home")
    readers = await connect_to_home()
    (shared / "copy.hangs").touch()
    transfer = await home.client.ask(
        START, TransferStartRequest(direction="upload", peer="laptop", local_path="report", remote_path="copy", wait_s=0)
    )

    answer = await vps.client.remove_node("laptop")
    assert (answer.confirmed, answer.unconfirmed, answer.raft_groups) == (("home", "vps"), ("away",), ("orders",))
    assert not await home.client.tunnels()
    await asyncio.gather(*map(until_ended, readers))
    await until_event(home, "transfer.ended", id=transfer.id, state=Cancelled.code)
    assert "laptop" not in str(await vps.client.signaling_nodes())
    members = await vps.client.nodes(all=True)
    assert [(one.node, bool(one.last_seen)) for one in members] == [("away", False), ("home", True), ("vps", True)]
    assert all(one.certificate_expires for one in members)
    async with asyncio.timeout(TIMEOUT_S):
        while (await home.client.nodes())[-1].health != "healthy":
            await asyncio.sleep(0.05)
    assert "cluster.remove" in str(await vps.client.audit())

    # Without the authority, a node that was away learns it from the disk of another member.
    await machines.stop(vps, home, laptop)
    for path in laptop.data_dir.glob(f"{REMOVED}*"):
        path.unlink()  # as a thief would; else the laptop may pass on its own removal
    await machines.start(away, laptop)
    await until_reached(laptop, "away")
    await machines.start(home)
    await until_event(away, "link.refused", peer="laptop", reason="key_removed")
    await until_reached(laptop)

    # The authority gets the entry back that its backup lacks.
    shutil.rmtree(vps.data_dir)
    backup.rename(vps.data_dir)
    await machines.start(vps)
    await until_event(vps, "node.removed")
    await until_reached(vps, "home", "away")
    await listed(vps.client, lambda group: "laptop" in group.members)
    repeated = await asyncio.to_thread(CliRunner().invoke, nodes_command, ["remove", "laptop", "--address", vps.address()])
    assert "\nconfirmed by: away, home, vps\n" in repeated.output
    assert "run `majula raft members remove orders laptop` at another member" in repeated.output
    await until_reached(laptop)

    # Another machine gets the name, and its rights.
    await machines.stop(laptop)
    shutil.rmtree(laptop.data_dir)
    await join(vps, laptop)
    await machines.start(laptop)
    await until_reached(laptop, "vps", "home", "away")
    await until_registered(vps, home, laptop)
    await laptop.client.connect_to_node("home")
    await connect_to_home()
    await laptop.client.open_tunnel("vps", "1", node="home")


async def test_forgotten_key_stays_forgotten_while_others_still_announce_it(machines):
    token = secrets.token_hex(32)
    vps = machines.make("vps", [], token=token)
    home, laptop = (machines.make(name, ["vps"], token=token) for name in ("home", "laptop"))
    count_boot(laptop.data_dir, wall_s=time.time() + 3_600, random_bits=secrets.randbits)  # its successor gets a lower epoch
    await machines.start(vps, home, laptop)
    await home.until(lambda: len(home.said("node.key_seen")) == 2)
    await machines.stop(laptop)
    shutil.rmtree(laptop.data_dir)
    await until_reached(home, "vps")
    await home.client.forget_node("laptop")
    await until_event(home, "node.announcement_refused", reason="key_forgotten")
    await vps.client.forget_node("laptop")
    await vps.client.forget_node("home")  # it is linked, and so comes back
    await machines.start(laptop)
    await until_reached(home, "vps", "laptop")
    await until_reached(vps, "home", "laptop")
    assert not home.said("node.left")  # after `AWAY_S`, the former epoch is forgotten anyway


async def answering_key(node, other):
    """A path alone proves nothing: it may rest on the announcement of a former machine."""
    with suppress(MajulaError):
        return (await node.client.identity(node=other, timeout_s=1)).key
    return None


async def test_replacement_of_a_forgotten_member_is_reached_and_registered_at_once(machines):
    (public,) = free_ports(1)
    signaling = {"enabled": True, "url": f"ws://127.0.0.1:{public}/ws", "udp_port": public}
    vps = machines.make("vps", [], public={"address": f"127.0.0.1:{public}"}, mesh={"auth": "authority"})
    home = machines.make("home", ["vps"], mesh={"auth": "authority"})
    open_to_all = {"auth": "authority", "remote_policy": [{"nodes": ["*"], "allow": ["*:*"]}]}
    laptop = machines.make("laptop", ["vps"], signaling_server=signaling, mesh=open_to_all)
    yesterday = time.time() - 86_400
    root = init_authority(vps.data_dir, "vps", secrets.token_bytes, yesterday)
    await machines.start(vps)
    for node in (home, laptop):
        await join(vps, node)
    key = load_keys(laptop.data_dir, secrets.token_bytes).public
    former = issue(root.certificate, root.keys, node_id="laptop", key=key, serial=key[:16], now_wall_s=yesterday)
    store_certificates(laptop.data_dir, former, root.certificate)
    count_boot(laptop.data_dir, wall_s=time.time() + 3_600, random_bits=secrets.randbits)  # its successor gets a lower epoch
    await machines.start(home, laptop)
    await until_reached(home, "vps", "laptop")
    await until_event(vps, "signaling.online")
    await machines.stop(laptop)
    await until_reached(home, "vps")
    shutil.rmtree(laptop.data_dir)

    await vps.client.forget_node("laptop")
    await join(vps, laptop)
    await machines.start(laptop)
    async with asyncio.timeout(TIMEOUT_S):
        while await answering_key(home, "laptop") != (await laptop.client.identity()).key:
            await asyncio.sleep(0.05)
    await vps.until(lambda: len(vps.said("signaling.online")) == 2)
    assert not home.said("node.left")


async def test_removal_that_cannot_be_stored_shows_in_the_health_and_voids_invites_all_the_same(machines):
    vps, laptop = (machines.make(name, [], mesh={"auth": "authority"}) for name in ("vps", "laptop"))
    init_authority(vps.data_dir, "vps", secrets.token_bytes, time.time())
    await machines.start(vps)
    await join(vps, laptop)
    spare = (await vps.client.invite(node_id="laptop")).secret
    obstacles = [copy_of(vps.data_dir / name) for name in (REGISTER, REMOVED)]
    for path in obstacles:
        path.unlink(missing_ok=True)
        path.mkdir()
    with pytest.raises(Unavailable):
        await vps.client.remove_node("laptop")
    async with asyncio.timeout(TIMEOUT_S):
        while "would lose the removal" not in str(await vps.client.nodes()):
            await asyncio.sleep(0.05)

    for path in obstacles:
        path.rmdir()
    assert (await vps.client.remove_node("laptop")).confirmed == ("vps",)
    other_keys = load_keys(machines.folder / "other", secrets.token_bytes)
    with pytest.raises(Unauthorized):
        await vps.client.ask(JOIN, join_request(spare, "laptop", other_keys, secrets.token_bytes(32)))


# Nodes of former versions announce no list of removals.
WITHOUT_LIST = """
from majula.identity.removals import RemovalExchange
RemovalExchange.rows = lambda self: {}
"""


async def test_removal_is_an_error_while_a_reachable_node_keeps_no_list(machines, tmp_path, monkeypatch):
    vps, laptop = (machines.make(name, [], mesh={"auth": "authority"}) for name in ("vps", "laptop"))
    init_authority(vps.data_dir, "vps", secrets.token_bytes, time.time())
    await machines.start(vps)
    (tmp_path / "sitecustomize.py").write_text(WITHOUT_LIST)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    home = machines.make("home", ["vps"], mesh={"auth": "authority"})
    for node in (home, laptop):
        await join(vps, node)
    await machines.start(home)
    await until_reached(vps, "home")
    with pytest.raises(Conflict, match="confirmed by: vps; not confirmed by: home") as caught:
        await vps.client.remove_node("laptop")
    assert (caught.value.detail["reason"], caught.value.detail["nodes"]) == ("too_old", "home")
