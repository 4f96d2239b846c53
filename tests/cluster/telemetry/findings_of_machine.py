"""Scenes of the tree of roles, the machine and the configuration. See `findings_rig`."""

import asyncio
import itertools
import os
import re
import secrets
import shutil
import signal
import subprocess
from pathlib import Path

import pytest
import trustme

import majula
from majula import findings
from majula.auth.registry import MAX_TOKENS, TokenRecord, TokenRegistry, encode_registry
from majula.errors import ConfigError, LimitReached
from majula.testing import free_ports
from tests import small_disk
from tests.cluster.rigs.findings_rig import (
    ADDRESS,
    ENDED,
    METRICS,
    RESTARTED,
    SOCKET,
    STARTED,
    Expected,
    run_named_command,
    scene,
    start_again,
    until_passes,
)
from tests.crashes import provokes
from tests.local_gateway import exchange, request
from tests.waiting import TIMEOUT_S


class Installation:
    """Majula in a folder of its own, where its version can change. A node with `options` runs from there."""

    def __init__(self, folder):
        source, package = Path(majula.__file__).parent, folder / "installed" / "majula"
        package.mkdir(parents=True)
        for path in source.iterdir():
            if path.name not in ("__init__.py", "__pycache__"):
                (package / path.name).symlink_to(path)
        self._file, self._text = package / "__init__.py", (source / "__init__.py").read_text()
        self.install(majula.__version__)
        self.options = {"environment": {"PYTHONPATH": f"{package.parent}:{source.parent}", "PYTHONSAFEPATH": "1"}}

    def install(self, version):
        self._file.write_text(self._text.replace(f'"{majula.__version__}"', f'"{version}"'))

    def lose_package(self):
        self._file.write_text(f"{self._text}\nimport a_removed_package\n")


class HungMounts:
    """File systems whose server never answers. Only a node with the prefix `unshare --mount` sees them."""

    def __init__(self, stage):
        self._stage, self._devices = stage, {}
        if not os.access("/dev/fuse", os.W_OK) or subprocess.run(["unshare", "--mount", "true"], check=False).returncode:
            pytest.skip("needs root, to mount a small file system that hangs")

    def mount(self, path):
        device = self._devices[path] = self._stage.enter_context(open("/dev/fuse", "r+b", buffering=0))  # noqa: SIM115
        options = f"fd={device.fileno()},rootmode=40000,user_id=0,group_id=0"
        self._run("mount", "-inc", "-t", "fuse", "-o", options, "hung", path, pass_fds=[device.fileno()])

    def unmount(self):
        for path, device in self._devices.items():
            self._run("umount", "-inc", "--lazy", path)
            device.close()  # calls that wait fail now

    def _run(self, *command, **options):
        inside = ["nsenter", "--mount", f"--target={self._stage.watched.process.pid}"]
        subprocess.run([*inside, *command], check=True, timeout=TIMEOUT_S, **options)


# --- the tree of roles


@scene(
    Expected(findings.NODE_NOT_SERVING, "runner", "the node is draining"),
    without={
        **dict.fromkeys((ADDRESS, METRICS), "the gateways of a node that stops take no new requests"),
        **dict.fromkeys((STARTED, ENDED), "a start and a stop have events of their own"),
    },
)
async def stop_waits_for_a_call(stage):
    node = await stage.start(stage.node(drain_s=600))
    client, has_begun, may_end = await node.connect(), asyncio.Event(), asyncio.Event()

    async def slow(_):
        has_begun.set()
        await may_end.wait()

    await client.register("slow", slow)
    yield
    call = asyncio.create_task(client.call("slow", 1, timeout_s=600))
    await has_begun.wait()
    node.process.send_signal(signal.SIGTERM)
    yield
    may_end.set()
    await call
    assert await node.ended() == 0
    await start_again(node)


@scene(
    Expected(findings.GATEWAY_FULL, "gateway", "refuses new clients: it has reached limits.connections (1)"),
    without=dict.fromkeys((ADDRESS, METRICS, STARTED), "these checks use the REST API, which the gateway refuses"),
)
async def connections_are_at_their_limit(stage):
    async def is_reported():
        assert any(one["code"] == "gateway_full" for one in node.said(STARTED))
        assert b'code="gateway_full"' in await exchange(node.ports[0], request("GET", "/metrics"))

    node = await stage.start(stage.node(processes="single"))
    client = await node.connect()
    yield
    await client.change_config({"limits": {"connections": 1}})
    yield
    await until_passes(is_reported)
    newcomer = await node.connect()
    await newcomer.change_config({"limits": {"connections": 100}})


