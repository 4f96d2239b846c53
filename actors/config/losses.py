"""Keep the node's inventory in step with what its owner gives up. Part of the config actor."""

from __future__ import annotations

import asyncio
from pathlib import Path

from majula.config import NodeConfig
from majula.config.stores import with_dead_letters
from majula.errors import InvalidRequest
from majula.inventory import KEPT, FileEntry, forget_removed
from majula.storage import not_stored


class Losses:
    """The deliberate losses of one data directory: removed stores and Raft groups, and files whose loss is accepted."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self._configured: tuple[set[str], set[str]] | None = None

    async def follow(self, config: NodeConfig) -> None:
        """Forget the stores and groups that the configuration lacks. Call it at the start, and when a change is applied."""
        stores = {store.name for store in with_dead_letters(config.stores) if store.engine == "sqlite"}
        groups = {group.group for group in config.raft}
        if (stores, groups) != self._configured:  # other changes do not wait for the disk
            self._configured = stores, groups
            await asyncio.to_thread(forget_removed, self._data_dir, stores=stores, groups=groups)

    async def accept(self, name: str) -> bool:
        """Go on without the former content of a file. Returns whether it was lost.

        Raises:
            InvalidRequest, DiskFull, Unavailable
        """
        if name not in KEPT:
            raise InvalidRequest(f"the node reports no loss of such a file; give one of {', '.join(KEPT)}")
        try:
            return await asyncio.to_thread(FileEntry(self._data_dir, name).accept)
        except OSError as error:
            raise not_stored(error) from None
