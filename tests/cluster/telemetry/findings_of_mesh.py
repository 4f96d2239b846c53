"""Scenes of several nodes: identity, tunnels, transfers and Raft groups. See `findings_rig`."""

import asyncio
import secrets
import shutil
import socket
import time
from contextlib import closing
from functools import partial

import pytest

from majula import findings
from majula.election.operations import JOIN, ElectionJoinRequest
from majula.errors import LimitReached
from majula.identity.files import init_authority
from majula.testing import free_ports
from majula.transfer.operations import START, TransferStartRequest
from majula.wire.addresses import link_address
from tests import small_disk
from tests.cluster.rigs.findings_rig import Expected, cancel, run_named_command, scene, start_again, until_passes
from tests.cluster.rigs.homes import public_address
from tests.cluster.rigs.identity_rig import join
from tests.cluster.rigs.terminal import run_majula
from tests.waiting import TIMEOUT_S
from tests.wall_clock import Clock, library

DAY_S = 86_400
GROUP = "raft_group:orders"


@scene(Expected(findings.RETAINED_FULL, "topic_manager", "new ones are refused: remove some, or raise `limits.retained_bytes`"))
async def publisher_without_ack_fills_the_retained_values(stage):
    client = await (await stage.start(stage.node(limits={"retained_bytes": "8 KiB"}))).connect()
    yield
    for topic in ("first", "second"):
        await client.publish(topic, bytes(5_000), retain=True)
    with pytest.raises(LimitReached):
        await client.flush()
    yield
    await client.publish("first", b"", retain=True)


@scene(Expected(findings.RETAINED_FULL, "topic_manager", "199 of other nodes are missing here"))
async def other_node_retains_more_than_this_one_may(stage):
    a, b = await stage.pair({"limits": {"retained_bytes": "2 KiB"}})
    other = await b.connect()
    yield
    await asyncio.gather(*(other.publish(f"meter.{at}", bytes(1_000), retain=True, ack=True) for at in range(200)))
    yield
    await (await a.connect()).change_config({"limits": {"retained_bytes": "1 MiB"}}, timeout_s=TIMEOUT_S)


@scene(Expected(findings.RETAINED_NOT_SEALED, "topic_manager", "older than 0.3.0: b"))
async def older_node_may_read_a_value_that_others_may_not(stage):
    a, b = await stage.pair({"mesh": {"remote_policy": [{"nodes": ["b"]}]}}, {"environment": {"CANNOT_OPEN": "1"}})
    yield
    await (await a.connect()).publish("door.code", 4711, retain=True, ack=True)
    yield
    await b.stop()


@scene(Expected(findings.LINK_NOT_METERED, "router", "without `metered`: b"))
async def older_node_links_to_a_metered_one(stage):
    address, token = f"127.0.0.1:{free_ports(1)[0]}", secrets.token_hex(32)
    a = stage.node("a", token=token, channels=[{"type": "server", "listen_addr": address}], mesh={"metered": True})
    b = stage.node("b", token=token, channels=[{"type": "client", "remote_addr": address}], environment={"CANNOT_METER": "1"})
    await stage.start(a)
    yield
    await stage.start(b)
    yield
    await b.stop()


@scene(Expected(findings.NAME_NOT_RESOLVED, "link:up", "DNS does not resolve b.test"))
async def name_server_fails_and_the_peer_restarts(stage):
    records, token, (port,) = stage.folder / "records", secrets.token_hex(32), free_ports(1)
    records.write_text("127.0.0.1")
    channel = {"name": "up", "type": "client", "remote_addr": f"b.test:{port}"}
    a = stage.node("a", token=token, channels=[channel], environment={"DNS_RECORDS": str(records)})
    b = stage.node("b", token=token, channels=[{"type": "server", "listen_addr": f"127.0.0.1:{port}"}])
    await stage.start(a, b)
    await a.until_said("node.joined")
    yield
    records.write_text("")
    await b.stop()
    await start_again(b)
    yield
    records.write_text("127.0.0.1")


@scene(Expected(findings.SERVER_REPLACED, "runner", "connected to b.test at 127.0.0.1, but that name now leads to 127.0.0.2"))
async def name_of_a_server_moves_while_the_former_machine_runs(stage):
    records = stage.folder / "records"
    records.write_text("127.0.0.1")
    token = secrets.token_hex(32)
    (port,) = free_ports(1)
    channel = {"type": "client", "remote_addr": f"b.test:{port}", "peer_id": "b"}
    a = stage.node("a", token=token, channels=[channel], environment={"DNS_RECORDS": str(records)})
    b = stage.node("b", token=token, channels=[{"type": "server", "listen_addr": f"127.0.0.1:{port}"}])
    await stage.start(a, b)
    await a.until_said("node.joined")
    yield
    records.write_text("127.0.0.2")
    yield
    await b.stop()
    b.config.write_text(b.config.read_text().replace(f"127.0.0.1:{port}", f"127.0.0.2:{port}"))
    await start_again(b)