@scene(
    Expected(findings.GATEWAY_OVERLOADED, "gateway", "refuses new clients: its process has exceeded limits.memory_bytes"),
    without=dict.fromkeys((ADDRESS, METRICS, STARTED), "the gateway refuses these requests"),
)
async def memory_is_above_its_limit(stage):
    async def is_logged():
        assert any(one["code"] == "gateway_overloaded" for one in node.said(STARTED))

    node = await stage.start(stage.node(processes="single"))
    client = await node.connect()
    yield
    await client.change_config({"limits": {"memory_bytes": "1 MiB"}})
    yield
    await until_passes(is_logged)
    await client.change_config({"limits": {"memory_bytes": "2 GiB"}})


SMALL_MACHINE = {"MAJULA_MEMORY_MIB": "200"}


@scene(Expected(findings.MEMORY_SHORT, "gateway", "refuses large bodies or ends stalled connections for lack of memory"))
async def uploads_fill_the_memory(stage):
    async def upload():
        _, writer = await asyncio.open_connection("127.0.0.1", node.ports[0])
        stage.callback(writer.transport.abort)
        writers.append(writer)
        writer.write(request("POST", "/majula/v1/topics/t/messages", body=bytes(900_000))[:-1])

    node, writers = await stage.start(stage.node(environment=SMALL_MACHINE)), []
    yield
    for _ in range(120):
        await upload()
    uploading = stage.keep_doing(upload)
    yield
    uploading.cancel()
    for writer in writers:
        writer.transport.abort()


@scene(Expected(findings.MEMORY_FILLED, "runner", "Raft groups take about 0 MiB and retained values "))
async def retained_values_fill_the_memory(stage):
    node = await stage.start(stage.node(processes="single", environment=SMALL_MACHINE))
    client = await node.connect()
    yield
    for number in range(45):
        await client.publish(f"maps.{number}", bytes(900_000), retain=True, ack=True)
    yield
    for number in range(45):
        await client.publish(f"maps.{number}", b"", retain=True, ack=True)


@scene(Expected(findings.MEMORY_KILLED, "runner", "processes of the node's control group for lack of memory"))
async def kernel_kills_for_lack_of_memory(stage):
    async def kill():
        (stage.folder / "new").write_text(f"oom 1\noom_kill {next(kills)}\n")
        (stage.folder / "new").replace(counter)

    counter, kills = stage.folder / "memory.events", itertools.count(2)
    await stage.start(stage.node(environment={"KILL_COUNTER": str(counter)}))
    yield
    killing = stage.keep_doing(kill)
    yield
    killing.cancel()


@scene(Expected(findings.ROLE_SILENT, "topic_manager", "topic_manager does not answer"))
async def role_is_frozen(stage):
    node = await stage.start(stage.node(processes="separate"))
    yield
    await node.pause("topic_manager")
    yield
    await node.kill("topic_manager")  # as its supervisor does, which is patient here


@scene(
    Expected(findings.ROLE_QUARANTINED, "proxy_manager", "proxy_manager is quarantined"),
    Expected(findings.FILE_DAMAGED, "runner", "proxies.json is damaged"),
)
async def role_cannot_start_with_its_file(stage):
    provokes("proxy_manager: ConfigError")
    node = await stage.start(stage.node(processes="separate", proxy={"http": f"127.0.0.1:{free_ports(1)[0]}"}))
    yield
    (node.data_dir / "proxies.json").write_text("{")
    await node.kill("proxy_manager")
    yield
    (node.data_dir / "proxies.json").unlink()


@scene(
    Expected(findings.ROLE_DOWN, "identity", "identity is "),
    Expected(findings.DISK_STALLED, "runner", "the disk of its own files"),
    Expected(findings.DISK_STALLED, "runner", "the disk of a shared folder"),
)
async def mounts_hang_while_a_role_starts(stage):
    mounts, share = HungMounts(stage), stage.folder / "share"
    share.mkdir()
    channels = [{"type": "server", "listen_addr": f"127.0.0.1:{free_ports(1)[0]}"}]
    settings = {"processes": "separate", "files": [{"path": share}], "token": os.urandom(32).hex(), "channels": channels}
    node = await stage.start(stage.node(prefix=["unshare", "--mount"], **settings))
    (node.data_dir / "identity").mkdir(exist_ok=True)
    yield
    mounts.mount(share)
    mounts.mount(node.data_dir / "identity")
    await node.kill("identity")
    yield
    mounts.unmount()


# --- the machine and the configuration


@scene(Expected(findings.DISK_FULL, "runner", "data is full"))
async def disk_is_full(stage):
    disk = stage.disk(kib=8_192)
    await stage.start(stage.node(parent=disk))
    yield
    small_disk.fill(disk / "filler")
    yield
    (disk / "filler").unlink()


