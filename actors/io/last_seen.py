"""Keeps `majula.routing.last_seen` on disk for the router."""

from __future__ import annotations

import asyncio
import logging
import time
from pathlib import Path

from majula.actors.io.late_write import WRITE_TIMEOUT_S
from majula.actors.io.waiting import until_set
from majula.datadir import load_file, store_file, without_checksum
from majula.errors import ConfigError, Unavailable
from majula.routing.last_seen import FILE, Sighting, decode_sightings, encode_sightings
from majula.routing.node import RouterCore
from majula.storage import read_file

_log = logging.getLogger(__name__)

# While no node comes or goes, the file is written this rarely, to spare flash memory. A crash loses that much.
REWRITE_S = 300.0
# Limits the writes while nodes come and go: 15 KB a second, whatever the size of the mesh.
ENTRIES_PER_S = 100


class LastSeenFile:
    """The file of the nodes that this one has seen.

    The constructor reads the file, and blocks. `nodes` begins with the node that was seen longest ago.
    """

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self._is_changed = asyncio.Event()
        self._writing = asyncio.Lock()
        self._storing: asyncio.Task[None] | None = None
        self.nodes: dict[str, Sighting] = {}
        try:
            self.nodes = load_file(data_dir / FILE, decode_sightings) or {}
        except (ConfigError, OSError) as error:  # routing does not depend on it
            _log.warning("node.last_seen_not_kept", extra={"reason": str(error)})

    def note(self, core: RouterCore, node: str) -> None:
        """The node is reachable, or was until now."""
        origin = core.origins.get(node)
        if origin is None or origin.introduction is None or origin.links is None:
            return
        self.nodes.pop(node, None)
        self.nodes[node] = Sighting(origin.introduction.key, time.time(), origin.links.version, origin.introduction.expires_at)
        if len(self.nodes) > core.settings.max_nodes:
            del self.nodes[next(iter(self.nodes))]
        self._is_changed.set()

    def forget(self, node: str) -> None:
        if self.nodes.pop(node, None) is not None:
            self._is_changed.set()

    async def keep_writing(self, core: RouterCore) -> None:
        while True:
            await until_set(self._is_changed, REWRITE_S)
            await self.write(core)
            await asyncio.sleep(max(1.0, len(self.nodes) / ENTRIES_PER_S))

    async def write(self, core: RouterCore) -> None:
        """Note all reachable nodes, and store the changes. A failure is logged, and the next change tries again."""
        async with self._writing:
            if not await self._is_disk_free():
                return
            for node in core.reach.rows:
                self.note(core, node)
            if self._is_changed.is_set():
                self._is_changed.clear()
                self._storing = asyncio.create_task(asyncio.to_thread(self._store, encode_sightings(self.nodes)))
                await self._is_disk_free()

    async def _is_disk_free(self) -> bool:
        """Wait for the last write, but not for long: a disk that stalls must not hold up a stop."""
        return self._storing is None or bool((await asyncio.wait([self._storing], timeout=WRITE_TIMEOUT_S))[0])

    def _store(self, content: bytes) -> None:
        try:
            store_file(self._data_dir / FILE, content)
        except OSError as error:
            _log.warning("node.last_seen_not_kept", extra={"reason": str(error)})

    def certified(self) -> dict[str, Sighting]:
        """All members of this node's authority, also those that never linked. Blocks.

        Raises:
            Unavailable: the register cannot be read.
        """
        from majula.identity.files import REGISTER  # noqa: PLC0415 - a node without channels loads no cryptography
        from majula.identity.register import decode_register  # noqa: PLC0415 - see above

        try:
            data = read_file(self._data_dir / REGISTER)  # `load_file` may write, and the file belongs to `identity`
            members = decode_register(without_checksum(data)[0]).members if data else {}
            return {name: Sighting(bytes.fromhex(one.key), expires_wall_s=one.expires_at) for name, one in members.items()}
        except (OSError, ValueError) as error:
            raise Unavailable(f"{REGISTER} cannot be read ({error}): see `majula status`") from error
