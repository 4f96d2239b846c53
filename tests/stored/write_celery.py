"""`python -P write_celery.py FOLDER`: send tasks of Celery to a queue, kill its node, and leave the stores in FOLDER.

PYTHONPATH leads to the commit whose format is wanted. The tasks are those of `tests/cluster/adapters/celery_app.py`.
"""

import asyncio
import shutil
import sys
from datetime import date

from celery import Celery

import majula.celery  # noqa: F401  # The import registers the transport.
from majula.testing import Node

PREFIX = "shop"
STORES = f"stores: [{{name: {PREFIX}-celery, ack_s: 300}}]"


def send_tasks(address: str) -> None:
    app = Celery(broker=f"majula://?address={address}&prefix={PREFIX}")
    app.send_task("note", ["plain"])
    # Only kombu's own JSON can encode a date.
    app.send_task("note", kwargs={"line": date(2027, 1, 4)}, headers={"ordered_on": date(2027, 1, 1)})
    # The body of this task is bytes, and that of the others is text.
    app.send_task("note", ["compressed"], compression="zlib")
    chain = app.signature("add", [40, 2]) | app.signature("note")
    chain.delay()


async def write(folder: str) -> None:
    async with Node(extra=STORES) as node:
        await asyncio.to_thread(send_tasks, node.address())
        await node.stop()
        shutil.copytree(node.data_dir / "stores", folder, ignore=shutil.ignore_patterns("*.reserve"))


if __name__ == "__main__":
    asyncio.run(write(sys.argv[1]))
