"""`python -P write_store.py FOLDER`: kill a node while a queue has messages in every state, and leave its stores in FOLDER.

PYTHONPATH leads to the commit whose format is wanted.
"""

from __future__ import annotations

import asyncio
import shutil
import sys

import majula
from majula.testing import Node


async def write() -> None:
    async with Node(extra="stores: [{name: jobs, attempts: 2}]") as node:
        jobs = (await node.connect()).store("jobs")
        await jobs.append("t", b"dead")
        while found := await jobs.fetch("c"):
            await jobs.settle("c", found, "retry")
        await jobs.append_many([majula.NewMessage("t", data) for data in (b"held", b"silent", b"failed", b"new")])
        await jobs.settle("c", (await jobs.fetch("c", limit=3))[2:], "retry", delay_s=300)
        if "delay_s" in majula.NewMessage.__struct_fields__:  # from format 2 on
            await jobs.append("t", b"delayed", delay_s=500)
        await node.stop()
        shutil.copytree(node.data_dir / "stores", sys.argv[1], ignore=shutil.ignore_patterns("*.reserve"))


if __name__ == "__main__":
    asyncio.run(write())
