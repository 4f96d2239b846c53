"""`python -P write_mesh.py EMPTY_FOLDER`: run two nodes with a Raft group and proxies, and stop them in the middle of a transfer.

PYTHONPATH leads to the commit whose format is wanted.
"""

import asyncio
import gzip
import os
import shutil
import subprocess
import sys
from pathlib import Path

from majula.proxy.operations import ProxyTarget
from majula.testing import Node, free_ports
from tests.cluster.rigs.mesh_rig import PATIENT
from tests.cluster.rigs.proxy_rig import Service
from tests.cluster.rigs.relay import Relay
from tests.waiting import until

MIB = 1 << 20
FILM = b"a" * MIB + b"b" * MIB + b"c" * MIB
FILM_MODIFIED_S = 1_700_000_000

CONFIGURATION = f"""
token: 5d1c0b7e94a3f268c07d41be8a96f352
raft: [{{group: orders, peers: [house, garage], dbpath: data/orders}}]
files: [{{path: shelf, write: true}}]
{PATIENT}
"""


def nodes(folder: Path, *, listen: int, dial: int, http: int, extra: str = "") -> tuple[Node, Node]:
    """The house, which has the film and the proxies, and the garage."""
    own = {
        "house": f"channels: [{{type: server, listen_addr: '127.0.0.1:{listen}'}}]\nproxy: {{http: '127.0.0.1:{http}'}}\n",
        "garage": f"channels: [{{type: client, remote_addr: '127.0.0.1:{dial}'}}]\n",
    }
    for name in own:
        (folder / name / "shelf").mkdir(parents=True, exist_ok=True)
    film = folder / "house/shelf/film"
    film.write_bytes(FILM)
    os.utime(film, (FILM_MODIFIED_S, FILM_MODIFIED_S))
    house, garage = (
        Node(folder / name, node_id=name, extra=CONFIGURATION + lines + extra, prefix=("env", "-C", str(folder / name)))
        for name, lines in own.items()
    )
    return house, garage


async def until_led(client) -> None:
    async def leader():
        return (await client.raft("orders").status()).leader

    await until(leader)


async def command(*words: object) -> None:
    await asyncio.to_thread(subprocess.run, [sys.executable, "-m", "majula.api.cli.main", *map(str, words)], check=True)


async def write(folder: Path) -> None:
    listen, http = free_ports(2)
    async with Relay(listen) as relay, Service() as service:
        expose = f"tunnel: {{expose: [{{address: 127.0.0.1, ports: [{service.port}]}}]}}"
        house, garage = nodes(folder, listen=listen, dial=relay.port, http=http, extra=expose)
        async with house, garage:
            client = await house.connect()
            await until_led(client)
            orders = client.raft("orders")
            await orders.put("größe", {"items": [1, None]})
            await orders.put("bytes", b"\xff\0")
            await orders.put("deleted", 1)
            await command("raft", "backup", "orders", folder / "orders.backup", "--address", house.address())
            await orders.delete("deleted")
            await orders.put("later", True)
            await client.set_proxy("shop", "shop.test", ProxyTarget(service.url, "garage", 3), path="/shop", strip=True)
            await client.set_proxy("office", "office.test", service.url, networks="192.0.2.0/24")

            def freeze_half_way(chunk, direction):
                if relay.passed["back"] > len(FILM) // 2:
                    relay.freeze("back")
                return chunk

            relay.forge = freeze_half_way
            await client.upload("garage", "film", "film").start()
            await until(lambda: any(part.stat().st_size > MIB for part in folder.rglob("*.majula-part")))
            await client.close()
            for node in (house, garage):
                node.process.terminate()
                await node.ended()


def trim(folder: Path) -> None:
    """Remove what `nodes` makes again, and compress the partial file."""
    (folder / "house/shelf/film").unlink()
    for name in ("house", "garage"):
        (folder / name / "node.yaml").unlink()
        shutil.rmtree(folder / name / "run", ignore_errors=True)
    (part,) = folder.rglob("*.majula-part")
    Path(f"{part}.gz").write_bytes(gzip.compress(part.read_bytes(), mtime=0))
    part.unlink()


if __name__ == "__main__":
    os.umask(0o077)
    where = Path(sys.argv[1]).resolve()
    asyncio.run(write(where))
    trim(where)
