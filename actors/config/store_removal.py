"""`stores.remove`: delete the entries of a store and its dead letters, and on request their files. Part of the config actor."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from majula import roles
from majula.actors.config.stores import StoreQuestions
from majula.actors.config.transactions import Transactions
from majula.auth.registry import AuditNote
from majula.config.operations import CHANGE, ConfigChangeRequest
from majula.config.stores import store_names, with_dead_letters
from majula.errors import Conflict, NotFound, Unavailable
from majula.store import closed_file
from majula.store.operations import DEAD, REMOVE, RemoveAnswer, RemovedStore, RemoveRequest
from majula.system import clock


class StoreRemoval:
    """One request `stores.remove`. After any error it can be repeated."""

    def __init__(self, transactions: Transactions, request: RemoveRequest, who: str) -> None:
        self._transactions = transactions
        self._request = request
        self._who = who
        self._live = transactions.live
        self._names = (request.name, request.name + DEAD)

    async def run(self) -> RemoveAnswer:
        """Carry it out. Raises the errors of `REMOVE`."""
        try:
            stores = await self._remove_entries()
            if self._request.delete:
                async with self._transactions.changing:
                    stores = await self._delete_files(stores)
        except OSError as error:
            raise Unavailable(f"the files of the store {self._request.name} cannot be read or deleted: {error}") from None
        if not stores:
            raise NotFound(f"this node has no store {self._request.name}; ask the node that offers it (--node)")
        detail = {"name": self._request.name, "deleted": [store.file for store in stores if store.is_deleted]}
        await self._transactions.tokens.write_audit(AuditNote(self._who, REMOVE.name, detail))
        return RemoveAnswer(tuple(stores))

    async def _remove_entries(self) -> list[RemovedStore]:
        """Stop the stores, and return them as they were just before."""
        name = self._request.name
        config = self._live.config
        entries = {entry.name: entry for entry in config.stores}
        owner = entries.get(name.removesuffix(DEAD)) if name.endswith(DEAD) else None
        if owner is not None and owner.attempts:
            raise Conflict(f"{name} has the dead letters of {owner.name}: remove that store, or run `majula store purge {name}`")
        if name not in entries:
            return []
        if self._request.delete and entries[name].engine == "nats":
            raise Conflict(f"{name} is on JetStream, where other nodes may use it: no node deletes its stream")
        running = [store for store in with_dead_letters(config.stores) if store.name in self._names]
        counts = await asyncio.to_thread(StoreQuestions(self._transactions.actor).count, [store.name for store in running])
        stores = []
        for store, counted in zip(running, counts, strict=True):
            file = str(self._file(store.name)) if store.engine == "sqlite" else ""
            stores.append(RemovedStore(store.name, file, None if counted.problem else counted.messages))
        if self._request.delete:
            self._require_no_loss(stores, "nothing was changed")
        change = ConfigChangeRequest({"stores": dict.fromkeys(entries.keys() & self._names)})
        await self._transactions.change(CHANGE, self._who, partial(self._live.change, change), is_dry=False)
        return stores

    async def _delete_files(self, removed: list[RemovedStore]) -> list[RemovedStore]:
        if set(self._names) & set(store_names(self._live.config)):
            raise Conflict(f"{self._names[0]} or {self._names[1]} is configured, so their files stay")
        if any(roles.STORES + name in self._transactions.actor.roles() for name in self._names):
            raise Unavailable(f"the store {self._request.name} has not stopped yet: repeat the removal", retry_after_s=1.0)
        on_disk = await asyncio.to_thread(self._count_files)  # again: a message may have come before the store has stopped
        self._require_no_loss(on_disk, "the store is removed, and its files stay")
        for store in on_disk:
            await asyncio.to_thread(closed_file.delete, Path(store.file))
        deleted = {store.name: replace(store, is_deleted=True) for store in on_disk}
        return list(({store.name: replace(store, file="") for store in removed} | deleted).values())

    def _require_no_loss(self, stores: Iterable[RemovedStore], outcome: str) -> None:
        for store in stores:
            if store.file and store.waiting != 0 and not self._request.force:
                count = "an unknown number of" if store.waiting is None else f"{store.waiting:,}"
                has = f"{store.name} has {count} waiting message{'' if store.waiting == 1 else 's'}"
                raise Conflict(f"{has}: consume them, or give them up by --force; {outcome}", store=store.name)

    def _count_files(self) -> list[RemovedStore]:
        paths = [path for path in map(self._file, self._names) if path.exists()]
        return [RemovedStore(path.stem, str(path), closed_file.count_waiting(path, clock.now(), time.time())) for path in paths]

    def _file(self, name: str) -> Path:
        return Path(self._live.config.data_dir, "stores", f"{name}.sqlite3")
