"""A node in a pod: a user without name or home, a read-only root, an `emptyDir` at /tmp, a Secret, a volume with `fsGroup`."""

import asyncio
import io
import json
import secrets
import ssl
import stat
import sys
import tarfile
from pathlib import Path
from shlex import quote

import aiohttp
import pytest
import trustme

import majula
from majula.proxy import operations as proxy
from majula.testing import Node, free_ports
from tests.cluster.rigs.proxy_rig import Service
from tests.cluster.telemetry.findings_of_proxies import nginx
from tests.small_disk import mounted
from tests.volumes import FS_GROUP, UID, apply_fs_group, mode_of, needs_root, write_secret
from tests.waiting import POLL_S, TIMEOUT_S

pytestmark = [needs_root, pytest.mark.compact]

_AS_USER = (
    *("setpriv", f"--reuid={UID}", "--regid=0", f"--groups={FS_GROUP}", "--no-new-privs"),
    *("env", "-i", "--chdir=/", "PATH=/usr/sbin:/usr/bin:/bin"),
)


def in_pod(folder):
    """The words before a command. Python, Majula and the folder stay visible, also below /tmp or a folder of root alone."""
    needed = sorted({Path(path).resolve() for path in (sys.base_prefix, sys.prefix, Path(majula.__file__).parents[1], folder)})
    closed = {parent for path in needed for parent in path.parents if not parent.stat().st_mode & stat.S_IXOTH}
    lines = ["umask 022", "mount -n -t tmpfs -o mode=755 none /run"]
    lines += [f"mkdir /run/{at}; mount -n --rbind {quote(str(path))} /run/{at}" for at, path in enumerate(needed)]
    lines += [f"mount -n -t tmpfs -o mode=755 none {quote(str(path))}" for path in sorted(closed, reverse=True)]
    lines += [f"mount -n -t tmpfs -o mode=2777,gid={FS_GROUP} none /tmp", "mount -n -t tmpfs -o size=64m none /dev/shm"]
    lines += [f"mkdir -p {quote(str(path))}; mount -n --rbind /run/{at} {quote(str(path))}" for at, path in enumerate(needed)]
    lines += ["mount -n -o remount,bind,ro /", 'exec "$@"']
    return ("unshare", "--mount", "sh", "-ec", "\n".join(lines), "sh", *_AS_USER)


async def command(prefix, *words):
    """The output of a command of Majula that succeeds."""
    pipes = {"stdout": asyncio.subprocess.PIPE, "stderr": asyncio.subprocess.PIPE}
    process = await asyncio.create_subprocess_exec(*prefix, Path(sys.executable).with_name("majula"), *words, **pipes)
    out, errors = await process.communicate()
    assert process.returncode == 0, errors.decode()
    return out


async def test_pod_serves_as_before_after_its_volume_is_mounted_again(tmp_path):
    nginx()
    tmp_path.chmod(0o755)
    secret, token, authority = tmp_path / "secret", secrets.token_hex(32), trustme.CA()
    issued, trust = authority.issue_cert("127.0.0.1", "shop.test"), ssl.create_default_context()
    authority.configure_trust(trust)
    contents = {"token": token.encode(), "crt": issued.cert_chain_pems[0].bytes(), "key": issued.private_key_pem.bytes()}
    write_secret(secret, contents, group=FS_GROUP)
    tls, (link, https) = f"{{cert_file: {secret}/crt, key_file: {secret}/key}}", free_ports(2)
    extra = f"""
token: file:{secret}/token
channels: [{{type: server, listen_addr: '127.0.0.1:{link}', tcp: {{tls: {tls}}}}}]
raft: [{{group: g, peers: [pod]}}]
stores: [{{name: jobs}}]
proxy: {{https: '127.0.0.1:{https}', certificates: [{tls}]}}
tunnel: {{expose: [{{address: 127.0.0.1, ports: [1024-65535]}}]}}"""
    pod = Node(tmp_path, node_id="pod", entry=f"tls: {tls}", extra=extra, prefix=in_pod(tmp_path))
    pod.config.write_text(pod.config.read_text().replace(f"run_dir: {pod.run_dir}\n", ""))
    pod.config.chmod(0o644)
    dialing = f"token: '{token}'\nchannels: [{{type: client, remote_addr: '127.0.0.1:{link}'}}]"

    with mounted(pod.data_dir, kib=256 << 10) as volume:
        volume.chmod(0o755)
        (volume / "lost+found").mkdir(0o700)
        apply_fs_group(volume, FS_GROUP)
        async with Node(extra=dialing), Service() as service, aiohttp.ClientSession() as session:
            async with pod:
                await pod.until_said("link.up")
                (socket,) = Path(f"/proc/{pod.process.pid}/root/dev/shm/majula-{UID}").glob("*/native-*.sock")
                async with majula.connect(f"unix:{socket}", trust=majula.Trust(node_user=UID)) as client:
                    await client.ask(proxy.SET, proxy.ProxySetRequest("shop", ("shop.test",), (proxy.ProxyTarget(service.url),)))
                pod.process.terminate()
                assert await pod.ended() == 0

            apply_fs_group(volume, FS_GROUP)
            archive = await command(in_pod(tmp_path), "backup", "--config", pod.config, "-")
            with tarfile.open(fileobj=io.BytesIO(archive)) as members:
                assert "data/identity.key" in members.getnames()

            pod.events.clear()
            async with pod:
                await pod.until_said("link.up")
                await pod.until_said("proxy.started")
                inside = ("nsenter", "--mount", f"--target={pod.process.pid}", *_AS_USER)
                async with asyncio.timeout(TIMEOUT_S):
                    while json.loads(await command(inside, "status", "--json"))["findings"]:  # the group is reading its file
                        await asyncio.sleep(POLL_S)
                assert len([one for one in pod.events if "private again" in one.get("reason", "")]) == 1
                kept = [path for path in volume.rglob("*") if path.is_file() and path.suffix != ".reserve"]  # it only takes room
                assert not [path.name for path in kept if mode_of(path) != 0o600]
                async with session.get(f"https://127.0.0.1:{pod.ports[0]}/majula/health", ssl=trust) as answer:
                    assert answer.status == 200
                shop = {"headers": {"Host": "shop.test"}, "server_hostname": "shop.test"}
                async with session.get(f"https://127.0.0.1:{https}/", ssl=trust, **shop) as answer:
                    assert (await answer.json())["port"] == service.port
