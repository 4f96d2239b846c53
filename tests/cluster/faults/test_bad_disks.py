"""A node whose disk is full or stalls still links, carries tunnels and takes revocations, and catches up afterwards."""

import asyncio
import json
import os
import shutil
import signal
from contextlib import contextmanager

import aiohttp
import pytest

import majula
from majula.errors import DiskFull, MajulaError, Unauthorized, Unavailable
from majula.proxy.operations import ProxyTarget
from majula.runner.exits import CANNOT_WRITE
from majula.testing import Node, free_ports
from tests import small_disk
from tests.cluster.rigs.findings_rig import Stage, until_passes
from tests.cluster.telemetry.findings_of_mesh import Cluster, fake_clock
from tests.waiting import TIMEOUT_S

DAY_S = 86_400


@pytest.fixture
async def stage(tmp_path):
    async with Stage(tmp_path) as made:
        yield made


@pytest.fixture
async def service():
    """The port of a server that answers each request of HTTP, and keeps the connection."""

    async def answer(reader, writer):
        try:
            while line := await reader.readline():
                writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nok\n" if line == b"\r\n" else b"")
        except ConnectionError:
            pass
        writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        yield server.sockets[0].getsockname()[1]


async def get(address, **headers):
    async with asyncio.timeout(TIMEOUT_S), aiohttp.request("GET", f"http://{address}/", headers=headers) as answer:
        assert await answer.text() == "ok\n"


async def log_in(client, node, port):
    """What `majula ssh` does."""
    async with client.tunnel(node, port) as address:
        await get(address)


def add_settings(node, **settings):
    with node.config.open("a") as file:
        file.writelines(f"{key}: {json.dumps(value, default=str)}\n" for key, value in settings.items())


def move_to(disk, node, *, with_run_dir):
    text = node.config.read_text()
    for name in ("data_dir", "run_dir") if with_run_dir else ("data_dir",):
        former, moved = getattr(node, name), disk / f"{node.node_id}.{name[0]}"
        text = text.replace(str(former), str(moved))
        setattr(node, name, moved)
    node.config = disk / f"{node.node_id}.yaml"
    node.config.write_text(text)


def exposed(port):
    return {"expose": [{"address": "127.0.0.1", "ports": [port]}]}


async def codes(node):
    return {one["code"] for one in (await node.status())["findings"]} - {"disk_nearly_full"}


async def has_findings(node, *expected):
    assert await codes(node) == set(expected)


async def terminate(node):
    node.process.send_signal(signal.SIGTERM)
    assert await node.ended() == 0, node.log_text()


async def start_again(node):
    node.events.clear()
    await node.start()
    await node.until_said("node.ready")
    node.client = await node.connect()


def audited(node):
    return [json.loads(line)["what"] for line in (node.data_dir / "auth/audit.jsonl").read_bytes().splitlines()]


@contextmanager
def full(disk, lack="blocks"):
    if lack == "blocks":
        small_disk.fill(disk / "filler")
    else:
        small_disk.use_up_inodes(disk / "filler")
    yield
    if lack == "blocks":
        os.unlink(disk / "filler")
    else:
        shutil.rmtree(disk / "filler")


@pytest.mark.parametrize("lack", ["blocks", pytest.param("inodes", marks=pytest.mark.long)])
async def test_public_node_and_member_start_on_a_full_disk_with_edited_files_and_recover_with_room(stage, service, lack):
    disk, cluster, (http,) = stage.disk(kib=32_768), Cluster(stage), free_ports(1)
    vps, home = cluster.authority(), cluster.member("home")
    for node in (vps, home):
        move_to(disk, node, with_run_dir=lack == "blocks")  # without inodes, the runner takes another run directory
    add_settings(home, raft=[{"group": "old", "peers": ["home"]}], stores=[{"name": "old", "attempts": 0}])
    await cluster.found(vps, home)
    home.client = await (await stage.start(home)).connect()
    await until_passes(home.client.raft("old").put, "key", 1)
    await home.client.store("old").append("job", 1)
    await asyncio.gather(terminate(home), terminate(vps))
    for node in (vps, home):
        shutil.rmtree(node.run_dir)
    add_settings(home, tunnel=exposed(service), files=[{"path": disk, "write": True}])
    add_settings(vps, raft=[{"group": "new", "peers": ["vps"]}], stores=[{"name": "new", "attempts": 0}])
    add_settings(vps, proxy={"http": f"127.0.0.1:{http}"})
    for path in disk.glob("*/stores/*.reserve"):
        path.unlink()

    with full(disk, lack):
        await asyncio.gather(start_again(vps), start_again(home))
        await vps.until_said("node.joined")
        await until_passes(log_in, vps.client, "home", service)
        assert "file_damaged" not in await codes(vps) | await codes(home)

    for node in (vps, home):
        await until_passes(has_findings, node)
        assert not node.said("child.died") + node.said("child.start_failed"), node.log_text()
        assert (await until_passes(node.client.config_revisions))[0].revision == 2
    assert "tunnels.open" in audited(vps)
    await until_passes(vps.client.raft("new").put, "key", 2)
    assert (await home.client.raft("old").get("key")).value == 1
    await vps.client.store("new").append("job", 2)
    await home.client.store("old").append("job", 2)
    await vps.client.set_proxy("site", "localhost", ProxyTarget(f"http://127.0.0.1:{service}", "home"))
    await get(f"127.0.0.1:{http}", Host="localhost")