@scene(
    Expected(findings.DISK_FULL, "runner", "data is full"),
    Expected(findings.AUDIT_NOT_STORED, "config", "a restart would undo the revocation of tok-"),
)
async def token_is_revoked_on_a_full_disk(stage):
    disk = stage.disk(kib=8_192)
    client = await (await stage.start(stage.node(parent=disk))).connect()
    made = await client.create_token(["publish:a"])
    yield
    small_disk.fill(disk / "filler")
    await client.revoke_token(made.token.id)
    yield
    (disk / "filler").unlink()


@scene(
    Expected(findings.DISK_FULL, "runner", "data is full"),
    Expected(findings.RETAINED_NOT_SAVED, "topic_manager", "retained.sqlite3 cannot be written"),
)
async def value_is_retained_on_a_full_disk(stage):
    disk = stage.disk(kib=8_192)
    client = await (await stage.start(stage.node(parent=disk))).connect()
    yield
    small_disk.fill(disk / "filler")
    await client.publish("door", "open", retain=True, ack=True)
    yield
    (disk / "filler").unlink()


@scene(
    Expected(findings.RETAINED_FILE_DAMAGED, "topic_manager", "retained.sqlite3.damaged"),
    without={STARTED: "a node that has restarted numbers its events anew"},
)
async def file_of_the_retained_values_is_damaged_while_the_node_is_down(stage):
    node = await stage.start(stage.node())
    yield
    await node.stop()
    (node.data_dir / "retained.sqlite3").write_bytes(b"garbage" * 1_000)
    await start_again(node)
    await node.until(lambda: "retained_file_damaged" in {line["code"] for line in node.said(STARTED)})
    yield
    (node.data_dir / "retained.sqlite3.damaged").unlink()


@scene(Expected(findings.DISK_NEARLY_FULL, "runner", "of 32 MiB are free"))
async def disk_is_nearly_full(stage):
    disk = stage.disk(kib=32_768)
    await stage.start(stage.node(parent=disk))
    yield
    (disk / "filler").write_bytes(bytes(30 << 20))
    yield
    (disk / "filler").unlink()


@scene(
    Expected(findings.FILE_LOST, "runner", "tokens.json has vanished"),
    Expected(findings.STORE_LOSS, "store:jobs", "jobs.sqlite3 has vanished"),
    without={STARTED: "a node that has restarted numbers its events anew"},
)
async def files_vanish_while_the_node_is_down(stage):
    node = await stage.start(stage.node(stores=[{"name": "jobs", "attempts": 0}]))
    await (await node.connect()).create_token(["publish:a"])
    yield
    await node.stop()
    for folder in ("auth", "stores"):
        shutil.rmtree(node.data_dir / folder)
    await start_again(node)
    await node.until(lambda: {"file_lost", "store_loss"} <= {line["code"] for line in node.said(STARTED)})
    yield
    await run_named_command(node, findings.FILE_LOST)
    await run_named_command(node, findings.STORE_LOSS)


@scene(Expected(findings.DATA_DIR_UNUSABLE, "runner", "data is gone"))
async def data_directory_is_moved_away(stage):
    node = await stage.start(stage.node())
    yield
    moved = node.data_dir.rename(stage.folder / "moved")
    yield
    moved.rename(node.data_dir)


@scene(Expected(findings.DATA_DIR_UNUSABLE, "runner", "was emptied"), without=RESTARTED)
async def data_directory_is_deleted_and_a_store_makes_it_anew(stage):
    node = await stage.start(stage.node(stores=[{"name": "jobs", "attempts": 0}]))
    yield
    node.data_dir.rename(stage.folder / "deleted")
    await until_passes((await node.connect()).store("jobs").append, "job", 1)
    assert node.data_dir.is_dir()
    yield
    await node.stop()
    await start_again(node)


def issuer_in(folder):
    key = folder / "shop.secret"
    key.touch(0o600)
    key.write_text(os.urandom(32).hex())
    return key, {"name": "shop", "algorithm": "HS256", "key": f"file:{key}", "scopes": ["call:*"]}


@scene(Expected(findings.ISSUER_NO_KEY, "config", "issuer shop has no usable key"))
async def key_of_an_issuer_vanishes_and_returns(stage):
    key, entry = issuer_in(stage.folder)
    client = await (await stage.start(stage.node(token_issuers=[entry]))).connect()
    yield
    moved = key.rename(stage.folder / "moved")
    await client.reload_config()
    yield
    moved.rename(key)
    await client.reload_config()


@scene(
    Expected(findings.KEY_READABLE, "runner", "shop.secret (mode 0644)"),
    Expected(findings.KEY_UNUSABLE, "config", "issuer shop keeps its former key: other users have access"),
)
async def secret_of_an_issuer_becomes_readable(stage):
    key, entry = issuer_in(stage.folder)
    await stage.start(stage.node(token_issuers=[entry]))
    yield
    key.chmod(0o644)
    yield
    key.chmod(0o600)


