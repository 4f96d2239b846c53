"""The client of `benchmarks.raft`, in a process of its own: `python -m benchmarks.raft_clients SYSTEM SECONDS ADDRESS ...`.

It connects to the member that leads. For each line on its standard input, it prints what puts and gets have cost. A PySyncObj
group has no clients: the program is a member, so this one joins as the last of the given addresses, and is elected.
"""

from __future__ import annotations

import asyncio
import secrets
import statistics
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Protocol

import msgspec

import majula

GROUP = "bench"
VALUE = secrets.token_bytes(128)
IN_FLIGHT = 64
_KEYS = 1_000
_WARM_UP_S = 1.0
_TIMEOUT_S = 30.0


class Figures(msgspec.Struct, frozen=True):
    """puts_per_s: with 64 in flight. put_us, get_us: p50 of one after the other. elections: while it was measured."""

    puts_per_s: float
    put_us: float
    get_us: float
    elections: int


class Store(Protocol):
    """A connection to the leader."""

    async def put(self, key: str, value: bytes) -> object: ...

    async def get(self, key: str) -> bytes | None: ...

    async def term(self) -> int: ...


async def measure(store: Store, seconds: float) -> Figures:
    """Half of the time for many puts at once, a quarter each for single puts and gets."""
    term = await store.term()
    puts_per_s = await flood(store.put, seconds / 2)
    put_us = await _one_by_one(lambda key: store.put(key, VALUE), seconds / 4)
    if await store.get("0") != VALUE:
        raise RuntimeError("the value that was read is not the one that was written")
    get_us = await _one_by_one(store.get, seconds / 4)
    return Figures(puts_per_s, put_us, get_us, await store.term() - term)


async def flood(put: Callable[[str, bytes], Awaitable[object]], seconds: float) -> float:
    """Puts a second, with 64 in flight."""
    began = time.perf_counter()
    done = 0

    async def put_one_by_one(number: int) -> None:
        nonlocal done
        while time.perf_counter() - began < seconds:
            await put(str(number % _KEYS), VALUE)
            number += IN_FLIGHT
            done += 1

    await asyncio.gather(*map(put_one_by_one, range(IN_FLIGHT)))
    return done / (time.perf_counter() - began)


async def _one_by_one(request: Callable[[str], object], seconds: float) -> float:
    took: list[float] = []
    until = time.perf_counter() + seconds
    while (began := time.perf_counter()) < until:
        await request(str(len(took) % IN_FLIGHT))  # type: ignore[misc]
        took.append(time.perf_counter() - began)
    return statistics.median(took) * 1e6


# --- the systems


class _Majula:
    def __init__(self, client: majula.Client) -> None:
        self._group = client.raft(GROUP)
        self.put = self._group.put

    async def get(self, key: str) -> bytes | None:
        value: bytes | None = (await self._group.get(key)).value
        return value

    async def term(self) -> int:
        return (await self._group.status()).term


@asynccontextmanager
async def _majula(addresses: list[str]) -> AsyncIterator[Store]:
    """Addresses of the nodes n0, n1 ..."""
    async with majula.connect(addresses[0]) as client, asyncio.timeout(_TIMEOUT_S):
        while not (leader := next((line.leader for line in (await client.raft_groups()).groups), "")):
            await asyncio.sleep(0.05)
    async with majula.connect(addresses[int(leader.removeprefix("n"))]) as client:
        yield _Majula(client)


class _Etcd:
    def __init__(self, client: object) -> None:
        self._client = client

    async def put(self, key: str, value: bytes) -> object:
        return await self._client.put(key.encode(), value)  # type: ignore[attr-defined]

    async def get(self, key: str) -> bytes | None:
        found = await self._client.get(key.encode())  # type: ignore[attr-defined]
        value: bytes | None = found and found.value
        return value

    async def term(self) -> int:
        return int((await self._client.status()).raft_term)  # type: ignore[attr-defined]


@asynccontextmanager
async def _etcd(addresses: list[str]) -> AsyncIterator[Store]:
    """Ports of the members."""
    import aetcd  # noqa: PLC0415 - each system's package is wanted only where that is measured

    async with aetcd.Client(port=int(addresses[0])) as client, asyncio.timeout(_TIMEOUT_S):
        leader = None
        while leader is None:
            with suppress(aetcd.ConnectionFailedError):
                leader = (await client.status()).leader
    async with aetcd.Client(port=int(leader.client_urls[0].rpartition(":")[2])) as client:
        yield _Etcd(client)


class _Pysyncobj:
    def __init__(self, member: object, values: object) -> None:
        self._member = member
        self._values = values
        self._loop = asyncio.get_running_loop()

    async def put(self, key: str, value: bytes) -> object:
        done = self._loop.create_future()

        def answered(result: object, error: object) -> None:
            self._loop.call_soon_threadsafe(done.set_result, error)

        self._values.set(key, value, callback=answered)  # type: ignore[attr-defined]
        if error := await done:
            raise RuntimeError(f"PySyncObj refused a put: {error}")
        return None

    async def get(self, key: str) -> bytes | None:
        value: bytes | None = self._values.get(key)  # type: ignore[attr-defined]
        return value

    async def term(self) -> int:
        return int(self._member.raftCurrentTerm)  # type: ignore[attr-defined]


@asynccontextmanager
async def _pysyncobj(addresses: list[str], *, has_batches: bool, leads: bool = True) -> AsyncIterator[Store]:
    """Ports of the members; the last one is this process.

    Args:
        has_batches: the default: a command waits for the next tick.
        leads: the other members wait so long before an election that this one wins.
    """
    from pysyncobj import SyncObj, SyncObjConf  # noqa: PLC0415
    from pysyncobj.batteries import ReplDict  # noqa: PLC0415

    *others, own = [f"127.0.0.1:{port}" for port in addresses]
    with tempfile.TemporaryDirectory() as folder:
        values = ReplDict()
        conf = SyncObjConf(journalFile=str(Path(folder) / "journal"), appendEntriesUseBatch=has_batches)
        if not leads:
            conf.raftMinTimeout = _TIMEOUT_S
            conf.raftMaxTimeout = conf.connectionTimeout = 2 * _TIMEOUT_S
        member = SyncObj(own, others, conf=conf, consumers=[values])
        async with asyncio.timeout(_TIMEOUT_S):
            while not member.isReady() or (leads and member.getStatus()["leader"] != member.selfNode):
                await asyncio.sleep(0.05)
        yield _Pysyncobj(member, values)
        member.destroy()


SYSTEMS: Mapping[str, Callable[..., AbstractAsyncContextManager[Store]]] = {
    "majula": _majula,
    "etcd": _etcd,
    "pysyncobj": partial(_pysyncobj, has_batches=True),
    "pysyncobj-1": partial(_pysyncobj, has_batches=False),
}


async def _main(system: str, seconds: str, *addresses: str) -> None:
    if float(seconds):
        async with SYSTEMS[system](list(addresses)) as store:
            await flood(store.put, _WARM_UP_S)
            while await asyncio.to_thread(sys.stdin.readline):
                print(msgspec.json.encode(await measure(store, float(seconds))).decode(), flush=True)
    else:
        async with SYSTEMS[system](list(addresses), leads=False):
            await asyncio.Event().wait()  # a member that only takes part


if __name__ == "__main__":
    majula.run(_main(*sys.argv[1:])) if sys.argv[1] == "majula" else asyncio.run(_main(*sys.argv[1:]))