# --- identity


class Cluster:
    """Makes the authority `vps`, which is also a signaling server, and its members."""

    def __init__(self, stage, **options):
        self._stage, self._options = stage, options
        self._port, link_port = free_ports(2)
        self._link = f"127.0.0.1:{link_port}"

    def authority(self, **options):
        channels, public = [{"type": "server", "listen_addr": self._link}], {"address": f"127.0.0.1:{self._port}"}
        return self._stage.node("vps", mesh={"auth": "authority"}, channels=channels, public=public, **self._options, **options)

    def member(self, name, **options):
        signaling = {"enabled": True, "url": f"ws://127.0.0.1:{self._port}/ws", "udp_port": self._port, "reconnect_interval": 0.5}
        settings = {"channels": [{"type": "client", "remote_addr": self._link}], "signaling_server": signaling}
        return self._stage.node(name, mesh={"auth": "authority"}, **settings, **self._options, **options)

    async def found(self, authority, *members):
        """Start the authority, and let the members join without starting them."""
        authority.data_dir.mkdir(mode=0o700)
        init_authority(authority.data_dir, "vps", secrets.token_bytes, time.time())
        authority.client = await (await self._stage.start(authority)).connect()
        for member in members:
            await join(authority, member)


def fake_clock(stage):
    if not library():
        pytest.skip("needs libfaketime: apt-get install faketime")
    return Clock(stage.folder / "clock")


@scene(
    Expected(findings.CERTIFICATE_NOT_RENEWED, "identity", "its renewal fails"),
    Expected(findings.NO_LINK, "router", "the node has no link to any other node: channel"),
    Expected(findings.SIGNALING_UNREACHABLE, "link:signaling", "not registered at the signaling server"),
)
async def authority_is_off_for_fifty_days(stage):
    clock = fake_clock(stage)
    cluster = Cluster(stage, environment=clock.environment)
    home, vps = cluster.member("home"), cluster.authority()
    await cluster.found(vps, home)
    await stage.start(home)
    await home.until_said("signaling.registered")
    yield
    await vps.stop()
    clock.set(50 * DAY_S)
    yield
    await start_again(vps)


@scene(Expected(findings.CLOCK_DIFFERS, "identity", "clock is 2 days behind that of the authority vps"))
async def clock_of_a_member_is_two_days_behind(stage):
    clock, cluster = fake_clock(stage), Cluster(stage)
    home, vps = cluster.member("home", environment=clock.environment), cluster.authority()
    await cluster.found(vps, home)
    await stage.start(home)
    await home.until_said("node.joined")
    yield
    clock.set(-2 * DAY_S)
    await home.kill("identity")  # its successor learns the authority's clock from the open link
    yield
    clock.set(0)


@scene(Expected(findings.ADDRESS_NOT_FOLLOWED, "identity", "keeps the former address"))
async def public_node_announces_an_address_that_leads_elsewhere(stage):
    right = public_address()
    wrong, link = right.replace("127.0.0.1", "127.0.0.2"), link_address(right)
    channels, public = [{"name": "public", "type": "server", "listen_addr": link}], {"address": right, "bind": "127.0.0.1"}
    home = stage.node("home", mesh={"auth": "authority"}, channels=[{"type": "client", "remote_addr": link}])
    vps = stage.node("vps", mesh={"auth": "authority"}, channels=channels, public=public)
    await Cluster(stage).found(vps, home)
    await stage.start(home)
    await home.until_said("node.joined")
    yield
    await vps.client.change_config({"public": {"address": wrong, "former": [right]}})
    yield
    await vps.client.change_config({"public": {"address": right, "former": [wrong]}})


@scene(Expected(findings.MEMBERS_NOT_RENEWING, "identity", "no renewal from home"))
async def member_is_off_for_eighty_days(stage):
    clock = fake_clock(stage)
    cluster = Cluster(stage, environment=clock.environment)
    vps, home = cluster.authority(), cluster.member("home")
    await cluster.found(vps, home)
    yield
    clock.set(80 * DAY_S)
    yield
    await stage.start(home)


@scene(
    Expected(findings.DISK_FULL, "runner", "data is full"),
    Expected(findings.REMOVALS_NOT_STORED, "identity", "a restart would lose the removal"),
)
async def node_is_removed_while_the_disk_of_another_is_full(stage):
    cluster, disk = Cluster(stage), stage.disk(kib=8_192)
    home, vps = cluster.member("home", parent=disk), cluster.authority()
    await cluster.found(vps, home, cluster.member("laptop"))
    await stage.start(home)
    await home.until_said("node.joined")
    stage.observer = vps.client
    yield
    small_disk.fill(disk / "filler")
    removal = asyncio.create_task(vps.client.remove_node("laptop", timeout_s=TIMEOUT_S))  # it waits for `home`
    stage.push_async_callback(cancel, removal)
    yield
    (disk / "filler").unlink()