@scene(
    Expected(findings.SHARE_GONE, "runner", "photos is gone"),
    Expected(findings.KEY_READABLE, "runner", "link.pem (mode 0640)"),
)
async def share_and_key_are_added_while_the_node_runs(stage):
    share, key = stage.folder / "photos", stage.folder / "link.pem"
    key.touch(0o600)
    trustme.CA().issue_cert("localhost").private_key_and_cert_chain_pem.write_to_path(key)
    client = await (await stage.start(stage.node(token=os.urandom(32).hex()))).connect()
    tls = {"cert_file": str(key), "key_file": str(key)}
    channel = {"type": "server", "listen_addr": f"127.0.0.1:{free_ports(1)[0]}", "tcp": {"tls": tls}}
    yield
    await client.change_config({"files": [{"path": str(share)}], "channels": [channel]}, timeout_s=TIMEOUT_S)
    key.chmod(0o640)
    yield
    key.chmod(0o600)
    await client.change_config({"files": None}, timeout_s=TIMEOUT_S)


@scene(
    Expected(findings.SHARE_GONE, "runner", "photos is gone"),
    Expected(findings.KEY_READABLE, "runner", "identity.key (mode 0644)"),
    Expected(findings.FILE_DAMAGED, "runner", "boot_epoch is damaged"),
    Expected(findings.CONFIG_REFUSED, "config", "drian_s"),
    Expected(findings.RESTART_NEEDED, "config", "mesh.metered"),
    Expected(findings.VERSION_OUTDATED, "runner", "but 99.0.0 is installed"),
)
async def problems_and_warnings_pile_up(stage):
    installation, share = Installation(stage.folder), stage.folder / "photos"
    share.mkdir()
    channels = [{"type": "server", "listen_addr": f"127.0.0.1:{free_ports(1)[0]}"}]
    settings = {"files": [{"path": share}], "token": os.urandom(32).hex(), "channels": channels}
    node = await stage.start(stage.node(**settings, **installation.options))
    client, configuration = await node.connect(), node.config.read_text()
    yield
    share.rmdir()
    (node.data_dir / "identity.key").chmod(0o644)
    (node.data_dir / "boot_epoch").write_bytes(b"")
    await client.change_config({"mesh": {"metered": True}})
    node.config.write_text(f"{node.config.read_text()}\ndrian_s: 5\n")
    with pytest.raises(ConfigError):
        await client.reload_config()
    installation.install("99.0.0")
    yield
    share.mkdir()
    for command in re.findall("`((?:chmod|cp) .*?)`", (await node.status())["problem"]):
        subprocess.run(command, shell=True, check=True)
    node.config.write_text(configuration)
    await client.reload_config()
    installation.install(majula.__version__)


@scene(Expected(findings.NEXT_START_FAILS, "runner", "No module named 'a_removed_package'"))
async def package_is_removed_and_majula_is_installed_again(stage):
    installation = Installation(stage.folder)
    await stage.start(stage.node(**installation.options))
    yield
    installation.lose_package()
    yield
    installation.install(majula.__version__)


@scene(
    Expected(findings.RUN_DIR_GONE, "runner", "run is gone"),
    Expected(findings.RESTART_NEEDED, "config", "mesh.metered"),
    Expected(findings.VERSION_OUTDATED, "runner", "but 99.0.0 is installed"),
    without={SOCKET: "it was in the run directory", **RESTARTED},
)
async def only_a_restart_helps(stage):
    installation = Installation(stage.folder)
    node = await stage.start(stage.node(**installation.options))
    yield
    await (await node.connect()).change_config({"mesh": {"metered": True}})
    installation.install("99.0.0")
    shutil.rmtree(node.run_dir)
    yield
    node.process.send_signal(signal.SIGTERM)
    assert await node.ended() == 0
    await start_again(node)


@scene(Expected(findings.TOKENS_FULL, "config", "10,000 are active"))
async def list_of_tokens_fills_and_one_is_revoked(stage):
    node = stage.node()
    stored = TokenRegistry(TokenRecord(f"tok-{number}", secrets.token_hex(32), ("call:*",)) for number in range(MAX_TOKENS - 1))
    for folder in (node.data_dir, node.data_dir / "auth"):
        folder.mkdir(mode=0o700, parents=True)
    (node.data_dir / "auth/tokens.json").write_bytes(encode_registry(stored))
    await stage.start(node)
    client = await node.connect()
    yield
    await client.create_token(["call:*"])
    with pytest.raises(LimitReached):
        await client.create_token(["call:*"])
    yield
    await client.revoke_token("tok-1")
