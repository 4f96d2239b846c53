"""`python -P write_retained.py`: let a node retain some values, and keep its file as a kill leaves it.

The working directory is an empty folder. PYTHONPATH leads to the commit whose format is wanted.
"""

import asyncio
import tarfile

from majula.testing import Node
from majula.topics.operations import SAVE, SaveRequest


async def main() -> None:
    async with Node(node_id="house") as node:
        client = await node.connect()
        await client.publish("door.state", "open", retain=True, headers={"by": "ada"})
        await client.publish("küche.temperature", {"celsius": 21.5}, retain=True)
        await client.publish("camera.still", bytes(range(256)) * 40, retain=True)
        await client.publish("alarm", "on", retain=True, ack=True)
        await client.publish("alarm", b"", retain=True, ack=True)
        await client.ask(SAVE, SaveRequest())
        await node.stop()
        with tarfile.open("retained1.tar.gz", "w:gz") as archive:
            for path in sorted(node.data_dir.glob("retained.*")):
                archive.add(path, path.name)


if __name__ == "__main__":
    asyncio.run(main())
