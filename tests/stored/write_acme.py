"""Write the folder `acme/` with the Majula on PYTHONPATH, nginx and pebble. Argument: the new folder. It prints the directory."""

import asyncio
import shutil
import sys
import tempfile
from pathlib import Path

from majula.testing import Node, free_ports
from tests.cluster.rigs.acme_rig import Pebble
from tests.cluster.rigs.proxy_rig import Service


async def write(folder, target):
    http, https = free_ports(2)
    async with Pebble().running(folder, http, lifetime_s=90 * 86_400) as pebble, Service() as service:
        await pebble.resolve("late.test", fails=True)
        proxy = {"http": f"127.0.0.1:{http}", "https": f"127.0.0.1:{https}", "acme": pebble.settings}
        async with Node(extra=f"proxy: {proxy}\ntunnel: {{expose: [{{address: 127.0.0.1, ports: [{service.port}]}}]}}") as node:
            client = await node.connect()
            await client.set_proxy("shop", ["shop.test", "late.test"], service.url)
            await node.until_said("proxy.order_failed")
            await node.until_said("proxy.certificate_obtained")
            shutil.copytree(Path((await client.certificates()).certificates[0].file).parents[1], target)
        print(pebble.settings["directory"])


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        asyncio.run(write(Path(scratch), sys.argv[1]))