async def copy_runs_beside_home(stage, watched):
    cluster = Cluster(stage)
    nodes = {"vps": cluster.authority(), "home": cluster.member("home")}
    await cluster.found(*nodes.values())
    home = await stage.start(nodes["home"])
    await home.until_said("node.joined")
    stage.watched = nodes[watched]
    yield
    (stage.folder / "copy").mkdir()
    copy = cluster.member("home", parent=stage.folder / "copy")
    shutil.copytree(home.data_dir, copy.data_dir, ignore=shutil.ignore_patterns(".*"))
    await stage.start(copy)
    yield
    await copy.stop()


@scene(Expected(findings.DUPLICATE_KEY, "router", "this machine was there first"))
def machine_is_cloned(stage):
    return copy_runs_beside_home(stage, watched="home")


@scene(Expected(findings.MEMBER_DUPLICATED, "router", "two machines run as home"))
def member_is_cloned(stage):
    return copy_runs_beside_home(stage, watched="vps")


# --- tunnels and transfers


@scene(
    Expected(findings.TUNNEL_FAILING, "tunnel", "the tunnel db fails"),
    Expected(findings.TUNNEL_FAILING, "tunnel", "the tunnel ssh fails"),
)
async def services_of_two_tunnels_are_dead(stage):
    ports = dict(zip(("db", "ssh"), zip(free_ports(2), free_ports(2), strict=True), strict=True))
    rules = [
        {"name": name, "listen": f"127.0.0.1:{near}", "node": "b", "target": f"127.0.0.1:{far}"}
        for name, (near, far) in ports.items()
    ]
    exposed = [{"address": "127.0.0.1", "ports": [far for _, far in ports.values()]}]
    _, b = await stage.pair({"tunnel": {"rules": rules}}, {"tunnel": {"expose": exposed}})
    stage.observer = await b.connect()

    async def visit(port):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        with closing(writer):
            await reader.read()

    def greet(_, writer):
        writer.write(b"hello")
        writer.close()

    yield
    for near, _ in ports.values():
        stage.keep_doing(partial(visit, near))
    yield
    for _, far in ports.values():
        stage.callback((await asyncio.start_server(greet, "127.0.0.1", far)).close)


@scene(Expected(findings.LISTENER_CLOSED, "tunnel", "address in use by another program"))
async def port_of_a_tunnel_is_taken_at_the_next_start(stage):
    (port,) = free_ports(1)
    rule = {"name": "db", "listen": f"127.0.0.1:{port}", "node": "a", "target": "127.0.0.1:5432"}
    node = await stage.start(stage.node(tunnel={"rules": [rule]}))
    yield
    await node.stop()
    stranger = stage.enter_context(socket.create_server(("127.0.0.1", port)))
    await start_again(node)
    yield
    stranger.close()


@scene(
    Expected(findings.DISK_FULL, "runner", "disk0 is full"),
    Expected(findings.TRANSFER_WAITING, "transfer", "the transfer film waits"),
)
async def disk_fills_during_a_download(stage):
    disk, source = stage.disk(kib=32_768), stage.folder / "source"
    source.mkdir()
    (source / "film").write_bytes(secrets.token_bytes(4 << 20))
    a, b = await stage.pair({"files": [{"path": disk, "write": True}]}, {"files": [{"path": source}]})
    client, stage.observer = await a.connect(), await b.connect()
    yield
    (disk / "film.hangs").touch()
    await client.ask(START, TransferStartRequest("download", "b", str(disk / "film"), "film", id="film"))
    small_disk.fill(disk / "filler")
    (disk / "film.hangs").unlink()
    yield
    (disk / "filler").unlink()


# --- Raft groups


async def start_group(stage):
    settings = {"raft": [{"group": "orders", "peers": ["a", "b"], "election_s": 1.5}]}
    return await stage.pair(settings, settings)


@scene(
    Expected(findings.RAFT_NOT_WORKING, GROUP, "no majority of a, b is here"),
    Expected(findings.RAFT_MEMBERS_MISSING, GROUP, "cannot reach b"),
)
async def one_of_two_voters_is_off(stage):
    _, b = await start_group(stage)
    yield
    await b.stop()
    yield
    await start_again(b)


