"""A worker of `benchmarks.jobs`: `python -m benchmarks.jobs_worker ADDRESS FOLDER DRAIN_S`.

Its handlers sleep: a long job while the file `HOLD` exists in the folder, any other for the seconds in its payload.
"""

from __future__ import annotations

import asyncio
import os
import sys
import time
from pathlib import Path

import msgspec

import majula
from benchmarks.jobs_ledger import Run

BUSY = "busy"
MAILS = "mails"
LEDGER = "ledger"
HOLD = "hold"
SLOTS = 8


async def _work(address: str, folder: Path, drain_s: float) -> None:
    def write(run: Run) -> None:
        with (folder / LEDGER).open("ab") as ledger:
            ledger.write(msgspec.json.encode(run) + b"\n")

    async def handle(message: majula.StoredMessage) -> None:
        run = Run(message.id, message.topic, os.getpid(), message.alone, time.monotonic())
        write(run)
        await asyncio.sleep(message.payload)
        while run.kind == "long" and (folder / HOLD).exists():
            await asyncio.sleep(message.payload)
        write(msgspec.structs.replace(run, finished_at=time.monotonic()))

    async with majula.connect(address) as client:
        for name in (MAILS, BUSY):
            await client.store(name).consume("workers", handle, concurrency=SLOTS)
        await client.run_until_stopped(timeout_s=drain_s)


if __name__ == "__main__":
    majula.run(_work(sys.argv[1], Path(sys.argv[2]), float(sys.argv[3])))
