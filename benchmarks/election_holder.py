"""The program that `benchmarks.election` kills: `python -m benchmarks.election_holder majula|etcd ADDRESS GROUP`.

It prints a line when it is on duty.
"""

from __future__ import annotations

import asyncio
import sys

import majula

TIMEOUT_S = 3


async def _majula(address: str, group: str) -> None:
    async with majula.connect(address) as client, client.election(group, base_overtime_ms=TIMEOUT_S * 1_000) as duty:
        print(duty.token, flush=True)
        await duty.lost()


async def _etcd(port: str, group: str) -> None:
    import aetcd  # noqa: PLC0415 - only this system needs it

    async with aetcd.Client(host="127.0.0.1", port=int(port)) as client:
        lease = None
        while lease is None:
            try:
                lease = await client.lease(TIMEOUT_S)
            except aetcd.ConnectionFailedError:  # the member starts
                await asyncio.sleep(0.1)
        await client.put(group.encode(), b"", lease=lease.id)
        print(lease.id, flush=True)
        while True:
            await asyncio.sleep(TIMEOUT_S / 3)
            await lease.refresh()


if __name__ == "__main__":
    asyncio.run({"majula": _majula, "etcd": _etcd}[sys.argv[1]](*sys.argv[2:]))