@scene(Expected(findings.RAFT_BOTTLENECK, GROUP, "'orders' depends on b"))
async def two_of_three_voters_lose_their_own_link(stage):
    token, (port_a, port_b) = secrets.token_hex(32), free_ports(2)

    def voter(name, *channels):
        raft = [{"group": "orders", "peers": ["a", "b", "c"], "election_s": 1.5}]
        return stage.node(name, token=token, channels=channels, raft=raft, environment={"SEES_BOTTLENECKS": "1"})

    def listener(port):
        return {"name": "in", "type": "server", "listen_addr": f"127.0.0.1:{port}"}

    to_a = {"name": "a", "type": "client", "remote_addr": f"127.0.0.1:{port_a}"}
    to_b = {"name": "b", "type": "client", "remote_addr": f"127.0.0.1:{port_b}"}
    a, b, c = voter("a", listener(port_a)), voter("b", listener(port_b), to_a), voter("c", to_a, to_b)
    await stage.start(a, b, c)
    client = await c.connect()
    yield
    await client.change_config({"channels": {"a": None}}, timeout_s=TIMEOUT_S)
    await until_passes(warns_in_raft_status, a, "orders")
    await until_passes(warns_in_raft_status, a)
    yield
    await client.change_config({"channels": {"a": to_a}}, timeout_s=TIMEOUT_S)


async def warns_in_raft_status(node, *group):
    _, printed, _ = await run_majula("raft", "status", *group, "--address", node.address())
    assert "warning: the majority of the Raft group 'orders' depends on b" in printed and "Link the voters" in printed, printed


@scene(Expected(findings.RAFT_NO_LEADER, GROUP, "has no leader"))
async def group_restarts_and_is_slow_to_elect(stage):
    nodes = await start_group(stage)
    orders = (await nodes[0].connect()).raft("orders")
    for value in range(4):  # the first one is in each file then; a member that starts without keys lacks its copy instead
        await until_passes(orders.put, "key", value)
    yield
    for node in nodes:
        await node.stop()
        node.config.write_text(node.config.read_text().replace('"election_s": 1.5', '"election_s": 600'))
    await asyncio.gather(*map(start_again, nodes))
    yield
    # Instead of waiting for ten minutes.
    await (await nodes[1].connect()).change_config({"raft": {"orders": {"election_s": 1.5}}}, timeout_s=TIMEOUT_S)


@scene(Expected(findings.RAFT_FULL, GROUP, "the group orders is full"))
async def keys_fill_a_group(stage):
    node = await stage.start(stage.node(raft=[{"group": "orders", "peers": ["a"], "limit_bytes": "64 KiB"}]))
    orders = (await node.connect()).raft("orders")
    yield
    for key in range(6):
        await until_passes(orders.put, str(key), bytes(10_000))
    yield
    await orders.delete("0")


@scene(Expected(findings.RAFT_NEARLY_FULL, GROUP, "the group orders is nearly full"))
async def keys_nearly_fill_a_group(stage):
    node = await stage.start(stage.node(raft=[{"group": "orders", "peers": ["a"], "limit_bytes": "64 KiB"}]))
    orders = (await node.connect()).raft("orders")
    yield
    for key in range(20):
        await until_passes(orders.put, str(key), bytes(3_000))
    yield
    await orders.delete("0")


@scene(Expected(findings.ELECTION_NO_HOLDER, "election_group", "group 'reports': it is backed_by 'orders', and "))
async def election_is_backed_by_a_group_that_does_not_exist(stage):
    client = await (await stage.start(stage.node())).connect()
    yield
    await client.ask(JOIN, ElectionJoinRequest("reports", backed_by="orders"))
    yield
    await client.raft("orders").create(["a"], timeout_s=TIMEOUT_S)


@scene(Expected(findings.RAFT_PEERS_BEHIND, GROUP, "the members are a, b, but the file of a lists a:"))
async def file_is_restored_from_before_a_change_of_members(stage):
    trusting = {"mesh": {"remote_policy": [{"nodes": ["*"], "allow": ["admin:raft", "raft:*"]}]}}
    a, _ = await stage.pair({"raft": [{"group": "orders", "peers": ["a"]}], **trusting}, trusting)
    backup = a.config.read_text()
    await until_passes((await a.connect()).raft("orders").add_member, "b")
    yield
    await a.stop()
    a.config.write_text(backup)
    await start_again(a)
    yield
    await run_named_command(a, findings.RAFT_PEERS_BEHIND)


@scene(
    Expected(findings.RAFT_SPLIT, GROUP, "two groups have the name orders"),
    Expected(findings.RAFT_OTHER_GROUP, "raft_group:stock", "two groups have the name stock"),
)
async def two_nodes_found_groups_of_the_same_names(stage):
    policy = {"remote_policy": [{"nodes": ["b"], "allow": ["raft:orders"]}]}
    _, b = await stage.pair({"raft": [{"group": name, "peers": ["a"]} for name in ("orders", "stock")], "mesh": policy})
    yield
    await (await b.connect()).change_config({"raft": [{"group": name, "peers": ["b"]} for name in ("orders", "stock")]})
    yield
    await b.stop()
