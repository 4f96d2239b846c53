"""`python -P write_members.py EMPTY_FOLDER`: replace a member of a Raft group, and remove its node from the mesh.

PYTHONPATH leads to the commit whose format is wanted. Prints the key of the removed node.
"""

import asyncio
import os
import shutil
import subprocess
import sys
from pathlib import Path

from majula.testing import Node, free_ports
from tests.waiting import until


async def command(*words: object) -> None:
    await asyncio.to_thread(subprocess.run, [sys.executable, "-m", "majula.api.cli.main", *map(str, words)], check=True)


async def write() -> None:
    (port,) = free_ports(1)
    mesh = "mesh: {dead_after_s: 60, remote_policy: [{nodes: ['*'], allow: ['*:*']}]}"
    house = Node(Path("house"), node_id="house", extra=f"{mesh}\nchannels: [{{type: server, listen_addr: '127.0.0.1:{port}'}}]")
    dial = f"{mesh}\nchannels: [{{type: client, remote_addr: '127.0.0.1:{port}'}}]"
    garage, shed = (Node(Path(name), node_id=name, extra=dial) for name in ("garage", "shed"))
    await command("cluster", "init", house.config)
    async with house:
        client = await house.connect()
        for node in (garage, shed):
            os.environ["INVITE"] = (await client.invite()).secret
            await command("node", "join", house.url(), node.config, "--token", "env:INVITE")
        async with garage, shed:

            async def are_linked() -> bool:
                return len(await client.nodes()) == 3

            await until(are_linked)
            print((await (await shed.connect()).identity()).key)
            orders = client.raft("orders")
            await orders.create(["house", "shed"])
            await orders.put("plain", {"items": [1, None]})
            await orders.put("leased", "a day", ttl_s=86_400)
            await orders.put("expired", 1, ttl_s=0.1)
            await orders.add_member("garage")
            await orders.remove_member("shed")
            await orders.renew("leased")
            await client.remove_node("shed")

            async def has_expired() -> bool:
                return len([line async for line in orders.scan()]) == 2

            await until(has_expired)
            await until(lambda: (garage.data_dir / "identity/removed.json").exists())
            await client.close()
            for node in (garage, house):
                node.process.terminate()
                await node.ended()


def trim() -> None:
    """Keep the identity and the group of the two nodes that are left."""
    shutil.rmtree("shed")
    for name in ("house", "garage"):
        whole = Path(name).rename("whole")
        Path(name).mkdir()
        for path in (whole / "data").iterdir():
            if path.name in ("identity.key", "identity", "authority", "raft"):
                path.rename(Path(name, path.name))
        shutil.rmtree(whole)
    for copy in list(Path().rglob("*.bak")):
        copy.unlink()


if __name__ == "__main__":
    os.umask(0o077)
    os.chdir(sys.argv[1])
    asyncio.run(write())
    trim()