@pytest.mark.parametrize(
    "lines", ["", "node_id: a\ntoken: {secret}\nchannels: [{{type: client, remote_addr: '127.0.0.1:{port}'}}]"]
)
async def test_first_start_without_room_for_name_or_key_ends_with_a_code_that_systemd_retries(stage, lines):
    disk = stage.disk(kib=64)
    node = Node(stage.folder / "a")
    text = node.config.read_text().replace("node_id: 'n1'", "").replace(str(node.data_dir), str(disk))
    node.config.write_text(text + lines.format(secret="s" * 32, port=free_ports(1)[0]))
    with full(disk):
        await node.start()
        stage.push_async_callback(node.stop)
        assert await node.ended() == CANNOT_WRITE


async def test_revocations_on_a_full_disk_outlast_their_roles_and_are_stored_when_there_is_room(stage, service):
    disk = stage.disk(kib=8_192)
    cluster = Cluster(stage, parent=disk)
    vps, laptop = cluster.authority(), cluster.member("laptop")
    add_settings(vps, tunnel=exposed(service))
    vps.config.write_text(vps.config.read_text().replace("{port:", "{auth: token, port:"))
    await cluster.found(vps, laptop)
    made = await vps.client.create_token(["publish:a"])

    async def are_revoked():
        client = await vps.connect()
        assert (await client.token(made.token.id)).state == "revoked"
        assert not (await client.offers()).exposed
        with pytest.raises(Unauthorized):
            await stage.enter_async_context(majula.connect(vps.url(), token=made.secret))

    with full(disk):
        assert "full" in (await vps.client.revoke_token(made.token.id)).not_stored
        assert "not on disk" in (await vps.client.expose(str(service), remove=True)).warnings[-1]
        with pytest.raises(DiskFull, match="laptop is removed, but that is not on disk"):
            await vps.client.remove_node("laptop")
        for role in ("config", "identity", "supervisor:control"):
            await vps.kill(role)
            await vps.wait_ready()
        os.kill(await vps.pid("supervisor:root"), signal.SIGKILL)
        await vps.until(lambda: vps.said("tree.died"))
        await vps.wait_ready()
        await are_revoked()
        await until_passes(has_findings, vps, "disk_full", "audit_not_stored", "removals_not_stored")

    await until_passes(has_findings, vps)
    assert {"tokens.revoke", "tunnels.expose", "cluster.remove"} <= set(audited(vps))
    await terminate(vps)
    await start_again(vps)
    await are_revoked()
    assert "laptop" in (vps.data_dir / "identity/removed.json").read_text()
    assert len(list(vps.data_dir.glob("authority/stamp-*"))) == 1


@pytest.mark.long
async def test_expired_certificates_are_renewed_on_a_full_disk(stage):
    disk, clock = stage.disk(kib=8_192), fake_clock(stage)
    cluster = Cluster(stage, environment=clock.environment, parent=disk)
    vps, home = cluster.authority(), cluster.member("home")
    await cluster.found(vps, home)
    await vps.stop()
    clock.set(100 * DAY_S)
    old = (home.data_dir / "identity/node.crt").read_bytes()

    async def is_stored():
        assert (home.data_dir / "identity/node.crt").read_bytes() != old

    with full(disk):
        await start_again(vps)
        await stage.start(home)
        await home.until_said("node.joined")
    await until_passes(is_stored)


@pytest.mark.parametrize(
    ("processes", "with_run_dir"),
    [("compact", False), *(pytest.param(*one, marks=pytest.mark.long) for one in (("separate", False), ("compact", True)))],
)
async def test_node_whose_log_and_directories_stall_serves_revokes_and_stops(stage, service, processes, with_run_dir):
    disk = stage.enter_context(small_disk.freezable(stage.folder / "d"))
    log, (link,) = disk / "log", free_ports(1)
    both = {"token": "a secret that is long enough for a mesh", "tunnel": exposed(service)}
    to_log = ["sh", "-c", 'exec "$@" >>"$0" 2>&1', str(log)]
    home = Node(stage.folder / "h", node_id="h", prefix=to_log, module="tests.cluster.rigs.impatient_node")
    server = [{"type": "server", "listen_addr": f"127.0.0.1:{link}"}]
    add_settings(home, processes=processes, mesh={"dead_after_s": 600}, channels=server, **both)
    laptop = stage.node("laptop", channels=[{"type": "client", "remote_addr": f"127.0.0.1:{link}"}], **both)
    move_to(disk, home, with_run_dir=with_run_dir)
    await home.start()
    stage.push_async_callback(home.stop)
    await home.wait_ready()
    client = await home.connect()
    made = await client.create_token(["publish:a"])

    with small_disk.frozen(disk):
        visitor = await (await stage.start(laptop)).connect()
        await until_passes(log_in, visitor, "h", service)
        with pytest.raises(Unavailable, match="the disk does not answer; nothing was changed"):
            await client.expose("1")
        await log_in(client, "laptop", service)
        assert (await client.revoke_token(made.token.id)).not_stored
        await client.expose(str(service), remove=True)
        with pytest.raises((aiohttp.ClientError, MajulaError)):
            await log_in(visitor, "h", service)
        await until_passes(has_findings, home, "audit_not_stored")
        assert {role["incarnation"] for role in (await home.roles()).values()} == {1}
        home.process.send_signal(signal.SIGTERM)
        if not with_run_dir:  # else the removal of its sockets waits
            assert await home.ended() == 0

    async def has_last_line():
        written = log.read_bytes()
        assert written.endswith(b"\n")  # a reader can see a part of a write that crosses a page
        assert json.loads(written.splitlines()[-1])["event"] == "node.stopped"

    assert await home.ended() == 0
    await until_passes(has_last_line)


async def test_entry_of_a_change_is_on_disk_when_the_change_is_answered(majula_node):
    client = await majula_node.connect()
    for number in range(1, 21):
        await client.log_level("router", "info")
        assert len(audited(majula_node)) == number
