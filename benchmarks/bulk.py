"""Kinds of bulk that fill the path from one of the `far_nodes` to the other.

Each prepares itself, sets `has_begun`, and runs until it is cancelled. Only the snapshot ends by itself.
"""

from __future__ import annotations

import asyncio
import os
import secrets
from collections.abc import Callable, Coroutine, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

import majula
from benchmarks.far_nodes import OTHER_GROUP, End, download, until_writable
from majula.raft.log import KEEP_BYTES

_ENDLESS_BYTES = 1 << 40
_LARGEST_BYTES = 1_000_000
_SHORT_BYTES = 30_000
_SHORT_AT_ONCE = 20
_ROW_BYTES = 20_000
_TIMEOUT_S = 120.0
_DRAIN_S = 20.0


class Bulk(NamedTuple):
    """bytes_per_s: of the path. seconds: of the measurement."""

    source: End
    target: End
    bytes_per_s: float
    seconds: float
    has_begun: asyncio.Event

    @property
    def message(self) -> bytes:
        """It takes the path two seconds, unless that is more than a node accepts."""
        return os.urandom(min(round(2 * self.bytes_per_s), _LARGEST_BYTES))


async def _copy(bulk: Bulk) -> None:
    source = bulk.source
    name = secrets.token_hex(4)
    with (source.share / name).open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, round(2 * (_TIMEOUT_S + bulk.seconds) * bulk.bytes_per_s))  # holes are not sent
    line = await source.client.upload(bulk.target.node.node_id, name, name).start()
    bulk.has_begun.set()
    try:
        await asyncio.Event().wait()
    finally:
        await source.client.cancel_transfer(line.id)


async def _download(bulk: Bulk) -> None:
    bulk.has_begun.set()
    await download(bulk.target.place, _ENDLESS_BYTES)


async def _short_downloads(bulk: Bulk) -> None:
    await _repeat(bulk, lambda: download(bulk.target.place, _SHORT_BYTES), _SHORT_AT_ONCE)


async def _calls(bulk: Bulk) -> None:
    name = f"take{secrets.token_hex(4)}"
    message = bulk.message
    await bulk.target.client.register(name, lambda _: None, sync=True)
    await _repeat(bulk, lambda: bulk.source.client.call(name, message, timeout_s=_TIMEOUT_S), 2)


async def _publications(bulk: Bulk) -> None:
    topic = f"bulk.{secrets.token_hex(4)}"
    message = bulk.message
    arrived = asyncio.Semaphore(0)
    await bulk.target.client.subscribe(topic, lambda _: arrived.release(), sync=True)

    async def publish() -> None:
        await bulk.source.client.publish(topic, message)
        await arrived.acquire()

    await _repeat(bulk, publish, 2)


async def _entries(bulk: Bulk) -> None:
    message = bulk.message
    await _repeat(bulk, lambda: bulk.source.client.raft(OTHER_GROUP).put("key", message), 2)


async def _repeat(bulk: Bulk, step: Callable[[], Coroutine[Any, Any, object]], at_once: int) -> None:
    """Steps that have begun are finished, so that the path is empty afterwards."""
    is_over = False

    async def repeat() -> None:
        while not is_over:
            await step()

    bulk.has_begun.set()
    repeating = asyncio.gather(*(repeat() for _ in range(at_once)))
    try:
        await asyncio.shield(repeating)
    finally:
        is_over = True
        await asyncio.wait_for(repeating, _DRAIN_S)


async def _snapshot(bulk: Bulk) -> None:
    """The target becomes a learner of a new group whose log no longer reaches its start."""
    source = bulk.source
    target = bulk.target
    name = f"g{secrets.token_hex(4)}"
    group = source.client.raft(name)
    await group.create([source.node.node_id])
    await until_writable(source.client, name)
    for _ in range(2 * KEEP_BYTES // _LARGEST_BYTES + 2):
        await group.put("key", bytes(_LARGEST_BYTES))
    await group.delete("key")
    for number in range(round(bulk.seconds * bulk.bytes_per_s / _ROW_BYTES)):
        await group.put(f"row{number}", os.urandom(_ROW_BYTES))
    written = (await group.status()).at
    await target.client.raft(name).join()
    bulk.has_begun.set()
    async with asyncio.timeout(_TIMEOUT_S):
        while True:
            with suppress(majula.MajulaError):  # it has no state yet
                if (await target.client.raft(name).status(node=target.node.node_id)).at >= written:
                    return
            await asyncio.sleep(0.1)


LOADS: Mapping[str, Callable[[Bulk], Coroutine[Any, Any, None]]] = {
    "copy": _copy,
    "download": _download,
    "downloads": _short_downloads,
    "calls": _calls,
    "publications": _publications,
    "entries": _entries,
    "snapshot": _snapshot,
}
